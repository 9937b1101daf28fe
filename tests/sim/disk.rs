//! A simulated disk for a node's Raft log. Writes are readable immediately, but are guaranteed to survive a
//! power cut only once synced.
//!
//! A node's other files, such as snapshots, are copied and deleted as real files. The persisted state is
//! excluded, because it is never synced while the process runs.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Debug;
use std::ops::RangeBounds;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fs, io};

use openraft::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::{EntryPayload, LogIdOptionExt, OptionalSend};
use rs_registry::raft::{NodeLog, TypeConfig};
use rs_registry::storage::{DiskFailures, DiskPart};
use tokio::sync::{mpsc, oneshot};

use super::network::NodeId;

pub type Entry = EntryOf<TypeConfig>;
pub type LogId = LogIdOf<TypeConfig>;
type Vote = VoteOf<TypeConfig>;

/// A cloneable handle to a disk, which outlives the processes that use it.
#[derive(Clone, Default)]
pub struct SimDisk(Arc<Mutex<DiskState>>);

#[derive(Default)]
struct DiskState {
    bug: Option<DiskBug>,
    synced: DiskContents,
    /// Writes that are not synced yet, in order.
    unsynced: VecDeque<LogWrite>,
    /// What a process reads: both synced and unsynced writes.
    visible: DiskContents,
    stalled: bool,
    failing: bool,
    sync_ms: u64,
    /// The first log index whose entries were lost since [`SimDisk::take_lost_from`] was last called.
    lost_from: Option<u64>,
    /// The first log index that was truncated since the last power cut.
    truncated_from: Option<u64>,
    /// Entries that were purged since the last check.
    purged: BTreeMap<u64, Entry>,
    /// The previous disk's last synced entry, if it was replaced since the last [`SimDisk::take_replaced`].
    replaced: Option<Option<LogId>>,
}

/// An injected disk bug that the invariant checks must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskBug {
    /// Acknowledges appends before they are synced.
    AcksBeforeSync,
    /// Never persists votes.
    DropsVotes,
    /// In a power cut, loses every entry written after a truncation, even synced ones.
    LosesTailAfterTruncation,
}

#[derive(Clone, Default)]
pub struct DiskContents {
    entries: BTreeMap<u64, Entry>,
    purged: Option<LogId>,
    vote: Option<Vote>,
    committed: Option<LogId>,
}

#[derive(Clone)]
enum LogWrite {
    Append(Vec<Entry>),
    Truncate(u64),
    Purge(LogId),
    Vote(Vote),
    Committed(LogId),
}

impl DiskContents {
    fn apply(&mut self, write: LogWrite) {
        match write {
            LogWrite::Append(entries) => {
                self.entries.extend(entries.into_iter().map(|entry| (entry.log_id.index, entry)));
            }
            LogWrite::Truncate(from) => drop(self.entries.split_off(&from)),
            LogWrite::Purge(log_id) => {
                self.entries = self.entries.split_off(&(log_id.index + 1));
                self.purged = self.purged.max(Some(log_id));
            }
            LogWrite::Vote(vote) => self.vote = Some(vote),
            LogWrite::Committed(log_id) => self.committed = Some(log_id),
        }
    }

    fn log_id_at(&self, index: u64) -> Option<LogId> {
        self.entries.get(&index).map(|entry| entry.log_id)
    }

    fn last(&self) -> Option<LogId> {
        self.entries.last_key_value().map(|(_, entry)| entry.log_id).or(self.purged)
    }
}

impl DiskState {
    /// Makes the oldest unsynced writes durable.
    fn sync_writes(&mut self, count: usize) {
        let drops_votes = self.bug == Some(DiskBug::DropsVotes);
        let unsynced: Vec<LogWrite> = self.unsynced.drain(..count).collect();
        for write in unsynced {
            if !(drops_votes && matches!(write, LogWrite::Vote(_))) {
                self.persist(write);
            }
        }
    }

    /// Makes a write durable.
    fn persist(&mut self, write: LogWrite) {
        if let LogWrite::Truncate(from) = write {
            self.mark_lost(Some(from));
        }
        self.synced.apply(write);
    }

    fn mark_lost(&mut self, from: Option<u64>) {
        self.lost_from = [self.lost_from, from].into_iter().flatten().min();
    }
}

impl SimDisk {
    fn state(&self) -> MutexGuard<'_, DiskState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn with_bug(bug: Option<DiskBug>) -> Self {
        let disk = Self::default();
        disk.state().bug = bug;
        disk
    }

    /// Sets how long each sync takes.
    pub fn set_sync_latency(&self, sync_ms: u64) {
        self.state().sync_ms = sync_ms;
    }

    pub fn sync_latency_ms(&self) -> u64 {
        self.state().sync_ms
    }

    /// Starts or ends a stall, during which no sync completes.
    pub fn set_stalled(&self, stalled: bool) {
        self.state().stalled = stalled;
    }

    /// Makes appends and votes fail, as on a full disk.
    pub fn set_failing(&self, failing: bool) {
        self.state().failing = failing;
    }

    /// Simulates a power cut. Given the number of unsynced writes, `surviving` returns how many of the
    /// oldest ones survive.
    pub fn cut_power(&self, surviving: impl FnOnce(usize) -> usize) {
        let mut state = self.state();
        let retained = surviving(state.unsynced.len());
        let mut unsynced = std::mem::take(&mut state.unsynced);
        for write in unsynced.drain(..retained) {
            state.persist(write);
        }
        let truncated_from = state.truncated_from.take();
        if let Some(from) = truncated_from.filter(|_| state.bug == Some(DiskBug::LosesTailAfterTruncation)) {
            state.synced.entries.split_off(&from);
        }
        let DiskState { visible, synced, .. } = &*state;
        let retained = |index: &u64| synced.log_id_at(*index) == visible.log_id_at(*index);
        let lost = visible.entries.keys().copied().find(|index| !retained(index));
        state.mark_lost(lost);
        state.visible = state.synced.clone();
    }

    /// Returns a copy of the synced contents.
    pub fn synced_contents(&self) -> DiskContents {
        self.state().synced.clone()
    }

    /// Replaces the disk's contents. No process may be using the disk.
    pub fn replace(&self, contents: DiskContents) {
        let mut state = self.state();
        // Restoring a copy replaces the disk twice, and the first disk is the one that sent acknowledgments.
        state.replaced = state.replaced.max(Some(state.synced.last()));
        state.unsynced.clear();
        state.synced = contents.clone();
        state.visible = contents;
    }

    /// If the disk was replaced since the last call, returns the previous disk's last synced entry.
    pub fn take_replaced(&self) -> Option<Option<LogId>> {
        self.state().replaced.take()
    }

    /// The entry at `index`, including entries purged since the last [`SimDisk::clear_purged`].
    pub fn entry(&self, index: u64) -> Option<Entry> {
        let state = self.state();
        state.visible.entries.get(&index).or_else(|| state.purged.get(&index)).cloned()
    }

    pub fn clear_purged(&self) {
        self.state().purged.clear();
    }

    /// The voters of each membership in the log, oldest first, starting with the one before the first entry.
    pub fn voters(&self) -> Vec<Vec<BTreeSet<NodeId>>> {
        let state = self.state();
        let entries = state.purged.values().chain(state.visible.entries.values());
        let voters = entries.filter_map(|entry| match &entry.payload {
            EntryPayload::Membership(membership) => Some(membership.get_joint_config().clone()),
            EntryPayload::Blank | EntryPayload::Normal(_) => None,
        });
        voters.collect()
    }

    /// Whether an entry, or a snapshot that contains it, would survive a power cut.
    pub fn is_durable(&self, log_id: LogId) -> bool {
        let state = self.state();
        state.synced.log_id_at(log_id.index) == Some(log_id) || state.synced.purged >= Some(log_id)
    }

    /// Whether an entry would survive a power cut, but no vote of its term or a later one. The node could then vote
    /// twice in that term.
    pub fn has_entry_without_vote(&self, log_id: LogId) -> bool {
        let synced = &self.state().synced;
        let voted_term = synced.vote.map_or(0, |vote| vote.leader_id.term);
        synced.log_id_at(log_id.index) == Some(log_id) && voted_term < log_id.leader_id.term
    }

    /// The first log index whose entries may have been lost or changed since the last call.
    pub fn take_lost_from(&self) -> Option<u64> {
        self.state().lost_from.take()
    }

    /// Opens the log for a process. Like the real log, it first syncs what the previous process left.
    pub fn open(&self) -> SimLog {
        let writes = self.state().unsynced.len();
        self.state().sync_writes(writes);
        let (syncs, requests) = mpsc::unbounded_channel();
        tokio::spawn(sync(self.clone(), requests));
        SimLog { disk: self.clone(), syncs, failures: DiskFailures::default() }
    }
}

/// A waiter to notify once all earlier writes are synced.
enum SyncWaiter {
    Append(IOFlushed<TypeConfig>),
    Waiter(oneshot::Sender<()>),
}

/// Runs one process's sync loop. Like group commit, one sync completes all queued requests.
async fn sync(disk: SimDisk, mut requests: mpsc::UnboundedReceiver<SyncWaiter>) {
    let mut waiting = Vec::new();
    while requests.recv_many(&mut waiting, usize::MAX).await > 0 {
        let (writes, sync_ms) = {
            let state = disk.state();
            (state.unsynced.len(), state.sync_ms)
        };
        tokio::time::sleep(Duration::from_millis(sync_ms)).await;
        while disk.state().stalled {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        disk.state().sync_writes(writes);
        for waiter in waiting.drain(..) {
            match waiter {
                SyncWaiter::Append(flushed) => flushed.io_completed(Ok(())),
                SyncWaiter::Waiter(waiter) => drop(waiter.send(())),
            }
        }
    }
}

/// One process's handle to the log.
#[derive(Clone)]
pub struct SimLog {
    disk: SimDisk,
    syncs: mpsc::UnboundedSender<SyncWaiter>,
    failures: DiskFailures,
}

impl SimLog {
    fn check_writable(&self) -> io::Result<()> {
        if !self.disk.state().failing {
            return Ok(());
        }
        let error = io::ErrorKind::StorageFull.into();
        self.failures.report(DiskPart::Log, Path::new("log"), &error);
        Err(error)
    }

    fn write(&self, write: LogWrite) {
        let mut state = self.disk.state();
        if let LogWrite::Truncate(from) = write {
            state.mark_lost(Some(from));
            state.truncated_from = state.truncated_from.map_or(Some(from), |before| Some(before.min(from)));
        }
        if let LogWrite::Purge(log_id) = write {
            // Entries before an installed snapshot may never have been committed.
            let is_committed = state.visible.log_id_at(log_id.index) == Some(log_id);
            let retained = state.visible.entries.range(..=log_id.index).filter(|_| is_committed);
            let purged: Vec<_> = retained.map(|(index, entry)| (*index, entry.clone())).collect();
            state.purged.extend(purged);
        }
        state.visible.apply(write.clone());
        state.unsynced.push_back(write);
    }

    /// Rejects gaps, as the real log does.
    fn reject_gaps(&self, entries: &[Entry]) -> io::Result<()> {
        let mut last = self.disk.state().visible.last();
        for entry in entries {
            if last.is_some_and(|last| entry.log_id <= last || entry.log_id.index != last.index + 1) {
                return Err(io::Error::other(format!("{} cannot follow {last:?} in the log", entry.log_id)));
            }
            last = Some(entry.log_id);
        }
        Ok(())
    }

    async fn write_and_sync(&self, write: LogWrite) -> io::Result<()> {
        self.write(write);
        let (done, waiting) = oneshot::channel();
        self.sync(SyncWaiter::Waiter(done))?;
        waiting.await.map_err(io::Error::other)
    }

    fn sync(&self, synced: SyncWaiter) -> io::Result<()> {
        self.syncs.send(synced).map_err(|_| io::Error::other("the process has ended"))
    }
}

impl NodeLog for SimLog {
    fn last_index(&self) -> u64 {
        self.disk.state().visible.last().index().unwrap_or(0)
    }

    fn start_purge(&self, log_id: LogId) -> io::Result<()> {
        self.write(LogWrite::Purge(log_id));
        let (done, _) = oneshot::channel();
        self.sync(SyncWaiter::Waiter(done))
    }

    fn failures(&self) -> DiskFailures {
        self.failures.clone()
    }

    fn disk_bytes(&self) -> u64 {
        0
    }
}

impl RaftLogReader<TypeConfig> for SimLog {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        Ok(self.disk.state().visible.entries.range(range).map(|(_, entry)| entry.clone()).collect())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.disk.state().visible.vote)
    }
}

impl RaftLogStorage<TypeConfig> for SimLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let state = self.disk.state();
        Ok(LogState { last_purged_log_id: state.visible.purged, last_log_id: state.visible.last() })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        self.check_writable()?;
        self.write_and_sync(LogWrite::Vote(*vote)).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        if let Some(committed) = committed {
            self.write(LogWrite::Committed(committed));
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.disk.state().visible.committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        self.check_writable()?;
        self.reject_gaps(&entries)?;
        self.write(LogWrite::Append(entries));
        if self.disk.state().bug == Some(DiskBug::AcksBeforeSync) {
            callback.io_completed(Ok(()));
            return Ok(());
        }
        self.sync(SyncWaiter::Append(callback))
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        self.write_and_sync(LogWrite::Truncate(last_log_id.next_index())).await
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        self.write_and_sync(LogWrite::Purge(log_id)).await
    }
}

/// Prefix of the persisted state directories. A node that lost its state restarts with a new directory.
pub const STATE_DIR_PREFIX: &str = "state-";

pub fn clear_files(dir: &Path) {
    for path in durable_entries(dir) {
        let removed = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        removed.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    }
}

pub fn copy_files(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap_or_else(|error| panic!("{}: {error}", to.display()));
    for path in durable_entries(from) {
        let copy = to.join(path.file_name().unwrap_or_default());
        if path.is_dir() {
            copy_files(&path, &copy);
        } else {
            fs::copy(&path, &copy).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        }
    }
}

fn durable_entries(dir: &Path) -> impl Iterator<Item = std::path::PathBuf> {
    let files = fs::read_dir(dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    let files = files.map(|file| file.expect("a directory entry"));
    files
        .filter(|file| !file.file_name().to_string_lossy().starts_with(STATE_DIR_PREFIX))
        .map(|file| file.path())
}
