//! The two clocks on which leases are measured. Their readings cannot be converted into each other.

/// A reading of either clock.
pub trait Timestamp: Copy + Ord {
    #[must_use]
    fn plus_ms(self, duration_ms: u64) -> Self;
}

/// The time of the replicated log, in epoch milliseconds. Every node can estimate it, but it can jump forward.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogTime(pub i64);

/// The milliseconds during which the leader's process has accepted renewals. Only this clock expires leases.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaseTime(pub u64);

impl Timestamp for LogTime {
    #[inline]
    fn plus_ms(self, duration_ms: u64) -> Self {
        Self(self.0.saturating_add_unsigned(duration_ms))
    }
}

impl Timestamp for LeaseTime {
    #[inline]
    fn plus_ms(self, duration_ms: u64) -> Self {
        Self(self.0.saturating_add(duration_ms))
    }
}

impl LeaseTime {
    #[must_use]
    pub fn minus_ms(self, duration_ms: u64) -> Self {
        Self(self.0.saturating_sub(duration_ms))
    }

    /// 0 if `earlier` is in fact later.
    pub fn ms_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}
