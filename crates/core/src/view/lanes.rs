//! Lane resolution: for each application, a lane reader sees the layers up to the first with an `UP`
//! instance.

use std::collections::BTreeMap;
use std::fmt;

use super::View;
use super::application::AppView;
use super::delta::{DeltaGroup, encode_changes};
use super::fragment::{Fragmented, Fragments};
use crate::eureka::{StatusCounts, WireFormat, application_fragment};
use crate::registry::{AppName, LaneName, Registration, Status};

/// How a client reads lanes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lanes {
    /// All lanes, as separate applications under their qualified names.
    Listed,
    /// Selected lanes, overlaid on their base applications.
    Layered(Layers),
}

/// The lanes to search for an application, in priority order. `None` is the base application.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layers(Vec<Option<LaneName>>);

/// One layer of an application: its instances and delta entries in that lane.
#[derive(Debug, Clone, Copy)]
pub(super) struct Layer<'v> {
    pub(super) lane: Option<&'v LaneName>,
    pub(super) app: Option<&'v AppView>,
    pub(super) changes: Option<&'v DeltaGroup>,
}

/// An application as one reader sees it: the `F` shared by all readers, or a merge of several layers.
#[derive(Debug)]
pub(super) enum Shown<'v, F> {
    Shared(&'v F),
    Joined(Box<Joined>),
}

/// Instances merged from several layers, or renamed from a single lane.
#[derive(Debug)]
pub(super) struct Joined {
    app: AppName,
    registrations: Vec<Registration>,
    fragments: Fragments,
}

impl Layers {
    /// `lane` takes priority over the base application, and `fallbacks` come after it.
    pub fn new(lane: Option<LaneName>, others: impl IntoIterator<Item = LaneName>) -> Self {
        let mut layers = Vec::from_iter(lane.map(Some));
        layers.push(None);
        for other in others.into_iter().map(Some) {
            if !layers.contains(&other) {
                layers.push(other);
            }
        }
        Self(layers)
    }

    pub(super) fn has(&self, lane: &LaneName) -> bool {
        self.0.iter().flatten().any(|of| of == lane)
    }

    /// The application's name in each layer.
    pub(super) fn names<'l>(
        &'l self,
        app: &'l AppName,
    ) -> impl Iterator<Item = (Option<&'l LaneName>, AppName)> + 'l {
        self.0.iter().filter_map(|lane| match lane {
            None => Some((None, app.clone())),
            Some(lane) => Some((Some(lane), AppName::parse(&lane.application(app.as_str())).ok()?)),
        })
    }

    /// The VIP's name in each layer.
    pub(super) fn vips<'l>(
        &'l self,
        name: &'l str,
    ) -> impl Iterator<Item = (Option<&'l LaneName>, String)> + 'l {
        self.0.iter().map(|lane| match lane {
            None => (None, name.to_owned()),
            Some(lane) => (Some(lane), lane.vip_address(name)),
        })
    }

    /// All application names that the pages of `apps` depend on, sorted.
    pub fn names_of(&self, apps: &[AppName]) -> Vec<AppName> {
        let names = apps.iter().flat_map(|app| self.names(app).map(|(_, name)| name));
        let mut names: Vec<AppName> = names.collect();
        names.sort_unstable();
        names.dedup();
        names
    }
}

/// Formats as in client URLs, with options separated by hyphens.
impl fmt::Display for Lanes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Layered(Layers(layers)) = self else { return f.write_str("with-lanes") };
        let own = layers.iter().position(Option::is_none).unwrap_or_default();
        let options = layers.iter().enumerate().filter_map(|(place, lane)| {
            Some(format!("{}-{}", if place < own { "lane" } else { "else" }, lane.as_ref()?))
        });
        f.write_str(&options.collect::<Vec<_>>().join("-"))
    }
}

impl View {
    /// The non-empty layers of an application, in priority order.
    pub(super) fn layers<'v>(&'v self, app: &'v AppName, layers: &'v Layers) -> Vec<Layer<'v>> {
        let layer = |(lane, name): (Option<&'v LaneName>, AppName)| {
            // An ordinary application can have a name that merely looks lane-qualified.
            let is_there = lane.is_none() || self.lane_of(&name).is_some();
            let (app, changes) = (self.application(&name), self.delta.group(&name));
            (is_there && (app.is_some() || changes.is_some())).then_some(Layer { lane, app, changes })
        };
        layers.names(app).filter_map(layer).collect()
    }

    /// Resolves an application through `layers`. Returns `None` if no instance is visible.
    pub(super) fn shown<'v>(&'v self, app: &'v AppName, layers: &'v Layers) -> Option<Shown<'v, AppView>> {
        let layers = self.layers(app, layers);
        let seen = seen(&layers);
        match seen.iter().filter(|layer| layer.app.is_some()).collect::<Vec<_>>()[..] {
            [] => None,
            [Layer { lane: None, app: Some(own), .. }] => Some(Shown::Shared(own)),
            _ => Some(Shown::joined(app, instances(seen).into_values())),
        }
    }
}

/// The layers up to and including the first with an `UP` instance, or all of them if none has one.
pub(super) fn seen<'l, 'v>(layers: &'l [Layer<'v>]) -> &'l [Layer<'v>] {
    let first = layers.iter().position(Layer::is_up);
    first.and_then(|first| layers.get(..=first)).unwrap_or(layers)
}

/// Merges the layers' instances, with unqualified names. For duplicate IDs, the first layer wins.
pub(super) fn instances<'v>(layers: &[Layer<'v>]) -> BTreeMap<&'v str, Registration> {
    let mut found = BTreeMap::new();
    for layer in layers {
        for (id, instance) in layer.app.into_iter().flat_map(AppView::instances) {
            found.entry(id.as_str()).or_insert_with(|| layer.restored(instance.current()));
        }
    }
    found
}

impl Layer<'_> {
    pub(super) fn is_up(&self) -> bool {
        self.app.is_some_and(|app| app.statuses().count(Status::Up) > 0)
    }

    pub(super) fn restored(&self, registration: Registration) -> Registration {
        match self.lane {
            Some(lane) => lane.restored(&registration),
            None => registration,
        }
    }
}

impl<F> Shown<'_, F> {
    pub(super) fn joined(app: &AppName, registrations: impl Iterator<Item = Registration>) -> Self {
        let registrations = registrations.collect();
        let joined = Joined { app: app.clone(), registrations, fragments: Fragments::default() };
        Self::Joined(joined.into())
    }
}

impl Shown<'_, AppView> {
    pub(super) fn statuses(&self) -> StatusCounts {
        match self {
            Self::Shared(app) => *app.statuses(),
            Self::Joined(joined) => joined.registrations.iter().map(|it| it.status).collect(),
        }
    }

    /// The registrations with their current renewal times.
    pub(super) fn into_registrations(self) -> Vec<Registration> {
        match self {
            Self::Shared(app) => app.current_of(|_| true),
            Self::Joined(joined) => joined.registrations,
        }
    }
}

impl Fragmented for Shown<'_, AppView> {
    fn fragments(&self) -> &Fragments {
        match self {
            Self::Shared(app) => app.fragments(),
            Self::Joined(joined) => &joined.fragments,
        }
    }

    fn encode(&self, format: WireFormat, out: &mut Vec<u8>) {
        match self {
            Self::Shared(app) => app.encode(format, out),
            Self::Joined(joined) => {
                application_fragment(format, &joined.app, joined.registrations.iter(), out);
            }
        }
    }
}

impl Fragmented for Shown<'_, DeltaGroup> {
    fn fragments(&self) -> &Fragments {
        match self {
            Self::Shared(group) => group.fragments(),
            Self::Joined(joined) => &joined.fragments,
        }
    }

    fn encode(&self, format: WireFormat, out: &mut Vec<u8>) {
        match self {
            Self::Shared(group) => group.encode(format, out),
            Self::Joined(joined) => {
                encode_changes(format, &joined.app, || joined.registrations.iter(), out);
            }
        }
    }
}
