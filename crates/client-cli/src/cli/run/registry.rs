//! The registry client for `run`. It sticks to the last node that responded and fails over to the next.
//!
//! Before each write it checks who holds the registration, and never modifies another process's. The check is
//! not atomic: a process that registers between the check and the write loses its lease, and registers again
//! on its next renewal.

use std::net::IpAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use hyper::{Method, StatusCode, header};
use rs_registry_api::readers::{DrainState, DrainStatus};
use rs_registry_core::registry::LaneName;
use rs_registry_support::http_client::{ClientRequest, ServerUrl};
use rs_registry_support::runtime::{WallClock, lock};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::check::CommandStatus;
use super::external_ip::external_ip;
use super::instance::{CommandInstance, LeaseHolder, StoredRegistration};
use super::lifecycle::{DrainConfig, DrainOutcome};
use super::registration::{LeaseWrite, WriteOutcome};
use crate::cli::admin_client::{AdminClient, AdminResponse, MAX_RESPONSE_BYTES, UrlFailures, parse};
use crate::cli::drain::progress::describe_pending_callers;
use crate::cli::instances::{encode_segment, instance_path, listing};
use crate::cli::{one_line, plain};

/// A node completes a write, or reports that it has no quorum, within 2 seconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// Extra time allowed for a drain response beyond the requested timeout.
const DRAIN_RESPONSE_GRACE: Duration = Duration::from_secs(10);
/// Stays below the 15 s default route timeout of an Envoy proxy in front of the registry.
const MAX_DRAIN_REQUEST_DURATION: Duration = Duration::from_secs(10);

pub(crate) struct RegistryClient {
    client: AdminClient,
    instance: CommandInstance,
    /// The lane in which the instance is registered.
    lane: Option<LaneName>,
    /// The index of the node to try first.
    current: watch::Sender<usize>,
    /// The `lastDirtyTimestamp` that identifies the last registration sent; 0 before the first.
    registered_ms: AtomicI64,
    /// Replaces a loopback route. Retained, because a service that is down shows no listener.
    external_ip: Mutex<Option<IpAddr>>,
}

impl RegistryClient {
    pub(crate) fn new(client: AdminClient, instance: CommandInstance, lane: Option<LaneName>) -> Self {
        let current = watch::Sender::new(0);
        Self {
            client,
            instance,
            lane,
            current,
            registered_ms: AtomicI64::new(0),
            external_ip: Mutex::default(),
        }
    }

    pub(crate) async fn write(&self, write: LeaseWrite) -> WriteOutcome {
        let first = *self.current.borrow();
        let mut failures = UrlFailures::default();
        for attempt in 0..self.client.node_count() {
            let index = (first + attempt) % self.client.node_count();
            match self.write_to_node(index, write).await {
                Ok(outcome) => {
                    self.switch_to(index);
                    return outcome;
                }
                Err(error) => failures.push(self.client.nodes()[index].authority(), error),
            }
        }
        WriteOutcome::Failed(one_line(&failures.into_error()))
    }

    async fn write_to_node(&self, index: usize, write: LeaseWrite) -> anyhow::Result<WriteOutcome> {
        let node = &self.node(index)?;
        let routed_ip = self.instance.ip(node).await?;
        let ip = self.advertised_ip(routed_ip);
        let stored = self.read_registration(node, ip).await?;
        let has_moved = write == LeaseWrite::Renew && self.instance.host.is_some() && stored.ip != Some(ip);
        let request = match (write, stored.holder) {
            (_, LeaseHolder::Newer(address)) => return Ok(WriteOutcome::Replaced(address)),
            (LeaseWrite::Register(status), _) => {
                if status == CommandStatus::Up && self.is_loopback_route(routed_ip) {
                    let found = external_ip(node, &self.client.nodes(), self.instance.port).await?;
                    *lock(&self.external_ip) = found;
                }
                if stored.is_overridden && self.registered_ms.load(Ordering::Relaxed) == 0 {
                    // The override targeted the previous process with this ID. Deregistering clears it.
                    self.send(ClientRequest::new(Method::DELETE, node, self.path()), REQUEST_TIMEOUT).await?;
                }
                self.registration_request(node, self.advertised_ip(routed_ip), status, stored.dirty_ms)
            }
            (LeaseWrite::Renew, LeaseHolder::ThisProcess) => {
                ClientRequest::new(Method::PUT, node, self.path())
            }
            (LeaseWrite::Cancel, LeaseHolder::ThisProcess) => {
                ClientRequest::new(Method::DELETE, node, self.path())
            }
            (LeaseWrite::Renew | LeaseWrite::Cancel, _) => return Ok(WriteOutcome::NoLease),
        };
        let response = self.send(request, REQUEST_TIMEOUT).await?;
        match response.status {
            status if status.is_success() && has_moved => Ok(WriteOutcome::Moved(ip)),
            status if status.is_success() => Ok(WriteOutcome::Done),
            StatusCode::NOT_FOUND if !matches!(write, LeaseWrite::Register(_)) => Ok(WriteOutcome::NoLease),
            _ => Err(status_error(node, &response)),
        }
    }

    fn is_loopback_route(&self, routed_ip: IpAddr) -> bool {
        self.instance.uses_route() && routed_ip.is_loopback()
    }

    fn advertised_ip(&self, routed_ip: IpAddr) -> IpAddr {
        if self.is_loopback_route(routed_ip) {
            lock(&self.external_ip).unwrap_or(routed_ip)
        } else {
            routed_ip
        }
    }

    /// Reads the stored registration and determines its holder. `ip` is this process's address.
    async fn read_registration(&self, node: &ServerUrl, ip: IpAddr) -> anyhow::Result<StoredRegistration> {
        // The last write may have gone through another node.
        let path = format!("{}?consistency=linearizable", self.path());
        let response = self.send(ClientRequest::new(Method::GET, node, path), REQUEST_TIMEOUT).await?;
        let registered_ms = self.registered_ms.load(Ordering::Relaxed);
        match response.status {
            StatusCode::OK => {
                let instance = listing::instances(&response.body)?.pop().unwrap_or_default();
                Ok(StoredRegistration::from_document(&instance, (ip, self.instance.port), registered_ms))
            }
            StatusCode::NOT_FOUND => Ok(StoredRegistration::NONE),
            _ => Err(status_error(node, &response)),
        }
    }

    /// Builds a registration whose timestamp is newer than `dirty_ms`, regardless of clock skew.
    fn registration_request<'n>(
        &self,
        node: &'n ServerUrl,
        ip: IpAddr,
        status: CommandStatus,
        dirty_ms: i64,
    ) -> ClientRequest<'n> {
        let registered_ms = WallClock::system().epoch_ms().max(dirty_ms.saturating_add(1));
        // Store the timestamp before sending: the request may be applied even if no response arrives.
        self.registered_ms.store(registered_ms, Ordering::Relaxed);
        let document = self.instance.document(ip, status, registered_ms).to_string();
        let lane = self.lane.as_ref().map(|lane| format!("/lane-{lane}")).unwrap_or_default();
        let path = format!("/eureka{lane}/apps/{}", encode_segment(&self.instance.app));
        ClientRequest::new(Method::POST, node, path).body("application/json", document)
    }

    /// The path of the instance. In a lane it uses the lane-qualified application name, because the lane URL
    /// could resolve to a baseline instance with the same ID.
    fn path(&self) -> String {
        let app = &self.instance.app;
        match &self.lane {
            Some(lane) => instance_path(&lane.qualify_app(app), &self.instance.id),
            None => instance_path(app, &self.instance.id),
        }
    }

    /// Takes the instance out of service and waits until its callers have seen the change.
    pub(crate) async fn drain(&self, config: DrainConfig) -> DrainOutcome {
        let mut current = self.current.subscribe();
        let index = *current.borrow_and_update();
        tokio::select! {
            drained = self.drain_at(index, config) => drained.unwrap_or_else(|error| {
                self.switch_to((index + 1) % self.client.node_count());
                DrainOutcome::Failed(one_line(&error))
            }),
            // A renewal failed over, so this node is unresponsive.
            _ = current.changed() => DrainOutcome::Failed("the node stopped responding".to_owned()),
        }
    }

    async fn drain_at(&self, index: usize, config: DrainConfig) -> anyhow::Result<DrainOutcome> {
        let node = self.node(index)?;
        let ip = self.advertised_ip(self.instance.ip(&node).await?);
        if matches!(
            self.read_registration(&node, ip).await?.holder,
            LeaseHolder::Vacant | LeaseHolder::Newer(_)
        ) {
            // Callers may still have the instance cached.
            return Ok(DrainOutcome::Untracked);
        }
        let started_at = Instant::now();
        // The node only confirms that its peers have the change. This process then waits for their clients.
        let peer_wait = if config.peer_wait == Some(Duration::ZERO) { "0ms" } else { "1ms" };
        let known_callers = if config.has_known_callers { "yes" } else { "no" };
        let mut request_duration = MAX_DRAIN_REQUEST_DURATION;
        let mut peers_accepted_after = None;
        loop {
            let elapsed = started_at.elapsed();
            let left = config.timeout.saturating_sub(elapsed);
            let timeout = left.min(request_duration);
            let path = format!(
                "{}/status?value=OUT_OF_SERVICE&wait=readers&settle=0ms&peer_wait={peer_wait}\
                 &known_callers={known_callers}&timeout={}ms",
                self.path(),
                timeout.as_millis()
            );
            let response = self
                .send(ClientRequest::new(Method::PUT, &node, path), timeout + DRAIN_RESPONSE_GRACE)
                .await?;
            let status: DrainStatus = parse(&response.body).unwrap_or_default();
            if let Some(peers) = status.peers.as_ref().filter(|peers| peers.unaccepted.is_empty()) {
                peers_accepted_after.get_or_insert(elapsed + Duration::from_millis(peers.accepted_after_ms));
            }
            match drain_outcome(&response, peers_accepted_after.unwrap_or_default()) {
                Some(DrainOutcome::TimedOut(_)) if left > timeout => {
                    request_duration = next_request_duration(&status)
                }
                Some(DrainOutcome::Complete) => {
                    sleep(config.settle).await;
                    return Ok(DrainOutcome::Complete);
                }
                outcome => return outcome.ok_or_else(|| status_error(&node, &response)),
            }
        }
    }

    async fn send(&self, request: ClientRequest<'_>, timeout: Duration) -> anyhow::Result<AdminResponse> {
        let url = request.url();
        let request = request.header(header::ACCEPT, "application/json");
        let response = self.client.client.send(request, timeout, MAX_RESPONSE_BYTES).await?;
        Ok(AdminResponse::new(&self.client, url, &response))
    }

    fn node(&self, index: usize) -> anyhow::Result<ServerUrl> {
        self.client.node(index)
    }

    fn switch_to(&self, index: usize) {
        self.current.send_if_modified(|current| std::mem::replace(current, index) != index);
    }
}

/// Each request waits for the callers of a stopped node from its own start, so one request must outlast that wait.
fn next_request_duration(status: &DrainStatus) -> Duration {
    const MARGIN: Duration = Duration::from_secs(3);
    let longest_ms = status.unreported_nodes.iter().flatten().map(|node| node.left_ms).max();
    match longest_ms {
        Some(left_ms) if status.behind_count == Some(0) && !status.awaits_only_stuck_callers() => {
            Duration::from_millis(status.elapsed_ms + left_ms) + MARGIN
        }
        _ => MAX_DRAIN_REQUEST_DURATION,
    }
}

/// Returns `None` if the response is not a drain result.
fn drain_outcome(response: &AdminResponse, accepted_after: Duration) -> Option<DrainOutcome> {
    let status: DrainStatus = parse(&response.body).unwrap_or_default();
    match (response.status, status.state) {
        (StatusCode::OK, DrainState::Drained) => Some(match status.peers {
            Some(peers) => DrainOutcome::PeersPending {
                worst_case: Duration::from_millis(peers.worst_case_ms),
                accepted_after,
            },
            None => DrainOutcome::Complete,
        }),
        (StatusCode::GATEWAY_TIMEOUT, DrainState::TimedOut) => {
            Some(DrainOutcome::TimedOut(describe_pending_callers(&status)))
        }
        // Eureka servers respond immediately. A missing instance cannot be tracked either,
        // but callers may still have it cached.
        (StatusCode::OK | StatusCode::NOT_FOUND, _) => Some(DrainOutcome::Untracked),
        _ => None,
    }
}

fn status_error(node: &ServerUrl, response: &AdminResponse) -> anyhow::Error {
    let authority = node.authority();
    if let Some(failure) = &response.auth_failure {
        return anyhow::anyhow!("{authority} returned {}: {failure}", failure.status.as_u16());
    }
    match response.status {
        StatusCode::NOT_FOUND => {
            anyhow::anyhow!("{authority} returned 404; check that the URL points to a node")
        }
        status => match response.body.as_str().map(str::trim) {
            Some(text) if !text.is_empty() => {
                anyhow::anyhow!("{authority} returned {status}: {}", plain(text))
            }
            _ => anyhow::anyhow!("{authority} returned {status}"),
        },
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn drain_response_lists_pending_callers() {
        let outcome =
            |status, body| drain_outcome(&AdminResponse { status, body, auth_failure: None }, Duration::ZERO);
        let drained = json!({"state": "drained", "index": 7});
        assert_eq!(outcome(StatusCode::OK, drained), Some(DrainOutcome::Complete));
        let timed_out =
            json!({"state": "timed_out", "behind": [{"name": "BILLING (10.0.0.7)"}], "behind_count": 9});
        let expected = DrainOutcome::TimedOut("9 callers: BILLING (10.0.0.7); …".to_owned());
        assert_eq!(outcome(StatusCode::GATEWAY_TIMEOUT, timed_out), Some(expected));
        assert_eq!(outcome(StatusCode::OK, json!("")), Some(DrainOutcome::Untracked));
        assert_eq!(outcome(StatusCode::NOT_FOUND, json!("")), Some(DrainOutcome::Untracked));
        for status in [StatusCode::SERVICE_UNAVAILABLE, StatusCode::GATEWAY_TIMEOUT, StatusCode::CONFLICT] {
            assert_eq!(outcome(status, json!("")), None, "retryable on another node");
        }
    }
}
