//! Tracks the longest reader poll interval of each peer, which the peer itself loses when it restarts.

use std::time::Duration;

use tokio::time::Instant;

/// The longest poll interval that a peer has recently reported.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MaxPollInterval {
    interval: Duration,
    reported_at: Instant,
}

impl MaxPollInterval {
    pub(crate) fn new(interval: Duration, now: Instant) -> Self {
        Self { interval, reported_at: now }
    }

    /// Applies a new report. A shorter interval takes effect only once all readers have had time to poll
    /// again since the longer one was last reported, because the peer may have restarted and lost track of
    /// them.
    pub(crate) fn update(self, interval: Duration, now: Instant) -> Self {
        let has_expired = now.duration_since(self.reported_at) > 2 * self.interval;
        if interval >= self.interval || has_expired { Self::new(interval, now) } else { self }
    }

    pub(crate) fn get(self) -> Duration {
        self.interval
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restart_does_not_shorten_interval_immediately() {
        const SECOND: Duration = Duration::from_secs(1);
        let start = Instant::now();
        let reported = MaxPollInterval::new(30 * SECOND, start);
        assert_eq!(reported.update(Duration::ZERO, start + 60 * SECOND).get(), 30 * SECOND);
        assert_eq!(reported.update(Duration::ZERO, start + 61 * SECOND).get(), Duration::ZERO);
        let longer = reported.update(40 * SECOND, start + SECOND);
        assert_eq!(longer.update(30 * SECOND, start + 62 * SECOND).get(), 40 * SECOND);
    }
}
