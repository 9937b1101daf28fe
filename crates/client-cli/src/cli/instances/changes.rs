//! `get changes`: queries the event history.

use clap::Args;
use hyper::Method;
use rs_registry_api::changes::{ChangeKind, ChangeList, ChangeRow, FieldDiff, HistoryGap};
use rs_registry_support::input::{PointInTime, TimeError, format_time, integer_in_range, local_time_today};
use serde_json::Value;

use super::tables::{describe_author, describe_expiry, format_duration};
use super::{GetArgs, RequestSubject, encode_segment, request};
use crate::cli::admin_client::{AdminClient, parse};
use crate::cli::{plain, print, print_to_stderr, table};

const HEADER: [&str; 5] = ["time", "ago", "application", "instances", "event"];
/// The most that a node returns.
const PAGE_ROWS: usize = 200;
const DEFAULT_LIMIT_WITH_SINCE: usize = 10_000;

#[derive(Debug, Default, PartialEq, Eq, Args)]
#[command(next_help_heading = "Options for events (get changes)")]
pub(super) struct ChangesArgs {
    /// List events from this time on: a duration such as 12h, a local time of today such as 14:02, or an RFC 3339 time such as 2026-01-31T03:00:00Z
    #[arg(long, value_name = "TIME", value_parser = checked_time)]
    since: Option<String>,

    /// List events up to this time
    #[arg(long, value_name = "TIME", value_parser = checked_time)]
    until: Option<String>,

    /// List only the events of this instance
    #[arg(long)]
    id: Option<String>,

    /// List only these kinds of events, such as expired,taken_out,alert,leader
    #[arg(long, value_name = "KIND,...", value_delimiter = ',')]
    kind: Vec<String>,

    /// List only the events that this user caused
    #[arg(long, visible_alias = "user", value_name = "USER")]
    who: Option<String>,

    /// Maximum number of rows [default: 200, or 10000 with --since]
    #[arg(long, value_name = "N", value_parser = integer_in_range::<u32>(1..=1_000_000))]
    limit: Option<u32>,
}

/// The node resolves a duration, because the cluster's clock may differ from this machine's. Only this machine knows the
/// user's time zone.
fn checked_time(text: &str) -> Result<String, TimeError> {
    if let Some(epoch_ms) = local_time_today(text) {
        return Ok(format_time(epoch_ms));
    }
    text.parse::<PointInTime>().map(|_| text.trim().to_owned())
}

pub(super) async fn get(client: &AdminClient, args: &GetArgs) -> anyhow::Result<()> {
    let ChangesArgs { since, until, id, kind, who, limit } = &args.changes;
    let filters = [("app", &args.instance), ("since", since), ("until", until), ("id", id), ("who", who)];
    let filters = filters.into_iter().filter_map(|(name, value)| Some((name, value.as_ref()?)));
    let filters = filters.chain(kind.iter().map(|kind| ("kind", kind)));
    let query: String = filters.map(|(name, value)| format!("&{name}={}", encode_segment(value))).collect();
    let default_limit = if since.is_some() { DEFAULT_LIMIT_WITH_SINCE } else { PAGE_ROWS };
    let limit = limit.map_or(default_limit, |limit| limit as usize);
    let body = fetch(client, &query, limit).await?;
    if args.output.is_json() {
        return args.output.print_if_json(&body);
    }
    let list: ChangeList = parse(&body)?;
    print(&change_table(&list))?;
    let since_ms =
        since.as_ref().and_then(|it| it.parse::<PointInTime>().ok()).map(|it| it.epoch_ms(list.now_ms));
    notes(&list, since_ms).iter().for_each(|note| print_to_stderr(note));
    Ok(())
}

async fn fetch(client: &AdminClient, query: &str, limit: usize) -> anyhow::Result<Value> {
    let path = |rows: usize| format!("/api/changes?ids=yes&limit={}{query}", rows.min(PAGE_ROWS));
    let mut body = request(client, Method::GET, &path(limit), RequestSubject::Nodes).await?;
    let listed = |body: &Value| body["changes"].as_array().map_or(0, Vec::len);
    while listed(&body) < limit
        && let Some(next) = body["next"].as_u64()
    {
        let next_path = format!("{}&before={next}", path(limit - listed(&body)));
        let page = request(client, Method::GET, &next_path, RequestSubject::Nodes).await?;
        append_page(&mut body, &page);
    }
    Ok(body)
}

/// Works on JSON, so that the fields of a newer server are preserved.
fn append_page(body: &mut Value, page: &Value) {
    body["next"] = page["next"].clone();
    for name in ["changes", "gaps"] {
        let Some(all) = body.get_mut(name).and_then(Value::as_array_mut) else { continue };
        all.extend(page[name].as_array().into_iter().flatten().cloned());
        all.dedup();
    }
}

/// The reasons why the table may be incomplete, other than its gaps.
fn notes(list: &ChangeList, since_ms: Option<i64>) -> Vec<String> {
    if list.is_disabled {
        return vec![
            "warning: this node stores no history; set history_retention_ms and history_max_bytes".to_owned(),
        ];
    }
    let is_clipped = list.next.is_none() && list.since_ms > since_ms.unwrap_or(0);
    let start =
        is_clipped.then(|| format!("note: this node's history starts at {}", format_time(list.since_ms)));
    let more = list.next.map(|_| "note: there are older events; list them with --since, --until or --limit");
    start.into_iter().chain(more.map(str::to_owned)).collect()
}

fn change_table(list: &ChangeList) -> String {
    let mut rows: Vec<_> = list
        .changes
        .iter()
        .map(|change| (change.at_ms, change_cells(change), instance_cells(change)))
        .collect();
    for gap in &list.gaps {
        rows.insert(
            rows.partition_point(|(at_ms, ..)| *at_ms > gap.to_ms),
            (gap.to_ms, gap_cells(gap), Vec::new()),
        );
    }
    let mut lines = vec![HEADER.map(str::to_owned)];
    for (at_ms, [app, event], instances) in rows {
        let mut instances = instances.into_iter();
        let ago = format_duration(list.now_ms.saturating_sub(at_ms));
        lines.push([format_time(at_ms), ago, app, instances.next().unwrap_or_default(), event]);
        lines.extend(instances.map(|id| [String::new(), String::new(), String::new(), id, String::new()]));
    }
    table(&lines, "")
}

fn gap_cells(HistoryGap { from_ms, cause, .. }: &HistoryGap) -> [String; 2] {
    let cause = match cause.as_str() {
        "snapshot" => "this node caught up from a snapshot",
        "not_recorded" => "this node recorded none",
        "disk" => "this node's disk was slow or full",
        "corrupt" => "a file on this node is corrupt",
        "no_quorum" => "the cluster had no quorum or was stopped",
        other => other,
    };
    let period =
        if *from_ms == 0 { "before this".to_owned() } else { format!("since {}", format_time(*from_ms)) };
    [String::new(), format!("GAP: events {period} may be missing; {}", plain(cause))]
}

/// One line for each instance of a row.
fn instance_cells(change: &ChangeRow) -> Vec<String> {
    let mut cells: Vec<String> = change.ids.iter().map(|id| plain(id)).collect();
    match change.instances.saturating_sub(cells.len() as u64) {
        0 => {}
        _ if change.repeats.is_some() => cells.push("and others".to_owned()),
        unlisted => cells.push(format!("and {unlisted} more")),
    }
    cells
}

/// The application and the description. That comes last, so that a long one does not widen the other rows.
fn change_cells(change: &ChangeRow) -> [String; 2] {
    let mut event = plain(&describe(change));
    if let Some(until_ms) = change.until_ms {
        event += &format!(" until {}", format_time(until_ms));
    }
    let author = describe_author(change.who.as_deref(), change.reason.as_deref());
    if !author.is_empty() {
        event += if change.who.is_some() { " by " } else { " " };
        event += &author;
    }
    let earlier = |ms: i64| format_duration(change.at_ms.saturating_sub(ms));
    let count = change.repeats.unwrap_or(change.instances);
    let details = [
        change.quorum_lost_ms.map(|ms| format!(" after {}", earlier(ms))),
        change.last_heartbeat_ms.map(|ms| format!("; last heartbeat {} earlier", earlier(ms))),
        (count > 1).then(|| format!("; {count} times in {}", earlier(change.first_ms))),
    ];
    event.extend(details.into_iter().flatten());
    [change.app.as_deref().map(plain).unwrap_or_default(), event]
}

pub(super) fn describe_fields(fields: &[FieldDiff]) -> String {
    let describe = |FieldDiff { name, old, new, .. }: &FieldDiff| {
        format!("{name}: {} -> {}", old.as_deref().unwrap_or("none"), new.as_deref().unwrap_or("none"))
    };
    fields.iter().map(describe).collect::<Vec<_>>().join(", ")
}

fn describe(ChangeRow { kind, details, reason, .. }: &ChangeRow) -> String {
    let word = |value: &Option<String>| value.clone().unwrap_or_else(|| "none".to_owned());
    let (old_status, new_status) = details.diff.status.clone().unzip();
    let action = details.action.as_deref().unwrap_or_default().replace(['_'], " ");
    let alert = details.alert.as_ref().map(|it| it.summary.as_ref().unwrap_or(&it.key));
    match (kind, details.node_id) {
        (ChangeKind::Registered, _) => {
            let version = details.version.as_ref().map(|version| format!(", version {version}"));
            let status = details.initial_status.as_ref().map(|status| format!(", {status}"));
            format!("registered{}{}", version.unwrap_or_default(), status.unwrap_or_default())
        }
        (ChangeKind::Overdue, _) => "missing heartbeats".to_owned(),
        (ChangeKind::HeartbeatsResumed, _) if action == "first" => "first heartbeat".to_owned(),
        (ChangeKind::HeartbeatsResumed, _) => "heartbeats resumed".to_owned(),
        (ChangeKind::QuorumRestored, _) => "quorum restored".to_owned(),
        (ChangeKind::RegisteredAgain, _) => "registered again".to_owned(),
        (ChangeKind::Cancelled, _) => "deregistered".to_owned(),
        (ChangeKind::Expired, _) => describe_expiry(reason.as_deref()).to_owned(),
        (ChangeKind::TakenOut, _) => "taken out of service".to_owned(),
        (ChangeKind::Drained, _) => "drained".to_owned(),
        (ChangeKind::PutBack, _) if new_status.is_none() => "override removed".to_owned(),
        (ChangeKind::PutBack, _) => format!("returned to service: {}", word(&new_status)),
        (ChangeKind::Overridden, _) => {
            format!("set to {}", word(&details.diff.overridden.clone().and_then(|(_, new)| new)))
        }
        (ChangeKind::Status, _) if old_status == new_status => format!("still {}", word(&new_status)),
        (ChangeKind::Status, _) => format!("{} -> {}", word(&old_status), word(&new_status)),
        (ChangeKind::Metadata | ChangeKind::Document, _) => {
            describe_fields(details.diff.fields.as_deref().unwrap_or_default())
        }
        (ChangeKind::SelfPreservation, _) if details.begins == Some(true) => {
            "self-preservation started".to_owned()
        }
        (ChangeKind::SelfPreservation, _) => "self-preservation ended".to_owned(),
        (ChangeKind::Alert, _) => {
            let severity = details.alert.as_ref().and_then(|it| it.severity).map_or("", |it| it.as_str());
            format!("{severity} alert {action}: {}", alert.map_or("", String::as_str))
        }
        (ChangeKind::AlertAction, _) => {
            alert.map_or(format!("alerts {action}"), |it| format!("{action}: {it}"))
        }
        (ChangeKind::Leader, Some(Some(id))) => format!("node {id} is the leader"),
        (ChangeKind::Leader, _) => "leader changed".to_owned(),
        (ChangeKind::Node, id) => {
            let state = if details.answers == Some(true) { "reachable again" } else { "unreachable" };
            format!("node {} is {state}", id.flatten().unwrap_or_default())
        }
        (ChangeKind::Membership, id) => match (&details.members, id.flatten()) {
            (Some(members), _) => format!("voters are {:?}, learners {:?}", members.voters, members.learners),
            (None, Some(id)) => format!("{action}: node {id}"),
            (None, None) => action,
        },
        (ChangeKind::Other(other), _) => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn table_lists_each_change_with_its_actor_and_gaps_in_between() {
        let changes = json!([
            {"at_ms": 9_999_000, "kind": "node", "node_id": 3, "answers": false, "instances": 0, "ids": []},
            {
                "at_ms": 9_880_000, "first_ms": 9_850_000, "kind": "metadata", "app": "ORDERS", "who": null, "instances": 3,
                "ids": ["o-1", "o-2", "o-3"],
                "fields": [{"name": "drain", "former": null, "new": "yes\u{7}"}],
            },
            {
                "at_ms": 9_800_000, "kind": "expired", "app": "ORDERS", "reason": "probe: connection refused",
                "last_heartbeat_ms": 9_798_000, "instances": 1, "ids": ["o-4"],
            },
            {
                "at_ms": 0, "kind": "taken_out", "app": "ORDERS", "who": "oncall",
                "reason": "ticket 4711", "instances": 1, "ids": ["o-1"],
            },
        ]);
        let gaps = json!([{"from_ms": 1000, "to_ms": 60_000, "cause": "snapshot"}]);
        let text =
            change_table(&parse(&json!({"now_ms": 10_000_000, "changes": changes, "gaps": gaps})).unwrap());
        let cells = |line: &str| {
            line.split("  ").map(str::trim).filter(|it| !it.is_empty()).collect::<Vec<_>>().join("|")
        };
        assert_eq!(
            text.lines().map(cells).collect::<Vec<_>>(),
            [
                "time|ago|application|instances|event",
                "1970-01-01T02:46:39Z|1 s|node 3 is unreachable",
                "1970-01-01T02:44:40Z|2 min|ORDERS|o-1|drain: none -> yes\u{fffd}; 3 times in 30 s",
                "o-2",
                "o-3",
                "1970-01-01T02:43:20Z|3 min|ORDERS|o-4|crashed (probe: connection refused); last heartbeat 2 s earlier",
                "1970-01-01T00:01:00Z|2 h|GAP: events since 1970-01-01T00:00:01Z may be missing; this node caught up \
                 from a snapshot",
                "1970-01-01T00:00:00Z|2 h|ORDERS|o-1|taken out of service by oncall (ticket 4711)",
            ]
        );
    }

    #[test]
    fn an_incomplete_table_says_why() {
        let list = ChangeList { since_ms: 60_000, ..ChangeList::default() };
        assert_eq!(notes(&list, Some(0)), ["note: this node's history starts at 1970-01-01T00:01:00Z"]);
        assert!(notes(&list, Some(60_000)).is_empty());
        assert!(notes(&ChangeList { next: Some(1), ..list.clone() }, None)[0].contains("older events"));
        assert!(notes(&ChangeList { is_disabled: true, ..list }, None)[0].contains("stores no history"));
    }
}
