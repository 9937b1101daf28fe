//! Mixed-version clusters, with each version acting as leader and sending snapshots to the other.

use std::thread;
use std::time::Duration;

use rs_registry_testkit::{Cluster, NodeBinary, Request, applications, until};

use super::versions::{
    SHORT_LOG, STABLE_LEADER, assert_no_divergence, assert_upgraded, run_workload, start_released,
    transfer_leadership,
};

/// Writes 148 log entries: more than [`SHORT_LOG`] retains, and more than the 128 between two state comparisons.
const ROUNDS: usize = 24;

#[test]
#[ignore = "needs the released binary: tests/upgrade/run.sh"]
fn mixed_versions_replicate_and_exchange_snapshots() {
    let mut cluster = start_released(&[&SHORT_LOG[..], &STABLE_LEADER].concat());
    // The released version leads a mixed cluster.
    let (old, new) = (cluster.leader(), cluster.follower());
    cluster.nodes[new].restart_with(NodeBinary::Current);
    assert_replicates(&mut cluster, old, new, "OLD-LEADS");
    // The current version leads two released nodes.
    transfer_leadership(&mut cluster, new);
    assert_replicates(&mut cluster, new, old, "NEW-LEADS");
    // The current version leads a mixed cluster.
    let last = (0..3).find(|index| ![old, new].contains(index)).expect("third node");
    cluster.nodes[old].restart_with(NodeBinary::Current);
    transfer_leadership(&mut cluster, new);
    assert_replicates(&mut cluster, new, last, "TWO-ARE-NEW");
    // As long as one node runs the release, the others can roll back to it.
    cluster.nodes[old].restart_with(NodeBinary::Released);
    assert_replicates(&mut cluster, last, old, "BACK");

    for index in [new, old, last] {
        if cluster.nodes[index].spec.binary == NodeBinary::Released {
            cluster.nodes[index].restart_with(NodeBinary::Current);
        }
    }
    assert_upgraded(&mut cluster);
    assert_replicates(&mut cluster, new, old, "ALL-ARE-NEW");
}

/// Writes under `leader` while `lagging` is down, so that it needs a snapshot, then checks that all nodes
/// converge.
fn assert_replicates(cluster: &mut Cluster, leader: usize, lagging: usize, app: &str) {
    transfer_leadership(cluster, leader);
    let missed = cluster.wait_converged()[lagging].last_log_index.map(|index| index + 1);
    cluster.nodes[lagging].kill();
    let others: Vec<usize> = (0..3).filter(|index| *index != lagging).collect();
    let addrs = cluster.addrs();
    run_workload(&others.iter().map(|index| addrs[*index]).collect::<Vec<_>>(), app, ROUNDS);
    until("the peers have purged the missed entries", || {
        for index in &others {
            let view = cluster.nodes[*index].view()?;
            if view.purged_index <= missed {
                return Err(format!("{view:?}"));
            }
        }
        Ok(())
    });
    cluster.nodes[lagging].start();
    cluster.nodes[lagging].wait_ready();

    run_workload(&addrs, app, ROUNDS);
    assert_no_divergence(cluster);
    cluster.assert_states_equal();
    assert_eq!(cluster.leader(), leader, "{app}: leader changed");
    let registries: Vec<_> = addrs.into_iter().map(applications).collect();
    assert!(registries[0].contains_key(app));
    assert!(registries.iter().all(|other| *other == registries[0]), "{app}: {registries:?}");
}

#[test]
#[ignore = "needs the released binary: tests/upgrade/run.sh"]
fn released_nodes_apply_a_gap_to_the_same_state() {
    let mut cluster = start_released(&STABLE_LEADER);
    cluster.nodes[0].restart_with(NodeBinary::Current);
    transfer_leadership(&mut cluster, 0);
    let addrs = cluster.addrs();
    // This node misses the writes, so only the current version can lead after the gap.
    cluster.nodes[1].kill();
    run_workload(&addrs[..1], "BEFORE", ROUNDS);
    cluster.kill_together(&[0, 2]);
    // The length of the gap, not a wait for a condition.
    thread::sleep(Duration::from_secs(6));
    cluster.nodes[0].start();
    cluster.nodes[1].start();
    cluster.nodes[0].wait_for_log("quorum restored; holding leases");
    cluster.nodes[2].start();
    cluster.nodes[2].wait_ready();

    transfer_leadership(&mut cluster, 1);
    run_workload(&addrs, "AFTER", ROUNDS);
    assert_no_divergence(&mut cluster);
    cluster.assert_states_equal();
}

/// A setting that a release does not report must not count as a difference.
#[test]
#[ignore = "needs a released binary: tests/upgrade/run.sh"]
fn upgraded_node_reports_only_real_configuration_drift() {
    // The released nodes are the majority, so their digests are the reference.
    let mut cluster = Cluster::start_prepared(5, |specs| {
        specs.iter_mut().for_each(|spec| spec.binary = NodeBinary::Released);
    });
    cluster.nodes[1].restart_with(NodeBinary::Current);
    // The real difference shows when the comparison has run.
    cluster.nodes[2].spec.extra_flags.push("--provisional-changes=false".to_owned());
    cluster.nodes[2].restart_with(NodeBinary::Current);
    let drift = until("node 3 reports drift", || {
        let metrics = Request::get("/metrics").expect(cluster.nodes[2].spec.http).text();
        let series = metrics.lines().filter_map(|line| line.strip_prefix("rs_registry_config_drift"));
        let drift: Vec<String> =
            series.filter_map(|line| line.strip_suffix(" 1")).map(str::to_owned).collect();
        if drift.is_empty() { Err("no drift".to_owned()) } else { Ok(drift) }
    });
    assert_eq!(drift, [r#"{setting="provisional_changes"}"#]);
}

#[test]
#[ignore = "needs a released binary: tests/upgrade/run.sh"]
fn node_does_not_start_beside_a_member_that_pins_an_old_format() {
    let mut cluster = start_released(&["--max-format=9"]);
    let upgraded = cluster.follower();
    let node = &mut cluster.nodes[upgraded];
    assert!(node.terminate().success());
    node.spec.extra_flags.clear();
    node.spec.binary = NodeBinary::Current;
    node.start();
    let status = until("the node exits", || node.exited().ok_or_else(|| "still running".to_owned()));
    assert!(!status.success() && node.log().contains("has max_format = 9"), "{}", node.log());

    // Follow the message.
    node.kill();
    node.spec.binary = NodeBinary::Released;
    node.restart();
    for binary in [NodeBinary::Released, NodeBinary::Current] {
        for node in &mut cluster.nodes {
            node.spec.extra_flags.clear();
            node.restart_with(binary);
        }
    }
    assert_upgraded(&mut cluster);
}

/// The index of the node whose version differs from the other two.
const MINORITY: usize = 0;

#[test]
#[ignore = "needs a released binary: tests/upgrade/run.sh"]
fn leadership_changes_hands_with_one_upgraded_node() {
    exercise_leadership(&[MINORITY]);
}

#[test]
#[ignore = "needs a released binary: tests/upgrade/run.sh"]
fn leadership_changes_hands_with_two_upgraded_nodes() {
    exercise_leadership(&[1, 2]);
}

fn exercise_leadership(upgraded: &[usize]) {
    let mut cluster = start_released(&STABLE_LEADER);
    for index in upgraded {
        cluster.nodes[*index].restart_with(NodeBinary::Current);
    }
    // Visits every ordered pair of nodes.
    for target in [0, 1, 2, 0, 2, 1, 0] {
        transfer_leadership(&mut cluster, target);
        run_workload(&cluster.addrs(), "TRANSFERRED", 1);
    }
    elect(&mut cluster, MINORITY, 1, "MINORITY-ELECTED");
    elect(&mut cluster, 1, MINORITY, "MAJORITY-ELECTED");
    fail_over(&mut cluster);
    cluster.assert_states_equal();
}

/// Forces an election that only `candidate` can win, because its log is longer, and only with the vote of `voter`.
fn elect(cluster: &mut Cluster, candidate: usize, voter: usize, app: &str) {
    let (leader, addrs) = (2, cluster.addrs());
    transfer_leadership(cluster, leader);
    cluster.nodes[voter].kill();
    run_workload(&[addrs[leader]], app, 1);
    // A graceful shutdown would transfer leadership instead.
    cluster.nodes[leader].kill();
    cluster.nodes[voter].start();
    assert_eq!(cluster.leader(), candidate, "{app}");
    cluster.nodes[voter].wait_ready();
    cluster.wait_converged();
    assert!(applications(addrs[voter]).contains_key(app), "{app} was lost in the election");
    cluster.nodes[leader].start();
    cluster.nodes[leader].wait_ready();
}

/// Kills a leader whose two followers run different versions. Either may win.
fn fail_over(cluster: &mut Cluster) {
    transfer_leadership(cluster, 2);
    cluster.nodes[2].kill();
    cluster.leader();
    run_workload(&cluster.addrs()[..2], "FAILED-OVER", 1);
    cluster.nodes[2].start();
    cluster.nodes[2].wait_ready();
}
