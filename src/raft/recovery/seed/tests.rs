//! Tests of the data directory that is seeded from a backup.

use openraft::RaftLogReader;
use openraft::storage::{LogState, RaftLogStorage};
use rs_registry_core::encoding::message::{BackupHead, LogId};
use rs_registry_core::registry::Registry;

use super::*;
use crate::raft::types::stored_membership_from_message;

fn backup(applied: Option<LogId>, term: u64) -> Backup {
    let snapshot = Registry::default().snapshot();
    let header = StateHeader { applied, state_hash: snapshot.state_hash, ..StateHeader::default() };
    Backup {
        metadata: BackupHead { term, ..BackupHead::default() },
        header,
        snapshot,
        bytes: 0,
        sha256: String::new(),
    }
}

fn members(ids: &[NodeId]) -> BTreeMap<NodeId, String> {
    ids.iter().map(|id| (*id, format!("node-{id}:9761"))).collect()
}

#[tokio::test]
async fn log_starts_after_snapshot_with_vote_in_later_term() {
    let dir = tempfile::tempdir().unwrap();
    let backup = backup(Some(LogId { term: 3, index: 1000 }), 5);
    let seeded = seed(dir.path(), 7, &members(&[7, 8, 9]), &backup).await.unwrap();
    assert_eq!(seeded.term, 5);
    assert!(seeded.index > 1000 + INDEX_GAP && Checkpoints::is_due_at(seeded.index));

    let mut log = LogStore::open(
        &dir.path().join("log"),
        LOG_FILE_BYTES,
        StorageFormatRange::SUPPORTED,
        &Metrics::default(),
    )
    .unwrap();
    let log_id = Some(log_id(seeded.term, seeded.index));
    let state = log.get_log_state().await.unwrap();
    assert_eq!(state, LogState { last_purged_log_id: log_id, last_log_id: log_id });
    let vote = log.read_vote().await.unwrap().unwrap();
    assert!(vote.leader_id.term > seeded.term && vote.leader_id.voted_for == 7 && !vote.committed);

    let current = SnapshotDir::open(&dir.path().join("snapshot"), StorageFormatRange::SUPPORTED)
        .unwrap()
        .current()
        .unwrap()
        .unwrap();
    let (header, snapshot) = current.read().unwrap();
    assert_eq!(header.applied.as_ref().map(log_id_from_message), log_id);
    assert_eq!(header.visible_index, seeded.index);
    let registry = Registry::from_snapshot(snapshot).expect("state hash should match");
    assert_eq!(
        (registry.cluster_id(), registry.format()),
        (Some(seeded.cluster_id), StorageFormatRange::SUPPORTED.newest())
    );
    let membership = stored_membership_from_message(header.membership).unwrap();
    assert_eq!(*membership.log_id(), log_id);
    assert_eq!(membership.voter_ids().collect::<Vec<_>>(), [7, 8, 9]);
    assert_eq!(membership.membership().get_node(&8).unwrap().peer_addr, "node-8:9761");
}

#[test]
fn seeded_state_is_deterministic_and_depends_on_members() {
    let derive = |applied: u64, ids: &[NodeId]| {
        rebase_backup(&members(ids), &backup(Some(LogId { term: 3, index: applied }), 3)).unwrap().0
    };
    assert_eq!(derive(1000, &[1, 2, 3]), derive(1000, &[1, 2, 3]));
    assert_ne!(derive(1000, &[1, 2, 3]), derive(1000, &[1]));
}

#[test]
fn restored_cluster_gets_unique_id() {
    let derive = |sha256: &str, ids: &[NodeId]| {
        derive_cluster_id(&members(ids), &Backup { sha256: sha256.to_owned(), ..backup(None, 3) })
    };
    assert_eq!(derive("a", &[1, 2, 3]), derive("a", &[1, 2, 3]));
    assert_ne!(derive("a", &[1, 2, 3]), derive("a", &[1, 2]));
    assert_ne!(derive("a", &[1, 2, 3]), derive("b", &[1, 2, 3]));
}

#[test]
fn rejects_empty_or_overflowing_backup() {
    let rejection = |applied| rebase_backup(&members(&[1]), &backup(applied, 1)).unwrap_err();
    assert!(matches!(rejection(None), SeedError::Empty));
    assert!(matches!(rejection(Some(LogId { term: 1, index: u64::MAX - 1 })), SeedError::IndexOverflow(_)));
}
