//! A reference model of the registry: a straightforward implementation of the rules, without indexes or
//! optimizations. It shares only data types with the real one.

mod registrations;
mod status;

use std::collections::{BTreeMap, BTreeSet};

use registrations::ModelRegistration;
use status::effective_status;

use crate::cluster::ClusterId;
use crate::command::Command;
use crate::registry::{
    Action, Instance, InstanceKey, LeaseOwner, MAX_EUREKA_PEERS, Origin, OverdueStats, OverrideLifetime,
    PeerProgress, PreservationScope, SelfPreservation, Status,
};

const RETENTION_MS: i64 = 3 * 60 * 1000;
/// The first instant with a five-digit year.
const YEAR_10000_MS: i64 = 253_402_300_800_000;

/// An instance and its lease. The model does not predict sequences; it copies them from the real registry.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ModelRecord {
    pub document: Instance,
    pub status: Status,
    pub overridden: Option<Status>,
    pub reported: Option<Status>,
    pub override_lifetime: Option<OverrideLifetime>,
    pub drained: bool,
    pub last_dirty_ms: i64,
    pub client_dirty_ms: Option<i64>,
    pub lost_address: bool,
    pub last_updated_ms: i64,
    pub action: Action,
    pub duration_ms: u64,
    pub registered_ms: i64,
    pub renewed_ms: i64,
    pub evicted_ms: i64,
    pub service_up_ms: i64,
    pub renew_seq: u64,
    pub owner: LeaseOwner,
}

#[derive(Debug, PartialEq)]
pub(crate) enum ModelOutcome {
    Done,
    NotFound,
    Conflict(InstanceKey),
    Protected,
    TooLarge,
    Expired(u32),
}

#[derive(Debug, Default)]
pub(crate) struct RegistryModel {
    pub now_ms: i64,
    pub leases: BTreeMap<InstanceKey, ModelRecord>,
    /// The delta, oldest first: the time, the key, and the final record if the instance was removed.
    pub delta: Vec<(i64, InstanceKey, Option<ModelRecord>)>,
    pub self_preservation: BTreeMap<PreservationScope, SelfPreservation>,
    pub peer_progress: PeerProgress,
    pub cluster_id: Option<ClusterId>,
    /// Format 7 or later.
    pub is_format_7: bool,
    /// Format 2 or later.
    pub clients_are_authoritative: bool,
    /// Format 5 or later.
    pub uses_status_precedence: bool,
    pub operator_overrides: BTreeMap<InstanceKey, Status>,
    /// The leases that the last command created or renewed.
    pub renewed: BTreeSet<InstanceKey>,
}

impl RegistryModel {
    pub(crate) fn advance(&mut self, stamped_ms: i64) {
        if stamped_ms > self.now_ms {
            self.now_ms = stamped_ms;
        }
        let now_ms = self.now_ms;
        self.delta.retain(|(at_ms, _, _)| now_ms - at_ms <= RETENTION_MS);
    }

    pub(crate) fn apply(&mut self, command: &Command) -> ModelOutcome {
        self.renewed.clear();
        if self.is_protected(command) {
            return ModelOutcome::Protected;
        }
        match command {
            Command::Register { key, instance, last_dirty_ms, origin } => {
                let document = instance.decode();
                let new = ModelRegistration {
                    status: document.status,
                    overridden: document.overridden_status,
                    reported: None,
                    last_dirty_ms: last_dirty_ms.unwrap_or(self.now_ms),
                    client_dirty_ms: None,
                    lost_address: false,
                    duration_ms: u64::from(document.duration_secs) * 1000,
                    origin: *origin,
                    is_from_client: *origin == Origin::Client,
                    owner: None,
                    document,
                };
                self.register(key, new);
                ModelOutcome::Done
            }
            Command::Renew { key, last_dirty_ms, overridden, reported, origin } => {
                let outcome = self.renew(key, *last_dirty_ms, *overridden, *origin);
                if self.clients_are_authoritative
                    && !self.uses_status_precedence
                    && self.renewed.contains(key)
                    && let Some(status) = reported
                {
                    self.leases.get_mut(key).unwrap().reported = Some(*status);
                }
                outcome
            }
            // The client has since migrated here, so the cancellation is stale.
            Command::Cancel { key, origin: Origin::Replication }
                if self.leases.get(key).is_some_and(|record| record.owner == LeaseOwner::MigratedClient) =>
            {
                let now_ms = self.now_ms;
                self.leases.get_mut(key).unwrap().renewed_ms = now_ms;
                self.renewed.insert(key.clone());
                ModelOutcome::Done
            }
            Command::Cancel { key, origin } => {
                if self.cancel(key, LeaseOwner::from(*origin)) {
                    ModelOutcome::Done
                } else {
                    ModelOutcome::NotFound
                }
            }
            Command::CancelUnrenewed { key, renew_seq } => {
                let unrenewed = self.leases.get(key).is_some_and(|record| record.renew_seq == *renew_seq);
                if unrenewed && self.cancel(key, LeaseOwner::Client) {
                    ModelOutcome::Done
                } else {
                    ModelOutcome::NotFound
                }
            }
            Command::SetStatus { key, status, last_dirty_ms, until_removed, origin } => {
                if self.uses_status_precedence && *until_removed && *origin == Origin::Client {
                    self.set_operator_override(key, *status, *last_dirty_ms)
                } else {
                    self.set_status(key, *status, *last_dirty_ms)
                }
            }
            Command::RemoveStatus { key, status, last_dirty_ms, origin: Origin::Replication }
                if self.is_format_7 =>
            {
                match self.leases.get_mut(key) {
                    Some(record) if record.override_lifetime == Some(OverrideLifetime::UntilRemoved) => {
                        record.renewed_ms = self.now_ms;
                        self.renewed.insert(key.clone());
                        ModelOutcome::Done
                    }
                    _ => self.remove_status(key, *status, *last_dirty_ms),
                }
            }
            Command::RemoveStatus { key, status, last_dirty_ms, origin } => {
                let had_operator_override =
                    *origin != Origin::Import && self.operator_overrides.remove(key).is_some();
                match self.remove_status(key, *status, *last_dirty_ms) {
                    ModelOutcome::NotFound if had_operator_override => ModelOutcome::Done,
                    outcome => outcome,
                }
            }
            Command::FinishDrain { key } => self.finish_drain(key),
            Command::PutMetadata { key, pairs } => self.put_metadata(key, pairs),
            Command::Expire { leases } => {
                let mut expired = 0;
                for (key, renew_seq_seen) in leases {
                    if self.leases.get(key).is_some_and(|record| record.renew_seq == *renew_seq_seen) {
                        self.cancel(key, LeaseOwner::Expired);
                        expired += 1;
                    }
                }
                ModelOutcome::Expired(expired)
            }
            Command::SetTimedOverride { .. }
            | Command::ExpireOverride { .. }
            | Command::UpdateAlert { .. }
            | Command::ClearApplication { .. }
            | Command::RecordOutage { .. }
            | Command::SetPathFaults { .. }
            | Command::StartDrain { .. }
            | Command::MarkOverdue { .. }
            | Command::SetFailing { .. }
            | Command::SetMarks { .. }
            | Command::SetDirect { .. }
            | Command::RequireMinimum { .. }
            | Command::RecordClusterEvent { .. }
            | Command::AdvanceInitialImport { .. }
            | Command::ImportInstance { .. }
            | Command::ForgetLostInstance { .. }
            | Command::UpdateLegacyAlert { .. }
            | Command::AcknowledgeLegacyAlert { .. } => {
                unreachable!("the strategies do not generate these commands, which have their own tests")
            }
            Command::SetSelfPreservation { scope, stats } => self.set_self_preservation(scope, *stats),
            Command::SetPeerProgress { progress } => {
                self.peer_progress = progress
                    .iter()
                    .take(MAX_EUREKA_PEERS)
                    .map(|(url, at_ms)| (url.clone(), *at_ms))
                    .collect();
                ModelOutcome::Done
            }
            Command::RaiseFormat { to } => {
                self.clients_are_authoritative |= to.number() >= 2;
                self.uses_status_precedence |= to.number() >= 5;
                self.is_format_7 |= to.number() >= 7;
                ModelOutcome::Done
            }
            Command::SetClusterId { id, replaces } => {
                if self.cluster_id == *replaces {
                    self.cluster_id = Some(*id);
                }
                ModelOutcome::Done
            }
        }
    }

    /// Whether the command is an import that targets a non-imported instance or an operator override.
    fn is_protected(&self, command: &Command) -> bool {
        if let Command::SetStatus { key, origin: Origin::Import, .. }
        | Command::RemoveStatus { key, origin: Origin::Import, .. } = command
            && self
                .leases
                .get(key)
                .is_some_and(|record| record.override_lifetime == Some(OverrideLifetime::UntilRemoved))
        {
            return true;
        }
        let (key, origin) = match command {
            Command::Register { key, origin, .. }
            | Command::Renew { key, origin, .. }
            | Command::Cancel { key, origin }
            | Command::SetStatus { key, origin, .. }
            | Command::RemoveStatus { key, origin, .. } => (key, *origin),
            _ => return false,
        };
        origin == Origin::Import
            && self.leases.get(key).is_some_and(|record| record.owner != LeaseOwner::Import)
    }

    fn set_self_preservation(
        &mut self,
        scope: &PreservationScope,
        stats: Option<OverdueStats>,
    ) -> ModelOutcome {
        let scope_exists = match scope {
            PreservationScope::Cluster | PreservationScope::Site(_) => true,
            PreservationScope::Application(app) => self.leases.keys().any(|key| key.app == *app),
        };
        let before = self.self_preservation.remove(scope);
        match stats {
            Some(stats) if scope_exists => {
                let since_ms = before.map_or(self.now_ms, |before| before.since_ms);
                self.self_preservation.insert(scope.clone(), SelfPreservation { since_ms, stats });
                ModelOutcome::Done
            }
            _ if before.is_some() => ModelOutcome::Done,
            _ => ModelOutcome::NotFound,
        }
    }

    /// Moves an instance to the end of the delta.
    fn push_to_delta(&mut self, key: &InstanceKey, last: Option<ModelRecord>) {
        self.delta.retain(|(_, other, _)| other != key);
        self.delta.push((self.now_ms, key.clone(), last));
    }

    /// Computes `apps__hashcode`.
    pub(crate) fn hashcode(&self) -> String {
        let mut hashcode = String::new();
        for name in ["DOWN", "OUT_OF_SERVICE", "STARTING", "UNKNOWN", "UP"] {
            let count = self.leases.values().filter(|record| record.status.as_str() == name).count();
            if count > 0 {
                hashcode += &format!("{name}_{count}_");
            }
        }
        hashcode
    }

    fn renew(
        &mut self,
        key: &InstanceKey,
        last_dirty_ms: Option<i64>,
        requested_override: Option<Status>,
        origin: Origin,
    ) -> ModelOutcome {
        let now_ms = self.now_ms;
        let Some(record) = self.leases.get_mut(key) else { return ModelOutcome::NotFound };
        let mut status = effective_status(record.status, record.overridden, Some(record.status), origin);
        if record.is_pinned() {
            status = record.status;
        } else if status == Status::Unknown {
            return ModelOutcome::NotFound;
        }
        let before = record.clone();
        record.status = status;
        record.renewed_ms = now_ms;
        record.owner = origin.into();
        record.lost_address = false;
        let mut stored_ms = record.last_dirty_ms;
        if self.uses_status_precedence && origin == Origin::Client {
            stored_ms = record.client_dirty_ms.unwrap_or(stored_ms);
        }
        let mut outcome = ModelOutcome::Done;
        if let Some(incoming) = last_dirty_ms {
            if incoming > stored_ms {
                outcome = ModelOutcome::NotFound;
                if origin != Origin::Client && requested_override.is_some() && !record.is_pinned() {
                    record.drained &= requested_override == record.overridden;
                    if requested_override != record.overridden {
                        record.override_lifetime =
                            self.uses_status_precedence.then_some(OverrideLifetime::UntilProcessExit);
                    }
                    record.overridden = requested_override;
                }
            } else if incoming < stored_ms && origin != Origin::Client {
                record.owner = before.owner;
                outcome = ModelOutcome::Conflict(key.clone());
            }
        }
        self.renewed.insert(key.clone());
        // Eureka exposes this change late or never; here it enters the delta like any other.
        if (record.status, record.overridden) != (before.status, before.overridden) {
            record.action = Action::Modified;
            self.push_to_delta(key, None);
        }
        outcome
    }

    fn cancel(&mut self, key: &InstanceKey, owner: LeaseOwner) -> bool {
        let Some(mut last) = self.leases.remove(key) else { return false };
        last.action = Action::Deleted;
        last.last_updated_ms = self.now_ms;
        last.evicted_ms = self.now_ms;
        last.owner = owner;
        self.push_to_delta(key, Some(last));
        true
    }
}
