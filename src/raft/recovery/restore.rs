//! Receives and verifies snapshots, and restores lost state from a peer's snapshot when the required log
//! entries have been purged. A snapshot covers only committed entries, so it is consistent with any node's
//! log.

use std::io;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use openraft::alias::SnapshotMetaOf;
use openraft::storage::{RaftLogReader, RaftStateMachine};
use openraft::{EntryPayload, LogIdOptionExt};
use rs_registry_core::cluster::StorageFormat;
use rs_registry_core::encoding::DecodeError;
use rs_registry_core::view::View;
use rs_registry_support::runtime::blocking;
use tokio::time::Instant;

use super::comparer::check_snapshot_source;
use crate::peers::{PeerConnection, Peers, peer};
use crate::raft::consensus::{Consensus, RestoreError};
use crate::raft::incoming::{IncomingError, stopped};
use crate::raft::log::NodeLog;
use crate::raft::snapshot::{RaftSnapshot, SnapshotData, verify_for_transfer};
use crate::raft::transport::{download_snapshot, snapshot_chunks};
use crate::raft::types::{
    RaftLogId, RaftVote, TypeConfig, log_id_at, log_id_from_message, log_id_to_message, position,
    stored_membership_from_message, stored_membership_to_message, vote_from_message, vote_to_message,
};
use crate::state_machine::{LoadedSnapshot, LogPosition, StateMachine};
use crate::storage::{DiskPart, SnapshotDir, SnapshotError, SnapshotFile};

/// How long this node waits for a peer to start sending a usable snapshot. The transfer itself may take
/// longer.
const OFFER_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Reconciles the state with the log before Raft starts, fetching a peer's snapshot if the state ends before
/// the log begins. A single node has no peer to fetch from; Raft then fails to start on the gap.
pub async fn restore(
    log: &mut impl NodeLog,
    machine: &StateMachine,
    peers: &Peers,
) -> Result<(), RestoreError> {
    let purged = log.get_log_state().await.map_err(RestoreError::Log)?.last_purged_log_id;
    let committed = log.read_committed().await.map_err(RestoreError::Log)?.max(purged);
    let purged_index = purged.index().unwrap_or(0);
    if machine.last_applied() < purged_index && !peers.connections().is_empty() {
        tracing::warn!(
            log_begins_after = purged_index,
            "local state is lost; fetching a snapshot from peers"
        );
        let snapshot = peers.fetch_snapshot(purged_index, committed, machine.snapshots()).await;
        let snapshot = snapshot.ok_or(RestoreError::NoPeerSnapshot(purged_index))?;
        machine.mark_copied(&snapshot).await.map_err(RestoreError::Snapshot)?;
        machine.install(snapshot).await.map_err(RestoreError::Snapshot)?;
    }
    // This runs on every start, because the previous one may have crashed right after installing the
    // snapshot.
    let Some(applied) = machine.applied_with_membership().0.map(log_id_at) else { return Ok(()) };
    remove_conflicting_entries(log, applied).await.map_err(RestoreError::Log)
}

/// The log time of the last entry on disk, which may not be applied yet.
pub async fn last_entry_ms(log: &mut impl NodeLog, machine: &StateMachine) -> Result<i64, RestoreError> {
    let applied_ms = machine.with_registry(|registry| registry.now_ms());
    let last_log_id = log.get_log_state().await.map_err(RestoreError::Log)?.last_log_id;
    let mut reader = log.get_log_reader().await;
    // Blank and membership entries have no timestamp.
    for index in (machine.last_applied() + 1..=last_log_id.index().unwrap_or(0)).rev() {
        let entries = reader.try_get_log_entries(index..=index).await.map_err(RestoreError::Log)?;
        match entries.first().map(|entry| &entry.payload) {
            Some(EntryPayload::Normal(batch)) => {
                return Ok(batch.decode().map_or(applied_ms, |(stamped_ms, _)| stamped_ms.max(applied_ms)));
            }
            Some(_) => {}
            None => break,
        }
    }
    Ok(applied_ms)
}

/// Truncates the log if it provably conflicts with the state, which ends at the committed entry `applied`.
///
/// Any entry may have been acknowledged, so a log that merely lacks `applied` is preserved: that entry may be
/// purged or ahead of the log. Truncating on a real conflict is safe, because the state covers the entries up
/// to `applied` and later ones cannot be committed.
async fn remove_conflicting_entries(log: &mut impl NodeLog, applied: RaftLogId) -> io::Result<()> {
    let state = log.get_log_state().await?;
    let index = applied.index.min(state.last_log_id.index().unwrap_or(0));
    let nearest = log.get_log_reader().await.try_get_log_entries(index..=index).await?;
    if nearest.first().is_some_and(|entry| position(&entry.log_id).contradicts(position(&applied))) {
        let committed = log.read_committed().await?;
        log.truncate_after(committed.max(state.last_purged_log_id)).await?;
    }
    Ok(())
}

impl Consensus {
    /// Streams the latest snapshot to a peer that needs one covering `min_index`. If there is none or it is
    /// corrupt, this starts building one and the peer must retry.
    pub async fn offer_snapshot(
        &self,
        min_index: u64,
    ) -> Result<impl Stream<Item = peer::SnapshotChunk> + use<>, IncomingError> {
        let current = self.machine().clone().get_current_snapshot().await?;
        let Some(snapshot) = current.filter(|current| current.meta.last_log_id.index() >= Some(min_index))
        else {
            let triggered = self.raft.trigger().snapshot().await;
            return Err(triggered.map_or_else(stopped, |()| IncomingError::SnapshotPending));
        };
        // A peer that fetches a snapshot cannot report that it is corrupt, so check the records as well.
        let check = |file: &SnapshotFile| Ok(file.read()?.1.verify_hash()?);
        let file = verify_for_transfer(snapshot.snapshot, check)
            .await
            .map_err(|_| IncomingError::SnapshotPending)?;
        let head = peer::SnapshotHead {
            vote: None,
            last_log_id: snapshot.meta.last_log_id.as_ref().map(log_id_to_message),
            membership: Some(stored_membership_to_message(&snapshot.meta.last_membership)),
            format: file.header().map_err(io::Error::from)?.format,
        };
        Ok(snapshot_chunks(head, &file).await?)
    }
}

impl Peers {
    /// Fetches a snapshot that covers `min_index` and agrees with this node's last `committed` entry, from
    /// the first peer that has one.
    async fn fetch_snapshot(
        &self,
        min_index: u64,
        committed: Option<RaftLogId>,
        snapshot_dir: &SnapshotDir,
    ) -> Option<LoadedSnapshot> {
        let is_usable = |snapshot: &LoadedSnapshot| {
            snapshot.position().is_some_and(|end| {
                end.index >= min_index
                    && committed.is_none_or(|committed| !end.contradicts(position(&committed)))
            })
        };
        let deadline = Instant::now() + OFFER_TIMEOUT;
        while Instant::now() < deadline {
            // The configuration may predate a join or a move.
            self.discover_members().await;
            for (peer, connection) in self.connections() {
                match fetch_from(&connection, min_index, snapshot_dir).await {
                    Ok(snapshot) if is_usable(&snapshot) => return Some(snapshot),
                    Ok(_) => tracing::warn!(
                        peer,
                        "rejected a snapshot that conflicts with this node's committed log"
                    ),
                    Err(error @ IncomingError::CorruptSnapshot(_)) => {
                        tracing::warn!(peer, %error, "rejected a corrupt snapshot from a peer");
                    }
                    Err(error) => {
                        tracing::info!(peer, reason = %error, "peer has not provided a snapshot yet")
                    }
                }
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        None
    }
}

async fn fetch_from(
    connection: &PeerConnection,
    min_index: u64,
    snapshot_dir: &SnapshotDir,
) -> Result<LoadedSnapshot, IncomingError> {
    let chunks = download_snapshot(connection, min_index).await;
    let chunks = chunks.map_err(|status| IncomingError::Interrupted(status.message().to_owned()))?;
    Ok(receive_snapshot(chunks, snapshot_dir, Arc::default()).await?.1)
}

/// A transfer may take any time, as long as chunks keep arriving. A chunk takes 8.4 s at 1 Mbit/s.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);
/// The leader resends a rejected snapshot immediately, so the receiver delays its response.
const REJECTION_DELAY: Duration = Duration::from_secs(5);
/// Shorter than `REJECTION_DELAY`, because the leader rebuilds its snapshot after this rejection.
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
        let local_vote = self.raft.install_full_snapshot(vote, snapshot).await.map_err(stopped)?.vote;
        self.machine().failures().clear(DiskPart::Snapshot);
        Ok(peer::InstallSnapshotResponse { vote: Some(vote_to_message(&local_vote)) })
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
        let (head, loaded) =
            receive_snapshot(chunks, self.machine().snapshots(), self.machine().view()).await?;
        let vote = vote_from_message(head.vote)?;
        let meta = SnapshotMetaOf::<TypeConfig> {
            last_log_id: head.last_log_id.as_ref().map(log_id_from_message),
            last_membership: stored_membership_from_message(head.membership)?,
        };
        self.admission.state().check_leader(vote.leader_id.term)?;
        self.check_history(&vote, meta.last_log_id)?;
        let leader = vote.leader_id.voted_for;
        peers.poll(leader).await;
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
            error => {
                tracing::warn!(%error, "rejected a snapshot from the leader")
            }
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
async fn receive_snapshot<S, E>(
    mut chunks: S,
    into: &SnapshotDir,
    current: Arc<View>,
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
        return Err(DecodeError::Missing("the snapshot header").into());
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
        LoadedSnapshot::load(incoming, &current)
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
