//! The documented rolling upgrade and its rollback, under load.

use std::thread;
use std::time::Duration;

use rs_registry_testkit::{NodeBinary, Operation, OperationLoad, Request, applications, run_ok};

use super::versions::{SHORT_LOG, STABLE_LEADER, assert_upgraded, document, pinned_format, start_released};

/// How long the load runs before, between and after the node restarts.
const LOAD_DURATION: Duration = Duration::from_secs(1);

/// A write that is merely slow under load must not count as a failure.
const LONG_WRITE_TIMEOUT: [&str; 2] = ["--write-timeout-ms", "8000"];

/// The node that is upgraded first.
#[derive(Clone, Copy)]
enum FirstUpgraded {
    Leader,
    Follower,
}

#[test]
#[ignore = "needs the released binary: tests/upgrade/run.sh"]
fn leader_first_upgrade_fails_no_operations() {
    upgrade_under_load(FirstUpgraded::Leader);
}

#[test]
#[ignore = "needs the released binary: tests/upgrade/run.sh"]
fn followers_first_upgrade_fails_no_operations() {
    upgrade_under_load(FirstUpgraded::Follower);
}

fn upgrade_under_load(first: FirstUpgraded) {
    let pinned_format = pinned_format();
    let mut cluster = start_released(
        &[&SHORT_LOG[..], &STABLE_LEADER, &LONG_WRITE_TIMEOUT, &[pinned_format.as_str()]].concat(),
    );
    let leader = cluster.leader();
    let mut order: Vec<usize> = (0..3).filter(|index| *index != leader).collect();
    match first {
        FirstUpgraded::Leader => order.insert(0, leader),
        FirstUpgraded::Follower => order.push(leader),
    }
    let urls: Vec<String> = cluster.addrs().iter().map(|addr| format!("http://{addr}")).collect();
    let clients = OperationLoad::start(&cluster.addrs(), (0..CLIENTS).map(client_script));
    thread::sleep(LOAD_DURATION);
    for (binary, is_final) in
        [(NodeBinary::Current, false), (NodeBinary::Released, false), (NodeBinary::Current, true)]
    {
        for index in &order {
            if is_final {
                cluster.nodes[*index].spec.extra_flags.retain(|flag| *flag != pinned_format);
            }
            cluster.nodes[*index].restart_with(binary);
            run_ok(&["cluster", "wait-healthy", "--urls", &urls.join(",")]);
            clients.assert_no_failures();
            thread::sleep(LOAD_DURATION);
        }
    }
    let operations = clients.finish();
    assert_upgraded(&mut cluster);
    for addr in cluster.addrs() {
        assert_eq!(applications(addr)["RESIDENT"].len(), CLIENTS, "at {addr}");
    }
    println!("upgrade, rollback and upgrade: 3 nodes, {operations} operations, none failed");
}

const CLIENTS: usize = 6;

/// Registers one instance and keeps renewing it, while another goes through every operation.
fn client_script(number: usize) -> (Option<Operation>, Vec<Operation>) {
    let resident = document("RESIDENT", &format!("resident-{number}"));
    let transient = document("PASSING", &format!("passing-{number}"));
    let path = transient.path();
    let cycle: [(Request, &[u16], &str); 9] = [
        (transient.register(), &[204], ""),
        (transient.renew(), &[200], ""),
        (Request::put(&format!("{path}/metadata?zone=moved")), &[200], ""),
        (Request::get(&format!("{path}?consistency=linearizable")).accept_json(), &[200], "moved"),
        (Request::put(&format!("{path}/status?value=OUT_OF_SERVICE")), &[200], ""),
        (Request::delete(&format!("{path}/status?value=UP")), &[200], ""),
        // If a response is lost, the client retries a deregistration that already succeeded and gets a 404.
        (transient.cancel(), &[200, 404], ""),
        (resident.renew(), &[200], ""),
        (Request::get("/eureka/apps").accept_json(), &[200], &resident.id),
    ];
    let cycle = cycle.map(|(request, statuses, text)| (request, statuses, text.to_owned()));
    (Some((resident.register(), &[204], String::new())), cycle.into())
}
