//! The measurement window: from the end of the warm-up until the duration elapses or the run is stopped.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::Instant;

/// A shared flag that stops all workers from sending further requests.
#[derive(Debug, Clone, Default)]
pub struct Halt(Arc<AtomicBool>);

impl Halt {
    pub fn call(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub fn is_called(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Requests due within the window may be sent up to this long after it, so the last ones are not dropped.
const LATE_GRACE: Duration = Duration::from_secs(1);

#[derive(Debug, Clone)]
pub struct Window {
    /// Start of the warm-up.
    pub start: Instant,
    /// End of the warm-up.
    pub begin: Instant,
    pub end: Instant,
    halt: Halt,
}

impl Window {
    pub fn starting_now(warm_up: Duration, duration: Duration, halt: Halt) -> Self {
        let start = Instant::now();
        let begin = start + warm_up;
        Self { start, begin, end: begin + duration, halt }
    }

    pub fn counts(&self, moment: Instant) -> bool {
        (self.begin..self.end).contains(&moment)
    }

    /// Whether the grace period has ended too, so that overdue requests are dropped.
    pub fn is_past(&self, now: Instant) -> bool {
        now >= self.end + LATE_GRACE || self.is_halted()
    }

    /// Whether to stop scheduling new requests.
    pub fn is_over(&self, now: Instant) -> bool {
        now >= self.end || self.is_halted()
    }

    pub fn is_halted(&self) -> bool {
        self.halt.is_called()
    }

    pub fn duration(&self) -> Duration {
        self.end - self.begin
    }
}
