//! HTTP/2 requests get the same responses, checks and limits as HTTP/1 requests.

use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use rs_registry_testkit::users::{PASSWORD, basic, start_node_with_auth};
use rs_registry_testkit::{Cluster, Document, Frame, FrameConnection, MetricSamples, Request, until};

const WINDOW: u32 = 65_535;

fn start(flags: &[&str]) -> (Cluster, SocketAddr, Document) {
    let cluster = Cluster::start_with(1, flags);
    let (addr, instance) = (cluster.addrs()[0], Document::new("ORDERS", "o-1").lease_secs(600));
    assert_eq!(instance.register().expect_http2(addr).status, 204);
    (cluster, addr, instance)
}

fn wait_for_metric(addr: SocketAddr, name: &str, expected: f64) {
    until(&format!("{name} is {expected}"), || match MetricSamples::scrape(addr).value(name) {
        value if value == expected => Ok(()),
        value => Err(value.to_string()),
    });
}

fn watch() -> Request {
    Request::get("/api/watch").header("Accept", "text/event-stream")
}

#[test]
fn responses_match_http1() {
    let (_cluster, addr, instance) = start(&["--max-body-bytes=65536"]);
    let apps = Request::get("/eureka/apps").accept_json();
    let etag = apps.expect(addr).header("etag").expect("an ETag").to_owned();
    for (request, status) in [
        (apps.clone(), 200),
        (apps.clone().header("Accept-Encoding", "gzip"), 200),
        (apps.header("If-None-Match", &etag), 304),
        (Request::new("HEAD", "/eureka/apps"), 200),
        (Request::get("//livez/"), 200),
        (Request::get("/api/openapi.json"), 200),
        (Request::get("/eureka/apps/NONE"), 404),
        (Request::post("/eureka/apps/ORDERS").json("{"), 400),
        (Request::post("/eureka/apps/ORDERS").json(vec![b' '; 65_537]), 413),
        (instance.renew().header("Origin", "http://elsewhere"), 403),
        (instance.renew().header("Origin", &format!("http://{addr}")), 200),
    ] {
        let (http1, http2) = (request.expect(addr), request.expect_http2(addr));
        let case = format!("{} {}", request.method(), request.path());
        assert_eq!((http1.status, http2.status), (status, status), "{case}");
        assert_eq!(http2.body, http1.body, "{case}");
        assert_eq!(http2.header("content-type"), http1.header("content-type"), "{case}");
    }
    let (counter, before) = ("rs_registry_http_requests_total", MetricSamples::scrape(addr));
    assert_eq!(instance.cancel().expect_http2(addr).status, 200);
    // The first scrape counts too.
    assert_eq!(MetricSamples::scrape(addr).sum(counter), before.sum(counter) + 2.0);
}

#[test]
fn requests_need_credentials_and_a_role() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let cluster = start_node_with_auth(&dir.path().join("auth.toml"), &[]);
    let (addr, register) = (cluster.addrs()[0], Document::new("ORDERS", "o-1").register());
    assert_eq!(register.expect_http2(addr).status, 401);
    assert_eq!(register.clone().with(&basic("reader", PASSWORD)).expect_http2(addr).status, 403);
    assert_eq!(register.with(&basic("writer", PASSWORD)).expect_http2(addr).status, 204);
}

#[test]
fn node_without_xds_serves_requests_but_does_not_complete_other_handshakes() {
    let (_cluster, addr, _) = start(&["--max-xds-streams=0"]);
    assert!(FrameConnection::open(addr, WINDOW).read_to_end().is_empty());
    let mut grpc = FrameConnection::open(addr, WINDOW);
    grpc.send_head(&Request::post("/any").header("Content-Type", "application/grpc"));
    assert!(grpc.read_to_end().is_empty());
}

#[test]
fn incomplete_body_and_idle_connection_time_out() {
    let (_cluster, addr, instance) = start(&["--request-header-timeout-ms=2000"]);
    let (mut connection, start) = (FrameConnection::open(addr, WINDOW), Instant::now());
    connection.send_head(&instance.register());
    connection.wait_for(Frame::ends_stream);
    assert!(connection.read_to_end().iter().any(|frame| frame.kind == Frame::GOAWAY));
    // An unacknowledged PING would close the connection after 30 s.
    assert!((4..25).contains(&start.elapsed().as_secs()), "{:?}", start.elapsed());
}

#[test]
fn drain_waits_for_a_response_that_flow_control_holds_back() {
    let (_cluster, addr, instance) = start(&[]);
    let drain = |timeout: &str| {
        let path = format!(
            "{}/status?value=OUT_OF_SERVICE&wait=readers&settle=0s&timeout={timeout}",
            instance.path()
        );
        Request::put(&path).read_timeout(Duration::from_secs(60)).expect(addr).status
    };
    // Only a cookie shows that the requests come from one process.
    let cookie_of = |request: Request| {
        let response = request.expect(addr);
        response
            .header("set-cookie")
            .and_then(|cookie| cookie.split(';').next())
            .expect("a cookie")
            .to_owned()
    };
    let delta = |cookie: &str| {
        Request::get("/eureka/apps/delta").header("User-Agent", "a caller").header("Cookie", cookie)
    };
    let first_cookie = cookie_of(Request::get("/eureka/apps").header("User-Agent", "a caller"));
    let read = delta(&cookie_of(delta(&first_cookie)));
    let mut reader = FrameConnection::open(addr, 1);
    assert_eq!(drain("1s"), 504, "the reader has not fetched the change");

    let canceled = reader.send(&read);
    reader.wait_for(|frame| frame.kind == Frame::DATA);
    reader.reset(canceled);
    let stalled = reader.send(&read);
    reader.wait_for(|frame| frame.kind == Frame::DATA);
    assert_eq!(drain("1s"), 504, "the reader has one byte of each response");

    reader.open_window(stalled, WINDOW);
    reader.wait_for(Frame::ends_stream);
    assert_eq!(drain("10s"), 200);
}

#[test]
fn concurrent_requests_are_limited_across_connections() {
    const MAX_CONNECTIONS: usize = 16;
    let (_cluster, addr, instance) = start(&[&format!("--max-connections={MAX_CONNECTIONS}")]);
    let mut greedy = FrameConnection::open(addr, WINDOW);
    let streams: Vec<u32> = (0..MAX_CONNECTIONS + 4).map(|_| greedy.send(&watch())).collect();
    let rejected = greedy.send(&watch());
    assert_eq!(greedy.wait_for(Frame::ends_stream).stream, rejected);
    wait_for_metric(addr, "rs_registry_watchers", streams.len() as f64);
    assert_eq!(instance.renew().expect_http2(addr).status, 200);

    streams.into_iter().for_each(|stream| greedy.reset(stream));
    wait_for_metric(addr, "rs_registry_watchers", 0.0);
    for _ in 0..MAX_CONNECTIONS {
        greedy.send(&watch());
    }
    wait_for_metric(addr, "rs_registry_watchers", MAX_CONNECTIONS as f64);
}

#[test]
fn last_connection_slots_serve_one_request() {
    let cluster = Cluster::start_with(1, &["--max-connections=16"]);
    let addr = cluster.addrs()[0];
    let _idle: Vec<_> = (0..14).map(|_| TcpStream::connect(addr).expect("connect")).collect();
    let (mut connection, start) = (FrameConnection::open(addr, WINDOW), Instant::now());
    connection.send(&Request::get("/livez"));
    assert!(connection.read_to_end().iter().any(|frame| frame.payload == b"ok\n"));
    assert!(start.elapsed() < Duration::from_secs(25), "{:?}", start.elapsed());
}

#[test]
fn shutdown_waits_for_a_response_in_flight() {
    let (mut cluster, addr, _) = start(&["--stop-timeout-ms=60000"]);
    let (mut idle, mut busy) = (FrameConnection::open(addr, WINDOW), FrameConnection::open(addr, 1));
    idle.ping();
    let stream = busy.send(&Request::get("/eureka/apps"));
    busy.wait_for(|frame| frame.kind == Frame::DATA);
    thread::scope(|scope| {
        scope.spawn(|| assert!(cluster.nodes[0].terminate().success()));
        assert!(idle.read_to_end().iter().any(|frame| frame.kind == Frame::GOAWAY));
        busy.wait_for(|frame| frame.kind == Frame::GOAWAY);
        thread::sleep(Duration::from_millis(500));
        busy.open_window(stream, WINDOW);
        assert!(busy.read_to_end().iter().any(Frame::ends_stream));
    });
    assert!(!cluster.nodes[0].log().contains("timed out draining"));
}
