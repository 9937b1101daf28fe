//! This node's part in the cluster, as the rest of the program uses it: [`Consensus`] writes to the replicated log and
//! says who leads, how fresh this node's state is, and what keeps it from taking part.
//!
//! The other rooms of `raft/` add what the leader, a member or a failed node does; nothing here depends on them.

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

use openraft::Raft;
use openraft::errors::{InitializeError, RaftError};
use openraft::storage::RaftLogReader;

use super::identity::Identity;
use super::log::NodeLog;
use super::obstacles::Obstacles;
use super::panics::Panics;
use super::transport::{AddressBook, Connector, LogRetention, NetworkFactory};
use super::types::{Node, NodeId, RaftEntry, TypeConfig};
use crate::cluster::{FormatError, StorageFormats};
use crate::config::Config;
use crate::metrics::Metrics;
use crate::runtime::blocking;
use crate::state_machine::StateMachine;
use crate::storage::DiskFailures;

use change_queue::ChangeQueue;
use contact::Contact;

pub use admission::NotAdmitted;
pub(super) use admission::{Admission, AdmissionState};
pub(super) use change_queue::QueueError;
pub(super) use contact::Listening;
pub use errors::{ConsensusError, RestoreError};
pub(super) use freshness::CAUGHT_UP_ENTRIES;
pub use freshness::Freshness;
pub use history::DivergedHistory;
pub use leader::Leader;
pub use status::{Role, Status};
pub use write::{WriteError, Written};

pub(super) type RaftHandle = Raft<TypeConfig, StateMachine>;

/// A node that has not answered so many heartbeats in a row counts as gone. With the default interval that is a second.
const SILENT_HEARTBEATS: u32 = 10;

/// A handle; clones are the same node.
#[derive(Clone)]
pub struct Consensus {
    pub(super) raft: RaftHandle,
    pub(super) contact: Arc<Contact>,
    /// Changes of the membership, which are made one at a time.
    pub(super) changes: Arc<ChangeQueue>,
    pub(super) addresses: AddressBook,
    machine: StateMachine,
    pub(super) log_bytes: Arc<dyn Fn() -> u64 + Send + Sync>,
    pub(super) log_retention: LogRetention,
    pub(super) log_failures: DiskFailures,
    pub(super) panics: Panics,
    pub(super) formats: StorageFormats,
    /// Why this program cannot read what the other nodes send.
    outdated: Arc<OnceLock<FormatError>>,
    diverged: Arc<OnceLock<DivergedHistory>>,
    obstacles: Obstacles,
    pub(super) admission: Admission,
    /// Whether this node had a state of the registry at its start.
    had_state: bool,
    was_caught_up: Arc<AtomicBool>,
    identity: Identity,
    node_id: NodeId,
    /// After so long without contact with a leader, this node knows of none.
    leader_silence: Duration,
    /// See [`Status::silent_after`].
    silent_after: Duration,
}

impl Consensus {
    /// Starts Raft on what this node has on disk.
    ///
    /// # Errors
    /// [`ConsensusError`] if the settings contradict each other or the log and the state do not
    /// belong together.
    pub async fn start(
        config: &Config,
        identity: Identity,
        log: impl NodeLog,
        machine: StateMachine,
        connector: Arc<dyn Connector>,
    ) -> Result<Self, ConsensusError> {
        let settings = settings::of(config).map_err(|error| ConsensusError::Settings(error.to_string()))?;
        if machine.last_applied() > log.last_index() {
            // Raft is about to drop the log up to there, and the stored state is not synced.
            let (header, snapshot) = machine.captured();
            let snapshots = machine.snapshots().clone();
            let writing = blocking(move || snapshots.write(&header, &snapshot).map(drop));
            let written = writing.await.map_err(|error| ConsensusError::Start(error.to_string()))?;
            written.map_err(|error| ConsensusError::Start(error.to_string()))?;
        }
        identity.note_proposed(&unapplied(&log, &machine).await?);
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
        let panics = Panics::default();
        Ok(Self {
            raft: panics.watch(raft).await.map_err(|error| ConsensusError::Storage(error.to_string()))?,
            contact: Arc::default(),
            changes: Arc::default(),
            addresses,
            machine,
            log_retention,
            log_failures: log.failures(),
            panics,
            formats: config.formats,
            outdated: Arc::default(),
            diverged: Arc::default(),
            obstacles: Obstacles::default(),
            admission: Admission::default(),
            had_state,
            was_caught_up: Arc::default(),
            identity,
            log_bytes: Arc::new(move || log.disk_bytes()),
            node_id: config.node_id,
            leader_silence: Duration::from_millis(config.election_timeout_max_ms * 3 / 2),
            silent_after: Duration::from_millis(config.heartbeat_interval_ms) * SILENT_HEARTBEATS,
        })
    }

    /// Makes this node one of the initial voters, unless it is in a cluster already. Every node may
    /// do so with the same voters.
    ///
    /// # Errors
    /// [`ConsensusError::Start`] if Raft stopped.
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

    /// Which cluster this node belongs to.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Reasons why this node cannot take part. Each part of the program that finds one adds it here.
    pub fn obstacles(&self) -> &Obstacles {
        &self.obstacles
    }

    /// Where each member is reached.
    pub fn addresses(&self) -> &AddressBook {
        &self.addresses
    }

    pub(super) fn metrics(&self) -> &Arc<Metrics> {
        self.machine.metrics()
    }

    /// The storage formats that this program reads.
    pub fn formats(&self) -> StorageFormats {
        self.formats
    }

    /// Stops taking part. Everything acknowledged is on disk already.
    pub async fn shutdown(&self) {
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not stop cleanly");
        }
    }
}

/// The log entries that are not applied yet, if the state has no cluster id: one of them may set it.
async fn unapplied(log: &impl NodeLog, machine: &StateMachine) -> Result<Vec<RaftEntry>, ConsensusError> {
    if machine.cluster_ids().borrow().present().is_some() {
        return Ok(Vec::new());
    }
    let entries = log.clone().get_log_reader().await.try_get_log_entries(machine.last_applied() + 1..).await;
    entries.map_err(|error| ConsensusError::Storage(error.to_string()))
}
