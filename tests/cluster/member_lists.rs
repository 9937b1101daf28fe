//! Member lists that are wrong, incomplete or stale must neither split a cluster nor strand a node.

use rs_registry_testkit::{Cluster, Node, Request, TestDir, free_addr, run_err, run_ok};

use super::data_loss::{has_instance, register, wipe_data_dir};

fn bootstrap_requires_all(value: bool) -> (String, String) {
    ("RS_REGISTRY_BOOTSTRAP_REQUIRES_ALL".to_owned(), value.to_string())
}

/// Starts node 1 alone, with the default that the harness overrides for one node. Nodes 2 and 3 then join as learners.
fn founder_with_two_learners() -> Cluster {
    let mut cluster = Cluster::configure_in(TestDir::temporary(), 3, |specs| {
        specs[0].initial_cluster = format!("1={}", specs[0].peer);
        specs[0].environment.push(bootstrap_requires_all(true));
        specs[1..].iter_mut().for_each(|spec| spec.extra_flags = vec!["--auto-join".to_owned()]);
    });
    // The calls of nodes that only want to join must not prevent the bootstrap.
    cluster.start_nodes();
    register(&cluster.nodes[0], "first");
    cluster
}

/// Restarts node 1 with the other members in its configuration, and promotes them.
fn grow(cluster: &mut Cluster) {
    let others = format!("2={},3={}", cluster.nodes[1].spec.peer, cluster.nodes[2].spec.peer);
    cluster.nodes[0].spec.extra_flags = vec![format!("--additional-members={others}")];
    cluster.nodes[0].restart();
    let urls = format!("--urls=http://{}", cluster.nodes[0].spec.http);
    run_ok(&["cluster", "wait-healthy", &urls]);
    for id in ["2", "3"] {
        run_ok(&["cluster", "promote", id, &urls]);
    }
}

#[test]
fn promotion_is_rejected_while_a_member_could_bootstrap_a_second_cluster() {
    let mut cluster = founder_with_two_learners();
    let urls = format!("--urls=http://{}", cluster.nodes[0].spec.http);
    let error = run_err(&["cluster", "promote", "2", &urls]);
    assert!(
        error.contains("node 1 lists too few members") && error.contains("additional_members"),
        "{error}"
    );

    // The leader also checks the other members.
    let learner = &mut cluster.nodes[2];
    let all = std::mem::replace(&mut learner.spec.initial_cluster, format!("3={}", learner.spec.peer));
    learner.spec.extra_flags.clear();
    learner.restart();
    cluster.nodes[0].spec.extra_flags = vec!["--join".to_owned()];
    cluster.nodes[0].restart();
    run_ok(&["cluster", "wait-healthy", &urls]);
    let error = run_err(&["cluster", "promote", "2", &urls]);
    assert!(error.contains("node 3 lists too few members"), "{error}");

    cluster.nodes[2].spec.initial_cluster = all;
    cluster.nodes[2].restart();
    grow(&mut cluster);
}

#[test]
fn two_empty_nodes_wait_for_the_third() {
    let mut cluster = Cluster::start(3);
    register(&cluster.nodes[2], "first");
    cluster.nodes.iter_mut().for_each(Node::kill);

    let waiting = format!("waiting for node 3 at {}", cluster.nodes[2].spec.peer);
    for node in &mut cluster.nodes[..2] {
        wipe_data_dir(node);
        node.start();
    }
    for node in &mut cluster.nodes[..2] {
        node.wait_unready(&waiting);
    }
    cluster.nodes[2].start();
    cluster.nodes[0].wait_unready("on node 3");
}

#[test]
fn wiped_node_finds_a_peer_that_has_moved() {
    let mut cluster = Cluster::start(3);
    register(&cluster.nodes[0], "first");
    let moved = &mut cluster.nodes[2];
    assert!(moved.terminate().success());
    let previous = std::mem::replace(&mut moved.spec.peer, free_addr());
    moved.spec.initial_cluster =
        moved.spec.initial_cluster.replace(&previous.to_string(), &moved.spec.peer.to_string());
    moved.restart();
    run_ok(&["cluster", "wait-healthy", &format!("--urls=http://{}", moved.spec.http)]);

    let wiped = &mut cluster.nodes[0];
    wiped.kill();
    wipe_data_dir(wiped);
    wiped.restart();
    assert!(has_instance(wiped, "first"));
}

#[test]
fn nodes_that_were_emptied_in_turn_explain_how_to_start_empty() {
    let mut cluster = Cluster::start(3);
    register(&cluster.nodes[0], "first");
    cluster.nodes[1].kill();
    for node in &mut cluster.nodes {
        node.kill();
        wipe_data_dir(node);
        node.start();
        node.wait_unready("this node's data directory is empty");
    }
    for node in &cluster.nodes {
        node.wait_unready("To start empty instead, empty every data directory while all nodes are stopped");
    }
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter().for_each(wipe_data_dir);
    cluster.start_nodes();
    register(&cluster.nodes[0], "second");
}

#[test]
fn new_leader_does_not_guess_the_lag_of_a_dead_node() {
    let mut cluster = Cluster::start(3);
    let dead = cluster.leader();
    register(&cluster.nodes[dead], "first");
    cluster.nodes[dead].kill();
    let leader = cluster.leader();
    let status = Request::get("/api/cluster").expect(cluster.addrs()[leader]).value();
    let matched = |index: usize| &status["nodes"][(index + 1).to_string()]["matched_index"];
    assert!(matched(dead).is_null() && matched(leader).is_u64(), "{status}");
}
