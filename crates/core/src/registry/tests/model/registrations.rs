//! Model rules for registration, and for metadata updates, which re-register the instance.

use super::status::effective_status;
use super::{ModelOutcome, ModelRecord, RegistryModel, YEAR_10000_MS};
use crate::registry::{
    Action, Instance, InstanceKey, LeaseOwner, Metadata, Origin, OverrideLifetime, Status,
};

/// A document to register. The other fields take precedence over the values in the document.
pub(super) struct ModelRegistration {
    pub document: Instance,
    pub status: Status,
    pub overridden: Status,
    pub reported: Option<Status>,
    pub last_dirty_ms: i64,
    pub client_dirty_ms: Option<i64>,
    pub lost_address: bool,
    pub duration_ms: u64,
    pub origin: Origin,
    /// False for a metadata update, even one sent by the client.
    pub is_from_client: bool,
    /// `None` derives the owner from `origin`.
    pub owner: Option<LeaseOwner>,
}

impl RegistryModel {
    pub(super) fn register(&mut self, key: &InstanceKey, mut new: ModelRegistration) {
        let existing = self.leases.get(key).cloned();
        if let Some(stored) = &existing
            && stored.last_dirty_ms > new.last_dirty_ms
            && new.origin == Origin::Client
            && self.clients_are_authoritative
        {
            if self.uses_status_precedence {
                new.client_dirty_ms = Some(new.last_dirty_ms);
            }
            // The client's document always wins, and its timestamp is bumped past the one it replaces.
            new.last_dirty_ms = stored.last_dirty_ms;
            if stored.last_dirty_ms + 1 < YEAR_10000_MS {
                new.last_dirty_ms += 1;
            }
        } else if let Some(stored) = &existing
            && stored.last_dirty_ms > new.last_dirty_ms
        {
            // Discard the older document and re-register the stored one.
            new.reported = stored.reported;
            new.document = stored.document.clone();
            new.status = stored.status;
            new.overridden = stored.overridden.unwrap_or(Status::Unknown);
            new.last_dirty_ms = stored.last_dirty_ms;
            new.client_dirty_ms = stored.client_dirty_ms;
            new.lost_address = stored.lost_address;
            new.is_from_client = false;
            // A stale registration from a peer only renews the lease.
            if new.origin != Origin::Client {
                new.owner = Some(stored.owner);
            }
        }
        let owner = new.owner.unwrap_or(match &existing {
            Some(stored)
                if new.origin == Origin::Client
                    && [LeaseOwner::Peer, LeaseOwner::MigratedClient].contains(&stored.owner) =>
            {
                LeaseOwner::MigratedClient
            }
            _ => new.origin.into(),
        });
        // A document can declare an override, but it only replaces that of a finished drain.
        let ends_drain = new.is_from_client && existing.as_ref().is_some_and(|stored| stored.drained);
        let drained = !ends_drain && existing.as_ref().is_some_and(|stored| stored.drained);
        let mut overridden = existing.as_ref().and_then(|stored| stored.overridden);
        let mut override_lifetime = existing.as_ref().and_then(|stored| stored.override_lifetime);
        // The override was declared in the client's previous document.
        let is_superseded =
            new.is_from_client && override_lifetime == Some(OverrideLifetime::UntilNextRegistration);
        if ends_drain || is_superseded {
            (overridden, override_lifetime) = (None, None);
        }
        if overridden.is_none()
            && let Some(operator_status) = self.operator_overrides.get(key)
        {
            (overridden, override_lifetime) = (Some(*operator_status), Some(OverrideLifetime::UntilRemoved));
        }
        if overridden.is_none() && new.overridden != Status::Unknown {
            overridden = Some(new.overridden);
            let lifetime = if new.is_from_client {
                OverrideLifetime::UntilNextRegistration
            } else {
                OverrideLifetime::UntilProcessExit
            };
            override_lifetime = self.uses_status_precedence.then_some(lifetime);
        }
        let existing_status = existing
            .as_ref()
            .map(|stored| stored.status)
            .filter(|_| !ends_drain && !self.uses_status_precedence);
        let is_pinned =
            override_lifetime == Some(OverrideLifetime::UntilRemoved) && overridden != Some(Status::Up);
        let status = if is_pinned {
            overridden.unwrap()
        } else {
            effective_status(new.status, overridden, existing_status, new.origin)
        };
        // A duplicate registration from a peer only renews the lease.
        if new.origin != Origin::Client
            && let Some(stored) = &existing
            && stored.document == new.document
            && stored.action == Action::Added
            && stored.status == status
            && stored.overridden == overridden
            && stored.last_dirty_ms == new.last_dirty_ms
            && stored.lost_address == new.lost_address
        {
            let now_ms = self.now_ms;
            let record = self.leases.get_mut(key).unwrap();
            record.renewed_ms = now_ms;
            record.owner = owner;
            self.renewed.insert(key.clone());
            return;
        }
        if self.uses_status_precedence && !self.is_format_7 {
            self.take_over_address(key, &new, existing.as_ref());
        }
        let mut service_up_ms = existing.map_or(0, |stored| stored.service_up_ms);
        if status == Status::Up && service_up_ms == 0 {
            service_up_ms = self.now_ms;
        }
        let record = ModelRecord {
            document: new.document,
            status,
            overridden,
            reported: new.reported,
            override_lifetime,
            drained,
            last_dirty_ms: new.last_dirty_ms,
            client_dirty_ms: new.client_dirty_ms,
            lost_address: new.lost_address,
            last_updated_ms: self.now_ms,
            action: Action::Added,
            duration_ms: new.duration_ms,
            registered_ms: self.now_ms,
            renewed_ms: self.now_ms,
            evicted_ms: 0,
            service_up_ms,
            renew_seq: 0,
            owner,
        };
        self.leases.insert(key.clone(), record);
        self.renewed.insert(key.clone());
        self.push_to_delta(key, None);
    }

    /// Assumes that test documents have exactly one enabled port.
    fn take_over_address(
        &mut self,
        key: &InstanceKey,
        new: &ModelRegistration,
        existing: Option<&ModelRecord>,
    ) {
        let address_of = |document: &Instance| (document.ip_addr.clone(), document.port.number);
        let address = address_of(&new.document);
        let already_owned = existing.is_some_and(|stored| address_of(&stored.document) == address);
        if address.0.starts_with("127.")
            || already_owned && existing.is_some_and(|stored| !stored.lost_address)
        {
            return;
        }
        let holders: Vec<InstanceKey> = self
            .leases
            .iter()
            .filter(|(_, record)| address_of(&record.document) == address)
            .map(|(other, _)| other.clone())
            .collect();
        let live: Vec<&InstanceKey> =
            holders.iter().filter(|other| *other != key && !self.leases[*other].lost_address).collect();
        if holders.len() > 8 || live.len() != 1 {
            return;
        }
        let (other, now_ms) = (live[0].clone(), self.now_ms);
        let record = self.leases.get_mut(&other).unwrap();
        if record.document.host_name == new.document.host_name && now_ms - record.registered_ms < 10_000 {
            return;
        }
        record.lost_address = true;
    }

    pub(super) fn put_metadata(&mut self, key: &InstanceKey, pairs: &Metadata) -> ModelOutcome {
        let Some(stored) = self.leases.get(key).cloned() else { return ModelOutcome::NotFound };
        let mut merged: Vec<(String, String)> = Vec::new();
        for (name, value) in stored.document.metadata.iter().chain(pairs.iter()) {
            match merged.iter_mut().find(|(existing, _)| existing == name) {
                Some((_, old_value)) => *old_value = value.into(),
                None => merged.push((name.into(), value.into())),
            }
        }
        // Test documents are either far below or far above the limit, so an approximation is enough.
        if merged.iter().map(|(_, value)| value.len()).sum::<usize>() > 60_000 {
            return ModelOutcome::TooLarge;
        }
        let document = Instance { metadata: Metadata::from_pairs(merged), ..stored.document };
        let new = ModelRegistration {
            duration_ms: u64::from(document.duration_secs) * 1000,
            document,
            status: stored.status,
            overridden: stored.overridden.unwrap_or(Status::Unknown),
            reported: stored.reported,
            last_dirty_ms: stored.last_dirty_ms,
            client_dirty_ms: stored.client_dirty_ms,
            lost_address: stored.lost_address,
            origin: Origin::Client,
            is_from_client: false,
            owner: Some(stored.owner),
        };
        self.register(key, new);
        ModelOutcome::Done
    }
}
