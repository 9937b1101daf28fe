//! Lease deadlines, grouped into time buckets so that finding expired leases does not scan the live ones.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use foldhash::HashMap;
use rs_registry_core::registry::{AppName, Key, LaneApp, Lease, LeaseTerms, Registration, Scope};

use super::counts::{CountedLease, CountsByScope, LeaseState};
use super::replacements::Role;

/// An expired lease is reported again after this delay, in case its expiration was not committed.
const REPEAT_AFTER_MS: u64 = 1000;

/// Every lease is checked at least this often, so that the bucket entry of a removed lease does not linger
/// for the rest of a long duration.
const LONGEST_UNCHECKED_MS: u64 = 60_000;

/// Maximum expirations per batch. Small enough that the batch barely delays renewals.
const DUE_AT_ONCE: usize = 200;
/// Maximum leases checked per batch. Checking blocks the application of log entries.
const CHECKS_AT_ONCE: usize = 2000;

#[derive(Debug)]
pub struct Deadlines {
    bucket_ms: u64,
    window_ms: u64,
    /// The keys to check in each time bucket. A renewal does not move its key; it is rescheduled lazily when
    /// the bucket is checked.
    buckets: BTreeMap<u64, Vec<Key>>,
    leases: HashMap<Key, Deadline>,
    counts: CountsByScope,
    held: BTreeMap<AppName, BTreeSet<Key>>,
    /// When this leader first saw a renewal from each source.
    first_contact_ms: BTreeMap<Source, u64>,
}

/// The path over which renewals arrive. Each path can fail independently.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    Clients,
    /// Eureka peers and imports for [`Scope::Cluster`], or another site.
    Replication(Scope),
}

/// The instance fields that the lessor needs, cached so that a renewal does not decode the instance.
#[derive(Debug, Clone, Copy, Default)]
pub struct LeaseProfile {
    pub interval_ms: u64,
    pub is_in_lane: bool,
}

impl LeaseProfile {
    pub fn of(app: &AppName, registration: &Registration) -> Self {
        let is_in_lane = LaneApp::of(app, &registration.instance).is_some();
        Self { interval_ms: registration.lease_terms().interval_ms, is_in_lane }
    }
}

/// Whether a lease has been renewed since this node started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Provenance {
    Live,
    /// Loaded from disk and not renewed since. The network may still be down, so it counts like a live lease.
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
}

impl Deadline {
    fn terms(&self) -> LeaseTerms {
        LeaseTerms { interval_ms: self.profile.interval_ms, duration_ms: self.duration_ms }
    }

    /// Must match [`Scope::enclosing`], but does not need the decoded instance.
    fn source(&self, app: &AppName) -> Source {
        if self.is_client_owned {
            return Source::Clients;
        }
        let site = self.profile.is_in_lane.then(|| LaneApp::named(app)).flatten();
        Source::Replication(site.map_or(Scope::Cluster, |named| Scope::Site(named.lane)))
    }

    /// Returns `None` if the lease is exempt from self-preservation: it is neither counted nor held.
    fn counted(&self) -> Option<CountedLease> {
        let is_developers = self.profile.is_in_lane && self.is_client_owned;
        if is_developers || self.provenance == Provenance::Abandoned {
            return None;
        }
        let role = match self.state {
            LeaseState::Inherited => Role::None,
            LeaseState::Renewed => Role::renewed(self.up_ms),
            LeaseState::Silent | LeaseState::Held => Role::silent(self.up_ms, self.renewed_ms),
        };
        Some(CountedLease { state: self.state, role, is_from_site: self.profile.is_in_lane })
    }
}

/// A lease whose deadline has passed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Due {
    pub key: Key,
    /// The renewal sequence number at the time of expiration.
    pub renew_seq: u64,
    /// Time since the deadline.
    pub overdue_ms: u64,
    /// Whether self-preservation may hold the lease.
    pub may_be_kept: bool,
}

/// How this leader learned of a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Known {
    /// It was just renewed.
    Renewed,
    /// It already existed when this node became leader.
    Inherited,
    /// It was inherited and last renewed before this node started.
    Restored,
}

impl Deadlines {
    /// `bucket` is the check interval. A lease becomes overdue `window` before its deadline, but only once
    /// two thirds of its duration have elapsed and it has missed a heartbeat.
    pub fn new(bucket: Duration, window: Duration) -> Self {
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        Self {
            bucket_ms: millis(bucket).max(1),
            window_ms: millis(window),
            buckets: BTreeMap::new(),
            leases: HashMap::default(),
            counts: CountsByScope::default(),
            held: BTreeMap::new(),
            first_contact_ms: BTreeMap::new(),
        }
    }

    pub fn clear(&mut self) {
        self.buckets = BTreeMap::new();
        self.leases = HashMap::default();
        self.counts = CountsByScope::default();
        self.held = BTreeMap::new();
        self.first_contact_ms = BTreeMap::new();
    }

    /// Preallocates capacity. Growing incrementally would double the cost of inserting the leases.
    pub fn make_room(&mut self, leases: usize) {
        self.leases.reserve(leases);
    }

    #[cfg(test)]
    pub fn has(&self, key: &Key) -> bool {
        self.leases.contains_key(key)
    }

    /// Whether this leader has seen a renewal of the lease and the lease is not yet overdue.
    pub fn is_renewed(&self, key: &Key) -> bool {
        self.leases.get(key).is_some_and(|deadline| deadline.state == LeaseState::Renewed)
    }

    pub fn counts(&self) -> &CountsByScope {
        &self.counts
    }

    /// Resets the deadline as of `now_ms`, keeping the cached profile.
    pub fn renew(&mut self, key: &Key, lease: &Lease, known: Known, now_ms: u64) {
        self.update(key, lease, None, known, now_ms);
    }

    /// Resets the deadline as of `now_ms` and replaces the cached profile.
    pub fn put(&mut self, key: &Key, lease: &Lease, profile: LeaseProfile, known: Known, now_ms: u64) {
        self.update(key, lease, Some(profile), known, now_ms);
    }

    fn update(&mut self, key: &Key, lease: &Lease, profile: Option<LeaseProfile>, known: Known, now_ms: u64) {
        let former = self.leases.get(key).copied();
        let mut renewed = Deadline {
            at_ms: 0,
            duration_ms: lease.duration_ms,
            renew_seq: lease.renew_seq,
            bucket: 0,
            state: if known == Known::Renewed { LeaseState::Renewed } else { LeaseState::Inherited },
            profile: profile.or(former.map(|former| former.profile)).unwrap_or_default(),
            is_client_owned: lease.owner.is_client(),
            provenance: if known == Known::Restored { Provenance::Restored } else { Provenance::Live },
            up_ms: lease.service_up_ms,
            renewed_ms: lease.renewed_ms,
        };
        renewed.at_ms = now_ms.saturating_add(renewed.terms().effective_ms());
        renewed.bucket = self.bucket(self.next_check_ms(&renewed, now_ms));
        match former {
            Some(former) if former.bucket <= renewed.bucket => renewed.bucket = former.bucket,
            _ => self.buckets.entry(renewed.bucket).or_default().push(key.clone()),
        }
        match self.leases.get_mut(key) {
            Some(deadline) => *deadline = renewed,
            None => drop(self.leases.insert(key.clone(), renewed)),
        }
        self.count(key, former, Some(renewed));
        // A routine renewal cannot be the first contact from its source.
        let may_be_first =
            profile.is_some() || former.is_some_and(|former| former.state != LeaseState::Renewed);
        if known == Known::Renewed && may_be_first {
            self.record_contact(renewed.source(&key.app), now_ms);
        }
    }

    fn record_contact(&mut self, source: Source, now_ms: u64) {
        if self.first_contact_ms.contains_key(&source) {
            return;
        }
        self.first_contact_ms.insert(source, now_ms);
        // Restored leases are reevaluated at their next check. Held leases have no check scheduled until the
        // hold expires, so reschedule them now.
        let is_restored =
            |key: &&Key| self.leases.get(*key).is_some_and(|it| it.provenance == Provenance::Restored);
        let held: Vec<Key> = self.held.values().flatten().filter(is_restored).cloned().collect();
        for key in held {
            self.refile(&key, now_ms, LeaseState::Held);
        }
    }

    /// Once its source is reachable, a restored lease gets one more duration to be renewed and is never held.
    fn abandon_if_reachable(&mut self, key: &Key, restored: Deadline) -> Deadline {
        let Some(contact_ms) = self.first_contact_ms.get(&restored.source(&key.app)) else {
            return restored;
        };
        let at_ms = restored.at_ms.max(contact_ms.saturating_add(restored.terms().effective_ms()));
        let abandoned =
            Deadline { at_ms, state: LeaseState::Inherited, provenance: Provenance::Abandoned, ..restored };
        self.leases.insert(key.clone(), abandoned);
        self.count(key, Some(restored), Some(abandoned));
        abandoned
    }

    pub fn remove(&mut self, key: &Key) {
        if let Some(former) = self.leases.remove(key) {
            // Passing through the overdue state consumes its replacement, which then cannot cover another
            // lease.
            let stopped = Deadline { state: LeaseState::Silent, ..former };
            self.count(key, Some(former), Some(stopped));
            self.count(key, Some(stopped), None);
        }
    }

    /// Returns a batch of the leases that have expired by `now_ms`, in bucket order. Use
    /// [`Deadlines::has_backlog`] to find out whether more remain.
    pub fn due(&mut self, now_ms: u64) -> Vec<Due> {
        let mut due = Vec::new();
        let mut checks = 0;
        while due.len() < DUE_AT_ONCE
            && checks < CHECKS_AT_ONCE
            && let Some(mut bucket) = self.buckets.first_entry()
            && *bucket.key() <= now_ms / self.bucket_ms
        {
            let at = *bucket.key();
            let key = bucket.get_mut().pop();
            if bucket.get().is_empty() {
                bucket.remove();
            }
            checks += 1;
            due.extend(key.and_then(|key| self.check(key, at, now_ms)));
        }
        due
    }

    /// Whether any leases are still due for a check at `now_ms`.
    pub fn is_behind(&self, now_ms: u64) -> bool {
        self.buckets.first_key_value().is_some_and(|(bucket, _)| *bucket <= now_ms / self.bucket_ms)
    }

    /// Holds an expired lease and reports it again at `until_ms`.
    pub fn hold(&mut self, key: &Key, until_ms: u64) {
        self.refile(key, until_ms, LeaseState::Held);
    }

    /// Releases the held leases in `scope`, except those still covered by an `active` scope. Each one is
    /// reported again at `until_ms(expired_ms, duration_ms)`.
    pub fn release(
        &mut self,
        scope: &Scope,
        active: impl Fn(&Scope) -> bool,
        until_ms: impl Fn(u64, u64) -> u64,
    ) {
        let is_released = |app: &AppName| {
            let scopes = self.counts.scopes_of(app);
            scopes.contains(scope) && !scopes.iter().any(&active)
        };
        let released = self.held.iter().filter(|(app, _)| is_released(app));
        let released: Vec<Key> = released.flat_map(|(_, keys)| keys.iter().cloned()).collect();
        for key in released {
            if let Some(deadline) = self.leases.get(&key).copied() {
                self.refile(
                    &key,
                    until_ms(deadline.at_ms, deadline.terms().effective_ms()),
                    LeaseState::Silent,
                );
            }
        }
    }

    /// Releases the held leases of applications in which every overdue instance has been replaced.
    pub fn release_replaced(&mut self, now_ms: u64) {
        let is_replaced = |app: &AppName| self.counts.of(&Scope::Application(app.clone())).silent == 0;
        let replaced = self.held.iter().filter(|(app, _)| is_replaced(app));
        let replaced: Vec<Key> = replaced.flat_map(|(_, keys)| keys.iter().cloned()).collect();
        for key in replaced {
            self.refile(&key, now_ms, LeaseState::Silent);
        }
    }

    fn check(&mut self, key: Key, bucket: u64, now_ms: u64) -> Option<Due> {
        let mut deadline = *self.leases.get(&key).filter(|deadline| deadline.bucket == bucket)?;
        if deadline.provenance == Provenance::Restored {
            deadline = self.abandon_if_reachable(&key, deadline);
        }
        let state = match deadline.state {
            LeaseState::Held => LeaseState::Held,
            _ if self.silent_at_ms(&deadline) <= now_ms => LeaseState::Silent,
            earlier => earlier,
        };
        self.refile(&key, self.next_check_ms(&deadline, now_ms), state);
        let overdue_ms = now_ms.checked_sub(deadline.at_ms)?;
        Some(Due {
            key,
            renew_seq: deadline.renew_seq,
            overdue_ms,
            may_be_kept: deadline.counted().is_some(),
        })
    }

    fn next_check_ms(&self, deadline: &Deadline, now_ms: u64) -> u64 {
        let silent_at_ms = self.silent_at_ms(deadline);
        let wanted_ms = if deadline.at_ms <= now_ms {
            now_ms + REPEAT_AFTER_MS
        } else if silent_at_ms <= now_ms {
            deadline.at_ms
        } else {
            silent_at_ms
        };
        wanted_ms.min(now_ms.saturating_add(LONGEST_UNCHECKED_MS))
    }

    fn silent_at_ms(&self, deadline: &Deadline) -> u64 {
        let (terms, effective_ms) = (deadline.terms(), deadline.terms().effective_ms());
        let after_missed_heartbeat_ms = effective_ms - terms.missed_heartbeat_ms().unwrap_or(0);
        deadline.at_ms - self.window_ms.min(effective_ms / 3).min(after_missed_heartbeat_ms)
    }

    /// Moves a lease to the bucket of `check_ms` and sets its state.
    fn refile(&mut self, key: &Key, check_ms: u64, state: LeaseState) {
        let bucket = self.bucket(check_ms);
        let Some(deadline) = self.leases.get_mut(key) else {
            return;
        };
        let before = *deadline;
        *deadline = Deadline { bucket, state, ..before };
        let after = *deadline;
        self.buckets.entry(bucket).or_default().push(key.clone());
        self.count(key, Some(before), Some(after));
    }

    /// Updates the counts and the index of held leases after a lease has changed.
    fn count(&mut self, key: &Key, before: Option<Deadline>, after: Option<Deadline>) {
        let counted = |deadline: Option<Deadline>| deadline.and_then(|deadline| deadline.counted());
        self.counts.change(&key.app, counted(before), counted(after));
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
