//! Simulated clients. Like real ones, they stick to one node, time out after a second, and fail over to the
//! next node. They report everything they observe to the invariant checker.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::body::Body;
use axum::http::{Method, Request, header};
use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rs_registry::http::AfterIdle;
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};

use super::faults::MAX_FAULT_MS;
use super::host::{START_EPOCH_MS, SimResponse};
use super::invariants::{ClientWrite, InvariantChecker, LATE_DISCONNECT_PREFIX};
use super::latest_reports::ReportedDetails;
use super::network::{NodeId, peer_addr};

pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// The application that these clients belong to.
pub const APP: &str = "SIM";
const MEMBERS_PATH: &str = "/api/cluster/members";

/// A request to a node, and the channel for its response.
pub struct ClientRequest {
    pub from: Option<SocketAddr>,
    pub to: NodeId,
    pub request: Request<Body>,
    pub reply: oneshot::Sender<SimResponse>,
    /// Delay between the client abandoning the request and the node noticing the disconnect.
    pub disconnect_delay_ms: u64,
}

/// One client and its instance.
pub struct SimClient {
    id: String,
    duration_s: u64,
    reported: ReportedDetails,
    nodes: Vec<NodeId>,
    /// Index into `nodes` of the current node.
    node_index: usize,
    outbox: mpsc::UnboundedSender<ClientRequest>,
    now_ms: Arc<AtomicU64>,
    paused_node: Arc<AtomicU64>,
    checker: InvariantChecker,
    rng: StdRng,
}

/// The handles that all clients share with the simulation.
#[derive(Clone)]
pub struct ClientContext {
    pub nodes: Vec<NodeId>,
    pub outbox: mpsc::UnboundedSender<ClientRequest>,
    pub now_ms: Arc<AtomicU64>,
    /// The paused node that clients should send their updates to, or 0 for none.
    pub paused_node: Arc<AtomicU64>,
    pub checker: InvariantChecker,
    /// Between distant nodes; 0 in a local network.
    pub round_trip_ms: u64,
}

impl SimClient {
    pub fn new(id: &str, context: &ClientContext, seed: u64) -> Self {
        let ClientContext { nodes, outbox, now_ms, paused_node, checker, .. } = context.clone();
        let mut rng = StdRng::seed_from_u64(seed);
        let duration_s = rng.random_range(5..=10);
        let node_index = rng.random_range(0..nodes.len());
        let reported = ReportedDetails::up(&mut rng);
        Self {
            id: id.to_owned(),
            duration_s,
            reported,
            nodes,
            node_index,
            outbox,
            now_ms,
            paused_node,
            checker,
            rng,
        }
    }

    /// Registers and renews until the end of the run.
    pub async fn renew_forever(mut self) {
        self.register().await;
        loop {
            self.renew_for(Duration::from_secs(3600)).await;
        }
    }

    /// Re-registers with new details every few seconds, and immediately on a node that was just paused.
    /// After a timeout it sends different details to the next node.
    ///
    /// No node can recall a write that it forwarded just before the timeout. Before it sends newer details, the client
    /// therefore waits for `forwarding_delay`, the time that such a write needs to reach a distant leader.
    pub async fn update_repeatedly(mut self, forwarding_delay: Duration) {
        loop {
            self.reported =
                ReportedDetails { since_ms: self.epoch_ms(), ..ReportedDetails::random(&mut self.rng) };
            if self.register_once().await {
                let until_ms = self.now_ms() + self.rng.random_range(200..6000);
                while self.now_ms() < until_ms && !self.switch_to_paused_node() {
                    self.renew_for(Duration::from_millis(500)).await;
                }
            } else if !forwarding_delay.is_zero() {
                tokio::time::sleep(forwarding_delay).await;
            }
        }
    }

    /// Sends an update to a node as soon as it stalls, gives up quickly, and sends a newer one to the next node.
    pub async fn update_impatiently(mut self) {
        const TIMEOUT: Duration = Duration::from_millis(100);
        const POLL_INTERVAL: Duration = Duration::from_millis(5);
        const UPDATE_INTERVAL_MS: u64 = 1000;
        loop {
            self.register().await;
            let next_update_ms = self.now_ms() + UPDATE_INTERVAL_MS;
            while self.now_ms() < next_update_ms && self.paused_node.load(Ordering::Relaxed) == 0 {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            self.switch_to_paused_node();
            self.reported.since_ms = self.epoch_ms();
            if tokio::time::timeout(TIMEOUT, self.register_once()).await.is_err() {
                self.node_index = (self.node_index + 1) % self.nodes.len();
            }
        }
    }

    /// Switches to the paused node, if there is one. Returns whether the client switched.
    fn switch_to_paused_node(&mut self) -> bool {
        let to = self.paused_node.load(Ordering::Relaxed);
        let index = self.nodes.iter().position(|node| *node == to).filter(|index| *index != self.node_index);
        self.node_index = index.unwrap_or(self.node_index);
        index.is_some()
    }

    /// Renews for a while, crashes, and re-registers well after its lease must have expired.
    pub async fn crash_sometimes(mut self) {
        loop {
            self.reported = ReportedDetails::random(&mut self.rng);
            self.register().await;
            let alive_s = self.rng.random_range(2..20);
            self.renew_for(Duration::from_secs(alive_s)).await;
            self.checker.record_crash(&self.id, self.now_ms());
            let downtime_s = self.duration_s * 2 + self.rng.random_range(0..10);
            tokio::time::sleep(Duration::from_secs(downtime_s)).await;
        }
    }

    /// Renews just before or after the lease expires. Either response is valid, but the state must match it.
    pub async fn renew_near_expiry(mut self) {
        loop {
            self.register().await;
            loop {
                let delay_ms = self.duration_s * 1000 - 100 + self.rng.random_range(0..700);
                tokio::time::sleep(Duration::from_millis(delay_ms)).await;
                let sent_ms = self.now_ms();
                let path = self.heartbeat_path();
                match self.send_with_retries(Method::PUT, &path, None).await.status {
                    200 => self.checker.record_acknowledged(&self.id, ClientWrite::Renew, sent_ms),
                    404 if self.checker.may_be_replaced(&self.id) => break,
                    404 => break self.checker.check_rejected_renewal(&self.id, sent_ms),
                    status => {
                        self.checker.record_violation(format!("renewal of {} returned {status}", self.id))
                    }
                }
            }
        }
    }

    /// Periodically cancels its lease. No read may return the instance afterward.
    pub async fn cancel_sometimes(mut self) {
        loop {
            self.register().await;
            let alive_s = self.rng.random_range(2..8);
            self.renew_for(Duration::from_secs(alive_s)).await;
            self.settle().await;
            self.cancel().await;
            tokio::time::sleep(Duration::from_millis(self.rng.random_range(500..6000))).await;
        }
    }

    /// Increments a counter in its metadata.
    pub async fn increment_counter(mut self) {
        self.register().await;
        for number in 1..=u64::MAX {
            self.checker.record_count_sent(&self.id, number);
            let sent_ms = self.now_ms();
            let path = format!("/eureka/apps/{APP}/{}/metadata?count={number}", self.id);
            while self.send_with_retries(Method::PUT, &path, None).await.status != 200 {}
            self.checker.record_count(&self.id, number, sent_ms);
            self.settle().await;
            tokio::time::sleep(Duration::from_millis(self.rng.random_range(200..1000))).await;
        }
    }

    /// Registers dozens of times per second to fill the log.
    pub async fn register_repeatedly(mut self) {
        loop {
            self.register().await;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Alternates between setting and removing a status override.
    pub async fn override_status(mut self) {
        self.register().await;
        loop {
            self.change_status(Method::PUT, "OUT_OF_SERVICE").await;
            self.change_status(Method::DELETE, "UP").await;
        }
    }

    async fn change_status(&mut self, method: Method, status: &str) {
        let alive_s = self.rng.random_range(2..8);
        self.renew_for(Duration::from_secs(alive_s)).await;
        self.settle().await;
        let sent_ms = self.now_ms();
        let path = format!("/eureka/apps/{APP}/{}", self.id);
        let status_path = format!("{path}/status?value={status}");
        match self.send_with_retries(method, &status_path, None).await.status {
            200 => self.checker.record_override(&self.id, status, sent_ms),
            other => {
                self.checker.record_violation(format!("setting {} to {status} returned {other}", self.id))
            }
        }
        self.settle().await;
        self.node_index = self.rng.random_range(0..self.nodes.len());
        let read = self.send(Method::GET, &format!("{path}?consistency=linearizable"), None).await;
        let Some(response) = read.filter(|response| response.status < 500) else {
            return;
        };
        let actual = json_string_at(&response.body, "/instance/status");
        if actual.as_deref() != Some(status) {
            self.checker.record_violation(format!(
                "{}: expected {status}, got {actual:?} ({})",
                self.id, response.status
            ));
        }
    }

    /// Reads another client's counter with linearizable reads.
    pub async fn read_linearizable(mut self) {
        let path = format!("/eureka/apps/{APP}/{}?consistency=linearizable", self.id);
        loop {
            tokio::time::sleep(Duration::from_millis(self.rng.random_range(100..900))).await;
            self.node_index = self.rng.random_range(0..self.nodes.len());
            let min_count = self.checker.last_acknowledged_count(&self.id);
            let Some(response) = self.send(Method::GET, &path, None).await else {
                continue;
            };
            let node = self.nodes[self.node_index];
            match response.status {
                200 => self.checker.check_count(&self.id, node, min_count, parse_count(&response.body)),
                404 if min_count.is_some() => {
                    self.checker.record_violation(format!(
                        "linearizable read on node {node} did not find {}",
                        self.id
                    ));
                }
                _ => {}
            }
        }
    }

    /// Lists all instances on each node in turn. Every response must include the steadily renewing clients.
    pub async fn read_all_instances(mut self) {
        loop {
            tokio::time::sleep(Duration::from_millis(self.rng.random_range(100..600))).await;
            self.node_index = (self.node_index + 1) % self.nodes.len();
            let path = format!("/eureka/apps/{APP}");
            if let Some(response) =
                self.send(Method::GET, &path, None).await.filter(|response| response.status < 500)
            {
                let body = String::from_utf8_lossy(&response.body);
                self.checker.check_list(self.nodes[self.node_index], response.status, &body);
            }
        }
    }

    /// Acts as an operator who promotes every learner, at any time during the faults.
    pub async fn promote_learners(mut self) {
        for node in self.nodes.clone() {
            let path = format!("{MEMBERS_PATH}/{node}/promote");
            while !self.checker.is_stable_voter(node) {
                self.sleep_random_secs(1..8).await;
                self.send_once(Method::POST, &path, Some(&json!({}))).await;
            }
        }
    }

    /// Acts as an operator who adds a node and later removes it, disconnecting during each voter change.
    pub async fn change_members(mut self, node: NodeId, until_ms: u64) {
        // A learner could no longer join after a node with a higher ID.
        let last_node = *self.nodes.last().expect("a node");
        while !self.checker.is_member(last_node) {
            tokio::time::sleep(REQUEST_TIMEOUT).await;
        }
        let member = json!({"node_id": node, "peer_addr": peer_addr(node)});
        while !self.checker.is_member(node) && self.now_ms() < until_ms {
            self.sleep_random_secs(1..5).await;
            self.send_with_timeout(Duration::from_secs(5), Method::POST, MEMBERS_PATH, Some(&member)).await;
        }
        let promotion = format!("{MEMBERS_PATH}/{node}/promote");
        while !self.checker.is_target_voter(node) && self.now_ms() < until_ms {
            self.sleep_random_secs(1..5).await;
            self.send_and_disconnect(Method::POST, &promotion, Some(&json!({}))).await;
        }
        self.sleep_random_secs(5..20).await;
        while self.checker.is_stable_voter(node) && self.now_ms() < until_ms {
            self.send_and_disconnect(Method::DELETE, &format!("{MEMBERS_PATH}/{node}"), None).await;
            self.sleep_random_secs(1..5).await;
        }
    }

    async fn send_and_disconnect(&mut self, method: Method, path: &str, body: Option<&Value>) {
        self.node_index = self.rng.random_range(0..self.nodes.len());
        // A membership change takes about 10 ms, half of it in joint consensus.
        let timeout_ms = self.rng.random_range(2..12);
        self.checker
            .trace(format!("{method} {path} at node {} for {timeout_ms} ms", self.nodes[self.node_index]));
        self.send_with_timeout(Duration::from_millis(timeout_ms), method, path, body).await;
    }

    async fn sleep_random_secs(&mut self, seconds: Range<u64>) {
        tokio::time::sleep(Duration::from_secs(self.rng.random_range(seconds))).await;
    }

    async fn register(&mut self) {
        self.reported.since_ms = self.epoch_ms();
        while !self.register_once().await {}
    }

    /// Sends one registration attempt, and fails over if it gets no response.
    async fn register_once(&mut self) -> bool {
        let ReportedDetails { status, ip_addr, port, since_ms } = &self.reported;
        let body = json!({"instance": {
            "instanceId": self.id, "app": APP, "hostName": "host", "ipAddr": ip_addr, "status": status.as_str(),
            "port": {"$": port, "@enabled": "true"}, "lastDirtyTimestamp": since_ms.to_string(),
            "dataCenterInfo": {"@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", "name": "MyOwn"},
            "leaseInfo": {"durationInSecs": self.duration_s, "renewalIntervalInSecs": self.duration_s / 3},
        }});
        self.checker.record_registration_sent(&self.id, self.duration_s * 1000, self.reported.clone());
        let sent_ms = self.now_ms();
        match self.send_once(Method::POST, &format!("/eureka/apps/{APP}"), Some(&body)).await {
            Some(SimResponse { status: 204, .. }) => {
                self.checker.record_acknowledged(&self.id, ClientWrite::Register, sent_ms);
                return true;
            }
            Some(response) => {
                self.checker
                    .record_violation(format!("registration of {} returned {}", self.id, response.status));
                tokio::time::sleep(REQUEST_TIMEOUT).await;
            }
            None => self.checker.record_abandoned_registration(&self.id),
        }
        false
    }

    fn heartbeat_path(&self) -> String {
        let ReportedDetails { status, since_ms, .. } = &self.reported;
        format!("/eureka/apps/{APP}/{}?status={}&lastDirtyTimestamp={since_ms}", self.id, status.as_str())
    }

    async fn renew_for(&mut self, time: Duration) {
        let until = tokio::time::Instant::now() + time;
        while tokio::time::Instant::now() < until {
            let delay_ms = self.duration_s * 1000 / 3;
            let next_renewal = tokio::time::Instant::now() + Duration::from_millis(delay_ms);
            tokio::time::sleep_until(next_renewal.min(until)).await;
            let path = self.heartbeat_path();
            loop {
                let sent_ms = self.now_ms();
                match self.send_with_retries(Method::PUT, &path, None).await.status {
                    200 => break self.checker.record_acknowledged(&self.id, ClientWrite::Renew, sent_ms),
                    404 if self.checker.has_run_out(&self.id) || self.checker.may_be_replaced(&self.id) => {
                        break Box::pin(self.register()).await;
                    }
                    status => {
                        self.checker.record_violation(format!("renewal of {} returned {status}", self.id))
                    }
                }
                tokio::time::sleep(REQUEST_TIMEOUT).await;
            }
        }
    }

    /// Renews until no failed request can still commit, since a late commit could undo the next action.
    async fn settle(&mut self) {
        self.renew_for(Duration::from_secs(1)).await;
        while !self.checker.is_settled(&self.id) {
            self.renew_for(Duration::from_secs(1)).await;
        }
    }

    async fn cancel(&mut self) {
        let path = format!("/eureka/apps/{APP}/{}", self.id);
        let sent_ms = self.now_ms();
        self.checker.record_cancel_sent(&self.id);
        self.send_with_retries(Method::DELETE, &path, None).await;
        self.checker.record_cancel(&self.id, sent_ms);
        // Read from the node that acknowledged the cancel, then linearizably from a random node.
        let mut response = self.send(Method::GET, &path, None).await;
        // A node whose disk was rolled back in between cannot know about the cancel until it catches up.
        if self.checker.was_rolled_back_since(self.nodes[self.node_index], sent_ms) {
            response = None;
        }
        let linearizable = format!("{path}?consistency=linearizable");
        self.node_index = self.rng.random_range(0..self.nodes.len());
        let other = self.send(Method::GET, &linearizable, None).await;
        for response in [response, other].into_iter().flatten().filter(|response| response.status == 200) {
            self.checker
                .record_violation(format!("read of canceled {} returned {}", self.id, response.status));
        }
    }

    /// Retries a request across nodes until it gets a non-5xx response.
    async fn send_with_retries(&mut self, method: Method, path: &str, body: Option<&Value>) -> SimResponse {
        loop {
            if let Some(response) = self.send_once(method.clone(), path, body).await {
                return response;
            }
        }
    }

    /// Sends a request to the current node, and fails over on a timeout or 5xx.
    async fn send_once(&mut self, method: Method, path: &str, body: Option<&Value>) -> Option<SimResponse> {
        let response = self.send(method, path, body).await.filter(|response| response.status < 500);
        if response.is_none() {
            self.node_index = (self.node_index + 1) % self.nodes.len();
            self.checker.record_failed_request(&self.id, self.now_ms());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        response
    }

    async fn send(&self, method: Method, path: &str, body: Option<&Value>) -> Option<SimResponse> {
        self.send_with_timeout(REQUEST_TIMEOUT, method, path, body).await
    }

    async fn send_with_timeout(
        &self,
        timeout: Duration,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Option<SimResponse> {
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::ACCEPT, "application/json")
            .header(header::CONTENT_TYPE, "application/json")
            .body(body.map_or(Body::empty(), |body| Body::from(body.to_string())))
            .expect("a request");
        if self.duration_s.is_multiple_of(2) {
            request.extensions_mut().insert(AfterIdle);
        }
        let (reply, response) = oneshot::channel();
        let disconnect_delay_ms = if self.id.starts_with(LATE_DISCONNECT_PREFIX) { MAX_FAULT_MS } else { 0 };
        drop(self.outbox.send(ClientRequest {
            from: None,
            to: self.nodes[self.node_index],
            request,
            reply,
            disconnect_delay_ms,
        }));
        tokio::time::timeout(timeout, response).await.ok()?.ok()
    }

    fn epoch_ms(&self) -> i64 {
        START_EPOCH_MS + self.now_ms().cast_signed()
    }

    fn now_ms(&self) -> u64 {
        self.now_ms.load(Ordering::Relaxed)
    }
}

fn parse_count(body: &Bytes) -> u64 {
    json_string_at(body, "/instance/metadata/count").and_then(|count| count.parse().ok()).unwrap_or(0)
}

fn json_string_at(body: &Bytes, pointer: &str) -> Option<String> {
    let document: Value = serde_json::from_slice(body).unwrap_or_default();
    document.pointer(pointer).and_then(Value::as_str).map(str::to_owned)
}
