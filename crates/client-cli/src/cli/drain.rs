//! `drain`: takes instances out of service and waits until every caller has fetched the change.

pub(crate) mod progress;

use std::time::Duration;

use anyhow::{Context, bail};
use clap::Args;
use http_body_util::BodyExt;
use hyper::{Method, StatusCode};
use progress::PeerWait;
use rs_registry_api::InstanceRef;
use rs_registry_api::auth::AUTH_ERROR_HEADER;
use rs_registry_api::readers::{DrainRequest, DrainState, DrainStatus};
use rs_registry_support::http_client::{ClientRequest, ServerUrl, read_response};
use rs_registry_support::input::parse_duration;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use self::progress::{ProgressLine, describe_pending_callers, describe_progress};
use super::admin_client::{
    AdminClient, AdminResponse, MAX_RESPONSE_BYTES, REQUEST_TIMEOUT, UrlFailures, diagnose_unavailability,
};
use super::instances::ReadSource;
use super::instances::selection::{MetadataMatch, Selection, Selector, describe_instance};
use super::nodes::NodesArgs;
use super::output::OutputArgs;
use super::{StopSignals, one_line, plain, print_to_stderr, table};

/// Take instances out of service and wait until every caller has fetched the change
///
/// Callers are clients that cache the registry; curl and browsers do not count. Exits with 0 once all callers
/// have seen the change. On timeout, exits with 1, lists the remaining callers and suggests what to do.
/// Exits with 5 if it only could not rule out callers that hang on an unreachable node.
/// In each case, the instances stay out of service until they register again.
///
/// A caller that ignores the status, such as go-kit, keeps calling an instance until it deregisters.
#[derive(Debug, Args)]
pub struct DrainArgs {
    #[command(flatten)]
    nodes: NodesArgs,

    /// Application name; if omitted, --match applies to all applications
    #[arg(required_unless_present = "matches")]
    app: Option<String>,

    /// Instance ID
    #[arg(required_unless_present = "matches", conflicts_with = "matches")]
    instance: Option<String>,

    /// Drain all instances with this metadata, such as zone=eu-1a; if repeated, all must match
    #[arg(long = "match", value_name = "KEY=VALUE")]
    matches: Vec<MetadataMatch>,

    /// Time to wait for client-side caches to expire after all callers have received the change
    #[arg(long, value_name = "TIME", default_value = "40s", value_parser = parse_duration)]
    settle: Duration,

    /// How long to wait for callers to fetch the change
    #[arg(long, value_name = "TIME", default_value = "120s", value_parser = parse_duration)]
    timeout: Duration,

    /// How long to wait, within --timeout, for clients of Eureka peers and other sites [default: 60s with
    /// Eureka peers, 30s with sites only]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    peer_wait: Option<Duration>,

    /// Assert that every caller has the recommended timeouts, so an unreachable node does not block the drain
    #[arg(long)]
    known_callers: bool,

    /// Reason for the drain, shown to other operators
    #[arg(long)]
    reason: Option<String>,

    /// Drain even if an application would be left with no healthy instance, or fewer than its min-instances
    ///
    /// Instances that are missing heartbeats can be drained without it.
    #[arg(long)]
    force: bool,

    /// List the instances that would be drained, and change nothing
    ///
    /// Exits with 1 if the drain would need --force, or has too many instances. Permissions are not checked.
    #[arg(long)]
    dry_run: bool,

    #[command(flatten)]
    output: OutputArgs,
}

/// Nodes send a progress line every second.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// Delay before retrying all nodes after losing the one that ran the drain.
const RETRY_DELAY: Duration = Duration::from_millis(500);
const MAX_LINE_BYTES: usize = 1 << 20;
const EXIT_STUCK_CALLERS: u8 = 5;

/// The timeout of a drain that no known caller delays.
#[derive(Debug, thiserror::Error)]
#[error("cannot confirm the drain: {0}")]
struct StuckCallers(String);

/// State for resuming a drain after a node fails or a proxy closes the response.
struct DrainResumeState {
    /// The position of the URL to try first.
    first_node: usize,
    has_started: bool,
    started_at: Instant,
    /// When the peers had accepted the change, from `started_at`.
    peers_accepted_after: Option<Duration>,
    settle_left: Duration,
    /// `None` uses the node's default.
    peer_wait_left: Option<Duration>,
    /// Set once a node reports that the instances are replicated to peers.
    peer_worst_case: Option<Duration>,
}

impl DrainResumeState {
    fn record(&mut self, line: &DrainStatus) {
        if let Some(left_ms) = line.left_ms {
            self.settle_left = self.settle_left.min(Duration::from_millis(left_ms));
        }
        if let Some(peers) = &line.peers {
            if peers.unaccepted.is_empty() {
                self.peers_accepted_after.get_or_insert(self.started_at.elapsed());
            }
            self.peer_wait_left = Some(Duration::from_millis(peers.left_ms));
            self.peer_worst_case = Some(Duration::from_millis(peers.worst_case_ms));
        }
    }
}

/// Why a drain request failed.
enum DrainFailure {
    /// Retryable on another node.
    Node(anyhow::Error),
    /// Like `Node`, but the node returned 503 or is shutting down.
    Unavailable,
    Fatal(anyhow::Error),
}

/// Returns the exit code. Fails if no instance matches, an application cannot spare them, or some callers do not
/// see the change in time.
pub fn run(args: DrainArgs) -> anyhow::Result<u8> {
    let client = args.nodes.client()?;
    match crate::cli::runtime()?.block_on(drain(&client, &args)) {
        Err(error) if error.is::<StuckCallers>() => {
            print_to_stderr(&one_line(&error));
            Ok(EXIT_STUCK_CALLERS)
        }
        result => result.map(|()| 0),
    }
}

async fn drain(client: &AdminClient, args: &DrainArgs) -> anyhow::Result<()> {
    // A frozen node would delay each request by its whole timeout.
    let source = ReadSource::ready_node(client).await;
    let selector =
        Selector { app: args.app.as_deref(), id: args.instance.as_deref(), matches: &args.matches };
    let selection = selector.resolve(&source.client).await?;
    if args.dry_run {
        return preview(&selection, args);
    }
    selection.check("draining", args.force)?;
    let (instances, names) = (&selection.instances, selection.describe());
    let mut signals = StopSignals::listen().context("cannot listen for signals")?;
    let mut progress = ProgressLine::new();
    let mut state = DrainResumeState {
        first_node: source.index,
        has_started: false,
        started_at: Instant::now(),
        peers_accepted_after: None,
        settle_left: args.settle,
        peer_wait_left: args.peer_wait,
        peer_worst_case: None,
    };
    let drained = tokio::select! {
        drained = drain_with_failover(client, args, instances, &mut progress, &mut state) => drained,
        signal = signals.next() => Err(anyhow::anyhow!("interrupted by {signal}")),
    };
    drop(progress);
    if state.has_started {
        args.output.print_if_json(&json!({
            "dry_run": false,
            "drained": drained.is_ok(),
            "instances": instances,
            "applications_left_down": selection.emptied,
            "has_unconfirmed_peers": state.peer_worst_case.is_some(),
        }))?;
        let still_drained =
            || format!("{names}: out of service until registered again, but may still receive calls");
        drained.with_context(still_drained)?;
    } else {
        drained?;
    }
    let Some(worst_case) = state.peer_worst_case else {
        return args
            .output
            .print_if_text(&format!("{names}: out of service, and every caller has fetched the change\n"));
    };
    let time_left = args.timeout.saturating_sub(state.peers_accepted_after.unwrap_or_default());
    print_to_stderr(&PeerWait::new(worst_case, args.peer_wait, time_left).warning());
    args.output.print_if_text(&format!(
        "{names}: out of service, and this cluster's callers have fetched the change\n"
    ))
}

/// Lists the selection even if the drain would be rejected, because it shows what to change.
fn preview(selection: &Selection, args: &DrainArgs) -> anyhow::Result<()> {
    let mut lines = vec![["application", "instance"].map(str::to_owned)];
    lines.extend(selection.instances.iter().map(|instance| [plain(&instance.app), plain(&instance.id)]));
    let json = json!({
        "dry_run": true,
        "drained": false,
        "instances": selection.instances,
        "applications_left_down": selection.emptied,
    });
    args.output.print(&table(&lines, ""), &json)?;
    selection.check("draining", args.force)?;
    if let Some(shortfalls) = selection.describe_shortfalls() {
        print_to_stderr(&format!("warning: draining would leave {shortfalls}"));
    }
    print_to_stderr(&format!("dry run: would drain {}; nothing was changed", selection.describe()));
    Ok(())
}

/// Runs the drain on the first node that accepts it, and resumes on another if that node fails.
async fn drain_with_failover(
    client: &AdminClient,
    args: &DrainArgs,
    instances: &[InstanceRef],
    progress: &mut ProgressLine,
    state: &mut DrainResumeState,
) -> anyhow::Result<()> {
    let deadline = Instant::now() + args.timeout;
    let keep_minimum = if args.force { "no" } else { "yes" };
    let known_callers = if args.known_callers { "yes" } else { "no" };
    let path = format!("/api/drains?keep_minimum={keep_minimum}&known_callers={known_callers}");
    loop {
        let mut failures = UrlFailures::default();
        let mut unavailable = false;
        for url in &client.starting_at(state.first_node).nodes() {
            let left = deadline.saturating_duration_since(Instant::now());
            let payload = json!(DrainRequest {
                instances: instances.to_vec(),
                settle: Some(format!("{}ms", state.settle_left.as_millis())),
                timeout: Some(format!("{}ms", left.as_millis())),
                peer_wait: state.peer_wait_left.map(|wait| format!("{}ms", wait.as_millis())),
                reason: args.reason.clone(),
            });
            match drain_on_node(client, url, &path, &payload, progress, state).await {
                Ok(()) => return Ok(()),
                Err(DrainFailure::Fatal(error)) => return Err(error),
                Err(DrainFailure::Node(error)) => failures.push(url.authority(), error),
                Err(DrainFailure::Unavailable) => unavailable = true,
            }
        }
        if !state.has_started || Instant::now() >= deadline {
            if unavailable {
                bail!(diagnose_unavailability(client).await);
            }
            return Err(failures.into_error());
        }
        progress.show("lost the connection to the node; retrying all nodes".to_owned());
        sleep(RETRY_DELAY).await;
    }
}

async fn drain_on_node(
    client: &AdminClient,
    url: &ServerUrl,
    path: &str,
    payload: &Value,
    progress: &mut ProgressLine,
    state: &mut DrainResumeState,
) -> Result<(), DrainFailure> {
    let authority = url.authority();
    let lost = || DrainFailure::Node(anyhow::anyhow!("{authority} is not responding"));
    let request = ClientRequest::new(Method::POST, url, path).body("application/json", payload.to_string());
    let response = timeout(REQUEST_TIMEOUT, client.client.start(request)).await.map_err(|_| lost())?;
    let response = response.map_err(|error| DrainFailure::Node(error.into()))?;
    match response.status() {
        StatusCode::OK => {}
        StatusCode::SERVICE_UNAVAILABLE if !response.headers().contains_key(AUTH_ERROR_HEADER) => {
            return Err(DrainFailure::Unavailable);
        }
        StatusCode::NOT_FOUND => {
            let error = anyhow::anyhow!("{authority} returned 404; check that the URL points to a node");
            return Err(DrainFailure::Node(error));
        }
        status => {
            let error_response =
                timeout(REQUEST_TIMEOUT, read_response(url, response, MAX_RESPONSE_BYTES)).await;
            let error_response =
                error_response.map_err(|_| lost())?.map_err(|error| DrainFailure::Node(error.into()))?;
            let rejected = AdminResponse::new(client, url, &error_response).into_body().map(drop);
            // Another node may have the identity provider's keys.
            let failure = if status == StatusCode::SERVICE_UNAVAILABLE {
                DrainFailure::Node
            } else {
                DrainFailure::Fatal
            };
            return rejected.context(authority.to_owned()).map_err(failure);
        }
    }
    state.has_started = true;
    let (mut body, mut received) = (response.into_body(), Vec::new());
    while let Ok(Some(Ok(frame))) = timeout(IDLE_TIMEOUT, body.frame()).await {
        received.extend_from_slice(frame.data_ref().map_or(&[][..], |data| data));
        while let Some(end) = received.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = received.drain(..=end).collect();
            let line = serde_json::from_slice(&line).map_err(|error| DrainFailure::Node(error.into()))?;
            state.record(&line);
            match outcome(&line) {
                Some(outcome) => return outcome,
                None => progress.show(describe_progress(&line)),
            }
        }
        if received.len() > MAX_LINE_BYTES {
            break;
        }
    }
    Err(lost())
}

/// The outcome reported by a progress line, or `None` if the drain is still running.
fn outcome(line: &DrainStatus) -> Option<Result<(), DrainFailure>> {
    let failed = |reason: String| Some(Err(DrainFailure::Fatal(anyhow::anyhow!(reason))));
    match line.state {
        DrainState::Drained => Some(Ok(())),
        DrainState::TimedOut if line.awaits_only_stuck_callers() => {
            Some(Err(DrainFailure::Fatal(StuckCallers(describe_pending_callers(line)).into())))
        }
        DrainState::TimedOut => failed(format!(
            "not all callers have read the change in time: {}",
            describe_pending_callers(line)
        )),
        DrainState::BackInService => {
            let instance = line.instance.as_ref().map(describe_instance).unwrap_or_default();
            failed(format!("{instance} was returned to service during the drain"))
        }
        DrainState::NodeStops => Some(Err(DrainFailure::Unavailable)),
        _ => None,
    }
}
