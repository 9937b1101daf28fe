use super::*;
use crate::raft::types::{Node, RaftMembership};

fn membership(voters: &[NodeId]) -> RaftStoredMembership {
    let nodes: BTreeMap<NodeId, Node> = voters.iter().map(|id| (*id, Node::default())).collect();
    let membership = RaftMembership::new(vec![voters.iter().copied().collect()], nodes).unwrap();
    RaftStoredMembership::new(Some(log_id(0, 0)), membership)
}

fn log_state(term: u64, index: u64) -> PeerLogState {
    PeerLogState {
        last_log: Some(log_id(term, index)),
        term,
        membership: membership(&[1, 2, 3]),
        ..PeerLogState::default()
    }
}

fn leader(log_state: PeerLogState, confirmed: Option<RaftLogId>) -> PeerLogState {
    PeerLogState {
        leader_progress: Some(LeaderProgress { committed: log_state.last_log, acknowledged: confirmed }),
        ..log_state
    }
}

fn local(last_log: Option<RaftLogId>) -> LocalLogState {
    LocalLogState { id: 3, last_log, has_lost_state: false, has_timed_out: false }
}

fn decide(local: LocalLogState, results: [ProbeResult; 2]) -> AdmissionDecision {
    decide_admission(&local, &(1..).zip(results).collect())
}

const UNREACHABLE: ProbeResult = ProbeResult::Unreachable { failed_fast: true };
const TIMED_OUT: ProbeResult = ProbeResult::Unreachable { failed_fast: false };
const ADMIT_UNRESTRICTED: AdmissionDecision =
    AdmissionDecision::Admit { min_log_id: None, lost_vote_term: 0 };

#[test]
fn node_with_all_acknowledged_entries_is_admitted() {
    let last = Some(log_id(2, 50));
    let ahead = ProbeResult::Responded(leader(log_state(2, 80), last));
    assert_eq!(
        decide(local(last), [ahead, UNREACHABLE]),
        AdmissionDecision::Admit { min_log_id: Some(log_id(2, 80)), lost_vote_term: 0 }
    );
    let up_to_date = ProbeResult::Responded(leader(log_state(2, 50), last));
    assert_eq!(decide(local(last), [up_to_date, UNREACHABLE]), ADMIT_UNRESTRICTED);
}

#[test]
fn without_leader_node_defers_to_longest_log() {
    let last = Some(log_id(2, 50));
    let admitted = |least_log| AdmissionDecision::AdmitWithoutLeader { min_log_id: least_log };
    assert_eq!(decide(local(last), [UNREACHABLE, UNREACHABLE]), admitted(None));
    assert_eq!(decide(local(last), [ProbeResult::Responded(log_state(2, 40)), UNREACHABLE]), admitted(None));
    let ahead = ProbeResult::Responded(log_state(2, 60));
    assert_eq!(decide(local(last), [ahead.clone(), UNREACHABLE]), admitted(Some(log_id(2, 60))));
    assert_eq!(decide(local(last), [ahead.clone(), TIMED_OUT]), AdmissionDecision::Retry);
    let timed_out = LocalLogState { has_timed_out: true, ..local(last) };
    assert_eq!(decide(timed_out, [ahead, TIMED_OUT]), admitted(Some(log_id(2, 60))));
}

#[test]
fn stale_disk_requires_majority_excluding_self() {
    let older = local(Some(log_id(2, 50)));
    let leader_result = ProbeResult::Responded(leader(log_state(2, 80), Some(log_id(2, 70))));
    assert_eq!(
        decide(older, [leader_result.clone(), UNREACHABLE]),
        AdmissionDecision::LostState { missing: vec![2] }
    );
    assert_eq!(
        decide(older, [leader_result, ProbeResult::Responded(log_state(3, 60))]),
        AdmissionDecision::Admit { min_log_id: Some(log_id(3, 60)), lost_vote_term: 3 }
    );
}

#[test]
fn empty_disk_requires_majority_excluding_self() {
    for empty in [None, Some(log_id(0, 0))] {
        let lost_state = AdmissionDecision::LostState { missing: vec![1] };
        assert_eq!(decide(local(empty), [UNREACHABLE, ProbeResult::Responded(log_state(2, 60))]), lost_state);
        let other = PeerLogState { has_lost_state: true, ..log_state(2, 50) };
        assert_eq!(
            decide(local(empty), [ProbeResult::Responded(other), ProbeResult::Responded(log_state(2, 60))]),
            lost_state
        );
        let timed_out = LocalLogState { has_timed_out: true, ..local(empty) };
        assert_eq!(decide(timed_out, [UNREACHABLE, ProbeResult::Responded(log_state(2, 60))]), lost_state);
        assert_eq!(
            decide(
                local(empty),
                [ProbeResult::Responded(log_state(2, 50)), ProbeResult::Responded(log_state(2, 60))]
            ),
            AdmissionDecision::Admit { min_log_id: Some(log_id(2, 60)), lost_vote_term: 2 }
        );
    }
}

#[test]
fn only_a_node_with_lost_state_has_a_required_log() {
    let required = |last_log, acknowledged, follower| {
        let leader = ProbeResult::Responded(leader(log_state(2, 80), Some(log_id(2, acknowledged))));
        let (local, results) = (local(last_log), BTreeMap::from([(1, leader), (2, follower)]));
        required_log_id(&local, &decide_admission(&local, &results), &results)
    };
    let (last_log, follower) = (Some(log_id(2, 50)), || ProbeResult::Responded(log_state(2, 60)));
    assert_eq!(required(last_log, 50, follower()), None, "only lagging");
    assert_eq!(required(last_log, 70, UNREACHABLE), Some(log_id(2, 70)), "stale, and waiting");
    assert_eq!(required(last_log, 70, follower()), Some(log_id(2, 80)), "stale, and admitted");
    assert_eq!(required(None, 70, follower()), Some(log_id(2, 80)), "empty, and admitted");
}

#[test]
fn node_with_lost_state_never_bootstraps() {
    for last_log in [None, Some(log_id(2, 50))] {
        let lost_state = LocalLogState { has_lost_state: true, has_timed_out: true, ..local(last_log) };
        assert_eq!(
            decide(lost_state, [UNREACHABLE, UNREACHABLE]),
            AdmissionDecision::LostState { missing: vec![1, 2] }
        );
        let empty = ProbeResult::Responded(PeerLogState::default());
        assert_eq!(
            decide(lost_state, [empty, UNREACHABLE]),
            AdmissionDecision::LostState { missing: vec![1, 2] }
        );
    }
}

#[test]
fn one_peer_suffices_in_two_voter_cluster() {
    let other = PeerLogState { membership: membership(&[1, 3]), ..log_state(2, 60) };
    let results = BTreeMap::from([(1, ProbeResult::Responded(other))]);
    let admitted = AdmissionDecision::Admit { min_log_id: Some(log_id(2, 60)), lost_vote_term: 2 };
    assert_eq!(decide_admission(&local(None), &results), admitted);
}

#[test]
fn non_voter_skips_lost_state_check() {
    let alone = membership(&[1]);
    let other = ProbeResult::Responded(PeerLogState { membership: alone.clone(), ..log_state(2, 60) });
    assert_eq!(decide(local(None), [other, UNREACHABLE]), AdmissionDecision::NotVoter { membership: alone });
}

#[test]
fn bootstraps_only_if_no_peer_has_a_log() {
    let empty = ProbeResult::Responded(PeerLogState::default());
    let bootstrapping =
        ProbeResult::Responded(PeerLogState { last_log: Some(log_id(0, 0)), ..PeerLogState::default() });
    assert_eq!(
        decide(local(None), [empty.clone(), bootstrapping]),
        AdmissionDecision::NoCluster { unreachable: vec![] }
    );
    assert_eq!(decide(local(None), [empty.clone(), UNREACHABLE]), AdmissionDecision::Retry);
    let timed_out = LocalLogState { has_timed_out: true, ..local(None) };
    assert_eq!(
        decide(timed_out, [empty.clone(), UNREACHABLE]),
        AdmissionDecision::NoCluster { unreachable: vec![2] }
    );
    assert_eq!(
        decide(local(None), [empty, ProbeResult::OlderVersion]),
        AdmissionDecision::NoCluster { unreachable: vec![] }
    );
}

/// Happens when an address is reassigned or DNS resolves to the wrong host.
#[test]
fn ignores_node_from_another_cluster() {
    let cluster = |number| Some(ClusterId::new(number));
    let ours = ProbeResult::Responded(PeerLogState { cluster: cluster(1), ..log_state(2, 60) });
    let theirs = ProbeResult::Responded(PeerLogState { cluster: cluster(2), ..log_state(2, 60) });
    let decision = decide(local(None), [ours.clone(), theirs]);
    assert!(matches!(decision, AdmissionDecision::LostState { .. }), "{decision:?}");
    let unaware = ProbeResult::Responded(log_state(2, 60));
    assert_eq!(intact_peers_cluster_id(&(1..).zip([ours, unaware]).collect()), cluster(1));
}
