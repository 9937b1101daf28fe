//! Transfers leadership to another node without waiting for an election timeout.

use std::time::Duration;

use crate::raft::consensus::{Consensus, Leader};
use crate::raft::types::NodeId;

impl Consensus {
    /// Transfers leadership to the most up-to-date follower before shutdown. Gives up after `timeout`.
    pub async fn transfer_leadership(&self, timeout: Duration) {
        if self.leader() != Leader::ThisNode || !self.knows_leader() {
            return;
        }
        let status = self.status();
        let others =
            status.matched.into_iter().filter(|(id, _)| *id != self.node_id() && status.voters.contains(id));
        let Some((successor, _)) = others.max_by_key(|(_, index)| *index) else {
            return;
        };
        tracing::info!(successor, "transferring leadership before shutdown");
        // Any new leader will do for a shutdown.
        if let Err(reason) = self.transfer_to(successor, timeout).await {
            tracing::warn!(successor, "{reason}");
        }
    }

    /// Asks `successor` to campaign, and returns the node that becomes leader. That may be a different one:
    /// this node stops sending heartbeats, so any voter can win if the successor does not.
    ///
    /// # Errors
    /// If no other node becomes leader within `timeout`.
    pub(in crate::raft) async fn transfer_to(
        &self,
        successor: NodeId,
        timeout: Duration,
    ) -> Result<NodeId, String> {
        if let Err(error) = self.raft.trigger().transfer_leader(successor).await {
            return Err(format!("cannot transfer leadership: {error}"));
        }
        let elected = tokio::time::timeout(timeout, self.wait_for_new_leader(self.node_id())).await;
        elected.map_err(|_| "the successor did not take over in time; an election will follow".to_owned())
    }

    /// Waits until this node knows of a leader other than `previous`, and returns it.
    pub(in crate::raft) async fn wait_for_new_leader(&self, previous: NodeId) -> NodeId {
        let new_leader = |leader| match leader {
            Leader::ThisNode => Some(self.node_id()).filter(|id| *id != previous),
            Leader::Other(id) => Some(id).filter(|id| *id != previous),
            Leader::Unknown => None,
        };
        loop {
            self.wait_until_leader(|leader| new_leader(leader).is_some()).await;
            if let Some(id) = new_leader(self.leader()) {
                return id;
            }
            // Leadership changed again, or the two Raft metrics channels briefly disagree.
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}
