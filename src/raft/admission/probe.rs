//! The requests that a starting node sends to its peers, and the response to a probe.

use std::time::Duration;

use openraft::RaftState;
use rs_registry_core::cluster::{ClusterId, StorageFormat};
use rs_registry_core::command::Command;
use rs_registry_core::encoding::EncodedCommands;
use tokio::time::Instant;
use tonic::{Code, Status};

use super::decision::{Barrier, LeaderProgress, PeerLogState, confirm_barrier};
use crate::peers::{ForwardedBatch, PeerConnection, Peers, UnsupportedPeer, peer};
use crate::raft::consensus::{Consensus, Leader};
use crate::raft::incoming::{IncomingError, stopped};
use crate::raft::types::{NodeId, TypeConfig, log_id_to_message, stored_membership_to_message};
use crate::state_machine::LogPosition;

/// Connecting has its own timeout.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
const BARRIER_TIMEOUT: Duration = Duration::from_secs(2);

/// Requests the log state of node `peer_id`. Returns `None` on any failure, and fails only for an unsupported peer.
///
/// A peer's response never counts before its version is checked. An unsupported peer is not treated as empty or down
/// either, which could allow a bootstrap beside it.
pub(super) async fn probe_supported(
    consensus: &Consensus,
    peers: &Peers,
    peer_id: NodeId,
    connection: &PeerConnection,
) -> Result<Option<PeerLogState>, UnsupportedPeer> {
    let response = probe(consensus, peer_id, connection).await;
    // The first release has no `DescribeLog`, but every release has `Describe`.
    if response.as_ref().is_err_and(|status| status.code() != Code::Unimplemented) {
        return Ok(None);
    }
    if peers.description(peer_id).is_none() {
        peers.poll(peer_id).await;
    }
    let Some(description) = peers.description(peer_id) else { return Ok(None) };
    description.check_supported(peer_id)?;
    Ok(response.ok())
}

async fn probe(
    consensus: &Consensus,
    peer_id: NodeId,
    connection: &PeerConnection,
) -> Result<PeerLogState, Status> {
    connect_and_request(consensus, connection).await.inspect_err(|status| {
        tracing::debug!(peer = peer_id, reason = status.message(), "admission probe failed");
        connection.reset();
    })
}

async fn connect_and_request(
    consensus: &Consensus,
    connection: &PeerConnection,
) -> Result<PeerLogState, Status> {
    let mut client = connection.client().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let request =
        peer::DescribeLogRequest { node_id: consensus.node_id(), founder_list: consensus.founder_list() };
    let response = tokio::time::timeout(PROBE_TIMEOUT, client.describe_log(request)).await;
    let response = response.map_err(|_| Status::deadline_exceeded("request timed out"))??;
    Ok(log_state_from_message(response.into_inner()))
}

fn log_state_from_message(message: peer::DescribeLogResponse) -> PeerLogState {
    let membership = message.membership.and_then(|stored| stored.membership).unwrap_or_default();
    PeerLogState {
        last_log: message.last_log_id.map(LogPosition::from),
        term: message.term,
        has_lost_state: message.has_forgotten,
        voters: membership.voters.into_iter().map(|set| set.node_ids.into_iter().collect()).collect(),
        cluster: ClusterId::from_bytes(&message.cluster_id),
        founder_list: message.founder_list,
        awaits_import: message.awaits_initial_registry,
        leader_progress: message.leads.then(|| LeaderProgress {
            committed: message.committed.map(LogPosition::from),
            acknowledged: message.confirmed.map(LogPosition::from),
        }),
    }
}

/// Has the leader commit a new no-op. It is forwarded like any write.
pub(super) async fn commit_barrier(
    consensus: &Consensus,
    peers: &Peers,
    leader_id: NodeId,
    leader: &PeerLogState,
) -> Option<Barrier> {
    let commands = EncodedCommands::single(&Command::Expire { leases: Vec::new() });
    let no_op = ForwardedBatch { commands, format: StorageFormat::FIRST, deferrable: false, span: None };
    let committed = match peers.forward(leader_id, no_op, Instant::now(), BARRIER_TIMEOUT).await {
        Ok(committed) => committed,
        Err(error) => {
            tracing::debug!(%error, "failed to commit the admission barrier");
            return None;
        }
    };
    let after = probe(consensus, leader_id, &peers.connection(leader_id)?).await.ok()?;
    confirm_barrier(leader, committed.log_index, &after)
}

impl Consensus {
    /// Describes this node's log to a starting peer. A leader also reports that peer's match index.
    pub async fn describe_log(
        &self,
        request: peer::DescribeLogRequest,
        peers: &Peers,
    ) -> Result<peer::DescribeLogResponse, IncomingError> {
        if let Some(list) = request.founder_list
            && peers.connection(request.node_id).is_some()
        {
            self.record_caller_founder_list(request.node_id, list);
        }
        // Read before the log, so that a log from before the end of a rebuild is never reported as intact.
        let has_forgotten = self.admission.state().has_lost_state();
        let describe = |state: &RaftState<TypeConfig>| peer::DescribeLogResponse {
            last_log_id: state.log_ids.last().map(log_id_to_message),
            term: state.vote_ref().leader_id.term,
            membership: Some(stored_membership_to_message(state.membership_state.effective())),
            ..Default::default()
        };
        let log = self.raft.with_raft_state(describe).await.map_err(stopped)?;
        // One snapshot: a leader that reported no match index would let the peer resume with a lost log.
        let metrics = self.raft_metrics.snapshot();
        // A leader that has lost its quorum still has valid match indexes.
        let is_leader = self.unless_log_failed(Leader::from_metrics(&metrics)) == Leader::ThisNode;
        let mut response = peer::DescribeLogResponse {
            has_forgotten,
            leads: is_leader,
            cluster_id: self.identity().id().map(|id| id.to_bytes().to_vec().into()).unwrap_or_default(),
            awaits_initial_registry: self.machine().import_gate().awaits_import(),
            founder_list: self.founder_list(),
            ..log
        };
        if is_leader {
            let acknowledged = metrics.replication.as_ref().and_then(|matched| matched.get(&request.node_id));
            response.confirmed = acknowledged.and_then(Option::as_ref).map(log_id_to_message);
            response.committed = metrics.cluster_committed.as_ref().map(log_id_to_message);
        }
        Ok(response)
    }
}
