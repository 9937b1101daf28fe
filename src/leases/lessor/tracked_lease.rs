//! What the leader retains about each lease.

use rs_registry_core::registry::{HealthContribution, Lease, LeaseFacts, LeaseProfile, LeaseTime, Liveness};

use super::counts::{CountedLease, LeaseState};

/// How this leader learned of a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseDiscovery {
    /// It was just renewed.
    Renewed,
    /// It already existed when this node became leader.
    Inherited,
}

/// Why a lease is neither counted nor held by self-preservation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exemption {
    Lane,
    PredatesGap,
    /// See [`LeaseFacts::is_preservable`].
    NotServing,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct TrackedLease {
    pub facts: LeaseFacts<LeaseTime>,
    pub renew_seq: u64,
    /// A key can appear in several buckets; only the entry in this one is valid.
    pub bucket: u64,
    pub state: LeaseState,
    pub is_in_lane: bool,
    pub is_client_owned: bool,
    /// Anticipates the replicated overdue mark, which comes too late for a short lease.
    pub is_unhealthy: bool,
}

impl TrackedLease {
    /// The caller assigns the bucket.
    pub(super) fn new(
        lease: &Lease,
        profile: LeaseProfile,
        discovery: LeaseDiscovery,
        now: LeaseTime,
    ) -> Self {
        let state = match discovery {
            LeaseDiscovery::Renewed => LeaseState::Renewed,
            LeaseDiscovery::Inherited => LeaseState::Inherited,
        };
        Self {
            facts: LeaseFacts::new(lease, profile, now),
            renew_seq: lease.renew_seq,
            bucket: 0,
            state,
            is_in_lane: profile.is_in_lane,
            is_client_owned: lease.owner.is_client(),
            is_unhealthy: lease.is_overdue(),
        }
    }

    pub(super) fn profile(&self) -> LeaseProfile {
        LeaseProfile {
            interval_ms: self.facts.terms.interval_ms,
            is_in_lane: self.is_in_lane,
            is_up: self.facts.is_up,
        }
    }

    pub(super) fn set_profile(&mut self, profile: LeaseProfile) {
        self.facts.terms.interval_ms = profile.interval_ms;
        self.facts.is_up = profile.is_up;
        self.is_in_lane = profile.is_in_lane;
    }

    pub(super) fn exemption(&self) -> Option<Exemption> {
        if self.is_in_lane && self.is_client_owned {
            return Some(Exemption::Lane);
        }
        if self.facts.predates_gap {
            return Some(Exemption::PredatesGap);
        }
        (!self.facts.is_preservable()).then_some(Exemption::NotServing)
    }

    pub(super) fn as_counted(&self) -> CountedLease {
        let liveness = match self.state {
            LeaseState::Inherited => Liveness::Unconfirmed,
            LeaseState::Renewed => Liveness::Renewing,
            LeaseState::Expiring | LeaseState::Held => Liveness::Expiring,
        };
        CountedLease {
            state: self.exemption().is_none().then_some(self.state),
            health: HealthContribution::of(&self.facts, liveness, self.is_unhealthy),
            is_from_site: self.is_in_lane,
        }
    }
}
