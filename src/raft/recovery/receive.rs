//! Receives a snapshot from another node, and verifies it before anything is replaced.

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use openraft::alias::SnapshotMetaOf;
use rs_registry_core::cluster::StorageFormat;
use rs_registry_core::encoding::DecodeError;
use rs_registry_support::runtime::blocking;

use super::comparer::check_snapshot_source;
use crate::raft::consensus::Consensus;
use crate::raft::incoming::{IncomingError, stopped};
use crate::raft::peers::Peers;
use crate::raft::rpc::peer;
use crate::raft::snapshot::{RaftSnapshot, SnapshotData};
use crate::raft::types::{
    RaftVote, TypeConfig, log_id_from_message, stored_membership_from_message, vote_from_message,
    vote_to_message,
};
use crate::state_machine::{LoadedSnapshot, LogPosition};
use crate::storage::{DiskPart, SnapshotDir, SnapshotError};

/// A transfer may take any time, as long as chunks keep arriving. A chunk takes 8.4 s at 1 Mbit/s.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);
/// The leader resends a rejected snapshot immediately, so the receiver delays its response.
const REJECTION_DELAY: Duration = Duration::from_secs(5);
/// Shorter, because the leader responds to this rejection by rebuilding its snapshot.
const CORRUPT_REJECTION_DELAY: Duration = Duration::from_secs(1);

impl Consensus {
    /// Receives the leader's snapshot and installs it, unless it is corrupt or would overwrite a state that may be the
    /// correct one.
    pub async fn install_snapshot<S, E>(
        &self,
        chunks: S,
        peers: &Peers,
    ) -> Result<peer::InstallSnapshotResponse, IncomingError>
    where
        S: Stream<Item = Result<peer::SnapshotChunk, E>> + Unpin,
        E: std::fmt::Display,
    {
        self.check_running()?;
        self.admission.check().await?;
        let (vote, snapshot) = match self.accept_snapshot(chunks, peers).await {
            Ok(accepted) => accepted,
            Err(error) => {
                self.reject_snapshot(&error).await;
                return Err(error);
            }
        };
        let response = self.raft.install_full_snapshot(vote, snapshot).await.map_err(stopped)?;
        self.machine().failures().clear(DiskPart::Snapshot);
        Ok(peer::InstallSnapshotResponse { vote: Some(vote_to_message(&response.vote)) })
    }

    async fn accept_snapshot<S, E>(
        &self,
        chunks: S,
        peers: &Peers,
    ) -> Result<(RaftVote, RaftSnapshot), IncomingError>
    where
        S: Stream<Item = Result<peer::SnapshotChunk, E>> + Unpin,
        E: std::fmt::Display,
    {
        let (head, loaded) = receive_snapshot(chunks, self.machine().snapshots()).await?;
        let vote = vote_from_message(head.vote)?;
        let meta = SnapshotMetaOf::<TypeConfig> {
            last_log_id: head.last_log_id.as_ref().map(log_id_from_message),
            last_membership: stored_membership_from_message(head.membership)?,
        };
        self.admission.check_leader(vote.leader_id.term)?;
        self.check_history(&vote, meta.last_log_id)?;
        let leader = vote.leader_id.voted_for;
        peers.refresh(leader).await;
        check_snapshot_source(leader, self, peers)?;
        self.machine().mark_copied(&loaded).await?;
        Ok((vote, RaftSnapshot { meta, snapshot: SnapshotData::Received(loaded) }))
    }

    /// Reports why a snapshot was rejected, and throttles the leader's retries.
    async fn reject_snapshot(&self, error: &IncomingError) {
        let machine = self.machine();
        match error {
            IncomingError::Disk(error) => {
                machine.failures().report(DiskPart::Snapshot, machine.snapshots().dir(), error);
            }
            IncomingError::Malformed(error @ DecodeError::Format(_)) => self.log_decode_error(error),
            error => tracing::warn!(%error, "rejected a snapshot from the leader"),
        }
        let delay = match error {
            IncomingError::Interrupted(_) | IncomingError::NotAdmitted(_) => return,
            IncomingError::CorruptSnapshot(_) => CORRUPT_REJECTION_DELAY,
            _ => REJECTION_DELAY,
        };
        tokio::time::sleep(delay).await;
    }
}

/// Writes the chunks to a temporary file, syncs it and loads it. The file is removed on failure.
pub(super) async fn receive_snapshot<S, E>(
    mut chunks: S,
    into: &SnapshotDir,
) -> Result<(peer::SnapshotHead, LoadedSnapshot), IncomingError>
where
    S: Stream<Item = Result<peer::SnapshotChunk, E>> + Unpin,
    E: std::fmt::Display,
{
    use peer::snapshot_chunk::Part;
    let mut next = async || match tokio::time::timeout(CHUNK_TIMEOUT, chunks.next()).await {
        Ok(None) => Ok(None),
        Ok(Some(Ok(chunk))) => Ok(Some(chunk.part.ok_or(DecodeError::Missing("a part"))?)),
        Ok(Some(Err(error))) => Err(IncomingError::Interrupted(error.to_string())),
        Err(_) => Err(IncomingError::Interrupted(format!("no data for {CHUNK_TIMEOUT:?}"))),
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
    let loading = blocking(move || {
        incoming.file().sync_all()?;
        LoadedSnapshot::load(incoming)
    });
    let loaded = loading.await?.map_err(|error| match error {
        error if error.is_corruption() => IncomingError::CorruptSnapshot(error.to_string()),
        SnapshotError::Format(error) => DecodeError::from(error).into(),
        error => IncomingError::Disk(error.into()),
    })?;
    if loaded.position() != head.last_log_id.map(LogPosition::from) {
        let reason = "the snapshot does not end at the announced log entry";
        return Err(IncomingError::CorruptSnapshot(reason.to_owned()));
    }
    Ok((head, loaded))
}
