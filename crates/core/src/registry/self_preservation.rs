//! Self-preservation: when many instances miss heartbeats at the same time, a network fault is the likelier
//! cause, so their leases are held instead of expired.
//!
//! This module has the thresholds and the replicated record, which any node can report. The leader's lessor
//! activates and deactivates it, because only the leader tracks deadlines.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::state_hash::self_preservation_hash;
use super::{AppName, Change, CommandOutcome, LaneApp, LaneName, LogTime, Registration, Registry, Timestamp};

/// No hold can be configured to last longer.
const END_RETENTION_MS: u64 = 86_400_000;
/// Below this size the expiring ratio is not evidence of a network fault: a small application can crash
/// entirely.
const MIN_LEASES: u32 = 6;
/// Minimum number of expiring leases. A single one indicates an instance failure, not a network fault.
const MIN_EXPIRING_PER_APPLICATION: u32 = 2;
const MIN_EXPIRING_PER_CLUSTER: u32 = 5;
/// A network fault affects more than one application.
const MIN_EXPIRING_APPLICATIONS: u32 = 2;

/// Controls when leases are held because many are expiring at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SelfPreservationSettings {
    pub enabled: bool,
    /// Self-preservation activates when more than this percentage of leases is expiring.
    pub threshold_percent: u32,
    /// A lease counts as expiring this long before it expires. Capped at a third of the lease duration.
    pub window: Duration,
}

/// The leases of a scope that self-preservation counts.
#[derive(Debug, Clone, Copy, Default)]
pub struct ScopeCounts {
    pub leases: u32,
    pub expiring: u32,
    /// Applies to the cluster or a site.
    pub expiring_applications: u32,
    /// Applies to an application.
    pub is_below_floor: bool,
}

impl SelfPreservationSettings {
    /// Whether the next expiry in the scope activates self-preservation.
    pub fn activates(self, scope: &PreservationScope, counts: ScopeCounts) -> bool {
        let has_enough_expiring = match scope {
            PreservationScope::Application(_) => counts.expiring >= MIN_EXPIRING_PER_APPLICATION,
            PreservationScope::Cluster | PreservationScope::Site(_) => {
                counts.expiring >= MIN_EXPIRING_PER_CLUSTER
                    && counts.expiring_applications >= MIN_EXPIRING_APPLICATIONS
            }
        };
        counts.leases >= MIN_LEASES && has_enough_expiring && self.stays_active(scope, counts)
    }

    pub fn stays_active(self, scope: &PreservationScope, counts: ScopeCounts) -> bool {
        let exceeds_threshold =
            u64::from(counts.expiring) * 100 > u64::from(counts.leases) * u64::from(self.threshold_percent);
        let needs_expiring_leases = scope.application().is_none() || counts.is_below_floor;
        self.enabled && exceeds_threshold && needs_expiring_leases
    }
}

/// The set of leases that self-preservation applies to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PreservationScope {
    /// All leases except those in lanes and those of other sites.
    Cluster,
    /// The leases that another cluster replicates into this lane.
    Site(LaneName),
    Application(AppName),
}

impl PreservationScope {
    /// The cluster or site that a lease counts toward. `None` for a lease that a local client renews in a
    /// lane, because developer laptops all go offline every evening.
    pub fn enclosing(app: &AppName, registration: &Registration) -> Option<Self> {
        match LaneApp::from_instance(app, &registration.instance) {
            None => Some(PreservationScope::Cluster),
            Some(_) if registration.lease.owner.is_client() => None,
            Some(LaneApp { lane, .. }) => Some(PreservationScope::Site(lane)),
        }
    }

    pub fn contains(&self, app: &AppName, registration: &Registration) -> bool {
        match self {
            PreservationScope::Application(scope_app) => scope_app == app,
            _ => Self::enclosing(app, registration).as_ref() == Some(self),
        }
    }

    pub fn site(&self) -> Option<&LaneName> {
        if let PreservationScope::Site(site) = self { Some(site) } else { None }
    }

    pub fn application(&self) -> Option<&AppName> {
        match self {
            PreservationScope::Cluster | PreservationScope::Site(_) => None,
            PreservationScope::Application(app) => Some(app),
        }
    }
}

impl fmt::Display for PreservationScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PreservationScope::Cluster => f.write_str("the cluster"),
            PreservationScope::Site(site) => write!(f, "site {site}"),
            PreservationScope::Application(app) => write!(f, "application {app}"),
        }
    }
}

/// How many of a scope's leases are expiring, meaning past or close to their expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OverdueStats {
    pub overdue: u32,
    pub leases: u32,
}

/// The record of active self-preservation in a scope.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SelfPreservation {
    /// Log time in epoch milliseconds.
    pub since_ms: i64,
    /// The counts that the leader last recorded.
    pub stats: OverdueStats,
}

impl Registry {
    /// The scopes in which self-preservation is active, in sorted order.
    pub fn self_preservation(&self) -> impl Iterator<Item = (&PreservationScope, &SelfPreservation)> {
        self.self_preservation.iter()
    }

    /// When self-preservation last ended in each scope, if this process applied that entry.
    pub fn preservation_ends(&self) -> &BTreeMap<PreservationScope, LogTime> {
        &self.preservation_ends
    }

    /// Activates self-preservation in a scope, updates its statistics, or deactivates it (`None`).
    pub fn set_self_preservation(
        &mut self,
        scope: PreservationScope,
        stats: Option<OverdueStats>,
        changes: &mut Vec<Change>,
    ) -> CommandOutcome {
        let before = self.self_preservation.get(&scope).copied();
        let is_unknown_app = scope.application().is_some_and(|app| !self.instances.has_application(app));
        let after = stats.filter(|_| !is_unknown_app).map(|stats| SelfPreservation {
            since_ms: before.map_or(self.now_ms, |before| before.since_ms),
            stats,
        });
        if before.is_none() && after.is_none() {
            return CommandOutcome::NotFound;
        }
        if after.is_none() {
            let now = LogTime(self.now_ms);
            self.preservation_ends.retain(|_, ended| now < ended.plus_ms(END_RETENTION_MS));
            self.preservation_ends.insert(scope.clone(), now);
        }
        self.put_self_preservation(scope.clone(), after);
        changes.push(Change::SelfPreservation { scope, active: after });
        CommandOutcome::Done
    }

    pub(super) fn put_self_preservation(
        &mut self,
        scope: PreservationScope,
        after: Option<SelfPreservation>,
    ) {
        if let Some(before) = self.self_preservation.remove(&scope) {
            self.hash.remove(self_preservation_hash(&scope, &before));
        }
        if let Some(after) = after {
            self.hash.add(self_preservation_hash(&scope, &after));
            self.self_preservation.insert(scope, after);
        }
    }
}
