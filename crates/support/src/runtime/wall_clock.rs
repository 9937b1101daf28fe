//! Wall-clock time for client-visible timestamps. Deadlines use a monotonic clock instead.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

/// An injectable source of the current time. Clones share the source.
#[derive(Clone)]
pub struct WallClock(Arc<dyn Fn() -> i64 + Send + Sync>);

impl WallClock {
    /// The system clock.
    pub fn system() -> Self {
        Self::new(|| {
            let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX)
        })
    }

    /// Creates a clock from a function that returns milliseconds since the Unix epoch.
    pub fn new(epoch_ms: impl Fn() -> i64 + Send + Sync + 'static) -> Self {
        Self(Arc::new(epoch_ms))
    }

    /// Milliseconds since the Unix epoch. Not monotonic: the value can jump backward.
    pub fn epoch_ms(&self) -> i64 {
        (self.0)()
    }
}
