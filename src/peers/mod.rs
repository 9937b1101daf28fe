//! The other nodes of the cluster: a connection to each, and what each last reported.
//!
//! [`Peers`] has one `record` per node, which `polling` fills from that node's `description`. In turn, this node
//! reports its `local_status` to its `callers`. `forwarding` sends writes to the leader over a `forward_stream`.
//!
//! Each `connection` carries this node's cluster `identity`, and the `resolver` resolves its host name. `links` gives Raft
//! the open connections and their round trips, from which `distance` derives longer timeouts.

mod callers;
mod connection;
mod description;
mod distance;
mod forward_stream;
mod forwarding;
mod identity;
mod keep_alive;
mod links;
mod local_status;
mod polling;
mod record;
mod resolver;
mod support;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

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
pub(crate) use local_status::LocalStatus;
use peer::DescribeRequest;
pub(crate) use polling::POLL_INTERVAL;
pub use record::PeerPollResult;
use record::PeerRecord;
pub use resolver::Resolver;
pub(crate) use rs_registry_api::cluster::NodeReport;
pub(crate) use support::UnsupportedPeer;
use tokio::sync::watch;
use tokio::time::Instant;

pub type NodeId = u64;

/// Maximum size of a peer message. Must fit the largest entry, because an append holds at least one.
pub const MAX_MESSAGE_BYTES: usize = 32 << 20;

/// The generated messages of `peer.proto`.
pub mod peer {
    include!("../../proto/generated/rs_registry.peer.v1.rs");
}

pub struct Peers {
    pub(crate) identity: ClusterIdentity,
    pub(crate) connector: Arc<dyn PeerConnector>,
    /// Identifies this process in its requests.
    local_node: DescribeRequest,
    local_status: Mutex<LocalStatus>,
    /// Holds the records.
    pub(crate) links: PeerLinks,
    rounds: watch::Sender<()>,
    /// When a peer was last unreachable or not ready. Before this process started, any may have been.
    peer_fault_at: Mutex<Instant>,
    /// When another process last polled this one with this node's own ID.
    duplicate_at: Mutex<Option<Instant>>,
    /// Whether a forwarded batch has failed since the leader was last checked.
    has_failed_forward: AtomicBool,
}

impl Peers {
    #[cfg(test)]
    pub(crate) fn for_test(identity: ClusterIdentity) -> Self {
        Self::new(identity, 1, "", Arc::new(TcpConnector(Resolver::system())))
    }

    /// Starts without peers. `node_id` and `peer_addr` are this node's own.
    pub fn new(
        identity: ClusterIdentity,
        node_id: NodeId,
        peer_addr: &str,
        connector: Arc<dyn PeerConnector>,
    ) -> Self {
        Self {
            identity,
            connector,
            local_node: DescribeRequest { node_id, peer_addr: peer_addr.to_owned(), run: rand::random() },
            local_status: Mutex::default(),
            links: PeerLinks::default(),
            rounds: watch::Sender::new(()),
            peer_fault_at: Mutex::new(Instant::now()),
            duplicate_at: Mutex::default(),
            has_failed_forward: AtomicBool::new(false),
        }
    }

    /// Replaces the peer set. A node is skipped if its address or the cluster name cannot be encoded in a request,
    /// because it could never be reached.
    pub fn set(&self, addresses: impl IntoIterator<Item = (NodeId, String)>) {
        let addresses: BTreeMap<NodeId, String> = addresses.into_iter().collect();
        self.links.update_all(|records| {
            records.retain(|id, _| addresses.contains_key(id));
            self.connect(records, addresses);
        });
    }

    /// Adds these peers or changes their addresses. Keeps all others, even one that [`Self::set`] adds concurrently.
    pub(crate) fn merge(&self, addresses: BTreeMap<NodeId, String>) {
        self.links.update_all(|records| self.connect(records, addresses));
    }

    /// Reuses the connections whose address is unchanged.
    fn connect(&self, records: &mut BTreeMap<NodeId, PeerRecord>, addresses: BTreeMap<NodeId, String>) {
        for (id, addr) in addresses {
            if records.get(&id).is_some_and(|peer| peer.connection.addr() == addr) {
                continue;
            }
            let previous = records.remove(&id);
            let Ok(connection) = PeerConnection::new(&self.identity, id, &addr, self.connector.clone())
            else {
                continue;
            };
            let record = match previous {
                Some(previous) => PeerRecord { connection, forward_stream: None, ..previous },
                None => PeerRecord::new(connection),
            };
            records.insert(id, record);
        }
    }

    pub(crate) fn local_id(&self) -> NodeId {
        self.local_node.node_id
    }

    pub(crate) fn local_addr(&self) -> &str {
        &self.local_node.peer_addr
    }

    pub fn ids(&self) -> Vec<NodeId> {
        self.links.ids()
    }

    pub fn peer_addrs(&self) -> Vec<String> {
        self.select(|peer| Some(peer.connection.addr().to_owned())).into_values().collect()
    }

    pub(crate) fn connections(&self) -> BTreeMap<NodeId, PeerConnection> {
        self.select(|peer| Some(peer.connection.clone()))
    }

    pub(crate) fn connection(&self, id: NodeId) -> Option<PeerConnection> {
        self.links.connection(id)
    }

    /// Copies a value out of each record that has one.
    fn select<T>(&self, value: impl Fn(&PeerRecord) -> Option<T>) -> BTreeMap<NodeId, T> {
        self.links.records().iter().filter_map(|(id, peer)| Some((*id, value(peer)?))).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn discovery_keeps_a_member_that_is_added_concurrently() {
        let peers = Peers::for_test(ClusterIdentity::named("test"));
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
