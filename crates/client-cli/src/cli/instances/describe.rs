//! `describe`: explains why one instance is listed or missing.

use std::collections::BTreeMap;

use anyhow::bail;
use clap::Args;
use clap::error::ErrorKind;
use hyper::{Method, StatusCode};
use rs_registry_api::changes::{InstanceEvent, InstanceHistory};
use rs_registry_api::instances::{
    HealthCheckDetail, InstanceDetail, InstanceHealth, InstanceNotFound, ProbeDetail, ProvisionalChange,
};
use rs_registry_support::input::format_time;
use serde_json::{Value, json};

use super::changes::describe_fields;
use super::tables::{describe_author, describe_expiry, format_duration};
use super::{ReadSource, encode_segment, not_found_message, provisional};
use crate::cli::admin_client::{AdminClient, parse};
use crate::cli::nodes::NodesArgs;
use crate::cli::output::OutputArgs;
use crate::cli::{plain, runtime, table};

/// Explain an instance: its status, its last heartbeat, when it will be removed, and its recent events
///
/// For an instance that is no longer registered, shows how it left.
#[derive(Debug, Args)]
pub struct DescribeArgs {
    #[command(flatten)]
    nodes: NodesArgs,

    /// Application name, or APP/INSTANCE
    app: String,

    /// Instance ID
    instance: Option<String>,

    #[command(flatten)]
    output: OutputArgs,
}

impl DescribeArgs {
    /// The application name and the instance ID.
    fn names(&self) -> Option<(&str, &str)> {
        match &self.instance {
            Some(id) => Some((self.app.as_str(), id.as_str())),
            None => self.app.split_once('/').filter(|(app, id)| !app.is_empty() && !id.is_empty()),
        }
    }
}

pub fn describe(args: DescribeArgs) -> anyhow::Result<()> {
    let Some((app, id)) = args.names() else {
        let message =
            "specify APP INSTANCE or APP/INSTANCE; to list the instances, run `rs-registry get APP`\n";
        let error: clap::Error = clap::Error::raw(ErrorKind::MissingRequiredArgument, message);
        error.exit()
    };
    let client = args.nodes.client()?;
    let (text, json) = runtime()?.block_on(fetch(&client, app, id))?;
    args.output.print(&text, &json)
}

async fn fetch(client: &AdminClient, app: &str, id: &str) -> anyhow::Result<(String, Value)> {
    // The leader's lease clock and probes decide when an instance is removed.
    let (source, changes) =
        tokio::join!(ReadSource::leader(client), provisional::of_instance(client, app, id));
    let path = format!("/api/instances/{}/{}", encode_segment(app), encode_segment(id));
    let response = source.client.request(Method::GET, &path, None).await?;
    let (text, mut body) = if response.status == StatusCode::NOT_FOUND {
        let history = parse::<InstanceNotFound>(&response.body).unwrap_or_default().history;
        if history.events.is_empty() && changes.is_empty() {
            bail!(not_found_message(&source.client, app, Some(id)).await);
        }
        let name = format!("{}/{id}", app.to_uppercase());
        (describe_unregistered(&name, &history, &changes), response.body)
    } else {
        let body = response.into_body()?;
        let text = describe_registered(&parse(&body)?, &changes, source.is_quorum_lost());
        (text, body)
    };
    if let Some(fields) = body.as_object_mut()
        && !changes.is_empty()
    {
        fields.insert("provisional".to_owned(), json!(changes));
    }
    Ok((text, body))
}

fn provisional_row((node_id, change): (&u64, &ProvisionalChange)) -> [String; 2] {
    let status = change.status.as_deref().unwrap_or("deregistered");
    let age = format_duration(change.received_ms_ago.cast_signed());
    row(
        "Provisional",
        &format!("callers of node {node_id} see it as {status}; sent {age} ago, and not committed"),
    )
}

fn describe_unregistered(
    name: &str,
    history: &InstanceHistory,
    changes: &BTreeMap<u64, ProvisionalChange>,
) -> String {
    let mut rows = vec![row("Instance", name), row("Status", "not registered")];
    rows.extend(changes.iter().map(provisional_row));
    let removal = history.events.iter().find(|event| matches!(event.what.as_str(), "expired" | "cancelled"));
    rows.extend(
        removal
            .map(|event| row("Removed", &format!("{}: {}", format_time(event.at_ms), describe_event(event)))),
    );
    table(&rows, "") + &event_table(history)
}

fn describe_registered(
    detail: &InstanceDetail,
    changes: &BTreeMap<u64, ProvisionalChange>,
    is_quorum_lost: bool,
) -> String {
    let lease = &detail.lease;
    let now_ms = detail.now_ms.unwrap_or(lease.renewed_ms);
    let mut rows = vec![row("Instance", &format!("{}/{}", detail.app, detail.id))];
    let addresses =
        detail.facts.iter().filter(|(name, _)| ["Address", "Port", "Secure port", "Zone"].contains(&&**name));
    rows.extend(addresses.map(|(name, value)| row(name, value)));
    let version = detail.metadata.iter().find(|(key, _)| key == "version");
    rows.extend(version.map(|(_, version)| row("Version", version)));
    rows.push(row("Status", &describe_status(detail, now_ms)));
    rows.extend(changes.iter().map(provisional_row));
    rows.push(row("Registered", &ago(lease.registered_ms, now_ms)));
    rows.push(row("Last heartbeat", &describe_heartbeat(detail, now_ms)));
    if is_quorum_lost {
        rows.push(row("Removal", "unknown: quorum lost, and no lease expires without one"));
    } else if let Some(removal) = &lease.removal {
        let when = match removal.at_ms {
            Some(at_ms) if at_ms > now_ms => format!("in {}", format_duration(at_ms - now_ms)),
            Some(_) => "now".to_owned(),
            None => "unknown".to_owned(),
        };
        rows.push(row("Removal", &format!("{when}: {}", removal.reason)));
    }
    rows.push(row("Last probe", &describe_probe(detail, now_ms)));
    rows.extend(
        detail.health_check.as_ref().map(|check| row("Health check", &describe_health_check(check, now_ms))),
    );
    table(&rows, "") + &detail.history.as_ref().map(event_table).unwrap_or_default()
}

fn row(name: &str, value: &str) -> [String; 2] {
    [format!("{name}:"), plain(value)]
}

fn ago(at_ms: i64, now_ms: i64) -> String {
    format!("{} ago", format_duration(now_ms.saturating_sub(at_ms)))
}

fn describe_status(detail: &InstanceDetail, now_ms: i64) -> String {
    let mut text = detail.status.to_string();
    if let Some(mark) = &detail.mark {
        return format!("{text}: {mark}; callers skip it until it passes a probe");
    }
    match &detail.overridden {
        None => text += ", reported by its client",
        Some(overridden) if *overridden == detail.status => {
            text += &format!(", {}", describe_override(detail, now_ms))
        }
        Some(overridden) => {
            text += &format!(
                ", reported by its client; this hides {overridden}, {}",
                describe_override(detail, now_ms)
            );
        }
    }
    if detail.health == Some(InstanceHealth::Overdue) {
        text += "; not healthy until its next heartbeat, but callers still use it";
    }
    text
}

fn describe_override(detail: &InstanceDetail, now_ms: i64) -> String {
    let mut text = format!("set by {}", detail.overridden_by.as_deref().unwrap_or("an override"));
    if let Some(since_ms) = detail.overridden_since_ms {
        text += &format!(" {}", ago(since_ms, now_ms));
    }
    if let Some(expires_ms) = detail.override_expires_ms {
        text += &format!(", for another {}", format_duration(expires_ms - now_ms));
    }
    if let Some(reason) = &detail.override_reason {
        text += &format!(" ({reason})");
    }
    text
}

fn describe_heartbeat(detail: &InstanceDetail, now_ms: i64) -> String {
    let lease = &detail.lease;
    let mut text = ago(lease.heartbeat.map_or(lease.renewed_ms, |heartbeat| heartbeat.at_ms), now_ms);
    if let Some(node_id) = lease.heartbeat.and_then(|heartbeat| heartbeat.node_id) {
        text += &format!(", at node {node_id}");
    }
    match lease.owner.as_deref() {
        Some("eureka_server") => text += ", from a Eureka peer or another site",
        Some("import") => text += ", from an import",
        _ => {}
    }
    let interval_ms = i64::try_from(lease.renewal_interval_ms).unwrap_or(i64::MAX);
    format!("{text}; one is due every {}", format_duration(interval_ms))
}

fn describe_probe(detail: &InstanceDetail, now_ms: i64) -> String {
    let Some(ProbeDetail { node_id, address, has_baseline, result, at_ms }) = &detail.probe else {
        return "none; only UP instances are probed, at the source of their heartbeats or in probe_networks"
            .to_owned();
    };
    let mut text = match result.as_deref().zip(*at_ms) {
        Some((result, at_ms)) => {
            format!("{}, {}, from node {node_id} to {address}", result.replace('_', " "), ago(at_ms, now_ms))
        }
        None => format!("none from node {node_id} to {address}"),
    };
    if !has_baseline {
        text += "; until one is accepted, probes cannot hide it";
    } else if detail.is_failing_probes() && detail.mark.is_none() {
        text += "; unconfirmed: too few failures, or too few other instances accept probes";
    }
    text
}

fn describe_health_check(check: &HealthCheckDetail, now_ms: i64) -> String {
    let last = match check {
        HealthCheckDetail { node_id, url: Some(url), result: Some(result), at_ms: Some(at_ms), .. } => {
            format!("{result}, {}, from node {node_id} to {url}", ago(*at_ms, now_ms))
        }
        _ => "none".to_owned(),
    };
    match &check.note {
        Some(note) => format!("{last}; {note}"),
        None => last,
    }
}

fn event_table(history: &InstanceHistory) -> String {
    if history.events.is_empty() {
        return String::new();
    }
    let rows: Vec<[String; 2]> = history
        .events
        .iter()
        .map(|event| [format_time(event.at_ms), plain(&describe_event(event))])
        .collect();
    let more = if history.more > 0 { format!("  and {} more\n", history.more) } else { String::new() };
    format!("\nRecent events:\n{}{more}", table(&rows, "  "))
}

fn describe_event(event: &InstanceEvent) -> String {
    let diff = &event.diff;
    let fields = diff.fields.as_deref().unwrap_or_default();
    let what = match (event.what.as_str(), &diff.status, &diff.overridden) {
        ("expired", ..) => describe_expiry(event.reason.as_deref()).to_owned(),
        ("cancelled", ..) => "deregistered".to_owned(),
        ("drained", ..) => "drained".to_owned(),
        ("drain_failed", ..) => "not confirmed".to_owned(),
        (_, Some((old, new)), _) if old != new => format!("{old} -> {new}"),
        (_, _, Some((old, Some(new)))) if old.as_ref() != Some(new) => format!("override {new}"),
        (_, _, Some((Some(_), None))) => "override removed".to_owned(),
        _ if !fields.is_empty() => describe_fields(fields),
        ("registered", ..) => "registered".to_owned(),
        ("registered_again", ..) => "registered again".to_owned(),
        _ => "updated".to_owned(),
    };
    let by = if event.who.is_some() { " by" } else { "" };
    let author = describe_author(event.who.as_deref(), event.reason.as_deref());
    format!("{what}{by} {author}").trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failed_probe_since_the_last_heartbeat_is_unconfirmed() {
        for (result, at_ms, has_baseline, expected) in [
            ("refused", 6000, true, true),
            ("timed_out", 6000, true, true),
            ("refused", 4000, true, false),
            ("refused", 6000, false, false),
            ("accepted", 6000, true, false),
        ] {
            let probe = json!({"result": result, "at_ms": at_ms, "has_baseline": has_baseline});
            let detail: InstanceDetail =
                parse(&json!({"lease": {"renewed_ms": 5000}, "probe": probe})).unwrap();
            let text = describe_probe(&detail, 9000);
            assert_eq!(text.contains("unconfirmed"), expected, "{text}");
        }
    }
}
