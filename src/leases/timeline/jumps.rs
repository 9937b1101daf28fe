//! Detects forward jumps of log time, so that they do not count as time without a heartbeat.

use std::time::Duration;

use rs_registry_support::runtime::millis;
use tokio::time::Instant;

/// Log time has jumped if it gains this much on the monotonic clock between two readings.
const MAX_GAIN: Duration = Duration::from_secs(1);
/// A gain between this and [`MAX_GAIN`] is a step, as when a wall clock that was behind is corrected. Commit latency
/// can cause one too, so it is only deducted from the silence, which continues.
const MIN_STEP: Duration = Duration::from_millis(100);

/// A reading of log time, with its earlier jumps.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct LogReading {
    pub now_ms: i64,
    /// The sum of all jumps since this process started.
    pub total_jumps: Duration,
    /// The end of the last jump.
    jumped_to_ms: i64,
    last_step: ClockStep,
}

#[derive(Debug, Clone, Copy, Default)]
struct ClockStep {
    from_ms: i64,
    to_ms: i64,
}

impl LogReading {
    pub(crate) fn silent_ms(self, renewed_ms: i64) -> u64 {
        let since_ms = renewed_ms.max(self.jumped_to_ms);
        let skipped_ms = self.last_step.to_ms.min(self.now_ms) - self.last_step.from_ms.max(since_ms);
        u64::try_from(self.now_ms - since_ms - skipped_ms.max(0)).unwrap_or(0)
    }
}

#[derive(Debug, Default)]
pub(crate) struct JumpDetector {
    last: Option<(Instant, LogReading)>,
}

impl JumpDetector {
    pub(crate) fn advance(&mut self, now_ms: i64) -> LogReading {
        let mut reading = LogReading { now_ms, ..LogReading::default() };
        if let Some((read_at, last)) = self.last {
            let expected_ms = last.now_ms.saturating_add_unsigned(millis(read_at.elapsed()));
            let gain = Duration::from_millis(u64::try_from(now_ms - expected_ms).unwrap_or(0));
            // The estimate returns from a jump of this node's wall clock that never entered the log.
            reading = LogReading { now_ms, jumped_to_ms: last.jumped_to_ms.min(now_ms), ..last };
            if gain > MAX_GAIN {
                reading.jumped_to_ms = now_ms;
                reading.total_jumps += gain;
            } else if gain >= MIN_STEP {
                reading.last_step = ClockStep { from_ms: expected_ms, to_ms: now_ms };
            }
        }
        self.last = Some((Instant::now(), reading));
        reading
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn small_step_neither_counts_as_silence_nor_restarts_it() {
        let mut clock = JumpDetector::default();
        clock.advance(10_000);
        advance(Duration::from_secs(1)).await;
        clock.advance(11_880);
        advance(Duration::from_secs(1)).await;
        let time = clock.advance(12_880);
        assert_eq!(time.silent_ms(9000), 3000);
        assert_eq!(time.silent_ms(12_000), 880);
    }
}
