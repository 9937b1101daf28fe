//! Reconciles the sources' instances with this cluster and decides what to write. It has no I/O and no clock:
//! the caller supplies the listings, the write results and the time.

mod held_updates;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rs_registry_core::eureka::StatusCounts;
use rs_registry_core::registry::{InstanceKey, Registration, Status};

use self::held_updates::HeldUpdates;
pub(super) use self::held_updates::{HeldUpdate, ListingTimes, RequiredReads};
use super::renewals::RenewalSchedule;
use super::source::{SourceInstance, SourceListing};
use super::writer::ImportTask;
use crate::import::writer::ImportStep;

/// How long an instance is still renewed after a source stops listing it without reporting a deregistration.
/// The source may have restarted, and Eureka servers start empty.
pub(crate) const STALE_GRACE_PERIOD: Duration = Duration::from_secs(5 * 60);

/// A source that suddenly drops over half of its instances, and at least this many, has probably restarted.
const MIN_MASS_REMOVAL: usize = 5;

/// Every instance that any source lists, and its state in this cluster.
#[derive(Debug)]
pub(crate) struct ImportReconciler {
    entries: BTreeMap<InstanceKey, ImportEntry>,
    sources: Vec<SourceCounts>,
    /// Instances whose state in this cluster differs from the sources, except the held ones.
    pending: BTreeSet<InstanceKey>,
    held: HeldUpdates,
    renewals: RenewalSchedule,
}

/// Instance counts by status for one source.
#[derive(Debug, Default)]
struct SourceCounts {
    /// The instances that it lists, excluding stale claims.
    counts: StatusCounts,
    /// The source's reported counts minus ours, due to unreadable instances. `None` if it reports no counts.
    surplus: Option<[i64; Status::ALL.len()]>,
}

impl ImportReconciler {
    pub(crate) fn new(sources: usize) -> Self {
        let sources = (0..sources).map(|_| SourceCounts::default()).collect();
        Self {
            entries: BTreeMap::new(),
            sources,
            pending: BTreeSet::new(),
            held: HeldUpdates::default(),
            renewals: RenewalSchedule::default(),
        }
    }

    pub(crate) fn instance_count(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn application_count(&self) -> usize {
        self.entries.keys().map(|key| &key.app).collect::<HashSet<_>>().len()
    }

    /// Every instance, with the entry that would be imported.
    pub(crate) fn newest_entries(&self) -> impl Iterator<Item = (&InstanceKey, &SourceInstance)> {
        self.entries.iter().filter_map(|(key, entry)| Some((key, &**entry.newest()?)))
    }

    /// The entry of each source that lists this instance.
    pub(crate) fn all_entries(&self, key: &InstanceKey) -> impl Iterator<Item = &SourceInstance> {
        self.entries.get(key).into_iter().flat_map(|entry| &entry.claims).map(|claim| &*claim.listed)
    }

    pub(crate) fn renewed_count(&self) -> usize {
        self.renewals.len()
    }

    /// Applies a source's full registry. If `authoritative`, as for a source without a delta, missing
    /// instances are deleted. Otherwise they are marked stale: the delta would have reported a deletion.
    pub(crate) fn apply_full(
        &mut self,
        source: usize,
        listing: SourceListing,
        authoritative: bool,
        now: Instant,
    ) {
        let before = self.sources[source].counts.total();
        let listed: HashSet<InstanceKey> = listing.listed.iter().map(|(key, _)| key.clone()).collect();
        for (key, listed) in listing.listed {
            self.claim(source, key, listed);
        }
        let claimed = |entry: &ImportEntry| entry.claims.iter().any(|claim| claim.source == source);
        let missing = self.entries.iter().filter(|(key, entry)| claimed(entry) && !listed.contains(*key));
        let missing: Vec<InstanceKey> = missing.map(|(key, _)| key.clone()).collect();
        let is_mass_removal = missing.len() >= MIN_MASS_REMOVAL && missing.len() as u64 * 2 > before;
        for key in missing {
            if authoritative && !is_mass_removal && !self.is_stale(source, &key) {
                self.delete(source, &key);
            } else {
                self.mark_stale(source, &key, now);
            }
        }
        let tracked = &mut self.sources[source];
        tracked.surplus = listing.counts.map(|counts| difference(&counts, &tracked.counts));
    }

    /// Applies a source's delta. Returns `false` if the counts do not match, so changes were missed.
    pub(crate) fn apply_delta(&mut self, source: usize, listing: SourceListing) -> bool {
        for (key, listed) in listing.listed {
            self.claim(source, key, listed);
        }
        for key in listing.deleted {
            self.delete(source, &key);
        }
        let tracked = &self.sources[source];
        match (listing.counts, tracked.surplus) {
            (Some(counts), Some(surplus)) => difference(&counts, &tracked.counts) == surplus,
            _ => true,
        }
    }

    /// Marks all claims of an unresponsive source as stale.
    pub(crate) fn mark_source_stale(&mut self, source: usize, now: Instant) {
        let keys: Vec<InstanceKey> = self.entries.keys().cloned().collect();
        keys.iter().for_each(|key| self.mark_stale(source, key, now));
    }

    /// Stops renewing instances whose grace period has ended, so their leases expire. Returns the count.
    pub(crate) fn expire_stale(&mut self, now: Instant) -> usize {
        let before = self.entries.len();
        self.entries.retain(|key, entry| {
            let claims = entry.claims.len();
            entry.claims.retain(|claim| claim.stale_deadline.is_none_or(|until| until > now));
            let expired = claims > 0 && entry.claims.is_empty();
            if expired {
                self.pending.remove(key);
                self.held.remove(key);
                self.renewals.remove(key);
            }
            !expired
        });
        before - self.entries.len()
    }

    /// Records how an instance was registered in this cluster before the import. Instances that no source
    /// lists are ignored.
    pub(crate) fn record_existing(&mut self, key: &InstanceKey, listed: Arc<SourceInstance>) {
        self.observe_override(key, Some(&listed));
        if let Some(entry) = self.entries.get_mut(key) {
            entry.local = LocalState::Preexisting(listed);
        }
    }

    /// Postpones the overrides that differ at startup: a cached listing may lack a change that was made on the cluster.
    pub(super) fn postpone_overrides(&mut self) {
        for entry in self.entries.values_mut() {
            let (LocalState::Preexisting(existing), Some(listed)) = (&entry.local, entry.newest()) else {
                continue;
            };
            if existing.overridden() == listed.overridden() {
                continue;
            }
            let assumed = if existing.last_dirty_ms() == listed.last_dirty_ms() {
                LocalState::Preexisting(listed.clone())
            } else if listed.overridden().is_none()
                && listed.last_dirty_ms() <= existing.registration.last_updated_ms
            {
                // The override may be meant for the new process. Registering it leaves the override in place.
                LocalState::Unknown
            } else {
                continue;
            };
            entry.postponed = Some(existing.clone());
            entry.local = assumed;
        }
    }

    /// Writes a postponed override if the import owns the instance, the cluster's override is unchanged, and the
    /// listing matches the uncached copy.
    pub(super) fn resume_override(
        &mut self,
        key: &InstanceKey,
        cluster: &SourceInstance,
        uncached: &SourceInstance,
    ) {
        let Some(entry) = self.entries.get_mut(key) else { return };
        let is_confirmed = matches!(&entry.local, LocalState::Registered(listed) if listed.overridden() == uncached.overridden());
        if is_confirmed
            && let Some(existing) = entry.postponed.take()
            && existing.registration.last_updated_ms
                == entry
                    .observed_override
                    .map_or(cluster.registration.last_updated_ms, |observed| observed.since_ms)
        {
            entry.local = LocalState::Preexisting(existing);
            self.refresh(key);
        }
    }

    /// The entry that would be imported.
    pub(super) fn listed(&self, key: &InstanceKey) -> Option<&SourceInstance> {
        self.entries.get(key)?.newest().map(Arc::as_ref)
    }

    pub(super) fn is_owned_elsewhere(&self, key: &InstanceKey) -> bool {
        self.entries.get(key).is_some_and(|entry| matches!(entry.local, LocalState::OwnedElsewhere(_)))
    }

    pub(super) fn owned_elsewhere(&self) -> impl Iterator<Item = &InstanceKey> {
        self.entries.keys().filter(|key| self.is_owned_elsewhere(key))
    }

    /// Records the override of the cluster's copy.
    pub(super) fn observe_override(&mut self, key: &InstanceKey, cluster: Option<&SourceInstance>) {
        let Some(entry) = self.entries.get_mut(key) else { return };
        let observed = cluster.and_then(|cluster| {
            Some(ObservedOverride {
                status: cluster.overridden()?,
                since_ms: cluster.registration.last_updated_ms,
            })
        });
        // A registration also advances the timestamp, but leaves the override as it is.
        let is_set_again = cluster.is_some_and(|cluster| cluster.is_modified)
            && observed.zip(entry.observed_override).is_some_and(|(new, old)| new.since_ms > old.since_ms);
        if is_set_again || observed.map(|new| new.status) != entry.observed_override.map(|old| old.status) {
            entry.observed_override = observed;
            entry.held_since = None;
        }
    }

    /// Offers an instance to the cluster again.
    pub(super) fn retry(&mut self, key: &InstanceKey) {
        self.set_local(key, LocalState::Unknown);
        self.refresh(key);
    }

    /// The operator may have raised a limit or granted a permission since.
    pub(super) fn retry_rejected(&mut self) {
        let rejected =
            self.entries.iter().filter(|(_, entry)| matches!(entry.local, LocalState::Rejected(_)));
        let keys: Vec<InstanceKey> = rejected.map(|(key, _)| key.clone()).collect();
        keys.iter().for_each(|key| self.retry(key));
    }

    /// The number of instances that already matched the sources and have not been written since.
    pub(crate) fn existing_count(&self) -> usize {
        let existing = |entry: &&ImportEntry| match (&entry.local, entry.newest()) {
            (LocalState::Preexisting(existing), Some(listed)) => existing.is_equivalent(listed),
            _ => false,
        };
        self.entries.values().filter(existing).count()
    }

    /// Returns at most `max` tasks that are due. Up to half of the batch is reserved for renewals.
    pub(crate) fn tasks(&self, now: Instant, max: usize) -> Vec<ImportTask> {
        let renewals = || self.renewals.due(now).filter(|key| !self.pending.contains(*key));
        let renewals: Vec<ImportTask> = renewals().take(max).filter_map(|key| self.renewal(key)).collect();
        let pending = self.pending.len().min(max.saturating_sub(renewals.len().min(max / 2)));
        let pending = self.pending.iter().take(pending).filter_map(|key| self.change(key));
        let mut tasks: Vec<ImportTask> = pending.collect();
        let left = max - tasks.len();
        tasks.extend(renewals.into_iter().take(left));
        tasks
    }

    /// The number of instances that differ from the sources, except the held ones.
    pub(crate) fn pending_count(&self) -> usize {
        self.pending.len()
    }

    fn renewal(&self, key: &InstanceKey) -> Option<ImportTask> {
        match &self.entries.get(key)?.local {
            LocalState::Registered(listed) => Some(ImportTask::renew(key.clone(), listed)),
            _ => None,
        }
    }

    fn change(&self, key: &InstanceKey) -> Option<ImportTask> {
        let entry = self.entries.get(key)?;
        let Some(listed) = entry.newest() else { return Some(ImportTask::cancel(key.clone())) };
        Some(match &entry.local {
            LocalState::Preexisting(existing) if existing.is_equivalent(listed) => {
                ImportTask::renew(key.clone(), listed)
            }
            local => {
                let previous = local.listed();
                let observed = entry.observed_override.map(|observed| observed.status);
                let mut overridden = previous.and_then(SourceInstance::overridden);
                // An override that was set on the cluster, such as a drain, ends with the next registration after it.
                // The listing is cached, so a registration that is new to the import may precede the override.
                let has_ended = previous.zip(entry.observed_override).is_some_and(|(previous, observed)| {
                    listed.last_dirty_ms() > previous.last_dirty_ms().max(observed.since_ms)
                });
                if has_ended {
                    overridden = overridden.or(observed);
                } else if observed == listed.overridden() && overridden.or(observed) == observed {
                    // Eureka echoes the cluster's overrides. Setting one again would turn a drain into a plain override.
                    return Some(ImportTask {
                        key: key.clone(),
                        steps: vec![ImportStep::Register(listed.clone())],
                    });
                }
                ImportTask::register(key.clone(), listed, overridden)
            }
        })
    }

    fn claim(&mut self, source: usize, key: InstanceKey, listed: Arc<SourceInstance>) {
        let entry = self.entries.entry(key.clone()).or_default();
        entry.uncached = None;
        let counts = &mut self.sources[source].counts;
        counts.add(listed.status());
        let claim = SourceClaim { source, listed, stale_deadline: None };
        match entry.claims.iter_mut().find(|claim| claim.source == source) {
            Some(previous) => {
                let previous = std::mem::replace(previous, claim);
                previous.remove_from_counts(counts);
            }
            None => entry.claims.push(claim),
        }
        self.refresh(&key);
    }

    /// Drops a source's claim on a deregistered instance, along with any stale claims of other sources.
    fn delete(&mut self, source: usize, key: &InstanceKey) {
        let Some(entry) = self.entries.get_mut(key) else { return };
        let counts = &mut self.sources[source].counts;
        entry.claims.retain(|claim| {
            let is_dropped = claim.source == source || claim.stale_deadline.is_some();
            if is_dropped {
                claim.remove_from_counts(counts);
            }
            !is_dropped
        });
        self.refresh(key);
    }

    fn mark_stale(&mut self, source: usize, key: &InstanceKey, now: Instant) {
        let Some(entry) = self.entries.get_mut(key) else { return };
        let claim = entry.claims.iter_mut().find(|claim| claim.source == source);
        if let Some(claim) = claim.filter(|claim| claim.stale_deadline.is_none()) {
            claim.remove_from_counts(&mut self.sources[source].counts);
            claim.stale_deadline = Some(now + STALE_GRACE_PERIOD);
        }
        self.refresh(key);
    }

    fn is_stale(&self, source: usize, key: &InstanceKey) -> bool {
        let claims = self.entries.get(key).map_or(&[][..], |entry| &entry.claims);
        claims.iter().any(|claim| claim.source == source && claim.stale_deadline.is_some())
    }

    /// Recomputes whether an instance needs a write after a change.
    fn refresh(&mut self, key: &InstanceKey) {
        let Some(entry) = self.entries.get(key) else { return };
        let is_registered = matches!(entry.local, LocalState::Registered(_)) && entry.newest().is_some();
        let needs_write = match (entry.newest(), &entry.local) {
            (None, LocalState::Unknown | LocalState::OwnedElsewhere(_) | LocalState::Rejected(_)) => {
                self.entries.remove(key);
                false
            }
            (None, LocalState::Preexisting(_) | LocalState::Registered(_)) => true,
            (Some(_), LocalState::Unknown | LocalState::Preexisting(_)) => true,
            (Some(listed), LocalState::Registered(local) | LocalState::Rejected(local)) => {
                !listed.is_equivalent(local)
            }
            (Some(listed), LocalState::OwnedElsewhere(local)) => {
                listed.last_dirty_ms() != local.last_dirty_ms()
            }
        };
        self.pending.remove(key);
        self.held.remove(key);
        if needs_write && is_registered {
            self.held.insert(key, self.required_reads(key));
        } else if needs_write {
            self.pending.insert(key.clone());
        } else if let Some(entry) = self.entries.get_mut(key) {
            entry.held_since = None;
        }
    }
}

fn difference(minuend: &StatusCounts, subtrahend: &StatusCounts) -> [i64; Status::ALL.len()] {
    let signed = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
    Status::ALL.map(|status| signed(minuend.count(status)).saturating_sub(signed(subtrahend.count(status))))
}

#[derive(Debug, Default)]
pub(crate) struct ImportEntry {
    pub claims: Vec<SourceClaim>,
    pub local: LocalState,
    observed_override: Option<ObservedOverride>,
    /// Since when a held update has waited, with the same override on the cluster.
    held_since: Option<Instant>,
    /// An uncached copy that has an override. It replaces the claims until a source lists the instance again.
    uncached: Option<Arc<SourceInstance>>,
    /// The cluster's copy at startup, if its override differed.
    postponed: Option<Arc<SourceInstance>>,
}

/// The override that the cluster had when it was last read.
#[derive(Debug, Clone, Copy)]
struct ObservedOverride {
    status: Status,
    /// The `lastUpdatedTimestamp` of the first copy that had it.
    since_ms: i64,
}

/// One source's version of an instance.
#[derive(Debug)]
pub(crate) struct SourceClaim {
    pub source: usize,
    pub listed: Arc<SourceInstance>,
    /// Set if the source may no longer list the instance. The claim is dropped at this time.
    pub stale_deadline: Option<Instant>,
}

/// The state of an instance in this cluster.
#[derive(Debug, Default)]
pub(crate) enum LocalState {
    #[default]
    Unknown,
    /// Registered before the import, and not yet renewed by it.
    Preexisting(Arc<SourceInstance>),
    /// Registered with this data, and renewed by the import.
    Registered(Arc<SourceInstance>),
    /// The cluster receives its heartbeats. Every pass checks whether that still holds.
    OwnedElsewhere(Arc<SourceInstance>),
    /// The cluster rejected this data. It is retried periodically.
    Rejected(Arc<SourceInstance>),
}

impl ImportEntry {
    /// The newest claim: by dirty timestamp, then fresh over stale, then by last renewal.
    fn newest_claim(&self) -> Option<&SourceClaim> {
        let recency = |claim: &&SourceClaim| {
            let Registration { last_dirty_ms, lease, .. } = &claim.listed.registration;
            (*last_dirty_ms, claim.stale_deadline.is_none(), lease.renewed_ms)
        };
        self.claims.iter().max_by_key(recency)
    }

    pub(crate) fn newest(&self) -> Option<&Arc<SourceInstance>> {
        self.newest_claim().map(|claim| self.uncached.as_ref().unwrap_or(&claim.listed))
    }
}

impl SourceClaim {
    pub(crate) fn remove_from_counts(&self, counts: &mut StatusCounts) {
        if self.stale_deadline.is_none() {
            counts.remove(self.listed.status());
        }
    }
}

impl LocalState {
    pub(crate) fn listed(&self) -> Option<&SourceInstance> {
        match self {
            LocalState::Unknown | LocalState::OwnedElsewhere(_) | LocalState::Rejected(_) => None,
            LocalState::Preexisting(listed) | LocalState::Registered(listed) => Some(listed),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TaskOutcome {
    Registered {
        overridden: bool,
    },
    /// The instance was already registered with the same data, and was renewed.
    Confirmed,
    Renewed,
    /// The instance is no longer registered in this cluster, and will be registered again.
    NotFound,
    Cancelled,
    /// Not modified, because its own client or another server owns the lease.
    OwnedElsewhere,
    /// Rejected with this HTTP status.
    Rejected(u16),
}

impl ImportReconciler {
    /// Records the HTTP status of each step of a task.
    pub(crate) fn record_result(&mut self, task: &ImportTask, statuses: &[u16], now: Instant) -> TaskOutcome {
        let steps = || task.steps.iter().zip(statuses.iter().copied());
        if task.removes_override() {
            self.observe_override(&task.key, None);
        }
        let on_registered = steps().find_map(|(step, status)| match step {
            ImportStep::Register(listed) => Some((listed, status)),
            _ => None,
        });
        let outcome = match (on_registered, task.steps.first(), statuses.first()) {
            (Some((listed, status)), ..) => {
                let overridden =
                    steps().any(|(step, status)| matches!(step, ImportStep::SetStatus(_)) && status == 200);
                self.on_registered(&task.key, listed, status, overridden, now)
            }
            (None, Some(ImportStep::Renew(listed)), Some(status)) => {
                self.on_renewed(&task.key, listed, *status, now)
            }
            (None, _, status) => self.on_cancelled(&task.key, status.copied().unwrap_or(0)),
        };
        self.refresh(&task.key);
        outcome
    }

    fn on_registered(
        &mut self,
        key: &InstanceKey,
        listed: &Arc<SourceInstance>,
        status: u16,
        overridden: bool,
        now: Instant,
    ) -> TaskOutcome {
        let (local, outcome) = match status {
            200 => (LocalState::Registered(listed.clone()), TaskOutcome::Registered { overridden }),
            409 => (LocalState::OwnedElsewhere(listed.clone()), TaskOutcome::OwnedElsewhere),
            status => (LocalState::Rejected(listed.clone()), TaskOutcome::Rejected(status)),
        };
        match &local {
            LocalState::Registered(listed) => self.renewals.schedule(key, listed.renewal_interval(), now),
            _ => self.renewals.remove(key),
        }
        self.set_local(key, local);
        outcome
    }

    fn on_renewed(
        &mut self,
        key: &InstanceKey,
        listed: &Arc<SourceInstance>,
        status: u16,
        now: Instant,
    ) -> TaskOutcome {
        match status {
            404 => {
                self.renewals.remove(key);
                self.set_local(key, LocalState::Unknown);
                TaskOutcome::NotFound
            }
            409 => {
                self.renewals.remove(key);
                self.set_local(key, LocalState::OwnedElsewhere(listed.clone()));
                TaskOutcome::OwnedElsewhere
            }
            status => {
                let was_preexisting = self
                    .entries
                    .get(key)
                    .is_some_and(|entry| matches!(entry.local, LocalState::Preexisting(_)));
                self.renewals.reschedule(key, listed.renewal_interval(), now);
                self.set_local(key, LocalState::Registered(listed.clone()));
                match status {
                    200 if was_preexisting => TaskOutcome::Confirmed,
                    200 => TaskOutcome::Renewed,
                    status => TaskOutcome::Rejected(status),
                }
            }
        }
    }

    fn on_cancelled(&mut self, key: &InstanceKey, status: u16) -> TaskOutcome {
        self.renewals.remove(key);
        self.set_local(key, LocalState::Unknown);
        match status {
            200 | 404 => TaskOutcome::Cancelled,
            409 => TaskOutcome::OwnedElsewhere,
            status => TaskOutcome::Rejected(status),
        }
    }

    fn set_local(&mut self, key: &InstanceKey, local: LocalState) {
        if let Some(entry) = self.entries.get_mut(key) {
            entry.local = local;
        }
    }
}

#[cfg(test)]
mod tests;
