//! Status and metrics for replication to and from Eureka servers.

use std::net::SocketAddr;

use rs_registry_testkit::{Cluster, Document, Request, Samples, run_ok, until};
use serde_json::{Value, json};

/// URL of an unreachable Eureka server.
const DOWN: &str = "http://127.0.0.1:1/eureka";

fn peers(addr: SocketAddr) -> Vec<Value> {
    let cluster = Request::get("/api/cluster").expect(addr).value();
    cluster["eureka_peers"].as_array().expect("peer list").clone()
}

fn batch(items: Value) -> Request {
    Request::post("/eureka/peerreplication/batch/").json(json!({"replicationList": items}).to_string())
}

#[test]
fn the_leader_reports_the_state_of_each_eureka_server() {
    let server = Cluster::start(1);
    let url = format!("http://{}/eureka", server.addrs()[0]);
    let mut cluster = Cluster::start_with(3, &["--eureka-peer", &format!("{url},{DOWN}")]);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let addrs = cluster.addrs();
    assert_eq!(Document::new("TOLD", "t-1").register().expect(addrs[follower]).status, 204);

    let [reached, away] = until("one server has the change, and the other is unreachable", || {
        let [reached, away]: [Value; 2] = peers(addrs[leader]).try_into().expect("two servers");
        let is_so = reached["items"] == 1 && reached["queue"] == 0 && away["reachable"] == false;
        if is_so { Ok([reached, away]) } else { Err(format!("{reached} {away}")) }
    });
    assert_eq!((&reached["url"], &reached["reachable"]), (&json!(url), &json!(true)));
    assert_eq!((&reached["last_error"], &reached["lag_ms"]), (&Value::Null, &json!(0)));
    assert_eq!((&away["url"], &away["queue"], &away["items"]), (&json!(DOWN), &json!(1), &json!(0)));
    assert!(away["last_error"].as_str().is_some_and(|error| error.contains("127.0.0.1:1")), "{away}");
    assert!(away["last_error_age_ms"].is_u64() && away["failed"].as_u64() > Some(0), "{away}");
    for elsewhere in peers(addrs[follower]) {
        assert_eq!(
            (&elsewhere["told_from_here"], &elsewhere["reachable"]),
            (&json!(false), &Value::Null),
            "{elsewhere}"
        );
    }

    let figure = |samples: &Samples, name: &str, url: &str| {
        samples.value(&format!("rs_registry_eureka_peer_{name}{{url=\"{url}\"}}"))
    };
    let leads = Samples::scrape(addrs[leader]);
    assert_eq!(figure(&leads, "reachable", &url), 1.0);
    assert_eq!(figure(&leads, "items_total", &url), 1.0);
    assert_eq!(figure(&leads, "reachable", DOWN), 0.0);
    assert_eq!(figure(&leads, "queue", DOWN), 1.0);
    assert!(figure(&leads, "lag_seconds", DOWN) > 0.0, "{leads:#?}");
    let follows = Samples::scrape(addrs[follower]);
    assert_eq!(figure(&follows, "told_from_here", &url), 0.0);
    assert_eq!(follows.sum("rs_registry_eureka_peer_reachable"), 0.0);
    assert_eq!(
        Samples::scrape(server.addrs()[0]).value("rs_registry_replicated_items_total{result=\"done\"}"),
        1.0
    );
}

#[test]
fn cluster_status_has_a_line_for_each_eureka_server() {
    let mut cluster = Cluster::start_with(2, &["--eureka-peer", DOWN]);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    assert_eq!(Document::new("TOLD", "t-1").register().expect(cluster.addrs()[follower]).status, 204);
    let urls = format!("http://{}", cluster.addrs()[follower]);
    until("the follower's status includes the leader's view", || {
        let status = run_ok(&["cluster", "status", "--urls", &urls]);
        let is_there = status.lines().any(|line| line.starts_with(&format!("  {DOWN}  unreachable  1 ")));
        if is_there { Ok(()) } else { Err(status) }
    });
    cluster.nodes[leader].kill();
    let alone = run_ok(&["cluster", "status", "--urls", &urls]);
    assert!(alone.contains(&format!("  {DOWN}  not known  -")), "{alone}");
    assert!(
        alone.contains("only the leader knows the lag of each node and the state of the Eureka servers"),
        "{alone}"
    );
}

#[test]
fn items_from_eureka_servers_are_counted_by_their_result() {
    let mut cluster = Cluster::start(2);
    let leader = cluster.leader();
    let addr = cluster.addrs()[leader];
    let count = |result: &str| {
        Samples::scrape(addr).value(&format!("rs_registry_replicated_items_total{{result=\"{result}\"}}"))
    };
    let renewal = |id: &str, last_dirty_ms: i64| {
        json!({
            "action": "Heartbeat", "appName": "SENT", "id": id, "lastDirtyTimestamp": last_dirty_ms,
        })
    };
    let newer = Document::new("SENT", "s-1").set("lastDirtyTimestamp", "2000000000000".into());
    assert_eq!(newer.register().expect(addr).status, 204);
    let items = json!([
        renewal("s-1", 2_000_000_000_000),
        renewal("s-1", 1_000_000_000_000),
        renewal("nobody", 1),
        {"action": "Register", "appName": "SENT", "id": "s-2"},
    ]);
    assert_eq!(batch(items).expect(addr).status, 200);
    for result in ["done", "conflict", "not_found", "refused"] {
        assert_eq!(count(result), 1.0, "{result}");
    }
    cluster.nodes[1 - leader].kill();
    until("a batch returns 503 without a quorum", || {
        let status = batch(json!([renewal("s-1", 2_000_000_000_000)])).expect(addr).status;
        if status == 503 { Ok(()) } else { Err(status.to_string()) }
    });
    assert_eq!(count("unavailable"), 1.0);
}
