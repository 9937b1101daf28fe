//! The cluster status reported by one node, and its text format.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::eureka_servers::{self, EurekaServerStatus};
use crate::cli::table::table;
use crate::raft::{NodeId, NodeReport};

/// The subset of the `/api/cluster` response that the CLI uses.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct ClusterStatus {
    pub node_id: NodeId,
    pub leader_id: Option<NodeId>,
    pub term: u64,
    pub last_log_index: u64,
    pub voters: BTreeSet<NodeId>,
    pub learners: BTreeSet<NodeId>,
    pub nodes: BTreeMap<NodeId, MemberStatusView>,
    pub instances: usize,
    pub failing: Vec<String>,
    #[serde(default)]
    pub eureka_peers: Vec<EurekaServerStatus>,
    #[serde(default)]
    pub committed_index: u64,
    #[serde(default)]
    pub applied_index: u64,
    #[serde(default)]
    pub state_hash: Option<String>,
    /// Nodes whose state diverges from this node's, with the log index of the divergence.
    #[serde(default)]
    pub state_differs_at: BTreeMap<NodeId, u64>,
    /// Why the node is not ready, or `None` if it is.
    #[serde(default)]
    pub not_ready: Option<String>,
    #[serde(default)]
    #[serde(rename = "obstacles")]
    pub blockers: Vec<BlockerSummary>,
    /// Whether the node queried the other members before responding.
    #[serde(default)]
    pub members_asked: bool,
}

/// Why there is no leader, or why the node is not ready.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BlockerSummary {
    pub code: String,
    pub text: String,
}

#[derive(Debug, Clone, Deserialize)]
pub(crate) struct MemberStatusView {
    pub peer_addr: String,
    pub http_addr: Option<String>,
    /// Known only to the leader.
    pub matched_index: Option<u64>,
    pub answers: Option<bool>,
    pub answered_ms_ago: Option<u64>,
    /// The member's own report, relayed by the reporting node. Older nodes do not collect it.
    #[serde(rename = "standing")]
    pub report: Option<NodeReport>,
    pub reached: Option<bool>,
    pub unreached: Option<String>,
}

impl ClusterStatus {
    pub(crate) fn is_leader(&self) -> bool {
        self.leader_id == Some(self.node_id)
    }

    /// The reporting node's own status.
    pub(crate) fn report(&self) -> NodeReport {
        NodeReport {
            leader_id: self.leader_id,
            term: self.term,
            last_log_index: self.last_log_index,
            committed_index: self.committed_index,
            applied_index: self.applied_index,
            state_hash: self.state_hash.clone(),
            not_ready: self.not_ready.clone(),
            members: self.nodes.iter().map(|(id, node)| (*id, node.peer_addr.clone())).collect(),
            voters: self.voters.clone(),
            reached: self
                .nodes
                .iter()
                .filter(|(_, node)| node.reached == Some(true))
                .map(|(id, _)| *id)
                .collect(),
            ..NodeReport::default()
        }
    }

    pub(crate) fn lag(&self, node: &MemberStatusView) -> Option<u64> {
        node.matched_index.map(|matched| self.last_log_index.saturating_sub(matched))
    }

    /// A one-line summary of the leader, membership and instance count.
    pub(crate) fn summary(&self) -> String {
        let leader = match self.leader_id {
            Some(leader) => format!("node {leader} is the leader in term {}", self.term),
            None => "no leader is known".to_owned(),
        };
        let count = |count: usize, noun: &str| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
        format!(
            "{leader}; {} (quorum {}), {}; {}",
            count(self.voters.len(), "voter"),
            self.voters.len() / 2 + 1,
            count(self.learners.len(), "learner"),
            count(self.instances, "instance")
        )
    }

    fn role(&self, id: NodeId) -> &'static str {
        match self.leader_id {
            Some(leader) if leader == id => "leader",
            _ if self.voters.contains(&id) => "voter",
            _ => "learner",
        }
    }
}

impl fmt::Display for ClusterStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}\n", self.summary())?;
        let unknown = || "-".to_owned();
        let mut lines =
            vec![["node", "role", "peer address", "HTTP address", "lag", "answered"].map(str::to_owned)];
        lines.extend(self.nodes.iter().map(|(id, node)| {
            [
                id.to_string(),
                self.role(*id).to_owned(),
                node.peer_addr.clone(),
                node.http_addr.clone().unwrap_or_else(unknown),
                self.lag(node).map_or_else(unknown, |lag| lag.to_string()),
                node.answered_ms_ago.map_or_else(unknown, |ago| format!("{ago} ms ago")),
            ]
        }));
        f.write_str(&table(&lines, "  "))?;
        if !self.eureka_peers.is_empty() {
            write!(f, "\n{}", eureka_servers::lines(&self.eureka_peers))?;
        }
        if !self.is_leader() {
            let servers =
                if self.eureka_peers.is_empty() { "" } else { " and the state of the Eureka servers" };
            write!(
                f,
                "\nthis is from node {}, which is not the leader: only the leader knows the lag of each \
                 node{servers}",
                self.node_id
            )?;
        }
        for failing in &self.failing {
            write!(f, "\nnode {}: {failing}", self.node_id)?;
        }
        Ok(())
    }
}
