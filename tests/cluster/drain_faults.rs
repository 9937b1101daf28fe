//! Drains under faults: frozen callers, node failures and client disconnects.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Connection, Document, Request, SERVER, run_ok, until};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use super::drain::{Reader, drain, register, status};

/// Extra time allowed on a loaded machine.
const SLACK: Duration = Duration::from_secs(6);

/// Waits until the poll interval of the only reader is known and satisfies `predicate`, and returns it.
fn known_reader(cluster: &Cluster, is_wanted: impl Fn(Duration) -> bool) -> Duration {
    until("the reader's interval is known", || {
        let answer = Request::get("/api/readers").expect(cluster.nodes[0].spec.http).value();
        let interval = answer["readers"][0]["interval_ms"].as_u64().map(Duration::from_millis);
        interval.filter(|interval| is_wanted(*interval)).ok_or_else(|| answer.to_string())
    })
}

fn until_out_of_service(document: &Document, cluster: &Cluster, place: usize) {
    until("the instance is out of service", || match status(document, cluster.nodes[place].spec.http) {
        status if status == "OUT_OF_SERVICE" => Ok(()),
        status => Err(status),
    });
}

#[test]
fn a_frozen_caller_blocks_a_drain_for_two_of_its_intervals() {
    let cluster = Cluster::start(1);
    let addr = cluster.nodes[0].spec.http;
    let old = register(addr);
    let reader = Reader::start(&[addr], Duration::from_secs(3));
    let interval = known_reader(&cluster, |interval| interval > Duration::from_secs(2));
    reader.stop();
    let begin = Instant::now();
    let drained = drain(&old, "&settle=0s&timeout=60s").expect(addr);
    assert_eq!((drained.status, &drained.value()["state"]), (200, &json!("drained")), "{}", drained.text());
    let took = begin.elapsed();
    assert!(took > Duration::from_secs(1) && took < 2 * interval + SLACK, "{took:?} for {interval:?}");
}

#[test]
fn a_drain_waits_for_both_of_two_callers_behind_one_address() {
    const INTERVAL: Duration = Duration::from_secs(4);
    let cluster = Cluster::start(1);
    let addr = cluster.nodes[0].spec.http;
    let old = register(addr);
    let neighbour = Document::new("CART", "c-1").set("ipAddr", json!("127.0.0.1"));
    assert_eq!(neighbour.register().expect(addr).status, 204);
    let first = Reader::start(&[addr], INTERVAL);
    until("the first reader polls", || if first.reads() > 0 { Ok(()) } else { Err(String::new()) });
    // Stagger the readers so that one sees a change long before the other.
    thread::sleep(INTERVAL / 4);
    let second = Reader::start(&[addr], INTERVAL);
    until("the second reader polls twice", || if second.reads() > 1 { Ok(()) } else { Err(String::new()) });
    // While the two are mistaken for one reader, the estimated interval is too short.
    known_reader(&cluster, |interval| interval > INTERVAL * 7 / 8);
    let drained = drain(&old, "&settle=0s&timeout=60s").expect(addr);
    assert_eq!(drained.status, 200, "{}", drained.text());
    assert!(first.knows() && second.knows(), "{} {}", first.knows(), second.knows());
}

#[test]
fn the_readers_of_a_node_that_dies_learn_of_a_drain_elsewhere() {
    let mut cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    let old = register(addrs[0]);
    let dies = cluster.follower();
    let (asked, left) = ((dies + 1) % 3, (dies + 2) % 3);
    let reader = Reader::start(&[addrs[dies], addrs[left]], Duration::from_secs(3));
    until("the reader's interval is known", || {
        let found = Request::get("/api/readers").expect(addrs[asked]).value();
        if found["readers"][0]["interval_ms"].is_u64() { Ok(()) } else { Err(found.to_string()) }
    });
    let reads = reader.reads();
    // Start the drain right after a poll, so the next poll comes after the reader's node has died.
    until("the next poll", || if reader.reads() > reads { Ok(()) } else { Err(String::new()) });
    let draining = {
        let (request, addr) = (drain(&old, "&settle=0s&timeout=60s"), addrs[asked]);
        thread::spawn(move || request.expect(addr))
    };
    until_out_of_service(&old, &cluster, asked);
    cluster.nodes[dies].kill();
    let drained = draining.join().expect("drain request failed");
    assert_eq!(drained.status, 200, "{}", drained.text());
    assert!(reader.knows(), "reader should have failed over: {}", drained.text());
}

#[test]
fn an_interrupted_drain_can_be_started_again() {
    let cluster = Cluster::start(1);
    let addr = cluster.nodes[0].spec.http;
    let old = register(addr);
    let reader = Reader::start(&[addr], Duration::from_secs(3));
    known_reader(&cluster, |_| true);

    // Simulate curl losing its connection.
    let mut connection = Connection::open(addr, SLACK).expect("connect");
    connection.send(&drain(&old, "&settle=50s").bytes(addr)).expect("send request");
    until_out_of_service(&old, &cluster, 0);
    drop(connection);

    // Simulate an operator pressing Ctrl-C.
    let url = format!("http://{addr}/eureka/hold-900ms/");
    let words = ["drain", "ORDERS", "o-1", "--force", "--urls", &url];
    let mut interrupted = Command::new(&*SERVER)
        .args(words)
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

    let drained = run_ok(&[&words[..], &["--settle", "0s"]].concat());
    assert!(drained.contains("no caller uses it any more"), "{drained}");
    assert!(reader.knows());
    assert_eq!(old.register().expect(addr).status, 204);
    assert_eq!(status(&old, addr), "UP", "re-registration should clear the drain");
}

#[test]
fn a_node_that_was_just_restarted_does_not_claim_to_know_its_readers() {
    let mut cluster = Cluster::start(1);
    let addr = cluster.nodes[0].spec.http;
    let old = register(addr);
    let none = drain(&old, "&settle=0s&timeout=0s").expect(addr);
    assert_eq!(none.status, 200, "a new node has no readers to wait for: {}", none.text());
    cluster.nodes[0].restart();
    let late = drain(&old, "&settle=0s&timeout=0s").expect(addr);
    let silent = &late.value()["silent_nodes"][0];
    assert_eq!((late.status, &silent["node_id"]), (504, &json!(1)), "{}", late.text());
    assert!(silent["left_ms"].as_u64().is_some_and(|left| left > 1000), "{silent}");
    let readers = Request::get("/api/readers").expect(addr).value();
    assert_eq!(readers["restarted"][0]["node_id"], 1, "{readers}");
}
