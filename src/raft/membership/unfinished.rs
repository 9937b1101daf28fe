//! Completes pending membership changes. A voter change takes two log entries, with joint consensus between
//! them. If the leader fails after the first, the next leader writes the second.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::{ChangeMembers, ServerState};
use tokio::time::timeout;

use super::change::committed;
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
struct Unfinished {
    change: Option<VoterChange>,
    /// Address overrides that an operator set while there was no leader.
    moved: BTreeMap<NodeId, String>,
}

impl VoterChange {
    fn of(membership: &RaftMembership) -> Option<Self> {
        match membership.get_joint_config().as_slice() {
            [from, .., to] => Some(Self { from: from.clone(), to: to.clone() }),
            _ => None,
        }
    }
}

impl Consensus {
    /// The voter change in progress, if any.
    pub fn voter_change(&self) -> Option<VoterChange> {
        VoterChange::of(self.raft.metrics().borrow_watched().membership_config.membership())
    }

    /// Executes queued membership changes one at a time, and completes those of a previous leader. Runs until
    /// dropped.
    pub async fn keep_changing_members(&self) {
        loop {
            tokio::select! {
                biased;
                change = self.changes.next() => change.await,
                unfinished = self.find_unfinished() => self.finish(unfinished).await,
            }
        }
    }

    /// Waits until this node is leader and an update is pending. Call only while no change is executing.
    async fn find_unfinished(&self) -> Unfinished {
        let mut changes = self.raft.server_metrics();
        loop {
            let (leads, unfinished) = {
                let now = changes.borrow_and_update();
                let membership = now.membership_config.membership();
                let unfinished = Unfinished {
                    change: VoterChange::of(membership),
                    moved: self
                        .addresses
                        .unwritten(membership.nodes().map(|(id, node)| (*id, &*node.peer_addr))),
                };
                (now.state == ServerState::Leader, unfinished)
            };
            if leads && unfinished != Unfinished::default() {
                return unfinished;
            }
            // Address overrides do not trigger a metrics update, so also poll.
            if let Ok(Err(_)) = timeout(CHECK_INTERVAL, changes.changed()).await {
                // Raft has stopped.
                return std::future::pending().await;
            }
        }
    }

    async fn finish(&self, unfinished: Unfinished) {
        let moved = unfinished.moved.iter().map(|(id, addr)| (*id, Node { peer_addr: addr.clone() }));
        // Any membership entry leaves joint consensus, even one that changes no node.
        let changes = ChangeMembers::SetNodes(moved.collect());
        match committed(self.raft.change_membership(changes, false)).await {
            Ok(()) => tracing::info!(undone = ?unfinished, "completed pending membership change"),
            Err(error) => {
                tracing::debug!(%error, undone = ?unfinished, "pending membership change failed; retrying");
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        }
    }
}
