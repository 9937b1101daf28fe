//! Schedules flushes of deferrable commands.

use std::time::Duration;

use rs_registry_support::runtime::WallClock;

/// Interval between flushes: longer than a batch takes to commit, and well below the shortest renewal
/// interval of one second.
pub(crate) const FLUSH_INTERVAL: Duration = Duration::from_millis(100);
/// The flush interval is capped at 1/N of the write timeout.
const MIN_FLUSHES_PER_TIMEOUT: u32 = 10;
/// The leader flushes 1/N of an interval after the followers, so that their forwarded commands have arrived.
const LEADER_DELAY_DIVISOR: i64 = 20;

/// Aligns flushes across nodes by wall clock. With clock skew, forwarded commands wait for the leader's next
/// flush. A command waits at most one interval on each node.
pub(crate) struct FlushSchedule {
    wall_clock: WallClock,
    period_ms: i64,
}

impl FlushSchedule {
    pub(crate) fn new(wall_clock: WallClock, write_timeout: Duration) -> Self {
        let period = FLUSH_INTERVAL.min(write_timeout / MIN_FLUSHES_PER_TIMEOUT);
        Self { wall_clock, period_ms: i64::try_from(period.as_millis()).unwrap_or(i64::MAX).max(1) }
    }

    /// Time until this node's next flush.
    pub(crate) fn until_next_flush(&self, is_leader: bool) -> Duration {
        let offset_ms = if is_leader { self.period_ms / LEADER_DELAY_DIVISOR } else { 0 };
        let since_last_ms = self.wall_clock.epoch_ms().wrapping_sub(offset_ms).rem_euclid(self.period_ms);
        Duration::from_millis((self.period_ms - since_last_ms).unsigned_abs())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn until_next_flush(epoch_ms: i64, is_leader: bool) -> u128 {
        let schedule = FlushSchedule::new(WallClock::new(move || epoch_ms), Duration::from_secs(2));
        schedule.until_next_flush(is_leader).as_millis()
    }

    #[test]
    fn leader_flushes_shortly_after_followers() {
        for epoch_ms in [-1, 0, 1, 99, 100, 1_700_000_000_003] {
            let (follower, leader) = (until_next_flush(epoch_ms, false), until_next_flush(epoch_ms, true));
            assert!((1..=100).contains(&follower) && (1..=100).contains(&leader), "{follower} {leader}");
            assert_eq!((leader + 100 - follower) % 100, 5, "at {epoch_ms}");
        }
        assert_eq!((until_next_flush(1, false), until_next_flush(1, true)), (99, 4));
    }

    #[test]
    fn flush_interval_is_capped_by_the_write_timeout() {
        let schedule = FlushSchedule::new(WallClock::new(|| 3), Duration::from_millis(100));
        assert_eq!(schedule.until_next_flush(false), Duration::from_millis(7));
        let schedule = FlushSchedule::new(WallClock::new(|| 3), Duration::from_millis(1));
        assert_eq!(schedule.until_next_flush(true), Duration::from_millis(1));
    }
}
