//! Finds a quorum loss after which the previous leader failed too soon to record it.
//!
//! That leader's few entries and heartbeats hide the loss from the [detector](crate::raft::QuorumLossDetector), so a new
//! leader looks once more, and ignores them. What remains could also be a follower's restart in an idle cluster. But a
//! working leader does not leave the log idle for a whole lease, and after a shorter loss, the fresh leases of a leader
//! change outlast the clients' backoff.

use rs_registry_support::runtime::millis;
use tokio::time::Instant;

use super::recent_loss::RETENTION;
use crate::raft::MIN_QUORUM_LOSS_MS;
use crate::state_machine::LogClock;

#[derive(Debug, Default)]
pub(super) struct UnrecordedLossDetector {
    /// Since when this node has known a leader without interruption.
    contact_since: Option<Instant>,
    /// The end of the last such period that lasted for [`RETENTION`].
    stable_until: Option<Instant>,
}

impl UnrecordedLossDetector {
    pub(super) fn observe(&mut self, knows_leader: bool) {
        if !knows_leader {
            self.contact_since = None;
        } else if self.contact_since.get_or_insert_with(Instant::now).elapsed() >= RETENTION {
            self.stable_until = Some(Instant::now());
        }
    }

    /// Gives a new leader the log time at which the loss began. `shortest_lease_ms` returns the shortest duration among
    /// the leases that have had no heartbeat since the given time.
    pub(super) fn find(
        &self,
        log_clock: &LogClock,
        now_ms: i64,
        shortest_lease_ms: impl FnOnce(i64) -> Option<u64>,
    ) -> Option<i64> {
        let gap_ms = log_clock.gap_before_term_ms();
        let last_entry_ms = log_clock.previous_term_end_ms();
        let was_brief = last_entry_ms.abs_diff(gap_ms.end) < millis(RETENTION);
        let idle_since_ms = if was_brief { gap_ms.start } else { last_entry_ms };
        let contact_ms = self.stable_until.map(|at| now_ms.saturating_sub_unsigned(millis(at.elapsed())));
        let lost_ms = idle_since_ms.max(contact_ms.unwrap_or(0));
        if now_ms - lost_ms < MIN_QUORUM_LOSS_MS {
            return None;
        }
        (now_ms.abs_diff(lost_ms) >= shortest_lease_ms(lost_ms)?).then_some(lost_ms)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// A node becomes the leader at 200 s. It knew a leader at the times for which `had_contact` is true.
    async fn lost_secs(
        had_contact: fn(i64) -> bool,
        entries_secs: &[i64],
        lease_ms: Option<u64>,
    ) -> Option<i64> {
        let mut detector = UnrecordedLossDetector::default();
        for secs in 0..200 {
            detector.observe(had_contact(secs));
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        let log_clock = LogClock::new(entries_secs[0] * 1000);
        for secs in entries_secs {
            log_clock.set(secs * 1000);
        }
        log_clock.begin_term();
        log_clock.set(200_000);
        detector.find(&log_clock, 200_000, |_| lease_ms).map(|lost_ms| lost_ms / 1000)
    }

    #[tokio::test(start_paused = true)]
    async fn brief_leader_does_not_hide_a_loss() {
        let lease_ms = Some(90_000);
        assert_eq!(lost_secs(|_| false, &[40, 199], lease_ms).await, Some(40), "only an entry");
        assert_eq!(lost_secs(|secs| secs == 199, &[40], lease_ms).await, Some(40), "only a heartbeat");
        assert_eq!(
            lost_secs(|secs| secs <= 50 || secs == 199, &[40, 199], lease_ms).await,
            Some(50),
            "a survivor"
        );
        assert_eq!(lost_secs(|secs| secs == 180, &[40, 180], lease_ms).await, Some(40), "a second loss");
    }

    #[tokio::test(start_paused = true)]
    async fn working_leader_leaves_no_loss() {
        let lease_ms = Some(90_000);
        assert_eq!(lost_secs(|_| true, &[40, 199], lease_ms).await, None, "a clock jump");
        assert_eq!(lost_secs(|_| false, &[40, 196, 199], lease_ms).await, None, "time to record it");
        assert_eq!(lost_secs(|secs| secs == 199, &[110, 140, 170], lease_ms).await, None, "an idle log");
        assert_eq!(lost_secs(|secs| secs == 199, &[40], None).await, None, "no lease");
        assert_eq!(lost_secs(|_| false, &[197], Some(1000)).await, None, "an election");
    }
}
