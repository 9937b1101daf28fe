//! The single entry point for reading pages from a view.

use std::borrow::Cow;

use super::usage::MIN_INSTANCE_COST;
use super::vip::VipIndex;
use super::{FetchKind, LaneLayers, LaneSelection, Page, View};
use crate::eureka::WireFormat;
use crate::registry::AppName;

/// What a client reads. Application names are case-insensitive.
#[derive(Debug, Clone)]
pub enum Resource<'a> {
    /// The full registry or the delta, optionally limited to the sorted applications in `only`.
    Bulk {
        kind: FetchKind,
        only: Option<Cow<'a, [AppName]>>,
    },
    Application {
        app: Cow<'a, str>,
    },
    Instance {
        app: Cow<'a, str>,
        id: Cow<'a, str>,
    },
    InstanceById {
        id: Cow<'a, str>,
    },
    Vip {
        name: Cow<'a, str>,
    },
    SecureVip {
        name: Cow<'a, str>,
    },
}

/// A resource, as seen through the client's lanes and in the client's encoding.
#[derive(Debug, Clone)]
pub struct PageQuery<'a> {
    pub resource: Resource<'a>,
    pub lanes: Option<Cow<'a, LaneSelection>>,
    pub format: WireFormat,
    /// Bulk pages are then always compressed, and others if they are stored that way.
    pub gzip: bool,
}

impl PageQuery<'_> {
    /// Copies the borrowed parts, so that the query can be sent to another thread.
    pub fn to_static(&self) -> PageQuery<'static> {
        fn own<T: ToOwned + ?Sized>(value: &T) -> Cow<'static, T> {
            Cow::Owned(value.to_owned())
        }
        let resource = match &self.resource {
            Resource::Bulk { kind, only } => Resource::Bulk { kind: *kind, only: only.as_deref().map(own) },
            Resource::Application { app } => Resource::Application { app: own(&**app) },
            Resource::Instance { app, id } => Resource::Instance { app: own(&**app), id: own(&**id) },
            Resource::InstanceById { id } => Resource::InstanceById { id: own(&**id) },
            Resource::Vip { name } => Resource::Vip { name: own(&**name) },
            Resource::SecureVip { name } => Resource::SecureVip { name: own(&**name) },
        };
        PageQuery { resource, lanes: self.lanes.as_deref().map(own), format: self.format, gzip: self.gzip }
    }

    /// The lanes that are overlaid on their base applications, if any.
    fn layers(&self) -> Option<&LaneLayers> {
        match self.lanes.as_deref()? {
            LaneSelection::All => None,
            LaneSelection::Layered(layers) => Some(layers),
        }
    }
}

impl View {
    /// Returns the page for `query`, or `None` if its application or instance does not exist.
    ///
    /// This may encode the whole registry. Call it from a blocking thread unless
    /// [`View::instances_to_encode`] is small.
    pub fn page(&self, query: &PageQuery<'_>) -> Option<Page> {
        let PageQuery { format, gzip, .. } = *query;
        let page = match (&query.resource, query.layers()) {
            (Resource::Bulk { kind, only }, _) => Some(match (only.as_deref(), query.lanes.as_deref()) {
                (None, None) => self.bulk(*kind, format, gzip),
                (Some(only), None) => self.selected(only, *kind, format, gzip),
                (None, Some(lanes)) => self.bulk_for_lanes(lanes, *kind, format, gzip),
                (Some(only), Some(lanes)) => self.selected_for_lanes(lanes, only, *kind, format, gzip),
            }),
            (Resource::Application { app }, None) => self.app(app.to_uppercase().as_str(), format),
            (Resource::Application { app }, Some(layers)) => {
                self.app_for_lanes(layers, &AppName::parse(app).ok()?, format)
            }
            (Resource::Instance { app, id }, None) => {
                self.instance(app.to_uppercase().as_str(), id, format.full())
            }
            (Resource::Instance { app, id }, Some(layers)) => {
                self.instance_for_lanes(layers, &AppName::parse(app).ok()?, id, format.full())
            }
            (Resource::InstanceById { id }, None) => self.instance_by_id(id, format.full()),
            (Resource::InstanceById { id }, Some(layers)) => {
                self.instance_by_id_for_lanes(layers, id, format.full())
            }
            (Resource::Vip { name }, None) => Some(self.vip(name, format)),
            (Resource::Vip { name }, Some(layers)) => Some(self.vip_for_lanes(layers, name, format)),
            (Resource::SecureVip { name }, None) => Some(self.svip(name, format)),
            (Resource::SecureVip { name }, Some(layers)) => Some(self.svip_for_lanes(layers, name, format)),
        };
        page.map(|page| page.for_client(gzip))
    }

    /// Returns the page for `query` only if that requires no encoding.
    pub fn cached_page(&self, query: &PageQuery<'_>) -> Option<Page> {
        let PageQuery { format, gzip, .. } = *query;
        match &query.resource {
            Resource::Bulk { kind, only } => match (only.as_deref(), query.lanes.as_deref()) {
                (None, None) => self.bulk_if_cached(*kind, format, gzip),
                (Some(only), None) => self.selected_if_cached(only, *kind, format, gzip),
                (None, Some(lanes)) => self.bulk_for_lanes_if_cached(lanes, *kind, format, gzip),
                (Some(_), Some(_)) => None,
            },
            Resource::Application { app } if query.layers().is_none() => {
                self.app_if_cached(app.to_uppercase().as_str(), format).map(|page| page.for_client(gzip))
            }
            _ => None,
        }
    }

    /// An upper bound on the instances that [`View::page`] encodes, or `None` if it has to scan the registry. A large
    /// instance counts as several.
    pub fn instances_to_encode(&self, query: &PageQuery<'_>) -> Option<usize> {
        match (&query.resource, query.layers()) {
            (Resource::Application { app }, None) => Some(
                self.application(app.to_uppercase().as_str())
                    .map_or(0, |app| (app.costs / MIN_INSTANCE_COST) as usize),
            ),
            (Resource::Vip { name }, None) => Some(self.vip_size(&self.vips, name)),
            (Resource::SecureVip { name }, None) => Some(self.vip_size(&self.secure_vips, name)),
            (Resource::Instance { .. }, None) => Some(1),
            (Resource::Bulk { kind: FetchKind::Delta, .. }, _) if query.lanes.is_none() => {
                Some((self.delta.entry_costs() / MIN_INSTANCE_COST) as usize)
            }
            _ => None,
        }
    }

    fn vip_size(&self, index: &VipIndex, name: &str) -> usize {
        let costs: u64 = index.apps(name).filter_map(|app| self.apps.get(app)).map(|app| app.costs).sum();
        (costs / MIN_INSTANCE_COST) as usize
    }
}
