//! A leader's state machine, including view, lease deadlines and state store, driven without Raft.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt, stream};
use openraft::alias::EntryOf;
use openraft::storage::RaftStateMachine;
use openraft::{EntryPayload, LogId};
use rs_registry::config::SelfPreservationSettings;
use rs_registry::lessor::Lessor;
use rs_registry::raft::TypeConfig;
use rs_registry::state_machine::StateMachine;
use rs_registry::storage::{SnapshotDir, StateStore};
use rs_registry_core::cluster::StorageFormatRange;
use rs_registry_core::command::Command;
use rs_registry_core::registry::{DELTA_RETENTION_MS, Origin, Status};
use tempfile::TempDir;

use super::commands::{batch, registration, renewal};
use super::service::{DIRTY_MS, SyntheticInstance};
use super::{BATCH_SIZE, INSTANCES_PER_APP};

pub type Entry = EntryOf<TypeConfig>;

/// Maximum number of instances registered on top of the initial ones.
const MAX_EXTRA_INSTANCES: usize = 2048;

pub struct BenchNode {
    machine: StateMachine,
    instances: usize,
    extra_instances: usize,
    index: u64,
    now_ms: i64,
    /// Index of the next instance to write.
    cursor: usize,
    status: Status,
    _dir: TempDir,
}

impl BenchNode {
    /// Creates a node with `instances` registrations, all old enough to have left the delta.
    pub fn with_instances(instances: usize) -> Self {
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let store = StateStore::open(&dir.path().join("state"), StorageFormatRange::SUPPORTED).unwrap();
        let snapshots =
            SnapshotDir::open(&dir.path().join("snapshot"), StorageFormatRange::SUPPORTED).unwrap();
        let lessor = Arc::new(Lessor::new(Duration::from_millis(250), self_preservation()));
        let machine = StateMachine::open(store, None, snapshots, lessor.clone(), Arc::default()).unwrap();
        machine.with_registry(|registry| lessor.promote(registry));
        let mut node = Self {
            machine,
            instances,
            extra_instances: 0,
            index: 0,
            now_ms: DIRTY_MS,
            cursor: 0,
            status: Status::OutOfService,
            _dir: dir,
        };
        for first in (0..instances).step_by(BATCH_SIZE) {
            let entry = node.entry(first..instances.min(first + BATCH_SIZE), registration);
            node.apply(entry);
        }
        node.now_ms += DELTA_RETENTION_MS + 1;
        let expire_delta = node.entry(0..0, registration);
        node.apply(expire_delta);
        node.machine.flush().unwrap();
        node
    }

    /// Builds a log entry that renews the next `count` instances.
    pub fn renewals(&mut self, count: usize) -> Entry {
        let range = self.next_range(count);
        self.entry(range, renewal)
    }

    /// Builds a log entry that changes the status of the next `count` instances.
    pub fn status_changes(&mut self, count: usize) -> Entry {
        let range = self.next_range(count);
        let status = self.status;
        self.entry(range, |service| Command::SetStatus {
            key: service.key(),
            status,
            last_dirty_ms: None,
            until_removed: false,
            origin: Origin::Client,
        })
    }

    /// Builds a log entry that registers `count` new instances.
    pub fn registrations(&mut self, count: usize) -> Entry {
        if self.extra_instances + count > MAX_EXTRA_INSTANCES {
            let extra_instances = self.instances..self.instances + self.extra_instances;
            let cancellations = self.entry(extra_instances, |service| Command::Cancel {
                key: service.key(),
                origin: Origin::Client,
            });
            self.apply(cancellations);
            self.extra_instances = 0;
        }
        let first = self.instances + self.extra_instances;
        self.extra_instances += count;
        self.entry(first..first + count, registration)
    }

    pub fn apply(&mut self, entry: Entry) {
        let entries = stream::iter([Ok((entry, None))]);
        self.machine.apply(entries).now_or_never().expect("apply should complete without yielding").unwrap();
    }

    fn entry(&mut self, numbers: Range<usize>, command: impl Fn(SyntheticInstance) -> Command) -> Entry {
        self.index += 1;
        self.now_ms += 1;
        let services =
            numbers.map(|number| SyntheticInstance { number, apps: self.instances / INSTANCES_PER_APP });
        let batch = batch(services.map(command), self.now_ms);
        Entry { log_id: LogId::new_term_index(1, self.index), payload: EntryPayload::Normal(batch) }
    }

    fn next_range(&mut self, count: usize) -> Range<usize> {
        if self.cursor + count > self.instances {
            self.cursor = 0;
            self.status = if self.status == Status::Up { Status::OutOfService } else { Status::Up };
            // In production, the state is persisted many times between two renewals of the same instance.
            self.machine.flush().unwrap();
        }
        self.cursor += count;
        self.cursor - count..self.cursor
    }
}

fn self_preservation() -> SelfPreservationSettings {
    SelfPreservationSettings {
        enabled: true,
        threshold_percent: 15,
        window: Duration::from_secs(30),
        max_hold: Duration::from_secs(600),
    }
}
