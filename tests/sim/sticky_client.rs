//! Clients that stay with their node, and whose processes crash or are replaced. They report to the
//! [path model](super::path_model), and are in a lane, so that self-preservation never holds them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::Body;
use axum::http::{Method, Request, header};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rs_registry_core::registry::InstanceKey;
use serde_json::json;
use tokio::runtime::Runtime;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::client::{ClientContext, ClientRequest};
use super::fleet::LAPTOP_LANE;
use super::host::SimToken;
use super::network::NodeId;
use super::path_model::{Dependency, PathModel, REPLACEMENT_GAP_MS, SentHeartbeat, key};

const APP: &str = "STICKY";
const CLIENTS: usize = 12;
const LEASE_MS: u64 = 6000;
/// These leases are overdue for long enough that a leader change and a fault can follow each other in that time.
const SLOW_APP: &str = "SLOW";
const SLOW_CLIENTS: usize = 9;
const SLOW_LEASE_MS: u64 = 15_000;
/// Each deployment of this application kills its instances and starts fewer.
const DEPLOYED_APP: &str = "DEPLOYED";
const DEPLOYMENT_SIZES: [usize; 3] = [3, 2, 1];
/// How long a deployment waits for a node to be paused.
const MAX_DEPLOYMENT_DELAY: Duration = Duration::from_secs(8);
/// Spring's default.
const SOCKET_TIMEOUT: Duration = Duration::from_secs(180);
const RETRY_DELAY: Duration = Duration::from_millis(20);
const HEARTBEATS_PER_TOKEN: u32 = 3;

pub fn spawn(runtime: &Runtime, context: &ClientContext, model: &PathModel, seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    for number in 0..CLIENTS {
        let client = StickyClient {
            has_token: number % 2 == 0,
            ..StickyClient::new(APP, LEASE_MS, context, model, rng.random())
        };
        let crash_probability = if number % 3 == 0 { 0.0 } else { 0.2 };
        runtime.spawn(client.crash_repeatedly(number, crash_probability));
    }
    for number in 0..SLOW_CLIENTS {
        let client = StickyClient::new(SLOW_APP, SLOW_LEASE_MS, context, model, rng.random());
        runtime.spawn(client.crash_repeatedly(number, 0.5));
    }
    runtime.spawn(deploy(context.clone(), model.clone(), rng));
}

/// Deploys while a follower is paused, if there is such a time. The new instances start on the other nodes.
async fn deploy(context: ClientContext, model: PathModel, mut rng: StdRng) {
    let mut is_stopped = Arc::new(AtomicBool::new(false));
    for (version, size) in DEPLOYMENT_SIZES.into_iter().enumerate() {
        is_stopped.store(true, Ordering::Relaxed);
        is_stopped = Arc::default();
        model.record_deployment(DEPLOYED_APP);
        let paused = model.paused_followers();
        for number in 0..size {
            let mut client = StickyClient::new(DEPLOYED_APP, LEASE_MS, &context, &model, rng.random());
            if paused.contains(&client.node()) {
                client.use_next_node();
            }
            tokio::spawn(client.renew_until(format!("deployed-{version}-{number}"), is_stopped.clone()));
        }
        sleep(Duration::from_millis(REPLACEMENT_GAP_MS + LEASE_MS / 3)).await;
        let latest_start = Instant::now() + MAX_DEPLOYMENT_DELAY;
        while model.paused_followers().is_empty() && Instant::now() < latest_start {
            sleep(RETRY_DELAY).await;
        }
    }
}

/// A client that waits for a frozen node, keeps trying an overloaded one, and sends nothing without a fresh token.
struct StickyClient {
    app: &'static str,
    lease_ms: u64,
    has_token: bool,
    token_issued_ms: u64,
    /// The heartbeats that remain until the token must be replaced.
    token_uses: u32,
    /// See [`SentHeartbeat::registered_ms`].
    registered_ms: (u64, u64),
    node_index: usize,
    context: ClientContext,
    model: PathModel,
    rng: StdRng,
}

impl StickyClient {
    fn new(app: &'static str, lease_ms: u64, context: &ClientContext, model: &PathModel, seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        Self {
            app,
            lease_ms,
            has_token: false,
            token_issued_ms: 0,
            token_uses: 0,
            registered_ms: (0, 0),
            node_index: rng.random_range(0..context.nodes.len()),
            context: context.clone(),
            model: model.clone(),
            rng,
        }
    }

    /// Crashes with this probability after each heartbeat. The next process has a new ID.
    async fn crash_repeatedly(mut self, number: usize, probability: f64) {
        sleep(self.interval().mul_f64(self.rng.random())).await;
        for process in 0..=u32::MAX {
            let key = key(self.app, &format!("{}-{number}-{process}", self.app.to_lowercase()));
            loop {
                self.heartbeat(&key).await;
                if self.rng.random_bool(probability) {
                    break;
                }
                sleep(self.interval()).await;
            }
            self.die(&key);
            self.node_index = self.rng.random_range(0..self.context.nodes.len());
        }
    }

    async fn renew_until(mut self, id: String, is_stopped: Arc<AtomicBool>) {
        let key = key(self.app, &id);
        while !is_stopped.load(Ordering::Relaxed) {
            self.heartbeat(&key).await;
            sleep(self.interval()).await;
        }
        self.die(&key);
    }

    fn die(&self, key: &InstanceKey) {
        self.context.checker.trace(format!("{} dies", key.id));
        self.model.record_death(key);
    }

    /// Returns once a renewal or a registration has succeeded.
    async fn heartbeat(&mut self, key: &InstanceKey) {
        // When the client learned that it must register.
        let mut unregistered_ms = None;
        loop {
            let node = self.node();
            if !self.ensure_token() || self.model.is_rejecting(Dependency::Node(node)) {
                sleep(self.interval()).await;
                continue;
            }
            let sent_ms = self.now_ms();
            // A replaced node's address leads to its replacement, which these clients do not model.
            let status = if self.context.checker.is_member(node) {
                self.send(node, key.id.as_str(), unregistered_ms.is_none()).await
            } else {
                None
            };
            match status {
                Some(200 | 204) => {
                    if let Some(unregistered_ms) = unregistered_ms {
                        self.registered_ms = (unregistered_ms, self.now_ms());
                    }
                    return self.record_heartbeat(key, node, sent_ms);
                }
                Some(404) => unregistered_ms = Some(self.now_ms()),
                _ => {
                    self.use_next_node();
                    self.model.record_failover(key);
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Returns false if the client needs a token and cannot get one.
    fn ensure_token(&mut self) -> bool {
        if self.has_token && self.token_uses == 0 {
            if self.model.is_rejecting(Dependency::Issuer) {
                return false;
            }
            self.token_issued_ms = self.now_ms();
            self.token_uses = HEARTBEATS_PER_TOKEN;
        }
        true
    }

    fn record_heartbeat(&mut self, key: &InstanceKey, node: NodeId, sent_ms: u64) {
        let needs_token = self.token_uses == 1;
        self.token_uses = self.token_uses.saturating_sub(1);
        let mut path = vec![Dependency::Node(node)];
        path.extend(needs_token.then_some(Dependency::Issuer));
        self.context.checker.trace(format!("{} renews through {path:?}", key.id));
        let heartbeat = SentHeartbeat {
            path,
            lease_ms: self.lease_ms,
            sent_ms,
            acknowledged_ms: self.now_ms(),
            registered_ms: self.registered_ms,
        };
        self.model.record_heartbeat(key, heartbeat);
    }

    async fn send(&self, to: NodeId, id: &str, is_registered: bool) -> Option<u16> {
        let app_path = format!("/eureka/lane-{LAPTOP_LANE}/apps/{}", self.app);
        let mut builder = Request::builder().header(header::CONTENT_TYPE, "application/json");
        if self.has_token {
            builder = builder.extension(SimToken {
                issued_ms: self.token_issued_ms,
                is_running_out: self.token_uses == 1,
                now_ms: self.context.now_ms.clone(),
            });
        }
        let request = if is_registered {
            builder.method(Method::PUT).uri(format!("{app_path}/{id}")).body(Body::empty())
        } else {
            let document = json!({"instance": {
                "instanceId": id, "app": self.app, "hostName": id, "ipAddr": "127.0.0.1", "status": "UP",
                "dataCenterInfo": {"@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", "name": "MyOwn"},
                "leaseInfo": {"durationInSecs": self.lease_ms / 1000, "renewalIntervalInSecs": self.interval().as_secs()},
            }});
            builder.method(Method::POST).uri(app_path).body(Body::from(document.to_string()))
        };
        let request = request.expect("a request");
        let (reply, response) = oneshot::channel();
        drop(self.context.outbox.send(ClientRequest {
            from: None,
            to,
            request,
            reply,
            disconnect_delay_ms: 0,
        }));
        Some(timeout(SOCKET_TIMEOUT, response).await.ok()?.ok()?.status)
    }

    fn node(&self) -> NodeId {
        self.context.nodes[self.node_index]
    }

    fn use_next_node(&mut self) {
        self.node_index = (self.node_index + 1) % self.context.nodes.len();
    }

    fn interval(&self) -> Duration {
        Duration::from_millis(self.lease_ms / 3)
    }

    fn now_ms(&self) -> u64 {
        self.context.now_ms.load(Ordering::Relaxed)
    }
}
