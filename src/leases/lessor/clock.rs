//! The monotonic clock that drives lease expiration. It excludes time
//! during which the process was not running.

use std::time::Duration;

use rs_registry_core::registry::LeaseTime;
use rs_registry_support::runtime::millis;
use tokio::time::Instant;

use crate::leases::timeline::RenewalBlocker;

/// Advances on each pulse by the elapsed time, capped at two pulse intervals. A process that was suspended or
/// starved of CPU could not accept renewals either, so that time must not count against any lease.
#[derive(Debug)]
pub(crate) struct LeaseClock {
    max_step: Duration,
    last_pulse: Instant,
    at_last_pulse: Duration,
}

impl LeaseClock {
    /// Creates a clock that expects a pulse every `pulse`.
    pub(crate) fn new(pulse: Duration, now: Instant) -> Self {
        Self { max_step: pulse * 2, last_pulse: now, at_last_pulse: Duration::ZERO }
    }

    /// Advances the clock, unless it is paused (`running` is false).
    pub(crate) fn pulse(&mut self, now: Instant, running: bool) {
        if running {
            self.at_last_pulse += self.step(now);
        }
        self.last_pulse = now;
    }

    pub(crate) fn at_last_pulse(&self) -> LeaseTime {
        LeaseTime(millis(self.at_last_pulse))
    }

    /// Returns the current time, including the time since the last pulse.
    pub(crate) fn now(&self, now: Instant) -> LeaseTime {
        // Round up so that a deadline derived from this reading never fires early.
        LeaseTime(millis(self.at_last_pulse + self.step(now)) + 1)
    }

    fn step(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.last_pulse).min(self.max_step)
    }
}

/// Pauses at least this long are logged.
const PAUSE_LOG_THRESHOLD: Duration = Duration::from_secs(1);

/// Tracks the current pause of the lease clock, if any.
#[derive(Debug, Default)]
pub(crate) struct ExpiryPause {
    since: Option<Instant>,
    is_logged: bool,
}

impl ExpiryPause {
    /// Starts, continues or ends the pause. A long pause logs one warning when detected and one when it ends.
    pub(crate) fn update(&mut self, now: Instant, reason: Option<RenewalBlocker>) {
        let Some(reason) = reason else {
            if let Self { since: Some(since), is_logged: true } = self {
                let for_ms = millis(now - *since);
                tracing::warn!(for_ms, "lease expiration resumed");
            }
            *self = Self::default();
            return;
        };
        let since = *self.since.get_or_insert(now);
        if !self.is_logged && now - since >= PAUSE_LOG_THRESHOLD {
            self.is_logged = true;
            tracing::warn!(reason = %reason, "lease expiration paused");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PULSE: Duration = Duration::from_millis(50);

    #[test]
    fn advances_with_each_pulse() {
        let start = Instant::now();
        let mut clock = LeaseClock::new(PULSE, start);
        clock.pulse(start + PULSE, true);
        assert_eq!(clock.at_last_pulse(), LeaseTime(50));
        clock.pulse(start + PULSE * 3, true);
        assert_eq!(clock.at_last_pulse(), LeaseTime(150));
    }

    #[test]
    fn process_stall_counts_as_at_most_two_pulses() {
        let start = Instant::now();
        let mut clock = LeaseClock::new(PULSE, start);
        clock.pulse(start + Duration::from_secs(60), true);
        assert_eq!(clock.at_last_pulse(), LeaseTime(100));
        assert!(clock.now(start + Duration::from_secs(120)) <= LeaseTime(201));
    }

    #[test]
    fn does_not_advance_while_paused() {
        let start = Instant::now();
        let mut clock = LeaseClock::new(PULSE, start);
        clock.pulse(start + PULSE, false);
        assert_eq!(clock.at_last_pulse(), LeaseTime(0));
        clock.pulse(start + PULSE * 2, true);
        assert_eq!(clock.at_last_pulse(), LeaseTime(50));
    }
}
