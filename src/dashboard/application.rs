//! `/api/applications/{app}`: instance counts by version and zone, client reachability, and metadata
//! differences for one application.

use std::collections::{BTreeMap, BTreeSet};

use rs_registry_api::applications::{
    ApplicationDetail, ExpiredInstanceRow, MetadataDistribution, VersionZoneCell,
};
use rs_registry_api::instances::InstanceHealth;
use rs_registry_core::registry::{AppName, ExpiredInstance, HealthState};
use rs_registry_core::view::{AppView, View};

use super::metadata_counts::count_metadata;
use crate::alerting::reachability::{LookupNameCounter, is_local, warnings};
use crate::alerting::scan::{ScannedApplication, ScannedInstance, scan, scan_application};
use crate::leases::timeline::HealthClock;

/// Response size limits: metadata can differ on every instance.
const MAX_METADATA_KEYS: usize = 100;
const MAX_VALUES_PER_KEY: usize = 8;
const MAX_CELLS: usize = 400;

fn expired_row(ExpiredInstance { id, zone, at_ms }: &ExpiredInstance) -> ExpiredInstanceRow {
    ExpiredInstanceRow { id: id.to_string(), zone: zone.as_deref().map(str::to_owned), at_ms: *at_ms }
}

/// Returns `None` if the application has neither instances nor an alert.
pub(crate) fn application_detail(
    app: &AppName,
    health: &HealthState,
    view: &View,
    clock: HealthClock,
    is_registry_local: bool,
) -> Option<ApplicationDetail> {
    let app_view = view.application(app);
    let scanned: Vec<ScannedInstance<'_>> =
        app_view.into_iter().flat_map(|app_view| scan_application(app_view, clock)).collect();
    let group = ScannedApplication::new(app, &scanned, health, clock.now_ms)?;
    let app = app.as_str();
    let mut names = LookupNameCounter::of(app, &scanned);
    let mut sharing: BTreeSet<&str> = BTreeSet::from([app]);
    sharing.extend(names.vips().flat_map(|vip| view.applications_with_vip(vip)).map(AppName::as_str));
    let sharing: Vec<&AppView> = sharing.into_iter().filter_map(|name| view.application(name)).collect();
    for named in sharing.into_iter().flat_map(AppView::named_instances) {
        names.count(&ScannedInstance::new(named, clock));
    }
    let is_distributed = !is_registry_local && scan(view, clock).any(|other| !is_local(&other.summary));
    let (served, more_served) = names.finish();
    let (cells, more_cells) = truncate_with_count(cells(group.instances), MAX_CELLS);
    let (metadata, more_metadata) =
        truncate_with_count(app_view.map(compared).unwrap_or_default(), MAX_METADATA_KEYS);
    Some(ApplicationDetail {
        app: app.to_owned(),
        // The caller fills this in from the registry, because the view does not track a change of the owner.
        renewed_elsewhere: 0,
        view_index: view.index(),
        now_ms: clock.now_ms,
        counts: group.counts,
        total: group.total(),
        cells,
        more_cells,
        served,
        more_served,
        findings: warnings(app, group.instances, is_distributed),
        metadata,
        more_metadata,
        gone: group.expired.iter().copied().map(expired_row).collect(),
    })
}

/// Returns the first `limit` items and the number omitted.
fn truncate_with_count<T>(mut items: Vec<T>, limit: usize) -> (Vec<T>, usize) {
    let more = items.len().saturating_sub(limit);
    items.truncate(limit);
    (items, more)
}

/// `(up, total)` instance counts, keyed by `(version, zone)`.
type VersionZoneCounts<'s> = BTreeMap<(Option<&'s str>, Option<&'s str>), (usize, usize)>;

fn cells(scanned: &[ScannedInstance<'_>]) -> Vec<VersionZoneCell> {
    let mut cells = VersionZoneCounts::new();
    for scanned in scanned {
        let (up, total) = cells.entry((scanned.version(), scanned.summary.zone)).or_default();
        (*up, *total) = (*up + usize::from(scanned.health == InstanceHealth::Up), *total + 1);
    }
    let cells = cells.into_iter().map(|((version, zone), (up, total))| VersionZoneCell {
        version: version.map(str::to_owned),
        zone: zone.map(str::to_owned),
        up,
        total,
    });
    cells.collect()
}

/// Returns the metadata keys whose values differ across instances. Keys with a unique value per instance,
/// such as IDs and ports, are skipped as noise.
fn compared(app: &AppView) -> Vec<MetadataDistribution> {
    let mut differing = Vec::new();
    for (name, counts) in count_metadata(app) {
        let without_key = app.instance_count().saturating_sub(counts.instances);
        let is_unique_per_instance =
            counts.instances > 2 && counts.by_value.values().all(|count| *count == 1);
        if is_unique_per_instance || (counts.by_value.len() == 1 && without_key == 0) {
            continue;
        }
        let mut values: Vec<(Option<&str>, usize)> =
            counts.by_value.iter().map(|(value, count)| (Some(&**value), *count)).collect();
        if without_key > 0 {
            values.push((None, without_key));
        }
        values.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        let (values, more_values) = truncate_with_count(values, MAX_VALUES_PER_KEY);
        differing.push(MetadataDistribution {
            name: name.to_owned(),
            values: values.into_iter().map(|(value, count)| (value.map(str::to_owned), count)).collect(),
            more_values: more_values + counts.uncounted_instances(),
        });
    }
    differing
}

#[cfg(test)]
mod tests {
    use rs_registry_core::registry::{Instance, Metadata, Origin, Registry, Status};
    use rs_registry_testkit::arbitrary::{key_of, plain_instance};

    use super::*;

    #[test]
    fn only_a_registry_beyond_loopback_warns_about_localhost() {
        let mut registry = Registry::default();
        for host in ["localhost", "laptop"] {
            let key = key_of("A", host);
            let instance = Instance { host_name: host.into(), ..plain_instance(&key) };
            registry.register(key, instance.into(), None, Origin::Client, &mut Vec::new());
        }
        let view = View::from_registry(&registry, 1);
        let app = key_of("A", "a").app;
        let clock = HealthClock::new(0, None);
        for is_registry_local in [false, true] {
            let detail =
                application_detail(&app, &HealthState::default(), &view, clock, is_registry_local).unwrap();
            let has_warning = detail.findings.iter().any(|warning| warning.text.contains("as localhost"));
            assert_eq!(has_warning, !is_registry_local);
        }
    }

    #[test]
    fn detail_groups_instances_by_version_zone_and_metadata() {
        let mut registry = Registry::default();
        for (id, version, zone, vip, status) in [
            ("a", "1", "z1", "a", Status::Up),
            ("b", "2", "z1", "a", Status::Down),
            ("c", "2", "z1", "a", Status::Up),
            ("d", "2", "z2", "b", Status::Up),
        ] {
            let key = key_of("A", id);
            let pairs = [("version", version), ("zone", zone), ("uuid", id), ("team", "shop")];
            let instance = Instance {
                status,
                vip_address: Some(vip.into()),
                metadata: Metadata::from_pairs(pairs),
                ..plain_instance(&key)
            };
            registry.register(key, instance.into(), None, Origin::Client, &mut Vec::new());
        }
        for (app, vip) in [("SHARING", "other, B"), ("UNRELATED", "other")] {
            let key = key_of(app, "a");
            let instance = Instance { vip_address: Some(vip.into()), ..plain_instance(&key) };
            registry.register(key, instance.into(), None, Origin::Client, &mut Vec::new());
        }
        let view = View::from_registry(&registry, 1);
        let clock = HealthClock::new(0, None);
        let detail_for =
            |app| application_detail(&key_of(app, "a").app, &HealthState::default(), &view, clock, false);
        let detail = detail_for("A").expect("application should exist");
        let cells: Vec<_> = detail
            .cells
            .iter()
            .map(|cell| (cell.version.as_deref(), cell.zone.as_deref(), cell.up, cell.total))
            .collect();
        assert_eq!(
            cells,
            [(Some("1"), Some("z1"), 1, 1), (Some("2"), Some("z1"), 1, 2), (Some("2"), Some("z2"), 1, 1)]
        );
        let names: Vec<&str> =
            detail.metadata.iter().map(|distribution| distribution.name.as_str()).collect();
        assert_eq!(names, ["version", "zone"]);
        assert_eq!(detail.metadata[0].values, [(Some("2".to_owned()), 3), (Some("1".to_owned()), 1)]);
        let served: Vec<_> =
            detail.served.iter().map(|served| (&*served.by, served.name.as_str(), served.called)).collect();
        assert_eq!(served, [("application", "A", 3), ("vip", "a", 2), ("vip", "b", 2)]);
        assert!(detail.findings.iter().any(|finding| finding.ids == ["d"]), "{:?}", detail.findings);
        assert!(detail_for("B").is_none());
    }
}
