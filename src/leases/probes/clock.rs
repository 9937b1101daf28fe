//! The times that probes judge by. They are log time, so that they continue across a leader change. A forward jump
//! of log time must neither make every heartbeat late, nor every removal old.

use std::collections::BTreeMap;
use std::time::Duration;

use rs_registry_core::registry::{AppName, HealthState, RECENT_LOSS};
use rs_registry_support::runtime::millis;
use tokio::time::Instant;

/// Log time has jumped if it gains this much on the monotonic clock between two readings.
const MAX_GAIN: Duration = Duration::from_secs(1);
/// A gain between this and [`MAX_GAIN`] is a step, as when a wall clock that was behind is corrected. Commit latency
/// can cause one too, so it is only deducted from the silence, which continues.
const MIN_STEP: Duration = Duration::from_millis(100);
/// A smaller jump hardly changes which removals are recent.
const MAX_HARMLESS_GAIN: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy)]
pub(super) struct ProbeTime {
    pub now_ms: i64,
    /// The end of the last jump.
    jumped_to_ms: i64,
    last_step: ClockStep,
}

#[derive(Debug, Clone, Copy, Default)]
struct ClockStep {
    from_ms: i64,
    to_ms: i64,
}

impl ProbeTime {
    pub(super) fn silent_ms(self, renewed_ms: i64) -> u64 {
        let since_ms = renewed_ms.max(self.jumped_to_ms);
        let skipped_ms = self.last_step.to_ms.min(self.now_ms) - self.last_step.from_ms.max(since_ms);
        u64::try_from(self.now_ms - since_ms - skipped_ms.max(0)).unwrap_or(0)
    }
}

#[derive(Debug)]
struct ClockReading {
    at: Instant,
    time: ProbeTime,
    health: HealthState,
}

#[derive(Debug, Default)]
pub(super) struct ProbeClock {
    last: Option<ClockReading>,
    /// An upper bound of each application's size before a jump, and until when it applies.
    totals_before_jump: BTreeMap<AppName, (usize, Instant)>,
}

impl ProbeClock {
    /// `health` is the registry's at `now_ms`.
    pub(super) fn advance(&mut self, now_ms: i64, health: &HealthState) -> ProbeTime {
        let mut jumped_to_ms = 0;
        let mut last_step = ClockStep::default();
        if let Some(last) = self.last.take() {
            let expected_ms = last.time.now_ms.saturating_add_unsigned(millis(last.at.elapsed()));
            let gain = Duration::from_millis(u64::try_from(now_ms - expected_ms).unwrap_or(0));
            // The estimate returns from a jump of this node's wall clock that never entered the log.
            jumped_to_ms = if gain > MAX_GAIN { now_ms } else { last.time.jumped_to_ms.min(now_ms) };
            last_step = last.time.last_step;
            if (MIN_STEP..=MAX_GAIN).contains(&gain) {
                last_step = ClockStep { from_ms: expected_ms, to_ms: now_ms };
            }
            if gain > MAX_HARMLESS_GAIN {
                self.retain_totals(&last);
            }
        }
        let time = ProbeTime { now_ms, jumped_to_ms, last_step };
        self.last = Some(ClockReading { at: Instant::now(), time, health: health.clone() });
        time
    }

    fn retain_totals(&mut self, before_jump: &ClockReading) {
        let until = Instant::now() + RECENT_LOSS;
        let totals = before_jump.health.applications.iter().map(|(app, history)| {
            let total = history.up as usize + history.recent_losses(before_jump.time.now_ms);
            (app.clone(), (total.max(self.min_total(app)), until))
        });
        self.totals_before_jump = totals.collect();
    }

    /// A lower bound of an application's size, for the removals that a jump has aged.
    pub(super) fn min_total(&self, app: &AppName) -> usize {
        match self.totals_before_jump.get(app) {
            Some((total, until)) if Instant::now() < *until => *total,
            _ => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rs_registry_core::registry::{AppHistory, ExpiredInstance, InstanceId};
    use tokio::time::advance;

    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    #[tokio::test(start_paused = true)]
    async fn jump_ages_neither_heartbeats_nor_removals() {
        let app = AppName::parse("ORDERS").unwrap();
        let health = |removals: usize| {
            let expired = ExpiredInstance { id: InstanceId::parse("a").unwrap(), zone: None, at_ms: 0 };
            let history =
                AppHistory { up: 4, expired: vec![expired; removals].into(), ..AppHistory::default() };
            let mut health = HealthState::default();
            health.applications.insert(app.clone(), Arc::new(history));
            health
        };
        let mut clock = ProbeClock::default();
        clock.advance(0, &health(2));
        advance(Duration::from_secs(100)).await;
        assert_eq!(clock.advance(100_000, &health(2)).silent_ms(0), 100_000);
        assert_eq!(clock.min_total(&app), 0);

        for now_ms in [HOUR_MS, 2 * HOUR_MS] {
            assert_eq!(clock.advance(now_ms, &health(0)).silent_ms(0), 0);
            assert_eq!(clock.min_total(&app), 6);
        }
        advance(RECENT_LOSS).await;
        assert_eq!(clock.min_total(&app), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn small_step_neither_counts_as_silence_nor_restarts_it() {
        let mut clock = ProbeClock::default();
        let health = HealthState::default();
        clock.advance(10_000, &health);
        advance(Duration::from_secs(1)).await;
        clock.advance(11_880, &health);
        advance(Duration::from_secs(1)).await;
        let time = clock.advance(12_880, &health);
        assert_eq!(time.silent_ms(9000), 3000);
        assert_eq!(time.silent_ms(12_000), 880);
    }
}
