//! Clients that stay with their node, and a model of the leases that a broken path must and must not hold.
//!
//! The model knows which clients are alive and which faults are injected. The clients are in a lane, so that
//! self-preservation never holds them.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Body;
use axum::http::{Method, Request, header};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rs_registry_core::registry::{AppName, InstanceId, InstanceKey};
use rs_registry_support::runtime::lock;
use serde_json::json;
use tokio::runtime::Runtime;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::client::{ClientContext, ClientRequest};
use super::fault_kinds::{FaultKind, TargetNodes};
use super::faults::FaultInjector;
use super::fleet::LAPTOP_LANE;
use super::host::{SimHost, SimToken};
use super::invariants::InvariantChecker;
use super::network::NodeId;

const CLIENTS: usize = 12;
const APP: &str = "STICKY";
const LEASE_MS: u64 = 6000;
const RENEWAL_INTERVAL: Duration = Duration::from_millis(LEASE_MS / 3);
/// Spring's default.
const SOCKET_TIMEOUT: Duration = Duration::from_secs(180);
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// Maximum delay between a lease's expiry and its removal.
const EXPIRY_LAG_MS: u64 = 1000;
/// A path that breaks this long after the last heartbeat was seen to work while the lease was overdue.
const VERIFIED_AFTER_MS: u64 = 5500;
/// How long after its end a fault may still explain a missing heartbeat: the leader polls its peers every 5 s, and
/// does not trust the heartbeats of the next 3 s.
const MIN_AFTERMATH_MS: u64 = 9000;
/// How much longer a fault can seem to the leader, and the longest gap between two that can seem like one.
const DETECTION_LAG_MS: u64 = 3000;
/// A lease is certainly not overdue for this long after its heartbeat was sent.
const HEALTHY_FOR_MS: u64 = 3900;
/// Maximum delay between the end of the floor and the removal of a lease that it held.
const FLOOR_LAG_MS: u64 = 1000 + EXPIRY_LAG_MS;
/// The longest that a heartbeat can be retransmitted. No fault of a run lasts as long.
const MAX_AFTERMATH_MS: u64 = 120_000;
const HEARTBEATS_PER_TOKEN: u32 = 3;

/// Tracks which missing heartbeats a series of faults may explain. After a long fault, a heartbeat can be a late
/// retransmission for as long again.
#[derive(Clone, Copy, Default)]
pub struct FaultAftermath {
    since_ms: u64,
    last_ms: u64,
    until_ms: u64,
}

impl FaultAftermath {
    pub fn record_fault(&mut self, at_ms: u64) {
        if at_ms > self.last_ms + DETECTION_LAG_MS {
            self.since_ms = at_ms;
        }
        self.last_ms = self.last_ms.max(at_ms);
        let aftermath_ms = MIN_AFTERMATH_MS.max(self.last_ms - self.since_ms + DETECTION_LAG_MS);
        self.until_ms = self.until_ms.max(self.last_ms + aftermath_ms);
    }

    /// A jump of log time during a fault cannot be told from a suspended machine, so it counts toward the fault's length.
    pub fn record_clock_jump(&mut self, at_ms: u64) {
        self.until_ms = self.until_ms.max(at_ms + MAX_AFTERMATH_MS);
    }

    pub fn may_explain_silence_after(&self, heartbeat_ms: u64) -> bool {
        heartbeat_ms < self.until_ms
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Dependency {
    Node(NodeId),
    Issuer,
}

/// A client's last acknowledged heartbeat.
struct PathLease {
    path: Vec<Dependency>,
    sent_ms: u64,
    acknowledged_ms: u64,
    /// The log index that the client's node had applied by then, at most.
    index: Option<u64>,
    is_alive: bool,
    /// The client has tried another node since, which the cluster cannot know.
    has_failed_over: bool,
    may_be_held: bool,
}

#[derive(Default)]
struct PathState {
    leases: BTreeMap<String, PathLease>,
    /// The overloaded nodes and the issuer, while they turn clients away.
    rejecting: Vec<Dependency>,
    broken: BTreeMap<Dependency, FaultAftermath>,
    /// The faults in which a node neither responded nor refused connections.
    unreachable: FaultAftermath,
    /// The faults in which the leader's lease clock may have paused or restarted.
    disturbed: FaultAftermath,
    /// When fewer than half of the instances may last have been healthy.
    below_floor_ms: u64,
    /// When a fault other than a clock shift last affected a node.
    node_fault_ms: Option<u64>,
    log_time_ms: i64,
}

#[derive(Clone)]
pub struct PathModel {
    max_hold_ms: u64,
    state: Arc<Mutex<PathState>>,
}

impl PathModel {
    /// Starts the clients. Half of them have a token, and two thirds crash repeatedly.
    pub fn spawn(runtime: &Runtime, context: &ClientContext, seed: u64, max_hold_ms: u64) -> Self {
        let model = Self { max_hold_ms, state: Arc::default() };
        let mut rng = StdRng::seed_from_u64(seed);
        for number in 0..CLIENTS {
            let client = StickyClient {
                number,
                has_token: number % 2 == 0,
                token_issued_ms: 0,
                token_uses: 0,
                crash_probability: if number % 3 == 0 { 0.0 } else { 0.2 },
                node_index: rng.random_range(0..context.nodes.len()),
                context: context.clone(),
                model: model.clone(),
                rng: StdRng::seed_from_u64(rng.random()),
            };
            runtime.spawn(client.run());
        }
        model
    }

    pub fn check(&self, now_ms: u64, hosts: &[SimHost], faults: &FaultInjector, checker: &InvariantChecker) {
        let mut state = lock(&self.state);
        state.observe_faults(now_ms, hosts, faults, checker);
        let Some(newest) = hosts.iter().filter_map(SimHost::machine).max_by_key(|state| state.last_applied())
        else {
            return;
        };
        state.observe_log_time(now_ms, newest.with_registry(|registry| registry.now_ms()), checker);
        let PathState { leases, broken, unreachable, disturbed, below_floor_ms, .. } = &mut *state;
        let healthy = leases.values().filter(|lease| now_ms < lease.sent_ms + HEALTHY_FOR_MS).count();
        if healthy * 2 < newest.with_registry(|registry| registry.instances_of(&app_name()).count()) {
            *below_floor_ms = now_ms;
        }
        leases.retain(|id, lease| {
            // After a restart, no running node may have the heartbeat yet.
            if newest.last_applied() < *lease.index.get_or_insert(checker.newest_index()) {
                return true;
            }
            let may_explain = |faults: &FaultAftermath| faults.may_explain_silence_after(lease.sent_ms);
            let may_be_below_floor = may_explain(unreachable) && now_ms < *below_floor_ms + FLOOR_LAG_MS;
            let is_path_broken = lease.path.iter().filter_map(|part| broken.get(part)).any(may_explain);
            lease.may_be_held |= may_explain(disturbed)
                || (is_path_broken && now_ms < lease.acknowledged_ms + VERIFIED_AFTER_MS);

            let is_listed = newest.with_registry(|registry| registry.get(&key(id)).is_some());
            let must_be_listed = lease.is_alive
                && !lease.has_failed_over
                && now_ms < lease.sent_ms + LEASE_MS + self.max_hold_ms;
            let must_be_removed = !lease.is_alive
                && !lease.may_be_held
                && !may_be_below_floor
                && now_ms > lease.acknowledged_ms + LEASE_MS + EXPIRY_LAG_MS;
            if must_be_listed && !is_listed {
                checker.record_violation(format!("{id} expired on the broken path {:?}", lease.path));
            }
            if must_be_removed && is_listed {
                checker.record_violation(format!("{id} is held on the healthy path {:?}", lease.path));
            }
            is_listed
        });
    }
}

impl PathState {
    fn record_unreachable(&mut self, node: Dependency, now_ms: u64) {
        self.broken.entry(node).or_default().record_fault(now_ms);
        self.unreachable.record_fault(now_ms);
    }

    fn observe_log_time(&mut self, now_ms: u64, log_time_ms: i64, checker: &InvariantChecker) {
        let has_jumped = log_time_ms > self.log_time_ms.saturating_add_unsigned(MAX_AFTERMATH_MS);
        if has_jumped && self.node_fault_ms.is_some_and(|fault_ms| now_ms <= fault_ms + DETECTION_LAG_MS) {
            self.disturbed.record_clock_jump(now_ms);
            checker.record_clock_jump_during_fault(now_ms);
        }
        self.log_time_ms = self.log_time_ms.max(log_time_ms);
    }

    fn observe_faults(
        &mut self,
        now_ms: u64,
        hosts: &[SimHost],
        faults: &FaultInjector,
        checker: &InvariantChecker,
    ) {
        self.rejecting.clear();
        let mut impaired_nodes = 0;
        for (kind, nodes) in faults.active() {
            if !nodes.is_empty() && !matches!(kind, FaultKind::ShiftWallClock(..)) {
                self.node_fault_ms = Some(now_ms);
            }
            let nodes = nodes.iter().copied().map(Dependency::Node);
            match kind {
                FaultKind::IssuerOutage => self.rejecting.push(Dependency::Issuer),
                FaultKind::Overload(_) => self.rejecting.extend(nodes),
                FaultKind::Pause(TargetNodes::Follower) => {
                    impaired_nodes += 1;
                    nodes.for_each(|node| self.record_unreachable(node, now_ms));
                }
                // A closed port is no broken path.
                FaultKind::Kill(TargetNodes::Follower) => impaired_nodes += 1,
                _ => self.disturbed.record_fault(now_ms),
            }
        }
        for part in &self.rejecting {
            self.broken.entry(*part).or_default().record_fault(now_ms);
        }
        let has_quorum = checker.voters().iter().all(|voters| 2 * impaired_nodes < voters.len());
        let elected_ms = checker.elected_ms().unwrap_or(now_ms);
        self.disturbed.record_fault(if has_quorum { elected_ms } else { now_ms });
        for host in hosts {
            host.set_overloaded(self.rejecting.contains(&Dependency::Node(host.id)));
            if host.is_running() && host.consensus().is_none_or(|consensus| !consensus.was_caught_up()) {
                self.record_unreachable(Dependency::Node(host.id), now_ms);
            }
        }
    }
}

fn app_name() -> AppName {
    AppName::parse(&format!("{APP}-LANE-{LAPTOP_LANE}")).expect("a valid application name")
}

fn key(id: &str) -> InstanceKey {
    InstanceKey::new(app_name(), InstanceId::parse(id).expect("a valid instance ID"))
}

/// A client that waits for a frozen node, keeps trying an overloaded one, and sends nothing without a fresh token.
struct StickyClient {
    number: usize,
    has_token: bool,
    token_issued_ms: u64,
    /// The heartbeats that remain until the token must be replaced.
    token_uses: u32,
    /// Per heartbeat. The next process has a new ID.
    crash_probability: f64,
    node_index: usize,
    context: ClientContext,
    model: PathModel,
    rng: StdRng,
}

impl StickyClient {
    async fn run(mut self) {
        sleep(RENEWAL_INTERVAL.mul_f64(self.rng.random())).await;
        for process in 0.. {
            let id = format!("sticky-{}-{process}", self.number);
            loop {
                self.heartbeat(&id).await;
                if self.rng.random_bool(self.crash_probability) {
                    break;
                }
                sleep(RENEWAL_INTERVAL).await;
            }
            self.context.checker.trace(format!("{id} dies"));
            lock(&self.model.state).leases.entry(id).and_modify(|lease| lease.is_alive = false);
            self.node_index = self.rng.random_range(0..self.context.nodes.len());
        }
    }

    /// Returns once a renewal or a registration has succeeded.
    async fn heartbeat(&mut self, id: &str) {
        let mut is_registered = true;
        loop {
            let node = self.context.nodes[self.node_index];
            if !self.ensure_token() || self.is_rejected_by(Dependency::Node(node)) {
                sleep(RENEWAL_INTERVAL).await;
                continue;
            }
            let sent_ms = self.now_ms();
            // A replaced node's address leads to its replacement, which these clients do not model.
            let status = if self.context.checker.is_member(node) {
                self.send(node, id, is_registered).await
            } else {
                None
            };
            match status {
                Some(200 | 204) => return self.record_heartbeat(id, node, sent_ms),
                Some(404) => is_registered = false,
                _ => {
                    self.node_index = (self.node_index + 1) % self.context.nodes.len();
                    lock(&self.model.state)
                        .leases
                        .entry(id.to_owned())
                        .and_modify(|lease| lease.has_failed_over = true);
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    fn is_rejected_by(&self, dependency: Dependency) -> bool {
        lock(&self.model.state).rejecting.contains(&dependency)
    }

    /// Returns false if the client needs a token and cannot get one.
    fn ensure_token(&mut self) -> bool {
        if self.has_token && self.token_uses == 0 {
            if self.is_rejected_by(Dependency::Issuer) {
                return false;
            }
            self.token_issued_ms = self.now_ms();
            self.token_uses = HEARTBEATS_PER_TOKEN;
        }
        true
    }

    fn record_heartbeat(&mut self, id: &str, node: NodeId, sent_ms: u64) {
        let needs_token = self.token_uses == 1;
        self.token_uses = self.token_uses.saturating_sub(1);
        let mut path = vec![Dependency::Node(node)];
        path.extend(needs_token.then_some(Dependency::Issuer));
        self.context.checker.trace(format!("{id} renews through {path:?}"));
        let lease = PathLease {
            path,
            sent_ms,
            acknowledged_ms: self.now_ms(),
            index: None,
            is_alive: true,
            has_failed_over: false,
            // Until it sees a newer token, the leader cannot distinguish a crash from an outage of the issuer.
            may_be_held: needs_token,
        };
        lock(&self.model.state).leases.insert(id.to_owned(), lease);
    }

    async fn send(&self, to: NodeId, id: &str, is_registered: bool) -> Option<u16> {
        let app_path = format!("/eureka/lane-{LAPTOP_LANE}/apps/{APP}");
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
                "instanceId": id, "app": APP, "hostName": id, "ipAddr": "127.0.0.1", "status": "UP",
                "dataCenterInfo": {"@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", "name": "MyOwn"},
                "leaseInfo": {"durationInSecs": LEASE_MS / 1000, "renewalIntervalInSecs": RENEWAL_INTERVAL.as_secs()},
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

    fn now_ms(&self) -> u64 {
        self.context.now_ms.load(Ordering::Relaxed)
    }
}
