//! Runs one seed: a one- or three-node cluster, its clients and its faults, in one-millisecond steps.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rs_registry_support::runtime::simulate;
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, oneshot};

use super::client::{Access, Client, SentRequest};
use super::committed::Committed;
use super::events::{self, Kind};
use super::faults::Faults;
use super::host::{Answer, Host, Socket};
use super::paused_runtime::paused_runtime;
use super::planted_bug::PlantedBug;
use super::rules::{Rules, STEADY, UNNOTICED};
use super::wire::{NEIGHBOURS, NodeId, Wire};

const THREE: &[NodeId] = &[1, 2, 3];
/// A single node cannot rely on missed peer messages to detect that it was paused.
const ONE: &[NodeId] = &[1];
/// A second cluster, which must stay separate from the first.
const THREE_NEIGHBOURS: &[NodeId] = &[NEIGHBOURS + 1, NEIGHBOURS + 2, NEIGHBOURS + 3];
/// A node that an operator adds and removes.
const JOINS: NodeId = 4;
/// The operator starts no membership changes after this time.
const LAST_CHANGE_MS: u64 = 80_000;
/// The number of clients that fill the log, so that it is purged every second or two.
const WRITERS: usize = 2;
/// The network ID shared by all clients.
const CLIENTS: NodeId = 0;
/// The simulated duration of a run.
pub const RUN_MS: u64 = 120_000;
/// Time allowed for all nodes to converge at the end of a run.
const SETTLE_MS: u64 = 1000;
/// Interval between invariant checks.
const CHECK_EVERY_MS: u64 = 10;
/// Maximum time that self-preservation holds a dead instance.
const LONGEST_HOLD_MS: u64 = 15_000;

pub struct Run {
    pub broken: Vec<String>,
    pub trace: Vec<String>,
    /// The number of nodes that had compared their state with a peer by the end of the run.
    pub compared: usize,
    /// The nodes that stopped because their state diverged.
    #[cfg_attr(not(feature = "planted-bugs"), expect(dead_code, reason = "only with bugs of the program"))]
    pub stopped: Vec<NodeId>,
    /// The number of times a node was outvoted and quarantined its state.
    pub quarantines: usize,
    /// The number of times a node restored its state from a peer's snapshot at startup.
    pub restores: usize,
    /// The number of times the operator had to choose which state to keep.
    pub interventions: usize,
}

struct World {
    now_ms: Arc<AtomicU64>,
    wire: Wire,
    cluster: Cluster,
    neighbours: Option<Cluster>,
    clients: Runtime,
    client_network: ClientNetwork,
    faults: Faults,
}

/// A cluster's nodes and their invariant checks.
struct Cluster {
    hosts: Vec<Host>,
    rules: Rules,
    committed: Committed,
}

/// Carries requests and responses between clients and nodes.
struct ClientNetwork {
    outbox: mpsc::UnboundedReceiver<SentRequest>,
    in_transit: BTreeMap<(u64, u64), Message>,
    posted: u64,
    served: Vec<Served>,
}

struct Served {
    socket: Arc<Socket>,
    /// Receives the node's response.
    answered: oneshot::Receiver<Answer>,
    /// Forwards the response to the client.
    reply: oneshot::Sender<Answer>,
    noticed_after_ms: u64,
    /// When the client abandoned the request.
    given_up_ms: Option<u64>,
}

enum Message {
    Request(Box<SentRequest>),
    Answer(Answer, oneshot::Sender<Answer>),
}

/// Runs a seed to completion, or until an invariant is violated.
pub fn run(seed: u64, bug: PlantedBug) -> Run {
    let kinds = if bug == PlantedBug::Nothing { events::wanted() } else { events::usual() };
    run_with(seed, bug, &kinds)
}

/// Like [`run`], but injects only the given kinds of faults.
pub fn run_with(seed: u64, bug: PlantedBug, kinds: &[Kind]) -> Run {
    simulate(seed);
    let mut rng = StdRng::seed_from_u64(seed);
    let nodes = if rng.random_bool(0.2) { ONE } else { THREE };
    let self_preservation = rng.random_bool(0.3);
    let hold_ms = if self_preservation { LONGEST_HOLD_MS } else { 0 };
    let rules = Rules::new(hold_ms, bug.deviant());
    let wire = Wire::new(rng.random());
    let (outbox, received) = mpsc::unbounded_channel();
    let now_ms = Arc::new(AtomicU64::new(0));
    let lure = Arc::new(AtomicU64::new(0));
    let access = Access {
        nodes: nodes.to_vec(),
        outbox,
        now_ms: now_ms.clone(),
        lure: lure.clone(),
        rules: rules.clone(),
    };
    let faults = Faults::new(rng.random(), RUN_MS, wire.clone(), rules.clone(), lure, kinds);
    let mut founded = |nodes, settings: &[_], rules| Cluster {
        hosts: hosts(nodes, settings, bug, &wire, &mut rng),
        rules,
        committed: Committed::default(),
    };
    let short_log = faults.has(|kind| matches!(kind, Kind::PauseAcrossPurge(_) | Kind::Corrupt(..)));
    let settings = settings(self_preservation, short_log);
    let mut cluster = founded(nodes, &settings, rules.clone());
    let neighbours = (nodes == THREE && faults.has(|kind| kind == Kind::SwapClusters))
        .then(|| founded(THREE_NEIGHBOURS, &settings, Rules::new(hold_ms, None)));
    let clients = clients(&access, &mut rng);
    if let Some(neighbours) = &neighbours {
        let access =
            Access { nodes: THREE_NEIGHBOURS.to_vec(), rules: neighbours.rules.clone(), ..access.clone() };
        clients.spawn(Client::new("neighbour", &access, rng.random()).renew_forever());
    }
    if nodes == THREE && faults.has(|kind| kind == Kind::AbandonedMemberChange) {
        let settings = [settings.as_slice(), &[("join", "true".to_owned())]].concat();
        let known = [nodes, &[JOINS]].concat();
        cluster.hosts.push(Host::new(JOINS, &known, &wire, rng.random(), bug, &settings));
        let operator = Client::new("operator", &access, rng.random());
        clients.spawn(operator.change_members(JOINS, LAST_CHANGE_MS));
    }
    if short_log {
        for place in 0..WRITERS {
            clients
                .spawn(Client::new(&format!("writer-{place}"), &access, rng.random()).register_repeatedly());
        }
    }
    if faults.has(|kind| matches!(kind, Kind::EmptyDisk(_) | Kind::OldDisk(_))) {
        clients.spawn(Client::new("reader", &access, rng.random()).read_all_instances());
    }
    let client_network =
        ClientNetwork { outbox: received, in_transit: BTreeMap::new(), posted: 0, served: Vec::new() };
    let mut world = World { now_ms, wire, cluster, neighbours, clients, client_network, faults };
    world.run();
    let (mut broken, trace) = rules.report();
    if let Some(neighbours) = &world.neighbours {
        let (theirs, _) = neighbours.rules.report();
        broken.extend(theirs.into_iter().map(|broken| format!("the other cluster: {broken}")));
    }
    let hosts = &world.cluster.hosts;
    let compared = hosts.iter().filter(|host| host.compared_index() > 0).count();
    let stopped = hosts.iter().filter(|host| host.deviation().is_some()).map(|host| host.id).collect();
    let quarantines = hosts.iter().map(|host| host.quarantines).sum();
    let restores = hosts.iter().map(|host| host.restores).sum();
    let interventions = world.faults.corrupter.interventions;
    Run { broken, trace, compared, stopped, quarantines, restores, interventions }
}

/// Settings for all nodes, tuned to create and install snapshots often. With `short_log`, nodes snapshot
/// every 100 entries and purge the whole log.
fn settings(self_preservation: bool, short_log: bool) -> Vec<(&'static str, String)> {
    let (entries, kept) = if short_log { (100, 0) } else { (200, 50) };
    vec![
        ("self_preservation", self_preservation.to_string()),
        ("self_preservation_longest_hold_ms", LONGEST_HOLD_MS.to_string()),
        ("snapshot_entries", entries.to_string()),
        ("snapshot_keep_entries", kept.to_string()),
    ]
}

fn hosts(
    nodes: &[NodeId],
    settings: &[(&'static str, String)],
    bug: PlantedBug,
    wire: &Wire,
    rng: &mut StdRng,
) -> Vec<Host> {
    nodes.iter().map(|id| Host::new(*id, nodes, wire, rng.random(), bug, settings)).collect()
}

fn clients(access: &Access, rng: &mut StdRng) -> Runtime {
    let runtime = paused_runtime(rng.random());
    let mut client = |id: &str| Client::new(id, access, rng.random());
    for place in 0..4 {
        runtime.spawn(client(&format!("{STEADY}-{place}")).renew_forever());
        runtime.spawn(client(&format!("crashing-{place}")).crash_sometimes());
        runtime.spawn(client(&format!("news-{place}")).say_news());
        runtime.spawn(client(&format!("{UNNOTICED}-{place}")).say_news());
    }
    for place in 0..2 {
        runtime.spawn(client(&format!("last-moment-{place}")).renew_at_the_last_moment());
        runtime.spawn(client(&format!("canceller-{place}")).cancel_sometimes());
        runtime.spawn(client(&format!("counter-{place}")).count());
        runtime.spawn(client(&format!("counter-{place}")).read_linearizable());
    }
    runtime.spawn(client("overridden").override_status());
    runtime
}

impl World {
    fn run(&mut self) {
        for cluster in self.clusters() {
            cluster.hosts.iter_mut().for_each(Host::start);
        }
        for now_ms in 1..=RUN_MS {
            self.step(now_ms);
            if now_ms % CHECK_EVERY_MS == 0 {
                for cluster in self.clusters() {
                    cluster.rules.check(now_ms, &cluster.hosts);
                }
                if self.clusters().any(|cluster| cluster.rules.are_broken()) {
                    return;
                }
            }
        }
        self.settle();
        for cluster in self.clusters() {
            cluster.rules.check_at_the_end(&cluster.hosts);
        }
    }

    fn clusters(&mut self) -> impl Iterator<Item = &mut Cluster> {
        [&mut self.cluster].into_iter().chain(&mut self.neighbours)
    }

    /// Lets the nodes converge while the clients are paused.
    fn settle(&mut self) {
        for now_ms in RUN_MS + 1..RUN_MS + SETTLE_MS {
            if self.clusters().all(|cluster| cluster.rules.have_one_state(&cluster.hosts)) {
                return;
            }
            self.wire.deliver(now_ms);
            for cluster in self.clusters() {
                cluster.hosts.iter_mut().for_each(|host| host.step(now_ms));
            }
        }
    }

    fn step(&mut self, now_ms: u64) {
        self.now_ms.store(now_ms, Ordering::Relaxed);
        self.faults.step(now_ms, &mut self.cluster.hosts);
        let calm_since_ms = self.faults.calm_since_ms();
        self.wire.deliver(now_ms);
        let Self { client_network, cluster, neighbours, .. } = self;
        client_network
            .deliver(now_ms, || cluster.hosts.iter().chain(neighbours.iter().flat_map(|it| &it.hosts)));
        for cluster in self.clusters() {
            cluster.rules.set_time(now_ms, calm_since_ms);
            cluster.step(now_ms);
        }
        self.clients.block_on(async { tokio::time::sleep(Duration::from_millis(1)).await });
        self.client_network.collect(now_ms, &self.wire);
    }
}

impl Cluster {
    fn step(&mut self, now_ms: u64) {
        for host in &mut self.hosts {
            if host.id == JOINS && self.rules.has_left(JOINS) {
                host.retire();
            }
            host.step(now_ms);
        }
        self.committed.check(now_ms, &self.hosts, &self.rules);
    }
}

impl ClientNetwork {
    fn deliver<'h, I: Iterator<Item = &'h Host>>(&mut self, now_ms: u64, hosts: impl Fn() -> I) {
        while let Some(due) = self.in_transit.first_entry().filter(|first| first.key().0 <= now_ms) {
            match due.remove() {
                Message::Answer(answer, reply) => drop(reply.send(answer)),
                Message::Request(sent) => {
                    let SentRequest { to, request, reply, noticed_after_ms } = *sent;
                    let Some(host) = hosts().find(|host| host.id == to) else {
                        continue;
                    };
                    let (answer, answered) = oneshot::channel();
                    let socket = Arc::<Socket>::default();
                    host.serve(request, socket.clone(), answer);
                    let given_up_ms = None;
                    self.served.push(Served { socket, answered, reply, noticed_after_ms, given_up_ms });
                }
            }
        }
    }

    fn collect(&mut self, now_ms: u64, wire: &Wire) {
        while let Ok(sent) = self.outbox.try_recv() {
            let due_ms = now_ms + wire.latency_ms(CLIENTS, sent.to);
            self.send(due_ms, Message::Request(Box::new(sent)));
        }
        let mut place = 0;
        while place < self.served.len() {
            let served = &mut self.served[place];
            if served.reply.is_closed()
                && now_ms >= *served.given_up_ms.get_or_insert(now_ms) + served.noticed_after_ms
            {
                self.served.remove(place).socket.close();
                continue;
            }
            match self.served[place].answered.try_recv() {
                Err(oneshot::error::TryRecvError::Empty) => place += 1,
                Ok(answer) => {
                    let Served { reply, .. } = self.served.remove(place);
                    self.send(now_ms + wire.latency_ms(CLIENTS, CLIENTS), Message::Answer(answer, reply));
                }
                // The process exited, which closed the connection.
                Err(oneshot::error::TryRecvError::Closed) => drop(self.served.remove(place)),
            }
        }
    }

    fn send(&mut self, due_ms: u64, message: Message) {
        self.posted += 1;
        self.in_transit.insert((due_ms, self.posted), message);
    }
}
