//! Measures recovery from quorum loss: kills and restarts two of three nodes, then times the first
//! acknowledged write and the renewal of all leases. `FIGURES_RETURNS` sets the number of repetitions.

use std::thread;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use super::client::{Client, RequestTemplate};
use super::figure::{BenchReport, cluster, runtime, setting};
use super::fleet;
use super::latency::LatencyHistogram;
use super::probe::{retry_until_success, wait_for_first_write};

const LEASES: usize = 200;
const LEASE_SECS: u32 = 90;
/// Time without a quorum; longer than an election.
const OUTAGE_DURATION: Duration = Duration::from_secs(2);

#[test]
#[ignore = "benchmark; takes minutes"]
fn quorum_return() {
    let repetitions: usize = setting("FIGURES_RETURNS", 10);
    let mut report = BenchReport::new("quorum_return");
    let runtime = runtime();
    let mut cluster = cluster();
    let addrs = cluster.addrs();
    let documents = fleet::documents("WATCHED", LEASES, LEASE_SECS);
    fleet::register(&runtime, &addrs, &documents);

    let (mut writes, mut renewals) = (LatencyHistogram::default(), LatencyHistogram::default());
    for number in 0..repetitions {
        let leader = cluster.leader();
        // Rotate the surviving node, so that both leaders and followers are covered.
        let survivor = (leader + number) % addrs.len();
        let killed: Vec<usize> = (0..addrs.len()).filter(|index| *index != survivor).collect();
        for index in &killed {
            cluster.nodes[*index].kill();
        }
        thread::sleep(OUTAGE_DURATION);
        for index in &killed {
            cluster.nodes[*index].start();
        }
        let started = Instant::now();
        let mut renewal_tasks = JoinSet::new();
        for (index, document) in documents.iter().enumerate() {
            let client = Client::new(addrs[index % addrs.len()]);
            renewal_tasks
                .spawn_on(retry_until_success(client, RequestTemplate::renew(document)), runtime.handle());
        }
        let write = wait_for_first_write(&runtime, &addrs, &format!("i-{number}"));
        writes.record(write.duration_since(started));
        let renewed = runtime.block_on(renewal_tasks.join_all());
        let last = renewed.into_iter().max().unwrap_or(started);
        renewals.record(last.duration_since(started));
        for index in killed {
            cluster.nodes[index].wait_ready();
        }
        cluster.assert_states_equal();
    }
    report.row("two nodes start again -> first acknowledged register", writes);
    report.row(format!("the same -> {LEASES} leases renewed"), renewals);
    report.print();
}
