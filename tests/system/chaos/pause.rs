//! Freezes nodes with SIGSTOP and resumes them with SIGCONT, simulating a paused virtual machine.

use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use rs_registry_testkit::Node;
use rustix::process::Signal;

use super::LEASE;
use super::trial::Trial;

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn leader_is_paused() {
    let mut trial = Trial::start("a paused leader");
    for leases in [0.5, 1.0, 2.0, 5.0] {
        trial.with_fault(|trial| {
            let leader = trial.cluster.leader();
            trial.cluster.nodes[leader].pause();
            trial.hold(LEASE.mul_f32(leases));
            trial.cluster.nodes[leader].resume();
        });
    }
    trial.finish();
}

/// A single node has no peer messages to miss, so it can detect the pause only from its clock.
#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn single_node_is_paused() {
    let mut trial = Trial::start_sized("the only node paused", 1);
    for leases in [1.0, 2.0] {
        trial.with_fault(|trial| {
            trial.cluster.nodes[0].pause();
            trial.hold(LEASE.mul_f32(leases));
            trial.cluster.nodes[0].resume();
        });
    }
    trial.finish();
}

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn all_nodes_are_paused_simultaneously() {
    let mut trial = Trial::start("all nodes paused simultaneously");
    for leases in [1.0, 2.0] {
        trial.with_fault(|trial| {
            trial.cluster.nodes.iter().for_each(|node| node.pause());
            trial.hold(LEASE.mul_f32(leases));
            trial.cluster.nodes.iter().for_each(|node| node.resume());
        });
    }
    trial.finish();
}

/// Simulates an overloaded host: the node runs in short bursts and sees its clock jump between them.
#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn single_node_is_starved_of_cpu() {
    const RUN_DURATION: Duration = Duration::from_millis(15);
    const PAUSE_DURATION: Duration = Duration::from_millis(485);
    let mut trial = Trial::start_sized("the only node starved", 1);
    trial.with_fault(|trial| starve(&[&mut trial.cluster.nodes[0]], RUN_DURATION, PAUSE_DURATION));
    trial.finish();
}

/// A restart moves clients, and possibly leadership, to nodes that cannot keep up with their renewals.
#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn peers_are_starved_of_cpu_during_a_rolling_restart() {
    const RUN_DURATION: Duration = Duration::from_millis(1);
    const PAUSE_DURATION: Duration = Duration::from_millis(100);
    let mut trial = Trial::start("a rolling restart with starved peers");
    for index in 0..trial.cluster.nodes.len() {
        trial.with_fault(|trial| {
            let mut peers: Vec<&mut Node> = trial.cluster.nodes.iter_mut().collect();
            let restarted = peers.remove(index);
            thread::scope(|scope| {
                scope.spawn(|| starve(&peers, RUN_DURATION, PAUSE_DURATION));
                let status = restarted.terminate();
                assert_eq!(status.code(), Some(0), "{status}");
                restarted.start();
            });
            restarted.wait_ready();
        });
    }
    trial.finish();
}

/// Lets the nodes run only in short bursts, for several lease durations.
fn starve(nodes: &[&mut Node], run_duration: Duration, pause_duration: Duration) {
    let end = Instant::now() + LEASE * 4;
    while Instant::now() < end {
        // The liveness check of `Node::pause` would extend the burst.
        nodes.iter().for_each(|node| node.signal(Signal::STOP));
        sleep(pause_duration);
        nodes.iter().for_each(|node| node.signal(Signal::CONT));
        sleep(run_duration);
    }
}
