//! The documented rolling upgrade, under load.

use std::thread;
use std::time::Duration;

use rs_registry_testkit::{Program, applications, run_ok};

use super::clients::{CLIENTS, Clients};
use super::programs::{SHORT_LOG, STABLE_LEADER, assert_upgraded, replace_program, start_released};

/// How long the load runs before, between and after the node restarts.
const LOAD: Duration = Duration::from_secs(1);

/// A write that is merely slow under load must not count as a failure.
const LONG_WRITE_TIMEOUT: [&str; 2] = ["--write-timeout-ms", "8000"];

/// The node that is upgraded first.
#[derive(Clone, Copy)]
enum First {
    Leader,
    Follower,
}

#[test]
#[ignore = "needs the released program: tests/upgrade/run.sh"]
fn no_operation_fails_while_nodes_are_upgraded_from_the_leader_on() {
    upgrade_under_load(First::Leader);
}

#[test]
#[ignore = "needs the released program: tests/upgrade/run.sh"]
fn no_operation_fails_while_followers_are_upgraded_and_then_the_leader() {
    upgrade_under_load(First::Follower);
}

fn upgrade_under_load(first: First) {
    let mut cluster = start_released(&[&SHORT_LOG[..], &STABLE_LEADER, &LONG_WRITE_TIMEOUT].concat());
    let leader = cluster.leader();
    let mut places: Vec<usize> = (0..3).filter(|place| *place != leader).collect();
    match first {
        First::Leader => places.insert(0, leader),
        First::Follower => places.push(leader),
    }
    let urls: Vec<String> = cluster.addrs().iter().map(|addr| format!("http://{addr}")).collect();
    let clients = Clients::start(&cluster.addrs());
    thread::sleep(LOAD);
    for place in places {
        replace_program(&mut cluster, place, Program::Built);
        run_ok(&["cluster", "wait-healthy", "--urls", &urls.join(",")]);
        clients.assert_served();
        thread::sleep(LOAD);
    }
    // The storage format is raised while the load continues.
    let operations = clients.finish();
    assert_upgraded(&mut cluster);
    for addr in cluster.addrs() {
        assert_eq!(applications(addr)["RESIDENT"].len(), CLIENTS, "at {addr}");
    }
    println!("upgrade: 3 nodes, {operations} operations, none failed");
}
