use std::collections::BTreeMap;
use std::time::Duration;

use super::*;
use crate::raft::consensus::Role;
use crate::raft::types::Node;

const RECENT_ACK: Option<Duration> = Some(Duration::from_millis(20));
const STALE_ACK: Option<Duration> = Some(Duration::from_secs(60));

/// Voters 1 (the leader), 2 and 3, and learner 4. All are responsive and caught up to about index 5,000.
pub(in crate::raft::membership) fn status() -> RaftStatus {
    let node = |id: NodeId| (id, Node { peer_addr: format!("n{id}:1") });
    RaftStatus {
        node_id: 1,
        role: Role::Leader,
        term: 4,
        leader_id: Some(1),
        last_log_index: 5000,
        committed_index: 5000,
        applied_index: 5000,
        applied_term: 0,
        snapshot_index: 0,
        purged_index: 0,
        membership_index: 0,
        voters: BTreeSet::from([1, 2, 3]),
        learners: BTreeSet::from([4]),
        nodes: (1..=4).map(node).collect(),
        matched: BTreeMap::from([(2, 5000), (3, 4990), (4, 5000)]),
        last_ack: BTreeMap::from([(2, RECENT_ACK), (3, RECENT_ACK), (4, RECENT_ACK)]),
        since_last_vote: Duration::from_secs(600),
        response_timeout: Duration::from_secs(1),
        distances: BTreeMap::new(),
        last_contact: Duration::ZERO,
    }
}

fn status_with(change: impl FnOnce(&mut RaftStatus)) -> RaftStatus {
    let mut status = status();
    change(&mut status);
    status
}

fn plan(status: &RaftStatus, change: MembershipChange) -> MembershipAction {
    plan_change(status, &change).expect("change should be accepted")
}

fn rejection(status: &RaftStatus, change: MembershipChange) -> String {
    plan_change(status, &change).expect_err("change should be rejected")
}

fn add(node_id: NodeId, peer_addr: &str) -> MembershipChange {
    MembershipChange::AddLearner { node_id, peer_addr: peer_addr.to_owned() }
}

fn promote(node_id: NodeId) -> MembershipChange {
    MembershipChange::Promote { node_id }
}

fn remove(node_id: NodeId) -> MembershipChange {
    MembershipChange::Remove { node_id }
}

fn transfer(to: Option<NodeId>) -> MembershipChange {
    MembershipChange::TransferLeader { to }
}

#[test]
fn new_learner_requires_unique_id_and_address() {
    assert_eq!(plan(&status(), add(5, "n5:1")), MembershipAction::AddLearner(5, "n5:1".to_owned()));
    assert!(matches!(plan(&status(), add(4, "n4:1")), MembershipAction::NoOp(_)));
    assert!(rejection(&status(), add(4, "elsewhere:1")).contains("at n4:1"));
    assert!(rejection(&status(), add(5, "n3:1")).contains("n3:1 is already used by node 3"));
    let gap = status_with(|it| {
        it.nodes.remove(&2);
    });
    assert!(rejection(&gap, add(2, "n2:2")).contains("choose one above 4"));
}

#[test]
fn promotion_requires_responsive_caught_up_learner() {
    assert_eq!(plan(&status(), promote(4)), MembershipAction::AddVoter(4));
    assert!(matches!(plan(&status(), promote(3)), MembershipAction::NoOp(_)));
    assert!(rejection(&status(), promote(5)).contains("is not a member"));
    let unresponsive = status_with(|it| {
        it.last_ack.insert(4, STALE_ACK);
    });
    assert!(rejection(&unresponsive, promote(4)).contains("is not responding"));
    let never = status_with(|it| {
        it.last_ack.insert(4, None);
    });
    assert!(rejection(&never, promote(4)).contains("is not responding"));
    let behind = status_with(|it| {
        it.matched.insert(4, 3999);
    });
    assert!(rejection(&behind, promote(4)).contains("1001 log entries behind"));
    let unknown = status_with(|it| {
        it.matched.remove(&4);
    });
    assert!(rejection(&unknown, promote(4)).contains("5000 log entries behind"));
}

/// The quorum of four voters is three.
#[test]
fn adding_a_voter_requires_a_quorum_of_the_new_config() {
    let one_down = status_with(|it| {
        it.last_ack.insert(3, STALE_ACK);
    });
    assert_eq!(plan(&one_down, promote(4)), MembershipAction::AddVoter(4));
    let two_down = status_with(|it| {
        it.last_ack.insert(3, STALE_ACK);
        it.last_ack.insert(2, None);
    });
    let reason = rejection(&two_down, promote(4));
    assert!(reason.contains("2 of 4 voters responding, but a quorum is 3"), "{reason}");
    assert!(reason.contains("node 2, 3 first"), "{reason}");
}

#[test]
fn removal_must_preserve_quorum() {
    assert_eq!(plan(&status(), remove(3)), MembershipAction::RemoveVoter(3));
    assert_eq!(plan(&status(), remove(4)), MembershipAction::RemoveLearner(4));
    assert!(matches!(plan(&status(), remove(9)), MembershipAction::NoOp(_)));
    assert!(rejection(&status(), remove(1)).contains("transfer-leader"));

    let one_down = status_with(|it| {
        it.last_ack.insert(3, STALE_ACK);
    });
    assert_eq!(plan(&one_down, remove(3)), MembershipAction::RemoveVoter(3), "the failed voter is removable");
    let reason = rejection(&one_down, remove(2));
    assert!(reason.contains("1 of 2 voters responding"), "{reason}");
    assert!(reason.contains("replace node 3 first"), "{reason}");
    // Learners do not count toward the quorum.
    let learner_down = status_with(|it| {
        it.last_ack.insert(4, None);
    });
    assert_eq!(plan(&learner_down, remove(4)), MembershipAction::RemoveLearner(4));
}

#[test]
fn set_address_requires_unused_address() {
    let move_to =
        |node_id, peer_addr: &str| MembershipChange::SetAddress { node_id, peer_addr: peer_addr.to_owned() };
    assert_eq!(plan(&status(), move_to(3, "n3:2")), MembershipAction::SetAddress(3, "n3:2".to_owned()));
    assert!(matches!(plan(&status(), move_to(3, "n3:1")), MembershipAction::NoOp(_)));
    assert!(rejection(&status(), move_to(3, "n2:1")).contains("n2:1 is already used by node 2"));
    assert!(rejection(&status(), move_to(5, "n5:1")).contains("not a member"));
}

#[test]
fn last_voter_cannot_be_removed() {
    let alone = status_with(|it| it.voters = BTreeSet::from([1]));
    assert!(rejection(&alone, remove(1)).contains("the only voter"));
}

#[test]
fn transfer_requires_responsive_caught_up_voter() {
    assert_eq!(plan(&status(), transfer(Some(3))), MembershipAction::TransferTo(3));
    assert_eq!(plan(&status(), transfer(None)), MembershipAction::TransferTo(2), "most up-to-date voter");
    assert!(matches!(plan(&status(), transfer(Some(1))), MembershipAction::NoOp(_)));
    assert!(rejection(&status(), transfer(Some(4))).contains("not a voter"));
    let down = status_with(|it| {
        it.last_ack.insert(2, STALE_ACK);
    });
    assert!(rejection(&down, transfer(Some(2))).contains("is not responding"));
    assert_eq!(plan(&down, transfer(None)), MembershipAction::TransferTo(3));
    let behind = status_with(|it| {
        it.matched.insert(3, 10);
    });
    assert!(rejection(&behind, transfer(Some(3))).contains("not caught up"));
    let alone = status_with(|it| it.last_ack.clear());
    assert!(rejection(&alone, transfer(None)).contains("no other voter"));
}

#[test]
fn voter_change_requires_a_quorum_of_the_current_voters() {
    let one_of_two = status_with(|status| {
        status.voters.remove(&3);
        status.last_ack.insert(2, STALE_ACK);
    });
    for change in [remove(2), promote(4)] {
        assert!(rejection(&one_of_two, change).contains("1 of 2 current voters"));
    }
}
