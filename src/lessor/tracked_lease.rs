//! What the leader retains about each lease.

use rs_registry_core::registry::{
    AppName, Heartbeat, LaneApp, Lease, LeaseFacts, LeaseTerms, LeaseTime, LogTime, PreservationScope,
    Registration, Status,
};

use super::counts::{CountedLease, LeaseState};
use super::replacements::ReplacementRole;

/// The path over which renewals arrive. Each path can fail independently.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RenewalSource {
    Clients,
    /// Eureka peers and imports for [`PreservationScope::Cluster`], or another site.
    Replication(PreservationScope),
}

/// The instance fields that the lessor needs, cached so that a renewal does not decode the instance.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LeaseProfile {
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
    pub(crate) fn of(app: &AppName, registration: &Registration) -> Self {
        let is_in_lane = LaneApp::from_instance(app, &registration.instance).is_some();
        Self {
            interval_ms: registration.lease_terms().interval_ms,
            is_in_lane,
            is_up: registration.status == Status::Up,
        }
    }
}

/// How this leader learned of a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseDiscovery {
    /// It was just renewed.
    Renewed,
    /// It already existed when this node became leader.
    Inherited,
    /// It was inherited, and last renewed before a stop of the whole cluster that outlasted it.
    Restored,
}

/// Whether a lease has been renewed since the last stop of the whole cluster that outlasted it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Provenance {
    Live,
    /// Not renewed since. Treated as live, because the network may still be down.
    Restored,
    /// Restored and not renewed although its source is reachable, so it is not evidence of a network fault.
    Abandoned,
}

/// Why a lease is neither counted nor held by self-preservation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exemption {
    Lane,
    Abandoned,
    /// See [`LeaseFacts::is_preservable`].
    NotServing,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct TrackedLease {
    /// See [`LeaseFacts::started`].
    pub started: LeaseTime,
    /// As declared by the client.
    pub duration_ms: u64,
    pub renew_seq: u64,
    /// A key can appear in several buckets; only the entry in this one is valid.
    pub bucket: u64,
    pub state: LeaseState,
    pub profile: LeaseProfile,
    pub is_client_owned: bool,
    pub provenance: Provenance,
    /// Anticipates the replicated mark, which can commit too late for a short lease.
    pub is_overdue: bool,
    /// See [`LeaseFacts::has_renewed`].
    pub has_renewed: bool,
    pub up_since: LogTime,
    pub renewed: LogTime,
    pub heartbeat: Option<Heartbeat>,
}

impl TrackedLease {
    /// The caller assigns the bucket.
    pub(super) fn new(
        lease: &Lease,
        profile: LeaseProfile,
        discovery: LeaseDiscovery,
        now: LeaseTime,
    ) -> Self {
        let (state, provenance) = match discovery {
            LeaseDiscovery::Renewed => (LeaseState::Renewed, Provenance::Live),
            LeaseDiscovery::Inherited => (LeaseState::Inherited, Provenance::Live),
            LeaseDiscovery::Restored => (LeaseState::Inherited, Provenance::Restored),
        };
        Self {
            started: now,
            duration_ms: lease.duration_ms,
            renew_seq: lease.renew_seq,
            bucket: 0,
            state,
            profile,
            is_client_owned: lease.owner.is_client(),
            provenance,
            is_overdue: lease.is_overdue(),
            has_renewed: lease.has_renewed() || discovery == LeaseDiscovery::Restored,
            up_since: LogTime(lease.service_up_ms),
            renewed: LogTime(lease.renewed_ms),
            heartbeat: lease.heartbeat,
        }
    }

    pub(super) fn terms(&self) -> LeaseTerms {
        LeaseTerms { interval_ms: self.profile.interval_ms, duration_ms: self.duration_ms }
    }

    pub(super) fn facts(&self) -> LeaseFacts<LeaseTime> {
        LeaseFacts {
            started: self.started,
            terms: self.terms(),
            heartbeat: self.heartbeat,
            renewed: self.renewed,
            is_up: self.profile.is_up,
            has_renewed: self.has_renewed,
        }
    }

    /// Must match [`PreservationScope::enclosing`], but does not need the decoded instance.
    pub(super) fn source(&self, app: &AppName) -> RenewalSource {
        if self.is_client_owned {
            return RenewalSource::Clients;
        }
        let site = self.profile.is_in_lane.then(|| LaneApp::from_qualified_name(app)).flatten();
        RenewalSource::Replication(
            site.map_or(PreservationScope::Cluster, |named| PreservationScope::Site(named.lane)),
        )
    }

    pub(super) fn exemption(&self) -> Option<Exemption> {
        if self.profile.is_in_lane && self.is_client_owned {
            return Some(Exemption::Lane);
        }
        if self.provenance == Provenance::Abandoned {
            return Some(Exemption::Abandoned);
        }
        (!self.facts().is_preservable()).then_some(Exemption::NotServing)
    }

    /// Returns `None` if the lease does not affect self-preservation.
    pub(super) fn as_counted(&self) -> Option<CountedLease> {
        let state = match (self.exemption(), self.state) {
            (None, state) => Some(state),
            // A new instance replaces an old one even before its first renewal.
            (Some(Exemption::NotServing), LeaseState::Renewed) => None,
            (Some(_), _) => return None,
        };
        let role = match self.state {
            LeaseState::Inherited => ReplacementRole::None,
            LeaseState::Renewed => ReplacementRole::renewed(self.up_since.0),
            LeaseState::Expiring | LeaseState::Held => {
                let heartbeat_ms = self.heartbeat.map_or(self.renewed.0, |heartbeat| heartbeat.at_ms);
                ReplacementRole::expiring(self.up_since.0, heartbeat_ms, self.profile.interval_ms)
            }
        };
        Some(CountedLease { state, role, is_from_site: self.profile.is_in_lane })
    }
}
