//! Fast failover when the leader's process has exited.
//!
//! Followers normally wait for the election timeout, because an unresponsive leader may only be slow. If its
//! append stream closes and its address refuses connections, the process has exited, and it will not resume
//! leadership after a restart.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::TransferLeaderRequest;

use crate::raft::consensus::{Consensus, Leader};
use crate::raft::peers::Peers;
use crate::raft::transport::PeerConnection;
use crate::raft::types::{NodeId, RaftVote};

/// An exiting process closes its sockets one by one, so its address is probed more than once.
const PROBE_ATTEMPTS: u32 = 5;
const PROBE_INTERVAL: Duration = Duration::from_millis(10);

async fn has_exited(connection: &PeerConnection) -> bool {
    for _ in 0..PROBE_ATTEMPTS {
        if connection.is_connection_refused().await {
            return true;
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
    false
}

impl Consensus {
    /// Campaigns once the leader's process has exited. Followers campaign `stagger` apart to avoid a split
    /// vote. Runs until dropped.
    pub async fn replace_dead_leader(&self, peers: &Peers, stagger: Duration) {
        loop {
            self.contact.stream_closed().await;
            let (vote, leader) = (self.current_vote(), self.leader());
            let Leader::Other(leader) = leader else { continue };
            let Some(rank) = self.campaign_rank(leader).filter(|_| self.admission.may_campaign()) else {
                continue;
            };
            let Some(connection) = peers.connection(leader) else { continue };
            if !has_exited(&connection).await {
                continue;
            }
            tokio::time::sleep(stagger * rank).await;
            if self.current_vote() == vote {
                tracing::info!(leader, "leader refuses connections; starting election");
                // Act on the leader's behalf, so that peers vote even though they heard from it recently.
                let request = TransferLeaderRequest::new(vote, self.node_id(), None);
                drop(self.raft.handle_transfer_leader(request).await);
            }
        }
    }

    fn current_vote(&self) -> RaftVote {
        self.raft.metrics().borrow_watched().vote
    }

    /// This node's position among the voters other than `leader`; `None` if it is not a voter.
    fn campaign_rank(&self, leader: NodeId) -> Option<u32> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let voters = metrics.membership_config.membership().voter_ids();
        let mut others: Vec<NodeId> = voters.filter(|id| *id != leader).collect();
        others.sort_unstable();
        others.iter().position(|id| *id == self.node_id()).map(|rank| rank as u32)
    }
}
