//! Restarts one or all nodes with a large registry, and measures the time to readiness and to the first
//! acknowledged write. `FIGURES_INSTANCES` sets the number of instances and `FIGURES_RESTARTS` the number of
//! repetitions.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Document};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use super::client::{Client, RequestTemplate};
use super::figure::{BenchReport, cluster, memory_mib, runtime, setting};
use super::fleet;
use super::latency::LatencyHistogram;
use super::load::{ClientJob, WriteLoad};
use super::probe::{retry_until_success, wait_for_first_write};

/// A lease that outlasts the measurement.
const LEASE_SECS: u32 = 3600;
/// Renewal rate before a node is killed, roughly what a fleet of this size generates.
const RENEWALS_PER_SECOND: f64 = 2000.0;
const RENEWAL_CONNECTIONS: usize = 32;
/// Delay after registration, to let the state be flushed to disk.
const SETTLE_DELAY: Duration = Duration::from_secs(30);
/// Longer than the state flush interval and not a multiple of it, so that the persisted state has a different
/// age at each kill.
const RESTART_INTERVAL: Duration = Duration::from_millis(7300);

/// Timings for one kind of restart.
#[derive(Default)]
struct RestartTimings {
    ready: Vec<LatencyHistogram>,
    all_ready: LatencyHistogram,
    write: LatencyHistogram,
}

#[test]
#[ignore = "benchmark; takes minutes"]
fn start_up() {
    let instances: usize = setting("FIGURES_INSTANCES", 100_000);
    let restarts: usize = setting("FIGURES_RESTARTS", 10);
    let mut report = BenchReport::new("start_up");
    let runtime = runtime();
    let mut cluster = cluster();
    let addrs = cluster.addrs();
    let documents = fleet::spring_documents("START", instances, LEASE_SECS);
    fleet::register(&runtime, &addrs, &documents);
    thread::sleep(SETTLE_DELAY);
    report.row(format!("memory (RSS) with {instances} instances registered"), memory(&cluster, &addrs));

    let all: Vec<usize> = (0..addrs.len()).collect();
    let (mut stopped, mut killed, mut single_node) =
        (RestartTimings::default(), RestartTimings::default(), RestartTimings::default());
    for number in 0..restarts {
        let load = start_renewals(&runtime, &addrs, &documents);
        thread::sleep(RESTART_INTERVAL);
        drop(load);
        for node in &mut cluster.nodes {
            assert_eq!(node.terminate().code(), Some(0), "graceful shutdown failed");
        }
        start(&runtime, &mut cluster, &all, &mut stopped);
        if number == 0 {
            report.row("memory (RSS) after a stop and a start", memory(&cluster, &addrs));
        }

        let load = start_renewals(&runtime, &addrs, &documents);
        thread::sleep(RESTART_INTERVAL);
        drop(load);
        cluster.nodes.iter_mut().for_each(|node| node.kill());
        start(&runtime, &mut cluster, &all, &mut killed);
        if number == 0 {
            report.row("memory (RSS) after kill -9 and a start", memory(&cluster, &addrs));
        }

        let follower = cluster.follower();
        let others: Vec<SocketAddr> = addrs.iter().copied().filter(|addr| *addr != addrs[follower]).collect();
        let load = start_renewals(&runtime, &others, &documents);
        thread::sleep(RESTART_INTERVAL);
        cluster.nodes[follower].kill();
        start(&runtime, &mut cluster, &[follower], &mut single_node);
        drop(load);
        cluster.assert_states_equal();
    }
    add_results(&mut report, "SIGTERM of all, start of all", stopped);
    add_results(&mut report, "kill -9 of all under renewals, start of all", killed);
    add_results(&mut report, "kill -9 of a follower and its start under renewals", single_node);
    report.print();
}

/// Starts the given nodes, waits until they are ready, and records the timings.
fn start(runtime: &Runtime, cluster: &mut Cluster, indexes: &[usize], timings: &mut RestartTimings) {
    let addrs = cluster.addrs();
    let started = Instant::now();
    indexes.iter().for_each(|index| cluster.nodes[*index].start());
    let mut ready = JoinSet::new();
    for index in indexes {
        let (index, client) = (*index, Client::new(addrs[*index]));
        let becomes_ready =
            async move { (index, retry_until_success(client, RequestTemplate::get("/readyz")).await) };
        ready.spawn_on(becomes_ready, runtime.handle());
    }
    let started_addrs: Vec<SocketAddr> = indexes.iter().map(|index| addrs[*index]).collect();
    let write = wait_for_first_write(runtime, &started_addrs, "i-1");
    timings.write.record(write.duration_since(started));
    timings.ready.resize_with(addrs.len(), LatencyHistogram::default);
    let ready = runtime.block_on(ready.join_all());
    for (index, ready) in &ready {
        timings.ready[*index].record(ready.duration_since(started));
    }
    let last = ready.into_iter().map(|(_, ready)| ready).max().unwrap_or(started);
    timings.all_ready.record(last.duration_since(started));
}

fn start_renewals(runtime: &Runtime, addrs: &[SocketAddr], documents: &[Document]) -> WriteLoad {
    let interval = Duration::from_secs_f64(RENEWAL_CONNECTIONS as f64 / RENEWALS_PER_SECOND);
    let chunks = documents.chunks(documents.len().div_ceil(RENEWAL_CONNECTIONS).max(1)).enumerate();
    let jobs = chunks.map(|(index, chunk)| ClientJob {
        nodes: vec![addrs[index % addrs.len()]],
        calls: chunk.iter().map(RequestTemplate::renew).collect(),
        interval,
        delay: interval.mul_f64(index as f64 / RENEWAL_CONNECTIONS as f64),
    });
    WriteLoad::start(runtime, jobs)
}

fn memory(cluster: &Cluster, addrs: &[SocketAddr]) -> String {
    let nodes = (0..addrs.len()).map(|index| format!("{} MiB", memory_mib(cluster.nodes[index].pid())));
    nodes.collect::<Vec<_>>().join(", ")
}

fn add_results(report: &mut BenchReport, label: &str, timings: RestartTimings) {
    for (index, ready) in timings.ready.iter().enumerate().filter(|(_, ready)| ready.count() > 0) {
        report.row(format!("{label}: node {} ready", index + 1), ready);
    }
    report.row(format!("{label}: all of these ready"), timings.all_ready);
    report.row(format!("{label}: first write acknowledged"), timings.write);
}
