//! Records when clients were able to renew.

mod gap;
mod periods;
mod renewal_blocker;

pub use gap::GapDetector;
pub use periods::HealthClock;
pub use renewal_blocker::{RenewalBlocker, SLOW_WRITE_THRESHOLD};
