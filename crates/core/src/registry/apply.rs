//! Lease renewal, cancellation and expiry, and the outcome of a command. Commands follow eureka-core's
//! `AbstractInstanceRegistry`.

use std::cmp::Ordering;
use std::sync::Arc;

use super::instance::{Origin, Status, effective_status};
use super::lease::{LeaseOwner, Registration};
use super::mutation::{LeaseEffect, UpdateOptions};
use super::name::InstanceKey;
use super::overrides::{Author, OverrideLifetime};
use super::{Change, ChangeCause, HeartbeatKind, Registry};
use crate::cluster::StorageFormat;

impl Registry {
    /// Advances log time, which is monotonic, and trims expired delta entries. Call this before applying the
    /// commands stamped with `stamped_ms`.
    pub fn advance_time(&mut self, stamped_ms: i64, changes: &mut Vec<Change>) {
        self.commands_to_reject = 0;
        let previous_ms = self.now_ms;
        self.now_ms = previous_ms.max(stamped_ms);
        self.trim_delta(changes);
        self.rehash_histories(previous_ms);
        self.sweep_histories(previous_ms, changes);
    }

    /// Sets the author to record on overrides set by subsequent commands.
    pub fn set_author(&mut self, author: Author) {
        self.author = author;
    }

    /// Renews a lease. The first matching row decides:
    ///
    /// | condition | lease | outcome |
    /// | --- | --- | --- |
    /// | unknown instance | | `NotFound` |
    /// | registration is protected from this origin | not renewed | `Conflict(None)` |
    /// | effective status is `UNKNOWN` and not pinned | not renewed | `NotFound` |
    /// | request has a newer dirty timestamp | renewed; a peer's override is adopted | `NotFound`, to re-register |
    /// | a peer's request has an older one | renewed; owner unchanged | `Conflict` with the stored copy |
    /// | otherwise | renewed | `Done` |
    pub fn renew(
        &mut self,
        key: &InstanceKey,
        last_dirty_ms: Option<i64>,
        overridden: Option<Status>,
        reported: Option<Status>,
        origin: Origin,
        changes: &mut Vec<Change>,
    ) -> CommandOutcome {
        let uses_status_precedence = self.uses_status_precedence();
        // Status precedence ignores the reported status: some clients echo the override in heartbeats.
        let accepts_reported = self.clients_are_authoritative() && !uses_status_precedence;
        let reported = if accepts_reported { reported } else { None };
        let new_origin = if overridden.is_some() {
            self.override_origin(OverrideLifetime::UntilProcessExit)
        } else {
            None
        };
        let lease = self.heartbeat_effect(HeartbeatKind::Renewal);
        let Some(instance) = self.instance_mut(key) else {
            return CommandOutcome::NotFound;
        };
        let existing = instance.registration();
        if existing.is_protected_from(origin) {
            return CommandOutcome::Conflict(None);
        }
        let is_pinned = existing.is_pinned();
        let status = if is_pinned {
            existing.status
        } else {
            effective_status(existing.status, existing.overridden, Some(existing.status), origin)
        };
        if status == Status::Unknown && !is_pinned {
            return CommandOutcome::NotFound;
        }
        let is_from_client = origin == Origin::Client;
        let stored_dirty_ms = if is_from_client && uses_status_precedence {
            existing.client_dirty_ms()
        } else {
            existing.last_dirty_ms
        };
        let dirty_order = last_dirty_ms.map_or(Ordering::Equal, |dirty| dirty.cmp(&stored_dirty_ms));
        let (owner, new_override) = match (dirty_order, is_from_client) {
            (Ordering::Less, false) => (None, None),
            (Ordering::Greater, false) if !is_pinned => {
                (Some(origin.into()), overridden.filter(|status| Some(*status) != existing.overridden))
            }
            _ => (Some(origin.into()), None),
        };
        let visible = status != existing.status || new_override.is_some();
        let previous_lease = existing.lease;
        let update = UpdateOptions { cause: ChangeCause::Renewed(origin), lease, owner, visible };
        let renewed = instance.update(update, |registration| {
            registration.status = status;
            registration.lost_address = false;
            if new_override.is_some() {
                registration.drained = false;
                registration.overridden = new_override;
                registration.override_origin = new_origin;
            }
            registration.reported = reported.or(registration.reported);
        });
        let outcome = match (dirty_order, is_from_client) {
            (Ordering::Greater, _) => CommandOutcome::NotFound,
            (Ordering::Less, false) => {
                CommandOutcome::Conflict(Some(renewed.registration.clone().without_mark()))
            }
            (Ordering::Less, true) | (Ordering::Equal, _) => CommandOutcome::Done,
        };
        let renew_seq = renewed.registration.lease.renew_seq;
        self.publish(key, renewed, update.cause, changes);
        if dirty_order.is_lt() && is_from_client && previous_lease.owner.is_client() {
            let previous_seq = previous_lease.renew_seq;
            changes.push(Change::StaleHeartbeat { key: key.clone(), previous_seq, renew_seq });
        }
        outcome
    }

    pub fn cancel(&mut self, key: &InstanceKey, origin: Origin, changes: &mut Vec<Change>) -> CommandOutcome {
        if self.is_protected_from(key, origin) {
            return CommandOutcome::Conflict(None);
        }
        if origin == Origin::Replication && self.is_migrated_client(key) {
            self.end_inherited_override(key, changes);
            // The cancellation is stale, but other Eureka servers may have applied it. Emit a client
            // registration so that the instance is replicated to them again.
            let update = UpdateOptions {
                cause: ChangeCause::Registered(Origin::Client),
                lease: LeaseEffect::Renewal,
                owner: None,
                visible: false,
            };
            self.update(key, update, changes, |_| {});
            return CommandOutcome::Done;
        }
        let was_registered = self.remove(key, ChangeCause::Cancelled(origin), changes);
        if !was_registered {
            // The lease expired just before the deregistration arrived; treat it as a clean exit.
            self.forget_lost_instance(key, changes);
            return CommandOutcome::NotFound;
        }
        CommandOutcome::Done
    }

    /// Removes the override of a previous process whose deregistration arrived after its successor's registration.
    fn end_inherited_override(&mut self, key: &InstanceKey, changes: &mut Vec<Change>) {
        let is_inherited = self.get(key).is_some_and(|existing| {
            existing.override_origin.as_ref().is_some_and(|origin| {
                origin.lifetime == OverrideLifetime::UntilProcessExit
                    && origin.since_ms < existing.lease.registered_ms
            })
        });
        if is_inherited && self.records_heartbeats() && !self.operator_overrides.contains_key(key) {
            self.remove_status(key, None, None, Origin::Client, changes);
        }
    }

    /// Cancels a lease if its sequence is still `renew_seq`. Returns `NotFound` otherwise.
    pub fn cancel_unrenewed(
        &mut self,
        key: &InstanceKey,
        renew_seq: u64,
        changes: &mut Vec<Change>,
    ) -> CommandOutcome {
        if self.is_unrenewed(key, renew_seq) {
            self.cancel(key, Origin::Client, changes)
        } else {
            CommandOutcome::NotFound
        }
    }

    /// Evicts the given leases, skipping any that were renewed after the leader proposed the expiry.
    pub fn expire(&mut self, leases: &[(InstanceKey, u64)], changes: &mut Vec<Change>) -> CommandOutcome {
        let mut expired = 0;
        for (key, renew_seq) in leases {
            if self.is_unrenewed(key, *renew_seq) && self.remove(key, ChangeCause::Expired, changes) {
                expired += 1;
            }
        }
        CommandOutcome::Expired(expired)
    }

    /// Raises the storage format. It is never lowered.
    ///
    /// This may migrate records without emitting a [`Change`], so the caller must persist the full state.
    pub fn raise_format(&mut self, to: StorageFormat) -> CommandOutcome {
        self.migrate(to);
        self.format = self.format.max(to);
        if self.format >= StorageFormat::SHARED_ADDRESSES {
            self.instances.retire_address_index();
        }
        CommandOutcome::Done
    }

    /// Whether a client's registration wins regardless of timestamps. Format 1 logs replay without this rule.
    pub(super) fn clients_are_authoritative(&self) -> bool {
        self.format >= StorageFormat::AUTHORITATIVE_CLIENTS
    }

    pub(super) fn is_protected_from(&self, key: &InstanceKey, origin: Origin) -> bool {
        // The lookup is only needed for imports.
        origin == Origin::Import && self.get(key).is_some_and(|existing| existing.is_protected_from(origin))
    }

    fn is_unrenewed(&self, key: &InstanceKey, renew_seq: u64) -> bool {
        self.get(key).is_some_and(|existing| existing.lease.renew_seq == renew_seq)
    }

    fn is_migrated_client(&self, key: &InstanceKey) -> bool {
        self.get(key).is_some_and(|existing| existing.lease.owner == LeaseOwner::MigratedClient)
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

/// Limit on the total size of conflict documents per log entry. One batch can hit a large instance
/// repeatedly.
pub const MAX_CONFLICT_BYTES: usize = 4 << 20;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CommandOutcome {
    Done,
    /// The lease does not exist, or the client must register again.
    NotFound,
    /// The write conflicts with the stored registration, which is usually newer than the replicating
    /// server's. Carries that registration unless it was omitted, for example to bound the response size.
    Conflict(Option<Arc<Registration>>),
    /// The instance would exceed [`super::MAX_INSTANCE_BYTES`].
    TooLarge,
    /// The operator override limit ([`super::MAX_OPERATOR_OVERRIDES`]) is reached.
    TooManyOverrides,
    /// The number of leases evicted.
    Expired(u32),
}

/// Omits conflict documents beyond [`MAX_CONFLICT_BYTES`]. Clients can fetch those individually.
pub fn limit_conflict_documents(outcomes: &mut [CommandOutcome]) {
    let mut total_bytes = 0;
    for outcome in outcomes {
        if let CommandOutcome::Conflict(Some(stored)) = outcome {
            total_bytes += stored.instance.bytes().len();
            if total_bytes > MAX_CONFLICT_BYTES {
                *outcome = CommandOutcome::Conflict(None);
            }
        }
    }
}
