//! Keeps this node's own membership entry current: joins as a learner automatically, and updates its address.
//!
//! After a restart with a new address, its peers cannot reach it, but it can reach them.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::change::CHANGE_TIMEOUT;
use super::message::{MembershipChange, MembershipError};
use crate::peers::{NodeReport, Peers};
use crate::raft::blockers::BlockerKind;
use crate::raft::consensus::Consensus;
use crate::raft::types::NodeId;

const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Allows time for the leader to process earlier membership changes first.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Requests that the leader add this node, retrying until it is a member. `initial` lists the nodes in
/// `initial_cluster`. Call on every start, after admission. Returns immediately if the node has been a member
/// before, because it may have been removed deliberately.
pub async fn auto_join(
    consensus: &Consensus,
    peers: &Peers,
    peer_addr: &str,
    initial: impl IntoIterator<Item = NodeId>,
) {
    let node_id = consensus.node_id();
    let lower_ids: BTreeSet<NodeId> = initial.into_iter().filter(|id| *id < node_id).collect();
    if !consensus.status().nodes.is_empty() {
        return;
    }
    let change = MembershipChange::AddLearner { node_id, peer_addr: peer_addr.to_owned() };
    while !consensus.status().nodes.contains_key(&node_id) {
        peers.discover_members().await;
        let rejection = match join_target(peers.latest_report().as_ref(), &lower_ids) {
            Ok(Some(leader)) => match peers.change_membership(leader, &change, REQUEST_TIMEOUT).await {
                Err(MembershipError::Rejected(reason)) => Some(reason),
                // Retry if there is no leader or the outcome is unknown.
                Ok(_) | Err(_) => None,
            },
            Ok(None) => None,
            Err(reason) => Some(reason),
        };
        if let Some(reason) = rejection {
            consensus.blockers().set(
                BlockerKind::CannotJoin,
                format!("node {node_id} cannot auto-join the cluster yet: {reason}"),
            );
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    consensus.blockers().clear(BlockerKind::CannotJoin);
}

/// Returns the leader, if any. Nodes must join in ID order, so this fails until all `lower_ids` are members.
fn join_target(latest: Option<&NodeReport>, lower_ids: &BTreeSet<NodeId>) -> Result<Option<NodeId>, String> {
    let Some(latest) = latest else {
        return Ok(None);
    };
    match lower_ids.iter().find(|id| !latest.members.contains_key(id)) {
        None => Ok(latest.leader_id),
        Some(id) => Err(format!(
            "node {id}, also listed in initial_cluster, is not a member yet, and nodes join in ID order; \
             start node {id}, or remove it from initial_cluster"
        )),
    }
}

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(5);

impl Consensus {
    /// Requests that the leader record this node's configured address, unless the node is also reachable at
    /// the address in the membership. Runs until dropped.
    pub async fn reconcile_peer_address(&self, peers: &Arc<Peers>, own: &str) {
        // Determined once, because an operator can promote another voter before the first check.
        let loopback = self.initial_loopback_address().await;
        let mut verified = None;
        let mut last_reason = String::new();
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let known = self.addresses.get(self.node_id()).filter(|known| known != own);
            if known == verified {
                continue;
            }
            let Some(known) = known else {
                verified = None;
                continue;
            };
            if loopback.as_ref() != Some(&known) && peers.describe_at(self.node_id(), &known).await.is_ok() {
                tracing::info!(
                    known,
                    own,
                    "node is reachable at a membership address that differs from its peer_addr"
                );
                verified = Some(known);
                continue;
            }
            match self.request_address_change(peers, own).await {
                Ok(summary) => {
                    tracing::info!(known, "{summary}")
                }
                Err(error) => {
                    let reason = error.to_string();
                    if reason != last_reason {
                        tracing::warn!(
                            "this node is unreachable at its membership address {known}, and the update to \
                             its peer_addr {own} failed: {reason}; if this persists, run rs-registry \
                             cluster set-address {}={own}",
                            self.node_id()
                        );
                        last_reason = reason;
                    }
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Waits for the first membership, and returns this node's address in it if it is the only voter and that is
    /// a loopback address. Such a node may still reach itself there, but members on other hosts could not.
    async fn initial_loopback_address(&self) -> Option<String> {
        const POLL_INTERVAL: Duration = Duration::from_millis(20);
        while self.status().voters.is_empty() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let status = self.status();
        let is_loopback =
            |addr: &String| addr.parse::<SocketAddr>().is_ok_and(|addr| addr.ip().is_loopback());
        let address =
            status.nodes.get(&self.node_id()).map(|node| node.peer_addr.clone()).filter(is_loopback);
        address.filter(|_| status.voters.iter().eq([&self.node_id()]))
    }

    /// Sends the change to the leader. Tries every peer if the leader is unknown, as when it cannot reach us.
    async fn request_address_change(&self, peers: &Arc<Peers>, own: &str) -> Result<String, MembershipError> {
        let change = MembershipChange::SetAddress { node_id: self.node_id(), peer_addr: own.to_owned() };
        if self.knows_leader() {
            return self.change_membership(peers, &change).await;
        }
        for id in peers.connections().into_keys() {
            match peers.change_membership(id, &change, CHANGE_TIMEOUT * 2).await {
                Err(MembershipError::NoLeader) => {}
                changed => return changed,
            }
        }
        Err(MembershipError::NoLeader)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn nodes_join_in_id_order() {
        let members = [1, 2, 3].map(|id| (id, format!("node{id}:9761")));
        let latest =
            NodeReport { leader_id: Some(2), members: BTreeMap::from(members), ..NodeReport::default() };
        assert_eq!(join_target(Some(&latest), &BTreeSet::from([1, 2, 3])), Ok(Some(2)));
        let reason =
            join_target(Some(&latest), &BTreeSet::from([1, 2, 3, 4])).expect_err("node 4 must join first");
        assert!(reason.starts_with("node 4,"), "{reason}");
        assert_eq!(join_target(None, &BTreeSet::from([1])), Ok(None));
    }
}
