//! An instance registered through a lane's URL is visible only to readers of that lane.

use std::net::SocketAddr;

use rs_registry_testkit::{Cluster, Document, Request, run_ok};
use serde_json::{Value, json};

const LANE: &str = "/eureka/lane-pr-512";

/// Lists the instances visible through this base URL, in the form `ORDERS/o-1`.
fn visible_instances(addr: SocketAddr, base: &str) -> Vec<String> {
    let page = Request::get(&format!("{base}/apps")).accept_json().expect(addr).value();
    let applications = page["applications"]["application"].as_array().expect("applications");
    let instances = applications.iter().flat_map(|application| {
        let list = application["instance"].as_array().expect("instances");
        list.iter().map(|instance| (application["name"].clone(), instance["instanceId"].clone()))
    });
    let text = |value: Value| value.as_str().expect("string").to_owned();
    instances.map(|(app, id)| format!("{}/{}", text(app), text(id))).collect()
}

/// Rewrites a path to go through the lane's URL.
fn through_lane(path: &str) -> String {
    path.replacen("/eureka", LANE, 1)
}

#[test]
fn all_client_operations_are_scoped_to_lane() {
    let mut cluster = Cluster::start(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let [one, other] = [leader, follower].map(|index| cluster.addrs()[index]);
    let shared =
        Document::new("ORDERS", "o-1").set("vipAddress", json!("orders")).set("ipAddr", json!("10.2.2.3"));
    let pay = Document::new("PAY", "p-1");
    for document in [&shared, &pay] {
        assert_eq!(document.register().expect(one).status, 204);
    }
    // Register as XML and as JSON, reusing the ID of an instance outside the lane.
    let laptop = Document::new("Orders", "o-1").set("vipAddress", json!("orders"));
    let path = through_lane(&laptop.path());
    let register = Request::post(&through_lane(&laptop.app_path()));
    assert_eq!(register.clone().xml(laptop.xml()).expect(other).status, 204);
    assert_eq!(register.json(laptop.json()).expect(other).status, 204);
    assert_eq!(Request::put(&path).expect(other).status, 200);
    let with_metadata = Request::put(&format!("{path}/metadata?owner=anna&lane=other"));
    assert_eq!(with_metadata.expect(other).status, 200);

    assert_eq!(visible_instances(other, "/eureka"), ["ORDERS/o-1", "PAY/p-1"]);
    assert_eq!(visible_instances(other, LANE), ["ORDERS/o-1", "PAY/p-1"]);
    let all = ["ORDERS/o-1", "ORDERS-LANE-PR-512/o-1", "PAY/p-1"];
    assert_eq!(visible_instances(other, "/eureka/with-lanes"), all);
    assert_eq!(visible_instances(other, "/eureka/with-lanes/only-orders"), all[..2]);
    let read = |path: &str| Request::get(path).accept_json().expect(other).value()["instance"].clone();
    assert_eq!(read(&shared.path())["metadata"]["owner"], Value::Null);
    let lane_instance = read(&path);
    assert_eq!((&lane_instance["app"], &lane_instance["vipAddress"]), (&json!("ORDERS"), &json!("orders")));
    assert_eq!(lane_instance["metadata"], json!({"lane": "pr-512", "lane-of": "orders", "owner": "anna"}));
    assert_eq!(read("/eureka/apps/orders-lane-pr-512/o-1")["vipAddress"], "orders-lane-pr-512");
    let xml = Request::get(&format!("{LANE}/apps/delta")).accept_xml().expect(other);
    assert!(xml.text().contains("<owner>anna</owner>") && xml.text().contains("<name>ORDERS</name>"));
    let etag = |base: &str| {
        let response = Request::get(&format!("{base}/apps")).accept_json().expect(other);
        response.header("etag").expect("ETag header").to_owned()
    };
    assert!(etag(LANE).ends_with("-Json-lane-pr-512\"") && etag("/eureka").ends_with("-Json\""));

    let urls = format!("http://{one}");
    let listed = run_ok(&["get", "lanes", "--urls", &urls]);
    assert!(listed.lines().any(|line| line.starts_with("pr-512") && line.ends_with("ORDERS")), "{listed}");
    let targets = |query: &str| Request::get(&format!("/api/prometheus{query}")).expect(one).text();
    assert!(!targets("").contains("anna") && targets("?app=orders-lane-pr-512").contains("anna"));

    // Draining the lane's instance does not affect the shared instance with the same ID.
    let drain = format!("{path}/status?value=OUT_OF_SERVICE&wait=readers&settle=0s&timeout=0s");
    assert!(matches!(Request::put(&drain).expect(other).status, 200 | 504));
    assert_eq!(read(&shared.path())["status"], "UP");
    assert_eq!(read("/eureka/apps/ORDERS-LANE-PR-512/o-1")["status"], "OUT_OF_SERVICE");
    assert_eq!(Request::delete(&path).expect(other).status, 200);
    assert_eq!(Request::put(&path).expect(other).status, 404, "client should have to re-register");
    assert_eq!(read(&path)["metadata"]["owner"], Value::Null, "lane should fall back to the shared instance");
}

#[test]
fn replicated_changes_are_scoped_to_lane() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let document: Value = serde_json::from_str(&Document::new("ORDERS", "far").json()).expect("JSON");
    let item = |action: &str, dirty_ms: i64| {
        json!({
            "action": action, "appName": "ORDERS", "id": "far", "lastDirtyTimestamp": dirty_ms,
            "instanceInfo": if action == "Register" { document["instance"].clone() } else { Value::Null },
        })
    };
    let replicate = |items: &[Value]| {
        let batch = Request::post("/eureka/lane-eu/peerreplication/batch/");
        batch.json(json!({"replicationList": items}).to_string()).expect(addr).value()["responseList"].clone()
    };
    replicate(&[item("Register", 0)]);
    assert_eq!(visible_instances(addr, "/eureka"), [""; 0]);
    assert_eq!(visible_instances(addr, "/eureka/else-eu"), ["ORDERS/far"]);
    // The sender compares this with its own document.
    let conflict = replicate(&[item("Heartbeat", 1)]);
    assert_eq!(conflict[0]["statusCode"], 409, "{conflict}");
    let stored = &conflict[0]["responseEntity"];
    assert_eq!((&stored["app"], &stored["metadata"]["lane"]), (&json!("ORDERS"), &Value::Null), "{conflict}");
    replicate(&[item("Cancel", 0)]);
    assert_eq!(visible_instances(addr, "/eureka/with-lanes"), [""; 0]);
}

#[test]
fn invalid_lane_option_is_rejected_with_reason() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    for (base, reason) in [
        ("/eureka/lane-a_b", "1 to 32 of a-z, 0-9 and -"),
        ("/eureka/lane-a/lane-b", "duplicate option"),
        ("/eureka/else-a/else-b/else-c/else-d", "the limit is 3"),
        ("/eureka/with-lanes/lane-a", "conflicting options in URL"),
    ] {
        let response = Request::get(&format!("{base}/apps")).expect(addr);
        assert!(response.status == 400 && response.text().contains(reason), "{base}: {}", response.text());
    }
}
