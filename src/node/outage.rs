//! Decides whether a new leader is resuming after a stop of the whole cluster.
//!
//! A gap in log time alone does not show that: the node may have been down on its own, the quorum may have been
//! lost while other nodes kept running, or the wall clock may have jumped. The gap is an outage only if neither
//! the leader nor any node that it reaches is a survivor: one that has been part of the cluster since its process
//! started, or was restarted only briefly during the gap.

use std::collections::BTreeMap;
use std::time::Duration;

use rs_registry_core::registry::ClusterOutage;
use tokio::time::Instant;

use crate::raft::{Consensus, Peers};

/// No lease is shorter, so a shorter outage has no effect.
const MIN_OUTAGE_MS: u64 = 1000;
/// How long to wait for the other nodes. Leases do not start to expire until then.
const PEER_TIMEOUT: Duration = Duration::from_millis(300);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Waits until this leader has applied the entries of earlier terms, and returns whether `downtime`, the gap
/// between its last log entry and its start, was an outage of the whole cluster.
pub(super) async fn is_cluster_outage(
    consensus: &Consensus,
    peers: &Peers,
    downtime: ClusterOutage,
    started_at: Instant,
) -> bool {
    let term = consensus.status().term;
    while !consensus.caught_up() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    #[cfg(feature = "injected-bugs")]
    if crate::injected_bugs::is_injected(crate::injected_bugs::InjectedBug::MistakesRestartForOutage) {
        return true;
    }
    if downtime.since_ms == 0 || downtime.duration_ms < MIN_OUTAGE_MS {
        return false;
    }
    let log_gap = Duration::from_millis(downtime.duration_ms) + started_at.elapsed();
    if consensus.survival_evidence().is_survivor(term, log_gap) {
        return false;
    }
    loop {
        let evidence = peers.survival_evidence(PEER_TIMEOUT).await;
        if evidence.values().any(|peer| peer.is_survivor(term, log_gap)) {
            let first_terms: BTreeMap<_, _> =
                evidence.iter().map(|(id, peer)| (id, peer.first_term)).collect();
            tracing::debug!(
                ?first_terms,
                ?evidence,
                ?log_gap,
                term,
                "no cluster outage: another node kept running"
            );
            return false;
        }
        // A survivor that voted for this leader must be heard.
        let voters = consensus.status().voters;
        let responded = voters.iter().filter(|id| **id == consensus.node_id() || evidence.contains_key(id));
        if responded.count() > voters.len() / 2 {
            return true;
        }
        tokio::time::sleep(PEER_TIMEOUT).await;
    }
}
