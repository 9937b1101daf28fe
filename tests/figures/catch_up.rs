//! Measures follower catch-up from a snapshot: the time from start to ready, and the latency on the other
//! nodes meanwhile. The follower stays down until the others have purged the entries it lacks.
//! `FIGURES_ENTRIES` sets the number of missed entries and `FIGURES_INSTANCES` the number of instances.

use std::time::{Duration, Instant};
use std::{fs, thread};

use rs_registry_testkit::Cluster;

use super::client::RequestTemplate;
use super::figure::{BenchReport, cluster, memory_mib, runtime, setting};
use super::fleet;
use super::load::{ClientJob, WriteLoad};

/// A lease that outlasts the measurement.
const LEASE_SECS: u32 = 24 * 3600;
/// Few connections, so that most writes are not batched and get their own log entry.
const WRITER_CONNECTIONS: usize = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Clients on the other two nodes during catch-up. Each writes once per [`WRITE_INTERVAL`].
const BACKGROUND_CLIENTS: usize = 32;
const WRITE_INTERVAL: Duration = Duration::from_millis(20);
/// Duration of both the warm-up and the baseline measurement.
const BASELINE_DURATION: Duration = Duration::from_secs(10);

#[test]
#[ignore = "benchmark; takes many minutes"]
fn catch_up() {
    let missed: u64 = setting("FIGURES_ENTRIES", 1_000_000);
    let instances: usize = setting("FIGURES_INSTANCES", 10_000);
    let mut report = BenchReport::new("catch_up");
    let runtime = runtime();
    let mut cluster = cluster();
    let addrs = cluster.addrs();
    let documents = fleet::spring_documents("AWAY", instances, LEASE_SECS);
    fleet::register(&runtime, &addrs, &documents);

    let follower = cluster.follower();
    cluster.assert_states_equal();
    cluster.nodes[follower].kill();
    let leader = cluster.leader();
    let before = last_index(&cluster, leader);
    let renewals: Vec<RequestTemplate> = documents.iter().map(RequestTemplate::renew).collect();
    let start_writers = |connections, nodes: &[usize], interval| {
        let chunks = renewals.chunks(renewals.len().div_ceil(connections)).enumerate();
        let jobs = chunks.map(|(index, calls)| ClientJob {
            nodes: vec![addrs[nodes[index % nodes.len()]]],
            calls: calls.to_vec(),
            interval,
            delay: Duration::ZERO,
        });
        WriteLoad::start(&runtime, jobs)
    };
    let entries = start_writers(WRITER_CONNECTIONS, &[leader], Duration::ZERO);
    let start = Instant::now();
    while last_index(&cluster, leader) < before + missed {
        thread::sleep(POLL_INTERVAL);
    }
    let downtime = start.elapsed();
    assert!(entries.stats.take().failures.is_empty(), "renewals failed");
    drop(entries);
    report.row("entries while the follower was away; that took", format!("{missed}; {downtime:.0?}"));

    let others: Vec<usize> = (0..addrs.len()).filter(|index| *index != follower).collect();
    let background = start_writers(BACKGROUND_CLIENTS, &others, WRITE_INTERVAL);
    thread::sleep(BASELINE_DURATION);
    drop(background.stats.take());
    thread::sleep(BASELINE_DURATION);
    let baseline = background.stats.take();
    cluster.nodes[follower].start();
    let started = Instant::now();
    cluster.nodes[follower].wait_ready();
    let ready = started.elapsed();
    let during = background.stats.take();
    report.row("start of the follower -> ready", format!("{ready:.0?}"));
    for (when, counts) in [("in the ten seconds before", &baseline), ("until it was ready", &during)] {
        report.row(format!("a renewal at the others {when}, {:.0}/s", counts.per_second()), &counts.latency);
        let gap = format!("{:?}; {}", counts.max_gap, counts.failures.len());
        report.row("the longest time without one; failed", gap);
    }
    drop(background);
    let snapshot = cluster.nodes[follower].spec.data_dir.join("snapshot/current");
    let bytes = fs::metadata(&snapshot).unwrap_or_else(|error| panic!("no snapshot: {error}")).len();
    report.row("bytes of its snapshot", bytes);
    let memory = cluster.nodes.iter().map(|node| format!("{} MiB", memory_mib(node.pid())));
    report.row("memory (RSS)", memory.collect::<Vec<_>>().join(", "));
    report.print();
    assert!(
        baseline.failures.is_empty() && during.failures.is_empty(),
        "{:?} {:?}",
        baseline.failures,
        during.failures
    );
    let view = cluster.nodes[follower].view().expect("follower status");
    assert!(view.purged_index > Some(before), "follower caught up without a snapshot: {view:?}");
    cluster.assert_states_equal();
}

fn last_index(cluster: &Cluster, index: usize) -> u64 {
    let view = cluster.nodes[index].view().unwrap_or_else(|error| panic!("{error}"));
    view.last_log_index.expect("a last log index")
}
