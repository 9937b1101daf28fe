//! Helpers for blocking work, locks, ports and time, with deterministic substitutes for simulations.
//!
//! To be deterministic, a simulation is single-threaded and derives all randomness from a seed.

mod port;
mod resolver;

use std::cell::Cell;
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

pub use port::check_no_listener;
pub use resolver::BoundedResolver;
pub use rs_registry_core::lock;

/// Building a response from more instances than this takes longer than a thread handoff, so it runs on the
/// blocking pool. That keeps the async workers free to serve heartbeats.
pub const MAX_INLINE_INSTANCES: usize = 32;

/// Runs `work` on the blocking pool, or inline in a simulation. Returns an error if `work` panics.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    if is_simulated() {
        return Ok(work());
    }
    let (sender, result) = tokio::sync::oneshot::channel();
    // Erases both types, because Tokio's task machinery is compiled again for each one.
    let task: Box<dyn FnOnce() + Send> = Box::new(move || drop(sender.send(work())));
    tokio::task::spawn_blocking(task).await.map_err(io::Error::other)?;
    result.await.map_err(io::Error::other)
}

/// Like [`blocking`], but a panic of `work` continues in the caller, whose supervisor then restarts it.
pub async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    blocking(work).await.expect("blocking task panicked")
}

/// Ticks immediately, and then every `period`. Missed ticks are not made up for.
pub fn interval(period: Duration) -> tokio::time::Interval {
    let mut interval = tokio::time::interval(period);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    interval
}

/// Returns `duration` in milliseconds, saturating at `u64::MAX`.
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

thread_local! {
    static SEED: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Puts the current thread in simulation mode for the rest of its life: election timeouts derive from `seed`,
/// and blocking work runs inline.
pub fn simulate(seed: u64) {
    SEED.set(Some(seed));
}

/// Whether the current thread is running a simulation.
pub fn is_simulated() -> bool {
    SEED.get().is_some()
}

/// Returns the current seed and advances it with `successor`. Returns `None` outside a simulation.
pub fn next_seed(successor: impl FnOnce(u64) -> u64) -> Option<u64> {
    let seed = SEED.get()?;
    SEED.set(Some(successor(seed)));
    Some(seed)
}

/// An injectable wall clock for client-visible timestamps. Clones share the time source.
///
/// Deadlines use a monotonic clock instead.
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
