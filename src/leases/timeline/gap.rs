//! Recognizes the end of a **gap**: a period in which no client could renew, because the cluster had no quorum or all
//! of its nodes were stopped.
//!
//! Neither kind of evidence suffices alone. A node without contact to a leader may have been cut off on its own, and
//! a log without entries may have been idle, or its time may have jumped. A gap is a period with neither.

use std::time::Duration;

use rs_registry_support::runtime::{WallClock, millis};
use tokio::time::Instant;

use crate::raft::{Consensus, RaftStatus, Role};
use crate::state_machine::{LogClock, MIN_GAP_MS};

/// A leader that lasts this long has recorded the gap before it.
const STABLE_LEADERSHIP: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(super) struct GapDetector {
    /// When this process last knew a leader.
    last_contact: Option<Instant>,
    /// Since when it has known one without interruption.
    contact_since: Option<Instant>,
    /// The end of the last such period that lasted for [`STABLE_LEADERSHIP`].
    last_stable_contact: Option<Instant>,
}

impl GapDetector {
    /// Call this at least every second. If this node leads and a gap has just ended, returns the log time at which the
    /// gap began.
    pub(super) fn poll(
        &mut self,
        consensus: &Consensus,
        status: &RaftStatus,
        wall_clock: &WallClock,
    ) -> Option<i64> {
        if !consensus.knows_leader() || !consensus.caught_up() || status.applied_term != status.term {
            self.contact_since = None;
            return None;
        }
        let log_clock = consensus.machine().log_clock();
        // An earlier reading could be that of a replayed entry from before the gap.
        let now_ms = log_clock.steady_estimate_ms(wall_clock.epoch_ms());
        let since_ms = gap_start_ms(log_clock.previous_term_end_ms(), self.last_contact, now_ms);
        self.record_contact();
        if status.role == Role::Leader { since_ms } else { None }
    }

    pub(super) fn has_known_stable_leader(&self) -> bool {
        self.last_stable_contact.is_some()
    }

    fn record_contact(&mut self) {
        let now = Instant::now();
        let was_paused = self.last_contact.replace(now).is_some_and(|at| now - at >= STABLE_LEADERSHIP);
        if was_paused {
            self.contact_since = None;
        }
        if now - *self.contact_since.get_or_insert(now) >= STABLE_LEADERSHIP {
            self.last_stable_contact = Some(now);
        }
    }

    /// Gives a new leader the start of a gap after which its predecessor failed too soon to record it, by ignoring that
    /// node's few entries and heartbeats. The result can also be this node's restart in an idle cluster.
    pub(super) fn unrecorded_gap(&self, log_clock: &LogClock, now_ms: i64) -> Option<i64> {
        let idle_ms = log_clock.gap_before_term_ms();
        let last_entry_ms = log_clock.previous_term_end_ms();
        let was_brief = last_entry_ms.abs_diff(idle_ms.end) < millis(STABLE_LEADERSHIP);
        let idle_since_ms = if was_brief { idle_ms.start } else { last_entry_ms };
        gap_start_ms(idle_since_ms, self.last_stable_contact, now_ms)
    }
}

fn gap_start_ms(last_entry_ms: i64, last_contact: Option<Instant>, now_ms: i64) -> Option<i64> {
    let contact_ms = last_contact.map_or(0, |at| now_ms.saturating_sub_unsigned(millis(at.elapsed())));
    let since_ms = last_entry_ms.max(contact_ms);
    (since_ms > 0 && now_ms - since_ms >= MIN_GAP_MS).then_some(since_ms)
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn gap_is_a_period_without_contact_and_without_entries() {
        let start = Instant::now();
        advance(Duration::from_secs(200)).await;
        for (case, contact_secs, last_entry_secs, expected_secs) in [
            ("a quorum loss", Some(50), 40, Some(50)),
            ("a stop of all nodes", None, 40, Some(40)),
            ("an idle log or a clock jump", Some(198), 40, None),
            ("this node was cut off", Some(50), 199, None),
            ("a new cluster", None, 0, None),
        ] {
            let last_contact = contact_secs.map(|secs| start + Duration::from_secs(secs));
            let since_ms = gap_start_ms(last_entry_secs * 1000, last_contact, 200_000);
            assert_eq!(since_ms.map(|since_ms| since_ms / 1000), expected_secs, "{case}");
        }
    }

    /// A node becomes the leader at 200 s. It knew a leader at the times for which `had_contact` is true.
    async fn unrecorded_secs(had_contact: fn(i64) -> bool, entries_secs: &[i64]) -> Option<i64> {
        let mut detector = GapDetector::default();
        for secs in 0..200 {
            if had_contact(secs) {
                detector.record_contact();
            }
            advance(Duration::from_secs(1)).await;
        }
        let log_clock = LogClock::new(entries_secs[0] * 1000);
        for secs in entries_secs {
            log_clock.set(secs * 1000);
        }
        log_clock.begin_term();
        log_clock.set(200_000);
        detector.unrecorded_gap(&log_clock, 200_000).map(|since_ms| since_ms / 1000)
    }

    #[tokio::test(start_paused = true)]
    async fn brief_leader_does_not_hide_a_gap() {
        assert_eq!(unrecorded_secs(|_| false, &[40, 199]).await, Some(40), "only an entry");
        assert_eq!(unrecorded_secs(|secs| secs == 199, &[40]).await, Some(40), "only a heartbeat");
        assert_eq!(unrecorded_secs(|secs| secs <= 50 || secs == 199, &[40, 199]).await, Some(50), "both");
        assert_eq!(unrecorded_secs(|secs| secs == 180, &[40, 180]).await, Some(40), "a second gap");
    }

    #[tokio::test(start_paused = true)]
    async fn working_leader_leaves_no_unrecorded_gap() {
        assert_eq!(unrecorded_secs(|_| true, &[40, 199]).await, None, "a clock jump");
        assert_eq!(unrecorded_secs(|_| false, &[40, 196, 199]).await, None, "time to record it");
        assert_eq!(unrecorded_secs(|_| false, &[197]).await, None, "an election");
    }
}
