//! Status and metrics for replication to and from Eureka servers.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use rs_registry_testkit::{Cluster, Document, MetricSamples, Request, free_addr, run_ok, until};
use serde_json::{Value, json};

use crate::commands::contains_word;

/// URL of an unreachable Eureka server.
const UNREACHABLE_URL: &str = "http://127.0.0.1:1/eureka";

fn peers(addr: SocketAddr) -> Vec<Value> {
    let cluster = Request::get("/api/cluster").expect(addr).value();
    cluster["eureka_peers"].as_array().expect("peer list").clone()
}

fn batch(items: Value) -> Request {
    Request::post("/eureka/peerreplication/batch/").json(json!({"replicationList": items}).to_string())
}

#[test]
fn leader_reports_state_of_each_eureka_peer() {
    let server = Cluster::start(1);
    let url = format!("http://{}/eureka", server.addrs()[0]);
    let mut cluster = Cluster::start_with(3, &["--eureka-peer", &format!("{url},{UNREACHABLE_URL}")]);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let addrs = cluster.addrs();
    assert_eq!(Document::new("TOLD", "t-1").register().expect(addrs[follower]).status, 204);

    let [reachable, unreachable] = until("one server has the change, and the other is unreachable", || {
        let [reachable, unreachable]: [Value; 2] = peers(addrs[leader]).try_into().expect("two servers");
        let converged =
            reachable["items"] == 1 && reachable["queue"] == 0 && unreachable["reachable"] == false;
        if converged { Ok([reachable, unreachable]) } else { Err(format!("{reachable} {unreachable}")) }
    });
    assert_eq!((&reachable["url"], &reachable["reachable"]), (&json!(url), &json!(true)));
    assert_eq!((&reachable["last_error"], &reachable["lag_ms"]), (&Value::Null, &json!(0)));
    assert_eq!(
        (&unreachable["url"], &unreachable["queue"], &unreachable["items"]),
        (&json!(UNREACHABLE_URL), &json!(1), &json!(0))
    );
    assert!(
        unreachable["last_error"].as_str().is_some_and(|error| error.contains("127.0.0.1:1")),
        "{unreachable}"
    );
    assert!(
        unreachable["last_error_age_ms"].is_u64() && unreachable["failed"].as_u64() > Some(0),
        "{unreachable}"
    );
    for follower_view in peers(addrs[follower]) {
        assert_eq!(
            (&follower_view["told_from_here"], &follower_view["reachable"]),
            (&json!(false), &Value::Null),
            "{follower_view}"
        );
    }

    let metric = |samples: &MetricSamples, name: &str, url: &str| {
        samples.value(&format!("rs_registry_eureka_peer_{name}{{url=\"{url}\"}}"))
    };
    let leader_metrics = MetricSamples::scrape(addrs[leader]);
    assert_eq!(metric(&leader_metrics, "reachable", &url), 1.0);
    assert_eq!(metric(&leader_metrics, "items_total", &url), 1.0);
    assert_eq!(metric(&leader_metrics, "reachable", UNREACHABLE_URL), 0.0);
    assert_eq!(metric(&leader_metrics, "queue", UNREACHABLE_URL), 1.0);
    assert!(metric(&leader_metrics, "lag_seconds", UNREACHABLE_URL) > 0.0, "{leader_metrics:#?}");
    let follower_metrics = MetricSamples::scrape(addrs[follower]);
    assert_eq!(metric(&follower_metrics, "told_from_here", &url), 0.0);
    assert_eq!(follower_metrics.sum("rs_registry_eureka_peer_reachable"), 0.0);
    assert_eq!(
        MetricSamples::scrape(server.addrs()[0]).value("rs_registry_replicated_items_total{result=\"done\"}"),
        1.0
    );
}

#[test]
fn cluster_status_lists_each_eureka_peer() {
    let mut cluster = Cluster::start_with(2, &["--eureka-peer", UNREACHABLE_URL]);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    assert_eq!(Document::new("TOLD", "t-1").register().expect(cluster.addrs()[follower]).status, 204);
    let urls = format!("http://{}", cluster.addrs()[follower]);
    until("the follower's status includes the leader's view", || {
        let status = run_ok(&["cluster", "status", "--urls", &urls]);
        let found =
            status.lines().any(|line| line.starts_with(&format!("  {UNREACHABLE_URL}  unreachable  1 ")));
        if found { Ok(()) } else { Err(status) }
    });
    cluster.nodes[leader].kill();
    let leaderless = run_ok(&["cluster", "status", "--urls", &urls]);
    assert!(leaderless.contains(&format!("  {UNREACHABLE_URL}  unknown  -")), "{leaderless}");
    assert!(
        leaderless.contains("only the leader knows the lag of each node and the state of the Eureka servers"),
        "{leaderless}"
    );
}

#[test]
fn replicated_items_are_counted_by_result() {
    let mut cluster = Cluster::start(2);
    let leader = cluster.leader();
    let addr = cluster.addrs()[leader];
    let count = |result: &str| {
        MetricSamples::scrape(addr)
            .value(&format!("rs_registry_replicated_items_total{{result=\"{result}\"}}"))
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

/// Responds as Eureka does if Spring Security protects `/error`: a missing instance gets a 401. Returns the body.
fn respond_like_protected_eureka(mut stream: &TcpStream) -> std::io::Result<String> {
    let mut reader = BufReader::new(stream);
    let head: Vec<String> =
        reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = String::new();
    reader.take(length.unwrap_or(0)).read_to_string(&mut body)?;
    let status = if head.first().is_some_and(|line| line.starts_with("POST")) { 200 } else { 401 };
    write!(stream, "HTTP/1.1 {status} Status\r\nconnection: close\r\ncontent-length: 0\r\n\r\n")?;
    Ok(body)
}

#[test]
fn late_deregistration_is_dropped_if_the_peer_fails_only_its_read() {
    let peer = free_addr();
    let cluster = Cluster::start_with(1, &["--eureka-peer", &format!("http://{peer}/eureka")]);
    let addr = cluster.addrs()[0];
    let document = Document::new("ORDERS", "orders-1");
    assert_eq!(document.register().expect(addr).status, 204);
    assert_eq!(Request::delete("/eureka/apps/ORDERS/orders-1").expect(addr).status, 200);
    // A successor could have started by now.
    thread::sleep(Duration::from_secs(1));
    let listener = TcpListener::bind(peer).unwrap();
    let (body_tx, bodies) = std::sync::mpsc::channel();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            drop(body_tx.send(respond_like_protected_eureka(&stream).unwrap_or_default()));
        }
    });

    let state = until("the queue is empty", || {
        let state = peers(addr).remove(0);
        if state["queue"] == 0 && state["reachable"] == true { Ok(state) } else { Err(state.to_string()) }
    });
    assert!(state["last_error"].as_str().is_some_and(|error| contains_word(error, "401")), "{state}");
    assert!(bodies.try_iter().all(|body| !body.contains("Cancel")));
}
