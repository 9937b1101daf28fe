//! Self-preservation settings in the form that the lessor uses.

use std::time::Duration;

use super::Config;

/// Controls when and for how long leases are held if many become overdue at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SelfPreservationSettings {
    pub enabled: bool,
    /// Self-preservation activates when more than this percentage of leases is overdue.
    pub threshold_percent: u32,
    /// A lease counts as overdue this long before it expires. Capped at a third of the lease duration.
    pub window: Duration,
    /// Maximum time that a lease is held past its expiry.
    pub max_hold: Duration,
}

impl Config {
    pub fn self_preservation_settings(&self) -> SelfPreservationSettings {
        SelfPreservationSettings {
            enabled: self.self_preservation,
            threshold_percent: self.self_preservation_threshold_percent,
            window: Duration::from_millis(self.self_preservation_window_ms),
            max_hold: Duration::from_millis(self.self_preservation_longest_hold_ms),
        }
    }
}
