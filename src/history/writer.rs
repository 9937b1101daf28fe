//! The thread that owns the [`Store`], and the queue that separates it from the state machine. It retries a failed
//! write until it succeeds, so a full disk is only a very slow one.

use std::io;
use std::mem::take;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use rs_registry_support::metrics::{Metrics, WarningKind};
use rs_registry_support::runtime::lock;

use super::capture::Capture;
use super::message::Checkpoint;
use super::reader::{CorruptionLog, HistoryReader};
use super::store::{RESERVED_BYTES, Store};
use super::{AppliedPosition, GapCause, HistorySettings, derive};
use crate::storage::fix_hint;

/// How long a sync or a query waits for the thread.
const WAIT_TIMEOUT: Duration = Duration::from_secs(2);
/// Entries accumulate for this long unless a caller is waiting, so that each does not cost a wakeup and a write.
const BATCH_DELAY: Duration = Duration::from_millis(20);
const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug)]
enum Job {
    Entry(AppliedPosition, Capture),
    Gap { from_ms: i64, to: AppliedPosition, cause: GapCause },
}

#[derive(Debug, Default)]
struct Queue {
    jobs: Vec<Job>,
    bytes: usize,
    sync_to: Option<AppliedPosition>,
    /// Count the callers that wait for the jobs before them.
    requested: u64,
    completed: u64,
    /// Set while waiting is pointless, because an earlier wait timed out or a write fails.
    is_stalled: bool,
    is_closed: bool,
    /// As of the last completed request.
    contents: Arc<Checkpoint>,
}

#[derive(Debug)]
struct Shared {
    settings: HistorySettings,
    queue: Mutex<Queue>,
    has_work: Condvar,
    has_progress: Condvar,
    corruption_log: Arc<CorruptionLog>,
    metrics: Arc<Metrics>,
}

#[derive(Debug)]
pub(super) struct Writer(Arc<Shared>);

impl Writer {
    pub(super) fn spawn(
        settings: HistorySettings,
        applied: AppliedPosition,
        metrics: Arc<Metrics>,
    ) -> io::Result<Self> {
        let (has_work, has_progress, corruption_log) = Default::default();
        let queue = Mutex::new(Queue { requested: 1, ..Queue::default() });
        let shared = Arc::new(Shared { settings, queue, has_work, has_progress, corruption_log, metrics });
        let own = shared.clone();
        thread::Builder::new().name("history".to_owned()).spawn(move || own.run(applied))?;
        Ok(Self(shared))
    }

    pub(super) fn push_entry(&self, position: AppliedPosition, capture: Capture) {
        let mut queue = lock(&self.0.queue);
        if queue.bytes >= self.0.settings.max_queued_bytes {
            drop(queue);
            return self.push_gap(position.at_ms, position, GapCause::Disk);
        }
        queue.bytes += size_of::<Job>() + capture.bytes;
        queue.jobs.push(Job::Entry(position, capture));
        if queue.jobs.len() == 1 {
            drop(queue);
            self.0.has_work.notify_one();
        }
    }

    pub(super) fn push_gap(&self, from_ms: i64, to: AppliedPosition, cause: GapCause) {
        let mut queue = lock(&self.0.queue);
        match queue.jobs.last_mut() {
            Some(Job::Gap { to: end, .. }) => *end = to,
            _ => queue.jobs.push(Job::Gap { from_ms, to, cause }),
        }
        self.0.has_work.notify_one();
    }

    pub(super) fn sync(&self, position: AppliedPosition) {
        let mut queue = lock(&self.0.queue);
        queue.sync_to = queue.sync_to.into_iter().chain([position]).max_by_key(|it| it.index);
        drop(self.wait(queue));
    }

    pub(super) fn reader(&self, now_ms: i64) -> HistoryReader {
        let (contents, is_current) = self.wait(lock(&self.0.queue));
        let missing = (!is_current).then(|| GapCause::Disk.gap(contents.at_ms, now_ms));
        HistoryReader::new(&self.0.settings, contents, missing, now_ms, self.0.corruption_log.clone())
    }

    pub(super) fn extent(&self, now_ms: i64) -> (i64, u64) {
        let contents = lock(&self.0.queue).contents.clone();
        (contents.start_ms(&self.0.settings, now_ms), contents.stored_bytes())
    }

    /// Returns the contents, and whether they include everything that is queued now.
    fn wait(&self, mut queue: MutexGuard<'_, Queue>) -> (Arc<Checkpoint>, bool) {
        queue.requested += 1;
        let request = queue.requested;
        self.0.has_work.notify_one();
        let is_pending = |queue: &mut Queue| queue.completed < request && !queue.is_stalled;
        let waited = self.0.has_progress.wait_timeout_while(queue, WAIT_TIMEOUT, is_pending);
        let (mut queue, wait) = waited.unwrap_or_else(PoisonError::into_inner);
        if wait.timed_out() {
            let dir = self.0.settings.dir.display();
            self.0
                .report_stall(&mut queue, format!("writes to {dir} take over 2 s; check the disk's latency"));
        }
        (queue.contents.clone(), queue.completed >= request)
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        lock(&self.0.queue).is_closed = true;
        self.0.has_work.notify_one();
    }
}

impl Shared {
    /// Returns `None` once the writer is dropped.
    fn run(&self, applied: AppliedPosition) -> Option<()> {
        let mut store = self.retry(|| Store::open(self.settings.clone(), applied))?;
        self.retry(|| store.checkpoint())?;
        loop {
            let is_idle =
                |it: &mut Queue| it.jobs.is_empty() && it.requested == it.completed && !it.is_closed;
            let waited = self.has_work.wait_while(lock(&self.queue), is_idle);
            let queue = waited.unwrap_or_else(PoisonError::into_inner);
            let waited = self.has_work.wait_timeout_while(queue, BATCH_DELAY, |queue| {
                queue.requested == queue.completed && !queue.is_closed
            });
            let (mut queue, _) = waited.unwrap_or_else(PoisonError::into_inner);
            if queue.is_closed {
                return None;
            }
            let (jobs, sync_to, request) = (take(&mut queue.jobs), queue.sync_to.take(), queue.requested);
            let is_requested = request > queue.completed;
            queue.bytes = 0;
            drop(queue);
            for job in jobs {
                match job {
                    Job::Entry(position, capture) => {
                        store.append(position, || derive::events(position, capture))
                    }
                    Job::Gap { from_ms, to, cause } => store.skip(from_ms, to, cause),
                }
                if store.is_oversized() {
                    self.retry(|| store.checkpoint())?;
                }
            }
            self.retry(|| store.write())?;
            if let Some(position) = sync_to {
                store.advance(position);
                self.retry(|| store.checkpoint())?;
            }
            if is_requested {
                self.publish(&store, request);
            }
        }
    }

    fn publish(&self, store: &Store, request: u64) {
        let contents = Arc::new(store.contents());
        let low_on_space = store.is_low_on_space().then(|| {
            let (dir, mib) = (self.settings.dir.display(), RESERVED_BYTES >> 20);
            format!("{dir} has under {mib} MiB free, so new events replace the oldest; free space or enlarge the disk")
        });
        let mut queue = lock(&self.queue);
        (queue.contents, queue.completed) = (contents, request);
        if take(&mut queue.is_stalled) {
            tracing::info!("event history writes recovered");
        }
        self.metrics.warnings.set(WarningKind::History, "", low_on_space);
        self.has_progress.notify_all();
    }

    /// Returns `None` once the writer is dropped.
    fn retry<T>(&self, mut operation: impl FnMut() -> io::Result<T>) -> Option<T> {
        loop {
            let error = match operation() {
                Ok(value) => return Some(value),
                Err(error) => error,
            };
            let (mut queue, dir) = (lock(&self.queue), self.settings.dir.display());
            if queue.is_closed {
                return None;
            }
            self.report_stall(&mut queue, format!("cannot write to {dir}: {error}; {}", fix_hint(&error)));
            // Only a completed request ends the stall.
            queue.requested += 1;
            drop(queue);
            thread::sleep(RETRY_DELAY);
        }
    }

    fn report_stall(&self, queue: &mut Queue, reason: String) {
        if !std::mem::replace(&mut queue.is_stalled, true) {
            tracing::warn!(reason, "event history cannot be written; the registry is unaffected");
        }
        self.metrics.warnings.set(WarningKind::History, "", Some(reason));
        self.has_progress.notify_all();
    }
}
