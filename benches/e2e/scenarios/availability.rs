//! Write availability during leader failures, graceful shutdowns, quorum loss and full load.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, ClusterView, Document, Node, Request, env_value};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use super::clients::{
    BackgroundLoad, ClientJob, UNTHROTTLED, addrs_except, client, minimal_documents, register,
    retry_until_success, send, spread, wait_for_first_write,
};
use super::{LatencyHistogram, report};

/// A light load: a hundred clients that renew once a second.
const FAILOVER_CONNECTIONS: usize = 4;
const FAILOVER_INSTANCES: usize = 100;
/// Delay before and after a node is stopped.
const SETTLE_DELAY: Duration = Duration::from_millis(500);

/// Measures the time from killing the leader until another node acknowledges a new registration.
pub fn failover(cluster: &mut Cluster, runtime: &Runtime) {
    measure_failover(cluster, runtime, "kill -9", Node::kill, Node::start);
}

/// Like [`failover`], but the leader is frozen. As in a partition, its connections stay open and fall silent.
pub fn frozen_failover(cluster: &mut Cluster, runtime: &Runtime) {
    measure_failover(cluster, runtime, "SIGSTOP", |node| node.pause(), |node| node.resume());
}

/// `BENCH_KILLS` sets the number of repetitions.
fn measure_failover(
    cluster: &mut Cluster,
    runtime: &Runtime,
    fault: &str,
    fail: fn(&mut Node),
    recover: fn(&mut Node),
) {
    let kills: usize = env_value("BENCH_KILLS").unwrap_or(200);
    let addrs = cluster.addrs();
    let documents = minimal_documents("LIGHT", FAILOVER_INSTANCES, 90);
    register(runtime, &addrs, &documents);
    let jobs = with_failover(
        spread(&addrs, &documents, Document::renew, FAILOVER_CONNECTIONS, FAILOVER_INSTANCES as f64),
        &addrs,
    );
    let background = BackgroundLoad::start(runtime, jobs);

    let mut latency = LatencyHistogram::default();
    let mut elections = Vec::new();
    for kill in 0..kills {
        thread::sleep(SETTLE_DELAY);
        let leader = cluster.leader();
        let term = cluster.nodes[leader].view().map(|view| view.term);
        let survivors = addrs_except(&addrs, leader);
        let killed_at = Instant::now();
        fail(&mut cluster.nodes[leader]);
        let acknowledged_at = wait_for_first_write(runtime, &survivors, &format!("i-{kill}"));
        latency.record(acknowledged_at.duration_since(killed_at));
        let next_term = cluster.nodes[(leader + 1) % addrs.len()].view().map(|view| view.term);
        elections.extend(next_term.and_then(|next| Ok(next - term?)).ok());
        recover(&mut cluster.nodes[leader]);
        cluster.nodes[leader].wait_ready();
    }
    background.take_stats().assert_no_lease_lost();
    drop(background);
    cluster.assert_states_equal();
    report(format!("{fault} of the leader -> next acknowledged registration"), latency);
    let split_votes = elections.iter().filter(|terms| **terms > 1).count();
    report("failovers that took more than one election", format!("{split_votes} of {kills}"));
}

/// Lets each client fail over from its node to the others.
fn with_failover(mut jobs: Vec<ClientJob>, addrs: &[SocketAddr]) -> Vec<ClientJob> {
    for job in &mut jobs {
        let first = addrs.iter().position(|addr| *addr == job.nodes[0]).expect("a node of the cluster");
        job.nodes = [&addrs[first..], &addrs[..first]].concat();
    }
    jobs
}

const CLIENTS_PER_NODE: usize = 2;
const INSTANCES_PER_CLIENT: usize = 10;
/// Interval between a client's writes, which bounds the resolution of the result.
const WRITE_INTERVAL: Duration = Duration::from_millis(5);
/// Measures write unavailability during a graceful shutdown of the leader, and whether clients that fail over
/// see errors. `BENCH_STOPS` sets the number of repetitions.
pub fn graceful_shutdown(cluster: &mut Cluster, runtime: &Runtime) {
    let stops: usize = env_value("BENCH_STOPS").unwrap_or(30);
    let addrs = cluster.addrs();
    let documents = minimal_documents("STOP", addrs.len() * CLIENTS_PER_NODE * INSTANCES_PER_CLIENT, 90);
    register(runtime, &addrs, &documents);

    let (mut gaps, mut baseline_gaps) = (LatencyHistogram::default(), LatencyHistogram::default());
    let (mut failed, mut retried, mut writes) = (Vec::new(), 0, 0);
    for _ in 0..stops {
        let leader = cluster.leader();
        let connections = addrs.len() * CLIENTS_PER_NODE;
        let per_sec = connections as f64 / WRITE_INTERVAL.as_secs_f64();
        let mut jobs =
            with_failover(spread(&addrs, &documents, Document::renew, connections, per_sec), &addrs);
        for (job, chunk) in jobs.iter_mut().zip(documents.chunks(INSTANCES_PER_CLIENT)) {
            job.requests =
                chunk.iter().flat_map(|document| [document.renew(), document.register()]).collect();
        }
        let (on_leader, on_survivors): (Vec<_>, Vec<_>) =
            jobs.into_iter().partition(|job| job.nodes[0] == addrs[leader]);
        let [leader_load, survivor_load] =
            [on_leader, on_survivors].map(|jobs| BackgroundLoad::start(runtime, jobs));
        thread::sleep(SETTLE_DELAY);
        baseline_gaps.record(survivor_load.take_stats().max_gap);
        let status = cluster.nodes[leader].terminate();
        assert_eq!(status.code(), Some(0), "{status}");
        thread::sleep(SETTLE_DELAY);
        let (survivors, stopped) = (survivor_load.take_stats(), leader_load.take_stats());
        gaps.record(survivors.max_gap);
        for stats in [survivors, stopped] {
            writes += stats.latency.count();
            retried += stats.failovers;
            failed.extend(stats.failures);
        }
        drop((survivor_load, leader_load));
        cluster.nodes[leader].start();
        cluster.nodes[leader].wait_ready();
        thread::sleep(SETTLE_DELAY);
    }
    report("SIGTERM of the leader: longest gap between acknowledged writes", gaps);
    report("baseline: longest gap in the preceding 500 ms", baseline_gaps);
    report("writes acknowledged; failed over", format!("{writes}; {retried}"));
    report("failed writes", failed.len());
    assert!(failed.is_empty(), "{failed:?}");
}

const LEASES: usize = 200;
/// Time without a quorum; longer than an election.
const OUTAGE_DURATION: Duration = Duration::from_secs(2);

/// Measures recovery from quorum loss: kills and restarts two of three nodes, then times the first
/// acknowledged write and the renewal of all leases. `BENCH_RETURNS` sets the number of repetitions.
pub fn quorum_recovery(cluster: &mut Cluster, runtime: &Runtime) {
    let repetitions: usize = env_value("BENCH_RETURNS").unwrap_or(10);
    let addrs = cluster.addrs();
    let documents = minimal_documents("WATCHED", LEASES, LEASE_SECS);
    register(runtime, &addrs, &documents);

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
            let renewal = retry_until_success(addrs[index % addrs.len()], document.renew());
            renewal_tasks.spawn_on(renewal, runtime.handle());
        }
        let write = wait_for_first_write(runtime, &addrs, &format!("i-{number}"));
        writes.record(write.duration_since(started));
        let renewed = runtime.block_on(renewal_tasks.join_all());
        let last = renewed.into_iter().max().unwrap_or(started);
        renewals.record(last.duration_since(started));
        for index in killed {
            cluster.nodes[index].wait_ready();
        }
        cluster.assert_states_equal();
    }
    report("restart of two nodes -> first acknowledged registration", writes);
    report(format!("restart of two nodes -> {LEASES} leases renewed"), renewals);
}

const INSTANCES: usize = 10_000;
const LEASE_SECS: u32 = 90;
const RENEWAL_CONNECTIONS: usize = 64;
const REGISTRATION_CONNECTIONS: usize = 12;
const REGISTRATIONS_PER_SEC: f64 = 100.0;
/// Well below the election timeout.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Counts spurious elections under sustained full load, which occur if a busy leader is mistaken for dead.
/// `BENCH_MINUTES` sets the duration.
pub fn elections_under_load(cluster: &mut Cluster, runtime: &Runtime) {
    let minutes: f64 = env_value("BENCH_MINUTES").unwrap_or(10.0);
    let addrs = cluster.addrs();
    let documents = minimal_documents("LOAD", INSTANCES, LEASE_SECS);
    register(runtime, &addrs, &documents);
    let leader = cluster.leader();
    let before = cluster.wait_converged();

    let duration = Duration::from_secs_f64(minutes * 60.0);
    let monitors: Vec<_> = addrs.iter().map(|addr| runtime.spawn(monitor(*addr, duration))).collect();
    let renewals = spread(&addrs, &documents, Document::renew, RENEWAL_CONNECTIONS, UNTHROTTLED);
    let registrations =
        spread(&addrs, &documents, Document::register, REGISTRATION_CONNECTIONS, REGISTRATIONS_PER_SEC);
    let loads = [renewals, registrations].map(|jobs| BackgroundLoad::start(runtime, jobs));
    thread::sleep(duration);
    let [renewed, registered] = loads.map(|load| load.take_stats());

    report(format!("renewal latency at {:.0}/s", renewed.per_second()), &renewed.latency);
    report("registration latency", &registered.latency);
    report("longest gap between acknowledged renewals", format!("{:?}", renewed.max_gap));
    report("failed writes", renewed.failures.len() + registered.failures.len());
    for (node, monitor) in cluster.nodes.iter().zip(monitors) {
        let (terms, last_contact) = runtime.block_on(monitor).expect("node monitor failed");
        let (id, warnings) = (node.spec.id, node.log().matches("WARN").count());
        report(format!("node {id}: X-Registry-Last-Contact"), last_contact);
        report(
            format!("node {id}: (term, leader) pairs seen; warnings logged"),
            format!("{terms:?}; {warnings}"),
        );
    }
    renewed.assert_no_lease_lost();
    let after = cluster.wait_converged();
    report("elections", after[leader].term - before[leader].term);
    cluster.assert_states_equal();
}

/// Polls a node. Returns every `(term, leader)` pair it reported, and its times since the last leader contact.
async fn monitor(addr: SocketAddr, duration: Duration) -> (BTreeSet<(u64, Option<u64>)>, LatencyHistogram) {
    let (client, start) = (client(), Instant::now());
    let (mut terms, mut last_contact) = (BTreeSet::new(), LatencyHistogram::default());
    while start.elapsed() < duration {
        let read = send(&client, addr, &Request::get("/eureka/apps/LOAD-0/i-0").accept_json()).await;
        assert_eq!(read.status, 200, "a live lease was lost");
        let ms = read.header("x-registry-last-contact").and_then(|ms| ms.parse().ok());
        last_contact.record(Duration::from_millis(ms.expect("X-Registry-Last-Contact in ms")));
        let view = send(&client, addr, &Request::get("/api/cluster")).await;
        let view: ClusterView = serde_json::from_slice(&view.body).expect("/api/cluster as JSON");
        terms.insert((view.term, view.leader_id));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    (terms, last_contact)
}
