//! Schedules flushes of deferrable commands.

use std::time::Duration;

use rs_registry_support::runtime::WallClock;

/// Interval between flushes: longer than a batch takes to commit, and well below the shortest renewal
/// interval of one second.
pub const PERIOD: Duration = Duration::from_millis(100);
/// The flush interval is capped at 1/N of the write timeout.
const PERIODS_IN_TIMEOUT: u32 = 10;
/// The leader flushes 1/N of an interval after the followers, so that their forwarded commands have arrived.
const LEADER_DELAY_DIVISOR: i64 = 20;

/// Aligns flushes across nodes by wall clock. With clock skew, forwarded commands wait for the leader's next
/// flush. A command waits at most one interval on each node.
pub struct FlushSchedule {
    wall_clock: WallClock,
    period_ms: i64,
}

impl FlushSchedule {
    pub fn new(wall_clock: WallClock, write_timeout: Duration) -> Self {
        let period = PERIOD.min(write_timeout / PERIODS_IN_TIMEOUT);
        Self { wall_clock, period_ms: i64::try_from(period.as_millis()).unwrap_or(i64::MAX).max(1) }
    }

    /// Time until this node's next flush.
    pub fn next(&self, leads: bool) -> Duration {
        let later_ms = if leads { self.period_ms / LEADER_DELAY_DIVISOR } else { 0 };
        let since_last_ms = self.wall_clock.epoch_ms().wrapping_sub(later_ms).rem_euclid(self.period_ms);
        Duration::from_millis((self.period_ms - since_last_ms).unsigned_abs())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next(epoch_ms: i64, leads: bool) -> u128 {
        let schedule = FlushSchedule::new(WallClock::new(move || epoch_ms), Duration::from_secs(2));
        schedule.next(leads).as_millis()
    }

    #[test]
    fn the_leader_flushes_soon_after_the_followers() {
        for epoch_ms in [-1, 0, 1, 99, 100, 1_700_000_000_003] {
            let (follower, leader) = (next(epoch_ms, false), next(epoch_ms, true));
            assert!((1..=100).contains(&follower) && (1..=100).contains(&leader), "{follower} {leader}");
            assert_eq!((leader + 100 - follower) % 100, 5, "at {epoch_ms}");
        }
        assert_eq!((next(1, false), next(1, true)), (99, 4));
    }

    #[test]
    fn a_command_waits_for_a_small_part_of_its_timeout() {
        let schedule = FlushSchedule::new(WallClock::new(|| 3), Duration::from_millis(100));
        assert_eq!(schedule.next(false), Duration::from_millis(7));
        let schedule = FlushSchedule::new(WallClock::new(|| 3), Duration::from_millis(1));
        assert_eq!(schedule.next(true), Duration::from_millis(1));
    }
}
