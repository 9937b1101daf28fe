//! Decides from the peers' responses whether a starting node may participate in Raft.

use std::collections::{BTreeMap, BTreeSet};

use rs_registry_core::cluster::ClusterId;

use crate::raft::types::{NodeId, RaftLogId, RaftStoredMembership, log_id};

/// A peer's description of its log.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct PeerLogState {
    pub last_log: Option<RaftLogId>,
    pub term: u64,
    /// The peer has lost acknowledged state too, so its log does not count.
    pub has_lost_state: bool,
    pub membership: RaftStoredMembership,
    /// `None` if the peer does not know its cluster ID.
    pub cluster: Option<ClusterId>,
    /// The peer expects an initial registry that is not imported yet.
    pub awaits_import: bool,
    /// Set only by a leader.
    pub leader_progress: Option<LeaderProgress>,
}

impl PeerLogState {
    /// Whether the peer has a cluster's log, with everything that it acknowledged.
    pub(crate) fn is_intact(&self) -> bool {
        has_entries_after_bootstrap(self.last_log) && !self.has_lost_state
    }
}

/// The leader's replication progress for the probing node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct LeaderProgress {
    pub committed: Option<RaftLogId>,
    /// The last entry that the probing node had acknowledged.
    pub acknowledged: Option<RaftLogId>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum ProbeResult {
    Responded(PeerLogState),
    /// The peer runs an older version without the `DescribeLog` RPC.
    OlderVersion,
    /// A different node, or one from another cluster, rejected the probe with this reason.
    Rejected(String),
    Unreachable {
        /// True if the attempt failed immediately (for example, connection refused); false after a timeout.
        failed_fast: bool,
    },
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct LocalLogState {
    pub id: NodeId,
    pub last_log: Option<RaftLogId>,
    /// An earlier decision, possibly of an earlier process, found that the node has lost state.
    pub has_lost_state: bool,
    /// Whether the wait for unresponsive peers has timed out.
    pub has_timed_out: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum AdmissionDecision {
    /// The node participates, but votes only for candidates whose log reaches `min_log_id`, and only in
    /// terms after `lost_vote_term`.
    Admit { min_log_id: Option<RaftLogId>, lost_vote_term: u64 },
    /// Like `Admit`, but the entries up to `min_log_id` may be uncommitted, so the limit applies only for
    /// the duration of an election.
    AdmitWithoutLeader { min_log_id: Option<RaftLogId> },
    /// A cluster exists and the node is not one of its voters. An operator may add it.
    NotVoter { membership: RaftStoredMembership },
    /// No cluster exists yet.
    NoCluster { unreachable: Vec<NodeId> },
    /// A peer may still respond.
    Retry,
    /// The node has lost acknowledged state and needs responses from more of the `missing` voters.
    LostState { missing: Vec<NodeId> },
}

/// Whether a log has more than the bootstrap entry, which every initial member writes.
pub(crate) fn has_entries_after_bootstrap(last_log: Option<RaftLogId>) -> bool {
    last_log > Some(log_id(0, 0))
}

pub(crate) fn decide_admission(
    local: &LocalLogState,
    results: &BTreeMap<NodeId, ProbeResult>,
) -> AdmissionDecision {
    let responders = || {
        results.iter().filter_map(|(id, result)| match result {
            ProbeResult::Responded(state) => Some((*id, state)),
            _ => None,
        })
    };
    if has_entries_after_bootstrap(local.last_log) && !local.has_lost_state {
        let leader = responders()
            .filter(|(_, state)| state.leader_progress.is_some())
            .max_by_key(|(_, state)| state.term);
        let Some(progress) = leader.and_then(|(_, state)| state.leader_progress) else {
            let timed_out = |result: &ProbeResult| *result == ProbeResult::Unreachable { failed_fast: false };
            if !local.has_timed_out && results.values().any(timed_out) {
                return AdmissionDecision::Retry;
            }
            // Only a leader tracks what this node acknowledged. The longest log is the best approximation.
            let longest_log = responders()
                .filter(|(_, state)| !state.has_lost_state)
                .filter_map(|(_, state)| state.last_log)
                .max();
            return AdmissionDecision::AdmitWithoutLeader {
                min_log_id: longest_log.filter(|log| Some(*log) > local.last_log),
            };
        };
        if progress.acknowledged <= local.last_log {
            // Every later leader has all committed entries, so this limit excludes no valid candidate.
            let min_log_id = progress.committed.filter(|committed| Some(*committed) > local.last_log);
            return AdmissionDecision::Admit { min_log_id, lost_vote_term: 0 };
        }
    }
    let intact_peers: BTreeMap<NodeId, &PeerLogState> =
        responders().filter(|(_, state)| state.is_intact()).collect();
    let newest = intact_peers.values().max_by_key(|state| *state.membership.log_id());
    let Some(newest) = newest else {
        if local.has_lost_state {
            // An earlier probe found a cluster, so never bootstrap.
            return AdmissionDecision::LostState { missing: results.keys().copied().collect() };
        }
        return decide_without_cluster(local, results);
    };
    let (membership, cluster) = (newest.membership.clone(), intact_peers_cluster_id(results));
    // A node from another cluster may be listening on a member's address.
    let is_other_cluster =
        |state: &PeerLogState| cluster.is_some() && state.cluster.is_some() && state.cluster != cluster;
    let intact_peers: BTreeMap<NodeId, &PeerLogState> =
        intact_peers.into_iter().filter(|(_, state)| !is_other_cluster(state)).collect();
    if !membership.voter_ids().any(|id| id == local.id) {
        return AdmissionDecision::NotVoter { membership };
    }
    let has_quorum_without_self = |voters: &BTreeSet<NodeId>| {
        let others = voters.iter().filter(|id| **id != local.id);
        let (all, responding) =
            (others.clone().count(), others.filter(|id| intact_peers.contains_key(id)).count());
        responding > voters.len() / 2 || responding == all
    };
    if membership.membership().get_joint_config().iter().all(has_quorum_without_self) {
        return AdmissionDecision::Admit {
            min_log_id: intact_peers.values().filter_map(|state| state.last_log).max(),
            lost_vote_term: intact_peers.values().map(|state| state.term).max().unwrap_or(0),
        };
    }
    // Older versions admit such a node without these checks.
    if results.values().any(|result| *result == ProbeResult::OlderVersion) {
        return AdmissionDecision::Admit { min_log_id: None, lost_vote_term: 0 };
    }
    let missing = membership.voter_ids().filter(|id| *id != local.id && !intact_peers.contains_key(id));
    AdmissionDecision::LostState { missing: missing.collect() }
}

/// If `decision` shows that the node has lost state, returns the log ID that it must reach to be intact again.
pub(crate) fn required_log_id(
    local: &LocalLogState,
    decision: &AdmissionDecision,
    results: &BTreeMap<NodeId, ProbeResult>,
) -> Option<RaftLogId> {
    let required = match decision {
        AdmissionDecision::Admit { min_log_id, lost_vote_term: 1.. } => *min_log_id,
        AdmissionDecision::LostState { .. } if !local.has_lost_state => results
            .values()
            .filter_map(|result| match result {
                ProbeResult::Responded(state) => state.leader_progress?.acknowledged,
                _ => None,
            })
            .max(),
        _ => None,
    };
    required.filter(|required| Some(*required) > local.last_log)
}

/// Returns the cluster ID reported by the intact peer with the latest membership.
pub(crate) fn intact_peers_cluster_id(results: &BTreeMap<NodeId, ProbeResult>) -> Option<ClusterId> {
    let states = results.values().filter_map(|result| match result {
        ProbeResult::Responded(state) if state.is_intact() => Some((state, state.cluster?)),
        _ => None,
    });
    states.max_by_key(|(state, _)| *state.membership.log_id()).map(|(_, cluster)| cluster)
}

/// The decision when no node has a log.
fn decide_without_cluster(
    local: &LocalLogState,
    results: &BTreeMap<NodeId, ProbeResult>,
) -> AdmissionDecision {
    let is_unreachable =
        |result: &ProbeResult| matches!(result, ProbeResult::Unreachable { .. } | ProbeResult::Rejected(_));
    let unreachable: Vec<NodeId> =
        results.iter().filter(|(_, result)| is_unreachable(result)).map(|(id, _)| *id).collect();
    if unreachable.is_empty() || local.has_timed_out {
        AdmissionDecision::NoCluster { unreachable }
    } else {
        AdmissionDecision::Retry
    }
}

#[cfg(test)]
mod tests;
