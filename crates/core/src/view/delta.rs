//! Recent changes for Eureka delta fetches, grouped by application for encoding.

use std::sync::{Arc, Mutex, PoisonError};

use imbl::OrdMap;

use super::application::{FragmentCache, FragmentSource};
use super::lanes::LaneMembership;
use super::usage::instance_cost;
use crate::eureka::{TextSink, WireFormat, application_fragment};
use crate::registry::{Action, AppName, InstanceId, InstanceKey, Registration};

/// Delta entries grouped by application, so that a change re-encodes only its own application's entries.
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
    /// By sequence, with the log index of each change.
    entries: OrdMap<u64, (InstanceId, Arc<Registration>, u64)>,
    /// The log index of the most recently added entry.
    latest_index: u64,
    lane_members: LaneMembership,
    costs: EntryCosts,
    fragments: FragmentCache,
    /// See [`DeltaGroup::after`].
    suffixes: Mutex<Vec<Arc<DeltaGroup>>>,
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
        group.lane_members.add(registration);
        group.costs.add(EntryCosts::of(registration));
        match group.entries.insert(seq, (key.id.clone(), registration.clone(), index)) {
            None => self.entries += 1,
            Some((_, previous, _)) => {
                group.lane_members.remove(&previous);
                group.costs.subtract(EntryCosts::of(&previous));
            }
        }
        self.costs.add(group.costs);
        group.latest_index = index;
        self.latest_index = index;
    }

    pub(super) fn drop_entry(&mut self, seq: u64, app: &AppName) {
        let Some(group) = self.groups.get_mut(app) else { return };
        let group = Arc::make_mut(group);
        let Some((_, previous, _)) = group.entries.remove(&seq) else { return };
        group.lane_members.remove(&previous);
        group.costs.subtract(EntryCosts::of(&previous));
        self.costs.subtract(EntryCosts::of(&previous));
        self.entries -= 1;
        if group.entries.is_empty() {
            self.groups.remove(app);
        }
    }

    pub(super) fn drop_instances(&mut self, app: &AppName, is_dropped: impl Fn(&InstanceId) -> bool) {
        let Some(group) = self.groups.get(app).cloned() else { return };
        for (seq, (id, ..)) in &group.entries {
            if is_dropped(id) {
                self.drop_entry(*seq, app);
            }
        }
    }

    /// Replaces an application's entries with those in `source`.
    pub(super) fn copy_group(&mut self, app: &AppName, source: &Self) {
        if let Some(previous) = self.groups.remove(app) {
            self.entries -= previous.entries.len();
            self.costs.subtract(previous.costs);
        }
        if let Some(group) = source.groups.get(app) {
            self.entries += group.entries.len();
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
            recent.entries += group.entries.len();
            recent.costs.add(group.costs);
            recent.groups.insert(group.app.clone(), group);
        }
        recent
    }

    /// The groups, ordered by their oldest entry.
    pub(super) fn groups(&self) -> Vec<&DeltaGroup> {
        let mut groups: Vec<&DeltaGroup> = self.groups.values().map(|group| &**group).collect();
        groups.sort_unstable_by_key(|group| group.first_seq());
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
            entries: OrdMap::new(),
            latest_index: 0,
            lane_members,
            costs: EntryCosts::default(),
            fragments: FragmentCache::default(),
            suffixes: Mutex::default(),
        }
    }

    /// A suffix with the entries after log index `index`, and fewer earlier ones than that. There are few such
    /// lengths, so their encodings are cached until this application changes.
    fn after(self: &Arc<Self>, index: u64) -> Arc<Self> {
        if self.entries.get_min().is_none_or(|(_, (.., added_at))| *added_at > index) {
            return self.clone();
        }
        let needed = self.entries.values().rev().take_while(|(.., added_at)| *added_at > index).count();
        let len = needed.next_power_of_two();
        if len >= self.entries.len() {
            return self.clone();
        }
        let mut suffixes = self.suffixes.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(cached) = suffixes.iter().find(|suffix| suffix.entries.len() == len) {
            return cached.clone();
        }
        let mut entries = OrdMap::new();
        let mut costs = EntryCosts::default();
        for (seq, entry) in self.entries.iter().rev().take(len) {
            costs.add(EntryCosts::of(&entry.1));
            entries.insert(*seq, entry.clone());
        }
        let suffix = Arc::new(Self { entries, costs, ..Self::clone(self) });
        suffixes.push(suffix.clone());
        suffix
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

    /// The latest change to each instance, oldest first.
    pub(super) fn entries(&self) -> impl Iterator<Item = (&InstanceId, &Registration)> {
        self.entries.values().map(|(id, registration, _)| (id, &**registration))
    }

    /// The sequence of the oldest entry, which determines the order of groups.
    pub(super) fn first_seq(&self) -> Option<u64> {
        self.entries.get_min().map(|(seq, _)| *seq)
    }

    /// The log index of the most recently added entry.
    pub(super) fn latest_index(&self) -> u64 {
        self.latest_index
    }
}

/// Clones the entries but not the cached encodings, since a clone is only made to be modified.
impl Clone for DeltaGroup {
    fn clone(&self) -> Self {
        Self {
            app: self.app.clone(),
            entries: self.entries.clone(),
            latest_index: self.latest_index,
            lane_members: self.lane_members.clone(),
            costs: self.costs,
            fragments: FragmentCache::default(),
            suffixes: Mutex::default(),
        }
    }
}

impl FragmentSource for DeltaGroup {
    fn fragments(&self) -> &FragmentCache {
        &self.fragments
    }

    fn encode(&self, format: WireFormat, out: &mut dyn TextSink) {
        encode_changes(format, &self.app, || self.entries().map(|(_, change)| change), out);
    }
}

/// Encodes an application's changes with deletions last. When Netflix's client sees an unknown application,
/// it adds all listed instances, and removes only those whose deletion it processes afterward.
pub(super) fn encode_changes<'r, I>(
    format: WireFormat,
    app: &AppName,
    changes: impl Fn() -> I,
    out: &mut dyn TextSink,
) where
    I: Iterator<Item = &'r Registration>,
{
    let by_removal =
        |is_removed| changes().filter(move |change| (change.action == Action::Deleted) == is_removed);
    application_fragment(format, app, by_removal(false).chain(by_removal(true)), out);
}
