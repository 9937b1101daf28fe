//! The other nodes of the cluster: one connection each for non-Raft RPCs, and their latest poll results.

mod callers;
mod connection;
mod distance;
mod forward_stream;
mod identity;
mod keep_alive;
mod links;
mod newest_tokens;
mod polling;
mod quorum_alerts;
mod resolver;
mod support;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use callers::DescribeCallers;
#[cfg(test)]
pub(crate) use connection::TcpConnector;
pub use connection::{AddressBook, AddressChange, HandshakeError, PeerConnector};
pub(crate) use connection::{
    CONNECT_TIMEOUT, ConnectError, PeerConnection, PeerRpcClient, root_cause, was_accepted,
};
pub use distance::Distance;
use forward_stream::{ForwardStream, NotSent};
pub use forward_stream::{ForwardedBatch, LateBatchDetector, StreamClock};
pub(crate) use identity::{CLUSTER_HEADER, CLUSTER_ID_HEADER, SENDER_HEADER, proposed_id};
pub use identity::{ClusterIdentity, ClusterMismatch, RECIPIENT_HEADER, SenderIdentity};
pub(crate) use keep_alive::TRANSFER_WINDOW_BYTES;
pub use keep_alive::peer_server_builder;
pub use links::PeerLinks;
use peer::DescribeRequest;
pub(crate) use polling::{MaxPollInterval, POLL_INTERVAL};
pub use polling::{PeerDescription, PeerPollResult, SharedSettings};
pub use resolver::Resolver;
pub(crate) use rs_registry_api::cluster::NodeReport;
use rs_registry_core::encoding::decode_outcome;
use rs_registry_core::registry::CommandOutcome;
use rs_registry_support::runtime::lock;
pub(crate) use support::UnsupportedPeer;
use tokio::time::Instant;
use tonic::Request;

pub type NodeId = u64;

/// Maximum size of a peer message. Must fit the largest entry, because an append holds at least one.
pub const MAX_MESSAGE_BYTES: usize = 32 << 20;

/// The generated messages of `peer.proto`.
pub mod peer {
    include!("../../proto/generated/rs_registry.peer.v1.rs");
}

/// The result of a committed batch.
#[derive(Debug)]
pub struct CommittedBatch {
    pub log_index: u64,
    /// The entry's term; 0 if unknown.
    pub term: u64,
    pub outcomes: Vec<CommandOutcome>,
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

#[derive(Debug, thiserror::Error)]
pub enum ForwardError {
    #[error("node {0} is not the leader, is unreachable, or received the batch late; nothing was proposed")]
    NotProposed(NodeId),
    #[error(
        "connecting to node {0} took so long that the batch's clients may have left; nothing was proposed"
    )]
    SlowConnection(NodeId),
    #[error("node {0} is overloaded; nothing was proposed")]
    Overloaded(NodeId),
    #[error("node {node} may or may not have proposed the batch: {reason}")]
    Unknown { node: NodeId, reason: String },
}

/// How long a batch may wait for its stream to open before its clients must be checked again.
fn max_unchecked_wait() -> Duration {
    inject!(ForwardsAfterSlowConnection => return Duration::MAX);
    Duration::from_millis(20)
}

impl Peers {
    /// Forwards a batch to the leader and waits for the result. `checked_at` is when the batch's clients were
    /// last known to be connected; the leader drops the batch if that is too long ago on arrival.
    /// The [`ForwardError`] variant determines whether a retry is safe.
    pub async fn forward(
        &self,
        leader: NodeId,
        forwarded: ForwardedBatch,
        checked_at: Instant,
        timeout: Duration,
    ) -> Result<CommittedBatch, ForwardError> {
        use peer::forward_response::Result as ResponseResult;
        let not_proposed = |_| ForwardError::NotProposed(leader);
        let unknown = |reason: &str| ForwardError::Unknown { node: leader, reason: reason.to_owned() };
        let started_at = Instant::now();
        let deadline = started_at + timeout;
        let Ok(opened) = tokio::time::timeout_at(deadline, self.forward_stream(leader)).await else {
            self.reconnect(leader);
            return Err(ForwardError::NotProposed(leader));
        };
        if opened.is_ok() && started_at.elapsed() > max_unchecked_wait() {
            return Err(ForwardError::SlowConnection(leader));
        }
        let response_rx =
            opened.and_then(|stream| stream.send(forwarded, checked_at)).map_err(not_proposed)?;
        let response = match tokio::time::timeout_at(deadline, response_rx).await {
            Ok(Ok(response)) => response,
            Ok(Err(_)) => return Err(unknown("connection lost")),
            Err(_) => {
                self.reconnect(leader);
                return Err(unknown("request timed out"));
            }
        };
        match response.result {
            Some(ResponseResult::Decided(decided)) => {
                let outcomes = decided.outcomes.into_iter().map(decode_outcome).collect::<Result<_, _>>();
                let outcomes = outcomes.map_err(|error| unknown(&error.to_string()))?;
                Ok(CommittedBatch { log_index: decided.log_index, term: decided.term, outcomes })
            }
            Some(ResponseResult::NotLeader(_)) => {
                // If clock drift made the batch look late, a new stream resynchronizes the clocks.
                lock(&self.forward_streams).remove(&leader);
                Err(ForwardError::NotProposed(leader))
            }
            Some(ResponseResult::Overloaded(_)) => Err(ForwardError::Overloaded(leader)),
            Some(ResponseResult::Unknown(_)) | None => Err(unknown("leadership changed during the write")),
        }
    }

    pub(crate) fn record_failed_forward(&self) {
        self.has_failed_forward.store(true, Ordering::Relaxed);
    }

    pub(crate) fn take_failed_forward(&self) -> bool {
        self.has_failed_forward.swap(false, Ordering::Relaxed)
    }

    /// The leader from which this node receives the log, but to which it cannot forward writes.
    pub(crate) fn unreachable_leader(&self, term: u64) -> Option<NodeId> {
        let (leader, failed_in_term) = (*lock(&self.unreachable_leader))?;
        // A leader that has restarted can be elected again.
        (failed_in_term == term).then_some(leader)
    }

    pub(crate) fn set_unreachable_leader(&self, leader_and_term: Option<(NodeId, u64)>) {
        *lock(&self.unreachable_leader) = leader_and_term;
    }

    /// Returns the open forwarding stream to `leader`, or opens one.
    async fn forward_stream(&self, leader: NodeId) -> Result<ForwardStream, NotSent> {
        let open = lock(&self.forward_streams).get(&leader).filter(|stream| !stream.is_closed()).cloned();
        if let Some(open) = open {
            return Ok(open);
        }
        let connection = self.connection(leader).ok_or(NotSent)?;
        let opened = ForwardStream::open(&connection, self.describe_request().node_id).await?;
        lock(&self.forward_streams).insert(leader, opened.clone());
        Ok(opened)
    }

    /// Makes the next request use a new connection. Requests in flight on the old one may still complete.
    fn reconnect(&self, leader: NodeId) {
        lock(&self.forward_streams).remove(&leader);
        if let Some(connection) = self.connection(leader) {
            connection.reset();
        }
    }

    /// Requests a read index from the leader. `None` if it is unreachable or cannot confirm its leadership.
    pub async fn read_index(&self, leader: NodeId, timeout: Duration) -> Option<u64> {
        let connection = self.connection(leader)?;
        let mut client = connection.client().await.ok()?;
        let mut request = Request::new(peer::ReadIndexRequest {});
        request.set_timeout(timeout);
        match tokio::time::timeout(timeout, client.read_index(request)).await {
            Ok(Ok(response)) => response.into_inner().log_index,
            Ok(Err(_)) | Err(_) => {
                connection.reset();
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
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
