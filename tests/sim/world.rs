//! Runs one [`Scenario`]: a cluster, its clients and its faults, in one-millisecond steps.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rs_registry_support::runtime::simulate;
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, oneshot};

use super::availability::AvailabilityCheck;
use super::bug_injection::BugInjection;
use super::caller_model::CallerModel;
use super::client::{ClientContext, ClientRequest, SimClient};
use super::committed::CommittedLog;
use super::fault_kinds::FaultKind;
use super::faults::{FaultInjector, REPLACEMENT_NODE};
use super::host::{SimHost, SimResponse, SimSocket};
use super::invariants::{InvariantChecker, LATE_DISCONNECT_PREFIX, STEADY_PREFIX};
use super::lease_model::HoldLimits;
use super::network::{CLIENT_NETWORK_ID, NEIGHBOR_ID_OFFSET, NodeId, SimNetwork};
use super::path_model::PathModel;
use super::probe_model::ProbeModel;
use super::provisional_limit::ProvisionalLimitCheck;
use super::scenario::{Scenario, Topology};
use super::staleness_model::StalenessModel;
use super::{fleet, paused_runtime, sticky_client};

/// A second cluster, which must stay separate from the first.
const NEIGHBOR_NODES: &[NodeId] = &[NEIGHBOR_ID_OFFSET + 1, NEIGHBOR_ID_OFFSET + 2, NEIGHBOR_ID_OFFSET + 3];
/// A node that an operator adds and removes.
const JOINING_NODE: NodeId = 6;
/// The operator starts no membership changes after this time.
const LAST_CHANGE_MS: u64 = 80_000;
/// The number of clients that fill the log, so that it is purged every second or two.
const WRITERS: usize = 2;
/// Time allowed for all nodes to converge at the end of a run.
const CONVERGENCE_TIMEOUT_MS: u64 = 1000;
/// Interval between invariant checks.
const CHECK_INTERVAL_MS: u64 = 10;

pub struct RunResult {
    pub violations: Vec<String>,
    pub trace: Vec<String>,
    /// The number of nodes that had compared their state with a peer by the end of the run.
    pub compared: usize,
    /// The nodes that stopped because their state diverged.
    #[cfg_attr(not(feature = "injected-bugs"), expect(dead_code, reason = "used only with injected bugs"))]
    pub stopped: Vec<NodeId>,
    /// The number of times a node was outvoted and quarantined its state.
    pub quarantines: usize,
    /// The number of times a node restored its state from a peer's snapshot at startup.
    pub restores: usize,
    /// The number of times the operator had to choose which state to keep.
    pub interventions: usize,
    pub last_term: u64,
}

struct World {
    now_ms: Arc<AtomicU64>,
    network: SimNetwork,
    cluster: SimCluster,
    neighbor: Option<SimCluster>,
    clients: Runtime,
    client_network: ClientNetwork,
    faults: FaultInjector,
    paths: Option<PathModel>,
    probes: Option<ProbeModel>,
    callers: CallerModel,
}

/// A cluster's nodes and their invariant checks.
struct SimCluster {
    hosts: Vec<SimHost>,
    checker: InvariantChecker,
    committed: CommittedLog,
}

/// Carries requests and responses between clients and nodes.
struct ClientNetwork {
    outbox: mpsc::UnboundedReceiver<ClientRequest>,
    in_transit: BTreeMap<(u64, u64), ClientMessage>,
    next_seq: u64,
    in_flight: Vec<InFlightRequest>,
    /// Requests to hosts without power. Each hangs until its client gives up, or the host boots and resets it.
    hanging: Vec<(NodeId, oneshot::Sender<SimResponse>)>,
}

struct InFlightRequest {
    socket: Arc<SimSocket>,
    /// Receives the node's response.
    response_rx: oneshot::Receiver<SimResponse>,
    /// Forwards the response to the client.
    reply: oneshot::Sender<SimResponse>,
    disconnect_delay_ms: u64,
    /// When the client abandoned the request.
    abandoned_ms: Option<u64>,
}

enum ClientMessage {
    Request(Box<ClientRequest>),
    Response(SimResponse, oneshot::Sender<SimResponse>),
}

/// Runs a scenario to completion, or until an invariant is violated.
pub fn run(scenario: &Scenario) -> RunResult {
    let Scenario { seed, topology, features, bug, .. } = *scenario;
    simulate(seed);
    let mut rng = StdRng::seed_from_u64(seed);
    let nodes = topology.nodes();
    let may_change_members = topology.founders() > 1;
    let limits = features.hold_limits(scenario.round_trip_ms);
    let checker = InvariantChecker::new(limits, bug.diverging_node());
    checker.trace(format!("{topology:?} with {features:?}"));
    let network = SimNetwork::new(rng.random());
    network.set_round_trip(scenario.round_trip_ms);
    let (outbox, received) = mpsc::unbounded_channel();
    let now_ms = Arc::new(AtomicU64::new(0));
    let paused_node = Arc::new(AtomicU64::new(0));
    let context = ClientContext {
        nodes: nodes.to_vec(),
        outbox,
        now_ms: now_ms.clone(),
        paused_node: paused_node.clone(),
        checker: checker.clone(),
        round_trip_ms: scenario.round_trip_ms,
    };
    let faults = FaultInjector::new(rng.random(), scenario, network.clone(), checker.clone(), paused_node);
    let mut new_cluster = |nodes, settings: &[_], checker| SimCluster {
        hosts: hosts(nodes, settings, bug, &network, &mut rng),
        checker,
        committed: CommittedLog::default(),
    };
    let short_log =
        faults.includes(|kind| matches!(kind, FaultKind::PauseAcrossPurge(_) | FaultKind::Corrupt(..)));
    let settings = features.settings(short_log);
    let mut cluster = new_cluster(nodes, &settings, checker.clone());
    let mut neighbor_settings = settings.clone();
    // A new node has no cluster ID yet, so only the name can tell it which cluster is its own.
    if faults.replaced_member().is_some() {
        neighbor_settings.push(("cluster_name", "neighbor".to_owned()));
    }
    let neighbor = (topology != Topology::SingleNode
        && faults.includes(|kind| kind == FaultKind::SwapClusters))
    .then(|| new_cluster(NEIGHBOR_NODES, &neighbor_settings, InvariantChecker::new(limits, None)));
    let clients = clients(&context, &mut rng);
    if let Some(neighbor) = &neighbor {
        let context = ClientContext {
            nodes: NEIGHBOR_NODES.to_vec(),
            checker: neighbor.checker.clone(),
            ..context.clone()
        };
        clients.spawn(SimClient::new("neighbour", &context, rng.random()).renew_forever());
        // The check of log time needs entries more often than one client renews.
        clients.spawn(SimClient::new("neighbor-counter", &context, seed).increment_counter());
    }
    if topology.founders() < nodes.len() {
        cluster.hosts.iter_mut().for_each(|host| host.configure_growth(nodes, topology.founders()));
    }
    if topology == Topology::Growing {
        clients.spawn(SimClient::new("operator", &context, rng.random()).promote_learners());
    }
    if may_change_members && faults.includes(|kind| kind == FaultKind::AbandonedMemberChange) {
        let settings = [settings.as_slice(), &[("join", "true".to_owned())]].concat();
        let members = [nodes, &[JOINING_NODE]].concat();
        cluster.hosts.push(SimHost::new(JOINING_NODE, &members, &network, rng.random(), bug, &settings));
        let operator = SimClient::new("operator", &context, rng.random());
        clients.spawn(operator.change_members(JOINING_NODE, LAST_CHANGE_MS));
    }
    if may_change_members && let Some(replaced) = faults.replaced_member() {
        let settings = [settings.as_slice(), &[("replaces", replaced.to_string())]].concat();
        let members: Vec<_> =
            nodes.iter().map(|id| if *id == replaced { REPLACEMENT_NODE } else { *id }).collect();
        let mut spare = SimHost::new(REPLACEMENT_NODE, &members, &network, rng.random(), bug, &settings);
        spare.retire();
        cluster.hosts.push(spare);
    }
    if short_log {
        for index in 0..WRITERS {
            clients.spawn(
                SimClient::new(&format!("writer-{index}"), &context, rng.random()).register_repeatedly(),
            );
        }
    }
    if faults.includes(|kind| matches!(kind, FaultKind::EmptyDisk(_) | FaultKind::StaleDisk(_))) {
        clients.spawn(SimClient::new("reader", &context, rng.random()).read_all_instances());
    }
    if faults.includes(|kind| kind == FaultKind::SlowReconnect) {
        clients.spawn(SimClient::new("impatient", &context, rng.random()).update_impatiently());
    }
    fleet::spawn(&clients, &context, rng.random(), scenario);
    let paths = features.lease_holds.then(|| PathModel::new(limits));
    if let Some(model) = &paths {
        sticky_client::spawn(&clients, &context, model, rng.random());
    }
    let callers = CallerModel::spawn(&clients, &context, rng.random(), limits.path_ms);
    let probes = features.probes.then(|| network.probes());
    if let Some(model) = &probes {
        model.spawn(&clients, &context, rng.random(), scenario.probe_incident);
    }
    let client_network = ClientNetwork {
        outbox: received,
        in_transit: BTreeMap::new(),
        next_seq: 0,
        in_flight: Vec::new(),
        hanging: Vec::new(),
    };
    let mut world =
        World { now_ms, network, cluster, neighbor, clients, client_network, faults, paths, probes, callers };
    world.run(scenario.run_ms, limits);
    let (mut violations, trace) = checker.report();
    if let Some(neighbor) = &world.neighbor {
        let (neighbor_violations, _) = neighbor.checker.report();
        violations.extend(
            neighbor_violations.into_iter().map(|violations| format!("the other cluster: {violations}")),
        );
    }
    let hosts = &world.cluster.hosts;
    let compared = hosts.iter().filter(|host| host.compared_index() > 0).count();
    let stopped = hosts.iter().filter(|host| host.divergence().is_some()).map(|host| host.id).collect();
    let quarantines = hosts.iter().map(|host| host.quarantines).sum();
    let restores = hosts.iter().map(|host| host.restores).sum();
    let interventions = world.faults.corrupter.interventions;
    let terms = hosts.iter().filter_map(SimHost::status).map(|status| status.term);
    let last_term = terms.max().unwrap_or(0);
    RunResult { violations, trace, compared, stopped, quarantines, restores, interventions, last_term }
}

fn hosts(
    nodes: &[NodeId],
    settings: &[(&'static str, String)],
    bug: BugInjection,
    network: &SimNetwork,
    rng: &mut StdRng,
) -> Vec<SimHost> {
    nodes.iter().map(|id| SimHost::new(*id, nodes, network, rng.random(), bug, settings)).collect()
}

fn clients(context: &ClientContext, rng: &mut StdRng) -> Runtime {
    let runtime = paused_runtime(rng.random());
    let forwarding_delay = Duration::from_millis(context.round_trip_ms / 2);
    let mut client = |id: &str| SimClient::new(id, context, rng.random());
    for index in 0..4 {
        runtime.spawn(client(&format!("{STEADY_PREFIX}-{index}")).renew_forever());
        runtime.spawn(client(&format!("crashing-{index}")).crash_sometimes());
        runtime.spawn(client(&format!("news-{index}")).update_repeatedly(forwarding_delay));
        // These do not wait, so their stale writes can win, and their next heartbeats must repair that.
        runtime.spawn(client(&format!("{LATE_DISCONNECT_PREFIX}-{index}")).update_repeatedly(Duration::ZERO));
    }
    for index in 0..2 {
        runtime.spawn(client(&format!("last-moment-{index}")).renew_near_expiry());
        runtime.spawn(client(&format!("canceller-{index}")).cancel_sometimes());
        runtime.spawn(client(&format!("counter-{index}")).increment_counter());
        runtime.spawn(client(&format!("counter-{index}")).read_linearizable());
    }
    runtime.spawn(client("overridden").override_status());
    runtime
}

impl World {
    fn run(&mut self, run_ms: u64, limits: HoldLimits) {
        for cluster in self.clusters() {
            cluster.hosts.iter_mut().for_each(SimHost::start);
        }
        let mut availability = AvailabilityCheck::default();
        let mut provisional_limit = ProvisionalLimitCheck::default();
        let mut staleness = StalenessModel::default();
        for now_ms in 1..=run_ms {
            self.step(now_ms);
            staleness.observe(now_ms, &self.cluster.hosts, &self.network, &self.cluster.checker);
            if now_ms % CHECK_INTERVAL_MS == 0 {
                availability.check(
                    now_ms,
                    &self.cluster.hosts,
                    &self.network,
                    &self.faults,
                    &self.cluster.checker,
                );
                for cluster in self.clusters() {
                    cluster.checker.check(now_ms, &cluster.hosts);
                }
                staleness.check(now_ms, &self.cluster.hosts, &self.cluster.checker);
                provisional_limit.check(now_ms, &self.cluster.hosts, &self.cluster.checker);
                self.callers.check(now_ms, &self.cluster.hosts, &self.cluster.checker);
                if let Some(paths) = &self.paths {
                    paths.check(now_ms, &self.cluster.hosts, &self.faults, &self.cluster.checker);
                }
                if let Some(probes) = &self.probes {
                    let disturbed_ms = self.paths.as_ref().map(PathModel::disturbed_ms);
                    probes.check(
                        now_ms,
                        &self.cluster.hosts,
                        &self.faults,
                        &self.cluster.checker,
                        limits,
                        disturbed_ms,
                    );
                }
                if self.clusters().any(|cluster| cluster.checker.has_violations()) {
                    return;
                }
            }
        }
        self.settle(run_ms);
        for cluster in self.clusters() {
            cluster.checker.check_final(&cluster.hosts);
        }
    }

    fn clusters(&mut self) -> impl Iterator<Item = &mut SimCluster> {
        [&mut self.cluster].into_iter().chain(&mut self.neighbor)
    }

    /// Lets the nodes converge while the clients are paused.
    fn settle(&mut self, run_ms: u64) {
        for now_ms in run_ms + 1..run_ms + CONVERGENCE_TIMEOUT_MS {
            if self.clusters().all(|cluster| cluster.checker.have_converged(&cluster.hosts)) {
                return;
            }
            self.network.deliver(now_ms);
            for cluster in self.clusters() {
                cluster.hosts.iter_mut().for_each(|host| host.step(now_ms));
            }
        }
    }

    fn step(&mut self, now_ms: u64) {
        self.now_ms.store(now_ms, Ordering::Relaxed);
        self.faults.step(now_ms, &mut self.cluster.hosts);
        let is_swap = |kind| matches!(kind, FaultKind::SwapMembers(_) | FaultKind::SwapClusters);
        // The path model runs whenever the holds are enabled.
        if self.paths.is_none() && self.faults.active().any(|(kind, _)| is_swap(kind)) {
            self.cluster.checker.record_unheld_fault(now_ms);
        }
        let calm_since_ms = self.faults.fault_free_since_ms();
        self.network.deliver(now_ms);
        let Self { client_network, cluster, neighbor, network, .. } = self;
        client_network.deliver(now_ms, network, || {
            cluster.hosts.iter().chain(neighbor.iter().flat_map(|other| &other.hosts))
        });
        for cluster in self.clusters() {
            cluster.checker.set_time(now_ms, calm_since_ms);
            cluster.step(now_ms);
        }
        self.clients.block_on(async { tokio::time::sleep(Duration::from_millis(1)).await });
        self.client_network.collect(now_ms, &self.network);
    }
}

impl SimCluster {
    fn step(&mut self, now_ms: u64) {
        for host in &mut self.hosts {
            if host.id == JOINING_NODE && self.checker.was_removed(JOINING_NODE) {
                host.retire();
            }
            host.step(now_ms);
        }
        self.committed.check(now_ms, &self.hosts, &self.checker);
    }
}

impl ClientNetwork {
    fn deliver<'h, I: Iterator<Item = &'h SimHost>>(
        &mut self,
        now_ms: u64,
        network: &SimNetwork,
        hosts: impl Fn() -> I,
    ) {
        self.hanging.retain(|(to, reply)| network.is_powered_off(*to) && !reply.is_closed());
        while let Some(due) = self.in_transit.first_entry().filter(|first| first.key().0 <= now_ms) {
            match due.remove() {
                ClientMessage::Response(response, reply) => drop(reply.send(response)),
                ClientMessage::Request(sent) => {
                    let ClientRequest { from, to, request, reply, disconnect_delay_ms } = *sent;
                    // The operator gives a replacement the client URL of the node that it replaces. Otherwise,
                    // clients could be cut off from a healthy leader, and their leases would rightly expire.
                    let is_replaced = hosts().any(|host| host.id == to && host.is_retired());
                    let to = if is_replaced { REPLACEMENT_NODE } else { to };
                    if network.is_powered_off(to) {
                        self.hanging.push((to, reply));
                        continue;
                    }
                    let Some(host) = hosts().find(|host| host.id == to) else {
                        continue;
                    };
                    let (response, response_rx) = oneshot::channel();
                    let socket = Arc::<SimSocket>::default();
                    host.serve(request, from, socket.clone(), response);
                    let abandoned_ms = None;
                    self.in_flight.push(InFlightRequest {
                        socket,
                        response_rx,
                        reply,
                        disconnect_delay_ms,
                        abandoned_ms,
                    });
                }
            }
        }
    }

    fn collect(&mut self, now_ms: u64, network: &SimNetwork) {
        while let Ok(sent) = self.outbox.try_recv() {
            let due_ms = now_ms + network.latency_ms(CLIENT_NETWORK_ID, sent.to);
            self.send(due_ms, ClientMessage::Request(Box::new(sent)));
        }
        let mut index = 0;
        while index < self.in_flight.len() {
            let request = &mut self.in_flight[index];
            if request.reply.is_closed()
                && now_ms >= *request.abandoned_ms.get_or_insert(now_ms) + request.disconnect_delay_ms
            {
                self.in_flight.remove(index).socket.close();
                continue;
            }
            match self.in_flight[index].response_rx.try_recv() {
                Err(oneshot::error::TryRecvError::Empty) => index += 1,
                Ok(response) => {
                    let InFlightRequest { reply, .. } = self.in_flight.remove(index);
                    self.send(
                        now_ms + network.latency_ms(CLIENT_NETWORK_ID, CLIENT_NETWORK_ID),
                        ClientMessage::Response(response, reply),
                    );
                }
                // The process exited, which closed the connection.
                Err(oneshot::error::TryRecvError::Closed) => drop(self.in_flight.remove(index)),
            }
        }
    }

    fn send(&mut self, due_ms: u64, message: ClientMessage) {
        self.next_seq += 1;
        self.in_transit.insert((due_ms, self.next_seq), message);
    }
}
