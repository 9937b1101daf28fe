//! Adding, promoting and removing members with `rs-registry cluster` and the HTTP API.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use rs_registry_testkit::{
    Cluster, Document, Node, NodeSpec, Request, SERVER, applications, free_addr, run_err, until,
};
use serde_json::{Value, json};

/// Starts a node that waits to be added.
fn start_joining_node(cluster: &Cluster, id: u64) -> Node {
    let mut node = joining_node(cluster, id, "--join");
    node.start();
    node
}

/// Creates a non-member node without starting it.
pub fn joining_node(cluster: &Cluster, id: u64, flag: &str) -> Node {
    let peer = free_addr();
    let others = cluster.nodes.iter().map(|node| format!("{}={}", node.spec.id, node.spec.peer));
    let all: Vec<String> = others.chain([format!("{id}={peer}")]).collect();
    Node::new(NodeSpec {
        id,
        http: free_addr(),
        peer,
        data_dir: cluster.scratch(&format!("newcomer-{id}")),
        log_file: cluster.scratch(&format!("newcomer-{id}.log")),
        initial_cluster: all.join(","),
        extra_flags: vec![flag.to_owned()],
        ..cluster.nodes[0].spec.clone()
    })
}

/// Runs `rs-registry cluster`. Returns stdout on success and stderr on failure.
pub fn cluster_command(contact: &Node, arguments: &[&str]) -> Result<String, String> {
    let output = Command::new(&*SERVER)
        .args(["cluster", "--urls", &format!("http://{}", contact.spec.http)])
        .args(arguments)
        .output()
        .expect("run command");
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("UTF-8");
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

pub fn register(node: &Node, id: &str) {
    let response = Document::new("DEMO", id).register().expect(node.spec.http);
    assert_eq!(response.status, 204, "{id}");
}

fn members(node: &Node, role: &str) -> Vec<u64> {
    let status = Request::get("/api/cluster").expect(node.spec.http).value();
    serde_json::from_value(status[role].clone()).expect("ids")
}

fn leader_id(node: &Node) -> Option<u64> {
    Request::get("/api/cluster").expect(node.spec.http).value()["leader_id"].as_u64()
}

#[test]
fn new_node_joins_is_promoted_and_replaces_old_member() {
    let mut cluster = Cluster::start_with(3, &["--snapshot-entries", "100", "--snapshot-keep-entries", "10"]);
    for number in 0..150 {
        register(&cluster.nodes[number % 3], &format!("i-{number}"));
    }
    let follower = cluster.follower();
    let new = start_joining_node(&cluster, 4);
    until("the new node listens", || new.log().contains("serving").then_some(()).ok_or(new.log()));
    let member = format!("4={}", new.spec.peer);
    let added = cluster_command(&cluster.nodes[follower], &["add-learner", &member]).expect("added");
    assert!(added.contains("node 4"), "{added}");
    cluster_command(&cluster.nodes[follower], &["wait-healthy"]).expect("healthy");
    assert_eq!(members(&cluster.nodes[0], "learners"), [4]);
    Request::get("/readyz").expect_eventually(new.spec.http, 200);
    assert_eq!(applications(new.spec.http)["DEMO"].len(), 150, "learner should serve reads");
    register(&new, "at-the-learner");

    let table = cluster_command(&new, &["status"]).expect("status");
    assert!(table.contains("3 voters (quorum 2), 1 learner"), "{table}");
    cluster_command(&new, &["promote", "4"]).expect("promoted");
    assert_eq!(members(&cluster.nodes[0], "voters"), [1, 2, 3, 4]);

    let leader = leader_id(&cluster.nodes[follower]).expect("leader");
    let rejected = cluster_command(&new, &["remove", &leader.to_string()]).expect_err("node is the leader");
    assert!(rejected.contains("transfer-leader"), "{rejected}");
    // Under load the transferee may lose its first election.
    until("node 4 is the leader", || {
        cluster_command(&new, &["transfer-leader", "4"])?;
        match leader_id(&new) {
            Some(4) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    cluster_command(&cluster.nodes[follower], &["remove", &leader.to_string()]).expect("removed");
    let removed = cluster.nodes.iter().position(|node| node.spec.id == leader).expect("node index");
    cluster.nodes[removed].kill();
    cluster.nodes.remove(removed);
    cluster.nodes.push(new);
    let healthy = cluster_command(&cluster.nodes[0], &["wait-healthy"]).expect("healthy");
    assert!(healthy.contains("3 voters"), "{healthy}");
    assert_eq!(members(&cluster.nodes[0], "voters").len(), 3);
    register(&cluster.nodes[0], "after-all");
    cluster.assert_states_equal();

    // The new node counts toward the quorum, so the cluster survives losing an original member.
    cluster.nodes[0].kill();
    cluster.leader();
    register(&cluster.nodes[2], "with-two-of-three");
}

#[test]
fn highest_id_can_be_reused_after_removal() {
    let mut cluster = Cluster::start(3);
    let mut node = start_joining_node(&cluster, 4);
    let member = format!("4={}", node.spec.peer);
    let contact = &cluster.nodes[0];
    for id in ["first", "second"] {
        register(contact, id);
        until("the node is added", || cluster_command(contact, &["add-learner", &member]));
        cluster_command(contact, &["wait-healthy"]).expect("healthy");
        until("the node is promoted", || cluster_command(contact, &["promote", "4"]));
        assert_eq!(applications(node.spec.http)["DEMO"].len(), if id == "first" { 1 } else { 2 });
        if id == "first" {
            until("the node is removed", || cluster_command(contact, &["remove", "4"]));
            node.kill();
            std::fs::remove_dir_all(&node.spec.data_dir).expect("wipe data directory");
            node.start();
        }
    }
    cluster.nodes.push(node);
    register(&cluster.nodes[3], "at-the-new-one");
    cluster.assert_states_equal();
}

#[test]
fn nodes_auto_join_and_wiped_initial_member_recovers() {
    let mut cluster = Cluster::start(3);
    register(&cluster.nodes[0], "first");
    // The leader admits nodes in ID order, so node 5 waits for node 4.
    let [mut fourth, mut fifth] = [4, 5].map(|id| joining_node(&cluster, id, "--auto-join"));
    fifth.spec.initial_cluster += &format!(",4={}", fourth.spec.peer);
    fifth.start();
    until("node 5 reports that it is waiting", || {
        let response = Request::get("/readyz").send(fifth.spec.http).map_err(|error| error.to_string())?;
        let message = response.text();
        let is_waiting = message.contains("start node 4") && !message.contains("add-learner");
        is_waiting.then_some(()).ok_or(message)
    });
    let wait_for_both = |secs| {
        cluster_command(&cluster.nodes[0], &["wait-healthy", "--member=4", "--member=5", "--timeout", secs])
    };
    let error = wait_for_both("3").unwrap_err();
    assert!(error.contains("node 4 is not a member yet"), "{error}");
    fourth.start();
    wait_for_both("60").unwrap();
    fourth.wait_ready();
    fifth.wait_ready();
    // A learner that lost its disk is still a member.
    fourth.kill();
    std::fs::remove_dir_all(&fourth.spec.data_dir).expect("wipe data directory");
    fourth.start();
    fourth.wait_ready();
    cluster.nodes.extend([fourth, fifth]);
    for id in [4, 5] {
        until("the node is a voter", || cluster_command(&cluster.nodes[0], &["promote", &id.to_string()]));
    }
    // Its configuration lists only the three initial members, and two of them are not a majority of five.
    let initial_member = &mut cluster.nodes[0];
    initial_member.kill();
    std::fs::remove_dir_all(&initial_member.spec.data_dir).expect("wipe data directory");
    initial_member.start();
    initial_member.wait_ready();
    cluster.assert_states_equal();

    // A removed member does not rejoin after a restart.
    until("node 5 is removed", || {
        let contact = &cluster.nodes[0];
        // Node 5 may have become the leader when the previous leader lost its disk.
        cluster_command(contact, &["transfer-leader", "2"])?;
        cluster_command(contact, &["remove", "5"])
    });
    let mut removed = cluster.nodes.pop().expect("node 5");
    removed.terminate();
    removed.start();
    until("the node reports that it was removed", || {
        let response = Request::get("/readyz").send(removed.spec.http).map_err(|error| error.to_string())?;
        let message = response.text();
        message.contains("was removed").then_some(()).ok_or(message)
    });
    assert_eq!(members(&cluster.nodes[0], "voters"), [1, 2, 3, 4]);
}

#[test]
fn changes_that_would_lose_quorum_are_rejected() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let followers: Vec<usize> = (0..3).filter(|index| *index != leader).collect();
    let ids: Vec<String> = cluster.nodes.iter().map(|node| node.spec.id.to_string()).collect();
    let unreachable =
        cluster_command(&cluster.nodes[leader], &["add-learner", &format!("4={}", free_addr())]);
    let unreachable = unreachable.expect_err("nothing is listening");
    assert!(unreachable.contains("start it with --join first"), "{unreachable}");
    let duplicate = cluster_command(&cluster.nodes[leader], &["add-learner", &format!("1={}", free_addr())]);
    assert!(duplicate.expect_err("ID 1 is taken").contains("is already a member"));

    cluster.nodes[followers[0]].kill();
    let missing = format!("node {} has not responded", ids[followers[0]]);
    until("wait-healthy reports the unreachable node", || {
        match cluster_command(&cluster.nodes[leader], &["wait-healthy", "--timeout", "1"]) {
            Err(reason) if reason.contains(&missing) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    // `wait-healthy` also polls the node, so it can know before the leader does.
    until("the leader counts the node as unresponsive", || {
        let status = Request::get("/api/cluster").expect(cluster.nodes[leader].spec.http).value();
        let node = &status["nodes"][&ids[followers[0]]];
        if node["answers"] == false { Ok(()) } else { Err(node.to_string()) }
    });
    let rejected = cluster_command(&cluster.nodes[followers[1]], &["remove", &ids[followers[1]]]);
    let rejected = rejected.expect_err("removal would lose the quorum");
    assert!(rejected.contains("1 of 2 voters responding, but a quorum is 2"), "{rejected}");
    assert_eq!(members(&cluster.nodes[leader], "voters").len(), 3, "membership should be unchanged");

    // The dead node can be removed, because both remaining voters are reachable.
    cluster_command(&cluster.nodes[followers[1]], &["remove", &ids[followers[0]]]).expect("removed");
    assert_eq!(members(&cluster.nodes[leader], "voters").len(), 2);
    register(&cluster.nodes[leader], "a");

    cluster.nodes[followers[1]].kill();
    until("the transfer is rejected", || {
        match cluster_command(&cluster.nodes[leader], &["transfer-leader"]) {
            Err(reason) if reason.contains("no other voter") || reason.contains("no quorum") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

/// Leadership stays put, and a dead node counts as responsive for 10 s.
const SLOW_DETECTION: [&str; 3] =
    ["--heartbeat-interval-ms=1000", "--election-timeout-min-ms=4000", "--election-timeout-max-ms=6000"];

/// Returns a healthy cluster, and the indexes of its leader and of its followers in ID order.
fn start_with_slow_detection() -> (Cluster, usize, [usize; 2]) {
    // The transfer at shutdown gets a fraction of the stop timeout.
    let flags = [&SLOW_DETECTION[..], &["--stop-timeout-ms=80000"]].concat();
    let mut cluster = Cluster::start_with(3, &flags);
    cluster_command(&cluster.nodes[0], &["wait-healthy"]).expect("healthy");
    cluster.wait_converged();
    let leader = cluster.leader();
    let mut followers = [(leader + 1) % 3, (leader + 2) % 3];
    followers.sort_unstable();
    (cluster, leader, followers)
}

#[test]
fn removal_does_not_count_a_voter_that_just_died() {
    let (mut cluster, leader, [alive, dead]) = start_with_slow_detection();
    cluster.nodes[dead].kill();
    let contact = &cluster.nodes[leader];
    let [alive_id, dead_id] = [alive, dead].map(|index| cluster.nodes[index].spec.id.to_string());
    let rejected = cluster_command(contact, &["remove", &alive_id]).expect_err("would lose the quorum");
    assert!(rejected.contains("1 of 2 voters responding"), "{rejected}");
    register(contact, "after-the-rejection");

    cluster_command(contact, &["remove", &dead_id]).expect("removed");
    assert_eq!(members(contact, "voters").len(), 2);
    register(contact, "after-the-removal");
}

#[test]
fn valid_removal_does_not_wait_for_a_dead_voter() {
    const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);
    // A busy machine can delay one attempt, but a wait for the dead voter would delay them all.
    let is_prompt = (0..3).any(|_| {
        let (mut cluster, leader, [_, dead]) = start_with_slow_detection();
        cluster.nodes[dead].kill();
        let removal = Request::delete(&format!("/api/cluster/members/{}", cluster.nodes[dead].spec.id));
        let start = Instant::now();
        let response = removal.expect(cluster.nodes[leader].spec.http);
        assert_eq!(response.status, 200, "{}", response.text());
        start.elapsed() < CONFIRM_TIMEOUT
    });
    assert!(is_prompt, "every removal took {CONFIRM_TIMEOUT:?} or more");
}

#[test]
fn learner_that_just_died_is_not_promoted() {
    let mut cluster = Cluster::start_with(1, &SLOW_DETECTION);
    let mut learner = joining_node(&cluster, 2, "--auto-join");
    let leader = &mut cluster.nodes[0];
    leader.spec.extra_flags.push(format!("--additional-members=2={}", learner.spec.peer));
    leader.restart();
    learner.spec.extra_flags.extend(SLOW_DETECTION.map(str::to_owned));
    learner.start();
    cluster_command(leader, &["wait-healthy", "--member=2"]).expect("healthy");
    learner.kill();
    let rejected = cluster_command(leader, &["promote", "2"]).expect_err("would lose the quorum");
    assert!(rejected.contains("node 2 is not responding"), "{rejected}");
    register(leader, "after-the-rejection");
}

#[test]
fn transfer_skips_a_voter_that_just_died() {
    // Among equally up-to-date followers, the highest ID is preferred.
    let (mut cluster, leader, [alive, dead]) = start_with_slow_detection();
    cluster.nodes[dead].kill();
    cluster_command(&cluster.nodes[leader], &["transfer-leader"]).expect("transferred");
    assert_eq!(cluster.leader(), alive);
}

#[test]
fn shutdown_skips_a_successor_that_just_died() {
    let (mut cluster, leader, [alive, dead]) = start_with_slow_detection();
    cluster.nodes[dead].kill();
    cluster.nodes[leader].terminate();
    // The survivor cannot win once the old leader has exited.
    assert_eq!(cluster.leader(), alive);
}

/// The client disconnects while the new configuration has no quorum yet.
#[test]
fn membership_change_continues_after_client_disconnects() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let new = start_joining_node(&cluster, 4);
    let contact = &cluster.nodes[leader];
    until("the new node is added", || {
        cluster_command(contact, &["add-learner", &format!("4={}", new.spec.peer)]).map(drop)
    });
    cluster_command(contact, &["wait-healthy"]).expect("healthy");

    let request = "POST /api/cluster/members/4/promote HTTP/1.1\r\nHost: node\r\nContent-Type: application/json\r\n\
                   Content-Length: 2\r\n\r\n{}";
    // Under load a node may appear to be down, in which case the change is rejected.
    until("the client disconnects during the change", || {
        cluster_command(contact, &["wait-healthy"])?;
        let is_leader = |node: &Node| node.view().is_ok_and(|view| view.is_leader());
        let leader = cluster.nodes.iter().position(is_leader).ok_or("no leader")?;
        let contact = &cluster.nodes[leader];
        let followers = [1, 2].map(|offset| &cluster.nodes[(leader + offset) % 3]);
        followers.iter().for_each(|node| node.pause());
        let mut client = TcpStream::connect(contact.spec.http).expect("connect");
        client.write_all(request.as_bytes()).expect("sent");
        // The learner and a follower confirm the change in turn, but never run together to commit it.
        sleep(Duration::from_millis(100));
        new.pause();
        followers[0].resume();
        let paused = [followers[1], &new];
        client.set_nonblocking(true).expect("set nonblocking");
        let status = until("the change has started or was rejected", || {
            let status = Request::get("/api/cluster").expect(contact.spec.http).value();
            let has_response = client.peek(&mut [0]).is_ok();
            if has_response || status.get("membership_change").is_some() {
                Ok(status)
            } else {
                Err(status.to_string())
            }
        });
        drop(client);
        sleep(Duration::from_millis(50));
        paused.iter().for_each(|node| node.resume());
        let change = json!({"from": [1, 2, 3], "to": [1, 2, 3, 4]});
        if status["membership_change"] == change { Ok(()) } else { Err(status.to_string()) }
    });
    until("the promotion completes", || {
        let status = Request::get("/api/cluster").expect(contact.spec.http).value();
        let is_done = status["voters"] == json!([1, 2, 3, 4]) && status.get("membership_change").is_none();
        if is_done { Ok(()) } else { Err(status.to_string()) }
    });
}

#[test]
fn transfer_to_frozen_node_is_rejected_and_keeps_the_leader() {
    let (cluster, leader, [follower, frozen]) = start_with_slow_detection();
    let frozen = &cluster.nodes[frozen];
    let request =
        Request::post("/api/cluster/transfer-leader").json(json!({"to": frozen.spec.id}).to_string());
    frozen.pause();
    for contact in [leader, follower].map(|index| &cluster.nodes[index]) {
        let response = request.expect(contact.spec.http);
        let body = response.text();
        assert_eq!(response.status, 409, "{body}");
        assert!(body.contains("is not responding"), "{body}");
        assert_eq!(leader_id(contact), Some(cluster.nodes[leader].spec.id));
    }
}

#[test]
fn response_from_unrelated_server_is_not_reported_as_success() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("bind");
    let url = format!("http://{}", listener.local_addr().expect("local address"));
    let server = thread::spawn(move || {
        let (stream, _) = listener.accept().expect("accept");
        BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
        (&stream).write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nlogin").expect("write response");
    });
    let error = run_err(&["cluster", "--urls", &url, "remove", "2"]);
    assert!(error.contains("did not confirm the change"), "{error}");
    server.join().expect("server panicked");
}

/// The other nodes can commit a change before `contact` has received it.
fn wait_for_peer_addr(contact: &Node, id: u64, expected: &str) {
    until(&format!("node {id} has the address {expected}"), || {
        let addr = contact.view()?.nodes[&id.to_string()]["peer_addr"].clone();
        if addr == expected { Ok(()) } else { Err(addr.to_string()) }
    });
}

#[test]
fn member_address_can_change_without_downtime() {
    let mut cluster = Cluster::start(3);
    let follower = cluster.follower();
    let (contact, id) = ((follower + 1) % 3, cluster.nodes[follower].spec.id);
    let port = cluster.nodes[follower].spec.peer.port();
    let by_name = format!("localhost:{port}");
    let set =
        |addr: &str| cluster_command(&cluster.nodes[contact], &["set-address", &format!("{id}={addr}")]);
    assert!(set(&free_addr().to_string()).expect_err("nothing is listening").contains("--peer-addr first"));
    let taken = set(&cluster.nodes[contact].spec.peer.to_string()).expect_err("address is taken");
    assert!(taken.contains("is already used by node"), "{taken}");
    assert!(set(&by_name).expect("set").contains("is now localhost"));
    wait_for_peer_addr(&cluster.nodes[contact], id, &by_name);

    // A node that starts with a new address reports it to the leader; no command is needed.
    let moved = &mut cluster.nodes[follower];
    moved.terminate();
    let old = std::mem::replace(&mut moved.spec.peer, free_addr());
    let settings = &mut moved.spec.initial_cluster;
    *settings = settings.replace(&old.to_string(), &moved.spec.peer.to_string());
    moved.start();
    moved.wait_ready();
    let new = moved.spec.peer.to_string();
    wait_for_peer_addr(&cluster.nodes[contact], id, &new);
    register(&cluster.nodes[follower], "at-the-new-address");
    cluster.assert_states_equal();
}

#[test]
fn members_api_requires_json_to_prevent_csrf() {
    let cluster = Cluster::start(1);
    let addr = cluster.nodes[0].spec.http;
    let post = |path: &str, content_type: Option<&str>, body: &str| {
        let request = Request::post(path).body(body);
        let request = match content_type {
            Some(content_type) => request.header("Content-Type", content_type),
            None => request,
        };
        request.expect(addr)
    };
    let members = "/api/cluster/members";
    assert_eq!(post(members, None, r#"{"node_id":2,"peer_addr":"h:1"}"#).status, 415);
    assert_eq!(post(members, Some("text/plain"), r#"{"node_id":2,"peer_addr":"h:1"}"#).status, 415);
    assert_eq!(post("/api/cluster/transfer-leader", None, "").status, 415);
    for body in [
        "",
        "[]",
        r#"{"node_id":2}"#,
        r#"{"node_id":"x","peer_addr":"h:1"}"#,
        r#"{"node_id":2,"peer_addr":"h"}"#,
    ] {
        let response = post(members, Some("application/json"), body);
        assert_eq!(response.status, 400, "{body}");
        let message: Value = response.value();
        assert!(message["error"].is_string(), "{message}");
    }
    assert_eq!(Request::delete("/api/cluster/members/x").expect(addr).status, 400);
    assert_eq!(Request::delete("/api/cluster/members/1").expect(addr).status, 409, "last voter");
    assert_eq!(Request::get(members).expect(addr).status, 405);
}

/// Builds the spec for a node that replaces a member of a three-node cluster.
pub fn replacement(cluster: &Cluster, id: u64, replaces: u64) -> NodeSpec {
    let peer = free_addr();
    let others = cluster.nodes.iter().filter(|node| ![id, replaces].contains(&node.spec.id));
    let others = others.map(|node| format!("{}={}", node.spec.id, node.spec.peer));
    let all: Vec<String> = others.chain([format!("{id}={peer}")]).collect();
    NodeSpec {
        id,
        http: free_addr(),
        peer,
        data_dir: cluster.scratch(&format!("replacement-{id}")),
        log_file: cluster.scratch(&format!("replacement-{id}.log")),
        initial_cluster: all.join(","),
        extra_flags: vec!["--replaces".to_owned(), replaces.to_string()],
        ..cluster.nodes[0].spec.clone()
    }
}

/// Replacing a member that lost its disk with a new node (`--replaces`).
#[test]
fn replacement_node_counts_toward_quorum() {
    let mut cluster = Cluster::start_with(3, &["--snapshot-entries", "100", "--snapshot-keep-entries", "10"]);
    for number in 0..150 {
        register(&cluster.nodes[number % 3], &format!("i-{number}"));
    }
    let lost = cluster.leader();
    let lost_id = cluster.nodes[lost].spec.id;
    cluster.nodes[lost].kill();
    let mut new = Node::spawn(replacement(&cluster, 4, lost_id));
    new.wait_ready();
    until("the new node has replaced the lost one as a voter", || {
        let text = rs_registry_testkit::Request::get("/api/cluster").expect(new.spec.http).value();
        let voters: Vec<u64> = serde_json::from_value(text["voters"].clone()).expect("ids");
        let is_expected = voters.contains(&4) && !voters.contains(&lost_id) && voters.len() == 3;
        is_expected.then_some(()).ok_or(format!("{text}"))
    });

    // With one of the two original nodes down, the quorum depends on the new node.
    cluster.nodes.remove(lost);
    cluster.nodes.push(new);
    cluster.nodes[0].kill();
    cluster.leader();
    register(&cluster.nodes[1], "at-the-old");
    register(&cluster.nodes[2], "at-the-new");
    cluster.nodes[0].start();
    cluster.nodes[0].wait_ready();
    cluster.assert_states_equal();
    let apps = applications(cluster.nodes[2].spec.http);
    assert_eq!(apps["DEMO"].len(), 152);

    // On later starts the flag is optional and has no effect.
    for flags in [Vec::new(), vec!["--replaces".to_owned(), lost_id.to_string()]] {
        cluster.nodes[2].kill();
        cluster.nodes[2].spec.extra_flags = flags;
        cluster.nodes[2].start();
        cluster.nodes[2].wait_ready();
    }
    cluster.assert_states_equal();
}

#[test]
fn replacement_node_finds_a_leader_that_it_does_not_list() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let (listed, lost) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.nodes[lost].kill();
    let mut spec = replacement(&cluster, 4, cluster.nodes[lost].spec.id);
    let listed = &cluster.nodes[listed].spec;
    spec.initial_cluster = format!("{}={},4={}", listed.id, listed.peer, spec.peer);
    let mut new = Node::spawn(spec);
    new.wait_ready();
    register(&new, "at-the-new");
}

#[test]
fn reachable_node_is_not_replaced() {
    let mut cluster = Cluster::start(3);
    let new = Node::spawn(replacement(&cluster, 4, 3));
    new.wait_for_log("node 3 is still responding");
    until("/readyz reports the same reason", || {
        let text = rs_registry_testkit::Request::get("/readyz").expect(new.spec.http).text();
        // The message must not ask the operator to add the node.
        let is_expected = text.contains("node 3 is still responding") && !text.contains("add-learner");
        is_expected.then_some(()).ok_or(text)
    });
    assert_eq!(cluster.wait_converged()[0].nodes.len(), 3);
}
