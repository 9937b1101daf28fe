//! Pages for lane readers. Fragments that are the same for all readers are shared with the regular pages.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, OnceLock};

use super::application::AppView;
use super::envelope::Envelope;
use super::lanes::{Lanes, Layers, Shown, instances, seen};
use super::page::Page;
use super::{Bulk, FULL_VERSION, View, delta_version, vip};
use crate::eureka::{StatusCounts, WireFormat, application_document, instance_document};
use crate::lock;
use crate::registry::{AppName, LaneApp, Registration, Vips, vip_names};

/// Maximum number of lane pages cached per view. Further pages are assembled per request.
const MOST_PAGES: usize = 32;

/// A per-view cache of lane pages, initially empty.
#[derive(Debug, Default)]
pub(super) struct LanePages(Mutex<Vec<Place>>);

type Place = (Lanes, Form, Arc<OnceLock<Page>>);

/// The part of the cache key that distinguishes pages for the same lanes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Form {
    bulk: Bulk,
    format: WireFormat,
    gzip: bool,
}

impl LanePages {
    fn get(&self, lanes: &Lanes, form: Form) -> Option<Arc<OnceLock<Page>>> {
        find(&lock(&self.0), lanes, form)
    }

    /// Gets or creates the cache slot for a page. Returns `None` if the cache is full.
    fn place(&self, lanes: &Lanes, form: Form) -> Option<Arc<OnceLock<Page>>> {
        let mut pages = lock(&self.0);
        if let Some(page) = find(&pages, lanes, form) {
            return Some(page);
        }
        if pages.len() == MOST_PAGES {
            return None;
        }
        let page = Arc::<OnceLock<Page>>::default();
        pages.push((lanes.clone(), form, page.clone()));
        Some(page)
    }
}

fn find(pages: &[Place], lanes: &Lanes, form: Form) -> Option<Arc<OnceLock<Page>>> {
    let mut alike = pages.iter().filter(|(of, in_form, _)| *in_form == form && of == lanes);
    alike.next().map(|(_, _, page)| page.clone())
}

impl View {
    /// [`View::bulk`] for a lane reader. Concurrent calls wait for the first one to build a cached page.
    pub fn bulk_with(&self, lanes: &Lanes, bulk: Bulk, format: WireFormat, gzip: bool) -> Page {
        let make = || self.make_with(lanes, None, bulk, format, gzip);
        match self.lane_pages.place(lanes, Form { bulk, format, gzip }) {
            Some(page) => page.get_or_init(make).clone(),
            None => make(),
        }
    }

    /// Returns the page only if it is cached. Never encodes.
    pub fn bulk_with_if_made(
        &self,
        lanes: &Lanes,
        bulk: Bulk,
        format: WireFormat,
        gzip: bool,
    ) -> Option<Page> {
        self.lane_pages.get(lanes, Form { bulk, format, gzip })?.get().cloned()
    }

    /// [`View::selected`] for a lane reader. `apps` are unqualified names.
    pub fn selected_with(
        &self,
        lanes: &Lanes,
        of: &[AppName],
        bulk: Bulk,
        format: WireFormat,
        gzip: bool,
    ) -> Page {
        self.make_with(lanes, Some(of), bulk, format, gzip)
    }

    fn make_with(
        &self,
        lanes: &Lanes,
        only: Option<&[AppName]>,
        bulk: Bulk,
        format: WireFormat,
        gzip: bool,
    ) -> Page {
        let apps: Vec<Shown<'_, AppView>> = match (lanes, only) {
            (Lanes::Listed, _) => {
                let is_wanted =
                    |app: &&AppView| only.is_none_or(|only| is_listed(app.name(), app.lane(), only));
                self.applications().filter(is_wanted).map(Shown::Shared).collect()
            }
            (Lanes::Layered(layers), Some(only)) => {
                only.iter().filter_map(|app| self.shown(app, layers)).collect()
            }
            (Lanes::Layered(layers), None) => self.shown_apps(layers),
        };
        let mut statuses = StatusCounts::default();
        apps.iter().for_each(|app| statuses.add_all(&app.statuses()));
        let hash = &statuses.hashcode();
        if bulk == Bulk::Full {
            let envelope = Envelope { format, version: FULL_VERSION, hash };
            if !gzip {
                return envelope.plain(apps.iter());
            }
            // Most pieces are identical to those of the regular page.
            let pieces = self.pieces.get(format).or(self.former_pieces.get(format));
            return envelope.gzip(apps.iter(), pieces.map_or(&[][..], |pieces| pieces)).0;
        }
        let envelope = Envelope { format, version: &delta_version(self.index), hash };
        match lanes {
            Lanes::Listed => {
                let is_wanted =
                    |app: &AppName| only.is_none_or(|only| is_listed(app, self.lane_of(app), only));
                let groups = self.delta.groups().into_iter().filter(|group| is_wanted(group.app()));
                envelope.page(groups, gzip)
            }
            Lanes::Layered(layers) => {
                let mut changed = self.changed_apps(layers);
                changed.retain(|app| only.is_none_or(|only| only.contains(app)));
                let changes = changed.iter().filter_map(|app| self.shown_changes(app, layers));
                envelope.page(changes.collect::<Vec<_>>().iter(), gzip)
            }
        }
    }

    /// All applications visible through `layers`, sorted by unqualified name.
    fn shown_apps<'v>(&'v self, layers: &'v Layers) -> Vec<Shown<'v, AppView>> {
        let of_lanes = self.applications().filter_map(AppView::lane).filter(|of| layers.has(&of.lane));
        let in_lanes: BTreeSet<&AppName> = of_lanes.map(|of| &of.app).collect();
        let is_own = |app: &&AppView| app.lane().is_none() && !in_lanes.contains(app.name());
        let own = self.applications().filter(is_own).map(|app| (app.name(), Shown::Shared(app)));
        let joined = in_lanes.iter().filter_map(|app| Some((*app, self.shown(app, layers)?)));
        let mut apps: Vec<_> = own.chain(joined).collect();
        apps.sort_by_key(|(name, _)| *name);
        apps.into_iter().map(|(_, shown)| shown).collect()
    }

    /// [`View::app`] for a lane reader.
    pub fn app_with(&self, layers: &Layers, app: &AppName, format: WireFormat) -> Option<Page> {
        let registrations = self.shown(app, layers)?.into_registrations();
        Some(Page::whole(format, application_document(format, app, registrations.iter())))
    }

    /// [`View::instance`] for a lane reader.
    pub fn instance_with(
        &self,
        layers: &Layers,
        app: &AppName,
        id: &str,
        format: WireFormat,
    ) -> Option<Page> {
        let layers = self.layers(app, layers);
        let found = instances(seen(&layers)).remove(id)?;
        Some(Page::whole(format, instance_document(format, &found)))
    }

    /// [`View::instance_by_id`] for a lane reader.
    pub fn instance_by_id_with(&self, layers: &Layers, id: &str, format: WireFormat) -> Option<Page> {
        let apps = self.applications().filter(|app| app.instance(id).is_some());
        let own_names = apps.filter_map(|app| match app.lane() {
            None => Some(app.name()),
            Some(of) => layers.has(&of.lane).then_some(&of.app),
        });
        { own_names }.find_map(|app| self.instance_with(layers, app, id, format))
    }

    /// [`View::vip`] for a lane reader.
    pub fn vip_with(&self, layers: &Layers, name: &str, format: WireFormat) -> Page {
        self.any_vip_with(layers, &self.vips, name, format, |vips| vips.vip_address)
    }

    /// [`View::svip`] for a lane reader.
    pub fn svip_with(&self, layers: &Layers, name: &str, format: WireFormat) -> Page {
        self.any_vip_with(layers, &self.secure_vips, name, format, |vips| vips.secure_vip_address)
    }

    fn any_vip_with(
        &self,
        layers: &Layers,
        index: &vip::VipIndex,
        name: &str,
        format: WireFormat,
        address_of: impl Fn(Vips) -> Option<String>,
    ) -> Page {
        let has_name = |registration: &Registration| {
            let address = address_of(registration.instance.vips());
            address.is_some_and(|address| vip_names(&address).any(|it| it == name))
        };
        let apps: BTreeSet<AppName> = layers
            .vips(name)
            .flat_map(|(lane, vip)| {
                let apps = index.apps(&vip).filter_map(|app| match (lane, self.lane_of(app)) {
                    (None, None) => Some(app.clone()),
                    (Some(lane), Some(of)) if of.lane == *lane => Some(of.app.clone()),
                    _ => None,
                });
                apps.collect::<Vec<_>>()
            })
            .collect();
        let members = apps.iter().filter_map(|app| {
            let mut registrations = self.shown(app, layers)?.into_registrations();
            registrations.retain(&has_name);
            (!registrations.is_empty()).then_some((app, registrations))
        });
        vip::encode(format, &members.collect::<Vec<_>>())
    }
}

/// Whether an `only-…` filter selects an application for a [`LaneSelection::All`] reader. A lane application
/// also matches by its unqualified name.
fn is_listed(name: &AppName, lane: Option<&LaneApp>, only: &[AppName]) -> bool {
    only.contains(name) || lane.is_some_and(|of| only.contains(&of.app))
}
