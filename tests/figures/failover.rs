//! Measures failover time: from killing the leader until another node acknowledges a new registration.
//! `FIGURES_KILLS` sets the number of repetitions.

use std::thread;
use std::time::{Duration, Instant};

use super::client::RequestTemplate;
use super::figure::{BenchReport, cluster, runtime, setting};
use super::fleet;
use super::latency::LatencyHistogram;
use super::load::{ClientJob, WriteLoad};
use super::probe::wait_for_first_write;

/// A light load: a hundred clients that renew once a second.
const CLIENTS: usize = 4;
const INSTANCES_PER_CLIENT: usize = 25;
const RENEWAL_INTERVAL: Duration = Duration::from_millis(40);
/// Delay between a node's recovery and the next kill.
const SETTLE_DELAY: Duration = Duration::from_millis(500);

#[test]
#[ignore = "benchmark; takes minutes"]
fn failover() {
    let kills: usize = setting("FIGURES_KILLS", 200);
    let mut report = BenchReport::new("failover");
    let runtime = runtime();
    let mut cluster = cluster();
    let addrs = cluster.addrs();
    let documents = fleet::documents("LIGHT", CLIENTS * INSTANCES_PER_CLIENT, 90);
    fleet::register(&runtime, &addrs, &documents);
    let jobs = documents.chunks(INSTANCES_PER_CLIENT).enumerate().map(|(index, chunk)| {
        let mut nodes = addrs.clone();
        nodes.rotate_left(index % addrs.len());
        ClientJob {
            nodes,
            calls: chunk.iter().map(RequestTemplate::renew).collect(),
            interval: RENEWAL_INTERVAL,
            delay: RENEWAL_INTERVAL,
        }
    });
    let background = WriteLoad::start(&runtime, jobs);

    let mut latency = LatencyHistogram::default();
    let mut elections = Vec::new();
    for kill in 0..kills {
        thread::sleep(SETTLE_DELAY);
        let leader = cluster.leader();
        let term = cluster.nodes[leader].view().map(|view| view.term);
        let survivors: Vec<_> = addrs.iter().copied().filter(|addr| *addr != addrs[leader]).collect();
        let killed_at = Instant::now();
        cluster.nodes[leader].kill();
        let acknowledged_at = wait_for_first_write(&runtime, &survivors, &format!("i-{kill}"));
        latency.record(acknowledged_at.duration_since(killed_at));
        let next = cluster.leader();
        let next_term = cluster.nodes[next].view().map(|view| view.term);
        elections.extend(next_term.and_then(|next| Ok(next - term?)).ok());
        cluster.nodes[leader].start();
        cluster.nodes[leader].wait_ready();
    }
    let lost = background.stats.take().failures.into_iter().find(|reason| reason.contains("404"));
    assert_eq!(lost, None, "a live lease was lost");
    cluster.wait_converged();
    cluster.assert_states_equal();
    report.row("kill -9 of the leader -> next acknowledged register", latency);
    let split_votes = elections.iter().filter(|terms| **terms > 1).count();
    report.row("kills that took more than one election", format!("{split_votes} of {kills}"));
    report.print();
}
