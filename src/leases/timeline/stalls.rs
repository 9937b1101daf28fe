//! Recognizes a gap in which the leader keeps its quorum, but its writes are so slow that clients time out and back off.

use std::time::Duration;

use rs_registry_support::runtime::millis;

use super::SLOW_WRITE_THRESHOLD;
use crate::state_machine::MIN_GAP_MS;

/// A client may time out on a write that takes longer.
const MAX_WRITE_TIME: Duration = Duration::from_secs(2);
/// Each report is a log entry.
const REPORT_INTERVAL_MS: i64 = 1000;

#[derive(Debug, Default)]
pub(super) struct StallDetector {
    /// The start of the first slow write since the last prompt one. Idle time between slow writes proves nothing.
    since_ms: Option<i64>,
    reported_ms: i64,
    applied_index: u64,
    was_prompt: bool,
}

impl StallDetector {
    /// Call this at every tick of a leader. Returns the start of the stall if it has lasted until now, and is a gap.
    pub(super) fn poll(&mut self, stalled_for: Duration, applied_index: u64, now_ms: i64) -> Option<i64> {
        let is_prompt = stalled_for <= SLOW_WRITE_THRESHOLD;
        let has_committed = std::mem::replace(&mut self.applied_index, applied_index) != applied_index;
        if std::mem::replace(&mut self.was_prompt, is_prompt) && is_prompt && has_committed {
            self.since_ms = None;
        }
        if stalled_for <= MAX_WRITE_TIME {
            return None;
        }
        let since_ms = *self.since_ms.get_or_insert(now_ms.saturating_sub_unsigned(millis(stalled_for)));
        if now_ms - since_ms < MIN_GAP_MS || now_ms - self.reported_ms < REPORT_INTERVAL_MS {
            return None;
        }
        self.reported_ms = now_ms;
        Some(since_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Performs these writes one after the other, with a second of idle time after each.
    fn gap_start_ms(writes_ms: &[u64]) -> Option<i64> {
        let mut detector = StallDetector::default();
        let mut now_ms = 0;
        let mut start_ms = None;
        for (index, write_ms) in (0..).zip(writes_ms) {
            let writing = (0..*write_ms).step_by(200).map(|stalled_ms| (stalled_ms, index));
            for (stalled_ms, applied_index) in writing.chain([(0, index + 1); 5]) {
                start_ms =
                    detector.poll(Duration::from_millis(stalled_ms), applied_index, now_ms).or(start_ms);
                now_ms += 200;
            }
        }
        start_ms
    }

    #[test]
    fn slow_writes_are_a_gap_until_one_is_prompt() {
        assert_eq!(gap_start_ms(&[3000]), None);
        assert_eq!(gap_start_ms(&[6000]), Some(0));
        assert_eq!(gap_start_ms(&[3000; 5]), Some(0));
        assert_eq!(gap_start_ms(&[1500; 9]), None);
        assert_eq!(gap_start_ms(&[3000, 200, 3000, 200, 3000]), None);
    }
}
