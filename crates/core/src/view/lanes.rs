//! Lane resolution: for each application, a lane reader sees the layers up to the first with an `UP`
//! instance.

use std::collections::BTreeMap;
use std::fmt;

use super::View;
use super::application::AppView;
use super::delta::DeltaGroup;
use super::fragments::{FragmentList, FragmentSource};
use crate::eureka::{ApplicationLayout, StatusCounts};
use crate::registry::{AppName, LaneApp, LaneName, Registration, Status};

/// How a client reads lanes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LaneSelection {
    /// All lanes, as separate applications under their qualified names.
    All,
    /// Selected lanes, overlaid on their base applications.
    Layered(LaneLayers),
}

/// The lanes to search for an application, in priority order. `None` is the base application.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LaneLayers(Vec<Option<LaneName>>);

/// One layer of an application: its instances and delta entries in that lane.
#[derive(Debug, Clone, Copy)]
pub(super) struct AppLayer<'v> {
    pub(super) lane: Option<&'v LaneName>,
    pub(super) app: Option<&'v AppView>,
    pub(super) changes: Option<&'v DeltaGroup>,
}

/// An application as one reader sees it: the `F` shared by all readers, or a merge of several layers.
#[derive(Debug)]
pub(super) enum ResolvedApp<'v, F> {
    Shared(&'v F),
    Merged(Box<MergedApp>),
}

/// Instances merged from several layers, or renamed from a single lane.
#[derive(Debug)]
pub(super) struct MergedApp {
    app: AppName,
    pub(super) registrations: Vec<Registration>,
}

impl LaneLayers {
    /// `lane` takes priority over the base application, and `fallbacks` come after it.
    pub fn new(lane: Option<LaneName>, fallbacks: impl IntoIterator<Item = LaneName>) -> Self {
        let mut layers = Vec::from_iter(lane.map(Some));
        layers.push(None);
        for other in fallbacks.into_iter().map(Some) {
            if !layers.contains(&other) {
                layers.push(other);
            }
        }
        Self(layers)
    }

    pub(super) fn contains(&self, lane: &LaneName) -> bool {
        self.0.iter().flatten().any(|candidate| candidate == lane)
    }

    /// The application's name in each layer.
    pub(super) fn names<'l>(
        &'l self,
        app: &'l AppName,
    ) -> impl Iterator<Item = (Option<&'l LaneName>, AppName)> + 'l {
        self.0.iter().filter_map(|lane| match lane {
            None => Some((None, app.clone())),
            Some(lane) => Some((Some(lane), AppName::parse(&lane.qualify_app(app.as_str())).ok()?)),
        })
    }

    /// The VIP's name in each layer.
    pub(super) fn vips<'l>(
        &'l self,
        name: &'l str,
    ) -> impl Iterator<Item = (Option<&'l LaneName>, String)> + 'l {
        self.0.iter().map(|lane| match lane {
            None => (None, name.to_owned()),
            Some(lane) => (Some(lane), lane.qualify_vip(name)),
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
impl fmt::Display for LaneSelection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Layered(LaneLayers(layers)) = self else { return f.write_str("with-lanes") };
        let base = layers.iter().position(Option::is_none).unwrap_or_default();
        let options = layers.iter().enumerate().filter_map(|(position, lane)| {
            Some(format!("{}-{}", if position < base { "lane" } else { "else" }, lane.as_ref()?))
        });
        f.write_str(&options.collect::<Vec<_>>().join("-"))
    }
}

impl View {
    /// The non-empty layers of an application, in priority order.
    pub(super) fn layers<'v>(&'v self, app: &'v AppName, layers: &'v LaneLayers) -> Vec<AppLayer<'v>> {
        let layer = |(lane, name): (Option<&'v LaneName>, AppName)| {
            // An ordinary application can have a name that merely looks lane-qualified.
            let is_member = lane.is_none() || self.lane_of(&name).is_some();
            let (app, changes) = (self.application(&name), self.delta.group(&name));
            (is_member && (app.is_some() || changes.is_some())).then_some(AppLayer { lane, app, changes })
        };
        layers.names(app).filter_map(layer).collect()
    }

    /// Resolves an application through `layers`. Returns `None` if no instance is visible.
    pub(super) fn resolve_app<'v>(
        &'v self,
        app: &'v AppName,
        layers: &'v LaneLayers,
    ) -> Option<ResolvedApp<'v, AppView>> {
        let layers = self.layers(app, layers);
        let visible_layers = visible_layers(&layers);
        match visible_layers.iter().filter(|layer| layer.app.is_some()).collect::<Vec<_>>()[..] {
            [] => None,
            [AppLayer { lane: None, app: Some(base), .. }] => Some(ResolvedApp::Shared(base)),
            _ => Some(ResolvedApp::merged(app, merge_instances(visible_layers).into_values())),
        }
    }
}

/// The layers up to and including the first with an `UP` instance, or all of them if none has one.
pub(super) fn visible_layers<'l, 'v>(layers: &'l [AppLayer<'v>]) -> &'l [AppLayer<'v>] {
    let first = layers.iter().position(AppLayer::has_up_instance);
    first.and_then(|first| layers.get(..=first)).unwrap_or(layers)
}

/// Merges the layers' instances, with unqualified names. For duplicate IDs, the first layer wins.
pub(super) fn merge_instances<'v>(layers: &[AppLayer<'v>]) -> BTreeMap<&'v str, Registration> {
    let mut merged = BTreeMap::new();
    for layer in layers {
        for (id, instance) in layer.app.into_iter().flat_map(AppView::instances) {
            merged.entry(id.as_str()).or_insert_with(|| layer.unqualified(instance.current()));
        }
    }
    merged
}

impl AppLayer<'_> {
    pub(super) fn has_up_instance(&self) -> bool {
        self.app.is_some_and(|app| app.statuses().count(Status::Up) > 0)
    }

    pub(super) fn unqualified(&self, registration: Registration) -> Registration {
        match self.lane {
            Some(lane) => lane.unqualified(&registration),
            None => registration,
        }
    }
}

impl<F> ResolvedApp<'_, F> {
    pub(super) fn merged(app: &AppName, registrations: impl Iterator<Item = Registration>) -> Self {
        let registrations = registrations.collect();
        let merged = MergedApp { app: app.clone(), registrations };
        Self::Merged(merged.into())
    }
}

impl ResolvedApp<'_, AppView> {
    pub(super) fn statuses(&self) -> StatusCounts {
        match self {
            Self::Shared(app) => *app.statuses(),
            Self::Merged(merged) => {
                merged.registrations.iter().map(|registration| registration.served_status()).collect()
            }
        }
    }

    /// The registrations with their current renewal times.
    pub(super) fn into_registrations(self) -> Vec<Registration> {
        match self {
            Self::Shared(app) => app.current_matching(|_| true),
            Self::Merged(merged) => merged.registrations,
        }
    }
}

impl<F: FragmentSource> FragmentSource for ResolvedApp<'_, F> {
    fn add_fragments(&self, layout: ApplicationLayout, list: &mut FragmentList) {
        match self {
            Self::Shared(shared) => shared.add_fragments(layout, list),
            Self::Merged(merged) => list.push_uncached(layout, &merged.app, merged.registrations.iter()),
        }
    }
}

/// Counts an application's instances that did not register through a lane. The application belongs to a lane
/// only if there are none, so that an ordinary instance is never hidden just because of its name.
#[derive(Debug, Clone)]
pub(super) struct LaneMembership {
    /// Parsed from the application name alone.
    candidate: Option<LaneApp>,
    non_lane_count: usize,
}

impl LaneMembership {
    pub(super) fn new(app: &AppName) -> Self {
        Self { candidate: LaneApp::from_qualified_name(app), non_lane_count: 0 }
    }

    pub(super) fn add(&mut self, registration: &Registration) {
        self.non_lane_count += usize::from(self.is_outside_lane(registration));
    }

    pub(super) fn remove(&mut self, registration: &Registration) {
        self.non_lane_count -= usize::from(self.is_outside_lane(registration));
    }

    fn is_outside_lane(&self, registration: &Registration) -> bool {
        self.candidate.as_ref().is_some_and(|candidate| !candidate.contains(&registration.instance))
    }

    pub(super) fn lane(&self) -> Option<&LaneApp> {
        self.candidate.as_ref().filter(|_| self.non_lane_count == 0)
    }
}

impl View {
    /// The application's lane and unqualified name. `None` if it is unknown or not in a lane.
    pub fn lane_of(&self, app: &AppName) -> Option<&LaneApp> {
        match self.apps.get(app) {
            Some(app) => app.lane(),
            None => self.delta.group(app)?.lane_members().lane(),
        }
    }

    pub(super) fn is_lane_group(&self, group: &DeltaGroup) -> bool {
        // Fast path: most names are not lane-qualified, which avoids the lookup.
        group.lane_members().candidate.is_some() && self.lane_of(group.app()).is_some()
    }
}
