//! Log time between entries: the timestamp for the leader's next batch, and an estimate for display.
//!
//! The registry applies `max(previous, stamp)`, so plain wall clock stamps would freeze log time whenever the
//! wall clock is behind it, for example after a forward jump was corrected. The leader therefore stamps the
//! later of its wall clock and the previous log time advanced by its monotonic clock. The latter runs
//! slightly slow (it is slewed), so that the wall clock eventually catches up. Slewing only lengthens
//! intervals measured in log time, such as the delta's retention.

use std::ops::Range;
use std::sync::Mutex;
use std::time::Duration;

use rs_registry_support::runtime::lock;
use tokio::time::Instant;

/// The rate of log time while it is ahead of the wall clock, in percent of real time.
const SLEWED_RATE_PERCENT: u32 = 90;
/// Log time may be this far ahead of a wall clock because of ordinary skew between nodes.
const SKEW_TOLERANCE_MS: i64 = 5000;
/// The shortest time between two entries that counts as a gap. An election takes less.
pub(crate) const MIN_GAP_MS: i64 = 5000;

/// A log time, and the monotonic instant at which this node observed it.
#[derive(Debug, Clone, Copy)]
struct ClockAnchor {
    log_ms: i64,
    at: Instant,
}

impl ClockAnchor {
    fn new(log_ms: i64) -> Self {
        Self { log_ms, at: Instant::now() }
    }

    fn extrapolated_ms(self) -> i64 {
        self.plus(self.at.elapsed())
    }

    fn slewed_ms(self) -> i64 {
        self.plus(self.at.elapsed().saturating_mul(SLEWED_RATE_PERCENT) / 100)
    }

    fn plus(self, elapsed: Duration) -> i64 {
        self.log_ms.saturating_add(i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX))
    }
}

#[derive(Debug)]
struct ClockAnchors {
    /// The log time of the applied state.
    applied: ClockAnchor,
    /// Whether `applied` comes from the current leader. If not, it may be arbitrarily old, as after a
    /// restart.
    is_current: bool,
    previous_term_end_ms: i64,
    last_gap_ms: Range<i64>,
    gap_before_term_ms: Range<i64>,
    /// The anchor for this node's timestamps in the current term. It moves only when another clock overtakes
    /// it: re-anchoring at `applied` for each batch would drop the commit latency every time, which under
    /// load is nearly all of the elapsed time.
    stamp_base: Option<ClockAnchor>,
}

impl ClockAnchors {
    fn new(log_ms: i64) -> Self {
        Self {
            applied: ClockAnchor::new(log_ms),
            is_current: false,
            previous_term_end_ms: log_ms,
            last_gap_ms: 0..0,
            gap_before_term_ms: 0..0,
            stamp_base: None,
        }
    }

    fn min_stamp_ms(&self) -> i64 {
        self.stamp_base.map_or(i64::MIN, ClockAnchor::slewed_ms).max(self.applied.slewed_ms())
    }
}

/// All times are epoch milliseconds. This is local to the node, and not part of the replicated state.
#[derive(Debug)]
pub struct LogClock(Mutex<ClockAnchors>);

impl LogClock {
    /// Starts from the log time of a loaded state.
    pub(crate) fn new(log_ms: i64) -> Self {
        Self(Mutex::new(ClockAnchors::new(log_ms)))
    }

    /// Restarts from the log time of an installed snapshot.
    pub(crate) fn reset(&self, log_ms: i64) {
        *lock(&self.0) = ClockAnchors::new(log_ms);
    }

    /// Records the log time of an entry that is being applied.
    pub(crate) fn set(&self, log_ms: i64) {
        let mut anchors = lock(&self.0);
        if log_ms.saturating_sub(anchors.applied.log_ms) >= MIN_GAP_MS {
            anchors.last_gap_ms = anchors.applied.log_ms..log_ms;
        }
        anchors.applied = ClockAnchor::new(log_ms);
        anchors.is_current = true;
    }

    /// Records a new leader's first entry, which has no timestamp. Discards the timestamp anchor, because
    /// batches from earlier terms may never have been committed.
    pub(crate) fn begin_term(&self) {
        let mut anchors = lock(&self.0);
        anchors.is_current = false;
        anchors.stamp_base = None;
        anchors.previous_term_end_ms = anchors.applied.log_ms;
        anchors.gap_before_term_ms = anchors.last_gap_ms.clone();
    }

    /// The last gap between two entries of earlier terms. Empty if there was none since the state was loaded.
    pub(crate) fn gap_before_term_ms(&self) -> Range<i64> {
        lock(&self.0).gap_before_term_ms.clone()
    }

    /// The log time of the last entry before the current leader's first, or of the loaded state if that is later.
    pub(crate) fn previous_term_end_ms(&self) -> i64 {
        lock(&self.0).previous_term_end_ms
    }

    /// Returns the timestamp for a batch that this node appends as leader.
    pub fn stamp(&self, wall_ms: i64) -> i64 {
        let mut anchors = lock(&self.0);
        let stamp_ms = anchors.min_stamp_ms().max(wall_ms);
        if anchors.stamp_base.is_none_or(|base| base.slewed_ms() < stamp_ms) {
            anchors.stamp_base = Some(ClockAnchor::new(stamp_ms));
        }
        stamp_ms
    }

    /// Estimates the current log time. The local wall clock is used only until the current leader has written
    /// an entry.
    pub fn estimate_ms(&self, wall_ms: i64) -> i64 {
        let anchors = lock(&self.0);
        if anchors.is_current {
            anchors.applied.extrapolated_ms()
        } else {
            anchors.applied.slewed_ms().max(wall_ms)
        }
    }

    /// Like [`Self::estimate_ms`], but does not fall back when this leader's entry commits late, as after a quorum loss.
    pub(crate) fn steady_estimate_ms(&self, wall_ms: i64) -> i64 {
        let min_stamp_ms = lock(&self.0).min_stamp_ms();
        self.estimate_ms(wall_ms).max(min_stamp_ms)
    }

    /// How far log time is ahead of `wall_ms`, if ordinary clock skew does not explain it.
    pub fn ahead_of_ms(&self, wall_ms: i64) -> Option<i64> {
        let ahead_ms = lock(&self.0).min_stamp_ms().saturating_sub(wall_ms);
        (ahead_ms > SKEW_TOLERANCE_MS).then_some(ahead_ms)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const WALL_MS: i64 = 1_700_000_000_000;
    const HOUR_MS: i64 = 3_600_000;
    const SECOND: Duration = Duration::from_secs(1);

    /// Stamps a batch and applies it after `latency`.
    async fn commit(clock: &LogClock, wall_ms: i64, latency: Duration) -> i64 {
        let stamp_ms = clock.stamp(wall_ms);
        advance(latency).await;
        clock.set(stamp_ms);
        stamp_ms
    }

    #[tokio::test(start_paused = true)]
    async fn stamps_equal_a_correct_wall_clock() {
        let clock = LogClock::new(0);
        for wall_ms in (WALL_MS..).step_by(1000).take(10) {
            assert_eq!(commit(&clock, wall_ms, SECOND).await, wall_ms);
        }
        assert_eq!(clock.ahead_of_ms(WALL_MS + 10_000), None);
    }

    #[tokio::test(start_paused = true)]
    async fn log_time_is_slewed_until_the_wall_clock_catches_up() {
        let clock = LogClock::new(WALL_MS);
        assert_eq!(commit(&clock, WALL_MS + HOUR_MS, Duration::ZERO).await, WALL_MS + HOUR_MS);
        assert_eq!(clock.ahead_of_ms(WALL_MS), Some(HOUR_MS));
        for hours in 1..=12 {
            advance(Duration::from_secs(3600)).await;
            let wall_ms = WALL_MS + hours * HOUR_MS;
            let ahead_ms = commit(&clock, wall_ms, Duration::ZERO).await - wall_ms;
            assert_eq!(ahead_ms, (HOUR_MS - hours * HOUR_MS / 10).max(0), "after {hours} h");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn back_to_back_batches_lose_no_time_to_latency_or_rounding() {
        let clock = LogClock::new(WALL_MS + HOUR_MS);
        for _ in 0..1000 {
            commit(&clock, WALL_MS, Duration::from_millis(1)).await;
        }
        assert_eq!(clock.stamp(WALL_MS), WALL_MS + HOUR_MS + 900);
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_leader_continues_from_the_last_applied_entry() {
        let clock = LogClock::new(0);
        clock.set(WALL_MS + HOUR_MS);
        advance(SECOND).await;
        clock.begin_term();
        advance(SECOND).await;
        assert_eq!(clock.stamp(WALL_MS), WALL_MS + HOUR_MS + 1800);
    }

    #[tokio::test(start_paused = true)]
    async fn an_uncommitted_stamp_does_not_affect_later_terms() {
        let clock = LogClock::new(WALL_MS);
        clock.stamp(WALL_MS + HOUR_MS);
        clock.begin_term();
        assert_eq!(clock.stamp(WALL_MS), WALL_MS);
    }

    #[tokio::test(start_paused = true)]
    async fn the_steady_estimate_includes_the_latency_of_a_late_commit() {
        let clock = LogClock::new(0);
        commit(&clock, WALL_MS, 10 * SECOND).await;
        assert_eq!(clock.steady_estimate_ms(WALL_MS + HOUR_MS), WALL_MS + 9000);
    }

    /// A leader that runs an older version repeats the same log time until its wall clock catches up.
    #[tokio::test(start_paused = true)]
    async fn log_time_does_not_jump_after_taking_over_a_frozen_clock() {
        let clock = LogClock::new(WALL_MS + HOUR_MS);
        advance(Duration::from_secs(1800)).await;
        clock.set(WALL_MS + HOUR_MS);
        clock.begin_term();
        assert_eq!(clock.stamp(WALL_MS + HOUR_MS / 2), WALL_MS + HOUR_MS);
    }

    #[tokio::test(start_paused = true)]
    async fn the_estimate_follows_the_leader_and_is_never_behind_the_log() {
        let clock = LogClock::new(5000);
        assert_eq!(clock.estimate_ms(WALL_MS), WALL_MS, "the loaded state may be old");
        clock.set(WALL_MS);
        advance(SECOND).await;
        assert_eq!(clock.estimate_ms(WALL_MS + HOUR_MS), WALL_MS + 1000);
        clock.begin_term();
        assert_eq!(clock.estimate_ms(WALL_MS - HOUR_MS), WALL_MS + 900);
        clock.reset(WALL_MS + HOUR_MS);
        assert_eq!(clock.estimate_ms(WALL_MS), WALL_MS + HOUR_MS);
    }
}
