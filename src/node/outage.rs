//! Decides whether a new leader is resuming after a stop of the whole cluster.
//!
//! A gap in log time alone does not show that: the node may have been down on its own, the quorum may have been
//! lost while other nodes kept running, or the wall clock may have jumped. The gap is an outage only if neither
//! the leader nor any node that it reaches is a survivor: one that has been part of the cluster since its process
//! started, or was restarted only briefly during the gap.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use rs_registry_core::registry::ClusterOutage;
use tokio::time::Instant;

use crate::raft::{Consensus, NodeId, Peers, RaftStatus};

/// No lease is shorter, so a shorter outage has no effect.
const MIN_OUTAGE_MS: u64 = 1000;
const PEER_TIMEOUT: Duration = Duration::from_millis(300);
/// How long to keep querying a node that is running but slow. Leases do not start to expire until then.
const SLOW_PEER_TIMEOUT: Duration = Duration::from_secs(30);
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
    let slow_peer_deadline = Instant::now() + SLOW_PEER_TIMEOUT;
    let mut evidence = BTreeMap::new();
    let mut running = BTreeSet::new();
    loop {
        let connected = peers.survival_evidence(PEER_TIMEOUT).await;
        evidence.extend(connected.iter().filter_map(|(id, response)| Some((*id, (*response)?))));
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
        let status = consensus.status();
        // A survivor that voted for this leader must be heard.
        let responded = status.voters.iter().filter(|id| **id == status.node_id || evidence.contains_key(id));
        let has_majority = responded.count() > status.voters.len() / 2;
        // The restarted nodes can form that majority on their own.
        running.extend(connected.keys().copied().chain(acknowledging_peers(&status)));
        // A frozen node stops accepting connections once its backlog is full, so only a refusal shows that it has exited.
        let unheard: Vec<NodeId> = running.iter().copied().filter(|id| !evidence.contains_key(id)).collect();
        let refusals = join_all(unheard.iter().map(|id| peers.refuses_connections(*id, PEER_TIMEOUT))).await;
        let has_heard_all = refusals.into_iter().all(|has_exited| has_exited);
        if has_majority && (has_heard_all || Instant::now() >= slow_peer_deadline) {
            return true;
        }
        tokio::time::sleep(PEER_TIMEOUT).await;
    }
}

fn acknowledging_peers(status: &RaftStatus) -> impl Iterator<Item = NodeId> {
    let recent =
        status.last_ack.iter().filter(|(_, age)| age.is_some_and(|age| age < status.unresponsive_after));
    recent.map(|(id, _)| *id).filter(|id| *id != status.node_id)
}
