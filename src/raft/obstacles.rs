//! Readiness blockers: reasons why this node cannot participate in its cluster. Components register them here
//! for as long as they apply; `/readyz`, `/api/cluster` and `cluster status` report them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use rs_registry_support::runtime::lock;

/// The kind of a readiness blocker. The [`Self::as_str`] names appear in `/api/cluster` and must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ObstacleKind {
    /// This node and a peer belong to different clusters and reject each other's requests.
    OtherCluster,
    /// This node has lost acknowledged log entries or votes.
    Forgotten,
    /// This node is shutting down.
    Stopping,
    /// This node has withdrawn from the cluster until it is restarted.
    Stopped,
    /// Two processes use the same node ID.
    RunsTwice,
    /// This node is not a member yet; an operator must add it.
    NotTakenIn,
    /// This node is trying to join automatically but cannot yet.
    CannotJoin,
    /// This node was removed from the cluster.
    Removed,
    /// Fewer than a quorum of voters are reachable.
    NoQuorum,
    /// A voter is unreachable.
    Silent,
    /// A different node, or one from another cluster, responds at a voter's address.
    WrongNode,
    /// A node's address differs from the one that its peers have.
    OtherAddress,
    /// There is a leader, but it cannot reach this node.
    Unheard,
    /// A node cannot reach another running node.
    CutOff,
    /// An election is in progress and nothing is blocking it.
    Election,
}

impl ObstacleKind {
    pub fn as_str(self) -> &'static str {
        match self {
            ObstacleKind::OtherCluster => "other_cluster",
            ObstacleKind::Forgotten => "forgotten",
            ObstacleKind::Stopping => "stopping",
            ObstacleKind::Stopped => "stopped",
            ObstacleKind::RunsTwice => "runs_twice",
            ObstacleKind::NotTakenIn => "not_taken_in",
            ObstacleKind::CannotJoin => "cannot_join",
            ObstacleKind::Removed => "removed",
            ObstacleKind::NoQuorum => "no_quorum",
            ObstacleKind::Silent => "silent",
            ObstacleKind::WrongNode => "wrong_node",
            ObstacleKind::OtherAddress => "other_address",
            ObstacleKind::Unheard => "unheard",
            ObstacleKind::CutOff => "cut_off",
            ObstacleKind::Election => "election",
        }
    }
}

/// A reason why the node is not ready. `text` states the problem and the remedy in full sentences.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Obstacle {
    pub kind: ObstacleKind,
    pub text: String,
}

/// The active blockers, at most one per kind. Clones share the same set.
#[derive(Debug, Clone, Default)]
pub struct Obstacles(Arc<Mutex<BTreeMap<ObstacleKind, String>>>);

impl Obstacles {
    /// Sets the blocker of this kind, and logs it if it is new or its text changed. Keep volatile values out
    /// of the text.
    pub fn set(&self, kind: ObstacleKind, text: impl Into<String>) {
        let text = text.into();
        // Shutdown is logged elsewhere.
        if self.set_unlogged(kind, text.clone()) && kind != ObstacleKind::Stopping {
            tracing::warn!(obstacle = kind.as_str(), "{text}");
        }
    }

    /// Like [`Self::set`], but leaves logging to the caller. Returns whether the blocker is new or changed.
    pub fn set_unlogged(&self, kind: ObstacleKind, text: String) -> bool {
        let former = self.lock().insert(kind, text.clone());
        former.as_ref() != Some(&text)
    }

    pub fn clear(&self, kind: ObstacleKind) {
        let former = self.lock().remove(&kind);
        if former.is_some() {
            tracing::info!(obstacle = kind.as_str(), "readiness blocker cleared");
        }
    }

    pub fn get(&self, kind: ObstacleKind) -> Option<String> {
        self.lock().get(&kind).cloned()
    }

    pub fn list(&self) -> Vec<Obstacle> {
        self.lock().iter().map(|(kind, text)| Obstacle { kind: *kind, text: text.clone() }).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ObstacleKind, String>> {
        lock(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_reason_of_each_kind_is_kept_until_it_has_gone() {
        let obstacles = Obstacles::default();
        let same = obstacles.clone();
        obstacles.set(ObstacleKind::Forgotten, "it lacks entry 7");
        obstacles.set(ObstacleKind::OtherCluster, "node 2 is in another cluster");
        obstacles.set(ObstacleKind::Forgotten, "it lacks entry 9");
        let texts = |of: &Obstacles| of.list().into_iter().map(|obstacle| obstacle.text).collect::<Vec<_>>();
        assert_eq!(texts(&same), ["node 2 is in another cluster", "it lacks entry 9"]);
        same.clear(ObstacleKind::OtherCluster);
        assert_eq!(texts(&obstacles), ["it lacks entry 9"]);
    }
}
