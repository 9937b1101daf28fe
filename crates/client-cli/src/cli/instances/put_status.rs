//! `put-status`: sets or removes operator overrides.

use anyhow::ensure;
use clap::error::ErrorKind;
use clap::{Args, ValueEnum};
use hyper::{Method, StatusCode};
use rs_registry_api::instances::StatusRequest;
use serde_json::json;

use super::selection::{MetadataMatch, Selector};
use super::{ReadSource, RequestSubject, encode_segment, instance_path, reason, request};
use crate::cli::admin_client::AdminClient;
use crate::cli::alerts::checked_duration;
use crate::cli::nodes::NodesArgs;
use crate::cli::output::OutputArgs;
use crate::cli::runtime;

/// Override an instance's status until the override is removed, even across restarts and lease expiry
///
/// The override takes precedence over the client and its lifecycle hooks. The exception is up: it applies
/// immediately, but gives way to a later drain, and to a later registration as down or starting.
#[derive(Debug, Args)]
#[command(
    override_usage = "rs-registry put-status [OPTIONS] <APP> <INSTANCE> <STATUS>\n       rs-registry put-status [OPTIONS] [APP] --match <KEY=VALUE> <STATUS>"
)]
pub struct PutStatusArgs {
    #[command(flatten)]
    nodes: NodesArgs,

    /// Application name
    app: String,

    /// Instance ID
    #[arg(required_unless_present = "matches")]
    instance: Option<String>,

    /// New status; remove clears the override and restores the status that the client last registered with
    #[arg(value_enum, ignore_case = true, required_unless_present = "matches", conflicts_with = "matches")]
    status: Option<NewStatus>,

    /// Change all instances with this metadata, such as version=1.4; if repeated, all must match
    #[arg(long = "match", value_name = "KEY=VALUE")]
    matches: Vec<MetadataMatch>,

    /// With --match: take instances out even if an application would be left with no healthy one, or fewer than its
    /// min-instances
    #[arg(long, requires = "matches")]
    force: bool,

    /// Remove the override automatically after this time, such as 45m or 2h
    #[arg(long = "for", value_name = "DURATION", value_parser = checked_duration)]
    duration: Option<String>,

    /// Reason for the override, shown to other operators
    #[arg(long)]
    reason: Option<String>,

    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum NewStatus {
    Up,
    Down,
    Starting,
    #[value(alias = "out_of_service")]
    OutOfService,
    Unknown,
    Remove,
}

impl NewStatus {
    fn wire_name(self) -> Option<&'static str> {
        match self {
            NewStatus::Up => Some("UP"),
            NewStatus::Down => Some("DOWN"),
            NewStatus::Starting => Some("STARTING"),
            NewStatus::OutOfService => Some("OUT_OF_SERVICE"),
            NewStatus::Unknown => Some("UNKNOWN"),
            NewStatus::Remove => None,
        }
    }
}

impl PutStatusArgs {
    /// With `--match`, the status is the last argument, and may be the only one.
    fn application_and_status(&self) -> Result<(Option<&str>, NewStatus), clap::Error> {
        let (app, word) = match (&self.instance, self.status) {
            (_, Some(status)) => return Ok((Some(&self.app), status)),
            (Some(word), None) => (Some(self.app.as_str()), word),
            (None, None) => (None, &self.app),
        };
        let status = NewStatus::from_str(word, true).map_err(|_| {
            let message = format!(
                "{word:?} is not a status; use up, down, starting, out-of-service, unknown or remove\n"
            );
            clap::Error::raw(ErrorKind::InvalidValue, message)
        })?;
        Ok((app, status))
    }

    /// What has happened to the instances that `names` describes.
    fn describe(&self, names: &str, verb: &str, status: NewStatus) -> String {
        // They may not be registered, so do not print their status.
        let Some(name) = status.wire_name() else {
            return format!("removed the status override for {names}\n");
        };
        let period = match &self.duration {
            Some(duration) => format!("for {duration}"),
            None => "until the override is removed".to_owned(),
        };
        // An UP override gives way when the client or its hook next reports that it is unavailable.
        let caveat = if status == NewStatus::Up {
            ", unless it later reports that it is not accepting traffic"
        } else {
            ""
        };
        format!("{names} {verb} {name} {period}{caveat}\n")
    }
}

pub fn put_status(args: PutStatusArgs) -> anyhow::Result<()> {
    let (app, status) = args.application_and_status().unwrap_or_else(|error| error.exit());
    ensure!(status != NewStatus::Remove || args.duration.is_none(), "--for cannot be used with remove");
    let client = args.nodes.client()?;
    match &args.instance {
        Some(id) if args.matches.is_empty() => runtime()?.block_on(put_one(&client, &args, id, status)),
        _ => runtime()?.block_on(put_matching(&client, &args, app, status)),
    }
}

async fn put_one(
    client: &AdminClient,
    args: &PutStatusArgs,
    id: &str,
    status: NewStatus,
) -> anyhow::Result<()> {
    let until = encode_segment(args.duration.as_deref().unwrap_or("removed"));
    let (method, query) = match status.wire_name() {
        Some(name) => (Method::PUT, format!("value={name}&until={until}")),
        None => (Method::DELETE, String::new()),
    };
    let path = format!("{}/status?{query}{}", instance_path(&args.app, id), reason(args.reason.as_deref()));
    request(client, method, &path, RequestSubject::Instance(&args.app, id)).await?;
    let json = json!({"app": args.app.to_uppercase(), "id": id, "override": status.wire_name(), "duration": args.duration});
    args.output.print(&args.describe(&format!("{}/{id}", args.app), "is", status), &json)
}

async fn put_matching(
    client: &AdminClient,
    args: &PutStatusArgs,
    app: Option<&str>,
    status: NewStatus,
) -> anyhow::Result<()> {
    let client = &ReadSource::ready_node(client).await.client;
    let selection = Selector { app, id: None, matches: &args.matches }.resolve(client).await?;
    let is_guarded = !args.force && !matches!(status, NewStatus::Up | NewStatus::Remove);
    selection.check("this", !is_guarded)?;
    let body = json!(StatusRequest {
        instances: selection.instances.clone(),
        status: status.wire_name().map(str::to_owned),
        until: args.duration.clone(),
        reason: args.reason.clone(),
    });
    let path = if is_guarded { "/api/statuses?keep_minimum=yes" } else { "/api/statuses" };
    let response = client.request(Method::POST, path, Some(&body)).await?;
    if response.status != StatusCode::NO_CONTENT {
        return Err(response.into_error());
    }
    let verb = if selection.instances.len() == 1 { "is" } else { "are" };
    let json =
        json!({"instances": selection.instances, "override": status.wire_name(), "duration": args.duration});
    args.output.print(&args.describe(&selection.describe(), verb, status), &json)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_accepts_eureka_spelling() {
        for (input, status) in [
            ("OUT_OF_SERVICE", NewStatus::OutOfService),
            ("out-of-service", NewStatus::OutOfService),
            ("UP", NewStatus::Up),
        ] {
            assert_eq!(NewStatus::from_str(input, true), Ok(status), "{input}");
        }
    }
}
