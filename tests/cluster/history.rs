//! The event history on real nodes: restarts, gaps, authors and the CLI.

use std::fs;
use std::net::SocketAddr;

use rs_registry_testkit::users::{PASSWORD, enable_auth, write_auth_file};
use rs_registry_testkit::{Cluster, Document, Request, TestDir, night, run, run_err, run_ok, until};
use serde_json::{Value, json};

fn changes(addr: SocketAddr, query: &str) -> Value {
    Request::get(&format!("/api/changes?limit=200&{query}")).expect(addr).value()
}

fn until_changes(addr: SocketAddr, query: &str, is_expected: impl Fn(&Value) -> bool) -> Value {
    until(query, || {
        Some(changes(addr, query)).filter(&is_expected).ok_or_else(|| changes(addr, query).to_string())
    })
}

#[test]
fn every_node_tells_the_same_story_after_restarts() {
    let mut cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    night::play(addrs[0]);
    let lost = cluster.leader();
    cluster.nodes[lost].kill();
    let leader = cluster.leader();
    let (lost_id, leader_id) = (cluster.nodes[lost].spec.id, cluster.nodes[leader].spec.id);
    let names =
        |list: &Value, id: u64| list["changes"].as_array().unwrap().iter().any(|it| it["node_id"] == id);
    until_changes(addrs[leader], "kind=node", |list| names(list, lost_id));
    until_changes(addrs[leader], "kind=leader", |list| names(list, leader_id));
    cluster.nodes[lost].restart();
    assert!(cluster.nodes[leader].terminate().success());
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    // Shorter stops are not recorded.
    std::thread::sleep(std::time::Duration::from_secs(5));
    cluster.start_nodes();

    addrs.iter().copied().for_each(night::wait_for_story);
    let stop = until_changes(addrs[0], "kind=quorum_restored", |list| list["changes"][0].is_object());
    assert_eq!(stop["gaps"][0]["from_ms"], stop["changes"][0]["quorum_lost_ms"]);
    assert!(stop["gaps"].as_array().unwrap().iter().all(|gap| gap["cause"] == "no_quorum"), "{stop}");
    until("all nodes list the same events, with only that gap", || {
        let lists = addrs.iter().map(|addr| changes(*addr, ""));
        let lists: Vec<Value> = lists.map(|it| json!([it["changes"], it["gaps"], it["since_ms"]])).collect();
        let is_same = lists.iter().all(|list| *list == json!([lists[0][0], stop["gaps"], 0]));
        is_same.then_some(()).ok_or_else(|| format!("{lists:#?}"))
    });
    let get = |addr: &SocketAddr, flags: &[&str]| {
        run_ok(&[&["get", "changes", "orders", &format!("--urls=http://{addr}")], flags].concat())
    };
    for addr in &addrs {
        let table = get(addr, &["--since", "12h"]);
        let expected = ["registered, version 2.0", "lease expired; last heartbeat ", "(memory leak)"];
        for text in expected.into_iter().chain(["silenced: all ORDERS until 20", "(database upgrade)"]) {
            assert!(table.contains(text), "{text}:\n{table}");
        }
    }
    assert_eq!(
        get(&addrs[0], &["--kind", "expired,taken-out"]).lines().filter(|line| !line.contains("GAP")).count(),
        3
    );
    let rows = |kinds| get(&addrs[0], &["--kind", kinds]).lines().count();
    assert_eq!(rows("deregistered,lease expired,Taken out of service"), rows("cancelled,expired,taken_out"));
    assert_eq!(get(&addrs[0], &["--until", "2020-01-01T03:00:00+01:00"]).lines().count(), 1);
    assert!(String::from_utf8_lossy(&run(&["get", "changes", "--since", "3am"]).stderr).contains("RFC 3339"));
    assert!(run_err(&["get", "apps", "--since", "1h"]).contains("only to `get changes`"));

    let timeline = Request::get("/api/applications/orders/timeline?since=1h").expect(addrs[1]).value();
    assert_eq!(timeline["versions"].as_array().unwrap().last().unwrap()["version"], "2.0");
    assert_eq!(timeline["buckets"][0], Value::Null, "the history began later");
    assert_eq!(timeline["marks"][0]["kind"], "put_back");
    let crashed = Request::get("/api/instances/ORDERS/orders-3").expect(addrs[2]).value();
    assert_eq!(crashed["history"]["events"][0]["what"], "expired");
}

#[test]
fn a_node_that_caught_up_from_a_snapshot_shows_the_gap() {
    const WRITES: usize = 300;
    let mut cluster = Cluster::start_with(3, &["--snapshot-entries", "100", "--snapshot-keep-entries", "0"]);
    let follower = cluster.follower();
    let before = cluster.wait_converged()[follower].last_log_index;
    cluster.nodes[follower].kill();
    let (addrs, leader) = (cluster.addrs(), cluster.leader());
    for number in 0..WRITES {
        Document::new(&format!("APP-{number}"), "i")
            .lease_secs(3600)
            .register()
            .expect_eventually(addrs[leader], 204);
    }
    until("both peers have purged the missed entries", || {
        let mut peers = (0..3).filter(|index| *index != follower).map(|index| cluster.nodes[index].view());
        peers
            .all(|view| view.is_ok_and(|it| it.purged_index > before.map(|it| it + 1)))
            .then_some(())
            .ok_or(String::new())
    });
    cluster.nodes[follower].restart();
    let missed_ms = changes(addrs[leader], "app=APP-0")["changes"][0]["at_ms"].as_i64().expect("an event");
    let list = until_changes(addrs[follower], "app=APP-0", |list| list["gaps"][0]["cause"] == "snapshot");
    let [from_ms, to_ms] = ["from_ms", "to_ms"].map(|name| list["gaps"][0][name].as_i64().unwrap());
    assert!(list["changes"] == json!([]) && (from_ms..=to_ms).contains(&missed_ms), "{list}");
    let get = |node: usize, flags: &[&str]| {
        run_ok(&[&["get", "changes", &format!("--urls=http://{}", addrs[node])], flags].concat())
    };
    assert!(get(follower, &["APP-0"]).contains("may be missing; this node caught up from a snapshot"));
    // The leader has them all, on more than one page.
    assert_eq!(get(leader, &["--since=1h", "--kind=registered"]).lines().count(), 1 + WRITES);
}

#[test]
fn changes_name_their_user() {
    let dir = TestDir::temporary();
    let file = dir.path().join("auth.toml");
    write_auth_file(&file, PASSWORD);
    let mut cluster =
        Cluster::start_prepared(3, |specs| specs.iter_mut().for_each(|spec| enable_auth(spec, &file)));
    let (follower, admin) = (cluster.follower(), cluster.nodes[0].spec.credentials.clone());
    let addr = cluster.addrs()[cluster.leader()];
    let list = |query: &str| Request::get(&format!("/api/changes?{query}")).with(&admin).expect(addr).value();
    until("the leader is recorded", || {
        list("kind=leader")["changes"][0]["node_id"].as_u64().ok_or(String::new())
    });
    Document::new("A", "i").register().with(&admin).expect_eventually(addr, 204);
    let removed = cluster.nodes[follower].spec.id;
    Request::delete(&format!("/api/cluster/members/{removed}")).with(&admin).expect_eventually(addr, 200);
    until("both changes are attributed", || {
        let rows = list("who=admin")["changes"].clone();
        let found = json!([rows[0]["action"], rows[0]["node_id"], rows[1]["kind"]]);
        (found == json!(["remove", removed, "registered"])).then_some(()).ok_or_else(|| rows.to_string())
    });
    assert_eq!(list("kind=membership")["changes"][1]["members"]["voters"].as_array().map(Vec::len), Some(2));
    assert_eq!(Request::get("/api/changes").expect(addr).status, 401);
}

#[test]
fn corrupt_or_disabled_history_does_not_affect_the_registry() {
    let mut cluster = Cluster::start(1);
    let (addr, node) = (cluster.addrs()[0], &mut cluster.nodes[0]);
    let document = Document::new("A", "i").lease_secs(3600);
    document.register().expect_eventually(addr, 204);
    until_changes(addr, "app=A", |list| list["changes"][0]["kind"] == "registered");
    assert!(node.terminate().success());
    for file in fs::read_dir(node.spec.data_dir.join("history")).unwrap() {
        fs::write(file.unwrap().path(), "garbage").unwrap();
    }
    node.restart();
    document.cancel().expect_eventually(addr, 200);
    let list = until_changes(addr, "app=A", |list| list["changes"][0]["kind"] == "cancelled");
    assert!(list["gaps"].as_array().unwrap().iter().any(|gap| gap["cause"] == "corrupt"), "{list}");
    node.wait_for_log("event history file is corrupt");

    node.spec.extra_flags = vec!["--history-max-bytes=0".to_owned()];
    node.restart();
    document.register().expect_eventually(addr, 204);
    assert_eq!(changes(addr, "")["is_disabled"], true);
    let output = run(&["get", "changes", &format!("--urls=http://{addr}")]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("stores no history"));
}

#[test]
fn a_quorum_loss_is_recorded_and_a_reason_is_redacted() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let addr = cluster.addrs()[leader];
    let document = Document::new("ORDERS", "o-1");
    document.register().expect_eventually(addr, 204);
    let path =
        format!("{}/status?value=DOWN&until=removed&reason=see+https://ann:hunter2@wiki/", document.path());
    Request::put(&path).expect_eventually(addr, 200);
    for shown in ["/api/overrides", "/api/alerts", "/api/changes"] {
        let text = Request::get(shown).expect(addr).text();
        assert!(!text.contains("hunter2"), "{text}");
    }
    cluster.nodes[leader].wait_for_log("https://******@wiki/");

    let followers = [1, 2].map(|offset| &cluster.nodes[(leader + offset) % 3]);
    followers.iter().for_each(|node| node.pause());
    std::thread::sleep(std::time::Duration::from_secs(8));
    followers.iter().for_each(|node| node.resume());
    until_changes(addr, "kind=quorum_restored", |list| list["gaps"][0]["cause"] == "no_quorum");
}

/// Whether each of the node's events reports it as reachable, oldest first.
fn reachability(addr: SocketAddr, node_id: usize) -> Vec<bool> {
    let list = changes(addr, "kind=node");
    let events = list["changes"].as_array().unwrap().iter().rev();
    events
        .filter(|event| event["node_id"] == node_id)
        .map(|event| event["answers"].as_bool().unwrap())
        .collect()
}

#[test]
fn a_new_leader_records_the_return_of_a_node_only_once_it_is_back() {
    let [lost, lost_later] = [3, 4];
    let survivors = [0, 1, 2, lost_later];
    let mut cluster = Cluster::start(5);
    let addr = cluster.addrs()[0];
    let until_recorded = |index: usize, expected: &[bool]| {
        until("the history has the node's events", || {
            let recorded = reachability(addr, index + 1);
            if recorded.ends_with(expected) { Ok(recorded) } else { Err(format!("{recorded:?}")) }
        })
    };
    cluster.nodes[lost].kill();
    let while_down = until_recorded(lost, &[false]);

    cluster.kill_together(&survivors);
    survivors[..3].iter().for_each(|index| cluster.nodes[*index].start());
    cluster.nodes[0].wait_ready();
    // The same scan judges every node, so the new leader has judged both by the time that it records this.
    until_recorded(lost_later, &[false]);
    assert_eq!(reachability(addr, lost + 1), while_down);

    cluster.kill_together(&survivors[..3]);
    cluster.start_nodes();
    until_recorded(lost, &[false, true]);
}
