//! Recent changes for Eureka delta fetches, grouped by application for encoding.

use std::cmp::Reverse;
use std::sync::{Arc, Mutex, PoisonError};

use imbl::OrdMap;

use super::fragments::{FragmentKind, FragmentList, FragmentSource};
use super::lanes::LaneMembership;
use super::page::PageEncoding;
use super::partitions::PartitionedMap;
use super::usage::instance_cost;
use crate::eureka::{ApplicationLayout, WireFormat, application_part};
use crate::registry::{Action, AppName, InstanceId, InstanceKey, Registration};

/// Delta entries grouped by application, so that a change re-encodes only entries of its own application.
#[derive(Debug, Clone, Default)]
pub(super) struct DeltaView {
    groups: OrdMap<AppName, Arc<DeltaGroup>>,
    entries: usize,
    costs: EntryCosts,
    /// The log index of the most recently added entry.
    latest_index: u64,
}

/// The delta entries of one application. Never empty.
#[derive(Debug)]
pub(super) struct DeltaGroup {
    app: AppName,
    entries: PartitionedMap<EntryKey, Entry>,
    /// The log index of the most recently added entry.
    latest_index: u64,
    lane_members: LaneMembership,
    costs: EntryCosts,
    /// See [`DeltaGroup::after`].
    suffixes: Mutex<Vec<Arc<DeltaGroup>>>,
}

/// The order in which entries are encoded. Deletions are last: when Netflix's client sees an unknown application, it
/// adds all listed instances, and removes only those whose deletion it processes afterward.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct EntryKey {
    is_deletion: bool,
    seq: u64,
}

#[derive(Debug, Clone)]
struct Entry {
    id: InstanceId,
    registration: Arc<Registration>,
    /// The log index of the change.
    index: u64,
}

/// Sums of [`instance_cost`] over delta entries.
#[derive(Debug, Clone, Copy, Default)]
struct EntryCosts {
    all: u64,
    /// Only these entries own their documents.
    removed: u64,
}

impl EntryCosts {
    fn of(registration: &Registration) -> Self {
        let all = instance_cost(&registration.instance);
        Self { all, removed: if registration.action == Action::Deleted { all } else { 0 } }
    }

    fn add(&mut self, other: Self) {
        self.all += other.all;
        self.removed += other.removed;
    }

    fn subtract(&mut self, other: Self) {
        self.all -= other.all;
        self.removed -= other.removed;
    }
}

impl DeltaView {
    /// Adds an entry for a change made at log index `index`.
    pub(super) fn add(&mut self, seq: u64, key: &InstanceKey, registration: &Arc<Registration>, index: u64) {
        let group = self
            .groups
            .entry(key.app.clone())
            .or_insert_with(|| Arc::new(DeltaGroup::empty(key.app.clone())));
        let group = Arc::make_mut(group);
        self.costs.subtract(group.costs);
        self.entries += usize::from(group.remove(seq).is_none());
        group.insert(seq, Entry { id: key.id.clone(), registration: registration.clone(), index });
        self.costs.add(group.costs);
        group.latest_index = index;
        self.latest_index = index;
    }

    pub(super) fn drop_entry(&mut self, seq: u64, app: &AppName) {
        let Some(group) = self.groups.get_mut(app) else { return };
        let group = Arc::make_mut(group);
        let Some(costs) = group.remove(seq) else { return };
        self.costs.subtract(costs);
        self.entries -= 1;
        if group.len() == 0 {
            self.groups.remove(app);
        }
    }

    pub(super) fn drop_instances(&mut self, app: &AppName, is_dropped: impl Fn(&InstanceId) -> bool) {
        let Some(group) = self.groups.get(app).cloned() else { return };
        for (key, entry) in group.entries.entries() {
            if is_dropped(&entry.id) {
                self.drop_entry(key.seq, app);
            }
        }
    }

    /// Replaces an application's entries with those in `source`.
    pub(super) fn copy_group(&mut self, app: &AppName, source: &Self) {
        if let Some(previous) = self.groups.remove(app) {
            self.entries -= previous.len();
            self.costs.subtract(previous.costs);
        }
        if let Some(group) = source.groups.get(app) {
            self.entries += group.len();
            self.costs.add(group.costs);
            self.groups.insert(app.clone(), group.clone());
        }
    }

    pub(super) fn groups_by_app(&self) -> &OrdMap<AppName, Arc<DeltaGroup>> {
        &self.groups
    }

    /// The entries that were added after log index `index`, and a few earlier ones.
    pub(super) fn after(&self, index: u64) -> Self {
        let mut recent = Self { latest_index: self.latest_index, ..Self::default() };
        for group in self.groups.values().filter(|group| group.latest_index > index) {
            let group = group.after(index);
            recent.entries += group.len();
            recent.costs.add(group.costs);
            recent.groups.insert(group.app.clone(), group);
        }
        recent
    }

    /// The groups, ordered by their oldest entry.
    pub(super) fn groups(&self) -> Vec<&DeltaGroup> {
        let mut groups: Vec<&DeltaGroup> = self.groups.values().map(|group| &**group).collect();
        groups.sort_by_cached_key(|group| group.first_seq());
        groups
    }

    /// The groups of `apps`, skipping applications without entries.
    pub(super) fn groups_for_apps(&self, apps: &[AppName]) -> impl Iterator<Item = &DeltaGroup> {
        apps.iter().filter_map(|app| self.groups.get(app)).map(Arc::as_ref)
    }

    pub(super) fn group(&self, app: &AppName) -> Option<&DeltaGroup> {
        self.groups.get(app).map(Arc::as_ref)
    }

    pub(super) fn has_entries_for(&self, app: &AppName) -> bool {
        self.groups.contains_key(app)
    }

    /// The log index of the most recently added entry, or 0 if none was ever added.
    pub(super) fn latest_index(&self) -> u64 {
        self.latest_index
    }

    pub(super) fn entry_costs(&self) -> u64 {
        self.costs.all
    }

    pub(super) fn removed_costs(&self) -> u64 {
        self.costs.removed
    }

    pub(super) fn entry_count(&self) -> usize {
        self.entries
    }
}

impl DeltaGroup {
    fn empty(app: AppName) -> Self {
        let lane_members = LaneMembership::new(&app);
        Self {
            app,
            entries: PartitionedMap::new(),
            latest_index: 0,
            lane_members,
            costs: EntryCosts::default(),
            suffixes: Mutex::default(),
        }
    }

    fn insert(&mut self, seq: u64, entry: Entry) {
        self.lane_members.add(&entry.registration);
        self.costs.add(EntryCosts::of(&entry.registration));
        let is_deletion = entry.registration.action == Action::Deleted;
        self.entries.insert(EntryKey { is_deletion, seq }, entry);
    }

    /// Returns the costs of the entry, if there was one.
    fn remove(&mut self, seq: u64) -> Option<EntryCosts> {
        let keys = [false, true].map(|is_deletion| EntryKey { is_deletion, seq });
        let key = keys.iter().find(|key| self.entries.entries().contains_key(*key))?;
        let entry = self.entries.remove(key)?;
        let costs = EntryCosts::of(&entry.registration);
        self.lane_members.remove(&entry.registration);
        self.costs.subtract(costs);
        Some(costs)
    }

    fn len(&self) -> usize {
        self.entries.entries().len()
    }

    /// The deletions and the other entries, each with the oldest first.
    fn by_kind(&self) -> impl Iterator<Item = impl DoubleEndedIterator<Item = (&EntryKey, &Entry)>> {
        [false, true].into_iter().map(|is_deletion| {
            let first = EntryKey { is_deletion, seq: 0 };
            self.entries.entries().range(first..=EntryKey { seq: u64::MAX, ..first })
        })
    }

    fn oldest(&self) -> Option<(&EntryKey, &Entry)> {
        self.by_kind().filter_map(|mut entries| entries.next()).min_by_key(|(key, _)| key.seq)
    }

    /// A suffix with the entries after log index `index`, and fewer earlier ones than that. There are few such
    /// lengths, so their encodings are cached until this application changes.
    fn after(self: &Arc<Self>, index: u64) -> Arc<Self> {
        if self.oldest().is_none_or(|(_, entry)| entry.index > index) {
            return self.clone();
        }
        let needed =
            self.by_kind().flat_map(|entries| entries.rev().take_while(|(_, entry)| entry.index > index));
        let len = needed.count().next_power_of_two();
        if len >= self.len() {
            return self.clone();
        }
        let mut suffixes = self.suffixes.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(cached) = suffixes.iter().find(|suffix| suffix.len() == len) {
            return cached.clone();
        }
        let mut newest: Vec<_> = self.by_kind().flat_map(|entries| entries.rev().take(len)).collect();
        newest.sort_by_key(|(key, _)| Reverse(key.seq));
        let mut entries = PartitionedMap::new();
        let mut costs = EntryCosts::default();
        for (key, entry) in newest.into_iter().take(len) {
            costs.add(EntryCosts::of(&entry.registration));
            entries.insert(*key, entry.clone());
        }
        let suffix = Arc::new(Self { entries, costs, ..Self::clone(self) });
        suffixes.push(suffix.clone());
        suffix
    }

    pub(super) fn has_fragments(&self, format: WireFormat, encoding: PageEncoding) -> bool {
        self.entries.is_cached(FragmentKind::listed(format), encoding)
    }

    pub(super) fn app(&self) -> &AppName {
        &self.app
    }

    pub(super) fn removed_costs(&self) -> u64 {
        self.costs.removed
    }

    pub(super) fn lane_members(&self) -> &LaneMembership {
        &self.lane_members
    }

    /// The latest change to each instance, oldest first, with deletions last.
    pub(super) fn entries(&self) -> impl Iterator<Item = (&InstanceId, &Registration)> {
        self.entries.entries().values().map(|entry| (&entry.id, &*entry.registration))
    }

    /// The sequence of the oldest entry, which determines the order of groups.
    pub(super) fn first_seq(&self) -> Option<u64> {
        self.oldest().map(|(key, _)| key.seq)
    }

    /// The log index of the most recently added entry.
    pub(super) fn latest_index(&self) -> u64 {
        self.latest_index
    }
}

/// Clones the entries and their fragments but not the suffixes, since a clone is only made to be modified.
impl Clone for DeltaGroup {
    fn clone(&self) -> Self {
        Self {
            app: self.app.clone(),
            entries: self.entries.clone(),
            latest_index: self.latest_index,
            lane_members: self.lane_members.clone(),
            costs: self.costs,
            suffixes: Mutex::default(),
        }
    }
}

impl FragmentSource for DeltaGroup {
    fn add_fragments(&self, layout: ApplicationLayout, list: &mut FragmentList) {
        for partition in self.entries.partitions() {
            list.push(partition.fragments(), |out| {
                let changes = partition.entries().map(|(_, entry)| &*entry.registration);
                application_part(layout, &self.app, partition.position, changes, out);
            });
        }
    }
}
