//! Decides a starting node's next step from its peers' responses.
//!
//! These functions are pure, and `tests/model` checks them exhaustively. A peer that does not respond is absent
//! from the input, so silence can delay a decision but never supports one.

use std::collections::{BTreeMap, BTreeSet};

use rs_registry_core::cluster::ClusterId;

use crate::raft::consensus::has_entries_after_bootstrap;
pub use crate::raft::consensus::{AdmissionState, Barrier};
use crate::raft::types::NodeId;
use crate::state_machine::LogPosition;

/// The peers that responded to a probe which this process sent.
pub type PeerLogs = BTreeMap<NodeId, PeerLogState>;

/// A peer's description of its log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct PeerLogState {
    pub last_log: Option<LogPosition>,
    pub term: u64,
    /// The peer knows of a cluster, but its own log does not count.
    pub has_lost_state: bool,
    /// The voter sets of the peer's latest membership: two during a change, and none if they are unknown.
    pub voters: Vec<BTreeSet<NodeId>>,
    /// `None` if the peer does not know its cluster ID.
    pub cluster: Option<ClusterId>,
    /// The peer expects an initial registry that is not imported yet.
    pub awaits_import: bool,
    /// The members in the peer's first entry, or in the one that it would write. `None` if it may only join, has
    /// a later membership, or runs an older version.
    pub founder_list: Option<String>,
    /// Set only by a leader.
    pub leader_progress: Option<LeaderProgress>,
}

impl PeerLogState {
    /// Whether the peer has a cluster's log, with everything that it acknowledged.
    pub fn is_intact(&self) -> bool {
        has_entries_after_bootstrap(self.last_log) && !self.has_lost_state
    }

    fn is_in_other_cluster(&self, cluster: Option<ClusterId>) -> bool {
        self.cluster.is_some() && cluster.is_some() && self.cluster != cluster
    }
}

/// The leader's replication progress for the probing node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct LeaderProgress {
    pub committed: Option<LogPosition>,
    /// The last entry that the probing node had acknowledged.
    pub acknowledged: Option<LogPosition>,
}

/// The nodes whose responses allow a bootstrap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BootstrapNodes {
    /// `initial_cluster`, which includes this node.
    pub founders: BTreeSet<NodeId>,
    /// The founders and `additional_members`.
    pub all: BTreeSet<NodeId>,
    /// Whether every node must respond, instead of a majority.
    pub requires_all: bool,
}

impl BootstrapNodes {
    /// How many of these nodes must be empty for a bootstrap.
    pub fn quorum(&self) -> usize {
        self.required_responses(&self.all)
    }

    pub fn can_split_cluster(&self, voters: usize) -> bool {
        can_split_cluster(self.quorum(), voters)
    }

    fn required_responses(&self, nodes: &BTreeSet<NodeId>) -> usize {
        if self.requires_all { nodes.len() } else { nodes.len() / 2 + 1 }
    }

    fn are_enough(&self, nodes: &BTreeSet<NodeId>, is_empty: impl Fn(NodeId) -> bool) -> bool {
        nodes.iter().filter(|id| is_empty(**id)).count() >= self.required_responses(nodes)
    }
}

/// Whether a cluster with this many voters survives a disk loss that leaves enough nodes empty to bootstrap a second
/// cluster beside it.
pub fn can_split_cluster(bootstrap_quorum: usize, voters: usize) -> bool {
    // With fewer than three voters, the other members still have the data.
    let tolerated_losses = (voters.saturating_sub(1) / 2).max(1);
    tolerated_losses >= bootstrap_quorum
}

/// The starting node. Read its log after the responses arrive: they may be the result of its own vote.
#[derive(Debug, Clone, Copy)]
pub struct LocalLogState<'a> {
    pub id: NodeId,
    pub state: AdmissionState,
    pub last_log: Option<LogPosition>,
    pub term: u64,
    /// `None` if the node may only join an existing cluster.
    pub bootstrap: Option<&'a BootstrapNodes>,
    /// See [`PeerLogState::founder_list`].
    pub founder_list: Option<&'a str>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AdmissionDecision {
    /// The responses justify no change.
    Wait,
    /// The node has everything that the leader saw it acknowledge.
    Resume { committed: Option<LogPosition> },
    /// The node has a log, and no leader responded that could reveal a stale disk. `longest_log` may be
    /// uncommitted, so the node can defer to it only for the duration of an election.
    ResumeWithoutLeader { longest_log: Option<LogPosition> },
    /// Enough nodes are empty to bootstrap a cluster.
    Bootstrap,
    /// A cluster exists, and the node may have lost state. It must store `required_log`.
    RecordLoss { required_log: Option<LogPosition> },
    /// The node must have `leader` commit a no-op, and pass the result to [`confirm_barrier`].
    CommitBarrier { leader: NodeId },
    /// The other voters cannot commit without the node, and all of them have described their logs.
    Rebuild { barrier: Barrier, cluster: Option<ClusterId> },
}

pub fn decide_admission(local: &LocalLogState<'_>, peers: &PeerLogs) -> AdmissionDecision {
    match local.state {
        AdmissionState::Probing if has_entries_after_bootstrap(local.last_log) => {
            decide_with_log(local, peers)
        }
        AdmissionState::Founding if has_entries_after_bootstrap(local.last_log) => AdmissionDecision::Wait,
        AdmissionState::Probing | AdmissionState::Founding => decide_without_log(local, peers),
        AdmissionState::LostState => decide_after_loss(local.id, peers),
        AdmissionState::Rebuilding(current) => match decide_after_loss(local.id, peers) {
            // The entry was not synced, and its only holder has lost it in a crash.
            decision @ AdmissionDecision::Rebuild { barrier, .. } if barrier.entry < current.entry => {
                decision
            }
            _ => AdmissionDecision::Wait,
        },
        AdmissionState::Deferring(_) | AdmissionState::Admitted => AdmissionDecision::Wait,
    }
}

/// Returns the barrier for a no-op that was committed at `index`, given the leader's state before the request
/// and after the response. The entry must be committed in its own term, so the term must not have changed.
pub fn confirm_barrier(before: &PeerLogState, index: u64, after: &PeerLogState) -> Option<Barrier> {
    let is_same_leader = after.leader_progress.is_some()
        && after.term == before.term
        && !after.is_in_other_cluster(before.cluster);
    is_same_leader.then_some(Barrier { term: after.term, entry: LogPosition { term: after.term, index } })
}

/// The intact peer with the most up-to-date log, and therefore the latest membership.
pub fn latest_peer(peers: &PeerLogs) -> Option<&PeerLogState> {
    peers.values().filter(|peer| peer.is_intact()).max_by_key(|peer| peer.last_log)
}

fn latest_leader(peers: &PeerLogs) -> Option<(NodeId, LeaderProgress)> {
    let leaders = peers.iter().filter_map(|(id, peer)| Some((*id, peer.leader_progress?)));
    leaders.max_by_key(|(id, _)| peers[id].term)
}

fn is_majority(nodes: &BTreeSet<NodeId>, counts: impl Fn(NodeId) -> bool) -> bool {
    nodes.iter().filter(|id| counts(**id)).count() > nodes.len() / 2
}

fn decide_with_log(local: &LocalLogState<'_>, peers: &PeerLogs) -> AdmissionDecision {
    let Some((_, progress)) = latest_leader(peers) else {
        let longest_log = latest_peer(peers).and_then(|peer| peer.last_log);
        return AdmissionDecision::ResumeWithoutLeader { longest_log };
    };
    if local.last_log < progress.acknowledged {
        return AdmissionDecision::RecordLoss { required_log: progress.acknowledged };
    }
    AdmissionDecision::Resume { committed: progress.committed }
}

fn decide_without_log(local: &LocalLogState<'_>, peers: &PeerLogs) -> AdmissionDecision {
    // A leader that this founder helped to elect may need it for the first commit. Only a cluster ID proves that
    // the others can commit without it.
    let has_voted = local.bootstrap.is_some() && (local.term > 0 || local.last_log.is_some());
    let reports_cluster = |peer: &&PeerLogState| {
        let has_entries = has_entries_after_bootstrap(peer.last_log);
        if has_voted { has_entries && peer.cluster.is_some() } else { has_entries || peer.has_lost_state }
    };
    if let Some(required_log) = peers.values().filter(reports_cluster).map(|peer| peer.last_log).max() {
        return AdmissionDecision::RecordLoss { required_log };
    }
    let Some(nodes) = local.bootstrap else {
        return AdmissionDecision::Wait;
    };
    let mut peer_lists = peers.values().filter_map(|peer| peer.founder_list.as_deref());
    if peer_lists.any(|list| Some(list) != local.founder_list) {
        return AdmissionDecision::Wait;
    }
    let is_empty = |id| id == local.id || peers.get(&id).is_some_and(|peer| !peer.has_lost_state);
    // A founder that has voted has passed the second check before, and now probes only the other founders.
    let may_bootstrap =
        nodes.are_enough(&nodes.founders, is_empty) && (has_voted || nodes.are_enough(&nodes.all, is_empty));
    if may_bootstrap && local.state == AdmissionState::Probing {
        AdmissionDecision::Bootstrap
    } else {
        AdmissionDecision::Wait
    }
}

fn decide_after_loss(local_id: NodeId, peers: &PeerLogs) -> AdmissionDecision {
    let Some(latest) = latest_peer(peers) else {
        return AdmissionDecision::Wait;
    };
    let has_quorum_without_self = latest.voters.iter().all(|voters| is_majority(voters, |id| id != local_id));
    if !has_quorum_without_self {
        return rebuild_from_all_voters(local_id, latest, peers).unwrap_or(AdmissionDecision::Wait);
    }
    let Some((leader_id, _)) = latest_leader(peers) else {
        return AdmissionDecision::Wait;
    };
    // An empty node has no cluster ID, and the leader of another cluster may be listening on a member's address.
    let leader = &peers[&leader_id];
    let is_same_cluster = |id| peers.get(&id).is_some_and(|peer| !peer.is_in_other_cluster(leader.cluster));
    if leader.voters.iter().all(|voters| is_majority(voters, is_same_cluster)) {
        AdmissionDecision::CommitBarrier { leader: leader_id }
    } else {
        AdmissionDecision::Wait
    }
}

/// The exception for two voters, where nothing commits without this node. Every quorum then includes another
/// voter, so their logs and terms together cover everything that this node forgot.
fn rebuild_from_all_voters(
    local_id: NodeId,
    latest: &PeerLogState,
    peers: &PeerLogs,
) -> Option<AdmissionDecision> {
    let mut term = 0;
    // A learner's log does not count: it may end with an uncommitted entry that no candidate has.
    let mut last_log = None;
    for id in latest.voters.iter().flatten().filter(|id| **id != local_id) {
        let voter = peers.get(id)?;
        if !voter.is_intact() || voter.is_in_other_cluster(latest.cluster) {
            return None;
        }
        term = term.max(voter.term);
        last_log = last_log.max(voter.last_log);
    }
    Some(AdmissionDecision::Rebuild { barrier: Barrier { term, entry: last_log? }, cluster: latest.cluster })
}

#[cfg(test)]
mod tests;
