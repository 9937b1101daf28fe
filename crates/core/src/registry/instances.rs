//! The instance map: ordered by key, with a hash index for lookups. Renewals use the index, because the
//! string comparisons of a tree lookup would dominate their cost.

use std::collections::btree_map::{self, BTreeMap};
use std::hash::BuildHasher;
use std::net::SocketAddr;
use std::ops::Bound;
use std::sync::Arc;

use foldhash::fast::RandomState;
use hashbrown::HashTable;
use slab::Slab;

use super::lease::Registration;
use super::name::{AppName, InstanceId, InstanceKey};
use super::old_formats::address_takeover::AddressIndex;
use super::state_hash::{document_hash, registration_hash};

/// A registration with its cached document hash, which is recomputed only when the document changes.
#[derive(Debug, Clone)]
pub(super) struct InstanceEntry {
    pub registration: Arc<Registration>,
    document_hash: u64,
}

impl InstanceEntry {
    pub(crate) fn new(key: &InstanceKey, registration: Arc<Registration>) -> Self {
        Self { document_hash: document_hash(key, &registration.instance), registration }
    }

    /// This instance's contribution to the state hash.
    pub(crate) fn hash(&self) -> u64 {
        registration_hash(self.document_hash, &self.registration)
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct InstanceMap {
    applications: BTreeMap<AppName, BTreeMap<InstanceId, Slot>>,
    /// Slot numbers depend on insertion order and can differ between nodes, so they must not be exposed.
    slots: Slab<(InstanceKey, InstanceEntry)>,
    /// Never iterate over this: the order differs between nodes.
    by_key: HashTable<Slot>,
    hasher: RandomState,
    by_address: AddressIndex,
}

type Slot = usize;

impl InstanceMap {
    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    pub(crate) fn application_count(&self) -> usize {
        self.applications.len()
    }

    pub(crate) fn has_application(&self, app: &AppName) -> bool {
        self.applications.contains_key(app)
    }

    pub(crate) fn get(&self, key: &InstanceKey) -> Option<&InstanceEntry> {
        self.slots.get(self.slot(key)?).map(|(_, entry)| entry)
    }

    pub(crate) fn stored_key(&self, app: &str, id: &str) -> Option<&InstanceKey> {
        // An `InstanceKey` hashes like its two strings.
        let slots = self.by_key.iter_hash(self.hasher.hash_one((app, id)));
        let mut keys = slots.filter_map(|slot| self.slots.get(*slot)).map(|(key, _)| key);
        keys.find(|key| key.app.as_str() == app && key.id.as_str() == id)
    }

    pub(crate) fn get_mut(&mut self, key: &InstanceKey) -> Option<&mut InstanceEntry> {
        let slot = self.slot(key)?;
        self.slots.get_mut(slot).map(|(_, entry)| entry)
    }

    /// Inserts or replaces an instance. Returns the interned key, which callers should use to avoid duplicate
    /// name allocations, and the replaced entry.
    pub(crate) fn put(
        &mut self,
        key: InstanceKey,
        entry: InstanceEntry,
    ) -> (InstanceKey, Option<InstanceEntry>) {
        if let Some(slot) = self.slot(&key)
            && let Some((stored_key, previous)) = self.slots.get_mut(slot)
        {
            let (old, new) = (&previous.registration.instance, &entry.registration.instance);
            self.by_address.replace(old, new, slot);
            return (stored_key.clone(), Some(std::mem::replace(previous, entry)));
        }
        let instances = self.applications.entry(key.app);
        let key = InstanceKey::new(instances.key().clone(), key.id);
        let slot = self.slots.insert((key.clone(), entry));
        instances.or_default().insert(key.id.clone(), slot);
        self.index_slot(&key, slot);
        (key, None)
    }

    pub(crate) fn remove(&mut self, key: &InstanceKey) -> Option<InstanceEntry> {
        let Self { slots, hasher, .. } = self;
        let matches_key = |slot: &Slot| slots.get(*slot).is_some_and(|(stored_key, _)| stored_key == key);
        let (slot, _) = self.by_key.find_entry(hasher.hash_one(key), matches_key).ok()?.remove();
        if let btree_map::Entry::Occupied(mut instances) = self.applications.entry(key.app.clone()) {
            instances.get_mut().remove(&key.id);
            if instances.get().is_empty() {
                instances.remove();
            }
        }
        let (_, entry) = self.slots.try_remove(slot)?;
        self.by_address.remove(&entry.registration.instance, slot);
        Some(entry)
    }

    pub(crate) fn retire_address_index(&mut self) {
        self.by_address.retire();
    }

    /// The instances at this address, in arbitrary order. Empty if the address counts as shared.
    pub(crate) fn takeover_candidates(&self, socket_addr: SocketAddr) -> Vec<&(InstanceKey, InstanceEntry)> {
        let candidates = self
            .by_address
            .takeover_candidates(socket_addr)
            .into_iter()
            .filter_map(|slot| self.slots.get(slot));
        let uses_address = |(_, entry): &&(InstanceKey, InstanceEntry)| {
            entry.registration.instance.socket_addrs().any(|other| other == socket_addr)
        };
        candidates.filter(uses_address).collect()
    }

    /// Bulk-loads an empty map from instances sorted by key. Building each tree in one pass is cheaper than
    /// individual inserts and leaves no half-empty nodes.
    pub(crate) fn put_all(&mut self, instances: Vec<(InstanceKey, InstanceEntry)>) {
        self.slots.reserve(instances.len());
        self.by_address.reserve(instances.len());
        let Self { slots, hasher, .. } = self;
        self.by_key.reserve(instances.len(), |slot| hash(slots, hasher, *slot));
        let mut instances = instances.into_iter().peekable();
        while let Some((InstanceKey { app, id }, entry)) = instances.next() {
            let mut app_instances = vec![self.insert_slot(&app, id, entry)];
            while let Some((key, entry)) = instances.next_if(|(key, _)| key.app == app) {
                app_instances.push(self.insert_slot(&app, key.id, entry));
            }
            match self.applications.entry(app) {
                btree_map::Entry::Vacant(vacant) => drop(vacant.insert(app_instances.into_iter().collect())),
                btree_map::Entry::Occupied(mut occupied) => occupied.get_mut().extend(app_instances),
            }
        }
    }

    /// All instances, grouped by application and sorted by name.
    pub(crate) fn applications(
        &self,
    ) -> impl Iterator<Item = (&AppName, impl Iterator<Item = (&InstanceId, &InstanceEntry)>)> {
        self.applications.iter().map(|(app, instances)| (app, self.entries(instances.iter())))
    }

    /// The instances of one application, sorted by ID.
    pub(crate) fn for_app(&self, app: &AppName) -> impl Iterator<Item = (&InstanceId, &InstanceEntry)> {
        self.entries(self.applications.get(app).into_iter().flatten())
    }

    /// The instances that sort after `key`, which need not exist.
    pub(crate) fn after(
        &self,
        key: &InstanceKey,
    ) -> impl Iterator<Item = (&AppName, impl Iterator<Item = (&InstanceId, &InstanceEntry)>)> {
        let others = self.applications.range::<AppName, _>((Bound::Excluded(&key.app), Bound::Unbounded));
        let others = others.map(|(app, instances)| (app, instances.range::<InstanceId, _>(..)));
        let after = (Bound::Excluded(&key.id), Bound::Unbounded);
        let same = self.applications.get_key_value(&key.app);
        let same = same.map(|(app, instances)| (app, instances.range::<InstanceId, _>(after)));
        same.into_iter().chain(others).map(|(app, instances)| (app, self.entries(instances)))
    }

    fn entries<'i>(
        &'i self,
        instances: impl Iterator<Item = (&'i InstanceId, &'i Slot)>,
    ) -> impl Iterator<Item = (&'i InstanceId, &'i InstanceEntry)> {
        instances.filter_map(|(id, slot)| self.slots.get(*slot).map(|(_, entry)| (id, entry)))
    }

    fn insert_slot(&mut self, app: &AppName, id: InstanceId, entry: InstanceEntry) -> (InstanceId, Slot) {
        let key = InstanceKey::new(app.clone(), id.clone());
        let slot = self.slots.insert((key.clone(), entry));
        self.index_slot(&key, slot);
        (id, slot)
    }

    fn index_slot(&mut self, key: &InstanceKey, slot: Slot) {
        let Self { slots, by_key, hasher, by_address, .. } = self;
        by_key.insert_unique(hasher.hash_one(key), slot, |slot| hash(slots, hasher, *slot));
        if let Some((_, entry)) = slots.get(slot) {
            by_address.add(&entry.registration.instance, slot);
        }
    }

    fn slot(&self, key: &InstanceKey) -> Option<Slot> {
        let matches_key =
            |slot: &Slot| self.slots.get(*slot).is_some_and(|(stored_key, _)| stored_key == key);
        self.by_key.find(self.hasher.hash_one(key), matches_key).copied()
    }
}

/// Hashes the key in an occupied slot.
fn hash(slots: &Slab<(InstanceKey, InstanceEntry)>, hasher: &RandomState, slot: Slot) -> u64 {
    slots.get(slot).map_or(0, |(key, _)| hasher.hash_one(key))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::registry::arbitrary::{key_of, plain_registration};

    const NAMES: [&str; 5] = ["A", "AB", "B", "Z", "\u{416}"];

    /// Generates an insert (`true`) or a removal (`false`).
    fn step() -> impl Strategy<Value = (InstanceKey, bool)> {
        (key(), proptest::bool::weighted(0.6))
    }

    fn key() -> impl Strategy<Value = InstanceKey> {
        (0..NAMES.len(), 0..NAMES.len()).prop_map(|(app, id)| key_of(NAMES[app], NAMES[id]))
    }

    fn entry(key: &InstanceKey, last_dirty_ms: i64) -> InstanceEntry {
        let registration = Registration { last_dirty_ms, ..plain_registration(key) };
        InstanceEntry::new(key, Arc::new(registration))
    }

    fn flatten<'i, I>(applications: impl Iterator<Item = (&'i AppName, I)>) -> Vec<(InstanceKey, i64)>
    where
        I: Iterator<Item = (&'i InstanceId, &'i InstanceEntry)>,
    {
        let key = |app: &AppName, id: &InstanceId| InstanceKey::new(app.clone(), id.clone());
        let app_instances = |(app, instances): (&'i AppName, I)| {
            instances.map(move |(id, entry)| (key(app, id), entry.registration.last_dirty_ms))
        };
        applications.flat_map(app_instances).collect()
    }

    proptest! {
        #[test]
        fn instance_map_matches_btree_map(steps in proptest::collection::vec(step(), 0..80), after in key()) {
            let (mut instances, mut map) = (InstanceMap::default(), BTreeMap::new());
            let dirty = |entry: InstanceEntry| entry.registration.last_dirty_ms;
            for (number, (key, put)) in (0..).zip(steps) {
                if put {
                    let (stored_key, previous) = instances.put(key.clone(), entry(&key, number));
                    prop_assert_eq!(&stored_key, &key);
                    prop_assert_eq!(previous.map(dirty), map.insert(key, number));
                } else {
                    prop_assert_eq!(instances.remove(&key).map(dirty), map.remove(&key));
                }
            }
            let all: Vec<(InstanceKey, i64)> = map.clone().into_iter().collect();
            prop_assert_eq!(flatten(instances.applications()), all.clone());
            prop_assert_eq!(instances.len(), all.len());
            let later = map.range((Bound::Excluded(&after), Bound::Unbounded));
            let later: Vec<(InstanceKey, i64)> = later.map(|(key, dirty)| (key.clone(), *dirty)).collect();
            prop_assert_eq!(flatten(instances.after(&after)), later);
            for app in NAMES {
                for id in NAMES {
                    let key = key_of(app, id);
                    prop_assert_eq!(instances.get(&key).cloned().map(dirty), map.get(&key).copied());
                }
                let app = AppName::parse(app).unwrap();
                prop_assert_eq!(instances.has_application(&app), all.iter().any(|(key, _)| key.app == app));
            }

            let mut loaded = InstanceMap::default();
            loaded.put_all(all.iter().map(|(key, dirty)| (key.clone(), entry(key, *dirty))).collect());
            prop_assert_eq!(flatten(loaded.applications()), all.clone());
            prop_assert!(all.iter().all(|(key, _)| loaded.get_mut(key).is_some()));
        }
    }
}
