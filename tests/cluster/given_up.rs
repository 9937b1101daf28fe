//! A node freezes, like a paused VM, with unread requests in its sockets. The clients time out and send newer
//! writes to another node. When the frozen node resumes, it must not apply the abandoned requests.

use std::net::SocketAddr;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Connection, Document, Request, Samples, until};
use serde_json::json;

const APP: &str = "FROZEN";
/// How long a client waits for a response.
const PATIENCE: Duration = Duration::from_millis(400);

/// An instance that is `UP` on port 8080 when its node freezes.
struct Instance {
    id: &'static str,
    /// The request that the client or its shutdown hook sends to the frozen node.
    given_up: Request,
    /// The status that the client then registers with the next node.
    status: &'static str,
    port: u64,
}

fn document(id: &str, status: &str, port: u64) -> Document {
    let port = json!({"$": port, "@enabled": "true"});
    Document::new(APP, id).set("status", json!(status)).set("port", port)
}

fn instances() -> Vec<Instance> {
    let up = |id| document(id, "UP", 8080);
    let taken_out = Request::put(&format!("{}/status?value=OUT_OF_SERVICE", up("next-pod").path()));
    let starting = document("starts", "STARTING", 8080).register();
    vec![
        Instance { id: "starts", given_up: starting, status: "UP", port: 8080 },
        Instance { id: "fails", given_up: up("fails").register(), status: "DOWN", port: 8080 },
        Instance { id: "moves", given_up: up("moves").register(), status: "UP", port: 8082 },
        Instance { id: "next-pod", given_up: taken_out, status: "UP", port: 8080 },
        Instance { id: "restarts", given_up: up("restarts").cancel(), status: "UP", port: 8080 },
    ]
}

/// Sends a request and closes the connection after the read times out.
fn give_up(request: &Request, addr: SocketAddr) {
    let mut connection = Connection::open(addr, PATIENCE).expect("kernel accepts the connection");
    connection.send(&request.bytes(addr)).expect("kernel buffers the request");
    connection.receive(request.method()).expect_err("frozen node must not respond");
}

/// Waits until the node has no pending proposals and no connections other than the metrics scrape.
fn until_idle(addr: SocketAddr) {
    until("the node is idle", || {
        let samples = Samples::scrape(addr);
        let count = |name: &str| samples.value(name) as u64;
        match (count("rs_registry_http_connections"), count("rs_registry_proposals_pending")) {
            (1, 0) => Ok(()),
            left => Err(format!("{left:?} connections and writes")),
        }
    });
}

fn assert_last_word_counts(cluster: &mut Cluster, place: usize, frozen: Duration) {
    let (addrs, instances) = (cluster.addrs(), instances());
    let (behind, next) = (addrs[place], addrs[(place + 1) % addrs.len()]);
    for Instance { id, .. } in &instances {
        assert_eq!(document(id, "UP", 8080).register().expect(next).status, 204);
    }
    let begin = Instant::now();
    cluster.nodes[place].pause();
    thread::scope(|scope| {
        for Instance { id, given_up, status, port } in &instances {
            scope.spawn(move || {
                give_up(given_up, behind);
                // If the frozen node was the leader, this has to wait for an election.
                until("the next node accepts the write", || {
                    match document(id, status, *port).register().send(next) {
                        Ok(answer) if answer.status == 204 => Ok(()),
                        other => Err(format!("{other:?}")),
                    }
                });
            });
        }
    });
    sleep(frozen.saturating_sub(begin.elapsed()));
    cluster.nodes[place].resume();
    until_idle(behind);
    cluster.settled();
    let log = cluster.nodes[place].log();
    for Instance { id, .. } in &instances {
        let names = |line: &&str| line.contains("\"client_gone\"") && line.contains(&format!("\"{id}\""));
        assert!(log.lines().any(|line| names(&line)), "no client_gone audit line for {id}");
    }
    for addr in addrs {
        for Instance { id, status, port, .. } in &instances {
            let found = document(id, status, *port).read().accept_json().expect(addr).value();
            let found = &found["instance"];
            let wanted = (&json!(status), &json!(port));
            assert_eq!((&found["status"], &found["port"]["$"]), wanted, "{id} at {addr} after {frozen:?}");
        }
    }
}

#[test]
fn a_frozen_follower_does_not_carry_out_what_was_given_up() {
    let mut cluster = Cluster::start(3);
    let place = cluster.follower();
    assert_last_word_counts(&mut cluster, place, Duration::from_secs(1));
}

#[test]
fn a_frozen_leader_does_not_carry_out_what_was_given_up() {
    let mut cluster = Cluster::start(3);
    let place = cluster.leader();
    assert_last_word_counts(&mut cluster, place, Duration::from_secs(1));
}

#[test]
#[ignore = "takes long: .ci/full"]
fn nodes_may_be_frozen_for_longer_too() {
    let mut cluster = Cluster::start(3);
    for seconds in [3, 10, 30] {
        let place = cluster.follower();
        assert_last_word_counts(&mut cluster, place, Duration::from_secs(seconds));
        let place = cluster.leader();
        assert_last_word_counts(&mut cluster, place, Duration::from_secs(seconds));
    }
}
