//! Checks the configurations of the nodes that a membership change affects, which only those nodes can report.

use std::time::Duration;

use tokio::time::Instant;

use super::message::MembershipError;
use crate::peers::{PeerDescription, Peers};
use crate::quota::check_new_member_quota;
use crate::raft::admission::decision::can_split_cluster;
use crate::raft::consensus::Consensus;
use crate::raft::types::NodeId;

/// How long a new node may take to respond, and how often it is probed.
const NODE_START_TIMEOUT: Duration = Duration::from_secs(3);
const PROBE_INTERVAL: Duration = Duration::from_millis(250);

impl Consensus {
    /// Checks that the node is reachable at `peer_addr`. Retries briefly, because it may have just started.
    pub(super) async fn check_node_reachable(
        &self,
        peers: &Peers,
        node_id: NodeId,
        peer_addr: &str,
        remedy: &str,
    ) -> Result<PeerDescription, MembershipError> {
        let deadline = Instant::now() + NODE_START_TIMEOUT;
        loop {
            match peers.describe_at(node_id, peer_addr).await {
                Ok(description) => {
                    let supported = description.check_supported(node_id);
                    supported.map_err(|error| MembershipError::Rejected(error.to_string()))?;
                    let checked = description.formats.check("the cluster", self.machine().format());
                    checked.map_err(|error| MembershipError::Rejected(format!("node {node_id}: {error}")))?;
                    return Ok(description);
                }
                Err(_) if Instant::now() < deadline => tokio::time::sleep(PROBE_INTERVAL).await,
                Err(error) => {
                    return Err(MembershipError::Rejected(format!(
                        "node {node_id} of this cluster is unreachable at {peer_addr} ({error}); {remedy}"
                    )));
                }
            }
        }
    }

    /// Checks that a node can become a learner: it is reachable, and its quota has room for the registry.
    pub(super) async fn check_new_member(
        &self,
        peers: &Peers,
        node_id: NodeId,
        peer_addr: &str,
        remedy: &str,
    ) -> Result<(), MembershipError> {
        let description = self.check_node_reachable(peers, node_id, peer_addr, remedy).await?;
        let Some(quota) = description.max_registry_bytes else { return Ok(()) };
        let peer_quotas = peers.quotas().into_iter().map(|(_, quota)| quota);
        let enforced = peer_quotas.fold(self.max_registry_bytes, u64::min);
        check_new_member_quota(&self.machine().view(), enforced, quota)
            .map_err(|error| MembershipError::Rejected(format!("node {node_id} cannot join: {error}")))
    }

    /// Checks that with one more voter, no member could bootstrap a second cluster after a disk loss.
    ///
    /// Members that are down are skipped: their configuration is unknown until they start again, and the promotion
    /// may be their replacement.
    pub(super) async fn check_member_lists(&self, peers: &Peers) -> Result<(), MembershipError> {
        let status = self.status();
        let allows_split = |quorum: Option<usize>| {
            quorum.is_some_and(|quorum| can_split_cluster(quorum, status.voters.len() + 1))
        };
        if allows_split(self.bootstrap_quorum()) {
            return Err(stale_list(status.node_id));
        }
        let others = status.nodes.keys().filter(|id| **id != status.node_id && status.is_responsive(**id));
        for id in others.copied() {
            let reported_quorum = || peers.description(id).map(|peer| peer.bootstrap_quorum);
            if reported_quorum().is_none_or(allows_split) {
                // The member may have just joined, or restarted with a new list.
                peers.poll(id).await;
            }
            let Some(quorum) = reported_quorum() else {
                return Err(MembershipError::Rejected(format!(
                    "node {id} is not responding, so its member list cannot be checked; try again"
                )));
            };
            if allows_split(quorum) {
                return Err(stale_list(id));
            }
        }
        Ok(())
    }
}

fn stale_list(id: NodeId) -> MembershipError {
    MembershipError::Rejected(format!(
        "node {id} lists too few members, so it could bootstrap a second cluster after a disk loss. Add the members \
         that its initial_cluster lacks to its additional_members, as `init` and the Helm chart do for you. Then \
         restart node {id}, and try again"
    ))
}
