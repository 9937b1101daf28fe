//! Decides whether a new leader is resuming after a stop of the whole cluster.
//!
//! A gap in log time alone does not show that: the node may have been down on its own, the quorum may have been
//! lost while other nodes kept running, or the wall clock may have jumped. The gap is an outage only if neither
//! the leader nor any node that it reaches has been part of the cluster since its process started.

use std::time::Duration;

use rs_registry_core::registry::ClusterOutage;

use crate::raft::{Consensus, Peers};

/// No lease is shorter, so a shorter outage has no effect.
const MIN_OUTAGE_MS: u64 = 1000;
/// How long to wait for the other nodes. Leases do not start to expire until then.
const PEER_TIMEOUT: Duration = Duration::from_millis(300);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Waits until this leader has applied the entries of earlier terms, and returns whether `downtime`, the gap
/// between its last log entry and its start, was an outage of the whole cluster.
pub(super) async fn is_cluster_outage(consensus: &Consensus, peers: &Peers, downtime: ClusterOutage) -> bool {
    let term = consensus.status().term;
    while !consensus.caught_up() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let is_survivor = |first_term: &Option<u64>| first_term.is_some_and(|first_term| first_term < term);
    #[cfg(feature = "injected-bugs")]
    if crate::injected_bugs::is_injected(crate::injected_bugs::InjectedBug::MistakesRestartForOutage) {
        return true;
    }
    if downtime.since_ms == 0 || downtime.duration_ms < MIN_OUTAGE_MS || is_survivor(&consensus.first_term())
    {
        return false;
    }
    loop {
        let first_terms = peers.first_terms(PEER_TIMEOUT).await;
        if first_terms.values().any(is_survivor) {
            tracing::debug!(?first_terms, term, "no cluster outage: another node kept running");
            return false;
        }
        // A survivor that voted for this leader must be heard.
        let voters = consensus.status().voters;
        let responded =
            voters.iter().filter(|id| **id == consensus.node_id() || first_terms.contains_key(id));
        if responded.count() > voters.len() / 2 {
            return true;
        }
        tokio::time::sleep(PEER_TIMEOUT).await;
    }
}
