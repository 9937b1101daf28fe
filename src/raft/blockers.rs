//! Readiness blockers: reasons why this node cannot participate in its cluster. Components register them here
//! for as long as they apply; `/readyz`, `/api/cluster` and `cluster status` report them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use rs_registry_support::runtime::lock;

/// The kind of a readiness blocker. The [`Self::as_str`] names appear in `/api/cluster` and must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum BlockerKind {
    /// This node and a peer belong to different clusters and reject each other's requests.
    ClusterMismatch,
    /// This node has lost acknowledged log entries or votes.
    LostState,
    /// This node is shutting down.
    ShuttingDown,
    /// This node has withdrawn from the cluster until it is restarted.
    Stopped,
    /// Two processes use the same node ID.
    DuplicateId,
    /// This node is not a member yet; an operator must add it.
    NotMember,
    /// This node is trying to join automatically but cannot yet.
    CannotJoin,
    /// No cluster is known, and the configuration prevents a bootstrap.
    CannotBootstrap,
    /// This node was removed from the cluster.
    Removed,
    /// Fewer than a quorum of voters are reachable, or have their data.
    NoQuorum,
    /// A voter is unreachable.
    Unreachable,
    /// A different node, or one from another cluster, responds at a voter's address.
    WrongNode,
    /// A node's address differs from the one that its peers have.
    AddressMismatch,
    /// There is a leader, but it cannot reach this node.
    NoHeartbeats,
    /// A node cannot reach another running node.
    Partitioned,
    /// An election is in progress and nothing is blocking it.
    Election,
}

impl BlockerKind {
    pub fn as_str(self) -> &'static str {
        match self {
            BlockerKind::ClusterMismatch => "other_cluster",
            BlockerKind::LostState => "forgotten",
            BlockerKind::ShuttingDown => "stopping",
            BlockerKind::Stopped => "stopped",
            BlockerKind::DuplicateId => "runs_twice",
            BlockerKind::NotMember => "not_taken_in",
            BlockerKind::CannotJoin => "cannot_join",
            BlockerKind::CannotBootstrap => "cannot_bootstrap",
            BlockerKind::Removed => "removed",
            BlockerKind::NoQuorum => "no_quorum",
            BlockerKind::Unreachable => "silent",
            BlockerKind::WrongNode => "wrong_node",
            BlockerKind::AddressMismatch => "other_address",
            BlockerKind::NoHeartbeats => "unheard",
            BlockerKind::Partitioned => "cut_off",
            BlockerKind::Election => "election",
        }
    }
}

/// A reason why the node is not ready. `text` states the problem and the remedy in full sentences.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadinessBlocker {
    pub kind: BlockerKind,
    pub text: String,
}

/// The active blockers, at most one per kind. Clones share the same set.
#[derive(Debug, Clone, Default)]
pub struct ReadinessBlockers {
    registered: Arc<Mutex<BTreeMap<BlockerKind, String>>>,
    /// Not listed, because the diagnosis describes it in full.
    forwarding_failure: Arc<Mutex<Option<String>>>,
}

impl ReadinessBlockers {
    pub(crate) fn set_forwarding_failure(&self, reason: Option<String>) {
        *lock(&self.forwarding_failure) = reason;
    }

    /// Why this node cannot call its leader.
    pub(crate) fn forwarding_failure(&self) -> Option<String> {
        lock(&self.forwarding_failure).clone()
    }

    /// Sets the blocker of this kind, and logs it if it is new or its text changed. Keep volatile values out
    /// of the text.
    pub fn set(&self, kind: BlockerKind, text: impl Into<String>) {
        let text = text.into();
        // Shutdown is logged elsewhere.
        if self.set_unlogged(kind, text.clone()) && kind != BlockerKind::ShuttingDown {
            tracing::warn!(obstacle = kind.as_str(), "{text}");
        }
    }

    /// Like [`Self::set`], but leaves logging to the caller. Returns whether the blocker is new or changed.
    pub fn set_unlogged(&self, kind: BlockerKind, text: String) -> bool {
        let previous = self.lock().insert(kind, text.clone());
        previous.as_ref() != Some(&text)
    }

    pub fn clear(&self, kind: BlockerKind) {
        let previous = self.lock().remove(&kind);
        if previous.is_some() {
            tracing::info!(obstacle = kind.as_str(), "readiness blocker cleared");
        }
    }

    pub fn get(&self, kind: BlockerKind) -> Option<String> {
        self.lock().get(&kind).cloned()
    }

    pub fn list(&self) -> Vec<ReadinessBlocker> {
        self.lock().iter().map(|(kind, text)| ReadinessBlocker { kind: *kind, text: text.clone() }).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<BlockerKind, String>> {
        lock(&self.registered)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holds_one_blocker_per_kind_until_cleared() {
        let blockers = ReadinessBlockers::default();
        let same = blockers.clone();
        blockers.set(BlockerKind::LostState, "it lacks entry 7");
        blockers.set(BlockerKind::ClusterMismatch, "node 2 is in another cluster");
        blockers.set(BlockerKind::LostState, "it lacks entry 9");
        let texts =
            |of: &ReadinessBlockers| of.list().into_iter().map(|blocker| blocker.text).collect::<Vec<_>>();
        assert_eq!(texts(&same), ["node 2 is in another cluster", "it lacks entry 9"]);
        same.clear(BlockerKind::ClusterMismatch);
        assert_eq!(texts(&blockers), ["it lacks entry 9"]);
    }
}
