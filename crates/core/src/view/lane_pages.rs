//! Pages for lane readers. Fragments that are the same for all readers are shared with the regular pages.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock};

use super::application::AppView;
use super::delta::DeltaGroup;
use super::lanes::{AppLayer, LaneLayers, LaneSelection, ResolvedApp, merge_instances, visible_layers};
use super::page::{Envelope, Page};
use super::usage::uncached_encoding;
use super::{FULL_FETCH_VERSION, FetchKind, View, delta_version, vip};
use crate::eureka::{StatusCounts, WireFormat, instance_document};
use crate::lock;
use crate::registry::{Action, AppName, InstanceId, LaneApp, Registration, VipAddresses, vip_names};

/// Maximum number of lane pages cached per view. Further pages are assembled per request.
const MAX_CACHED_PAGES: usize = 32;

/// A per-view cache of lane pages, initially empty.
#[derive(Debug, Default)]
pub(super) struct LanePageCache(Mutex<Vec<CacheEntry>>);

type CacheEntry = (LaneSelection, PageVariant, Arc<OnceLock<Page>>);

/// The part of the cache key that distinguishes pages for the same lanes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct PageVariant {
    bulk: FetchKind,
    format: WireFormat,
    gzip: bool,
}

impl LanePageCache {
    fn get(&self, lanes: &LaneSelection, variant: PageVariant) -> Option<Arc<OnceLock<Page>>> {
        find(&lock(&self.0), lanes, variant)
    }

    /// Gets or creates the cache slot for a page. Returns `None` if the cache is full.
    fn get_or_insert_slot(&self, lanes: &LaneSelection, variant: PageVariant) -> Option<Arc<OnceLock<Page>>> {
        let mut pages = lock(&self.0);
        if let Some(page) = find(&pages, lanes, variant) {
            return Some(page);
        }
        if pages.len() == MAX_CACHED_PAGES {
            return None;
        }
        let page = Arc::<OnceLock<Page>>::default();
        pages.push((lanes.clone(), variant, page.clone()));
        Some(page)
    }
}

fn find(pages: &[CacheEntry], lanes: &LaneSelection, variant: PageVariant) -> Option<Arc<OnceLock<Page>>> {
    let mut matching = pages
        .iter()
        .filter(|(entry_lanes, entry_variant, _)| *entry_variant == variant && entry_lanes == lanes);
    matching.next().map(|(_, _, page)| page.clone())
}

impl View {
    /// [`View::bulk`] for a lane reader. Concurrent calls wait for the first one to build a cached page.
    pub(super) fn bulk_for_lanes(
        &self,
        lanes: &LaneSelection,
        bulk: FetchKind,
        format: WireFormat,
        gzip: bool,
    ) -> Page {
        let build = || self.build_lane_page(lanes, None, bulk, format, gzip);
        match self.lane_pages.get_or_insert_slot(lanes, PageVariant { bulk, format, gzip }) {
            Some(page) => page.get_or_init(build).clone(),
            None => build(),
        }
    }

    /// Returns the page only if it is cached. Never encodes.
    pub(super) fn bulk_for_lanes_if_cached(
        &self,
        lanes: &LaneSelection,
        bulk: FetchKind,
        format: WireFormat,
        gzip: bool,
    ) -> Option<Page> {
        self.lane_pages.get(lanes, PageVariant { bulk, format, gzip })?.get().cloned()
    }

    /// [`View::selected`] for a lane reader. `apps` are unqualified names.
    pub(super) fn selected_for_lanes(
        &self,
        lanes: &LaneSelection,
        apps: &[AppName],
        bulk: FetchKind,
        format: WireFormat,
        gzip: bool,
    ) -> Page {
        self.build_lane_page(lanes, Some(apps), bulk, format, gzip)
    }

    fn build_lane_page(
        &self,
        lanes: &LaneSelection,
        only: Option<&[AppName]>,
        bulk: FetchKind,
        format: WireFormat,
        gzip: bool,
    ) -> Page {
        let apps: Vec<ResolvedApp<'_, AppView>> = match (lanes, only) {
            (LaneSelection::All, _) => {
                let is_selected = |app: &&AppView| {
                    only.is_none_or(|only| matches_only_filter(app.name(), app.lane(), only))
                };
                self.applications().filter(is_selected).map(ResolvedApp::Shared).collect()
            }
            (LaneSelection::Layered(layers), Some(only)) => {
                only.iter().filter_map(|app| self.resolve_app(app, layers)).collect()
            }
            (LaneSelection::Layered(layers), None) => self.resolve_apps(layers),
        };
        let mut statuses = StatusCounts::default();
        apps.iter().for_each(|app| statuses.add_all(&app.statuses()));
        let hash = &self.hashcode(&statuses);
        if bulk == FetchKind::Full {
            let envelope = Envelope { format, version: FULL_FETCH_VERSION, hash };
            if !gzip {
                return envelope.page(apps.iter(), self.encoding(gzip));
            }
            // Most pieces are identical to those of the regular page.
            let pieces = self.pieces.get(format).or(self.previous_pieces.get(format));
            return envelope.gzip(apps.iter(), pieces.map_or(&[][..], |pieces| pieces)).0;
        }
        let envelope = Envelope { format, version: &delta_version(self.index), hash };
        match lanes {
            LaneSelection::All => {
                let is_selected =
                    |app: &AppName| only.is_none_or(|only| matches_only_filter(app, self.lane_of(app), only));
                let groups = self.delta.groups().into_iter().filter(|group| is_selected(group.app()));
                envelope.page(groups, self.encoding(gzip))
            }
            LaneSelection::Layered(layers) => {
                let mut changed = self.changed_apps(layers);
                changed.retain(|app| only.is_none_or(|only| only.contains(app)));
                let changes = changed.iter().filter_map(|app| self.resolve_changes(app, layers));
                envelope.page(changes.collect::<Vec<_>>().iter(), self.encoding(gzip))
            }
        }
    }

    /// All applications visible through `layers`, sorted by unqualified name.
    fn resolve_apps<'v>(&'v self, layers: &'v LaneLayers) -> Vec<ResolvedApp<'v, AppView>> {
        let lane_apps =
            self.applications().filter_map(AppView::lane).filter(|lane_app| layers.contains(&lane_app.lane));
        let in_lanes: BTreeSet<&AppName> = lane_apps.map(|lane_app| &lane_app.app).collect();
        let is_unaffected = |app: &&AppView| app.lane().is_none() && !in_lanes.contains(app.name());
        let unaffected =
            self.applications().filter(is_unaffected).map(|app| (app.name(), ResolvedApp::Shared(app)));
        let merged = in_lanes.iter().filter_map(|app| Some((*app, self.resolve_app(app, layers)?)));
        let mut apps: Vec<_> = unaffected.chain(merged).collect();
        apps.sort_by_key(|(name, _)| *name);
        apps.into_iter().map(|(_, resolved)| resolved).collect()
    }

    /// [`View::app`] for a lane reader.
    pub(super) fn app_for_lanes(
        &self,
        layers: &LaneLayers,
        app: &AppName,
        format: WireFormat,
    ) -> Option<Page> {
        let resolved = self.resolve_app(app, layers)?;
        Some(match &resolved {
            ResolvedApp::Shared(base) => base.page(format, self.encoding(false)),
            ResolvedApp::Merged(merged) => {
                Page::application(&resolved, format, uncached_encoding(merged.registrations.iter()))
            }
        })
    }

    /// [`View::instance`] for a lane reader.
    pub(super) fn instance_for_lanes(
        &self,
        layers: &LaneLayers,
        app: &AppName,
        id: &str,
        format: WireFormat,
    ) -> Option<Page> {
        let layers = self.layers(app, layers);
        let registration = merge_instances(visible_layers(&layers)).remove(id)?;
        Some(Page::from_body(format, instance_document(format, &registration)))
    }

    /// [`View::instance_by_id`] for a lane reader.
    pub(super) fn instance_by_id_for_lanes(
        &self,
        layers: &LaneLayers,
        id: &str,
        format: WireFormat,
    ) -> Option<Page> {
        let apps = self.applications().filter(|app| app.instance(id).is_some());
        let unqualified_names = apps.filter_map(|app| match app.lane() {
            None => Some(app.name()),
            Some(lane_app) => layers.contains(&lane_app.lane).then_some(&lane_app.app),
        });
        { unqualified_names }.find_map(|app| self.instance_for_lanes(layers, app, id, format))
    }

    /// [`View::vip`] for a lane reader.
    pub(super) fn vip_for_lanes(&self, layers: &LaneLayers, name: &str, format: WireFormat) -> Page {
        self.lane_vip_page(layers, &self.vips, name, format, |vips| vips.vip_address)
    }

    /// [`View::svip`] for a lane reader.
    pub(super) fn svip_for_lanes(&self, layers: &LaneLayers, name: &str, format: WireFormat) -> Page {
        self.lane_vip_page(layers, &self.secure_vips, name, format, |vips| vips.secure_vip_address)
    }

    fn lane_vip_page(
        &self,
        layers: &LaneLayers,
        index: &vip::VipIndex,
        name: &str,
        format: WireFormat,
        address_of: impl Fn(VipAddresses<'_>) -> Option<&str>,
    ) -> Page {
        let has_name = |registration: &Registration| {
            let address = address_of(registration.instance.vips());
            address.is_some_and(|address| vip_names(address).any(|it| it == name))
        };
        let apps: BTreeSet<AppName> = layers
            .vips(name)
            .flat_map(|(lane, vip)| {
                let apps = index.apps(&vip).filter_map(|app| match (lane, self.lane_of(app)) {
                    (None, None) => Some(app.clone()),
                    (Some(lane), Some(lane_app)) if lane_app.lane == *lane => Some(lane_app.app.clone()),
                    _ => None,
                });
                apps.collect::<Vec<_>>()
            })
            .collect();
        let members = apps.iter().filter_map(|app| {
            let mut registrations = self.resolve_app(app, layers)?.into_registrations();
            registrations.retain(&has_name);
            (!registrations.is_empty()).then_some((app, registrations))
        });
        let members: Vec<_> = members.collect();
        let encoding = uncached_encoding(members.iter().flat_map(|(_, registrations)| registrations));
        let members = members
            .into_iter()
            .map(|(app, registrations)| ResolvedApp::merged(app, registrations.into_iter()));
        vip::encode(format, encoding, &members.collect::<Vec<_>>())
    }
}

/// Whether an `only-…` filter selects an application for a [`LaneSelection::All`] reader. A lane application
/// also matches by its unqualified name.
fn matches_only_filter(name: &AppName, lane: Option<&LaneApp>, only: &[AppName]) -> bool {
    only.contains(name) || lane.is_some_and(|lane_app| only.contains(&lane_app.app))
}

/// The delta for lane readers. When a lane gains its first or loses its last `UP` instance, the visibility of
/// other instances changes too, so the delta entries alone are not enough.
impl View {
    /// The changes to send to a lane reader for one application, with deletions last, or `None` if there are none.
    ///
    /// | change | what is sent |
    /// | --- | --- |
    /// | in any layer but the last | the current state: all visible instances, and the rest as deleted |
    /// | only in the last layer, while another has an `UP` instance | nothing |
    /// | only in the last layer otherwise | the changes to instances whose ID is in no other layer |
    fn resolve_changes<'v>(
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
    fn changed_apps(&self, layers: &LaneLayers) -> Vec<AppName> {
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
