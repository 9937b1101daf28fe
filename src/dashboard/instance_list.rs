//! Instance search, filtering, sorting and pagination. A request decodes only the fields that it needs, and
//! skips the applications that it excludes.
//! Matches are held by reference; their decoded fields are not retained.

mod natural;
mod query;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use foldhash::HashSet;
pub(super) use query::yes_or_no;
pub(crate) use query::{InstanceQuery, QueryError};
use rs_registry_api::instances::{ApplicationCounts, InstanceHealth, InstancePage, InstanceRow};
use rs_registry_core::registry::{InstanceId, Status};
use rs_registry_core::view::{AppView, View};

use self::natural::NaturalKey;
use super::changes::author_and_reason;
use crate::alerting::scan::ScannedInstance;
use crate::leases::timeline::HealthClock;

/// Maximum number of zones in a response. Most registries have only a few.
const MAX_ZONES: usize = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SortColumn {
    Application,
    Instance,
    Host,
    Address,
    Zone,
    Version,
    Status,
    Renewed,
    Changed,
}

impl SortColumn {
    const VALID_VALUES: &str =
        "application, instance, host, address, zone, version, status, renewed or changed";

    fn parse(text: &str) -> Option<Self> {
        Some(match text {
            "application" => SortColumn::Application,
            "instance" => SortColumn::Instance,
            "host" => SortColumn::Host,
            "address" => SortColumn::Address,
            "zone" => SortColumn::Zone,
            "version" => SortColumn::Version,
            "status" => SortColumn::Status,
            "renewed" => SortColumn::Renewed,
            "changed" => SortColumn::Changed,
            _ => return None,
        })
    }

    fn sort_key(self, scanned: &ScannedInstance<'_>) -> SortKey {
        let summary = &scanned.summary;
        let text = |text: &str| SortKey::Text(NaturalKey::new(text));
        match self {
            SortColumn::Application => text(scanned.app.as_str()),
            SortColumn::Instance => text(scanned.id.as_str()),
            SortColumn::Host => text(summary.host_name),
            SortColumn::Address => {
                let address = if summary.ip_addr.is_empty() { summary.host_name } else { summary.ip_addr };
                let port = summary.port.or(summary.secure_port);
                match address.parse() {
                    Ok(ip) => SortKey::Ip(ip, port),
                    Err(_) => SortKey::HostName(NaturalKey::new(address), port),
                }
            }
            SortColumn::Zone => text(summary.zone.unwrap_or_default()),
            SortColumn::Version => text(scanned.version().unwrap_or_default()),
            SortColumn::Status => SortKey::InstanceHealth(scanned.health),
            SortColumn::Renewed => SortKey::Time(scanned.instance.renewed_ms()),
            SortColumn::Changed => SortKey::Time(scanned.instance.registration().last_updated_ms),
        }
    }
}

/// The sort key of an instance. All keys in a list use the same variant, except that addresses are IPs followed by
/// host names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum SortKey {
    Ip(IpAddr, Option<i32>),
    HostName(NaturalKey, Option<i32>),
    Text(NaturalKey),
    InstanceHealth(InstanceHealth),
    Time(i64),
}

/// Returns the page of instances that match `query`.
pub(crate) fn list_instances<'v>(
    view: &'v View,
    query: &InstanceQuery,
    clock: HealthClock,
) -> InstancePage<'v> {
    let mut zones: BTreeMap<&str, usize> = BTreeMap::new();
    let mut statuses = BTreeMap::from(InstanceHealth::ALL.map(|health| (health, 0)));
    let mut matches = Vec::new();
    let mut hidden_in_lanes = 0;
    let mut in_other_applications = 0;
    let mut to_decode = Vec::new();
    for app in view.applications() {
        if query.app.as_deref().is_none_or(|name| name == app.name().as_str()) {
            to_decode.push(app);
        } else if app.lane().is_none() || !query.hides_lane(app.name()) {
            in_other_applications += app.instance_count();
        }
    }
    for named in to_decode.into_iter().flat_map(AppView::named_instances) {
        let scanned = ScannedInstance::new(named, clock);
        if query.hides_lane(scanned.app)
            && view.application(scanned.app.as_str()).is_some_and(|app| app.lane().is_some())
        {
            hidden_in_lanes += usize::from(query.matches(&scanned));
            continue;
        }
        if let Some(zone) = scanned.summary.zone {
            *zones.entry(zone).or_default() += 1;
        }
        *statuses.entry(scanned.health).or_default() += 1;
        if query.matches(&scanned) {
            let tie_break = (NaturalKey::new(scanned.app.as_str()), NaturalKey::new(scanned.id.as_str()));
            matches.push((
                query.sort.sort_key(&scanned),
                tie_break,
                (scanned.app, scanned.id, scanned.instance),
            ));
        }
    }
    // The sort is stable, so IDs that differ only in leading zeros keep the view's order on every page.
    matches.sort_by(|(left, left_tie_break, _), (right, right_tie_break, _)| {
        let order = left.cmp(right);
        let order = if query.is_descending { order.reverse() } else { order };
        order.then_with(|| left_tie_break.cmp(right_tie_break))
    });
    let matched = matches.len();
    let ids = query.lists_ids.then(|| {
        let mut ids: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (_, _, (app, id, _)) in &matches {
            ids.entry(app.to_string()).or_default().insert(id.to_string());
        }
        ids
    });
    let page = matches.into_iter().skip(query.offset).take(query.limit);
    let mut labels: BTreeMap<&str, IdShortener> = BTreeMap::new();
    let mut applications = BTreeMap::new();
    let mut instances = Vec::new();
    for scanned in page.map(|(_, _, named)| ScannedInstance::new(named, clock)) {
        let name = scanned.app.as_str();
        if let Some(app) = view.application(name).filter(|_| !labels.contains_key(name)) {
            labels.insert(name, IdShortener::for_app(app));
            applications.insert(name.into(), application_counts(app));
        }
        let label = labels.get(name).map(|labels| labels.label(scanned.id)).unwrap_or_default();
        instances.push(row(scanned, label, clock));
    }
    InstancePage {
        view_index: view.index(),
        now_ms: clock.now_ms,
        total: in_other_applications + statuses.values().sum::<usize>(),
        matched,
        hidden_in_lanes,
        offset: query.offset,
        statuses,
        more_zones: zones.len().saturating_sub(MAX_ZONES),
        zones: zones.into_iter().take(MAX_ZONES).map(|(zone, count)| (zone.to_owned(), count)).collect(),
        applications,
        instances,
        ids,
    }
}

fn application_counts(app: &AppView) -> ApplicationCounts {
    ApplicationCounts { instances: app.instance_count(), up: app.statuses().count(Status::Up) as usize }
}

fn row(scanned: ScannedInstance<'_>, label: String, clock: HealthClock) -> InstanceRow<'_> {
    let registration = scanned.instance.registration();
    let terms = registration.lease_terms();
    let version = scanned.version().map(str::to_owned);
    let origin = registration.override_origin.as_deref();
    let (overridden_by, override_reason) =
        origin.map(|origin| author_and_reason(&origin.author)).unwrap_or_default();
    InstanceRow {
        app: scanned.app.as_str().into(),
        id: scanned.id.as_str().into(),
        label,
        host: scanned.summary.host_name.to_owned(),
        ip: scanned.summary.ip_addr.to_owned(),
        port: scanned.summary.port,
        secure_port: scanned.summary.secure_port,
        vip: scanned.summary.vip_address.map(str::to_owned),
        zone: scanned.summary.zone.map(str::to_owned),
        version,
        status: registration.served_status().as_str().into(),
        health: scanned.health,
        overridden: registration.overridden.map(|status| status.as_str().into()),
        overridden_since_ms: origin.map(|origin| origin.since_ms),
        overridden_by,
        override_reason,
        override_expires_ms: origin.and_then(|origin| origin.expires_ms),
        drained: scanned.instance.is_drained(),
        duration_ms: registration.declared_terms().duration_ms,
        effective_duration_ms: clock.lifetime_ms(scanned.instance),
        overdue_after_ms: terms.overdue_after_ms(),
        renewed_ms: scanned.instance.renewed_ms(),
        updated_ms: registration.last_updated_ms,
        hold: None,
    }
}

/// A common prefix is stripped only if it is longer than this many bytes.
const PREFIX_STRIP_THRESHOLD: usize = 12;

/// The common prefix and suffix of an application's instance IDs.
#[derive(Debug, Default)]
pub(crate) struct IdShortener {
    /// Whether the part before the first colon, usually the host, is unique per instance.
    by_host: bool,
    prefix_len: usize,
    suffix_len: usize,
}

impl IdShortener {
    pub(crate) fn for_app(app: &AppView) -> Self {
        Self::from_ids(&app.instances().map(|(id, _)| id.as_str()).collect::<Vec<_>>())
    }

    fn from_ids(ids: &[&str]) -> Self {
        let hosts: Vec<&str> = ids.iter().map(|id| host(id)).collect();
        let distinct: HashSet<&str> = hosts.iter().copied().collect();
        let by_host = distinct.len() == ids.len() && !distinct.contains("");
        let names = if by_host { &hosts } else { ids };
        let Some((first, others)) = names.split_first().filter(|(_, others)| !others.is_empty()) else {
            return Self { by_host, prefix_len: 0, suffix_len: 0 };
        };
        let (mut prefix_len, mut suffix_len) = (first.len(), first.len());
        for other in others {
            prefix_len = first
                .bytes()
                .zip(other.bytes())
                .take_while(|(one, other)| one == other)
                .count()
                .min(prefix_len);
            let same = first.bytes().rev().zip(other.bytes().rev()).take_while(|(one, other)| one == other);
            suffix_len = same.count().min(suffix_len);
        }
        // Strip only whole words. Keep a suffix without letters: it is part of an IP address.
        let prefix_len = first[..floor_char_boundary(first, prefix_len)]
            .rfind(|letter: char| !letter.is_alphanumeric())
            .map_or(0, |at| at + 1);
        let shared = &first[ceil_char_boundary(first, first.len() - suffix_len)..];
        let suffix_len = shared.find('.').map_or("", |at| &shared[at..]);
        let suffix_len =
            if suffix_len.contains(|letter: char| letter.is_alphabetic()) { suffix_len.len() } else { 0 };
        Self {
            by_host,
            prefix_len: if prefix_len > PREFIX_STRIP_THRESHOLD { prefix_len } else { 0 },
            suffix_len,
        }
    }

    pub(crate) fn label(&self, id: &InstanceId) -> String {
        self.label_of(id.as_str())
    }

    fn label_of(&self, id: &str) -> String {
        let name = if self.by_host { host(id) } else { id };
        match name.get(self.prefix_len..name.len().saturating_sub(self.suffix_len)) {
            Some(unique_part) if !unique_part.is_empty() && self.prefix_len > 0 => format!("…{unique_part}"),
            Some(unique_part) if !unique_part.is_empty() => unique_part.to_owned(),
            _ => name.to_owned(),
        }
    }
}

fn host(id: &str) -> &str {
    id.split_once(':').map_or(id, |(host, _)| host)
}

/// Returns the last character boundary at or before `at`.
fn floor_char_boundary(text: &str, at: usize) -> usize {
    (0..=at).rev().find(|at| text.is_char_boundary(*at)).unwrap_or(0)
}

/// Returns the first character boundary at or after `at`.
fn ceil_char_boundary(text: &str, at: usize) -> usize {
    (at..=text.len()).find(|at| text.is_char_boundary(*at)).unwrap_or(text.len())
}

#[cfg(test)]
mod labels_tests {
    use super::*;

    #[test]
    fn labels_omit_the_common_prefix_and_suffix() {
        for (ids, labels) in [
            (
                &["ip-10-1.eu-west-1.internal:search:8080", "ip-10-2.eu-west-1.internal:search:8080"][..],
                &["ip-10-1", "ip-10-2"][..],
            ),
            (&["orders-1.shop.internal:8080"], &["orders-1.shop.internal"]),
            (&["10.0.1.5", "10.0.2.5"], &["10.0.1.5", "10.0.2.5"]),
            (&["h:a:80", "h:a:81"], &["h:a:80", "h:a:81"]),
            (&["api-gateway-03eeddf52e-qtgv7", "api-gateway-03eeddf52e-x2x"], &["…qtgv7", "…x2x"]),
            (&["ż1.ü", "ż2.ü"], &["ż1", "ż2"]),
            (&[":a", ":b"], &[":a", ":b"]),
            (&["a.b", ".b"], &["a", ".b"]),
        ] {
            let actual = IdShortener::from_ids(ids);
            let actual: Vec<String> = ids.iter().map(|id| actual.label_of(id)).collect();
            assert_eq!(actual, labels, "{ids:?}");
        }
    }
}
