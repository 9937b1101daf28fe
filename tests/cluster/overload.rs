//! An overloaded node sheds large fetches, and costs no client its lease.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rs_registry_testkit::{
    Cluster, Connection, Document, MetricSamples, Node, Request, StopOnDrop, until, until_within,
};
use rustix::process::Signal;

const IO_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs `work` while the node gets about 1% of a core.
fn starved<T>(node: &Node, work: impl FnOnce() -> T) -> T {
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                node.signal(Signal::STOP);
                thread::sleep(Duration::from_millis(100));
                node.signal(Signal::CONT);
                thread::sleep(Duration::from_millis(1));
            }
        });
        work()
    })
}

/// Registers enough instances that a full fetch must wait for a turn.
pub fn register_large_application(addr: SocketAddr) -> Vec<Document> {
    let documents: Vec<_> =
        (0..150).map(|id| Document::new("LARGE", &format!("i-{id}")).lease_secs(3600)).collect();
    for document in &documents {
        assert_eq!(document.register().expect(addr).status, 204);
    }
    documents
}

#[test]
fn linearizable_fetches_without_a_quorum_do_not_block_local_fetches() {
    let mut cluster = Cluster::start_with(3, &["--write-timeout-ms", "60000"]);
    let leader = cluster.leader();
    let addr = cluster.addrs()[leader];
    register_large_application(addr);
    for offset in [1, 2] {
        cluster.nodes[(leader + offset) % 3].kill();
    }
    let fetch = Request::get("/eureka/apps?consistency=linearizable").bytes(addr);
    // More than the fetch queue has slots.
    let mut waiting: Vec<_> =
        (0..100).map(|_| Connection::open(addr, IO_TIMEOUT).expect("connect")).collect();
    waiting.iter_mut().for_each(|it| it.send(&fetch).expect("send"));

    let mut local = Connection::open(addr, Duration::from_secs(20)).expect("connect");
    for _ in 0..10 {
        local.send(&Request::get("/eureka/apps").bytes(addr)).expect("send");
        assert_eq!(local.receive("GET").expect("a local fetch is served").status, 200);
    }
}

#[test]
fn shed_fetch_keeps_its_connection_and_is_not_delivered() {
    let cluster = Cluster::start(1);
    let (node, addr) = (&cluster.nodes[0], cluster.addrs()[0]);
    let documents = register_large_application(addr);
    let fetch = Request::get("/eureka/apps").accept_json().bytes(addr);
    let send_all = |connections: &mut [Connection], request: &[u8]| {
        connections.iter_mut().for_each(|it| it.send(request).expect("send"));
    };
    let mut connections = Vec::new();
    // Several workers have more slots, and serve more fetches before a pause takes effect.
    for _ in 0..20 {
        connections.extend((0..50).map(|_| Connection::open(addr, IO_TIMEOUT).expect("connect")));
        // The listen backlog is 128 on macOS. A response shows that the node has accepted the earlier connections.
        assert_eq!(Request::get("/livez").expect(addr).status, 200);
    }
    let shed = || MetricSamples::scrape(addr).value("rs_registry_overload_shed_total{kind=\"fetch\"}");

    // Without the CPU shortage, a single client is never shed.
    assert_eq!(Request::get("/eureka/apps").expect(addr).status, 200);
    assert_eq!(shed(), 0.0);
    // A busy machine can delay a pause for long enough that the node serves the whole burst.
    let responses = until_within(Duration::from_secs(120), "fetches are shed", || {
        starved(node, || {
            send_all(&mut connections, &fetch);
            let deadline = Instant::now() + Duration::from_secs(10);
            while !node.log().contains("node is overloaded") && Instant::now() < deadline {
                thread::sleep(Duration::from_millis(100));
            }
        });
        let responses: Vec<_> =
            connections.iter_mut().map(|it| it.receive("GET").expect("response")).collect();
        if responses.iter().any(|it| it.status == 503) { Ok(responses) } else { Err("none was shed".into()) }
    });
    let (served, rejected): (Vec<_>, Vec<_>) = responses.iter().partition(|it| it.status == 200);
    assert!(!served.is_empty());
    for response in &rejected {
        // A response counts as delivered only if it has an index.
        let headers = ["retry-after", "x-registry-index", "connection"].map(|name| response.header(name));
        assert_eq!((response.status, headers), (503, [Some("1"), None, None]));
        // fargo ignores the status, and would parse an error document as an empty application.
        assert!(response.body.is_empty());
    }
    assert_eq!(shed(), rejected.len() as f64);
    send_all(&mut connections, &documents[0].renew().bytes(addr));
    assert!(connections.iter_mut().all(|it| it.receive("PUT").expect("response").status == 200));
}

#[test]
#[cfg(target_os = "linux")]
fn lease_is_held_while_the_accept_queue_overflows() {
    let cluster = Cluster::start(1);
    let node = &cluster.nodes[0];
    let addr = cluster.addrs()[0];
    // A client that opens a connection for each heartbeat, and never gets through.
    let locked_out = Document::new("LIVE", "i-1").lease_secs(12);
    assert_eq!(locked_out.register().expect(addr).status, 204);

    let hold = until_within(Duration::from_secs(90), "the lease is held", || {
        node.pause();
        while std::net::TcpStream::connect_timeout(&addr, Duration::from_millis(20)).is_ok() {}
        node.resume();
        // Leases age only while the node runs.
        thread::sleep(Duration::from_millis(300));
        assert_eq!(locked_out.read().expect(addr).status, 200, "a live lease expired");
        let holds = Request::get("/api/holds").expect(addr).value();
        holds["holds"].get(0).map(|held| held["hold"].clone()).ok_or_else(|| holds.to_string())
    });
    assert_eq!(hold["cause"], "node_overloaded", "{hold}");
    until("the overload ends", || {
        let log = node.log();
        if log.contains("node has stopped shedding load") { Ok(()) } else { Err(log) }
    });
}

#[test]
fn lease_outlives_overload_of_a_follower_and_expires_afterward() {
    const LEASE_SECS: u32 = 10;
    let mut cluster = Cluster::start_with(
        3,
        &["--max-requests-in-flight", "2", "--self-preservation-longest-hold-ms", "20000"],
    );
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let (leader, follower) = (cluster.addrs()[leader], cluster.addrs()[follower]);
    let document = Document::new("LIVE", "i-1").lease_secs(LEASE_SECS);
    assert_eq!(document.register().expect(follower).status, 204);

    let dead = Document::new("DEAD", "i-1").lease_secs(LEASE_SECS - 2);
    assert_eq!(dead.register().expect(leader).status, 204);

    // A request with an incomplete body stays in flight until it times out.
    let mut incomplete = document.register().bytes(follower);
    incomplete.pop();
    let occupy = || {
        let mut connection = Connection::open(follower, IO_TIMEOUT).expect("connect");
        connection.send(&incomplete).expect("send");
        connection
    };
    let (mut occupying, mut last_success) = (Vec::new(), Instant::now());
    until_within(Duration::from_secs(120), "renewals fail for longer than the lease", || {
        match document.renew().expect(follower).status {
            200 => {
                occupying.push(occupy());
                last_success = Instant::now();
            }
            status => assert_eq!(status, 503),
        }
        let is_long_enough = last_success.elapsed() > Duration::from_secs(u64::from(LEASE_SECS) + 3);
        is_long_enough.then_some(()).ok_or_else(String::new)
    });
    assert_eq!(document.read().expect(leader).status, 200, "a live lease expired");
    assert_eq!(dead.read().expect(leader).status, 404, "a lease on a healthy node is held");
    drop(occupying);

    until("the follower accepts requests", || match Request::get("/eureka/apps").expect(follower).status {
        200 => Ok(()),
        status => Err(status.to_string()),
    });
    assert!(MetricSamples::scrape(follower).value("rs_registry_overload_shed_total{kind=\"renewal\"}") > 0.0);
    until_within(Duration::from_secs(90), "the abandoned lease expires", || {
        match document.read().expect(leader).status {
            404 => Ok(()),
            status => Err(status.to_string()),
        }
    });
}
