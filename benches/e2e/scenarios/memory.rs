//! The peak memory of a large registry.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use rs_registry_testkit::{
    Cluster, Document, MetricSamples, Request, env_value, peak_resident_kib, until_within,
};
use tokio::runtime::Runtime;

use super::clients::{BackgroundLoad, LONG_LEASE_SECS, UNTHROTTLED, register, spread, spring_document};
use super::report;

/// A short log makes a follower need a snapshot soon.
pub const FLAGS: [&str; 6] =
    ["--threads", "4", "--snapshot-entries", "5000", "--snapshot-keep-entries", "1000"];
const REGISTRATION_BATCH: usize = 10_000;
const TIMEOUT: Duration = Duration::from_secs(300);

/// Reports each process's peak RSS after every step. `BENCH_INSTANCES` sets the number of instances.
pub fn peak_memory(cluster: &mut Cluster, runtime: &Runtime) {
    let instances: usize = env_value("BENCH_INSTANCES").unwrap_or(100_000);
    let addrs = cluster.addrs();
    step(cluster, &format!("{instances} registrations"), |_| {
        for first in (0..instances).step_by(REGISTRATION_BATCH) {
            let batch: Vec<Document> = (first..instances).take(REGISTRATION_BATCH).map(document).collect();
            register(runtime, &addrs, &batch);
        }
    });
    let usage = MetricSamples::scrape(addrs[0]).value("rs_registry_quota_used_bytes");
    report("quota used, MiB", usage as u64 >> 20);
    let leader = cluster.leader();
    let follower = cluster.follower();
    let readers = [addrs[leader], addrs[follower]];
    step(cluster, "every format", |_| readers.into_iter().for_each(fetch_every_format));
    step(cluster, "Prometheus targets", |_| fetch(addrs[follower], Request::get("/api/prometheus")));
    step(cluster, "backup", |_| fetch(addrs[follower], Request::get("/api/backup")));
    step(cluster, "snapshot transfer", |cluster| transfer_snapshot(cluster, runtime, follower));
    step(cluster, "crash and restart", |cluster| {
        cluster.kill_together(&[0, 1, 2]);
        cluster.start_nodes();
        cluster.assert_states_equal();
    });
}

fn document(number: usize) -> Document {
    spring_document("MEMORY", number, LONG_LEASE_SECS)
}

fn step(cluster: &mut Cluster, name: &str, run: impl FnOnce(&mut Cluster)) {
    let start = Instant::now();
    run(cluster);
    let peaks: Vec<u64> = cluster.nodes.iter().map(|node| peak_resident_kib(node.pid()) / 1024).collect();
    report(format!("{name}: peak RSS; duration"), format!("{peaks:?} MiB; {:.1?}", start.elapsed()));
}

fn fetch(addr: SocketAddr, request: Request) {
    assert_eq!(request.read_timeout(TIMEOUT).expect_available(addr).status, 200);
}

fn fetch_every_format(addr: SocketAddr) {
    for path in ["/eureka/apps", "/eureka/apps/delta"] {
        for media_type in ["application/json", "application/xml"] {
            for detail in ["full", "compact"] {
                let request =
                    Request::get(path).header("Accept", media_type).header("X-Eureka-Accept", detail);
                fetch(addr, request.clone());
                fetch(addr, request.header("Accept-Encoding", "gzip"));
            }
        }
    }
}

/// The follower is frozen rather than restarted, so that it still has its old state and its cached responses.
fn transfer_snapshot(cluster: &mut Cluster, runtime: &Runtime, follower: usize) {
    let leader = cluster.leader();
    let leader = &cluster.nodes[leader];
    let follower = &cluster.nodes[follower];
    // The follower's socket can still take a few entries.
    let missed_index = leader.view().expect("leader status").last_log_index.map(|index| index + 1000);
    follower.pause();
    let documents: Vec<Document> = (0..100).map(document).collect();
    let load = BackgroundLoad::start(
        runtime,
        spread(&[leader.spec.http], &documents, Document::renew, 2, UNTHROTTLED),
    );
    until_within(TIMEOUT, "the leader purges its log", || {
        let view = leader.view()?;
        if view.purged_index > missed_index { Ok(()) } else { Err(format!("{view:?}")) }
    });
    drop(load);
    follower.resume();
    follower.wait_for_log("installed snapshot");
    cluster.assert_states_equal();
}
