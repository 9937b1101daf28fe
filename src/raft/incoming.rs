//! Handles incoming Raft RPCs: appends, votes and leadership transfers.

use std::collections::VecDeque;
use std::future::ready;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use openraft::Vote;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest, VoteResponse};
use rs_registry_core::encoding::DecodeError;
use rs_registry_support::runtime::lock;
use tokio::time::Instant;

use super::consensus::{
    AppendStreamGuard, Consensus, DivergedHistory, FounderMismatch, LeaderMessage, NotAdmitted,
};
use super::rpc;
use super::types::{NodeId, TypeConfig, log_id_at, position};
use crate::peers::peer;
use crate::raft::types::batches;
use crate::state_machine::LogPosition;

#[derive(Debug, thiserror::Error)]
pub enum IncomingError {
    #[error("malformed request: {0}")]
    Malformed(#[from] DecodeError),
    #[error("the snapshot transfer was interrupted: {0}")]
    Interrupted(String),
    #[error("{0}")]
    CorruptSnapshot(String),
    #[error("cannot save the snapshot: {0}")]
    Disk(#[from] io::Error),
    #[error("the requested snapshot is not available yet; one is being built")]
    SnapshotPending,
    #[error(transparent)]
    Untrusted(#[from] UntrustedSnapshot),
    #[error(transparent)]
    Diverged(#[from] DivergedHistory),
    #[error(transparent)]
    Founders(#[from] FounderMismatch),
    #[error("Raft is not running on this node: {0}")]
    Stopped(String),
    #[error("{0}")]
    DiskStalled(String),
    #[error(transparent)]
    NotAdmitted(#[from] NotAdmitted),
}

/// Why an intact snapshot may not replace this node's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum UntrustedSnapshot {
    #[error(
        "the leader's state diverged from the majority. The leader exits when it detects this and repairs \
         itself on restart; if it keeps running, check its network connection to the other nodes"
    )]
    Outvoted,
    #[error(
        "the receiver's state differs from another node's and may be the only correct one; start any \
         stopped voters, and if this persists see \"Nodes have different states\" in docs/operate/troubleshooting.md"
    )]
    Disputed,
}

pub(super) fn stopped(error: impl std::fmt::Display) -> IncomingError {
    IncomingError::Stopped(error.to_string())
}

/// The leader's commit index, or 0 until it has committed an entry of its own term: before that, it may not
/// know what previous leaders committed.
fn leader_commit_index(request: &AppendEntriesRequest<TypeConfig>) -> u64 {
    let committed = request.leader_commit.as_ref().map(position);
    committed.filter(|committed| committed.term == request.vote.leader_id.term).map_or(0, |it| it.index)
}

fn quorum_contact_age(request: &peer::AppendRequest) -> Duration {
    inject!(IgnoresQuorumContactAge => return Duration::ZERO);
    Duration::from_millis(request.quorum_contact_age_ms)
}

impl Consensus {
    /// Checked before each request, because a stopped Raft logs an error for every request it receives.
    pub(super) fn check_running(&self) -> Result<(), IncomingError> {
        self.failure().map_or(Ok(()), |failure| Err(IncomingError::Stopped(failure)))
    }

    /// Checks that the sending leader may write to this node's log.
    fn check_append(&self, request: &AppendEntriesRequest<TypeConfig>) -> Result<(), IncomingError> {
        self.admission.state().check_leader(request.vote.leader_id.term)?;
        self.check_founders(&request.entries)?;
        let entries = request.entries.iter().map(|entry| entry.log_id);
        let log_ids = request.prev_log_id.into_iter().chain(entries).chain(request.leader_commit);
        Ok(self.check_history(&request.vote, log_ids)?)
    }

    pub async fn append(&self, request: peer::AppendRequest) -> Result<peer::AppendResponse, IncomingError> {
        self.check_running()?;
        self.admission.check().await?;
        let (request, message) = self.receive_append(request)?;
        let response = self.raft.append_entries(request).await.map_err(stopped)?;
        self.respond_to_append(&response, message)
    }

    fn receive_append(
        &self,
        request: peer::AppendRequest,
    ) -> Result<(AppendEntriesRequest<TypeConfig>, LeaderMessage), IncomingError> {
        let quorum_contact_age = quorum_contact_age(&request);
        let request = rpc::append_from_message(request, self.formats)
            .inspect_err(|error| self.log_decode_error(error))?;
        self.check_append(&request)?;
        self.identity().record_proposed_id(batches(&request.entries));
        let leader_commit = leader_commit_index(&request);
        Ok((request, LeaderMessage { received_at: Instant::now(), leader_commit, quorum_contact_age }))
    }

    fn respond_to_append(
        &self,
        result: &AppendResult<TypeConfig>,
        message: LeaderMessage,
    ) -> Result<peer::AppendResponse, IncomingError> {
        if !matches!(result, Err(AppendError::HigherVote(_))) {
            // Raft accepts a heartbeat without the disk, so both nodes would consider this one healthy.
            if let Some(stall) = self.disk_stall() {
                return Err(IncomingError::DiskStalled(stall));
            }
            self.contact.record_leader_message(message, self.machine().last_applied());
        }
        Ok(rpc::append_response_to_message(result))
    }

    /// Advances the commit index from a forwarded write's response, as if the leader had sent an empty
    /// append. This saves the leader an immediate append to this node. Returns once the local log is durable.
    pub(super) async fn learn_committed(
        &self,
        leader: NodeId,
        position: LogPosition,
    ) -> Result<(), IncomingError> {
        if self.machine().last_applied() >= position.index {
            return Ok(());
        }
        self.check_running()?;
        self.admission.check().await?;
        let committed = Some(log_id_at(position));
        let request = AppendEntriesRequest {
            vote: Vote::new_committed(position.term, leader),
            prev_log_id: committed,
            entries: Vec::new(),
            leader_commit: committed,
        };
        self.check_append(&request)?;
        self.raft.append_entries(request).await.map(drop).map_err(stopped)
    }

    /// Handles a stream of appends. The response stream ends at the first malformed or rejected append.
    pub async fn append_stream<S, E>(
        &self,
        requests: S,
    ) -> Result<BoxStream<'static, Result<peer::AppendResponse, IncomingError>>, IncomingError>
    where
        S: Stream<Item = Result<peer::AppendRequest, E>> + Send + 'static,
        E: std::fmt::Display + Send + 'static,
    {
        self.check_running()?;
        self.admission.check().await?;
        // Raft responds in order, and limits the number of appends in flight.
        let in_flight = Arc::new(Mutex::new(VecDeque::new()));
        let received = in_flight.clone();
        let consensus = self.clone();
        let requests = requests.scan(AppendStreamGuard(self.contact.clone()), move |_, request| {
            let Ok(Ok((request, message))) = request.map(|request| consensus.receive_append(request)) else {
                return ready(None);
            };
            lock(&received).push_back(message);
            ready(Some(request))
        });
        let consensus = self.clone();
        let responses = self.raft.stream_append(requests).map(move |result| {
            let result = result.map_err(stopped)?;
            let message = lock(&in_flight).pop_front().expect("each response follows its append");
            consensus.respond_to_append(&result, message)
        });
        Ok(responses.boxed())
    }

    /// Logs a decode failure. An unsupported storage format is logged only once.
    pub(super) fn log_decode_error(&self, error: &DecodeError) {
        match error {
            DecodeError::Format(error) => self.record_unsupported_format(error),
            error => tracing::warn!(%error, "failed to decode append request"),
        }
    }

    pub async fn vote(&self, request: peer::VoteRequest) -> Result<peer::VoteResponse, IncomingError> {
        self.check_running()?;
        let request = rpc::vote_request_from_message(request)?;
        if let Some(rejection) = self.vote_rejection(&request).await? {
            return Ok(rejection);
        }
        let response = self.raft.vote(request).await;
        Ok(rpc::vote_response_to_message(&response.map_err(stopped)?))
    }

    pub async fn pre_vote(&self, request: peer::VoteRequest) -> Result<peer::VoteResponse, IncomingError> {
        self.check_running()?;
        let request = rpc::vote_request_from_message(request)?;
        if let Some(rejection) = self.vote_rejection(&request).await? {
            return Ok(rejection);
        }
        let mut response = self.raft.pre_vote(request).await.map_err(stopped)?;
        // Checked last, because the request may have queued behind the sync of a vote.
        if self.election_timing.is_election_in_flight() {
            response.vote_granted = false;
        }
        Ok(rpc::vote_response_to_message(&response))
    }

    /// Returns a rejection if the candidate lacks entries that this node may have acknowledged.
    async fn vote_rejection(
        &self,
        request: &VoteRequest<TypeConfig>,
    ) -> Result<Option<peer::VoteResponse>, IncomingError> {
        self.admission.check().await?;
        let term = request.vote.leader_id.term;
        let min_log_id =
            match self.admission.state().check_candidate(term, request.last_log_id.as_ref().map(position)) {
                Ok(()) => return Ok(None),
                Err(NotAdmitted::ShortLog(entry)) => log_id_at(entry),
                Err(error) => return Err(error.into()),
            };
        let vote = self.current_vote();
        Ok(Some(rpc::vote_response_to_message(&VoteResponse::new(vote, Some(min_log_id), false))))
    }

    pub async fn transfer_leader(
        &self,
        request: peer::TransferLeaderRequest,
    ) -> Result<peer::TransferLeaderResponse, IncomingError> {
        self.check_running()?;
        self.admission.check().await?;
        let request = rpc::transfer_from_message(request)?;
        // Raft campaigns only once its log reaches that of the request, so this applies the rule for any candidate.
        let next_term = request.from_leader().leader_id.term + 1;
        self.admission.state().check_candidate(next_term, request.last_log_id().map(position))?;
        let response = self.raft.handle_transfer_leader(request).await;
        Ok(rpc::transfer_response_to_message(&response.map_err(stopped)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::log_id;

    #[test]
    fn commit_index_is_unknown_until_leader_commits_in_its_term() {
        for (committed, expected) in [(None, 0), (Some(log_id(8, 5)), 0), (Some(log_id(9, 6)), 6)] {
            let request = AppendEntriesRequest {
                vote: Vote::new_committed(9, 1),
                prev_log_id: None,
                entries: Vec::new(),
                leader_commit: committed,
            };
            assert_eq!(leader_commit_index(&request), expected, "{committed:?}");
        }
    }
}
