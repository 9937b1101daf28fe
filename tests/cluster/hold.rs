//! The `hold-` (long-poll the delta) and `only-` (filter by application) URL options.

use std::net::SocketAddr;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Connection, Document, Request, Response, run_ok, until};

const DELTA: &str = "/eureka/hold-30s/apps/delta";
/// Shorter than the 30 s long poll, but generous enough for a loaded machine.
const SOON: Duration = Duration::from_secs(25);

/// Builds a conditional read from a client that is up to date as of `previous`.
fn read_after(path: &str, former: &Response) -> Request {
    let tag = former.header("etag").expect("ETag header");
    Request::get(path).accept_json().header("If-None-Match", tag).read_timeout(Duration::from_secs(60))
}

/// Resends a request until it blocks. A node that has just started responds immediately.
fn held(request: &Request, addr: SocketAddr) -> JoinHandle<(Response, Duration)> {
    until("the long poll is pending", || {
        let (request, begin) = (request.clone(), Instant::now());
        let answer = thread::spawn(move || (request.expect(addr), begin.elapsed()));
        while !answer.is_finished() {
            let metrics = Request::get("/metrics").expect(addr).text();
            if metrics.lines().any(|line| line == "rs_registry_held_requests 1") {
                return Ok(answer);
            }
            thread::sleep(Duration::from_millis(10));
        }
        Err("responded immediately".to_owned())
    })
}

#[test]
fn a_change_at_any_node_ends_a_hold() {
    let mut cluster = Cluster::start(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let addrs = cluster.addrs();
    let (reader, writer) = (addrs[follower], addrs[leader]);
    assert_eq!(Document::new("HOLD", "first").register().expect(writer).status, 204);
    let shown = || Request::get(DELTA).accept_json().expect(reader);
    let first = until("the follower has the first instance", || match shown() {
        answer if answer.text().contains("first") => Ok(answer),
        answer => Err(answer.text()),
    });

    let answer = held(&read_after(DELTA, &first), reader);
    assert_eq!(Document::new("HOLD", "second").register().expect(writer).status, 204);
    let (second, took) = answer.join().expect("response");
    assert!(took < SOON, "{took:?}");
    assert_eq!(second.status, 200);
    let text = second.text();
    assert!(text.contains("first") && text.contains("second"), "expected the full delta: {text}");

    let begin = Instant::now();
    let unchanged = read_after("/eureka/hold-500ms/apps/delta", &second).expect(reader);
    assert!(begin.elapsed() >= Duration::from_millis(500), "{:?}", begin.elapsed());
    assert_eq!(unchanged.status, 304, "should match a plain conditional read");
}

#[test]
fn a_client_without_tags_is_held_on_the_same_connection() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    assert_eq!(Document::new("HOLD", "i-1").register().expect(addr).status, 204);
    let request = Request::get("/eureka/hold-700ms/apps/delta").accept_json();
    let mut connection = Connection::open(addr, SOON).expect("connect");
    let mut read = || {
        let begin = Instant::now();
        connection.send(&request.bytes(addr)).expect("sent");
        (connection.receive("GET").expect("response"), begin.elapsed())
    };
    let (first, _) = read();
    let (second, took) = read();
    assert!(took >= Duration::from_millis(700), "{took:?}");
    assert_eq!((second.status, second.text()), (200, first.text()));
}

#[test]
fn held_requests_are_released_when_the_node_stops_or_is_alone() {
    let mut cluster = Cluster::start(3);
    let stops = cluster.follower();
    let addrs = cluster.addrs();
    let all = |addr| Request::get("/eureka/apps").accept_json().expect(addr);
    let answer = held(&read_after(DELTA, &all(addrs[stops])), addrs[stops]);
    assert_eq!(cluster.nodes[stops].terminate().code(), Some(0));
    let (released, took) = answer.join().expect("response");
    assert!(released.status == 304 && took < SOON, "{released:?} after {took:?}");

    let (alone, other) = ((stops + 1) % 3, (stops + 2) % 3);
    cluster.leader();
    let answer = held(&read_after(DELTA, &all(addrs[alone])), addrs[alone]);
    cluster.nodes[other].kill();
    let (released, took) = answer.join().expect("response");
    assert!(released.status == 304 && took < SOON, "{released:?} after {took:?}");
}

#[test]
fn options_work_for_everything_that_a_client_does() {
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
    let shown = run_ok(&["get", "--urls", &format!("http://{addr}{base}/")]);
    assert!(shown.contains("OTHER"), "the CLI should ignore the filter: {shown}");
    let other = Request::get(&format!("{base}/apps/OTHER")).expect(addr);
    assert_eq!(other.status, 200, "the filter should not affect other reads");
    assert_eq!(Request::get("/eureka/held-900ms/apps").expect(addr).status, 404);
    let malformed = Request::get("/eureka/hold-900/apps").expect(addr);
    assert_eq!(malformed.status, 400);
    assert!(malformed.text().contains("hold-900ms"), "{}", malformed.text());
}

#[test]
fn the_tag_of_a_selection_changes_with_its_applications_alone() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let register = |app| assert_eq!(Document::new(app, "i-1").register().expect(addr).status, 204);
    register("ORDERS");
    register("OTHER");
    for path in ["/eureka/only-ORDERS/apps", "/eureka/only-orders+gone/apps/delta"] {
        let first = Request::get(path).accept_json().expect(addr);
        let again = || read_after(path, &first).expect(addr);
        register("OTHER");
        assert_eq!(again().status, 304, "{path}");
        register("ORDERS");
        let changed = again();
        assert_eq!(changed.status, 200, "{path}");
        assert_eq!(Document::new("ORDERS", "i-1").cancel().expect(addr).status, 200);
        assert_eq!(read_after(path, &changed).expect(addr).status, 200, "{path}: after deregistration");
        register("ORDERS");
    }
}

#[test]
fn a_node_that_is_cut_off_answers_clients_that_have_read_a_newer_state() {
    let mut cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    let read = |addr, cookie: &str| {
        let answer = Request::get("/eureka/apps").accept_json().header("Cookie", cookie).send(addr);
        answer.map_err(|error| error.to_string())
    };
    let cookie_of = |answer: &Response| {
        let cookie = answer.header("set-cookie").and_then(|cookie| cookie.split(';').next());
        cookie.expect("cookie").to_owned()
    };
    // The cluster ID is assigned a few seconds after bootstrap. The last part of the cookie encodes it.
    let mut cookie = cookie_of(&Request::get("/eureka/apps").accept_json().expect(addrs[0]));
    until("the cluster has an id", || {
        cookie = cookie_of(&read(addrs[0], &cookie)?);
        if cookie.ends_with(".0") { Err(cookie.clone()) } else { Ok(()) }
    });
    cluster.settled();
    let behind = cluster.follower();
    let (first, second) = ((behind + 1) % 3, (behind + 2) % 3);
    assert_eq!(cluster.nodes[behind].terminate().code(), Some(0));
    assert_eq!(Document::new("NEWER", "i-1").register().expect(addrs[first]).status, 204);
    let newer = cookie_of(&read(addrs[first], &cookie).expect("response"));
    cluster.nodes[first].kill();
    cluster.nodes[second].kill();

    // This node is missing the instance and cannot catch up, but it is the only one left.
    cluster.nodes[behind].start();
    let older = until("the node responds", || match read(addrs[behind], &newer)? {
        answer if answer.status == 200 => Ok(answer),
        answer => Err(format!("{answer:?}")),
    });
    assert!(!older.text().contains("NEWER"), "{}", older.text());

    cluster.nodes[first].start();
    until("the node has the instance", || match read(addrs[behind], &newer)? {
        answer if answer.text().contains("NEWER") => Ok(()),
        answer => Err(format!("{answer:?}")),
    });
}

#[test]
fn a_client_is_known_by_its_cookie_on_any_connection() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    assert_eq!(Document::new("HOLD", "i-1").register().expect(addr).status, 204);
    let request = Request::get("/eureka/hold-700ms/apps/delta").accept_json();
    let mut answer = request.expect(addr);
    for round in 0..3 {
        let cookie = answer.header("set-cookie").expect("cookie").split(';').next().expect("cookie value");
        let begin = Instant::now();
        answer = request.clone().header("Cookie", cookie).expect(addr);
        assert!(begin.elapsed() >= Duration::from_millis(700), "round {round}: {:?}", begin.elapsed());
        assert_eq!(answer.status, 200);
    }
}
