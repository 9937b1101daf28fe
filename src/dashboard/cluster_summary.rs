//! The node indicator in the page header, derived from the cluster alerts so that the two cannot disagree.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::health::{Alert, AlertKind};
use crate::raft::NodeId;

#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct ClusterSummary {
    quorum_lost: bool,
    /// The nodes that are unreachable or not ready, with the kind of their alert.
    unavailable: BTreeMap<NodeId, AlertKind>,
    /// How many more voters can fail. `None` if this node has no leader, because it then raises no alerts about its peers.
    fault_tolerance: Option<usize>,
}

impl ClusterSummary {
    /// Pass all alerts: a silence or a display limit must not hide a failed node.
    pub(crate) fn new<'a>(
        alerts: impl Iterator<Item = &'a Alert>,
        voters: &BTreeSet<NodeId>,
        has_leader: bool,
    ) -> Self {
        let (mut quorum_lost, mut unavailable) = (false, BTreeMap::new());
        for alert in alerts {
            match alert.kind {
                AlertKind::QuorumLost => quorum_lost = true,
                AlertKind::NodeUnreachable | AlertKind::NodeNotReady => {
                    let node = alert.labels.get("node").and_then(|id| id.parse::<NodeId>().ok());
                    unavailable.extend(node.map(|id| (id, alert.kind)));
                }
                _ => {}
            }
        }
        let available = voters.iter().filter(|id| !unavailable.contains_key(id)).count();
        let fault_tolerance =
            (has_leader && !quorum_lost).then(|| available.saturating_sub(voters.len() / 2 + 1));
        Self { quorum_lost, unavailable, fault_tolerance }
    }
}
