//! Detects forwarded batches that were delayed in transit.
//!
//! A node may be frozen or partitioned while a batch sits in a socket buffer. By the time it resumes, the
//! batch's clients may have timed out and sent newer writes to another node. The leader therefore drops a
//! late batch, and the follower rechecks which clients are still connected.

use std::time::Duration;

use tokio::time::Instant;

/// Shorter than client timeouts. A false positive is harmless: the batch is sent again.
const MAX_TRANSIT_MS: i64 = 500;

/// Time since a stream was opened. Each end measures it separately, because the nodes' clocks differ.
#[derive(Debug, Clone, Copy)]
pub struct StreamClock(Instant);

impl StreamClock {
    pub fn start() -> Self {
        Self(Instant::now())
    }

    /// Milliseconds from the stream's start to `moment`; negative if `moment` is earlier.
    pub fn millis_at(self, moment: Instant) -> i64 {
        let millis = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
        match moment.checked_duration_since(self.0) {
            Some(after) => millis(after),
            None => -millis(self.0.duration_since(moment)),
        }
    }
}

/// Measures the transit delay of the batches that the leader receives on one stream.
#[derive(Debug)]
pub struct LateBatchDetector {
    clock: StreamClock,
    /// The smallest observed lead of this clock over the follower's: the clock offset plus the minimum
    /// latency.
    min_offset_ms: i64,
}

impl LateBatchDetector {
    pub fn new(clock: StreamClock) -> Self {
        Self { clock, min_offset_ms: 0 }
    }

    /// Whether a batch arriving now is late. `checked_at_ms` is when, by the follower's clock, its clients
    /// were last known to be connected.
    ///
    /// Clock drift can cause a false positive, after which the follower opens a new stream.
    pub fn is_late(&mut self, checked_at_ms: i64) -> bool {
        let offset_ms = self.clock.millis_at(Instant::now()).saturating_sub(checked_at_ms);
        self.min_offset_ms = self.min_offset_ms.min(offset_ms);
        offset_ms.saturating_sub(self.min_offset_ms) > MAX_TRANSIT_MS
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[tokio::test(start_paused = true)]
    async fn batch_delayed_in_transit_is_late() {
        let leader = StreamClock::start();
        sleep(2 * MS).await;
        let follower = StreamClock::start();
        let mut detector = LateBatchDetector::new(leader);
        for (transit_ms, is_late) in [(1, false), (400, false), (600, true), (30_000, true), (1, false)] {
            let checked_at_ms = follower.millis_at(Instant::now());
            sleep(transit_ms * MS).await;
            assert_eq!(detector.is_late(checked_at_ms), is_late, "after {transit_ms} ms");
            sleep(1000 * MS).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn batch_is_late_if_stream_opened_long_after_client_check() {
        let checked_at = Instant::now();
        sleep(900 * MS).await;
        let clock = StreamClock::start();
        assert!(LateBatchDetector::new(clock).is_late(clock.millis_at(checked_at)));
    }

    #[tokio::test(start_paused = true)]
    async fn fast_follower_clock_does_not_mask_late_batch() {
        let mut detector = LateBatchDetector::new(StreamClock::start());
        assert!(!detector.is_late(5000), "the follower's clock runs faster");
        assert!(detector.is_late(4000));
    }
}
