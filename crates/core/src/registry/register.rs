//! Instance registration, and metadata updates, which re-register the instance.

use std::sync::Arc;

use super::encoded_instance::{DeclaredStatus, EncodedInstance};
use super::instance::{MAX_DIRTY_MS, MAX_INSTANCE_BYTES, Metadata, Origin, Status, effective_status};
use super::lease::{Action, Lease, LeaseOwner, LeaseTerms, Registration};
use super::mutation::{LeaseEffect, UpdateOptions};
use super::name::InstanceKey;
use super::overrides::{OverrideLifetime, OverrideOrigin};
use super::{Change, ChangeCause, CommandOutcome, Heartbeat, ProbeMark, Registry};
use crate::cluster::StorageFormat;

/// A document to register. The other fields take precedence over the values in the document.
struct NewRegistration {
    instance: EncodedInstance,
    status: Status,
    overridden_status: Status,
    reported: Option<Status>,
    /// Whether the client sent this document, as opposed to a peer, an import or an internal re-registration.
    is_from_client: bool,
    /// See [`Registry::is_move`].
    is_move: bool,
    last_dirty_ms: i64,
    client_dirty_ms: Option<i64>,
    lost_address: bool,
    duration_secs: u32,
    /// `None` derives the owner from the request's origin.
    owner: Option<LeaseOwner>,
    heartbeat: Option<Heartbeat>,
}

/// An override with its origin.
type ActiveOverride = (Status, Option<Arc<OverrideOrigin>>);

impl Registry {
    pub fn register(
        &mut self,
        key: InstanceKey,
        instance: EncodedInstance,
        last_dirty_ms: Option<i64>,
        origin: Origin,
        changes: &mut Vec<Change>,
    ) -> CommandOutcome {
        let is_move = self.is_move(&key, last_dirty_ms, origin);
        if (self.is_protected_from(&key, origin) && !is_move)
            || self.is_stale_import(&key, last_dirty_ms, origin)
        {
            return CommandOutcome::Conflict(None);
        }
        let mut last_dirty_ms = last_dirty_ms.unwrap_or(self.now_ms);
        let mut client_dirty_ms = None;
        let DeclaredStatus { status, overridden_status, duration_secs, .. } = instance.declared();
        let heartbeat = self.registration_heartbeat(&key, status, origin);
        let mut newer = self.get(&key).filter(|existing| existing.last_dirty_ms > last_dirty_ms);
        if let Some(existing) = newer
            && origin == Origin::Client
            && self.clients_are_authoritative()
        {
            // Compare renewals against the client's own timestamp, so that the client re-registers if an
            // older registration was reordered after a newer one.
            client_dirty_ms = self.uses_status_precedence().then_some(last_dirty_ms);
            last_dirty_ms = next_dirty_ms(existing.last_dirty_ms);
            newer = None;
        }
        let new = match newer {
            Some(existing) => {
                // A stale registration from a peer only renews the lease.
                let owner = (origin != Origin::Client).then_some(existing.lease.owner);
                NewRegistration { duration_secs, owner, ..reregistration(existing) }
            }
            None => NewRegistration {
                status,
                overridden_status,
                reported: None,
                is_from_client: origin == Origin::Client,
                is_move,
                instance,
                last_dirty_ms,
                client_dirty_ms,
                lost_address: false,
                duration_secs,
                owner: None,
                heartbeat,
            },
        };
        self.store_registration(key, new, origin, changes);
        CommandOutcome::Done
    }

    /// Whether a registration comes from a new process on the other side of a migration, which then owns the instance.
    fn is_move(&self, key: &InstanceKey, last_dirty_ms: Option<i64>, origin: Origin) -> bool {
        let Some(existing) = self.get(key) else { return false };
        let Some(heartbeat) = existing.lease.heartbeat else { return false };
        match (origin, existing.lease.owner) {
            // The clients of an initial registry reach this cluster without a restart. No node has received their leases.
            (Origin::Client, LeaseOwner::Import) => {
                heartbeat.node_id != 0 && last_dirty_ms != Some(existing.last_dirty_ms)
            }
            (Origin::Import, owner) if owner.is_client() => {
                heartbeat.is_overdue && last_dirty_ms > Some(existing.last_dirty_ms)
            }
            _ => false,
        }
    }

    /// Whether an import lists an instance that its client has since deregistered here. A Eureka peer keeps
    /// serving such an instance from its response cache.
    fn is_stale_import(&self, key: &InstanceKey, last_dirty_ms: Option<i64>, origin: Origin) -> bool {
        origin == Origin::Import
            && self.format >= StorageFormat::INITIAL_REGISTRY
            && self.delta.deleted(key).is_some_and(|last| {
                last.lease.owner == LeaseOwner::Client
                    && last_dirty_ms.is_some_and(|ms| ms <= last.last_dirty_ms)
            })
    }

    pub fn put_metadata(
        &mut self,
        key: InstanceKey,
        pairs: &Metadata,
        changes: &mut Vec<Change>,
    ) -> CommandOutcome {
        let Some(existing) = self.get(&key) else {
            return CommandOutcome::NotFound;
        };
        let mut new = reregistration(existing);
        let mut instance = new.instance.decode();
        instance.metadata = instance.metadata.merged(pairs);
        if instance.stored_bytes() > MAX_INSTANCE_BYTES {
            return CommandOutcome::TooLarge;
        }
        new.instance = new.instance.with_metadata(&instance.metadata);
        new.owner = Some(existing.lease.owner);
        self.store_registration(key, new, Origin::Client, changes);
        CommandOutcome::Done
    }

    fn store_registration(
        &mut self,
        key: InstanceKey,
        new: NewRegistration,
        origin: Origin,
        changes: &mut Vec<Change>,
    ) {
        let existing = self.get(&key).cloned();
        let drained = existing.as_ref().is_some_and(|existing| existing.drained);
        let is_new_process = new.is_move || (drained && new.is_from_client);
        // A process's override must not carry over to the next process with this ID.
        let override_source = if is_new_process { None } else { existing.as_ref() };
        let active_override = self.resolve_override(&key, &new, override_source.map(Arc::as_ref));
        let overridden = active_override.as_ref().map(|(status, _)| *status);
        let override_origin = active_override.and_then(|(_, set_by)| set_by);
        let existing_status = if self.uses_status_precedence() {
            None
        } else {
            override_source.map(|existing| existing.status)
        };
        let previous_owner = existing.as_ref().map(|existing| existing.lease.owner);
        let owner = new.owner.unwrap_or(match (origin, previous_owner) {
            (Origin::Client, Some(LeaseOwner::Peer | LeaseOwner::MigratedClient)) => {
                LeaseOwner::MigratedClient
            }
            _ => origin.into(),
        });
        let now_ms = self.now_ms;
        let renew_seq = self.next_sequence();
        // Reuse the allocation of an unchanged document, since the history retains the previous registration.
        let instance = match &existing {
            Some(existing) if existing.instance == new.instance => existing.instance.clone(),
            _ => new.instance,
        };
        let is_direct = existing.as_ref().is_some_and(|existing| {
            existing.lease.is_direct && existing.instance.probe_ip() == instance.probe_ip()
        });
        // Only an edit of the stored document names its owner.
        let is_sign_of_life = new.owner.is_none();
        let mark =
            existing.as_ref().and_then(|existing| remaining_mark(existing, &instance, is_sign_of_life));
        let duration_ms = self.lease_duration_ms(&key, &instance, new.duration_secs);
        let mut registration = Registration {
            instance,
            status: new.status,
            overridden,
            override_origin,
            reported: new.reported,
            drained: drained && !is_new_process,
            last_dirty_ms: new.last_dirty_ms,
            client_dirty_ms: new.client_dirty_ms,
            lost_address: new.lost_address,
            last_updated_ms: now_ms,
            action: Action::Added,
            lease: Lease {
                duration_ms,
                mark,
                is_direct,
                registered_ms: now_ms,
                renewed_ms: now_ms,
                evicted_ms: 0,
                service_up_ms: existing.as_ref().map_or(0, |existing| existing.lease.service_up_ms),
                renew_seq,
                owner,
                heartbeat: new.heartbeat,
                has_returned: existing
                    .as_ref()
                    .map_or_else(|| self.is_returning(&key), |existing| existing.lease.has_returned),
                had_renewed: existing
                    .as_ref()
                    .map_or_else(|| self.had_renewed(&key), |existing| existing.lease.had_renewed),
            },
        };
        registration.status = match overridden {
            Some(status) if registration.is_pinned() => status,
            _ => effective_status(new.status, overridden, existing_status, origin),
        };
        registration.stamp_service_up(now_ms);
        let cause = ChangeCause::Registered(origin);
        // Several Eureka servers may replicate the same registration repeatedly. Do not expose duplicates.
        if origin != Origin::Client
            && existing.as_ref().is_some_and(|existing| existing.eq_ignoring_timestamps(&registration))
        {
            let lease = new.heartbeat.map_or(LeaseEffect::Renewal, LeaseEffect::Heartbeat);
            let update = UpdateOptions { cause, lease, owner: Some(owner), visible: false };
            self.update(&key, update, changes, |_| {});
            return;
        }
        if self.uses_status_precedence() && self.format < StorageFormat::SHARED_ADDRESSES {
            self.take_over_address(&key, &registration, existing.as_deref(), changes);
        }
        self.put(key, Arc::new(registration), cause, changes);
    }

    /// The declared duration, unless that expires between heartbeats and the client has shown that it keeps its
    /// interval: it has returned on time after an expiry.
    fn lease_duration_ms(&self, key: &InstanceKey, instance: &EncodedInstance, duration_secs: u32) -> u64 {
        let terms = LeaseTerms::from_secs(instance.declared().renewal_interval_secs, duration_secs);
        if self.format < StorageFormat::STRETCHED_LEASES || !terms.expires_between_heartbeats() {
            return terms.duration_ms;
        }
        let has_returned_on_time = |last: &Registration| {
            last.lease.owner == LeaseOwner::Expired
                && self.now_ms.abs_diff(last.lease.renewed_ms) <= terms.suspect_after_ms()
        };
        let keeps_interval = match self.get(key) {
            Some(existing) => existing.lease.duration_ms > existing.declared_terms().duration_ms,
            None => self.delta.deleted(key).is_some_and(has_returned_on_time),
        };
        if keeps_interval { terms.interval_ms } else { terms.duration_ms }
    }

    /// Resolves the override for a new registration. `existing` is the one being replaced, or `None` if its
    /// process has ended.
    fn resolve_override(
        &self,
        key: &InstanceKey,
        new: &NewRegistration,
        existing: Option<&Registration>,
    ) -> Option<ActiveOverride> {
        if let Some(existing) = existing
            && let Some(status) = existing.overridden
        {
            let ends_now =
                new.is_from_client && existing.has_override_lifetime(OverrideLifetime::UntilNextRegistration);
            if !ends_now {
                return Some((status, existing.override_origin.clone()));
            }
        }
        if let Some(operator) = self.operator_overrides.get(key) {
            return Some((operator.status, Some(operator.origin.clone())));
        }
        if new.overridden_status == Status::Unknown {
            return None;
        }
        let lifetime = if new.is_from_client {
            OverrideLifetime::UntilNextRegistration
        } else {
            OverrideLifetime::UntilProcessExit
        };
        Some((new.overridden_status, self.override_origin(lifetime)))
    }
}

/// The mark after a registration. A client that renews by registering must not clear that of a closed port.
fn remaining_mark(
    existing: &Registration,
    instance: &EncodedInstance,
    is_sign_of_life: bool,
) -> Option<ProbeMark> {
    let mark = existing.lease.mark?;
    let has_moved = existing.instance.probe_address() != instance.probe_address();
    if has_moved || (mark.is_crash() && is_sign_of_life) { None } else { Some(mark) }
}

/// The timestamp for a document that replaces a newer one. It must exceed the replaced timestamp, because
/// Eureka servers keep the document with the latest one.
fn next_dirty_ms(last_dirty_ms: i64) -> i64 {
    if last_dirty_ms < MAX_DIRTY_MS { last_dirty_ms + 1 } else { last_dirty_ms }
}

/// Builds a re-registration of an existing instance with its currently visible status.
fn reregistration(existing: &Registration) -> NewRegistration {
    NewRegistration {
        instance: existing.instance.clone(),
        status: existing.status,
        overridden_status: existing.overridden_status(),
        reported: existing.reported,
        is_from_client: false,
        is_move: false,
        last_dirty_ms: existing.last_dirty_ms,
        client_dirty_ms: existing.client_dirty_ms,
        lost_address: existing.lost_address,
        duration_secs: existing.instance.declared().duration_secs,
        owner: None,
        heartbeat: existing.lease.heartbeat,
    }
}
