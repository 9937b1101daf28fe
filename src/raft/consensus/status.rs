//! A point-in-time view of the cluster from this node, and helpers that wait for leader changes.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::{Instant as _, LogIdOptionExt, RaftMetrics, ServerState};
use tokio::time::timeout;

use super::Consensus;
use crate::raft::types::{Node, NodeId, TypeConfig};
use crate::storage::DiskPart;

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
    pub snapshot_index: u64,
    pub purged_index: u64,
    pub voters: BTreeSet<NodeId>,
    pub learners: BTreeSet<NodeId>,
    pub nodes: BTreeMap<NodeId, Node>,
    /// Each node's match index. Set only on the leader.
    pub matched: BTreeMap<NodeId, u64>,
    /// Time since each node last responded; `None` if it never did. Set only on the leader.
    pub last_ack: BTreeMap<NodeId, Option<Duration>>,
    /// A node that has not responded to the leader for this long counts as unresponsive.
    pub unresponsive_after: Duration,
    pub last_contact: Duration,
}

impl RaftStatus {
    /// Whether the node is the leader or has recently responded to it. Always false on a non-leader.
    pub fn is_responsive(&self, id: NodeId) -> bool {
        let ago = self.last_ack.get(&id).copied().flatten();
        self.role == Role::Leader
            && (id == self.node_id || ago.is_some_and(|ago| ago < self.unresponsive_after))
    }
}

impl Consensus {
    pub fn status(&self) -> RaftStatus {
        let last_contact = self.last_contact();
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let matched = metrics.replication.iter().flatten();
        let last_ack = metrics.heartbeat.iter().flatten();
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
            snapshot_index: metrics.snapshot.index().unwrap_or(0),
            purged_index: metrics.purged.index().unwrap_or(0),
            voters: membership.voter_ids().collect(),
            learners: membership.learner_ids().collect(),
            nodes: membership.nodes().map(|(id, node)| (*id, node.clone())).collect(),
            matched: matched.map(|(id, log_id)| (*id, log_id.index().unwrap_or(0))).collect(),
            last_ack: last_ack.map(|(id, at)| (*id, at.as_ref().map(|at| at.elapsed()))).collect(),
            unresponsive_after: self.unresponsive_after,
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

impl Consensus {
    pub fn leader(&self) -> Leader {
        self.leader_from_metrics(&self.raft.metrics().borrow_watched())
    }

    pub(super) fn leader_from_metrics(&self, metrics: &RaftMetrics<TypeConfig>) -> Leader {
        match metrics.running_state {
            Ok(()) => self.leader_from_state(metrics.state, metrics.current_leader),
            Err(_) => Leader::Unknown,
        }
    }

    fn leader_from_state(&self, state: ServerState, leader: Option<NodeId>) -> Leader {
        match leader {
            _ if self.log_failures.reason(DiskPart::Log).is_some() => Leader::Unknown,
            Some(id) if id == self.node_id() && state == ServerState::Leader => Leader::ThisNode,
            Some(id) if id != self.node_id() => Leader::Other(id),
            _ => Leader::Unknown,
        }
    }

    /// Waits until the leader satisfies `is_expected`. Cancel safe.
    pub async fn wait_until_leader(&self, is_expected: impl Fn(Leader) -> bool) {
        let mut changes = self.raft.server_metrics();
        loop {
            let leader = {
                let current = changes.borrow_and_update().clone();
                // The last metrics are stale once Raft has exited.
                if self.has_raft_exited() {
                    Leader::Unknown
                } else {
                    self.leader_from_state(current.state, current.current_leader)
                }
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
