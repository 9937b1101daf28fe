//! The primitives behind every command: put, update and remove an instance. Each maintains the state hash,
//! the delta and the application histories, and appends its events to `changes`.

use std::sync::Arc;

use super::Registry;
use super::alert_record::AlertEvent;
use super::delta::{DELTA_RETENTION_MS, DeltaEntry, DroppedDeltaEntry};
use super::health_state::HealthKey;
use super::heartbeat::{Heartbeat, HeartbeatKind};
use super::instance::Origin;
use super::instances::InstanceEntry;
use super::lease::{Action, Lease, LeaseOwner, Registration};
use super::mark::ProbeMark;
use super::name::{AppName, InstanceKey};
use super::overrides::OperatorOverride;
use super::self_preservation::{PreservationScope, SelfPreservation};
use super::state_hash::{StateHash, delta_entry_hash};
use crate::cluster::StorageFormat;

/// What an update means for the lease.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LeaseEffect {
    None,
    Overdue,
    Renewal,
    /// A renewal that shows that the instance is alive.
    Heartbeat(Heartbeat),
}

/// The parameters of an in-place update.
#[derive(Clone, Copy)]
pub(super) struct UpdateOptions {
    pub cause: ChangeCause,
    pub lease: LeaseEffect,
    /// The new lease owner; `None` keeps the current one.
    pub owner: Option<LeaseOwner>,
    /// Whether the update is visible to readers.
    pub visible: bool,
}

/// A mutable borrow of an instance and of the registry state needed to update it.
pub(super) struct InstanceHandle<'r> {
    entry: &'r mut InstanceEntry,
    hash: &'r mut StateHash,
    sequence: &'r mut u64,
    now_ms: i64,
}

/// The result of [`InstanceHandle::update`], to be passed to [`Registry::publish`].
pub(super) struct AppliedUpdate {
    pub registration: Arc<Registration>,
    /// The registration before the update; `None` if the update was only a renewal.
    previous: Option<Arc<Registration>>,
    /// Whether the update is visible in instance documents.
    is_in_delta: bool,
    /// The lease before the update, if that set or cleared its overdue mark.
    previous_lease: Option<Box<Lease>>,
}

impl InstanceHandle<'_> {
    pub(super) fn registration(&self) -> &Registration {
        &self.entry.registration
    }

    /// Updates the lease and applies `change`. No event is emitted until [`Registry::publish`].
    pub(super) fn update(
        self,
        UpdateOptions { lease, owner, visible, .. }: UpdateOptions,
        change: impl FnOnce(&mut Registration),
    ) -> AppliedUpdate {
        let InstanceHandle { entry, hash, sequence, now_ms } = self;
        *sequence += 1;
        hash.remove(entry.hash());
        let disproves_crash = matches!(lease, LeaseEffect::Heartbeat(_))
            && entry.registration.lease.mark.is_some_and(ProbeMark::is_crash);
        let visible = visible || disproves_crash;
        // This update may clear `lost_address`, which must be emitted as a `Put`.
        let previous = (visible || entry.registration.lost_address).then(|| entry.registration.clone());
        let registration = Arc::make_mut(&mut entry.registration);
        let is_overdue = match lease {
            LeaseEffect::Overdue => true,
            LeaseEffect::Heartbeat(heartbeat) => heartbeat.is_overdue,
            LeaseEffect::None | LeaseEffect::Renewal => registration.lease.is_overdue(),
        };
        let previous_lease =
            (is_overdue != registration.lease.is_overdue()).then(|| Box::new(registration.lease));
        if let Some(heartbeat) = &mut registration.lease.heartbeat {
            heartbeat.is_overdue = is_overdue;
            heartbeat.has_timed_out |= matches!(lease, LeaseEffect::Overdue);
        }
        if matches!(lease, LeaseEffect::Renewal | LeaseEffect::Heartbeat(_)) {
            registration.lease.renewed_ms = now_ms;
            registration.lease.renew_seq = *sequence;
        }
        if let LeaseEffect::Heartbeat(heartbeat) = lease {
            registration.lease.heartbeat = Some(heartbeat);
        }
        if disproves_crash {
            registration.lease.mark = None;
            registration.last_updated_ms = now_ms;
        }
        registration.lease.owner = owner.unwrap_or(registration.lease.owner);
        change(registration);
        if visible {
            registration.action = Action::Modified;
        }
        hash.add(entry.hash());
        AppliedUpdate {
            registration: entry.registration.clone(),
            previous,
            is_in_delta: visible,
            previous_lease,
        }
    }
}

impl Registry {
    pub(super) fn heartbeat_effect(&self, kind: HeartbeatKind) -> LeaseEffect {
        self.heartbeat(kind).map_or(LeaseEffect::Renewal, LeaseEffect::Heartbeat)
    }

    /// An operator's action is no sign of life, but older formats renew the lease on every update.
    pub(super) fn operator_effect(&self) -> LeaseEffect {
        if self.records_heartbeats() { LeaseEffect::None } else { LeaseEffect::Renewal }
    }

    pub(super) fn put(
        &mut self,
        key: InstanceKey,
        registration: Arc<Registration>,
        cause: ChangeCause,
        changes: &mut Vec<Change>,
    ) {
        let entry = InstanceEntry::new(&key, registration.clone());
        self.hash.add(entry.hash());
        let (key, previous) = self.instances.put(key, entry);
        match &previous {
            Some(previous) => self.hash.remove(previous.hash()),
            None => self.record_arrival(&key, &registration, changes),
        }
        let previous = previous.map(|previous| previous.registration);
        self.track_availability(&key, [previous.as_deref(), Some(&registration)], cause, changes);
        changes.push(Change::Put { key: key.clone(), registration: registration.clone(), previous, cause });
        self.add_to_delta(key, registration, None, changes);
    }

    /// Updates the lease and applies `change`. Does nothing if the instance is not registered.
    pub(super) fn update(
        &mut self,
        key: &InstanceKey,
        update: UpdateOptions,
        changes: &mut Vec<Change>,
        change: impl FnOnce(&mut Registration),
    ) {
        if let Some(found) = self.instance_mut(key) {
            let updated = found.update(update, change);
            self.publish(key, updated, update.cause, changes);
        }
    }

    /// Borrows an instance for [`InstanceHandle::update`], so a read-modify-write needs only one lookup.
    pub(super) fn instance_mut(&mut self, key: &InstanceKey) -> Option<InstanceHandle<'_>> {
        let Registry { instances, hash, sequence, now_ms, .. } = self;
        let entry = instances.get_mut(key)?;
        Some(InstanceHandle { entry, hash, sequence, now_ms: *now_ms })
    }

    /// Appends an update to `changes`, and to the delta if it is visible to readers.
    pub(super) fn publish(
        &mut self,
        key: &InstanceKey,
        AppliedUpdate { registration, previous, is_in_delta, previous_lease }: AppliedUpdate,
        cause: ChangeCause,
        changes: &mut Vec<Change>,
    ) {
        if previous.is_some() {
            self.track_availability(key, [previous.as_deref(), Some(&registration)], cause, changes);
            changes.push(Change::Put {
                key: key.clone(),
                registration: registration.clone(),
                previous,
                cause,
            });
            if is_in_delta {
                self.add_to_delta(key.clone(), registration, None, changes);
            }
        } else {
            changes.push(Change::Renewed { key: key.clone(), lease: registration.lease, cause });
            if let Some(lease) = previous_lease {
                let previous = Arc::new(Registration { lease: *lease, ..Registration::clone(&registration) });
                self.track_availability(key, [Some(&previous), Some(&registration)], cause, changes);
                changes.push(Change::Liveness { key: key.clone(), registration, previous });
            }
        }
    }

    pub(super) fn remove(
        &mut self,
        key: &InstanceKey,
        cause: ChangeCause,
        changes: &mut Vec<Change>,
    ) -> bool {
        let Some(mut entry) = self.instances.remove(key) else {
            return false;
        };
        self.hash.remove(entry.hash());

        let mut last = (*entry.registration).clone();
        last.action = Action::Deleted;
        last.last_updated_ms = self.now_ms;
        last.lease.evicted_ms = self.now_ms;
        last.lease.owner = match cause {
            // An import may restore such an instance, because its client never registered here.
            ChangeCause::Cancelled(Origin::Client)
                if self.format >= StorageFormat::INITIAL_REGISTRY
                    && last.lease.owner == LeaseOwner::Import =>
            {
                LeaseOwner::MigratedClient
            }
            ChangeCause::Cancelled(origin) => origin.into(),
            _ => LeaseOwner::Expired,
        };
        let previous = std::mem::replace(&mut entry.registration, Arc::new(last));
        self.record_departure(key, &previous, cause, changes);
        self.track_availability(key, [Some(&previous), None], cause, changes);
        changes.push(Change::Removed { key: key.clone(), previous, cause });
        let hash = entry.hash();
        self.add_to_delta(key.clone(), entry.registration, Some(hash), changes);
        true
    }

    /// Adds a change to the delta. For a removal, `deleted` is the hash of the instance's final registration.
    fn add_to_delta(
        &mut self,
        key: InstanceKey,
        registration: Arc<Registration>,
        deleted: Option<u64>,
        changes: &mut Vec<Change>,
    ) {
        let seq = self.next_sequence();
        let last = deleted.map(|_| registration.clone());
        let entry = DeltaEntry { at_ms: self.now_ms, key: key.clone(), deleted: last };
        let hash = delta_entry_hash(seq, &entry, deleted.unwrap_or(0));
        self.hash.add(hash);
        if let Some(replaced) = self.delta.add(seq, entry, hash) {
            self.record_dropped_entry(replaced, changes);
        }
        changes.push(Change::DeltaAdded { seq, key, registration });
        self.trim_delta(changes);
    }

    pub(super) fn trim_delta(&mut self, changes: &mut Vec<Change>) {
        let horizon_ms = self.now_ms.saturating_sub(DELTA_RETENTION_MS);
        while let Some(expired) = self.delta.pop_expired(horizon_ms) {
            self.record_dropped_entry(expired, changes);
        }
    }

    fn record_dropped_entry(
        &mut self,
        DroppedDeltaEntry { seq, key, hash }: DroppedDeltaEntry,
        changes: &mut Vec<Change>,
    ) {
        self.hash.remove(hash);
        changes.push(Change::DeltaDropped { seq, key });
    }

    pub(super) fn next_sequence(&mut self) -> u64 {
        self.sequence += 1;
        self.sequence
    }
}

/// The operation that changed an instance, and its origin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeCause {
    /// Includes metadata updates, which re-register the instance.
    Registered(Origin),
    Renewed(Origin),
    StatusSet(Origin),
    StatusRemoved(Origin),
    /// Not visible to readers until the client registers again.
    DrainFinished,
    /// Formats 5 and 6 set [`Registration::lost_address`]. Not a renewal, and not visible to readers.
    AddressLost,
    /// Not a renewal, and not visible to Eureka clients.
    Overdue,
    /// Not a renewal. Changes [`Lease::mark`] or [`Lease::is_direct`].
    Probed,
    Cancelled(Origin),
    Expired,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// The instance was added or updated. `previous` is `None` if it is new.
    Put {
        key: InstanceKey,
        registration: Arc<Registration>,
        previous: Option<Arc<Registration>>,
        cause: ChangeCause,
    },
    /// The instance was removed. `previous` is its last registration.
    Removed { key: InstanceKey, previous: Arc<Registration>, cause: ChangeCause },
    /// An update in which readers see at most a new renewal timestamp. It renewed the lease if `renew_seq` changed.
    Renewed { key: InstanceKey, lease: Lease, cause: ChangeCause },
    /// Emitted after a `Renewed` that set or cleared the overdue mark.
    Liveness { key: InstanceKey, registration: Arc<Registration>, previous: Arc<Registration> },
    /// Emitted after a renewal whose `lastDirtyTimestamp` is older than the stored registration's, which
    /// suggests a second process with the same instance ID. Diagnostic only: it changes no state.
    StaleHeartbeat { key: InstanceKey, previous_seq: u64, renew_seq: u64 },
    /// An entry was added to the delta. Sequences are increasing, and any earlier entry for the key is
    /// dropped first.
    DeltaAdded { seq: u64, key: InstanceKey, registration: Arc<Registration> },
    /// An entry left the delta because it was superseded or aged out.
    DeltaDropped { seq: u64, key: InstanceKey },
    /// An operator override was set or removed (`None`). The instance may not be registered.
    OperatorOverrideChanged { key: InstanceKey, record: Option<OperatorOverride> },
    /// An application's format 6 churn record changed: an instance was lost, added or forgotten.
    ChurnUpdated { app: AppName },
    /// A health state record was written or removed.
    HealthRecord(HealthKey),
    /// An alert transition. `None` is a format 6 update without a notification; it still occupies a position
    /// in the change history, as it does on older nodes.
    Alert(Option<Arc<AlertEvent>>),
    /// Self-preservation was activated, updated or deactivated in a scope. No instance changed.
    SelfPreservation { scope: PreservationScope, active: Option<SelfPreservation> },
}
