//! The simulated network between nodes: ordered, TCP-like byte streams with latency and optionally a limited
//! rate, which stall while a link is cut.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::Stream;
use hyper_util::rt::TokioIo;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rs_registry::peers::PeerConnector;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;
use tonic::transport::server::Connected;
use tonic::transport::{Channel, Endpoint, Error};

use super::probe_model::ProbeModel;

/// A node's network-wide ID, unique across clusters. See [`id_in_cluster`] for its ID within its cluster.
pub type NodeId = u64;

/// Added to the node IDs of the neighboring cluster, so 11 is its node 1.
pub const NEIGHBOR_ID_OFFSET: NodeId = 10;

/// The network ID shared by all clients.
pub const CLIENT_NETWORK_ID: NodeId = 0;

/// The server's timeout for a TCP connection.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// A cloneable handle to the network.
#[derive(Clone)]
pub struct SimNetwork(Arc<Mutex<NetworkState>>);

struct NetworkState {
    now_ms: u64,
    seed: u64,
    extra_latency_ms: u64,
    /// Added between nodes, but not between a node and its clients.
    round_trip_ms: u64,
    /// If set, only the links of this node are that long.
    distant_node: Option<NodeId>,
    /// The bytes per millisecond that each connection to these nodes delivers.
    inbound_rates: BTreeMap<NodeId, usize>,
    cut: BTreeSet<(NodeId, NodeId)>,
    listeners: Vec<(NodeId, mpsc::UnboundedSender<SimStream>)>,
    powered_off: BTreeSet<NodeId>,
    probes: ProbeModel,
    /// Pairs of nodes whose addresses are swapped.
    swapped: Vec<(NodeId, NodeId)>,
    /// The nodes whose attempts to connect hang.
    reconnecting: BTreeSet<NodeId>,
    pipes: Vec<Arc<Pipe>>,
    /// `None` until first requested, so that they do not count toward the allocation budgets.
    receipts: Option<Vec<Receipt>>,
}

/// Records that a process has read bytes from a peer.
pub struct Receipt {
    pub from: NodeId,
    pub to: NodeId,
    pub sent_ms: u64,
}

struct Segment {
    sent_ms: u64,
    due_ms: u64,
    bytes: Bytes,
}

/// One direction of one connection.
struct Pipe {
    from: NodeId,
    to: NodeId,
    opened_by: NodeId,
    state: Mutex<PipeState>,
}

#[derive(Default)]
struct PipeState {
    in_transit: VecDeque<Segment>,
    arrived: VecDeque<Segment>,
    /// How the sender closed. The reader sees it (`delivered_close`) only after all sent data has arrived.
    closed: Option<CloseKind>,
    delivered_close: Option<CloseKind>,
    reader: Option<Waker>,
    reader_dropped: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum CloseKind {
    Closed,
    Reset,
}

impl SimNetwork {
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(NetworkState {
            now_ms: 0,
            seed,
            extra_latency_ms: 0,
            round_trip_ms: 0,
            distant_node: None,
            inbound_rates: BTreeMap::new(),
            cut: BTreeSet::new(),
            listeners: Vec::new(),
            powered_off: BTreeSet::new(),
            probes: ProbeModel::default(),
            swapped: Vec::new(),
            reconnecting: BTreeSet::new(),
            pipes: Vec::new(),
            receipts: None,
        })))
    }

    fn state(&self) -> MutexGuard<'_, NetworkState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The latency of a message sent now.
    pub fn latency_ms(&self, from: NodeId, to: NodeId) -> u64 {
        self.state().latency_ms(from, to)
    }

    /// Moves all nodes this far apart.
    pub fn set_round_trip(&self, round_trip_ms: u64) {
        self.state().round_trip_ms = round_trip_ms;
    }

    /// Moves one node this far from all others.
    pub fn move_away(&self, node: NodeId, round_trip_ms: u64) {
        self.set_round_trip(round_trip_ms);
        self.state().distant_node = Some(node);
    }

    pub fn round_trip_ms(&self) -> u64 {
        self.state().round_trip_ms
    }

    /// Adds up to `by_ms` of latency to every link.
    pub fn slow_down(&self, by_ms: u64) {
        self.state().extra_latency_ms = by_ms;
    }

    /// Limits each connection to `node` separately, as if they shared a link fairly.
    pub fn limit_inbound_rate(&self, node: NodeId, bytes_per_ms: usize) {
        self.state().inbound_rates.insert(node, bytes_per_ms);
    }

    pub fn restore_inbound_rate(&self, node: NodeId) {
        self.state().inbound_rates.remove(&node);
    }

    /// Cuts one direction of a link, for both existing and new connections.
    pub fn cut(&self, from: NodeId, to: NodeId) {
        self.state().cut.insert((from, to));
    }

    pub fn heal(&self, from: NodeId, to: NodeId) {
        self.state().cut.remove(&(from, to));
    }

    pub fn is_connected(&self, one: NodeId, other: NodeId) -> bool {
        !self.state().is_unreachable(one, other)
    }

    /// Resets the connections that `node` has opened. New ones hang until [`SimNetwork::finish_reconnect`].
    pub fn begin_reconnect(&self, node: NodeId) {
        let mut state = self.state();
        state.reconnecting.insert(node);
        for pipe in state.pipes.iter().filter(|pipe| pipe.opened_by == node) {
            pipe.state().closed.get_or_insert(CloseKind::Reset);
        }
    }

    pub fn finish_reconnect(&self, node: NodeId) {
        self.state().reconnecting.remove(&node);
    }

    /// What the nodes have read since the last call.
    pub fn take_receipts(&self) -> Vec<Receipt> {
        self.state().receipts.replace(Vec::new()).unwrap_or_default()
    }

    /// Swaps the addresses of two nodes and resets their connections.
    pub fn swap(&self, one: NodeId, other: NodeId) {
        let mut state = self.state();
        state.swapped.push((one, other));
        state.close_pipes(one, CloseKind::Reset);
        state.close_pipes(other, CloseKind::Reset);
    }

    /// Undoes [`SimNetwork::swap`].
    pub fn swap_back(&self, one: NodeId, other: NodeId) {
        let mut state = self.state();
        state.swapped.retain(|swapped| *swapped != (one, other));
        state.close_pipes(one, CloseKind::Reset);
        state.close_pipes(other, CloseKind::Reset);
    }

    /// Returns the stream of a node's incoming connections.
    pub fn listen(&self, node: NodeId) -> impl Stream<Item = io::Result<SimStream>> + Send + 'static {
        let (sender, receiver) = mpsc::unbounded_channel();
        let mut state = self.state();
        state.powered_off.remove(&node);
        state.listeners.retain(|(id, _)| *id != node);
        state.listeners.push((node, sender));
        futures_util::stream::unfold(receiver, async |mut receiver| {
            Some((Ok(receiver.recv().await?), receiver))
        })
    }

    /// Closes a killed process's connections, as its kernel would.
    pub fn close_connections(&self, node: NodeId) {
        let mut state = self.state();
        state.listeners.retain(|(id, _)| *id != node);
        state.close_pipes(node, CloseKind::Closed);
    }

    /// Disconnects a node that lost power. Its peers see their connections reset only once it is back.
    pub fn power_off(&self, node: NodeId) {
        let mut state = self.state();
        state.listeners.retain(|(id, _)| *id != node);
        state.powered_off.insert(node);
        for pipe in state.pipes.iter().filter(|pipe| pipe.from == node) {
            pipe.state().in_transit.clear();
        }
    }

    /// The instances that nodes can connect to.
    pub fn probes(&self) -> ProbeModel {
        self.state().probes.clone()
    }

    pub fn is_powered_off(&self, node: NodeId) -> bool {
        self.state().powered_off.contains(&node)
    }

    pub fn power_on(&self, node: NodeId) {
        let mut state = self.state();
        state.powered_off.remove(&node);
        state.close_pipes(node, CloseKind::Reset);
    }

    /// Delivers all data that is due.
    pub fn deliver(&self, now_ms: u64) {
        let mut state = self.state();
        state.now_ms = now_ms;
        let NetworkState { pipes, cut, powered_off, inbound_rates, .. } = &mut *state;
        for pipe in pipes.iter() {
            let open = !cut.contains(&(pipe.from, pipe.to))
                && !powered_off.contains(&pipe.from)
                && !powered_off.contains(&pipe.to);
            if open {
                pipe.state().deliver(now_ms, inbound_rates.get(&pipe.to).copied().unwrap_or(usize::MAX));
            }
        }
        pipes.retain(|pipe| Arc::strong_count(pipe) > 1);
    }

    /// Connects to the node at `address_of`'s address. Between distant nodes, a TLS handshake takes another round trip.
    async fn connect(&self, from: NodeId, address_of: NodeId) -> io::Result<SimStream> {
        let stream = tokio::time::timeout(CONNECT_TIMEOUT, self.connect_tcp(from, address_of)).await??;
        let handshake_ms = self.state().added_round_trip_ms(from, address_of);
        if handshake_ms > 0 {
            tokio::time::sleep(Duration::from_millis(handshake_ms)).await;
        }
        Ok(stream)
    }

    /// Fails with connection refused if the node is not listening.
    async fn connect_tcp(&self, from: NodeId, address_of: NodeId) -> io::Result<SimStream> {
        let to = self.state().node_at(address_of);
        let round_trip_ms = 2 * self.latency_ms(from, to);
        tokio::time::sleep(Duration::from_millis(round_trip_ms)).await;
        while !self.state().may_connect(from, to) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let mut state = self.state();
        let outbound = Arc::new(Pipe { from, to, opened_by: from, state: Mutex::default() });
        let inbound = Arc::new(Pipe { from: to, to: from, opened_by: from, state: Mutex::default() });
        let stream = |reads: &Arc<Pipe>, writes: &Arc<Pipe>| SimStream {
            reads: reads.clone(),
            writes: writes.clone(),
            network: self.clone(),
        };
        let listener = state.listeners.iter().find(|(id, _)| *id == to);
        let accepted =
            listener.is_some_and(|(_, listener)| listener.send(stream(&outbound, &inbound)).is_ok());
        if !accepted {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        state.pipes.extend([outbound.clone(), inbound.clone()]);
        Ok(stream(&inbound, &outbound))
    }
}

impl NetworkState {
    /// The latency is constant within a millisecond, so it does not depend on the order of sends.
    fn latency_ms(&self, from: NodeId, to: NodeId) -> u64 {
        let link_seed = (self.now_ms << 16) ^ (from << 8) ^ to;
        let local_ms =
            StdRng::seed_from_u64(self.seed ^ link_seed).random_range(1..=3 + self.extra_latency_ms);
        local_ms + self.added_round_trip_ms(from, to) / 2
    }

    fn added_round_trip_ms(&self, from: NodeId, to: NodeId) -> u64 {
        let is_long = self.distant_node.is_none_or(|node| node == from || node == to);
        if is_long && from != CLIENT_NETWORK_ID { self.round_trip_ms } else { 0 }
    }

    /// Resolves a node's address to the node that currently holds it.
    fn node_at(&self, address_of: NodeId) -> NodeId {
        self.swapped.iter().fold(address_of, |node, (one, other)| match node {
            node if node == *one => *other,
            node if node == *other => *one,
            node => node,
        })
    }

    fn is_unreachable(&self, from: NodeId, to: NodeId) -> bool {
        self.cut.contains(&(from, to)) || self.cut.contains(&(to, from)) || self.powered_off.contains(&to)
    }

    fn may_connect(&self, from: NodeId, to: NodeId) -> bool {
        !self.is_unreachable(from, to) && !self.reconnecting.contains(&from)
    }

    fn close_pipes(&mut self, node: NodeId, kind: CloseKind) {
        for pipe in self.pipes.iter().filter(|pipe| pipe.from == node || pipe.to == node) {
            let mut pipe_state = pipe.state();
            if kind == CloseKind::Reset {
                pipe_state.in_transit.clear();
            }
            pipe_state.closed.get_or_insert(kind);
        }
    }
}

impl Pipe {
    fn state(&self) -> MutexGuard<'_, PipeState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PipeState {
    fn deliver(&mut self, now_ms: u64, max_bytes: usize) {
        let mut remaining_bytes = max_bytes;
        while remaining_bytes > 0
            && let Some(mut segment) = self.in_transit.pop_front_if(|segment| segment.due_ms <= now_ms)
        {
            if segment.bytes.len() > remaining_bytes {
                let bytes = segment.bytes.split_off(remaining_bytes);
                self.in_transit.push_front(Segment { bytes, ..segment });
            }
            remaining_bytes -= segment.bytes.len();
            self.arrived.push_back(segment);
        }
        let mut progressed = remaining_bytes < max_bytes;
        if self.in_transit.is_empty() && self.delivered_close != self.closed {
            self.delivered_close = self.closed;
            progressed = true;
        }
        if progressed && let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }
}

/// One end of a connection.
pub struct SimStream {
    reads: Arc<Pipe>,
    writes: Arc<Pipe>,
    network: SimNetwork,
}

impl Drop for SimStream {
    fn drop(&mut self) {
        self.writes.state().closed.get_or_insert(CloseKind::Closed);
        self.reads.state().reader_dropped = true;
    }
}

impl Connected for SimStream {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}

impl AsyncRead for SimStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut state = self.reads.state();
        if let Some(Segment { sent_ms, bytes, .. }) = state.arrived.front_mut() {
            if let Some(receipts) = &mut self.network.state().receipts {
                receipts.push(Receipt { from: self.reads.from, to: self.reads.to, sent_ms: *sent_ms });
            }
            let len = bytes.len().min(buf.remaining());
            buf.put_slice(&bytes[..len]);
            bytes.advance(len);
            if bytes.is_empty() {
                state.arrived.pop_front();
            }
            return Poll::Ready(Ok(()));
        }
        match state.delivered_close {
            Some(CloseKind::Closed) => Poll::Ready(Ok(())),
            Some(CloseKind::Reset) => Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
            None => {
                state.reader = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl AsyncWrite for SimStream {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let state = self.network.state();
        let due_ms = state.now_ms + state.latency_ms(self.writes.from, self.writes.to);
        let mut pipe_state = self.writes.state();
        if pipe_state.delivered_close.is_some() || pipe_state.reader_dropped {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let last_ms = pipe_state.in_transit.back().map_or(0, |segment| segment.due_ms);
        pipe_state.in_transit.push_back(Segment {
            sent_ms: state.now_ms,
            due_ms: due_ms.max(last_ms),
            bytes: Bytes::copy_from_slice(bytes),
        });
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writes.state().closed.get_or_insert(CloseKind::Closed);
        Poll::Ready(Ok(()))
    }
}

/// Opens one node's outgoing connections.
pub struct SimConnector {
    pub network: SimNetwork,
    pub from: NodeId,
    pub hides_closed_ports: bool,
}

impl std::fmt::Debug for SimConnector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the connector of node {}", self.from)
    }
}

/// A node's ID within its own cluster.
pub fn id_in_cluster(node: NodeId) -> NodeId {
    if node > NEIGHBOR_ID_OFFSET { node - NEIGHBOR_ID_OFFSET } else { node }
}

/// The peer address of a node, which [`SimConnector`] resolves.
pub fn peer_addr(node: NodeId) -> String {
    format!("sim{node}:{}", 9000 + node)
}

#[tonic::async_trait]
impl PeerConnector for SimConnector {
    async fn connect(&self, endpoint: Endpoint) -> Result<Channel, Error> {
        let (network, from) = (self.network.clone(), self.from);
        let to = endpoint.uri().port_u16().map_or(0, |port| NodeId::from(port) - 9000);
        let hides_closed_ports = self.hides_closed_ports;
        let connector = tower::service_fn(move |_| {
            let network = network.clone();
            async move {
                match network.connect(from, to).await {
                    Err(_) if hides_closed_ports => Err(io::ErrorKind::HostUnreachable.into()),
                    result => result.map(TokioIo::new),
                }
            }
        });
        endpoint.connect_with_connector(connector).await
    }
}
