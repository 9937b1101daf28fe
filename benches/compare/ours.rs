//! Benchmarks a three-node rs-registry cluster with default settings and separate data directories.

use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use anyhow::Context;
use rs_registry_testkit::Cluster;

use super::bare_axum::BareAxum;
use super::common::{CpuWatch, Figures, Load, Output, fill, most_rss_mib};
use super::measure::{Group, Measure, Read};
use super::results::Round;
use super::settings::Settings;
use super::start_clock::{StartClock, first_instance};

pub const NODES: u64 = 3;
pub const CONNECTIONS: u32 = 64;
/// Connections for the paced workload's renewals and fetches: enough that requests never queue.
const PACED_CONNECTIONS: u32 = 512;
pub const WRITTEN: u32 = 3_000;
pub const READ: u32 = 10_000;
/// Size of the application targeted by single-application and single-instance reads.
const ASKED_FOR: u32 = 100;
/// Time for the nodes to become idle after a burst of registrations.
const SETTLING: Duration = Duration::from_secs(2);
/// Time for the state to be persisted (every 5 s) and the memory used for that to be freed.
pub const STORING: Duration = Duration::from_secs(12);

/// Runs one round. If `axum` is given, also measures it with the same responses.
pub fn round(round: &mut Round<'_>, output: &Output, axum: Option<&mut BareAxum<'_>>) {
    if let Err(error) = measure(round, output, axum) {
        round.fail("start", &error);
    }
}

fn measure(
    round: &mut Round<'_>,
    output: &Output,
    mut axum: Option<&mut BareAxum<'_>>,
) -> anyhow::Result<()> {
    if round.wants(Group::Memory) {
        let (cluster, _) = start(output)?;
        memory(round, &cluster);
    }
    if !round.wants_but(Group::Memory) {
        return Ok(());
    }
    let (mut cluster, took) = start(output)?;
    if round.wants(Group::Start) {
        round.take(Measure::Start, took);
    }
    let addrs = cluster.addrs();
    let pids: Vec<u32> = cluster.nodes.iter().map(|node| node.pid()).collect();
    writes(round, &addrs, &pids);
    if round.wants(Group::Alone) {
        alone(round, &mut cluster);
    }
    if round.wants(Group::Visible) {
        visible(round, &addrs);
    }
    if round.wants(Group::Fetch) {
        reads(round, &addrs, |settings, read| {
            if let Some(axum) = &mut axum {
                axum.read_behind(settings, read, addrs[0], ASKED_FOR);
            }
        });
    }
    if round.wants(Group::Paced) {
        round.attempt([Measure::PacedCpu], |settings| Ok([paced(settings, &addrs, pids)?]));
    }
    Ok(())
}

/// Starts a fresh cluster and returns it with the time to its first acknowledged write, in milliseconds.
fn start(output: &Output) -> anyhow::Result<(Cluster, f64)> {
    let mut clock = None;
    let cluster = Cluster::start_in(output.data("nodes"), NODES, |specs| {
        clock = Some(StartClock::start(specs[0].http, first_instance().register()));
    });
    let took = clock.context("cluster has no nodes")?.acknowledged()?;
    first_instance().cancel().send(cluster.addrs()[0]).context("failed to deregister the probe instance")?;
    Ok((cluster, took))
}

/// Measures renewals and registrations over the Eureka protocol.
pub fn writes(round: &mut Round<'_>, addrs: &[SocketAddr], pids: &[u32]) {
    if round.wants(Group::Renew) {
        let measures = [Measure::RenewRate, Measure::RenewP99, Measure::RenewCpu];
        round.attempt(measures, |settings| written(settings, "renew", addrs, pids));
    }
    if round.wants(Group::Register) {
        let measures = [Measure::RegisterRate, Measure::RegisterP99, Measure::RegisterCpu];
        round.attempt(measures, |settings| written(settings, "register", addrs, pids));
    }
}

pub fn written(
    settings: &Settings,
    workload: &'static str,
    addrs: &[SocketAddr],
    pids: &[u32],
) -> anyhow::Result<[f64; 3]> {
    let load = settings.timed(Load::new(workload, addrs)).option("--instances", WRITTEN);
    let watch = CpuWatch::start(pids.to_vec());
    let Figures { per_second, p99_ms, .. } = load.option("--connections", CONNECTIONS).run()?;
    Ok([per_second, p99_ms, cpu_of_each(watch, settings, per_second)?])
}

/// Returns the CPU time per request, in microseconds, of the load that just finished.
pub fn cpu_of_each(watch: CpuWatch, settings: &Settings, per_second: f64) -> anyhow::Result<f64> {
    let percent = watch.percent_of_last(Duration::from_secs(u64::from(settings.secs)))?;
    Ok(percent / 100.0 / per_second * 1e6)
}

fn alone(round: &mut Round<'_>, cluster: &mut Cluster) {
    let leader = cluster.leader();
    let addrs = cluster.addrs();
    let (leader, follower) = (addrs[leader], addrs[cluster.follower()]);
    for (measure, workload, addr) in [
        (Measure::AloneRenewLeader, "renew", leader),
        (Measure::AloneRenewFollower, "renew", follower),
        (Measure::AloneRegisterLeader, "register", leader),
        (Measure::AloneRegisterFollower, "register", follower),
    ] {
        round.attempt([measure], |settings| {
            let load = settings.timed(Load::new(workload, &[addr])).option("--instances", 100);
            Ok([load.option("--connections", 1).run()?.p50_ms])
        });
    }
}

fn visible(round: &mut Round<'_>, addrs: &[SocketAddr]) {
    round.attempt([Measure::VisibleP50, Measure::VisibleP99], |settings| {
        let rows = settings.timed(Load::new("visible", addrs)).option("--rate", 500).rows()?;
        let row = rows.into_iter().find(|row| row.name == "seen at all others");
        let row = row.context("bench report has no row for visibility on all servers")?;
        Ok([row.p50_ms, row.p99_ms])
    });
}

/// Measures each read across all servers. Calls `after_each` after each one, before the registry changes.
pub fn reads(round: &mut Round<'_>, addrs: &[SocketAddr], mut behind: impl FnMut(&Settings, Read)) {
    if let Err(error) = show_all(addrs) {
        return round.fail("reads", &error);
    }
    for read in Read::ALL {
        round.attempt([Measure::Read(read)], |settings| {
            let rate = read_rate(settings, read, addrs)?;
            behind(settings, read);
            Ok([rate])
        });
    }
}

/// Registers the instances for the read benchmarks and waits until every server lists them, which can take
/// 30 s with a response cache.
fn show_all(addrs: &[SocketAddr]) -> anyhow::Result<()> {
    let load = Load::new("fetch", addrs).option("--instances", READ).flag("--keep");
    load.option("--duration-secs", 1).option("--warm-up-secs", 0).run()?;
    thread::sleep(SETTLING);
    Ok(())
}

pub fn read_rate(settings: &Settings, read: Read, addrs: &[SocketAddr]) -> anyhow::Result<f64> {
    let (workload, flags) = read.workload();
    let load = settings.timed(Load::new(workload, addrs)).option("--instances", ASKED_FOR).flag("--keep");
    let load = load.option("--connections", CONNECTIONS);
    Ok(flags.iter().fold(load, |load, flag| load.flag(flag)).run()?.per_second)
}

/// Returns the servers' CPU usage, as a percentage of one core, at Eureka's default client intervals.
pub fn paced(settings: &Settings, addrs: &[SocketAddr], pids: Vec<u32>) -> anyhow::Result<f64> {
    let load = Load::new("paced", addrs).option("--instances", READ).flag("--keep");
    let load = load.option("--duration-secs", settings.secs).option("--connections", PACED_CONNECTIONS);
    let load = load.option("--warm-up-secs", settings.paced_warm_up_secs);
    let watch = CpuWatch::start(pids);
    load.run()?;
    watch.percent_of_last(Duration::from_secs(u64::from(settings.secs)))
}

fn memory(round: &mut Round<'_>, cluster: &Cluster) {
    let pids: Vec<u32> = cluster.nodes.iter().map(|node| node.pid()).collect();
    for (measure, instances) in [(Measure::Memory10k, 10_000), (Measure::Memory100k, 100_000)] {
        round.attempt([measure], |_| Ok([memory_with(instances, &cluster.addrs(), &pids)?]));
    }
}

/// Registers `instances` instances and returns the largest RSS among the processes, in MiB.
pub fn memory_with(instances: u32, addrs: &[SocketAddr], pids: &[u32]) -> anyhow::Result<f64> {
    fill(addrs, instances)?;
    thread::sleep(STORING);
    most_rss_mib(pids)
}
