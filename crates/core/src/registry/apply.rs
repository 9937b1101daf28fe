//! Lease renewal, cancellation and expiry. Commands follow eureka-core's `AbstractInstanceRegistry` and
//! `InstanceResource`, except as listed in docs/differences.md.

use super::author::{Author, OverrideEnd};
use super::changing::Update;
use super::lease::{LeaseOwner, Registration};
use super::name::Key;
use super::status::{Origin, Status, effective_status};
use super::{Cause, Change, Outcome, Registry};
use crate::cluster::StorageFormat;

impl Registry {
    /// Advances log time, which is monotonic, and trims expired delta entries. Call this before applying the
    /// commands stamped with `stamped_ms`.
    pub fn advance(&mut self, stamped_ms: i64, changes: &mut Vec<Change>) {
        let previous_ms = self.now_ms;
        self.now_ms = previous_ms.max(stamped_ms);
        self.trim_delta(changes);
        self.sweep_histories(previous_ms, changes);
    }

    /// Sets the author to record on overrides set by subsequent commands.
    pub fn act_for(&mut self, author: Author) {
        self.author = author;
    }

    pub fn renew(
        &mut self,
        key: &Key,
        last_dirty_ms: Option<i64>,
        overridden: Option<Status>,
        reported: Option<Status>,
        origin: Origin,
        changes: &mut Vec<Change>,
    ) -> Outcome {
        let has_last_word = self.has_last_word();
        // Status precedence ignores the reported status: some clients echo the override in heartbeats.
        let reported = reported.filter(|_| self.trusts_clients() && !has_last_word);
        let new_origin = overridden.and_then(|_| self.override_origin(OverrideEnd::Process));
        let Some(found) = self.find(key) else {
            return Outcome::NotFound;
        };
        let existing = found.registration();
        if existing.is_protected_from(origin) {
            return Outcome::Conflict(None);
        }
        let is_held = existing.is_held();
        let status = if is_held {
            existing.status
        } else {
            effective_status(existing.status, existing.overridden, Some(existing.status), origin)
        };
        if status == Status::Unknown && !is_held {
            return Outcome::NotFound;
        }
        let is_clients = origin == Origin::Client;
        let stored_dirty_ms =
            if is_clients && has_last_word { existing.client_dirty_ms() } else { existing.last_dirty_ms };
        let client_is_newer = last_dirty_ms.is_some_and(|dirty| dirty > stored_dirty_ms);
        let adopted = overridden.filter(|_| client_is_newer && !is_clients && !is_held);
        let visible =
            status != existing.status || adopted.is_some_and(|status| Some(status) != existing.overridden);

        let is_stale = last_dirty_ms.is_some_and(|dirty| dirty < stored_dirty_ms);
        let is_late = is_stale && !is_clients;
        let previous_lease = existing.lease;
        let owner = (!is_late).then_some(origin.into());
        let update = Update { cause: Cause::Renewed(origin), owner, visible };
        let renewed = found.update(update, |registration| {
            registration.status = status;
            registration.lost_address = false;
            registration.drained &= adopted.is_none_or(|status| Some(status) == registration.overridden);
            if adopted.is_some_and(|status| Some(status) != registration.overridden) {
                registration.overridden = adopted;
                registration.override_origin = new_origin;
            }
            registration.reported = reported.or(registration.reported);
        });
        let newer_here = is_late.then(|| renewed.registration.clone());
        let renew_seq = renewed.registration.lease.renew_seq;
        self.publish(key, renewed, update.cause, changes);
        if is_stale && is_clients && previous_lease.owner.is_client() {
            let previous_seq = previous_lease.renew_seq;
            changes.push(Change::StaleHeartbeat { key: key.clone(), previous_seq, renew_seq });
        }
        if client_is_newer {
            return Outcome::NotFound;
        }
        newer_here.map_or(Outcome::Done, |stored| Outcome::Conflict(Some(stored)))
    }

    pub fn cancel(&mut self, key: &Key, origin: Origin, changes: &mut Vec<Change>) -> Outcome {
        if self.is_protected_from(key, origin) {
            return Outcome::Conflict(None);
        }
        if origin == Origin::Replication && self.is_moved(key) {
            // The cancellation is stale, but other Eureka servers may have applied it. Emit a client
            // registration so that the instance is replicated to them again.
            let update = Update { cause: Cause::Registered(Origin::Client), owner: None, visible: false };
            self.update(key, update, changes, |_| {});
            return Outcome::Done;
        }
        let was_there = self.remove(key, Cause::Cancelled(origin), changes);
        if !was_there {
            // The lease expired just before the deregistration arrived; treat it as a clean exit.
            self.forget_gone(key, changes);
            return Outcome::NotFound;
        }
        Outcome::Done
    }

    /// Cancels a lease if its sequence is still `renew_seq`. Returns `NotFound` otherwise.
    pub fn cancel_unrenewed(&mut self, key: &Key, renew_seq: u64, changes: &mut Vec<Change>) -> Outcome {
        if self.is_unrenewed(key, renew_seq) {
            self.cancel(key, Origin::Client, changes)
        } else {
            Outcome::NotFound
        }
    }

    /// Evicts the given leases, except those whose sequence shows a renewal since the leader proposed this.
    pub fn expire(&mut self, leases: &[(Key, u64)], changes: &mut Vec<Change>) -> Outcome {
        let mut expired = 0;
        for (key, renew_seq) in leases {
            if self.is_unrenewed(key, *renew_seq) && self.remove(key, Cause::Expired, changes) {
                expired += 1;
            }
        }
        Outcome::Expired(expired)
    }

    /// Raises the storage format. It is never lowered.
    ///
    /// This may migrate records without emitting a [`Change`], so the caller must persist the full state.
    pub fn raise_format(&mut self, to: StorageFormat) -> Outcome {
        if self.format < StorageFormat::ALERTS && to >= StorageFormat::ALERTS {
            self.migrate_to_alerts();
        }
        self.format = self.format.max(to);
        if self.format >= StorageFormat::SHARED_ADDRESSES {
            self.instances.retire_address_index();
        }
        Outcome::Done
    }

    /// Whether a client's registration wins regardless of timestamps. Format 1 logs replay without this rule.
    pub(super) fn trusts_clients(&self) -> bool {
        self.format >= StorageFormat::TRUSTS_CLIENTS
    }

    pub(super) fn is_protected_from(&self, key: &Key, origin: Origin) -> bool {
        // The lookup is only needed for imports.
        origin == Origin::Import && self.get(key).is_some_and(|existing| existing.is_protected_from(origin))
    }

    fn is_unrenewed(&self, key: &Key, renew_seq: u64) -> bool {
        self.get(key).is_some_and(|existing| existing.lease.renew_seq == renew_seq)
    }

    fn is_moved(&self, key: &Key) -> bool {
        self.get(key).is_some_and(|existing| existing.lease.owner == LeaseOwner::MovedClient)
    }
}

impl Registration {
    /// Whether `origin` is barred from modifying this registration: imports may only modify imported
    /// instances.
    pub(super) fn is_protected_from(&self, origin: Origin) -> bool {
        origin == Origin::Import && self.lease.owner != LeaseOwner::Import
    }

    pub(super) fn stamp_service_up(&mut self, now_ms: i64) {
        if self.status == Status::Up && self.lease.service_up_ms == 0 {
            self.lease.service_up_ms = now_ms;
        }
    }
}
