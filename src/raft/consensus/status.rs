//! A point-in-time view of the cluster from this node, and helpers that wait for leader changes.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::time::Duration;

use openraft::{Instant as _, LogIdOptionExt, RaftMetrics, ServerState};
use tokio::time::timeout;

use super::Consensus;
use crate::peers::Distance;
use crate::raft::types::{Node, NodeId, RaftVote, TypeConfig};
use crate::storage::DiskPart;

/// Consecutive missed heartbeats after which a node counts as unresponsive (one second by default).
const MAX_MISSED_HEARTBEATS: u32 = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Leader,
    Follower,
    Candidate,
    Learner,
    /// Raft has stopped on this node.
    Stopped,
}

impl Role {
    pub fn as_str(self) -> &'static str {
        match self {
            Role::Leader => "leader",
            Role::Follower => "follower",
            Role::Candidate => "candidate",
            Role::Learner => "learner",
            Role::Stopped => "stopped",
        }
    }
}

/// This node's view of the cluster. All fields are captured at the same instant.
#[derive(Debug, Clone)]
pub struct RaftStatus {
    pub node_id: NodeId,
    pub role: Role,
    pub term: u64,
    pub leader_id: Option<NodeId>,
    pub last_log_index: u64,
    pub committed_index: u64,
    pub applied_index: u64,
    /// The term of the entry at `applied_index`.
    pub applied_term: u64,
    pub snapshot_index: u64,
    pub purged_index: u64,
    /// The log index of the membership in the next three fields.
    pub membership_index: u64,
    pub voters: BTreeSet<NodeId>,
    pub learners: BTreeSet<NodeId>,
    pub nodes: BTreeMap<NodeId, Node>,
    /// Each node's match index. Set only on the leader.
    pub matched: BTreeMap<NodeId, u64>,
    /// Time since each node last responded; `None` if it never did. Set only on the leader.
    pub last_ack: BTreeMap<NodeId, Option<Duration>>,
    /// On the leader, the time since its election. It has no acknowledgments from before that.
    pub since_last_vote: Duration,
    /// [`Self::unresponsive_after`] in a local network.
    pub response_timeout: Duration,
    /// Omits local nodes.
    pub distances: BTreeMap<NodeId, Distance>,
    pub last_contact: Duration,
}

impl RaftStatus {
    pub fn distance_to(&self, id: NodeId) -> Distance {
        self.distances.get(&id).copied().unwrap_or_default()
    }

    /// A node that has not responded to the leader for this long counts as unresponsive.
    pub fn unresponsive_after(&self, id: NodeId) -> Duration {
        self.response_timeout + self.distance_to(id).restart_allowance()
    }

    /// Whether the node is the leader or has recently responded to it. Always false on a non-leader.
    pub fn is_responsive(&self, id: NodeId) -> bool {
        let ago = self.last_ack.get(&id).copied().flatten();
        self.role == Role::Leader
            && (id == self.node_id || ago.is_some_and(|ago| ago < self.unresponsive_after(id)))
    }

    /// On the leader, the distance to the quorum that has responded most recently.
    fn quorum_distance(&self) -> Distance {
        let mut followers: Vec<NodeId> =
            self.voters.iter().copied().filter(|id| *id != self.node_id).collect();
        followers.sort_by_key(|id| self.last_ack.get(id).copied().flatten().unwrap_or(Duration::MAX));
        followers.truncate(self.voters.len() / 2);
        followers.into_iter().map(|id| self.distance_to(id)).max().unwrap_or_default()
    }
}

impl Consensus {
    /// The distance that this node's writes must cover: to its leader, or to the voters that commit them.
    pub(crate) fn write_distance(&self) -> Distance {
        if self.links.farthest().is_local() {
            return Distance::default();
        }
        let status = self.status();
        match status.leader_id {
            Some(id) if id == self.node_id => status.quorum_distance(),
            Some(id) => status.distance_to(id),
            None => Distance::default(),
        }
    }

    pub fn status(&self) -> RaftStatus {
        let last_contact = self.last_contact();
        let metrics = self.raft_metrics.snapshot();
        let membership = metrics.membership_config.membership();
        let matched = metrics.replication.iter().flatten();
        let last_ack = metrics.heartbeat.iter().flatten();
        let distances = membership.nodes().map(|(id, _)| (*id, self.links.distance_to(*id)));
        RaftStatus {
            node_id: self.node_id,
            role: if self.log_failures.reason(DiskPart::Log).is_some() {
                Role::Stopped
            } else {
                metrics.state.into()
            },
            term: metrics.current_term,
            leader_id: metrics.current_leader,
            last_log_index: metrics.last_log_index.unwrap_or(0),
            committed_index: metrics.cluster_committed.index().unwrap_or(0),
            applied_index: metrics.last_applied.index().unwrap_or(0),
            applied_term: metrics.last_applied.map_or(0, |applied| applied.committed_leader_id().term),
            snapshot_index: metrics.snapshot.index().unwrap_or(0),
            purged_index: metrics.purged.index().unwrap_or(0),
            membership_index: metrics.membership_config.log_id().index().unwrap_or(0),
            voters: membership.voter_ids().collect(),
            learners: membership.non_write_voter_ids().collect(),
            nodes: membership.nodes().map(|(id, node)| (*id, node.clone())).collect(),
            matched: matched.map(|(id, log_id)| (*id, log_id.index().unwrap_or(0))).collect(),
            last_ack: last_ack.map(|(id, at)| (*id, at.as_ref().map(|at| at.elapsed()))).collect(),
            since_last_vote: self.election_timing.since_last_vote(),
            response_timeout: self.heartbeat_interval * MAX_MISSED_HEARTBEATS,
            distances: distances.filter(|(_, distance)| !distance.is_local()).collect(),
            last_contact,
        }
    }
}

impl From<ServerState> for Role {
    fn from(state: ServerState) -> Self {
        match state {
            ServerState::Leader => Role::Leader,
            ServerState::Follower => Role::Follower,
            ServerState::Candidate => Role::Candidate,
            ServerState::Learner => Role::Learner,
            ServerState::Shutdown => Role::Stopped,
        }
    }
}

/// Fallback poll interval: a failure of this node's log does not trigger a Raft metrics update.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The leader, as far as this node knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leader {
    ThisNode,
    Other(NodeId),
    Unknown,
}

impl Leader {
    /// Raft's view, which does not account for a failed log.
    pub(in crate::raft) fn from_metrics(metrics: &RaftMetrics<TypeConfig>) -> Self {
        match metrics.current_leader {
            _ if metrics.running_state.is_err() => Self::Unknown,
            Some(id) if id != metrics.id => Self::Other(id),
            Some(_) if metrics.state == ServerState::Leader => Self::ThisNode,
            _ => Self::Unknown,
        }
    }
}

impl Consensus {
    pub fn leader(&self) -> Leader {
        self.unless_log_failed(self.raft_metrics.read(Leader::from_metrics))
    }

    pub(crate) fn current_vote(&self) -> RaftVote {
        self.raft_metrics.read(|metrics| metrics.vote)
    }

    pub(in crate::raft) fn unless_log_failed(&self, leader: Leader) -> Leader {
        if self.log_failures.reason(DiskPart::Log).is_some() { Leader::Unknown } else { leader }
    }

    /// Waits until the leader satisfies `is_expected`. Cancel safe.
    pub async fn wait_until_leader(&self, is_expected: impl Fn(Leader) -> bool) {
        let mut changes = self.raft_metrics.watch_role();
        loop {
            let reported = changes.read(Leader::from_metrics);
            // The last metrics are stale once Raft has exited.
            let leader = if self.raft_metrics.has_raft_exited() {
                Leader::Unknown
            } else {
                self.unless_log_failed(reported)
            };
            if is_expected(leader) {
                return;
            }
            // A closed channel returns immediately, so sleep to avoid spinning.
            if let Ok(Err(_)) = timeout(POLL_INTERVAL, changes.changed()).await {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Starts `work` whenever this node becomes leader and cancels it when the node steps down. Runs until
    /// dropped.
    pub async fn while_leading<F: Future<Output = ()>>(&self, work: impl Fn() -> F) {
        loop {
            self.wait_until_leader(|leader| leader == Leader::ThisNode).await;
            tokio::select! {
                () = work() => {}
                () = self.wait_until_leader(|leader| leader != Leader::ThisNode) => {}
            }
        }
    }
}
