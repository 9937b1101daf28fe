//! [`Consensus`], the handle through which the rest of the binary uses Raft. It writes to the replicated log
//! and reports the leader, the freshness of this node's state, and readiness blockers.
//!
//! The other `raft/` modules extend it with leadership, membership and recovery; nothing here depends on
//! them.

mod admission;
mod change_queue;
mod contact;
mod errors;
mod failure;
mod freshness;
mod history;
mod leader;
mod settings;
mod status;
mod write;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

pub(crate) use admission::NotAdmitted;
pub(super) use admission::{Admission, AdmissionState};
use change_queue::ChangeQueue;
pub(super) use change_queue::ChangeQueueError;
pub(super) use contact::AppendStreamGuard;
use contact::LeaderContact;
pub use errors::{ConsensusError, RestoreError};
pub use freshness::Freshness;
pub(super) use freshness::MAX_CAUGHT_UP_LAG;
pub(crate) use history::DivergedHistory;
pub use leader::Leader;
use openraft::Raft;
use openraft::errors::{InitializeError, RaftError};
use openraft::storage::RaftLogReader;
use rs_registry_core::cluster::{FormatError, StorageFormatRange};
use rs_registry_support::metrics::Metrics;
use rs_registry_support::runtime::blocking;
pub use status::{RaftStatus, Role};
pub use write::{CommittedBatch, WriteError};

use super::blockers::ReadinessBlockers;
use super::identity::ClusterIdentity;
use super::log::NodeLog;
use super::panics::PanicMonitor;
use super::transport::{AddressBook, LogRetention, NetworkFactory, PeerConnector};
use super::types::{Node, NodeId, RaftEntry, TypeConfig};
use crate::config::Config;
use crate::state_machine::StateMachine;
use crate::storage::DiskFailures;

pub(super) type RaftHandle = Raft<TypeConfig, StateMachine>;

/// Consecutive missed heartbeats after which a node counts as unresponsive (one second by default).
const MAX_MISSED_HEARTBEATS: u32 = 10;

/// Shared handle to the local Raft node.
#[derive(Clone)]
pub struct Consensus {
    pub(super) raft: RaftHandle,
    pub(super) contact: Arc<LeaderContact>,
    /// Serializes membership changes.
    pub(super) change_queue: Arc<ChangeQueue>,
    pub(super) addresses: AddressBook,
    machine: StateMachine,
    pub(super) log_bytes: Arc<dyn Fn() -> u64 + Send + Sync>,
    pub(super) log_retention: LogRetention,
    pub(super) log_failures: DiskFailures,
    pub(super) panics: PanicMonitor,
    pub(super) formats: StorageFormatRange,
    /// Set once a peer has sent a storage format that this version cannot read.
    unsupported_format: Arc<OnceLock<FormatError>>,
    diverged: Arc<OnceLock<DivergedHistory>>,
    blockers: ReadinessBlockers,
    pub(super) admission: Admission,
    /// Whether this node had registry state at startup.
    had_state: bool,
    was_caught_up: Arc<AtomicBool>,
    identity: ClusterIdentity,
    node_id: NodeId,
    /// After this long without contact, the leader counts as unknown.
    leader_contact_timeout: Duration,
    /// See [`RaftStatus::unresponsive_after`].
    unresponsive_after: Duration,
}

impl Consensus {
    /// Starts Raft from the log and state on disk.
    ///
    /// # Errors
    /// [`ConsensusError`] if the configuration is inconsistent or the log does not match the state.
    pub async fn start(
        config: &Config,
        identity: ClusterIdentity,
        log: impl NodeLog,
        machine: StateMachine,
        connector: Arc<dyn PeerConnector>,
    ) -> Result<Self, ConsensusError> {
        let settings = settings::openraft_config(config)
            .map_err(|error| ConsensusError::InvalidConfig(error.to_string()))?;
        if machine.last_applied() > log.last_index() {
            // Raft is about to purge the log up to the applied index, and the stored state is not synced.
            let (header, snapshot) = machine.capture_snapshot();
            let snapshots = machine.snapshots().clone();
            let write_task = blocking(move || snapshots.write(&header, &snapshot).map(drop));
            let written = write_task.await.map_err(|error| ConsensusError::Start(error.to_string()))?;
            written.map_err(|error| ConsensusError::Start(error.to_string()))?;
        }
        identity.record_proposed_id(&unapplied_entries(&log, &machine).await?);
        let had_state = machine.last_applied() > 0;
        let metrics = machine.metrics().clone();
        let addresses = AddressBook::default();
        let log_retention = LogRetention::default();
        let network = NetworkFactory {
            identity: identity.clone(),
            addresses: addresses.clone(),
            connector,
            metrics,
            retention: log_retention.clone(),
        };
        let raft = Raft::new(config.node_id, Arc::new(settings), network, log.clone(), machine.clone());
        let panics = PanicMonitor::default();
        Ok(Self {
            raft: panics.watch(raft).await.map_err(|error| ConsensusError::Storage(error.to_string()))?,
            contact: Arc::default(),
            change_queue: Arc::default(),
            addresses,
            machine,
            log_retention,
            log_failures: log.failures(),
            panics,
            formats: config.formats,
            unsupported_format: Arc::default(),
            diverged: Arc::default(),
            blockers: ReadinessBlockers::default(),
            admission: Admission::default(),
            had_state,
            was_caught_up: Arc::default(),
            identity,
            log_bytes: Arc::new(move || log.disk_bytes()),
            node_id: config.node_id,
            leader_contact_timeout: Duration::from_millis(config.election_timeout_max_ms * 3 / 2),
            unresponsive_after: Duration::from_millis(config.heartbeat_interval_ms) * MAX_MISSED_HEARTBEATS,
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

    pub(super) fn machine(&self) -> &StateMachine {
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
        if let Err(error) = self.raft.shutdown().await {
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
