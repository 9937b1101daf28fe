//! The other nodes of the cluster: one connection each for non-Raft RPCs, and their latest poll results.

mod callers;
mod connection;
mod description;
mod distance;
mod forward_stream;
mod forwarding;
mod identity;
mod keep_alive;
mod links;
mod newest_tokens;
mod polling;
mod quorum_alerts;
mod resolver;
mod support;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use callers::DescribeCallers;
#[cfg(test)]
pub(crate) use connection::TcpConnector;
pub use connection::{AddressBook, AddressChange, HandshakeError, PeerConnector};
pub(crate) use connection::{
    CONNECT_TIMEOUT, ConnectError, PeerConnection, PeerRpcClient, root_cause, was_accepted,
};
pub use description::{PeerDescription, SharedSettings};
pub use distance::Distance;
use forward_stream::{ForwardStream, NotSent};
pub use forward_stream::{ForwardedBatch, LateBatchDetector, StreamClock};
pub use forwarding::{CommittedBatch, ForwardError};
pub(crate) use identity::{CLUSTER_HEADER, CLUSTER_ID_HEADER, SENDER_HEADER, proposed_id};
pub use identity::{ClusterIdentity, ClusterMismatch, RECIPIENT_HEADER, SenderIdentity};
pub(crate) use keep_alive::TRANSFER_WINDOW_BYTES;
pub use keep_alive::peer_server_builder;
pub use links::PeerLinks;
use peer::DescribeRequest;
pub use polling::PeerPollResult;
pub(crate) use polling::{MaxPollInterval, POLL_INTERVAL};
pub use resolver::Resolver;
pub(crate) use rs_registry_api::cluster::NodeReport;
use rs_registry_support::runtime::lock;
pub(crate) use support::UnsupportedPeer;
use tokio::time::Instant;

pub type NodeId = u64;

/// Maximum size of a peer message. Must fit the largest entry, because an append holds at least one.
pub const MAX_MESSAGE_BYTES: usize = 32 << 20;

/// The generated messages of `peer.proto`.
pub mod peer {
    include!("../../proto/generated/rs_registry.peer.v1.rs");
}

pub struct Peers {
    identity: ClusterIdentity,
    connector: Arc<dyn PeerConnector>,
    links: PeerLinks,
    forward_streams: Mutex<BTreeMap<NodeId, ForwardStream>>,
    descriptions: Mutex<BTreeMap<NodeId, PeerDescription>>,
    pub(crate) max_poll_intervals: Mutex<BTreeMap<NodeId, MaxPollInterval>>,
    /// Identifies this node in `Describe` requests.
    describe_request: Mutex<DescribeRequest>,
    poll_results: Mutex<BTreeMap<NodeId, PeerPollResult>>,
    /// The last report of a leader other than this node, by the peer that sent it in its latest poll.
    leader_reported_at: Mutex<BTreeMap<NodeId, Instant>>,
    /// When a peer was last unreachable or not ready. Before this process started, any may have been.
    peer_fault_at: Mutex<Instant>,
    local_settings: Mutex<SharedSettings>,
    local_tokens: Mutex<BTreeMap<String, Instant>>,
    local_quorum_alerts: Mutex<BTreeSet<String>>,
    callers: DescribeCallers,
    /// Whether a forwarded batch has failed since the leader was last checked.
    has_failed_forward: AtomicBool,
    /// With the term in which it was unreachable.
    unreachable_leader: Mutex<Option<(NodeId, u64)>>,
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
            links: PeerLinks::default(),
            forward_streams: Mutex::default(),
            descriptions: Mutex::default(),
            max_poll_intervals: Mutex::default(),
            describe_request: Mutex::default(),
            poll_results: Mutex::default(),
            leader_reported_at: Mutex::default(),
            peer_fault_at: Mutex::new(Instant::now()),
            local_settings: Mutex::default(),
            local_tokens: Mutex::default(),
            local_quorum_alerts: Mutex::default(),
            callers: DescribeCallers::default(),
            has_failed_forward: AtomicBool::new(false),
            unreachable_leader: Mutex::default(),
        };
        peers.set(addresses);
        peers
    }

    /// Replaces the peer set, reusing connections whose address is unchanged.
    pub fn set(&self, addresses: impl IntoIterator<Item = (NodeId, String)>) {
        self.replace(&mut self.links.connections(), addresses);
        self.links.refresh();
    }

    /// Adds these peers or changes their addresses. Keeps all others, even one that [`Self::set`] adds concurrently.
    pub(crate) fn merge(&self, mut addresses: BTreeMap<NodeId, String>) {
        let mut connections = self.links.connections();
        for (id, connection) in connections.iter() {
            addresses.entry(*id).or_insert_with(|| connection.addr().to_owned());
        }
        self.replace(&mut connections, addresses);
    }

    fn replace(
        &self,
        connections: &mut BTreeMap<NodeId, PeerConnection>,
        addresses: impl IntoIterator<Item = (NodeId, String)>,
    ) {
        let mut previous = std::mem::take(connections);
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
        lock(&self.leader_reported_at).retain(|id, _| connections.contains_key(id));
        lock(&self.max_poll_intervals).retain(|id, _| connections.contains_key(id));
        lock(&self.forward_streams).retain(|id, _| connections.contains_key(id));
    }

    pub fn links(&self) -> PeerLinks {
        self.links.clone()
    }

    pub fn peer_addrs(&self) -> Vec<String> {
        self.links.connections().values().map(|connection| connection.addr().to_owned()).collect()
    }

    pub(crate) fn connections(&self) -> BTreeMap<NodeId, PeerConnection> {
        self.links.connections().clone()
    }

    pub(crate) fn connection(&self, id: NodeId) -> Option<PeerConnection> {
        self.links.connections().get(&id).cloned()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::peers::{Resolver, TcpConnector};

    #[test]
    fn discovery_keeps_a_member_that_is_added_concurrently() {
        let connector: Arc<dyn PeerConnector> = Arc::new(TcpConnector(Resolver::system()));
        let peers = Peers::new(&ClusterIdentity::named("test"), [], &connector);
        let address = |id: NodeId| (id, format!("node{id}.test:1"));
        std::thread::scope(|scope| {
            let membership = scope.spawn(|| {
                for id in 3..200 {
                    peers.set([address(id)]);
                    std::thread::sleep(Duration::from_millis(1));
                    assert!(peers.connection(id).is_some(), "node {id} was lost");
                }
            });
            while !membership.is_finished() {
                peers.merge(BTreeMap::from([address(2)]));
            }
        });
    }
}
