//! Detects forwarded batches that were delayed in transit.
//!
//! A node may be frozen or partitioned while a batch sits in a socket buffer. By the time it resumes, the
//! batch's clients may have timed out and sent newer writes to another node. The leader therefore drops a
//! late batch, and the follower rechecks which clients are still connected.

use std::time::Duration;

use tokio::time::Instant;

/// Shorter than client timeouts. A false positive is harmless: the batch is sent again.
const LONGEST_MS: i64 = 500;

/// Time since a stream was opened. Each end measures it separately, because the nodes' clocks differ.
#[derive(Debug, Clone, Copy)]
pub struct CallClock(Instant);

impl CallClock {
    pub fn start() -> Self {
        Self(Instant::now())
    }

    /// Milliseconds from the stream's start to `moment`; negative if `moment` is earlier.
    pub fn at(self, moment: Instant) -> i64 {
        let millis = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
        match moment.checked_duration_since(self.0) {
            Some(after) => millis(after),
            None => -millis(self.0.duration_since(moment)),
        }
    }
}

/// Measures the transit delay of the batches that the leader receives on one stream.
#[derive(Debug)]
pub struct Arrivals {
    clock: CallClock,
    /// The smallest observed lead of this clock over the follower's: the clock offset plus the minimum
    /// latency.
    least_ahead_ms: i64,
}

impl Arrivals {
    pub fn new(clock: CallClock) -> Self {
        Self { clock, least_ahead_ms: 0 }
    }

    /// Whether a batch arriving now is late. `checked_at_ms` is when, by the follower's clock, its clients
    /// were last known to be connected.
    ///
    /// Clock drift can cause a false positive, after which the follower opens a new stream.
    pub fn is_late(&mut self, looked_at_ms: i64) -> bool {
        let ahead_ms = self.clock.at(Instant::now()).saturating_sub(looked_at_ms);
        self.least_ahead_ms = self.least_ahead_ms.min(ahead_ms);
        ahead_ms.saturating_sub(self.least_ahead_ms) > LONGEST_MS
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[tokio::test(start_paused = true)]
    async fn a_batch_is_late_if_it_was_held_up_on_its_way() {
        let leader = CallClock::start();
        sleep(2 * MS).await;
        let follower = CallClock::start();
        let mut arrivals = Arrivals::new(leader);
        for (on_its_way, is_late) in [(1, false), (400, false), (600, true), (30_000, true), (1, false)] {
            let looked_at_ms = follower.at(Instant::now());
            sleep(on_its_way * MS).await;
            assert_eq!(arrivals.is_late(looked_at_ms), is_late, "after {on_its_way} ms");
            sleep(1000 * MS).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_is_late_if_the_call_was_opened_long_after_the_look() {
        let looked_at = Instant::now();
        sleep(900 * MS).await;
        let clock = CallClock::start();
        assert!(Arrivals::new(clock).is_late(clock.at(looked_at)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_clock_that_was_ahead_hides_no_late_batch() {
        let mut arrivals = Arrivals::new(CallClock::start());
        assert!(!arrivals.is_late(5000), "the follower's clock runs faster");
        assert!(arrivals.is_late(4000));
    }
}
