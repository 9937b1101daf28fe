//! Everything that decides when a lease expires.

mod gap;
pub mod lessor;
pub(crate) mod path_monitor;
pub mod probes;

pub use gap::GapDetector;
