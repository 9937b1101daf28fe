//! The other nodes of the cluster: one connection each for non-Raft RPCs, and their latest poll results.

mod askers;
mod description;
mod forwarding;
mod intervals;
mod polling;
mod readers;
mod report;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use askers::Askers;
pub use description::PeerDescription;
pub use forwarding::ForwardError;
use intervals::LongestInterval;
pub use polling::PeerAnswer;
pub use readers::{ClusterReaders, FAILOVER_TIME, USUAL_INTERVAL, answer_for_readers};
pub use report::NodeReport;
use rs_registry_support::runtime::lock;

use super::identity::Identity;
use super::rpc::peer::DescribeRequest;
use super::transport::{Connector, ForwardStream, PeerConnection};
use super::types::NodeId;

pub struct Peers {
    identity: Identity,
    connector: Arc<dyn Connector>,
    connections: Mutex<BTreeMap<NodeId, PeerConnection>>,
    forward_streams: Mutex<BTreeMap<NodeId, ForwardStream>>,
    descriptions: Mutex<BTreeMap<NodeId, PeerDescription>>,
    longest_intervals: Mutex<BTreeMap<NodeId, LongestInterval>>,
    /// Identifies this node in `Describe` requests.
    introduction: Mutex<DescribeRequest>,
    answers: Mutex<BTreeMap<NodeId, PeerAnswer>>,
    askers: Askers,
}

impl Peers {
    /// `addresses` are the other nodes' peer addresses. A node is skipped if its address or the cluster name
    /// cannot be encoded in a request, because it could never be reached.
    pub fn new(
        identity: &Identity,
        addresses: impl IntoIterator<Item = (NodeId, String)>,
        connector: &Arc<dyn Connector>,
    ) -> Self {
        let peers = Self {
            identity: identity.clone(),
            connector: connector.clone(),
            connections: Mutex::default(),
            forward_streams: Mutex::default(),
            descriptions: Mutex::default(),
            longest_intervals: Mutex::default(),
            introduction: Mutex::default(),
            answers: Mutex::default(),
            askers: Askers::default(),
        };
        peers.set(addresses);
        peers
    }

    /// Replaces the peer set, reusing connections whose address is unchanged.
    pub fn set(&self, addresses: impl IntoIterator<Item = (NodeId, String)>) {
        let mut connections = lock(&self.connections);
        let mut former = std::mem::take(&mut *connections);
        for (id, addr) in addresses {
            let kept = former.remove(&id).filter(|connection| connection.addr() == addr);
            if kept.is_none() {
                lock(&self.forward_streams).remove(&id);
            }
            let connection =
                kept.or_else(|| PeerConnection::new(&self.identity, id, &addr, self.connector.clone()).ok());
            connections.extend(connection.map(|connection| (id, connection)));
        }
        lock(&self.descriptions).retain(|id, _| connections.contains_key(id));
        lock(&self.longest_intervals).retain(|id, _| connections.contains_key(id));
        lock(&self.forward_streams).retain(|id, _| connections.contains_key(id));
    }

    pub(in crate::raft) fn connections(&self) -> BTreeMap<NodeId, PeerConnection> {
        lock(&self.connections).clone()
    }

    pub(in crate::raft) fn connection(&self, id: NodeId) -> Option<PeerConnection> {
        lock(&self.connections).get(&id).cloned()
    }
}
