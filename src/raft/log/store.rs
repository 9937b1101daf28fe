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
use rs_registry_core::cluster::{StorageFormat, StorageFormats};
use rs_registry_core::encoding::message;
use rs_registry_support::metrics::Metrics;
use rs_registry_support::runtime::lock;
use rs_registry_support::trace::{self, Traces};
use tokio::sync::oneshot;

use super::contents::{Contents, size};
use super::files::{LogFile, OpenFiles, failed, log_files};
use super::record::{Record, StoredVote};
use super::writer::{Answer, Waiting, Writer};
use super::{LogError, torn_end};
use crate::raft::types::{RaftEntry, RaftLogId, RaftVote, TypeConfig, entry_from_message, log_id_to_message};
use crate::storage::{DiskFailures, DiskPart};

/// Segment size at which the log rotates. Tests that need many segments use a smaller value.
pub const LOG_FILE_BYTES: usize = 1 << 20;
/// Maximum size of the entries in one append; a larger entry is sent alone. Appends are pipelined, so this
/// does not limit throughput. It is small (0.5 s at 1 Mbit/s) because openraft finds the end of a follower's
/// log by binary search, and every probe is a full append that the follower may discard.
const APPEND_BYTES: usize = 64 << 10;

/// Raft log storage plus the queries that the node itself needs. Clones share the same log.
pub trait NodeLog: RaftLogStorage<TypeConfig> + Clone {
    /// The index of the last entry, even if it has been purged.
    fn last_index(&self) -> u64;
    /// Total size of the segment files.
    fn disk_bytes(&self) -> u64;
    /// Write failures of this log.
    fn failures(&self) -> DiskFailures {
        DiskFailures::default()
    }
}

/// Shared handle to the on-disk log.
#[derive(Clone)]
pub struct LogStore {
    shared: Arc<Shared>,
    formats: StorageFormats,
    traces: Traces,
}

struct Shared {
    log: Mutex<Log>,
    writer: Writer,
    dir: PathBuf,
    failures: DiskFailures,
}

/// The logical log, including records that are not written yet.
struct Log {
    contents: Contents,
    end: u64,
    /// Log offset at which the active segment starts or is due to start; `None` before the first segment.
    file_begin: Option<u64>,
    /// Segment size at which the log rotates.
    file_bytes: u64,
}

/// A cached entry, or its location on disk.
enum Found {
    Recent(RaftEntry),
    InFile { file: Arc<File>, at: u64, bytes: u32 },
}

impl LogStore {
    /// Opens the log and truncates any torn tail; everything that remains is durable. Segments rotate at
    /// `file_bytes` and are deleted once fully purged.
    ///
    /// # Errors
    /// [`LogError`] on an I/O error, if a synced record is corrupt, or if the last entry's format is not in
    /// `formats`.
    pub fn open(
        dir: &Path,
        file_bytes: usize,
        formats: StorageFormats,
        metrics: &Metrics,
    ) -> Result<Self, LogError> {
        fs::create_dir_all(dir).map_err(|cause| failed("create", dir, cause))?;
        torn_end::cut_off(dir)?;
        let files = log_files(dir)?;
        let log = Log::read(dir, &files, file_bytes as u64)?;
        let failures = DiskFailures::default();
        let sync_seconds = metrics.log_sync_seconds.clone();
        let writer = Writer::start(dir, OpenFiles::open(&files)?, log.end, failures.clone(), sync_seconds)?;
        let shared = Shared { log: Mutex::new(log), writer, dir: dir.to_owned(), failures };
        let opened = Self { shared: Arc::new(shared), formats, traces: metrics.traces.clone() };
        opened.check_format(dir)?;
        Ok(opened)
    }

    fn check_format(&self, dir: &Path) -> Result<(), LogError> {
        let last = self.log().contents.indexes().last();
        let Some(last) = last else { return Ok(()) };
        let unreadable = |cause| LogError::Open { dir: dir.to_owned(), cause };
        for found in self.find(last, last + 1, usize::MAX) {
            if let Found::InFile { file, at, bytes } = found {
                let entry = read(&file, at, bytes).map_err(unreadable)?;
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

    fn log(&self) -> MutexGuard<'_, Log> {
        lock(&self.shared.log)
    }

    /// Buffers records for the next sync. Fails if any earlier write has failed.
    fn add(&self, add: impl FnOnce(&mut Log, &mut Waiting) -> io::Result<()>) -> io::Result<()> {
        let failures = &self.shared.failures;
        if let Some(reason) = failures.reason(DiskPart::Log) {
            return Err(io::Error::other(reason));
        }
        let mut log = self.log();
        let added = self.shared.writer.add(|waiting| add(&mut log, waiting));
        added.inspect_err(|error| failures.report(DiskPart::Log, &self.shared.dir, error))
    }

    /// Appends a record and waits until it is durable.
    async fn write(&self, record: &Record) -> io::Result<()> {
        self.add(|log, waiting| log.add(record, waiting))?;
        self.synced().await
    }

    async fn synced(&self) -> io::Result<()> {
        let (answer, done) = oneshot::channel();
        self.shared.writer.sync(Answer::Task(answer), Vec::new());
        done.await.map_err(|_| io::Error::other("the log writer has stopped"))?
    }

    /// Starts the span for writing an entry that this node proposed, if the entry is traced.
    fn span(&self, entry: &RaftEntry) -> Option<trace::Span> {
        let EntryPayload::Normal(batch) = &entry.payload else {
            return None;
        };
        let span = self.traces.child("append to log", batch.span())?;
        self.traces.appended(entry.log_id.index, batch.span());
        Some(span)
    }

    /// Reads the entries in `from..to`, up to `max_bytes` but at least one.
    fn entries(&self, from: u64, to: u64, max_bytes: usize) -> io::Result<Vec<RaftEntry>> {
        let entry = |found| match found {
            Found::Recent(entry) => Ok(entry),
            Found::InFile { file, at, bytes } => {
                entry_from_message(read(&file, at, bytes)?, self.formats).map_err(io::Error::other)
            }
        };
        self.find(from, to, max_bytes).into_iter().map(entry).collect()
    }

    fn find(&self, from: u64, to: u64, max_bytes: usize) -> Vec<Found> {
        let log = self.log();
        let there = log.contents.indexes();
        let (mut found, mut total) = (Vec::new(), 0);
        for index in from.max(there.start)..to.min(there.end) {
            let recent = log.contents.recent(index);
            let place = log.contents.place(index);
            total += recent.map_or(place.bytes as usize, size);
            if total > max_bytes && !found.is_empty() {
                break;
            }
            // The lock keeps the segment from being purged; after that, the handle keeps it readable.
            let in_file = || self.shared.writer.files.with(place.at);
            found.extend(match recent {
                Some(entry) => Some(Found::Recent(entry.clone())),
                None => in_file().map(|(begin, file)| Found::InFile {
                    file,
                    at: place.at - begin,
                    bytes: place.bytes,
                }),
            });
        }
        found
    }
}

fn read(file: &File, at: u64, bytes: u32) -> io::Result<message::Entry> {
    let mut record = vec![0; bytes as usize];
    file.read_exact_at(&mut record, at)?;
    match Record::decode(&mut &record[..])? {
        Record::Append(log_id, entry) => {
            Ok(message::Entry { log_id: Some(log_id_to_message(&log_id)), synced_bytes: 0, ..entry })
        }
        _ => Err(io::Error::other("unexpected record kind in the log: expected an entry")),
    }
}

impl Log {
    /// Replays all segments. The torn tail must already have been truncated.
    fn read(dir: &Path, files: &[LogFile], file_bytes: u64) -> Result<Self, LogError> {
        let file_begin = files.last().map(|file| file.begin);
        let end = files.first().map_or(0, |file| file.begin);
        let mut log = Self { contents: Contents::default(), end, file_begin, file_bytes };
        for (file, next) in files.iter().zip(files.iter().skip(1).map(Some).chain([None])) {
            let bytes = fs::read(&file.path).map_err(|cause| failed("read", &file.path, cause))?;
            let mut rest = &bytes[..];
            while !rest.is_empty() {
                let at = bytes.len() - rest.len();
                let record = Record::decode(&mut rest).map_err(|reason| file.damaged(at, &reason))?;
                let length = (bytes.len() - rest.len() - at) as u32;
                let taken = log.contents.take(&record, file.begin + at as u64, length);
                taken.map_err(|cause| LogError::Open {
                    dir: dir.to_owned(),
                    cause: io::Error::other(cause),
                })?;
            }
            log.end = file.begin + bytes.len() as u64;
            if let Some(next) = next.filter(|next| next.begin != log.end) {
                let reason = format!("the next file starts {} bytes after this one", next.begin - file.begin);
                return Err(file.damaged(bytes.len(), &io::Error::other(reason)));
            }
        }
        Ok(log)
    }

    /// Buffers a record, rotating to a new segment if the active one is full.
    fn add(&mut self, record: &Record, waiting: &mut Waiting) -> io::Result<()> {
        self.contents.check(record).map_err(io::Error::other)?;
        if self.file_begin.is_none_or(|begin| self.end - begin >= self.file_bytes) {
            waiting.begins.push((waiting.bytes.len(), self.end));
            self.file_begin = Some(self.end);
            self.put(&Record::State(self.contents.state().clone()), waiting)?;
        }
        self.put(record, waiting)
    }

    fn put(&mut self, record: &Record, waiting: &mut Waiting) -> io::Result<()> {
        let begin = waiting.bytes.len();
        record.encode(&mut waiting.bytes);
        let length = waiting.bytes.len() - begin;
        self.contents.take(record, self.end, length as u32).map_err(io::Error::other)?;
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
        self.shared.writer.files.begin().map_or(0, |begin| end - begin)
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
        self.entries(start, end, APPEND_BYTES)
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
        self.write(&Record::Vote(StoredVote { vote: *vote, synced_bytes })).await
    }

    /// Not written or synced until the next append: with a stale commit index, a restart merely reapplies
    /// more entries.
    async fn save_committed(&mut self, committed: Option<RaftLogId>) -> Result<(), io::Error> {
        let Some(committed) = committed else {
            return Ok(());
        };
        self.add(|log, waiting| {
            let state = log.contents.state();
            if Some(committed) > state.last || Some(committed) <= state.committed {
                return Ok(());
            }
            log.add(&Record::Commit(committed), waiting)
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
        writer.has_room().await;
        let mut spans = Vec::new();
        self.add(|log, waiting| {
            for entry in entries {
                spans.extend(self.span(&entry));
                log.add(&Record::of_entry(&entry, writer.synced()), waiting)?;
                log.contents.remember(entry, writer.written());
            }
            Ok(())
        })?;
        writer.sync(Answer::Raft(callback), spans);
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<RaftLogId>) -> Result<(), io::Error> {
        if last_log_id.next_index() >= self.log().contents.state().last.next_index() {
            return Ok(());
        }
        self.write(&Record::TruncateAfter(last_log_id)).await
    }

    async fn purge(&mut self, log_id: RaftLogId) -> Result<(), io::Error> {
        self.add(|log, waiting| {
            if Some(log_id) > log.contents.state().purged {
                log.add(&Record::PurgeUpto(log_id), waiting)?;
                waiting.purged_before = log.contents.begin().unwrap_or(log.end);
            }
            Ok(())
        })?;
        self.synced().await
    }
}

#[cfg(test)]
mod tests;
