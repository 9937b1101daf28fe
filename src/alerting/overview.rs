//! Counts each application's instances by state, zone and version.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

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

/// The row of an application whose instances are all healthy, without its history. It is retained for each such
/// application, so its zones are a list: a map would take more memory than the rest.
#[derive(Debug)]
pub(super) struct HealthyRow {
    without_zones: ApplicationRow,
    /// The number of instances in each zone.
    zones: Box<[(Box<str>, usize)]>,
}

impl HealthyRow {
    pub(super) fn of(app: &ScannedApplication<'_>) -> Self {
        let mut row = row(app);
        let zones = take(&mut row.zones).into_iter().map(|(zone, (up, _))| (zone.into(), up)).collect();
        Self { without_zones: row, zones }
    }

    pub(super) fn counts(&self) -> Counts {
        self.without_zones.counts
    }

    pub(super) fn zones(&self) -> impl Iterator<Item = (&str, usize)> {
        self.zones.iter().map(|(zone, up)| (&**zone, *up))
    }

    fn to_row(&self, history: Option<&AppHistory>) -> ApplicationRow {
        let zones = self.zones().map(|(zone, up)| (zone.to_owned(), (up, up))).collect();
        with_history(ApplicationRow { zones, ..self.without_zones.clone() }, history)
    }
}

/// Each application outside lanes is in either `applications` or `healthy`. The latter is ordered by name.
pub(super) fn overview<'h>(
    view: &View,
    mut applications: Vec<ApplicationRow>,
    mut healthy: impl Iterator<Item = (&'h HealthyRow, Option<&'h AppHistory>)>,
    history_since_ms: i64,
    clock: HealthClock,
) -> Overview {
    // These all sort by name alone, so no later one can be listed.
    applications.extend(healthy.by_ref().take(MAX_APPLICATIONS).map(|(row, history)| row.to_row(history)));
    let unlisted: Vec<&HealthyRow> = healthy.map(|(row, _)| row).collect();
    let listed_counts = applications.iter().map(|app| app.counts);
    let counts: Counts = listed_counts.chain(unlisted.iter().map(|row| row.counts())).sum();
    let without_instances = applications.iter().filter(|app| app.counts.registered() == 0).count();
    let mut sizes: BTreeMap<&str, usize> = BTreeMap::new();
    let listed_zones =
        applications.iter().flat_map(|app| &app.zones).map(|(zone, (_, size))| (zone.as_str(), *size));
    for (zone, size) in listed_zones.chain(unlisted.iter().flat_map(|row| row.zones())) {
        *sizes.entry(zone).or_default() += size;
    }
    let mut largest: Vec<(&str, usize)> = sizes.into_iter().collect();
    largest.sort_by_key(|(_, size)| std::cmp::Reverse(*size));
    let zones: BTreeSet<String> =
        largest.into_iter().take(MAX_ZONES).map(|(zone, _)| zone.to_owned()).collect();
    applications.sort_by_cached_key(sort_key);
    let more_applications = applications.len().saturating_sub(MAX_APPLICATIONS) + unlisted.len();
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
        if let Some(zone) = scanned.summary.zone {
            let (up, total) = zones.entry(zone).or_default();
            (*up, *total) = (*up + usize::from(scanned.health == InstanceHealth::Up), *total + 1);
        }
        if let Some(version) = scanned.version() {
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
fn with_history(row: ApplicationRow, history: Option<&AppHistory>) -> ApplicationRow {
    let exit_ms = history.and_then(|it| it.last_exit).map(|exit| exit.at_ms);
    ApplicationRow { changed_ms: row.changed_ms.max(exit_ms), ..row }
}

#[cfg(test)]
mod tests {
    use rs_registry_core::registry::{HealthState, Instance, Metadata, Origin, Registry};
    use rs_registry_testkit::arbitrary::{key_of, plain_instance};

    use super::*;
    use crate::alerting::scan::{applications, scan};

    #[test]
    fn healthy_rows_beyond_the_limit_are_counted_like_any_other() {
        let mut registry = Registry::default();
        for number in 0..MAX_APPLICATIONS + 10 {
            let key = key_of(&format!("APP{number:05}"), "a");
            let zone = if number < MAX_APPLICATIONS { "listed" } else { "unlisted" };
            let metadata = Metadata::from_pairs([("zone", zone), ("version", "token=hunter2")]);
            let instance = Instance { metadata, ..plain_instance(&key) };
            registry.register(key, instance.into(), None, Origin::Client, &mut Vec::new());
        }
        let view = View::from_registry(&registry, 1);
        let clock = HealthClock::new(0, None);
        let instances: Vec<_> = scan(&view, clock).collect();
        let no_history = HealthState::default();
        let scanned = applications(&view, &instances, &no_history, 0);
        let healthy: Vec<HealthyRow> = scanned.iter().map(HealthyRow::of).collect();

        let actual = overview(&view, Vec::new(), healthy.iter().map(|row| (row, None)), 0, clock);
        assert!(actual == overview(&view, scanned.iter().map(row).collect(), std::iter::empty(), 0, clock));
        assert_eq!((actual.counts.up, actual.more_applications), (MAX_APPLICATIONS + 10, 10));
        assert_eq!(actual.zones, ["listed", "unlisted"]);
        assert_eq!(actual.applications[0].versions, [("token=******".to_owned(), 1)]);
    }
}
