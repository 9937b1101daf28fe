//! Benchmarks a three-node rs-registry cluster with default settings and separate data directories.

use std::net::SocketAddr;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail};
use rs_registry_testkit::{Cluster, Document, NodeSpec, Request};

use super::bare_axum::BareAxum;
use super::config::{BenchMetric, CompareConfig, MetricGroup, Read, WRITE_WORKLOADS};
use super::results::BenchRound;
use crate::common::{CpuSampler, LoadCommand, LoadResult, OutputDir, max_rss_mib, populate};

pub const NODES: u64 = 3;
pub const CONNECTIONS: u32 = 64;
/// Connections for the paced workload's renewals and fetches: enough that requests never queue.
const PACED_CONNECTIONS: u32 = 512;
pub const WRITE_INSTANCES: u32 = 3_000;
pub const READ_INSTANCES: u32 = 10_000;
/// Size of the application targeted by single-application and single-instance reads.
const TARGET_APP_INSTANCES: u32 = 100;
/// Time for the nodes to become idle after a burst of registrations.
const SETTLE_DELAY: Duration = Duration::from_secs(2);
/// Time for a new cluster to finish its bootstrap.
const IDLE_SETTLE_DELAY: Duration = Duration::from_secs(6);
/// The kernel reports CPU time in steps of 10 ms, and an idle node uses a few milliseconds per second.
const IDLE_WINDOW: Duration = Duration::from_secs(30);
/// Time for the state to be persisted (every 5 s) and the memory used for that to be freed.
pub const PERSIST_DELAY: Duration = Duration::from_secs(12);

/// Runs one round. If `axum` is given, also measures it with the same responses.
pub fn round(round: &mut BenchRound<'_>, output: &OutputDir, axum: Option<&mut BareAxum<'_>>) {
    if let Err(error) = measure(round, output, axum) {
        round.record_failure("start", &error);
    }
}

fn measure(
    round: &mut BenchRound<'_>,
    output: &OutputDir,
    mut axum: Option<&mut BareAxum<'_>>,
) -> anyhow::Result<()> {
    if round.is_selected(MetricGroup::Memory) {
        let (cluster, _) = start(output)?;
        measure_memory(round, &cluster);
    }
    if !round.any_selected_except(MetricGroup::Memory) {
        return Ok(());
    }
    let (mut cluster, startup_ms) = start(output)?;
    if round.is_selected(MetricGroup::Start) {
        round.record(BenchMetric::Start, startup_ms);
    }
    let addrs = cluster.addrs();
    let pids = crate::common::pids(&cluster);
    measure_idle(round, &pids);
    measure_writes(round, &addrs, &pids);
    if round.is_selected(MetricGroup::SingleClient) {
        measure_single_client(round, &mut cluster);
    }
    if round.is_selected(MetricGroup::Visibility) {
        measure_visibility(round, &addrs);
    }
    if round.is_selected(MetricGroup::Fetch) {
        measure_reads(round, &addrs, |settings, read| {
            if let Some(axum) = &mut axum {
                axum.capture_and_measure(settings, read, addrs[0], TARGET_APP_INSTANCES);
            }
        });
    }
    if round.is_selected(MetricGroup::Paced) {
        round.measure_and_record([BenchMetric::PacedCpu], |settings| {
            Ok([measure_paced_cpu(settings, &addrs, pids)?])
        });
    }
    Ok(())
}

/// Starts a fresh cluster and returns it with the time to its first acknowledged write, in milliseconds.
fn start(output: &OutputDir) -> anyhow::Result<(Cluster, f64)> {
    let mut clock = None;
    let cluster = Cluster::start_in(output.data_dir("nodes"), NODES, |specs| {
        specs.iter_mut().for_each(NodeSpec::configure_for_benchmark);
        clock = Some(StartupTimer::start(specs[0].http, probe_instance().register()));
    });
    let startup_ms = clock.context("cluster has no nodes")?.wait_for_ack()?;
    probe_instance().cancel().send(cluster.addrs()[0]).context("failed to deregister the probe instance")?;
    Ok((cluster, startup_ms))
}

/// Measures a cluster that has just started, and has no clients.
pub fn measure_idle(round: &mut BenchRound<'_>, pids: &[u32]) {
    if !round.is_selected(MetricGroup::Idle) {
        return;
    }
    round.measure_and_record([BenchMetric::IdleCpu], |_| {
        let sampler = CpuSampler::start(pids.to_vec());
        thread::sleep(IDLE_SETTLE_DELAY + IDLE_WINDOW);
        Ok([sampler.percent_over_last(IDLE_WINDOW)?])
    });
}

/// Measures renewals and registrations over the Eureka protocol.
pub fn measure_writes(round: &mut BenchRound<'_>, addrs: &[SocketAddr], pids: &[u32]) {
    for (group, workload, measures) in WRITE_WORKLOADS {
        if round.is_selected(group) {
            round.measure_and_record(measures, |settings| {
                measure_write_workload(settings, workload, addrs, pids)
            });
        }
    }
}

pub fn measure_write_workload(
    settings: &CompareConfig,
    workload: &'static str,
    addrs: &[SocketAddr],
    pids: &[u32],
) -> anyhow::Result<[f64; 3]> {
    let load =
        settings.with_durations(LoadCommand::new(workload, addrs)).option("--instances", WRITE_INSTANCES);
    let sampler = CpuSampler::start(pids.to_vec());
    let LoadResult { per_second, p99_ms, .. } = load.option("--connections", CONNECTIONS).run()?;
    Ok([per_second, p99_ms, cpu_us_per_request(sampler, settings, per_second)?])
}

/// Returns the CPU time per request, in microseconds, of the load that just finished.
pub fn cpu_us_per_request(
    sampler: CpuSampler,
    settings: &CompareConfig,
    per_second: f64,
) -> anyhow::Result<f64> {
    let percent = sampler.percent_over_last(Duration::from_secs(u64::from(settings.secs)))?;
    Ok(percent / 100.0 / per_second * 1e6)
}

fn measure_single_client(round: &mut BenchRound<'_>, cluster: &mut Cluster) {
    let leader = cluster.leader();
    let addrs = cluster.addrs();
    let (leader, follower) = (addrs[leader], addrs[cluster.follower()]);
    for (measure, workload, addr) in [
        (BenchMetric::SingleClientRenewLeader, "renew", leader),
        (BenchMetric::SingleClientRenewFollower, "renew", follower),
        (BenchMetric::SingleClientRegisterLeader, "register", leader),
        (BenchMetric::SingleClientRegisterFollower, "register", follower),
    ] {
        round.measure_and_record([measure], |settings| {
            let load =
                settings.with_durations(LoadCommand::new(workload, &[addr])).option("--instances", 100);
            Ok([load.option("--connections", 1).run()?.p50_ms])
        });
    }
}

fn measure_visibility(round: &mut BenchRound<'_>, addrs: &[SocketAddr]) {
    round.measure_and_record([BenchMetric::VisibleP50, BenchMetric::VisibleP99], |settings| {
        let rows =
            settings.with_durations(LoadCommand::new("visible", addrs)).option("--rate", 500).rows()?;
        let row = rows.into_iter().find(|row| row.name == "seen at all others");
        let row = row.context("bench report has no row for visibility on all servers")?;
        Ok([row.p50_ms, row.p99_ms])
    });
}

/// Measures each read across all servers. Calls `after_each` after each one, before the registry changes.
pub fn measure_reads(
    round: &mut BenchRound<'_>,
    addrs: &[SocketAddr],
    mut after_each: impl FnMut(&CompareConfig, Read),
) {
    if let Err(error) = populate_for_reads(addrs) {
        return round.record_failure("reads", &error);
    }
    for read in Read::ALL {
        round.measure_and_record([BenchMetric::Read(read)], |settings| {
            let rate = read_rate(settings, read, addrs)?;
            after_each(settings, read);
            Ok([rate])
        });
    }
}

/// Registers the instances for the read benchmarks and waits until every server lists them, which can take
/// 30 s with a response cache.
fn populate_for_reads(addrs: &[SocketAddr]) -> anyhow::Result<()> {
    let load = LoadCommand::new("fetch", addrs).option("--instances", READ_INSTANCES).flag("--keep");
    load.option("--duration", 1).option("--warm-up", 0).run()?;
    thread::sleep(SETTLE_DELAY);
    Ok(())
}

pub fn read_rate(settings: &CompareConfig, read: Read, addrs: &[SocketAddr]) -> anyhow::Result<f64> {
    let (workload, flags) = read.workload();
    let load = settings
        .with_durations(LoadCommand::new(workload, addrs))
        .option("--instances", TARGET_APP_INSTANCES)
        .flag("--keep");
    let load = load.option("--connections", CONNECTIONS);
    Ok(flags.iter().fold(load, |load, flag| load.flag(flag)).run()?.per_second)
}

/// Returns the servers' CPU usage, as a percentage of one core, at Eureka's default client intervals.
pub fn measure_paced_cpu(
    settings: &CompareConfig,
    addrs: &[SocketAddr],
    pids: Vec<u32>,
) -> anyhow::Result<f64> {
    let load = LoadCommand::new("paced", addrs).option("--instances", READ_INSTANCES).flag("--keep");
    let load = load.option("--duration", settings.secs).option("--connections", PACED_CONNECTIONS);
    let load = load.option("--warm-up", settings.paced_warm_up_secs);
    let sampler = CpuSampler::start(pids);
    load.run()?;
    sampler.percent_over_last(Duration::from_secs(u64::from(settings.secs)))
}

fn measure_memory(round: &mut BenchRound<'_>, cluster: &Cluster) {
    let (addrs, pids) = (cluster.addrs(), crate::common::pids(cluster));
    round.measure_and_record([BenchMetric::Memory10k], |_| {
        Ok([max_rss_with_instances(READ_INSTANCES, &addrs, &pids)?])
    });
    round.measure_and_record([BenchMetric::Memory10kRenewed], |settings| {
        let load = settings.with_durations(LoadCommand::new("renew", &addrs)).flag("--keep");
        load.option("--instances", READ_INSTANCES).option("--connections", CONNECTIONS).run()?;
        Ok([max_rss_mib(&pids)])
    });
    round.measure_and_record([BenchMetric::Memory100k], |_| {
        Ok([max_rss_with_instances(100_000, &addrs, &pids)?])
    });
}

/// Registers `instances` instances and returns the largest RSS among the processes, in MiB.
pub fn max_rss_with_instances(instances: u32, addrs: &[SocketAddr], pids: &[u32]) -> anyhow::Result<f64> {
    populate(addrs, instances)?;
    thread::sleep(PERSIST_DELAY);
    Ok(max_rss_mib(pids))
}

const RETRY_DELAY: Duration = Duration::from_millis(1);
/// Generous, because three JVMs may start concurrently on a busy machine.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(240);

/// Measures the time from startup to the first acknowledged write, which it retries on a separate thread.
pub struct StartupTimer {
    probe_thread: JoinHandle<anyhow::Result<Duration>>,
}

impl StartupTimer {
    /// Starts the timer. Call immediately before starting the servers.
    pub fn start(addr: SocketAddr, write: Request) -> Self {
        let started_at = Instant::now();
        let probe_thread = thread::spawn(move || {
            loop {
                let result = write.send(addr);
                match result {
                    Ok(response) if (200..300).contains(&response.status) => return Ok(started_at.elapsed()),
                    other if started_at.elapsed() > STARTUP_TIMEOUT => {
                        bail!("no write was acknowledged within {STARTUP_TIMEOUT:?}: {other:?}")
                    }
                    _ => thread::sleep(RETRY_DELAY),
                }
            }
        });
        Self { probe_thread }
    }

    /// Waits for the write to be acknowledged and returns the elapsed time in milliseconds.
    pub fn wait_for_ack(self) -> anyhow::Result<f64> {
        let elapsed = self.probe_thread.join().map_err(|_| anyhow!("probe thread panicked"))?;
        Ok(elapsed.context("startup failed")?.as_secs_f64() * 1e3)
    }
}

/// The instance registered by the first write. The caller deregisters it afterward.
pub fn probe_instance() -> Document {
    Document::new("START", "first").lease_secs(3600)
}
