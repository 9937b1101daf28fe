//! An application whose instances crash, pause, or are cut off or firewalled, and a model of what probes may and must
//! do about that. The model knows the state of every port, and checks both directions:
//!
//! - No instance leaves before its lease expires.
//! - An instance is marked only by a row of the table in `docs/reference/semantics.md`.
//! - Such an instance is marked within seconds, if the lease clock runs and the leader has the baselines.
//! - While another port accepts, only self-preservation keeps an expired instance `UP` whose port drops connections.
//! - The mark of an instance whose port accepts is cleared within seconds.
//! - A fault of the registry holds an instance whose port accepts. A frozen node holds all of them if none accepts.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Body;
use axum::http::{Method, Request, StatusCode, header};
use futures_util::future::{BoxFuture, pending};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use rs_registry::leases::probes::{CheckResult, ConnectionHeartbeats, HealthUrl, InstanceConnector};
use rs_registry::raft::Role;
use rs_registry_core::registry::{AppName, InstanceId, InstanceKey, ProbeMark, ProbeResult};
use rs_registry_support::runtime::lock;
use serde_json::json;
use tokio::runtime::Runtime;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::client::{ClientContext, ClientRequest, REQUEST_TIMEOUT};
use super::fault_kinds::{FaultKind, TargetNodes};
use super::faults::{FaultInjector, QUIET_START_MS};
use super::host::SimHost;
use super::invariants::InvariantChecker;
use super::lease_model::HoldLimits;
use super::network::NodeId;

pub const APP: &str = "PROBED";
/// No other instance has an address in this network.
pub const NETWORK: &str = "127.2.0.0/24";
const INSTANCES: usize = 6;
const INTERVAL: Duration = Duration::from_secs(2);
/// Outlasts an incident, so that only probes hide these instances.
const LONG_LEASE_MS: u64 = 45_000;
/// Expires during an incident, unless it is held.
const SHORT_LEASE_MS: u64 = 15_000;
/// The leader has certainly noticed a fault or a gap that lasts this long.
const FAULT_DETECTION_MS: u64 = 7000;
/// The backoff after such a fault, less the time that the leader took to notice it.
const MIN_BACKOFF_MS: u64 = 1000;
const EXPIRY_LAG_MS: u64 = 2000;
const INCIDENT: Duration = Duration::from_secs(24);
const SCRIPTED_INCIDENT_MS: u64 = 10_000;
const CALM: Duration = Duration::from_secs(5);
/// The interval and 3 s, less a tolerance.
const MIN_SILENCE_MS: u64 = 4900;
/// A port that drops connections must do so for two rounds, while half of the others accept.
const MIN_DROPPING_MS: u64 = 2500;
/// The documented bound.
const MAX_DETECTION_MS: u64 = 2000 + 20_000;
/// The documented bound for a killed process.
const MAX_KILL_DETECTION_MS: u64 = 3000;
/// Two probes of a marked instance, and one that times out.
const MAX_RECOVERY_MS: u64 = 8000;
/// A proposal can be committed this long after its probes, as when its leader is elected again.
const MAX_COMMIT_DELAY_MS: u64 = 20_000;
/// How long the cluster counts a removed instance.
const REMOVAL_RETENTION_MS: i64 = 600_000;
const RETRY_DELAY: Duration = Duration::from_millis(20);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum PortState {
    #[default]
    Accepting,
    Refusing,
    Dropping,
}

/// Replaces the random incidents: at [`SCRIPTED_INCIDENT_MS`], the ports of the last `victims` instances fail permanently.
#[derive(Debug, Clone, Copy)]
pub struct ScriptedIncident {
    pub victims: usize,
    pub port: PortState,
    pub is_silent: bool,
}

#[derive(Default)]
struct ProbedInstance {
    port: PortState,
    is_silent: bool,
    /// When its last acknowledged heartbeat was sent.
    heartbeat_ms: u64,
    is_listed: bool,
    mark: Option<ProbeMark>,
    /// When its port last refused while half accepted.
    refused_alone_ms: Option<u64>,
    /// The nodes whose current process it has accepted since it was last registered.
    baselines: BTreeSet<NodeId>,
    /// The nodes whose current process had a baseline when it was last removed.
    remembered_by: BTreeSet<NodeId>,
    /// The log time at which it was last seen in the registry.
    listed_log_ms: Option<i64>,
    /// It was absent across a clock jump, so the cluster may take it for another instance's replacement.
    looks_new: bool,
    connection: Option<Connection>,
    /// When it closed its connection after its last heartbeat, having reused it.
    closed_ms: Option<u64>,
    /// The leader has had enough witnesses ever since.
    is_close_witnessed: bool,
    /// Since when its port has failed with enough witnesses for a late heartbeat.
    failing_alone_ms: Option<u64>,
    may_be_marked: bool,
    /// Since when the leader has had all that it needs to mark it.
    markable_ms: Option<u64>,
    /// The same whatever its heartbeats.
    not_serving_ms: Option<u64>,
    /// Since when the leader has had all that it needs to mark it once its lease expires.
    witnessed_ms: Option<u64>,
    /// When its port last failed, and when it last accepted.
    failed_ms: u64,
    accepted_ms: u64,
    must_be_held_until_ms: u64,
}

impl ProbedInstance {
    fn is_up(&self) -> bool {
        self.is_listed && self.mark.is_none()
    }
}

/// The connection that carried an instance's last heartbeat.
struct Connection {
    node: NodeId,
    at_node: ConnectionHeartbeats,
    heartbeats: u32,
    /// The heartbeats that the node has been notified of.
    reported: u32,
    is_closed: bool,
}

#[derive(Default)]
struct ModelState {
    instances: [ProbedInstance; INSTANCES],
    /// The ports of a [scripted cluster](super::scripted_cluster), which this model does not check.
    scripted_ports: BTreeMap<SocketAddr, PortState>,
    /// The status of each scripted health endpoint. `None` never responds.
    scripted_statuses: BTreeMap<SocketAddr, Option<StatusCode>>,
    foreign_probes: Vec<SocketAddr>,
    /// The highest log index that a node has been seen to apply.
    index: u64,
    /// When that index last grew.
    committed_ms: u64,
    /// Since when each follower has been frozen or overloaded.
    faults_ms: BTreeMap<NodeId, u64>,
}

#[derive(Clone, Default)]
pub struct ProbeModel(Arc<Mutex<ModelState>>);

impl ProbeModel {
    /// The connector of a node's new process.
    pub fn connector(&self, node: NodeId) -> Arc<dyn InstanceConnector> {
        for instance in &mut lock(&self.0).instances {
            instance.baselines.remove(&node);
            instance.remembered_by.remove(&node);
            instance.connection.take_if(|connection| connection.node == node);
        }
        Arc::new(SimInstanceConnector { model: self.clone(), node })
    }

    pub fn set_scripted_port(&self, address: SocketAddr, port: PortState) {
        lock(&self.0).scripted_ports.insert(address, port);
    }

    pub fn set_scripted_status(&self, address: SocketAddr, status: Option<StatusCode>) {
        lock(&self.0).scripted_statuses.insert(address, status);
    }

    pub fn spawn(
        &self,
        runtime: &Runtime,
        context: &ClientContext,
        seed: u64,
        incident: Option<ScriptedIncident>,
    ) {
        let mut rng = StdRng::seed_from_u64(seed);
        for index in 0..INSTANCES {
            runtime.spawn(self.clone().run_client(
                index,
                context.clone(),
                StdRng::seed_from_u64(rng.random()),
            ));
        }
        match incident {
            Some(incident) => runtime.spawn(self.clone().run_scripted_incident(incident)),
            None => runtime.spawn(self.clone().run_incidents(context.checker.clone(), rng)),
        };
    }

    async fn run_scripted_incident(self, incident: ScriptedIncident) {
        sleep(Duration::from_millis(SCRIPTED_INCIDENT_MS)).await;
        for index in INSTANCES - incident.victims..INSTANCES {
            self.set_state(index, incident.port, incident.is_silent);
        }
    }

    /// Each incident hits some instances immediately, and sometimes more of them halfway through. It ends for one
    /// instance after the other.
    async fn run_incidents(self, checker: InvariantChecker, mut rng: StdRng) {
        sleep(Duration::from_millis(QUIET_START_MS)).await;
        loop {
            let failing_port = if rng.random() { PortState::Refusing } else { PortState::Dropping };
            let (name, port, is_silent, closes_connection) = match rng.random_range(0..7) {
                0 => ("a firewall", failing_port, false, false),
                1 => ("a pause", PortState::Accepting, true, false),
                2 => ("a restarted proxy", PortState::Accepting, false, true),
                3 => ("a restarted proxy and a firewall", PortState::Dropping, false, true),
                4 => ("a kill", PortState::Refusing, true, true),
                5 if failing_port == PortState::Dropping => ("a killed container", failing_port, true, true),
                _ => ("a crash or partition", failing_port, true, false),
            };
            let first = [1, 2, 2, 3, 4, INSTANCES][rng.random_range(0..6)];
            let total = if rng.random_bool(0.3) { INSTANCES.min(first + 2) } else { first };
            let mut victims: Vec<usize> = (0..INSTANCES).collect();
            victims.shuffle(&mut rng);
            for wave in [&victims[..first], &victims[first..total]] {
                checker.trace(format!("{name} hits the probed instances {wave:?}: {port:?}"));
                for index in wave {
                    self.set_state(*index, port, is_silent);
                    if let Some(connection) = &mut lock(&self.0).instances[*index].connection {
                        connection.is_closed |= closes_connection;
                    }
                }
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
                    self.record_heartbeat(index, sent_ms, is_registered.then_some(context.nodes[node_index]));
                    is_registered = true;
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

    /// `renewed_at` is `None` for a registration.
    fn record_heartbeat(&self, index: usize, sent_ms: u64, renewed_at: Option<NodeId>) {
        let instance = &mut lock(&self.0).instances[index];
        let reused = instance.connection.take().filter(|connection| Some(connection.node) == renewed_at);
        instance.connection = reused.or(renewed_at.map(|node| Connection {
            node,
            at_node: ConnectionHeartbeats::default(),
            heartbeats: 0,
            reported: 0,
            is_closed: false,
        }));
        if let Some(connection) = &mut instance.connection {
            connection.heartbeats += 1;
        }
        instance.closed_ms = None;
        instance.heartbeat_ms = sent_ms;
        instance.may_be_marked = false;
        instance.markable_ms = None;
        instance.witnessed_ms = None;
        instance.must_be_held_until_ms = 0;
    }

    /// `disturbed_ms` is when the lease clock may last have paused or restarted, if the path model runs.
    pub fn check(
        &self,
        now_ms: u64,
        hosts: &[SimHost],
        faults: &FaultInjector,
        checker: &InvariantChecker,
        limits: HoldLimits,
        disturbed_ms: Option<u64>,
    ) {
        let mut state = lock(&self.0);
        for address in state.foreign_probes.drain(..) {
            checker.record_violation(format!("a node probed {address}, which is not in {NETWORK}"));
        }
        let is_leader = |host: &&SimHost| host.status().is_some_and(|status| status.role == Role::Leader);
        state.report_connections(now_ms, hosts);
        let size = state.known_size(hosts);
        state.track_permission(now_ms, size);
        state.track_holds(now_ms, hosts, faults, checker, limits.path_ms);
        state.observe_removals(now_ms, hosts, checker);

        let leader = hosts.iter().find(is_leader).map(|host| host.id);
        let stable_since_ms = faults.fault_free_since_ms().zip(checker.elected_ms());
        let stable_since_ms = stable_since_ms.map(|(healed_ms, elected_ms)| healed_ms.max(elected_ms));
        state.check_detection(now_ms, leader.zip(stable_since_ms.or(disturbed_ms)), limits, checker);
        state.check_kill_detection(now_ms, leader.zip(stable_since_ms), checker);
    }
}

impl ModelState {
    fn report_connections(&mut self, now_ms: u64, hosts: &[SimHost]) {
        for (index, instance) in self.instances.iter_mut().enumerate() {
            let Some(connection) = &mut instance.connection else { continue };
            let Some(host) = hosts.iter().find(|host| host.id == connection.node) else { continue };
            for _ in std::mem::replace(&mut connection.reported, connection.heartbeats)..connection.heartbeats
            {
                host.with_prober(|prober| {
                    prober.record_heartbeat(&connection.at_node, &key(index), None);
                });
            }
            if connection.is_closed {
                host.with_prober(|prober| prober.record_close(&connection.at_node));
                instance.closed_ms = (connection.heartbeats > 1).then_some(now_ms);
                instance.is_close_witnessed = true;
                instance.connection = None;
            }
        }
    }

    /// The instances that every node must count. After a clock jump, the log's removals look old, so a node can only
    /// count those that its own process knew of.
    fn known_size(&self, hosts: &[SimHost]) -> usize {
        if !hosts.iter().any(|host| host.had_clock_jump) {
            // One that has never registered is no part of what semantics.md calls "the whole application".
            return self.instances.iter().filter(|instance| instance.listed_log_ms.is_some()).count();
        }
        let running = || hosts.iter().filter(|host| host.machine().is_some());
        let is_known = |instance: &&ProbedInstance| {
            instance.is_listed || running().all(|host| instance.remembered_by.contains(&host.id))
        };
        let listed = self.instances.iter().filter(|instance| instance.is_listed).count();
        let replacements = self.instances.iter().filter(|instance| instance.looks_new).count();
        self.instances.iter().filter(is_known).count().saturating_sub(replacements).max(listed)
    }

    fn track_permission(&mut self, now_ms: u64, size: usize) {
        let accepting =
            self.instances.iter().filter(|instance| instance.port == PortState::Accepting).count();
        for (index, instance) in self.instances.iter_mut().enumerate() {
            if instance.port == PortState::Refusing && accepting * 2 >= size {
                instance.refused_alone_ms = Some(now_ms);
            }
            let is_failing_alone = permits_mark(instance.port, accepting, size);
            instance.failing_alone_ms = is_failing_alone.then(|| instance.failing_alone_ms.unwrap_or(now_ms));
            let min_failing_ms = if instance.port == PortState::Dropping { MIN_DROPPING_MS } else { 0 };
            let is_suspect = now_ms > instance.heartbeat_ms + MIN_SILENCE_MS
                || (instance.closed_ms.is_some() && accepting * 2 >= size);
            let has_expired = now_ms >= instance.heartbeat_ms + lease_ms(index);
            instance.may_be_marked |= has_expired && instance.port == PortState::Dropping && accepting > 0;
            instance.may_be_marked |= is_suspect
                && instance.failing_alone_ms.is_some_and(|since_ms| now_ms >= since_ms + min_failing_ms);
        }
    }

    /// Extends the holds that a gap, or the fault of a member, certainly requires.
    fn track_holds(
        &mut self,
        now_ms: u64,
        hosts: &[SimHost],
        faults: &FaultInjector,
        checker: &InvariantChecker,
        max_hold_ms: u64,
    ) {
        let previous = std::mem::take(&mut self.faults_ms);
        let mut frozen_ms = None;
        for (kind, nodes) in faults.active() {
            // A sole voter keeps its quorum. It rejects writes and pauses the lease clock, which is no gap.
            if matches!(kind, FaultKind::StallDisk(_))
                && checker.voters().iter().all(|voters| voters.len() == 1)
            {
                self.committed_ms = now_ms;
            }
            let is_frozen = matches!(kind, FaultKind::Pause(TargetNodes::Follower) | FaultKind::CutPower(_));
            if is_frozen || matches!(kind, FaultKind::Overload(_)) && faults.active().count() == 1 {
                for node in nodes.iter().filter(|node| checker.is_member(**node)) {
                    let since_ms = previous.get(node).copied().unwrap_or(now_ms);
                    self.faults_ms.insert(*node, since_ms);
                    frozen_ms = frozen_ms.or(is_frozen.then_some(since_ms));
                }
            }
        }
        for instance in &mut self.instances {
            match instance.port {
                PortState::Accepting => instance.accepted_ms = now_ms,
                PortState::Refusing | PortState::Dropping => instance.failed_ms = now_ms,
            }
        }
        // Without a heartbeat or a witness since then, the application is below the floor, and nothing is evidence.
        let last_sign_ms = self.instances.iter().map(|other| other.accepted_ms.max(other.heartbeat_ms)).max();
        let short_leases = self
            .instances
            .iter()
            .enumerate()
            .filter(|(index, other)| other.is_listed && lease_ms(*index) == SHORT_LEASE_MS);
        let is_below_floor = short_leases.count() * 2 > INSTANCES;
        let fault_ms = self.faults_ms.values().copied().min();
        for (index, instance) in self.instances.iter_mut().enumerate() {
            let expiry_ms = instance.heartbeat_ms + lease_ms(index);
            let is_noticed = |since_ms: u64| since_ms + FAULT_DETECTION_MS <= now_ms.min(expiry_ms);
            let is_cut_off = is_below_floor && last_sign_ms <= Some(instance.heartbeat_ms + MIN_SILENCE_MS);
            let held_until_ms = if instance.failed_ms >= instance.heartbeat_ms {
                if is_cut_off && frozen_ms.is_some_and(is_noticed) { now_ms + 1 } else { 0 }
            } else if !hosts.iter().all(|host| host.is_retired() || instance.baselines.contains(&host.id)) {
                // semantics.md: "Without a baseline, a probe changes nothing, not even a hold."
                0
            } else if fault_ms.is_some_and(is_noticed) || is_noticed(self.committed_ms) {
                // One more lease, and the backoff.
                now_ms + lease_ms(index) + MIN_BACKOFF_MS
            } else {
                instance.must_be_held_until_ms
            };
            instance.must_be_held_until_ms = held_until_ms.min(expiry_ms + max_hold_ms);
        }
    }

    fn observe_removals(&mut self, now_ms: u64, hosts: &[SimHost], checker: &InvariantChecker) {
        let newest = hosts.iter().filter_map(SimHost::machine).max_by_key(|machine| machine.last_applied());
        let Some(newest) = newest.filter(|machine| machine.last_applied() > self.index) else { return };
        self.index = newest.last_applied();
        self.committed_ms = now_ms;
        for (index, instance) in self.instances.iter_mut().enumerate() {
            let lease = newest.with_registry(|registry| Some(registry.get(&key(index))?.lease));
            let is_listed = lease.is_some();
            let mark = lease.and_then(|lease| lease.mark);
            if mark != instance.mark {
                checker.trace(format!("probed-{index} has the mark {mark:?}"));
                let is_justified = match mark {
                    Some(ProbeMark::NotServing) => {
                        instance.refused_alone_ms.is_some_and(|at_ms| now_ms < at_ms + MAX_COMMIT_DELAY_MS)
                    }
                    Some(ProbeMark::Refused | ProbeMark::TimedOut) => instance.may_be_marked,
                    Some(ProbeMark::CheckFailed | ProbeMark::CheckFailedWidely) => false,
                    None => true,
                };
                if !is_justified {
                    checker.record_violation(format!("probed-{index} was marked without evidence"));
                }
            }
            let was_marked = std::mem::replace(&mut instance.mark, mark).is_some();
            if instance.is_listed && !is_listed {
                checker.trace(format!("probed-{index} is removed"));
                instance.remembered_by = std::mem::take(&mut instance.baselines);
                if now_ms < instance.heartbeat_ms + lease_ms(index) {
                    checker.record_violation(format!("probed-{index} was removed before its lease expired"));
                }
                if !was_marked && now_ms < instance.must_be_held_until_ms {
                    checker.record_violation(format!("probed-{index} expired, but a fault must hold it"));
                }
            }
            if is_listed {
                let log_ms = newest.with_registry(|registry| registry.now_ms());
                let absence_ms = instance.listed_log_ms.replace(log_ms).map(|before_ms| log_ms - before_ms);
                instance.looks_new |= !instance.is_listed && absence_ms > Some(REMOVAL_RETENTION_MS);
            }
            instance.is_listed = is_listed;
        }
    }

    /// A killed instance is marked sooner than a late heartbeat could explain, if the leader has the baselines.
    fn check_kill_detection(
        &mut self,
        now_ms: u64,
        leadership: Option<(NodeId, u64)>,
        checker: &InvariantChecker,
    ) {
        for index in 0..INSTANCES {
            let instance = &self.instances[index];
            let Some((closed_ms, (node, stable_since_ms))) = instance.closed_ms.zip(leadership) else {
                continue;
            };
            let is_stable = stable_since_ms + MAX_DETECTION_MS < closed_ms;
            let is_killed = instance.port == PortState::Refusing
                && instance.failing_alone_ms.is_some_and(|since_ms| since_ms <= closed_ms);
            let is_witness = |other: &ProbedInstance| {
                other.is_up() && other.baselines.contains(&node) && other.port == PortState::Accepting
            };
            let has_witnesses =
                self.instances.iter().filter(|other| is_witness(other)).count() * 2 >= INSTANCES;
            let is_known = instance.is_up() && instance.baselines.contains(&node);
            self.instances[index].is_close_witnessed &= has_witnesses;
            if is_stable
                && is_killed
                && is_known
                && self.instances[index].is_close_witnessed
                && now_ms > closed_ms + MAX_KILL_DETECTION_MS
            {
                checker.record_violation(format!("probed-{index} was killed at {closed_ms}, but is UP"));
            }
        }
    }

    /// `leadership` is the leader, and since when the cluster has been stable.
    fn check_detection(
        &mut self,
        now_ms: u64,
        leadership: Option<(NodeId, u64)>,
        limits: HoldLimits,
        checker: &InvariantChecker,
    ) {
        let is_known = |instance: &ProbedInstance| {
            instance.is_up() && leadership.is_some_and(|(leader, _)| instance.baselines.contains(&leader))
        };
        let is_witness =
            |instance: &&ProbedInstance| is_known(instance) && instance.port == PortState::Accepting;
        let witnesses = self.instances.iter().filter(is_witness).count();
        for (index, instance) in self.instances.iter_mut().enumerate() {
            let is_dead = instance.is_silent && instance.port != PortState::Accepting;
            let is_closed =
                instance.port == PortState::Refusing && witnesses * 2 >= INSTANCES && is_known(instance);
            instance.not_serving_ms = is_closed.then(|| instance.not_serving_ms.unwrap_or(now_ms));
            if let Some((since_ms, (_, stable_since_ms))) = instance.not_serving_ms.zip(leadership)
                && now_ms > since_ms.max(stable_since_ms) + MAX_DETECTION_MS
            {
                checker.record_violation(format!("probed-{index} has refused since {since_ms}, but is UP"));
            }

            let is_markable =
                is_dead && permits_mark(instance.port, witnesses, INSTANCES) && is_known(instance);
            instance.markable_ms = is_markable.then(|| instance.markable_ms.unwrap_or(now_ms));
            if let Some((since_ms, (_, stable_since_ms))) = instance.markable_ms.zip(leadership)
                && now_ms > since_ms.max(stable_since_ms) + MAX_DETECTION_MS
            {
                checker.record_violation(format!("probed-{index} has been dead since {since_ms}, but is UP"));
            }

            if let Some((_, stable_since_ms)) = leadership
                && instance.mark.is_some()
                && now_ms > instance.failed_ms.max(stable_since_ms) + MAX_RECOVERY_MS
            {
                checker.record_violation(format!("probed-{index} accepts probes, but is still marked"));
            }

            // semantics.md: "Without a baseline, a probe changes nothing, not even a hold."
            let is_witnessed = is_dead && is_known(instance) && witnesses > 0;
            instance.witnessed_ms = is_witnessed.then(|| instance.witnessed_ms.unwrap_or(now_ms));
            let max_hold_ms =
                if instance.port == PortState::Dropping { limits.self_preservation_ms } else { 0 };
            let max_listed_ms = MAX_DETECTION_MS.max(lease_ms(index) + max_hold_ms + EXPIRY_LAG_MS);
            if let Some((since_ms, (_, stable_since_ms))) = instance.witnessed_ms.zip(leadership)
                && now_ms > since_ms.max(stable_since_ms) + max_listed_ms
            {
                checker.record_violation(format!(
                    "probed-{index} has failed probes since {since_ms}, but is held"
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
        if let Some(port) = state.scripted_ports.get(&address) {
            return port.connect();
        }
        let Some(index) = (0..INSTANCES).find(|index| address_of(*index) == address) else {
            state.foreign_probes.push(address);
            return Box::pin(pending());
        };
        let instance = &mut state.instances[index];
        instance.baselines.extend((instance.port == PortState::Accepting).then_some(self.node));
        instance.port.connect()
    }

    fn check_health(&self, url: &HealthUrl) -> BoxFuture<'static, CheckResult> {
        let status =
            *lock(&self.model.0).scripted_statuses.get(&url.address).expect("it has asked for health checks");
        Box::pin(async move {
            sleep(Duration::from_millis(if status.is_some() { 1 } else { 2000 })).await;
            status.map_or(CheckResult::TimedOut, CheckResult::Status)
        })
    }

    fn file_limit(&self) -> u64 {
        u64::MAX
    }

    fn local_addresses(&self) -> io::Result<Vec<IpAddr>> {
        Ok(Vec::new())
    }
}

impl PortState {
    fn connect(self) -> BoxFuture<'static, ProbeResult> {
        let result = match self {
            PortState::Accepting => ProbeResult::Accepted,
            PortState::Refusing => ProbeResult::Refused,
            PortState::Dropping => return Box::pin(pending()),
        };
        Box::pin(async move {
            sleep(Duration::from_millis(1)).await;
            result
        })
    }
}

fn permits_mark(port: PortState, witnesses: usize, size: usize) -> bool {
    match port {
        PortState::Accepting => false,
        PortState::Refusing => witnesses > 0,
        PortState::Dropping => witnesses * 2 >= size,
    }
}

fn lease_ms(index: usize) -> u64 {
    if index < 2 { LONG_LEASE_MS } else { SHORT_LEASE_MS }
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
            "leaseInfo": {"durationInSecs": lease_ms(index) / 1000, "renewalIntervalInSecs": INTERVAL.as_secs()},
        }});
        builder.method(Method::POST).uri(format!("/eureka/apps/{APP}")).body(Body::from(document.to_string()))
    };
    let (reply, response) = oneshot::channel();
    let request = request.expect("a request");
    drop(context.outbox.send(ClientRequest { from: None, to, request, reply, disconnect_delay_ms: 0 }));
    Some(timeout(REQUEST_TIMEOUT, response).await.ok()?.ok()?.status)
}
