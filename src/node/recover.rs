//! Offline changes to a data directory: restoring a backup, and recovery for a cluster that cannot elect a
//! leader.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use rs_registry_core::cluster::StorageFormatRange;
use rs_registry_core::registry::{Change, Registry};
use rs_registry_support::dir_lock::{DirLock, sync_dir};
use rs_registry_support::metrics::Metrics;

use super::data_dir;
use super::data_dir::{open_log, open_state};
use crate::peers::AddressChange;
use crate::raft::{NodeId, OfflineStatus, OfflineStorage, SeededCluster, seed};
use crate::state_machine::{StateMachine, StateObserver};
use crate::storage::Backup;
use crate::storage::marker::{self, Marker};

/// A stopped node's data directory. Holds the directory lock, so the node cannot start until this is dropped.
pub struct StoppedNode {
    dir: PathBuf,
    pub marker: Marker,
    pub on_disk: OfflineStatus,
    stopped: OfflineStorage,
    _lock: DirLock,
}

/// The recovery to perform, derived from the members that the operator lists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecoveryPlan {
    /// The other members are lost, and this node becomes the only member.
    SingleMember { peer_addr: String },
    /// The membership is unchanged, but some members have new addresses.
    ChangeAddresses(BTreeMap<NodeId, AddressChange>),
}

impl RecoveryPlan {
    /// Chooses the recovery. `requested` must list either all voters, to change addresses, or only this node,
    /// if the others are lost. Otherwise the error message explains which members to list.
    pub fn plan(
        node_id: NodeId,
        on_disk: &OfflineStatus,
        requested: &BTreeMap<NodeId, String>,
    ) -> Result<Self, String> {
        let OfflineStatus { voters, members, .. } = on_disk;
        if members.is_empty() {
            return Err("this node has no data and needs no recovery; start it with serve".to_owned());
        }
        let includes_all_voters = voters.iter().all(|id| requested.contains_key(id));
        if !includes_all_voters {
            return match requested.first_key_value() {
                Some((id, peer_addr)) if *id == node_id && requested.len() == 1 => {
                    Ok(Self::SingleMember { peer_addr: peer_addr.clone() })
                }
                _ => Err(format!(
                    "list either all voters ({}) if only addresses changed, or node {node_id} alone if quorum is \
                     permanently lost; the others then rejoin as new nodes",
                    join_ids(voters)
                )),
            };
        }
        if let Some(unknown_id) = requested.keys().find(|id| !members.contains_key(id)) {
            return Err(format!(
                "node {unknown_id} is not a member; add it once the cluster is running again"
            ));
        }
        let changes = members.iter().filter_map(|(id, from)| {
            let to = requested.get(id).filter(|to| *to != from)?;
            Some((*id, AddressChange { from: from.clone(), to: to.clone() }))
        });
        let changes: BTreeMap<NodeId, AddressChange> = changes.collect();
        if changes.is_empty() {
            return Err("the cluster already has these members at these addresses".to_owned());
        }
        Ok(Self::ChangeAddresses(changes))
    }
}

fn join_ids(ids: &BTreeSet<NodeId>) -> String {
    ids.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ")
}

/// Offline recovery has no lessor and does not replicate to Eureka servers.
pub(super) struct NoopObserver;

impl StateObserver for NoopObserver {
    fn applied(&self, _: &[Change]) {}
    fn replaced(&self, _: &Registry) {}
}

impl StoppedNode {
    /// Locks the data directory and reads its log and state. Fails if the node is running.
    pub async fn open(dir: &Path, formats: StorageFormatRange) -> anyhow::Result<Self> {
        let (marker, lock) = marker::claim_stopped(dir, formats)?;
        let metrics = Arc::new(Metrics::default());
        let (log, snapshots) = open_log(dir, formats, &metrics)?;
        let (store, stored) = open_state(&dir.join("state"), formats)?;
        let observer = Arc::new(NoopObserver);
        let machine = StateMachine::open(store, stored, snapshots, observer, metrics)
            .context("cannot load the state")?;
        let mut stopped = OfflineStorage::new(log, machine);
        let on_disk = stopped.status().await.context("cannot read the Raft log")?;
        Ok(Self { dir: dir.to_owned(), marker, on_disk, stopped, _lock: lock })
    }

    /// Durably applies the recovery. A membership change first backs up the data and returns the backup's
    /// path. Safe to retry after a failure.
    pub async fn recover(mut self, recovery: &RecoveryPlan) -> anyhow::Result<Option<PathBuf>> {
        match recovery {
            RecoveryPlan::ChangeAddresses(changes) => {
                data_dir::write_address_changes(&self.dir, changes)?;
                Ok(None)
            }
            RecoveryPlan::SingleMember { peer_addr } => {
                self.stopped.fill_gap().await.context("cannot repair the Raft log")?;
                let OfflineStatus { term, index, .. } = self.on_disk;
                let copy = create_backup(&self.dir, &format!("before-recovery-{term}-{index}"));
                let copy = copy.context("cannot back up the data directory; nothing was changed")?;
                let written = self.stopped.force_single_member(self.marker.node_id, peer_addr).await;
                written.context("cannot write the Raft log")?;
                Ok(Some(copy))
            }
        }
    }
}

/// The entries that a node needs in order to start. Everything else is derived from them.
const REQUIRED_ENTRIES: [&str; 3] = ["MARKER", "log", "snapshot"];

/// Durably copies the data to the subdirectory `name`. The copy is renamed into position when complete, so
/// an existing one is reused.
///
/// This lets the operator roll a recovery back.
pub(crate) fn create_backup(dir: &Path, name: &str) -> io::Result<PathBuf> {
    let backup_dir = dir.join(name);
    if backup_dir.exists() {
        return Ok(backup_dir);
    }
    let temp_dir = dir.join(format!("{name}.incomplete"));
    if temp_dir.exists() {
        fs::remove_dir_all(&temp_dir)?;
    }
    fs::create_dir(&temp_dir)?;
    for entry in REQUIRED_ENTRIES {
        copy_recursively(&dir.join(entry), &temp_dir.join(entry))?;
    }
    sync_dir(&temp_dir)?;
    fs::rename(&temp_dir, &backup_dir)?;
    sync_dir(dir)?;
    Ok(backup_dir)
}

fn copy_recursively(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        fs::copy(from, to)?;
        return File::open(to)?.sync_all();
    }
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        copy_recursively(&entry.path(), &to.join(entry.file_name()))?;
    }
    sync_dir(to)
}

/// The node to restore, and the new cluster that it belongs to.
#[derive(Debug)]
pub struct RestoreTarget {
    pub data_dir: PathBuf,
    pub node_id: NodeId,
    pub cluster_name: String,
    /// The peer address of every voter.
    pub members: BTreeMap<NodeId, String>,
}

/// Populates the data directory, which must be empty. If interrupted, no node will start from the partial
/// result, and the restore can be rerun.
pub async fn restore(target: &RestoreTarget, backup: &Backup) -> anyhow::Result<SeededCluster> {
    let RestoreTarget { data_dir, node_id, cluster_name, members } = target;
    let provisioning = marker::provision(data_dir)?;
    let seeded = seed(data_dir, *node_id, members, backup).await;
    let seeded = seeded.with_context(|| format!("cannot restore into {}", data_dir.display()))?;
    provisioning.finish(&Marker {
        format_version: StorageFormatRange::SUPPORTED.newest().number(),
        cluster_uid: Some(seeded.cluster_id),
        ..Marker::new(cluster_name, *node_id)
    })?;
    Ok(seeded)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(requested: &[(NodeId, &str)]) -> BTreeMap<NodeId, String> {
        requested.iter().map(|(id, addr)| (*id, (*addr).to_owned())).collect()
    }

    /// Plans a recovery for a cluster with voters 1 to 3 and learner 4.
    fn plan(node_id: NodeId, requested: &[(NodeId, &str)]) -> Result<RecoveryPlan, String> {
        let members = addresses(&[(1, "a:1"), (2, "b:1"), (3, "c:1"), (4, "d:1")]);
        let on_disk = OfflineStatus { term: 3, index: 70, voters: BTreeSet::from([1, 2, 3]), members };
        RecoveryPlan::plan(node_id, &on_disk, &addresses(requested))
    }

    #[test]
    fn listing_only_this_node_makes_it_the_sole_member() {
        let single_member = Ok(RecoveryPlan::SingleMember { peer_addr: "b:2".to_owned() });
        assert_eq!(plan(2, &[(2, "b:2")]), single_member);
        for several in [&[(3, "c:1")][..], &[(1, "a:1"), (2, "b:1")], &[(1, "a:1"), (4, "d:1")]] {
            let reason = plan(2, several).expect_err("their logs may differ");
            assert!(reason.contains("all voters (1, 2, 3)") && reason.contains("node 2 alone"), "{reason}");
        }
    }

    #[test]
    fn listing_all_voters_changes_addresses() {
        let to = |from: &str, to: &str| AddressChange { from: from.to_owned(), to: to.to_owned() };
        let changes = plan(1, &[(1, "a:2"), (2, "b:1"), (3, "c:2")]);
        assert_eq!(
            changes,
            Ok(RecoveryPlan::ChangeAddresses(BTreeMap::from([(1, to("a:1", "a:2")), (3, to("c:1", "c:2"))])))
        );
        let all = plan(1, &[(1, "a:1"), (2, "b:1"), (3, "c:1")]);
        assert!(all.expect_err("nothing to do").contains("already"));
        let with_unknown = plan(1, &[(1, "a:2"), (2, "b:1"), (3, "c:1"), (5, "e:1")]);
        assert!(with_unknown.expect_err("unknown node").contains("node 5 is not a member"));
    }

    #[test]
    fn single_voter_can_change_its_address() {
        let on_disk = OfflineStatus {
            term: 1,
            index: 7,
            voters: BTreeSet::from([1]),
            members: addresses(&[(1, "a:1")]),
        };
        let changes = RecoveryPlan::plan(1, &on_disk, &addresses(&[(1, "a:2")]));
        assert!(matches!(changes, Ok(RecoveryPlan::ChangeAddresses(_))), "{changes:?}");
        let empty = OfflineStatus { term: 0, index: 0, voters: BTreeSet::new(), members: BTreeMap::new() };
        assert!(RecoveryPlan::plan(1, &empty, &addresses(&[(1, "a:2")])).is_err());
    }
}
