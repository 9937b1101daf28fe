//! Total and expiring lease counts for the cluster, each site and each application. The counts are maintained
//! incrementally, so reading them never requires a scan.

use foldhash::HashMap;
use rs_registry_core::registry::{AppName, LaneApp, PreservationScope};

use super::replacements::{ReplacementRole, ReplacementTracker};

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
    /// `None` if the lease is used only for replacement matching.
    pub state: Option<LeaseState>,
    pub role: ReplacementRole,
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
    replacements: ReplacementTracker,
    replaced: u32,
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
        if application.all.leases == 0 && application.replacements.is_empty() {
            self.applications.remove(app);
        }
    }
}

impl ApplicationCounts {
    fn new(app: &AppName, is_from_site: bool) -> Self {
        let site = is_from_site.then(|| LaneApp::from_qualified_name(app)).flatten();
        let enclosing = site.map_or(PreservationScope::Cluster, |named| PreservationScope::Site(named.lane));
        Self {
            enclosing,
            all: LeaseCounts::default(),
            replacements: ReplacementTracker::default(),
            replaced: 0,
        }
    }

    fn counts(&self) -> LeaseCounts {
        let LeaseCounts { leases, inherited, expiring } = self.all;
        LeaseCounts { leases: leases - self.replaced, inherited, expiring: expiring - self.replaced }
    }

    fn update(&mut self, before: Option<CountedLease>, after: Option<CountedLease>) {
        self.all.update(before.and_then(|lease| lease.state), after.and_then(|lease| lease.state));
        let (before, after) = (before.map(|lease| lease.role), after.map(|lease| lease.role));
        if before != after {
            self.replacements.update(before, after);
            self.replaced = self.replacements.count();
        }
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

    use super::*;

    /// `LEASES[2]` started after `LEASES[4]` stopped, so it counts as a replacement for that lease.
    const LEASES: [CountedLease; 5] = [
        CountedLease { state: Some(LeaseState::Inherited), role: ReplacementRole::None, is_from_site: false },
        CountedLease {
            state: Some(LeaseState::Renewed),
            role: ReplacementRole::Started(5),
            is_from_site: false,
        },
        CountedLease {
            state: Some(LeaseState::Renewed),
            role: ReplacementRole::Started(20),
            is_from_site: false,
        },
        CountedLease {
            state: Some(LeaseState::Expiring),
            role: ReplacementRole::Stopped(30),
            is_from_site: false,
        },
        CountedLease {
            state: Some(LeaseState::Held),
            role: ReplacementRole::Stopped(10),
            is_from_site: false,
        },
    ];

    fn expected_counts(leases: &[CountedLease]) -> LeaseCounts {
        let count =
            |kinds: &[CountedLease]| leases.iter().filter(|lease| kinds.contains(lease)).count() as u32;
        let replaced = count(&LEASES[2..3]).min(count(&LEASES[4..]));
        LeaseCounts {
            leases: leases.len() as u32 - replaced,
            inherited: count(&LEASES[..1]),
            expiring: count(&LEASES[3..]) - replaced,
        }
    }

    proptest! {
        #[test]
        fn incremental_counts_match_a_full_scan(
            changes in vec((0..3_usize, 0..4_usize, select(LEASES.to_vec())), 0..60)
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
            remaining.sort_by_key(|(_, lease)| matches!(lease.role, ReplacementRole::Stopped(_)));
            for (index, lease) in remaining {
                tracked.remove(&index);
                counts.update(&apps[index.0], Some(lease), None);
                compare(&counts, &tracked);
            }
            prop_assert!(counts.applications.is_empty());
        }
    }
}
