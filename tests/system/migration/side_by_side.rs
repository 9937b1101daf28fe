//! Moves clients from the only Eureka server to three nodes, retires the server, and rolls back. `eureka_peer`
//! and `import --follow` connect the two sides, so the server is never reconfigured, nor restarted while in use.

use std::mem::replace;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::Arc;

use rs_registry_testkit::{ChildProcess, Cluster, SERVER, TestDir, free_addr, run_ok};

use super::caller::{Caller, SpringBoot};
use super::eureka_server::{EurekaServer, service_url};
use super::event_log::{EventLog, PrintOnFailure, report};
use super::listing::wait_for_up_instances;
use super::operator::clear_retired_server;
use super::phased_services::{PhasedInstances, SERVICES};

/// The phased services and one caller.
const INSTANCE_COUNT: usize = SERVICES.len() + 1;

struct SideBySide {
    caller: Caller,
    instances: PhasedInstances,
    import: Option<ChildProcess>,
    eureka: EurekaServer,
    cluster: Cluster,
    events: Arc<EventLog>,
    /// Calls made by callers that have stopped.
    calls: usize,
}

#[test]
#[ignore = "needs a Eureka server and clients: tests/system/migration/run.sh"]
fn migrating_from_the_only_eureka_server_and_back_fails_no_call() {
    let events = Arc::new(EventLog::new());
    let _print = PrintOnFailure(events.clone());
    let mut run = SideBySide::start_on_eureka(&events);
    let (eureka, nodes) = (run.eureka.addr, run.cluster.addrs());

    run.set_eureka_peer(Some(eureka));
    run.cluster.start_nodes();
    run.start_import();
    run.move_clients("shop-2", SpringBoot::V4, "moved", &nodes, eureka);

    run.import = None;
    run.eureka.terminate();
    events.record("Eureka has stopped");
    run.set_eureka_peer(None);
    run.rolling_restart();
    clear_retired_server(nodes[0]);
    run.observe(nodes[0]);

    // Eureka starts empty, but no client has its URL until the nodes have filled it.
    run.eureka.start();
    events.record("Eureka has started again");
    run.set_eureka_peer(Some(eureka));
    run.rolling_restart();
    run.start_import();
    run.move_clients("shop-3", SpringBoot::V3, "returned", &[eureka], nodes[0]);

    run.import = None;
    for node in &mut run.cluster.nodes {
        node.terminate();
    }
    events.record("the nodes have stopped");
    run.observe(eureka);
    let calls = run.calls + run.caller.finish();
    events.assert_no_violations();
    report("side by side", &events.text(), &format!("{calls} calls without a failure"));
}

impl SideBySide {
    fn start_on_eureka(events: &Arc<EventLog>) -> Self {
        let cluster = Cluster::configure_in(TestDir::named("migration", "side-by-side"), 3, |_| {});
        let mut eureka = EurekaServer::standalone(free_addr(), cluster.scratch("eureka.log"));
        eureka.start();
        let instances = PhasedInstances::start("original", eureka.addr);
        wait_for_up_instances(eureka.addr, SERVICES.len());
        let caller = Caller::start("shop-1", SpringBoot::V3, &[eureka.addr], &cluster.scratch(""), events);
        eureka.wait_for_own_registration();
        Self { caller, instances, import: None, eureka, cluster, events: events.clone(), calls: 0 }
    }

    /// Takes effect when a node starts.
    fn set_eureka_peer(&mut self, peer: Option<SocketAddr>) {
        let variable = peer.map(|addr| ("RS_REGISTRY_EUREKA_PEER".to_owned(), service_url(addr)));
        for node in &mut self.cluster.nodes {
            node.spec.environment = variable.iter().cloned().collect();
        }
    }

    fn rolling_restart(&mut self) {
        for node in &mut self.cluster.nodes {
            node.restart_with(node.spec.binary);
        }
        self.events.record("the nodes have restarted");
    }

    /// Starts `import --follow`, and waits until both sides list every instance.
    fn start_import(&mut self) {
        let nodes = self.cluster.addrs();
        let urls: Vec<String> = nodes.iter().map(|addr| format!("http://{addr}")).collect();
        let mut command = Command::new(&*SERVER);
        command.args(["import", "--follow", "--interval", "1"]);
        command.args(["--from", &service_url(self.eureka.addr), "--to", &urls.join(",")]);
        let import = ChildProcess::spawn(&mut command, self.cluster.scratch("import.log"));
        self.import = Some(import.expect("start the import"));
        self.compare();
        self.events.record("both sides list the same instances");
    }

    fn compare(&self) {
        for addr in self.cluster.addrs().into_iter().chain([self.eureka.addr]) {
            wait_for_up_instances(addr, INSTANCE_COUNT);
        }
    }

    /// Replaces every client with one that uses the servers `to`. Meanwhile, a caller on each side depends on
    /// instances that renew only on the other.
    fn move_clients(
        &mut self,
        caller_id: &'static str,
        version: SpringBoot,
        instance_id: &'static str,
        to: &[SocketAddr],
        from: SocketAddr,
    ) {
        let caller = Caller::start(caller_id, version, to, &self.cluster.scratch(""), &self.events);
        self.instances.wait_for_heartbeats(to[0]);

        let instances = PhasedInstances::start(instance_id, to[0]);
        for caller in [&self.caller, &caller] {
            caller.wait_for_phased_instances(&[self.instances.id, instance_id]);
        }
        let urls = format!("--urls=http://{}", self.cluster.addrs()[0]);
        std::thread::scope(|scope| {
            for service in SERVICES {
                let id = format!("{service}:{}", self.instances.id);
                let urls = &urls;
                scope.spawn(move || run_ok(&["drain", service, &id, "--settle=1s", urls]));
            }
        });
        drop(replace(&mut self.instances, instances).deregister());
        for caller in [&self.caller, &caller] {
            caller.wait_for_phased_instances(&[instance_id]);
        }
        self.instances.wait_for_heartbeats(from);

        self.calls += replace(&mut self.caller, caller).hand_over_to(&self.caller);
        self.compare();
        self.events.record(&format!("all clients have moved to {to:?}"));
        self.events.assert_no_violations();
    }

    /// Lets every instance renew at `server`, and the caller fetch the result.
    fn observe(&self, server: SocketAddr) {
        self.instances.wait_for_heartbeats(server);
        self.caller.wait_for_fetch();
        wait_for_up_instances(server, INSTANCE_COUNT);
        self.events.assert_no_violations();
    }
}
