//! Handles Raft's requests from other nodes: appends, votes and leadership transfers.

use std::future::ready;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use openraft::Vote;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, VoteRequest, VoteResponse};

use super::consensus::{Consensus, DivergedHistory, Listening, NotAdmitted};
use super::rpc::{self, peer};
use super::types::{NodeId, TypeConfig, log_id_at, position};
use crate::encoding::DecodeError;
use crate::state_machine::LogPosition;

#[derive(Debug, thiserror::Error)]
pub enum IncomingError {
    #[error("the request cannot be understood: {0}")]
    Malformed(#[from] DecodeError),
    #[error("the snapshot transfer was interrupted: {0}")]
    BrokenOff(String),
    #[error("{0}")]
    CorruptSnapshot(String),
    #[error("the snapshot cannot be kept: {0}")]
    Disk(#[from] io::Error),
    #[error("there is no such snapshot yet; one is on its way")]
    NotYet,
    #[error(transparent)]
    Untrusted(#[from] UntrustedSnapshot),
    #[error(transparent)]
    Diverged(#[from] DivergedHistory),
    #[error("Raft does not run on this node: {0}")]
    Stopped(String),
    #[error(transparent)]
    NotAdmitted(#[from] NotAdmitted),
}

/// Why an intact snapshot may not replace this node's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum UntrustedSnapshot {
    #[error(
        "the leader's state diverged from the majority. The leader exits when it detects this and repairs itself on \
         restart; if it keeps running, check its network connection to the other nodes"
    )]
    Outvoted,
    #[error(
        "the receiver's state differs from another node's and may be the only correct one; start any stopped voters, \
         and if this persists see \"Nodes have different states\" in troubleshooting.md"
    )]
    Disputed,
}

pub(super) fn stopped(error: impl std::fmt::Display) -> IncomingError {
    IncomingError::Stopped(error.to_string())
}

/// The log index up to which everything is committed, by what the leader says. It is 0 until the leader has committed an
/// entry of its own term: before that it may not know what former leaders have committed.
fn known_commit(request: &AppendEntriesRequest<TypeConfig>) -> u64 {
    let committed = request.leader_commit.as_ref().map(position);
    committed.filter(|committed| committed.term == request.vote.leader_id.term).map_or(0, |it| it.index)
}

impl Consensus {
    /// Checked before each request, since Raft would log an error for each that it gets after it has stopped.
    pub(super) fn check_running(&self) -> Result<(), IncomingError> {
        self.failure().map_or(Ok(()), |failure| Err(IncomingError::Stopped(failure)))
    }

    /// Checks that the leader who sent an append may write to this node's log.
    fn check_append(&self, request: &AppendEntriesRequest<TypeConfig>) -> Result<(), IncomingError> {
        self.admission.check_leader(request.vote.leader_id.term)?;
        let entries = request.entries.iter().map(|entry| entry.log_id);
        let log_ids = request.prev_log_id.into_iter().chain(entries).chain(request.leader_commit);
        Ok(self.check_history(&request.vote, log_ids)?)
    }

    /// # Errors
    /// [`IncomingError`] if the request is malformed or Raft has stopped.
    pub async fn append(&self, request: peer::AppendRequest) -> Result<peer::AppendResponse, IncomingError> {
        self.check_running()?;
        self.admission.check().await?;
        let request = rpc::append_from_message(request, self.formats)
            .inspect_err(|error| self.log_unreadable(error))?;
        self.check_append(&request)?;
        self.identity().note_proposed(&request.entries);
        let leader_commit = known_commit(&request);
        let response = self.raft.append_entries(request).await.map_err(stopped)?;
        if !matches!(response, openraft::raft::AppendEntriesResponse::HigherVote(_)) {
            self.contact.heard(leader_commit, self.machine().last_applied());
        }
        Ok(rpc::appended_to_message(&response))
    }

    /// Takes the leader's word that an entry is committed, as if it came with an append. So the leader need not send that at
    /// once to a node that it answers anyway. Returns once this node's log is on disk.
    ///
    /// # Errors
    /// [`IncomingError`] if Raft has stopped.
    pub(super) async fn learn_committed(
        &self,
        leader: NodeId,
        position: LogPosition,
    ) -> Result<(), IncomingError> {
        // An older leader does not name the term, but sends an append at once.
        if position.term == 0 || self.machine().last_applied() >= position.index {
            return Ok(());
        }
        self.check_running()?;
        self.admission.check().await?;
        let committed = Some(log_id_at(position));
        let word = AppendEntriesRequest {
            vote: Vote::new_committed(position.term, leader),
            prev_log_id: committed,
            entries: Vec::new(),
            leader_commit: committed,
        };
        self.check_append(&word)?;
        self.raft.append_entries(word).await.map(drop).map_err(stopped)
    }

    /// Handles a stream of appends, and returns a stream of the answers. It ends at the first append that cannot be
    /// read or is refused.
    ///
    /// # Errors
    /// [`IncomingError`] if Raft has stopped.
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
        let committed = Arc::new(AtomicU64::new(0));
        let leader_commit = committed.clone();
        let consensus = self.clone();
        let requests = requests.scan(Listening(self.contact.clone()), move |_, request| {
            let read = |request| rpc::append_from_message(request, consensus.formats);
            let request = request.ok().map(read);
            let request =
                request.and_then(|read| read.inspect_err(|error| consensus.log_unreadable(error)).ok());
            let request = request
                .filter(|request| consensus.check_append(request).is_ok())
                .inspect(|request| consensus.identity().note_proposed(&request.entries));
            committed.fetch_max(request.as_ref().map_or(0, known_commit), Ordering::Relaxed);
            ready(request)
        });
        let (contact, machine) = (self.contact.clone(), self.machine().clone());
        let answers = self.raft.stream_append(requests).map(move |result| {
            let result = result.map_err(stopped)?;
            if !matches!(result, Err(openraft::raft::StreamAppendError::HigherVote(_))) {
                contact.heard(leader_commit.load(Ordering::Relaxed), machine.last_applied());
            }
            Ok(rpc::appended_to_message(&result.into()))
        });
        Ok(answers.boxed())
    }

    /// Logs that a message cannot be read. A storage format that this program does not know is logged only once.
    pub(super) fn log_unreadable(&self, error: &DecodeError) {
        match error {
            DecodeError::Format(error) => self.note_outdated(error),
            error => tracing::warn!(%error, "an append cannot be read"),
        }
    }

    /// # Errors
    /// [`IncomingError`] if the request is malformed or Raft has stopped.
    pub async fn vote(&self, request: peer::VoteRequest) -> Result<peer::VoteResponse, IncomingError> {
        self.check_running()?;
        let request = rpc::vote_request_from_message(request)?;
        if let Some(refusal) = self.refused_vote(&request).await? {
            return Ok(refusal);
        }
        let response = self.raft.vote(request).await;
        Ok(rpc::voted_to_message(&response.map_err(stopped)?))
    }

    /// # Errors
    /// [`IncomingError`] if the request is malformed or Raft has stopped.
    pub async fn pre_vote(&self, request: peer::VoteRequest) -> Result<peer::VoteResponse, IncomingError> {
        self.check_running()?;
        let request = rpc::vote_request_from_message(request)?;
        if let Some(refusal) = self.refused_vote(&request).await? {
            return Ok(refusal);
        }
        let response = self.raft.pre_vote(request).await;
        Ok(rpc::voted_to_message(&response.map_err(stopped)?))
    }

    /// The refusal for a candidate that lacks what this node may have confirmed, if it does.
    async fn refused_vote(
        &self,
        request: &VoteRequest<TypeConfig>,
    ) -> Result<Option<peer::VoteResponse>, IncomingError> {
        self.admission.check().await?;
        let term = request.vote.leader_id.term;
        let Some(least_log) = self.admission.check_candidate(term, request.last_log_id)? else {
            return Ok(None);
        };
        let vote = self.raft.metrics().borrow_watched().vote;
        Ok(Some(rpc::voted_to_message(&VoteResponse::new(vote, Some(least_log), false))))
    }

    /// # Errors
    /// [`IncomingError`] if the request is malformed or Raft has stopped.
    pub async fn transfer_leader(
        &self,
        request: peer::TransferLeaderRequest,
    ) -> Result<peer::TransferLeaderResponse, IncomingError> {
        self.check_running()?;
        self.admission.check().await?;
        let response = self.raft.handle_transfer_leader(rpc::transfer_from_message(request)?).await;
        Ok(rpc::transferred_to_message(&response.map_err(stopped)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::log_id;

    #[test]
    fn a_new_leader_does_not_know_yet_what_is_committed() {
        for (committed, known) in [(None, 0), (Some(log_id(8, 5)), 0), (Some(log_id(9, 6)), 6)] {
            let request = AppendEntriesRequest {
                vote: Vote::new_committed(9, 1),
                prev_log_id: None,
                entries: Vec::new(),
                leader_commit: committed,
            };
            assert_eq!(known_commit(&request), known, "{committed:?}");
        }
    }
}
