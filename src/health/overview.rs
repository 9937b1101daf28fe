//! `/api/applications`: instance counts per application, by zone and version.

use std::collections::{BTreeMap, BTreeSet};

use rs_registry_core::view::View;
use serde::Serialize;

use super::scan::{Counts, InstanceHealth, LeaseClock, ScannedApplication};

/// Each zone is a dashboard column; more would be unreadable, and most registries have only a few.
const MAX_ZONES: usize = 12;
/// Only the most common versions of an application are listed.
const MAX_VERSIONS: usize = 3;
const MAX_APPLICATIONS: usize = 5000;

/// Lanes are excluded from the counts and the table.
#[derive(Debug, Serialize)]
pub struct Overview {
    view_index: u64,
    now_ms: i64,
    /// Start of the retained event history.
    history_since_ms: i64,
    instances: usize,
    pub(super) counts: Counts,
    /// Applications that are listed only because they have an alert.
    pub(super) without_instances: usize,
    /// Instances in lanes; included in `instances`.
    lane_instances: usize,
    zones: Vec<String>,
    application_count: usize,
    /// Sorted by health, worst first.
    applications: Vec<Application>,
    /// Number of applications omitted because of the limit.
    more_applications: usize,
}

#[derive(Debug, Serialize)]
struct Application {
    name: String,
    /// See [`ScannedApplication::total`].
    total: usize,
    counts: Counts,
    /// `(up, registered)` instance counts per zone.
    zones: BTreeMap<String, (usize, usize)>,
    versions: Vec<(String, usize)>,
    more_versions: usize,
    changed_ms: Option<i64>,
}

pub(super) fn overview(
    view: &View,
    scanned: &[ScannedApplication<'_>],
    history_since_ms: i64,
    clock: LeaseClock,
) -> Overview {
    let groups: Vec<&ScannedApplication<'_>> = scanned.iter().filter(|app| !app.is_lane).collect();
    let mut counts =
        Counts { expired: groups.iter().map(|app| app.counts.expired).sum(), ..Counts::default() };
    groups.iter().flat_map(|app| app.instances).for_each(|instance| counts.add(instance));
    let mut sizes: BTreeMap<&str, usize> = BTreeMap::new();
    for zone in groups.iter().copied().flat_map(zones) {
        *sizes.entry(zone).or_default() += 1;
    }
    let mut largest: Vec<(&str, usize)> = sizes.into_iter().collect();
    largest.sort_by_key(|(_, size)| std::cmp::Reverse(*size));
    let zones: BTreeSet<&str> = largest.into_iter().take(MAX_ZONES).map(|(zone, _)| zone).collect();
    let mut applications: Vec<Application> = groups.iter().map(|group| application(group, &zones)).collect();
    applications.sort_by_cached_key(Application::sort_key);
    let more_applications = applications.len().saturating_sub(MAX_APPLICATIONS);
    applications.truncate(MAX_APPLICATIONS);
    Overview {
        view_index: view.index(),
        now_ms: clock.now_ms,
        history_since_ms,
        instances: view.instance_count(),
        counts,
        without_instances: groups.iter().filter(|app| app.instances.is_empty()).count(),
        lane_instances: view.instance_count() - counts.registered(),
        more_applications,
        zones: zones.into_iter().map(str::to_owned).collect(),
        application_count: view.application_count(),
        applications,
    }
}

fn zones<'g>(group: &'g ScannedApplication<'_>) -> impl Iterator<Item = &'g str> {
    group.instances.iter().filter_map(|instance| instance.summary.zone.as_deref())
}

impl Application {
    /// Sort key: severity bucket, then the per-mille share of instances that are up, then name.
    fn sort_key(&self) -> (u8, usize, String) {
        let up = self.counts.up;
        let severity = match up {
            0 => 0,
            _ if up * 2 <= self.total => 1,
            _ if up < self.total => 2,
            _ => 3,
        };
        (severity, up * 1000 / self.total.max(1), self.name.clone())
    }
}

fn application(group: &ScannedApplication<'_>, zones: &BTreeSet<&str>) -> Application {
    let mut zone_counts: BTreeMap<String, (usize, usize)> = BTreeMap::new();
    let mut versions: BTreeMap<&str, usize> = BTreeMap::new();
    for zone in self::zones(group).filter(|zone| zones.contains(zone)) {
        zone_counts.entry(zone.to_owned()).or_default().1 += 1;
    }
    for scanned in group.instances {
        let zone = scanned.summary.zone.as_deref().filter(|_| scanned.health == InstanceHealth::Up);
        if let Some((up, _)) = zone.and_then(|zone| zone_counts.get_mut(zone)) {
            *up += 1;
        }
        if let Some(version) = scanned.summary.version() {
            *versions.entry(version).or_default() += 1;
        }
    }
    let mut versions: Vec<(String, usize)> =
        versions.into_iter().map(|(version, count)| (version.to_owned(), count)).collect();
    versions.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let more_versions = versions.len().saturating_sub(MAX_VERSIONS);
    versions.truncate(MAX_VERSIONS);
    let changed = group.instances.iter().map(|scanned| scanned.instance.registration().last_updated_ms);
    Application {
        name: group.name.to_owned(),
        total: group.total(),
        counts: group.counts,
        zones: zone_counts,
        versions,
        more_versions,
        changed_ms: changed.chain(group.history.and_then(|it| it.last_exit).map(|exit| exit.at_ms)).max(),
    }
}
