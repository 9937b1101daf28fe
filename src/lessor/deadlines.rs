//! Lease deadlines, grouped into time buckets so that finding expired leases does not scan the live ones.
//!
//! A path fault postpones a lease's expiry. The lease becomes overdue relative to the postponed time, so it does not
//! count toward self-preservation while the fault explains it. Both kinds of hold are limited from the original deadline.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use foldhash::HashMap;
use rs_registry_core::registry::{
    AppName, Heartbeat, InstanceKey, LaneApp, Lease, LeaseTerms, PathFault, PreservationScope, Registration,
};

use super::counts::{CountedLease, CountsByScope, LeaseState};
use super::path_holds::{PathHolds, SuspectPaths};
use super::replacements::ReplacementRole;

/// An expired lease is reported again after this delay, in case its expiration was not committed.
const EXPIRY_RETRY_DELAY_MS: u64 = 1000;

/// Every lease is checked at least this often, so that the bucket entry of a removed lease does not linger
/// for the rest of a long duration.
const MAX_CHECK_INTERVAL_MS: u64 = 60_000;

/// Maximum expirations per batch. Small enough that the batch barely delays renewals.
const MAX_EXPIRED_PER_BATCH: usize = 200;
/// Maximum leases checked per batch. Log entries cannot be applied while a batch runs.
const MAX_CHECKS_PER_BATCH: usize = 2000;

#[derive(Debug)]
pub(crate) struct Deadlines {
    bucket_ms: u64,
    window_ms: u64,
    /// The keys to check in each time bucket. A renewal does not move its key; it is rescheduled lazily when
    /// the bucket is checked.
    buckets: BTreeMap<u64, Vec<InstanceKey>>,
    leases: HashMap<InstanceKey, Deadline>,
    counts: CountsByScope,
    held: BTreeMap<AppName, BTreeSet<InstanceKey>>,
    /// When this leader first saw a renewal from each source.
    first_contact_ms: BTreeMap<RenewalSource, u64>,
    shortest_ms: u64,
    path_holds: PathHolds,
    suspect_paths: SuspectPaths,
}

/// The path over which renewals arrive. Each path can fail independently.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum RenewalSource {
    Clients,
    /// Eureka peers and imports for [`PreservationScope::Cluster`], or another site.
    Replication(PreservationScope),
}

/// The instance fields that the lessor needs, cached so that a renewal does not decode the instance.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct LeaseProfile {
    pub interval_ms: u64,
    pub is_in_lane: bool,
}

impl LeaseProfile {
    pub(crate) fn of(app: &AppName, registration: &Registration) -> Self {
        let is_in_lane = LaneApp::from_instance(app, &registration.instance).is_some();
        Self { interval_ms: registration.lease_terms().interval_ms, is_in_lane }
    }
}

/// Whether a lease has been renewed since the last stop of the whole cluster that outlasted it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Provenance {
    Live,
    /// Not renewed since. Treated as live, because the network may still be down.
    Restored,
    /// Restored and not renewed although its source is reachable, so it is not evidence of a network fault.
    Abandoned,
}

#[derive(Debug, Clone, Copy)]
struct Deadline {
    at_ms: u64,
    /// As declared by the client.
    duration_ms: u64,
    renew_seq: u64,
    /// A key can appear in several buckets; only the entry in this one is valid.
    bucket: u64,
    state: LeaseState,
    profile: LeaseProfile,
    is_client_owned: bool,
    provenance: Provenance,
    /// When the instance became `UP` and when it was last renewed, in log time.
    up_ms: i64,
    renewed_ms: i64,
    heartbeat: Option<Heartbeat>,
}

impl Deadline {
    fn expiry_ms(&self, holds: &PathHolds) -> u64 {
        holds.extend(self.at_ms, self.heartbeat, self.renewed_ms, self.terms())
    }

    fn terms(&self) -> LeaseTerms {
        LeaseTerms { interval_ms: self.profile.interval_ms, duration_ms: self.duration_ms }
    }

    /// Must match [`PreservationScope::enclosing`], but does not need the decoded instance.
    fn source(&self, app: &AppName) -> RenewalSource {
        if self.is_client_owned {
            return RenewalSource::Clients;
        }
        let site = self.profile.is_in_lane.then(|| LaneApp::from_qualified_name(app)).flatten();
        RenewalSource::Replication(
            site.map_or(PreservationScope::Cluster, |named| PreservationScope::Site(named.lane)),
        )
    }

    fn exemption(&self) -> Option<Exemption> {
        if self.profile.is_in_lane && self.is_client_owned {
            return Some(Exemption::Lane);
        }
        (self.provenance == Provenance::Abandoned).then_some(Exemption::Abandoned)
    }

    /// Returns `None` if the lease is exempt from self-preservation.
    fn as_counted(&self) -> Option<CountedLease> {
        if self.exemption().is_some() {
            return None;
        }
        let role = match self.state {
            LeaseState::Inherited => ReplacementRole::None,
            LeaseState::Renewed => ReplacementRole::renewed(self.up_ms),
            LeaseState::Overdue | LeaseState::Held => ReplacementRole::overdue(self.up_ms, self.renewed_ms),
        };
        Some(CountedLease { state: self.state, role, is_from_site: self.profile.is_in_lane })
    }
}

/// A lease whose deadline has passed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ExpiredLease {
    pub key: InstanceKey,
    /// The renewal sequence number at the time of expiration.
    pub renew_seq: u64,
    /// Time since the deadline.
    pub overdue_ms: u64,
    /// Why self-preservation may not hold the lease, if it may not.
    pub exemption: Option<Exemption>,
}

/// Why a lease is neither counted nor held by self-preservation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exemption {
    Lane,
    Abandoned,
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

impl Deadlines {
    /// `bucket` is the check interval. A lease becomes overdue `window` before its deadline, but only once
    /// two thirds of its duration have elapsed and it has missed a heartbeat.
    pub(crate) fn new(bucket: Duration, window: Duration) -> Self {
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        Self {
            bucket_ms: millis(bucket).max(1),
            window_ms: millis(window),
            buckets: BTreeMap::new(),
            leases: HashMap::default(),
            counts: CountsByScope::default(),
            held: BTreeMap::new(),
            first_contact_ms: BTreeMap::new(),
            shortest_ms: u64::MAX,
            path_holds: PathHolds::default(),
            suspect_paths: SuspectPaths::default(),
        }
    }

    pub(crate) fn clear(&mut self) {
        self.buckets = BTreeMap::new();
        self.leases = HashMap::default();
        self.counts = CountsByScope::default();
        self.held = BTreeMap::new();
        self.first_contact_ms = BTreeMap::new();
        self.shortest_ms = u64::MAX;
        self.path_holds = PathHolds::default();
    }

    /// Replaces the path faults, and rechecks the overdue leases whose hold has changed.
    pub(crate) fn set_path_faults(&mut self, faults: &[PathFault], now_ms: u64) {
        let Some(holds) = self.path_holds.updated(faults, now_ms) else { return };
        let previous = std::mem::replace(&mut self.path_holds, holds);
        let mut changed = Vec::new();
        for (key, deadline) in
            self.leases.iter().filter(|(_, deadline)| self.overdue_at_ms(deadline) <= now_ms)
        {
            if deadline.expiry_ms(&previous).max(now_ms) != deadline.expiry_ms(&self.path_holds).max(now_ms) {
                changed.push((deadline.renew_seq, key.clone(), deadline.state));
            }
        }
        // The order of a hash map would make the simulation nondeterministic.
        changed.sort_unstable_by_key(|(renew_seq, ..)| *renew_seq);
        for (_, key, state) in changed {
            self.reschedule(&key, now_ms, state);
        }
    }

    pub(crate) fn take_suspect_paths(&mut self) -> SuspectPaths {
        std::mem::take(&mut self.suspect_paths)
    }

    /// Whether the deadline already reflects the lease's last renewal.
    pub(crate) fn is_current(&self, key: &InstanceKey, lease: &Lease) -> bool {
        self.leases.get(key).is_some_and(|deadline| deadline.renew_seq == lease.renew_seq)
    }

    /// Preallocates capacity. Growing incrementally would double the cost of inserting the leases.
    pub(crate) fn reserve(&mut self, leases: usize) {
        self.leases.reserve(leases);
    }

    pub(crate) fn contains(&self, key: &InstanceKey) -> bool {
        self.leases.contains_key(key)
    }

    /// Whether this leader has seen a renewal of the lease and the lease is not yet overdue.
    pub(crate) fn is_renewed(&self, key: &InstanceKey) -> bool {
        self.leases.get(key).is_some_and(|deadline| deadline.state == LeaseState::Renewed)
    }

    /// The shortest effective duration that this leader has seen, or `None` if there are no leases.
    pub(crate) fn shortest_ms(&self) -> Option<u64> {
        (!self.leases.is_empty()).then_some(self.shortest_ms)
    }

    pub(crate) fn counts(&self) -> &CountsByScope {
        &self.counts
    }

    /// Resets the deadline as of `now_ms`, keeping the cached profile.
    pub(crate) fn renew(&mut self, key: &InstanceKey, lease: &Lease, discovery: LeaseDiscovery, now_ms: u64) {
        self.update(key, lease, None, discovery, now_ms);
    }

    /// Resets the deadline as of `now_ms` and replaces the cached profile.
    pub(crate) fn put(
        &mut self,
        key: &InstanceKey,
        lease: &Lease,
        profile: LeaseProfile,
        discovery: LeaseDiscovery,
        now_ms: u64,
    ) {
        self.update(key, lease, Some(profile), discovery, now_ms);
    }

    fn update(
        &mut self,
        key: &InstanceKey,
        lease: &Lease,
        profile: Option<LeaseProfile>,
        discovery: LeaseDiscovery,
        now_ms: u64,
    ) {
        let previous = self.leases.get(key).copied();
        let mut renewed = Deadline {
            at_ms: 0,
            duration_ms: lease.duration_ms,
            renew_seq: lease.renew_seq,
            bucket: 0,
            state: if discovery == LeaseDiscovery::Renewed {
                LeaseState::Renewed
            } else {
                LeaseState::Inherited
            },
            profile: profile.or(previous.map(|previous| previous.profile)).unwrap_or_default(),
            is_client_owned: lease.owner.is_client(),
            provenance: if discovery == LeaseDiscovery::Restored {
                Provenance::Restored
            } else {
                Provenance::Live
            },
            up_ms: lease.service_up_ms,
            renewed_ms: lease.renewed_ms,
            heartbeat: lease.heartbeat,
        };
        let effective_ms = renewed.terms().effective_ms();
        self.shortest_ms = self.shortest_ms.min(effective_ms);
        renewed.at_ms = now_ms.saturating_add(effective_ms);
        renewed.bucket = self.bucket(self.next_check_ms(&renewed, now_ms));
        match previous {
            Some(previous) if previous.bucket <= renewed.bucket => renewed.bucket = previous.bucket,
            _ => self.buckets.entry(renewed.bucket).or_default().push(key.clone()),
        }
        match self.leases.get_mut(key) {
            Some(deadline) => *deadline = renewed,
            None => drop(self.leases.insert(key.clone(), renewed)),
        }
        self.update_counts(key, previous, Some(renewed));
        // Skip routine renewals: their source has already been recorded as reachable.
        let may_be_first =
            profile.is_some() || previous.is_some_and(|previous| previous.state != LeaseState::Renewed);
        if discovery == LeaseDiscovery::Renewed && may_be_first {
            self.record_contact(renewed.source(&key.app), now_ms);
        }
    }

    fn record_contact(&mut self, source: RenewalSource, now_ms: u64) {
        if self.first_contact_ms.contains_key(&source) {
            return;
        }
        self.first_contact_ms.insert(source, now_ms);
        // Restored leases are reevaluated at their next check. Held leases have no check scheduled until the
        // hold expires, so reschedule them now.
        let is_restored = |key: &&InstanceKey| {
            self.leases.get(*key).is_some_and(|it| it.provenance == Provenance::Restored)
        };
        let held: Vec<InstanceKey> = self.held.values().flatten().filter(is_restored).cloned().collect();
        for key in held {
            self.reschedule(&key, now_ms, LeaseState::Held);
        }
    }

    /// Once its source is reachable, a restored lease gets one more duration to be renewed and is never held.
    fn abandon_if_reachable(&mut self, key: &InstanceKey, restored: Deadline) -> Deadline {
        let Some(contact_ms) = self.first_contact_ms.get(&restored.source(&key.app)) else {
            return restored;
        };
        let at_ms = restored.at_ms.max(contact_ms.saturating_add(restored.terms().effective_ms()));
        let abandoned =
            Deadline { at_ms, state: LeaseState::Inherited, provenance: Provenance::Abandoned, ..restored };
        self.leases.insert(key.clone(), abandoned);
        self.update_counts(key, Some(restored), Some(abandoned));
        abandoned
    }

    pub(crate) fn remove(&mut self, key: &InstanceKey) {
        if let Some(previous) = self.leases.remove(key) {
            // Mark the lease overdue first, to consume its replacement so that it cannot match another lease.
            let stopped = Deadline { state: LeaseState::Overdue, ..previous };
            self.update_counts(key, Some(previous), Some(stopped));
            self.update_counts(key, Some(stopped), None);
        }
    }

    /// Returns a batch of the leases that have expired by `now_ms`, in bucket order. Use
    /// [`Deadlines::has_backlog`] to find out whether more remain.
    pub(crate) fn take_expired(&mut self, now_ms: u64) -> Vec<ExpiredLease> {
        let mut take_expired = Vec::new();
        let mut checks = 0;
        while take_expired.len() < MAX_EXPIRED_PER_BATCH
            && checks < MAX_CHECKS_PER_BATCH
            && let Some(mut entry) = self.buckets.first_entry()
            && *entry.key() <= now_ms / self.bucket_ms
        {
            let at = *entry.key();
            let key = entry.get_mut().pop();
            if entry.get().is_empty() {
                entry.remove();
            }
            checks += 1;
            take_expired.extend(key.and_then(|key| self.check(key, at, now_ms)));
        }
        take_expired
    }

    /// Whether any leases are still due for a check at `now_ms`.
    pub(crate) fn has_backlog(&self, now_ms: u64) -> bool {
        self.buckets.first_key_value().is_some_and(|(bucket, _)| *bucket <= now_ms / self.bucket_ms)
    }

    /// Holds an expired lease and reports it again at `until_ms`.
    pub(crate) fn hold(&mut self, key: &InstanceKey, until_ms: u64) {
        self.reschedule(key, until_ms, LeaseState::Held);
    }

    /// Releases the held leases in `scope`, except those still covered by an `active` scope. Each one is
    /// reported again at `until_ms(expired_ms, duration_ms)`.
    pub(crate) fn release(
        &mut self,
        scope: &PreservationScope,
        active: impl Fn(&PreservationScope) -> bool,
        until_ms: impl Fn(u64, u64) -> u64,
    ) {
        let is_released = |app: &AppName| {
            let scopes = self.counts.scopes_of(app);
            scopes.contains(scope) && !scopes.iter().any(&active)
        };
        let released = self.held.iter().filter(|(app, _)| is_released(app));
        let released: Vec<InstanceKey> = released.flat_map(|(_, keys)| keys.iter().cloned()).collect();
        for key in released {
            if let Some(deadline) = self.leases.get(&key).copied() {
                self.reschedule(
                    &key,
                    until_ms(deadline.at_ms, deadline.terms().effective_ms()),
                    LeaseState::Overdue,
                );
            }
        }
    }

    /// Releases the held leases of applications in which every overdue instance has been replaced.
    pub(crate) fn release_replaced(&mut self, now_ms: u64) {
        let is_replaced =
            |app: &AppName| self.counts.get(&PreservationScope::Application(app.clone())).overdue == 0;
        let replaced = self.held.iter().filter(|(app, _)| is_replaced(app));
        let replaced: Vec<InstanceKey> = replaced.flat_map(|(_, keys)| keys.iter().cloned()).collect();
        for key in replaced {
            self.reschedule(&key, now_ms, LeaseState::Overdue);
        }
    }

    fn check(&mut self, key: InstanceKey, bucket: u64, now_ms: u64) -> Option<ExpiredLease> {
        let mut deadline = *self.leases.get(&key).filter(|deadline| deadline.bucket == bucket)?;
        if deadline.provenance == Provenance::Restored {
            deadline = self.abandon_if_reachable(&key, deadline);
        }
        if now_ms < self.overdue_at_ms(&deadline) {
            self.reschedule(&key, self.next_check_ms(&deadline, now_ms), deadline.state);
            return None;
        }
        let postponed = Deadline { at_ms: deadline.expiry_ms(&self.path_holds), ..deadline };
        let state = match deadline.state {
            _ if now_ms < self.overdue_at_ms(&postponed) => LeaseState::Inherited,
            LeaseState::Held | LeaseState::Overdue => deadline.state,
            LeaseState::Inherited | LeaseState::Renewed => {
                self.suspect_paths.nodes = true;
                self.suspect_paths.issuers |= deadline.heartbeat.is_some_and(|last| last.issuer.is_some());
                LeaseState::Overdue
            }
        };
        self.reschedule(&key, self.next_check_ms(&postponed, now_ms), state);
        if now_ms < postponed.at_ms {
            return None;
        }
        let overdue_ms = now_ms - deadline.at_ms;
        Some(ExpiredLease { key, renew_seq: deadline.renew_seq, overdue_ms, exemption: deadline.exemption() })
    }

    fn next_check_ms(&self, deadline: &Deadline, now_ms: u64) -> u64 {
        let overdue_at_ms = self.overdue_at_ms(deadline);
        let next_ms = if deadline.at_ms <= now_ms {
            now_ms + EXPIRY_RETRY_DELAY_MS
        } else if overdue_at_ms <= now_ms {
            deadline.at_ms
        } else {
            overdue_at_ms
        };
        next_ms.min(now_ms.saturating_add(MAX_CHECK_INTERVAL_MS))
    }

    fn overdue_at_ms(&self, deadline: &Deadline) -> u64 {
        let (terms, effective_ms) = (deadline.terms(), deadline.terms().effective_ms());
        let after_missed_heartbeat_ms = effective_ms - terms.missed_heartbeat_ms().unwrap_or(0);
        deadline.at_ms - self.window_ms.min(effective_ms / 3).min(after_missed_heartbeat_ms)
    }

    /// Moves a lease to the bucket of `check_ms` and sets its state.
    fn reschedule(&mut self, key: &InstanceKey, check_ms: u64, state: LeaseState) {
        let bucket = self.bucket(check_ms);
        let Some(deadline) = self.leases.get_mut(key) else {
            return;
        };
        let before = *deadline;
        *deadline = Deadline { bucket, state, ..before };
        let after = *deadline;
        self.buckets.entry(bucket).or_default().push(key.clone());
        self.update_counts(key, Some(before), Some(after));
    }

    /// Updates the counts and the index of held leases after a lease has changed.
    fn update_counts(&mut self, key: &InstanceKey, before: Option<Deadline>, after: Option<Deadline>) {
        let as_counted = |deadline: Option<Deadline>| deadline.and_then(|deadline| deadline.as_counted());
        self.counts.update(&key.app, as_counted(before), as_counted(after));
        let state = |deadline: Option<Deadline>| deadline.map(|deadline| deadline.state);
        let (before, after) = (state(before), state(after));
        if before == after {
            return;
        }
        if after == Some(LeaseState::Held) {
            self.held.entry(key.app.clone()).or_default().insert(key.clone());
        } else if before == Some(LeaseState::Held)
            && let Some(keys) = self.held.get_mut(&key.app)
        {
            keys.remove(key);
            if keys.is_empty() {
                self.held.remove(&key.app);
            }
        }
    }

    /// Returns the first bucket that starts at or after `at_ms`.
    fn bucket(&self, at_ms: u64) -> u64 {
        at_ms.div_ceil(self.bucket_ms)
    }
}

#[cfg(test)]
mod tests;
