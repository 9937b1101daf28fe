//! Overlays: views that differ from a base view in a few instances.
//!
//! An overlay shares everything else with its base, including encodings and renewal times, and never modifies it.
//! The next overlay is derived from the previous one, one application at a time. Comparing two maps skips the nodes
//! that they share, so the cost does not depend on the registry's size.

use std::collections::{BTreeMap, BTreeSet};
use std::ptr;
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;

use super::delta::DeltaGroup;
use super::instance::RenewalIndex;
use super::{AppView, InstanceView, View};
use crate::registry::{Action, AppName, InstanceId, InstanceKey, Registration};

/// Sorts an overlay's delta entries after those of its base.
const FIRST_DELTA_SEQUENCE: u64 = 1 << 63;

/// How an overlay treats one instance. Either way, the instance is in its delta.
#[derive(Debug, Clone)]
pub enum OverlayEntry {
    /// Replaces the base's instance, or removes it if the action is [`Action::Deleted`].
    Active(Arc<Registration>),
    /// Shows the base's instance again, or its absence, to readers that have cached this registration.
    Reverted(Arc<Registration>),
}

/// All overlay entries of one application.
pub type AppOverlay = BTreeMap<InstanceId, OverlayEntry>;

impl View {
    /// The applications whose instances or delta entries may differ from those of `earlier`.
    pub fn apps_changed_since(&self, earlier: &View) -> BTreeSet<AppName> {
        let mut changed = BTreeSet::new();
        changed.extend(changed_keys(&earlier.apps, &self.apps).cloned());
        changed.extend(changed_keys(earlier.delta.groups_by_app(), self.delta.groups_by_app()).cloned());
        changed
    }

    /// Derives an overlay of `base` from this view, which is either `base` or the previous overlay.
    ///
    /// `apps` must include each application that has changed since then, in the base or in its entries. `version` takes
    /// the place of the log index, and must differ from every log index and earlier version.
    #[must_use]
    pub fn overlay(&self, base: &View, apps: &BTreeMap<AppName, AppOverlay>, version: u64) -> View {
        // The shared index must keep pointing to the base's instances.
        let mut next = View { renewal_index: RenewalIndex::default(), ..self.successor(version) };
        for (app, entries) in apps {
            next.restore_app(app, base);
            next.apply_overlay_entries(app, entries);
            next.record_change(app, version);
        }
        next
    }

    fn restore_app(&mut self, app: &AppName, base: &View) {
        let current = self.instance_map(app);
        let original = base.instance_map(app);
        for id in changed_keys(&current, &original) {
            let key = InstanceKey::new(app.clone(), id.clone());
            match original.get(id) {
                Some(instance) => self.put(&key, &Arc::new(instance.current())),
                None => self.remove(&key),
            }
        }
        // The counts and indexes are now correct. Only the base's own instances receive renewals.
        if let Some(original) = base.apps.get(app) {
            self.apps.insert(app.clone(), original.clone());
        }
        self.delta.copy_group(app, &base.delta);
    }

    fn apply_overlay_entries(&mut self, app: &AppName, entries: &AppOverlay) {
        self.delta.drop_instances(app, |id| entries.contains_key(id));
        for (sequence, (id, entry)) in (FIRST_DELTA_SEQUENCE..).zip(entries) {
            let key = InstanceKey::new(app.clone(), id.clone());
            let change = match entry {
                OverlayEntry::Active(registration) => {
                    if registration.action == Action::Deleted {
                        self.remove(&key);
                    } else {
                        self.put(&key, registration);
                    }
                    registration.clone()
                }
                OverlayEntry::Reverted(cached) => {
                    let original = self.application(app).and_then(|app| app.instance(id.as_str()));
                    Arc::new(original.map_or_else(|| cached.as_deleted(), InstanceView::current))
                }
            };
            self.delta.add(sequence, &key, &change, self.index);
        }
    }

    fn instance_map(&self, app: &AppName) -> OrdMap<InstanceId, Arc<InstanceView>> {
        self.apps.get(app).map(|app| app.instance_map().clone()).unwrap_or_default()
    }
}

fn changed_keys<'m, K: Ord, V: PartialEq>(
    old: &'m OrdMap<K, V>,
    new: &'m OrdMap<K, V>,
) -> impl Iterator<Item = &'m K> {
    old.diff(new).map(|item| match item {
        DiffItem::Add(key, _) | DiffItem::Remove(key, _) | DiffItem::Update { new: (key, _), .. } => key,
    })
}

// Views copy these on every visible change, so they compare by identity.

impl PartialEq for AppView {
    fn eq(&self, other: &Self) -> bool {
        ptr::eq(self, other)
    }
}

impl PartialEq for InstanceView {
    fn eq(&self, other: &Self) -> bool {
        ptr::eq(self, other)
    }
}

impl PartialEq for DeltaGroup {
    fn eq(&self, other: &Self) -> bool {
        ptr::eq(self, other)
    }
}
