//! Writes elections, quorum losses and the reachability of nodes to the log, from which each node derives its history.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use rs_registry_core::command::{ClusterEvent, Command};
use rs_registry_support::runtime::run_blocking;
use tokio::time::sleep;

use crate::context::NodeContext;
use crate::history::EventRange;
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
    // The election has been applied, so the history has every event of earlier leaders.
    let shared = node.clone();
    let mut recorded = run_blocking(move || last_recorded_as_unreachable(&shared)).await;
    loop {
        sleep(CHECK_INTERVAL).await;
        let unreachable = node.health.unreachable_nodes();
        let status = node.consensus.status();
        // A removed node has not become reachable.
        recorded.retain(|id| status.nodes.contains_key(id));
        for node_id in status.nodes.keys().copied() {
            let is_reachable = recorded.contains(&node_id);
            // A leader that has only just started has not found any node unreachable, so a return needs a response.
            let has_changed = if is_reachable {
                status.is_responsive(node_id) && !unreachable.contains(&node_id)
            } else {
                unreachable.contains(&node_id)
            };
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

/// The members whose latest event in this node's history reports them as unreachable. Blocking.
fn last_recorded_as_unreachable(node: &NodeContext) -> BTreeSet<NodeId> {
    let mut unreachable = BTreeSet::new();
    let Some(mut history) = node.state_machine.history().reader(node.leases.timeline.now_ms()) else {
        return unreachable;
    };
    let mut undecided: BTreeSet<NodeId> = node.consensus.status().nodes.into_keys().collect();
    // Cluster events have no application.
    history.read(EventRange { app: Some(""), ..EventRange::ALL }, |event| {
        if let (Some(node_id), Some(is_reachable)) = (event.node_id, event.is_reachable)
            && undecided.remove(&node_id)
            && !is_reachable
        {
            unreachable.insert(node_id);
        }
        if undecided.is_empty() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    unreachable
}

/// Returns whether the event was committed.
async fn record(node: &NodeContext, event: ClusterEvent) -> bool {
    node.proposer.propose(Submission::Leader(&[Command::RecordClusterEvent { event }])).await.is_ok()
}
