//! The primitives behind every command: put, update and remove an instance. Each maintains the state hash,
//! the delta and the application histories, and appends its events to `changes`.

use std::sync::Arc;

use super::delta::{DELTA_RETENTION_MS, DeltaEntry, Dropped};
use super::instances::Entry;
use super::lease::{Action, LeaseOwner, Registration};
use super::name::Key;
use super::state_hash::{StateHash, delta_entry_hash};
use super::{Cause, Change, Registry};

/// The parameters of an in-place update. Every update also renews the lease.
#[derive(Clone, Copy)]
pub(super) struct Update {
    pub cause: Cause,
    /// The new lease owner; `None` keeps the current one.
    pub owner: Option<LeaseOwner>,
    /// Whether the update is visible to readers.
    pub visible: bool,
}

/// A mutable borrow of an instance and of the registry state that an update to it touches.
pub(super) struct Found<'r> {
    entry: &'r mut Entry,
    hash: &'r mut StateHash,
    sequence: &'r mut u64,
    now_ms: i64,
}

/// The result of [`InstanceHandle::update`], to be passed to [`Registry::publish`].
pub(super) struct Updated {
    pub registration: Arc<Registration>,
    /// The registration before the update; `None` if the update was only a renewal.
    former: Option<Arc<Registration>>,
    /// Whether the update is visible in instance documents.
    is_in_delta: bool,
}

impl Found<'_> {
    pub(super) fn registration(&self) -> &Registration {
        &self.entry.registration
    }

    /// Renews the lease and applies `change`. No event is emitted until [`Registry::publish`].
    pub(super) fn update(
        self,
        Update { owner, visible, .. }: Update,
        change: impl FnOnce(&mut Registration),
    ) -> Updated {
        let Found { entry, hash, sequence, now_ms } = self;
        *sequence += 1;
        hash.remove(entry.hash());
        // This update may clear `lost_address`, which must be emitted as a `Put`.
        let former = (visible || entry.registration.lost_address).then(|| entry.registration.clone());
        let registration = Arc::make_mut(&mut entry.registration);
        registration.lease.renewed_ms = now_ms;
        registration.lease.renew_seq = *sequence;
        registration.lease.owner = owner.unwrap_or(registration.lease.owner);
        change(registration);
        if visible {
            registration.action = Action::Modified;
        }
        hash.add(entry.hash());
        Updated { registration: entry.registration.clone(), former, is_in_delta: visible }
    }
}

impl Registry {
    pub(super) fn put(
        &mut self,
        key: Key,
        registration: Arc<Registration>,
        cause: Cause,
        changes: &mut Vec<Change>,
    ) {
        let entry = Entry::new(&key, registration.clone());
        self.hash.add(entry.hash());
        let (key, former) = self.instances.put(key, entry);
        match &former {
            Some(former) => self.hash.remove(former.hash()),
            None => self.note_arrival(&key, &registration, changes),
        }
        let former = former.map(|former| former.registration);
        self.track_availability(&key, [former.as_deref(), Some(&registration)], cause, changes);
        changes.push(Change::Put { key: key.clone(), registration: registration.clone(), former, cause });
        self.add_to_delta(key, registration, None, changes);
    }

    /// Renews the lease and applies `change`. Does nothing if the instance is not registered.
    pub(super) fn update(
        &mut self,
        key: &Key,
        update: Update,
        changes: &mut Vec<Change>,
        change: impl FnOnce(&mut Registration),
    ) {
        if let Some(found) = self.find(key) {
            let updated = found.update(update, change);
            self.publish(key, updated, update.cause, changes);
        }
    }

    /// Borrows an instance for [`InstanceHandle::update`], so a read-modify-write needs only one lookup.
    pub(super) fn find(&mut self, key: &Key) -> Option<Found<'_>> {
        let Registry { instances, hash, sequence, now_ms, .. } = self;
        let entry = instances.get_mut(key)?;
        Some(Found { entry, hash, sequence, now_ms: *now_ms })
    }

    /// Appends an update to `changes`, and to the delta if it is visible to readers.
    pub(super) fn publish(
        &mut self,
        key: &Key,
        Updated { registration, former, is_in_delta }: Updated,
        cause: Cause,
        changes: &mut Vec<Change>,
    ) {
        if former.is_some() {
            self.track_availability(key, [former.as_deref(), Some(&registration)], cause, changes);
            changes.push(Change::Put { key: key.clone(), registration: registration.clone(), former, cause });
            if is_in_delta {
                self.add_to_delta(key.clone(), registration, None, changes);
            }
        } else {
            changes.push(Change::Renewed { key: key.clone(), lease: registration.lease, cause });
        }
    }

    /// Flags an instance whose address was taken over. This does not renew the lease or change its document.
    pub(super) fn lose_address(&mut self, key: &Key, changes: &mut Vec<Change>) {
        let Registry { instances, hash, .. } = self;
        let Some(entry) = instances.get_mut(key) else {
            return;
        };
        hash.remove(entry.hash());
        let former = entry.registration.clone();
        Arc::make_mut(&mut entry.registration).lost_address = true;
        hash.add(entry.hash());
        let registration = entry.registration.clone();
        let cause = Cause::AddressLost;
        changes.push(Change::Put { key: key.clone(), registration, former: Some(former), cause });
    }

    pub(super) fn remove(&mut self, key: &Key, cause: Cause, changes: &mut Vec<Change>) -> bool {
        let Some(mut entry) = self.instances.remove(key) else {
            return false;
        };
        self.hash.remove(entry.hash());

        let mut last = (*entry.registration).clone();
        last.action = Action::Deleted;
        last.last_updated_ms = self.now_ms;
        last.lease.evicted_ms = self.now_ms;
        last.lease.owner = match cause {
            Cause::Cancelled(origin) => origin.into(),
            _ => LeaseOwner::Nobody,
        };
        let former = std::mem::replace(&mut entry.registration, Arc::new(last));
        self.note_departure(key, &former, cause, changes);
        self.track_availability(key, [Some(&former), None], cause, changes);
        changes.push(Change::Removed { key: key.clone(), former, cause });
        let hash = entry.hash();
        self.add_to_delta(key.clone(), entry.registration, Some(hash), changes);
        true
    }

    /// Adds a change to the delta. For a removal, `deleted` is the hash of the instance's final registration.
    fn add_to_delta(
        &mut self,
        key: Key,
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
            self.note_dropped(replaced, changes);
        }
        changes.push(Change::DeltaAdded { seq, key, registration });
        self.trim_delta(changes);
    }

    pub(super) fn trim_delta(&mut self, changes: &mut Vec<Change>) {
        let horizon_ms = self.now_ms.saturating_sub(DELTA_RETENTION_MS);
        while let Some(outdated) = self.delta.pop_outdated(horizon_ms) {
            self.note_dropped(outdated, changes);
        }
    }

    fn note_dropped(&mut self, Dropped { seq, key, hash }: Dropped, changes: &mut Vec<Change>) {
        self.hash.remove(hash);
        changes.push(Change::DeltaDropped { seq, key });
    }

    pub(super) fn next_sequence(&mut self) -> u64 {
        self.sequence += 1;
        self.sequence
    }
}
