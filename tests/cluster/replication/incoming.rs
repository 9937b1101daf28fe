//! Inbound replication: batches sent by Eureka servers and by `import`.

use rs_registry_testkit::{Cluster, Document, Request, applications};
use serde_json::{Value, json};

use super::{batch, item};

fn document(id: &str) -> Document {
    Document::new("APP", id).set("lastDirtyTimestamp", "1700000000000".into())
}

fn register(id: &str) -> Value {
    let document: Value = serde_json::from_str(&document(id).json()).expect("JSON");
    let mut register = item("Register", id);
    register["instanceInfo"] = document["instance"].clone();
    register
}

fn item_status_codes(request: &Request, addr: std::net::SocketAddr) -> Vec<u64> {
    let response = request.expect(addr);
    assert_eq!(response.status, 200);
    let list = response.value()["responseList"].as_array().expect("response list").clone();
    list.iter().map(|result| result["statusCode"].as_u64().expect("status code")).collect()
}

/// Eureka servers time out after 200 ms, much sooner than clients do.
#[test]
fn replication_requests_time_out_early_without_leader() {
    let mut cluster =
        Cluster::start_with(3, &["--write-timeout-ms", "60000", "--replication-timeout-ms", "150"]);
    let addrs = cluster.addrs();
    assert_eq!(document("i-1").register().expect(addrs[0]).status, 204);
    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    // Eureka servers retry a batch only after a 503.
    let replication = ("x-netflix-discovery-replication", "true");
    for request in [
        batch(&[register("i-2"), item("Heartbeat", "i-1")]),
        document("i-2").register().header(replication.0, replication.1),
        document("i-1").renew().header(replication.0, replication.1),
        document("i-1").cancel().header(replication.0, replication.1),
        Request::put(&format!("{}/status?value=DOWN", document("i-1").path()))
            .header(replication.0, replication.1),
    ] {
        let response = request.expect(addrs[0]);
        assert_eq!((response.status, response.header("Retry-After")), (503, Some("1")), "{}", request.path());
    }
}

#[test]
fn batch_is_idempotent_across_nodes() {
    let cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    let mut register = register("i-1");
    register["instanceInfo"]["overriddenStatus"] = json!("OUT_OF_SERVICE");
    let batch = batch(&[register, item("Heartbeat", "i-1")]);
    assert_eq!(item_status_codes(&batch, addrs[0]), [200, 200]);
    let before = document("i-1").read().expect(addrs[0]);
    for addr in &addrs {
        assert_eq!(item_status_codes(&batch, *addr), [200, 200]);
        assert_eq!(item_status_codes(&batch, *addr), [200, 200]);
        let read = document("i-1").read().expect(*addr);
        assert_eq!(read.header("ETag"), before.header("ETag"), "retry changed the ETag");
    }
    let delta = Request::get("/eureka/apps/delta").accept_json().expect(addrs[0]).value();
    let changes = &delta["applications"]["application"][0]["instance"];
    assert_eq!(changes.as_array().map(Vec::len), Some(1), "{delta}");
}

#[test]
fn import_does_not_modify_client_or_replicated_instances() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let import = |items: &[Value]| batch(items).header("X-Registry-Import", "true");
    assert_eq!(document("client").register().expect(addr).status, 204);
    assert_eq!(item_status_codes(&batch(&[register("peer")]), addr), [200]);
    for id in ["client", "peer"] {
        let mut newer = register(id);
        newer["instanceInfo"]["lastDirtyTimestamp"] = "1700000000001".into();
        newer["instanceInfo"]["hostName"] = "elsewhere.local".into();
        let all =
            ["Heartbeat", "StatusUpdate", "DeleteStatusOverride", "Cancel"].map(|action| item(action, id));
        let items: Vec<Value> = [newer].into_iter().chain(all).collect();
        assert_eq!(item_status_codes(&import(&items), addr), [409; 5], "{id}");
        assert_eq!(document(id).read().expect(addr).value()["instance"]["hostName"], "host.local");
    }
    // An import may change the instances that it registered.
    assert_eq!(item_status_codes(&import(&[register("copy"), item("Heartbeat", "copy")]), addr), [200, 200]);
    assert_eq!(
        item_status_codes(&import(&[item("Cancel", "copy"), item("Heartbeat", "copy")]), addr),
        [200, 404]
    );
    assert_eq!(item_status_codes(&import(&[register("copy")]), addr), [200]);
    // Once the instance's own client renews, it owns the lease.
    assert_eq!(document("copy").renew().expect(addr).status, 200);
    assert_eq!(item_status_codes(&import(&[item("Cancel", "copy")]), addr), [409]);
    assert!(applications(addr).values().any(|instances| instances.contains_key("copy")));
}

#[test]
fn import_gets_errors_for_rejected_items() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let mut nameless = register("i-1");
    nameless["instanceInfo"]["hostName"] = "".into();
    nameless["instanceInfo"]["instanceId"] = "".into();
    let mut large = register("i-2");
    large["instanceInfo"]["metadata"] = json!({"long": "x".repeat(70_000)});
    let items = [nameless, large];
    assert_eq!(item_status_codes(&batch(&items).header("X-Registry-Import", "true"), addr), [400, 413]);
    // A Eureka server gets no error, because it would retry the batch.
    assert_eq!(item_status_codes(&batch(&items), addr), [200, 200]);
    assert!(applications(addr).is_empty());
}

#[test]
fn migrated_client_survives_late_replicated_cancel() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let cancel = batch(&[item("Cancel", "i-1")]);
    let read_status = || document("i-1").read().expect(addr).status;
    assert_eq!(item_status_codes(&batch(&[register("i-1")]), addr), [200]);
    assert_eq!(document("i-1").register().expect(addr).status, 204);
    assert_eq!(item_status_codes(&cancel, addr), [200]);
    assert_eq!(read_status(), 200, "newly migrated instance should be protected");
    // After its first renewal it is treated like any other client.
    assert_eq!(document("i-1").renew().expect(addr).status, 200);
    assert_eq!(item_status_codes(&cancel, addr), [200]);
    assert_eq!(read_status(), 404);
}

fn register_newer(id: &str, status: &str) -> Value {
    let mut newer = register(id);
    newer["instanceInfo"]["lastDirtyTimestamp"] = "1700000000001".into();
    newer["instanceInfo"]["status"] = status.into();
    newer
}

/// Eureka sends every change to every node, and queues a registration for each heartbeat that gets a 404.
#[test]
fn stopped_instance_stays_removed_however_eureka_batches_its_changes() {
    let cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    for reports_down in [false, true] {
        for first_batch_len in 1..=2 + usize::from(reports_down) {
            for later_batch_len in 1..=3 {
                let id = &format!("{reports_down}-{first_batch_len}-{later_batch_len}");
                let mut queue = vec![item("Heartbeat", id)];
                queue.extend(reports_down.then(|| register_newer(id, "DOWN")));
                queue.push(item("Cancel", id));
                assert_eq!(item_status_codes(&batch(&[register(id)]), addrs[0]), [200]);
                assert_eq!(item_status_codes(&batch(&queue), addrs[0]), vec![200; queue.len()]);

                queue.push(register(id));
                let (first, later) = queue.split_at(first_batch_len);
                for addr in &addrs[1..] {
                    assert_eq!(item_status_codes(&batch(first), *addr)[0], 404, "{id}");
                    for items in later.chunks(later_batch_len) {
                        item_status_codes(&batch(items), *addr);
                    }
                    assert_eq!(document(id).read().expect(*addr).status, 404, "{id}");
                    assert_eq!(item_status_codes(&batch(&[register(id)]), *addr), [200]);
                    assert_eq!(document(id).read().expect(*addr).status, 404, "{id} after a retry");
                }
            }
        }
    }
}

#[test]
fn live_instance_registers_again_after_replicated_cancel() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let heartbeat = |id| item("Heartbeat", id);
    let cancel = |id| item("Cancel", id);
    for (id, items) in [
        ("missing", vec![heartbeat("missing"), register("missing")]),
        ("canceled", vec![register("canceled"), cancel("canceled"), register("canceled")]),
        ("newer", vec![heartbeat("newer"), cancel("newer"), register_newer("newer", "UP")]),
        ("renews", vec![heartbeat("renews"), cancel("renews"), heartbeat("renews"), register("renews")]),
        ("twice", vec![heartbeat("twice"), register("twice"), cancel("twice"), register("twice")]),
    ] {
        for item in items {
            item_status_codes(&batch(&[item]), addr);
        }
        assert_eq!(document(id).read().expect(addr).status, 200, "{id}");
    }
    for (id, registration) in [
        ("client", document("client").register()),
        ("import", batch(&[register("import")]).header("X-Registry-Import", "true")),
    ] {
        assert_eq!(item_status_codes(&batch(&[heartbeat(id), cancel(id)]), addr), [404, 404]);
        registration.expect(addr);
        assert_eq!(document(id).read().expect(addr).status, 200, "{id}");
    }
}
