//! Tracks the callers of the `Describe` RPC, to detect two processes that use the same node ID.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use super::{Peers, lock};
use crate::raft::rpc::peer::DescribeRequest;
use crate::raft::types::NodeId;

/// Peers poll every few seconds, so one that has not called for this long is not running.
const ASKS_WITHIN: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub struct Askers(Mutex<BTreeMap<NodeId, Asker>>);

/// The process or processes that call with one node ID.
#[derive(Debug)]
struct Asker {
    /// The random incarnation number of the latest caller.
    run: u64,
    former_run: Option<u64>,
    peer_addr: String,
    at: Instant,
    /// When two processes were last seen using this ID.
    duplicate_at: Option<Instant>,
}

impl Askers {
    fn note(&self, request: &DescribeRequest, own_id: NodeId, now: Instant) {
        let DescribeRequest { node_id, run, ref peer_addr } = *request;
        let mut askers = lock(&self.0);
        let asker = askers.entry(node_id).or_insert_with(|| Asker {
            run,
            former_run: None,
            peer_addr: peer_addr.clone(),
            at: now,
            duplicate_at: None,
        });
        asker.at = now;
        // A restarted node never reuses its previous incarnation number.
        if node_id == own_id || asker.former_run == Some(run) {
            asker.duplicate_at = Some(now);
        }
        if asker.run != run {
            asker.former_run = Some(std::mem::replace(&mut asker.run, run));
            asker.peer_addr.clone_from(peer_addr);
        }
    }

    /// The node IDs in use by two processes.
    fn duplicate_ids(&self, now: Instant) -> BTreeSet<NodeId> {
        let is_recent = |at: Instant| now.duration_since(at) < ASKS_WITHIN;
        let askers = lock(&self.0);
        let duplicates = askers.iter().filter(|(_, asker)| asker.duplicate_at.is_some_and(is_recent));
        duplicates.map(|(id, _)| *id).collect()
    }

    /// Each recent caller's configured peer address.
    fn addresses(&self, now: Instant) -> BTreeMap<NodeId, String> {
        let askers = lock(&self.0);
        let recent = askers.iter().filter(|(_, asker)| now.duration_since(asker.at) < ASKS_WITHIN);
        recent.map(|(id, asker)| (*id, asker.peer_addr.clone())).collect()
    }
}

impl Peers {
    /// Records the caller of a `Describe` RPC.
    pub fn note_asker(&self, request: &DescribeRequest) {
        let own_id = self.introduction().node_id;
        let is_known = |id| self.connections().contains_key(&id) || own_id == id;
        // Older versions send no ID.
        if request.node_id != 0 && is_known(request.node_id) {
            self.askers.note(request, own_id, Instant::now());
        }
    }

    /// The node IDs that this node has seen two processes use.
    pub(in crate::raft) fn duplicate_ids(&self) -> BTreeSet<NodeId> {
        self.askers.duplicate_ids(Instant::now())
    }

    /// Each recent caller's configured peer address.
    pub(in crate::raft) fn asker_addresses(&self) -> BTreeMap<NodeId, String> {
        self.askers.addresses(Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(askers: &Askers, node_id: NodeId, run: u64, now: Instant) {
        const OWN_ID: NodeId = 1;
        askers.note(&DescribeRequest { node_id, run, peer_addr: format!("h{run}:1") }, OWN_ID, now);
    }

    #[test]
    fn an_id_is_used_twice_when_a_former_process_asks_again() {
        let (askers, now) = (Askers::default(), Instant::now());
        ask(&askers, 2, 10, now);
        ask(&askers, 2, 11, now);
        ask(&askers, 2, 11, now);
        assert!(askers.duplicate_ids(now).is_empty(), "a restart is not a duplicate");
        assert_eq!(askers.addresses(now), BTreeMap::from([(2, "h11:1".to_owned())]));
        ask(&askers, 2, 10, now);
        assert_eq!(askers.duplicate_ids(now), BTreeSet::from([2]));
        assert!(askers.duplicate_ids(now + ASKS_WITHIN).is_empty(), "duplicates must expire");
        assert!(askers.addresses(now + ASKS_WITHIN).is_empty());
        ask(&askers, 1, 12, now);
        assert_eq!(askers.duplicate_ids(now), BTreeSet::from([1, 2]), "ID 1 belongs to this node");
    }
}
