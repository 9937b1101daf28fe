//! Total and overdue lease counts for the cluster, each site and each application. The counts are maintained
//! incrementally, so reading them never requires a scan.

use foldhash::HashMap;
use rs_registry_core::registry::{AppName, LaneApp, Scope};

use super::replacements::{Replacements, Role};

/// The state of a lease as tracked by the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaseState {
    /// Not renewed since this node became leader, but not yet overdue.
    Inherited,
    Renewed,
    /// Expired or about to expire.
    Silent,
    /// Expired, but held by self-preservation.
    Held,
}

/// The attributes that determine how a lease is counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CountedLease {
    pub state: LeaseState,
    pub role: Role,
    pub is_from_site: bool,
}

/// Lease counts for one scope, excluding overdue leases that a new instance has replaced.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LeaseCounts {
    pub leases: u32,
    pub inherited: u32,
    /// Includes held leases.
    pub silent: u32,
}

#[derive(Debug, Default)]
pub struct CountsByScope {
    /// Totals for the cluster and for each site.
    totals: HashMap<Scope, Totals>,
    applications: HashMap<AppName, Application>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Totals {
    counts: LeaseCounts,
    silent_applications: u32,
}

#[derive(Debug)]
struct Application {
    /// The cluster or site that this application counts toward.
    enclosing: Scope,
    /// Counts including replaced leases.
    all: LeaseCounts,
    replacements: Replacements,
    replaced: u32,
}

impl CountsByScope {
    pub fn of(&self, scope: &Scope) -> LeaseCounts {
        match scope {
            Scope::Cluster | Scope::Site(_) => self.totals(scope).counts,
            Scope::Application(app) => {
                self.applications.get(app).map(Application::counts).unwrap_or_default()
            }
        }
    }

    /// Returns the number of applications with overdue leases in the cluster or a site.
    pub fn silent_applications(&self, scope: &Scope) -> u32 {
        self.totals(scope).silent_applications
    }

    /// The scopes that contain an application's leases, widest first.
    pub fn scopes_of(&self, app: &AppName) -> [Scope; 2] {
        let enclosing = self.applications.get(app).map_or(Scope::Cluster, |it| it.enclosing.clone());
        [enclosing, Scope::Application(app.clone())]
    }

    fn totals(&self, scope: &Scope) -> Totals {
        self.totals.get(scope).copied().unwrap_or_default()
    }

    /// Records that a lease was added (`before` is `None`), removed (`after` is `None`) or updated.
    pub fn change(&mut self, app: &AppName, before: Option<CountedLease>, after: Option<CountedLease>) {
        if before == after {
            return;
        }
        let is_from_site = after.or(before).is_some_and(|lease| lease.is_from_site);
        let application =
            self.applications.entry(app.clone()).or_insert_with(|| Application::new(app, is_from_site));
        let former = application.counts();
        application.change(before, after);
        let counts = application.counts();
        let totals = self.totals.entry(application.enclosing.clone()).or_default();
        totals.counts.replace(former, counts);
        totals.silent_applications =
            totals.silent_applications + u32::from(counts.silent > 0) - u32::from(former.silent > 0);
        if totals.counts.leases == 0 {
            self.totals.remove(&application.enclosing);
        }
        if application.all.leases == 0 {
            self.applications.remove(app);
        }
    }
}

impl Application {
    fn new(app: &AppName, is_from_site: bool) -> Self {
        let site = is_from_site.then(|| LaneApp::named(app)).flatten();
        let enclosing = site.map_or(Scope::Cluster, |named| Scope::Site(named.lane));
        Self { enclosing, all: LeaseCounts::default(), replacements: Replacements::default(), replaced: 0 }
    }

    fn counts(&self) -> LeaseCounts {
        let LeaseCounts { leases, inherited, silent } = self.all;
        LeaseCounts { leases: leases - self.replaced, inherited, silent: silent - self.replaced }
    }

    fn change(&mut self, before: Option<CountedLease>, after: Option<CountedLease>) {
        self.all.change(before.map(|lease| lease.state), after.map(|lease| lease.state));
        let (before, after) = (before.map(|lease| lease.role), after.map(|lease| lease.role));
        if before != after {
            self.replacements.change(before, after);
            self.replaced = self.replacements.count();
        }
    }
}

impl LeaseCounts {
    fn change(&mut self, before: Option<LeaseState>, after: Option<LeaseState>) {
        if let Some(state) = before {
            self.leases -= 1;
            self.inherited -= u32::from(state == LeaseState::Inherited);
            self.silent -= u32::from(is_silent(state));
        }
        if let Some(state) = after {
            self.leases += 1;
            self.inherited += u32::from(state == LeaseState::Inherited);
            self.silent += u32::from(is_silent(state));
        }
    }

    /// Updates this sum after one of its terms changed from `previous` to `current`.
    fn replace(&mut self, former: Self, now: Self) {
        self.leases = self.leases + now.leases - former.leases;
        self.inherited = self.inherited + now.inherited - former.inherited;
        self.silent = self.silent + now.silent - former.silent;
    }
}

fn is_silent(state: LeaseState) -> bool {
    matches!(state, LeaseState::Silent | LeaseState::Held)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    /// The third lease is a replacement for the last.
    const LEASES: [CountedLease; 5] = [
        CountedLease { state: LeaseState::Inherited, role: Role::None, is_from_site: false },
        CountedLease { state: LeaseState::Renewed, role: Role::Started(5), is_from_site: false },
        CountedLease { state: LeaseState::Renewed, role: Role::Started(20), is_from_site: false },
        CountedLease { state: LeaseState::Silent, role: Role::Stopped(30), is_from_site: false },
        CountedLease { state: LeaseState::Held, role: Role::Stopped(10), is_from_site: false },
    ];

    fn counted(leases: &[CountedLease]) -> LeaseCounts {
        let count =
            |wanted: &[CountedLease]| leases.iter().filter(|lease| wanted.contains(lease)).count() as u32;
        let replaced = count(&LEASES[2..3]).min(count(&LEASES[4..]));
        LeaseCounts {
            leases: leases.len() as u32 - replaced,
            inherited: count(&LEASES[..1]),
            silent: count(&LEASES[3..]) - replaced,
        }
    }

    proptest! {
        #[test]
        fn the_counts_are_those_of_a_scan(
            changes in vec((0..3_usize, 0..4_usize, select(LEASES.to_vec())), 0..60)
        ) {
            let apps = ["A", "B", "C"].map(|app| AppName::parse(app).unwrap());
            let mut counts = CountsByScope::default();
            let mut held: HashMap<(usize, usize), CountedLease> = HashMap::default();
            let compare = |counts: &CountsByScope, held: &HashMap<(usize, usize), CountedLease>| {
                let (mut all, mut silent_applications) = (LeaseCounts::default(), 0);
                for (place, app) in apps.iter().enumerate() {
                    let of_app = held.iter().filter(|((app, _), _)| *app == place).map(|(_, held)| *held);
                    let expected = counted(&of_app.collect::<Vec<_>>());
                    all.replace(LeaseCounts::default(), expected);
                    silent_applications += u32::from(expected.silent > 0);
                    assert_eq!(counts.of(&Scope::Application(app.clone())), expected);
                }
                assert_eq!(counts.of(&Scope::Cluster), all);
                assert_eq!(counts.silent_applications(&Scope::Cluster), silent_applications);
            };
            for (app, id, after) in changes {
                let before = held.insert((app, id), after);
                counts.change(&apps[app], before, Some(after));
                compare(&counts, &held);
            }
            // Remove renewed leases first so that they do not become replacements for the remaining ones.
            let mut left: Vec<_> = held.clone().into_iter().collect();
            left.sort_by_key(|(_, lease)| matches!(lease.role, Role::Stopped(_)));
            for (place, lease) in left {
                held.remove(&place);
                counts.change(&apps[place.0], Some(lease), None);
                compare(&counts, &held);
            }
            prop_assert!(counts.applications.is_empty());
        }
    }
}
