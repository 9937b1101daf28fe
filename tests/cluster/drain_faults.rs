//! Drains during node failures, and with Eureka peers.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Connection, Document, Request, SERVER, run, run_ok, until};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use super::drain::{PollingReader, drain, register, status};

/// Extra time allowed on a loaded machine.
const SLACK: Duration = Duration::from_secs(6);

/// Waits until the poll interval of the only reader is known and satisfies `predicate`, and returns it.
fn wait_for_reader_interval(cluster: &Cluster, predicate: impl Fn(Duration) -> bool) -> Duration {
    until("the reader's interval is known", || {
        let body = Request::get("/api/readers").expect(cluster.nodes[0].spec.http).value();
        let interval = body["readers"][0]["interval_ms"].as_u64().map(Duration::from_millis);
        interval.filter(|interval| predicate(*interval)).ok_or_else(|| body.to_string())
    })
}

fn wait_until_out_of_service(document: &Document, cluster: &Cluster, index: usize) {
    until("the instance is out of service", || match status(document, cluster.nodes[index].spec.http) {
        status if status == "OUT_OF_SERVICE" => Ok(()),
        status => Err(status),
    });
}

#[test]
fn interrupted_drain_can_be_retried() {
    let cluster = Cluster::start(1);
    let addr = cluster.nodes[0].spec.http;
    let old = register(addr);
    let reader = PollingReader::start(&[addr], Duration::from_secs(3));
    wait_for_reader_interval(&cluster, |_| true);

    // Simulate curl losing its connection.
    let mut connection = Connection::open(addr, SLACK).expect("connect");
    connection.send(&drain(&old, "&settle=50s").bytes(addr)).expect("send request");
    wait_until_out_of_service(&old, &cluster, 0);
    drop(connection);

    // Simulate an operator pressing Ctrl-C.
    let url = format!("http://{addr}/eureka/hold-900ms/");
    let args = ["drain", "ORDERS", "o-1", "--force", "--urls", &url];
    let mut interrupted = Command::new(&*SERVER)
        .args(args)
        .args(["--settle", "50s"])
        .stderr(Stdio::piped())
        .spawn()
        .expect("spawn drain");
    let mut progress = BufReader::new(interrupted.stderr.take().expect("piped stderr"));
    let mut line = String::new();
    progress.read_line(&mut line).expect("read progress line");
    assert!(line.contains("waiting for"), "{line}");
    kill_process(Pid::from_child(&interrupted), Signal::INT).expect("send SIGINT");
    assert_eq!(interrupted.wait().expect("wait for drain").code(), Some(1));
    assert_eq!(status(&old, addr), "OUT_OF_SERVICE");

    let drained = run_ok(&[&args[..], &["--settle", "0s"]].concat());
    assert!(drained.contains("every caller has fetched the change"), "{drained}");
    assert!(reader.saw_out_of_service());
    assert_eq!(old.register().expect(addr).status, 204);
    assert_eq!(status(&old, addr), "UP", "re-registration should clear the drain");
}

#[test]
fn restarted_node_reports_its_readers_as_unknown() {
    let mut cluster = Cluster::start(1);
    let addr = cluster.nodes[0].spec.http;
    let old = register(addr);
    let no_readers = drain(&old, "&settle=0s&timeout=0s").expect(addr);
    assert_eq!(no_readers.status, 200, "a new node has no readers to wait for: {}", no_readers.text());
    cluster.nodes[0].restart();
    let timed_out = drain(&old, "&settle=0s&timeout=0s").expect(addr);
    let unresponsive = &timed_out.value()["silent_nodes"][0];
    assert_eq!((timed_out.status, &unresponsive["node_id"]), (504, &json!(1)), "{}", timed_out.text());
    assert!(unresponsive["left_ms"].as_u64().is_some_and(|left| left > 1000), "{unresponsive}");
    let readers = Request::get("/api/readers").expect(addr).value();
    assert_eq!(readers["restarted"][0]["node_id"], 1, "{readers}");
}

/// A cluster whose peer is another cluster at this path. Returns both.
pub fn with_peer(path: &str) -> (Cluster, Cluster) {
    let peer = Cluster::start(1);
    (Cluster::start_with(1, &["--eureka-peer", &format!("http://{}{path}", peer.addrs()[0])]), peer)
}

#[test]
fn a_drain_waits_for_peers_until_its_timeout() {
    for (path, worst_case_ms) in [("/eureka", 60_000), ("/eureka/lane-eu", 30_000)] {
        let (cluster, _peer) = with_peer(path);
        let addr = cluster.addrs()[0];
        let response = drain(&register(addr), "&settle=1s&timeout=6s").expect(addr);
        let body = response.value();
        assert_eq!(response.status, 200, "{body}");
        assert!(body["elapsed_ms"].as_u64() >= Some(7000), "{body}");
        assert_eq!(body["peers"]["worst_case_ms"], worst_case_ms, "{body}");
        assert!(response.text().contains("not covered"), "{body}");
    }
}

#[test]
fn the_command_waits_for_peers_and_reports_a_short_wait() {
    let (cluster, _peer) = with_peer("/eureka");
    let addr = cluster.addrs()[0];
    register(addr);
    let (start, urls) = (Instant::now(), format!("http://{addr}"));
    let output = run(&["drain", "ORDERS", "o-1", "--settle=0s", "--peer-wait=2s", "--urls", &urls]);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stderr}");
    assert!((Duration::from_secs(2)..Duration::from_secs(60)).contains(&start.elapsed()), "{stderr}");
    assert!(stderr.contains("not covered: they may need 60 s") && stderr.contains("to 2 s"), "{stderr}");
    assert!(String::from_utf8_lossy(&output.stdout).contains("this cluster's callers"));
}

#[test]
fn a_drain_fails_until_the_peer_has_accepted_the_change() {
    let (cluster, mut peer) = with_peer("/eureka");
    let addr = cluster.addrs()[0];
    let old = register(addr);
    peer.nodes[0].kill();
    let urls = format!("--urls=http://{addr}");
    let command =
        |options: [&str; 2]| run(&[&["drain", "ORDERS", "o-1", "--settle=0s", &urls][..], &options].concat());
    let output = command(["--peer-wait=1s", "--timeout=5s"]);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(stderr.contains(&peer.addrs()[0].to_string()) && stderr.contains("--peer-wait 0s"), "{stderr}");
    assert!(command(["--peer-wait=0s", "--timeout=5s"]).status.success());

    peer.nodes[0].start();
    assert!(command(["--peer-wait=1s", "--timeout=60s"]).status.success());
    assert_eq!(status(&old, peer.addrs()[0]), "OUT_OF_SERVICE");
}

#[test]
fn a_frozen_node_blocks_a_drain_unless_the_callers_are_known() {
    let mut cluster = Cluster::start(3);
    let frozen = cluster.follower();
    let addr = cluster.addrs()[cluster.leader()];
    register(addr);
    let reader = PollingReader::start(&[addr], Duration::from_secs(1));
    wait_for_reader_interval(&cluster, |_| true);
    cluster.nodes[frozen].pause();
    cluster.nodes[frozen].wait_until_frozen();
    let urls = format!("--urls=http://{},http://{addr}", cluster.addrs()[frozen]);
    let args = ["drain", "ORDERS", "o-1", "--settle=0s", &urls];

    let output = run(&[&args[..], &["--timeout=10s"]].concat());
    let stderr = String::from_utf8_lossy(&output.stderr);
    let error = stderr.lines().last().unwrap();
    assert_eq!(output.status.code(), Some(5), "{stderr}");
    assert!(error.contains(&format!("node {}", frozen + 1)) && error.contains("--known-callers"), "{error}");
    assert!(!error.contains("Drain again"), "{error}");

    run_ok(&[&args[..], &["--known-callers"]].concat());
    assert!(reader.saw_out_of_service());
    let hook = drain(&Document::new("ORDERS", "o-2"), "&settle=0s&known_callers=yes").expect(addr);
    assert_eq!(hook.value()["state"], "drained", "{}", hook.text());
}

#[test]
fn an_instance_in_a_lane_does_not_wait_for_peers() {
    let (cluster, _peer) = with_peer("/eureka");
    let addr = cluster.addrs()[0];
    let register = Request::post("/eureka/lane-ann/apps/ORDERS").json(Document::new("ORDERS", "o-1").json());
    assert_eq!(register.expect(addr).status, 204);
    let path =
        "/eureka/lane-ann/apps/ORDERS/o-1/status?value=OUT_OF_SERVICE&wait=readers&settle=0s&timeout=2s";
    let body = Request::put(path).expect(addr).value();
    assert!(body["state"] == "drained" && body.get("peers").is_none(), "{body}");
}
