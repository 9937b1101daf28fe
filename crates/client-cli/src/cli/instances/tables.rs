//! Formats the `/api/*` responses that `get` prints.

use rs_registry_api::applications::{LaneApplicationSummary, LaneList, LaneSummary};
use rs_registry_api::instances::{HeldInstance, HoldList, OverrideEnd, OverrideList, OverrideRow};
use rs_registry_api::readers::{Reader, ReaderList};

use crate::cli::{plain, table};

pub(super) fn describe_author(who: Option<&str>, reason: Option<&str>) -> String {
    let reason = reason.filter(|it| !it.is_empty()).map(|it| format!(" ({it})")).unwrap_or_default();
    plain(&format!("{}{reason}", who.unwrap_or_default())).trim_start().to_owned()
}

/// Describes the end of a lease. With a probe's reason, the lease had not run out.
pub(super) fn describe_expiry(reason: Option<&str>) -> &'static str {
    if reason.is_some_and(|reason| reason.starts_with("probe:")) { "crashed" } else { "lease expired" }
}

/// Formats a duration in its largest useful unit.
pub(crate) fn format_duration(ms: i64) -> String {
    let seconds = ms.max(0) / 1000;
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        7200..172_800 => format!("{} h", seconds / 3600),
        _ => format!("{} d", seconds / 86_400),
    }
}

const LANE_HEADER: [&str; 3] = ["lane", "since", "applications"];
/// Maximum number of applications listed per lane.
const MAX_LISTED_APPLICATIONS: usize = 10;

/// Formats an `/api/lanes` response.
pub(crate) fn lane_table(list: &LaneList) -> String {
    let mut lines = vec![LANE_HEADER.map(str::to_owned)];
    lines.extend(list.lanes.iter().map(|lane| lane_row(lane, list.now_ms)));
    table(&lines, "")
}

fn lane_row(lane: &LaneSummary, now_ms: i64) -> [String; 3] {
    let applications = &lane.applications;
    let mut names: Vec<String> = applications.iter().take(MAX_LISTED_APPLICATIONS).map(application).collect();
    if let Some(more) = applications.len().checked_sub(MAX_LISTED_APPLICATIONS).filter(|more| *more > 0) {
        names.push(format!("and {more} more"));
    }
    [
        plain(&lane.name),
        format!("{} ago", format_duration(now_ms.saturating_sub(lane.since_ms))),
        names.join(", "),
    ]
}

fn application(application: &LaneApplicationSummary) -> String {
    let name = plain(&application.name);
    if application.up == 0 { format!("{name} (not up)") } else { name }
}

const OVERRIDE_HEADER: [&str; 6] = ["application", "instance", "status", "set", "by", "until"];

/// Formats an `/api/overrides` response.
pub(crate) fn override_table(OverrideList { now_ms, total, overrides }: &OverrideList) -> String {
    let mut lines = vec![OVERRIDE_HEADER.map(str::to_owned)];
    lines.extend(overrides.iter().map(|entry| override_row(entry, *now_ms)));
    let mut text = table(&lines, "");
    let more = total.saturating_sub(overrides.len());
    if more > 0 {
        text.push_str(&format!("and {more} more\n"));
    }
    text
}

pub(crate) fn hold_table(HoldList { now_ms, total, holds }: &HoldList) -> String {
    let mut lines = vec![["application", "instance", "held because of", "expires in"].map(str::to_owned)];
    for HeldInstance { app, id, hold } in holds {
        lines.push([plain(app), plain(id), plain(&hold.reason), format_duration(hold.until_ms - now_ms)]);
    }
    let mut text = table(&lines, "");
    if *total > holds.len() {
        text.push_str(&format!("and {} more\n", total - holds.len()));
    }
    text
}

fn override_row(entry: &OverrideRow, now_ms: i64) -> [String; 6] {
    let unregistered_suffix = if entry.is_away { " (instance not registered)" } else { "" };
    let expiry = entry.expires_ms.map(|ms| format!("it expires in {}", format_duration(ms - now_ms)));
    let until = expiry.as_deref().unwrap_or(match &entry.until {
        OverrideEnd::Removed => "it is removed",
        OverrideEnd::ProcessEnds => "its process exits",
        OverrideEnd::NextRegistration => "its client registers",
        OverrideEnd::Other(other) => other,
    });
    [
        plain(&entry.app),
        plain(&entry.id),
        plain(&entry.status),
        entry.since_ms.map(|since| format!("{} ago", format_duration(now_ms - since))).unwrap_or_default(),
        describe_author(entry.who.as_deref(), entry.reason.as_deref()),
        format!("{until}{unregistered_suffix}"),
    ]
}

const READER_HEADER: [&str; 6] = ["caller", "reads", "every", "last", "has index", "node"];

/// Formats an `/api/readers` response, with a line for each node that did not report its readers.
pub(crate) fn reader_table(ReaderList { readers, total, unresponsive, .. }: &ReaderList) -> String {
    let mut lines = vec![READER_HEADER.map(str::to_owned)];
    lines.extend(readers.iter().map(reader_row));
    let mut text = table(&lines, "");
    let omitted = total.saturating_sub(readers.len());
    if omitted > 0 {
        text.push_str(&format!("and {omitted} more\n"));
    }
    for node in unresponsive {
        text.push_str(&format!("node {} is not responding\n", node.node_id));
    }
    text
}

fn reader_row(reader: &Reader) -> [String; 6] {
    let index = Some(reader.index).filter(|index| *index > 0);
    [
        plain(&reader.name),
        reads(reader),
        reader.interval_ms.map_or_else(|| "?".to_owned(), seconds),
        format!("{} ago", seconds(reader.read_ms_ago)),
        index.map_or_else(|| "none".to_owned(), |index| index.to_string()),
        reader.node_id.to_string(),
    ]
}

fn reads(reader: &Reader) -> String {
    let everything = reader.reads_everything.then(|| "everything".to_owned());
    let vips = reader.vips.iter().map(|name| format!("VIP {}", plain(name)));
    let names = reader.applications.iter().map(|name| plain(name)).chain(vips);
    everything.into_iter().chain(names).collect::<Vec<_>>().join(", ")
}

fn seconds(ms: u64) -> String {
    if ms < 10_000 { format!("{}.{} s", ms / 1000, ms % 1000 / 100) } else { format!("{} s", ms / 1000) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    fn lane_table(response: &serde_json::Value) -> String {
        super::lane_table(&crate::cli::admin_client::parse(response).unwrap())
    }

    #[test]
    fn table_lists_lane_age_and_applications() {
        let application = |name: &str, up: u64| json!({"name": name, "instances": 1, "up": up});
        let many: Vec<_> = (0..12).map(|number| application(&format!("A{number}"), 1)).collect();
        let lanes = json!([
            {"name": "pr-512", "since_ms": 0, "applications": [application("BILLING", 0), application("ORDERS", 1)]},
            {"name": "us", "since_ms": 7_200_000, "applications": many},
        ]);
        assert_eq!(
            lane_table(&json!({"now_ms": 7_200_000, "lanes": lanes})),
            "lane    since    applications\n\
             pr-512  2 h ago  BILLING (not up), ORDERS\n\
             us      0 s ago  A0, A1, A2, A3, A4, A5, A6, A7, A8, A9, and 2 more\n"
        );
    }

    fn override_table(response: &serde_json::Value) -> String {
        super::override_table(&crate::cli::admin_client::parse(response).unwrap())
    }

    #[test]
    fn table_lists_actor_and_end_condition() {
        let overrides = json!([
            {
                "app": "ORDERS", "id": "o-1", "status": "OUT_OF_SERVICE", "since_ms": 0, "who": "oncall",
                "reason": "new disk", "until": "removed", "is_away": true,
            },
            {
                "app": "ORDERS", "id": "o-2", "status": "DOWN", "since_ms": null, "who": null, "reason": null,
                "until": "process_ends", "is_away": false,
            },
        ]);
        assert_eq!(
            override_table(&json!({"now_ms": 7_200_000, "total": 3, "overrides": overrides})),
            "application  instance  status          set      by                 until\n\
             ORDERS       o-1       OUT_OF_SERVICE  2 h ago  oncall (new disk)  it is removed (instance not registered)\n\
             ORDERS       o-2       DOWN                                        its process exits\n\
             and 1 more\n"
        );
    }

    fn reader_table(response: &serde_json::Value) -> String {
        super::reader_table(&crate::cli::admin_client::parse(response).unwrap())
    }

    #[test]
    fn table_lists_each_reader() {
        let billing = json!({
            "node_id": 1, "name": "BILLING (10.0.0.7)", "reads_everything": true, "applications": [], "vips": [],
            "interval_ms": 30_000, "read_ms_ago": 1250, "index": 17,
        });
        let other = json!({
            "node_id": 2, "name": "10.0.0.8 (curl)", "reads_everything": false, "applications": ["ORDERS"],
            "vips": ["pay"], "interval_ms": null, "read_ms_ago": 20_500, "index": 0,
        });
        let unresponsive = json!([{"node_id": 4}]);
        let response = json!({"readers": [billing, other], "total": 5, "unanswered": unresponsive});
        assert_eq!(
            reader_table(&response),
            "caller              reads            every  last       has index  node\n\
             BILLING (10.0.0.7)  everything       30 s   1.2 s ago  17         1\n\
             10.0.0.8 (curl)     ORDERS, VIP pay  ?      20 s ago   none       2\n\
             and 3 more\n\
             node 4 is not responding\n"
        );
    }
}
