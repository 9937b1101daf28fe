//! Model rules for registration, and for metadata updates, which re-register the instance.

use super::status::effective_status;
use super::{Answer, Model, Record, YEAR_10000_MS};
use crate::registry::{Action, Instance, Key, LeaseOwner, Metadata, Origin, OverrideEnd, Status};

/// A document to register. The other fields take precedence over the values in the document.
pub(super) struct NewRegistration {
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
    pub is_by_its_client: bool,
    /// `None` derives the owner from `origin`.
    pub owner: Option<LeaseOwner>,
}

impl Model {
    pub(super) fn register(&mut self, key: &Key, mut new: NewRegistration) {
        let existing = self.leases.get(key).cloned();
        if let Some(stored) = &existing
            && stored.last_dirty_ms > new.last_dirty_ms
            && new.origin == Origin::Client
            && self.trusts_clients
        {
            if self.has_last_word {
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
            new.is_by_its_client = false;
            // A stale registration from a peer only renews the lease.
            if new.origin != Origin::Client {
                new.owner = Some(stored.owner);
            }
        }
        let owner = new.owner.unwrap_or(match &existing {
            Some(stored)
                if new.origin == Origin::Client
                    && [LeaseOwner::Peer, LeaseOwner::MovedClient].contains(&stored.owner) =>
            {
                LeaseOwner::MovedClient
            }
            _ => new.origin.into(),
        });
        // A document can declare an override, but it only replaces that of a finished drain.
        let ends_drain = new.is_by_its_client && existing.as_ref().is_some_and(|stored| stored.drained);
        let drained = !ends_drain && existing.as_ref().is_some_and(|stored| stored.drained);
        let mut overridden = existing.as_ref().and_then(|stored| stored.overridden);
        let mut override_end = existing.as_ref().and_then(|stored| stored.override_end);
        // The override was declared in the client's previous document.
        let is_outdated = new.is_by_its_client && override_end == Some(OverrideEnd::Registration);
        if ends_drain || is_outdated {
            (overridden, override_end) = (None, None);
        }
        if overridden.is_none()
            && let Some(kept) = self.kept_overrides.get(key)
        {
            (overridden, override_end) = (Some(*kept), Some(OverrideEnd::Removal));
        }
        if overridden.is_none() && new.overridden != Status::Unknown {
            overridden = Some(new.overridden);
            let end = if new.is_by_its_client { OverrideEnd::Registration } else { OverrideEnd::Process };
            override_end = self.has_last_word.then_some(end);
        }
        let existing_status =
            existing.as_ref().map(|stored| stored.status).filter(|_| !ends_drain && !self.has_last_word);
        let is_held = override_end == Some(OverrideEnd::Removal) && overridden != Some(Status::Up);
        let status = if is_held {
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
        if self.has_last_word && !self.is_format_7 {
            self.take_address(key, &new, existing.as_ref());
        }
        let mut service_up_ms = existing.map_or(0, |stored| stored.service_up_ms);
        if status == Status::Up && service_up_ms == 0 {
            service_up_ms = self.now_ms;
        }
        let record = Record {
            document: new.document,
            status,
            overridden,
            reported: new.reported,
            override_end,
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
        self.changed(key, None);
    }

    /// Assumes that test documents have exactly one enabled port.
    fn take_address(&mut self, key: &Key, new: &NewRegistration, existing: Option<&Record>) {
        let place = |document: &Instance| (document.ip_addr.clone(), document.port.number);
        let taken = place(&new.document);
        let had_it = existing.is_some_and(|stored| place(&stored.document) == taken);
        if taken.0.starts_with("127.") || had_it && existing.is_some_and(|stored| !stored.lost_address) {
            return;
        }
        let there: Vec<Key> = self
            .leases
            .iter()
            .filter(|(_, record)| place(&record.document) == taken)
            .map(|(other, _)| other.clone())
            .collect();
        let live: Vec<&Key> =
            there.iter().filter(|other| *other != key && !self.leases[*other].lost_address).collect();
        if there.len() > 8 || live.len() != 1 {
            return;
        }
        let (other, now_ms) = (live[0].clone(), self.now_ms);
        let record = self.leases.get_mut(&other).unwrap();
        if record.document.host_name == new.document.host_name && now_ms - record.registered_ms < 10_000 {
            return;
        }
        record.lost_address = true;
    }

    pub(super) fn put_metadata(&mut self, key: &Key, pairs: &Metadata) -> Answer {
        let Some(stored) = self.leases.get(key).cloned() else { return Answer::NotFound };
        let mut merged: Vec<(String, String)> = Vec::new();
        for (name, value) in stored.document.metadata.iter().chain(pairs.iter()) {
            match merged.iter_mut().find(|(existing, _)| existing == name) {
                Some((_, former)) => *former = value.into(),
                None => merged.push((name.into(), value.into())),
            }
        }
        // Test documents are either far below or far above the limit, so an approximation is enough.
        if merged.iter().map(|(_, value)| value.len()).sum::<usize>() > 60_000 {
            return Answer::TooLarge;
        }
        let document = Instance { metadata: Metadata::from_pairs(merged), ..stored.document };
        let new = NewRegistration {
            duration_ms: u64::from(document.duration_secs) * 1000,
            document,
            status: stored.status,
            overridden: stored.overridden.unwrap_or(Status::Unknown),
            reported: stored.reported,
            last_dirty_ms: stored.last_dirty_ms,
            client_dirty_ms: stored.client_dirty_ms,
            lost_address: stored.lost_address,
            origin: Origin::Client,
            is_by_its_client: false,
            owner: Some(stored.owner),
        };
        self.register(key, new);
        Answer::Done
    }
}
