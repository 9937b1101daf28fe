//! Traces a process that uses only the Raft log, and simulates a power cut at every position in the trace.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use openraft::alias::OneshotReceiverOf;
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rs_registry::raft::{LogStore, TypeConfig};
use rs_registry_core::cluster::StorageFormats;
use rs_registry_support::metrics::Metrics;
use tokio::runtime::{Builder, Runtime};

use super::disk::Disk;
use super::outage::{self, EACH_KEPT};
use super::script::{Contents, Script, Step};
use super::trace::{self, Kind, OpenFile, Operation};

/// Small, so that the log rotates often.
const FILE_BYTES: usize = 32 << 10;
const STEPS: usize = 250;
/// How many times the traced process is started. Each run ends in an abort.
const LIVES: usize = 3;
/// Long enough for the last step to be written but not synced.
const WRITTEN: Duration = Duration::from_millis(300);
/// Maximum number of steps in flight.
const AHEAD: usize = 4;

/// The traced operations for one seed.
#[derive(Clone)]
pub struct Recording {
    seed: u64,
    pub operations: Vec<Operation>,
    script: Script,
    root: PathBuf,
}

/// A progress line printed by the traced process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// The process recovered the log as of this step and resumes from there.
    Found(usize),
    Begins(usize),
    /// All steps up to this one are acknowledged.
    Done(usize),
}

impl Recording {
    pub fn make(seed: u64) -> Self {
        loop {
            let recording = Self::record(seed);
            // Retry if a write was in flight at the abort: the trace cannot show whether it took effect.
            if recording
                .operations
                .iter()
                .all(|operation| operation.end.is_some() || !matches!(operation.kind, Kind::Write { .. }))
            {
                return recording;
            }
        }
    }

    fn record(seed: u64) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        // strace reports canonical paths.
        let root = dir.path().canonicalize().expect("a directory").join("log");
        let traces: Vec<PathBuf> = (0..LIVES).map(|life| dir.path().join(format!("trace-{life}"))).collect();
        for (life, trace) in traces.iter().enumerate() {
            let words = trace::strace(trace);
            let test = std::env::current_exe().expect("path of the test binary");
            let worked = Command::new(&words[0])
                .args(&words[1..])
                .arg(test)
                .args(["--exact", "log::works_on_a_log", "--ignored", "--nocapture"])
                .envs([("POWER_CUT_LOG", root.as_os_str())])
                .envs([("POWER_CUT_SEED", seed.to_string()), ("POWER_CUT_LIFE", life.to_string())])
                .output()
                .expect("strace");
            let progress = String::from_utf8_lossy(&worked.stdout);
            assert!(progress.contains("says ends"), "run {life} of seed {seed} exited early: {progress}");
        }
        let operations = trace::read(&traces);
        Self { seed, operations, script: Script::new(seed, STEPS), root }
    }

    /// Removes from the trace all syncs of paths that match `filter`.
    pub fn forget_syncs(&mut self, forgotten: impl Fn(&Path) -> bool) {
        let paths = self.paths();
        self.operations.retain(|operation| match &operation.kind {
            Kind::Sync { file } => !paths.get(file).is_some_and(|path| forgotten(path)),
            _ => true,
        });
    }

    /// Removes the startup syncs of matching files, which a process performs before using recovered data.
    pub fn forget_syncs_at_the_start(&mut self, forgotten: impl Fn(&Path) -> bool) {
        let paths = self.paths();
        let mut operations: Vec<Operation> = self.operations.drain(..).rev().collect();
        let mut at_the_start = false;
        operations.retain(|operation| match &operation.kind {
            Kind::Send { bytes, .. } => {
                let progress = String::from_utf8_lossy(bytes).lines().filter_map(progress).next_back();
                at_the_start =
                    progress.map_or(at_the_start, |progress| matches!(progress, Progress::Found(_)));
                true
            }
            Kind::Sync { file } => !(at_the_start && paths.get(file).is_some_and(|path| forgotten(path))),
            _ => true,
        });
        operations.reverse();
        self.operations = operations;
    }

    fn paths(&self) -> HashMap<OpenFile, PathBuf> {
        let opened = self.operations.iter().filter_map(|operation| match &operation.kind {
            Kind::Open { file, path, .. } => Some((*file, path.clone())),
            _ => None,
        });
        opened.collect()
    }

    /// Simulates a power cut at `position` under each survival mode. Fails if the recovered log lacks an
    /// acknowledged step.
    pub fn cut_at(&self, place: usize, opened: &AtomicUsize) -> Result<(), String> {
        let disk = Disk::at(&self.operations, place);
        let (least, most) = self.promised(place);
        for kept in EACH_KEPT {
            let mut rng = StdRng::seed_from_u64(self.seed ^ (place as u64) << 8 ^ kept as u64);
            let told = |what: &str| {
                format!(
                    "seed {}, power cut at {place}, survival {kept:?}; steps {least} to {most}: {what}",
                    self.seed
                )
            };
            let dir = tempfile::tempdir_in(outage::scratch()).expect("a directory");
            outage::leave(&disk, kept, &mut rng, &self.root, dir.path());
            let mut log = LogStore::open(dir.path(), FILE_BYTES, StorageFormats::THIS, &Metrics::default())
                .map_err(|error| told(&error.to_string()))?;
            let found = runtime().block_on(contents(&mut log));
            let Some(step) = self.step_of(&found, least, most) else {
                return Err(told(&format!("found {}", brief(&found))));
            };
            drop(log);
            self.goes_on(dir.path(), step, &found).map_err(|error| told(&error))?;
            opened.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Finds the step in `min..=max` whose expected contents match the recovered log.
    fn step_of(&self, found: &Contents, least: usize, most: usize) -> Option<usize> {
        let Script { steps, contents } = &self.script;
        (least..=most).find(|step| {
            *found == contents[*step] || (*step < most && found.is_within(&contents[*step], &steps[*step]))
        })
    }

    /// Checks that the recovered log accepts the next step and can be reopened.
    fn goes_on(&self, dir: &Path, step: usize, found: &Contents) -> Result<(), String> {
        let open = || {
            LogStore::open(dir, FILE_BYTES, StorageFormats::THIS, &Metrics::default())
                .map_err(|error| format!("reopen failed: {error}"))
        };
        let next = (*found == self.script.contents[step]).then(|| self.script.steps.get(step)).flatten();
        let runtime = runtime();
        let mut log = open()?;
        if let Some(next) = next {
            runtime.block_on(take(&mut log, next));
            drop(log);
            log = open()?;
        }
        let expected = if next.is_some() { &self.script.contents[step + 1] } else { found };
        let again = runtime.block_on(contents(&mut log));
        if again != *expected {
            return Err(format!("after reopening, found {}, expected {}", brief(&again), brief(expected)));
        }
        Ok(())
    }

    /// Returns the last acknowledged step and the last started step as of `position`.
    fn promised(&self, place: usize) -> (usize, usize) {
        let mut promised = (0, 0);
        for operation in self.operations.iter().filter(|operation| operation.begin < place) {
            let Kind::Send { bytes, .. } = &operation.kind else { continue };
            for progress in String::from_utf8_lossy(bytes).lines().filter_map(progress) {
                promised = match progress {
                    Progress::Found(step) => (step, step),
                    Progress::Begins(step) => (promised.0, step),
                    Progress::Done(step) => (step, promised.1),
                };
            }
        }
        promised
    }
}

fn brief(contents: &Contents) -> String {
    let Contents { purged, last, committed, vote, entries } = contents;
    let ids: Vec<String> = entries.iter().map(|entry| entry.log_id.to_string()).collect();
    format!("purged {purged:?}, last {last:?}, committed {committed:?}, vote {vote:?}, entries {ids:?}")
}

fn runtime() -> Runtime {
    Builder::new_current_thread().build().expect("a runtime")
}

async fn contents(log: &mut LogStore) -> Contents {
    let state = log.get_log_state().await.expect("read the log state");
    Contents {
        purged: state.last_purged_log_id,
        last: state.last_log_id,
        committed: log.read_committed().await.expect("read the commit index"),
        vote: log.read_vote().await.expect("read the vote"),
        entries: log.try_get_log_entries(..).await.expect("read the entries"),
    }
}

/// Executes a step and waits for it to complete.
async fn take(log: &mut LogStore, step: &Step) {
    if let Some(flushed) = begin(log, step).await {
        flushed.await.expect("flush notification").expect("flush the log");
    }
}

type Flushed = OneshotReceiverOf<TypeConfig, Result<(), std::io::Error>>;

/// Starts a step. An append is durable only once the returned receiver resolves.
async fn begin(log: &mut LogStore, step: &Step) -> Option<Flushed> {
    match step {
        Step::Append(entries) => {
            let (flushed, done) = TypeConfig::oneshot();
            log.append(entries.clone(), IOFlushed::signal(flushed)).await.expect("append");
            return Some(done);
        }
        Step::Vote(vote) => log.save_vote(vote).await.expect("save the vote"),
        Step::Commit(log_id) => log.save_committed(Some(*log_id)).await.expect("save the commit index"),
        Step::Truncate(last) => log.truncate_after(Some(*last)).await.expect("truncate"),
        Step::Purge(upto) => log.purge(*upto).await.expect("purge"),
    }
    None
}

fn print_progress(progress: Progress) {
    // Emit the line in a single write call, which `print!` does not guarantee.
    let line = match progress {
        Progress::Found(step) => format!("says found {step}\n"),
        Progress::Begins(step) => format!("says begins {step}\n"),
        Progress::Done(step) => format!("says done {step}\n"),
    };
    std::io::Write::write_all(&mut std::io::stdout(), line.as_bytes()).expect("write to stdout");
}

fn progress(line: &str) -> Option<Progress> {
    let (what, step) = line.strip_prefix("says ")?.split_once(' ')?;
    let step = step.parse().expect("a number");
    match what {
        "found" => Some(Progress::Found(step)),
        "begins" => Some(Progress::Begins(step)),
        "done" => Some(Progress::Done(step)),
        other => panic!("unknown progress line: {other}"),
    }
}

/// Entry point of the traced process, which [`LogRecording::record`] invokes by name. Resumes where the
/// previous run stopped, and aborts with its last step written but not synced.
#[test]
#[ignore = "runs as a process of its own, started by other tests"]
fn works_on_a_log() {
    let Some(dir) = std::env::var_os("POWER_CUT_LOG") else { return };
    let number = |name: &str| std::env::var(name).expect("a number").parse::<u64>().expect("a number");
    let (seed, life) = (number("POWER_CUT_SEED"), number("POWER_CUT_LIFE"));
    let script = Script::new(seed, STEPS);
    // End on a commit, which is written but never synced.
    let most = STEPS * (usize::try_from(life).expect("fits in usize") + 1) / LIVES;
    let is_commit = |step: &Step| matches!(step, Step::Commit(_));
    let end = script.steps[..most].iter().rposition(is_commit).expect("a commit") + 1;
    runtime().block_on(async {
        let mut log = LogStore::open(Path::new(&dir), FILE_BYTES, StorageFormats::THIS, &Metrics::default())
            .expect("open the log");
        let found = contents(&mut log).await;
        let whole = script.contents.iter().rposition(|contents| *contents == found);
        let first = whole.unwrap_or_else(|| panic!("log matches no step: {}", brief(&found)));
        print_progress(Progress::Found(first));
        let mut rng = StdRng::seed_from_u64(seed + life);
        let mut ahead = Vec::new();
        for step in first..end {
            print_progress(Progress::Begins(step + 1));
            let waits = rng.random_bool(0.5);
            let durable = !is_commit(&script.steps[step]);
            ahead.extend(begin(&mut log, &script.steps[step]).await);
            let is_append = matches!(script.steps[step], Step::Append(_));
            if durable && (!is_append || waits || ahead.len() == AHEAD) {
                for flushed in ahead.drain(..) {
                    flushed.await.expect("flush notification").expect("flush the log");
                }
                print_progress(Progress::Done(step + 1));
            }
        }
        // Dropping the log would sync it.
        std::mem::forget(log);
    });
    println!("says ends");
    std::thread::sleep(WRITTEN);
    std::process::abort();
}
