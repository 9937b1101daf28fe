//! Queries of a large event history, and their effect on heartbeats.
//!
//! `BENCH_EVENTS` is the number of events (default: a million). They are all of one day, which is the worst case.

use std::thread;
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Document, MetricSamples, Request, env_value};
use serde_json::json;
use tokio::runtime::Runtime;

use super::clients::{BackgroundLoad, LONG_LEASE_SECS, minimal_documents, register, spread};
use super::{LatencyHistogram, report};

/// Few enough that none is collapsed.
const EVENTS_PER_INSTANCE: usize = 10;
const RENEWALS_PER_SEC: f64 = 1000.0;
const PHASE: Duration = Duration::from_secs(10);
const QUERIES: [(&str, &str); 2] = [
    ("one application's day of events", "/api/changes?app=HISTORY-0&since=24h&limit=200"),
    ("one application's timeline of a day", "/api/applications/HISTORY-0/timeline?since=24h"),
];

pub fn history(cluster: &mut Cluster, runtime: &Runtime) {
    let (addrs, leader) = (cluster.addrs(), cluster.leader());
    let events: usize = env_value("BENCH_EVENTS").unwrap_or(1_000_000);
    let mut documents = minimal_documents("HISTORY", events / EVENTS_PER_INSTANCE, LONG_LEASE_SECS);
    for round in 0..EVENTS_PER_INSTANCE {
        let metadata = json!({"zone": "eu-west-1a", "version": format!("2.{round}.0")});
        documents = documents.into_iter().map(|it| it.set("metadata", metadata.clone())).collect();
        let started = Instant::now();
        register(runtime, &addrs, &documents);
        report(
            format!("filling the history, round {} of {EVENTS_PER_INSTANCE}", round + 1),
            format!("{:.0?}", started.elapsed()),
        );
    }
    // Query the leader, which also commits every heartbeat.
    let query = |path| Request::get(path).expect(addrs[leader]).value();
    let list = query(QUERIES[0].1);
    let rows = list["changes"].as_array().expect("a list");
    let listed: u64 = rows.iter().filter_map(|row| row["instances"].as_u64()).sum();
    assert_eq!(json!([listed, list["gaps"], list["next"]]), json!([1000, [], null]));
    let bytes = MetricSamples::scrape(addrs[leader]).value("rs_registry_history_bytes");
    report(format!("size of {events} events"), format!("{:.0} MiB", bytes / f64::from(1 << 20)));

    let load =
        BackgroundLoad::start(runtime, spread(&addrs, &documents, Document::renew, 32, RENEWALS_PER_SEC));
    for _ in 0..2 {
        drop(load.take_stats());
        thread::sleep(PHASE);
        report("heartbeats without queries", load.take_stats().latency);
        for (name, path) in QUERIES {
            let (mut latency, started) = (LatencyHistogram::default(), Instant::now());
            while started.elapsed() < PHASE / 2 {
                let sent = Instant::now();
                assert!(query(path)["gaps"] == json!([]));
                latency.record(sent.elapsed());
            }
            report(name, latency);
        }
        let stats = load.take_stats();
        stats.assert_no_lease_lost();
        report("heartbeats during back-to-back queries", stats.latency);
    }
}
