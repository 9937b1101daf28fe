//! `get alerts` and `alert`: list, acknowledge, silence and clear alerts.

use std::fmt::Write;

use anyhow::bail;
use clap::{Args, Subcommand};
use hyper::{Method, StatusCode};
use rs_registry_api::alerts::{AlertList, AlertRequest, KeyedSilence, Severity, Silence};
use rs_registry_support::input::{integer_in_range, parse_duration};
use serde_json::{Value, json};

use super::admin_client::{AdminClient, parse};
use super::instances::{
    self, ReadSource, RequestSubject, encode_segment, format_duration, not_found_message, try_get,
};
use super::nodes::NodesArgs;
use super::output::OutputArgs;
use super::plain;

/// The key prefix of an application's availability alert.
const AVAILABILITY_PREFIX: &str = "application ";
/// The key prefix of a silence that covers all alerts of an application.
const ALL_ALERTS_PREFIX: &str = "all ";

/// List, acknowledge, silence or clear alerts
#[derive(Debug, Args)]
pub struct AlertArgs {
    #[command(flatten)]
    output: OutputArgs,

    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List alerts, as get alerts does
    #[command(visible_alias = "ls")]
    List {
        #[command(flatten)]
        nodes: NodesArgs,

        /// Application to filter by
        app: Option<String>,

        /// Exit with 3 if a warning is firing, and 4 if a critical alert is
        #[arg(long)]
        exit_code: bool,
    },
    /// Acknowledge an alert to show that you are working on it
    Ack {
        #[command(flatten)]
        target: Target,

        /// Your name; ignored if you authenticate [default: $USER, $LOGNAME or your user ID]
        #[arg(long)]
        who: Option<String>,
    },
    /// Withdraw an acknowledgment
    Unack(Target),
    /// Temporarily exclude an alert from webhooks, metrics and --exit-code
    ///
    /// The silence covers the alert's current severity and below. For an application without a firing alert, or
    /// with the key "all APP", it covers all of the application's alerts and severities.
    Silence {
        #[command(flatten)]
        target: Target,

        /// How long, such as 45m or 2h; at most 30d
        #[arg(long = "for", value_name = "DURATION", value_parser = checked_duration)]
        duration: String,

        /// Why the alert is silenced
        #[arg(long)]
        reason: String,
    },
    /// End a silence early
    Unsilence {
        #[command(flatten)]
        target: Target,

        /// End only the silence with this ID, from `get alerts` [default: all silences of the key]
        #[arg(long, value_parser = integer_in_range::<u64>(1..=i64::MAX.cast_unsigned()))]
        id: Option<u64>,
    },
    /// Clear an application's outage, expired instances and min-instances, such as after retiring it
    Clear {
        #[command(flatten)]
        nodes: NodesArgs,

        /// Application name
        app: String,
    },
}

#[derive(Debug, Args)]
struct Target {
    #[command(flatten)]
    nodes: NodesArgs,

    /// Key from `get alerts`, or an application name for its availability alert
    key: String,
}

impl Target {
    /// Every key contains a space.
    fn key(&self) -> String {
        let key = self.key.trim();
        if key.contains(' ') {
            key.to_owned()
        } else {
            format!("{AVAILABILITY_PREFIX}{}", key.to_uppercase())
        }
    }

    async fn send(&self, client: &AdminClient, action: &str, request: AlertRequest) -> anyhow::Result<()> {
        let body = json!(AlertRequest { key: self.key(), ..request });
        send(client, Method::POST, &format!("/api/alerts/{action}"), Some(&body)).await
    }

    async fn post(&self, action: &str, request: AlertRequest, done: &str) -> anyhow::Result<ActionResult> {
        self.send(&self.nodes.client()?, action, request).await?;
        let key = self.key();
        Ok(ActionResult { text: format!("{key}: {done}"), json: json!({"action": action, "key": key}) })
    }

    /// Silences the target and reports what the silence covers, which the node decides.
    async fn silence(&self, duration: &str, reason: String) -> anyhow::Result<ActionResult> {
        let (client, key) = (self.nodes.client()?, self.key());
        // Given an info alert's key, the node would silence the whole application, as for a bare name.
        let named = self.key.trim().strip_prefix(AVAILABILITY_PREFIX);
        let mut is_info = false;
        if named.is_some() {
            let body = client.request(Method::GET, &list_path(named), None).await?.into_body()?;
            let list: AlertList = parse(&body)?;
            is_info = list.alerts.iter().any(|alert| alert.key == key && alert.severity == Severity::Info);
        }
        let request = AlertRequest {
            max_severity: is_info.then_some(Severity::Info),
            duration: Some(duration.to_owned()),
            reason: Some(reason),
            ..AlertRequest::default()
        };
        self.send(&client, "silence", request).await?;
        let app = key.strip_prefix(AVAILABILITY_PREFIX).or_else(|| key.strip_prefix(ALL_ALERTS_PREFIX));
        let all_key = app.map(|app| format!("{ALL_ALERTS_PREFIX}{}", app.to_uppercase()));
        let list = try_list(&client, app).await;
        let silences = list.iter().flat_map(|list| &list.silences);
        let stored = silences
            .filter(|it| it.key == key || Some(&it.key) == all_key.as_ref())
            .max_by_key(|it| it.silence.since_ms);
        let covers =
            stored.map(|it| format!("; covers {}", coverage(&it.key, &it.silence))).unwrap_or_default();
        Ok(ActionResult {
            text: format!("{key}: silenced for {duration}{covers}"),
            json: json!({"action": "silence", "key": key, "silence": stored}),
        })
    }
}

/// The confirmation of a change, in both output formats.
struct ActionResult {
    text: String,
    json: Value,
}

/// Validates a duration, and keeps its text for the server.
pub(super) fn checked_duration(text: &str) -> Result<String, String> {
    parse_duration(text).map(|_| text.trim().to_owned()).map_err(|error| error.to_string())
}

/// Returns the exit code.
pub fn run(args: AlertArgs) -> anyhow::Result<u8> {
    crate::cli::runtime()?.block_on(perform(args.action, args.output))
}

async fn perform(action: Action, output: OutputArgs) -> anyhow::Result<u8> {
    let result = match action {
        Action::List { nodes, app, exit_code } => {
            return list(&nodes.client()?, output, app.as_deref(), exit_code).await;
        }
        Action::Ack { target, who } => {
            let who = Some(who.unwrap_or_else(local_user));
            target.post("acknowledge", AlertRequest { who, ..AlertRequest::default() }, "acknowledged").await
        }
        Action::Unack(target) => {
            target.post("unacknowledge", AlertRequest::default(), "acknowledgment withdrawn").await
        }
        Action::Silence { target, duration, reason } => target.silence(&duration, reason).await,
        Action::Unsilence { target, id } => {
            let request = AlertRequest { silence_id: id.map(u64::cast_signed), ..AlertRequest::default() };
            target
                .post("unsilence", request, if id.is_some() { "silence ended" } else { "no longer silenced" })
                .await
        }
        Action::Clear { nodes, app } => {
            let client = nodes.client()?;
            if let Some(list) = try_list(&client, Some(&app)).await {
                require_known_application(&client, &app, &list).await?;
            }
            send(&client, Method::DELETE, &format!("/api/applications/{}/gone", encode_segment(&app)), None)
                .await?;
            let app = app.to_uppercase();
            Ok(ActionResult { text: format!("{app}: cleared"), json: json!({"action": "clear", "app": app}) })
        }
    }?;
    output.print(&format!("{}\n", plain(&result.text)), &result.json).map(|()| 0)
}

/// Prints the alerts and returns the exit code, which is 0 unless `exit_code` is set.
pub(super) async fn list(
    client: &AdminClient,
    output: OutputArgs,
    app: Option<&str>,
    exit_code: bool,
) -> anyhow::Result<u8> {
    let source = ReadSource::ready_node(client).await;
    let client = &source.client;
    let body = instances::request(client, Method::GET, &list_path(app), RequestSubject::Nodes).await?;
    let list: AlertList = parse(&body)?;
    if let Some(app) = app {
        require_known_application(client, app, &list).await?;
    }
    output.print(&text(&list), &body)?;
    Ok(match list.headline.severity.filter(|_| exit_code) {
        Some(Severity::Critical) => 4,
        Some(Severity::Warning | Severity::Unrecognized) => 3,
        Some(Severity::Info) | None => 0,
    })
}

fn list_path(app: Option<&str>) -> String {
    let filter = app.map(|app| format!("?app={}", encode_segment(app))).unwrap_or_default();
    format!("/api/alerts{filter}")
}

/// Containers, cron jobs and CI runners often have no `$USER`.
fn local_user() -> String {
    let mut names = ["USER", "LOGNAME"].into_iter().filter_map(|name| std::env::var(name).ok());
    names
        .find(|name| !name.trim().is_empty())
        .unwrap_or_else(|| format!("uid {}", rustix::process::getuid().as_raw()))
}

async fn try_list(client: &AdminClient, app: Option<&str>) -> Option<AlertList> {
    parse(&try_get(client, &list_path(app)).await?).ok()
}

/// Fails if `app` has no instances, and `list`, which is filtered by it, has no alert or silence. Otherwise, a
/// misspelled name would pass as healthy.
async fn require_known_application(client: &AdminClient, app: &str, list: &AlertList) -> anyhow::Result<()> {
    if !list.alerts.is_empty() || !list.silences.is_empty() {
        return Ok(());
    }
    let response =
        client.request(Method::GET, &format!("/eureka/apps/{}", encode_segment(app)), None).await?;
    if response.status == StatusCode::NOT_FOUND {
        bail!(not_found_message(client, app, None).await);
    }
    response.into_body().map(drop)
}

async fn send(client: &AdminClient, method: Method, path: &str, body: Option<&Value>) -> anyhow::Result<()> {
    let response = client.request(method, path, body).await?;
    match response.status {
        StatusCode::NO_CONTENT => Ok(()),
        StatusCode::NOT_FOUND if response.error().is_none() => {
            bail!("the node has no {path}; alerts need version 0.4 or later")
        }
        _ => response.into_body().map(drop),
    }
}

fn text(list: &AlertList) -> String {
    let mut text = format!("{}\n", plain(&list.headline.text));
    for alert in &list.alerts {
        let age = format_duration(list.now_ms - alert.since_ms);
        let _ = writeln!(
            text,
            "\n{:<10}{} (for {age})",
            alert.severity.as_str().to_uppercase(),
            plain(&alert.summary)
        );
        let details = [
            Some(alert.description.clone()),
            alert.who.as_ref().map(|who| format!("Set by: {who}")),
            alert.reason.as_ref().map(|reason| format!("Reason: {reason}")),
            Some(format!("Next step: {}", alert.next_step)),
            alert.acknowledgment.as_ref().map(|it| format!("Acknowledged by {}", it.who)),
            alert.silence.as_ref().map(|it| silenced(list, &alert.key, it)),
            Some(format!("Key: {}", alert.key)),
        ];
        text.extend(details.iter().flatten().map(|line| format!("{:10}{}\n", "", plain(line))));
    }
    if list.more > 0 {
        let _ = writeln!(text, "\nand {} more", list.more);
    }
    // A silence is shown with its alert, unless that has ended or escalated beyond it.
    let is_shown = |it: &KeyedSilence| {
        list.alerts.iter().any(|alert| alert.key == it.key && alert.silence.as_ref() == Some(&it.silence))
    };
    for KeyedSilence { key, silence } in list.silences.iter().filter(|it| !is_shown(it)) {
        let _ = writeln!(text, "\n{}", plain(&format!("{key}: {}", silenced(list, key, silence))));
    }
    text
}

fn silenced(list: &AlertList, key: &str, silence: &Silence) -> String {
    let Silence { id, who, reason, until_ms, .. } = silence;
    let by = if who.is_empty() { String::new() } else { format!(" by {who}") };
    let remaining = format_duration(until_ms - list.now_ms);
    format!("Silenced{by} for another {remaining}: {reason} (covers {}); ID {id}", coverage(key, silence))
}

fn coverage(key: &str, silence: &Silence) -> String {
    match (key.strip_prefix(ALL_ALERTS_PREFIX), silence.max_severity) {
        (Some(app), _) => format!("all alerts of {app}"),
        (None, Some(severity)) => format!("{} and below", severity.as_str()),
        (None, None) => "all severities".to_owned(),
    }
}
