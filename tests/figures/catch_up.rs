//! Measures follower catch-up from a snapshot: the time from start to ready, and the latency on the other
//! nodes meanwhile. The follower stays down until the others have purged the entries it lacks.
//! `FIGURES_ENTRIES` sets the number of missed entries and `FIGURES_INSTANCES` the number of instances.

use std::time::{Duration, Instant};
use std::{fs, thread};

use rs_registry_testkit::Cluster;

use super::client::Call;
use super::figure::{Figure, cluster, memory_mib, runtime, setting};
use super::fleet;
use super::load::{Job, Load};

/// A lease that outlasts the measurement.
const LEASE_SECS: u32 = 24 * 3600;
/// Few connections, so that most writes are not batched and get their own log entry.
const WRITING: usize = 4;
const POLL: Duration = Duration::from_millis(200);
/// Clients on the other two nodes during catch-up. Each writes once per [`WRITE_INTERVAL`].
const SERVED: usize = 32;
const INTERVAL: Duration = Duration::from_millis(20);
/// Duration of both the warm-up and the baseline measurement.
const BEFORE: Duration = Duration::from_secs(10);

#[test]
#[ignore = "a measurement, of many minutes"]
fn catch_up() {
    let missed: u64 = setting("FIGURES_ENTRIES", 1_000_000);
    let instances: usize = setting("FIGURES_INSTANCES", 10_000);
    let mut figure = Figure::begin("catch_up");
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
    let renewals: Vec<Call> = documents.iter().map(Call::renew).collect();
    let writing = |connections, nodes: &[usize], interval| {
        let share = renewals.chunks(renewals.len().div_ceil(connections)).enumerate();
        let jobs = share.map(|(place, calls)| Job {
            nodes: vec![addrs[nodes[place % nodes.len()]]],
            calls: calls.to_vec(),
            interval,
            delay: Duration::ZERO,
        });
        Load::start(&runtime, jobs)
    };
    let entries = writing(WRITING, &[leader], Duration::ZERO);
    let began = Instant::now();
    while last_index(&cluster, leader) < before + missed {
        thread::sleep(POLL);
    }
    let away = began.elapsed();
    assert!(entries.tally.take().failed.is_empty(), "renewals failed");
    drop(entries);
    figure.row("entries while the follower was away; that took", format!("{missed}; {away:.0?}"));

    let others: Vec<usize> = (0..addrs.len()).filter(|place| *place != follower).collect();
    let served = writing(SERVED, &others, INTERVAL);
    thread::sleep(BEFORE);
    drop(served.tally.take());
    thread::sleep(BEFORE);
    let alone = served.tally.take();
    cluster.nodes[follower].start();
    let started = Instant::now();
    cluster.nodes[follower].wait_ready();
    let ready = started.elapsed();
    let meanwhile = served.tally.take();
    figure.row("start of the follower -> ready", format!("{ready:.0?}"));
    for (when, counts) in [("in the ten seconds before", &alone), ("until it was ready", &meanwhile)] {
        figure.row(format!("a renewal at the others {when}, {:.0}/s", counts.per_second()), &counts.latency);
        let gap = format!("{:?}; {}", counts.longest_gap, counts.failed.len());
        figure.row("the longest time without one; failed", gap);
    }
    drop(served);
    let snapshot = cluster.nodes[follower].spec.data_dir.join("snapshot/current");
    let bytes = fs::metadata(&snapshot).unwrap_or_else(|error| panic!("no snapshot: {error}")).len();
    figure.row("bytes of its snapshot", bytes);
    let memory = cluster.nodes.iter().map(|node| format!("{} MiB", memory_mib(node.pid())));
    figure.row("memory (RSS)", memory.collect::<Vec<_>>().join(", "));
    figure.end();
    assert!(
        alone.failed.is_empty() && meanwhile.failed.is_empty(),
        "{:?} {:?}",
        alone.failed,
        meanwhile.failed
    );
    let view = cluster.nodes[follower].view().expect("follower status");
    assert!(view.purged_index > Some(before), "follower caught up without a snapshot: {view:?}");
    cluster.assert_states_equal();
}

fn last_index(cluster: &Cluster, place: usize) -> u64 {
    let view = cluster.nodes[place].view().unwrap_or_else(|error| panic!("{error}"));
    view.last_log_index.expect("a last log index")
}
