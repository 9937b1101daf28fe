//! Crash consistency tests. After a power cut at any point, the Raft log and a full node must reopen with
//! every acknowledged write and nothing that was never written.
//!
//! strace records a process's writes and syncs. The tests replay the trace to reconstruct the disk at any
//! position, then derive what a power cut could leave: unsynced data may be lost, intact, truncated, or
//! present in only some sectors.
//!
//! Run with `cargo test --test power_cut -- --ignored`. `POWER_CUT_SEEDS` and `POWER_CUT_NODE_PLACES` set the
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

use log::Recording;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

/// The defaults for `POWER_CUT_SEEDS` and `POWER_CUT_NODE_PLACES` are sized to take a few minutes.
const SEEDS: u64 = 1;
const NODE_PLACES: u64 = 40;
const THREADS: usize = 2;

#[test]
#[ignore = "takes minutes: cargo test --test power_cut -- --ignored"]
fn the_log_has_all_acknowledged_writes_after_any_power_cut() {
    require_strace();
    let seeds = number("POWER_CUT_SEEDS").unwrap_or(SEEDS);
    let (mut cut, states) = (0, AtomicUsize::new(0));
    for seed in 1..=seeds {
        let recording = Recording::make(seed);
        let places = trace::places(&recording.operations);
        let failed = at_each(&places, |place| recording.cut_at(place, &states));
        assert_eq!(failed, Vec::<String>::new());
        cut += places.len();
    }
    println!("power cut: log: {seeds} seeds, {cut} places, {} states opened", states.into_inner());
}

#[test]
#[ignore = "takes minutes: cargo test --test power_cut -- --ignored"]
fn a_node_has_all_acknowledged_writes_after_any_power_cut() {
    require_strace();
    let recording = node::Recording::make();
    let all = trace::places(&recording.operations);
    let count = number("POWER_CUT_NODE_PLACES").unwrap_or(NODE_PLACES);
    let mut rng = StdRng::seed_from_u64(number("POWER_CUT_SEED").unwrap_or(1));
    let places: Vec<usize> = all.sample(&mut rng, count as usize).copied().collect();
    let failed = at_each(&places, |place| recording.cut_at(place));
    assert_eq!(failed, Vec::<String>::new());
    println!("power cut: node: started after {} cuts, of {} places", places.len(), all.len());
}

/// Validates the test itself: it must fail when syncs are removed from the trace.
#[test]
#[ignore = "takes minutes: cargo test --test power_cut -- --ignored"]
fn missing_syncs_are_found() {
    require_strace();
    type Flaw = fn(&mut Recording);
    let flaws: [(&str, Flaw); 3] = [
        ("files are not synced", |recording| recording.forget_syncs(is_file)),
        ("directories are not synced", |recording| recording.forget_syncs(|path| !is_file(path))),
        ("what is read is not synced", |recording| recording.forget_syncs_at_the_start(is_file)),
    ];
    let whole = Recording::make(1);
    for (flaw, plant) in flaws {
        let mut recording = whole.clone();
        plant(&mut recording);
        let places = trace::places(&recording.operations);
        let found = places.iter().find_map(|place| recording.cut_at(*place, &AtomicUsize::new(0)).err());
        println!("power cut: {flaw}: {found:?}");
        assert!(found.is_some(), "injected fault was not detected: {flaw}");
    }
}

fn require_strace() {
    trace::try_out().expect("this test needs strace and permission to trace processes");
}

fn is_file(path: &Path) -> bool {
    path.extension().is_some()
}

/// Simulates a power cut at each position, in parallel, and collects the errors.
fn at_each(places: &[usize], cut_at: impl Fn(usize) -> Result<(), String> + Sync) -> Vec<String> {
    let next = AtomicUsize::new(0);
    let work = || {
        let mut failed = Vec::new();
        while let Some(place) = places.get(next.fetch_add(1, Ordering::Relaxed)) {
            failed.extend(cut_at(*place).err());
        }
        failed
    };
    thread::scope(|scope| {
        let workers: Vec<_> = (0..THREADS).map(|_| scope.spawn(work)).collect();
        workers.into_iter().flat_map(|worker| worker.join().expect("worker panicked")).collect()
    })
}

fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable}={text} is not a number")))
}
