//! Recognizes the end of a period in which the cluster had no quorum.
//!
//! Neither kind of evidence suffices alone: a node without contact to a leader may have been cut off on its own, and
//! a log without entries may have been idle. A quorum loss is a period with neither.

use rs_registry_support::runtime::{WallClock, millis};
use tokio::time::Instant;

use super::{Consensus, Leader};
use crate::state_machine::LogClock;

/// A shorter time without a leader is an election.
pub const MIN_QUORUM_LOSS_MS: i64 = 5000;

#[derive(Debug, Default)]
pub struct QuorumLossDetector {
    /// When this process last knew a leader.
    last_contact: Option<Instant>,
}

impl QuorumLossDetector {
    /// Call this at least every second. If the quorum has just returned, gives the log time at which it was lost. To
    /// the leader, a pause of its process and a stop of the whole cluster are quorum losses too.
    pub fn poll(
        &mut self,
        consensus: &Consensus,
        log_clock: &LogClock,
        wall_clock: &WallClock,
    ) -> Option<i64> {
        if !consensus.knows_leader() || !consensus.caught_up() {
            return None;
        }
        // An earlier reading could be that of a replayed entry from before the loss.
        let now_ms = log_clock.steady_estimate_ms(wall_clock.epoch_ms());
        self.record_contact(consensus.leader() == Leader::ThisNode, log_clock, now_ms)
    }

    fn record_contact(&mut self, is_leader: bool, log_clock: &LogClock, now_ms: i64) -> Option<i64> {
        let last_contact = self.last_contact.replace(Instant::now());
        let contact_ms = last_contact.map(|at| now_ms.saturating_sub_unsigned(millis(at.elapsed())));
        // An earlier leader may have worked while this node was stopped or partitioned.
        let lost_ms = log_clock.previous_term_end_ms().max(contact_ms.unwrap_or(0));
        let restored_ms = if is_leader {
            now_ms
        } else {
            // A follower that has just started cannot tell a quorum loss from an idle log.
            contact_ms?;
            log_clock.term_start_ms().unwrap_or(now_ms)
        };
        (lost_ms > 0 && restored_ms - lost_ms >= MIN_QUORUM_LOSS_MS).then_some(lost_ms)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// At 200 s, a node knows a leader again. The previous term's last entry is from `last_entry_secs`.
    async fn lost_secs(
        is_leader: bool,
        contact_secs: Option<u64>,
        last_entry_secs: i64,
        term_start_secs: i64,
    ) -> Option<i64> {
        let mut detector = QuorumLossDetector::default();
        if let Some(contact_secs) = contact_secs {
            detector.last_contact = Some(Instant::now());
            tokio::time::advance(Duration::from_secs(200 - contact_secs)).await;
        }
        let log_clock = LogClock::new(last_entry_secs * 1000);
        log_clock.begin_term();
        log_clock.set(term_start_secs * 1000);
        let lost_ms = detector.record_contact(is_leader, &log_clock, 200_000);
        assert_eq!(detector.record_contact(is_leader, &log_clock, 200_000), None, "reported twice");
        lost_ms.map(|lost_ms| lost_ms / 1000)
    }

    #[tokio::test(start_paused = true)]
    async fn quorum_loss_is_a_period_without_contact_and_without_entries() {
        for (case, is_leader, contact_secs, last_entry_secs, term_start_secs, expected) in [
            ("a survivor leads", true, Some(50), 40, 200, Some(50)),
            ("a survivor follows", false, Some(50), 40, 200, Some(50)),
            ("a restarted node leads", true, None, 40, 200, Some(40)),
            ("the leader has stayed", true, Some(50), 1, 2, Some(50)),
            ("an election after an idle time", true, Some(198), 40, 200, None),
            ("a node that was cut off leads", true, Some(50), 199, 200, None),
            ("a follower was cut off", false, Some(50), 1, 2, None),
            ("a follower was cut off during an election", false, Some(50), 100, 101, None),
            ("a follower restarts in an idle cluster", false, None, 40, 200, None),
            ("a new cluster", true, None, 0, 200, None),
        ] {
            let lost = lost_secs(is_leader, contact_secs, last_entry_secs, term_start_secs).await;
            assert_eq!(lost, expected, "{case}");
        }
    }
}
