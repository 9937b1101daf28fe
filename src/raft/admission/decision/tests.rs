//! Examples of each decision. `tests/model` checks that they are safe together.

use AdmissionDecision::*;
use AdmissionState::{Founding, LostState, Probing, Rebuilding};

use super::*;

fn entry(term: u64, index: u64) -> Option<LogPosition> {
    Some(LogPosition { term, index })
}

fn empty() -> PeerLogState {
    PeerLogState::default()
}

fn follower(index: u64) -> PeerLogState {
    let cluster = Some(ClusterId::new(1));
    PeerLogState { last_log: entry(2, index), term: 2, voters: vec![[1, 2, 3].into()], cluster, ..empty() }
}

fn leader(acknowledged: u64) -> PeerLogState {
    let progress = LeaderProgress { committed: entry(2, 80), acknowledged: entry(2, acknowledged) };
    PeerLogState { leader_progress: Some(progress), ..follower(80) }
}

/// Decides for founder 3 of three. The responses are from nodes 1 and 2.
fn decide(state: AdmissionState, last_log: Option<LogPosition>, peers: &[PeerLogState]) -> AdmissionDecision {
    let nodes = BootstrapNodes { founders: [1, 2, 3].into(), all: [1, 2, 3].into(), requires_all: false };
    let local = LocalLogState {
        id: 3,
        state,
        last_log,
        term: 0,
        bootstrap: Some(&nodes),
        founder_list: Some("ours"),
    };
    decide_admission(&local, &(1..).zip(peers.iter().cloned()).collect())
}

#[test]
fn node_with_a_log_resumes_unless_it_acknowledged_more() {
    assert_eq!(decide(Probing, entry(2, 50), &[leader(50)]), Resume { committed: entry(2, 80) });
    assert_eq!(decide(Probing, entry(2, 50), &[leader(51)]), RecordLoss { required_log: entry(2, 51) });
    assert_eq!(decide(Probing, entry(2, 50), &[]), ResumeWithoutLeader { longest_log: None });
    let decision = decide(Probing, entry(2, 50), &[follower(60), follower(40)]);
    assert_eq!(decision, ResumeWithoutLeader { longest_log: entry(2, 60) });
}

#[test]
fn bootstrap_requires_an_empty_majority_and_no_report_of_a_cluster() {
    assert_eq!(decide(Probing, None, &[]), Wait);
    assert_eq!(decide(Probing, None, &[empty()]), Bootstrap);
    assert_eq!(decide(LostState, None, &[empty(), empty()]), Wait);
    for state in [Probing, Founding] {
        for last_log in [None, entry(0, 0)] {
            let decision = decide(state, last_log, &[empty(), follower(60)]);
            assert_eq!(decision, RecordLoss { required_log: entry(2, 60) });
        }
        let lost = PeerLogState { has_lost_state: true, ..empty() };
        assert_eq!(decide(state, None, &[empty(), lost]), RecordLoss { required_log: None });
    }
}

#[test]
fn a_different_founder_list_prevents_a_bootstrap_but_not_a_rejoin() {
    let with_list = |list: &str, peer| PeerLogState { founder_list: Some(list.to_owned()), ..peer };
    assert_eq!(decide(Probing, None, &[with_list("ours", empty()), empty()]), Bootstrap);
    assert_eq!(decide(Probing, None, &[with_list("ours", empty()), with_list("other", empty())]), Wait);
    let decision = decide(Probing, None, &[with_list("other", follower(60))]);
    assert_eq!(decision, RecordLoss { required_log: entry(2, 60) });
}

#[test]
fn founder_that_voted_stays_available_for_the_first_commit() {
    let elected = [PeerLogState { cluster: None, ..follower(1) }];
    assert_eq!(decide(Founding, entry(0, 0), &elected), Wait);
    assert_eq!(decide(Probing, entry(0, 0), &elected), Bootstrap);
}

#[test]
fn sole_founder_waits_for_additional_members() {
    let nodes = BootstrapNodes { founders: [1].into(), all: [1, 2, 3].into(), requires_all: false };
    let local = LocalLogState {
        id: 1,
        state: Probing,
        last_log: None,
        term: 0,
        bootstrap: Some(&nodes),
        founder_list: Some("ours"),
    };
    assert_eq!(decide_admission(&local, &[].into()), Wait);
    assert_eq!(decide_admission(&local, &[(2, empty())].into()), Bootstrap);
}

#[test]
fn bootstrap_can_require_every_listed_node() {
    for founders in [vec![1], vec![1, 2, 3]] {
        let founders = founders.into_iter().collect();
        let nodes = BootstrapNodes { founders, all: [1, 2, 3].into(), requires_all: true };
        let local = LocalLogState {
            id: 1,
            state: Probing,
            last_log: None,
            term: 0,
            bootstrap: Some(&nodes),
            founder_list: Some("ours"),
        };
        assert_eq!(decide_admission(&local, &[(2, empty())].into()), Wait);
        assert_eq!(decide_admission(&local, &[(2, empty()), (3, empty())].into()), Bootstrap);
    }
}

#[test]
fn barrier_requires_a_leader_and_a_majority_of_its_cluster() {
    assert_eq!(decide(LostState, None, &[leader(50), follower(60)]), CommitBarrier { leader: 1 });
    assert_eq!(decide(LostState, None, &[follower(80), follower(60)]), Wait);
    assert_eq!(decide(LostState, None, &[leader(50)]), Wait);
    let foreign = PeerLogState { cluster: Some(ClusterId::new(2)), ..leader(50) };
    assert_eq!(decide(LostState, None, &[foreign, follower(60)]), Wait);
}

#[test]
fn barrier_must_be_committed_in_one_term_of_one_cluster() {
    let confirm = |after| confirm_barrier(&leader(0), 81, &after);
    assert_eq!(confirm(leader(0)), Some(Barrier { term: 2, entry: entry(2, 81).unwrap() }));
    assert_eq!(confirm(follower(81)), None);
    assert_eq!(confirm(PeerLogState { term: 4, ..leader(0) }), None);
    assert_eq!(confirm(PeerLogState { cluster: Some(ClusterId::new(2)), ..leader(0) }), None);
}

#[test]
fn one_of_two_voters_rebuilds_from_the_log_of_the_other() {
    let other = |index| [PeerLogState { voters: vec![[1, 3].into()], term: 5, ..follower(index) }];
    let barrier = |index| Barrier { term: 5, entry: entry(2, index).unwrap() };
    let rebuild = |index| Rebuild { barrier: barrier(index), cluster: Some(ClusterId::new(1)) };
    assert_eq!(decide(LostState, None, &other(60)), rebuild(60));
    assert_eq!(decide(Rebuilding(barrier(60)), None, &other(61)), Wait);
    assert_eq!(decide(Rebuilding(barrier(60)), None, &other(59)), rebuild(59));
}

#[test]
fn sole_voter_does_not_rebuild_from_a_learner() {
    let learner = PeerLogState { voters: vec![[3].into()], ..follower(60) };
    assert_eq!(decide(LostState, None, &[learner]), Wait);
}
