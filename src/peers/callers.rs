//! Tracks the callers of the `Describe` RPC, to detect two processes that use the same node ID.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rs_registry_support::runtime::lock;
use tokio::time::Instant;

use super::peer::DescribeRequest;
use super::{NodeId, Peers};

/// Peers poll every few seconds, so one that has not called for this long is not running.
const CALLER_TTL: Duration = Duration::from_secs(15);

/// The latest process that has sent `Describe` RPCs with a peer's ID.
#[derive(Debug)]
pub(super) struct DescribeCaller {
    /// Its random incarnation number.
    run: u64,
    previous_run: Option<u64>,
    peer_addr: String,
    last_seen: Instant,
    /// When two processes were last seen using this ID.
    duplicate_at: Option<Instant>,
}

impl DescribeCaller {
    fn new(request: &DescribeRequest, previous: Option<Self>) -> Self {
        let now = Instant::now();
        let mut caller = Self {
            run: request.run,
            previous_run: None,
            peer_addr: request.peer_addr.clone(),
            last_seen: now,
            duplicate_at: None,
        };
        if let Some(previous) = previous {
            caller.previous_run =
                if previous.run == request.run { previous.previous_run } else { Some(previous.run) };
            // A restarted node never reuses its previous incarnation number.
            let has_returned = previous.previous_run == Some(request.run);
            caller.duplicate_at = if has_returned { Some(now) } else { previous.duplicate_at };
        }
        caller
    }
}

impl Peers {
    /// Records the caller of a `Describe` RPC.
    pub fn record_caller(&self, request: &DescribeRequest) {
        // A node calls itself to check its own address.
        if request.run == self.local_node.run {
            return;
        }
        if request.node_id == self.local_id() {
            *lock(&self.duplicate_at) = Some(Instant::now());
        }
        self.links.update(request.node_id, |peer| {
            peer.caller = Some(DescribeCaller::new(request, peer.caller.take()))
        });
    }

    /// The node IDs that this node has seen two processes use.
    pub(crate) fn duplicate_ids(&self) -> BTreeSet<NodeId> {
        let mut seen_at = self.select(|peer| peer.caller.as_ref()?.duplicate_at);
        seen_at.extend(lock(&self.duplicate_at).map(|at| (self.local_id(), at)));
        seen_at.into_iter().filter(|(_, at)| at.elapsed() < CALLER_TTL).map(|(id, _)| id).collect()
    }

    /// The configured peer address of each peer that has recently called.
    pub(crate) fn caller_addresses(&self) -> BTreeMap<NodeId, String> {
        self.select(|peer| {
            let caller = peer.caller.as_ref()?;
            (caller.last_seen.elapsed() < CALLER_TTL).then(|| caller.peer_addr.clone())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::ClusterIdentity;

    fn call(peers: &Peers, node_id: NodeId, run: u64) {
        peers.record_caller(&DescribeRequest { node_id, run, peer_addr: format!("h{run}:1") });
    }

    #[tokio::test(start_paused = true)]
    async fn detects_duplicate_id_when_previous_process_calls_again() {
        let peers = Peers::for_test(ClusterIdentity::named("test"));
        peers.set([(2, "node2.test:1".to_owned())]);
        for run in [10, 11, 11] {
            call(&peers, 2, run);
        }
        assert!(peers.duplicate_ids().is_empty(), "a restart is not a duplicate");
        assert_eq!(peers.caller_addresses(), BTreeMap::from([(2, "h11:1".to_owned())]));
        call(&peers, 2, 10);
        assert_eq!(peers.duplicate_ids(), BTreeSet::from([2]));
        call(&peers, 1, 12);
        assert_eq!(peers.duplicate_ids(), BTreeSet::from([1, 2]), "ID 1 belongs to this node");
        tokio::time::advance(CALLER_TTL).await;
        assert!(peers.duplicate_ids().is_empty(), "duplicates must expire");
        assert!(peers.caller_addresses().is_empty());
    }
}
