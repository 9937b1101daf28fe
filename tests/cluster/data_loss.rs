//! A member that restarts with an empty or stale data directory must not help elect a leader that is missing
//! acknowledged writes.

use std::fs;

use rs_registry_testkit::{Cluster, Document, Node, Request, applications, copy_dir, run, run_ok, until};

pub fn register(node: &Node, id: &str) {
    let document = Document::new("DEMO", id).lease_secs(600);
    document.register().expect_eventually(node.spec.http, 204);
}

pub fn has_instance(node: &Node, id: &str) -> bool {
    applications(node.spec.http).get("DEMO").is_some_and(|instances| instances.contains_key(id))
}

pub fn wipe_data_dir(node: &Node) {
    fs::remove_dir_all(&node.spec.data_dir).expect("removed");
    fs::create_dir(&node.spec.data_dir).expect("created");
}

/// The indexes of the leader and the two followers.
fn leader_and_followers(cluster: &mut Cluster) -> [usize; 3] {
    let leader = cluster.leader();
    [leader, (leader + 1) % 3, (leader + 2) % 3]
}

#[test]
fn wiped_member_recovers_automatically_if_peers_have_quorum() {
    let mut cluster = Cluster::start(3);
    register(&cluster.nodes[0], "first");
    let [_, lost, _] = leader_and_followers(&mut cluster);
    cluster.nodes[lost].kill();
    wipe_data_dir(&cluster.nodes[lost]);
    cluster.nodes[lost].start();
    cluster.nodes[lost].wait_ready();
    assert!(has_instance(&cluster.nodes[lost], "first"));
    cluster.assert_states_equal();
}

#[test]
fn either_of_two_voters_recovers_from_the_other() {
    let mut cluster = Cluster::start(2);
    for id in ["before-leader-loss", "before-follower-loss"] {
        register(&cluster.nodes[0], id);
        let lost = if id == "before-leader-loss" { cluster.leader() } else { cluster.follower() };
        cluster.nodes[lost].kill();
        wipe_data_dir(&cluster.nodes[lost]);
        cluster.nodes[lost].restart();
        assert!(has_instance(&cluster.nodes[lost], id));
    }
}

/// The responses of a majority are not enough: the leader may still count the node's earlier acknowledgments.
#[test]
fn wiped_member_of_five_waits_for_a_commit_by_the_leader() {
    let mut cluster =
        Cluster::start_with(5, &["--election-timeout-min-ms=900", "--election-timeout-max-ms=1500"]);
    register(&cluster.nodes[0], "acknowledged");
    let leader = cluster.leader();
    let lost = cluster.follower();
    cluster.nodes[lost].kill();
    wipe_data_dir(&cluster.nodes[lost]);
    let term = cluster.nodes[leader].view().unwrap().term;
    cluster.nodes[leader].pause();
    cluster.nodes[lost].restart();
    let barrier = fs::read(cluster.nodes[lost].spec.data_dir.join("required-log")).unwrap();
    let barrier: serde_json::Value = serde_json::from_slice(&barrier).unwrap();
    assert!(barrier["term"].as_u64().unwrap() > term, "admitted without a new leader: {barrier}");
    assert!(has_instance(&cluster.nodes[lost], "acknowledged"));
}

/// Starts a node that must exit with an error, and returns that error.
fn failed_start(node: &mut Node) -> String {
    node.start();
    let status = until("the node exits", || node.exited().ok_or_else(|| "it is running".to_owned()));
    assert_eq!(status.code(), Some(1));
    node.kill();
    node.log().lines().rfind(|line| line.starts_with("rs-registry: ")).expect("an error").to_owned()
}

#[test]
fn unusable_required_log_is_fatal() {
    let mut cluster = Cluster::start(3);
    register(&cluster.nodes[0], "acknowledged");
    let lost = cluster.follower();
    let node = &mut cluster.nodes[lost];
    node.kill();
    let dir = node.spec.data_dir.clone();
    let marker = fs::read(dir.join("MARKER")).unwrap();
    wipe_data_dir(node);
    fs::write(dir.join("MARKER"), marker).unwrap();
    for (obstruction, expected) in [("required-log.tmp", "cannot write"), ("required-log", "cannot read")] {
        fs::create_dir(dir.join(obstruction)).unwrap();
        let error = failed_start(node);
        assert!(error.contains(&format!("{expected} {}/required-log", dir.display())), "{error}");
        fs::remove_dir(dir.join(obstruction)).unwrap();
    }
    fs::write(dir.join("required-log"), "{").unwrap();
    let error = failed_start(node);
    assert!(
        error.contains("required-log is corrupt") && error.contains("move the data directory aside"),
        "{error}"
    );
    wipe_data_dir(node);
    node.restart();
    assert!(has_instance(node, "acknowledged"));
}

#[test]
fn corrupt_single_node_is_advised_to_keep_its_data() {
    let mut cluster = Cluster::start(1);
    let node = &mut cluster.nodes[0];
    register(node, "acknowledged");
    assert!(node.terminate().success());
    let dir = node.spec.data_dir.clone();
    let mut assert_advice = |cause: &str| {
        let error = failed_start(node);
        assert!(error.contains(cause) && error.contains("this may be the only copy: keep"), "{error}");
        assert!(!error.contains("empty") && !error.contains("other voters"), "{error}");
    };
    let segment = dir.join("log/r-00_000_000_000_000_000_000.wal");
    let mut bytes = fs::read(&segment).unwrap();
    bytes[60] ^= 1;
    fs::write(&segment, bytes).unwrap();
    assert_advice("the Raft log is corrupt");
    fs::remove_file(&segment).unwrap();
    assert_advice("contains state but no Raft log");
    fs::write(dir.join("MARKER"), "?").unwrap();
    assert_advice("MARKER is corrupt");
}

/// Stops a follower, acknowledges a write, and rolls the other follower's disk back to before it. Then stops the
/// leader. Returns the indexes of the leader, the stopped follower and the stale one.
fn lose_acknowledged_write(cluster: &mut Cluster) -> [usize; 3] {
    register(&cluster.nodes[0], "first");
    let [leader, lagging, lost] = leader_and_followers(cluster);
    assert!(cluster.nodes[lost].terminate().success());
    let (data_dir, stale_copy) = (cluster.nodes[lost].spec.data_dir.clone(), cluster.scratch("older"));
    copy_dir(&data_dir, &stale_copy);
    cluster.nodes[lost].start();
    cluster.nodes[lost].wait_ready();
    cluster.nodes[lagging].kill();
    register(&cluster.nodes[leader], "acknowledged");
    cluster.nodes[lost].kill();
    fs::remove_dir_all(&data_dir).expect("removed");
    fs::rename(&stale_copy, &data_dir).expect("restore stale data directory");
    cluster.nodes[lost].start();
    cluster.nodes[lost].wait_unready("this node's data directory is missing acknowledged");
    cluster.nodes[leader].kill();
    [leader, lagging, lost]
}

/// No leader is left to report the loss to the new process.
#[test]
fn stale_member_remembers_its_loss_across_a_restart() {
    let mut cluster = Cluster::start(3);
    let [leader, lagging, lost] = lose_acknowledged_write(&mut cluster);
    cluster.nodes[lost].kill();
    cluster.nodes[lagging].start();
    cluster.nodes[lost].start();
    cluster.nodes[lost].wait_unready("this node's data directory is missing acknowledged");
    cluster.nodes[leader].start();
    cluster.nodes.iter_mut().for_each(Node::wait_ready);
    assert!(cluster.nodes.iter().all(|node| has_instance(node, "acknowledged")));

    // Once it has caught up, it is part of a quorum like any other node.
    register(&cluster.nodes[lost], "rebuilt");
    cluster.assert_states_equal();
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes[lagging].start();
    cluster.nodes[lost].start();
    cluster.nodes[lost].wait_ready();
    register(&cluster.nodes[lost], "without-leader");
}

#[test]
fn stale_member_can_be_recovered_as_the_only_survivor() {
    let mut cluster = Cluster::start(3);
    let [_, _, lost] = lose_acknowledged_write(&mut cluster);
    let node = &mut cluster.nodes[lost];
    node.kill();
    let members = format!("{}={}", node.spec.id, node.spec.peer);
    let data_dir = node.spec.data_dir.to_str().expect("UTF-8");
    run_ok(&["recover", "--data-dir", data_dir, "--members", &members, "--yes"]);
    node.restart();
    register(node, "recovered");
}

/// Restarts two of three voters with empty data directories, and waits until every node reports the cause and
/// the remedy. Returns the `--members` value that they suggest. The old data is moved to `old-ID`.
fn wipe_all_but(cluster: &mut Cluster, survivor: usize) -> String {
    register(&cluster.nodes[survivor], "acknowledged");
    let lost: Vec<usize> = (0..3).filter(|index| *index != survivor).collect();
    lost.iter().for_each(|index| cluster.nodes[*index].kill());
    for index in &lost {
        let old_data = cluster.scratch(&format!("old-{}", index + 1));
        fs::rename(&cluster.nodes[*index].spec.data_dir, old_data).expect("move data directory");
        cluster.nodes[*index].start();
    }
    let members = format!("{}={}", survivor + 1, cluster.nodes[survivor].spec.peer);
    let cause = format!("2 of 3 voters (nodes {}, {}) have an empty or stale data", lost[0] + 1, lost[1] + 1);
    let remedy = format!("rs-registry recover --data-dir DIR --members {members} on node {}", survivor + 1);
    for node in &cluster.nodes {
        until(&format!("node {} explains the outage", node.spec.id), || {
            let readiness =
                Request::get("/readyz").send(node.spec.http).map_err(|error| error.to_string())?;
            let status = run(&["cluster", "--urls", &format!("http://{}", node.spec.http), "status"]);
            for text in [readiness.text(), String::from_utf8_lossy(&status.stdout).into_owned()] {
                let is_misleading = text.contains("election in progress") || text.contains("start node");
                if is_misleading || !text.contains(&cause) || !text.contains(&remedy) {
                    return Err(text);
                }
            }
            Ok(())
        });
        node.wait_for_log(&cause);
        node.wait_for_log(&remedy);
    }
    members
}

#[test]
fn wiped_majority_is_diagnosed_and_the_suggested_recovery_works() {
    let mut cluster = Cluster::start(3);
    let survivor = cluster.follower();
    let members = wipe_all_but(&mut cluster, survivor);

    cluster.nodes.iter_mut().for_each(|node| assert!(node.terminate().success()));
    cluster.nodes.swap(0, survivor);
    let data_dir = cluster.nodes[0].spec.data_dir.to_str().expect("UTF-8");
    run_ok(&["recover", "--data-dir", data_dir, "--members", &members, "--yes"]);
    cluster.nodes[0].restart();
    let new_members = format!("{members},4={},5={}", cluster.nodes[1].spec.peer, cluster.nodes[2].spec.peer);
    for (id, node) in (4..).zip(&mut cluster.nodes[1..]) {
        wipe_data_dir(node);
        node.spec.id = id;
        node.spec.initial_cluster.clone_from(&new_members);
        node.spec.extra_flags = vec!["--auto-join".to_owned()];
        node.start();
    }
    let urls = format!("http://{}", cluster.nodes[0].spec.http);
    run_ok(&["cluster", "--urls", &urls, "wait-healthy", "--member=4", "--member=5"]);
    for id in ["4", "5"] {
        run_ok(&["cluster", "--urls", &urls, "promote", id]);
    }
    register(&cluster.nodes[2], "recovered");
    cluster.assert_states_equal();
    assert!(cluster.nodes.iter().all(|node| has_instance(node, "acknowledged")));
}

#[test]
fn wiped_majority_is_diagnosed_and_recovers_with_its_original_data() {
    let mut cluster = Cluster::start(3);
    let survivor = cluster.leader();
    wipe_all_but(&mut cluster, survivor);

    for index in (0..3).filter(|index| *index != survivor) {
        let old_data = cluster.scratch(&format!("old-{}", index + 1));
        let node = &mut cluster.nodes[index];
        node.kill();
        node.spec.data_dir = old_data;
        node.start();
    }
    cluster.nodes.iter_mut().for_each(Node::wait_ready);
    register(&cluster.nodes[survivor], "recovered");
    cluster.assert_states_equal();
    assert!(cluster.nodes.iter().all(|node| has_instance(node, "acknowledged")));
}
