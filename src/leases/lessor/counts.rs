//! Total and expiring lease counts for the cluster, each site and each application, and the health of each
//! application. The counts are maintained incrementally, so reading them never requires a scan.

use foldhash::HashMap;
use rs_registry_core::registry::{
    AppName, ApplicationHealth, HealthContribution, HealthCounter, LaneApp, LeaseTime, PreservationScope,
};

/// The state of a lease as tracked by the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseState {
    /// Not renewed since this node became leader, or since its path broke, but not yet expiring.
    Inherited,
    Renewed,
    /// Expired or about to expire.
    Expiring,
    /// Expired, but held by self-preservation.
    Held,
}

impl LeaseState {
    pub(crate) fn is_expiring(self) -> bool {
        matches!(self, Self::Expiring | Self::Held)
    }
}

/// The attributes that determine how a lease is counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CountedLease {
    /// `None` if the lease is exempt from self-preservation.
    pub state: Option<LeaseState>,
    pub health: HealthContribution,
    pub is_from_site: bool,
}

/// Lease counts for one scope, excluding expiring leases that a new instance has replaced.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct LeaseCounts {
    pub leases: u32,
    pub inherited: u32,
    /// Includes held leases.
    pub expiring: u32,
}

#[derive(Debug, Default)]
pub(crate) struct CountsByScope {
    /// Totals for the cluster and for each site.
    totals: HashMap<PreservationScope, ScopeTotals>,
    applications: HashMap<AppName, ApplicationCounts>,
}

#[derive(Debug, Clone, Copy, Default)]
struct ScopeTotals {
    counts: LeaseCounts,
    expiring_applications: u32,
}

#[derive(Debug)]
struct ApplicationCounts {
    /// The cluster or site that this application counts toward.
    enclosing: PreservationScope,
    /// Counts including replaced leases.
    all: LeaseCounts,
    health: HealthCounter,
    last_return: Option<LeaseTime>,
}

impl CountsByScope {
    pub(crate) fn get(&self, scope: &PreservationScope) -> LeaseCounts {
        match scope {
            PreservationScope::Cluster | PreservationScope::Site(_) => self.totals(scope).counts,
            PreservationScope::Application(app) => {
                self.applications.get(app).map(ApplicationCounts::counts).unwrap_or_default()
            }
        }
    }

    pub(crate) fn health(&self, app: &AppName) -> ApplicationHealth {
        let Some(application) = self.applications.get(app) else { return ApplicationHealth::default() };
        injected!(mutate_health(application.health.health(), application.health.replaced()))
    }

    /// Call this when a client is back, before its lease is counted as healthy.
    pub(crate) fn record_return(&mut self, app: &AppName, now: LeaseTime) {
        if let Some(application) = self.applications.get_mut(app)
            && application.health.health().is_below_floor()
        {
            application.last_return = Some(now);
        }
    }

    /// When a client last returned while its application was below the floor. `None` during a deployment, because a
    /// replaced instance will not return.
    pub(crate) fn last_return(&self, app: &AppName) -> Option<LeaseTime> {
        let application = self.applications.get(app)?;
        if application.health.replaced() > 0 { None } else { application.last_return }
    }

    pub(crate) fn routable(&self, app: &AppName) -> u32 {
        self.applications.get(app).map_or(0, |application| application.health.routable())
    }

    /// Returns the number of applications with expiring leases in the cluster or a site.
    pub(crate) fn expiring_applications(&self, scope: &PreservationScope) -> u32 {
        self.totals(scope).expiring_applications
    }

    /// The scopes that contain an application's leases, widest first.
    pub(crate) fn scopes_of(&self, app: &AppName) -> [PreservationScope; 2] {
        let enclosing =
            self.applications.get(app).map_or(PreservationScope::Cluster, |it| it.enclosing.clone());
        [enclosing, PreservationScope::Application(app.clone())]
    }

    fn totals(&self, scope: &PreservationScope) -> ScopeTotals {
        self.totals.get(scope).copied().unwrap_or_default()
    }

    /// Records that a lease was added (`before` is `None`), removed (`after` is `None`) or updated.
    pub(crate) fn update(
        &mut self,
        app: &AppName,
        before: Option<CountedLease>,
        after: Option<CountedLease>,
    ) {
        if before == after {
            return;
        }
        let is_from_site = after.or(before).is_some_and(|lease| lease.is_from_site);
        let application =
            self.applications.entry(app.clone()).or_insert_with(|| ApplicationCounts::new(app, is_from_site));
        let previous = application.counts();
        application.update(before, after);
        let counts = application.counts();
        let totals = self.totals.entry(application.enclosing.clone()).or_default();
        totals.counts.replace(previous, counts);
        totals.expiring_applications =
            totals.expiring_applications + u32::from(counts.expiring > 0) - u32::from(previous.expiring > 0);
        if totals.counts.leases == 0 {
            self.totals.remove(&application.enclosing);
        }
        if application.all.leases == 0 && application.health.is_empty() {
            self.applications.remove(app);
        }
    }
}

impl ApplicationCounts {
    fn new(app: &AppName, is_from_site: bool) -> Self {
        let site = is_from_site.then(|| LaneApp::from_qualified_name(app)).flatten();
        let enclosing = site.map_or(PreservationScope::Cluster, |named| PreservationScope::Site(named.lane));
        Self { enclosing, all: LeaseCounts::default(), health: HealthCounter::default(), last_return: None }
    }

    fn counts(&self) -> LeaseCounts {
        let LeaseCounts { leases, inherited, expiring } = self.all;
        // Exempt leases can be replaced too.
        let replaced = self.health.replaced().min(expiring);
        LeaseCounts { leases: leases - replaced, inherited, expiring: expiring - replaced }
    }

    fn update(&mut self, before: Option<CountedLease>, after: Option<CountedLease>) {
        self.all.update(before.and_then(|lease| lease.state), after.and_then(|lease| lease.state));
        self.health.update(before.map(|lease| lease.health), after.map(|lease| lease.health));
    }
}

impl LeaseCounts {
    fn update(&mut self, before: Option<LeaseState>, after: Option<LeaseState>) {
        if let Some(state) = before {
            self.leases -= 1;
            self.inherited -= u32::from(state == LeaseState::Inherited);
            self.expiring -= u32::from(state.is_expiring());
        }
        if let Some(state) = after {
            self.leases += 1;
            self.inherited += u32::from(state == LeaseState::Inherited);
            self.expiring += u32::from(state.is_expiring());
        }
    }

    /// Updates this sum after one of its terms changed from `previous` to `current`.
    fn replace(&mut self, previous: Self, current: Self) {
        self.leases = self.leases + current.leases - previous.leases;
        self.inherited = self.inherited + current.inherited - previous.inherited;
        self.expiring = self.expiring + current.expiring - previous.expiring;
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;
    use rs_registry_core::registry::{Lease, LeaseFacts, LeaseProfile, Liveness};

    use super::*;

    /// The third is new enough to replace the last, but not the fourth.
    fn lease_kinds() -> [CountedLease; 5] {
        let kinds = [
            (LeaseState::Inherited, Liveness::Unconfirmed, 5),
            (LeaseState::Renewed, Liveness::Renewing, 5),
            (LeaseState::Renewed, Liveness::Renewing, 50),
            (LeaseState::Expiring, Liveness::Expiring, 30),
            (LeaseState::Held, Liveness::Expiring, 10),
        ];
        kinds.map(|(state, liveness, up_secs)| {
            let lease = Lease { service_up_ms: up_secs * 1000, ..Lease::default() };
            let facts = LeaseFacts::new(&lease, LeaseProfile::default(), LeaseTime(0));
            let health = HealthContribution::of(&facts, liveness, state.is_expiring());
            CountedLease { state: Some(state), health, is_from_site: false }
        })
    }

    fn expected_counts(leases: &[CountedLease]) -> LeaseCounts {
        let kinds = lease_kinds();
        let count =
            |kinds: &[CountedLease]| leases.iter().filter(|lease| kinds.contains(lease)).count() as u32;
        let replaced = count(&kinds[2..3]).min(count(&kinds[4..]));
        LeaseCounts {
            leases: leases.len() as u32 - replaced,
            inherited: count(&kinds[..1]),
            expiring: count(&kinds[3..]) - replaced,
        }
    }

    proptest! {
        #[test]
        fn incremental_counts_match_a_full_scan(
            changes in vec((0..3_usize, 0..4_usize, select(lease_kinds().to_vec())), 0..60)
        ) {
            let apps = ["A", "B", "C"].map(|app| AppName::parse(app).unwrap());
            let mut counts = CountsByScope::default();
            let mut tracked: HashMap<(usize, usize), CountedLease> = HashMap::default();
            let compare = |counts: &CountsByScope, tracked: &HashMap<(usize, usize), CountedLease>| {
                let mut all = LeaseCounts::default();
                let mut expiring_applications = 0;
                for (index, app) in apps.iter().enumerate() {
                    let of_app = tracked.iter().filter(|((app, _), _)| *app == index).map(|(_, tracked)| *tracked);
                    let expected = expected_counts(&of_app.collect::<Vec<_>>());
                    all.replace(LeaseCounts::default(), expected);
                    expiring_applications += u32::from(expected.expiring > 0);
                    assert_eq!(counts.get(&PreservationScope::Application(app.clone())), expected);
                }
                assert_eq!(counts.get(&PreservationScope::Cluster), all);
                assert_eq!(counts.expiring_applications(&PreservationScope::Cluster), expiring_applications);
            };
            for (app, id, after) in changes {
                let before = tracked.insert((app, id), after);
                counts.update(&apps[app], before, Some(after));
                compare(&counts, &tracked);
            }
            // Remove renewed leases first so that they do not become replacements for the remaining ones.
            let mut remaining: Vec<_> = tracked.clone().into_iter().collect();
            remaining.sort_by_key(|(_, lease)| lease.state.is_some_and(LeaseState::is_expiring));
            for (index, lease) in remaining {
                tracked.remove(&index);
                counts.update(&apps[index.0], Some(lease), None);
                compare(&counts, &tracked);
            }
            prop_assert!(counts.applications.is_empty());
        }
    }
}
