//! The log writer thread. It group-commits: all pending records are written together and synced once.
//!
//! After a failed write or sync the on-disk state is unknown, and a second sync may succeed even though the
//! kernel has dropped the dirty pages. The writer therefore stops and truncates the unsynced data: a restart
//! would otherwise read it from the page cache and treat it as durable.

use std::fs::{File, OpenOptions};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use openraft::storage::IOFlushed;
use rs_registry_support::metrics::Histogram;
use rs_registry_support::runtime::lock;
use rs_registry_support::trace::Span;
use tokio::sync::{Notify, oneshot};

use super::files::{ActiveSegment, OpenSegments, file_name, log_files};
use super::{LogError, files};
use crate::raft::types::TypeConfig;
use crate::storage::{DiskFailures, DiskPart, FdExhaustion, close_with_timeout};

/// Buffer capacity retained between writes.
const RETAINED_BUFFER_BYTES: usize = 64 << 10;

#[derive(Default)]
pub(crate) struct PendingWrites {
    /// Encoded records that follow the written ones.
    pub bytes: Vec<u8>,
    /// Rotation points as (position in `bytes`, log offset). Each points at a state record.
    pub rotations: Vec<(usize, u64)>,
    /// Everything before this log offset is purged.
    pub purged_before: u64,
    waiters: Vec<SyncWaiter>,
}

/// A caller waiting for all previously added records to become durable.
struct SyncWaiter {
    since: Instant,
    reply: SyncReply,
    /// Trace spans that end with the write.
    spans: Vec<Span>,
}

pub(crate) enum SyncReply {
    Raft(IOFlushed<TypeConfig>),
    Task(oneshot::Sender<io::Result<()>>),
}

impl SyncWaiter {
    fn reply(mut self, result: io::Result<()>) {
        if result.is_err() {
            self.spans.iter_mut().for_each(|span| span.fail("disk"));
        }
        drop(self.spans);
        match self.reply {
            SyncReply::Raft(flushed) => flushed.io_completed(result),
            // The receiver may have been dropped.
            SyncReply::Task(task) => drop(task.send(result)),
        }
    }
}

/// Handle to the writer thread. Dropping it flushes the pending records and joins the thread.
pub(crate) struct LogWriter {
    queue: Arc<WriteQueue>,
    pub files: OpenSegments,
    progress: Arc<WriteProgress>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct WriteQueue {
    pending: Mutex<(PendingWrites, bool)>,
    changed: Condvar,
    /// Notified when the writer thread has dequeued the pending records.
    taken: Notify,
}

/// The log offsets up to which data is written and synced.
#[derive(Default)]
struct WriteProgress {
    written: AtomicU64,
    synced: AtomicU64,
}

impl LogWriter {
    /// Starts the writer thread on `files`, which must be durable up to log offset `end`.
    pub(crate) fn start(
        dir: &Path,
        files: OpenSegments,
        end: u64,
        failures: DiskFailures,
        sync_seconds: Histogram,
    ) -> Result<Self, LogError> {
        let open_dir = File::open(dir).map_err(|cause| files::io_error("open", dir, cause))?;
        let last = files.last().map(|(start, file)| ActiveSegment::resume(file, end - start)).transpose();
        let progress = Arc::new(WriteProgress { written: AtomicU64::new(end), synced: AtomicU64::new(end) });
        let queue = Arc::new(WriteQueue::default());
        let disk = WriterThread {
            last: last.map_err(|cause| files::io_error("read", dir, cause))?,
            dir: dir.to_owned(),
            open_dir,
            files: files.clone(),
            progress: progress.clone(),
            failures,
            sync_seconds,
        };
        let from = queue.clone();
        let thread = thread::Builder::new().name("log".to_owned()).spawn(move || disk.run(&from));
        let thread = thread.map_err(|cause| LogError::Open { dir: dir.to_owned(), cause })?;
        Ok(Self { queue, files, progress, thread: Some(thread) })
    }

    /// Applies backpressure: the disk may stall while the leader keeps sending.
    pub(crate) async fn wait_for_capacity(&self, max_pending_bytes: usize) {
        loop {
            // Register before checking, so that no wakeup is lost.
            let taken = self.queue.taken.notified();
            if self.add(|pending| pending.bytes.len()) < max_pending_bytes {
                return;
            }
            taken.await;
        }
    }

    /// Adds to the pending records, which the next [`Self::sync`] writes.
    pub(crate) fn add<T>(&self, add: impl FnOnce(&mut PendingWrites) -> T) -> T {
        add(&mut lock(&self.queue.pending).0)
    }

    /// Requests that all added records be written and synced.
    pub(crate) fn sync(&self, reply: SyncReply, spans: Vec<Span>) {
        lock(&self.queue.pending).0.waiters.push(SyncWaiter { since: Instant::now(), reply, spans });
        self.queue.changed.notify_one();
    }

    /// The log offset up to which records can be read from the segment files.
    pub(crate) fn written(&self) -> u64 {
        self.progress.written.load(Ordering::Acquire)
    }

    /// The log offset up to which records are durable.
    pub(crate) fn synced(&self) -> u64 {
        self.progress.synced.load(Ordering::Acquire)
    }
}

impl Drop for LogWriter {
    fn drop(&mut self) {
        lock(&self.queue.pending).1 = true;
        self.queue.changed.notify_one();
        if let Some(thread) = self.thread.take() {
            // The thread has already reported any panic to its waiters.
            close_with_timeout(move || drop(thread.join()));
        }
    }
}

impl WriteQueue {
    /// Blocks until there is work and dequeues it. The flag is true once the queue is closed.
    fn next(&self, spare: PendingWrites) -> (PendingWrites, bool) {
        let is_idle =
            |(pending, is_closed): &mut (PendingWrites, bool)| pending.waiters.is_empty() && !*is_closed;
        let pending = self.changed.wait_while(lock(&self.pending), is_idle);
        let mut pending = pending.unwrap_or_else(PoisonError::into_inner);
        (std::mem::replace(&mut pending.0, spare), pending.1)
    }
}

struct WriterThread {
    dir: PathBuf,
    /// Held open so that the directory can be synced when the process is out of file descriptors.
    open_dir: File,
    files: OpenSegments,
    last: Option<ActiveSegment>,
    progress: Arc<WriteProgress>,
    failures: DiskFailures,
    sync_seconds: Histogram,
}

impl WriterThread {
    fn run(mut self, queue: &WriteQueue) {
        let failures = self.failures.clone();
        let mut spare = PendingWrites::default();
        loop {
            let (mut pending, is_closed) = queue.next(spare);
            queue.taken.notify_waiters();
            failures.time_log_write(|| self.handle(&mut pending, is_closed));
            if is_closed {
                return;
            }
            // Reuse the buffer, but shrink it after a burst.
            pending.bytes.clear();
            pending.bytes.shrink_to(RETAINED_BUFFER_BYTES);
            pending.rotations.clear();
            spare = pending;
        }
    }

    fn handle(&mut self, pending: &mut PendingWrites, is_closed: bool) {
        let waiters = std::mem::take(&mut pending.waiters);
        if let Some(reason) = self.failures.reason(DiskPart::Log) {
            return waiters
                .into_iter()
                .for_each(|waiter| waiter.reply(Err(io::Error::other(reason.clone()))));
        }
        let written = catch_unwind(AssertUnwindSafe(|| self.write(pending)))
            .unwrap_or_else(|_| Err(io::Error::other("the log writer panicked")));
        if let Err(error) = written {
            self.fail(&error);
            for waiter in waiters {
                waiter.reply(Err(io::Error::new(error.kind(), error.to_string())));
            }
            return;
        }
        for waiter in waiters {
            self.sync_seconds.observe(waiter.since.elapsed());
            waiter.reply(Ok(()));
        }
        let removed = self.remove_before(pending.purged_before);
        let closed = if is_closed { self.last.as_mut().map_or(Ok(()), ActiveSegment::close) } else { Ok(()) };
        if let Err(error) = removed.and(closed) {
            self.fail(&error);
        }
    }

    fn write(&mut self, pending: &PendingWrites) -> io::Result<()> {
        let mut start = 0;
        for (next, offset) in &pending.rotations {
            self.append(&pending.bytes[start..*next])?;
            self.rotate(*offset)?;
            start = *next;
        }
        self.append(&pending.bytes[start..])?;
        if let Some(last) = &self.last {
            last.sync()?;
            self.progress.synced.store(self.progress.written.load(Ordering::Acquire), Ordering::Release);
        }
        Ok(())
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        if let Some(last) = &mut self.last {
            last.append(bytes)?;
            self.progress.written.fetch_add(bytes.len() as u64, Ordering::Release);
        }
        Ok(())
    }

    /// Starts a new segment. If no file descriptor is available, the current segment keeps growing.
    fn rotate(&mut self, offset: u64) -> io::Result<()> {
        let path = self.dir.join(file_name(offset));
        let file = match OpenOptions::new().read(true).write(true).create_new(true).open(path) {
            Err(error) if self.last.is_some() && FdExhaustion::from_error(&error).is_some() => return Ok(()),
            opened => Arc::new(opened?),
        };
        // Only the last segment may have a torn tail.
        if let Some(last) = &mut self.last {
            last.sync()?;
            last.close()?;
        }
        self.open_dir.sync_all()?;
        self.files.add(offset, file.clone());
        self.last = Some(ActiveSegment::resume(file, 0)?);
        Ok(())
    }

    /// Deletes fully purged segments.
    fn remove_before(&self, purged_before: u64) -> io::Result<()> {
        let purged = self.files.take_before(purged_before);
        for start in &purged {
            std::fs::remove_file(self.dir.join(file_name(*start)))?;
        }
        if purged.is_empty() { Ok(()) } else { self.open_dir.sync_all() }
    }

    fn fail(&self, error: &io::Error) {
        if let Err(error) = truncate_from(&self.dir, self.progress.synced.load(Ordering::Acquire)) {
            tracing::error!(%error, "failed to truncate unsynced log records; they may not be durable");
        }
        self.failures.report(DiskPart::Log, &self.dir, error);
    }
}

fn truncate_from(dir: &Path, end: u64) -> Result<(), LogError> {
    // Newest first: a gap between segments would look like corruption.
    for file in log_files(dir)?.iter().rev() {
        let retained_len = end.saturating_sub(file.start_offset);
        let truncated = OpenOptions::new().write(true).open(&file.path).and_then(|open| {
            if open.metadata()?.len() > retained_len { open.set_len(retained_len) } else { Ok(()) }
        });
        truncated.map_err(|cause| files::io_error("truncate", &file.path, cause))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
