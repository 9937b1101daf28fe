//! Expires half of all leases simultaneously while the other half is renewed. Measures how long expiry takes
//! and its effect on renewal latency. `FIGURES_LEASES` sets the number of leases and `FIGURES_RENEWALS` the
//! renewals per second.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use rs_registry_testkit::Document;
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use super::client::{Client, RequestTemplate};
use super::figure::{BenchReport, cluster, runtime, setting};
use super::fleet;
use super::load::{self, WriteLoad};

/// Enough connections to sustain the rate when a renewal takes tens of milliseconds.
const RENEWAL_CONNECTIONS: usize = 128;
/// Long enough to register every instance and then run the baseline before the leases expire.
const EXPIRING_LEASE_SECS: u32 = 90;
const LIVE_LEASE_SECS: u32 = 600;
/// Duration of the baseline measurement that precedes the expiry.
const BASELINE_DURATION: Duration = Duration::from_secs(60);
/// How long before the first expiry to start polling.
const POLL_LEAD_TIME: Duration = Duration::from_secs(2);
const BATCH_SIZE: usize = 5000;
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Timeout for all leases to expire. Generous, because slow timings must not fail a benchmark.
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(300);

#[test]
#[ignore = "benchmark; takes minutes"]
fn mass_expiry() {
    let leases: usize = setting("FIGURES_LEASES", 100_000);
    let rate: f64 = setting("FIGURES_RENEWALS", 2000.0);
    let mut report = BenchReport::new("mass_expiry");
    let runtime = runtime();
    let mut cluster = cluster();
    let addrs = cluster.addrs();
    let live = fleet::documents("LIVE", leases / 2, LIVE_LEASE_SECS);
    let expiring = fleet::documents("SILENT", leases / 2, EXPIRING_LEASE_SECS);
    let registration_start = Instant::now();
    fleet::register(&runtime, &addrs, &live);
    fleet::register(&runtime, &addrs, &expiring);
    report.row(format!("{leases} leases registered in"), format!("{:?}", registration_start.elapsed()));

    let (first_sent, last_acknowledged) = renew_in_batches(&runtime, addrs[0], &expiring);
    let spread = last_acknowledged.duration_since(first_sent);
    report.row("the last renewals of the half that ends took", format!("{spread:?}"));
    let renewals: Vec<RequestTemplate> = live.iter().map(RequestTemplate::renew).collect();
    let load = WriteLoad::start(&runtime, load::spread(&addrs, &renewals, RENEWAL_CONNECTIONS, rate));
    let duration = Duration::from_secs(u64::from(EXPIRING_LEASE_SECS));
    let (earliest, latest) = (first_sent + duration, last_acknowledged + duration);
    sleep_until(earliest - BASELINE_DURATION);
    drop(load.stats.take());
    sleep_until(earliest - POLL_LEAD_TIME);
    let baseline = load.stats.take();
    let expiry_windows = watch_all(&runtime, &addrs, leases, live.len());
    let during = load.stats.take();
    drop(load);

    for (node, (first, last)) in expiry_windows.iter().enumerate() {
        assert!(*first >= earliest, "a lease expired early on node {}", node + 1);
        let elapsed = last.duration_since(*first);
        let lag = last.saturating_duration_since(latest);
        report.row(
            format!("node {}: first to last end; lateness of the last", node + 1),
            format!("{elapsed:?}; {lag:?}"),
        );
    }
    report.row(format!("a renewal in the minute before, {:.0}/s", baseline.per_second()), &baseline.latency);
    report.row(format!("a renewal meanwhile, {:.0}/s", during.per_second()), &during.latency);
    report.row("longest time without an acknowledged renewal meanwhile", format!("{:?}", during.max_gap));
    report.print();
    let failed: Vec<String> = baseline.failures.into_iter().chain(during.failures).collect();
    assert!(failed.is_empty(), "renewals of live leases failed: {failed:?}");
    cluster.assert_states_equal();
}

/// Renews all instances in a few batches so that they expire together. Returns when the first batch was sent
/// and when the last one was acknowledged.
fn renew_in_batches(runtime: &Runtime, addr: SocketAddr, documents: &[Document]) -> (Instant, Instant) {
    let item =
        |document: &Document| json!({"appName": document.app, "id": document.id, "action": "Heartbeat"});
    let body = |chunk: &[Document]| json!({"replicationList": chunk.iter().map(item).collect::<Vec<_>>()});
    let calls: Vec<RequestTemplate> = documents
        .chunks(BATCH_SIZE)
        .map(|chunk| RequestTemplate::post("/eureka/peerreplication/batch/", body(chunk).to_string()))
        .collect();
    let sent = Instant::now();
    runtime.block_on(async {
        let mut client = Client::new(addr);
        for call in &calls {
            let response =
                client.send(call).await.unwrap_or_else(|error| panic!("batch renewal failed: {error}"));
            assert_eq!(response.status, 200, "batch renewal");
            let responses: Value = serde_json::from_slice(&response.body).expect("JSON");
            let responses = responses["responseList"].as_array().expect("a list of responses");
            assert!(
                responses.iter().all(|response| response["statusCode"] == 200),
                "a batched renewal failed"
            );
        }
    });
    (sent, Instant::now())
}

fn watch_all(
    runtime: &Runtime,
    addrs: &[SocketAddr],
    total: usize,
    live_count: usize,
) -> Vec<(Instant, Instant)> {
    let mut nodes = JoinSet::new();
    for (index, addr) in addrs.iter().enumerate() {
        let task = watch(Client::new(*addr), total as u64, live_count as u64);
        nodes.spawn_on(async move { (index, task.await) }, runtime.handle());
    }
    let mut expiry_windows = runtime.block_on(nodes.join_all());
    expiry_windows.sort_by_key(|(index, _)| *index);
    expiry_windows.into_iter().map(|(_, expiry_windows)| expiry_windows).collect()
}

/// Polls a node. Returns when the first instance expired and when only the renewed ones remained.
async fn watch(mut client: Client, total: u64, live_count: u64) -> (Instant, Instant) {
    let start = Instant::now();
    let mut first = None;
    loop {
        let response = client.send(&RequestTemplate::get("/api/cluster")).await;
        let response = response.unwrap_or_else(|error| panic!("/api/cluster: {error}"));
        let arrived = Instant::now();
        let cluster: Value = serde_json::from_slice(&response.body).expect("/api/cluster as JSON");
        let instances = cluster["instances"].as_u64().expect("an instance count");
        assert!(instances >= live_count, "a live lease expired: {instances} of {live_count} remain");
        if instances < total {
            first.get_or_insert(arrived);
        }
        if instances == live_count {
            return (first.unwrap_or(arrived), arrived);
        }
        assert!(
            start.elapsed() < EXPIRY_TIMEOUT,
            "timed out with {instances} instances, expected {live_count}"
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn sleep_until(time: Instant) {
    thread::sleep(time.saturating_duration_since(Instant::now()));
}
