//! `rs-registry recover` after permanent quorum loss: a majority is gone, or every address has changed.

use std::io::ErrorKind;
use std::net::TcpListener;

use rs_registry_testkit::{
    Cluster, Node, NodeSpec, Request, applications, free_addr, run_err, run_ok, until,
};

use super::data_loss::wipe_data_dir;
use super::membership::register;

fn recover<'a>(node: &'a Node, members: &'a str) -> [&'a str; 5] {
    let dir = node.spec.data_dir.to_str().expect("UTF-8");
    ["recover", "--data-dir", dir, "--members", members]
}

#[test]
fn last_node_recovers_as_single_member_and_new_nodes_join() {
    let mut cluster = Cluster::start(3);
    for number in 0..30 {
        register(&cluster.nodes[number % 3], &format!("i-{number}"));
    }
    cluster.wait_converged();
    let single_member = format!("1={}", cluster.nodes[0].spec.peer);
    let running = run_err(&recover(&cluster.nodes[0], &single_member));
    assert!(running.contains("in use by process"), "{running}");
    let id = |node: &Node| Request::get("/api/cluster").expect(node.spec.http).value()["cluster_id"].clone();
    let previous_id = id(&cluster.nodes[0]);
    cluster.nodes.truncate(1);
    let survivor = &mut cluster.nodes[0];
    survivor.terminate();

    let unconfirmed = run_err(&recover(survivor, &single_member));
    assert!(unconfirmed.contains("nothing was changed; run it again with --yes"), "{unconfirmed}");
    let mut with_yes = recover(survivor, &single_member).to_vec();
    with_yes.push("--yes");
    let output = run_ok(&with_yes);
    assert!(output.contains("becomes the only member") && output.contains("before-recovery-"), "{output}");

    let command =
        format!("serve --join --peer-addr {} --initial-cluster {single_member}.", survivor.spec.peer);
    assert!(output.contains(&command), "{output}");
    survivor.spec.extra_flags.push("--join".to_owned());
    survivor.spec.initial_cluster = single_member;
    survivor.start();
    survivor.wait_ready();
    assert_eq!(applications(survivor.spec.http)["DEMO"].len(), 30);
    register(survivor, "alone");
    // The cluster gets a new ID, so lost nodes that return cannot rejoin it.
    assert!(
        previous_id.is_string() && id(survivor).is_string() && id(survivor) != previous_id,
        "{previous_id}"
    );

    let peer = free_addr();
    let new = Node::spawn(NodeSpec {
        id: 4,
        http: free_addr(),
        peer,
        data_dir: cluster.scratch("new"),
        log_file: cluster.scratch("new.log"),
        initial_cluster: format!("{},4={peer}", cluster.nodes[0].spec.initial_cluster),
        extra_flags: vec!["--join".to_owned()],
        ..cluster.nodes[0].spec.clone()
    });
    let urls = format!("http://{}", cluster.nodes[0].spec.http);
    run_ok(&["cluster", "--urls", &urls, "add-learner", &format!("4={peer}")]);
    run_ok(&["cluster", "--urls", &urls, "wait-healthy"]);
    run_ok(&["cluster", "--urls", &urls, "promote", "4"]);
    cluster.nodes.push(new);
    register(&cluster.nodes[1], "together");
    cluster.assert_states_equal();

    // After a disk loss, the survivor starts no second cluster: it rejoins when the other member calls it.
    until("the survivor warns about its list", || {
        let status = run_ok(&["cluster", "--urls", &urls, "status"]);
        status.contains(&format!("additional_members = \"4={peer}\"")).then_some(()).ok_or(status)
    });
    let survivor = &mut cluster.nodes[0];
    let recovered_id = id(survivor);
    survivor.kill();
    wipe_data_dir(survivor);
    survivor.start();
    survivor.wait_ready();
    assert_eq!(id(survivor), recovered_id);
    assert_eq!(applications(survivor.spec.http)["DEMO"].len(), 32);
}

#[test]
fn cluster_recovers_after_all_addresses_change() {
    let mut cluster = Cluster::start(3);
    for number in 0..30 {
        register(&cluster.nodes[number % 3], &format!("i-{number}"));
    }
    for node in &mut cluster.nodes {
        node.terminate();
        node.spec.peer = free_addr();
    }
    let members = cluster.nodes.iter().map(|node| format!("{}={}", node.spec.id, node.spec.peer));
    let members = members.collect::<Vec<_>>().join(",");
    for node in &mut cluster.nodes {
        let mut with_yes = recover(node, &members).to_vec();
        with_yes.push("--yes");
        assert!(run_ok(&with_yes).contains("nothing is lost"));
        node.spec.initial_cluster.clone_from(&members);
    }
    cluster.start_nodes();
    register(&cluster.nodes[2], "after-all");
    cluster.assert_states_equal();
    assert_eq!(applications(cluster.nodes[1].spec.http)["DEMO"].len(), 31);

    // The log has the new addresses, and the file that `recover` wrote is deleted.
    for node in &cluster.nodes {
        until("the log has the new addresses", || {
            let status = Request::get("/api/cluster").expect(node.spec.http).value();
            let has_all = cluster.nodes.iter().all(|member| {
                status["nodes"][member.spec.id.to_string()]["peer_addr"] == member.spec.peer.to_string()
            });
            let is_done = has_all && !node.spec.data_dir.join("ADDRESSES").exists();
            is_done.then_some(()).ok_or(status.to_string())
        });
    }
    let leader = cluster.leader();
    cluster.nodes[leader].restart();
    cluster.assert_states_equal();
}

/// A node that probed the old addresses would get no response, and resume without the check for a lost log.
#[test]
fn recovered_node_never_connects_to_an_old_address() {
    const STARTS: usize = 30;
    let mut cluster = Cluster::start(2);
    cluster.kill_together(&[0, 1]);
    let old_address = TcpListener::bind(cluster.nodes[1].spec.peer).unwrap();
    old_address.set_nonblocking(true).unwrap();
    let node = &mut cluster.nodes[0];
    let members = format!("1={},2={}", node.spec.peer, free_addr());
    run_ok(&[recover(node, &members).as_slice(), &["--yes"]].concat());
    node.spec.initial_cluster = members;
    for start in 0..STARTS {
        node.start();
        Request::get("/api/cluster").retry_until(node.spec.http, &[200]);
        node.kill();
        let accepted = old_address.accept().map(drop).map_err(|error| error.kind());
        assert_eq!(accepted, Err(ErrorKind::WouldBlock), "start {start}");
    }
}
