//! Member lists that are wrong, incomplete or stale must neither split a cluster nor strand a node.

use std::thread;
use std::time::Duration;

use rs_registry_testkit::{Cluster, Node, Request, TestDir, free_addr, run_ok, until};

use super::data_loss::{LONG_SILENCE, has_instance, register, wipe_data_dir};

/// The cluster's list, with a wrong address for the node at `index`.
fn list_with_typo(cluster: &Cluster, index: usize) -> String {
    let spec = &cluster.nodes[index].spec;
    spec.initial_cluster.replace(&spec.peer.to_string(), &free_addr().to_string())
}

#[test]
fn founders_wait_until_their_lists_agree() {
    let mut cluster = Cluster::configure_in(TestDir::temporary(), 3, |_| {});
    let correct = cluster.nodes[1].spec.initial_cluster.clone();
    let wrong = list_with_typo(&cluster, 1);
    cluster.nodes[1].start();
    cluster.nodes[1].wait_unready("no leader");
    for index in [0, 2] {
        cluster.nodes[index].spec.initial_cluster.clone_from(&wrong);
        cluster.nodes[index].start();
    }
    thread::sleep(LONG_SILENCE);
    cluster.nodes[0].wait_unready(&format!("node 1 has {wrong}, but node 2 has {correct}"));
    cluster.nodes[1].wait_for_log(&format!("node 2 has {correct}, but node 1 has {wrong}"));
    assert!(cluster.nodes.iter().all(|node| node.view().unwrap().term == 0));

    for index in [0, 2] {
        cluster.nodes[index].kill();
        cluster.nodes[index].spec.initial_cluster.clone_from(&correct);
        cluster.nodes[index].start();
    }
    cluster.nodes.iter_mut().for_each(Node::wait_ready);
    register(&cluster.nodes[1], "first");
    cluster.assert_states_equal();
}

#[test]
fn first_entry_of_an_abandoned_bootstrap_does_not_enter_the_cluster() {
    let mut cluster = Cluster::configure_in(TestDir::temporary(), 3, |_| {});
    let correct = cluster.nodes[0].spec.initial_cluster.clone();
    let wrong = list_with_typo(&cluster, 2);
    cluster.nodes[0].spec.initial_cluster.clone_from(&wrong);
    // Node 2 responds as empty, but does not vote.
    cluster.nodes[1].spec.extra_flags = vec!["--join".to_owned()];
    cluster.nodes[..2].iter_mut().for_each(Node::start);
    until("node 1 campaigns", || {
        let view = cluster.nodes[0].view()?;
        (view.term > 0).then_some(()).ok_or(format!("{view:?}"))
    });
    cluster.nodes.iter_mut().for_each(Node::kill);

    cluster.nodes[1].spec.extra_flags.clear();
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    cluster.nodes[1].wait_ready();
    register(&cluster.nodes[1], "first");
    let node = &mut cluster.nodes[0];
    node.spec.initial_cluster.clone_from(&correct);
    node.start();
    node.wait_unready(&format!("with the members {wrong}, but the cluster was bootstrapped with {correct}"));
    node.kill();
    wipe_data_dir(node);
    node.restart();
    assert!(has_instance(node, "first"));
}

#[test]
fn two_empty_nodes_wait_for_the_third_if_a_bootstrap_requires_all() {
    let mut cluster = Cluster::configure_in(TestDir::temporary(), 3, |specs| {
        for spec in specs {
            spec.extra_flags = vec!["--bootstrap-requires-all=true".to_owned()];
        }
    });
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.nodes.iter_mut().for_each(Node::wait_ready);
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
fn stopped_member_still_limits_the_format_under_the_first_leader() {
    for limit in [1, 8] {
        let mut cluster =
            Cluster::start_prepared(3, |specs| specs[2].extra_flags = vec![format!("--max-format={limit}")]);
        let addr = cluster.addrs()[0];
        let status = || Request::get("/api/cluster").expect(addr).value();
        register(&cluster.nodes[0], "first");
        until("the format reaches the limit", || {
            (status()["format"] == limit).then_some(()).ok_or(status().to_string())
        });
        cluster.nodes[2].kill();
        thread::sleep(Duration::from_secs(3));
        assert_eq!(status()["format"], limit);

        cluster.nodes[2].spec.extra_flags.clear();
        cluster.nodes[2].start();
        until("the format is raised", || {
            let status = status();
            (status["format"] == status["newest_format"]).then_some(()).ok_or(status.to_string())
        });
    }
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
