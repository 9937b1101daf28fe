//! Validates membership changes on the leader, rejecting any that would cause quorum loss.

use std::collections::BTreeSet;

use super::message::MembershipChange;
use crate::raft::consensus::{MAX_CAUGHT_UP_LAG, RaftStatus};
use crate::raft::types::NodeId;

/// The action that implements a membership change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MembershipAction {
    /// The membership is already as requested. Holds the message for the operator.
    NoOp(String),
    AddLearner(NodeId, String),
    AddVoter(NodeId),
    RemoveVoter(NodeId),
    RemoveLearner(NodeId),
    SetAddress(NodeId, String),
    TransferTo(NodeId),
}

/// Returns the action for a change, or the reason for rejecting it.
pub(crate) fn plan_change(
    status: &RaftStatus,
    change: &MembershipChange,
) -> Result<MembershipAction, String> {
    match change {
        MembershipChange::AddLearner { node_id, peer_addr } => add_learner(status, *node_id, peer_addr),
        MembershipChange::Promote { node_id } => promote(status, *node_id),
        MembershipChange::Remove { node_id } => remove(status, *node_id),
        MembershipChange::SetAddress { node_id, peer_addr } => set_address(status, *node_id, peer_addr),
        MembershipChange::TransferLeader { to } => transfer(status, *to),
    }
}

fn add_learner(status: &RaftStatus, node_id: NodeId, peer_addr: &str) -> Result<MembershipAction, String> {
    if let Some(node) = status.nodes.get(&node_id) {
        if node.peer_addr == peer_addr {
            return Ok(MembershipAction::NoOp(format!("node {node_id} is already a member")));
        }
        return Err(format!("node {node_id} is already a member at {}", node.peer_addr));
    }
    check_address_is_free(status, peer_addr)?;
    let highest = status.nodes.keys().max().copied().unwrap_or(0);
    if node_id <= highest {
        return Err(format!(
            "node ID {node_id} may have been used before and cannot be reused; choose one above {highest}"
        ));
    }
    Ok(MembershipAction::AddLearner(node_id, peer_addr.to_owned()))
}

fn promote(status: &RaftStatus, node_id: NodeId) -> Result<MembershipAction, String> {
    if status.voters.contains(&node_id) {
        return Ok(MembershipAction::NoOp(format!("node {node_id} is already a voter")));
    }
    if !status.nodes.contains_key(&node_id) {
        return Err(format!("node {node_id} is not a member; add it as a learner first"));
    }
    if !status.is_responsive(node_id) {
        return Err(format!("node {node_id} is not responding; promoting it would reduce fault tolerance"));
    }
    let lag = status.last_log_index.saturating_sub(status.matched.get(&node_id).copied().unwrap_or(0));
    if lag > MAX_CAUGHT_UP_LAG {
        return Err(format!("node {node_id} is {lag} log entries behind; wait until it has caught up"));
    }
    let mut voters = status.voters.clone();
    voters.insert(node_id);
    check_joint_quorum(status, &voters)?;
    Ok(MembershipAction::AddVoter(node_id))
}

fn remove(status: &RaftStatus, node_id: NodeId) -> Result<MembershipAction, String> {
    if !status.nodes.contains_key(&node_id) {
        let members: Vec<String> = status.nodes.keys().map(NodeId::to_string).collect();
        return Ok(MembershipAction::NoOp(format!(
            "node {node_id} is not a member; current members: {}",
            members.join(", ")
        )));
    }
    if !status.voters.contains(&node_id) {
        return Ok(MembershipAction::RemoveLearner(node_id));
    }
    let mut voters = status.voters.clone();
    voters.remove(&node_id);
    if voters.is_empty() {
        return Err(format!("cannot remove node {node_id}: it is the only voter"));
    }
    check_joint_quorum(status, &voters)?;
    if node_id == status.node_id {
        return Err(format!("node {node_id} is the leader; run transfer-leader first"));
    }
    Ok(MembershipAction::RemoveVoter(node_id))
}

fn set_address(status: &RaftStatus, node_id: NodeId, peer_addr: &str) -> Result<MembershipAction, String> {
    match status.nodes.get(&node_id) {
        None => return Err(format!("node {node_id} is not a member; add it as a learner first")),
        Some(node) if node.peer_addr == peer_addr => {
            return Ok(MembershipAction::NoOp(format!(
                "node {node_id} already has peer address {peer_addr}"
            )));
        }
        Some(_) => {}
    }
    check_address_is_free(status, peer_addr)?;
    Ok(MembershipAction::SetAddress(node_id, peer_addr.to_owned()))
}

fn check_address_is_free(status: &RaftStatus, peer_addr: &str) -> Result<(), String> {
    match status.nodes.iter().find(|(_, node)| node.peer_addr == peer_addr) {
        Some((other, _)) => Err(format!("address {peer_addr} is already used by node {other}")),
        None => Ok(()),
    }
}

fn transfer(status: &RaftStatus, to: Option<NodeId>) -> Result<MembershipAction, String> {
    match to {
        Some(to) if to == status.node_id => {
            Ok(MembershipAction::NoOp(format!("node {to} is already the leader")))
        }
        Some(to) if !status.voters.contains(&to) => Err(format!("node {to} is not a voter")),
        Some(to) if !can_lead(status, to) => Err(format!("node {to} is not responding or has not caught up")),
        Some(to) => Ok(MembershipAction::TransferTo(to)),
        None => best_successor(status).map(MembershipAction::TransferTo),
    }
}

pub(super) fn best_successor(status: &RaftStatus) -> Result<NodeId, String> {
    let others = status.voters.iter().copied().filter(|id| *id != status.node_id && can_lead(status, *id));
    let most_up_to_date = others.max_by_key(|id| status.matched.get(id).copied());
    most_up_to_date.ok_or_else(|| "no other voter is responding and caught up".to_owned())
}

fn can_lead(status: &RaftStatus, node_id: NodeId) -> bool {
    let matched = status.matched.get(&node_id).copied().unwrap_or(0);
    status.is_responsive(node_id) && matched + MAX_CAUGHT_UP_LAG >= status.last_log_index
}

/// Checks that a change to `new_voters` can commit. Joint consensus needs a quorum of the current voters too.
fn check_joint_quorum(status: &RaftStatus, new_voters: &BTreeSet<NodeId>) -> Result<(), String> {
    check_quorum(status, new_voters)?;
    let responsive = status.voters.iter().filter(|id| status.is_responsive(**id)).count();
    if responsive > status.voters.len() / 2 {
        return Ok(());
    }
    Err(format!(
        "the change cannot commit with {responsive} of {} current voters responding; restore the quorum first",
        status.voters.len()
    ))
}

/// Checks that a quorum of `voters` is currently responsive.
pub(super) fn check_quorum(status: &RaftStatus, voters: &BTreeSet<NodeId>) -> Result<(), String> {
    let unresponsive: Vec<String> =
        voters.iter().filter(|id| !status.is_responsive(**id)).map(NodeId::to_string).collect();
    let (responsive, quorum) = (voters.len() - unresponsive.len(), voters.len() / 2 + 1);
    if responsive >= quorum {
        return Ok(());
    }
    Err(format!(
        "the change would leave {responsive} of {} voters responding, but a quorum is {quorum}; bring back or \
         replace node {} first",
        voters.len(),
        unresponsive.join(", ")
    ))
}

#[cfg(test)]
pub(super) mod tests;
