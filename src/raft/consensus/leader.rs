//! Looks up the current leader and waits for leader changes.

use std::future::Future;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::{RaftMetrics, ServerState};
use tokio::time::timeout;

use super::Consensus;
use crate::raft::types::{NodeId, TypeConfig};
use crate::storage::DiskPart;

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
                let current = changes.borrow_and_update();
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
