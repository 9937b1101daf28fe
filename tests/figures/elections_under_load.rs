//! Counts spurious elections under sustained full load, which occur if a busy leader is mistaken for dead.
//! `FIGURES_MINUTES` sets the duration.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use serde_json::Value;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

use super::client::{Client, RequestTemplate};
use super::figure::{BenchReport, cluster, runtime, setting};
use super::fleet;
use super::latency::LatencyHistogram;
use super::load::{ClientJob, WriteLoad};

const INSTANCES: usize = 10_000;
const LEASE_SECS: u32 = 90;
const RENEWAL_CONNECTIONS: usize = 64;
const REGISTRATION_CONNECTIONS: usize = 12;
const REGISTER_INTERVAL: Duration = Duration::from_millis(120);
/// Well below the election timeout.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[test]
#[ignore = "benchmark; takes minutes"]
fn elections_under_load() {
    let minutes: f64 = setting("FIGURES_MINUTES", 10.0);
    let mut report = BenchReport::new("elections_under_load");
    let runtime = runtime();
    let mut cluster = cluster();
    let addrs = cluster.addrs();
    let documents = fleet::documents("LOAD", INSTANCES, LEASE_SECS);
    fleet::register(&runtime, &addrs, &documents);
    let leader = cluster.leader();
    let before = cluster.wait_converged();

    let monitors: Vec<_> = addrs.iter().map(|addr| NodeMonitor::start(&runtime, *addr)).collect();
    let addr_for = |index: usize| addrs[index % addrs.len()];
    let share = INSTANCES.div_ceil(RENEWAL_CONNECTIONS);
    let renewal_jobs = documents.chunks(share).enumerate().map(|(index, share)| ClientJob {
        nodes: vec![addr_for(index)],
        calls: share.iter().map(RequestTemplate::renew).collect(),
        interval: Duration::ZERO,
        delay: Duration::ZERO,
    });
    let registration_jobs = (0..REGISTRATION_CONNECTIONS).map(|index| ClientJob {
        nodes: vec![addr_for(index)],
        calls: documents
            .iter()
            .skip(index)
            .step_by(REGISTRATION_CONNECTIONS)
            .map(RequestTemplate::register)
            .collect(),
        interval: REGISTER_INTERVAL,
        delay: Duration::ZERO,
    });
    let renewals = WriteLoad::start(&runtime, renewal_jobs);
    let registrations = WriteLoad::start(&runtime, registration_jobs);
    thread::sleep(Duration::from_secs_f64(minutes * 60.0));
    let (renewed, registered) = (renewals.stats.take(), registrations.stats.take());
    drop((renewals, registrations));
    let observations: Vec<NodeObservations> =
        monitors.into_iter().map(|monitor| monitor.finish(&runtime)).collect();

    let terms: BTreeSet<&(u64, Option<u64>)> =
        observations.iter().flat_map(|observations| &observations.terms).collect();
    let followers = observations.iter().enumerate().filter(|(index, _)| *index != leader);
    let max_last_contact =
        followers.map(|(_, observations)| observations.last_contact.max()).max().unwrap_or_default();
    report.row(
        format!("renewals, {RENEWAL_CONNECTIONS} connections, {INSTANCES} instances, {minutes} min"),
        format!("{:.0}/s", renewed.per_second()),
    );
    report.row("a renewal", &renewed.latency);
    report.row("a register meanwhile", &registered.latency);
    report.row("longest time without an acknowledged renewal", format!("{:?}", renewed.max_gap));
    report.row("longest X-Registry-Last-Contact at a follower", format!("{max_last_contact:?}"));
    for (node, observations) in observations.iter().enumerate() {
        report.row(format!("X-Registry-Last-Contact at node {}", node + 1), &observations.last_contact);
    }
    report.row("terms and leaders seen, one of each unless there was an election", format!("{terms:?}"));
    let warnings = cluster.nodes.iter().map(|node| node.log().matches("WARN").count());
    report.row("warnings in the log of each node", format!("{:?}", warnings.collect::<Vec<_>>()));
    report.row("writes that failed", renewed.failures.len() + registered.failures.len());
    report.print();
    let lost = renewed.failures.iter().find(|reason| reason.contains("404"));
    assert_eq!(lost, None, "a live lease was lost");
    let after = cluster.wait_converged();
    println!("terms {} before, {} after", before[leader].term, after[leader].term);
    cluster.assert_states_equal();
}

/// What was observed on one node.
#[derive(Default)]
struct NodeObservations {
    /// Every observed `(term, leader)` pair.
    terms: BTreeSet<(u64, Option<u64>)>,
    last_contact: LatencyHistogram,
}

struct NodeMonitor {
    stop: tokio::sync::oneshot::Sender<()>,
    task: JoinHandle<NodeObservations>,
}

impl NodeMonitor {
    fn start(runtime: &Runtime, addr: SocketAddr) -> Self {
        let (stop, mut stopped) = tokio::sync::oneshot::channel();
        let task = runtime.spawn(async move {
            let mut client = Client::new(addr);
            let mut observations = NodeObservations::default();
            while stopped.try_recv() == Err(tokio::sync::oneshot::error::TryRecvError::Empty) {
                observations.poll(&mut client).await;
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            observations
        });
        Self { stop, task }
    }

    fn finish(self, runtime: &Runtime) -> NodeObservations {
        drop(self.stop);
        runtime.block_on(self.task).unwrap_or_else(|error| panic!("node monitor failed: {error}"))
    }
}

impl NodeObservations {
    async fn poll(&mut self, client: &mut Client) {
        let read = client.send(&RequestTemplate::get("/eureka/apps/LOAD-0/i-0")).await;
        let read = read.unwrap_or_else(|error| panic!("read failed under load: {error}"));
        assert_eq!(read.status, 200, "a live lease was lost");
        let last_contact_ms =
            read.headers.get("x-registry-last-contact").and_then(|ms| ms.to_str().ok()?.parse().ok());
        self.last_contact
            .record(Duration::from_millis(last_contact_ms.expect("X-Registry-Last-Contact in ms")));
        let cluster = client.send(&RequestTemplate::get("/api/cluster")).await;
        let cluster = cluster.unwrap_or_else(|error| panic!("/api/cluster under load: {error}"));
        let cluster: Value = serde_json::from_slice(&cluster.body).expect("/api/cluster as JSON");
        let term = cluster["term"].as_u64().expect("a term");
        self.terms.insert((term, cluster["leader_id"].as_u64()));
    }
}
