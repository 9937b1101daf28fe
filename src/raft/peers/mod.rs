//! The other nodes of the cluster: one connection each for non-Raft RPCs, and their latest poll results.

mod callers;
mod description;
mod forwarding;
mod intervals;
mod polling;
mod readers;
mod report;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use callers::DescribeCallers;
pub use description::PeerDescription;
pub use forwarding::ForwardError;
use intervals::MaxPollInterval;
pub use polling::PeerPollResult;
pub use readers::{ClusterReaders, DEFAULT_POLL_INTERVAL, FAILOVER_TIME, handle_readers_request};
pub use report::NodeReport;
use rs_registry_support::runtime::lock;

use super::identity::ClusterIdentity;
use super::rpc::peer::DescribeRequest;
use super::transport::{ForwardStream, PeerConnection, PeerConnector};
use super::types::NodeId;

pub struct Peers {
    identity: ClusterIdentity,
    connector: Arc<dyn PeerConnector>,
    connections: Mutex<BTreeMap<NodeId, PeerConnection>>,
    forward_streams: Mutex<BTreeMap<NodeId, ForwardStream>>,
    descriptions: Mutex<BTreeMap<NodeId, PeerDescription>>,
    max_poll_intervals: Mutex<BTreeMap<NodeId, MaxPollInterval>>,
    /// Identifies this node in `Describe` requests.
    describe_request: Mutex<DescribeRequest>,
    poll_results: Mutex<BTreeMap<NodeId, PeerPollResult>>,
    callers: DescribeCallers,
}

impl Peers {
    /// `addresses` are the other nodes' peer addresses. A node is skipped if its address or the cluster name
    /// cannot be encoded in a request, because it could never be reached.
    pub fn new(
        identity: &ClusterIdentity,
        addresses: impl IntoIterator<Item = (NodeId, String)>,
        connector: &Arc<dyn PeerConnector>,
    ) -> Self {
        let peers = Self {
            identity: identity.clone(),
            connector: connector.clone(),
            connections: Mutex::default(),
            forward_streams: Mutex::default(),
            descriptions: Mutex::default(),
            max_poll_intervals: Mutex::default(),
            describe_request: Mutex::default(),
            poll_results: Mutex::default(),
            callers: DescribeCallers::default(),
        };
        peers.set(addresses);
        peers
    }

    /// Replaces the peer set, reusing connections whose address is unchanged.
    pub fn set(&self, addresses: impl IntoIterator<Item = (NodeId, String)>) {
        let mut connections = lock(&self.connections);
        let mut previous = std::mem::take(&mut *connections);
        for (id, addr) in addresses {
            let reused = previous.remove(&id).filter(|connection| connection.addr() == addr);
            if reused.is_none() {
                lock(&self.forward_streams).remove(&id);
            }
            let connection = reused
                .or_else(|| PeerConnection::new(&self.identity, id, &addr, self.connector.clone()).ok());
            connections.extend(connection.map(|connection| (id, connection)));
        }
        lock(&self.descriptions).retain(|id, _| connections.contains_key(id));
        lock(&self.max_poll_intervals).retain(|id, _| connections.contains_key(id));
        lock(&self.forward_streams).retain(|id, _| connections.contains_key(id));
    }

    pub(in crate::raft) fn connections(&self) -> BTreeMap<NodeId, PeerConnection> {
        lock(&self.connections).clone()
    }

    pub(in crate::raft) fn connection(&self, id: NodeId) -> Option<PeerConnection> {
        lock(&self.connections).get(&id).cloned()
    }
}
