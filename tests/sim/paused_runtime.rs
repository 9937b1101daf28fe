//! A single-threaded runtime on simulated time.

use tokio::runtime::{Builder, Runtime};

/// Creates a runtime whose clock advances only when all tasks are idle. With `--cfg tokio_unstable`, the seed
/// also determines task wake order; otherwise that order may vary between runs.
pub fn paused_runtime(seed: u64) -> Runtime {
    let mut builder = Builder::new_current_thread();
    builder.enable_time().start_paused(true);
    #[cfg(tokio_unstable)]
    builder.rng_seed(tokio::runtime::RngSeed::from_bytes(&seed.to_be_bytes()));
    #[cfg(not(tokio_unstable))]
    let _ = seed;
    builder.build().expect("a runtime")
}
