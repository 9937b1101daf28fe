//! Restores a backup into the data directory of one node of a new cluster.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::Context;
use rs_registry_core::cluster::StorageFormatRange;

use crate::raft::{NodeId, SeededCluster, seed};
use crate::storage::Backup;
use crate::storage::marker::{self, Marker};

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
