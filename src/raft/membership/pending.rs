//! Completes pending membership changes. A voter change takes two log entries, with joint consensus between
//! them. If the leader fails after the first, the next leader writes the second.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::{ChangeMembers, ServerState};
use tokio::time::timeout;

use super::change::await_commit;
use crate::raft::consensus::Consensus;
use crate::raft::types::{Node, NodeId, RaftMembership};

/// Poll interval for pending changes; also the retry delay.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A joint consensus change in progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoterChange {
    pub from: BTreeSet<NodeId>,
    pub to: BTreeSet<NodeId>,
}

/// Updates that have yet to be written to the membership.
#[derive(Debug, Default, PartialEq, Eq)]
struct PendingMembership {
    change: Option<VoterChange>,
    /// Address overrides that an operator set while there was no leader.
    new_addresses: BTreeMap<NodeId, String>,
}

impl VoterChange {
    fn from_membership(membership: &RaftMembership) -> Option<Self> {
        match membership.get_joint_config().as_slice() {
            [from, .., to] => Some(Self { from: from.clone(), to: to.clone() }),
            _ => None,
        }
    }
}

impl Consensus {
    /// The voter change in progress, if any.
    pub fn voter_change(&self) -> Option<VoterChange> {
        VoterChange::from_membership(self.raft.metrics().borrow_watched().membership_config.membership())
    }

    /// Executes queued membership changes one at a time, and completes those of a previous leader. Runs until
    /// dropped.
    pub async fn run_membership_changes(&self) {
        loop {
            tokio::select! {
                biased;
                change = self.change_queue.next() => change.await,
                pending = self.wait_for_pending() => self.complete_pending(pending).await,
            }
        }
    }

    /// Waits until this node is leader and an update is pending. Call only while no change is executing.
    async fn wait_for_pending(&self) -> PendingMembership {
        let mut changes = self.raft.server_metrics();
        loop {
            let (is_leader, pending) = {
                let metrics = changes.borrow_and_update();
                let membership = metrics.membership_config.membership();
                let pending = PendingMembership {
                    change: VoterChange::from_membership(membership),
                    new_addresses: self
                        .addresses
                        .unwritten(membership.nodes().map(|(id, node)| (*id, &*node.peer_addr))),
                };
                (metrics.state == ServerState::Leader, pending)
            };
            if is_leader && pending != PendingMembership::default() {
                return pending;
            }
            // Address overrides do not trigger a metrics update, so also poll.
            if let Ok(Err(_)) = timeout(CHECK_INTERVAL, changes.changed()).await {
                // Raft has stopped.
                return std::future::pending().await;
            }
        }
    }

    async fn complete_pending(&self, pending: PendingMembership) {
        let new_addresses =
            pending.new_addresses.iter().map(|(id, addr)| (*id, Node { peer_addr: addr.clone() }));
        // Any membership entry leaves joint consensus, even one that changes no node.
        let changes = ChangeMembers::SetNodes(new_addresses.collect());
        match await_commit(self.raft.change_membership(changes, false)).await {
            Ok(()) => {
                tracing::info!(
                    target: "rs_registry::raft::membership::unfinished",
                    undone = ?pending,
                    "completed pending membership change"
                )
            }
            Err(error) => {
                tracing::debug!(
                    target: "rs_registry::raft::membership::unfinished",
                    %error,
                    undone = ?pending,
                    "pending membership change failed; retrying"
                );
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        }
    }
}
