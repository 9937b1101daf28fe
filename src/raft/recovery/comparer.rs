//! Acts on the comparison of this node's state with its peers': confirms a copied state, tracks unresolved differences,
//! and decides whose snapshot may replace the state.

use std::collections::BTreeMap;
use std::sync::Arc;

use rs_registry_support::runtime::blocking;
use tokio::sync::watch;

use super::comparison::{ReplicaHashes, StateComparison, check_source, compare};
use crate::peers::Peers;
use crate::raft::consensus::Consensus;
use crate::raft::incoming::UntrustedSnapshot;
use crate::raft::types::NodeId;
use crate::storage::Provenance;

/// This node's current hashes, and those that its peers last reported.
fn replicas(consensus: &Consensus, peers: &Peers) -> ReplicaHashes {
    let reported = peers.descriptions().into_iter().map(|(id, peer)| (id, peer.state_hashes));
    let own = (consensus.node_id(), consensus.machine().state_hashes());
    ReplicaHashes { hashes: reported.chain([own]).collect(), voters: consensus.status().voters }
}

/// Compares this node's state with what its peers last reported.
pub fn compare_with_peers(consensus: &Consensus, peers: &Peers) -> StateComparison {
    let disputes = consensus.machine().provenance().get().disputes;
    compare(consensus.node_id(), &replicas(consensus, peers), &disputes)
}

/// Checks that a snapshot from `sender` may replace this node's state.
pub(super) fn check_snapshot_source(
    sender: NodeId,
    consensus: &Consensus,
    peers: &Peers,
) -> Result<(), UntrustedSnapshot> {
    let disputes = consensus.machine().provenance().get().disputes;
    check_source(consensus.node_id(), sender, &replicas(consensus, peers), &disputes)
}

/// Runs the comparison after each poll of the peers.
pub struct Comparer {
    consensus: Consensus,
    peers: Arc<Peers>,
    rounds: watch::Receiver<()>,
    latest: watch::Sender<StateComparison>,
    /// For each node with a different state, the log index up to which the difference has been logged.
    logged: BTreeMap<NodeId, u64>,
}

impl Comparer {
    /// Returns a comparer, and a receiver of its results.
    pub fn new(consensus: Consensus, peers: Arc<Peers>) -> (Self, watch::Receiver<StateComparison>) {
        let (latest, results) = watch::channel(StateComparison::default());
        (Self { consensus, rounds: peers.watch_rounds(), peers, latest, logged: BTreeMap::new() }, results)
    }

    /// Runs until it is dropped.
    pub async fn run(mut self) {
        while self.rounds.changed().await.is_ok() {
            let before = self.consensus.machine().provenance().get();
            let mut comparison = compare_with_peers(&self.consensus, &self.peers);
            // Keep the reported index monotonic: the hash at the applied index is lost on the next entry.
            comparison.index = comparison.index.max(self.latest.borrow().index);
            self.report(&comparison);
            self.latest.send_replace(comparison.clone());
            self.persist(before, comparison).await;
        }
    }

    async fn persist(&self, before: Provenance, comparison: StateComparison) {
        let machine = self.consensus.machine();
        let file = machine.provenance().clone();
        let updating = blocking(move || {
            file.update(|provenance| {
                // Skip the update if a snapshot was installed since the comparison.
                if *provenance == before {
                    provenance.disputes = comparison.disputes;
                    if let Some(index) = comparison.confirmed_at {
                        provenance.confirm(index);
                    }
                }
            })
        });
        if let Err(error) = updating.await.flatten() {
            tracing::warn!(%error, "failed to write the provenance file; retrying");
        }
    }

    fn report(&mut self, comparison: &StateComparison) {
        self.logged.retain(|peer, _| comparison.differing.contains_key(peer));
        if comparison.deviation.is_some() {
            return;
        }
        for (&peer, &since_index) in &comparison.differing {
            if self.logged.insert(peer, comparison.index) == Some(comparison.index) {
                continue;
            }
            if comparison.disputes.contains_key(&peer) {
                tracing::error!(
                    peer,
                    since_index,
                    "state differs from a peer's and no majority of independent replicas shows which is correct; \
                     start any stopped voters, and if this persists see \"Nodes have different states\" in \
                     docs/operate/troubleshooting.md"
                );
            } else {
                tracing::error!(
                    peer,
                    since_index,
                    "a peer's state diverged from the majority; do not trust its reads"
                );
            }
        }
    }
}
