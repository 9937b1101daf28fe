//! An application whose instances crash, pause, or are cut off or firewalled, and a model of what probes may and must
//! do about that. The model knows the state of every port, and checks both directions:
//!
//! - An instance leaves before its lease expires only if it was silent and its port did not accept connections, while
//!   those of half of the application did.
//! - Such an instance does leave within seconds, if the cluster is stable and its leader has the baselines.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Body;
use axum::http::{Method, Request, header};
use futures_util::future::{BoxFuture, pending};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use rs_registry::probes::InstanceConnector;
use rs_registry::raft::Role;
use rs_registry_core::registry::{AppName, InstanceId, InstanceKey, ProbeResult};
use rs_registry_support::runtime::lock;
use serde_json::json;
use tokio::runtime::Runtime;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::client::{ClientContext, ClientRequest, REQUEST_TIMEOUT};
use super::faults::{FaultInjector, QUIET_START_MS};
use super::host::SimHost;
use super::invariants::InvariantChecker;
use super::network::NodeId;

pub const APP: &str = "PROBED";
/// No other instance has an address in this network.
pub const NETWORK: &str = "127.2.0.0/24";
const INSTANCES: usize = 6;
const INTERVAL: Duration = Duration::from_secs(2);
/// Outlasts an incident, so that only probes remove these instances.
const LEASE_MS: u64 = 45_000;
const INCIDENT: Duration = Duration::from_secs(24);
const CALM: Duration = Duration::from_secs(5);
/// The interval and 3 s, less a tolerance.
const MIN_SILENCE_MS: u64 = 4900;
/// A port that drops connections must do so for two rounds, while half of the others accept.
const MIN_DROPPING_MS: u64 = 2500;
/// The documented bound.
const MAX_DETECTION_MS: u64 = 2000 + 20_000;
const RETRY_DELAY: Duration = Duration::from_millis(20);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum PortState {
    #[default]
    Accepting,
    Refusing,
    Dropping,
}

#[derive(Default)]
struct ProbedInstance {
    port: PortState,
    is_silent: bool,
    /// When its last acknowledged heartbeat was sent.
    heartbeat_ms: u64,
    is_listed: bool,
    /// The nodes whose current process it has accepted since it was last registered.
    baselines: BTreeSet<NodeId>,
    /// Since when its port has failed while half of the application accepts.
    failing_alone_ms: Option<u64>,
    may_be_removed: bool,
    /// Since when the leader has had all that it needs to remove it.
    removable_ms: Option<u64>,
}

#[derive(Default)]
struct ModelState {
    instances: [ProbedInstance; INSTANCES],
    foreign_probes: Vec<SocketAddr>,
    /// The highest log index that a node has been seen to apply.
    index: u64,
}

#[derive(Clone, Default)]
pub struct ProbeModel(Arc<Mutex<ModelState>>);

impl ProbeModel {
    /// The connector of a node's new process.
    pub fn connector(&self, node: NodeId) -> Arc<dyn InstanceConnector> {
        for instance in &mut lock(&self.0).instances {
            instance.baselines.remove(&node);
        }
        Arc::new(SimInstanceConnector { model: self.clone(), node })
    }

    pub fn spawn(&self, runtime: &Runtime, context: &ClientContext, seed: u64) {
        let mut rng = StdRng::seed_from_u64(seed);
        for index in 0..INSTANCES {
            runtime.spawn(self.clone().run_client(
                index,
                context.clone(),
                StdRng::seed_from_u64(rng.random()),
            ));
        }
        runtime.spawn(self.clone().run_incidents(context.checker.clone(), rng));
    }

    /// Each incident hits some instances immediately, and sometimes more of them halfway through. It ends for one
    /// instance after the other.
    async fn run_incidents(self, checker: InvariantChecker, mut rng: StdRng) {
        sleep(Duration::from_millis(QUIET_START_MS)).await;
        loop {
            let failing_port = if rng.random() { PortState::Refusing } else { PortState::Dropping };
            let (name, port, is_silent) = match rng.random_range(0..5) {
                0 => ("a firewall", failing_port, false),
                1 => ("a pause", PortState::Accepting, true),
                _ => ("a crash or partition", failing_port, true),
            };
            let first = [1, 2, 2, 3, 4, INSTANCES][rng.random_range(0..6)];
            let total = if rng.random_bool(0.3) { INSTANCES.min(first + 2) } else { first };
            let mut victims: Vec<usize> = (0..INSTANCES).collect();
            victims.shuffle(&mut rng);
            for wave in [&victims[..first], &victims[first..total]] {
                checker.trace(format!("{name} hits the probed instances {wave:?}: {port:?}"));
                wave.iter().for_each(|index| self.set_state(*index, port, is_silent));
                sleep(INCIDENT / 2).await;
            }
            for index in &victims[..total] {
                self.set_state(*index, PortState::Accepting, false);
                sleep(Duration::from_millis(300)).await;
            }
            sleep(CALM).await;
        }
    }

    fn set_state(&self, index: usize, port: PortState, is_silent: bool) {
        let instance = &mut lock(&self.0).instances[index];
        instance.port = port;
        instance.is_silent = is_silent;
    }

    async fn run_client(self, index: usize, context: ClientContext, mut rng: StdRng) {
        sleep(INTERVAL.mul_f64(rng.random())).await;
        let mut node_index = rng.random_range(0..context.nodes.len());
        let mut is_registered = false;
        loop {
            if lock(&self.0).instances[index].is_silent {
                sleep(INTERVAL).await;
                continue;
            }
            let sent_ms = context.now_ms.load(Ordering::Relaxed);
            match send_heartbeat(&context, context.nodes[node_index], index, is_registered).await {
                Some(200 | 204) => {
                    is_registered = true;
                    self.record_heartbeat(index, sent_ms);
                    sleep(INTERVAL).await;
                }
                Some(404) => is_registered = false,
                _ => {
                    node_index = (node_index + 1) % context.nodes.len();
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    fn record_heartbeat(&self, index: usize, sent_ms: u64) {
        let instance = &mut lock(&self.0).instances[index];
        instance.heartbeat_ms = sent_ms;
        instance.may_be_removed = false;
        instance.removable_ms = None;
    }

    pub fn check(&self, now_ms: u64, hosts: &[SimHost], faults: &FaultInjector, checker: &InvariantChecker) {
        let mut state = lock(&self.0);
        for address in state.foreign_probes.drain(..) {
            checker.record_violation(format!("a node probed {address}, which is not in {NETWORK}"));
        }
        // A jump makes recent removals old, so that they no longer count.
        state.track_permission(now_ms, hosts.iter().any(|host| host.had_clock_jump));
        state.observe_removals(now_ms, hosts, checker);

        let is_leader =
            |host: &&SimHost| host.consensus().is_some_and(|node| node.status().role == Role::Leader);
        let leader = hosts.iter().find(is_leader).map(|host| host.id);
        let stable_since_ms = faults.fault_free_since_ms().zip(checker.elected_ms());
        let stable_since_ms = stable_since_ms.map(|(healed_ms, elected_ms)| healed_ms.max(elected_ms));
        state.check_detection(now_ms, leader.zip(stable_since_ms), checker);
    }
}

impl ModelState {
    fn track_permission(&mut self, now_ms: u64, had_clock_jump: bool) {
        let accepting =
            self.instances.iter().filter(|instance| instance.port == PortState::Accepting).count();
        let listed = self.instances.iter().filter(|instance| instance.is_listed).count();
        let is_half_accepting = accepting * 2 >= if had_clock_jump { listed } else { INSTANCES };
        for instance in &mut self.instances {
            let is_failing_alone = instance.port != PortState::Accepting && is_half_accepting;
            instance.failing_alone_ms = is_failing_alone.then(|| instance.failing_alone_ms.unwrap_or(now_ms));
            let min_failing_ms = if instance.port == PortState::Dropping { MIN_DROPPING_MS } else { 0 };
            instance.may_be_removed |= now_ms > instance.heartbeat_ms + MIN_SILENCE_MS
                && instance.failing_alone_ms.is_some_and(|since_ms| now_ms >= since_ms + min_failing_ms);
        }
    }

    fn observe_removals(&mut self, now_ms: u64, hosts: &[SimHost], checker: &InvariantChecker) {
        let newest = hosts.iter().filter_map(SimHost::machine).max_by_key(|machine| machine.last_applied());
        let Some(newest) = newest.filter(|machine| machine.last_applied() > self.index) else { return };
        self.index = newest.last_applied();
        for (index, instance) in self.instances.iter_mut().enumerate() {
            let is_listed = newest.with_registry(|registry| registry.get(&key(index)).is_some());
            if instance.is_listed && !is_listed {
                checker.trace(format!("probed-{index} is removed"));
                instance.baselines.clear();
                if !instance.may_be_removed && now_ms < instance.heartbeat_ms + LEASE_MS {
                    checker.record_violation(format!("probed-{index} was removed without evidence"));
                }
            }
            instance.is_listed = is_listed;
        }
    }

    /// `leadership` is the leader, and since when the cluster has been stable.
    fn check_detection(
        &mut self,
        now_ms: u64,
        leadership: Option<(NodeId, u64)>,
        checker: &InvariantChecker,
    ) {
        let is_known = |instance: &ProbedInstance| {
            instance.is_listed && leadership.is_some_and(|(leader, _)| instance.baselines.contains(&leader))
        };
        let is_witness =
            |instance: &&ProbedInstance| is_known(instance) && instance.port == PortState::Accepting;
        let has_witnesses = self.instances.iter().filter(is_witness).count() * 2 >= INSTANCES;
        for (index, instance) in self.instances.iter_mut().enumerate() {
            let is_dead = instance.is_silent && instance.port != PortState::Accepting;
            let is_removable = is_dead && has_witnesses && is_known(instance);
            instance.removable_ms = is_removable.then(|| instance.removable_ms.unwrap_or(now_ms));
            if let Some((since_ms, (_, stable_since_ms))) = instance.removable_ms.zip(leadership)
                && now_ms > since_ms.max(stable_since_ms) + MAX_DETECTION_MS
            {
                checker.record_violation(format!(
                    "probed-{index} has been dead since {since_ms}, but is listed"
                ));
            }
        }
    }
}

struct SimInstanceConnector {
    model: ProbeModel,
    node: NodeId,
}

impl InstanceConnector for SimInstanceConnector {
    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, ProbeResult> {
        let mut state = lock(&self.model.0);
        let Some(index) = (0..INSTANCES).find(|index| address_of(*index) == address) else {
            state.foreign_probes.push(address);
            return Box::pin(pending());
        };
        let instance = &mut state.instances[index];
        let result = match instance.port {
            PortState::Accepting => ProbeResult::Accepted,
            PortState::Refusing => ProbeResult::Refused,
            PortState::Dropping => return Box::pin(pending()),
        };
        instance.baselines.extend((result == ProbeResult::Accepted).then_some(self.node));
        Box::pin(async move {
            sleep(Duration::from_millis(1)).await;
            result
        })
    }
}

fn address_of(index: usize) -> SocketAddr {
    (Ipv4Addr::new(127, 2, 0, 1 + index as u8), 8080).into()
}

fn key(index: usize) -> InstanceKey {
    let id = InstanceId::parse(&format!("probed-{index}")).expect("a valid instance ID");
    InstanceKey::new(AppName::parse(APP).expect("a valid application name"), id)
}

async fn send_heartbeat(
    context: &ClientContext,
    to: NodeId,
    index: usize,
    is_registered: bool,
) -> Option<u16> {
    let id = key(index).id;
    let builder = Request::builder().header(header::CONTENT_TYPE, "application/json");
    let request = if is_registered {
        builder.method(Method::PUT).uri(format!("/eureka/apps/{APP}/{id}")).body(Body::empty())
    } else {
        let address = address_of(index);
        let document = json!({"instance": {
            "instanceId": id.as_str(), "app": APP, "hostName": id.as_str(), "ipAddr": address.ip(), "status": "UP",
            "port": {"$": address.port(), "@enabled": "true"},
            "dataCenterInfo": {"@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", "name": "MyOwn"},
            "leaseInfo": {"durationInSecs": LEASE_MS / 1000, "renewalIntervalInSecs": INTERVAL.as_secs()},
        }});
        builder.method(Method::POST).uri(format!("/eureka/apps/{APP}")).body(Body::from(document.to_string()))
    };
    let (reply, response) = oneshot::channel();
    let request = request.expect("a request");
    drop(context.outbox.send(ClientRequest { from: None, to, request, reply, disconnect_delay_ms: 0 }));
    Some(timeout(REQUEST_TIMEOUT, response).await.ok()?.ok()?.status)
}
