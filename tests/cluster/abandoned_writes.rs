//! A node freezes, like a paused VM, with unread requests in its sockets. The clients time out and send newer
//! writes to another node. When the frozen node resumes, it must not apply the abandoned requests.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Document, FrameConnection, MetricSamples, Request, until};
use serde_json::json;

const APP: &str = "FROZEN";
/// How long a client waits for a response.
const CLIENT_TIMEOUT: Duration = Duration::from_millis(400);

/// An instance that is `UP` on port 8080 when its node freezes.
struct AbandonedWriteCase {
    id: &'static str,
    /// The request that the client or its shutdown hook sends to the frozen node.
    abandoned: Request,
    /// The status that the client then registers with the next node.
    status: &'static str,
    port: u64,
}

fn document(id: &str, status: &str, port: u64) -> Document {
    let port = json!({"$": port, "@enabled": "true"});
    Document::new(APP, id).set("status", json!(status)).set("port", port)
}

fn instances() -> Vec<AbandonedWriteCase> {
    let up = |id| document(id, "UP", 8080);
    let take_out_of_service = Request::put(&format!("{}/status?value=OUT_OF_SERVICE", up("next-pod").path()));
    let starting = document("starts", "STARTING", 8080).register();
    vec![
        AbandonedWriteCase { id: "starts", abandoned: starting, status: "UP", port: 8080 },
        AbandonedWriteCase { id: "fails", abandoned: up("fails").register(), status: "DOWN", port: 8080 },
        AbandonedWriteCase { id: "moves", abandoned: up("moves").register(), status: "UP", port: 8082 },
        AbandonedWriteCase { id: "next-pod", abandoned: take_out_of_service, status: "UP", port: 8080 },
        AbandonedWriteCase { id: "restarts", abandoned: up("restarts").cancel(), status: "UP", port: 8080 },
    ]
}

/// Sends a request and closes the sending side after the read times out. The node sees the same FIN as for a
/// full close, and the test can still observe when the node is done with the connection.
fn send_and_abandon(request: &Request, addr: SocketAddr) -> TcpStream {
    let mut stream = TcpStream::connect(addr).expect("kernel accepts the connection");
    stream.set_read_timeout(Some(CLIENT_TIMEOUT)).expect("set read timeout");
    stream.write_all(&request.bytes(addr)).expect("kernel buffers the request");
    stream.read(&mut [0]).expect_err("frozen node must not respond");
    // For `assert_dropped`: macOS rejects socket options once both sides have closed.
    stream.set_read_timeout(Some(Duration::from_secs(60))).expect("set read timeout");
    stream.shutdown(Shutdown::Write).expect("close the sending side");
    stream
}

/// Waits until the node closes the connection, and asserts that it did not acknowledge the request.
fn assert_dropped(mut stream: TcpStream) {
    let mut response = String::new();
    if let Err(error) = stream.read_to_string(&mut response) {
        assert_eq!(error.kind(), ErrorKind::ConnectionReset, "the node did not close the connection");
    }
    assert!(!response.starts_with("HTTP/1.1 2"), "{response}");
}

/// Waits until the node has no pending proposals and no connections other than the metrics scrape.
fn wait_until_idle(addr: SocketAddr) {
    until("the node is idle", || {
        let samples = MetricSamples::scrape(addr);
        let count = |name: &str| samples.value(name) as u64;
        match (count("rs_registry_http_connections"), count("rs_registry_proposals_pending")) {
            (1, 0) => Ok(()),
            left => Err(format!("{left:?} connections and writes")),
        }
    });
}

fn assert_latest_write_wins(cluster: &mut Cluster, index: usize, freeze_duration: Duration) {
    let (addrs, instances) = (cluster.addrs(), instances());
    let (frozen_addr, next) = (addrs[index], addrs[(index + 1) % addrs.len()]);
    for AbandonedWriteCase { id, .. } in &instances {
        assert_eq!(document(id, "UP", 8080).register().expect(next).status, 204);
    }
    let start = Instant::now();
    cluster.nodes[index].pause();
    let connections: Vec<TcpStream> = thread::scope(|scope| {
        let clients = instances.iter().map(|AbandonedWriteCase { id, abandoned, status, port }| {
            scope.spawn(move || {
                let connection = send_and_abandon(abandoned, frozen_addr);
                // If the frozen node was the leader, this has to wait for an election.
                document(id, status, *port).register().retry_until(next, &[204]);
                connection
            })
        });
        let clients: Vec<_> = clients.collect();
        clients.into_iter().map(|client| client.join().expect("client succeeds")).collect()
    });
    sleep(freeze_duration.saturating_sub(start.elapsed()));
    cluster.nodes[index].resume();
    // The node can look idle before it has accepted the waiting connections.
    connections.into_iter().for_each(assert_dropped);
    wait_until_idle(frozen_addr);
    // Anything that the node proposed earlier is applied before this write.
    document("barrier", "UP", 8080).register().retry_until(frozen_addr, &[204]);
    assert_latest_writes_are_applied(cluster, freeze_duration);
}

fn assert_latest_writes_are_applied(cluster: &mut Cluster, freeze_duration: Duration) {
    cluster.wait_converged();
    for addr in cluster.addrs() {
        for AbandonedWriteCase { id, status, port, .. } in &instances() {
            let actual = document(id, status, *port).read().accept_json().expect(addr).value();
            let actual = &actual["instance"];
            let expected = (&json!(status), &json!(port));
            assert_eq!(
                (&actual["status"], &actual["port"]["$"]),
                expected,
                "{id} at {addr} after {freeze_duration:?}"
            );
        }
    }
}

#[test]
fn frozen_follower_drops_abandoned_requests() {
    let mut cluster = Cluster::start(3);
    let index = cluster.follower();
    assert_latest_write_wins(&mut cluster, index, Duration::from_secs(1));
}

#[test]
fn frozen_leader_drops_abandoned_requests() {
    let mut cluster = Cluster::start(3);
    let index = cluster.leader();
    assert_latest_write_wins(&mut cluster, index, Duration::from_secs(1));
}

/// HTTP/2 clients give up by resetting the stream, and keep the connection.
#[test]
fn frozen_node_drops_reset_http2_requests() {
    let mut cluster = Cluster::start(3);
    for pick_node in [Cluster::follower, Cluster::leader] {
        let (index, addrs) = (pick_node(&mut cluster), cluster.addrs());
        let (frozen_addr, next) = (addrs[index], addrs[(index + 1) % addrs.len()]);
        for AbandonedWriteCase { id, .. } in instances() {
            document(id, "UP", 8080).register().retry_until(next, &[204]);
        }
        let mut established = FrameConnection::open(frozen_addr, 65_535);
        established.ping();
        cluster.nodes[index].pause();
        sleep(CLIENT_TIMEOUT);
        let mut connections = [established, FrameConnection::open(frozen_addr, 65_535)];
        for AbandonedWriteCase { id, abandoned, status, port } in instances() {
            for connection in &mut connections {
                let stream = connection.send(&abandoned);
                connection.reset(stream);
            }
            document(id, status, port).register().retry_until(next, &[204]);
        }
        cluster.nodes[index].resume();
        // A node that is still catching up may close the new connection instead.
        connections[0].ping();
        document("barrier", "UP", 8080).register().retry_until(frozen_addr, &[204]);
        assert_latest_writes_are_applied(&mut cluster, CLIENT_TIMEOUT);
    }
}

/// The write is already queued when the node freezes, so only the reset is in the socket.
#[test]
fn queued_http2_write_is_dropped_if_it_was_reset_during_a_freeze() {
    let mut cluster = Cluster::start_with(3, &["--write-timeout-ms=30000"]);
    let index = cluster.follower();
    let (addr, others) = (cluster.addrs()[index], [(index + 1) % 3, (index + 2) % 3]);
    let mut connection = FrameConnection::open(addr, 65_535);
    connection.ping();
    others.iter().for_each(|other| cluster.nodes[*other].kill());
    cluster.nodes[index].wait_unready("");
    let (canceled, kept) = (document("canceled", "UP", 8080), document("kept", "UP", 8080));
    let stream = connection.send(&canceled.register());
    connection.send(&kept.register());
    until("both writes are queued", || {
        match MetricSamples::scrape(addr).value("rs_registry_proposals_pending") {
            2.0.. => Ok(()),
            pending => Err(pending.to_string()),
        }
    });
    cluster.nodes[index].pause();
    sleep(CLIENT_TIMEOUT);
    connection.reset(stream);
    others.iter().for_each(|other| cluster.nodes[*other].start());
    others.iter().for_each(|other| cluster.nodes[*other].wait_ready());
    cluster.nodes[index].resume();
    kept.read().expect_eventually(addr, 200);
    assert_eq!(canceled.read().expect(addr).status, 404);
}

#[test]
#[ignore = "slow"]
fn abandoned_requests_are_dropped_after_long_freezes() {
    let mut cluster = Cluster::start(3);
    for seconds in [3, 10, 30] {
        let index = cluster.follower();
        assert_latest_write_wins(&mut cluster, index, Duration::from_secs(seconds));
        let index = cluster.leader();
        assert_latest_write_wins(&mut cluster, index, Duration::from_secs(seconds));
    }
}
