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
use rs_registry_core::cluster::StorageFormatRange;
use rs_registry_support::metrics::Metrics;
use tokio::runtime::{Builder, Runtime};

use super::disk::DiskModel;
use super::outage::{self, SURVIVAL_MODES};
use super::script::{LogContents, LogScript, LogStep};
use super::trace::{self, OpenFile, OperationKind, TracedOperation};

/// Small, so that the log rotates often.
const LOG_FILE_BYTES: usize = 32 << 10;
const STEPS: usize = 250;
/// How many times the traced process is started. Each run ends in an abort.
const PROCESS_RUNS: usize = 3;
/// Long enough for the last step to be written but not synced.
const WRITE_DELAY: Duration = Duration::from_millis(300);
/// Maximum number of steps in flight.
const MAX_IN_FLIGHT: usize = 4;

/// The traced operations for one seed.
#[derive(Clone)]
pub struct LogRecording {
    seed: u64,
    pub operations: Vec<TracedOperation>,
    script: LogScript,
    root: PathBuf,
}

/// A progress line printed by the traced process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ProgressLine {
    /// The process recovered the log as of this step and resumes from there.
    Recovered(usize),
    Started(usize),
    /// All steps up to this one are acknowledged.
    Acknowledged(usize),
}

impl LogRecording {
    pub fn capture(seed: u64) -> Self {
        loop {
            let recording = Self::record(seed);
            // Retry if a write was in flight at the abort: the trace cannot show whether it took effect.
            if recording.operations.iter().all(|operation| {
                operation.end.is_some() || !matches!(operation.kind, OperationKind::Write { .. })
            }) {
                return recording;
            }
        }
    }

    fn record(seed: u64) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        // strace reports canonical paths.
        let root = dir.path().canonicalize().expect("a directory").join("log");
        let traces: Vec<PathBuf> =
            (0..PROCESS_RUNS).map(|run| dir.path().join(format!("trace-{run}"))).collect();
        for (run, trace) in traces.iter().enumerate() {
            let command = trace::strace_command(trace);
            let test = std::env::current_exe().expect("path of the test binary");
            let output = Command::new(&command[0])
                .args(&command[1..])
                .arg(test)
                .args(["--exact", "log::log_writer_entry_point", "--ignored", "--nocapture"])
                .envs([("POWER_CUT_LOG", root.as_os_str())])
                .envs([("POWER_CUT_SEED", seed.to_string()), ("POWER_CUT_LIFE", run.to_string())])
                .output()
                .expect("strace");
            let progress = String::from_utf8_lossy(&output.stdout);
            assert!(progress.contains("says ends"), "run {run} of seed {seed} exited early: {progress}");
        }
        let operations = trace::read(&traces);
        Self { seed, operations, script: LogScript::new(seed, STEPS), root }
    }

    /// Removes from the trace all syncs of paths that match `filter`.
    pub fn remove_syncs(&mut self, filter: impl Fn(&Path) -> bool) {
        let paths = self.paths();
        self.operations.retain(|operation| match &operation.kind {
            OperationKind::Sync { file } => !paths.get(file).is_some_and(|path| filter(path)),
            _ => true,
        });
    }

    /// Removes the startup syncs of matching files, which a process performs before using recovered data.
    pub fn remove_startup_syncs(&mut self, filter: impl Fn(&Path) -> bool) {
        let paths = self.paths();
        let mut operations: Vec<TracedOperation> = self.operations.drain(..).rev().collect();
        let mut in_startup = false;
        operations.retain(|operation| match &operation.kind {
            OperationKind::Send { bytes, .. } => {
                let progress = String::from_utf8_lossy(bytes).lines().filter_map(progress).next_back();
                in_startup =
                    progress.map_or(in_startup, |progress| matches!(progress, ProgressLine::Recovered(_)));
                true
            }
            OperationKind::Sync { file } => !(in_startup && paths.get(file).is_some_and(|path| filter(path))),
            _ => true,
        });
        operations.reverse();
        self.operations = operations;
    }

    fn paths(&self) -> HashMap<OpenFile, PathBuf> {
        let opened = self.operations.iter().filter_map(|operation| match &operation.kind {
            OperationKind::Open { file, path, .. } => Some((*file, path.clone())),
            _ => None,
        });
        opened.collect()
    }

    /// Simulates a power cut at `position` under each survival mode. Fails if the recovered log lacks an
    /// acknowledged step.
    pub fn cut_at(&self, position: usize, opened: &AtomicUsize) -> Result<(), String> {
        let disk = DiskModel::at(&self.operations, position);
        let (min, max) = self.step_bounds(position);
        for survival in SURVIVAL_MODES {
            let mut rng = StdRng::seed_from_u64(self.seed ^ (position as u64) << 8 ^ survival as u64);
            let with_context = |message: &str| {
                format!(
                    "seed {}, power cut at {position}, survival {survival:?}; steps {min} to {max}: {message}",
                    self.seed
                )
            };
            let dir = tempfile::tempdir_in(outage::scratch_dir()).expect("a directory");
            outage::materialize(&disk, survival, &mut rng, &self.root, dir.path());
            let mut log = LogStore::open(
                dir.path(),
                LOG_FILE_BYTES,
                StorageFormatRange::SUPPORTED,
                &Metrics::default(),
            )
            .map_err(|error| with_context(&error.to_string()))?;
            let recovered = runtime().block_on(contents(&mut log));
            let Some(step) = self.matching_step(&recovered, min, max) else {
                return Err(with_context(&format!("found {}", summarize(&recovered))));
            };
            drop(log);
            self.check_usable(dir.path(), step, &recovered).map_err(|error| with_context(&error))?;
            opened.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Finds the step in `min..=max` whose expected contents match the recovered log.
    fn matching_step(&self, recovered: &LogContents, min: usize, max: usize) -> Option<usize> {
        let LogScript { steps, contents } = &self.script;
        (min..=max).find(|step| {
            *recovered == contents[*step]
                || (*step < max && recovered.is_partial_result_of(&contents[*step], &steps[*step]))
        })
    }

    /// Checks that the recovered log accepts the next step and can be reopened.
    fn check_usable(&self, dir: &Path, step: usize, recovered: &LogContents) -> Result<(), String> {
        let open = || {
            LogStore::open(dir, LOG_FILE_BYTES, StorageFormatRange::SUPPORTED, &Metrics::default())
                .map_err(|error| format!("reopen failed: {error}"))
        };
        let next = (*recovered == self.script.contents[step]).then(|| self.script.steps.get(step)).flatten();
        let runtime = runtime();
        let mut log = open()?;
        if let Some(next) = next {
            runtime.block_on(execute_step(&mut log, next));
            drop(log);
            log = open()?;
        }
        let expected = if next.is_some() { &self.script.contents[step + 1] } else { recovered };
        let reopened = runtime.block_on(contents(&mut log));
        if reopened != *expected {
            return Err(format!(
                "after reopening, found {}, expected {}",
                summarize(&reopened),
                summarize(expected)
            ));
        }
        Ok(())
    }

    /// Returns the last acknowledged step and the last started step as of `position`.
    fn step_bounds(&self, position: usize) -> (usize, usize) {
        let mut step_bounds = (0, 0);
        for operation in self.operations.iter().filter(|operation| operation.begin < position) {
            let OperationKind::Send { bytes, .. } = &operation.kind else { continue };
            for progress in String::from_utf8_lossy(bytes).lines().filter_map(progress) {
                step_bounds = match progress {
                    ProgressLine::Recovered(step) => (step, step),
                    ProgressLine::Started(step) => (step_bounds.0, step),
                    ProgressLine::Acknowledged(step) => (step, step_bounds.1),
                };
            }
        }
        step_bounds
    }
}

fn summarize(contents: &LogContents) -> String {
    let LogContents { purged, last, committed, vote, entries } = contents;
    let ids: Vec<String> = entries.iter().map(|entry| entry.log_id.to_string()).collect();
    format!("purged {purged:?}, last {last:?}, committed {committed:?}, vote {vote:?}, entries {ids:?}")
}

fn runtime() -> Runtime {
    Builder::new_current_thread().build().expect("a runtime")
}

async fn contents(log: &mut LogStore) -> LogContents {
    let state = log.get_log_state().await.expect("read the log state");
    LogContents {
        purged: state.last_purged_log_id,
        last: state.last_log_id,
        committed: log.read_committed().await.expect("read the commit index"),
        vote: log.read_vote().await.expect("read the vote"),
        entries: log.try_get_log_entries(..).await.expect("read the entries"),
    }
}

/// Executes a step and waits for it to complete.
async fn execute_step(log: &mut LogStore, step: &LogStep) {
    if let Some(flushed) = start_step(log, step).await {
        flushed.await.expect("flush notification").expect("flush the log");
    }
}

type FlushReceiver = OneshotReceiverOf<TypeConfig, Result<(), std::io::Error>>;

/// Starts a step. An append is durable only once the returned receiver resolves.
async fn start_step(log: &mut LogStore, step: &LogStep) -> Option<FlushReceiver> {
    match step {
        LogStep::Append(entries) => {
            let (flushed, done) = TypeConfig::oneshot();
            log.append(entries.clone(), IOFlushed::signal(flushed)).await.expect("append");
            return Some(done);
        }
        LogStep::Vote(vote) => log.save_vote(vote).await.expect("save the vote"),
        LogStep::Commit(log_id) => log.save_committed(Some(*log_id)).await.expect("save the commit index"),
        LogStep::Truncate(last) => log.truncate_after(Some(*last)).await.expect("truncate"),
        LogStep::Purge(upto) => log.purge(*upto).await.expect("purge"),
    }
    None
}

fn print_progress(progress: ProgressLine) {
    // Emit the line in a single write call, which `print!` does not guarantee.
    let line = match progress {
        ProgressLine::Recovered(step) => format!("says found {step}\n"),
        ProgressLine::Started(step) => format!("says begins {step}\n"),
        ProgressLine::Acknowledged(step) => format!("says done {step}\n"),
    };
    std::io::Write::write_all(&mut std::io::stdout(), line.as_bytes()).expect("write to stdout");
}

fn progress(line: &str) -> Option<ProgressLine> {
    let (kind, step) = line.strip_prefix("says ")?.split_once(' ')?;
    let step = step.parse().expect("a number");
    match kind {
        "found" => Some(ProgressLine::Recovered(step)),
        "begins" => Some(ProgressLine::Started(step)),
        "done" => Some(ProgressLine::Acknowledged(step)),
        other => panic!("unknown progress line: {other}"),
    }
}

/// Entry point of the traced process, which [`LogRecording::record`] invokes by name. Resumes where the
/// previous run stopped, and aborts with its last step written but not synced.
#[test]
#[ignore = "runs as a process of its own, started by other tests"]
fn log_writer_entry_point() {
    let Some(dir) = std::env::var_os("POWER_CUT_LOG") else { return };
    let number = |name: &str| std::env::var(name).expect("a number").parse::<u64>().expect("a number");
    let (seed, run) = (number("POWER_CUT_SEED"), number("POWER_CUT_LIFE"));
    let script = LogScript::new(seed, STEPS);
    // End on a commit, which is written but never synced.
    let max = STEPS * (usize::try_from(run).expect("fits in usize") + 1) / PROCESS_RUNS;
    let is_commit = |step: &LogStep| matches!(step, LogStep::Commit(_));
    let end = script.steps[..max].iter().rposition(is_commit).expect("a commit") + 1;
    runtime().block_on(async {
        let mut log = LogStore::open(
            Path::new(&dir),
            LOG_FILE_BYTES,
            StorageFormatRange::SUPPORTED,
            &Metrics::default(),
        )
        .expect("open the log");
        let recovered = contents(&mut log).await;
        let matching = script.contents.iter().rposition(|contents| *contents == recovered);
        let first = matching.unwrap_or_else(|| panic!("log matches no step: {}", summarize(&recovered)));
        print_progress(ProgressLine::Recovered(first));
        let mut rng = StdRng::seed_from_u64(seed + run);
        let mut in_flight = Vec::new();
        for (step, log_step) in (first..).zip(&script.steps[first..end]) {
            print_progress(ProgressLine::Started(step + 1));
            let wait_for_flush = rng.random_bool(0.5);
            let durable = !is_commit(log_step);
            in_flight.extend(start_step(&mut log, log_step).await);
            let is_append = matches!(log_step, LogStep::Append(_));
            if durable && (!is_append || wait_for_flush || in_flight.len() == MAX_IN_FLIGHT) {
                for flushed in in_flight.drain(..) {
                    flushed.await.expect("flush notification").expect("flush the log");
                }
                print_progress(ProgressLine::Acknowledged(step + 1));
            }
        }
        // Dropping the log would sync it.
        std::mem::forget(log);
    });
    println!("says ends");
    std::thread::sleep(WRITE_DELAY);
    std::process::abort();
}
