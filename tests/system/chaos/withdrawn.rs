//! Assertions for a node that has withdrawn from Raft because it cannot write its log.

use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use rs_registry_testkit::{Cluster, Document, Request, until};

use super::registration_load::RegistrationLoad;

/// How long to observe the remaining nodes: several election timeouts.
const OBSERVATION_PERIOD: Duration = Duration::from_secs(2);
/// Registrations to wait for on each remaining node.
const MIN_REGISTRATIONS: usize = 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultTarget {
    Leader,
    Follower,
}

impl FaultTarget {
    pub fn index(self, cluster: &mut Cluster) -> usize {
        match self {
            FaultTarget::Leader => cluster.leader(),
            FaultTarget::Follower => cluster.follower(),
        }
    }
}

/// Waits until a node has withdrawn and reports `reason`. Then asserts that it sends its callers to the
/// other nodes, and that the other nodes stay available.
pub fn assert_withdrawn(cluster: &Cluster, index: usize, load: &RegistrationLoad, reason: &str) {
    let addr = cluster.addrs()[index];
    wait_until_unready(addr, reason);
    assert_eq!(Request::get("/livez").expect(addr).status, 200);
    let status = Request::get("/api/cluster").expect(addr).value();
    assert_eq!(status["role"], "stopped", "{status}");
    assert!(status["leader_id"].is_null(), "{status}");
    assert!(
        status["failing"][0].as_str().is_some_and(|is_reported| is_reported.contains(reason)),
        "{status}"
    );
    assert_metric(addr, "log", true);
    let log = cluster.nodes[index].log();
    let is_reported =
        |line: &&str| line.contains("\"ERROR\"") && line.contains(reason) && line.contains("rs_registry");
    assert!(log.lines().any(|line| is_reported(&line)), "no error log line contains {reason}: {log}");

    Request::get("/eureka/apps").expect_eventually(addr, 503);
    assert_unavailable(&Request::get("/eureka/apps?consistency=linearizable"), addr);
    assert_unavailable(&Document::new("DISK", "refused").register(), addr);
    assert_others_stay_available(cluster, index, load);
    let lines = cluster.nodes[index].log().lines().count() - log.lines().count();
    assert!(lines < 10, "the withdrawn node logged {lines} more lines");
}

/// Asserts that the other nodes retain their leader and acknowledge writes.
fn assert_others_stay_available(cluster: &Cluster, index: usize, load: &RegistrationLoad) {
    let others: Vec<usize> = (0..cluster.nodes.len()).filter(|other| *other != index).collect();
    let terms = || -> Result<Vec<u64>, String> {
        let views: Result<Vec<_>, _> = others.iter().map(|other| cluster.nodes[*other].view()).collect();
        let views = views?;
        let leader =
            views.iter().find(|view| view.is_leader()).ok_or_else(|| format!("no leader in {views:?}"))?;
        if views.iter().all(|view| view.leader_id == Some(leader.node_id)) {
            Ok(views.iter().map(|view| view.term).collect())
        } else {
            Err(format!("{views:?}"))
        }
    };
    let before = until("the remaining nodes agree on a leader", terms);
    for other in &others {
        load.wait_for(MIN_REGISTRATIONS, cluster.addrs()[*other]);
    }
    let acknowledged = load.count(cluster.addrs()[index]);
    thread::sleep(OBSERVATION_PERIOD);
    assert_eq!(terms().expect("the remaining nodes still have a leader"), before, "unexpected election");
    assert_eq!(load.count(cluster.addrs()[index]), acknowledged, "the withdrawn node acknowledged a write");
}

/// Asserts that the node stays unready after its disk recovers, and that a restart brings it back.
pub fn assert_recovers_after_restart(cluster: &mut Cluster, index: usize) {
    let addr = cluster.addrs()[index];
    assert_eq!(Request::get("/readyz").expect(addr).status, 503, "the node recovered without a restart");
    cluster.nodes[index].kill();
    cluster.nodes[index].start();
    cluster.nodes[index].wait_ready();
    assert_eq!(Request::get("/readyz").expect(addr).text(), "ready\n");
    for part in ["log", "snapshot", "state"] {
        assert_metric(addr, part, false);
    }
}

/// Waits until `/readyz` returns 503 with `reason`.
pub fn wait_until_unready(addr: SocketAddr, reason: &str) {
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
pub fn wait_until_ready_with_warning(addr: SocketAddr, part: &str, reason: Option<&str>) {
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
    assert!(metrics.lines().any(|actual| actual == line), "{line} is not in {metrics}");
}

fn assert_unavailable(request: &Request, addr: SocketAddr) {
    let response = request.expect(addr);
    assert_eq!((response.status, response.header("retry-after")), (503, Some("1")), "{request:?}");
}
