//! Status overrides: their sources, authors, lifetimes and precedence.
//!
//! | source | set by | lasts until |
//! | --- | --- | --- |
//! | an operator | a persistent status request | it is removed |
//! | the process or its hook | Eureka's status endpoint | the process exits |
//! | the client | an override in its document | its next registration |
//!
//! An operator override takes precedence, except that an operator's `UP` does not block other overrides.
//! Without an override, readers see the status from the client's latest registration.
//!
//! Formats before [`StorageFormat::STATUS_PRECEDENCE`] use Eureka's rules instead.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::instance::{Origin, Status};
use super::lease::Registration;
use super::mutation::{LeaseEffect, UpdateOptions};
use super::name::InstanceKey;
use super::state_hash::operator_override_hash;
use super::{Change, ChangeCause, CommandOutcome, Registry};
use crate::cluster::StorageFormat;

struct NewOverride {
    status: Status,
    override_origin: Option<Arc<OverrideOrigin>>,
    lease: LeaseEffect,
}

impl Registry {
    /// Whether the precedence rules above apply instead of Eureka's.
    pub(super) fn uses_status_precedence(&self) -> bool {
        self.format >= StorageFormat::STATUS_PRECEDENCE
    }

    /// The origin to record for an override set by the current command. `None` if the format has no authors.
    pub(super) fn override_origin(&self, lifetime: OverrideLifetime) -> Option<Arc<OverrideOrigin>> {
        let records_authors = self.format >= StorageFormat::COMMAND_AUTHORS;
        let lifetime = if self.uses_status_precedence() { lifetime } else { OverrideLifetime::default() };
        let origin = || OverrideOrigin {
            since_ms: self.now_ms,
            author: self.author.clone(),
            lifetime,
            expires_ms: None,
        };
        records_authors.then(|| Arc::new(origin()))
    }

    /// Overrides the status of an instance. `until_removed` makes it an operator override.
    pub fn set_status(
        &mut self,
        key: &InstanceKey,
        status: Status,
        last_dirty_ms: Option<i64>,
        until_removed: bool,
        origin: Origin,
        changes: &mut Vec<Change>,
    ) -> CommandOutcome {
        let is_operator = until_removed && origin == Origin::Client && self.uses_status_precedence();
        let lifetime =
            if is_operator { OverrideLifetime::UntilRemoved } else { OverrideLifetime::UntilProcessExit };
        let lease = if is_operator { self.operator_effect() } else { self.status_call_effect(key, status) };
        let new = NewOverride { status, override_origin: self.override_origin(lifetime), lease };
        self.set_override(key, new, last_dirty_ms, origin, changes)
    }

    /// Eureka's status call renews the lease for any caller. It counts as a heartbeat only for a client that sends no
    /// real ones, and only if it repeats that client's status.
    fn status_call_effect(&self, key: &InstanceKey, status: Status) -> LeaseEffect {
        let repeated = self.get(key).filter(|existing| existing.status == status || existing.is_pinned());
        match repeated.and_then(|existing| self.repeated_heartbeat(existing, true)) {
            Some(heartbeat) if heartbeat.kind.is_proof_of_life() => LeaseEffect::Heartbeat(heartbeat),
            _ => LeaseEffect::Renewal,
        }
    }

    /// Takes an instance out of service until its process exits.
    pub fn start_drain(&mut self, key: &InstanceKey, changes: &mut Vec<Change>) -> CommandOutcome {
        let override_origin = self.override_origin(OverrideLifetime::UntilProcessExit);
        let new =
            NewOverride { status: Status::OutOfService, override_origin, lease: self.operator_effect() };
        self.set_override(key, new, None, Origin::Client, changes)
    }

    /// Sets an operator override that [`Self::expire_override`] removes after `duration_ms`.
    pub fn set_timed_override(
        &mut self,
        key: &InstanceKey,
        status: Status,
        duration_ms: u64,
        changes: &mut Vec<Change>,
    ) -> CommandOutcome {
        let expires_ms = Some(self.now_ms.saturating_add_unsigned(duration_ms));
        let timed = |origin| Arc::new(OverrideOrigin { expires_ms, ..Arc::unwrap_or_clone(origin) });
        let override_origin = self.override_origin(OverrideLifetime::UntilRemoved).map(timed);
        let new = NewOverride { status, override_origin, lease: self.operator_effect() };
        self.set_override(key, new, None, Origin::Client, changes)
    }

    /// A no-op unless the override has expired: an operator may have replaced it since the leader's check.
    pub fn expire_override(&mut self, key: &InstanceKey, changes: &mut Vec<Change>) -> CommandOutcome {
        if !self.operator_overrides.get(key).is_some_and(|record| record.is_expired(self.now_ms)) {
            return CommandOutcome::NotFound;
        }
        // A drain or hook may have replaced an operator's UP, and must stay in effect.
        if self
            .get(key)
            .is_some_and(|existing| !existing.has_override_lifetime(OverrideLifetime::UntilRemoved))
        {
            self.set_operator_override(key, None, changes);
            return CommandOutcome::Done;
        }
        self.remove_status(key, None, None, Origin::Client, changes)
    }

    fn set_override(
        &mut self,
        key: &InstanceKey,
        NewOverride { status, override_origin, lease }: NewOverride,
        last_dirty_ms: Option<i64>,
        origin: Origin,
        changes: &mut Vec<Change>,
    ) -> CommandOutcome {
        let is_operator =
            override_origin.as_ref().is_some_and(|it| it.lifetime == OverrideLifetime::UntilRemoved);
        let existing = self.get(key).cloned();
        if is_operator {
            if existing.is_none() && !self.operator_overrides.contains_key(key) {
                return CommandOutcome::NotFound;
            }
            if !self.has_override_capacity(key) {
                return CommandOutcome::TooManyOverrides;
            }
        }
        if is_operator && let Some(origin) = &override_origin {
            self.set_operator_override(
                key,
                Some(OperatorOverride { status, origin: origin.clone() }),
                changes,
            );
        }
        let Some(existing) = existing else {
            return if is_operator { CommandOutcome::Done } else { CommandOutcome::NotFound };
        };
        if origin == Origin::Import && !existing.is_writable_by_import() {
            return CommandOutcome::Conflict(None);
        }
        let differs = existing.status != status;
        // Record the override even if the status matches: the client may report `UP` next, and a process that
        // is shutting down must not receive traffic.
        let needs_override = self.uses_status_precedence()
            && status != Status::Up
            && (existing.overridden != Some(status)
                || existing.has_override_lifetime(OverrideLifetime::UntilNextRegistration));
        let is_set = is_operator || (differs || needs_override) && !existing.is_pinned();
        // Changing only the author or lifetime is invisible to readers, because documents include neither.
        // An operator's `UP` overrules a mark, though.
        let is_visible =
            is_set && (differs || existing.overridden != Some(status) || existing.lease.mark.is_some());
        let now_ms = self.now_ms;
        let cause = ChangeCause::StatusSet(origin);
        let update = UpdateOptions { cause, lease, owner: None, visible: is_visible };
        self.update(key, update, changes, |registration| {
            registration.drained = false;
            if is_set {
                registration.overridden = Some(status);
                registration.override_origin = override_origin;
            }
            if is_visible {
                registration.set_visible_status(status, last_dirty_ms, now_ms);
                registration.stamp_service_up(now_ms);
            }
        });
        if is_set
            && !is_visible
            && let Some(registration) = self.get(key).cloned()
        {
            changes.push(Change::Put { key: key.clone(), registration, previous: Some(existing), cause });
        }
        CommandOutcome::Done
    }

    /// Removes an instance's override. `status` applies only if the client's own status is not known.
    ///
    /// Peers also replicate this when a drained instance restarts, so a replicated request does not remove an
    /// operator override.
    pub fn remove_status(
        &mut self,
        key: &InstanceKey,
        status: Option<Status>,
        last_dirty_ms: Option<i64>,
        origin: Origin,
        changes: &mut Vec<Change>,
    ) -> CommandOutcome {
        let existing = self.get(key).cloned();
        if origin == Origin::Import
            && existing.as_ref().is_some_and(|existing| !existing.is_writable_by_import())
        {
            return CommandOutcome::Conflict(None);
        }
        let preserves_operator_override =
            origin == Origin::Replication && self.format >= StorageFormat::INDEPENDENT_SITES;
        let had_operator_override = origin != Origin::Import
            && !preserves_operator_override
            && self.set_operator_override(key, None, changes);
        let Some(existing) = existing else {
            return if had_operator_override { CommandOutcome::Done } else { CommandOutcome::NotFound };
        };
        let restored_status = if self.uses_status_precedence() {
            existing.client_status().or(status)
        } else if self.clients_are_authoritative() {
            status.or(existing.reported).or_else(|| existing.client_status())
        } else {
            status
        };
        // An older format's rules can leave a status that is neither the client's nor an override.
        let is_inconsistent = self.uses_status_precedence()
            && restored_status.is_some_and(|restored_status| restored_status != existing.status);
        let is_preserved =
            preserves_operator_override && existing.has_override_lifetime(OverrideLifetime::UntilRemoved);
        let is_changed = (existing.overridden.is_some() || is_inconsistent) && !is_preserved;
        let stamps_up = status.is_none() || self.uses_status_precedence();
        let now_ms = self.now_ms;
        let lease = if had_operator_override { self.operator_effect() } else { LeaseEffect::Renewal };
        let update = UpdateOptions {
            cause: ChangeCause::StatusRemoved(origin),
            lease,
            owner: None,
            visible: is_changed,
        };
        self.update(key, update, changes, |registration| {
            if is_changed {
                registration.overridden = None;
                registration.override_origin = None;
                registration.drained = false;
                registration.set_visible_status(
                    restored_status.unwrap_or(Status::Unknown),
                    last_dirty_ms,
                    now_ms,
                );
                if stamps_up {
                    registration.stamp_service_up(now_ms);
                }
            }
        });
        CommandOutcome::Done
    }

    /// Marks a drain as finished, so that the client's next registration clears `OUT_OF_SERVICE`. Returns
    /// `NotFound` if the instance is no longer out of service, and `Conflict` if an operator override would
    /// keep the next process out of rotation.
    pub fn finish_drain(&mut self, key: &InstanceKey, changes: &mut Vec<Change>) -> CommandOutcome {
        let out_of_service = Status::OutOfService;
        let is_out_of_service = |existing: &Arc<Registration>| {
            existing.status == out_of_service || existing.overridden == Some(out_of_service)
        };
        if self.operator_overrides.get(key).is_some_and(|record| record.status != Status::Up) {
            return CommandOutcome::Conflict(None);
        }
        if !self.get(key).is_some_and(is_out_of_service) {
            return CommandOutcome::NotFound;
        }
        let update = UpdateOptions {
            cause: ChangeCause::DrainFinished,
            lease: self.operator_effect(),
            owner: None,
            visible: false,
        };
        self.update(key, update, changes, |registration| registration.drained = true);
        CommandOutcome::Done
    }
}

impl Registration {
    /// Whether an import may change the status: the import owns the lease and there is no operator override.
    fn is_writable_by_import(&self) -> bool {
        !self.is_protected_from(Origin::Import) && !self.has_override_lifetime(OverrideLifetime::UntilRemoved)
    }

    fn set_visible_status(&mut self, status: Status, last_dirty_ms: Option<i64>, now_ms: i64) {
        self.status = status;
        self.last_updated_ms = now_ms;
        if let Some(dirty) = last_dirty_ms {
            self.last_dirty_ms = self.last_dirty_ms.max(dirty);
            self.client_dirty_ms = self.client_dirty_ms.map(|client_ms| client_ms.max(dirty));
        }
    }
}

/// Maximum stored length of a reason.
pub const MAX_REASON_BYTES: usize = 300;

/// The user or token that sent a command, and the reason given. Never holds a network address. An empty
/// string means unknown.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Author {
    pub user: Box<str>,
    pub reason: Box<str>,
}

impl Author {
    pub fn is_unknown(&self) -> bool {
        self.user.is_empty() && self.reason.is_empty()
    }
}

/// An override's start time, author and lifetime.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OverrideOrigin {
    /// Log time in epoch milliseconds.
    pub since_ms: i64,
    pub author: Author,
    pub lifetime: OverrideLifetime,
    /// When the leader removes an operator override that has a TTL.
    pub expires_ms: Option<i64>,
}

/// What clears an override, other than explicit removal.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum OverrideLifetime {
    /// Cleared when the process exits: its lease expires or is canceled, or its client registers after a
    /// drain. Eureka's status endpoint sets these, usually called by the process itself or its shutdown hook.
    #[default]
    UntilProcessExit,
    /// An operator override. It persists even while the instance is not registered.
    UntilRemoved,
    /// Declared in the client's registration, and cleared by its next one.
    UntilNextRegistration,
}

/// New overrides are rejected at this limit.
pub const MAX_OPERATOR_OVERRIDES: usize = 10_000;
/// Capacity above this threshold is reserved for owners with few overrides, so no team can exhaust the limit.
pub const MAX_SHARED_OVERRIDES: usize = 8000;
pub const MAX_RESERVED_PER_OWNER: usize = 200;

pub(super) type OperatorOverrides = BTreeMap<InstanceKey, OperatorOverride>;

/// A status override that persists until it is removed or its TTL elapses.
///
/// It is stored separately from the instance, so it survives restarts, deregistration and lease expiry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperatorOverride {
    pub status: Status,
    pub origin: Arc<OverrideOrigin>,
}

impl OperatorOverride {
    pub(super) fn is_expired(&self, now_ms: i64) -> bool {
        self.origin.expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms)
    }
}

impl Registry {
    pub fn expired_overrides(&self, now_ms: i64) -> Vec<InstanceKey> {
        self.operator_overrides()
            .filter(|(_, record)| record.is_expired(now_ms))
            .map(|(key, _)| key.clone())
            .collect()
    }

    /// All operator overrides, sorted by key, including those for unregistered instances.
    pub fn operator_overrides(&self) -> impl ExactSizeIterator<Item = (&InstanceKey, &OperatorOverride)> {
        self.operator_overrides.iter()
    }

    /// The operator overrides whose instance is not currently registered.
    pub fn pending_overrides(&self) -> Vec<(InstanceKey, OperatorOverride)> {
        let pending = self.operator_overrides().filter(|(key, _)| self.get(key).is_none());
        pending.map(|(key, record)| (key.clone(), record.clone())).collect()
    }

    /// Whether the quotas allow an override for this instance.
    fn has_override_capacity(&self, key: &InstanceKey) -> bool {
        let count = self.operator_overrides.len();
        // The owner is the user, or the application if authentication is disabled.
        let user = &self.author.user;
        let has_same_owner = |(other, record): &(&InstanceKey, &OperatorOverride)| {
            if user.is_empty() { other.app == key.app } else { record.origin.author.user == *user }
        };
        let within_owner_quota = || {
            self.format < StorageFormat::ALERTS
                || count < MAX_SHARED_OVERRIDES
                || self.operator_overrides().filter(has_same_owner).nth(MAX_RESERVED_PER_OWNER - 1).is_none()
        };
        self.operator_overrides.contains_key(key) || (count < MAX_OPERATOR_OVERRIDES && within_owner_quota())
    }

    /// Sets or removes (`None`) an operator override. Returns whether one existed before.
    pub(super) fn set_operator_override(
        &mut self,
        key: &InstanceKey,
        record: Option<OperatorOverride>,
        changes: &mut Vec<Change>,
    ) -> bool {
        if record.is_none() && !self.operator_overrides.contains_key(key) {
            return false;
        }
        changes.push(Change::OperatorOverrideChanged { key: key.clone(), record: record.clone() });
        self.put_operator_override(key.clone(), record)
    }

    pub(super) fn put_operator_override(
        &mut self,
        key: InstanceKey,
        record: Option<OperatorOverride>,
    ) -> bool {
        if let Some(record) = &record {
            self.hash.add(operator_override_hash(&key, record));
        }
        let previous = match record {
            Some(record) => self.operator_overrides.insert(key.clone(), record),
            None => self.operator_overrides.remove(&key),
        };
        if let Some(previous) = &previous {
            self.hash.remove(operator_override_hash(&key, previous));
        }
        previous.is_some()
    }
}
