//! Decides from the peers' responses whether a starting node may participate in Raft.

use std::collections::{BTreeMap, BTreeSet};

use rs_registry_core::cluster::ClusterId;

use crate::raft::types::{NodeId, RaftLogId, RaftStoredMembership, log_id};

/// A peer's description of its log.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct LogEnd {
    pub last_log: Option<RaftLogId>,
    pub term: u64,
    /// The peer has lost acknowledged state too, so its log does not count.
    pub has_forgotten: bool,
    pub membership: RaftStoredMembership,
    /// `None` if the peer does not know its cluster ID.
    pub cluster: Option<ClusterId>,
    /// Set only by a leader.
    pub leads: Option<LeaderKnows>,
}

/// The leader's replication progress for the probing node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LeaderKnows {
    pub committed: Option<RaftLogId>,
    /// The last entry that the probing node had acknowledged.
    pub confirmed: Option<RaftLogId>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Answer {
    Answered(LogEnd),
    /// The peer runs an older version without the `DescribeLog` RPC.
    OlderProgram,
    /// A different node, or one from another cluster, rejected the probe with this reason.
    Refused(String),
    Silent {
        /// True if the attempt failed immediately (for example, connection refused); false after a timeout.
        failed_at_once: bool,
    },
}

#[derive(Debug, Clone, Copy)]
pub struct Own {
    pub id: NodeId,
    pub last_log: Option<RaftLogId>,
    /// An earlier decision was [`AdmissionDecision::LostState`].
    pub has_forgotten: bool,
    /// Whether the wait for unresponsive peers has timed out.
    pub is_patience_over: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Verdict {
    /// The node participates, but votes only for candidates whose log reaches `min_log_id`, and only in
    /// terms after `lost_vote_term`.
    Admit { least_log: Option<RaftLogId>, forgotten_term: u64 },
    /// Like `Admit`, but the entries up to `min_log_id` may be uncommitted, so the limit applies only for
    /// the duration of an election.
    AdmitWithoutLeader { least_log: Option<RaftLogId> },
    /// A cluster exists and the node is not one of its voters. An operator may add it.
    NoVoter { membership: RaftStoredMembership },
    /// No cluster exists yet.
    NoCluster { silent: Vec<NodeId> },
    /// A peer may still respond.
    AskAgain,
    /// The node has lost acknowledged state and needs responses from more of the `missing` voters.
    Forgotten { missing: Vec<NodeId> },
}

/// Whether a log has more than the bootstrap entry, which every initial member writes.
pub fn is_in_use(last_log: Option<RaftLogId>) -> bool {
    last_log > Some(log_id(0, 0))
}

pub fn judge(own: &Own, answers: &BTreeMap<NodeId, Answer>) -> Verdict {
    let answered = || {
        answers.iter().filter_map(|(id, answer)| match answer {
            Answer::Answered(end) => Some((*id, end)),
            _ => None,
        })
    };
    if is_in_use(own.last_log) && !own.has_forgotten {
        let leader = answered().filter(|(_, end)| end.leads.is_some()).max_by_key(|(_, end)| end.term);
        let Some(knows) = leader.and_then(|(_, end)| end.leads) else {
            let is_late = |answer: &Answer| *answer == Answer::Silent { failed_at_once: false };
            if !own.is_patience_over && answers.values().any(is_late) {
                return Verdict::AskAgain;
            }
            // Only a leader tracks what this node acknowledged. The longest log is the best approximation.
            let longest =
                answered().filter(|(_, end)| !end.has_forgotten).filter_map(|(_, end)| end.last_log).max();
            return Verdict::AdmitWithoutLeader {
                least_log: longest.filter(|log| Some(*log) > own.last_log),
            };
        };
        if knows.confirmed <= own.last_log {
            // Every later leader has all committed entries, so this limit excludes no valid candidate.
            let least_log = knows.committed.filter(|committed| Some(*committed) > own.last_log);
            return Verdict::Admit { least_log, forgotten_term: 0 };
        }
    }
    let remembering: BTreeMap<NodeId, &LogEnd> =
        answered().filter(|(_, end)| is_in_use(end.last_log) && !end.has_forgotten).collect();
    let newest = remembering.values().max_by_key(|end| *end.membership.log_id());
    let Some(newest) = newest else {
        if own.has_forgotten {
            // An earlier probe found a cluster, so never bootstrap.
            return Verdict::Forgotten { missing: answers.keys().copied().collect() };
        }
        return without_cluster(own, answers);
    };
    let (membership, cluster) = (newest.membership.clone(), remembering_cluster(answers));
    // A node from another cluster may be listening on a member's address.
    let is_other = |end: &LogEnd| cluster.is_some() && end.cluster.is_some() && end.cluster != cluster;
    let remembering: BTreeMap<NodeId, &LogEnd> =
        remembering.into_iter().filter(|(_, end)| !is_other(end)).collect();
    if !membership.voter_ids().any(|id| id == own.id) {
        return Verdict::NoVoter { membership };
    }
    let enough = |voters: &BTreeSet<NodeId>| {
        let others = voters.iter().filter(|id| **id != own.id);
        let (all, there) = (others.clone().count(), others.filter(|id| remembering.contains_key(id)).count());
        there > voters.len() / 2 || there == all
    };
    if membership.membership().get_joint_config().iter().all(enough) {
        return Verdict::Admit {
            least_log: remembering.values().filter_map(|end| end.last_log).max(),
            forgotten_term: remembering.values().map(|end| end.term).max().unwrap_or(0),
        };
    }
    // Older versions admit such a node without these checks.
    if answers.values().any(|answer| *answer == Answer::OlderProgram) {
        return Verdict::Admit { least_log: None, forgotten_term: 0 };
    }
    let missing = membership.voter_ids().filter(|id| *id != own.id && !remembering.contains_key(id));
    Verdict::Forgotten { missing: missing.collect() }
}

/// Returns the cluster ID reported by the intact peer with the latest membership.
pub fn remembering_cluster(answers: &BTreeMap<NodeId, Answer>) -> Option<ClusterId> {
    let ends = answers.values().filter_map(|answer| match answer {
        Answer::Answered(end) if is_in_use(end.last_log) && !end.has_forgotten => Some((end, end.cluster?)),
        _ => None,
    });
    ends.max_by_key(|(end, _)| *end.membership.log_id()).map(|(_, cluster)| cluster)
}

/// The decision when no node has a log.
fn without_cluster(own: &Own, answers: &BTreeMap<NodeId, Answer>) -> Verdict {
    let is_silent = |answer: &Answer| matches!(answer, Answer::Silent { .. } | Answer::Refused(_));
    let silent: Vec<NodeId> =
        answers.iter().filter(|(_, answer)| is_silent(answer)).map(|(id, _)| *id).collect();
    if silent.is_empty() || own.is_patience_over { Verdict::NoCluster { silent } } else { Verdict::AskAgain }
}

#[cfg(test)]
mod tests;
