//! Faults that only appear with several worker threads, and the harness's means of finding them.

use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};

use rs_registry_testkit::{
    Cluster, Connection, Document, ReaderPool, Request, Response, StopOnDrop, env_value, until,
};
use rustix::process::Signal;

use crate::overload::register_large_application;
use crate::watch::SseWatcher;

const IO_TIMEOUT: Duration = Duration::from_secs(20);
/// Few clients make small batches, and so the most Raft messages per second.
const HEARTBEAT_CLIENTS_PER_NODE: usize = 2;
const CHANGE_INTERVAL: Duration = Duration::from_millis(200);

/// Returns the number of renewals.
fn renew_until(stop: &AtomicBool, addr: SocketAddr, document: &Document) -> u64 {
    let mut connection = Connection::open(addr, IO_TIMEOUT).expect("connect");
    let request = document.renew().bytes(addr);
    let mut renewals = 0;
    while !stop.load(Ordering::Relaxed) {
        connection.send(&request).expect("send a heartbeat");
        let response = connection.receive("PUT").expect("a response to the heartbeat");
        assert_eq!(response.status, 200, "{}", response.text());
        renewals += 1;
    }
    renewals
}

fn index_of(response: &Response) -> u64 {
    response.header("x-registry-index").expect("an index").parse().expect("a number")
}

fn version_of(response: &Response) -> u64 {
    let version = response.header("etag").and_then(|tag| tag.strip_prefix("W/\"")?.split_once('-'));
    version.expect("an ETag").0.parse().expect("a number")
}

/// Sends heartbeats at full speed beside changes, fetches, long polls and watches, for `SOAK_SECS`.
fn soak(threads: usize) {
    let duration = Duration::from_secs(env_value("SOAK_SECS").unwrap_or(10));
    let mut cluster =
        Cluster::start_prepared(3, |specs| specs.iter_mut().for_each(|spec| spec.threads = Some(threads)));
    let addrs = cluster.addrs();
    let documents = register_large_application(addrs[0]);
    let readers = [
        ReaderPool::start(&addrs, 6, "/eureka/apps", CHANGE_INTERVAL),
        ReaderPool::start(&addrs, 30, "/eureka/hold-5s/apps/delta", Duration::ZERO),
    ];
    let mut watchers: Vec<_> = addrs.iter().map(|_| SseWatcher::new("status=up")).collect();

    let stop = AtomicBool::new(false);
    let renewals: u64 = thread::scope(|scope| {
        let stop_clients = StopOnDrop(&stop);
        let targets =
            addrs.iter().cycle().zip(&documents[1..]).take(HEARTBEAT_CLIENTS_PER_NODE * addrs.len());
        let clients: Vec<_> =
            targets.map(|(addr, document)| scope.spawn(|| renew_until(&stop, *addr, document))).collect();
        let deadline = Instant::now() + duration;
        for round in (0..).take_while(|_| Instant::now() < deadline) {
            let node = round % addrs.len();
            let status = ["OUT_OF_SERVICE", "UP"][round % 2];
            let change = Request::put(&format!("{}/status?value={status}", documents[0].path()));
            assert_eq!(change.expect(addrs[node]).status, 200);
            watchers[node].wait_until_synced(addrs[node], "the watcher has the change");
            let version = version_of(&Request::get("/eureka/apps").expect(addrs[node]));
            for pool in &readers {
                until("every reader has the change", || pool.all_reached(version));
            }
            thread::sleep(CHANGE_INTERVAL);
        }
        drop(stop_clients);
        clients.into_iter().map(|client| client.join().expect("a heartbeat failed")).sum()
    });
    println!("{threads} workers: {renewals} renewals in {duration:?}");
    cluster.assert_states_equal();
}

#[test]
#[ignore = "fills the cores"]
fn soak_with_2_workers() {
    soak(2);
}

#[test]
#[ignore = "fills the cores"]
fn soak_with_4_workers() {
    soak(4);
}

#[test]
#[ignore = "fills the cores"]
fn soak_with_32_workers() {
    soak(32);
}

/// A drain waits until the index that a caller has received includes the change.
#[test]
fn index_of_a_response_includes_the_changes_in_it() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for number in 0..1000 {
                let document =
                    Document::new("ORDERS", "orders-1").set("hostName", format!("h-{number}").into());
                assert_eq!(document.register().expect_available(addr).status, 204);
            }
        });
        let mut connection = Connection::open(addr, IO_TIMEOUT).expect("connect");
        while !writer.is_finished() {
            connection.send(&Request::get("/eureka/apps").bytes(addr)).expect("send");
            let response = connection.receive("GET").expect("response");
            assert!(index_of(&response) >= version_of(&response), "{:?}", response.headers());
        }
    });
}

#[test]
fn delta_right_after_a_full_fetch_on_another_connection_forces_no_full_fetch() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    assert_eq!(Document::new("ORDERS", "orders-1").register().expect(addr).status, 204);
    let mut connections = ["/eureka/apps", "/eureka/apps/delta"]
        .map(|path| (path, Connection::open(addr, IO_TIMEOUT).unwrap()));
    let mut cookie = "other=1".to_owned();
    for round in 0..2000 {
        for (path, connection) in &mut connections {
            let request = Request::get(path).accept_json().header("Cookie", &cookie);
            connection.send(&request.bytes(addr)).expect("send");
            let response = connection.receive("GET").expect("response");
            assert!(response.text().contains("\"UP_1_\""), "round {round}: {}", response.text());
            cookie = response.header("set-cookie").unwrap().split(';').next().unwrap().to_owned();
        }
    }
}

#[test]
#[ignore = "needs gdb, and permission to trace processes"]
fn killing_a_hung_node_fails_the_test_and_saves_its_stacks() {
    let mut cluster = Cluster::start(2);
    cluster.nodes[0].pause();
    cluster.nodes[0].kill();

    // Unlike the pause above, this is unknown to the harness.
    let hung = &mut cluster.nodes[1];
    hung.signal(Signal::STOP);
    hung.wait_until_frozen();
    let failure = catch_unwind(AssertUnwindSafe(|| hung.kill())).expect_err("the hang is reported");
    let message = failure.downcast_ref::<String>().expect("a message");
    let (_, file) = message.split_once("its thread stacks are in ").expect(message);
    let stacks = fs::read_to_string(file).unwrap();
    fs::remove_file(file).unwrap();
    assert!(stacks.contains("::cli::serve::"), "{stacks}");
    assert!(!hung.is_running());
}
