//! Measures write unavailability during a graceful shutdown of the leader, and whether clients that fail over
//! see errors. `FIGURES_STOPS` sets the number of repetitions.

use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use rs_registry_testkit::Document;
use tokio::runtime::Runtime;

use super::client::RequestTemplate;
use super::figure::{BenchReport, cluster, runtime, setting};
use super::fleet;
use super::latency::LatencyHistogram;
use super::load::{ClientJob, WriteLoad};

const CLIENTS_PER_NODE: usize = 2;
const INSTANCES_PER_CLIENT: usize = 10;
/// Interval between a client's writes, which bounds the resolution of the result.
const WRITE_INTERVAL: Duration = Duration::from_millis(5);
/// Delay before and after each shutdown.
const SETTLE_DELAY: Duration = Duration::from_millis(500);

#[test]
#[ignore = "benchmark; takes minutes"]
fn graceful_stop() {
    let stops: usize = setting("FIGURES_STOPS", 30);
    let mut report = BenchReport::new("graceful_stop");
    let runtime = runtime();
    let mut cluster = cluster();
    let addrs = cluster.addrs();
    let documents = fleet::documents("STOP", addrs.len() * CLIENTS_PER_NODE * INSTANCES_PER_CLIENT, 90);
    fleet::register(&runtime, &addrs, &documents);

    let (mut gaps, mut baseline_gaps) = (LatencyHistogram::default(), LatencyHistogram::default());
    let (mut failed, mut retried, mut writes) = (Vec::new(), 0, 0);
    for _ in 0..stops {
        let leader = cluster.leader();
        let survivor_load = start_clients(&runtime, &addrs, &documents, |node| node != leader);
        let leader_load = start_clients(&runtime, &addrs, &documents, |node| node == leader);
        thread::sleep(SETTLE_DELAY);
        baseline_gaps.record(survivor_load.stats.take().max_gap);
        let status = cluster.nodes[leader].terminate();
        assert_eq!(status.code(), Some(0), "{status}");
        thread::sleep(SETTLE_DELAY);
        let (survivors, stopped) = (survivor_load.stats.take(), leader_load.stats.take());
        gaps.record(survivors.max_gap);
        for counts in [survivors, stopped] {
            writes += counts.latency.count();
            retried += counts.retries;
            failed.extend(counts.failures);
        }
        drop((survivor_load, leader_load));
        cluster.nodes[leader].start();
        cluster.nodes[leader].wait_ready();
        thread::sleep(SETTLE_DELAY);
    }
    report.row("SIGTERM of the leader: longest time without an acknowledged write", gaps);
    report.row("the same in the half second before", baseline_gaps);
    report.row("writes acknowledged; tried again at the next node", format!("{writes}; {retried}"));
    report.row("writes that no node acknowledged", failed.len());
    report.print();
    assert!(failed.is_empty(), "{failed:?}");
}

/// Starts clients on the nodes that match `node_filter`. They mix renewals with registrations, and fail over
/// when a write fails.
fn start_clients(
    runtime: &Runtime,
    addrs: &[SocketAddr],
    documents: &[Document],
    node_filter: impl Fn(usize) -> bool,
) -> WriteLoad {
    let chunks = documents.chunks(INSTANCES_PER_CLIENT).enumerate();
    let jobs = chunks.filter(|(index, _)| node_filter(index % addrs.len())).map(|(index, chunk)| {
        let mut nodes = addrs.to_vec();
        nodes.rotate_left(index % addrs.len());
        let calls = chunk
            .iter()
            .flat_map(|document| [RequestTemplate::renew(document), RequestTemplate::register(document)]);
        ClientJob {
            nodes,
            calls: calls.collect(),
            interval: WRITE_INTERVAL,
            delay: WRITE_INTERVAL.mul_f64(index as f64 / 8.0),
        }
    });
    WriteLoad::start(runtime, jobs)
}
