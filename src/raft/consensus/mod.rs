//! [`Consensus`], the handle through which the rest of the binary uses Raft. It writes to the replicated log
//! and reports the leader, the freshness of this node's state, and readiness blockers.
//!
//! The other `raft/` modules extend it with leadership, membership and recovery; nothing here depends on
//! them.

mod admission;
mod apply_lag;
mod change_queue;
mod failure;
mod founders;
mod freshness;
mod pending_writes;
mod status;

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use admission::Admission;
pub use admission::{AdmissionState, Barrier};
pub(crate) use admission::{NotAdmitted, has_entries_after_bootstrap};
use change_queue::ChangeQueue;
pub(super) use change_queue::ChangeQueueError;
pub(crate) use failure::DivergedHistory;
use founders::FounderLists;
pub(crate) use founders::FounderMismatch;
pub use freshness::Freshness;
use freshness::LeaderContact;
pub(super) use freshness::{AppendStreamGuard, LeaderMessage, MAX_CAUGHT_UP_LAG};
use openraft::errors::{ClientWriteError, InitializeError, RaftError};
use openraft::raft::linearizable_read::LinearizerOption;
use openraft::storage::RaftLogReader;
use openraft::{Raft, ReadPolicy, SnapshotPolicy};
use pending_writes::PendingWrites;
use rs_registry_core::cluster::{FormatError, StorageFormatRange};
use rs_registry_core::encoding::EncodedBatch;
use rs_registry_support::metrics::Metrics;
use rs_registry_support::runtime::{blocking, lock};
pub use status::{Leader, RaftStatus, Role};

use super::blockers::ReadinessBlockers;
use super::election_timing::{ElectionTiming, TimedLog};
use super::log::{LogSegments, NodeLog};
use super::metrics_reader::MetricsReader;
use super::quorum_contact::QuorumContact;
use super::runtime::PanicMonitor;
use super::transport::{LogRetention, NetworkFactory};
use super::types::{Node, NodeId, RaftEntry, TypeConfig};
use crate::config::Config;
use crate::peers::{AddressBook, ClusterIdentity, CommittedBatch, PeerLinks, Peers};
use crate::raft::types::{batches, position};
use crate::state_machine::{LogPosition, StateMachine};
use crate::storage::{DiskFailures, DiskPart, RequiredLogError, fix_hint};

pub(super) type RaftHandle = Raft<TypeConfig, StateMachine>;

/// Shared handle to the local Raft node.
#[derive(Clone)]
pub struct Consensus {
    pub(super) raft: RaftHandle,
    pub(super) raft_metrics: MetricsReader,
    pub(super) contact: Arc<LeaderContact>,
    pub(super) election_timing: ElectionTiming,
    pending_writes: Arc<Mutex<PendingWrites>>,
    pub(crate) write_timeout: Duration,
    /// Serializes membership changes.
    pub(super) change_queue: Arc<ChangeQueue<Self>>,
    pub(super) addresses: AddressBook,
    pub(crate) links: PeerLinks,
    machine: StateMachine,
    pub(super) log_segments: Arc<dyn LogSegments>,
    pub(super) log_retention: LogRetention,
    pub(super) log_failures: DiskFailures,
    pub(super) panics: PanicMonitor,
    pub(super) formats: StorageFormatRange,
    /// Set once a peer has sent a storage format that this version cannot read.
    unsupported_format: Arc<OnceLock<FormatError>>,
    diverged: Arc<OnceLock<DivergedHistory>>,
    blockers: ReadinessBlockers,
    pub(crate) admission: Admission,
    founders: Arc<FounderLists>,
    /// Whether this node had registry state at startup.
    had_state: bool,
    was_caught_up: Arc<AtomicBool>,
    identity: ClusterIdentity,
    node_id: NodeId,
    /// `election_timeout_max_ms`: for this long after a heartbeat, a follower votes for no other candidate.
    pub(super) leader_lease: Duration,
    pub(super) heartbeat_interval: Duration,
    /// This node's own setting.
    pub(super) max_registry_bytes: u64,
}

impl Consensus {
    /// Starts Raft from the log and state on disk.
    /// Returns [`ConsensusError`] if the configuration is inconsistent or the log does not match the state.
    pub async fn start(
        config: &Config,
        log: impl NodeLog,
        machine: StateMachine,
        peers: &Peers,
        addresses: AddressBook,
    ) -> Result<Self, ConsensusError> {
        let Peers { identity, connector, links, .. } = peers;
        let settings =
            openraft_config(config).map_err(|error| ConsensusError::InvalidConfig(error.to_string()))?;
        if machine.last_applied() > log.last_index() {
            // Snapshot first: Raft will purge the applied entries, and the state store is not synced.
            let (header, snapshot) = machine.capture_snapshot();
            let snapshots = machine.snapshots().clone();
            let write_task = blocking(move || snapshots.write(&header, &snapshot).map(drop));
            let written = write_task.await.map_err(|error| ConsensusError::Start(error.to_string()))?;
            written.map_err(|error| ConsensusError::Start(error.to_string()))?;
        }
        identity.record_proposed_id(batches(&unapplied_entries(&log, &machine).await?));
        let had_state = machine.last_applied() > 0;
        let metrics = machine.metrics().clone();
        let log_retention = LogRetention::default();
        // A leader accepts writes only within its lease, which an acknowledgment extends from the time of its request.
        let max_round_trip_ms =
            config.election_timeout_max_ms.saturating_sub(config.heartbeat_interval_ms / 2);
        links.set_max_round_trip(Duration::from_millis(max_round_trip_ms));
        let election_timing = ElectionTiming::new(links.clone());
        let quorum_contact = QuorumContact::default();
        let network = NetworkFactory {
            identity: identity.clone(),
            node_id: config.node_id,
            addresses: addresses.clone(),
            links: links.clone(),
            connector: connector.clone(),
            metrics,
            retention: log_retention.clone(),
            election_timing: election_timing.clone(),
            quorum_contact: quorum_contact.clone(),
        };
        let timed_log = TimedLog::new(log.clone(), config.node_id, election_timing.clone());
        let raft = Raft::new(config.node_id, Arc::new(settings), network, timed_log, machine.clone());
        let panics = PanicMonitor::default();
        // A failed write, as on a full disk, is not corruption.
        let raft = panics.watch(raft).await.map_err(|error| match log.failures().reason(DiskPart::Log) {
            Some(reason) => ConsensusError::Start(reason),
            None => ConsensusError::Storage(error.to_string()),
        })?;
        let raft_metrics = MetricsReader::new(&raft);
        quorum_contact.attach(raft_metrics.clone());
        Ok(Self {
            raft_metrics,
            raft,
            contact: Arc::default(),
            election_timing,
            pending_writes: Arc::default(),
            write_timeout: Duration::from_millis(config.write_timeout_ms),
            change_queue: Arc::default(),
            addresses,
            links: links.clone(),
            machine,
            log_retention,
            log_failures: log.failures(),
            panics,
            formats: config.formats,
            unsupported_format: Arc::default(),
            diverged: Arc::default(),
            blockers: ReadinessBlockers::default(),
            admission: Admission::new(AdmissionState::Admitted),
            founders: Arc::new(FounderLists::new(config)),
            had_state,
            was_caught_up: Arc::default(),
            identity: identity.clone(),
            log_segments: Arc::new(log),
            node_id: config.node_id,
            leader_lease: Duration::from_millis(config.election_timeout_max_ms),
            heartbeat_interval: Duration::from_millis(config.heartbeat_interval_ms),
            max_registry_bytes: config.max_registry_bytes,
        })
    }

    /// Bootstraps the cluster with the initial voters; a no-op if this node is already initialized. It is
    /// safe for every node to call this with the same voters.
    pub async fn initialize(&self, config: &Config) -> Result<(), ConsensusError> {
        let node = |addr: String| Node { peer_addr: addr };
        let voters: BTreeMap<NodeId, Node> =
            config.initial_cluster.iter().map(|(id, addr)| (*id, node(addr.to_string()))).collect();
        match self.raft.initialize(voters).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(ConsensusError::Start(error.to_string())),
        }
    }

    pub fn node_id(&self) -> NodeId {
        self.node_id
    }

    pub(crate) fn machine(&self) -> &StateMachine {
        &self.machine
    }

    pub fn identity(&self) -> &ClusterIdentity {
        &self.identity
    }

    /// This node's readiness blockers. Any component that detects one registers it here.
    pub fn blockers(&self) -> &ReadinessBlockers {
        &self.blockers
    }

    pub fn addresses(&self) -> &AddressBook {
        &self.addresses
    }

    pub(super) fn metrics(&self) -> &Arc<Metrics> {
        self.machine.metrics()
    }

    /// The storage formats that this version can read.
    pub fn formats(&self) -> StorageFormatRange {
        self.formats
    }

    /// Shuts down Raft. Everything acknowledged is already durable.
    pub async fn shutdown(&self) {
        if let Err(error) = self.raft.try_shutdown().await {
            tracing::warn!(%error, "Raft did not shut down cleanly");
        }
    }
}

/// Returns the unapplied entries if the state has no cluster ID, because one of them may set it.
async fn unapplied_entries(
    log: &impl NodeLog,
    machine: &StateMachine,
) -> Result<Vec<RaftEntry>, ConsensusError> {
    if machine.cluster_ids().borrow().current().is_some() {
        return Ok(Vec::new());
    }
    let entries = log.clone().get_log_reader().await.try_get_log_entries(machine.last_applied() + 1..).await;
    entries.map_err(|error| ConsensusError::Storage(error.to_string()))
}

#[derive(Debug, thiserror::Error)]
pub enum ConsensusError {
    #[error("invalid Raft configuration: {0}")]
    InvalidConfig(String),
    #[error("the Raft log is corrupt or does not reach back to the snapshot or stored state: {0}")]
    Storage(String),
    #[error("failed to start Raft: {0}")]
    Start(String),
    #[error(transparent)]
    State(#[from] RestoreError),
    #[error(transparent)]
    RequiredLog(#[from] RequiredLogError),
}

/// Failure to restore lost state from a peer.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error("cannot read or write the Raft log: {}; {}, then restart this node", .0, fix_hint(.0))]
    Log(io::Error),
    #[error("cannot save the snapshot from a peer: {}; {}, then restart this node", .0, fix_hint(.0))]
    Snapshot(io::Error),
    #[error(
        "this node has no usable state, its log starts after index {0}, and no peer provided a usable \
         snapshot within 30 s; start the other nodes first"
    )]
    NoPeerSnapshot(u64),
}

pub(crate) fn openraft_config(config: &Config) -> Result<openraft::Config, openraft::ConfigError> {
    let settings = openraft::Config {
        cluster_name: config.cluster_name.clone(),
        // `Consensus::run_heartbeats` sends the heartbeats.
        heartbeat_interval: config.heartbeat_interval_ms,
        enable_heartbeat: false,
        election_timeout_min: config.election_timeout_min_ms,
        election_timeout_max: config.election_timeout_max_ms,
        // Admission enables elections. Until then, this node's log may lack acknowledged entries.
        enable_elect: false,
        enable_pre_vote: Some(true),
        // This would start after a single slow sync. See `Consensus::withholds_heartbeats`.
        quorum_loss_probe_interval: None,
        // Replicate an entry in parallel with the leader's own disk write.
        broadcast_submitted_on_append: Some(true),
        // A restarted leader must campaign like any other node: its leases would otherwise outlast those of
        // a leader elected in the meantime.
        enable_leader_restore: Some(false),
        max_payload_entries: 4096,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.snapshot_entries),
        // `Compaction` purges the log instead: openraft would purge the entries after a snapshot that it is
        // still sending.
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: config.snapshot_entries + config.snapshot_keep_entries,
        // Safe because a node that lost its disk responds only after its admission barrier. The leader then
        // replicates the log to it again.
        allow_log_reversion: Some(true),
        ..openraft::Config::default()
    };
    settings.validate()
}

#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    #[error("this node is not the leader; nothing was written")]
    NotLeader,
    #[error("leadership changed during the write; it may or may not have been committed")]
    Unknown,
    #[error("Raft has stopped on this node: {0}")]
    Stopped(String),
}

impl Consensus {
    /// Proposes a batch as leader and waits until it is applied locally.
    /// The [`WriteError`] variant determines whether a retry is safe.
    pub async fn write(&self, batch: EncodedBatch) -> Result<CommittedBatch, WriteError> {
        let tracked = self.track_write();
        match self.raft.client_write(batch).await {
            Ok(response) => {
                self.mark_caught_up();
                let LogPosition { term, index } = position(&response.log_id);
                Ok(CommittedBatch { log_index: index, term, outcomes: response.data })
            }
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => {
                lock(&self.pending_writes).remove_rejected(tracked);
                Err(WriteError::NotLeader)
            }
            Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_))) => Err(WriteError::Unknown),
            Err(RaftError::APIError(error)) => Err(WriteError::Stopped(error.to_string())),
            Err(RaftError::Fatal(error)) => Err(WriteError::Stopped(error.to_string())),
        }
    }

    /// Returns the index that a linearizable read starting now must observe, after a quorum has confirmed
    /// this node's leadership (Raft thesis, §6.4, ReadIndex). `None` if this node is not the leader.
    pub async fn read_index(&self) -> Option<u64> {
        // The confirmation is a round of heartbeats.
        if self.withholds_heartbeats() {
            return None;
        }
        // It can only start once the previous round has returned.
        let timeout = self.leader_lease + self.links.farthest().round_trip();
        let option = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(timeout);
        let linearizer = self.raft.get_read_linearizer(option).await;
        Some(linearizer.ok()?.read_log_id().index())
    }
}
