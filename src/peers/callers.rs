//! Tracks the callers of the `Describe` RPC, to detect two processes that use the same node ID.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use super::peer::DescribeRequest;
use super::{NodeId, Peers, lock};

/// Peers poll every few seconds, so one that has not called for this long is not running.
const CALLER_TTL: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(crate) struct DescribeCallers(Mutex<BTreeMap<NodeId, DescribeCaller>>);

/// Tracks the processes that send `Describe` RPCs with a given node ID.
#[derive(Debug)]
struct DescribeCaller {
    /// The random incarnation number of the latest caller.
    run: u64,
    previous_run: Option<u64>,
    peer_addr: String,
    last_seen: Instant,
    /// When two processes were last seen using this ID.
    duplicate_at: Option<Instant>,
}

impl DescribeCallers {
    fn record(&self, request: &DescribeRequest, local_id: NodeId, now: Instant) {
        let DescribeRequest { node_id, run, ref peer_addr } = *request;
        let mut callers = lock(&self.0);
        let caller = callers.entry(node_id).or_insert_with(|| DescribeCaller {
            run,
            previous_run: None,
            peer_addr: peer_addr.clone(),
            last_seen: now,
            duplicate_at: None,
        });
        caller.last_seen = now;
        // A restarted node never reuses its previous incarnation number.
        if node_id == local_id || caller.previous_run == Some(run) {
            caller.duplicate_at = Some(now);
        }
        if caller.run != run {
            caller.previous_run = Some(std::mem::replace(&mut caller.run, run));
            caller.peer_addr.clone_from(peer_addr);
        }
    }

    /// The node IDs in use by two processes.
    fn duplicate_ids(&self, now: Instant) -> BTreeSet<NodeId> {
        let is_recent = |last_seen: Instant| now.duration_since(last_seen) < CALLER_TTL;
        let callers = lock(&self.0);
        let duplicates = callers.iter().filter(|(_, caller)| caller.duplicate_at.is_some_and(is_recent));
        duplicates.map(|(id, _)| *id).collect()
    }

    /// Each recent caller's configured peer address.
    fn addresses(&self, now: Instant) -> BTreeMap<NodeId, String> {
        let callers = lock(&self.0);
        let recent = callers.iter().filter(|(_, caller)| now.duration_since(caller.last_seen) < CALLER_TTL);
        recent.map(|(id, caller)| (*id, caller.peer_addr.clone())).collect()
    }
}

impl Peers {
    /// Records the caller of a `Describe` RPC.
    pub fn record_caller(&self, request: &DescribeRequest) {
        let DescribeRequest { node_id: local_id, run: local_run, .. } = self.describe_request();
        // A node calls itself to check its own address.
        if request.run == local_run {
            return;
        }
        let is_known = |id| self.connections().contains_key(&id) || local_id == id;
        if is_known(request.node_id) {
            self.callers.record(request, local_id, Instant::now());
        }
    }

    /// The node IDs that this node has seen two processes use.
    pub(crate) fn duplicate_ids(&self) -> BTreeSet<NodeId> {
        self.callers.duplicate_ids(Instant::now())
    }

    /// Each recent caller's configured peer address.
    pub(crate) fn caller_addresses(&self) -> BTreeMap<NodeId, String> {
        self.callers.addresses(Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(callers: &DescribeCallers, node_id: NodeId, run: u64, now: Instant) {
        const LOCAL_ID: NodeId = 1;
        callers.record(&DescribeRequest { node_id, run, peer_addr: format!("h{run}:1") }, LOCAL_ID, now);
    }

    #[test]
    fn detects_duplicate_id_when_previous_process_calls_again() {
        let (callers, now) = (DescribeCallers::default(), Instant::now());
        call(&callers, 2, 10, now);
        call(&callers, 2, 11, now);
        call(&callers, 2, 11, now);
        assert!(callers.duplicate_ids(now).is_empty(), "a restart is not a duplicate");
        assert_eq!(callers.addresses(now), BTreeMap::from([(2, "h11:1".to_owned())]));
        call(&callers, 2, 10, now);
        assert_eq!(callers.duplicate_ids(now), BTreeSet::from([2]));
        assert!(callers.duplicate_ids(now + CALLER_TTL).is_empty(), "duplicates must expire");
        assert!(callers.addresses(now + CALLER_TTL).is_empty());
        call(&callers, 1, 12, now);
        assert_eq!(callers.duplicate_ids(now), BTreeSet::from([1, 2]), "ID 1 belongs to this node");
    }
}
