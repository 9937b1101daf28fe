//! Maintains the peer list: from the membership once this node is a member, and from peer reports before.

use std::collections::BTreeMap;
use std::sync::Arc;

use openraft::async_runtime::watch::WatchReceiver;

use crate::raft::consensus::Consensus;
use crate::raft::peers::{NodeReport, Peers};
use crate::raft::types::NodeId;

/// Updates the peers on every membership change. Runs until dropped or until Raft stops.
pub async fn sync_peers_with_membership(consensus: Consensus, peers: Arc<Peers>) {
    let mut changes = consensus.raft.server_metrics();
    loop {
        drop(changes.borrow_and_update());
        consensus.update_peers(&peers);
        if changes.changed().await.is_err() {
            return;
        }
    }
}

impl Consensus {
    /// Sets the peers to the other members, if this node is a member.
    pub(in crate::raft) fn update_peers(&self, peers: &Peers) {
        let members = self.status().nodes;
        if members.contains_key(&self.node_id()) {
            let members = members.into_iter().map(|(id, node)| (id, node.peer_addr)).collect();
            let addresses = self.addresses.set_members(members).into_iter();
            peers.set(addresses.filter(|(id, _)| *id != self.node_id()));
        }
    }
}

impl Peers {
    /// Polls all peers and adds any members that are not peers yet. Returns whether any were added.
    pub(in crate::raft) async fn add_unknown_members(&self) -> bool {
        self.poll_all().await;
        let connections = self.connections();
        let local_id = self.describe_request().node_id;
        let members = self.latest_report().map(|latest| latest.members).unwrap_or_default();
        let is_new = |id: &NodeId| *id != local_id && !connections.contains_key(id);
        let new: BTreeMap<NodeId, String> = members.into_iter().filter(|(id, _)| is_new(id)).collect();
        let found_any = !new.is_empty();
        if found_any {
            let existing = connections.into_iter().map(|(id, connection)| (id, connection.addr().to_owned()));
            self.set(existing.chain(new));
        }
        found_any
    }

    /// The report with the latest membership; `None` if no reachable peer knows the members.
    pub fn latest_report(&self) -> Option<NodeReport> {
        let results = self.poll_results();
        let reports = results.values().filter_map(|(_, result)| result.report());
        let with_members = reports.filter(|report| !report.members.is_empty());
        with_members.max_by_key(|report| (report.membership_index, report.term)).cloned()
    }
}
