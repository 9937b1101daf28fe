//! The delta for lane readers. When a lane gains its first or loses its last `UP` instance, the visibility of
//! other instances changes too, so the delta entries alone are not enough.

use std::collections::{BTreeMap, BTreeSet};

use super::View;
use super::application::AppView;
use super::delta::DeltaGroup;
use super::lanes::{Layer, Layers, Shown, instances, seen};
use crate::registry::{Action, AppName, InstanceId, Registration};

impl View {
    /// The changes to send to a lane reader for one application, or `None` if there are none.
    ///
    /// | change | what is sent |
    /// | --- | --- |
    /// | in any layer but the last | the current state: all visible instances, and the rest as deleted |
    /// | only in the last layer, while another has an `UP` instance | nothing |
    /// | only in the last layer otherwise | the changes to instances whose ID is in no other layer |
    pub(super) fn shown_changes<'v>(
        &'v self,
        app: &'v AppName,
        layers: &'v Layers,
    ) -> Option<Shown<'v, DeltaGroup>> {
        let layers = self.layers(app, layers);
        let (last, upper) = layers.split_last()?;
        if upper.iter().any(|layer| layer.changes.is_some()) {
            return Some(Shown::joined(app, present_state(&layers).into_iter()));
        }
        let changes = last.changes.filter(|_| !upper.iter().any(Layer::is_up))?;
        if upper.is_empty() && last.lane.is_none() {
            return Some(Shown::Shared(changes));
        }
        let upper = instances(upper);
        let below: Vec<Registration> = changes
            .entries()
            .filter(|(id, _)| !upper.contains_key(id.as_str()))
            .map(|(_, change)| last.restored(change.clone()))
            .collect();
        (!below.is_empty()).then(|| Shown::joined(app, below.into_iter()))
    }

    /// The changed applications that are relevant to these layers, ordered by their oldest change.
    pub(super) fn changed_apps(&self, layers: &Layers) -> Vec<AppName> {
        let (mut apps, mut known) = (Vec::new(), BTreeSet::new());
        for group in self.delta.groups() {
            let app = match self.lane_of(group.app()) {
                None => group.app(),
                Some(of) if layers.has(&of.lane) => &of.app,
                Some(_) => continue,
            };
            if known.insert(app) {
                apps.push(app.clone());
            }
        }
        apps
    }
}

/// All visible instances as modified, plus all other instances in these layers as deleted. IDs are unique.
fn present_state(layers: &[Layer<'_>]) -> Vec<Registration> {
    let shown = instances(seen(layers));
    let mut gone: BTreeMap<&InstanceId, Registration> = BTreeMap::new();
    for layer in layers {
        let changed = layer.changes.into_iter().flat_map(DeltaGroup::entries);
        let present = layer.app.into_iter().flat_map(AppView::instances);
        let present = present.map(|(id, instance)| (id, instance.registration()));
        for (id, registration) in changed.chain(present).filter(|(id, _)| !shown.contains_key(id.as_str())) {
            gone.entry(id).or_insert_with(|| layer.restored(registration.clone()));
        }
    }
    let with = |action| move |registration| Registration { action, ..registration };
    let shown = shown.into_values().map(with(Action::Modified));
    shown.chain(gone.into_values().map(with(Action::Deleted))).collect()
}
