//! The status report that a node gives to operators and peers.

use std::collections::{BTreeMap, BTreeSet};

use rs_registry_support::metrics::{Warning, WarningKind};
use serde::{Deserialize, Serialize};

use crate::raft::rpc::peer;
use crate::raft::types::NodeId;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReport {
    /// The leader that the node is in contact with. A leader reports itself while it has a quorum.
    pub leader_id: Option<NodeId>,
    pub term: u64,
    pub last_log_index: u64,
    pub committed_index: u64,
    pub applied_index: u64,
    /// The hash of the state at `applied_index`. Older versions do not report it.
    pub state_hash: Option<String>,
    /// The reason the node is not ready or is still recovering lost state.
    pub not_ready: Option<String>,
    /// The log index of the node's latest membership.
    pub membership_index: u64,
    /// The members and their peer addresses; empty until the node has bootstrapped or joined a cluster.
    pub members: BTreeMap<NodeId, String>,
    pub voters: BTreeSet<NodeId>,
    /// The peers that responded to the node's last poll.
    pub reached: BTreeSet<NodeId>,
    /// The node IDs that the node has seen two processes use.
    #[serde(rename = "twice")]
    pub duplicate_ids: BTreeSet<NodeId>,
    /// Problems that do not stop the node from serving.
    pub warnings: Vec<String>,
    /// The kind and subject of each warning. Older versions do not report them.
    #[serde(skip)]
    pub warning_sources: Vec<(WarningKind, String)>,
}

impl NodeReport {
    pub fn typed_warnings(&self) -> Vec<Warning> {
        if self.warning_sources.len() < self.warnings.len() {
            return vec![Warning {
                kind: WarningKind::Other,
                subject: String::new(),
                text: self.warnings.join("; "),
            }];
        }
        let sources = self.warning_sources.iter().cloned();
        sources
            .zip(self.warnings.iter().cloned())
            .map(|((kind, subject), text)| Warning { kind, subject, text })
            .collect()
    }
}

impl From<NodeReport> for peer::Standing {
    fn from(report: NodeReport) -> Self {
        Self {
            leader_id: report.leader_id,
            term: report.term,
            last_log_index: report.last_log_index,
            committed_index: report.committed_index,
            applied_index: report.applied_index,
            state_hash: report.state_hash,
            not_ready: report.not_ready,
            membership_index: report.membership_index,
            members: report.members,
            voters: report.voters.into_iter().collect(),
            reached: report.reached.into_iter().collect(),
            twice: report.duplicate_ids.into_iter().collect(),
            warnings: report.warnings,
            warning_sources: report
                .warning_sources
                .into_iter()
                .map(|(kind, subject)| peer::WarningSource { kind: kind.as_str().to_owned(), subject })
                .collect(),
        }
    }
}

impl From<peer::Standing> for NodeReport {
    fn from(message: peer::Standing) -> Self {
        Self {
            leader_id: message.leader_id,
            term: message.term,
            last_log_index: message.last_log_index,
            committed_index: message.committed_index,
            applied_index: message.applied_index,
            state_hash: message.state_hash,
            not_ready: message.not_ready,
            membership_index: message.membership_index,
            members: message.members,
            voters: message.voters.into_iter().collect(),
            reached: message.reached.into_iter().collect(),
            duplicate_ids: message.twice.into_iter().collect(),
            warnings: message.warnings,
            warning_sources: message
                .warning_sources
                .into_iter()
                .map(|it| (WarningKind::from_name(&it.kind), it.subject))
                .collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_round_trips() {
        let report = NodeReport {
            leader_id: Some(3),
            term: 4,
            last_log_index: 90,
            committed_index: 89,
            applied_index: 88,
            state_hash: Some("202b2ca1432d3e6f".to_owned()),
            not_ready: Some("still catching up".to_owned()),
            membership_index: 7,
            members: BTreeMap::from([(1, "a:1".to_owned()), (3, "c:1".to_owned())]),
            voters: BTreeSet::from([1, 3]),
            reached: BTreeSet::from([3]),
            duplicate_ids: BTreeSet::from([1]),
            warnings: vec!["disk failure".to_owned()],
            warning_sources: vec![(WarningKind::Disk, "log".to_owned())],
        };
        assert_eq!(NodeReport::from(peer::Standing::from(report.clone())), report);
    }
}
