//! Membership changes: operator requests, auto-join, and replacement of a lost node.
//!
//! `message` defines the requests, `rules` validates them, `confirm` checks that the nodes they need are running,
//! `member_checks` checks the nodes' configurations, and `change` executes the requests.

mod change;
mod confirm;
mod join;
mod member_checks;
mod message;
mod replace;
mod rules;

use std::collections::BTreeMap;

pub use change::VoterChange;
pub use join::auto_join;
pub use message::{MembershipChange, MembershipError};
use openraft::RaftMetrics;
pub use replace::replace_lost_node;
use rs_registry_api::cluster::{TWO_VOTERS_ADVICE, voter_count_warning};

use crate::peers::{NodeReport, Peers};
use crate::raft::consensus::Consensus;
use crate::raft::types::{NodeId, TypeConfig};

/// Updates the peers on every membership change. Runs until dropped or until Raft stops.
///
/// Before this node is a member, its peer list comes from the peers' reports instead.
pub async fn sync_peers_with_membership(consensus: &Consensus, peers: &Peers) {
    let mut changes = consensus.raft_metrics.watch_role();
    loop {
        consensus.set_peers(peers, changes.read(member_addresses));
        if changes.changed().await.is_err() {
            return;
        }
    }
}

fn member_addresses(metrics: &RaftMetrics<TypeConfig>) -> BTreeMap<NodeId, String> {
    let members = metrics.membership_config.membership().nodes();
    members.map(|(id, node)| (*id, node.peer_addr.clone())).collect()
}

impl Consensus {
    /// Sets the peers to the other members, if this node is a member.
    pub fn update_peers(&self, peers: &Peers) {
        self.set_peers(peers, self.raft_metrics.read(member_addresses));
    }

    /// Whether the latest known membership lacks this node. A leader stops replicating to a node that it has removed, so
    /// often only the peers' reports show this.
    pub fn is_removed(&self, peers: &Peers) -> bool {
        let stored = self.raft_metrics.read(|metrics| metrics.membership_config.clone());
        let Some(log_id) = stored.log_id() else { return false };
        stored.membership().get_node(&self.node_id()).is_none()
            || peers.reports_removal(self.node_id(), log_id.index)
    }

    fn set_peers(&self, peers: &Peers, members: BTreeMap<NodeId, String>) {
        if members.contains_key(&self.node_id()) {
            let addresses = self.addresses.set_members(members).into_iter();
            peers.set(addresses.filter(|(id, _)| *id != self.node_id()));
        }
    }
}

impl Peers {
    /// Polls all peers, adds the members that they report, and follows those that have moved. Returns whether
    /// anything changed.
    pub(in crate::raft) async fn discover_members(&self) -> bool {
        self.poll_all().await;
        let mut members = self.latest_report().map(|latest| latest.members).unwrap_or_default();
        members.remove(&self.local_id());
        let mut discovered = BTreeMap::new();
        for (id, addr) in members {
            if self.connection(id).is_none() || self.has_moved_to(id, &addr).await {
                discovered.insert(id, addr);
            }
        }
        if discovered.is_empty() {
            return false;
        }
        self.merge(discovered);
        true
    }

    /// A report can be older than this node's configuration, so only a response proves which address is current.
    async fn has_moved_to(&self, id: NodeId, reported_addr: &str) -> bool {
        let Some((addr, result)) = self.poll_results().remove(&id) else { return false };
        if addr == reported_addr || result.is_reachable() {
            return false;
        }
        self.describe_at(id, reported_addr).await.is_ok()
    }

    /// The report with the latest membership; `None` if no reachable peer knows the members.
    pub fn latest_report(&self) -> Option<NodeReport> {
        let results = self.poll_results();
        let reports = results.values().filter_map(|(_, result)| result.report());
        let with_members = reports.filter(|report| !report.members.is_empty());
        with_members.max_by_key(|report| (report.membership_index, report.term)).cloned()
    }
}

/// Logs the warning at startup and whenever a membership change leaves two voters. Runs until Raft stops.
pub async fn warn_about_two_voters(consensus: Consensus) {
    let mut changes = consensus.raft_metrics.watch_role();
    let mut has_warned = false;
    loop {
        let stored = changes.read(|metrics| metrics.membership_config.clone());
        // A joint configuration is transient; only its outcome matters.
        if let [voters] = stored.membership().get_joint_config().as_slice() {
            let needs_warning = voter_count_warning(voters.len()).is_some();
            if needs_warning && !has_warned {
                tracing::warn!(?voters, "two voters tolerate no failure: {TWO_VOTERS_ADVICE}");
            }
            has_warned = needs_warning;
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}
