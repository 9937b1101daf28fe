//! Deterministic simulation: runs a whole cluster and its clients on one thread, with simulated time, network
//! and disks, under injected faults. A seed determines the entire run, so any failure can be reproduced.
//!
//! Each run lasts two simulated minutes and checks the invariants in [`invariants`]: no live lease is lost, dead
//! leases expire on time, acknowledged writes are durable, linearizable reads are current, each term has at
//! most one leader, and all nodes have the same state. [`lease_model`] checks self-preservation,
//! [`path_model`] the other holds, [`probe_model`] probes, [`staleness_model`] the staleness that nodes report, and
//! [`caller_model`] what Spring clients experience. [`fault_kinds`] lists the faults, and [`scenario`] the clusters.
//! [`lease_scripts`] has an example of each lease rule, and the other users of [`scripted_cluster`] of the other timed rules.
//!
//! Run it with `tests/sim/run.sh`, which makes an optimized, deterministic build:
//! - `SIM_SEEDS=1000` sets the number of seeds, or `SIM_HOURS=100` the total simulated time.
//! - `SIM_FIRST_SEED=5000` sets the first seed (default 1).
//! - `SEED=7` runs one seed and prints its full trace.
//! - `SIM_ROUND_TRIP_MS=200` puts the nodes of every seed this far apart.
//! - `FAULTS=usual,empty_disk` selects the fault groups.

mod admission;
mod alerts;
mod allocations;
mod availability;
mod bug_injection;
mod caller_model;
mod client;
mod client_backoff;
mod committed;
mod corruption;
mod disk;
mod distant_nodes;
mod drains;
mod fault_effects;
mod fault_kinds;
mod faults;
mod fleet;
mod health_checks;
mod host;
mod invariants;
mod latest_reports;
mod lease_model;
mod lease_scripts;
#[cfg(feature = "injected-bugs")]
mod mutations;
mod network;
mod path_model;
mod poller;
mod probe_model;
mod provisional_limit;
mod quorum_loss;
mod readers;
mod scenario;
mod scripted_cluster;
mod scripted_requests;
mod spring_client;
mod staleness_model;
mod sticky_client;
mod world;

use std::num::NonZero;
use std::panic::catch_unwind;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Instant;

use fault_kinds::{Corruption, FaultKind, TargetNodes};
use rs_registry_testkit::env_value;
use scenario::{Features, RUN_MS, Scenario, Topology};
use tokio::runtime::{Builder, Runtime};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{fmt, registry};

/// Small, because `cargo test` runs the simulation unoptimized.
const DEFAULT_SEEDS: u64 = 2;

/// Maximum violations printed per run. The first often causes many others.
const MAX_PRINTED_VIOLATIONS: usize = 4;

#[test]
#[cfg_attr(not(tokio_unstable), ignore = "takes minutes unoptimized: tests/sim/run.sh")]
fn invariants_hold_under_faults() {
    if let Some(seed) = env_value::<u64>("SEED") {
        let filter = std::env::var("RUST_LOG").unwrap_or_else(|_| "error,rs_registry=info".to_owned());
        let filter: Targets = filter.parse().expect("a log filter");
        let lines = fmt::layer().without_time().with_ansi(false);
        registry().with(filter).with(lines).init();
        let run = run_seed(seed);
        println!("{}", run.trace.join("\n"));
        assert_eq!(run.violations, Vec::<String>::new(), "seed {seed}");
        return;
    }
    let hours = env_value::<u64>("SIM_HOURS").map(|hours| (hours * 3_600_000).div_ceil(RUN_MS));
    let seeds = hours.or_else(|| env_value::<u64>("SIM_SEEDS")).unwrap_or(DEFAULT_SEEDS);
    let start = Instant::now();
    let SeedResults { failed, compared } = run_all(env_value::<u64>("SIM_FIRST_SEED").unwrap_or(1), seeds);
    let simulated_s = (seeds * RUN_MS) as f64 / 1000.0;
    let per_minute = simulated_s / 60.0 / start.elapsed().as_secs_f64();
    println!("simulation: {seeds} seeds, {simulated_s} simulated seconds, {per_minute:.2} hours a minute");
    println!("simulation: {compared} nodes had compared their state with another's at the end");
    assert_eq!(failed, Vec::<u64>::new(), "these seeds failed; rerun with SEED=<seed> to print a trace");
    assert!(compared > 0, "no node compared its state with a peer");
}

#[test]
#[cfg_attr(not(tokio_unstable), ignore = "deterministic only in the build of tests/sim/run.sh")]
fn run_is_deterministic_for_a_seed() {
    let seed = env_value::<u64>("SEED").unwrap_or(1);
    let (first, second) = (run_seed(seed), run_seed(seed));
    let first_difference = first.trace.iter().zip(&second.trace).find(|(first, second)| first != second);
    assert_eq!(first_difference, None, "two runs of seed {seed} diverged");
    assert_eq!(first.trace.len(), second.trace.len());
}

/// Runs corruption faults alone, because a few seeds of mixed faults might never reach the repair paths.
#[test]
#[cfg_attr(not(tokio_unstable), ignore = "takes minutes unoptimized: tests/sim/run.sh")]
fn corruption_is_repaired_or_raises_an_alarm() {
    let (mut quarantines, mut restores, mut interventions) = (0, 0, 0);
    let copied_state = [FaultKind::CorruptBeforeCatchUp(Corruption::State)];
    let runs = (1..=6)
        .map(|seed| (seed, fault_kinds::CORRUPTION))
        .chain((1..=3).map(|seed| (seed, &copied_state[..])));
    for (seed, kinds) in runs {
        let run = world::run(&Scenario::random(seed, kinds));
        assert_eq!(run.violations, Vec::<String>::new(), "seed {seed} with {kinds:?}");
        quarantines += run.quarantines;
        restores += run.restores;
        interventions += run.interventions;
    }
    println!(
        "simulation: {quarantines} quarantines, {restores} restores, {interventions} operator interventions"
    );
    assert!(quarantines > 0 && restores > 0 && interventions > 0, "a repair path was not exercised");
}

/// A node whose disk is rolled back to before a replacement does not know the new voter, and needs its response.
#[test]
#[cfg_attr(not(tokio_unstable), ignore = "takes minutes unoptimized: tests/sim/run.sh")]
fn stale_disk_rejoins_after_a_replacement() {
    for node in [1, 2] {
        let script = [
            (FaultKind::StaleDisk(TargetNodes::Node(node)), 5000..20_000),
            (FaultKind::ReplaceMember, 6000..7000),
        ];
        let run = world::run(&Scenario::scripted(Features::PRODUCTION, script));
        assert_eq!(run.violations, Vec::<String>::new(), "node {node}");
        let mut after_replacement = run.trace.iter().skip_while(|line| !line.contains("[{1, 2, 7}] vote"));
        assert!(after_replacement.any(|line| line.contains("is rolled back")), "the faults did not overlap");
    }
}

#[test]
#[cfg_attr(not(tokio_unstable), ignore = "takes minutes unoptimized: tests/sim/run.sh")]
fn slow_storage_does_not_depose_the_leader() {
    for (seed, topology, sync_ms) in
        [(1, Topology::ThreeVoters, 350), (2, Topology::FiveVoters, 700), (3, Topology::ThreeVoters, 900)]
    {
        let run = world::run(&Scenario {
            topology,
            ..Scenario::random(seed, &[FaultKind::SlowSharedStorage(sync_ms)])
        });
        assert_eq!(run.violations, Vec::<String>::new(), "seed {seed}");
        assert_eq!(run.last_term, 1, "seed {seed}");
    }
}

/// The stranded leader must withhold its heartbeats for a whole election.
#[test]
#[cfg_attr(not(tokio_unstable), ignore = "takes minutes unoptimized: tests/sim/run.sh")]
fn distant_majority_replaces_a_stranded_leader() {
    let script = [(FaultKind::StrandLeader, 5000..25_000), (FaultKind::StrandLeader, 30_000..50_000)];
    let scenario = Scenario::scripted(Features::PRODUCTION, script);
    let run = world::run(&Scenario { topology: Topology::FiveVoters, round_trip_ms: 200, ..scenario });
    assert_eq!(run.violations, Vec::<String>::new());
}

fn run_seed(seed: u64) -> world::RunResult {
    let mut scenario = Scenario::random(seed, &fault_kinds::selected());
    scenario.round_trip_ms = env_value("SIM_ROUND_TRIP_MS").unwrap_or(scenario.round_trip_ms);
    world::run(&scenario)
}

#[derive(Default)]
struct SeedResults {
    failed: Vec<u64>,
    compared: usize,
}

/// Runs `count` consecutive seeds, one per CPU at a time.
fn run_all(first: u64, count: u64) -> SeedResults {
    let (next, results) = (AtomicU64::new(first), Mutex::new(SeedResults::default()));
    let run = || {
        while let Some(seed) = Some(next.fetch_add(1, Ordering::Relaxed)).filter(|seed| seed - first < count)
        {
            // A panic fails only its own seed.
            let run = catch_unwind(|| run_seed(seed));
            let mut results = results.lock().unwrap_or_else(PoisonError::into_inner);
            results.compared += run.as_ref().map_or(0, |run| run.compared);
            let violations = run.map_or_else(|_| vec!["it panicked".to_owned()], |run| run.violations);
            violations
                .iter()
                .take(MAX_PRINTED_VIOLATIONS)
                .for_each(|violations| println!("seed {seed}: {violations}"));
            results.failed.extend((!violations.is_empty()).then_some(seed));
        }
    };
    thread::scope(|scope| {
        let cpus = thread::available_parallelism().map_or(1, NonZero::get);
        (0..cpus).for_each(|_| drop(scope.spawn(run)));
    });
    results.into_inner().unwrap_or_else(PoisonError::into_inner)
}

/// Creates a runtime whose clock advances only when all tasks are idle. With `--cfg tokio_unstable`, the seed
/// also determines task wake order; otherwise that order may vary between runs.
pub fn paused_runtime(seed: u64) -> Runtime {
    let mut builder = Builder::new_current_thread();
    builder.enable_time().start_paused(true);
    #[cfg(tokio_unstable)]
    builder.rng_seed(tokio::runtime::RngSeed::from_bytes(&seed.to_be_bytes()));
    #[cfg(not(tokio_unstable))]
    let _ = seed;
    builder.build().expect("a runtime")
}
