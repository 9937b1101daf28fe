//! Crash consistency tests. After a power cut at any point, the Raft log and a full node must reopen with
//! every acknowledged write and nothing that was never written.
//!
//! strace records a process's writes and syncs. The tests replay the trace to reconstruct the disk at any
//! position, then derive what a power cut could leave: unsynced data may be lost, intact, truncated, or
//! present in only some sectors.
//!
//! Run with `cargo test -p rs-registry-white-box --test power_cut -- --ignored`. `POWER_CUT_SEEDS` and `POWER_CUT_NODE_CUTS` set the
//! number of log seeds and of node crash points.

mod disk;
mod log;
mod node;
mod outage;
mod script;
mod syscall;
mod trace;

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use log::LogRecording;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rs_registry_testkit::env_value;

/// The defaults for `POWER_CUT_SEEDS` and `POWER_CUT_NODE_CUTS` are sized to take a few minutes.
const DEFAULT_SEEDS: u64 = 1;
const DEFAULT_NODE_CRASH_POINTS: u64 = 40;
const THREADS: usize = 2;

#[test]
#[ignore = "takes minutes: cargo test -p rs-registry-white-box --test power_cut -- --ignored"]
fn log_retains_acknowledged_writes_after_any_power_cut() {
    require_strace();
    let seeds = env_value::<u64>("POWER_CUT_SEEDS").unwrap_or(DEFAULT_SEEDS);
    let (mut total_cuts, states) = (0, AtomicUsize::new(0));
    for seed in 1..=seeds {
        let recording = LogRecording::capture(seed);
        let positions = trace::crash_points(&recording.operations);
        let failures = cut_at_each(&positions, |position| recording.cut_at(position, &states));
        assert_eq!(failures, Vec::<String>::new());
        total_cuts += positions.len();
    }
    println!(
        "power cut: log: {seeds} seeds, {total_cuts} crash points, {} states opened",
        states.into_inner()
    );
}

#[test]
#[ignore = "takes minutes: cargo test -p rs-registry-white-box --test power_cut -- --ignored"]
fn node_retains_acknowledged_writes_after_any_power_cut() {
    require_strace();
    let recording = node::NodeRecording::capture();
    let all = trace::crash_points(&recording.operations);
    let count = env_value::<u64>("POWER_CUT_NODE_CUTS").unwrap_or(DEFAULT_NODE_CRASH_POINTS);
    let mut rng = StdRng::seed_from_u64(env_value::<u64>("POWER_CUT_SEED").unwrap_or(1));
    let positions: Vec<usize> = all.sample(&mut rng, count as usize).copied().collect();
    let failures = cut_at_each(&positions, |position| recording.cut_at(position));
    assert_eq!(failures, Vec::<String>::new());
    println!("power cut: node: started after {} cuts, of {} crash points", positions.len(), all.len());
}

/// Validates the test itself: it must fail when syncs are removed from the trace.
#[test]
#[ignore = "takes minutes: cargo test -p rs-registry-white-box --test power_cut -- --ignored"]
fn missing_syncs_are_detected() {
    require_strace();
    type TraceMutation = fn(&mut LogRecording);
    let mutations: [(&str, TraceMutation); 3] = [
        ("files are not synced", |recording| recording.remove_syncs(is_file)),
        ("directories are not synced", |recording| recording.remove_syncs(|path| !is_file(path))),
        ("what is read is not synced", |recording| recording.remove_startup_syncs(is_file)),
    ];
    let original = LogRecording::capture(1);
    for (description, mutate) in mutations {
        let mut recording = original.clone();
        mutate(&mut recording);
        let positions = trace::crash_points(&recording.operations);
        let error =
            positions.iter().find_map(|position| recording.cut_at(*position, &AtomicUsize::new(0)).err());
        println!("power cut: {description}: {error:?}");
        assert!(error.is_some(), "injected fault was not detected: {description}");
    }
}

fn require_strace() {
    trace::check_available().expect("this test needs strace and permission to trace processes");
}

fn is_file(path: &Path) -> bool {
    path.extension().is_some()
}

/// Simulates a power cut at each position, in parallel, and collects the errors.
fn cut_at_each(positions: &[usize], cut_at: impl Fn(usize) -> Result<(), String> + Sync) -> Vec<String> {
    let next = AtomicUsize::new(0);
    let work = || {
        let mut failures = Vec::new();
        while let Some(position) = positions.get(next.fetch_add(1, Ordering::Relaxed)) {
            failures.extend(cut_at(*position).err());
        }
        failures
    };
    thread::scope(|scope| {
        let workers: Vec<_> = (0..THREADS).map(|_| scope.spawn(work)).collect();
        workers.into_iter().flat_map(|worker| worker.join().expect("worker panicked")).collect()
    })
}
