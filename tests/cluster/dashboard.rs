//! Tests for the dashboard's HTTP endpoints: static assets, instance lists and the event stream.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use rs_registry_testkit::{Cluster, Document, Request, retry_on_eintr, until};
use serde_json::{Value, json};

use super::drain::drain;

/// An open event stream.
struct EventStream {
    stream: TcpStream,
    received: Vec<u8>,
}

impl EventStream {
    fn connect(addr: SocketAddr) -> Self {
        let mut stream = TcpStream::connect(addr).expect("failed to connect");
        stream.set_read_timeout(Some(Duration::from_secs(15))).expect("failed to set read timeout");
        let request = Request::get("/api/dashboard/events").bytes(addr);
        stream.write_all(&request).expect("failed to send request");
        Self { stream, received: Vec::new() }
    }

    /// Reads until `count` events with this name have arrived, and returns the data of the last one.
    fn wait_for_event(&mut self, name: &str, count: usize) -> Value {
        loop {
            let text = String::from_utf8_lossy(&self.received).into_owned();
            let event_prefix = format!("event: {name}\ndata: ");
            let events = text.split(&event_prefix).skip(1).filter_map(|rest| rest.split_once("\n\n"));
            if let Some((data, _)) = events.take(count).nth(count - 1) {
                return serde_json::from_str(data).unwrap_or_else(|error| panic!("{error}: {data}"));
            }
            assert!(self.read_more(), "the stream ended: {text}");
        }
    }

    /// Reads more bytes. Returns `false` at EOF.
    fn read_more(&mut self) -> bool {
        let mut buffer = [0; 16 * 1024];
        let length = retry_on_eintr(|| self.stream.read(&mut buffer)).expect("failed to read event stream");
        self.received.extend_from_slice(&buffer[..length]);
        length > 0
    }

    fn status(&mut self) -> String {
        while !self.received.windows(4).any(|end| end == b"\r\n\r\n") {
            assert!(self.read_more(), "stream ended before the response headers");
        }
        String::from_utf8_lossy(&self.received[9..12]).into_owned()
    }
}

#[test]
fn assets_are_served_with_security_and_cache_headers() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let page = Request::get("/").expect(addr).text();
    let quoted = page.split('"').filter(|text| text.starts_with("dashboard/") || *text == "favicon.svg");
    let files: Vec<String> = [""].into_iter().chain(quoted).map(|file| format!("/{file}")).collect();
    assert!(files.len() >= 4, "{files:?}");
    for file in &files {
        let response = Request::get(file).header("Accept", "*/*").expect(addr);
        assert_eq!(response.status, 200, "{file}");
        let policy = response.header("content-security-policy").unwrap_or_default();
        assert!(policy.starts_with("default-src 'none'; script-src 'self' 'sha256-"), "{policy}");
        assert!(policy.contains("; style-src 'self';"), "{policy}");
        assert!(policy.contains("frame-ancestors 'none'") && !policy.contains("unsafe"), "{policy}");
        for (name, value) in [
            ("x-content-type-options", "nosniff"),
            ("referrer-policy", "no-referrer"),
            ("cache-control", "no-cache"),
        ] {
            assert_eq!(response.header(name), Some(value), "{file}");
        }
        let tag = response.header("etag").unwrap_or_default();
        let revalidated = Request::get(file).header("If-None-Match", tag).expect(addr);
        assert_eq!((revalidated.status, revalidated.body.len()), (304, 0), "{file}");
        assert!(revalidated.header("content-security-policy").is_some(), "{file}");
        let compressed = Request::get(file).header("Accept-Encoding", "gzip").expect(addr);
        assert_eq!(compressed.header("content-encoding"), Some("gzip"), "{file}");
        assert!(
            compressed.body.len() < response.body.len()
                && compressed.decoded().expect("gzip") == response.body,
            "{file}"
        );
    }
    assert_eq!(Request::post("/").body("").expect(addr).status, 405);
    assert_eq!(Request::get("/dashboard/other.js").expect(addr).status, 404);
}

#[test]
fn instances_are_listed_with_their_history() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let document = Document::new("ORDERS", "a/b").set("metadata", json!({"zone": "z1"}));
    assert_eq!(document.register().expect(addr).status, 204);
    assert_eq!(Document::new("OTHER", "x").register().expect(addr).status, 204);
    let status = |method, value| Request::new(method, &format!("{}/status?value={value}", document.path()));
    assert_eq!(status("PUT", "OUT_OF_SERVICE").expect(addr).status, 200);
    assert_eq!(document.renew().expect(addr).status, 200);

    let listed =
        Request::get("/api/instances?q=ord&zone=z1&status=OUT_OF_SERVICE&limit=1").expect(addr).value();
    assert_eq!((&listed["total"], &listed["matched"]), (&json!(2), &json!(1)));
    let row = &listed["instances"][0];
    assert_eq!((&row["id"], &row["overridden"]), (&json!("a/b"), &json!("OUT_OF_SERVICE")));
    for bad in ["limit=201", "limit=0", "sort=x", "nothing=1"] {
        let response = Request::get(&format!("/api/instances?{bad}")).expect(addr);
        assert_eq!(response.status, 400, "{bad}");
        assert!(response.value()["error"].is_string(), "{bad}");
    }

    let fetch = |path: &str| Request::get(path).expect(addr);
    let detail = fetch("/api/instances/orders/a%2Fb").value();
    assert_eq!(detail["document"]["instance"]["instanceId"], "a/b");
    assert_eq!(
        (&detail["status"], &detail["metadata"]),
        (&json!("OUT_OF_SERVICE"), &json!([["zone", "z1"]]))
    );
    let events = detail["history"]["events"].as_array().expect("events");
    assert_eq!(events.len(), 1, "renewals and the first registration should not be listed: {events:?}");
    assert_eq!(events[0]["status"], json!(["UP", "OUT_OF_SERVICE"]));
    assert_eq!(events[0]["overridden"], json!([null, "OUT_OF_SERVICE"]));

    assert_eq!(document.cancel().expect(addr).status, 200);
    let not_found = fetch("/api/instances/ORDERS/a%2Fb");
    assert_eq!(not_found.status, 404);
    assert_eq!(not_found.value()["history"]["events"][0]["what"], "cancelled");

    let short = Document::new("SHORT", "s").lease_secs(1);
    assert_eq!(short.register().expect(addr).status, 204);
    let not_found = until("the lease expires", || match fetch("/api/instances/SHORT/s") {
        response if response.status == 404 => Ok(response.value()),
        response => Err(response.text()),
    });
    assert_eq!(not_found["history"]["events"][0]["what"], "expired");
}

#[test]
fn first_404_of_an_instance_includes_its_removal() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    for number in 0..50 {
        let document = Document::new("ORDERS", &format!("i-{number}"));
        assert_eq!(document.register().expect(addr).status, 204);
        let fetch = || Request::get(&format!("/api/instances/ORDERS/i-{number}")).expect(addr);
        std::thread::scope(|scope| {
            let cancel = scope.spawn(|| assert_eq!(document.cancel().expect(addr).status, 200));
            let mut response = fetch();
            while response.status == 200 && !cancel.is_finished() {
                response = fetch();
            }
            if response.status == 200 {
                response = fetch();
            }
            assert_eq!(response.status, 404);
            assert_eq!(response.value()["history"]["events"][0]["what"], "cancelled", "i-{number}");
        });
    }
}

#[test]
fn overview_reports_alerts_and_change_list_reports_events() {
    let cluster = Cluster::start(3);
    let addr = cluster.addrs()[1];
    let fetch = |path: &str| Request::get(path).expect(addr);
    for (id, status) in [("o-1", "DOWN"), ("o-2", "DOWN")] {
        let document = Document::new("ORDERS", id).set("status", status.into());
        assert_eq!(document.register().expect(addr).status, 204);
    }
    let overview = fetch("/api/applications?fresh=yes").value();
    // Shortly after startup, there may also be an alert about another node.
    let mut alerts = overview["health"]["alerts"].as_array().into_iter().flatten();
    assert!(alerts.any(|alert| alert["summary"] == "ORDERS has no healthy instances"), "{overview}");
    assert_eq!((&overview["counts"]["down"], &overview["applications"][0]["total"]), (&json!(2), &json!(2)));
    let detail = fetch("/api/applications/orders").value();
    assert_eq!(detail["cells"], json!([{"version": null, "zone": null, "up": 0, "total": 2}]));
    assert_eq!(fetch("/api/applications/OTHER").status, 404);

    let document = Document::new("ORDERS", "o-1");
    let metadata = Request::put(&format!("{}/metadata?drain=yes", document.path()));
    assert_eq!(metadata.expect(addr).status, 200);
    let changes = fetch("/api/changes?app=orders").value();
    let kinds: Vec<&Value> =
        changes["changes"].as_array().expect("changes").iter().map(|change| &change["kind"]).collect();
    assert_eq!(kinds, ["metadata", "registered"], "{changes}");
    assert_eq!(changes["changes"][1]["instances"], 2);
    assert_eq!(changes["changes"][0]["fields"][0]["new"], "yes");
    assert_eq!(fetch("/api/changes?kind=other").status, 400);
}

#[test]
fn lanes_are_listed_unless_the_query_excludes_them() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    assert_eq!(Document::new("ORDERS", "baseline").register().expect(addr).status, 204);
    let in_lane =
        Request::post("/eureka/lane-pr-1/apps/ORDERS").json(Document::new("ORDERS", "laptop").json());
    assert_eq!(in_lane.expect(addr).status, 204);
    for (query, ids, total, hidden) in [
        ("", json!(["baseline", "laptop"]), 2, 0),
        ("lanes=yes", json!(["baseline", "laptop"]), 2, 0),
        ("lanes=no", json!(["baseline"]), 1, 1),
        ("lanes=no&q=baseline", json!(["baseline"]), 1, 0),
        ("lanes=no&app=orders-lane-pr-1", json!(["laptop"]), 2, 0),
    ] {
        let list = Request::get(&format!("/api/instances?{query}")).expect(addr).value();
        let rows = list["instances"].as_array().expect("instances");
        let listed: Vec<&Value> = rows.iter().map(|row| &row["id"]).collect();
        assert_eq!(
            json!([listed, list["total"], list["statuses"]["UP"], list["hidden_in_lanes"]]),
            // The counts by status cover only the selected application.
            json!([ids, total, if query.contains("app=") { 1 } else { total }, hidden]),
            "{query}"
        );
    }
}

#[test]
fn fresh_overview_reflects_every_change() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    for number in 1..=5 {
        assert_eq!(Document::new("ORDERS", &format!("o-{number}")).register().expect(addr).status, 204);
        let overview = Request::get("/api/applications?fresh=yes").expect(addr).value();
        assert_eq!(overview["applications"][0]["counts"]["up"], number, "{overview}");
    }
}

#[test]
fn fresh_overview_is_recomputed_without_a_change() {
    // Instances can become overdue without any registry change.
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    assert_eq!(Document::new("ORDERS", "o-1").register().expect(addr).status, 204);
    let time_of = |path| Request::get(path).expect(addr).value()["now_ms"].as_i64().expect("missing now_ms");
    let first = time_of("/api/applications?fresh=yes");
    until("the node's clock advances", || match time_of("/api/instances") {
        now if now > first + 100 => Ok(()),
        now => Err(now.to_string()),
    });
    assert!(time_of("/api/applications?fresh=yes") > first);
}

#[test]
fn completed_drain_raises_no_override_alert_on_any_node() {
    let cluster = Cluster::start(3);
    let document = Document::new("ORDERS", "o-1");
    assert_eq!(document.register().expect(cluster.addrs()[0]).status, 204);
    let drained = drain(&document, "&settle=0s&timeout=20s").expect(cluster.addrs()[0]);
    assert_eq!(drained.status, 200, "{}", drained.text());
    for addr in cluster.addrs() {
        until("the override is counted, and raises no alert", || {
            let overview = Request::get("/api/applications").expect(addr).value();
            let mut alerts = overview["health"]["alerts"].as_array().into_iter().flatten();
            let has_alert = alerts.any(|alert| alert["kind"] == "override");
            if overview["counts"]["overridden"] == 1 && !has_alert {
                Ok(())
            } else {
                Err(overview.to_string())
            }
        });
    }
}

#[test]
fn events_are_sent_until_the_node_stops() {
    // The timeout elapses before the second event: an open event stream must not count as idle.
    let mut cluster = Cluster::start_with(1, &["--request-header-timeout-ms", "1500"]);
    let addr = cluster.addrs()[0];
    let mut viewer = EventStream::connect(addr);
    let hello = viewer.wait_for_event("hello", 1);
    assert_eq!((&hello["viewer"]["may_write"], &hello["state"]["instances"]), (&json!(true), &json!(0)));
    assert_eq!(Document::new("ORDERS", "i").register().expect(addr).status, 204);
    let tick = viewer.wait_for_event("tick", 3);
    assert_eq!((&tick["state"]["instances"], &tick["state"]["cluster"]["leader_id"]), (&json!(1), &json!(1)));
    assert!(tick["rates"]["renewals"].is_number());
    assert_eq!(
        tick["state"]["cluster_summary"],
        json!({"quorum_lost": false, "unavailable": {}, "fault_tolerance": 0})
    );
    // The estimate of log time can move back a little, but the leases must not have restarted.
    assert!(tick["state"]["leases_run_since_ms"].as_i64() <= hello["state"]["leases_run_since_ms"].as_i64());
    assert!(tick["state"]["leases_run_since_ms"].is_i64(), "{tick}");

    let status = cluster.nodes[0].terminate();
    assert_eq!(status.code(), Some(0), "{status}");
    while viewer.read_more() {}
    let log = cluster.nodes[0].log();
    assert!(!log.contains("timed out draining"), "shutdown should not wait for viewers");
}

#[test]
fn viewer_limit_is_enforced_and_disconnect_frees_a_slot() {
    let cluster = Cluster::start_with(1, &["--max-requests-in-flight", "8"]);
    let addr = cluster.addrs()[0];
    let mut viewers: Vec<EventStream> = Vec::new();
    for _ in 0..100 {
        let mut viewer = EventStream::connect(addr);
        assert_eq!(
            viewer.status(),
            "200",
            "open streams should not count toward the in-flight request limit"
        );
        viewers.push(viewer);
    }
    assert_eq!(EventStream::connect(addr).status(), "503");
    viewers.pop();
    until("a viewer slot is free", || match EventStream::connect(addr).status().as_str() {
        "200" => Ok(()),
        status => Err(status.to_owned()),
    });
}

#[test]
fn cross_site_writes_are_rejected() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let document = Document::new("SITES", "i");
    let from = |name, value: &str| document.register().header(name, value).expect(addr).status;
    assert_eq!(from("Sec-Fetch-Site", "cross-site"), 403);
    assert_eq!(from("Sec-Fetch-Site", "same-site"), 403);
    assert_eq!(from("Origin", "http://elsewhere.example"), 403);
    assert_eq!(document.read().expect(addr).status, 404);
    assert_eq!(from("Origin", &format!("http://{addr}")), 204);
    assert_eq!(from("Sec-Fetch-Site", "same-origin"), 204);
    assert_eq!(document.read().header("Sec-Fetch-Site", "cross-site").expect(addr).status, 200);
    let delete = document.cancel().header("Sec-Fetch-Site", "cross-site").expect(addr);
    assert_eq!(delete.status, 403);
}
