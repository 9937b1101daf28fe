//! Keeps the cost of an evaluation proportional to what changed or is unhealthy.
//!
//! An application is *steady* if all of its instances are healthy and correctly configured. It raises no alert, so
//! a digest of it suffices, and that digest is reused until the application changes. Other applications are decoded
//! on every scan. The result is always the same as if all had been decoded.

use std::hash::{BuildHasher, Hash};
use std::sync::{Arc, Mutex, Weak};

use foldhash::fast::FixedState;
use foldhash::{HashMap, HashSet};
use rs_registry_api::instances::InstanceHealth;
use rs_registry_core::registry::{AppName, HealthState, Registration, Status};
use rs_registry_core::view::{AppView, View};
use rs_registry_support::runtime::lock;

use super::alert::scope;
use super::configuration::client_misconfigurations;
use super::overview::HealthyRow;
use super::reachability::is_local;
use super::scan::{ScannedApplication, ScannedInstance, late_after_ms, scan_application};
use crate::leases::timeline::HealthClock;

/// What an evaluation needs to know about a steady application.
#[derive(Debug)]
pub(crate) struct Digest {
    pub(super) name: AppName,
    pub(super) row: HealthyRow,
    pub(super) has_remote_instances: bool,
    /// The shortest time after which one of the instances is late.
    late_after_ms: u64,
    /// Hashes, to save memory. A collision only causes an application to be decoded.
    hosts: Box<[u64]>,
    addresses: Box<[u64]>,
}

/// The digest of each application, or `None` if it cannot be steady until it changes.
#[derive(Default)]
pub(crate) struct DigestCache(Mutex<HashMap<AppName, CacheEntry>>);

struct CacheEntry {
    /// A change replaces an application's view, so its address identifies the version.
    version: Weak<AppView>,
    digest: Option<Arc<Digest>>,
}

/// The input of an evaluation. Every application with instances is in exactly one of the two lists.
pub(super) struct Selection<'v> {
    /// Ordered by application and ID.
    pub instances: Vec<ScannedInstance<'v>>,
    /// Ordered by name.
    pub steady: Vec<Arc<Digest>>,
}

impl Digest {
    fn of(app: &AppView) -> Option<Self> {
        let is_up = |registration: &Registration| {
            registration.status == Status::Up
                && registration.overridden.is_none()
                && registration.lease.mark.is_none()
        };
        if !app.instances().all(|(_, instance)| is_up(instance.registration())) {
            return None;
        }
        // The digest is used only while no instance is overdue, which can change without a new view.
        let mut instances: Vec<_> = scan_application(app, HealthClock::default()).collect();
        instances.iter_mut().for_each(|scanned| scanned.health = InstanceHealth::Up);
        let no_history = HealthState::default();
        let scanned = ScannedApplication::new(app.name(), &instances, &no_history, 0)?;
        let is_enough = |minimum: u32| (1..=instances.len()).contains(&(minimum as usize));
        let is_steady = !scanned.is_lane
            && instances.iter().filter_map(|instance| instance.min_instances).all(is_enough)
            && client_misconfigurations(std::slice::from_ref(&scanned), true, false).is_empty();
        let late_after_ms = instances.iter().map(|scanned| late_after_ms(scanned.lease_terms())).min()?;
        is_steady.then(|| Self {
            name: app.name().clone(),
            row: HealthyRow::of(&scanned),
            has_remote_instances: instances.iter().any(|it| !is_local(&it.summary)),
            late_after_ms,
            hosts: instances.iter().map(|instance| hash(instance.summary.ip_addr)).collect(),
            addresses: instances.iter().filter_map(address).collect(),
        })
    }
}

impl DigestCache {
    /// Returns the application's digest if it is steady at this time.
    pub(crate) fn get(&self, app: &Arc<AppView>, clock: HealthClock) -> Option<Arc<Digest>> {
        let is_current = |entry: &&CacheEntry| entry.version.as_ptr() == Arc::as_ptr(app);
        let cached = lock(&self.0).get(app.name()).filter(is_current).map(|entry| entry.digest.clone());
        let digest = cached.unwrap_or_else(|| {
            let digest = Digest::of(app).map(Arc::new);
            let entry = CacheEntry { version: Arc::downgrade(app), digest: digest.clone() };
            lock(&self.0).insert(app.name().clone(), entry);
            digest
        })?;
        let on_time_from_ms = clock.latest_ms().saturating_sub_unsigned(digest.late_after_ms);
        let is_on_time = app.instances().all(|(_, instance)| {
            instance.is_overdue() != Some(true) && instance.heartbeat_ms() >= on_time_from_ms
        });
        is_on_time.then_some(digest)
    }

    /// Drops the digests of applications that have changed or were removed.
    pub(crate) fn prune(&self) {
        lock(&self.0).retain(|_, entry| entry.version.strong_count() > 0);
    }
}

/// Decodes the applications that are not steady, and those that an alert about a host or an address may involve.
pub(super) fn select<'v>(
    view: &'v View,
    state: &HealthState,
    clock: HealthClock,
    digest: impl Fn(&Arc<AppView>) -> Option<Arc<Digest>>,
) -> Selection<'v> {
    let decode = |app: &'v AppView| scan_application(app, clock);
    let has_expired_instances = |app: &AppView| {
        let past = ScannedApplication::new(app.name(), &[], state, clock.now_ms);
        past.is_some_and(|past| past.counts.expired > 0 || !past.missing.is_empty())
    };
    let (mut instances, mut candidates) = (Vec::new(), Vec::new());
    for app in view.shared_applications() {
        match digest(app).filter(|_| !has_expired_instances(app)) {
            Some(digest) => candidates.push((app, digest)),
            None => instances.extend(decode(app)),
        }
    }

    let recorded_scopes = state.alerts.values().filter_map(|it| scope(it.notification.as_ref()?));
    let recorded_hosts = recorded_scopes.filter(|(label, _)| *label == "host").map(|(_, host)| host);
    let late_hosts =
        instances.iter().filter(|scanned| scanned.is_late).map(|scanned| scanned.summary.ip_addr);
    let vacancies = state.applications.values().flat_map(|history| history.vacancies.recent(clock.now_ms));
    let vacated_hosts = vacancies.map(|vacancy| &*vacancy.ip_addr);
    let suspect_hosts: HashSet<u64> =
        recorded_hosts.chain(late_hosts).chain(vacated_hosts).map(hash).collect();
    let mut addresses: Vec<u64> = instances.iter().filter_map(address).collect();
    addresses.extend(candidates.iter().flat_map(|(_, digest)| digest.addresses.iter()));
    addresses.sort_unstable();
    let duplicates: HashSet<u64> = addresses.windows(2).filter(|it| it[0] == it[1]).map(|it| it[0]).collect();

    let mut steady = Vec::new();
    for (app, digest) in candidates {
        if digest.hosts.iter().any(|host| suspect_hosts.contains(host))
            || digest.addresses.iter().any(|address| duplicates.contains(address))
        {
            instances.extend(decode(app));
        } else {
            steady.push(digest);
        }
    }
    instances.sort_by_key(|it| it.app);
    Selection { instances, steady }
}

fn address(instance: &ScannedInstance<'_>) -> Option<u64> {
    instance.summary.exclusive_address().map(hash)
}

fn hash(value: impl Hash) -> u64 {
    FixedState::default().hash_one(value)
}
