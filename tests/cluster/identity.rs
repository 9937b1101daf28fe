//! Nodes of different clusters reject each other, even if the clusters have the same name.

use std::fs;
use std::net::SocketAddr;

use rs_registry_testkit::{Cluster, Node, Request, applications, run_ok, until};

use super::data_loss::register;

fn instance_ids(node: &Node) -> Vec<String> {
    applications(node.spec.http).remove("DEMO").unwrap_or_default().into_keys().collect()
}

/// If they did, nodes 2 and 3 could elect a leader and take over from node 1.
#[test]
fn extra_initial_cluster_nodes_do_not_bootstrap_second_cluster() {
    let mut cluster = Cluster::configure_in(rs_registry_testkit::TestDir::temporary(), 3, |_| {});
    let all = cluster.nodes[0].spec.initial_cluster.clone();
    cluster.nodes[0].spec.initial_cluster = format!("1={}", cluster.nodes[0].spec.peer);
    cluster.nodes[0].start();
    cluster.nodes[0].wait_ready();
    register(&cluster.nodes[0], "of-one");
    assert!(cluster.nodes[0].terminate().success());
    cluster.nodes[0].spec.initial_cluster = all;
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.nodes[0].wait_ready();
    cluster.nodes[0].wait_for_log("initial_cluster lists nodes that are not members");
    for node in &cluster.nodes[1..] {
        until("the new node explains how to join", || {
            let ready = Request::get("/readyz").send(node.spec.http).map_err(|error| error.to_string())?;
            let text = ready.text();
            let has_join_hint = ready.status == 503 && text.contains("cluster add-learner");
            has_join_hint.then_some(()).ok_or(text)
        });
        // An empty list would tell clients that no services exist.
        assert_eq!(Request::get("/eureka/apps").expect(node.spec.http).status, 503);
    }
    register(&cluster.nodes[0], "later");
    assert_eq!(instance_ids(&cluster.nodes[0]), ["later", "of-one"]);
}

#[test]
fn clusters_with_swapped_addresses_reject_each_other() {
    let (mut blue, mut green) = (Cluster::start(3), Cluster::start(3));
    register(&blue.nodes[0], "blue");
    register(&green.nodes[0], "green");
    blue.wait_converged();
    green.wait_converged();
    let listen = |blue: &mut Node, green: &mut Node, addrs: [SocketAddr; 2]| {
        assert!(blue.terminate().success() && green.terminate().success());
        for (node, addr) in [blue, green].into_iter().zip(addrs) {
            node.spec.extra_flags = vec!["--peer-listen-addr".to_owned(), addr.to_string()];
            node.start();
        }
    };
    let [blue_addr, green_addr] = [&blue, &green].map(|cluster| cluster.nodes[2].spec.peer);
    listen(&mut blue.nodes[2], &mut green.nodes[2], [green_addr, blue_addr]);
    blue.nodes[2].wait_for_log("rejected peer request addressed to another node");
    green.nodes[2].wait_for_log("rejected peer request addressed to another node");
    register(&blue.nodes[0], "blue-2");
    register(&green.nodes[0], "green-2");
    assert_eq!(instance_ids(&blue.nodes[2]), ["blue"]);
    assert_eq!(instance_ids(&green.nodes[2]), ["green"]);
    listen(&mut blue.nodes[2], &mut green.nodes[2], [blue_addr, green_addr]);
    for (cluster, name) in [(&mut blue, "blue"), (&mut green, "green")] {
        cluster.nodes[2].wait_ready();
        cluster.assert_states_equal();
        assert_eq!(instance_ids(&cluster.nodes[2]), [name.to_owned(), format!("{name}-2")]);
    }
}

/// The restored node has the longest log and the highest term.
#[test]
fn restored_node_does_not_reset_running_cluster() {
    let mut cluster = Cluster::start(3);
    register(&cluster.nodes[0], "in-backup");
    let backup = cluster.scratch("backup");
    let backup = backup.to_str().expect("UTF-8");
    run_ok(&["backup", "--out", backup, "--urls", &format!("http://{}", cluster.nodes[0].spec.http)]);
    register(&cluster.nodes[0], "after-backup");
    assert!(cluster.nodes[2].terminate().success());
    let spec = cluster.nodes[2].spec.clone();
    fs::remove_dir_all(&spec.data_dir).expect("removed");
    let data_dir = spec.data_dir.to_str().expect("UTF-8");
    let args = ["restore", "--in", backup, "--same-name", "--node-id", "3", "--data-dir", data_dir];
    run_ok(&[&args[..], &["--initial-cluster", &spec.initial_cluster]].concat());
    cluster.nodes[2].start();
    cluster.nodes[2].wait_for_log("rejected peer request addressed to another node");
    for number in 0..20 {
        register(&cluster.nodes[number % 2], &format!("n-{number}"));
    }
    assert_eq!(instance_ids(&cluster.nodes[0]).len(), 22);
}
