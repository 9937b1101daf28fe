//! Compares the state hashes of replicas. The same log must produce the same state everywhere, so a
//! difference means corruption or incompatible versions. These are pure functions; `comparer` acts on their
//! results.
//!
//! Only an *independent* voter counts toward a majority: one that derived its state itself, or whose copy of another
//! node's snapshot has been confirmed. Otherwise one corrupt node and its copy could outvote the healthy one.

use std::collections::{BTreeMap, BTreeSet};

use crate::raft::incoming::UntrustedSnapshot;
use crate::raft::types::NodeId;
use crate::state_machine::{Checkpoint, StateHashes};

/// Nodes whose state differs, each with the first log index known to differ.
pub(crate) type StateDifferences = BTreeMap<NodeId, u64>;

/// One node's view of every replica, including itself.
pub(crate) struct ReplicaHashes {
    pub hashes: BTreeMap<NodeId, StateHashes>,
    pub voters: BTreeSet<NodeId>,
}

/// The result of comparing one node's state with that of the voters.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StateComparison {
    /// The last log index at which the state was compared with another node's; 0 if there is none yet.
    pub index: u64,
    pub differing: StateDifferences,
    /// The differences for which no majority determines the correct state.
    pub disputes: StateDifferences,
    /// Set if a majority of the voters independently computed a different state.
    pub deviation: Option<StateDeviation>,
    /// The last log index at which a majority of voters had this state independently, or all voters agreed on it.
    pub confirmed_at: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "state diverged from the other replicas: at log index {index} its hash is {own:016x} here and \
     {others:016x} on {}. This node has corrupt memory or storage, or runs an incompatible version. It exits \
     so that no client reads the corrupt state, and rebuilds the state on the next start. If this recurs, \
     move its data directory aside while the other nodes are healthy, or replace the machine",
    format_nodes(majority)
)]
pub struct StateDeviation {
    pub index: u64,
    pub own: u64,
    pub others: u64,
    pub majority: BTreeSet<NodeId>,
}

fn format_nodes(ids: &BTreeSet<NodeId>) -> String {
    let ids: Vec<String> = ids.iter().map(NodeId::to_string).collect();
    format!("nodes {}", ids.join(" and "))
}

impl ReplicaHashes {
    /// The voters that have a checkpoint at `index`.
    fn checkpoints_at(&self, index: u64) -> impl Iterator<Item = (NodeId, Checkpoint)> {
        self.voters.iter().filter_map(move |id| Some((*id, self.hashes.get(id)?.at(index)?)))
    }

    /// The state hash that a majority of voters computed independently at `local.index`, and their IDs.
    fn majority(&self, local: Checkpoint) -> Option<(u64, BTreeSet<NodeId>)> {
        let mut voters_by_hash: BTreeMap<u64, BTreeSet<NodeId>> = BTreeMap::new();
        for (id, checkpoint) in self.checkpoints_at(local.index) {
            // A different term means a different log. Rebuilding the state cannot repair that, and the node
            // detects it from the leader's appends.
            if self.hashes[&id].is_computed_independently_at(local.index)
                && !checkpoint.has_conflicting_term(local)
            {
                voters_by_hash.entry(checkpoint.hash).or_default().insert(id);
            }
        }
        voters_by_hash.into_iter().find(|(_, ids)| ids.len() > self.voters.len() / 2)
    }

    /// Whether all voters agree. This confirms even copied states, since no other state could be the correct
    /// one. Without this rule, a cluster that grew from one node would never have a majority of independent voters.
    fn is_unanimous(&self, local: Checkpoint) -> bool {
        self.checkpoints_at(local.index).filter(|(_, other)| other.hash == local.hash).count()
            == self.voters.len()
    }
}

/// Compares the state of node `this` with the voters'. `disputes` are those from the previous comparison:
/// they remain until later hashes agree or a majority confirms this node, even if the checkpoints no longer
/// overlap.
pub(crate) fn compare(
    this: NodeId,
    replicas: &ReplicaHashes,
    disputes: &StateDifferences,
) -> StateComparison {
    let mut comparison = StateComparison { differing: disputes.clone(), ..StateComparison::default() };
    comparison.differing.retain(|id, _| replicas.voters.contains(id));
    for local in replicas.hashes.get(&this).map_or(&[][..], |hashes| &hashes.checkpoints).iter().copied() {
        let index = local.index;
        for (id, other) in replicas.checkpoints_at(index).filter(|(id, _)| *id != this) {
            comparison.index = index;
            if other.hash != local.hash {
                comparison.differing.entry(id).or_insert(index);
            } else if comparison.differing.get(&id).is_some_and(|since| *since <= index) {
                comparison.differing.remove(&id);
            }
        }
        if comparison.index != index {
            continue;
        }
        match replicas.majority(local) {
            Some((others, majority)) if others != local.hash => {
                comparison.deviation.get_or_insert(StateDeviation {
                    index,
                    own: local.hash,
                    others,
                    majority,
                });
            }
            None if !replicas.is_unanimous(local) => {}
            Some(_) | None => comparison.confirmed_at = Some(index),
        }
    }
    comparison.disputes = comparison.differing.clone();
    comparison.disputes.retain(|_, since| comparison.confirmed_at < Some(*since));
    comparison
}

/// Checks that a snapshot from `sender` may replace the state of node `this`.
pub(crate) fn check_source(
    this: NodeId,
    sender: NodeId,
    replicas: &ReplicaHashes,
    disputes: &StateDifferences,
) -> Result<(), UntrustedSnapshot> {
    let sender_comparison = compare(sender, replicas, &StateDifferences::new());
    if sender_comparison.deviation.is_some() {
        return Err(UntrustedSnapshot::Outvoted);
    }
    let is_independent =
        |id| replicas.hashes.get(&id).is_some_and(|hashes| hashes.independent_from.is_some());
    let disputes = compare(this, replicas, disputes).disputes;
    let is_unsettled = disputes.values().any(|since| sender_comparison.confirmed_at < Some(*since));
    // This node may hold the only correct state, and a sender that is not independent may have copied the disputed state.
    if is_independent(this) && is_unsettled && (disputes.contains_key(&sender) || !is_independent(sender)) {
        return Err(UntrustedSnapshot::Disputed);
    }
    Ok(())
}

#[cfg(test)]
mod tests;
