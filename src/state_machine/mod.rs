//! The replicated state machine: applies committed log entries to the registry, and persists the result in sled.
//!
//! # Where the commands are
//!
//! [`StateMachine::apply_entry`] decodes an entry into [`Command`](rs_registry_core::command::Command)s, and applies
//! each to the in-memory [`Registry`]. Their rules are pure functions in `crates/core/src/registry/`:
//!
//! - [`Registry::register`] is in `register.rs`.
//! - [`Registry::renew`], [`Registry::cancel`] and [`Registry::expire`] are in `apply.rs`.
//!
//! The changes then go to the view, the lessor, the history and outgoing replication.
//!
//! # Where sled is
//!
//! [`StateStore`], in `storage/state.rs`, owns the sled database. `flush.rs` writes the changed records to it every few
//! seconds. A write is durable before that, because it is in the Raft log.
//!
//! **A restart loads the state from sled**, and replays the log entries after it. If sled's copy is missing, corrupt or
//! older than the latest snapshot, the node starts from that snapshot.
//!
//! This module does not depend on Raft; `raft/state_machine.rs` is the adapter.

mod alert_log;
pub mod checkpoints;
mod delta_horizon;
mod duplicate_ids;
mod flush;
mod import_gate;
mod log_clock;
pub(crate) mod state;

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use arc_swap::ArcSwap;
pub use checkpoints::{Checkpoint, STATE_HASH_VERSION, StateHashes};
pub use duplicate_ids::{DuplicateId, DuplicateIds};
use flush::DirtySet;
pub use import_gate::ImportGate;
pub use log_clock::LogClock;
pub(crate) use log_clock::MIN_GAP_MS;
use rs_registry_core::cluster::{ClusterId, ClusterIds, StorageFormat};
use rs_registry_core::command::CommandCounter;
use rs_registry_core::encoding::message::{DeltaMark, StateHeader, StoredMembership};
use rs_registry_core::registry::{
    Change, CommandOutcome, Registry, RegistrySnapshot, limit_conflict_documents,
};
use rs_registry_core::view::View;
use rs_registry_support::metrics::{AppliedCommands, Metrics};
use rs_registry_support::runtime::{blocking, lock};
use state::newest_state;
pub use state::{EntryContent, LoadedSnapshot, LogPosition};
use tokio::sync::watch;

use crate::changes::ChangeFeed;
use crate::history::{AppliedPosition, Capture, History, HistorySettings};
use crate::memory_budget::MemoryBudget;
use crate::state_machine::state::{MachineState, load_if_consistent};
use crate::storage::{DiskFailures, Provenance, ProvenanceFile, SnapshotDir, StateStore, StoredState};

/// Receives every change in log order. Callbacks run with the state locked, so they must be fast and must not
/// call back into the state machine.
pub trait StateObserver: Send + Sync + 'static {
    fn applied(&self, changes: &[Change]);
    /// Called when the whole registry is replaced by a snapshot.
    fn replaced(&self, registry: &Registry);
}

/// A handle to the state machine. Clones share the same state.
#[derive(Clone)]
pub struct StateMachine(Arc<StateMachineInner>);

struct StateMachineInner {
    state: Mutex<MachineState>,
    log_clock: LogClock,
    view: ArcSwap<View>,
    /// Published before the view, so that it never lags.
    delta_horizon: ArcSwap<DeltaMark>,
    applied_index: watch::Sender<u64>,
    format: watch::Sender<StorageFormat>,
    cluster_ids: watch::Sender<ClusterIds>,
    import_gate: ImportGate,
    observer: Arc<dyn StateObserver>,
    changes: Arc<ChangeFeed>,
    history: OnceLock<History>,
    duplicate_ids: DuplicateIds,
    store: StateStore,
    /// Held for the duration of a flush, so that updates are written in order.
    flush_lock: Mutex<()>,
    snapshots: SnapshotDir,
    provenance: ProvenanceFile,
    failures: DiskFailures,
    metrics: Arc<Metrics>,
}

/// A point-in-time summary of the state, for `/api/cluster`.
#[derive(Debug, Clone, Copy)]
pub struct AppliedState {
    pub index: u64,
    pub state_hash: u64,
    pub instances: usize,
}

impl AppliedState {
    /// The state hash as formatted in the API.
    pub fn hash_hex(&self) -> String {
        format!("{:016x}", self.state_hash)
    }
}

impl StateMachine {
    /// Loads the snapshot or the `stored` state, whichever is newer. If one is corrupt, the other is used,
    /// and Raft replays the log from there.
    pub fn open(
        store: StateStore,
        stored: Option<StoredState>,
        snapshots: SnapshotDir,
        observer: Arc<dyn StateObserver>,
        metrics: Arc<Metrics>,
    ) -> io::Result<Self> {
        let state = newest_state(stored.and_then(load_if_consistent), &snapshots)?;
        let provenance = ProvenanceFile::open(snapshots.dir())?;
        if state.applied.is_none() {
            provenance.update(|provenance| *provenance = Provenance::default())?;
        }
        let view = View::from_registry(&state.registry, state.visible_index);
        observer.replaced(&state.registry);
        let (applied_index, _) = watch::channel(state.applied_index());
        let (format, _) = watch::channel(state.registry.format());
        let (cluster_ids, _) = watch::channel(state.registry.cluster_ids().clone());
        let changes = Arc::new(ChangeFeed::after_entry(state.applied_index(), &state.registry));
        Ok(Self(Arc::new(StateMachineInner {
            view: ArcSwap::from_pointee(view),
            delta_horizon: ArcSwap::from_pointee(state.delta_horizon.passed()),
            log_clock: LogClock::new(state.registry.now_ms()),
            import_gate: ImportGate::new(&state.registry),
            state: Mutex::new(state),
            applied_index,
            format,
            cluster_ids,
            observer,
            changes,
            history: OnceLock::new(),
            duplicate_ids: DuplicateIds::default(),
            store,
            flush_lock: Mutex::default(),
            snapshots,
            provenance,
            failures: DiskFailures::default(),
            metrics,
        })))
    }

    /// Call this before any entry is applied.
    pub fn set_memory_budget(&self, budget: MemoryBudget) {
        self.0.changes.set_max_bytes(budget.change_feed);
        self.0.view.store(Arc::new(self.view().with_max_plain_usage(budget.plain_cache as u64)));
    }

    /// Starts to record the event history, which is otherwise disabled. Call this once, before any entry is applied.
    pub fn start_history(&self, settings: HistorySettings) -> io::Result<()> {
        let history = History::start(settings, self.state().history_position(), self.0.metrics.clone())?;
        self.0.history.set(history).map_err(|_| io::Error::other("the history is already started"))
    }

    pub(crate) fn history(&self) -> &History {
        static DISABLED: History = History::DISABLED;
        self.0.history.get().unwrap_or(&DISABLED)
    }

    /// Makes the history durable up to a state that is about to be written, because a restart will not replay the
    /// entries before it. Blocks.
    pub(crate) fn sync_history(&self, header: &StateHeader) {
        let index = header.applied.map_or(0, |applied| applied.index);
        self.history().sync(AppliedPosition { index, at_ms: header.now_ms });
    }

    /// The read view as of the last applied entry.
    pub fn view(&self) -> Arc<View> {
        self.0.view.load_full()
    }

    /// Subscribes to the index of the last applied entry.
    pub fn applied_index(&self) -> watch::Receiver<u64> {
        self.0.applied_index.subscribe()
    }

    /// The index of the last applied entry.
    pub fn last_applied(&self) -> u64 {
        *self.0.applied_index.borrow()
    }

    /// The cluster's current storage format.
    pub fn format(&self) -> StorageFormat {
        *self.0.format.borrow()
    }

    /// Subscribes to the cluster's storage format.
    pub fn watch_format(&self) -> watch::Receiver<StorageFormat> {
        self.0.format.subscribe()
    }

    pub fn import_gate(&self) -> &ImportGate {
        &self.0.import_gate
    }

    /// The current cluster ID, if known.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.0.cluster_ids.borrow().current()
    }

    /// A short tag embedded in the versions that clients echo back, to distinguish this cluster from others.
    /// Zero if the cluster ID is not known yet.
    pub fn cluster_tag(&self) -> u32 {
        self.cluster_id().map_or(0, ClusterId::prefix)
    }

    /// Subscribes to the cluster's IDs.
    pub fn cluster_ids(&self) -> watch::Receiver<ClusterIds> {
        self.0.cluster_ids.subscribe()
    }

    pub fn applied_state(&self) -> AppliedState {
        let state = self.state();
        AppliedState {
            index: state.applied_index(),
            state_hash: state.registry.state_hash().value(),
            instances: state.registry.instance_count(),
        }
    }

    /// Runs `f` on the registry. Blocks the application of entries until it returns.
    pub fn with_registry<T>(&self, f: impl FnOnce(&Registry) -> T) -> T {
        f(&self.state().registry)
    }

    #[cfg(feature = "injected-bugs")]
    pub(crate) fn with_registry_mut<T>(&self, change: impl FnOnce(&mut Registry) -> T) -> T {
        change(&mut self.state().registry)
    }

    pub fn log_clock(&self) -> &LogClock {
        &self.0.log_clock
    }

    /// The feed of recent instance changes, for subscribers.
    pub fn changes(&self) -> &Arc<ChangeFeed> {
        &self.0.changes
    }

    pub fn duplicate_ids(&self) -> &DuplicateIds {
        &self.0.duplicate_ids
    }

    /// The recent checkpoints and the current hash, for comparison with other nodes.
    pub fn state_hashes(&self) -> StateHashes {
        let state = self.state();
        let mut checkpoints = state.checkpoints.to_vec();
        checkpoints.extend(state.checkpoint());
        checkpoints.dedup();
        // Read under the state lock, so that the checkpoints and the provenance describe the same state.
        StateHashes { checkpoints, independent_from: self.0.provenance.get().independent_from() }
    }

    #[cfg(test)]
    pub(crate) fn checkpoints(&self) -> Vec<Checkpoint> {
        self.state().checkpoints.to_vec()
    }

    pub fn provenance(&self) -> &ProvenanceFile {
        &self.0.provenance
    }

    pub fn snapshots(&self) -> &SnapshotDir {
        &self.0.snapshots
    }

    /// The parts of the data directory that are currently unwritable.
    pub fn failures(&self) -> &DiskFailures {
        &self.0.failures
    }

    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.0.metrics
    }

    pub(crate) fn capture_snapshot(&self) -> (StateHeader, RegistrySnapshot) {
        let state = self.state();
        injected!(mutate_snapshot((state.header(), state.registry.snapshot())))
    }

    fn state(&self) -> MutexGuard<'_, MachineState> {
        lock(&self.0.state)
    }

    /// The position of the last applied entry and the membership as of that entry.
    pub(crate) fn applied_with_membership(&self) -> (Option<LogPosition>, StoredMembership) {
        let state = self.state();
        (state.applied, state.membership.clone())
    }

    /// Applies one entry. Its changes are published before the outcomes are returned, so a client that has
    /// received its response sees its write in the view. Fails if the commands cannot be decoded.
    pub fn apply_entry(
        &self,
        position: LogPosition,
        content: EntryContent<'_>,
    ) -> io::Result<Vec<CommandOutcome>> {
        let mut changes = Vec::new();
        let mut outcomes = Vec::new();
        let mut counts = CommandCounts::default();
        let mut capture = Capture::default();
        let _span = self.0.metrics.traces.start_apply(position.index);
        let mut state = self.state();
        match content {
            EntryContent::Blank => {
                self.0.log_clock.begin_term();
                if state.registry.format() < StorageFormat::CLUSTER_EVENTS {
                    capture.add_election();
                }
            }
            EntryContent::Membership(membership) => {
                capture.add_membership(&membership);
                state.membership =
                    StoredMembership { log_id: Some(position.into()), membership: Some(membership) };
            }
            EntryContent::Commands(batch) => {
                let cluster_id = state.registry.cluster_id();
                let format = state.registry.format();
                let (stamped_ms, commands) = batch.decode_for(&state.registry).map_err(io::Error::other)?;
                let stamped_ms = injected!(apply_time(stamped_ms));
                state.registry.advance_time(stamped_ms, &mut changes);
                self.0.log_clock.set(state.registry.now_ms());
                outcomes.reserve_exact(commands.len());
                for (command, author, path) in commands {
                    let command = injected!(mutate_command(command, &state.registry));
                    let counter = command.properties().counter;
                    let first_change = changes.len();
                    let intent = Capture::intent(&command, &state.registry);
                    state.registry.set_author(author.clone());
                    state.registry.set_client_path(path);
                    let outcome = command.apply(&mut state.registry, &mut changes);
                    capture.add_command(intent, &outcome, &changes[first_change..], &author);
                    counts.record(counter, &outcome);
                    outcomes.push(outcome);
                }
                limit_conflict_documents(&mut outcomes);
                if format < state.registry.format() && state.registry.format() >= StorageFormat::ALERTS {
                    // The migration rewrote records.
                    state.dirty = DirtySet::all_dirty();
                }
                if state.registry.cluster_id() != cluster_id {
                    self.publish_cluster_ids(&state);
                }
            }
        }
        state.applied = Some(position);
        state.dirty.record(&changes);
        self.0.observer.applied(&changes);
        self.0.duplicate_ids.observe(&changes, &state.registry);
        let view = self.0.view.load();
        if View::is_visible(&changes) {
            state.visible_index = position.index;
            let MachineState { delta_horizon, registry, .. } = &mut *state;
            delta_horizon.record(position.index, &changes, registry);
            self.publish_delta_horizon(&state);
            let updated = Arc::new(view.update(&changes, position.index));
            self.0
                .changes
                .record_and_publish(position.index, &changes, &state.registry, || self.0.view.store(updated));
        } else {
            self.0.changes.record(position.index, &changes, &state.registry);
            view.apply_renewals(&changes);
        }
        capture.count_instances(|app| self.0.changes.instance_counts(app));
        self.history().record(state.history_position(), capture);
        state.checkpoint_if_due();
        self.publish_format(&state);
        self.0.import_gate.update(&state.registry);
        drop(state);
        alert_log::log_transitions(&changes, position.index);
        counts.add_to(&self.0.metrics.applied);
        self.0.applied_index.send_replace(position.index);
        Ok(outcomes)
    }

    /// Sets the cluster ID from the data directory marker, which may be newer than the state.
    pub fn set_cluster_id(&self, id: ClusterId) {
        self.0.cluster_ids.send_if_modified(|ids| {
            let is_new = ids.current() != Some(id);
            if is_new {
                ids.push(id);
            }
            is_new
        });
    }

    fn publish_cluster_ids(&self, state: &MachineState) {
        let ids = state.registry.cluster_ids();
        if let Some(id) = ids.current() {
            tracing::info!(%id, "cluster ID set");
            self.0.cluster_ids.send_replace(ids.clone());
        }
    }

    /// The latest change that has left the delta and that the hash code may not reveal. Load the view first.
    pub fn delta_horizon(&self) -> DeltaMark {
        **self.0.delta_horizon.load()
    }

    fn publish_delta_horizon(&self, state: &MachineState) {
        let passed = state.delta_horizon.passed();
        if passed != self.delta_horizon() {
            self.0.delta_horizon.store(Arc::new(passed));
        }
    }

    fn publish_format(&self, state: &MachineState) {
        let format = state.registry.format();
        let update = |current: &mut StorageFormat| std::mem::replace(current, format) != format;
        if self.0.format.send_if_modified(update) {
            tracing::info!(format = format.number(), "storage format upgraded");
        }
    }

    /// Durably records that another node's snapshot is about to be installed. This is separate from `install`
    /// so that a disk error rejects the snapshot instead of stopping Raft.
    pub(crate) async fn mark_copied(&self, snapshot: &LoadedSnapshot) -> io::Result<()> {
        inject!(TrustsCopies => return Ok(()));
        let (file, index) = (self.0.provenance.clone(), snapshot.state.applied_index());
        blocking(move || file.update(|provenance| provenance.mark_copied(index))).await?
    }

    /// Replaces the whole state with a snapshot, in memory and on disk.
    pub(crate) async fn install(&self, snapshot: LoadedSnapshot) -> io::Result<()> {
        let LoadedSnapshot { file, state } = snapshot;
        let snapshots = self.0.snapshots.clone();
        blocking(move || snapshots.adopt(file)).await??;
        tracing::info!(index = state.applied_index(), "installed snapshot");
        self.replace(*state);
        Ok(())
    }

    fn replace(&self, state: MachineState) {
        let index = state.applied_index();
        let view = View::from_registry(&state.registry, state.visible_index);
        let view = view.with_max_plain_usage(self.view().max_plain_usage());
        let mut current = self.state();
        self.history().skip(current.registry.now_ms(), state.history_position());
        *current = MachineState { dirty: DirtySet::all_dirty(), ..state };
        self.0.log_clock.reset(current.registry.now_ms());
        self.0.observer.replaced(&current.registry);
        self.publish_delta_horizon(&current);
        // Freeing a large view is slow, so that must not happen while the feed is locked.
        let _previous_view = self.view();
        self.0.changes.reset(index, &current.registry, || self.0.view.store(Arc::new(view)));
        self.publish_format(&current);
        self.0.import_gate.update(&current.registry);
        self.publish_cluster_ids(&current);
        drop(current);
        self.0.applied_index.send_replace(index);
    }
}

/// Counts the successful commands in one log entry, so that the registry itself needs no metrics code.
#[derive(Debug, Default)]
pub(crate) struct CommandCounts {
    renewals: u64,
    registrations: u64,
    cancellations: u64,
    expirations: u64,
}

impl CommandCounts {
    pub(crate) fn record(&mut self, counter: Option<CommandCounter>, outcome: &CommandOutcome) {
        let done = u64::from(matches!(outcome, CommandOutcome::Done));
        match counter {
            Some(CommandCounter::Renewals) => self.renewals += done,
            Some(CommandCounter::Registrations) => self.registrations += done,
            Some(CommandCounter::Cancellations) => self.cancellations += done,
            Some(CommandCounter::Expirations) => {
                if let CommandOutcome::Expired(leases) = outcome {
                    self.expirations += u64::from(*leases);
                }
            }
            None => {}
        }
    }

    pub(crate) fn add_to(&self, applied: &AppliedCommands) {
        applied.renewals.inc_by(self.renewals);
        applied.registrations.inc_by(self.registrations);
        applied.cancellations.inc_by(self.cancellations);
        applied.expirations.inc_by(self.expirations);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_successful_commands_count() {
        let mut counts = CommandCounts::default();
        let results = [
            (Some(CommandCounter::Renewals), CommandOutcome::Done),
            (Some(CommandCounter::Renewals), CommandOutcome::NotFound),
            (Some(CommandCounter::Registrations), CommandOutcome::Done),
            (Some(CommandCounter::Registrations), CommandOutcome::Conflict(None)),
            (Some(CommandCounter::Cancellations), CommandOutcome::NotFound),
            (None, CommandOutcome::Done),
            (Some(CommandCounter::Expirations), CommandOutcome::Expired(3)),
        ];
        results.iter().for_each(|(counter, outcome)| counts.record(*counter, outcome));
        let applied = AppliedCommands::default();
        counts.add_to(&applied);
        counts.add_to(&applied);
        let AppliedCommands { renewals, registrations, cancellations, expirations } = applied;
        let totals = [renewals, registrations, cancellations, expirations].map(|counter| counter.get());
        assert_eq!(totals, [2, 2, 0, 6]);
    }
}
