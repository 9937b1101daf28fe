//! The `hold-` (long-poll the delta) and `only-` (filter by application) URL options.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Connection, Document, Request, Response, run_ok, until, until_within};
use serde_json::{Value, json};

use super::watch::{poll, register};

const DELTA: &str = "/eureka/hold-30s/apps/delta";
/// Shorter than the 30 s long poll, but generous enough for a loaded machine.
const MAX_WAKEUP_TIME: Duration = Duration::from_secs(25);

/// Builds a conditional read from a client that is up to date as of `previous`.
fn read_after(path: &str, previous: &Response) -> Request {
    let etag = previous.header("etag").expect("ETag header");
    Request::get(path).accept_json().header("If-None-Match", etag).read_timeout(Duration::from_secs(60))
}

/// Resends a request until it blocks. A node that has just started responds immediately.
fn start_long_poll(request: &Request, addr: SocketAddr) -> JoinHandle<(Response, Duration)> {
    until("the long poll is pending", || {
        let (request, start) = (request.clone(), Instant::now());
        let response = thread::spawn(move || (request.expect(addr), start.elapsed()));
        while !response.is_finished() {
            let metrics = Request::get("/metrics").expect(addr).text();
            if metrics.lines().any(|line| line == "rs_registry_held_requests 1") {
                return Ok(response);
            }
            thread::sleep(Duration::from_millis(10));
        }
        Err("responded immediately".to_owned())
    })
}

#[test]
fn write_to_any_node_wakes_long_poll() {
    let mut cluster = Cluster::start(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let addrs = cluster.addrs();
    let (reader, writer) = (addrs[follower], addrs[leader]);
    assert_eq!(Document::new("HOLD", "first").register().expect(writer).status, 204);
    let read_delta = || Request::get(DELTA).accept_json().expect(reader);
    let first = until("the follower has the first instance", || match read_delta() {
        response if response.text().contains("first") => Ok(response),
        response => Err(response.text()),
    });

    let response = start_long_poll(&read_after(DELTA, &first), reader);
    assert_eq!(Document::new("HOLD", "second").register().expect(writer).status, 204);
    let (second, elapsed) = response.join().expect("response");
    assert!(elapsed < MAX_WAKEUP_TIME, "{elapsed:?}");
    assert_eq!(second.status, 200);
    let text = second.text();
    assert!(text.contains("first") && text.contains("second"), "expected the full delta: {text}");

    let start = Instant::now();
    let unchanged = read_after("/eureka/hold-500ms/apps/delta", &second).expect(reader);
    assert!(start.elapsed() >= Duration::from_millis(500), "{:?}", start.elapsed());
    assert_eq!(unchanged.status, 304, "should match a plain conditional read");
}

#[test]
fn only_delta_reads_long_poll() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    assert_eq!(Document::new("HOLD", "i-1").register().expect(addr).status, 204);
    let cached = Request::get("/eureka/apps").accept_json().expect(addr);
    let long_poll = start_long_poll(&read_after(DELTA, &cached), addr);
    for path in [
        "/eureka/apps/delta",
        "/eureka/only-HOLD/apps/delta",
        "/eureka/hold-30s/apps",
        "/eureka/hold-30s/apps/HOLD",
    ] {
        let start = Instant::now();
        let response = read_after(path, &cached).expect(addr);
        assert!(matches!(response.status, 200 | 304), "{path}: {response:?}");
        assert!(start.elapsed() < MAX_WAKEUP_TIME, "{path} was held");
    }
    assert_eq!(Document::new("HOLD", "i-2").register().expect(addr).status, 204);
    assert_eq!(long_poll.join().expect("response").0.status, 200);
}

#[test]
fn client_without_etags_long_polls_on_same_connection() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    assert_eq!(Document::new("HOLD", "i-1").register().expect(addr).status, 204);
    let request = Request::get("/eureka/hold-700ms/apps/delta").accept_json();
    let mut connection = Connection::open(addr, MAX_WAKEUP_TIME).expect("connect");
    let mut read = || {
        let start = Instant::now();
        connection.send(&request.bytes(addr)).expect("sent");
        (connection.receive("GET").expect("response"), start.elapsed())
    };
    let (first, _) = read();
    let (second, elapsed) = read();
    assert!(elapsed >= Duration::from_millis(700), "{elapsed:?}");
    assert_eq!((second.status, second.text()), (200, first.text()));
}

#[test]
fn long_polls_are_released_on_shutdown_or_isolation() {
    let mut cluster = Cluster::start(3);
    let stopping = cluster.follower();
    let addrs = cluster.addrs();
    let read_all = |addr| Request::get("/eureka/apps").accept_json().expect(addr);
    let response = start_long_poll(&read_after(DELTA, &read_all(addrs[stopping])), addrs[stopping]);
    assert_eq!(cluster.nodes[stopping].terminate().code(), Some(0));
    let (released, elapsed) = response.join().expect("response");
    assert!(released.status == 304 && elapsed < MAX_WAKEUP_TIME, "{released:?} after {elapsed:?}");

    let (isolated, other) = ((stopping + 1) % 3, (stopping + 2) % 3);
    cluster.leader();
    let response = start_long_poll(&read_after(DELTA, &read_all(addrs[isolated])), addrs[isolated]);
    cluster.nodes[other].kill();
    let (released, elapsed) = response.join().expect("response");
    assert!(released.status == 304 && elapsed < MAX_WAKEUP_TIME, "{released:?} after {elapsed:?}");
}

#[test]
fn url_options_work_for_all_client_operations() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let base = "/eureka/hold-900ms/only-ORDERS+billing";
    for (app, id) in [("ORDERS", "o-1"), ("BILLING", "b-1"), ("OTHER", "x-1")] {
        let document = Document::new(app, id);
        let register = Request::post(&format!("{base}/apps/{app}")).json(document.json());
        assert_eq!(register.expect(addr).status, 204);
        assert_eq!(Request::put(&format!("{base}/apps/{app}/{id}")).expect(addr).status, 200);
    }
    assert_eq!(Request::put(&format!("{base}/apps/ORDERS/o-1/status?value=DOWN")).expect(addr).status, 200);
    for path in ["apps", "apps/delta"] {
        let value = Request::get(&format!("{base}/{path}")).accept_json().expect(addr).value();
        let applications = &value["applications"];
        assert_eq!(applications["apps__hashcode"], "DOWN_1_UP_1_", "{path}");
        let names: Vec<&str> = applications["application"]
            .as_array()
            .expect("applications")
            .iter()
            .filter_map(|application| application["name"].as_str())
            .collect();
        assert!(names.len() == 2 && !names.contains(&"OTHER"), "{path}: {names:?}");
    }
    let output = run_ok(&["get", "--urls", &format!("http://{addr}{base}/")]);
    assert!(output.contains("OTHER"), "the CLI should ignore the filter: {output}");
    let other = Request::get(&format!("{base}/apps/OTHER")).expect(addr);
    assert_eq!(other.status, 200, "the filter should not affect other reads");
    assert_eq!(Request::get("/eureka/held-900ms/apps").expect(addr).status, 404);
    let malformed = Request::get("/eureka/hold-900/apps").expect(addr);
    assert_eq!(malformed.status, 400);
    assert!(malformed.text().contains("hold-900ms"), "{}", malformed.text());
}

#[test]
fn filtered_etag_changes_only_with_selected_applications() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let register = |app| assert_eq!(Document::new(app, "i-1").register().expect(addr).status, 204);
    register("ORDERS");
    register("OTHER");
    for path in ["/eureka/only-ORDERS/apps", "/eureka/only-orders+gone/apps/delta"] {
        let first = Request::get(path).accept_json().expect(addr);
        let revalidate = || read_after(path, &first).expect(addr);
        register("OTHER");
        assert_eq!(revalidate().status, 304, "{path}");
        register("ORDERS");
        let changed = revalidate();
        assert_eq!(changed.status, 200, "{path}");
        assert_eq!(Document::new("ORDERS", "i-1").cancel().expect(addr).status, 200);
        assert_eq!(read_after(path, &changed).expect(addr).status, 200, "{path}: after deregistration");
        register("ORDERS");
    }
}

#[test]
fn isolated_node_serves_clients_that_saw_newer_state() {
    let mut cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    let read = |addr, cookie: &str| {
        let response = Request::get("/eureka/apps").accept_json().header("Cookie", cookie).send(addr);
        response.map_err(|error| error.to_string())
    };
    let cookie_of = |response: &Response| {
        let cookie = response.header("set-cookie").and_then(|cookie| cookie.split(';').next());
        cookie.expect("cookie").to_owned()
    };
    // The cluster ID is assigned a few seconds after bootstrap. The last part of the cookie encodes it.
    let mut cookie = cookie_of(&Request::get("/eureka/apps").accept_json().expect(addrs[0]));
    until("the cluster has an id", || {
        cookie = cookie_of(&read(addrs[0], &cookie)?);
        if cookie.ends_with(".0") { Err(cookie.clone()) } else { Ok(()) }
    });
    cluster.wait_converged();
    let lagging = cluster.follower();
    let (first, second) = ((lagging + 1) % 3, (lagging + 2) % 3);
    assert_eq!(cluster.nodes[lagging].terminate().code(), Some(0));
    assert_eq!(Document::new("NEWER", "i-1").register().expect(addrs[first]).status, 204);
    let newer = cookie_of(&read(addrs[first], &cookie).expect("response"));
    cluster.nodes[first].kill();
    cluster.nodes[second].kill();

    // This node is missing the instance and cannot catch up, but it is the only one left.
    cluster.nodes[lagging].start();
    let older = until("the node responds", || match read(addrs[lagging], &newer)? {
        response if response.status == 200 => Ok(response),
        response => Err(format!("{response:?}")),
    });
    assert!(!older.text().contains("NEWER"), "{}", older.text());

    cluster.nodes[first].start();
    until("the node has the instance", || match read(addrs[lagging], &newer)? {
        response if response.text().contains("NEWER") => Ok(()),
        response => Err(format!("{response:?}")),
    });
}

#[test]
fn cookie_identifies_client_across_connections() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    assert_eq!(Document::new("HOLD", "i-1").register().expect(addr).status, 204);
    let request = Request::get("/eureka/hold-700ms/apps/delta").accept_json();
    let mut response = request.expect(addr);
    for round in 0..3 {
        let cookie = response.header("set-cookie").expect("cookie").split(';').next().expect("cookie value");
        let start = Instant::now();
        response = request.clone().header("Cookie", cookie).expect(addr);
        assert!(start.elapsed() >= Duration::from_millis(700), "round {round}: {:?}", start.elapsed());
        assert_eq!(response.status, 200);
    }
}

/// About 15 MB in total.
const INSTANCES: usize = 250;
const INSTANCE_BYTES: usize = 60_000;

/// Long polls with a response too large to fit in the socket buffers.
#[test]
fn slow_client_counts_as_behind_while_others_get_newer_state() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let long = json!({"long": "x".repeat(INSTANCE_BYTES)});
    let large = |number: usize| Document::new("LARGE", &number.to_string()).set("metadata", long.clone());
    for number in 0..INSTANCES {
        assert_eq!(large(number).lease_secs(3600).register().expect(addr).status, 204);
    }
    let one = large(0).read().expect(addr);
    let index = one.header("x-registry-index").expect("index header").to_owned();
    let mut slow = TcpStream::connect(addr).expect("connect");
    let request = Request::get("/api/watch").header("Connection", "close");
    slow.write_all(&request.bytes(addr)).expect("send request");
    slow.peek(&mut [0]).expect("first response byte");

    let lagging_readers =
        || Request::get(&format!("/api/readers?behind={index}")).expect(addr).value()["total"].clone();
    assert_eq!(lagging_readers(), json!(1), "slow client should count as behind");

    register(addr, "ORDERS", "new", "UP");
    assert_eq!(large(0).cancel().expect(addr).status, 200);
    let response = poll(addr, "");
    let events = response["events"].as_array().expect("events");
    let name = |event: &Value| format!("{}/{}", event["instance"]["app"], event["instance"]["id"]);
    let names: BTreeSet<String> = events.iter().map(name).collect();
    assert_eq!((names.len(), events.len()), (INSTANCES, INSTANCES), "each instance should appear once");
    assert!(names.contains(r#""ORDERS"/"new""#) && !names.contains(r#""LARGE"/"0""#));
    let next =
        poll(addr, &format!("wait=100ms&position={}", response["position"].as_str().expect("position")));
    assert_eq!((&next["reset"], &next["events"]), (&json!(false), &json!([])), "expected no new events");

    slow.read_to_end(&mut Vec::new()).expect("read rest of response");
    // The timeout is shorter than the time after which an inactive reader is forgotten.
    until_within(Duration::from_secs(3), "the slow client has caught up", || match lagging_readers() {
        total if total == json!(0) => Ok(()),
        total => Err(format!("{total} are behind")),
    });
}
