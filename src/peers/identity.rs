//! This node's cluster identity, and the check that a request comes from the same cluster.
//!
//! Two clusters may share a name and node IDs, so each cluster also has a random ID. Every request carries
//! it, and requests from another cluster are rejected.

use std::sync::{Arc, Mutex, OnceLock};

use rs_registry_core::cluster::{ClusterId, ClusterIds, StorageFormat};
use rs_registry_core::command::Command;
use rs_registry_core::encoding::EncodedBatch;
use rs_registry_support::runtime::lock;
use tokio::sync::watch;
use tonic::metadata::MetadataMap;

use crate::state_machine::StateMachine;

/// The sender's configured cluster name.
pub(crate) const CLUSTER_HEADER: &str = "x-registry-cluster";
/// The cluster IDs known to the sender: the current one first, then previous ones.
pub(crate) const CLUSTER_ID_HEADER: &str = "x-registry-cluster-id";
/// The ID of the intended recipient. Any other node must reject the request.
pub const RECIPIENT_HEADER: &str = "x-registry-to";
/// The node that opens a forward stream.
pub(crate) const SENDER_HEADER: &str = "x-registry-from";

/// Shared handle to the node's cluster name and IDs.
#[derive(Debug, Clone)]
pub struct ClusterIdentity {
    name: Arc<str>,
    /// The IDs as of the last applied entry.
    ids: watch::Receiver<ClusterIds>,
    /// The ID from a possibly uncommitted entry. Sent with requests, because peers that have applied the
    /// entry would otherwise reject this node, but never used to reject incoming requests.
    proposed: Arc<Mutex<Option<ClusterId>>>,
    /// The ID reported by the peers that readmitted this node after it lost state. Until the node applies an
    /// ID, it accepts no other cluster.
    expected: Arc<OnceLock<ClusterId>>,
}

/// Classifies the sender of an accepted request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SenderIdentity {
    SameCluster,
    /// The sender does not know the current cluster ID: it is new, lags far behind, or belongs to a cluster
    /// without an ID.
    Unidentified,
}

impl ClusterIdentity {
    pub fn new(name: &str, machine: &StateMachine) -> Self {
        Self::with_ids(name, machine.cluster_ids())
    }

    /// An identity without a cluster ID.
    #[cfg(test)]
    pub fn named(name: &str) -> Self {
        Self::with_ids(name, watch::channel(ClusterIds::default()).1)
    }

    fn with_ids(name: &str, ids: watch::Receiver<ClusterIds>) -> Self {
        Self { name: name.into(), ids, proposed: Arc::default(), expected: Arc::default() }
    }

    /// Pins the only cluster that this node accepts after losing its log. Call before admitting the node.
    pub fn expect_cluster(&self, cluster: Option<ClusterId>) {
        if let Some(id) = cluster {
            self.expected.get_or_init(|| id);
        }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn id(&self) -> Option<ClusterId> {
        self.ids.borrow().current()
    }

    /// The `CLUSTER_ID_HEADER` value for outgoing requests.
    pub fn id_header_value(&self) -> Option<String> {
        let proposed = || *lock(&self.proposed);
        let ids = self.ids.borrow().clone();
        let current = ids.current().or_else(proposed)?;
        let all = std::iter::once(&current).chain(ids.previous()).map(ClusterId::to_string);
        Some(all.collect::<Vec<_>>().join(","))
    }

    /// Records a cluster ID proposed in unapplied batches, unless one has already been applied.
    pub fn record_proposed_id<'b>(&self, batches: impl DoubleEndedIterator<Item = &'b EncodedBatch>) {
        if self.id().is_some() {
            return;
        }
        if let Some(id) = proposed_id(batches) {
            *lock(&self.proposed) = Some(id);
        }
    }

    /// Checks that a request comes from this node's cluster.
    pub fn check(&self, headers: &MetadataMap) -> Result<SenderIdentity, ClusterMismatch> {
        let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let name = header(CLUSTER_HEADER).unwrap_or_default();
        let theirs: Vec<ClusterId> = header(CLUSTER_ID_HEADER)
            .iter()
            .flat_map(|ids| ids.split(','))
            .filter_map(|id| id.parse().ok())
            .collect();
        let ours = self.ids.borrow().clone();
        let sender = match (ours.current(), theirs.first()) {
            (None, Some(_)) if self.expected.get().is_some_and(|id| !theirs.contains(id)) => None,
            (None, _) => Some(SenderIdentity::SameCluster),
            // Also matches if the cluster has a new ID that this node has not applied yet.
            (Some(id), Some(_)) if theirs.contains(&id) => Some(SenderIdentity::SameCluster),
            (Some(_), Some(id)) if ours.previous().contains(id) => Some(SenderIdentity::Unidentified),
            (Some(_), None) => Some(SenderIdentity::Unidentified),
            (Some(_), Some(_)) => None,
        };
        sender.filter(|_| name == &*self.name).ok_or_else(|| ClusterMismatch {
            this: self.to_string(),
            other: describe(name, theirs.first().copied()),
        })
    }
}

impl std::fmt::Display for ClusterIdentity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&describe(&self.name, self.id().or(self.expected.get().copied())))
    }
}

fn describe(name: &str, id: Option<ClusterId>) -> String {
    let name = if name.is_empty() { "(unnamed)" } else { name };
    id.map_or_else(|| name.to_owned(), |id| format!("{name} (id {id})"))
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("this node belongs to cluster {this}, but the request is from cluster {other}")]
pub struct ClusterMismatch {
    pub this: String,
    pub other: String,
}

/// Returns the last cluster ID that these batches set.
pub(crate) fn proposed_id<'b>(
    batches: impl DoubleEndedIterator<Item = &'b EncodedBatch>,
) -> Option<ClusterId> {
    batches.rev().find_map(cluster_id_in_batch)
}

fn cluster_id_in_batch(batch: &EncodedBatch) -> Option<ClusterId> {
    if batch.format() < StorageFormat::CLUSTER_IDS {
        return None;
    }
    let (_, commands) = batch.decode().ok()?;
    commands.iter().find_map(|command| match command {
        Command::SetClusterId { id, .. } => Some(*id),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use rs_registry_core::encoding::EncodedCommands;

    use super::*;

    fn headers(name: &str, id: Option<u128>) -> MetadataMap {
        let mut headers = MetadataMap::new();
        headers.insert(CLUSTER_HEADER, name.parse().unwrap());
        if let Some(ids) = identity(id).id_header_value() {
            headers.insert(CLUSTER_ID_HEADER, ids.parse().unwrap());
        }
        headers
    }

    /// `ids` are in chronological order, the current one last.
    fn identity(ids: impl IntoIterator<Item = u128>) -> ClusterIdentity {
        let (_, ids) = watch::channel(ids.into_iter().map(ClusterId::new).collect());
        ClusterIdentity { ids, ..ClusterIdentity::named("blue") }
    }

    #[test]
    fn cluster_with_new_id_accepts_nodes_with_previous_id() {
        let mut recovered = headers("blue", None);
        recovered.insert(CLUSTER_ID_HEADER, identity([1, 2]).id_header_value().unwrap().parse().unwrap());
        assert_eq!(identity([1]).check(&recovered), Ok(SenderIdentity::SameCluster));
        assert_eq!(identity([1, 2]).check(&headers("blue", Some(1))), Ok(SenderIdentity::Unidentified));
        assert!(identity([3]).check(&recovered).is_err());
    }

    #[test]
    fn rejects_other_cluster_and_names_both() {
        let error = identity(Some(1)).check(&headers("blue", Some(2))).unwrap_err().to_string();
        assert!(error.contains(&format!("blue (id {})", ClusterId::new(1))), "{error}");
        assert!(error.contains(&format!("blue (id {})", ClusterId::new(2))), "{error}");
        assert!(identity(None).check(&headers("green", None)).is_err());
        assert!(identity(None).check(&MetadataMap::new()).is_err());
    }

    #[test]
    fn falls_back_to_name_if_either_side_has_no_id() {
        assert_eq!(identity(Some(1)).check(&headers("blue", Some(1))), Ok(SenderIdentity::SameCluster));
        assert_eq!(identity(None).check(&headers("blue", Some(1))), Ok(SenderIdentity::SameCluster));
        assert_eq!(identity(None).check(&headers("blue", None)), Ok(SenderIdentity::SameCluster));
        assert_eq!(identity(Some(1)).check(&headers("blue", None)), Ok(SenderIdentity::Unidentified));
    }

    #[test]
    fn a_node_that_lost_its_log_accepts_only_its_own_cluster() {
        let identity = identity(None);
        identity.expect_cluster(Some(ClusterId::new(1)));
        assert_eq!(identity.check(&headers("blue", Some(1))), Ok(SenderIdentity::SameCluster));
        assert_eq!(identity.check(&headers("blue", None)), Ok(SenderIdentity::SameCluster));
        let error = identity.check(&headers("blue", Some(2))).unwrap_err().to_string();
        assert!(error.contains(&format!("blue (id {})", ClusterId::new(1))), "{error}");
    }

    #[test]
    fn proposed_id_is_sent_but_not_enforced() {
        let identity = identity(None);
        let mut commands = EncodedCommands::single(&Command::RaiseFormat { to: StorageFormat::CLUSTER_IDS });
        commands.append(&EncodedCommands::single(&Command::SetClusterId {
            id: ClusterId::new(7),
            replaces: None,
        }));
        let batch = commands.into_batch(0, StorageFormat::FIRST);
        identity.record_proposed_id([&batch].into_iter());
        assert_eq!((identity.id_header_value(), identity.id()), (Some(ClusterId::new(7).to_string()), None));
        assert_eq!(identity.check(&headers("blue", Some(8))), Ok(SenderIdentity::SameCluster));
    }
}
