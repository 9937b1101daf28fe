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
use crate::raft::runtime::Runtime;

impl Consensus {
    /// Campaigns a few times within the minimum election timeout, after which Raft takes over. The delays
    /// are randomized to avoid split votes.
    pub async fn stand_early(&self, shortest: Duration) {
        self.admission.admitted().await;
        let (start, term) = (Instant::now(), self.status().term);
        loop {
            let pause = Runtime::thread_rng().random_range(shortest / 8..shortest / 2);
            tokio::time::sleep(pause).await;
            if start.elapsed() >= shortest || !self.is_idle_voter(term) {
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
            && self.admission.may_stand()
            && !self.contact.has_heard()
            && metrics.current_term == term
            && metrics.membership_config.membership().voter_ids().any(|id| id == self.node_id())
    }
}
