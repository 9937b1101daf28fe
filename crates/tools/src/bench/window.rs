//! The measurement window: from the end of the warm-up until the duration elapses or the run is stopped.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::Instant;

/// A shared flag that stops all workers from sending further requests.
#[derive(Debug, Clone, Default)]
pub struct StopFlag(Arc<AtomicBool>);

impl StopFlag {
    pub fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Requests due within the window may be sent up to this long after it, so the last ones are not dropped.
const LATE_GRACE: Duration = Duration::from_secs(1);

#[derive(Debug, Clone)]
pub struct MeasurementWindow {
    /// Start of the warm-up.
    pub start: Instant,
    /// End of the warm-up.
    pub measure_from: Instant,
    pub end: Instant,
    stop_flag: StopFlag,
}

impl MeasurementWindow {
    pub fn starting_now(warm_up: Duration, duration: Duration, stop_flag: StopFlag) -> Self {
        let start = Instant::now();
        let measure_from = start + warm_up;
        Self { start, measure_from, end: measure_from + duration, stop_flag }
    }

    pub fn contains(&self, time: Instant) -> bool {
        (self.measure_from..self.end).contains(&time)
    }

    /// Whether the grace period has ended too, so that overdue requests are dropped.
    pub fn is_past_grace(&self, now: Instant) -> bool {
        now >= self.end + LATE_GRACE || self.is_stopped()
    }

    /// Whether to stop scheduling new requests.
    pub fn is_over(&self, now: Instant) -> bool {
        now >= self.end || self.is_stopped()
    }

    pub fn is_stopped(&self) -> bool {
        self.stop_flag.is_set()
    }

    pub fn duration(&self) -> Duration {
        self.end - self.measure_from
    }
}
