use super::*;
use crate::raft::types::{Node, RaftMembership};

fn membership(voters: &[NodeId]) -> RaftStoredMembership {
    let nodes: BTreeMap<NodeId, Node> = voters.iter().map(|id| (*id, Node::default())).collect();
    let membership = RaftMembership::new(vec![voters.iter().copied().collect()], nodes).unwrap();
    RaftStoredMembership::new(Some(log_id(0, 0)), membership)
}

fn end(term: u64, index: u64) -> LogEnd {
    LogEnd {
        last_log: Some(log_id(term, index)),
        term,
        membership: membership(&[1, 2, 3]),
        ..LogEnd::default()
    }
}

fn leader(end: LogEnd, confirmed: Option<RaftLogId>) -> LogEnd {
    LogEnd { leads: Some(LeaderKnows { committed: end.last_log, confirmed }), ..end }
}

fn own(last_log: Option<RaftLogId>) -> Own {
    Own { id: 3, last_log, has_forgotten: false, is_patience_over: false }
}

fn judged(own: Own, answers: [Answer; 2]) -> Verdict {
    judge(&own, &(1..).zip(answers).collect())
}

const SILENT: Answer = Answer::Silent { failed_at_once: true };
const LATE: Answer = Answer::Silent { failed_at_once: false };
const AT_ONCE: Verdict = Verdict::Admit { least_log: None, forgotten_term: 0 };

#[test]
fn a_node_that_has_all_it_had_confirmed_goes_on() {
    let last = Some(log_id(2, 50));
    let ahead = Answer::Answered(leader(end(2, 80), last));
    assert_eq!(
        judged(own(last), [ahead, SILENT]),
        Verdict::Admit { least_log: Some(log_id(2, 80)), forgotten_term: 0 }
    );
    let level = Answer::Answered(leader(end(2, 50), last));
    assert_eq!(judged(own(last), [level, SILENT]), AT_ONCE);
}

#[test]
fn without_a_leader_the_longest_log_is_the_one_to_lead() {
    let last = Some(log_id(2, 50));
    let admitted = |least_log| Verdict::AdmitWithoutLeader { least_log };
    assert_eq!(judged(own(last), [SILENT, SILENT]), admitted(None));
    assert_eq!(judged(own(last), [Answer::Answered(end(2, 40)), SILENT]), admitted(None));
    let ahead = Answer::Answered(end(2, 60));
    assert_eq!(judged(own(last), [ahead.clone(), SILENT]), admitted(Some(log_id(2, 60))));
    assert_eq!(judged(own(last), [ahead.clone(), LATE]), Verdict::AskAgain);
    let patient = Own { is_patience_over: true, ..own(last) };
    assert_eq!(judged(patient, [ahead, LATE]), admitted(Some(log_id(2, 60))));
}

#[test]
fn a_node_with_an_older_disk_needs_a_majority_without_itself() {
    let older = own(Some(log_id(2, 50)));
    let knows = Answer::Answered(leader(end(2, 80), Some(log_id(2, 70))));
    assert_eq!(judged(older, [knows.clone(), SILENT]), Verdict::Forgotten { missing: vec![2] });
    assert_eq!(
        judged(older, [knows, Answer::Answered(end(3, 60))]),
        Verdict::Admit { least_log: Some(log_id(3, 60)), forgotten_term: 3 }
    );
}

#[test]
fn a_node_with_an_empty_disk_needs_a_majority_without_itself() {
    for empty in [None, Some(log_id(0, 0))] {
        let forgotten = Verdict::Forgotten { missing: vec![1] };
        assert_eq!(judged(own(empty), [SILENT, Answer::Answered(end(2, 60))]), forgotten);
        let other = LogEnd { has_forgotten: true, ..end(2, 50) };
        assert_eq!(judged(own(empty), [Answer::Answered(other), Answer::Answered(end(2, 60))]), forgotten);
        let patient = Own { is_patience_over: true, ..own(empty) };
        assert_eq!(judged(patient, [SILENT, Answer::Answered(end(2, 60))]), forgotten);
        assert_eq!(
            judged(own(empty), [Answer::Answered(end(2, 50)), Answer::Answered(end(2, 60))]),
            Verdict::Admit { least_log: Some(log_id(2, 60)), forgotten_term: 2 }
        );
    }
}

#[test]
fn a_node_that_has_forgotten_founds_nothing_when_the_others_are_gone() {
    for last_log in [None, Some(log_id(2, 50))] {
        let forgotten = Own { has_forgotten: true, is_patience_over: true, ..own(last_log) };
        assert_eq!(judged(forgotten, [SILENT, SILENT]), Verdict::Forgotten { missing: vec![1, 2] });
        let empty = Answer::Answered(LogEnd::default());
        assert_eq!(judged(forgotten, [empty, SILENT]), Verdict::Forgotten { missing: vec![1, 2] });
    }
}

#[test]
fn of_two_voters_the_other_one_is_enough() {
    let other = LogEnd { membership: membership(&[1, 3]), ..end(2, 60) };
    let answers = BTreeMap::from([(1, Answer::Answered(other))]);
    let admitted = Verdict::Admit { least_log: Some(log_id(2, 60)), forgotten_term: 2 };
    assert_eq!(judge(&own(None), &answers), admitted);
}

#[test]
fn who_is_no_voter_has_nothing_to_remember() {
    let alone = membership(&[1]);
    let other = Answer::Answered(LogEnd { membership: alone.clone(), ..end(2, 60) });
    assert_eq!(judged(own(None), [other, SILENT]), Verdict::NoVoter { membership: alone });
}

#[test]
fn a_cluster_is_founded_only_where_nobody_has_one() {
    let empty = Answer::Answered(LogEnd::default());
    let founding = Answer::Answered(LogEnd { last_log: Some(log_id(0, 0)), ..LogEnd::default() });
    assert_eq!(judged(own(None), [empty.clone(), founding]), Verdict::NoCluster { silent: vec![] });
    assert_eq!(judged(own(None), [empty.clone(), SILENT]), Verdict::AskAgain);
    let patient = Own { is_patience_over: true, ..own(None) };
    assert_eq!(judged(patient, [empty.clone(), SILENT]), Verdict::NoCluster { silent: vec![2] });
    assert_eq!(judged(own(None), [empty, Answer::OlderProgram]), Verdict::NoCluster { silent: vec![] });
}

/// Happens when an address is reassigned or DNS resolves to the wrong host.
#[test]
fn a_node_of_another_cluster_does_not_count() {
    let cluster = |number| Some(ClusterId::new(number));
    let ours = Answer::Answered(LogEnd { cluster: cluster(1), ..end(2, 60) });
    let theirs = Answer::Answered(LogEnd { cluster: cluster(2), ..end(2, 60) });
    let judged = judged(own(None), [ours.clone(), theirs]);
    assert!(matches!(judged, Verdict::Forgotten { .. }), "{judged:?}");
    let unaware = Answer::Answered(end(2, 60));
    assert_eq!(remembering_cluster(&(1..).zip([ours, unaware]).collect()), cluster(1));
}
