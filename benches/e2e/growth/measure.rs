//! Measures a cluster at one registry size.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::ensure;
use rs_registry_testkit::{Cluster, Connection, Document, NodeSpec, Request, cpu_time};
use serde::Serialize;
use serde_json::json;

use crate::common::{LoadCommand, LoadResult, OutputDir, max_rss_mib, median, populate};

#[derive(Clone, Debug, Serialize)]
pub struct SizeResult {
    pub instances: u32,
    pub renewals_per_second: f64,
    pub renewal_p99_ms: f64,
    pub registrations_per_second: f64,
    pub registration_p99_ms: f64,
    pub fetches_per_second: f64,
    /// Size of the compressed full registry response.
    pub response_mb: f64,
    /// Node CPU time for a full fetch while the registry is unchanged.
    pub fetch_cpu_us: f64,
    /// Node CPU time for one change followed by a full fetch.
    pub change_and_fetch_cpu_us: f64,
    /// Largest RSS among the nodes.
    pub rss_mib: f64,
    /// Time for all three nodes to become ready after being killed.
    pub restart_ms: f64,
}

const CONNECTIONS: u32 = 64;
/// Time for the state to be persisted (every 5 s) and for transient allocations to be freed.
const SETTLE_DELAY: Duration = Duration::from_secs(12);

impl SizeResult {
    pub fn measure(instances: u32, secs: u32, output: &OutputDir) -> anyhow::Result<Self> {
        let mut cluster = Cluster::start_in(output.data_dir("nodes"), 3, |specs| {
            specs.iter_mut().for_each(NodeSpec::configure_for_benchmark);
        });
        let addrs = cluster.addrs();
        let pids = crate::common::pids(&cluster);
        populate(&addrs, instances)?;
        thread::sleep(SETTLE_DELAY);
        let rss_mib = max_rss_mib(&pids);

        let target = TargetNode { addr: addrs[0], pid: pids[0] };
        let unchanged = measure_cached_fetch(target, Duration::from_secs(u64::from(secs)))?;
        let changed = measure_fetch_after_change(target)?;
        let fetches = load("fetch", &addrs[..1], 1, secs)?;
        let renewals = load("renew", &addrs, instances, secs)?;
        let registrations = load("register", &addrs, instances, secs)?;
        Ok(Self {
            instances,
            renewals_per_second: renewals.per_second,
            renewal_p99_ms: renewals.p99_ms,
            registrations_per_second: registrations.per_second,
            registration_p99_ms: registrations.p99_ms,
            fetches_per_second: fetches.per_second,
            response_mb: unchanged.response_bytes / 1e6,
            fetch_cpu_us: unchanged.cpu_us,
            change_and_fetch_cpu_us: changed.cpu_us,
            rss_mib,
            restart_ms: restart(&mut cluster),
        })
    }

    /// Returns the median of each metric, or `None` if `rounds` is empty.
    pub fn median(rounds: &[Self]) -> Option<Self> {
        let median_of = |metric: fn(&Self) -> f64| median(&rounds.iter().map(metric).collect::<Vec<_>>());
        Some(Self {
            instances: rounds.first()?.instances,
            renewals_per_second: median_of(|size| size.renewals_per_second)?,
            renewal_p99_ms: median_of(|size| size.renewal_p99_ms)?,
            registrations_per_second: median_of(|size| size.registrations_per_second)?,
            registration_p99_ms: median_of(|size| size.registration_p99_ms)?,
            fetches_per_second: median_of(|size| size.fetches_per_second)?,
            response_mb: median_of(|size| size.response_mb)?,
            fetch_cpu_us: median_of(|size| size.fetch_cpu_us)?,
            change_and_fetch_cpu_us: median_of(|size| size.change_and_fetch_cpu_us)?,
            rss_mib: median_of(|size| size.rss_mib)?,
            restart_ms: median_of(|size| size.restart_ms)?,
        })
    }

    /// CPU time attributable to a change: change plus fetch, minus a cached fetch.
    pub fn change_cpu_us(&self) -> f64 {
        self.change_and_fetch_cpu_us - self.fetch_cpu_us
    }
}

/// Runs a load. `rs-registry bench` first re-registers the instances, which is slow, so full-fetch workloads
/// pass just one.
fn load(
    workload: &'static str,
    addrs: &[SocketAddr],
    instances: u32,
    secs: u32,
) -> anyhow::Result<LoadResult> {
    let load = LoadCommand::new(workload, addrs)
        .option("--instances", instances)
        .option("--connections", CONNECTIONS);
    load.option("--duration", secs).option("--warm-up", 2).flag("--keep").run()
}

/// Kills and restarts all nodes, and returns the time until they are ready, in milliseconds.
fn restart(cluster: &mut Cluster) -> f64 {
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    let start = Instant::now();
    cluster.nodes.iter_mut().for_each(|node| node.start());
    cluster.nodes.iter_mut().for_each(|node| node.wait_ready());
    start.elapsed().as_secs_f64() * 1e3
}

#[derive(Clone, Copy)]
pub struct TargetNode {
    pub addr: SocketAddr,
    pub pid: u32,
}

pub struct FetchCost {
    pub cpu_us: f64,
    pub response_bytes: f64,
}

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Enough iterations to make the coarse resolution of CPU time negligible.
const CHANGES: u32 = 200;

/// Measures the cost of a full fetch while the registry is unchanged.
pub fn measure_cached_fetch(node: TargetNode, duration: Duration) -> anyhow::Result<FetchCost> {
    let mut client = Client::open(node)?;
    // Exclude the first fetch, which builds the shared cached page.
    client.fetch_all()?;
    let (before, start) = (cpu_time(node.pid), Instant::now());
    let (mut count, mut bytes) = (0, 0);
    while start.elapsed() < duration {
        bytes += client.fetch_all()?;
        count += 1;
    }
    Ok(FetchCost::per_request(cpu_time(node.pid) - before, bytes, count))
}

/// Measures the cost of changing one instance in a 100-instance application, followed by a full fetch.
pub fn measure_fetch_after_change(node: TargetNode) -> anyhow::Result<FetchCost> {
    let mut client = Client::open(node)?;
    client.change(0)?;
    client.fetch_all()?;
    let before = cpu_time(node.pid);
    let mut bytes = 0;
    for change in 1..=CHANGES {
        client.change(change)?;
        bytes += client.fetch_all()?;
    }
    Ok(FetchCost::per_request(cpu_time(node.pid) - before, bytes, CHANGES))
}

struct Client {
    addr: SocketAddr,
    connection: Connection,
}

impl Client {
    fn open(node: TargetNode) -> anyhow::Result<Self> {
        Ok(Self { addr: node.addr, connection: Connection::open(node.addr, RESPONSE_TIMEOUT)? })
    }

    /// Fetches the full registry and returns the body length.
    fn fetch_all(&mut self) -> anyhow::Result<usize> {
        self.send(&Request::get("/eureka/apps").accept_json().header("Accept-Encoding", "gzip"))
    }

    fn change(&mut self, change: u32) -> anyhow::Result<()> {
        let instance = Document::new("BENCH-0", "changing").lease_secs(3600);
        self.send(&instance.set("metadata", json!({"change": change.to_string()})).register()).map(drop)
    }

    fn send(&mut self, request: &Request) -> anyhow::Result<usize> {
        self.connection.send(&request.bytes(self.addr))?;
        let response = self.connection.receive(request.method())?;
        let (method, path, status) = (request.method(), request.path(), response.status);
        ensure!((200..300).contains(&status), "{method} {path} returned {status}");
        Ok(response.body.len())
    }
}

impl FetchCost {
    fn per_request(cpu: Duration, bytes: usize, count: u32) -> Self {
        let count = f64::from(count);
        Self { cpu_us: cpu.as_secs_f64() * 1e6 / count, response_bytes: bytes as f64 / count }
    }
}
