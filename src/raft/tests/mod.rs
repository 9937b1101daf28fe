//! Tests of the log and the state machine through openraft's interfaces, on real disks.

mod checkpoints;
mod failures;
mod joint_consensus;
mod late_responses;
mod log_clock;
mod released_formats;
mod skipped_snapshot;
mod snapshots;
mod stored_state;
mod suite;
mod threads;

use std::path::Path;
use std::sync::Arc;

use futures_util::stream;
use openraft::EntryPayload;
use openraft::storage::{RaftLogReader, RaftLogStorage, RaftSnapshotBuilder, RaftStateMachine};
use openraft::type_config::TypeConfigExt;
use rs_registry_core::cluster::StorageFormatRange;
use rs_registry_core::registry::{Change, Registry, RegistrySnapshot};
use rs_registry_core::view::View;
use rs_registry_support::metrics::Metrics;
use rs_registry_testkit::arbitrary::TestEntry;

use super::log::{LOG_FILE_BYTES, LogStore};
use super::types::{RaftEntry, TypeConfig, log_id};
use crate::state_machine::{StateMachine, StateObserver};
use crate::storage::{SnapshotDir, StateStore};

struct NoopObserver;

impl StateObserver for NoopObserver {
    fn applied(&self, _: &[Change]) {}
    fn replaced(&self, _: &Registry) {}
}

fn store(dir: &Path) -> StateStore {
    StateStore::open(&dir.join("state"), StorageFormatRange::SUPPORTED).unwrap()
}

fn machine(dir: &Path) -> StateMachine {
    let snapshots = SnapshotDir::open(&dir.join("snapshot"), StorageFormatRange::SUPPORTED).unwrap();
    let store = store(dir);
    let stored = store.load().ok().flatten();
    StateMachine::open(store, stored, snapshots, Arc::new(NoopObserver), Arc::default()).unwrap()
}

fn log(dir: &Path) -> LogStore {
    LogStore::open(&dir.join("log"), LOG_FILE_BYTES, StorageFormatRange::SUPPORTED, &Metrics::default())
        .unwrap()
}

/// Encodes the entries as Raft entries, starting at index 1.
fn raft_entries(entries: &[TestEntry]) -> Vec<RaftEntry> {
    let mut registry = Registry::default();
    let raft_entry = |(index, entry): (u64, &TestEntry)| {
        let batch = entry.encode(&registry);
        let (stamped_ms, commands) = batch.decode().unwrap();
        registry.advance_time(stamped_ms, &mut Vec::new());
        for command in commands {
            command.apply(&mut registry, &mut Vec::new());
        }
        RaftEntry { log_id: log_id(1, index), payload: EntryPayload::Normal(batch) }
    };
    (1..).zip(entries).map(raft_entry).collect()
}

async fn apply(machine: &mut StateMachine, entries: &[RaftEntry]) {
    let items: Vec<_> = entries.iter().map(|entry| Ok((entry.clone(), None))).collect();
    machine.apply(stream::iter(items)).await.unwrap();
}

async fn append(log: &mut LogStore, entries: &[RaftEntry]) {
    let (flushed, done) = TypeConfig::oneshot();
    log.append(entries.to_vec(), openraft::storage::IOFlushed::signal(flushed)).await.unwrap();
    done.await.unwrap().unwrap();
}

/// Applies the unapplied log entries up to index `to`, as Raft does at startup.
async fn replay(log: &mut LogStore, machine: &mut StateMachine, to: usize) {
    let from = machine.last_applied() + 1;
    let entries = log.try_get_log_entries(from..=to as u64).await.unwrap();
    apply(machine, &entries).await;
}

async fn write_snapshot(machine: &mut StateMachine) {
    machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
}

/// A state machine's in-memory state, for comparison.
#[derive(Debug, PartialEq)]
struct MachineState {
    applied_index: u64,
    visible_index: u64,
    registry: RegistrySnapshot,
    statuses: String,
    delta_entries: usize,
}

fn state_of(machine: &StateMachine) -> MachineState {
    let view: Arc<View> = machine.view();
    MachineState {
        applied_index: machine.last_applied(),
        visible_index: view.index(),
        registry: machine.with_registry(Registry::snapshot),
        statuses: view.statuses().hashcode(),
        delta_entries: view.delta_count(),
    }
}

/// The state of a fresh state machine after applying `entries`.
async fn expected(entries: &[RaftEntry]) -> MachineState {
    let dir = tempfile::tempdir().unwrap();
    let mut machine = machine(dir.path());
    apply(&mut machine, entries).await;
    state_of(&machine)
}

fn block_on<F: Future>(work: F) -> F::Output {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(work)
}
