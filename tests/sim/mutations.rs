//! Validates the invariant checks themselves: they must detect every injected bug.

use rs_registry::injected_bugs::InjectedBug;

use super::bug_injection::BugInjection;
use super::disk::DiskBug;
use super::fault_kinds::{self, ClientGroup, Corruption, FaultKind, TargetNodes};
use super::world;

/// Each bug must be detected within this many seeds. Some surface only if a power cut hits at the right time.
const SEEDS: u64 = 40;

const BUGS: &[BugInjection] = &[
    BugInjection::Disk(DiskBug::AcksBeforeSync),
    BugInjection::Disk(DiskBug::DropsVotes),
    BugInjection::AllNodes(InjectedBug::ExpiresRenewedLeases),
    BugInjection::AllNodes(InjectedBug::SnapshotOmitsOverrides),
    BugInjection::AllNodes(InjectedBug::SnapshotOmitsRenewals),
    BugInjection::AllNodes(InjectedBug::AppliesWithLocalClock),
    BugInjection::AllNodes(InjectedBug::RejectsFromLocalState),
    BugInjection::AllNodes(InjectedBug::SkipsReadIndex),
    BugInjection::AllNodes(InjectedBug::ProposesAbandonedWrites),
    BugInjection::AllNodes(InjectedBug::FreezesLogTime),
];

/// All seeds, starting with one that is known to detect the bug. The order only saves time.
fn seeds_from(first: u64) -> impl Iterator<Item = u64> {
    (first..=SEEDS).chain(1..first)
}

#[test]
fn invariants_detect_every_injected_bug() {
    let mut undetected = Vec::new();
    for bug in BUGS {
        let violation = |seed| Some((seed, world::run(seed, *bug).violations.first()?.clone()));
        match (1..=SEEDS).find_map(violation) {
            Some((seed, violation)) => {
                println!("injected bug {bug:?} is found with seed {seed}: {violation}")
            }
            None => undetected.push(*bug),
        }
    }
    assert_eq!(undetected, [], "bugs not detected within {SEEDS} seeds");
}

/// An isolated leader's log is truncated, and the same node must then lose power before its next purge.
#[test]
fn invariants_detect_a_lost_tail_after_a_truncation() {
    let bug = BugInjection::Disk(DiskBug::LosesTailAfterTruncation);
    let kinds = [FaultKind::Isolate(TargetNodes::Leader), FaultKind::CutPower(TargetNodes::All)];
    let violation =
        (1..=SEEDS).find_map(|seed| world::run_with(seed, bug, &kinds).violations.first().cloned());
    let violation = violation.expect("a violation");
    assert!(violation.contains("lost committed entry"), "{violation}");
}

/// A partition must end just after the clients have given up on a follower, which few seeds arrange.
#[test]
fn invariants_detect_a_write_that_was_abandoned_while_its_follower_connected() {
    const SEED: u64 = 930_038;
    let bug = BugInjection::AllNodes(InjectedBug::ForwardsAfterSlowConnection);
    let violations = world::run_with(SEED, bug, &fault_kinds::selected()).violations;
    assert!(violations.iter().any(|text| text.contains("by an abandoned request")), "{violations:?}");
}

#[test]
fn lease_model_detects_bugs_in_both_directions() {
    let cut_off = FaultKind::CutOff(ClientGroup::Percent(80));
    for (bug, fault, first_seed, expected) in [
        (InjectedBug::MistakesRestartForOutage, FaultKind::RollingRestart, 23, "expired but must be held"),
        (InjectedBug::HoldsBelowThreshold, FaultKind::TransferLeadership, 31, "is held but must expire"),
        (InjectedBug::IgnoresOutages, FaultKind::Kill(TargetNodes::All), 17, "is held but must expire"),
    ] {
        let violation =
            |seed| world::run_with(seed, BugInjection::AllNodes(bug), &[cut_off, fault]).violations.pop();
        let violation =
            seeds_from(first_seed).find_map(violation).unwrap_or_else(|| panic!("{bug:?} was not detected"));
        assert!(violation.contains(expected), "{bug:?}: {violation}");
    }
}

#[test]
fn path_model_detects_bugs_in_both_directions_for_each_cause() {
    let causes = [
        FaultKind::Pause(TargetNodes::Follower),
        FaultKind::Overload(TargetNodes::Follower),
        FaultKind::IssuerOutage,
    ];
    for cause in causes {
        for (bug, expected) in [
            (InjectedBug::IgnoresPathFaults, "expired on the broken path"),
            (InjectedBug::HoldsEveryPath, "on the healthy path"),
        ] {
            let seed = seed_that_detects(bug, &[cause], expected);
            assert_eq!(world::run_with(seed, BugInjection::None, &[cause]).violations, Vec::<String>::new());
        }
    }
}

/// The first seed that enables the lease holds and in which `bug` causes the `expected` violation.
fn seed_that_detects(bug: InjectedBug, kinds: &[FaultKind], expected: &str) -> u64 {
    let is_detected = |seed: &u64| {
        let run = world::run_with(*seed, BugInjection::AllNodes(bug), kinds);
        run.violations.iter().any(|violation| violation.contains(expected))
    };
    let seed = (2..=SEEDS).step_by(2).find(is_detected);
    let seed = seed.unwrap_or_else(|| panic!("{bug:?} was not detected with {kinds:?}"));
    println!("injected bug {bug:?} is found with seed {seed} and {kinds:?}");
    seed
}

#[test]
fn models_detect_holds_that_are_too_long_or_too_short() {
    // An issuer's outage leaves the cluster undisturbed, so that leases can become overdue between the other faults.
    let after_election = [FaultKind::PauseAfterElection, FaultKind::IssuerOutage];
    let after_stall = [FaultKind::PauseAfterStall, FaultKind::IssuerOutage];
    let cut_off = [FaultKind::CutOff(ClientGroup::Percent(20)), FaultKind::IssuerOutage];
    for (bug, kinds, expected) in [
        (InjectedBug::PreservesAboveFloor, &cut_off[..], "is held but must expire"),
        (InjectedBug::CountsReplacedInstances, &[FaultKind::Pause(TargetNodes::Follower)], "above the floor"),
        (InjectedBug::HoldsOverdueLeases, &after_election, "was overdue before"),
        (InjectedBug::HoldsOverdueLeases, &after_stall, "was overdue before"),
        (InjectedBug::IgnoresQuorumLoss, &[FaultKind::CutPower(TargetNodes::Majority)], "no listed instance"),
    ] {
        let seed = seed_that_detects(bug, kinds, expected);
        assert_eq!(world::run_with(seed, BugInjection::None, kinds).violations, Vec::<String>::new());
    }
}

/// When the leader's address leads elsewhere, its followers receive the log, but cannot forward heartbeats.
#[test]
fn caller_model_detects_unheld_leases_of_followers_that_cannot_forward() {
    // The swapped node must become the leader first.
    let kinds = [FaultKind::SwapClusters, FaultKind::Kill(TargetNodes::Leader)];
    let seed = seed_that_detects(InjectedBug::IgnoresForwardingFailures, &kinds, "no listed instance");
    assert_eq!(world::run_with(seed, BugInjection::None, &kinds).violations, Vec::<String>::new());
}

#[test]
fn caller_model_detects_stale_caches_and_empty_applications() {
    for (bug, fault, expected) in [
        (
            InjectedBug::IgnoresDeltaGaps,
            FaultKind::ShiftWallClock(TargetNodes::Leader, 200_000),
            "stale cache",
        ),
        (InjectedBug::IgnoresFloor, FaultKind::Pause(TargetNodes::Follower), "has no listed instance"),
    ] {
        let seed = seed_that_detects(bug, &[fault], expected);
        assert_eq!(world::run_with(seed, BugInjection::None, &[fault]).violations, Vec::<String>::new());
    }
}

#[test]
fn probe_model_detects_bugs_in_both_directions() {
    let kinds = [FaultKind::CutOff(ClientGroup::Site)];
    for (bug, expected) in [
        (InjectedBug::ProbesWithoutWitnesses, "removed without evidence"),
        (InjectedBug::IgnoresSuspects, "but is listed"),
    ] {
        let is_detected = |seed: &u64| {
            let run = world::run_with(*seed, BugInjection::AllNodes(bug), &kinds);
            run.violations.iter().any(|violation| violation.contains(expected))
        };
        let seed = (1..=SEEDS).filter(|seed| world::has_probes(*seed)).find(is_detected);
        let seed = seed.unwrap_or_else(|| panic!("{bug:?} was not detected"));
        println!("injected bug {bug:?} is found with seed {seed}");
        assert_eq!(world::run_with(seed, BugInjection::None, &kinds).violations, Vec::<String>::new());
    }
}

#[test]
fn invariants_detect_a_provisional_change_past_its_limit() {
    let bug = BugInjection::AllNodes(InjectedBug::IgnoresProvisionalLimit);
    let kinds = [FaultKind::Kill(TargetNodes::BothFollowers)];
    let mut seeds = (1..=SEEDS).filter(|seed| world::has_provisional_changes(*seed));
    let found = seeds.find_map(|seed| Some((seed, world::run_with(seed, bug, &kinds).violations.pop()?)));
    let (seed, violation) = found.expect("a violation");
    assert!(violation.contains("outlived its limit"), "seed {seed}: {violation}");
    assert_eq!(world::run_with(seed, BugInjection::None, &kinds).violations, Vec::<String>::new());
}

#[test]
fn invariants_detect_unsafe_admission_and_blocked_elections() {
    for (bug, fault, first_seed, expected) in [
        (InjectedBug::BootstrapsOnSilence, FaultKind::StaggeredReturn, 28, "applied a conflicting entry"),
        (InjectedBug::HeartbeatsWithoutQuorum, FaultKind::StrandLeader, 1, "connected majority"),
        (
            InjectedBug::AbandonsSlowVotes,
            FaultKind::FailoverOnSlowStorage { sync_ms: 700, is_crash: true },
            1,
            "connected majority",
        ),
    ] {
        let is_detected = |seed: &u64| {
            let run = world::run_with(*seed, BugInjection::AllNodes(bug), &[fault]);
            println!("{bug:?} with seed {seed}: {:?}", run.violations.first());
            run.violations.iter().any(|violation| violation.contains(expected))
        };
        let seed =
            seeds_from(first_seed).find(is_detected).unwrap_or_else(|| panic!("{bug:?} was not detected"));
        assert_eq!(world::run_with(seed, BugInjection::None, &[fault]).violations, Vec::<String>::new());
    }
}

#[test]
fn withholding_heartbeats_early_deposes_a_leader_on_slow_storage() {
    let bug = BugInjection::AllNodes(InjectedBug::WithholdsHeartbeatsEarly);
    let kinds = [FaultKind::SlowSharedStorage(700)];
    assert!((1..=3).any(|seed| world::run_with(seed, bug, &kinds).last_term > 1));
}

#[test]
fn invariants_detect_a_copied_state_outvoting_the_healthy_node() {
    let kinds = [FaultKind::CorruptBeforeCatchUp(Corruption::State)];
    let violation = |seed| {
        world::run_with(seed, BugInjection::AllNodes(InjectedBug::TrustsCopies), &kinds).violations.pop()
    };
    let violation = (1..=SEEDS).find_map(violation).expect("a violation");
    assert!(violation.contains("ends: state diverged"), "{violation}");
}

/// When one of three nodes diverges, that node stops and the others stay available.
#[test]
fn diverged_node_is_stopped() {
    const DIVERGING_NODE: u64 = 2;
    const SEEDS: u64 = 7;
    let mut stopped = 0;
    for seed in 1..=SEEDS {
        let run = world::run(seed, BugInjection::OneNode(DIVERGING_NODE, InjectedBug::AppliesWithLocalClock));
        assert_eq!(run.violations, Vec::<String>::new(), "seed {seed}");
        assert!(run.stopped.iter().all(|node| *node == DIVERGING_NODE), "seed {seed}: {:?}", run.stopped);
        stopped += run.stopped.len();
    }
    println!("in {stopped} of {SEEDS} runs a node deviated and was stopped");
    assert!(stopped > 0, "no diverged node was stopped");
}
