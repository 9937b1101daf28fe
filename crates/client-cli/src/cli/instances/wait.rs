//! `wait`: blocks until enough instances are healthy.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::Args;
use hyper::StatusCode;
use rs_registry_support::input::{integer_in_range, parse_duration};
use serde_json::json;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::ReadSource;
use super::listing::{self, ListedInstance};
use super::overdue::OverdueInstances;
use super::selection::{MetadataMatch, Selector};
use crate::cli::admin_client::AdminClient;
use crate::cli::drain::progress::ProgressLine;
use crate::cli::nodes::NodesArgs;
use crate::cli::output::OutputArgs;
use crate::cli::{one_line, plain, runtime};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Lets a check finish that starts at the deadline.
const LAST_CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// Wait until an application has enough healthy instances
///
/// An instance is healthy if it is UP and not missing heartbeats. On timeout, exits with 1 and reports what it saw.
#[derive(Debug, Args)]
pub struct WaitArgs {
    #[command(flatten)]
    nodes: NodesArgs,

    /// Application name; it need not be registered yet
    app: String,

    /// Wait for the instance with this ID
    #[arg(conflicts_with = "healthy")]
    instance: Option<String>,

    /// Count only the instances with this metadata, such as version=1.4; if repeated, all must match
    #[arg(long = "match", value_name = "KEY=VALUE")]
    matches: Vec<MetadataMatch>,

    /// Minimum number of healthy instances
    #[arg(long, value_name = "N", default_value = "1", value_parser = integer_in_range::<u32>(1..=1_000_000))]
    healthy: u32,

    /// How long to wait; 0s checks once
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_duration)]
    timeout: Duration,

    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Default)]
struct InstanceCounts {
    healthy: u32,
    /// The selected instances that are not healthy, by the reason.
    unhealthy: BTreeMap<String, u32>,
    unselected: u32,
}

impl InstanceCounts {
    fn of(listed: &[ListedInstance], selector: &Selector<'_>, overdue: &OverdueInstances) -> Self {
        let mut counts = Self::default();
        for instance in listed {
            let count = match overdue.is_healthy(instance) {
                _ if !selector.includes(instance) => &mut counts.unselected,
                Some(true) => &mut counts.healthy,
                Some(false) if instance.status == "UP" => {
                    counts.unhealthy.entry("missing heartbeats".to_owned()).or_default()
                }
                _ => counts.unhealthy.entry(plain(&instance.status)).or_default(),
            };
            *count += 1;
        }
        counts
    }

    fn describe(&self, args: &WaitArgs) -> String {
        let mut text =
            format!("{} has {} healthy of {} required", plain(&args.app), self.healthy, args.healthy);
        for (reason, count) in &self.unhealthy {
            text += &format!(", {count} {reason}");
        }
        if self.unselected > 0 {
            text += &format!(", {} not matching", self.unselected);
        } else if self.healthy == 0 && self.unhealthy.is_empty() {
            text += "; it is not registered";
        }
        text
    }
}

enum CheckFailure {
    Transient(anyhow::Error),
    Denied(anyhow::Error),
}

pub fn wait(args: WaitArgs) -> anyhow::Result<()> {
    let client = args.nodes.client()?;
    let counts = runtime()?.block_on(poll(&client, &args))?;
    let json = json!({
        "app": args.app.to_uppercase(),
        "required": args.healthy,
        "healthy": counts.healthy,
        "unhealthy": counts.unhealthy,
        "not_matching": counts.unselected,
    });
    args.output.print_if_json(&json)?;
    if counts.healthy < args.healthy {
        bail!("timed out: {}", counts.describe(&args));
    }
    args.output.print_if_text(&format!("{}\n", counts.describe(&args)))
}

/// Returns the counts of the last check.
async fn poll(client: &AdminClient, args: &WaitArgs) -> anyhow::Result<InstanceCounts> {
    let deadline = Instant::now() + args.timeout;
    let selector = Selector { app: Some(&args.app), id: args.instance.as_deref(), matches: &args.matches };
    let mut first_node = ReadSource::ready_node(client).await.index;
    let mut progress = ProgressLine::new();
    loop {
        let started_at = Instant::now();
        let client = client.starting_at(first_node);
        let result =
            timeout_at(deadline.max(started_at + LAST_CHECK_TIMEOUT), check(&client, &selector)).await;
        let result = result.context("timed out: the registry is not responding")?;
        let is_last = Instant::now() >= deadline;
        match result {
            Ok(counts) if is_last || counts.healthy >= args.healthy => return Ok(counts),
            Ok(counts) => progress.show(format!("waiting: {}", counts.describe(args))),
            Err(CheckFailure::Denied(error)) => return Err(error),
            Err(CheckFailure::Transient(error)) if is_last => return Err(error.context("timed out")),
            Err(CheckFailure::Transient(error)) => progress.show(format!("retrying: {}", one_line(&error))),
        }
        // The first node may have frozen since it was chosen.
        if started_at.elapsed() > LAST_CHECK_TIMEOUT {
            first_node = (first_node + 1) % client.node_count();
        }
        sleep_until(deadline.min(Instant::now() + POLL_INTERVAL.max(started_at.elapsed()))).await;
    }
}

async fn check(client: &AdminClient, selector: &Selector<'_>) -> Result<InstanceCounts, CheckFailure> {
    let body = match client.get_unparsed(&selector.path()).await.map_err(CheckFailure::Transient)? {
        Ok(body) => body,
        Err(response) if response.status == StatusCode::NOT_FOUND => return Ok(InstanceCounts::default()),
        Err(response)
            if response.status.is_server_error() || response.status == StatusCode::TOO_MANY_REQUESTS =>
        {
            return Err(CheckFailure::Transient(response.into_error()));
        }
        Err(response) => return Err(CheckFailure::Denied(response.into_error())),
    };
    let listed = listing::from_bytes(&body).map_err(CheckFailure::Transient)?;
    let overdue = OverdueInstances::try_fetch(client, selector.app).await.map_err(CheckFailure::Transient)?;
    Ok(InstanceCounts::of(&listed, selector, &overdue))
}
