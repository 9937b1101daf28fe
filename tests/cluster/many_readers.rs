//! Many clients that long-poll: their memory, and a load test with 10,000 of them.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use rs_registry_testkit::{
    Cluster, Connection, Document, MetricSamples, ReaderPool, Request, resident_kib, until,
};

const READERS: usize = 10_000;
/// The nodes are unoptimized builds here, so limit each to a few hundred responses per second.
const POLL_INTERVAL: Duration = Duration::from_secs(20);
const DELTA: &str = "/eureka/hold-19s/apps/delta";
const WRITERS: usize = 4;
const CHANGES_PER_SEC: u32 = 100;
const WRITE_DURATION: Duration = Duration::from_secs(30);
/// Upper bound on the 90th percentile of write latency.
const MAX_P90_LATENCY: Duration = Duration::from_secs(1);
/// Upper bound on a node's memory growth per reader.
const MAX_KIB_PER_READER: u64 = 64;

/// Toggles the status of these instances round-robin and returns the latency of each write.
fn toggle_statuses(addr: SocketAddr, documents: &[Document]) -> Vec<Duration> {
    let mut connection = Connection::open(addr, Duration::from_secs(15)).expect("connect");
    let (start, interval) = (Instant::now(), Duration::from_secs(WRITERS as u64) / CHANGES_PER_SEC);
    let mut latencies = Vec::new();
    for (document, due) in documents.iter().cycle().zip(0..) {
        let due = start + interval * due;
        if due > start + WRITE_DURATION {
            break;
        }
        thread::sleep(due.saturating_duration_since(Instant::now()));
        let status = if (latencies.len() / documents.len()).is_multiple_of(2) { "DOWN" } else { "UP" };
        let sent = Instant::now();
        let request = Request::put(&format!("{}/status?value={status}", document.path()));
        connection.send(&request.bytes(addr)).expect("send request");
        assert_eq!(connection.receive("PUT").expect("response").status, 200);
        latencies.push(sent.elapsed());
    }
    latencies
}

#[test]
#[ignore = "slow"]
fn ten_thousand_long_polls_receive_every_change() {
    let mut cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    let documents: Vec<Document> = (0..100)
        .map(|number| Document::new(&format!("MANY-{}", number % 10), &format!("i-{number}")))
        .collect();
    for document in &documents {
        assert_eq!(document.register().expect(addrs[0]).status, 204);
    }
    cluster.wait_converged();
    let memory = |cluster: &Cluster| -> Vec<u64> {
        cluster.nodes.iter().map(|node| resident_kib(node.pid())).collect()
    };
    let before = memory(&cluster);
    let readers = ReaderPool::start(&addrs, READERS, DELTA, POLL_INTERVAL);
    until("all readers have started", || readers.all_reached(1));

    let writers: Vec<_> = documents
        .chunks(documents.len() / WRITERS)
        .zip(addrs.iter().cycle())
        .map(|(documents, addr)| (documents.to_vec(), *addr))
        .map(|(documents, addr)| thread::spawn(move || toggle_statuses(addr, &documents)))
        .collect();
    let mut latencies: Vec<Duration> =
        writers.into_iter().flat_map(|writer| writer.join().expect("writer panicked")).collect();
    latencies.sort_unstable();
    let p90 = latencies[latencies.len() * 9 / 10];
    assert!(p90 < MAX_P90_LATENCY, "p90 latency of {} writes is {p90:?}", latencies.len());

    cluster.wait_converged();
    let tag = Request::get("/eureka/apps").accept_json().expect(addrs[0]);
    let tag = tag.header("etag").and_then(|tag| tag.strip_prefix("W/\"")?.split_once('-')?.0.parse().ok());
    let newest = tag.expect("ETag contains the log index");
    until("every reader has the last change", || readers.all_reached(newest));
    for (before, after) in before.into_iter().zip(memory(&cluster)) {
        let per_reader = after.saturating_sub(before) / (READERS / addrs.len()) as u64;
        assert!(
            per_reader < MAX_KIB_PER_READER,
            "{per_reader} KiB per reader: {before} KiB before, {after} KiB after"
        );
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc, and the limits assume a Linux allocator")]
fn waiting_clients_hold_no_connection_buffers() {
    const CLIENTS: usize = 400;
    // One more of hyper's 8 KiB buffers would exceed either limit.
    const MAX_IDLE_KIB: u64 = 8;
    const MAX_LONG_POLL_KIB: u64 = 12;
    let cluster = Cluster::start(1);
    let (addrs, pid) = (cluster.addrs(), cluster.nodes[0].pid());
    assert_eq!(Document::new("MANY", "i-1").register().expect(addrs[0]).status, 204);
    let (mut pools, mut held) = (Vec::new(), 0);
    let mut kib_per_client = |clients: usize, path: &str, interval_secs| {
        let before = resident_kib(pid);
        let pool = ReaderPool::start(&addrs, clients, path, Duration::from_secs(interval_secs));
        until("all clients have read the delta", || pool.all_reached(1));
        held += if path.contains("hold-") { clients } else { 0 };
        until("all long polls are waiting", || {
            let waiting = MetricSamples::scrape(addrs[0]).value("rs_registry_held_requests");
            if waiting == held as f64 { Ok(()) } else { Err(format!("{waiting} of {held}")) }
        });
        pools.push(pool);
        resident_kib(pid).saturating_sub(before) / clients as u64
    };
    // Loads the code, which counts toward the RSS.
    kib_per_client(20, "/eureka/hold-60s/apps/delta", 1);
    let idle = kib_per_client(CLIENTS, "/eureka/apps/delta", 3);
    let long_poll = kib_per_client(CLIENTS, "/eureka/hold-60s/apps/delta", 3);
    assert!(idle <= MAX_IDLE_KIB && long_poll <= MAX_LONG_POLL_KIB, "{idle} KiB; {long_poll} KiB");
}
