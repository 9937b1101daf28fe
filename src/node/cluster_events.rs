//! Writes elections, quorum losses and the reachability of nodes to the log, from which each node derives its history.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rs_registry_core::command::{ClusterEvent, Command};
use tokio::time::sleep;

use crate::context::NodeContext;
use crate::propose::Submission;
use crate::raft::{Leader, NodeId};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Records each long period without a leader that this node ends. Runs until dropped.
pub(super) async fn record_quorum_losses(node: Arc<NodeContext>) {
    let mut gaps = node.leases.timeline.watch_gaps();
    while gaps.changed().await.is_ok() {
        let lost_ms = *gaps.borrow_and_update();
        while node.consensus.leader() == Leader::ThisNode
            && !record(&node, ClusterEvent::QuorumRestored { lost_ms }).await
        {
            sleep(CHECK_INTERVAL).await;
        }
    }
}

/// Records this node's election, and then each change in the reachability of a member. Runs on the leader until dropped.
pub(super) async fn record_leadership_events(node: Arc<NodeContext>) {
    while !record(&node, ClusterEvent::Elected { node_id: node.config.node_id }).await {
        sleep(CHECK_INTERVAL).await;
    }
    let mut recorded: BTreeSet<NodeId> = BTreeSet::new();
    loop {
        sleep(CHECK_INTERVAL).await;
        let unreachable = node.health.unreachable_nodes();
        let status = node.consensus.status();
        // A removed node has not become reachable.
        recorded.retain(|id| status.nodes.contains_key(id));
        for node_id in status.nodes.keys().copied() {
            let is_reachable = !unreachable.contains(&node_id);
            let has_changed = is_reachable == recorded.contains(&node_id);
            if !has_changed || !record(&node, ClusterEvent::Reachability { node_id, is_reachable }).await {
                continue;
            }
            if is_reachable {
                recorded.remove(&node_id);
            } else {
                recorded.insert(node_id);
            }
        }
    }
}

/// Returns whether the event was committed.
async fn record(node: &NodeContext, event: ClusterEvent) -> bool {
    node.proposer.propose(Submission::Leader(&[Command::RecordClusterEvent { event }])).await.is_ok()
}
