//! Keeps blocking work, such as disk I/O, off the async worker threads.

use std::io;

use super::simulated::is_simulated;

/// Building a response from more instances than this takes longer than a thread handoff, so it runs on the
/// blocking pool. That keeps the async workers free to serve heartbeats.
pub const MAX_INLINE_INSTANCES: usize = 32;

/// Runs `work` on the blocking pool, or inline in a simulation. Returns an error if `work` panics.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    if is_simulated() {
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)
}
