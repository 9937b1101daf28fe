//! Writes the data directory for a node of a new cluster that is restored from a backup: a snapshot with the new
//! members, and a log that begins after it.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use openraft::Vote;
use openraft::impls::leader_id_std::LeaderId;
use openraft::storage::RaftLogStorage;
use xxhash_rust::xxh3::xxh3_128;

use crate::cluster::ClusterId;
use crate::cluster::StorageFormats;
use crate::dir_lock::sync_dir;
use crate::encoding::encode_cluster_ids;
use crate::encoding::message::StateHeader;
use crate::metrics::Metrics;
use crate::raft::log::{LOG_FILE_BYTES, LogError, LogStore};
use crate::raft::types::{
    Node, NodeId, RaftLogId, RaftMembership, RaftStoredMembership, log_id, log_id_from_message,
    log_id_to_message, stored_membership_to_message,
};
use crate::registry::Snapshot;
use crate::state_machine::checkpoints::Checkpoints;
use crate::storage::{Backup, SnapshotDir, SnapshotError};

/// How far the new log begins after the old one, at least. That is further than the old cluster can have gone after the
/// backup. Otherwise a client could have a page with the same index, and therefore the same `ETag`, but of another
/// state.
const INDEX_GAP: u64 = 1_000_000_000_000;

#[derive(Debug, thiserror::Error)]
pub enum SeedError {
    #[error("the backup is corrupt")]
    Corrupt(#[from] crate::registry::LoadError),
    #[error("it is of a cluster that had nothing yet; start a new cluster without it")]
    Empty,
    #[error("its log index {0} is near the end of what there is; start a new cluster without it")]
    NoIndexLeft(u64),
    #[error("the initial cluster is none: {0}")]
    Members(String),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error("cannot write the log: {0}")]
    Write(io::Error),
    #[error("cannot write the snapshot: {0}")]
    Snapshot(#[from] SnapshotError),
}

/// The log index and term with which the new cluster begins, and its id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seeded {
    pub index: u64,
    pub term: u64,
    pub cluster_id: ClusterId,
}

/// Writes the snapshot and the log of one of the `members` to a data directory, durably. Every member gets the same
/// from the same backup.
///
/// # Errors
/// [`SeedError`].
pub async fn seed(
    dir: &Path,
    node_id: NodeId,
    members: &BTreeMap<NodeId, String>,
    backup: &Backup,
) -> Result<Seeded, SeedError> {
    let (header, snapshot, begin) = renewed(members, backup)?;
    let cluster_id = new_id(members, backup);
    let snapshots =
        SnapshotDir::open(&dir.join("snapshot"), StorageFormats::THIS).map_err(SnapshotError::from)?;
    drop(snapshots.write(&header, &snapshot)?);
    write_log(&dir.join("log"), node_id, begin).await?;
    Ok(Seeded { index: begin.index, term: begin.committed_leader_id().term, cluster_id })
}

/// The backup's state for a new cluster with these members, and the id of the last log entry that it covers.
fn renewed(
    members: &BTreeMap<NodeId, String>,
    backup: &Backup,
) -> Result<(StateHeader, Snapshot, RaftLogId), SeedError> {
    let applied = backup.header.applied.as_ref().map(log_id_from_message).ok_or(SeedError::Empty)?;
    // The nodes compare their states from there on, so that a node restored from another backup is found at once.
    let index = applied.index.checked_add(INDEX_GAP).and_then(Checkpoints::due_from);
    let index = index.ok_or(SeedError::NoIndexLeft(applied.index))?;
    let term = applied.committed_leader_id().term.max(backup.head.term);
    let begin = log_id(term, index);
    let nodes: BTreeMap<NodeId, Node> =
        members.iter().map(|(id, peer_addr)| (*id, Node { peer_addr: peer_addr.clone() })).collect();
    let voters = vec![nodes.keys().copied().collect()];
    let membership =
        RaftMembership::new(voters, nodes).map_err(|error| SeedError::Members(error.to_string()))?;
    let snapshot =
        backup.snapshot.clone().belong_to(new_id(members, backup), StorageFormats::THIS.newest())?;
    let header = StateHeader {
        kept_overrides: snapshot.kept_overrides.len() as u64,
        health_records: snapshot.health.record_count() as u64,
        turnovers: 0,
        known_troubles: Vec::new(),
        state_hash: snapshot.state_hash,
        format: snapshot.format.to_stored(),
        cluster_ids: encode_cluster_ids(&snapshot.cluster_ids),
        applied: Some(log_id_to_message(&begin)),
        membership: Some(stored_membership_to_message(&RaftStoredMembership::new(Some(begin), membership))),
        visible_index: index,
        ..backup.header.clone()
    };
    Ok((header, snapshot, begin))
}

/// The id of the new cluster. Every member has to compute the same one, and no other cluster may have it: if one member
/// is restored while the others go on, they must not accept it.
fn new_id(members: &BTreeMap<NodeId, String>, backup: &Backup) -> ClusterId {
    let members = members.iter().map(|(id, addr)| format!("{id}={addr}")).collect::<Vec<_>>();
    ClusterId::new(xxh3_128(format!("{} {}", backup.sha256, members.join(",")).as_bytes()))
}

/// Writes a log without entries. In it this node has voted for itself, as every member does, so that nobody can win
/// that term and the first leader has a later one.
async fn write_log(dir: &Path, node_id: NodeId, begin: RaftLogId) -> Result<(), SeedError> {
    let mut log = LogStore::open(dir, LOG_FILE_BYTES, StorageFormats::THIS, &Metrics::default())?;
    let leader_id = LeaderId { term: begin.committed_leader_id().term + 1, voted_for: node_id };
    log.save_vote(&Vote { leader_id, committed: false }).await.map_err(SeedError::Write)?;
    log.purge(begin).await.map_err(SeedError::Write)?;
    sync_dir(dir).map_err(SeedError::Write)
}

#[cfg(test)]
mod tests;
