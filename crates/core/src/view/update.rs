//! Derives the next view from the current one, at a cost proportional to the changes, not the registry size.

use std::iter::successors;
use std::sync::{Arc, OnceLock};

use super::application::AppView;
use super::instance::{InstanceView, RenewalIndex};
use super::selection::AppChangeIndexes;
use super::usage::{VIP_COST, instance_cost};
use super::variants::PerFormat;
use super::vip::VipCounts;
use super::{DELTA_WINDOWS, View};
use crate::registry::{AppName, Change, InstanceKey, Registration, Registry};

impl View {
    /// Builds the view of a registry whose last visible change was at `index`. Equivalent to replaying all of
    /// its changes, but proceeds application by application without lookups.
    pub fn from_registry(registry: &Registry, index: u64) -> View {
        let renewal_index = RenewalIndex::with_capacity(registry.instance_count());
        let mut view = View {
            index,
            renewal_index,
            last_changes: AppChangeIndexes::starting_at(index),
            ..View::default()
        };
        for (name, instances) in registry.applications() {
            let mut app = AppView::empty(name.clone());
            let (mut by_vip, mut by_secure_vip) = (VipCounts::default(), VipCounts::default());
            for (id, registration) in instances {
                let instance = Arc::new(InstanceView::new(registration.clone()));
                let vips = registration.instance.vips();
                by_vip.add(vips.vip_address);
                by_secure_vip.add(vips.secure_vip_address);
                view.statuses.add(registration.served_status());
                view.renewal_index.put(InstanceKey::new(name.clone(), id.clone()), instance.clone());
                app.put(id.clone(), instance);
                app.costs += instance_cost(&registration.instance);
            }
            app.set_changed_at(index);
            view.instances += app.instance_count();
            view.lane_statuses.add_all(&app.lane_statuses());
            app.costs += VIP_COST * view.vips.insert_all(&by_vip, name);
            app.costs += VIP_COST * view.secure_vips.insert_all(&by_secure_vip, name);
            view.instance_costs += app.costs;
            view.app_names.insert(name);
            view.apps.insert(name.clone(), Arc::new(app));
            view.last_changes.record(name, index);
        }
        for (seq, entry) in registry.delta().entries() {
            if let Some(registration) = entry.deleted.as_ref().or_else(|| registry.get(&entry.key)) {
                // Delta entries have no log index. Overestimating it costs each reader at most one extra
                // response.
                view.delta.add(seq, &entry.key, registration, index);
                view.last_changes.record(&entry.key.app, index);
                view.latest_non_lane_index = index;
            }
        }
        view
    }

    /// Whether any change is visible to readers and so requires [`View::update`]. Renewals and
    /// self-preservation changes do not.
    pub fn is_visible(changes: &[Change]) -> bool {
        changes.iter().any(|change| visible_key(change).is_some())
    }

    /// Returns the view after the log entry at `index`. Pass all of the entry's changes in one call and in
    /// order, including renewals.
    #[must_use]
    pub fn update(&self, changes: &[Change], index: u64) -> View {
        let mut next = self.successor(index);
        for change in changes {
            match change {
                Change::Put { key, registration, .. } => next.put(key, registration),
                Change::Removed { key, .. } => next.remove(key),
                Change::Renewed { .. } => next.renewal_index.apply_renewals([change]),
                Change::DeltaAdded { seq, key, registration } => {
                    next.delta.add(*seq, key, registration, index)
                }
                Change::DeltaDropped { seq, key } => next.delta.drop_entry(*seq, &key.app),
                Change::OperatorOverrideChanged { .. }
                | Change::StaleHeartbeat { .. }
                | Change::Liveness { .. }
                | Change::ChurnUpdated { .. }
                | Change::HealthRecord(_)
                | Change::Alert(_)
                | Change::SelfPreservation { .. } => {}
            }
        }
        changes.iter().filter_map(visible_key).for_each(|key| next.record_change(&key.app, index));
        let is_non_lane_delta_entry = |change: &Change| match change {
            Change::DeltaAdded { key, .. } => next.lane_of(&key.app).is_none(),
            _ => false,
        };
        if changes.iter().any(is_non_lane_delta_entry) {
            next.latest_non_lane_index = index;
        }
        next
    }

    pub(super) fn record_change(&mut self, app: &AppName, index: u64) {
        if self.apps.contains_key(app) || self.delta.has_entries_for(app) {
            self.last_changes.record(app, index);
        } else {
            self.last_changes.record_removal(app, index);
        }
    }

    /// Applies the renewals of an entry without [visible](View::is_visible) changes, ignoring everything
    /// else. They take effect immediately in every view that shares the instance.
    pub fn apply_renewals(&self, changes: &[Change]) {
        self.renewal_index.apply_renewals(changes);
    }

    /// This view with a delta that has every change after log index `index`, and few others. Readers share a few such
    /// windows, so that each page is still encoded once.
    ///
    /// Do not read it through lanes, whose deltas are derived from older entries too.
    pub fn with_delta_after(self: &Arc<Self>, index: u64) -> Arc<View> {
        let latest = self.delta.latest_index();
        let slots = self.delta_windows.get_or_init(|| vec![OnceLock::new(); DELTA_WINDOWS].into());
        let spans = successors(Some(0_u64), |span| Some(span + span / 4 + 1));
        let starts = spans.map(|span| latest.saturating_sub(span));
        let Some((start, slot)) = starts.zip(slots).find(|(start, _)| *start <= index) else {
            return self.clone();
        };
        let shortened = slot
            .get_or_init(|| Arc::new(View { delta: self.delta.after(start), ..self.successor(self.index) }));
        // A smaller saving does not pay for building another page.
        let saves_half = shortened.delta_count() * 2 <= self.delta_count();
        if saves_half { shortened.clone() } else { self.clone() }
    }

    /// This view with a hash code that matches no cache. That is how Eureka's protocol requests a full fetch.
    pub fn forcing_full_fetch(&self) -> Arc<View> {
        self.forcing_variant
            .get_or_init(|| Arc::new(View { forces_full_fetch: true, ..self.successor(self.index) }))
            .clone()
    }

    /// Clones the contents with empty page caches.
    pub(super) fn successor(&self, index: u64) -> View {
        View {
            index,
            apps: self.apps.clone(),
            app_names: self.app_names.clone(),
            vips: self.vips.clone(),
            secure_vips: self.secure_vips.clone(),
            delta: self.delta.clone(),
            last_changes: self.last_changes.clone(),
            latest_non_lane_index: self.latest_non_lane_index,
            statuses: self.statuses,
            lane_statuses: self.lane_statuses,
            instances: self.instances,
            instance_costs: self.instance_costs,
            max_plain_usage: self.max_plain_usage,
            renewal_index: self.renewal_index.clone(),
            pages: Default::default(),
            lane_pages: Default::default(),
            delta_windows: Default::default(),
            forcing_variant: OnceLock::new(),
            forces_full_fetch: false,
            pieces: PerFormat::default(),
            previous_pieces: self.pieces.or(&self.previous_pieces),
        }
    }

    pub(super) fn put(&mut self, key: &InstanceKey, registration: &Arc<Registration>) {
        let instance = Arc::new(InstanceView::new(registration.clone()));
        let app = self.apps.entry(key.app.clone()).or_insert_with(|| {
            self.app_names.insert(&key.app);
            Arc::new(AppView::empty(key.app.clone()))
        });
        self.renewal_index.put(key.clone(), instance.clone());
        let app = Arc::make_mut(app);
        app.set_changed_at(self.index);
        self.lane_statuses.remove_all(&app.lane_statuses());
        let previous = app.put(key.id.clone(), instance);
        self.lane_statuses.add_all(&app.lane_statuses());

        match previous {
            Some(previous) if previous.registration().instance == registration.instance => {
                self.refresh_status(previous.registration(), registration);
            }
            Some(previous) => {
                self.index_instance(&key.app, registration);
                self.unindex_instance(&key.app, previous.registration());
            }
            None => {
                self.index_instance(&key.app, registration);
                self.instances += 1;
            }
        }
    }

    /// Updates counts and invalidates pages for an instance whose document, and thus index entries, are
    /// unchanged.
    fn refresh_status(&mut self, previous: &Registration, registration: &Registration) {
        let vips = registration.instance.vips();
        self.vips.invalidate_pages(vips.vip_address);
        self.secure_vips.invalidate_pages(vips.secure_vip_address);
        self.statuses.add(registration.served_status());
        self.statuses.remove(previous.served_status());
    }

    /// Adds an instance to the status counts, VIP indexes and costs.
    fn index_instance(&mut self, app: &AppName, registration: &Registration) {
        let vips = registration.instance.vips();
        let names =
            self.vips.insert(vips.vip_address, app) + self.secure_vips.insert(vips.secure_vip_address, app);
        let cost = instance_cost(&registration.instance) + names * VIP_COST;
        self.instance_costs += cost;
        if let Some(app) = self.apps.get_mut(app) {
            Arc::make_mut(app).costs += cost;
        }
        self.statuses.add(registration.served_status());
    }

    pub(super) fn remove(&mut self, key: &InstanceKey) {
        let Some(app) = self.apps.get_mut(&key.app) else { return };
        let app = Arc::make_mut(app);
        self.lane_statuses.remove_all(&app.lane_statuses());
        let previous = app.remove(&key.id);
        self.lane_statuses.add_all(&app.lane_statuses());
        let Some(previous) = previous else { return };
        app.set_changed_at(self.index);
        self.renewal_index.remove(key);
        if app.instance_count() == 0 {
            self.apps.remove(&key.app);
            self.app_names.remove(key.app.as_str());
        }
        self.instances -= 1;
        self.unindex_instance(&key.app, previous.registration());
    }

    /// Removes an instance from the status counts, VIP indexes and costs.
    fn unindex_instance(&mut self, app: &AppName, previous: &Registration) {
        self.statuses.remove(previous.served_status());
        let vips = previous.instance.vips();
        let names =
            self.vips.remove(vips.vip_address, app) + self.secure_vips.remove(vips.secure_vip_address, app);
        let cost = instance_cost(&previous.instance) + names * VIP_COST;
        self.instance_costs -= cost;
        if let Some(app) = self.apps.get_mut(app) {
            Arc::make_mut(app).costs -= cost;
        }
    }
}

/// The key of the affected instance, if the change is visible to readers.
fn visible_key(change: &Change) -> Option<&InstanceKey> {
    match change {
        Change::Put { key, .. }
        | Change::Removed { key, .. }
        | Change::DeltaAdded { key, .. }
        | Change::DeltaDropped { key, .. } => Some(key),
        Change::Renewed { .. }
        | Change::OperatorOverrideChanged { .. }
        | Change::StaleHeartbeat { .. }
        | Change::Liveness { .. }
        | Change::ChurnUpdated { .. }
        | Change::HealthRecord(_)
        | Change::Alert(_)
        | Change::SelfPreservation { .. } => None,
    }
}
