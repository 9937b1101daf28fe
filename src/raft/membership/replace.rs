//! Replaces a lost node with a new one. The leader adds the new node as a learner and, once it has caught up,
//! promotes it and removes the lost node in one joint consensus change (Raft thesis, §4.3).

use std::sync::Arc;
use std::time::Duration;

use rs_registry_core::cluster::StorageFormatRange;
use tonic::Request;

use super::change::await_commit;
use super::confirm::CONFIRM_TIMEOUT;
use super::message::MembershipError;
use super::rules::check_quorum;
use crate::peers::peer::join_response::Result as JoinResult;
use crate::peers::{Peers, peer};
use crate::raft::blockers::BlockerKind;
use crate::raft::consensus::{Consensus, Leader, MAX_CAUGHT_UP_LAG, RaftStatus, Role};
use crate::raft::types::{Node, NodeId};

const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// A node may be replaced only after it has not responded to the leader for this long.
const LOST_NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// The leader's next step for the new node.
#[derive(Debug, PartialEq, Eq)]
enum ReplacementStep {
    AddLearner,
    Wait(String),
    ChangeVoters,
    Joined,
    Reject(String),
}

/// Sends join requests to each peer in turn until this node has replaced voter `replaces`. Call on every
/// start; returns immediately if the replacement is complete.
pub async fn replace_lost_node(consensus: &Consensus, peers: &Peers, peer_addr: &str, replaces: NodeId) {
    let formats = consensus.formats();
    let request = peer::JoinRequest {
        node_id: consensus.node_id(),
        peer_addr: peer_addr.to_owned(),
        replaces,
        oldest_format: formats.oldest().to_stored(),
        newest_format: formats.newest().to_stored(),
    };
    let mut last_reason = "no response from a leader yet".to_owned();
    loop {
        if has_joined(&consensus.status(), consensus.node_id(), replaces) {
            consensus.blockers().clear(BlockerKind::CannotJoin);
            return;
        }
        // Suppresses the diagnosis that advises operators to add the node manually.
        consensus.blockers().set_unlogged(
            BlockerKind::CannotJoin,
            format!("node {} has not replaced node {replaces} yet: {last_reason}", request.node_id),
        );
        // The leader may have joined after `initial_cluster` was written.
        peers.discover_members().await;
        for (id, connection) in peers.connections() {
            let call = async {
                let mut client = connection.client().await.ok()?;
                client.join(Request::new(request.clone())).await.ok()?.into_inner().result
            };
            let result = tokio::time::timeout(REQUEST_TIMEOUT, call).await;
            match result.ok().flatten() {
                Some(JoinResult::Joined(_)) => {
                    consensus.blockers().clear(BlockerKind::CannotJoin);
                    return tracing::info!(replaces, "this node is now a voter");
                }
                // Keep retrying: an operator may fix the cause.
                Some(JoinResult::Refused(reason)) if reason != last_reason => {
                    tracing::error!(leader = id, replaces, "join request rejected: {reason}");
                    last_reason = reason;
                }
                Some(JoinResult::NotYet(reason)) if reason != last_reason => {
                    tracing::info!(leader = id, "joining: {reason}");
                    last_reason = reason;
                }
                Some(_) => {}
                None => connection.reset(),
            }
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

impl Consensus {
    /// Handles a join request on the leader by advancing the replacement one step.
    pub async fn handle_join(&self, peers: &Arc<Peers>, request: peer::JoinRequest) -> peer::JoinResponse {
        let peers = peers.clone();
        let result = match self.leader() {
            Leader::ThisNode if self.knows_leader() => {
                let outcome = self
                    .change_queue
                    .run(move |consensus| async move { consensus.advance_replacement(&peers, request).await })
                    .await;
                outcome.unwrap_or_else(|error| JoinResult::NotYet(MembershipError::from(error).to_string()))
            }
            _ => JoinResult::NotLeader(true),
        };
        peer::JoinResponse { result: Some(result) }
    }

    async fn advance_replacement(&self, peers: &Peers, request: peer::JoinRequest) -> JoinResult {
        let peer::JoinRequest { node_id, peer_addr, replaces, oldest_format, newest_format } = request;
        let formats = StorageFormatRange::from_stored(oldest_format, newest_format);
        if let Err(error) = formats.check("the cluster", self.machine().format()) {
            return JoinResult::Refused(error.to_string());
        }
        let planned = self.confirm_plan(CONFIRM_TIMEOUT, |status| {
            match next_step(status, node_id, &peer_addr, replaces) {
                ReplacementStep::ChangeVoters => Ok(ReplacementStep::ChangeVoters),
                // No other step affects the quorum, so it needs no confirmation.
                step => Err(step),
            }
        });
        let (Ok(step) | Err(step)) = planned.await;
        let changed = match step {
            ReplacementStep::Joined => return JoinResult::Joined(true),
            ReplacementStep::Reject(reason) => {
                tracing::debug!(node_id, replaces, "rejected join request: {reason}");
                return JoinResult::Refused(reason);
            }
            ReplacementStep::Wait(reason) => return JoinResult::NotYet(reason),
            ReplacementStep::AddLearner => {
                if let Err(error) =
                    self.check_new_member(peers, node_id, &peer_addr, "check its peer_addr").await
                {
                    return JoinResult::Refused(error.to_string());
                }
                tracing::info!(node_id, replaces, peer_addr, "adding replacement node as a learner");
                await_commit(self.raft.add_learner(node_id, Node { peer_addr }, false)).await
            }
            ReplacementStep::ChangeVoters => {
                tracing::info!(node_id, replaces, "promoting replacement node and removing lost node");
                self.change_voters(Some(node_id), Some(replaces)).await
            }
        };
        match changed {
            Ok(()) => JoinResult::NotYet("membership changed".to_owned()),
            // Another change is in progress, or leadership was lost. The node will retry.
            Err(error) => JoinResult::NotYet(error.to_string()),
        }
    }
}

/// While both nodes are voters the joint change is incomplete; the leader that started it may have failed.
fn has_joined(status: &RaftStatus, node_id: NodeId, replaces: NodeId) -> bool {
    status.voters.contains(&node_id) && !status.voters.contains(&replaces)
}

fn next_step(status: &RaftStatus, node_id: NodeId, peer_addr: &str, replaces: NodeId) -> ReplacementStep {
    if status.role != Role::Leader {
        return ReplacementStep::Wait("leader change in progress".to_owned());
    }
    match status.nodes.get(&node_id) {
        Some(node) if node.peer_addr != peer_addr => {
            return ReplacementStep::Reject(format!(
                "node {node_id} is already a member at {}",
                node.peer_addr
            ));
        }
        Some(_) if has_joined(status, node_id, replaces) => return ReplacementStep::Joined,
        Some(_) if status.voters.contains(&node_id) => return swap_voters(status, node_id, replaces),
        Some(_) => {}
        None => {
            let highest = status.nodes.keys().max().copied().unwrap_or(0);
            if node_id <= highest {
                return ReplacementStep::Reject(format!(
                    "node ID {node_id} may have been used before and cannot be reused; choose one above \
                     {highest}"
                ));
            }
        }
    }
    if !status.voters.contains(&replaces) {
        return ReplacementStep::Reject(format!("cannot replace node {replaces}: it is not a voter"));
    }
    let last_ack = status.last_ack.get(&replaces).copied().flatten();
    if status.leader_id == Some(replaces) || last_ack.is_some_and(|ago| ago < LOST_NODE_TIMEOUT) {
        return ReplacementStep::Reject(format!(
            "node {replaces} is still responding; stop it permanently first"
        ));
    }
    if status.since_last_vote < LOST_NODE_TIMEOUT {
        return ReplacementStep::Wait(format!("the new leader is checking whether node {replaces} responds"));
    }
    if !status.nodes.contains_key(&node_id) {
        return ReplacementStep::AddLearner;
    }
    let matched = status.matched.get(&node_id).copied().unwrap_or(0);
    // In a short log, a node without any entry is within the allowed lag.
    if status.is_responsive(node_id) && matched + MAX_CAUGHT_UP_LAG >= status.last_log_index {
        swap_voters(status, node_id, replaces)
    } else {
        ReplacementStep::Wait("catching up with the leader".to_owned())
    }
}

fn swap_voters(status: &RaftStatus, node_id: NodeId, replaces: NodeId) -> ReplacementStep {
    let mut voters = status.voters.clone();
    voters.insert(node_id);
    voters.remove(&replaces);
    match check_quorum(status, &voters) {
        Ok(()) => ReplacementStep::ChangeVoters,
        Err(reason) => ReplacementStep::Wait(reason),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    const ADDR: &str = "d:1";

    /// Node 1 is leader, node 2 is responsive, node 3 is lost, and the last index is 5,000.
    fn status() -> RaftStatus {
        let node = |addr: &str| Node { peer_addr: addr.to_owned() };
        RaftStatus {
            learners: BTreeSet::new(),
            nodes: BTreeMap::from([(1, node("a:1")), (2, node("b:1")), (3, node("c:1"))]),
            matched: BTreeMap::from([(2, 5000), (3, 200)]),
            last_ack: BTreeMap::from([
                (2, Some(Duration::from_millis(20))),
                (3, Some(Duration::from_secs(60))),
            ]),
            response_timeout: Duration::from_secs(1),
            distances: BTreeMap::new(),
            last_contact: Duration::ZERO,
            ..crate::raft::membership::rules::tests::status()
        }
    }

    fn with_learner(matched: u64) -> RaftStatus {
        let mut status = status();
        status.nodes.insert(4, Node { peer_addr: ADDR.to_owned() });
        status.learners.insert(4);
        status.matched.insert(4, matched);
        status.last_ack.insert(4, Some(Duration::ZERO));
        status
    }

    fn rejection(status: &RaftStatus, node_id: NodeId, replaces: NodeId) -> String {
        match next_step(status, node_id, ADDR, replaces) {
            ReplacementStep::Reject(reason) => reason,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_new_node_catches_up_before_it_votes() {
        assert_eq!(next_step(&status(), 4, ADDR, 3), ReplacementStep::AddLearner);
        assert!(matches!(next_step(&with_learner(0), 4, ADDR, 3), ReplacementStep::Wait(_)));
        assert_eq!(next_step(&with_learner(4500), 4, ADDR, 3), ReplacementStep::ChangeVoters);
        let mut joined = with_learner(5000);
        joined.voters = BTreeSet::from([1, 2, 4]);
        assert_eq!(next_step(&joined, 4, ADDR, 3), ReplacementStep::Joined);
    }

    #[test]
    fn node_that_never_responded_does_not_vote_in_a_new_cluster() {
        let mut status = RaftStatus { last_log_index: 20, ..with_learner(0) };
        status.last_ack.insert(4, None);
        assert!(matches!(next_step(&status, 4, ADDR, 3), ReplacementStep::Wait(_)));
    }

    #[test]
    fn interrupted_joint_change_is_completed() {
        let mut joint = with_learner(5000);
        joint.voters.insert(4);
        assert_eq!(next_step(&joint, 4, ADDR, 3), ReplacementStep::ChangeVoters);
        // The change completes even if the lost node has come back.
        joint.last_ack.insert(3, Some(Duration::ZERO));
        assert_eq!(next_step(&joint, 4, ADDR, 3), ReplacementStep::ChangeVoters);
    }

    #[test]
    fn replacement_that_was_promoted_manually_waits_for_a_quorum() {
        let mut status = with_learner(5000);
        status.voters.extend([4, 5]);
        status.last_ack.extend([(2, None), (3, Some(Duration::ZERO))]);
        assert!(matches!(next_step(&status, 4, ADDR, 3), ReplacementStep::Wait(_)));
    }

    #[test]
    fn responsive_node_is_not_replaced() {
        assert!(rejection(&status(), 4, 2).contains("still responding"));
        assert!(rejection(&status(), 4, 1).contains("still responding"));
        let mut never = status();
        never.last_ack.insert(3, None);
        assert_eq!(next_step(&never, 4, ADDR, 3), ReplacementStep::AddLearner);
    }

    #[test]
    fn new_leader_gives_a_node_time_to_respond_before_replacing_it() {
        for (mut status, step) in
            [(status(), ReplacementStep::AddLearner), (with_learner(5000), ReplacementStep::ChangeVoters)]
        {
            status.last_ack.insert(3, None);
            status.since_last_vote = Duration::from_millis(2900);
            assert!(matches!(next_step(&status, 4, ADDR, 3), ReplacementStep::Wait(_)));
            status.since_last_vote = Duration::from_secs(3);
            assert_eq!(next_step(&status, 4, ADDR, 3), step);
        }
    }

    #[test]
    fn node_ids_are_never_reused() {
        let mut gap = status();
        gap.nodes.insert(7, Node::default());
        assert!(rejection(&gap, 4, 3).contains("above 7"));
        assert!(rejection(&status(), 3, 2).contains("is already a member"));
        assert!(rejection(&status(), 4, 9).contains("not a voter"));
    }
}
