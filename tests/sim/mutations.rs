//! Validates the invariant checks themselves: they must detect every injected bug.
//!
//! Each test scripts the faults that expose its bug, so that it depends on no particular seed. The scripts also
//! test the server, because each runs again without its bug.

use rs_registry::injected_bugs::InjectedBug;

use super::bug_injection::BugInjection;
use super::disk::DiskBug;
use super::fault_kinds::TargetNodes::{
    All, BothFollowers, Follower, Leader, Majority, MajorityWithoutLeader,
};
use super::fault_kinds::{self, ClientGroup, Corruption, FaultKind};
use super::probe_model::{PortState, ScriptedIncident};
use super::scenario::{Features, Scenario, ScriptedFault, Topology};
use super::world;

/// The seed still decides what the clients do, so a script may need more than one.
const MAX_SEEDS: u64 = 8;

const MINIMAL: Features = Features {
    self_preservation: false,
    lease_holds: false,
    provisional_changes: false,
    bootstrap_requires_all: false,
    probes: false,
};
const SELF_PRESERVATION: Features = Features { self_preservation: true, ..MINIMAL };
const LEASE_HOLDS: Features = Features { lease_holds: true, ..MINIMAL };

impl From<InjectedBug> for BugInjection {
    fn from(bug: InjectedBug) -> Self {
        Self::AllNodes(bug)
    }
}

impl From<DiskBug> for BugInjection {
    fn from(bug: DiskBug) -> Self {
        Self::Disk(bug)
    }
}

/// Asserts that `bug` causes the `expected` violation, and that the same run has no violation without it.
#[track_caller]
fn assert_detects(bug: impl Into<BugInjection>, scenario: &Scenario, expected: &str) {
    let bug = bug.into();
    for seed in 1..=MAX_SEEDS {
        let violations = world::run(&Scenario { seed, bug, ..scenario.clone() }).violations;
        println!("{bug:?} with seed {seed}: {:?}", violations.first());
        if violations.iter().any(|violation| violation.contains(expected)) {
            return assert_no_violations(&Scenario { seed, ..scenario.clone() });
        }
    }
    panic!("{bug:?} did not cause {expected:?} with {:?}", scenario.script);
}

#[track_caller]
fn assert_no_violations(scenario: &Scenario) {
    assert_eq!(world::run(scenario).violations, Vec::<String>::new(), "{scenario:?}");
}

/// Runs a script `count` times, `interval_ms` apart.
fn repeat(count: u64, interval_ms: u64, script: &[ScriptedFault]) -> Vec<ScriptedFault> {
    let mut repeated = Vec::new();
    for delay_ms in (0..count).map(|round| round * interval_ms) {
        for (kind, period) in script {
            repeated.push((*kind, period.start + delay_ms..period.end + delay_ms));
        }
    }
    repeated
}

#[test]
fn invariants_detect_an_acknowledgment_before_its_sync() {
    let scenario = Scenario::scripted(MINIMAL, [(FaultKind::SlowSharedStorage(100), 5000..7000)]);
    assert_detects(DiskBug::AcksBeforeSync, &scenario, "is durable only on");
}

#[test]
fn invariants_detect_lost_votes() {
    let script = [(FaultKind::Kill(Leader), 5000..6500), (FaultKind::CutPower(All), 8000..8500)];
    assert_detects(
        DiskBug::DropsVotes,
        &Scenario::scripted(MINIMAL, repeat(2, 6000, &script)),
        "without a vote for its term",
    );
}

/// An isolated leader's log is truncated, and the same node must then lose power before its next purge.
#[test]
fn invariants_detect_a_lost_tail_after_a_truncation() {
    let script = [(FaultKind::Isolate(Leader), 5000..6500), (FaultKind::CutPower(All), 7500..8000)];
    let scenario = Scenario::scripted(MINIMAL, repeat(3, 5000, &script));
    assert_detects(DiskBug::LosesTailAfterTruncation, &scenario, "lost committed entry");
}

/// Slow syncs widen the race between an expiry and a renewal.
#[test]
fn invariants_detect_the_expiry_of_a_renewed_lease() {
    let scenario = Scenario::scripted(MINIMAL, [(FaultKind::SlowSharedStorage(80), 5000..60_000)]);
    assert_detects(InjectedBug::ExpiresRenewedLeases, &scenario, "before its lease expired");
}

/// After a power cut, a node rebuilds its state from the snapshot.
#[test]
fn invariants_detect_incomplete_snapshots() {
    let script = repeat(8, 3000, &[(FaultKind::CutPower(Follower), 8000..8300)]);
    let scenario = Scenario::scripted(MINIMAL, script);
    assert_detects(InjectedBug::SnapshotOmitsOverrides, &scenario, "has a different state");
    assert_detects(InjectedBug::SnapshotOmitsRenewals, &scenario, "has a different state");
}

#[test]
fn invariants_detect_the_use_of_wall_clocks() {
    let scenario = Scenario::scripted(MINIMAL, [(FaultKind::ShiftWallClock(Leader, 3_600_000), 5000..7000)]);
    assert_detects(InjectedBug::AppliesWithLocalClock, &scenario, "has a different state");
    assert_detects(InjectedBug::FreezesLogTime, &scenario, "log time advanced by");
}

#[test]
fn invariants_detect_responses_from_local_state() {
    let script = repeat(3, 8000, &[(FaultKind::Isolate(Follower), 5000..10_000)]);
    let scenario = Scenario::scripted(MINIMAL, script);
    assert_detects(InjectedBug::RejectsFromLocalState, &scenario, "never committed");
    assert_detects(InjectedBug::SkipsReadIndex, &scenario, "read ");
}

#[test]
fn invariants_detect_a_write_that_was_abandoned_at_a_paused_node() {
    let script = repeat(3, 5000, &[(FaultKind::PauseWithRequests(Follower), 5000..8000)]);
    let scenario = Scenario::scripted(MINIMAL, script);
    assert_detects(InjectedBug::ProposesAbandonedWrites, &scenario, "by an abandoned request");
}

/// The follower connects after the client has given up, but before the leader would reject the batch as late.
#[test]
fn invariants_detect_a_write_that_was_abandoned_while_its_follower_connected() {
    let scenario = Scenario::scripted(MINIMAL, repeat(5, 1500, &[(FaultKind::SlowReconnect, 5000..5300)]));
    assert_detects(InjectedBug::ForwardsAfterSlowConnection, &scenario, "by an abandoned request");
}

#[test]
fn staleness_model_detects_a_fresh_follower_of_a_leader_without_a_quorum() {
    for topology in [Topology::FiveVoters, Topology::ThreeVotersAndLearner] {
        let script = [(FaultKind::Kill(MajorityWithoutLeader), 5000..15_000)];
        let scenario = Scenario { topology, ..Scenario::scripted(Features::PRODUCTION, script) };
        assert_detects(InjectedBug::IgnoresQuorumContactAge, &scenario, "understates its staleness");
    }
}

/// Acknowledged entries extend the leader lease too, so only a pause in the writes exposes the bug.
#[test]
fn abandoned_heartbeats_depose_a_distant_leader() {
    let script = [(FaultKind::StallDisk(All), 5000..6000)];
    let scenario = Scenario { round_trip_ms: 200, ..Scenario::scripted(Features::PRODUCTION, script) };
    let control = world::run(&scenario);
    assert_eq!(control.violations, Vec::<String>::new());
    let mutated = world::run(&Scenario { bug: InjectedBug::AbandonsSlowHeartbeats.into(), ..scenario });
    assert!(mutated.last_term > control.last_term);
}

/// The rate suffices for heartbeats, but not for the log.
#[test]
fn staleness_model_detects_a_fresh_follower_that_lacks_entries() {
    let scenario =
        Scenario::scripted(Features::PRODUCTION, [(FaultKind::LimitRate(Follower, 2), 5000..15_000)]);
    assert_detects(InjectedBug::IgnoresApplyLag, &scenario, "understates its staleness");
}

#[test]
fn lease_model_detects_a_misjudged_gap() {
    for (bug, stop, expected) in [
        (InjectedBug::MistakesElectionForGap, 8000..8500, "expired but must be held"),
        (InjectedBug::IgnoresGaps, 8000..16_000, "is held but must expire"),
    ] {
        let script =
            [(FaultKind::CutOff(ClientGroup::Percent(100)), 7000..30_000), (FaultKind::Kill(All), stop)];
        assert_detects(bug, &Scenario::scripted(SELF_PRESERVATION, script), expected);
    }
}

#[test]
fn lease_model_detects_unjustified_self_preservation() {
    let script = repeat(3, 15_000, &[(FaultKind::CutOff(ClientGroup::Percent(25)), 7000..17_000)]);
    let scenario = Scenario::scripted(SELF_PRESERVATION, script);
    assert_detects(InjectedBug::HoldsBelowThreshold, &scenario, "is held but must expire");
    assert_detects(InjectedBug::PreservesAboveFloor, &scenario, "is held but must expire");
}

#[test]
fn path_model_detects_bugs_in_both_directions_for_each_cause() {
    for cause in [FaultKind::Pause(Follower), FaultKind::Overload(Follower), FaultKind::IssuerOutage] {
        let scenario = Scenario::scripted(LEASE_HOLDS, [(cause, 10_000..25_000)]);
        assert_detects(InjectedBug::IgnoresPathFaults, &scenario, "expired on the broken path");
        assert_detects(InjectedBug::HoldsEveryPath, &scenario, "on the healthy path");
    }
}

#[test]
fn path_model_detects_holds_after_a_leader_kill_or_a_rolling_restart() {
    for fault in [(FaultKind::Kill(Leader), 15_000..25_000), (FaultKind::RollingRestart, 15_000..17_000)] {
        let scenario = Scenario::scripted(LEASE_HOLDS, [fault]);
        assert_detects(BugInjection::HidesClosedPorts, &scenario, "on the healthy path");
    }
}

/// The bug needs a real fault, whose holds it extends to every path. The transfers must not excuse that.
#[test]
fn path_model_detects_holds_after_a_transfer() {
    let mut script = repeat(2, 10_000, &[(FaultKind::TransferLeadership, 9000..10_000)]);
    script.push((FaultKind::Overload(Follower), 12_000..27_000));
    assert_detects(
        InjectedBug::HoldsEveryPath,
        &Scenario::scripted(LEASE_HOLDS, script),
        "on the healthy path",
    );
}

/// The sticky clients deploy at 37 s.
#[test]
fn path_model_detects_a_floor_that_counts_replaced_instances() {
    let scenario = Scenario::scripted(LEASE_HOLDS, [(FaultKind::Pause(Follower), 37_000..52_000)]);
    assert_detects(InjectedBug::CountsReplacedInstances, &scenario, "above the floor");
}

/// The election restarts the leases, so some are still listed after they have lapsed.
#[test]
fn path_model_detects_holds_of_lapsed_leases() {
    let script =
        [(FaultKind::TransferLeadership, 25_000..26_000), (FaultKind::Pause(Follower), 36_000..46_000)];
    assert_detects(
        InjectedBug::HoldsLapsedLeases,
        &Scenario::scripted(LEASE_HOLDS, script),
        "had lapsed before",
    );
}

#[test]
fn caller_model_detects_unheld_leases_after_a_gap() {
    for nodes in [Majority, All] {
        let script = repeat(2, 30_000, &[(FaultKind::CutPower(nodes), 8000..18_500)]);
        assert_detects(
            InjectedBug::IgnoresGaps,
            &Scenario::scripted(LEASE_HOLDS, script),
            "no listed instance",
        );
    }
}

/// When the leader's address leads elsewhere, its followers receive the log, but cannot forward heartbeats.
#[test]
fn caller_model_detects_unheld_leases_of_followers_that_cannot_forward() {
    // Node 1 leads first, so node 3, whose address is swapped, is the only one that can take over.
    let script = [
        (FaultKind::Kill(Follower), 4000..7000),
        (FaultKind::TransferLeadership, 6000..7000),
        (FaultKind::SwapClusters, 10_000..25_000),
    ];
    let scenario = Scenario::scripted(LEASE_HOLDS, script);
    assert_detects(InjectedBug::IgnoresForwardingFailures, &scenario, "no listed instance");
}

#[test]
fn caller_model_detects_an_application_without_a_floor() {
    let script = repeat(3, 25_000, &[(FaultKind::Pause(Follower), 8000..23_000)]);
    assert_detects(InjectedBug::IgnoresFloor, &Scenario::scripted(LEASE_HOLDS, script), "no listed instance");
}

/// The shifts add up, and each one empties the delta.
#[test]
fn caller_model_detects_stale_caches() {
    let shifts = (10_000..30_000).step_by(2000);
    let script = shifts.map(|begin_ms| (FaultKind::ShiftWallClock(Leader, 200_000), begin_ms..30_000));
    assert_detects(InjectedBug::IgnoresDeltaGaps, &Scenario::scripted(MINIMAL, script), "stale cache");
}

/// The probe model has its own incidents.
#[test]
fn probe_model_detects_bugs_in_both_directions() {
    let scenario = Scenario {
        topology: Topology::SingleNode,
        run_ms: 240_000,
        ..Scenario::scripted(Features { probes: true, ..MINIMAL }, [])
    };
    assert_detects(InjectedBug::ProbesWithoutWitnesses, &scenario, "marked without evidence");
    assert_detects(InjectedBug::IgnoresSuspects, &scenario, "but is UP");
    assert_detects(InjectedBug::KeepsMarks, &scenario, "still marked");
}

#[test]
fn probe_model_detects_a_bug_in_each_rule_for_a_port_and_its_witnesses() {
    for (victims, port, bug, expected) in [
        (5, PortState::Refusing, InjectedBug::IgnoresFewWitnesses, "but is UP"),
        (3, PortState::Dropping, InjectedBug::IgnoresSuspects, "but is UP"),
        (5, PortState::Dropping, InjectedBug::OverratesOneWitness, "marked without evidence"),
        (4, PortState::Dropping, InjectedBug::HoldsFailedPorts, "but is held"),
        (3, PortState::Accepting, InjectedBug::IgnoresAcceptingPorts, "must hold it"),
        (6, PortState::Dropping, InjectedBug::OverrulesWithoutWitness, "marked without evidence"),
    ] {
        let script = [(FaultKind::Pause(Follower), 9000..42_000)];
        let scenario = Scenario {
            probe_incident: Some(ScriptedIncident { victims, port, is_silent: true }),
            run_ms: 50_000,
            ..Scenario::scripted(Features { probes: true, ..LEASE_HOLDS }, script)
        };
        assert_detects(bug, &scenario, expected);
    }
}

#[test]
fn probe_model_detects_bugs_in_both_directions_for_a_closed_port_with_heartbeats() {
    for (victims, bug, expected) in [
        (3, InjectedBug::IgnoresClosedPorts, "but is UP"),
        (4, InjectedBug::OverratesOneWitness, "marked without evidence"),
    ] {
        let scenario = Scenario {
            probe_incident: Some(ScriptedIncident { victims, port: PortState::Refusing, is_silent: false }),
            run_ms: 40_000,
            ..Scenario::scripted(Features { probes: true, ..MINIMAL }, [])
        };
        assert_detects(bug, &scenario, expected);
    }
}

#[test]
fn invariants_detect_a_provisional_change_past_its_limit() {
    let features = Features { provisional_changes: true, ..MINIMAL };
    let scenario = Scenario::scripted(features, [(FaultKind::Kill(BothFollowers), 5000..35_000)]);
    assert_detects(InjectedBug::IgnoresProvisionalLimit, &scenario, "outlived its limit");
}

/// An empty node is alone for longer than a bootstrap takes, and then meets the node that had fallen behind.
#[test]
fn invariants_detect_unsafe_admission() {
    let script = [
        (FaultKind::Kill(Follower), 5000..14_000),
        (FaultKind::Kill(Leader), 6000..22_000),
        (FaultKind::EmptyDisk(Follower), 6000..7000),
    ];
    let scenario = Scenario::scripted(MINIMAL, script);
    assert_detects(InjectedBug::BootstrapsOnSilence, &scenario, "applied a conflicting entry");
}

#[test]
fn invariants_detect_a_stranded_leader_that_blocks_elections() {
    let script = [(FaultKind::StrandLeader, 5000..20_000)];
    let scenario = Scenario { topology: Topology::FiveVoters, ..Scenario::scripted(MINIMAL, script) };
    assert_detects(InjectedBug::HeartbeatsWithoutQuorum, &scenario, "connected majority");
}

#[test]
fn invariants_detect_elections_that_fail_on_slow_storage() {
    let script = [(FaultKind::FailoverOnSlowStorage { sync_ms: 700, is_crash: true }, 5000..20_000)];
    assert_detects(
        InjectedBug::AbandonsSlowVotes,
        &Scenario::scripted(MINIMAL, script),
        "connected majority",
    );
}

/// The follower that the leader still reaches has the deciding vote. The run ends before the quorum counts as lost.
#[test]
fn withholding_heartbeats_early_deposes_a_leader_whose_quorum_is_late() {
    let script = [(FaultKind::StrandLeader, 5000..10_000)];
    let scenario =
        Scenario { topology: Topology::FiveVoters, run_ms: 7500, ..Scenario::scripted(MINIMAL, script) };
    assert_eq!(world::run(&scenario).last_term, 1);
    let bug = InjectedBug::WithholdsHeartbeatsEarly.into();
    assert!(world::run(&Scenario { bug, ..scenario }).last_term > 1);
}

#[test]
fn invariants_detect_a_copied_state_outvoting_the_healthy_node() {
    let script = [(FaultKind::CorruptBeforeCatchUp(Corruption::State), 5000..10_000)];
    assert_detects(InjectedBug::TrustsCopies, &Scenario::scripted(MINIMAL, script), "ends: state diverged");
}

/// When one node diverges, that node stops and the others stay available.
#[test]
fn diverged_node_is_stopped() {
    const DIVERGING_NODE: u64 = 2;
    let bug = BugInjection::OneNode(DIVERGING_NODE, InjectedBug::AppliesWithLocalClock);
    for (seed, topology) in
        (1..).zip([Topology::ThreeVoters, Topology::FiveVoters, Topology::ThreeVotersAndLearner])
    {
        let run = world::run(&Scenario {
            bug,
            topology,
            ..Scenario::random(seed, &fault_kinds::for_injected_bugs())
        });
        assert_eq!(run.violations, Vec::<String>::new(), "seed {seed}");
        assert_eq!(run.stopped, [DIVERGING_NODE], "seed {seed}");
    }
}
