//! The delta for lane readers. When a lane gains its first or loses its last `UP` instance, the visibility of
//! other instances changes too, so the delta entries alone are not enough.

use std::collections::{BTreeMap, BTreeSet};

use super::View;
use super::application::AppView;
use super::delta::DeltaGroup;
use super::lanes::{AppLayer, LaneLayers, ResolvedApp, merge_instances, visible_layers};
use crate::registry::{Action, AppName, InstanceId, Registration};

impl View {
    /// The changes to send to a lane reader for one application, or `None` if there are none.
    ///
    /// | change | what is sent |
    /// | --- | --- |
    /// | in any layer but the last | the current state: all visible instances, and the rest as deleted |
    /// | only in the last layer, while another has an `UP` instance | nothing |
    /// | only in the last layer otherwise | the changes to instances whose ID is in no other layer |
    pub(super) fn resolve_changes<'v>(
        &'v self,
        app: &'v AppName,
        layers: &'v LaneLayers,
    ) -> Option<ResolvedApp<'v, DeltaGroup>> {
        let layers = self.layers(app, layers);
        let (last, upper) = layers.split_last()?;
        if upper.iter().any(|layer| layer.changes.is_some()) {
            return Some(ResolvedApp::merged(app, current_state(&layers).into_iter()));
        }
        let changes = last.changes.filter(|_| !upper.iter().any(AppLayer::has_up_instance))?;
        if upper.is_empty() && last.lane.is_none() {
            return Some(ResolvedApp::Shared(changes));
        }
        let upper = merge_instances(upper);
        let unshadowed: Vec<Registration> = changes
            .entries()
            .filter(|(id, _)| !upper.contains_key(id.as_str()))
            .map(|(_, change)| last.unqualified(change.clone()))
            .collect();
        (!unshadowed.is_empty()).then(|| ResolvedApp::merged(app, unshadowed.into_iter()))
    }

    /// The changed applications that are relevant to these layers, ordered by their oldest change.
    pub(super) fn changed_apps(&self, layers: &LaneLayers) -> Vec<AppName> {
        let (mut apps, mut seen_apps) = (Vec::new(), BTreeSet::new());
        for group in self.delta.groups() {
            let app = match self.lane_of(group.app()) {
                None => group.app(),
                Some(lane_app) if layers.contains(&lane_app.lane) => &lane_app.app,
                Some(_) => continue,
            };
            if seen_apps.insert(app) {
                apps.push(app.clone());
            }
        }
        apps
    }
}

/// All visible instances as modified, plus all other instances in these layers as deleted. IDs are unique.
fn current_state(layers: &[AppLayer<'_>]) -> Vec<Registration> {
    let visible = merge_instances(visible_layers(layers));
    let mut hidden: BTreeMap<&InstanceId, Registration> = BTreeMap::new();
    for layer in layers {
        let changed = layer.changes.into_iter().flat_map(DeltaGroup::entries);
        let registered = layer.app.into_iter().flat_map(AppView::instances);
        let registered = registered.map(|(id, instance)| (id, instance.registration()));
        for (id, registration) in
            changed.chain(registered).filter(|(id, _)| !visible.contains_key(id.as_str()))
        {
            hidden.entry(id).or_insert_with(|| layer.unqualified(registration.clone()));
        }
    }
    let with_action = |action| move |registration| Registration { action, ..registration };
    let visible = visible.into_values().map(with_action(Action::Modified));
    visible.chain(hidden.into_values().map(with_action(Action::Deleted))).collect()
}
