//! The list of founders, on which all nodes must agree.
//!
//! Each founder writes its own list as entry 0 of term 0, and Raft assumes that entries with the same term and
//! index are equal. Admission therefore compares the lists before a bootstrap. A configuration can change after
//! that comparison, so a node also checks the first entry that a leader sends it.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use openraft::EntryPayload;
use rs_registry_support::runtime::lock;
use tokio::time::Instant;

use super::{AdmissionState, Consensus};
use crate::config::Config;
use crate::raft::admission::decision::BootstrapNodes;
use crate::raft::blockers::BlockerKind;
use crate::raft::types::{NodeId, RaftEntry, RaftMembership};

/// A waiting founder probes several times within this period.
const CALLER_TTL: Duration = Duration::from_secs(2);

/// Each list has the form `ID=HOST:PORT,...`, in ID order.
#[derive(Debug)]
pub(super) struct FounderLists {
    /// `None` if this node may only join.
    configured: Option<String>,
    /// See [`BootstrapNodes::quorum`].
    bootstrap_quorum: Option<usize>,
    /// The lists in incoming probes. With a wrong address for a peer, this node gets no response from it.
    callers: Mutex<BTreeMap<NodeId, (String, Instant)>>,
}

impl FounderLists {
    pub(super) fn new(config: &Config) -> Self {
        let configured = (!config.joins_existing_cluster()).then(|| config.initial_cluster.to_string());
        let bootstrap_quorum = BootstrapNodes::from_config(config).map(|nodes| nodes.quorum());
        Self { configured, bootstrap_quorum, callers: Mutex::default() }
    }
}

impl BootstrapNodes {
    /// `None` if the node may only join an existing cluster.
    pub fn from_config(config: &Config) -> Option<Self> {
        (!config.joins_existing_cluster()).then(|| Self {
            founders: config.initial_cluster.keys().copied().collect(),
            all: config.known_members().map(|(id, _)| *id).collect(),
            requires_all: config.bootstrap_requires_all,
        })
    }
}

#[derive(Debug, thiserror::Error)]
#[error(
    "this node began to bootstrap with the members {local}, but the cluster was bootstrapped with {leader}. This \
     node has no registry data: correct its initial_cluster, and restart it with an empty data directory"
)]
pub struct FounderMismatch {
    local: String,
    leader: String,
}

fn format_members(membership: &RaftMembership) -> String {
    let members: Vec<String> = membership.nodes().map(|(id, node)| format!("{id}={node}")).collect();
    members.join(",")
}

impl Consensus {
    /// The list in this node's first entry, or the one that it would write there. `None` if it may only join, or
    /// if the membership has changed since.
    pub(in crate::raft) fn founder_list(&self) -> Option<String> {
        let stored = self.raft_metrics.read(|metrics| metrics.membership_config.clone());
        match stored.log_id() {
            None => self.founders.configured.clone(),
            Some(log_id) => (log_id.index == 0).then(|| format_members(stored.membership())),
        }
    }

    /// How many empty nodes this node's configuration needs for a bootstrap; `None` if it may only join.
    pub(crate) fn bootstrap_quorum(&self) -> Option<usize> {
        self.founders.bootstrap_quorum
    }

    pub(in crate::raft) fn has_first_entry(&self) -> bool {
        self.raft_metrics.read(|metrics| metrics.last_log_index.is_some())
    }

    /// Call only for known peers, which bounds the number of records.
    pub(in crate::raft) fn record_caller_founder_list(&self, caller: NodeId, list: String) {
        lock(&self.founders.callers).insert(caller, (list, Instant::now()));
    }

    /// The lists of the peers that are probing this node.
    pub(in crate::raft) fn caller_founder_lists(&self) -> BTreeMap<NodeId, String> {
        let mut callers = lock(&self.founders.callers);
        callers.retain(|_, (_, received_at)| received_at.elapsed() < CALLER_TTL);
        callers.iter().map(|(id, (list, _))| (*id, list.clone())).collect()
    }

    /// Rejects a leader's first entry if this node has written a different one, or is about to.
    pub(in crate::raft) fn check_founders(&self, entries: &[RaftEntry]) -> Result<(), FounderMismatch> {
        let Some(RaftEntry { log_id, payload: EntryPayload::Membership(membership) }) = entries.first()
        else {
            return Ok(());
        };
        let is_founder = self.has_first_entry() || self.admission.state() == AdmissionState::Founding;
        if log_id.index > 0 || self.machine.last_applied() > 0 || !is_founder {
            return Ok(());
        }
        let leader = format_members(membership);
        let Some(local) = self.founder_list().filter(|local| *local != leader) else { return Ok(()) };
        let mismatch = FounderMismatch { local, leader };
        self.blockers.set(BlockerKind::ClusterMismatch, mismatch.to_string());
        Err(mismatch)
    }
}
