//! Neither a lost disk nor a wrong member list may split a cluster, strand a node or lose an acknowledged write.

use rs_registry_testkit::{Document, Request};

use super::host::{CpuAllocation, initial_cluster};
use super::network::NodeId;
use super::scripted_cluster::ScriptedCluster;

const NODES: [NodeId; 3] = [1, 2, 3];
/// Longer than the delay after which an empty majority bootstraps.
const LONG_SILENCE_SECS: u64 = 20;

fn document(id: &str) -> Document {
    Document::new("DEMO", id).lease_secs(600)
}

fn write(cluster: &mut ScriptedCluster, node: NodeId) {
    cluster.until_status(node, &document("acknowledged").register(), 204);
}

/// Waits until every node is ready, and checks that each has the instance of [`write`].
#[track_caller]
fn assert_write_survives(cluster: &mut ScriptedCluster) {
    NODES.into_iter().for_each(|node| cluster.wait_ready(node));
    cluster.assert_states_equal(&NODES);
    for node in NODES {
        cluster.expect(node, &document("acknowledged").read(), 200);
    }
}

fn wipe(cluster: &mut ScriptedCluster, node: NodeId) {
    cluster.node(node).kill();
    cluster.node(node).wipe_disk();
}

/// The members, with an address for `node` at which nothing listens.
fn list_with_typo(node: NodeId) -> String {
    initial_cluster(&NODES).replace(&format!(":900{node}"), ":9009")
}

/// Node 1 bootstraps alone, as in a chart with one founding replica. The others join and are promoted.
fn grown_cluster() -> ScriptedCluster {
    let mut cluster = ScriptedCluster::stopped(3);
    for node in NODES {
        cluster.node(node).configure_growth(&NODES, 1);
        cluster.node(node).start();
    }
    for node in [2, 3] {
        cluster.until_status(
            1,
            &Request::post(&format!("/api/cluster/members/{node}/promote")).json("{}"),
            200,
        );
    }
    write(&mut cluster, 1);
    cluster
}

/// Of the two running nodes, one never had the write and the other lost it with its disk.
#[test]
fn wiped_member_does_not_elect_node_missing_acknowledged_writes() {
    let [leader, lagging, lost] = NODES;
    let mut cluster = ScriptedCluster::start(3, &[]);
    cluster.node(lagging).kill();
    write(&mut cluster, leader);
    wipe(&mut cluster, lost);
    cluster.node(leader).kill();
    for node in [lost, lagging] {
        cluster.node(node).start();
        cluster.run_secs(LONG_SILENCE_SECS);
    }
    cluster.wait_unready(lost, "this node's data directory is empty");
    cluster.expect(lost, &Request::get("/eureka/apps"), 503);
    cluster.expect(lagging, &document("rejected").register(), 503);
    cluster.node(leader).start();
    assert_write_survives(&mut cluster);
}

#[test]
fn stale_member_does_not_elect_node_missing_acknowledged_writes() {
    let [leader, lagging, lost] = NODES;
    let mut cluster = ScriptedCluster::start(3, &[]);
    cluster.node(lost).back_up_disk();
    cluster.node(lagging).kill();
    write(&mut cluster, leader);
    cluster.node(lost).kill();
    cluster.node(lost).restore_disk();
    cluster.node(lost).start();
    cluster.wait_unready(lost, "this node's data directory is missing acknowledged");
    cluster.node(leader).kill();
    cluster.node(lagging).start();
    cluster.run_secs(LONG_SILENCE_SECS);
    cluster.expect(lagging, &document("rejected").register(), 503);
    cluster.node(leader).start();
    assert_write_survives(&mut cluster);
}

#[test]
fn wiped_founder_rejoins_the_members_that_joined_later() {
    let mut cluster = grown_cluster();
    NODES.into_iter().for_each(|node| cluster.node(node).kill());
    wipe(&mut cluster, 1);
    cluster.node(1).start();
    cluster.run_secs(LONG_SILENCE_SECS);
    cluster.wait_unready(1, "It has not joined a cluster yet");
    cluster.node(2).start();
    cluster.node(3).start();
    assert_write_survives(&mut cluster);
}

#[test]
fn grown_founder_that_lists_only_itself_rejoins_after_a_disk_loss() {
    let mut cluster = grown_cluster();
    wipe(&mut cluster, 1);
    cluster.node(1).configure_members(&[1]);
    cluster.leader();

    // Without a delay, a call from the leader could arrive before the bootstrap by chance.
    cluster.freeze(2);
    cluster.freeze(3);
    cluster.node(1).start();
    cluster.wait_unready(1, "waits a few seconds for a call");
    cluster.run_secs(1);
    cluster.node(2).set_cpu(CpuAllocation::Unlimited);
    cluster.node(3).set_cpu(CpuAllocation::Unlimited);
    assert_write_survives(&mut cluster);
}

#[test]
fn founders_wait_until_their_lists_agree() {
    let mut cluster = ScriptedCluster::stopped(3);
    let correct = initial_cluster(&NODES);
    let wrong = list_with_typo(2);
    cluster.node(2).start();
    cluster.wait_unready(2, "no leader");
    for node in [1, 3] {
        cluster.node(node).config_mut().initial_cluster = wrong.parse().unwrap();
        cluster.node(node).start();
    }
    cluster.run_secs(LONG_SILENCE_SECS);
    cluster.wait_unready(1, &format!("node 1 has {wrong}, but node 2 has {correct}"));
    cluster.wait_unready(2, &format!("node 2 has {correct}, but node 1 has {wrong}"));
    assert_eq!(NODES.map(|node| cluster.node(node).status().unwrap().term), [0; 3]);

    for node in [1, 3] {
        cluster.node(node).kill();
        cluster.node(node).configure_members(&NODES);
        cluster.node(node).start();
    }
    write(&mut cluster, 2);
    assert_write_survives(&mut cluster);
}

#[test]
fn first_entry_of_an_abandoned_bootstrap_does_not_enter_the_cluster() {
    let mut cluster = ScriptedCluster::stopped(3);
    let correct = initial_cluster(&NODES);
    let wrong = list_with_typo(3);
    NODES.into_iter().for_each(|node| cluster.node(node).config_mut().bootstrap_requires_all = false);
    cluster.node(1).config_mut().initial_cluster = wrong.parse().unwrap();
    // Node 2 responds as empty, but does not vote.
    cluster.node(2).config_mut().join = true;
    cluster.node(1).start();
    cluster.node(2).start();
    cluster.run_secs(LONG_SILENCE_SECS);
    assert!(cluster.node(1).status().unwrap().term > 0, "node 1 has not campaigned");
    cluster.node(1).kill();
    cluster.node(2).kill();

    cluster.node(2).config_mut().join = false;
    cluster.node(2).start();
    cluster.node(3).start();
    write(&mut cluster, 2);
    cluster.node(1).configure_members(&NODES);
    cluster.node(1).start();
    cluster.wait_unready(
        1,
        &format!("with the members {wrong}, but the cluster was bootstrapped with {correct}"),
    );
    wipe(&mut cluster, 1);
    cluster.node(1).start();
    assert_write_survives(&mut cluster);
}
