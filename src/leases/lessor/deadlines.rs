//! Schedules the checks of leases in time buckets, so that finding expired leases does not scan the live ones.
//!
//! A lease is **expiring** from shortly before its deadline, and self-preservation counts those leases. A broken path
//! postpones that state along with the deadline, because the fault already explains the missing heartbeats.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use foldhash::HashMap;
use rs_registry_core::registry::{
    AppName, ExpiryPolicy, HoldConditions, InstanceKey, Lease, LeaseFacts, LeaseProfile, LeaseTime,
    PathFault, PortStatus, PreservationScope, PreservationState, ProbeResults, TimedFault, Timestamp,
};
use rs_registry_support::runtime::millis;

use super::counts::{CountsByScope, LeaseState};
use super::token_need::TokenNeed;
use super::tracked_lease::{Exemption, LeaseDiscovery, TrackedLease};

/// An expired lease is reported again after this delay, in case its expiration was not committed or the floor has
/// released it.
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
    pub(super) probes: Option<Arc<dyn ProbeResults>>,
    policy: ExpiryPolicy,
    bucket_ms: u64,
    window_ms: u64,
    /// The keys to check in each time bucket. A renewal does not move its key; it is rescheduled lazily when
    /// the bucket is checked.
    buckets: BTreeMap<u64, Vec<InstanceKey>>,
    leases: HashMap<InstanceKey, TrackedLease>,
    counts: CountsByScope,
    held: BTreeMap<AppName, BTreeSet<InstanceKey>>,
    shortest_ms: u64,
    faults: Vec<TimedFault<LeaseTime>>,
    has_newly_overdue: bool,
    token_needs: Vec<TokenNeed>,
}

/// A lease that is past its expiry, and that no broken path holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ExpiredLease {
    pub key: InstanceKey,
    /// The renewal sequence number at the time of expiration.
    pub renew_seq: u64,
    pub expiry: LeaseTime,
    /// Its deadline if self-preservation holds it.
    pub preserved_until: LeaseTime,
    /// Why self-preservation may not hold the lease, if it may not.
    pub exemption: Option<Exemption>,
}

impl Deadlines {
    /// `bucket` is the check interval. A lease is expiring from `window` before its deadline, but only once
    /// two thirds of its duration have elapsed and it has missed a heartbeat.
    pub(crate) fn new(policy: ExpiryPolicy, bucket: Duration, window: Duration) -> Self {
        Self {
            probes: None,
            policy,
            bucket_ms: millis(bucket).max(1),
            window_ms: millis(window),
            buckets: BTreeMap::new(),
            leases: HashMap::default(),
            counts: CountsByScope::default(),
            held: BTreeMap::new(),
            shortest_ms: u64::MAX,
            faults: Vec::new(),
            has_newly_overdue: false,
            token_needs: Vec::new(),
        }
    }

    pub(crate) fn clear(&mut self) {
        let empty = Self::new(
            self.policy,
            Duration::from_millis(self.bucket_ms),
            Duration::from_millis(self.window_ms),
        );
        *self = Self { probes: self.probes.take(), ..empty };
    }

    /// Replaces the path faults, and rechecks the leases whose hold has changed.
    pub(crate) fn set_path_faults(&mut self, faults: &[PathFault], now: LeaseTime) {
        if self.faults.iter().map(|timed| &timed.fault).eq(faults) {
            return;
        }
        let previous = std::mem::take(&mut self.faults);
        for fault in faults {
            let known = previous.iter().find(|timed| timed.fault == *fault);
            let ended = known.map_or(fault.ended_ms.and(Some(now)), |known| known.ended);
            self.faults.push(TimedFault { fault: fault.clone(), ended });
        }
        let mut changed = Vec::new();
        for (key, lease) in &self.leases {
            let mut facts = lease.facts;
            facts.record_gaps(&self.faults);
            let has_new_deadline = self.overdue_at(lease) <= now
                && self.path_deadline(lease, &previous).max(now)
                    != self.path_deadline(lease, &self.faults).max(now);
            if has_new_deadline || facts.predates_gap != lease.facts.predates_gap {
                changed.push((lease.renew_seq, key.clone(), lease.state, facts.predates_gap));
            }
        }
        // The order of a hash map would make the simulation nondeterministic.
        changed.sort_unstable_by_key(|(renew_seq, ..)| *renew_seq);
        for (_, key, state, predates_gap) in changed {
            self.modify(&key, |lease| lease.facts.predates_gap = predates_gap);
            self.reschedule(&key, now, state);
        }
    }

    pub(crate) fn take_newly_overdue(&mut self) -> bool {
        std::mem::take(&mut self.has_newly_overdue)
    }

    pub(crate) fn take_token_needs(&mut self) -> Vec<TokenNeed> {
        std::mem::take(&mut self.token_needs)
    }

    /// Whether the deadline already reflects the lease's last renewal.
    pub(crate) fn is_current(&self, key: &InstanceKey, lease: &Lease) -> bool {
        self.leases.get(key).is_some_and(|tracked| tracked.renew_seq == lease.renew_seq)
    }

    /// Preallocates capacity. Growing incrementally would double the cost of inserting the leases.
    pub(crate) fn reserve(&mut self, leases: usize) {
        self.leases.reserve(leases);
    }

    pub(crate) fn contains(&self, key: &InstanceKey) -> bool {
        self.leases.contains_key(key)
    }

    /// Whether this leader has seen a renewal of the lease and the lease is not yet expiring.
    pub(crate) fn is_renewed(&self, key: &InstanceKey) -> bool {
        self.leases.get(key).is_some_and(|lease| lease.state == LeaseState::Renewed)
    }

    /// The shortest effective duration that this leader has seen, or `None` if there are no leases.
    pub(crate) fn shortest_ms(&self) -> Option<u64> {
        (!self.leases.is_empty()).then_some(self.shortest_ms)
    }

    pub(crate) fn counts(&self) -> &CountsByScope {
        &self.counts
    }

    /// Restarts the lease, keeping the cached profile.
    pub(crate) fn renew(
        &mut self,
        key: &InstanceKey,
        lease: &Lease,
        discovery: LeaseDiscovery,
        now: LeaseTime,
    ) {
        self.update(key, lease, None, discovery, now);
    }

    /// Restarts the lease and replaces the cached profile.
    pub(crate) fn put(
        &mut self,
        key: &InstanceKey,
        lease: &Lease,
        profile: LeaseProfile,
        discovery: LeaseDiscovery,
        now: LeaseTime,
    ) {
        self.update(key, lease, Some(profile), discovery, now);
    }

    /// Replaces the cached profile after an update that did not renew the lease.
    pub(crate) fn set_profile(&mut self, key: &InstanceKey, profile: LeaseProfile, now: LeaseTime) {
        self.modify(key, |lease| lease.set_profile(profile));
        if !profile.is_up && self.leases.get(key).is_some_and(|lease| lease.state.is_expiring()) {
            self.reschedule(key, now, LeaseState::Expiring);
        }
    }

    fn update(
        &mut self,
        key: &InstanceKey,
        lease: &Lease,
        new_profile: Option<LeaseProfile>,
        discovery: LeaseDiscovery,
        now: LeaseTime,
    ) {
        let previous = self.leases.get(key).copied();
        let profile = new_profile.or(previous.as_ref().map(TrackedLease::profile)).unwrap_or_default();
        let mut renewed = TrackedLease::new(lease, profile, discovery, now);
        let is_returning = match previous {
            Some(previous) => previous.is_unhealthy && (previous.facts.has_renewed || lease.has_returned),
            None => lease.has_returned,
        };
        match discovery {
            LeaseDiscovery::Inherited => renewed.facts.record_gaps(&self.faults),
            LeaseDiscovery::Renewed if is_returning => self.counts.record_return(&key.app, now),
            LeaseDiscovery::Renewed => {}
        }
        inject!(MistakesElectionForGap => renewed.facts.predates_gap = discovery == LeaseDiscovery::Inherited);
        self.shortest_ms = self.shortest_ms.min(renewed.facts.terms.effective_ms());
        renewed.bucket = self.bucket(self.unhealthy_at(&renewed).min(now.plus_ms(MAX_CHECK_INTERVAL_MS)));
        match previous {
            Some(previous) if previous.bucket <= renewed.bucket => renewed.bucket = previous.bucket,
            _ => self.buckets.entry(renewed.bucket).or_default().push(key.clone()),
        }
        match self.leases.get_mut(key) {
            Some(tracked) => *tracked = renewed,
            None => drop(self.leases.insert(key.clone(), renewed)),
        }
        self.update_counts(key, previous.as_ref(), Some(&renewed));
    }

    pub(crate) fn remove(&mut self, key: &InstanceKey) {
        if let Some(previous) = self.leases.remove(key) {
            // Count the lease as expiring first, to consume its replacement so that it cannot match another lease.
            // That also applies to an instance that was drained.
            let facts = LeaseFacts { is_up: true, has_renewed: true, ..previous.facts };
            let stopped = TrackedLease { state: LeaseState::Expiring, facts, ..previous };
            self.update_counts(key, Some(&previous), Some(&stopped));
            self.update_counts(key, Some(&stopped), None);
        }
    }

    /// Returns a batch of the leases that have expired by `now`, in bucket order. Use
    /// [`Deadlines::has_backlog`] to find out whether more remain.
    pub(crate) fn take_expired(&mut self, now: LeaseTime) -> Vec<ExpiredLease> {
        let mut expired = Vec::new();
        let mut checks = 0;
        while expired.len() < MAX_EXPIRED_PER_BATCH
            && checks < MAX_CHECKS_PER_BATCH
            && let Some(mut entry) = self.buckets.first_entry()
            && *entry.key() <= now.0 / self.bucket_ms
        {
            let bucket = *entry.key();
            let key = entry.get_mut().pop();
            if entry.get().is_empty() {
                entry.remove();
            }
            checks += 1;
            expired.extend(key.and_then(|key| self.check(key, bucket, now)));
        }
        expired
    }

    /// Whether the lease has been checked since its expiry, and self-preservation has no claim to it. A lease on a
    /// broken path is not counted, but an active scope protects it too.
    pub(crate) fn is_expired_and_unpreserved(
        &self,
        key: &InstanceKey,
        is_active: impl Fn(&PreservationScope) -> bool,
        now: LeaseTime,
    ) -> bool {
        let Some(lease) = self.leases.get(key) else { return false };
        let expiry_bucket = self.bucket(self.deadline(lease, HoldConditions::default()));
        let has_been_checked = expiry_bucket <= now.0 / self.bucket_ms
            && self.buckets.first_key_value().is_none_or(|(next, _)| *next > expiry_bucket);
        let active = HoldConditions { preservation: PreservationState::Active, ..HoldConditions::default() };
        let is_preserved = (lease.state == LeaseState::Held
            || self.counts.scopes_of(&key.app).iter().any(is_active))
            && self.deadline(lease, active) > now;
        has_been_checked && !is_preserved
    }

    /// Whether any leases are still due for a check.
    pub(crate) fn has_backlog(&self, now: LeaseTime) -> bool {
        self.buckets.first_key_value().is_some_and(|(bucket, _)| *bucket <= now.0 / self.bucket_ms)
    }

    /// Applies the holds that can end at any moment, and are therefore checked every second: the floor, an accepting
    /// port and the last instance. `leaving` are the leases that are about to be removed. Returns whether the expired
    /// lease is held.
    pub(crate) fn try_hold(
        &mut self,
        key: &InstanceKey,
        leaving: &[(InstanceKey, u64)],
        now: LeaseTime,
    ) -> bool {
        inject!(IgnoresFloor => return false);
        let Some(lease) = self.leases.get(key) else { return false };
        let application = Some(self.counts.health(&key.app));
        let is_last_instance = self.probes.is_some() && self.is_last_instance(key, leaving);
        let deadline = self.deadline(
            lease,
            HoldConditions {
                faults: &self.faults,
                application,
                last_return: self.counts.last_return(&key.app),
                is_last_instance,
                port: self.port(key, lease),
                ..HoldConditions::default()
            },
        );
        if deadline <= now {
            return false;
        }
        // The periodic recheck alone would overshoot the hold's limit.
        if self.bucket(deadline) < lease.bucket {
            self.reschedule(key, deadline, lease.state);
        }
        true
    }

    fn is_last_instance(&self, key: &InstanceKey, leaving: &[(InstanceKey, u64)]) -> bool {
        let siblings = leaving.iter().filter(|(other, _)| other.app == key.app);
        let leaving_up =
            siblings.filter_map(|(other, _)| self.leases.get(other)).filter(|lease| lease.facts.is_up);
        self.counts.routable(&key.app) as usize == leaving_up.count() + 1
    }

    fn port(&self, key: &InstanceKey, lease: &TrackedLease) -> PortStatus {
        let port = match &self.probes {
            Some(probes) if lease.is_client_owned => probes.port(key, lease.facts.renewed),
            _ => PortStatus::Unknown,
        };
        injected!(mutate_port(port))
    }

    /// Holds an expired lease for self-preservation, and reports it again at `until`.
    pub(crate) fn hold(&mut self, key: &InstanceKey, until: LeaseTime) {
        self.reschedule(key, until, LeaseState::Held);
    }

    /// Releases the held leases in `scope`, except those still covered by an `active` scope. Each one is
    /// reported again at the deadline that it has in the scope's new state.
    pub(crate) fn release(
        &mut self,
        scope: &PreservationScope,
        active: impl Fn(&PreservationScope) -> bool,
        new_state: PreservationState<LeaseTime>,
    ) {
        let is_released = |app: &AppName| {
            let scopes = self.counts.scopes_of(app);
            scopes.contains(scope) && !scopes.iter().any(&active)
        };
        let released = self.held.iter().filter(|(app, _)| is_released(app));
        let released: Vec<InstanceKey> = released.flat_map(|(_, keys)| keys.iter().cloned()).collect();
        for key in released {
            if let Some(lease) = self.leases.get(&key) {
                let deadline = self
                    .deadline(lease, HoldConditions { preservation: new_state, ..HoldConditions::default() });
                self.reschedule(&key, deadline, LeaseState::Expiring);
            }
        }
    }

    /// Releases the held leases of applications in which every expiring instance has been replaced.
    pub(crate) fn release_replaced(&mut self, now: LeaseTime) {
        let is_replaced =
            |app: &AppName| self.counts.get(&PreservationScope::Application(app.clone())).expiring == 0;
        let replaced = self.held.iter().filter(|(app, _)| is_replaced(app));
        let replaced: Vec<InstanceKey> = replaced.flat_map(|(_, keys)| keys.iter().cloned()).collect();
        for key in replaced {
            self.reschedule(&key, now, LeaseState::Expiring);
        }
    }

    fn check(&mut self, key: InstanceKey, bucket: u64, now: LeaseTime) -> Option<ExpiredLease> {
        let mut lease = *self.leases.get(&key).filter(|lease| lease.bucket == bucket)?;
        let mut latest_check = now.plus_ms(MAX_CHECK_INTERVAL_MS);
        let unhealthy_at = self.unhealthy_at(&lease);
        if now < unhealthy_at {
            self.reschedule(&key, unhealthy_at.min(latest_check), lease.state);
            return None;
        }
        if !lease.is_unhealthy {
            self.modify(&key, |lease| lease.is_unhealthy = true);
            self.has_newly_overdue = true;
        }
        let overdue_at = self.overdue_at(&lease);
        if now < overdue_at {
            self.reschedule(&key, overdue_at.min(latest_check), lease.state);
            return None;
        }
        self.token_needs.extend(TokenNeed::of(&lease.facts, now));

        let expiry = self.deadline(&lease, HoldConditions::default());
        let path_deadline = self.path_deadline(&lease, &self.faults);
        let expiring_at = path_deadline.minus_ms(self.window_ms(&lease));
        if now < expiring_at {
            latest_check = latest_check.min(expiring_at);
            if path_deadline > expiry {
                lease.state = LeaseState::Inherited;
            }
        } else if !lease.state.is_expiring() {
            self.has_newly_overdue = true;
            lease.state = LeaseState::Expiring;
        }
        if now < path_deadline {
            self.reschedule(&key, path_deadline.min(latest_check), lease.state);
            return None;
        }

        self.reschedule(&key, now.plus_ms(EXPIRY_RETRY_DELAY_MS), lease.state);
        Some(ExpiredLease {
            key,
            renew_seq: lease.renew_seq,
            expiry,
            preserved_until: self.deadline(
                &lease,
                HoldConditions { preservation: PreservationState::Active, ..HoldConditions::default() },
            ),
            exemption: lease.exemption(),
        })
    }

    fn path_deadline(&self, lease: &TrackedLease, faults: &[TimedFault<LeaseTime>]) -> LeaseTime {
        self.deadline(lease, HoldConditions { faults, ..HoldConditions::default() })
    }

    fn deadline(&self, lease: &TrackedLease, conditions: HoldConditions<'_, LeaseTime>) -> LeaseTime {
        let facts = injected!(mutate_path(lease.facts, conditions.faults));
        self.policy.deadline(&facts, conditions).at
    }

    /// When a lease becomes overdue. One that expires between heartbeats is overdue as soon as it is expiring.
    fn overdue_at(&self, lease: &TrackedLease) -> LeaseTime {
        let expiring_after_ms =
            self.policy.lifetime_ms(lease.facts.terms, lease.facts.has_renewed) - self.window_ms(lease);
        lease.facts.started.plus_ms(lease.facts.terms.overdue_after_ms().min(expiring_after_ms))
    }

    /// When a lease stops counting as healthy: once it is overdue, or one interval before its expiry if that is
    /// earlier. When a fault expires its first lease, all others that it affects are then unhealthy too.
    fn unhealthy_at(&self, lease: &TrackedLease) -> LeaseTime {
        let LeaseFacts { started, terms, has_renewed, .. } = lease.facts;
        let last_interval_ms = self.policy.lifetime_ms(terms, has_renewed).saturating_sub(terms.interval_ms);
        self.overdue_at(lease).min(started.plus_ms(last_interval_ms.max(terms.heartbeat_due_ms())))
    }

    /// How long before its deadline a lease is expiring.
    fn window_ms(&self, lease: &TrackedLease) -> u64 {
        let effective_ms = lease.facts.terms.effective_ms();
        let after_missed_heartbeat_ms = effective_ms - lease.facts.terms.missed_heartbeat_ms().unwrap_or(0);
        self.window_ms.min(effective_ms / 3).min(after_missed_heartbeat_ms)
    }

    /// Moves a lease to the bucket of `check_at` and sets its state.
    fn reschedule(&mut self, key: &InstanceKey, check_at: LeaseTime, state: LeaseState) {
        let bucket = self.bucket(check_at);
        self.buckets.entry(bucket).or_default().push(key.clone());
        self.modify(key, |lease| *lease = TrackedLease { bucket, state, ..*lease });
    }

    fn modify(&mut self, key: &InstanceKey, change: impl FnOnce(&mut TrackedLease)) {
        let Some(lease) = self.leases.get_mut(key) else {
            return;
        };
        let before = *lease;
        change(lease);
        let after = *lease;
        self.update_counts(key, Some(&before), Some(&after));
    }

    /// Updates the counts and the index of held leases after a lease has changed.
    fn update_counts(
        &mut self,
        key: &InstanceKey,
        before: Option<&TrackedLease>,
        after: Option<&TrackedLease>,
    ) {
        self.counts.update(
            &key.app,
            before.map(TrackedLease::as_counted),
            after.map(TrackedLease::as_counted),
        );
        let was_held = before.is_some_and(|lease| lease.state == LeaseState::Held);
        let is_held = after.is_some_and(|lease| lease.state == LeaseState::Held);
        if was_held == is_held {
            return;
        }
        if is_held {
            self.held.entry(key.app.clone()).or_default().insert(key.clone());
        } else if let Some(keys) = self.held.get_mut(&key.app) {
            keys.remove(key);
            if keys.is_empty() {
                self.held.remove(&key.app);
            }
        }
    }

    /// Returns the first bucket that starts at or after `at`.
    fn bucket(&self, at: LeaseTime) -> u64 {
        at.0.div_ceil(self.bucket_ms)
    }
}

#[cfg(test)]
mod tests;
