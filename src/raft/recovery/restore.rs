//! Restores a lost state from another node's snapshot, if the log no longer reaches back far enough. What a snapshot
//! covers is committed, so it fits the log of any node.

use std::io;
use std::time::Duration;

use futures_util::Stream;
use openraft::LogIdOptionExt;
use openraft::storage::{RaftLogReader, RaftStateMachine};
use tokio::time::Instant;

use crate::raft::consensus::{Consensus, RestoreError};
use crate::raft::incoming::{IncomingError, receive_snapshot, stopped};
use crate::raft::log::NodeLog;
use crate::raft::peers::Peers;
use crate::raft::rpc::peer;
use crate::raft::transport::{download_snapshot, snapshot_chunks};
use crate::raft::types::{RaftLogId, log_id_at, log_id_to_message, stored_membership_to_message};
use crate::state_machine::{LogPosition, StateMachine};
use crate::storage::{SnapshotDir, SnapshotFile};

/// How long the other nodes are asked before this one gives up starting.
const PATIENCE: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_millis(500);

/// Makes sure that the state reaches the beginning of the log, with another node's snapshot if necessary. A single node
/// has nobody to ask; Raft then refuses to start on a log with a gap.
///
/// # Errors
/// [`RestoreError`] if it cannot be restored.
pub async fn restore(
    log: &mut impl NodeLog,
    machine: &StateMachine,
    peers: &Peers,
) -> Result<(), RestoreError> {
    let purged = log.get_log_state().await.map_err(RestoreError::Log)?.last_purged_log_id;
    let begin = purged.index().unwrap_or(0);
    if machine.last_applied() >= begin || peers.connections().is_empty() {
        return Ok(());
    }
    tracing::warn!(log_begins_after = begin, "the state is lost; asking the other nodes for a snapshot");
    let deadline = Instant::now() + PATIENCE;
    while Instant::now() < deadline {
        if let Some(snapshot) = peers.fetch_snapshot(begin, machine.snapshots()).await {
            let reaches =
                move |applied: Option<LogPosition>| applied.map(|applied| applied.index) >= Some(begin);
            let covered = machine.install(snapshot, reaches).await.map_err(RestoreError::Snapshot)?;
            return continue_log(log, purged, covered.map(log_id_at)).await.map_err(RestoreError::Log);
        }
        tokio::time::sleep(RETRY).await;
    }
    Err(RestoreError::NobodyGave(begin))
}

/// Makes the log continue where the snapshot ends. If the log lacks the last entry that the snapshot covers, its
/// entries after the known commit index may not be those that were committed, and are removed.
async fn continue_log(
    log: &mut impl NodeLog,
    purged: Option<RaftLogId>,
    covered: Option<RaftLogId>,
) -> io::Result<()> {
    let index = covered.index().unwrap_or(0);
    let last = log.get_log_reader().await.try_get_log_entries(index..=index).await?;
    if last.first().map(|entry| entry.log_id) != covered {
        let committed = log.read_committed().await?;
        log.truncate_after(committed.max(purged)).await?;
    }
    Ok(())
}

impl Consensus {
    /// The newest snapshot, for another node that needs one which covers this index. If there is none, one is begun,
    /// and the node has to ask again.
    ///
    /// # Errors
    /// [`IncomingError`] if there is none, or it cannot be read.
    pub async fn offer_snapshot(
        &self,
        least_index: u64,
    ) -> Result<impl Stream<Item = peer::SnapshotChunk> + use<>, IncomingError> {
        let current = self.machine().clone().get_current_snapshot().await?;
        let Some(snapshot) = current.filter(|current| current.meta.last_log_id.index() >= Some(least_index))
        else {
            let asked = self.raft.trigger().snapshot().await;
            return Err(asked.map_or_else(stopped, |()| IncomingError::NotYet));
        };
        let head = peer::SnapshotHead {
            vote: None,
            last_log_id: snapshot.meta.last_log_id.as_ref().map(log_id_to_message),
            membership: Some(stored_membership_to_message(&snapshot.meta.last_membership)),
            format: snapshot.snapshot.header().map_err(io::Error::from)?.format,
        };
        Ok(snapshot_chunks(head, &snapshot.snapshot).await?)
    }
}

impl Peers {
    /// Fetches a snapshot that covers this index from the first peer that has one.
    async fn fetch_snapshot(&self, least_index: u64, into: &SnapshotDir) -> Option<SnapshotFile> {
        for (id, connection) in self.connections() {
            let fetching = async {
                let chunks =
                    download_snapshot(&connection, least_index).await.map_err(|status| status.to_string())?;
                receive_snapshot(chunks, into).await.map_err(|error| error.to_string())
            };
            match fetching.await {
                Ok((_, snapshot)) => return Some(snapshot),
                Err(reason) => tracing::info!(peer = id, reason, "no snapshot from this node yet"),
            }
        }
        None
    }
}
