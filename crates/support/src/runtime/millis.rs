//! Converts durations to integers for messages and configuration.

use std::time::Duration;

/// Returns `duration` in milliseconds, saturating at `u64::MAX`.
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
