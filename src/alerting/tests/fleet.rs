//! Three nodes and their clients, with default timers. Unlike in a bare [`World`], each client renews at its own moment
//! and through one node, and leases are held for an unreachable node or by self-preservation.

use rs_registry_core::registry::{
    AppName, ClientPath, MIN_INSTANCES_KEY, OverdueStats, PathFault, PathFaultCause, PreservationScope,
};

use super::*;
use crate::alerting::cluster::{ClusterHealthTracker, ClusterSnapshot, NodeSnapshot};
use crate::alerting::holds::HoldEstimator;

const STEP_MS: i64 = 5000;
const INTERVAL_MS: i64 = 30_000;
const LEASE_MS: i64 = 90_000;
const NODES: u64 = 3;

struct Client {
    node_id: u64,
    next_heartbeat_ms: i64,
    is_hanging: bool,
}

pub(super) struct Fleet {
    pub world: World,
    /// Declared by the instances that start from now on.
    pub min_instances: Option<u32>,
    /// Sends each heartbeat to the next node instead of the one in the client's zone.
    pub has_load_balancer: bool,
    pub is_cut_off: bool,
    /// The text of each notification that started or escalated an alert.
    pub announcements: Vec<String>,
    clients: BTreeMap<InstanceKey, Client>,
    frozen_node: Option<u64>,
    cluster: ClusterSnapshot,
    tracker: ClusterHealthTracker,
}

impl Fleet {
    /// The applications have served for over an hour.
    pub(super) fn new(applications: &[(&str, &str)]) -> Self {
        let node = NodeSnapshot { leader: Some(1), ..NodeSnapshot::default() };
        let mut fleet = Self {
            world: World::new(),
            min_instances: None,
            has_load_balancer: false,
            is_cut_off: false,
            announcements: Vec::new(),
            clients: BTreeMap::new(),
            frozen_node: None,
            cluster: ClusterSnapshot {
                node_id: 1,
                voters: (1..=NODES).collect(),
                nodes: (1..=NODES).map(|id| (id, node.clone())).collect(),
                ..ClusterSnapshot::default()
            },
            tracker: ClusterHealthTracker::default(),
        };
        for (app, ids) in applications {
            fleet.start(app, ids);
        }
        fleet.world.advance(HOUR * 1000);
        let now_ms = fleet.now_ms();
        for (index, client) in (0..).zip(fleet.clients.values_mut()) {
            client.next_heartbeat_ms = now_ms + STEP_MS + index * STEP_MS % INTERVAL_MS;
        }
        fleet.wait(30);
        fleet
    }

    fn now_ms(&self) -> i64 {
        self.world.registry.now_ms()
    }

    pub(super) fn start(&mut self, app: &str, ids: &str) {
        self.report(app, ids, Status::Up);
    }

    /// An ID is a letter, which names the host. Hosts `a`, `b` and `c` are in zones 1, 2 and 3, and so on in turn.
    pub(super) fn report(&mut self, app: &str, ids: &str, status: Status) {
        for (key, letter) in keys(app, ids).into_iter().zip(ids.bytes()) {
            let zone = u64::from(letter - b'a') % NODES + 1;
            let mut metadata = vec![("zone", zone.to_string())];
            metadata.extend(self.min_instances.map(|minimum| (MIN_INSTANCES_KEY, minimum.to_string())));
            self.world.registry.set_client_path(ClientPath { node_id: zone, issuer: None });
            self.world.start_with(app, key.id.as_str(), status, |instance| {
                instance.ip_addr = format!("10.0.0.{letter}").into();
                instance.host_name = format!("host-{}", key.id).into();
                instance.port.number = app.bytes().map(i32::from).sum();
                instance.metadata = Metadata::from_pairs(metadata.clone());
            });
            let next_heartbeat_ms = self.now_ms() + INTERVAL_MS;
            self.clients.entry(key).or_insert(Client { node_id: zone, next_heartbeat_ms, is_hanging: false });
        }
    }

    pub(super) fn kill(&mut self, app: &str, ids: &str) {
        for key in keys(app, ids) {
            self.clients.remove(&key);
        }
    }

    pub(super) fn kill_hosts(&mut self, hosts: &str) {
        self.clients.retain(|key, _| !hosts.contains(key.id.as_str()));
    }

    /// Reports `DOWN` for this long, and then deregisters.
    pub(super) fn shut_down(&mut self, app: &str, ids: &str, seconds: i64) {
        self.report(app, ids, Status::Down);
        self.wait(seconds);
        self.kill(app, ids);
        self.world.deregister(app, ids);
    }

    pub(super) fn node(&mut self, id: u64) -> &mut NodeSnapshot {
        self.cluster.nodes.get_mut(&id).unwrap()
    }

    /// The node refuses connections meanwhile, so its clients fail over.
    pub(super) fn restart_node(&mut self, id: u64, seconds: i64) {
        if id == self.cluster.node_id {
            let successor = id % NODES + 1;
            self.cluster.node_id = successor;
            self.cluster.nodes.values_mut().for_each(|node| node.leader = Some(successor));
            self.world.change_leader();
        }
        self.node(id).is_unreachable = true;
        self.wait(seconds);
        self.node(id).is_unreachable = false;
        self.node(id).not_ready = Some("catching up".to_owned());
        self.wait(seconds / 2);
        self.node(id).not_ready = None;
    }

    /// A client that sends it a heartbeat hangs until [`Self::resume_node`].
    pub(super) fn freeze_node(&mut self, id: u64) {
        self.node(id).is_unreachable = true;
        self.frozen_node = Some(id);
        self.world.registry.set_path_faults(vec![PathFault {
            cause: PathFaultCause::NodeUnreachable(id),
            worked_ms: START_MS..self.now_ms(),
            since_ms: self.now_ms(),
            ended_ms: None,
            max_hold_ms: 600_000,
        }]);
    }

    /// The clients that hung return one by one, this many seconds apart.
    pub(super) fn resume_node(&mut self, gap_s: i64) {
        let id = self.frozen_node.take().unwrap();
        self.node(id).is_unreachable = false;
        let now_ms = self.now_ms();
        let fault = PathFault { ended_ms: Some(now_ms), ..self.world.registry.path_faults()[0].clone() };
        self.world.registry.set_path_faults(vec![fault]);
        for (index, client) in (0..).zip(self.clients.values_mut().filter(|client| client.is_hanging)) {
            client.is_hanging = false;
            client.next_heartbeat_ms = now_ms + index * gap_s * 1000;
        }
    }

    pub(super) fn wait(&mut self, seconds: i64) {
        let end_ms = self.now_ms() + seconds * 1000;
        while self.now_ms() < end_ms {
            let now_ms = end_ms.min(self.now_ms() + STEP_MS);
            self.world.registry.advance_time(now_ms, &mut Vec::new());
            self.world.clock.advance(now_ms, true, true);
            self.send_heartbeats();
            self.world.mark_overdue();
            self.update_self_preservation();
            self.expire_leases();
            self.notify();
        }
    }

    fn send_heartbeats(&mut self) {
        let now_ms = self.now_ms();
        let registry = &mut self.world.registry;
        let mut expired = Vec::new();
        for (key, client) in self.clients.iter_mut().filter(|(_, client)| client.next_heartbeat_ms <= now_ms)
        {
            client.next_heartbeat_ms += INTERVAL_MS;
            if self.has_load_balancer {
                client.node_id = client.node_id % NODES + 1;
            }
            client.is_hanging |= self.frozen_node == Some(client.node_id);
            if client.is_hanging || self.is_cut_off {
                continue;
            }
            registry.set_client_path(ClientPath { node_id: client.node_id, issuer: None });
            registry.renew(key, None, None, None, Origin::Client, &mut Vec::new());
            if registry.get(key).is_none() {
                expired.push(key.clone());
            }
        }
        for key in expired {
            self.start(key.app.as_str(), key.id.as_str());
        }
    }

    /// Approximates the lessor: the cluster's scope covers a network cut, and an application's its own failure.
    fn update_self_preservation(&mut self) {
        let registry = &mut self.world.registry;
        let mut by_app: BTreeMap<AppName, OverdueStats> = BTreeMap::new();
        let mut all = OverdueStats { overdue: 0, leases: 0 };
        for (key, registration) in registry.registrations().filter(|(_, listed)| listed.lease.has_renewed()) {
            for stats in [by_app.entry(key.app).or_insert(OverdueStats { overdue: 0, leases: 0 }), &mut all] {
                stats.leases += 1;
                stats.overdue += u32::from(registration.lease.has_timed_out());
            }
        }
        let mut desired = BTreeMap::new();
        if self.is_cut_off && all.overdue >= 5 {
            desired.insert(PreservationScope::Cluster, all);
        }
        for (app, stats) in
            by_app.into_iter().filter(|(_, stats)| stats.leases >= 6 && stats.overdue * 2 > stats.leases)
        {
            desired.insert(PreservationScope::Application(app), stats);
        }
        let active: BTreeSet<_> = registry.self_preservation().map(|(scope, _)| scope.clone()).collect();
        for scope in active.symmetric_difference(&desired.keys().cloned().collect()) {
            registry.set_self_preservation(scope.clone(), desired.get(scope).copied(), &mut Vec::new());
        }
    }

    fn expire_leases(&mut self) {
        let World { registry, clock, leader_since_ms, probes, .. } = &mut self.world;
        let marks = probes.marks(registry, |key| !self.clients.contains_key(key));
        registry.set_marks(&marks, &mut Vec::new());
        let mut holds = HoldEstimator::new(registry, *clock);
        let mut due = Vec::new();
        for (key, registration) in registry.registrations() {
            let age_ms = clock.now_ms - registration.lease.renewed_ms.max(*leader_since_ms);
            if age_ms > LEASE_MS
                && holds.get(registry, &key).is_none()
                && !probes.keeps(registry, &key, !self.clients.contains_key(&key))
            {
                due.push((key, registration.lease.renew_seq));
            }
        }
        registry.expire(&due, &mut Vec::new());
    }

    fn notify(&mut self) {
        let Evaluation { instances, state, now_ms, .. } = self.world.evaluate();
        let alerts = self.tracker.observe(&self.cluster, now_ms);
        let evaluation = Evaluation::new(instances, alerts, self.cluster.unreachable(), state, now_ms);
        for fired in self.world.notify(&evaluation) {
            self.announcements.push(format!(
                "{}: {}. {}",
                fired.severity.as_str(),
                fired.summary,
                fired.description
            ));
        }
    }
}
