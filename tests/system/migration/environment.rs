//! The migration test environment: Eureka servers and nodes that replicate to each other, plus recording
//! proxies, clients and the prober.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use rs_registry_testkit::{Cluster, Request, TestDir, free_addr_at, until_within};
use tokio::runtime::Runtime;

use super::eureka_server::{EurekaServer, service_url};
use super::event_log::EventLog;
use super::fleet::{Fleet, LivenessLedger, RegistrySide};
use super::listing::{self, difference, listing, statuses};
use super::prober::{ProbeTarget, Prober};
use super::traffic_monitor::{RecordingProxy, TrafficMonitor};

/// Each Eureka server needs its own IP address because it ignores peers on its own host.
pub const EUREKA_HOSTS: [Ipv4Addr; 2] = [Ipv4Addr::new(127, 0, 0, 2), Ipv4Addr::new(127, 0, 0, 3)];

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long replication between the two sides may take on a busy machine.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(120);

pub struct MigrationEnv {
    // Drop order matters: the prober must stop before the servers it probes.
    prober: Prober,
    pub fleet: Fleet,
    pub eureka_servers: Vec<EurekaServer>,
    pub cluster: Cluster,
    pub node_targets: Vec<Arc<ProbeTarget>>,
    eureka_targets: Vec<Arc<ProbeTarget>>,
    eureka_proxies: Vec<RecordingProxy>,
    /// Routes to the first running Eureka server.
    eureka_sticky_proxy: RecordingProxy,
    node_proxies: Vec<RecordingProxy>,
    node_sticky_proxy: RecordingProxy,
    traffic: Arc<TrafficMonitor>,
    pub events: Arc<EventLog>,
    _runtime: Runtime,
}

impl MigrationEnv {
    /// Configures three nodes and `eureka_servers` Eureka servers without starting them.
    pub fn new(name: &str, eureka_count: usize) -> Self {
        let runtime = rs_registry_testkit::client_runtime();
        let (events, ledger) = (Arc::new(EventLog::new()), Arc::new(LivenessLedger::default()));
        let traffic = Arc::new(TrafficMonitor::new(&events, &ledger));
        let mut prober = Prober::new(&events, &ledger);

        let eureka_addrs: Vec<SocketAddr> =
            EUREKA_HOSTS.into_iter().take(eureka_count).map(free_addr_at).collect();
        let directory = TestDir::named("migration", name);
        let cluster = Cluster::configure_in(directory, 3, |specs| {
            for spec in specs {
                spec.environment.push(("RS_REGISTRY_EUREKA_PEER".to_owned(), urls(&eureka_addrs).join(",")));
                // Use the production default, because real Eureka servers do not wait any longer.
                spec.environment.push(("RS_REGISTRY_REPLICATION_TIMEOUT_MS".to_owned(), "150".to_owned()));
            }
        });
        let node_addrs = cluster.addrs();
        let server = |addr: &SocketAddr| {
            let others: Vec<SocketAddr> =
                eureka_addrs.iter().filter(|other| *other != addr).chain(&node_addrs).copied().collect();
            EurekaServer::new(*addr, urls(&others), cluster.scratch(&format!("eureka-{}.log", addr.ip())))
        };
        let eureka_servers = eureka_addrs.iter().map(server).collect();
        let mut add_targets = |name: &str, addrs: &[SocketAddr]| -> Vec<Arc<ProbeTarget>> {
            addrs
                .iter()
                .zip(1..)
                .map(|(addr, number)| prober.add_target(format!("{name} {number}"), *addr))
                .collect()
        };
        let eureka_targets = add_targets("Eureka server", &eureka_addrs);
        let node_targets = add_targets("node", &node_addrs);
        let open_proxy = |servers: &[SocketAddr]| RecordingProxy::open(runtime.handle(), &traffic, servers);
        Self {
            fleet: Fleet::new(&events, &ledger, cluster.scratch("")),
            eureka_proxies: eureka_addrs.iter().map(|_| open_proxy(&[])).collect(),
            eureka_sticky_proxy: open_proxy(&[]),
            node_proxies: node_addrs.iter().map(|addr| open_proxy(&[*addr])).collect(),
            node_sticky_proxy: open_proxy(&node_addrs),
            prober,
            eureka_servers,
            cluster,
            eureka_targets,
            node_targets,
            events,
            traffic,
            _runtime: runtime,
        }
    }

    /// Returns the client URLs for the Eureka servers.
    pub fn eureka_side(&self) -> RegistrySide {
        side("the Eureka servers", &self.eureka_proxies, &self.eureka_sticky_proxy)
    }

    /// Returns the client URLs for the rs-registry nodes.
    pub fn cluster_side(&self) -> RegistrySide {
        side("the nodes", &self.node_proxies, &self.node_sticky_proxy)
    }

    /// Starts all nodes.
    pub fn start_cluster(&mut self) {
        self.events.record("the nodes start");
        self.cluster.start_nodes();
        self.node_targets.iter().for_each(|target| target.mark_running());
        self.events.record("the nodes are ready");
    }

    /// Starts a Eureka server and routes clients to it only once its registry has converged. Until then, it
    /// would return 404 to clients it does not know yet.
    pub fn start_eureka(&mut self, index: usize) {
        let name = self.eureka_targets[index].name().to_owned();
        self.events.record(&format!("{name} starts"));
        self.eureka_servers[index].start();
        self.eureka_targets[index].mark_running_empty();
        self.wait_for_convergence();
        self.eureka_proxies[index].set_upstreams(&[self.eureka_servers[index].addr]);
        self.update_sticky_proxy();
        self.events.record(&format!("{name} matches all other servers"));
    }

    /// Stops a Eureka server with `end`. `how` describes the action in the event log.
    pub fn stop_eureka(&mut self, index: usize, end: impl FnOnce(&mut EurekaServer), how: &str) {
        let target = &self.eureka_targets[index];
        self.events.record(&format!("{} {how}", target.name()));
        target.mark_stopped();
        self.eureka_proxies[index].set_upstreams(&[]);
        self.update_sticky_proxy();
        end(&mut self.eureka_servers[index]);
    }

    pub fn stop_node(&mut self, index: usize) {
        self.events.record(&format!("{} is stopped", self.node_targets[index].name()));
        self.node_targets[index].mark_stopped();
        self.cluster.nodes[index].terminate();
    }

    /// Restarts a node with no Eureka peers configured.
    pub fn restart_node_without_peers(&mut self, index: usize) {
        self.stop_node(index);
        let node = &mut self.cluster.nodes[index];
        node.spec.environment.clear();
        node.start();
        node.wait_ready();
        self.node_targets[index].mark_running();
        self.events.record(&format!("{} has restarted, without peers", self.node_targets[index].name()));
    }

    /// Waits until all running servers have identical registries that include every live instance.
    pub fn wait_for_convergence(&self) {
        poll_slowly_until("all servers have the same registry", || {
            let mut listings = Vec::new();
            for target in self.running_targets() {
                listings.push((target.name(), listing(target.addr())?));
            }
            let Some((first, first_listing)) = listings.first() else {
                return Ok(());
            };
            for (name, other) in &listings[1..] {
                if let Some(difference) = difference(first_listing, other) {
                    return Err(format!("{first} vs. {name}: {difference}"));
                }
            }
            let missing =
                self.fleet.keys().into_iter().find(|(app, id)| statuses(first_listing, app, id).is_none());
            missing.map_or(Ok(()), |(app, id)| Err(format!("no server lists {app}/{id}")))
        });
    }

    /// Waits until every running server lists the instance with this status and override (`None`: unlisted).
    pub fn wait_for_status(&self, app: &str, id: &str, expected: Option<(&str, &str)>) {
        poll_slowly_until(&format!("all servers report {app}/{id} as {expected:?}"), || {
            for target in self.running_targets() {
                let listing = listing(target.addr())?;
                let actual = statuses(&listing, app, id);
                let actual =
                    actual.as_ref().map(|(status, overridden)| (status.as_str(), overridden.as_str()));
                if actual != expected {
                    return Err(format!("{} reports {actual:?}", target.name()));
                }
            }
            Ok(())
        });
    }

    /// Waits until the nodes have no change left to send. A Eureka server can show a change while a retry of it
    /// is still queued, and that retry would undo a later change made on the server.
    pub fn wait_for_outgoing_replication(&self) {
        poll_slowly_until("the leader has replicated every change", || {
            let mut peers = Vec::new();
            for addr in self.cluster.addrs() {
                let status = Request::get("/api/cluster").expect(addr).value();
                peers.extend(status["eureka_peers"].as_array().expect("a peer list").iter().cloned());
            }
            peers.retain(|peer| peer["told_from_here"] == true);
            let is_current = !peers.is_empty()
                && peers.iter().all(|peer| peer["reachable"] == true && peer["lag_ms"] == 0);
            is_current.then_some(()).ok_or_else(|| format!("{peers:?}"))
        });
    }

    /// Summarizes a successful run.
    pub fn totals(&self) -> String {
        format!(
            "{} lookups without a gap, {} renewals without a 404",
            self.prober.lookups(),
            self.traffic.renewals()
        )
    }

    fn running_targets(&self) -> impl Iterator<Item = &Arc<ProbeTarget>> {
        self.eureka_targets.iter().chain(&self.node_targets).filter(|target| target.is_running())
    }

    fn update_sticky_proxy(&self) {
        let running_targets = self.eureka_targets.iter().filter(|target| target.is_running());
        let running_targets: Vec<SocketAddr> = running_targets.map(|target| target.addr()).collect();
        self.eureka_sticky_proxy.set_upstreams(&running_targets);
    }
}

/// Prints the event log and each server's registry if the test failed.
impl Drop for MigrationEnv {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("--- event log\n{}", self.events.text());
            for target in self.running_targets() {
                eprintln!(
                    "--- {} ({}) lists: {}",
                    target.name(),
                    target.addr(),
                    listing::summary_line(target.addr())
                );
            }
        }
    }
}

/// Like [`until_within`], but polls less often to avoid slowing down the servers.
pub fn poll_slowly_until<T>(description: &str, mut probe: impl FnMut() -> Result<T, String>) -> T {
    until_within(CONVERGENCE_TIMEOUT, description, || probe().inspect_err(|_| thread::sleep(POLL_INTERVAL)))
}

fn urls(addrs: &[SocketAddr]) -> Vec<String> {
    addrs.iter().copied().map(service_url).collect()
}

fn side(name: &'static str, proxies: &[RecordingProxy], single: &RecordingProxy) -> RegistrySide {
    let urls: Vec<String> = proxies.iter().map(RecordingProxy::url).collect();
    RegistrySide { name, urls: urls.join(","), single_url: single.url() }
}
