//! The cluster ID as part of the replicated state.

use super::{CommandOutcome, Registry};
use crate::cluster::{ClusterId, ClusterIds};

impl Registry {
    /// `None` until every member supports [`StorageFormat::CLUSTER_IDS`](crate::cluster::StorageFormat).
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster_ids.current()
    }

    pub fn cluster_ids(&self) -> &ClusterIds {
        &self.cluster_ids
    }

    /// Sets the ID if the current one is `replaces`, so that only one wins if two leaders propose an initial
    /// ID.
    pub fn set_cluster_id(&mut self, id: ClusterId, replaces: Option<ClusterId>) -> CommandOutcome {
        if self.cluster_id() == replaces {
            self.cluster_ids.push(id);
        }
        CommandOutcome::Done
    }
}
