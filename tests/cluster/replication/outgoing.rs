//! Outbound replication: the leader forwards client writes from any node to the `eureka_peer` servers.

use axum::http::StatusCode;
use rs_registry_testkit::{Cluster, Document, Request, until};
use serde_json::{Value, json};

use super::eureka_server::{EurekaServer, batch_response};
use super::{batch, item};

const DIRTY_MS: i64 = 1_700_000_000_000;

fn cluster_replicating_to(server: &EurekaServer) -> Cluster {
    // A new leader may resend changes, so use a long election timeout to keep the leader stable under load.
    let long_timeouts = ["--election-timeout-min-ms", "1000", "--election-timeout-max-ms", "2000"];
    let cluster =
        Cluster::start_with(3, &[&["--eureka-peer", &server.url()][..], &long_timeouts[..]].concat());
    wait_for_sender(&cluster, server);
    cluster
}

/// A write from before the leader's sender has started is part of the initial sync, which uses other actions.
fn wait_for_sender(cluster: &Cluster, server: &EurekaServer) {
    document("marker").register().expect_eventually(cluster.addrs()[0], 204);
    until("replication has started", || server.actions_of("marker").pop().ok_or_else(String::new));
}

fn document(id: &str) -> Document {
    Document::new("APP", id).set("lastDirtyTimestamp", DIRTY_MS.to_string().into())
}

fn send(request: &Request, addr: std::net::SocketAddr) -> u16 {
    request.expect(addr).status
}

/// Waits until every node has recorded that the server received the instance's latest change.
fn wait_for_recorded_progress(cluster: &Cluster, id: &str) {
    let read = document(id).read().expect(cluster.addrs()[0]).value();
    let updated = read["instance"]["lastUpdatedTimestamp"].as_str().and_then(|ms| ms.parse::<i64>().ok());
    // Progress trails by one millisecond, because another change may share the same timestamp.
    let expected = updated.expect("timestamp") - 1;
    until("replication progress is recorded", || {
        for addr in cluster.addrs() {
            let received =
                Request::get("/api/cluster").expect(addr).value()["eureka_peers"][0]["told_up_to_ms"].clone();
            if received.as_i64().is_none_or(|received| received < expected) {
                return Err(format!("{received} at {addr}, expected {expected}"));
            }
        }
        Ok(())
    });
}

#[test]
fn changes_at_any_node_are_replicated_once_and_in_order() {
    let server = EurekaServer::start();
    let cluster = cluster_replicating_to(&server);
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
        assert!(matches!(send(&request, addrs[turn % addrs.len()]), 200 | 204), "{action}");
        received.push(action);
        server.wait_for_actions("i-1", &received);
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
    let fields: Vec<&str> = received[6].as_object().expect("object").keys().map(String::as_str).collect();
    assert_eq!(fields, ["action", "appName", "id"], "null fields should be omitted");
}

#[test]
fn replicated_and_imported_changes_are_not_forwarded() {
    let server = EurekaServer::start();
    let cluster = cluster_replicating_to(&server);
    let addrs = cluster.addrs();
    let register = |id: &str| {
        let document: Value = serde_json::from_str(&document(id).json()).expect("JSON");
        let mut register = item("Register", id);
        register["instanceInfo"] = document["instance"].clone();
        register
    };
    let replicated = [register("theirs"), item("Heartbeat", "theirs"), item("StatusUpdate", "theirs")];
    assert_eq!(send(&batch(&replicated), addrs[1]), 200);
    let imported =
        batch(&[register("copied"), item("Heartbeat", "copied")]).header("X-Registry-Import", "true");
    assert_eq!(send(&imported, addrs[2]), 200);
    let single = document("single").register().header("x-netflix-discovery-replication", "true");
    assert_eq!(send(&single, addrs[0]), 204);
    // Changes are sent in order, so once this one arrives, the earlier ones must have been skipped.
    assert_eq!(send(&document("ours").register(), addrs[0]), 204);
    server.wait_for_actions("ours", &["Register"]);
    for id in ["theirs", "copied", "single"] {
        assert_eq!(document(id).read().expect(addrs[0]).status, 200, "{id}");
        server.wait_for_actions(id, &[]);
    }
}

#[test]
fn new_leader_resumes_replication() {
    let server = EurekaServer::start();
    let mut cluster = cluster_replicating_to(&server);
    let addrs = cluster.addrs();
    for id in ["changes", "goes", "stays"] {
        assert_eq!(send(&document(id).register(), addrs[0]), 204);
        server.wait_for_actions(id, &["Register"]);
    }
    wait_for_recorded_progress(&cluster, "stays");
    server.reject_all();
    let leader = cluster.leader();
    let put = Request::put(&format!("{}/status?value=DOWN", document("changes").path()));
    assert_eq!(send(&put, addrs[leader]), 200);
    assert_eq!(send(&document("goes").cancel(), addrs[leader]), 200);
    assert_eq!(send(&document("comes").register(), addrs[leader]), 204);
    // For entries that it applied as a follower, a new leader does not know the exact actions.
    until("all nodes have applied the writes", || {
        let missing = addrs.iter().find(|addr| document("comes").read().expect(**addr).status != 200);
        missing.map_or(Ok(()), |addr| Err(format!("missing at {addr}")))
    });
    cluster.nodes[leader].kill();
    let next = cluster.leader();
    server.accept_all();
    assert_eq!(send(&document("stays").renew(), addrs[next]), 200);
    server.wait_for_actions("comes", &["DeleteStatusOverride", "Register"]);
    server.wait_for_actions("goes", &["Register", "Cancel"]);
    server.wait_for_actions("changes", &["Register", "StatusUpdate", "Register"]);
    // The last change may be resent, since another could share its timestamp. A registration also renews.
    until("the renewal is replicated", || match &server.actions_of("stays")[1..] {
        [.., last] if last == "Heartbeat" || last == "Register" => Ok(()),
        received => Err(format!("{received:?}")),
    });
}

#[test]
fn unsent_changes_are_replicated_after_power_loss() {
    let server = EurekaServer::start();
    let mut cluster = cluster_replicating_to(&server);
    let addrs = cluster.addrs();
    assert_eq!(send(&document("goes").register(), addrs[0]), 204);
    server.wait_for_actions("goes", &["Register"]);
    wait_for_recorded_progress(&cluster, "goes");
    server.reject_all();
    assert_eq!(send(&document("comes").register(), addrs[1]), 204);
    assert_eq!(send(&document("goes").cancel(), addrs[2]), 200);
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    server.accept_all();
    cluster.nodes.iter_mut().for_each(|node| node.start());
    until("both changes are replicated", || {
        let (added, removed) = (server.actions_of("comes"), server.actions_of("goes"));
        let is_replicated = added.last().is_some_and(|last| last == "Register")
            && removed.last().is_some_and(|last| last == "Cancel");
        if is_replicated { Ok(()) } else { Err(format!("{added:?} {removed:?}")) }
    });
}

#[test]
fn late_deregistration_waits_until_the_peer_can_be_read() {
    let server = EurekaServer::start();
    let mut cluster = Cluster::start_with(1, &["--eureka-peer", &server.url()]);
    wait_for_sender(&cluster, &server);
    let addr = cluster.addrs()[0];
    assert_eq!(send(&document("goes").register(), addr), 204);
    server.wait_for_actions("goes", &["Register"]);
    server.reject_all();
    server.set_read_status(StatusCode::INTERNAL_SERVER_ERROR);
    assert_eq!(send(&document("goes").cancel(), addr), 200);
    cluster.nodes[0].restart();
    server.accept_all();
    document("comes").register().expect_eventually(addr, 204);
    until("a later change passes it", || server.actions_of("comes").pop().ok_or_else(String::new));
    assert_eq!(server.actions_of("goes"), ["Register"]);
    server.set_read_status(StatusCode::NOT_FOUND);
    server.wait_for_actions("goes", &["Register", "Cancel"]);
}

#[test]
fn restarted_cluster_does_not_repeat_its_last_deregistration() {
    let server = EurekaServer::start();
    let mut cluster = Cluster::start_with(1, &["--eureka-peer", &server.url()]);
    let addr = cluster.addrs()[0];
    assert_eq!(send(&document("goes").register(), addr), 204);
    assert_eq!(send(&document("goes").cancel(), addr), 200);
    let delta = Request::get("/eureka/apps/delta").accept_json().expect(addr).value();
    let lease = &delta["applications"]["application"][0]["instance"][0]["leaseInfo"];
    let cancelled_ms = lease["evictionTimestamp"].as_i64().expect("timestamp");
    until("the checkpoint includes the deregistration", || {
        let progress_ms =
            Request::get("/api/cluster").expect(addr).value()["eureka_peers"][0]["told_up_to_ms"].as_i64();
        if progress_ms >= Some(cancelled_ms) { Ok(()) } else { Err(format!("{progress_ms:?}")) }
    });
    let sent = server.actions_of("goes");
    cluster.nodes[0].restart();
    document("comes").register().expect_eventually(addr, 204);
    until("replication resumes", || server.actions_of("comes").pop().ok_or_else(String::new));
    assert_eq!(server.actions_of("goes"), sent);
}

#[test]
fn heartbeat_404_triggers_registration() {
    let server = EurekaServer::start();
    let cluster = cluster_replicating_to(&server);
    let addrs = cluster.addrs();
    assert_eq!(send(&document("i-1").register(), addrs[0]), 204);
    server.wait_for_actions("i-1", &["Register"]);
    server.set_handler(|items| {
        batch_response(
            items,
            |item| json!({"statusCode": if item["action"] == "Register" { 200 } else { 404 }}),
        )
    });
    assert_eq!(send(&document("i-1").renew(), addrs[1]), 200);
    server.wait_for_actions("i-1", &["Register", "Heartbeat", "Register"]);
}

#[test]
fn newer_instance_in_conflict_response_is_adopted() {
    let server = EurekaServer::start();
    let cluster = cluster_replicating_to(&server);
    let addrs = cluster.addrs();
    assert_eq!(send(&document("i-1").register(), addrs[0]), 204);
    server.wait_for_actions("i-1", &["Register"]);
    let newer = document("i-1")
        .set("lastDirtyTimestamp", (DIRTY_MS + 1).to_string().into())
        .set("hostName", "moved.local".into())
        .set("overriddenStatus", "OUT_OF_SERVICE".into());
    let newer: Value = serde_json::from_str(&newer.json()).expect("JSON");
    server.set_handler(move |items| {
        batch_response(items, |_| json!({"statusCode": 409, "responseEntity": newer["instance"]}))
    });
    assert_eq!(send(&document("i-1").renew(), addrs[1]), 200);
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
fn rejected_item_does_not_block_other_items() {
    let server = EurekaServer::start();
    let cluster = cluster_replicating_to(&server);
    let addr = cluster.addrs()[0];
    server.set_handler(|items| {
        if items.iter().any(|item| item["id"] == "spoils") {
            (400, Value::Null)
        } else {
            batch_response(items, |_| json!({"statusCode": 200}))
        }
    });
    let ids: Vec<String> = (0..12).map(|number| format!("i-{number}")).collect();
    let all =
        ids[..6].iter().map(String::as_str).chain(["spoils"]).chain(ids[6..].iter().map(String::as_str));
    all.for_each(|id| assert_eq!(send(&document(id).register(), addr), 204));
    ids.iter().for_each(|id| server.wait_for_actions(id, &["Register"]));
    server.wait_for_actions("spoils", &[]);
}

/// Drains the instance through a follower, and returns the result.
fn drain(cluster: &mut Cluster, id: &str, timeout: &str) -> Value {
    let query = format!("value=OUT_OF_SERVICE&wait=readers&settle=0s&peer_wait=1ms&timeout={timeout}");
    let request = Request::put(&format!("/eureka/apps/APP/{id}/status?{query}"));
    let follower = cluster.follower();
    request.expect(cluster.addrs()[follower]).value()
}

#[test]
fn status_change_is_retried_until_the_peer_confirms_it() {
    type Failure = fn(&[Value]) -> (u16, Value);
    let failures: [(&str, Failure); 3] = [
        ("failed-item", |items| batch_response(items, |_| json!({"statusCode": 500}))),
        ("failed-batch", |_| (500, Value::Null)),
        ("login-page", |_| (200, json!("Please sign in"))),
    ];
    let server = EurekaServer::start();
    let mut cluster = cluster_replicating_to(&server);
    let addr = cluster.addrs()[0];
    for (id, failure) in failures {
        assert_eq!(send(&document(id).register(), addr), 204);
        server.wait_for_actions(id, &["Register"]);
        server.set_handler(move |items| {
            if items.iter().any(|item| item["id"] == id) {
                failure(items)
            } else {
                batch_response(items, |_| json!({"statusCode": 200}))
            }
        });
        let failed = drain(&mut cluster, id, "3s");
        assert_eq!(failed["peers"]["unaccepted"].as_array().map(Vec::len), Some(1), "{id}: {failed}");
        assert_ne!(failed["state"], "drained", "{id}: {failed}");

        let bystander = format!("after-{id}");
        assert_eq!(send(&document(&bystander).register(), addr), 204);
        until("later changes pass the retried one", || {
            server.actions_of(&bystander).pop().ok_or_else(String::new)
        });

        server.accept_all();
        let drained = drain(&mut cluster, id, "15s");
        assert_eq!(drained["state"], "drained", "{id}: {drained}");
        assert_eq!(server.actions_of(id).last().map(String::as_str), Some("StatusUpdate"), "{id}");
    }
}

#[test]
fn drain_does_not_wait_for_a_peer_that_cannot_list_the_instance() {
    let server = EurekaServer::start();
    let mut cluster = cluster_replicating_to(&server);
    server.set_handler(|items| {
        if items.iter().any(|item| item["id"] == "unparsable" && item["action"] == "Register") {
            return (400, Value::Null);
        }
        batch_response(items, |item| json!({"statusCode": if item["id"] == "forbidden" { 403 } else { 404 }}))
    });
    for id in ["unparsable", "forbidden"] {
        assert_eq!(send(&document(id).register(), cluster.addrs()[0]), 204);
        let drained = drain(&mut cluster, id, "15s");
        assert_eq!(drained["state"], "drained", "{id}: {drained}");
    }
}
