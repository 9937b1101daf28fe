//! Counts each application's instances by state, zone and version.

use std::collections::{BTreeMap, BTreeSet};

use rs_registry_api::applications::{ApplicationRow, Counts, Overview};
use rs_registry_api::instances::InstanceHealth;
use rs_registry_core::registry::AppHistory;
use rs_registry_core::view::View;

use super::scan::ScannedApplication;
use crate::leases::timeline::HealthClock;

/// Each zone is a dashboard column; more would be unreadable, and most registries have only a few.
const MAX_ZONES: usize = 12;
/// Only the most common versions of an application are listed.
const MAX_VERSIONS: usize = 3;
const MAX_APPLICATIONS: usize = 5000;

/// `applications` has one row for each application outside lanes.
pub(super) fn overview(
    view: &View,
    mut applications: Vec<ApplicationRow>,
    history_since_ms: i64,
    clock: HealthClock,
) -> Overview {
    let counts: Counts = applications.iter().map(|app| app.counts).sum();
    let without_instances = applications.iter().filter(|app| app.counts.registered() == 0).count();
    let mut sizes: BTreeMap<&str, usize> = BTreeMap::new();
    for (zone, (_, size)) in applications.iter().flat_map(|app| &app.zones) {
        *sizes.entry(zone).or_default() += size;
    }
    let mut largest: Vec<(&str, usize)> = sizes.into_iter().collect();
    largest.sort_by_key(|(_, size)| std::cmp::Reverse(*size));
    let zones: BTreeSet<String> =
        largest.into_iter().take(MAX_ZONES).map(|(zone, _)| zone.to_owned()).collect();
    applications.sort_by_cached_key(sort_key);
    let more_applications = applications.len().saturating_sub(MAX_APPLICATIONS);
    applications.truncate(MAX_APPLICATIONS);
    for app in &mut applications {
        app.zones.retain(|zone, _| zones.contains(zone));
    }
    Overview {
        view_index: view.index(),
        now_ms: clock.now_ms,
        history_since_ms,
        instances: view.instance_count(),
        counts,
        without_instances,
        lane_instances: view.instance_count() - counts.registered(),
        more_applications,
        zones: zones.into_iter().collect(),
        application_count: view.application_count(),
        applications,
    }
}

/// Sort key: severity bucket, then the per-mille share of instances that are up, then name.
fn sort_key(app: &ApplicationRow) -> (u8, usize, String) {
    let up = app.counts.up;
    let severity = match up {
        0 => 0,
        _ if up * 2 <= app.total => 1,
        _ if up < app.total => 2,
        _ => 3,
    };
    (severity, up * 1000 / app.total.max(1), app.name.clone())
}

pub(super) fn row(group: &ScannedApplication<'_>) -> ApplicationRow {
    let mut zones: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
    let mut versions: BTreeMap<&str, usize> = BTreeMap::new();
    for scanned in group.instances {
        if let Some(zone) = &scanned.summary.zone {
            let (up, total) = zones.entry(zone).or_default();
            (*up, *total) = (*up + usize::from(scanned.health == InstanceHealth::Up), *total + 1);
        }
        if let Some(version) = scanned.summary.version() {
            *versions.entry(version).or_default() += 1;
        }
    }
    for zone in group.missing.iter().filter_map(|vacancy| vacancy.zone.as_deref()) {
        let (_, total) = zones.entry(zone).or_default();
        *total += 1;
    }
    let mut versions: Vec<(String, usize)> =
        versions.into_iter().map(|(version, count)| (version.to_owned(), count)).collect();
    versions.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let more_versions = versions.len().saturating_sub(MAX_VERSIONS);
    versions.truncate(MAX_VERSIONS);
    let row = ApplicationRow {
        name: group.name.to_owned(),
        total: group.total(),
        counts: group.counts,
        zones: zones.into_iter().map(|(zone, counts)| (zone.to_owned(), counts)).collect(),
        versions,
        more_versions,
        min_instances: group.min_instances,
        changed_ms: group.instances.iter().map(|scanned| scanned.registration().last_updated_ms).max(),
    };
    with_history(row, group.history)
}

/// The removal of an instance counts as a change.
pub(super) fn with_history(row: ApplicationRow, history: Option<&AppHistory>) -> ApplicationRow {
    let exit_ms = history.and_then(|it| it.last_exit).map(|exit| exit.at_ms);
    ApplicationRow { changed_ms: row.changed_ms.max(exit_ms), ..row }
}
