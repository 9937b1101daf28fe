//! Tracks the longest reader poll interval of each peer, which the peer itself loses when it restarts.

use std::time::Duration;

use tokio::time::Instant;

/// The longest poll interval that a peer has recently reported.
#[derive(Debug, Clone, Copy)]
pub struct LongestInterval {
    interval: Duration,
    reported_at: Instant,
}

impl LongestInterval {
    pub fn new(interval: Duration, now: Instant) -> Self {
        Self { interval, reported_at: now }
    }

    /// Applies a new report. A shorter interval takes effect only once all readers have had time to poll
    /// again since the longer one was last reported, because the peer may have restarted and lost track of
    /// them.
    pub fn then(self, interval: Duration, now: Instant) -> Self {
        let is_over = now.duration_since(self.reported_at) > 2 * self.interval;
        if interval >= self.interval || is_over { Self::new(interval, now) } else { self }
    }

    pub fn get(self) -> Duration {
        self.interval
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_does_not_make_the_interval_shorter_at_once() {
        const SECOND: Duration = Duration::from_secs(1);
        let start = Instant::now();
        let reported = LongestInterval::new(30 * SECOND, start);
        assert_eq!(reported.then(Duration::ZERO, start + 60 * SECOND).get(), 30 * SECOND);
        assert_eq!(reported.then(Duration::ZERO, start + 61 * SECOND).get(), Duration::ZERO);
        let longer = reported.then(40 * SECOND, start + SECOND);
        assert_eq!(longer.then(30 * SECOND, start + 62 * SECOND).get(), 40 * SECOND);
    }
}
