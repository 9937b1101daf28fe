//! Replaces the only Eureka server with one node on the same port, and rolls back. No client is restarted.

use std::fs;
use std::sync::Arc;

use rs_registry_testkit::{Cluster, Request, TestDir};

use super::caller::{self, Caller, SpringBoot};
use super::eureka_server::EurekaServer;
use super::event_log::{EventLog, PrintOnFailure, report};
use super::listing::wait_for_up_instances;
use super::operator::clear_retired_server;
use super::phased_services::{Backend, HEARTBEAT_INTERVAL, PhasedInstances, SERVICES};

#[test]
#[ignore = "needs a Eureka server and clients: tests/migration/run.sh"]
fn replacing_the_only_eureka_server_fails_no_call() {
    let events = Arc::new(EventLog::new());
    let _print = PrintOnFailure(events.clone());
    let mut cluster = Cluster::configure_in(TestDir::retained_on_failure("migration", "in-place"), 1, |_| {});
    let (addr, logs) = (cluster.nodes[0].spec.http, cluster.scratch(""));
    let mut eureka = EurekaServer::standalone(addr, cluster.scratch("eureka.log"));
    eureka.start();
    let backend = Backend::start();
    let instances = PhasedInstances::start("1", &backend, addr);
    wait_for_up_instances(addr, SERVICES.len());
    let callers = [("shop-1", SpringBoot::V3), ("shop-2", SpringBoot::V4)]
        .map(|(id, version)| Caller::start(id, version, &[addr], &logs, &events));
    let observe = || {
        instances.wait_for_heartbeats(addr);
        for caller in &callers {
            caller.wait_for_fetch();
            caller.wait_for_instances(caller::SERVICE, &["shop-1", "shop-2"]);
        }
        wait_for_up_instances(addr, SERVICES.len() + callers.len());
        events.assert_no_violations();
    };
    observe();
    eureka.wait_for_own_registration();

    // The procedure has three commands.
    let saved = cluster.scratch("apps.json");
    fs::write(&saved, Request::get("/eureka/apps").accept_json().expect(addr).text())
        .expect("save the response");
    eureka.terminate();
    events.record("Eureka has stopped");
    cluster.nodes[0].spec.extra_flags = vec!["--initial-registry".to_owned(), saved.display().to_string()];
    cluster.start_nodes();
    events.record("the node is ready");

    observe();
    clear_retired_server(addr);

    // Roll back. With these settings, Eureka rejects fetches until every client has registered again.
    cluster.nodes[0].terminate();
    events.record("the node has stopped");
    eureka.extra_args.extend([
        "--eureka.server.registry-sync-retries=0".to_owned(),
        "--eureka.instance.registry.default-open-for-traffic-count=0".to_owned(),
        format!("--eureka.server.wait-time-in-ms-when-sync-empty={}", (HEARTBEAT_INTERVAL * 5).as_millis()),
    ]);
    eureka.start();
    events.record("Eureka serves fetches again");
    observe();

    let [first, second] = callers;
    let calls = first.hand_over_to(&second) + second.finish();
    events.assert_no_violations();
    report("in place", &events.text(), &format!("{calls} calls without a failure"));
}
