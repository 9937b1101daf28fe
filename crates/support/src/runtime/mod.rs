//! Helpers for blocking work, locks and time, with deterministic substitutes for simulations.

mod blocking;
mod millis;
mod simulated;
mod wall_clock;

pub use blocking::{MAX_INLINE_INSTANCES, blocking};
pub use millis::millis;
pub use rs_registry_core::lock;
pub use simulated::{is_simulated, next_seed, simulate};
pub use wall_clock::WallClock;
