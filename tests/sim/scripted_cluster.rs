//! A simulated cluster without background load, which a test drives step by step. Its services renew at fixed nodes,
//! and never register again, so that a wrong expiry stays visible.

use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::sync::Arc;

use axum::body::Body;
use axum::http::{Method, Request, StatusCode, header};
use rs_registry::raft::Role;
use rs_registry_core::registry::Registry;
use rs_registry_support::runtime::simulate;
use serde_json::{Value, json};
use tokio::sync::oneshot::{self, Receiver};

use super::bug_injection::BugInjection;
use super::host::{CpuAllocation, DirectClient, SimHost, SimResponse};
use super::network::{NodeId, SimNetwork};
use super::poller::Poller;
use super::probe_model::{NETWORK, PortState};

pub const INTERVAL_SECS: u64 = 5;
pub const LEASE_SECS: u64 = 15;
pub const HOLD_SECS: u64 = 60;
pub const PROBES: (&str, &str) = ("probe_networks", NETWORK);
const MAX_WAIT_MS: u64 = 10_000;

struct Service {
    app: &'static str,
    /// Its index within the application.
    id: usize,
    address: SocketAddr,
    /// The node that it uses, unless that one refuses connections.
    node: NodeId,
    is_silent: bool,
    /// Dropping this would cancel the request.
    last_heartbeat: Option<Receiver<SimResponse>>,
}

impl Service {
    fn document(&self) -> Value {
        let Self { app, id, address, .. } = self;
        json!({"instance": {
            "instanceId": id.to_string(), "app": app, "hostName": "host", "ipAddr": address.ip(), "status": "UP",
            "port": {"$": address.port(), "@enabled": "true"}, "dataCenterInfo": {"name": "MyOwn"},
            "leaseInfo": {"durationInSecs": LEASE_SECS, "renewalIntervalInSecs": INTERVAL_SECS},
        }})
    }
}

pub struct ScriptedCluster {
    now_ms: u64,
    network: SimNetwork,
    hosts: Vec<SimHost>,
    services: Vec<Service>,
    pollers: Vec<Poller>,
}

impl ScriptedCluster {
    /// Node 1 is the first leader.
    pub fn start(size: NodeId, settings: &[(&'static str, &str)]) -> Self {
        let mut cluster = Self::start_apart(size, 0, 1, settings);
        assert_eq!(cluster.leader(), 1);
        cluster
    }

    /// Starts nodes with this round trip between them.
    pub fn start_apart(
        size: NodeId,
        round_trip_ms: u64,
        seed: u64,
        settings: &[(&'static str, &str)],
    ) -> Self {
        let mut cluster = Self::configure(size, round_trip_ms, seed, settings);
        cluster.hosts.iter_mut().for_each(SimHost::start);
        cluster.run_secs(5);
        cluster
    }

    /// A new cluster whose nodes have not been started.
    pub fn stopped(size: NodeId) -> Self {
        Self::configure(size, 0, 1, &[])
    }

    fn configure(size: NodeId, round_trip_ms: u64, seed: u64, settings: &[(&'static str, &str)]) -> Self {
        simulate(seed);
        let mut settings: Vec<_> = settings.iter().map(|(key, value)| (*key, (*value).to_owned())).collect();
        settings.push(("self_preservation_longest_hold_ms", (HOLD_SECS * 1000).to_string()));
        let nodes = Vec::from_iter(1..=size);
        let network = SimNetwork::new(seed);
        network.set_round_trip(round_trip_ms);
        let hosts = nodes
            .iter()
            .map(|id| SimHost::new(*id, &nodes, &network, *id * seed, BugInjection::None, &settings))
            .collect();
        Self { now_ms: 0, network, hosts, services: Vec::new(), pollers: Vec::new() }
    }

    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Returns the index of the poller, which fetches for the first time immediately.
    pub fn add_poller(&mut self, poller: Poller) -> usize {
        self.pollers.push(poller);
        self.pollers.len() - 1
    }

    pub fn poller(&mut self, index: usize) -> &mut Poller {
        &mut self.pollers[index]
    }

    /// Adds instances to an application, and returns just after a heartbeat of every service.
    pub fn deploy(&mut self, app: &'static str, count: usize, node: NodeId) {
        for _ in 0..count {
            self.register(app, self.next_address(), node, PortState::Accepting);
        }
        self.run_secs(2);
        self.run_until("a heartbeat", |cluster| cluster.now_ms % (INTERVAL_SECS * 1000) == 300);
    }

    /// Adds an instance whose port refuses from the start.
    pub fn deploy_unreachable(&mut self, app: &'static str, node: NodeId) {
        self.register(app, self.next_address(), node, PortState::Refusing);
    }

    fn next_address(&self) -> SocketAddr {
        (Ipv4Addr::new(127, 2, 0, 100 + self.services.len() as u8), 8080).into()
    }

    /// Adds an instance at the address of another application's first.
    pub fn deploy_at_address_of(&mut self, app: &'static str, other_app: &str) {
        let other = self.services.iter().find(|service| service.app == other_app).expect("a service");
        self.register(app, other.address, other.node, PortState::Accepting);
    }

    fn register(&mut self, app: &'static str, address: SocketAddr, node: NodeId, port: PortState) {
        let id = self.services.iter().filter(|service| service.app == app).count();
        self.network.probes().set_scripted_port(address, port);
        let service = Service { app, id, address, node, is_silent: false, last_heartbeat: None };
        let response =
            self.call(node, Method::POST, &format!("/eureka/apps/{app}"), service.document().to_string());
        assert_eq!(response.status, 204);
        self.services.push(service);
    }

    /// Adds instances that ask for health checks, and respond with this status. They start a second apart.
    pub fn deploy_checked(&mut self, app: &'static str, count: usize, status: u16) {
        for _ in 0..count {
            let id = self.services.iter().filter(|service| service.app == app).count();
            let address = SocketAddr::from((Ipv4Addr::new(10, 2, 0, 100 + self.services.len() as u8), 8080));
            let service = Service { app, id, address, node: 1, is_silent: false, last_heartbeat: None };
            let mut document = service.document();
            document["instance"]["metadata"] = json!({"probe": "http"});
            document["instance"]["healthCheckUrl"] = json!("http://host:8080/health");
            self.services.push(service);
            self.network.probes().set_scripted_port(address, PortState::Accepting);
            self.set_health(app, id..id + 1, Some(status));

            let mut request = request(Method::POST, &format!("/eureka/apps/{app}"), document.to_string());
            request.extensions_mut().insert(DirectClient);
            let (reply, mut response) = oneshot::channel();
            self.node(1).serve(request, Some(address), Arc::default(), reply);
            self.run_secs(1);
            assert_eq!(response.try_recv().expect("a response").status, 204);
        }
        self.run_secs(INTERVAL_SECS);
    }

    /// `None` never responds.
    pub fn set_health(&mut self, app: &str, ids: Range<usize>, status: Option<u16>) {
        let status = status.map(|status| StatusCode::from_u16(status).expect("a status"));
        for service in self.services.iter().filter(|service| service.app == app && ids.contains(&service.id))
        {
            self.network.probes().set_scripted_status(service.address, status);
        }
    }

    /// Stops the heartbeats of these instances, and sets their ports.
    pub fn silence(&mut self, app: &str, ids: Range<usize>, port: PortState) {
        self.set_state(app, ids, port, true);
    }

    /// Sets the ports of instances that keep renewing.
    pub fn set_ports(&mut self, app: &str, ids: Range<usize>, port: PortState) {
        self.set_state(app, ids, port, false);
    }

    pub fn resume(&mut self, app: &str, ids: Range<usize>) {
        self.set_state(app, ids, PortState::Accepting, false);
    }

    fn set_state(&mut self, app: &str, ids: Range<usize>, port: PortState, is_silent: bool) {
        for service in
            self.services.iter_mut().filter(|service| service.app == app && ids.contains(&service.id))
        {
            service.is_silent = is_silent;
            self.network.probes().set_scripted_port(service.address, port);
        }
    }

    pub fn node(&mut self, id: NodeId) -> &mut SimHost {
        &mut self.hosts[id as usize - 1]
    }

    /// Moves one node this far from the others, and waits until they have measured that.
    pub fn move_away(&mut self, id: NodeId, round_trip_ms: u64) {
        self.network.move_away(id, round_trip_ms);
        self.run_secs(20);
    }

    pub fn freeze(&mut self, id: NodeId) {
        self.node(id).set_cpu(CpuAllocation::Paused);
    }

    /// Kills these nodes, and starts them again after `secs`.
    pub fn stop_for(&mut self, nodes: &[NodeId], secs: u64) {
        nodes.iter().for_each(|id| self.node(*id).kill());
        self.run_secs(secs);
        nodes.iter().for_each(|id| self.node(*id).start());
    }

    /// Waits until a running leader has a quorum.
    pub fn leader(&mut self) -> NodeId {
        self.run_until("a leader", |cluster| cluster.hosts.iter().any(is_working_leader));
        self.hosts.iter().find(|host| is_working_leader(host)).expect("a leader").id
    }

    pub fn with_registry<T>(&mut self, read: impl FnOnce(&Registry) -> T) -> T {
        let leader = self.leader();
        self.node(leader).machine().expect("a running leader").with_registry(read)
    }

    /// The number of listed instances that no probe hides.
    pub fn listed(&mut self, app: &str) -> usize {
        self.with_registry(|registry| {
            let unmarked = registry.registrations().filter(|(_, listed)| listed.effective_mark().is_none());
            unmarked.filter(|(key, _)| key.app.as_str() == app).count()
        })
    }

    /// Queries the leader.
    pub fn get_text(&mut self, path: &str) -> String {
        let leader = self.leader();
        let response = self.call(leader, Method::GET, path, String::new());
        assert_eq!(response.status, 200, "{path}: {response:?}");
        String::from_utf8(response.body.to_vec()).expect("text")
    }

    pub fn get(&mut self, path: &str) -> Value {
        serde_json::from_str(&self.get_text(path)).expect("JSON")
    }

    pub fn call(&mut self, node: NodeId, method: Method, path: &str, body: String) -> SimResponse {
        let mut response = send(self.node(node), method, path, body);
        self.run_until(path, |_| !response.is_empty());
        response.try_recv().expect("a response")
    }

    pub fn run_secs(&mut self, secs: u64) {
        self.run_ms(secs * 1000);
    }

    pub fn run_ms(&mut self, duration_ms: u64) {
        (0..duration_ms).for_each(|_| self.step());
    }

    fn run_until(&mut self, what: &str, is_done: impl Fn(&Self) -> bool) {
        let deadline_ms = self.now_ms + MAX_WAIT_MS;
        while !is_done(self) {
            assert!(self.now_ms < deadline_ms, "timed out waiting for {what}");
            self.step();
        }
    }

    fn step(&mut self) {
        self.now_ms += 1;
        if self.now_ms.is_multiple_of(INTERVAL_SECS * 1000) {
            self.send_heartbeats();
        }
        for poller in &mut self.pollers {
            poller.step(self.now_ms, &self.hosts);
        }
        self.network.deliver(self.now_ms);
        self.hosts.iter_mut().for_each(|host| host.step(self.now_ms));
    }

    fn send_heartbeats(&mut self) {
        for service in self.services.iter_mut().filter(|service| !service.is_silent) {
            let running = self.hosts.iter().filter(|host| host.is_running());
            let host = running.min_by_key(|host| host.id != service.node);
            let path = format!("/eureka/apps/{}/{}", service.app, service.id);
            service.last_heartbeat = host.map(|host| send(host, Method::PUT, &path, String::new()));
        }
    }
}

fn is_working_leader(host: &SimHost) -> bool {
    host.is_healthy()
        && host.status().is_some_and(|status| {
            status.role == Role::Leader
                && status.applied_term == status.term
                && status.last_contact < status.response_timeout
        })
}

pub fn send(host: &SimHost, method: Method, path: &str, body: String) -> Receiver<SimResponse> {
    let (reply, response) = oneshot::channel();
    host.serve(request(method, path, body), None, Arc::default(), reply);
    response
}

fn request(method: Method, path: &str, body: String) -> Request<Body> {
    let request =
        Request::builder().method(method).uri(path).header(header::CONTENT_TYPE, "application/json");
    request.body(Body::from(body)).expect("a request")
}
