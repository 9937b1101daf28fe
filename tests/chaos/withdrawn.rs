//! Assertions for a node that has withdrawn from Raft because it cannot write its log.

use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use rs_registry_testkit::{Cluster, Document, Request, until};

use super::registering::Registering;

/// How long to observe the remaining nodes: several election timeouts.
const WATCHED: Duration = Duration::from_secs(2);
/// Registrations to wait for on each remaining node.
const SOME: usize = 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Which {
    Leader,
    Follower,
}

impl Which {
    pub fn place(self, cluster: &mut Cluster) -> usize {
        match self {
            Which::Leader => cluster.leader(),
            Which::Follower => cluster.follower(),
        }
    }
}

/// Waits until a node has withdrawn and reports `reason`. Then asserts that it still serves reads, that it
/// rejects writes, and that the other nodes stay available.
pub fn assert_withdrawn(cluster: &Cluster, place: usize, registering: &Registering, reason: &str) {
    let addr = cluster.addrs()[place];
    until_unready(addr, reason);
    assert_eq!(Request::get("/livez").expect(addr).status, 200);
    let seen = Request::get("/api/cluster").expect(addr).value();
    assert_eq!(seen["role"], "stopped", "{seen}");
    assert!(seen["leader_id"].is_null(), "{seen}");
    assert!(seen["failing"][0].as_str().is_some_and(|is_reported| is_reported.contains(reason)), "{seen}");
    assert_metric(addr, "log", true);
    let log = cluster.nodes[place].log();
    let is_reported =
        |line: &&str| line.contains("\"ERROR\"") && line.contains(reason) && line.contains("rs_registry");
    assert!(log.lines().any(|line| is_reported(&line)), "no error log line contains {reason}: {log}");

    let read = Request::get("/eureka/apps").accept_json().expect(addr);
    assert_eq!((read.status, read.header("x-registry-known-leader")), (200, Some("false")));
    assert_unavailable(&Request::get("/eureka/apps?consistency=linearizable"), addr);
    assert_unavailable(&Document::new("DISK", "refused").register(), addr);
    assert_others_go_on(cluster, place, registering);
    let lines = cluster.nodes[place].log().lines().count() - log.lines().count();
    assert!(lines < 10, "the withdrawn node logged {lines} more lines");
}

/// Asserts that the other nodes retain their leader and acknowledge writes.
fn assert_others_go_on(cluster: &Cluster, place: usize, registering: &Registering) {
    let others: Vec<usize> = (0..cluster.nodes.len()).filter(|other| *other != place).collect();
    let terms = || -> Result<Vec<u64>, String> {
        let views: Result<Vec<_>, _> = others.iter().map(|other| cluster.nodes[*other].view()).collect();
        let views = views?;
        let leader =
            views.iter().find(|view| view.leads()).ok_or_else(|| format!("no leader in {views:?}"))?;
        if views.iter().all(|view| view.leader_id == Some(leader.node_id)) {
            Ok(views.iter().map(|view| view.term).collect())
        } else {
            Err(format!("{views:?}"))
        }
    };
    let before = until("the remaining nodes agree on a leader", terms);
    for other in &others {
        registering.wait_for(SOME, cluster.addrs()[*other]);
    }
    let acknowledged = registering.count(cluster.addrs()[place]);
    thread::sleep(WATCHED);
    assert_eq!(terms().expect("the remaining nodes still have a leader"), before, "unexpected election");
    assert_eq!(
        registering.count(cluster.addrs()[place]),
        acknowledged,
        "the withdrawn node acknowledged a write"
    );
}

/// Asserts that the node stays unready after its disk recovers, and that a restart brings it back.
pub fn assert_restart_helps(cluster: &mut Cluster, place: usize) {
    let addr = cluster.addrs()[place];
    assert_eq!(Request::get("/readyz").expect(addr).status, 503, "the node recovered without a restart");
    cluster.nodes[place].kill();
    cluster.nodes[place].start();
    cluster.nodes[place].wait_ready();
    assert_eq!(Request::get("/readyz").expect(addr).text(), "ready\n");
    for part in ["log", "snapshot", "state"] {
        assert_metric(addr, part, false);
    }
}

/// Waits until `/readyz` returns 503 with `reason`.
pub fn until_unready(addr: SocketAddr, reason: &str) {
    until(&format!("/readyz of {addr} reports {reason}"), || {
        let ready = Request::get("/readyz").send(addr).map_err(|error| error.to_string())?;
        if ready.status == 503 && ready.text().contains(reason) {
            Ok(())
        } else {
            Err(format!("{} {}", ready.status, ready.text()))
        }
    });
}

/// Waits until `/readyz` returns 200 and reports `reason` for `part`, or no failure if `reason` is `None`.
pub fn until_ready_but(addr: SocketAddr, part: &str, reason: Option<&str>) {
    until(&format!("/readyz of {addr} returns 200 and reports {reason:?}"), || {
        let ready = Request::get("/readyz").send(addr).map_err(|error| error.to_string())?;
        let (status, text) = (ready.status, ready.text());
        if status == 200 && reason.map_or(text == "ready\n", |reason| text.contains(reason)) {
            Ok(())
        } else {
            Err(format!("{status} {text}"))
        }
    });
    assert_metric(addr, part, reason.is_some());
}

fn assert_metric(addr: SocketAddr, part: &str, failed: bool) {
    let line = format!("rs_registry_disk_failed{{part=\"{part}\"}} {}", u8::from(failed));
    let metrics = Request::get("/metrics").expect(addr).text();
    assert!(metrics.lines().any(|found| found == line), "{line} is not in {metrics}");
}

fn assert_unavailable(request: &Request, addr: SocketAddr) {
    let answer = request.expect(addr);
    assert_eq!((answer.status, answer.header("retry-after")), (503, Some("1")), "{request:?}");
}
