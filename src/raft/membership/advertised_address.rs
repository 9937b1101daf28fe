//! Updates this node's address in the membership after it restarts with a new one. Its peers cannot reach it
//! in that state, but it can reach them.

use std::sync::Arc;
use std::time::Duration;

use super::change::CHANGE_TIMEOUT;
use super::message::{MembershipChange, MembershipError};
use crate::raft::consensus::Consensus;
use crate::raft::peers::Peers;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(5);

impl Consensus {
    /// Requests that the leader record this node's configured address, unless the node is also reachable at
    /// the address in the membership. Runs until dropped.
    pub async fn reconcile_peer_address(&self, peers: &Arc<Peers>, own: &str) {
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
            if peers.describe_at(self.node_id(), &known).await.is_ok() {
                tracing::info!(
                    target: "rs_registry::raft::membership::own_address", known,
                    own,
                    "node is reachable at a membership address that differs from its peer_addr"
                );
                verified = Some(known);
                continue;
            }
            match self.request_address_change(peers, own).await {
                Ok(summary) => {
                    tracing::info!(target: "rs_registry::raft::membership::own_address", known, "{summary}")
                }
                Err(error) => {
                    let reason = error.to_string();
                    if reason != last_reason {
                        tracing::warn!(
                            target: "rs_registry::raft::membership::own_address", "this node is unreachable at its membership address {known}, and the update to \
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

    /// Sends the change to the leader. Tries every peer if the leader is unknown because it cannot reach us.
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
