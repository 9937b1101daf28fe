//! Checks the rules themselves: they must find each planted bug.

use rs_registry::planted::Bug;

use super::disk::Flaw;
use super::planted_bug::PlantedBug;
use super::world;

/// The number of seeds within which each bug must be found. Some bugs show only if a power cut comes at the right
/// moment.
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
    assert_eq!(not_found, [], "not found with {SEEDS} seeds");
}

/// The state of one node of three deviates: that node stops, and the others keep working.
#[test]
fn a_node_that_deviates_is_stopped() {
    const DEVIANT: u64 = 2;
    let mut stopped = 0;
    // With seed 2 it leads while another node is cut off, which then needs its snapshot: those two outvote the third.
    // With seed 5 that node knows of the difference, and has to refuse the snapshot.
    for seed in 3..=7 {
        let run = world::run(seed, PlantedBug::ProgramOf(DEVIANT, Bug::AppliesByOwnClock));
        assert_eq!(run.broken, Vec::<String>::new(), "seed {seed}");
        assert!(run.stopped.iter().all(|node| *node == DEVIANT), "seed {seed}: {:?}", run.stopped);
        stopped += run.stopped.len();
    }
    println!("in {stopped} of 5 runs a node deviated and was stopped");
    assert!(stopped > 0, "no node was stopped for its deviation");
}
