//! What the expiry rules need to know about a lease. The lessor and the estimates of all nodes get it from
//! [`LeaseFacts::new`], so they differ only in their clocks.

use super::{AppName, Heartbeat, LaneApp, Lease, LeaseTerms, LogTime, Registration, Status, TimedFault};

/// The facts that come from an instance's document. The lessor caches them, so that a renewal decodes nothing.
#[derive(Debug, Clone, Copy)]
pub struct LeaseProfile {
    pub interval_ms: u64,
    pub is_in_lane: bool,
    pub is_up: bool,
}

impl Default for LeaseProfile {
    fn default() -> Self {
        Self { interval_ms: 0, is_in_lane: false, is_up: true }
    }
}

impl LeaseProfile {
    pub fn of(app: &AppName, registration: &Registration) -> Self {
        Self {
            interval_ms: registration.lease_terms().interval_ms,
            is_in_lane: LaneApp::from_instance(app, &registration.instance).is_some(),
            is_up: registration.served_status() == Status::Up,
        }
    }

    fn terms(self, lease: &Lease) -> LeaseTerms {
        LeaseTerms { interval_ms: self.interval_ms, duration_ms: lease.duration_ms }
    }
}

#[derive(Debug, Clone, Copy)]
pub struct LeaseFacts<T> {
    /// The last renewal, or the later time at which a new leader restarted the lease.
    pub started: T,
    pub terms: LeaseTerms,
    pub heartbeat: Option<Heartbeat>,
    pub renewed: LogTime,
    /// When the instance first became `UP`, or 0 if never.
    pub up_since: LogTime,
    pub is_up: bool,
    /// Whether the instance got further than its registration. Assumed for imported leases.
    pub has_renewed: bool,
    /// See [`Self::record_gaps`].
    pub predates_gap: bool,
    /// See [`Lease::has_returned`].
    pub has_returned: bool,
}

impl<T> LeaseFacts<T> {
    #[inline]
    pub fn new(lease: &Lease, profile: LeaseProfile, started: T) -> Self {
        Self {
            started,
            terms: profile.terms(lease),
            heartbeat: lease.heartbeat,
            renewed: LogTime(lease.renewed_ms),
            up_since: LogTime(lease.service_up_ms),
            is_up: profile.is_up,
            has_renewed: lease.has_renewed(),
            predates_gap: false,
            has_returned: lease.has_returned,
        }
    }

    /// Records whether a gap has outlasted the lease since its last renewal. A shorter gap does not count, or a brief
    /// restart would end self-preservation for clients that are still cut off.
    pub fn record_gaps(&mut self, faults: &[TimedFault<T>]) {
        self.predates_gap |= faults.iter().any(|timed| timed.fault.is_gap_that_outlasted(self));
    }

    /// Whether self-preservation may count and hold the lease. Callers do not use an instance that is not `UP`, and
    /// one that never renewed, or not since a gap, is no evidence of a network fault.
    pub fn is_preservable(&self) -> bool {
        self.is_up && self.has_renewed && !self.predates_gap
    }

    /// When the instance last showed that it is alive. The last renewal stands in for a heartbeat that an older
    /// format did not record, and for the latest of several registrations.
    pub fn silent_since(&self) -> LogTime {
        let proof = self.heartbeat.filter(|heartbeat| heartbeat.kind.is_proof_of_life());
        proof.map_or(self.renewed, |heartbeat| LogTime(heartbeat.at_ms))
    }
}
