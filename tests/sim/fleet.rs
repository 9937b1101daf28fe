//! The world outside the cluster: applications, a remote site and laptops, whose instances are alive throughout
//! a run but cannot always reach the nodes. [`super::lease_model`] decides which of their leases must survive.

use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::body::Body;
use axum::http::{Method, Request, header};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tokio::sync::oneshot;

use super::client::{ClientContext, ClientRequest, REQUEST_TIMEOUT};
use super::fault_kinds::{ClientGroup, FaultKind};
use super::faults::{MAX_FAULT_MS, QUIET_END_MS, QUIET_START_MS};
use super::scenario::Scenario;

/// The lane that the remote site replicates into.
pub const SITE_LANE: &str = "eu";
/// The lane of developers' laptops.
pub const LAPTOP_LANE: &str = "dev";

const LEASE_SECS: u64 = 6;
const RENEWAL_INTERVAL: Duration = Duration::from_secs(LEASE_SECS / 3);
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// From shorter than a lease to longer than a lease and the maximum hold together.
const CUT_OFF_MS: Range<u64> = 3000..30_000;

/// Each application's lane, name and size. ORDERS is large enough for self-preservation, and BILLING is not.
const APPLICATIONS: &[(Option<&str>, &str, usize)] = &[
    (None, "ORDERS", 7),
    (None, "BILLING", 4),
    (Some(SITE_LANE), "ORDERS", 4),
    (Some(SITE_LANE), "BILLING", 4),
    (Some(LAPTOP_LANE), "ORDERS", 2),
];

/// Starts the fleet's clients, unless the scenario has no fault that affects them.
pub fn spawn(runtime: &Runtime, context: &ClientContext, seed: u64, scenario: &Scenario) {
    let kinds = &scenario.random_faults;
    let scripted =
        scenario.script.iter().filter_map(|(kind, period)| Some((kind.cut_off_group()?, period.clone())));
    let mut cut_offs: Vec<(ClientGroup, Range<u64>)> = scripted.collect();
    let groups: Vec<ClientGroup> = kinds.iter().filter_map(FaultKind::cut_off_group).collect();
    if cut_offs.is_empty() && groups.is_empty() && !kinds.contains(&FaultKind::Proxy) {
        return;
    }
    let mut rng = StdRng::seed_from_u64(seed);
    let has_proxy = kinds.contains(&FaultKind::Proxy) && rng.random();
    let mut clients = Vec::new();
    for (lane, app, size) in APPLICATIONS {
        for index in 0..*size {
            let is_proxied = has_proxy && lane.is_none();
            let host = if is_proxied { 1 } else { 2 + clients.len() as u8 };
            clients.push(FleetClient {
                lane: *lane,
                app,
                id: format!("{}-{}-{index}", lane.unwrap_or("local"), app.to_lowercase()),
                addr: (Ipv4Addr::new(127, 1, 0, host), 40_000).into(),
                is_proxied,
                cut_offs: Vec::new(),
                node_index: rng.random_range(0..context.nodes.len()),
                context: context.clone(),
            });
        }
    }
    let mut begin_ms = QUIET_START_MS + rng.random_range(0..10_000);
    while begin_ms + QUIET_END_MS < scenario.run_ms
        && let Some(group) = groups.choose(&mut rng)
    {
        let end_ms = begin_ms + rng.random_range(CUT_OFF_MS);
        cut_offs.push((*group, begin_ms..end_ms));
        begin_ms = end_ms + rng.random_range(2000..15_000);
    }
    for (group, Range { start: begin_ms, end: end_ms }) in cut_offs {
        context.checker.trace(format!("{group:?} will be cut off from {begin_ms} to {end_ms}"));
        for client in &mut clients {
            if client.is_in(group, &mut rng) {
                // A few clients reconnect late, after self-preservation has ended.
                let delay_ms = if rng.random_bool(0.15) { rng.random_range(0..10_000) } else { 0 };
                client.cut_offs.push(begin_ms..end_ms + delay_ms);
            }
        }
    }
    for client in clients {
        runtime.spawn(client.run(RENEWAL_INTERVAL.mul_f64(rng.random())));
    }
}

struct FleetClient {
    lane: Option<&'static str>,
    app: &'static str,
    id: String,
    /// The source address that the nodes see.
    addr: SocketAddr,
    /// A proxy sends each request to the next node, and hides the client's disconnects.
    is_proxied: bool,
    cut_offs: Vec<Range<u64>>,
    node_index: usize,
    context: ClientContext,
}

impl FleetClient {
    fn is_in(&self, group: ClientGroup, rng: &mut StdRng) -> bool {
        match group {
            ClientGroup::Percent(percent) => self.lane != Some(SITE_LANE) && rng.random_ratio(percent, 100),
            ClientGroup::Application(app) => self.lane.is_none() && self.app == app,
            ClientGroup::Site => self.lane == Some(SITE_LANE),
        }
    }

    /// Renews, and registers after a 404, as a Eureka client does.
    async fn run(mut self, start_delay: Duration) {
        let base = self.lane.map_or("/eureka".to_owned(), |lane| format!("/eureka/lane-{lane}"));
        let app_path = format!("{base}/apps/{}", self.app);
        let document = json!({"instance": {
            "instanceId": self.id, "app": self.app, "hostName": self.id, "ipAddr": "127.0.0.1", "status": "UP",
            "dataCenterInfo": {"@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", "name": "MyOwn"},
            "leaseInfo": {"durationInSecs": LEASE_SECS, "renewalIntervalInSecs": RENEWAL_INTERVAL.as_secs()},
        }});
        tokio::time::sleep(start_delay).await;
        loop {
            let status = match self.send(Method::PUT, &format!("{app_path}/{}", self.id), None).await {
                404 => self.send(Method::POST, &app_path, Some(&document)).await,
                status => status,
            };
            if !matches!(status, 200 | 204) {
                self.context.checker.record_violation(format!("a request of {} returned {status}", self.id));
            }
            tokio::time::sleep(RENEWAL_INTERVAL).await;
        }
    }

    /// Retries across nodes until the client is connected and gets a status below 500.
    async fn send(&mut self, method: Method, path: &str, body: Option<&Value>) -> u16 {
        loop {
            let status = self.send_once(method.clone(), path, body).await.filter(|status| *status < 500);
            if status.is_none() || self.is_proxied {
                self.node_index = (self.node_index + 1) % self.context.nodes.len();
            }
            match status {
                Some(status) => return status,
                None => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
    }

    async fn send_once(&self, method: Method, path: &str, body: Option<&Value>) -> Option<u16> {
        let now_ms = self.context.now_ms.load(Ordering::Relaxed);
        if self.cut_offs.iter().any(|cut_off| cut_off.contains(&now_ms)) {
            tokio::time::sleep(REQUEST_TIMEOUT).await;
            return None;
        }
        let mut request =
            Request::builder().method(method).uri(path).header(header::CONTENT_TYPE, "application/json");
        if self.lane == Some(SITE_LANE) {
            request = request.header("x-netflix-discovery-replication", "true");
        }
        let body = body.map_or(Body::empty(), |body| Body::from(body.to_string()));
        let (reply, response) = oneshot::channel();
        drop(self.context.outbox.send(ClientRequest {
            from: Some(self.addr),
            to: self.context.nodes[self.node_index],
            request: request.body(body).expect("a request"),
            reply,
            disconnect_delay_ms: if self.is_proxied { MAX_FAULT_MS } else { 0 },
        }));
        Some(tokio::time::timeout(REQUEST_TIMEOUT, response).await.ok()?.ok()?.status)
    }
}
