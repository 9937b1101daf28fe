//! The openraft log storage. A write is acknowledged only after `fdatasync`.

use std::fmt::Debug;
use std::fs::{self, File};
use std::io;
use std::ops::{Bound, RangeBounds};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::{EntryPayload, LogIdOptionExt, OptionalSend};
use rs_registry_core::cluster::{StorageFormat, StorageFormatRange};
use rs_registry_core::encoding::message;
use rs_registry_support::metrics::Metrics;
use rs_registry_support::runtime::lock;
use rs_registry_support::trace::{self, Traces};
use tokio::sync::oneshot;

use super::contents::{LogContents, entry_size};
use super::files::{LogFile, OpenSegments, io_error, log_files};
use super::record::{LogRecord, StoredVote};
use super::writer::{LogWriter, PendingWrites, SyncReply};
use super::{LogError, torn_tail};
use crate::memory_budget::MemoryBudget;
use crate::raft::types::{RaftEntry, RaftLogId, RaftVote, TypeConfig, entry_from_message, log_id_to_message};
use crate::storage::{DiskFailures, DiskPart};

/// Segment size at which the log rotates. Tests that need many segments use a smaller value.
pub const LOG_FILE_BYTES: usize = 1 << 20;
/// Maximum size of the entries in one append; a larger entry is sent alone. Appends are pipelined, so this
/// does not limit throughput. It is small (0.5 s at 1 Mbit/s) because openraft finds the end of a follower's
/// log by binary search, and every probe is a full append that the follower may discard.
const MAX_APPEND_BYTES: usize = 64 << 10;

/// Raft log storage plus the queries that the node itself needs. Clones share the same log.
pub trait NodeLog: RaftLogStorage<TypeConfig> + Clone {
    /// The index of the last entry, even if it has been purged.
    fn last_index(&self) -> u64;
    /// Total size of the segment files.
    fn disk_bytes(&self) -> u64;
    /// Makes new segment files this many times as large, so that a longer log needs no more file descriptors.
    fn scale_segments(&self, _factor: u64) {}
    /// Like [`RaftLogStorage::purge`], but does not wait for the sync.
    fn start_purge(&self, log_id: RaftLogId) -> io::Result<()>;
    /// Write failures of this log.
    fn failures(&self) -> DiskFailures {
        DiskFailures::default()
    }
}

/// The part of [`NodeLog`] that compaction needs, as a trait object.
pub(crate) trait LogSegments: Send + Sync {
    fn total_bytes(&self) -> u64;
    fn scale(&self, factor: u64);
}

impl<L: NodeLog> LogSegments for L {
    fn total_bytes(&self) -> u64 {
        self.disk_bytes()
    }

    fn scale(&self, factor: u64) {
        self.scale_segments(factor);
    }
}

/// Shared handle to the on-disk log.
#[derive(Clone)]
pub struct LogStore {
    shared: Arc<LogStoreInner>,
    formats: StorageFormatRange,
    traces: Traces,
    /// Appends block while this many bytes are waiting to be written.
    max_pending_bytes: usize,
}

struct LogStoreInner {
    log: Mutex<BufferedLog>,
    writer: LogWriter,
    dir: PathBuf,
    failures: DiskFailures,
}

/// The logical log, including records that are not written yet.
struct BufferedLog {
    contents: LogContents,
    end: u64,
    /// Log offset at which the active segment starts or is due to start; `None` before the first segment.
    segment_start: Option<u64>,
    /// The log rotates at a segment size of `file_bytes` times `segment_scale`.
    file_bytes: u64,
    segment_scale: u64,
}

/// A cached entry, or its location on disk.
enum EntrySource {
    Cached(RaftEntry),
    InFile { file: Arc<File>, offset: u64, bytes: u32 },
}

impl LogStore {
    /// Opens the log and truncates any torn tail; everything that remains is durable. Segments rotate at
    /// `file_bytes` and are deleted once fully purged.
    /// Returns [`LogError`] on an I/O error, if a synced record is corrupt, or if the last entry's format is not in
    /// `formats`.
    pub fn open(
        dir: &Path,
        file_bytes: usize,
        formats: StorageFormatRange,
        metrics: &Metrics,
    ) -> Result<Self, LogError> {
        fs::create_dir_all(dir).map_err(|cause| io_error("create", dir, cause))?;
        torn_tail::truncate_torn_tail(dir)?;
        let files = log_files(dir)?;
        let log = BufferedLog::read(dir, &files, file_bytes as u64)?;
        let failures = DiskFailures::default();
        let sync_seconds = metrics.log_sync_seconds.clone();
        let writer =
            LogWriter::start(dir, OpenSegments::open(&files)?, log.end, failures.clone(), sync_seconds)?;
        let shared = LogStoreInner { log: Mutex::new(log), writer, dir: dir.to_owned(), failures };
        let opened = Self {
            shared: Arc::new(shared),
            formats,
            traces: metrics.traces.clone(),
            max_pending_bytes: MemoryBudget::default().log_buffer,
        };
        opened.check_format(dir)?;
        Ok(opened)
    }

    #[must_use]
    pub fn with_buffer_limit(self, max_pending_bytes: usize) -> Self {
        Self { max_pending_bytes, ..self }
    }

    fn check_format(&self, dir: &Path) -> Result<(), LogError> {
        let last = self.log().contents.indexes().last();
        let Some(last) = last else { return Ok(()) };
        let open_error = |cause| LogError::Open { dir: dir.to_owned(), cause };
        for source in self.locate(last, last + 1, usize::MAX) {
            if let EntrySource::InFile { file, offset, bytes } = source {
                let entry = read(&file, offset, bytes).map_err(open_error)?;
                let checked = self.formats.check("its last entry", StorageFormat::from_stored(entry.format));
                checked.map_err(|cause| LogError::Format { dir: dir.to_owned(), cause })?;
            }
        }
        Ok(())
    }

    /// Whether this node has ever cast or seen a vote.
    pub fn has_vote(&self) -> bool {
        self.log().contents.state().vote.is_some()
    }

    fn log(&self) -> MutexGuard<'_, BufferedLog> {
        lock(&self.shared.log)
    }

    /// Buffers records for the next sync. Fails if any earlier write has failed.
    fn add(
        &self,
        add: impl FnOnce(&mut BufferedLog, &mut PendingWrites) -> io::Result<()>,
    ) -> io::Result<()> {
        let failures = &self.shared.failures;
        if let Some(reason) = failures.reason(DiskPart::Log) {
            return Err(io::Error::other(reason));
        }
        let mut log = self.log();
        let added = self.shared.writer.add(|pending| add(&mut log, pending));
        added.inspect_err(|error| failures.report(DiskPart::Log, &self.shared.dir, error))
    }

    fn add_purge(&self, log_id: RaftLogId) -> io::Result<()> {
        self.add(|log, pending| {
            if Some(log_id) > log.contents.state().purged {
                log.add(&LogRecord::PurgeUpto(log_id), pending)?;
                pending.purged_before = log.contents.start_offset().unwrap_or(log.end);
            }
            Ok(())
        })
    }

    /// Appends a record and waits until it is durable.
    async fn write(&self, record: &LogRecord) -> io::Result<()> {
        self.add(|log, pending| log.add(record, pending))?;
        self.sync().await
    }

    async fn sync(&self) -> io::Result<()> {
        let (done_tx, done) = oneshot::channel();
        self.shared.writer.sync(SyncReply::Task(done_tx), Vec::new());
        done.await.map_err(|_| io::Error::other("the log writer has stopped"))?
    }

    /// Starts the span for writing an entry that this node proposed, if the entry is traced.
    fn span(&self, entry: &RaftEntry) -> Option<trace::Span> {
        let EntryPayload::Normal(batch) = &entry.payload else {
            return None;
        };
        let span = self.traces.child("append to log", batch.span())?;
        self.traces.record_append(entry.log_id.index, batch.span());
        Some(span)
    }

    /// Reads the entries in `from..to`, up to `max_bytes` but at least one.
    fn entries(&self, from: u64, to: u64, max_bytes: usize) -> io::Result<Vec<RaftEntry>> {
        let entry = |source| match source {
            EntrySource::Cached(entry) => Ok(entry),
            EntrySource::InFile { file, offset, bytes } => {
                entry_from_message(read(&file, offset, bytes)?, self.formats).map_err(io::Error::other)
            }
        };
        self.locate(from, to, max_bytes).into_iter().map(entry).collect()
    }

    fn locate(&self, from: u64, to: u64, max_bytes: usize) -> Vec<EntrySource> {
        let log = self.log();
        let available = log.contents.indexes();
        let (mut sources, mut total) = (Vec::new(), 0);
        for index in from.max(available.start)..to.min(available.end) {
            let cached = log.contents.cached(index);
            let location = log.contents.location(index);
            total += cached.map_or(location.bytes as usize, entry_size);
            if total > max_bytes && !sources.is_empty() {
                break;
            }
            // The lock prevents a purge; once it is released, the handle keeps the segment readable.
            let in_file = || self.shared.writer.files.containing(location.offset);
            sources.extend(match cached {
                Some(entry) => Some(EntrySource::Cached(entry.clone())),
                None => in_file().map(|(start, file)| EntrySource::InFile {
                    file,
                    offset: location.offset - start,
                    bytes: location.bytes,
                }),
            });
        }
        sources
    }
}

fn read(file: &File, offset: u64, bytes: u32) -> io::Result<message::Entry> {
    let mut record = vec![0; bytes as usize];
    file.read_exact_at(&mut record, offset)?;
    match LogRecord::decode(&mut &record[..])? {
        LogRecord::Append(log_id, entry) => {
            Ok(message::Entry { log_id: Some(log_id_to_message(&log_id)), synced_bytes: 0, ..entry })
        }
        _ => Err(io::Error::other("unexpected record kind in the log: expected an entry")),
    }
}

impl BufferedLog {
    /// Replays all segments. The torn tail must already have been truncated.
    fn read(dir: &Path, files: &[LogFile], file_bytes: u64) -> Result<Self, LogError> {
        let segment_start = files.last().map(|file| file.start_offset);
        let end = files.first().map_or(0, |file| file.start_offset);
        let mut log =
            Self { contents: LogContents::default(), end, segment_start, file_bytes, segment_scale: 1 };
        for (file, next) in files.iter().zip(files.iter().skip(1).map(Some).chain([None])) {
            let bytes = fs::read(&file.path).map_err(|cause| io_error("read", &file.path, cause))?;
            let mut rest = &bytes[..];
            while !rest.is_empty() {
                let offset = bytes.len() - rest.len();
                let record =
                    LogRecord::decode(&mut rest).map_err(|reason| file.corruption_error(offset, &reason))?;
                let length = (bytes.len() - rest.len() - offset) as u32;
                let applied = log.contents.apply(&record, file.start_offset + offset as u64, length);
                applied.map_err(|cause| LogError::Open {
                    dir: dir.to_owned(),
                    cause: io::Error::other(cause),
                })?;
            }
            log.end = file.start_offset + bytes.len() as u64;
            if let Some(next) = next.filter(|next| next.start_offset != log.end) {
                let reason = format!(
                    "the next file starts {} bytes after this one",
                    next.start_offset - file.start_offset
                );
                return Err(file.corruption_error(bytes.len(), &io::Error::other(reason)));
            }
        }
        Ok(log)
    }

    /// Buffers a record, rotating to a new segment if the active one is full.
    fn add(&mut self, record: &LogRecord, pending: &mut PendingWrites) -> io::Result<()> {
        self.contents.check(record).map_err(io::Error::other)?;
        if self.segment_start.is_none_or(|start| self.end - start >= self.file_bytes * self.segment_scale) {
            pending.rotations.push((pending.bytes.len(), self.end));
            self.segment_start = Some(self.end);
            self.put(&LogRecord::State(self.contents.state().clone()), pending)?;
        }
        self.put(record, pending)
    }

    fn put(&mut self, record: &LogRecord, pending: &mut PendingWrites) -> io::Result<()> {
        let start = pending.bytes.len();
        record.encode(&mut pending.bytes);
        let length = pending.bytes.len() - start;
        self.contents.apply(record, self.end, length as u32).map_err(io::Error::other)?;
        self.end += length as u64;
        Ok(())
    }
}

impl NodeLog for LogStore {
    fn last_index(&self) -> u64 {
        self.log().contents.state().last.map_or(0, |last| last.index)
    }

    fn disk_bytes(&self) -> u64 {
        let end = self.log().end;
        self.shared.writer.files.start_offset().map_or(0, |start| end.saturating_sub(start))
    }

    fn scale_segments(&self, factor: u64) {
        self.log().segment_scale = factor;
    }

    fn start_purge(&self, log_id: RaftLogId) -> io::Result<()> {
        self.add_purge(log_id)?;
        // The writer also reports a failure through `failures`.
        let (done, _) = oneshot::channel();
        self.shared.writer.sync(SyncReply::Task(done), Vec::new());
        Ok(())
    }

    fn failures(&self) -> DiskFailures {
        self.shared.failures.clone()
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<RaftEntry>, io::Error> {
        let from = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index + 1,
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(index) => index + 1,
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };
        self.entries(from, to, usize::MAX)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<RaftEntry>, io::Error> {
        self.entries(start, end, MAX_APPEND_BYTES)
    }

    async fn read_vote(&mut self) -> Result<Option<RaftVote>, io::Error> {
        Ok(self.log().contents.state().vote.map(|stored| stored.vote))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let log = self.log();
        let state = log.contents.state();
        Ok(LogState { last_purged_log_id: state.purged, last_log_id: state.last })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &RaftVote) -> Result<(), io::Error> {
        let synced_bytes = self.shared.writer.synced();
        self.write(&LogRecord::Vote(StoredVote { vote: *vote, synced_bytes })).await
    }

    /// Not written or synced until the next append: with a stale commit index, a restart merely reapplies
    /// more entries.
    async fn save_committed(&mut self, committed: Option<RaftLogId>) -> Result<(), io::Error> {
        let Some(committed) = committed else {
            return Ok(());
        };
        self.add(|log, pending| {
            let state = log.contents.state();
            if Some(committed) > state.last || Some(committed) <= state.committed {
                return Ok(());
            }
            log.add(&LogRecord::Commit(committed), pending)
        })
    }

    async fn read_committed(&mut self) -> Result<Option<RaftLogId>, io::Error> {
        Ok(self.log().contents.state().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let writer = &self.shared.writer;
        writer.wait_for_capacity(self.max_pending_bytes).await;
        let mut spans = Vec::new();
        self.add(|log, pending| {
            for entry in entries {
                spans.extend(self.span(&entry));
                log.add(&LogRecord::from_entry(&entry, writer.synced()), pending)?;
                log.contents.cache_entry(entry, writer.written());
            }
            Ok(())
        })?;
        writer.sync(SyncReply::Raft(callback), spans);
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<RaftLogId>) -> Result<(), io::Error> {
        if last_log_id.next_index() >= self.log().contents.state().last.next_index() {
            return Ok(());
        }
        self.write(&LogRecord::TruncateAfter(last_log_id)).await
    }

    async fn purge(&mut self, log_id: RaftLogId) -> Result<(), io::Error> {
        self.add_purge(log_id)?;
        self.sync().await
    }
}

#[cfg(test)]
mod tests;
