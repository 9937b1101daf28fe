//! Leader-only operations: proposing a batch and obtaining a read index.

use openraft::ReadPolicy;
use openraft::errors::{ClientWriteError, RaftError};
use rs_registry_core::encoding::EncodedBatch;
use rs_registry_core::registry::CommandOutcome;

use super::Consensus;
use crate::raft::types::position;
use crate::state_machine::LogPosition;

/// The result of a committed batch.
#[derive(Debug)]
pub struct CommittedBatch {
    pub log_index: u64,
    /// The entry's term; 0 if unknown.
    pub term: u64,
    pub outcomes: Vec<CommandOutcome>,
}

#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    #[error("this node is not the leader; nothing was written")]
    NotLeader,
    #[error("leadership changed during the write; it may or may not have been committed")]
    Unknown,
    #[error("Raft has stopped on this node: {0}")]
    Stopped(String),
}

impl Consensus {
    /// Proposes a batch as leader and waits until it is applied locally.
    ///
    /// # Errors
    /// The [`WriteError`] variant determines whether a retry is safe.
    pub async fn write(&self, batch: EncodedBatch) -> Result<CommittedBatch, WriteError> {
        match self.raft.client_write(batch).await {
            Ok(response) => {
                self.mark_caught_up();
                let LogPosition { term, index } = position(&response.log_id);
                Ok(CommittedBatch { log_index: index, term, outcomes: response.data })
            }
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => Err(WriteError::NotLeader),
            Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_))) => Err(WriteError::Unknown),
            Err(RaftError::APIError(error)) => Err(WriteError::Stopped(error.to_string())),
            Err(RaftError::Fatal(error)) => Err(WriteError::Stopped(error.to_string())),
        }
    }

    /// Returns the index that a linearizable read starting now must observe, after a quorum has confirmed
    /// this node's leadership (Raft thesis, §6.4, ReadIndex). `None` if this node is not the leader.
    pub async fn read_index(&self) -> Option<u64> {
        let linearizer = self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await;
        Some(linearizer.ok()?.read_log_id().index())
    }
}
