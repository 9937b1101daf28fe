//! Handles Raft's requests from other nodes: appends, votes, snapshots and leadership transfers.

use std::future::ready;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use openraft::Vote;
use openraft::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, VoteRequest, VoteResponse};

use super::consensus::{Consensus, Listening, NotAdmitted};
use super::rpc::{self, peer};
use super::types::{
    NodeId, TypeConfig, log_id_at, log_id_from_message, position, stored_membership_from_message,
    vote_from_message, vote_to_message,
};
use crate::cluster::StorageFormat;
use crate::encoding::DecodeError;
use crate::runtime::blocking;
use crate::state_machine::LogPosition;
use crate::storage::{DiskPart, SnapshotDir, SnapshotError, SnapshotFile};

#[derive(Debug, thiserror::Error)]
pub enum IncomingError {
    #[error("the request cannot be understood: {0}")]
    Malformed(#[from] DecodeError),
    #[error("the snapshot broke off: {0}")]
    BrokenOff(String),
    #[error("the snapshot cannot be kept: {0}")]
    Disk(#[from] io::Error),
    #[error("there is no such snapshot yet; one is on its way")]
    NotYet,
    #[error(
        "the snapshot is refused: a majority of the voters has another state than the leader. The leader stops once it \
         reaches them, and its next start repairs it; if it goes on, check its network to the other nodes"
    )]
    Outvoted,
    #[error("Raft does not run on this node: {0}")]
    Stopped(String),
    #[error(transparent)]
    NotAdmitted(#[from] NotAdmitted),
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

/// The pause before a leader is answered that its snapshot cannot be kept: it sends the snapshot again at once.
const REFUSAL_PAUSE: Duration = Duration::from_secs(5);

impl Consensus {
    /// Checked before each request, since Raft would log an error for each that it gets after it has stopped.
    fn check_running(&self) -> Result<(), IncomingError> {
        self.failure().map_or(Ok(()), |failure| Err(IncomingError::Stopped(failure)))
    }

    /// # Errors
    /// [`IncomingError`] if the request is malformed or Raft has stopped.
    pub async fn append(&self, request: peer::AppendRequest) -> Result<peer::AppendResponse, IncomingError> {
        self.check_running()?;
        self.admission.check().await?;
        let request = rpc::append_from_message(request, self.formats)
            .inspect_err(|error| self.log_unreadable(error))?;
        self.admission.check_leader(request.vote.leader_id.term)?;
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
        self.admission.check_leader(position.term)?;
        let committed = Some(log_id_at(position));
        let word = AppendEntriesRequest {
            vote: Vote::new_committed(position.term, leader),
            prev_log_id: committed,
            entries: Vec::new(),
            leader_commit: committed,
        };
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
                .filter(|request| consensus.admission.check_leader(request.vote.leader_id.term).is_ok())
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
    fn log_unreadable(&self, error: &DecodeError) {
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

    /// Receives a snapshot, and installs it once it is verified: Raft takes a snapshot that cannot be installed for a
    /// failure of this node's disk, and stops.
    ///
    /// # Errors
    /// [`IncomingError`] if it breaks off, is malformed or cannot be written, if its sender `is_outvoted`, or if Raft has stopped.
    pub async fn install_snapshot<S, E>(
        &self,
        chunks: S,
        is_outvoted: impl FnOnce(NodeId) -> bool,
    ) -> Result<peer::InstallSnapshotResponse, IncomingError>
    where
        S: Stream<Item = Result<peer::SnapshotChunk, E>> + Unpin,
        E: std::fmt::Display,
    {
        self.check_running()?;
        self.admission.check().await?;
        let received = receive_snapshot(chunks, self.machine().snapshots()).await;
        match &received {
            Err(IncomingError::Disk(error)) => {
                self.machine().failures().report(DiskPart::Snapshot, self.machine().snapshots().dir(), error);
                tokio::time::sleep(REFUSAL_PAUSE).await;
            }
            Err(IncomingError::Malformed(error @ DecodeError::Format(_))) => {
                self.log_unreadable(error);
                tokio::time::sleep(REFUSAL_PAUSE).await;
            }
            Ok(_) | Err(_) => {}
        }
        let (head, incoming) = received?;
        let vote = vote_from_message(head.vote)?;
        self.admission.check_leader(vote.leader_id.term)?;
        // With a copy here, the wrong state would have the majority, and stop the node that is right.
        if is_outvoted(vote.leader_id.voted_for) {
            tokio::time::sleep(REFUSAL_PAUSE).await;
            return Err(IncomingError::Outvoted);
        }
        let meta = SnapshotMetaOf::<TypeConfig> {
            last_log_id: head.last_log_id.as_ref().map(log_id_from_message),
            last_membership: stored_membership_from_message(head.membership)?,
        };
        let snapshot = SnapshotOf::<TypeConfig, SnapshotFile> { meta, snapshot: incoming };
        let response = self.raft.install_full_snapshot(vote, snapshot).await.map_err(stopped)?;
        self.machine().failures().clear(DiskPart::Snapshot);
        Ok(peer::InstallSnapshotResponse { vote: Some(vote_to_message(&response.vote)) })
    }
}

/// Receives a snapshot from another node, and verifies it. The file is removed if not all of it arrives.
///
/// # Errors
/// [`IncomingError`] if it breaks off, is malformed, or cannot be written.
pub(super) async fn receive_snapshot<S, E>(
    mut chunks: S,
    into: &SnapshotDir,
) -> Result<(peer::SnapshotHead, SnapshotFile), IncomingError>
where
    S: Stream<Item = Result<peer::SnapshotChunk, E>> + Unpin,
    E: std::fmt::Display,
{
    use peer::snapshot_chunk::Part;
    let mut next = async || match chunks.next().await {
        None => Ok(None),
        Some(Ok(chunk)) => Ok(Some(chunk.part.ok_or(DecodeError::Missing("a part"))?)),
        Some(Err(error)) => Err(IncomingError::BrokenOff(error.to_string())),
    };
    let Some(Part::Head(head)) = next().await? else {
        return Err(DecodeError::Missing("the head of the snapshot").into());
    };
    let format = into.formats().check("a snapshot", StorageFormat::from_stored(head.format));
    format.map_err(DecodeError::from)?;
    let incoming = into.incoming()?;
    let file = Arc::new(incoming.file().try_clone()?);
    while let Some(part) = next().await? {
        let Part::Data(data) = part else {
            return Err(DecodeError::Missing("data").into());
        };
        let file = file.clone();
        blocking(move || (&*file).write_all(&data)).await??;
    }
    let incoming = verified(incoming, head.last_log_id.as_ref().map(|log_id| log_id.index)).await?;
    Ok((head, incoming))
}

/// Checks that all of the snapshot arrived, is on disk, and has the announced log index.
async fn verified(incoming: SnapshotFile, announced: Option<u64>) -> Result<SnapshotFile, IncomingError> {
    let verifying = blocking(move || {
        incoming.verify()?;
        incoming.file().sync_all()?;
        let index = incoming.header()?.applied.map(|applied| applied.index);
        Ok::<_, SnapshotError>((incoming, index))
    });
    let broken = |reason: String| IncomingError::BrokenOff(reason);
    let (incoming, index) = verifying.await?.map_err(|error| match error {
        SnapshotError::Io(error) if error.kind() != io::ErrorKind::UnexpectedEof => {
            IncomingError::Disk(error)
        }
        error => broken(error.to_string()),
    })?;
    if index != announced {
        return Err(broken("it is of another log index than announced".to_owned()));
    }
    Ok(incoming)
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
