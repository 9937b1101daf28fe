//! Measures expiry lag: how long after its deadline each of 1,000 leases is removed from every node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use rs_registry_testkit::Document;
use serde_json::Value;
use tokio::task::JoinSet;

use super::client::{Client, RequestTemplate};
use super::figure::{BenchReport, cluster, runtime};
use super::fleet;
use super::latency::LatencyHistogram;

const LEASES: usize = 1000;
const LEASE_DURATIONS_SECS: [u32; 3] = [4, 5, 6];
const CONNECTIONS: usize = 10;
const ROUNDS: u32 = 3;
const ROUND_DURATION: Duration = Duration::from_secs(1);
/// Delay after a 304 response.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Timeout for all leases to expire. Generous, because slow timings must not fail a benchmark.
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(60);

/// The last renewal of a lease.
struct LastRenewal {
    sent: Instant,
    acknowledged: Instant,
    duration: Duration,
}

/// The result of polling a node.
#[derive(Default)]
struct ExpiryObservations {
    /// When each instance was first missing from a response.
    expired: BTreeMap<String, Instant>,
    /// Time from sending one poll to receiving the response to the next.
    resolution: LatencyHistogram,
}

#[test]
#[ignore = "benchmark"]
fn expiry_lateness() {
    let mut report = BenchReport::new("expiry_lateness");
    let runtime = runtime();
    let cluster = cluster();
    let addrs = cluster.addrs();
    let durations = LEASE_DURATIONS_SECS.iter().cycle();
    let documents = fleet::documents("LATE", LEASES, 1);
    let documents: Vec<(Document, u32)> = documents
        .into_iter()
        .zip(durations)
        .map(|(document, secs)| (document.lease_secs(*secs), *secs))
        .collect();
    let (renewed, observations) = runtime.block_on(async {
        let renewed = renew_all(&addrs, &documents).await;
        (renewed, watch_all(&addrs, &documents).await)
    });
    add_results(&mut report, &renewed, &observations);
    report.print();
}

/// Registers and renews all instances at an even rate. Returns each one's last renewal by instance ID.
async fn renew_all(addrs: &[SocketAddr], documents: &[(Document, u32)]) -> BTreeMap<String, LastRenewal> {
    let start = Instant::now() + Duration::from_millis(100);
    let step = ROUND_DURATION / u32::try_from(documents.len()).expect("the lease count fits in u32");
    let mut connections = JoinSet::new();
    for connection in 0..CONNECTIONS {
        let mut client = Client::new(addrs[connection % addrs.len()]);
        let phases = documents.iter().cloned().zip(0_u32..);
        let assigned: Vec<_> = phases.skip(connection).step_by(CONNECTIONS).collect();
        connections.spawn(async move {
            let mut last = BTreeMap::new();
            for round in 0..=ROUNDS {
                for ((document, secs), phase) in &assigned {
                    tokio::time::sleep_until((start + ROUND_DURATION * round + step * *phase).into()).await;
                    let call = if round == 0 {
                        RequestTemplate::register(document)
                    } else {
                        RequestTemplate::renew(document)
                    };
                    let sent = Instant::now();
                    let response =
                        client.send(&call).await.unwrap_or_else(|error| panic!("{call:?}: {error}"));
                    let before = last.get(&document.id).map(|last: &LastRenewal| last.sent.elapsed());
                    let expected = if round == 0 { 204 } else { 200 };
                    assert_eq!(response.status, expected, "{call:?}, {before:?} after the last renewal");
                    let duration = Duration::from_secs(u64::from(*secs));
                    let renewed = LastRenewal { sent, acknowledged: Instant::now(), duration };
                    last.insert(document.id.clone(), renewed);
                }
            }
            last
        });
    }
    connections.join_all().await.into_iter().flatten().collect()
}

async fn watch_all(addrs: &[SocketAddr], documents: &[(Document, u32)]) -> Vec<ExpiryObservations> {
    let ids: BTreeSet<String> = documents.iter().map(|(document, _)| document.id.clone()).collect();
    let mut nodes = JoinSet::new();
    for addr in addrs {
        nodes.spawn(watch(Client::new(*addr), ids.clone()));
    }
    nodes.join_all().await
}

/// Polls a node until all instances have expired.
async fn watch(mut client: Client, mut remaining: BTreeSet<String>) -> ExpiryObservations {
    let call = RequestTemplate::get("/eureka/apps");
    let mut observations = ExpiryObservations::default();
    let mut etag: Option<String> = None;
    let start = Instant::now();
    let mut last_sent = start;
    while !remaining.is_empty() {
        assert!(start.elapsed() < EXPIRY_TIMEOUT, "node {} still has {remaining:?}", client.addr());
        let sent = Instant::now();
        let response = client.send_if_changed(&call, etag.as_deref()).await;
        let response = response.unwrap_or_else(|error| panic!("registry fetch failed: {error}"));
        let arrived = Instant::now();
        observations.resolution.record(arrived.duration_since(last_sent));
        last_sent = sent;
        if response.status == 304 {
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        }
        assert_eq!(response.status, 200, "registry fetch");
        etag = response.headers.get("etag").and_then(|tag| tag.to_str().ok()).map(str::to_owned);
        let present = ids(&serde_json::from_slice(&response.body).expect("a JSON registry"));
        let expired: Vec<String> = remaining.difference(&present).cloned().collect();
        for id in expired {
            remaining.remove(&id);
            observations.expired.insert(id, arrived);
        }
    }
    observations
}

fn ids(registry: &Value) -> BTreeSet<String> {
    let apps = registry["applications"]["application"].as_array().expect("a list of applications");
    let instances = apps.iter().flat_map(|app| app["instance"].as_array().expect("a list of instances"));
    instances.map(|instance| instance["instanceId"].as_str().expect("an id").to_owned()).collect()
}

fn add_results(
    report: &mut BenchReport,
    renewed: &BTreeMap<String, LastRenewal>,
    observations: &[ExpiryObservations],
) {
    let (mut from_sent, mut from_acknowledged) = (LatencyHistogram::default(), LatencyHistogram::default());
    let mut early = Vec::new();
    for (id, lease) in renewed {
        // The leader renewed the lease between these two times.
        let (earliest, latest) = (lease.sent + lease.duration, lease.acknowledged + lease.duration);
        let expired = observations.iter().map(|observations| observations.expired[id]);
        early.extend(expired.clone().filter(|expired| *expired < earliest).map(|_| id));
        let last_removal = expired.max().expect("at least one node");
        from_sent.record(last_removal.saturating_duration_since(earliest));
        from_acknowledged.record(last_removal.saturating_duration_since(latest));
    }
    report.row("lateness at the last node, from the last renewal's sending", from_sent);
    report.row("the same from its acknowledgement", from_acknowledged);
    for (node, observations) in observations.iter().enumerate() {
        report.row(format!("resolution of the polls at node {}", node + 1), &observations.resolution);
    }
    report.row("leases that ended early", early.len());
    assert!(early.is_empty(), "leases expired early: {early:?}");
}
