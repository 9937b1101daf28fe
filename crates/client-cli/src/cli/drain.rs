//! `drain`: takes instances out of service and waits until every caller has fetched the change.

pub(crate) mod progress;

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Args;
use http_body_util::BodyExt;
use hyper::{Method, StatusCode};
use progress::PeerWait;
use rs_registry_api::InstanceRef;
use rs_registry_api::auth::AUTH_ERROR_HEADER;
use rs_registry_api::instances::InstancePage;
use rs_registry_api::readers::{DrainRequest, DrainState, DrainStatus, MAX_DRAIN_INSTANCES};
use rs_registry_support::http_client::{ClientRequest, ServerUrl, read_response};
use rs_registry_support::input::parse_duration;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use self::progress::{ProgressLine, describe_pending_callers, describe_progress};
use super::admin_client::{
    AdminClient, AdminResponse, MAX_RESPONSE_BYTES, REQUEST_TIMEOUT, UrlFailures, diagnose_unavailability,
    parse,
};
use super::instances::listing::ListedInstance;
use super::instances::{encode_segment, listing};
use super::nodes::NodesArgs;
use super::output::OutputArgs;
use super::{StopSignals, instances, plain, print_to_stderr, table};

/// Take instances out of service and wait until every caller has fetched the change
///
/// Callers are clients that cache the registry; curl and browsers do not count. Exits with 0 once all callers
/// have seen the change. On timeout, exits with 1, lists the remaining callers and suggests what to do.
/// Either way, the instances stay out of service until they register again.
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

    /// Drain even if an application would be left with no UP instance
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
/// The largest page that `/api/instances` serves.
const INSTANCE_PAGE_SIZE: usize = 200;

/// State for resuming a drain after a node fails or a proxy closes the response.
struct DrainResumeState {
    has_started: bool,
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

/// Fails if no instance matches, an application would be left with no UP instance, or some callers do not
/// see the change in time.
pub fn run(args: DrainArgs) -> anyhow::Result<()> {
    let client = args.nodes.client()?;
    crate::cli::runtime()?.block_on(drain(&client, &args))
}

async fn drain(client: &AdminClient, args: &DrainArgs) -> anyhow::Result<()> {
    let selection = resolve_instances(client, args).await?;
    if args.dry_run {
        return preview(&selection, args);
    }
    selection.check(args.force)?;
    let (instances, names) = (&selection.instances, selection.describe());
    let mut signals = StopSignals::listen().context("cannot listen for signals")?;
    let mut progress = ProgressLine::new();
    let mut state = DrainResumeState {
        has_started: false,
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
    print_to_stderr(&PeerWait::new(worst_case, args.peer_wait, args.timeout).warning());
    args.output.print_if_text(&format!(
        "{names}: out of service, and this cluster's callers have fetched the change\n"
    ))
}

/// Lists the selection even if the drain would be rejected, because it shows what to change.
fn preview(selection: &DrainSelection, args: &DrainArgs) -> anyhow::Result<()> {
    let mut lines = vec![["application", "instance"].map(str::to_owned)];
    lines.extend(selection.instances.iter().map(|instance| [plain(&instance.app), plain(&instance.id)]));
    let json = json!({
        "dry_run": true,
        "drained": false,
        "instances": selection.instances,
        "applications_left_down": selection.emptied,
    });
    args.output.print(&table(&lines, ""), &json)?;
    selection.check(args.force)?;
    if !selection.emptied.is_empty() {
        print_to_stderr(&format!("warning: {}", describe_emptied(&selection.emptied)));
    }
    print_to_stderr(&format!("dry run: would drain {}; nothing was changed", selection.describe()));
    Ok(())
}

async fn resolve_instances(client: &AdminClient, args: &DrainArgs) -> anyhow::Result<DrainSelection> {
    let app = args.app.as_ref().map(|app| format!("/{}", encode_segment(app))).unwrap_or_default();
    // A stale read could show a just-drained instance as UP.
    let path = format!("/eureka/apps{app}?consistency=linearizable");
    let response = client.request(Method::GET, &path, None).await?;
    if let (StatusCode::NOT_FOUND, Some(app)) = (response.status, &args.app) {
        bail!(instances::not_found_message(client, app, None).await);
    }
    let listed = listing::instances(&response.into_body()?)?;
    let mut selection = select(&listed, args.instance.as_deref(), &args.matches);
    if selection.instances.is_empty() {
        match (&args.app, &args.instance) {
            (Some(app), Some(id)) => {
                bail!(instances::no_instance(app, id, listed.iter().map(ListedInstance::id)))
            }
            _ => bail!("no instance matches this metadata"),
        }
    }
    if !args.force
        && let Err(error) = exempt_overdue_instances(client, &mut selection).await
    {
        print_to_stderr(&format!(
            "warning: cannot list the instances that are missing heartbeats: {error:#}"
        ));
    }
    Ok(selection)
}

/// An instance that is missing heartbeats is still listed as UP, but is presumably dead.
async fn exempt_overdue_instances(
    client: &AdminClient,
    selection: &mut DrainSelection,
) -> anyhow::Result<()> {
    let mut offset = 0;
    while !selection.protected.is_empty() {
        let path = format!("/api/instances?status=SILENT&limit={INSTANCE_PAGE_SIZE}&offset={offset}");
        let body = client.request(Method::GET, &path, None).await?.into_body()?;
        let page: InstancePage<'static> = parse(&body)?;
        for row in page.instances {
            selection.protected.remove(&(row.app.into_owned(), row.id.into_owned()));
        }
        offset += INSTANCE_PAGE_SIZE;
        if offset >= page.matched {
            break;
        }
    }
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
    loop {
        let mut failures = UrlFailures::default();
        let mut unavailable = false;
        for url in &client.nodes() {
            let left = deadline.saturating_duration_since(Instant::now());
            let payload = json!(DrainRequest {
                instances: instances.to_vec(),
                settle: Some(format!("{}ms", state.settle_left.as_millis())),
                timeout: Some(format!("{}ms", left.as_millis())),
                peer_wait: state.peer_wait_left.map(|wait| format!("{}ms", wait.as_millis())),
                ..DrainRequest::default()
            });
            match drain_on_node(client, url, &payload, progress, state).await {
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
    payload: &Value,
    progress: &mut ProgressLine,
    state: &mut DrainResumeState,
) -> Result<(), DrainFailure> {
    let authority = url.authority();
    let lost = || DrainFailure::Node(anyhow::anyhow!("{authority} is not responding"));
    let request =
        ClientRequest::new(Method::POST, url, "/api/drains").body("application/json", payload.to_string());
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

fn describe_instance(instance: &InstanceRef) -> String {
    format!("{} of {}", plain(&instance.id), plain(&instance.app))
}

/// A condition on an instance's metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MetadataMatch {
    name: String,
    value: String,
}

impl MetadataMatch {
    fn is_met_by(&self, instance: &ListedInstance) -> bool {
        let value = if self.name == "zone" { instance.zone() } else { instance.metadata(&self.name) };
        value == Some(&self.value)
    }
}

impl std::str::FromStr for MetadataMatch {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (name, value) =
            text.split_once('=').filter(|(name, _)| !name.is_empty()).ok_or("expected KEY=VALUE")?;
        Ok(Self { name: name.to_owned(), value: value.to_owned() })
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct DrainSelection {
    pub instances: Vec<InstanceRef>,
    /// Applications that would be left with no UP instance.
    pub emptied: BTreeSet<String>,
    /// The UP instances of those applications that need `--force`, by application and ID.
    protected: BTreeSet<(String, String)>,
}

impl DrainSelection {
    /// Fails if these instances may not be drained.
    fn check(&self, force: bool) -> anyhow::Result<()> {
        let protected_apps: BTreeSet<String> = self.protected.iter().map(|(app, _)| app.clone()).collect();
        ensure!(
            force || protected_apps.is_empty(),
            "{}; start another one first, or pass --force",
            describe_emptied(&protected_apps)
        );
        ensure!(
            self.instances.len() <= MAX_DRAIN_INSTANCES,
            "{} instances match, but one drain is limited to {MAX_DRAIN_INSTANCES}; name an application or add --match",
            self.instances.len()
        );
        Ok(())
    }

    fn describe(&self) -> String {
        match self.instances.as_slice() {
            [one] => describe_instance(one),
            many => format!("{} instances", many.len()),
        }
    }
}

fn describe_emptied(apps: &BTreeSet<String>) -> String {
    let apps: Vec<&str> = apps.iter().map(String::as_str).collect();
    format!("draining would leave {} with no UP instance", apps.join(", "))
}

/// Selects the instance with `id` if there is one, otherwise all instances that satisfy every match.
pub(crate) fn select(
    instances: &[ListedInstance],
    id: Option<&str>,
    matches: &[MetadataMatch],
) -> DrainSelection {
    let mut selection = DrainSelection::default();
    let mut still_up = BTreeSet::new();
    for instance in instances {
        let app = instance.app.clone();
        let is_selected = match id {
            Some(id) => instance.id() == id,
            None => matches.iter().all(|condition| condition.is_met_by(instance)),
        };
        let is_up = instance.status == "UP";
        if is_selected {
            if is_up {
                selection.protected.insert((app.clone(), instance.id().to_owned()));
            }
            selection.instances.push(InstanceRef { app, id: instance.id().to_owned() });
        } else if is_up {
            still_up.insert(app);
        }
    }
    selection.protected.retain(|(app, _)| !still_up.contains(app));
    selection.emptied = selection.protected.iter().map(|(app, _)| app.clone()).collect();
    selection.instances.sort_unstable_by(|one, other| (&one.app, &one.id).cmp(&(&other.app, &other.id)));
    selection
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cli::instances::listing;

    fn document() -> Vec<ListedInstance> {
        let instance = |app: &str, id: &str, status: &str, zone: &str| {
            json!({"app": app, "instanceId": id, "hostName": "h", "status": status,
                   "metadata": {"zone": zone, "version": "1"}})
        };
        let document = json!({"applications": {"application": [
            {"name": "ORDERS", "instance": [
                instance("ORDERS", "o-1", "UP", "a"), instance("ORDERS", "o-2", "UP", "b"),
                instance("ORDERS", "o-3", "DOWN", "b"),
            ]},
            {"name": "CART", "instance": [instance("CART", "c-1", "UP", "a"), instance("CART", "c-2", "DOWN", "b")]}]}});
        listing::instances(&document).unwrap()
    }

    fn ids(selection: &DrainSelection) -> Vec<&str> {
        selection.instances.iter().map(|instance| instance.id.as_str()).collect()
    }

    fn matches(texts: &[&str]) -> Vec<MetadataMatch> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn instances_are_selected_by_id_or_metadata() {
        assert_eq!(ids(&select(&document(), Some("o-2"), &[])), ["o-2"]);
        assert!(ids(&select(&document(), Some("o-9"), &[])).is_empty());
        assert_eq!(ids(&select(&document(), None, &matches(&["zone=b"]))), ["c-2", "o-2", "o-3"]);
        assert!(ids(&select(&document(), None, &matches(&["zone=b", "version=2"]))).is_empty());
        assert!("zone".parse::<MetadataMatch>().is_err() && "=a".parse::<MetadataMatch>().is_err());
    }

    #[test]
    fn zone_matches_the_availability_zone_unless_the_metadata_has_one() {
        let amazon = json!({"name": "Amazon", "metadata": {"availability-zone": "b"}});
        let document = json!({"application": {"instance": [
            {"app": "A", "instanceId": "1", "status": "UP", "dataCenterInfo": amazon},
            {"app": "A", "instanceId": "2", "status": "UP", "dataCenterInfo": amazon, "metadata": {"zone": "a"}},
        ]}});
        let listed = listing::instances(&document).unwrap();
        assert_eq!(ids(&select(&listed, None, &matches(&["zone=b"]))), ["1"]);
    }

    #[test]
    fn force_does_not_lift_the_instance_limit() {
        let check = |count| {
            DrainSelection { instances: vec![InstanceRef::default(); count], ..DrainSelection::default() }
                .check(true)
        };
        assert!(check(10_000).is_ok());
        assert!(check(10_001).unwrap_err().to_string().contains("limited to 10000"));
    }

    #[test]
    fn draining_the_last_up_instance_empties_the_application() {
        let emptied = |id, matching: &[&str]| select(&document(), id, &matches(matching)).emptied;
        assert!(emptied(Some("o-1"), &[]).is_empty());
        assert_eq!(emptied(Some("c-1"), &[]), BTreeSet::from(["CART".to_owned()]));
        assert!(emptied(Some("c-2"), &[]).is_empty(), "it is already down");
        assert_eq!(emptied(None, &["zone=a"]), BTreeSet::from(["CART".to_owned()]));
        assert_eq!(emptied(None, &["version=1"]).len(), 2);
    }
}
