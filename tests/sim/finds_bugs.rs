//! Validates the invariant checks themselves: they must detect every injected bug.

use rs_registry::planted::Bug;

use super::disk::Flaw;
use super::events::{Corruption, Kind};
use super::planted_bug::PlantedBug;
use super::world;

/// Each bug must be detected within this many seeds. Some surface only if a power cut hits at the right time.
const SEEDS: u64 = 40;

const BUGS: &[PlantedBug] = &[
    PlantedBug::Disk(Flaw::AnswersBeforeSync),
    PlantedBug::Disk(Flaw::ForgetsVotes),
    PlantedBug::Disk(Flaw::LosesTailAfterTruncation),
    PlantedBug::Program(Bug::ExpiresRenewedLeases),
    PlantedBug::Program(Bug::SnapshotForgetsOverrides),
    PlantedBug::Program(Bug::SnapshotForgetsRenewals),
    PlantedBug::Program(Bug::AppliesByOwnClock),
    PlantedBug::Program(Bug::DeniesByOwnState),
    PlantedBug::Program(Bug::ReadsOwnStateAtOnce),
    PlantedBug::Program(Bug::WritesForNobody),
    PlantedBug::Program(Bug::FreezesLogTime),
];

#[test]
fn the_rules_find_every_planted_bug() {
    let mut not_found = Vec::new();
    for bug in BUGS {
        let broken = |seed| Some((seed, world::run(seed, *bug).broken.first()?.clone()));
        match (1..=SEEDS).find_map(broken) {
            Some((seed, broken)) => println!("planted bug {bug:?} is found with seed {seed}: {broken}"),
            None => not_found.push(*bug),
        }
    }
    assert_eq!(not_found, [], "bugs not detected within {SEEDS} seeds");
}

#[test]
fn the_rules_notice_a_copy_that_outvotes_the_healthy_node() {
    let kinds = [Kind::CorruptBeforeCatchUp(Corruption::State)];
    let broken = |seed| world::run_with(seed, PlantedBug::Program(Bug::TrustsCopies), &kinds).broken.pop();
    let violation = (1..=SEEDS).find_map(broken).expect("a violation");
    assert!(violation.contains("ends: state diverged"), "{violation}");
}

/// When one of three nodes diverges, that node stops and the others stay available.
#[test]
fn a_node_that_deviates_is_stopped() {
    const DEVIANT: u64 = 2;
    const SEEDS: u64 = 7;
    let mut stopped = 0;
    for seed in 1..=SEEDS {
        let run = world::run(seed, PlantedBug::ProgramOf(DEVIANT, Bug::AppliesByOwnClock));
        assert_eq!(run.broken, Vec::<String>::new(), "seed {seed}");
        assert!(run.stopped.iter().all(|node| *node == DEVIANT), "seed {seed}: {:?}", run.stopped);
        stopped += run.stopped.len();
    }
    println!("in {stopped} of {SEEDS} runs a node deviated and was stopped");
    assert!(stopped > 0, "no diverged node was stopped");
}
