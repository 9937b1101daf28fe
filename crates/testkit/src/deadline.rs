//! Waits for a condition by polling.

use std::thread;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The default timeout, generous enough for a loaded machine.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// Polls until `probe` returns `Ok`. `condition` describes it in the failure message.
///
/// # Panics
/// After one minute, with `condition` and the last error from `probe`.
pub fn until<T>(condition: &str, probe: impl FnMut() -> Result<T, String>) -> T {
    until_within(DEFAULT_TIMEOUT, condition, probe)
}

/// Like [`until`], with a custom timeout.
pub fn until_within<T>(
    timeout: Duration,
    condition: &str,
    mut probe: impl FnMut() -> Result<T, String>,
) -> T {
    let start = Instant::now();
    loop {
        match probe() {
            Ok(value) => return value,
            Err(reason) if start.elapsed() > timeout => {
                panic!("timed out after {timeout:?} waiting until {condition}; last error: {reason}")
            }
            Err(_) => thread::sleep(POLL_INTERVAL),
        }
    }
}
