//! Maintains the peer list: from the membership once this node is a member, and from peer reports before.

use std::collections::BTreeMap;
use std::sync::Arc;

use openraft::async_runtime::watch::WatchReceiver;

use crate::raft::consensus::Consensus;
use crate::raft::peers::{NodeReport, Peers};
use crate::raft::types::NodeId;

/// Updates the peers on every membership change. Runs until dropped or until Raft stops.
pub async fn keep_peers_current(consensus: Consensus, peers: Arc<Peers>) {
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
            let reached_at = self.addresses.set_members(members).into_iter();
            peers.set(reached_at.filter(|(id, _)| *id != self.node_id()));
        }
    }
}

impl Peers {
    /// Polls all peers and adds any members that are not peers yet. Returns whether any were added.
    pub(in crate::raft) async fn add_unknown_members(&self) -> bool {
        self.ask_all().await;
        let connections = self.connections();
        let own = self.introduction().node_id;
        let members = self.newest_report().map(|newest| newest.members).unwrap_or_default();
        let is_new = |id: &NodeId| *id != own && !connections.contains_key(id);
        let new: BTreeMap<NodeId, String> = members.into_iter().filter(|(id, _)| is_new(id)).collect();
        let found_any = !new.is_empty();
        if found_any {
            let known = connections.into_iter().map(|(id, connection)| (id, connection.addr().to_owned()));
            self.set(known.chain(new));
        }
        found_any
    }

    /// The report with the latest membership; `None` if no reachable peer knows the members.
    pub fn newest_report(&self) -> Option<NodeReport> {
        let answers = self.answers();
        let reports = answers.values().filter_map(|(_, answer)| answer.report());
        let with_members = reports.filter(|report| !report.members.is_empty());
        with_members.max_by_key(|report| (report.membership_index, report.term)).cloned()
    }
}
