//! When this node, as leader, last reached a quorum.
//!
//! A leader without a quorum may have been replaced, yet it still reaches learners and a minority of the voters. Each
//! append therefore carries the age of that contact, and a follower counts as no fresher.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use openraft::{Instant as _, RaftMetrics, ServerState};
use rs_registry_support::runtime::lock;
use tokio::time::Instant;

use super::metrics_reader::MetricsReader;
use super::types::TypeConfig;

/// Clones share their state.
#[derive(Debug, Clone, Default)]
pub(crate) struct QuorumContact {
    /// Raft needs its transport before it has metrics.
    metrics: Arc<OnceLock<MetricsReader>>,
    last_campaign: Arc<Mutex<Option<Campaign>>>,
}

#[derive(Debug, Clone, Copy)]
struct Campaign {
    term: u64,
    started_at: Instant,
}

impl QuorumContact {
    pub(super) fn attach(&self, metrics: MetricsReader) {
        self.metrics.get_or_init(|| metrics);
    }

    /// Call this before sending a vote request.
    pub(super) fn record_campaign(&self, term: u64) {
        let mut last_campaign = lock(&self.last_campaign);
        if last_campaign.is_none_or(|campaign| campaign.term < term) {
            *last_campaign = Some(Campaign { term, started_at: Instant::now() });
        }
    }

    /// The age to send with an append of `term`. The election is the first contact of a term.
    pub(super) fn age(&self, term: u64) -> Duration {
        if let Some(age) = self.metrics.get().and_then(|metrics| metrics.read(quorum_ack_age)) {
            return age;
        }
        match *lock(&self.last_campaign) {
            Some(campaign) if campaign.term == term => campaign.started_at.elapsed(),
            _ => Duration::MAX,
        }
    }
}

/// Time since a quorum acknowledged this leader. `None` before that, and on any other node.
pub(super) fn quorum_ack_age(metrics: &RaftMetrics<TypeConfig>) -> Option<Duration> {
    if metrics.state != ServerState::Leader {
        return None;
    }
    let voter_sets = metrics.membership_config.membership().get_joint_config();
    let is_sole_voter = voter_sets.iter().all(|voters| voters.iter().eq([&metrics.id]));
    if is_sole_voter {
        return Some(Duration::ZERO);
    }
    metrics.last_quorum_acked.map(|acked| acked.elapsed())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn election_counts_from_its_first_request_and_only_for_its_own_term() {
        let contact = QuorumContact::default();
        contact.record_campaign(3);
        tokio::time::advance(Duration::from_secs(1)).await;
        contact.record_campaign(3);
        assert_eq!(contact.age(3), Duration::from_secs(1));
        contact.record_campaign(4);
        assert_eq!(contact.age(3), Duration::MAX);
    }
}
