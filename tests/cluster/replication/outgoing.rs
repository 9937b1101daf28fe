//! Outbound replication: the leader forwards client writes from any node to the `eureka_peer` servers.

use rs_registry_testkit::{Cluster, Document, Request, until};
use serde_json::{Value, json};

use super::eureka_server::{EurekaServer, answers};
use super::{batch, item};

const DIRTY_MS: i64 = 1_700_000_000_000;

fn peers_of(server: &EurekaServer) -> Cluster {
    // A new leader may resend changes, so use a long election timeout to keep the leader stable under load.
    let patient = ["--election-timeout-min-ms", "1000", "--election-timeout-max-ms", "2000"];
    Cluster::start_with(3, &[&["--eureka-peer", &server.url()][..], &patient[..]].concat())
}

fn document(id: &str) -> Document {
    Document::new("APP", id).set("lastDirtyTimestamp", DIRTY_MS.to_string().into())
}

fn sent(request: &Request, addr: std::net::SocketAddr) -> u16 {
    request.expect(addr).status
}

/// Waits until every node has recorded that the server received the instance's latest change.
fn until_remembered(cluster: &Cluster, id: &str) {
    let read = document(id).read().expect(cluster.addrs()[0]).value();
    let updated = read["instance"]["lastUpdatedTimestamp"].as_str().and_then(|ms| ms.parse::<i64>().ok());
    // Progress trails by one millisecond, because another change may share the same timestamp.
    let wanted = updated.expect("timestamp") - 1;
    until("replication progress is recorded", || {
        for addr in cluster.addrs() {
            let received =
                Request::get("/api/cluster").expect(addr).value()["eureka_peers"][0]["told_up_to_ms"].clone();
            if received.as_i64().is_none_or(|received| received < wanted) {
                return Err(format!("{received} at {addr}, expected {wanted}"));
            }
        }
        Ok(())
    });
}

#[test]
fn changes_at_any_node_are_replicated_once_and_in_order() {
    let server = EurekaServer::start();
    let cluster = peers_of(&server);
    let addrs = cluster.addrs();
    let document = document("i-1");
    let status = format!("{}/status", document.path());
    let mut received = Vec::new();
    for (turn, (request, action)) in [
        (document.register(), "Register"),
        (document.renew(), "Heartbeat"),
        (Request::put(&format!("{status}?value=OUT_OF_SERVICE")), "StatusUpdate"),
        (document.renew(), "Heartbeat"),
        (Request::put(&format!("{}/metadata?zone=a", document.path())), "Register"),
        (Request::delete(&format!("{status}?value=UP")), "DeleteStatusOverride"),
        (document.cancel(), "Cancel"),
    ]
    .into_iter()
    .enumerate()
    {
        assert!(matches!(sent(&request, addrs[turn % addrs.len()]), 200 | 204), "{action}");
        received.push(action);
        server.until_received("i-1", &received);
    }

    let received = server.items_of("i-1");
    let register = &received[0];
    assert_eq!(register["appName"], "APP");
    assert_eq!(register["lastDirtyTimestamp"], DIRTY_MS);
    assert_eq!(register["status"], "UP");
    assert_eq!(register["instanceInfo"]["instanceId"], "i-1");
    assert_eq!(register["instanceInfo"]["lastDirtyTimestamp"], DIRTY_MS.to_string());
    assert_eq!(
        (&received[2]["status"], &received[2]["overriddenStatus"]),
        (&json!("OUT_OF_SERVICE"), &Value::Null)
    );
    assert_eq!(received[3]["overriddenStatus"], "OUT_OF_SERVICE");
    assert_eq!(received[4]["instanceInfo"]["metadata"]["zone"], "a");
    assert_eq!(received[4]["instanceInfo"]["overriddenStatus"], "OUT_OF_SERVICE");
    assert_eq!(received[5]["status"], "UP");
    let members: Vec<&str> = received[6].as_object().expect("object").keys().map(String::as_str).collect();
    assert_eq!(members, ["action", "appName", "id"], "null fields should be omitted");
}

#[test]
fn replicated_and_imported_changes_are_not_passed_on() {
    let server = EurekaServer::start();
    let cluster = peers_of(&server);
    let addrs = cluster.addrs();
    let register = |id: &str| {
        let document: Value = serde_json::from_str(&document(id).json()).expect("JSON");
        let mut register = item("Register", id);
        register["instanceInfo"] = document["instance"].clone();
        register
    };
    let replicated = [register("theirs"), item("Heartbeat", "theirs"), item("StatusUpdate", "theirs")];
    assert_eq!(sent(&batch(&replicated), addrs[1]), 200);
    let imported =
        batch(&[register("copied"), item("Heartbeat", "copied")]).header("X-Registry-Import", "true");
    assert_eq!(sent(&imported, addrs[2]), 200);
    let single = document("single").register().header("x-netflix-discovery-replication", "true");
    assert_eq!(sent(&single, addrs[0]), 204);
    // Changes are sent in order, so once this one arrives, the earlier ones must have been skipped.
    assert_eq!(sent(&document("ours").register(), addrs[0]), 204);
    server.until_received("ours", &["Register"]);
    for id in ["theirs", "copied", "single"] {
        assert_eq!(document(id).read().expect(addrs[0]).status, 200, "{id}");
        server.until_received(id, &[]);
    }
}

#[test]
fn a_new_leader_continues_the_replication() {
    let server = EurekaServer::start();
    let mut cluster = peers_of(&server);
    let addrs = cluster.addrs();
    for id in ["changes", "goes", "stays"] {
        assert_eq!(sent(&document(id).register(), addrs[0]), 204);
        server.until_received(id, &["Register"]);
    }
    until_remembered(&cluster, "stays");
    server.be_busy();
    let leader = cluster.leader();
    let put = Request::put(&format!("{}/status?value=DOWN", document("changes").path()));
    assert_eq!(sent(&put, addrs[leader]), 200);
    assert_eq!(sent(&document("goes").cancel(), addrs[leader]), 200);
    assert_eq!(sent(&document("comes").register(), addrs[leader]), 204);
    // For entries that it applied as a follower, a new leader does not know the exact actions.
    until("all nodes have applied the writes", || {
        let missing = addrs.iter().find(|addr| document("comes").read().expect(**addr).status != 200);
        missing.map_or(Ok(()), |addr| Err(format!("missing at {addr}")))
    });
    cluster.nodes[leader].kill();
    let next = cluster.leader();
    server.take_all();
    assert_eq!(sent(&document("stays").renew(), addrs[next]), 200);
    server.until_received("comes", &["DeleteStatusOverride", "Register"]);
    server.until_received("goes", &["Register", "Cancel"]);
    server.until_received("changes", &["Register", "StatusUpdate", "Register"]);
    // The last change may be resent, since another could share its timestamp. A registration also renews.
    until("the renewal is replicated", || match &server.actions_of("stays")[1..] {
        [.., last] if last == "Heartbeat" || last == "Register" => Ok(()),
        received => Err(format!("{received:?}")),
    });
}

#[test]
fn changes_that_were_not_sent_before_a_power_loss_are_sent_after_the_restart() {
    let server = EurekaServer::start();
    let mut cluster = peers_of(&server);
    let addrs = cluster.addrs();
    assert_eq!(sent(&document("goes").register(), addrs[0]), 204);
    server.until_received("goes", &["Register"]);
    until_remembered(&cluster, "goes");
    server.be_busy();
    assert_eq!(sent(&document("comes").register(), addrs[1]), 204);
    assert_eq!(sent(&document("goes").cancel(), addrs[2]), 200);
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    server.take_all();
    cluster.nodes.iter_mut().for_each(|node| node.start());
    until("both changes are replicated", || {
        let (comes, goes) = (server.actions_of("comes"), server.actions_of("goes"));
        let is_told = comes.last().is_some_and(|last| last == "Register")
            && goes.last().is_some_and(|last| last == "Cancel");
        if is_told { Ok(()) } else { Err(format!("{comes:?} {goes:?}")) }
    });
}

#[test]
fn a_server_that_lacks_an_instance_gets_its_registration() {
    let server = EurekaServer::start();
    let cluster = peers_of(&server);
    let addrs = cluster.addrs();
    assert_eq!(sent(&document("i-1").register(), addrs[0]), 204);
    server.until_received("i-1", &["Register"]);
    server.answer(|items| {
        answers(items, |item| json!({"statusCode": if item["action"] == "Register" { 200 } else { 404 }}))
    });
    assert_eq!(sent(&document("i-1").renew(), addrs[1]), 200);
    server.until_received("i-1", &["Register", "Heartbeat", "Register"]);
}

#[test]
fn a_newer_instance_in_a_servers_answer_is_adopted() {
    let server = EurekaServer::start();
    let cluster = peers_of(&server);
    let addrs = cluster.addrs();
    assert_eq!(sent(&document("i-1").register(), addrs[0]), 204);
    server.until_received("i-1", &["Register"]);
    let newer = document("i-1")
        .set("lastDirtyTimestamp", (DIRTY_MS + 1).to_string().into())
        .set("hostName", "moved.local".into())
        .set("overriddenStatus", "OUT_OF_SERVICE".into());
    let newer: Value = serde_json::from_str(&newer.json()).expect("JSON");
    server.answer(move |items| {
        answers(items, |_| json!({"statusCode": 409, "responseEntity": newer["instance"]}))
    });
    assert_eq!(sent(&document("i-1").renew(), addrs[1]), 200);
    until("every node has the server's version", || {
        for addr in &addrs {
            let read = document("i-1").read().expect(*addr).value();
            let instance = &read["instance"];
            if instance["hostName"] != "moved.local" || instance["status"] != "OUT_OF_SERVICE" {
                return Err(instance.to_string());
            }
        }
        Ok(())
    });
}

#[test]
fn an_item_that_a_server_cannot_read_does_not_block_the_others() {
    let server = EurekaServer::start();
    let cluster = peers_of(&server);
    let addr = cluster.addrs()[0];
    server.answer(|items| {
        if items.iter().any(|item| item["id"] == "spoils") {
            (400, Value::Null)
        } else {
            answers(items, |_| json!({"statusCode": 200}))
        }
    });
    let ids: Vec<String> = (0..12).map(|number| format!("i-{number}")).collect();
    let all =
        ids[..6].iter().map(String::as_str).chain(["spoils"]).chain(ids[6..].iter().map(String::as_str));
    all.for_each(|id| assert_eq!(sent(&document(id).register(), addr), 204));
    ids.iter().for_each(|id| server.until_received(id, &["Register"]));
    server.until_received("spoils", &[]);
}
