//! Speeds up the first election after startup.
//!
//! A follower normally waits for the election timeout before it campaigns. A node that has just started has
//! no leader to wait for, so it sends PreVote requests sooner (Raft thesis, §9.6). Peers that are in contact
//! with a leader reject them.

use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::rt::AsyncRuntime;
use rand::RngExt;
use tokio::time::Instant;

use crate::raft::consensus::Consensus;
use crate::raft::runtime::RaftRuntime;

impl Consensus {
    /// Campaigns a few times within the minimum election timeout, after which Raft takes over. The delays
    /// are randomized to avoid split votes.
    pub async fn campaign_early(&self, min_election_timeout: Duration) {
        self.admission.wait_until_admitted().await;
        let (start, term) = (Instant::now(), self.status().term);
        loop {
            let delay =
                RaftRuntime::thread_rng().random_range(min_election_timeout / 8..min_election_timeout / 2);
            tokio::time::sleep(delay).await;
            if start.elapsed() >= min_election_timeout || !self.is_idle_voter(term) {
                return;
            }
            if self.raft.trigger().elect(true).await.is_err() {
                return;
            }
        }
    }

    /// Whether this node is a voter that may campaign and has seen no leader and no election since `term`.
    fn is_idle_voter(&self, term: u64) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.state == ServerState::Follower
            && self.admission.may_campaign()
            && !self.contact.has_heard_from_leader()
            && metrics.current_term == term
            && metrics.membership_config.membership().voter_ids().any(|id| id == self.node_id())
    }
}
