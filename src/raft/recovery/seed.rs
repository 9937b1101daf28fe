//! Seeds a data directory from a backup for one node of a new cluster: a snapshot with the new membership,
//! and an empty log that starts after it.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use openraft::Vote;
use openraft::impls::leader_id_std::LeaderId;
use openraft::storage::RaftLogStorage;
use rs_registry_core::cluster::{ClusterId, StorageFormatRange};
use rs_registry_core::encoding::encode_cluster_ids;
use rs_registry_core::encoding::message::StateHeader;
use rs_registry_core::registry::RegistrySnapshot;
use rs_registry_support::dir_lock::sync_dir;
use rs_registry_support::metrics::Metrics;
use xxhash_rust::xxh3::xxh3_128;

use crate::raft::log::{LOG_FILE_BYTES, LogError, LogStore};
use crate::raft::types::{
    Node, NodeId, RaftLogId, RaftMembership, RaftStoredMembership, log_id, log_id_from_message,
    log_id_to_message, stored_membership_to_message,
};
use crate::state_machine::checkpoints::Checkpoints;
use crate::storage::{Backup, SnapshotDir, SnapshotError};

/// Minimum index increment over the backup. Must exceed the old cluster's progress since the backup, or a
/// client could have cached a response with the same index, and therefore `ETag`, for a different state.
const INDEX_GAP: u64 = 1_000_000_000_000;

#[derive(Debug, thiserror::Error)]
pub enum SeedError {
    #[error("the backup is corrupt")]
    Corrupt(#[from] rs_registry_core::registry::RegistryLoadError),
    #[error("the backup is of an empty cluster; start a new cluster without it")]
    Empty,
    #[error("the backup's log index {0} is too close to the maximum; start a new cluster without it")]
    IndexOverflow(u64),
    #[error("invalid initial cluster: {0}")]
    InvalidMembers(String),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error("cannot write the log: {0}")]
    Write(io::Error),
    #[error("cannot write the snapshot: {0}")]
    Snapshot(#[from] SnapshotError),
}

/// The new cluster's initial log index and term, and its ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SeededCluster {
    pub index: u64,
    pub term: u64,
    pub cluster_id: ClusterId,
}

/// Durably writes the snapshot and log for one of the `members`. The same backup yields the same state on
/// every member.
pub async fn seed(
    dir: &Path,
    node_id: NodeId,
    members: &BTreeMap<NodeId, String>,
    backup: &Backup,
) -> Result<SeededCluster, SeedError> {
    let (header, snapshot, start) = rebase_backup(members, backup)?;
    let cluster_id = derive_cluster_id(members, backup);
    let snapshots = SnapshotDir::open(&dir.join("snapshot"), StorageFormatRange::SUPPORTED)
        .map_err(SnapshotError::from)?;
    drop(snapshots.write(&header, &snapshot)?);
    write_log(&dir.join("log"), node_id, start).await?;
    Ok(SeededCluster { index: start.index, term: start.committed_leader_id().term, cluster_id })
}

/// Rebases the backup's state onto a new cluster of `members`. Also returns the last log ID that it covers.
fn rebase_backup(
    members: &BTreeMap<NodeId, String>,
    backup: &Backup,
) -> Result<(StateHeader, RegistrySnapshot, RaftLogId), SeedError> {
    let applied = backup.header.applied.as_ref().map(log_id_from_message).ok_or(SeedError::Empty)?;
    // Start at a checkpoint, so that a node restored from a different backup is detected immediately.
    let index = applied.index.checked_add(INDEX_GAP).and_then(Checkpoints::next_due);
    let index = index.ok_or(SeedError::IndexOverflow(applied.index))?;
    let term = applied.committed_leader_id().term.max(backup.metadata.term);
    let start = log_id(term, index);
    let nodes: BTreeMap<NodeId, Node> =
        members.iter().map(|(id, peer_addr)| (*id, Node { peer_addr: peer_addr.clone() })).collect();
    let voters = vec![nodes.keys().copied().collect()];
    let membership =
        RaftMembership::new(voters, nodes).map_err(|error| SeedError::InvalidMembers(error.to_string()))?;
    let snapshot = backup
        .snapshot
        .clone()
        .reassign_cluster(derive_cluster_id(members, backup), StorageFormatRange::SUPPORTED.newest())?;
    let header = StateHeader {
        operator_overrides: snapshot.operator_overrides.len() as u64,
        health_records: snapshot.health.record_count() as u64,
        churn_records: 0,
        legacy_alerts: Vec::new(),
        state_hash: snapshot.state_hash,
        format: snapshot.format.to_stored(),
        cluster_ids: encode_cluster_ids(&snapshot.cluster_ids),
        applied: Some(log_id_to_message(&start)),
        membership: Some(stored_membership_to_message(&RaftStoredMembership::new(Some(start), membership))),
        visible_index: index,
        delta_horizon: None,
        ..backup.header.clone()
    };
    Ok((header, snapshot, start))
}

/// Derives the new cluster ID. Every member must compute the same one, and it must be unique: if one member
/// is restored while the others keep running, they must reject it.
fn derive_cluster_id(members: &BTreeMap<NodeId, String>, backup: &Backup) -> ClusterId {
    let members = members.iter().map(|(id, addr)| format!("{id}={addr}")).collect::<Vec<_>>();
    ClusterId::new(xxh3_128(format!("{} {}", backup.sha256, members.join(",")).as_bytes()))
}

/// Writes an empty log in which this node has voted for itself. Every member does the same, so no node can
/// win that term and the first leader has a later one.
async fn write_log(dir: &Path, node_id: NodeId, start: RaftLogId) -> Result<(), SeedError> {
    let mut log = LogStore::open(dir, LOG_FILE_BYTES, StorageFormatRange::SUPPORTED, &Metrics::default())?;
    let leader_id = LeaderId { term: start.committed_leader_id().term + 1, voted_for: node_id };
    log.save_vote(&Vote { leader_id, committed: false }).await.map_err(SeedError::Write)?;
    log.purge(start).await.map_err(SeedError::Write)?;
    sync_dir(dir).map_err(SeedError::Write)
}

#[cfg(test)]
mod tests;
