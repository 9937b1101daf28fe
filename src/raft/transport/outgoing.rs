//! The openraft network implementation: sends appends, votes, snapshots and leadership transfers to peers.

use std::fs::File;
use std::future::Future;
use std::io::{self, Read, Seek};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt};
use openraft::OptionalSend;
use openraft::alias::VoteOf;
use openraft::errors::{NetworkError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use rs_registry_support::metrics::{Histogram, Metrics};
use rs_registry_support::runtime::blocking;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tonic::{Code, Request, Response, Status};

use super::append_stream::append_stream;
use super::progress::ProgressWatch;
use super::retention::LogRetention;
use super::{RpcError, malformed, network_error};
use crate::peers::{
    AddressBook, CONNECT_TIMEOUT, ClusterIdentity, ConnectError, Distance, PeerConnection, PeerConnector,
    PeerLinks, PeerRpcClient, peer,
};
use crate::raft::election_timing::ElectionTiming;
use crate::raft::quorum_contact::QuorumContact;
use crate::raft::rpc;
use crate::raft::snapshot::{RaftSnapshot, SnapshotData, verify_for_transfer};
use crate::raft::types::{
    Node, NodeId, TypeConfig, log_id_to_message, stored_membership_to_message, vote_from_message,
    vote_to_message,
};
use crate::storage::SnapshotFile;

type AppendResults<'s> = BoxStream<'s, Result<AppendResult<TypeConfig>, RpcError>>;

/// Backoff for an unreachable peer. Short, so that a recovered peer rejoins quickly.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// A peer responds only once the append is on its disk, which may be briefly slow. Resending sooner would add
/// to its load.
const APPEND_TIMEOUT: Duration = Duration::from_secs(2);
/// A voter responds once its vote is on disk, which may have to wait for an append. A new election does not wait
/// for this timeout.
const MIN_VOTE_TIMEOUT: Duration = APPEND_TIMEOUT.saturating_mul(2);
const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;
/// Maximum time without progress, which must cover the installation of the largest snapshot. HTTP/2
/// keep-alive detects a dead or frozen peer much sooner.
const SNAPSHOT_STALL_TIMEOUT: Duration = Duration::from_secs(600);

/// Creates this node's network clients.
#[derive(Debug, Clone)]
pub(crate) struct NetworkFactory {
    pub node_id: NodeId,
    pub identity: ClusterIdentity,
    pub addresses: AddressBook,
    pub links: PeerLinks,
    pub connector: Arc<dyn PeerConnector>,
    pub metrics: Arc<Metrics>,
    pub retention: LogRetention,
    pub election_timing: ElectionTiming,
    pub quorum_contact: QuorumContact,
}

impl RaftNetworkFactory<TypeConfig> for NetworkFactory {
    type Network = Network;

    async fn new_client(&mut self, target: NodeId, node: &Node) -> Network {
        Network::new(self, target, node, false)
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, node: &Node) -> Network {
        Network::new(self, target, node, true)
    }
}

impl NetworkFactory {
    fn connection(&self, target: NodeId, addr: &str) -> Result<PeerConnection, ConnectError> {
        PeerConnection::new(&self.identity, target, addr, self.connector.clone())
    }
}

/// A client for one peer and one purpose.
pub(crate) struct Network {
    factory: NetworkFactory,
    target: NodeId,
    connection: Result<PeerConnection, ConnectError>,
    /// Set only for heartbeats. Other appends wait for the peer's disk, so they do not measure reachability.
    reachability: Option<Arc<Reachability>>,
    round_trip_seconds: Histogram,
    /// The first attempt to connect for heartbeats to a distant peer.
    first_connect: Option<JoinHandle<()>>,
    /// Raft retries a snapshot indefinitely, so a repeated reason is logged once.
    last_snapshot_failure: String,
}

/// Whether the last heartbeat reached the peer. Logs each change.
struct Reachability {
    target: NodeId,
    is_reachable: AtomicBool,
}

impl Reachability {
    fn record(&self, error: Option<&RpcError>) {
        if self.is_reachable.swap(error.is_none(), Ordering::Relaxed) == error.is_none() {
            return;
        }
        match error {
            Some(error) => tracing::warn!(peer = self.target, %error, "peer is unreachable"),
            None => tracing::info!(peer = self.target, "peer is reachable again"),
        }
    }
}

impl Network {
    fn new(factory: &NetworkFactory, target: NodeId, node: &Node, heartbeats: bool) -> Self {
        let connection = factory.connection(target, &node.peer_addr);
        let round_trip_seconds = factory.metrics.round_trip_seconds(target);
        let reachability =
            heartbeats.then(|| Arc::new(Reachability { target, is_reachable: AtomicBool::new(true) }));
        Self {
            factory: factory.clone(),
            target,
            connection,
            reachability,
            round_trip_seconds,
            first_connect: None,
            last_snapshot_failure: String::new(),
        }
    }

    /// Returns the connection, replacing it if the peer's address has changed.
    fn connection(&mut self) -> Result<&PeerConnection, Unreachable<TypeConfig>> {
        let current = self.factory.addresses.get(self.target);
        if let (Ok(connection), Some(addr)) = (&self.connection, current)
            && connection.addr() != addr
        {
            self.connection = self.factory.connection(self.target, &addr);
        }
        self.connection.as_ref().map_err(Unreachable::new)
    }

    /// For a single small request, which should not wait for a handshake.
    fn shared_connection(&mut self) -> Result<PeerConnection, Unreachable<TypeConfig>> {
        let own = self.connection()?.clone();
        match self.factory.links.connection(self.target) {
            Some(shared) if shared.addr() == own.addr() => Ok(shared),
            _ => Ok(own),
        }
    }

    /// Distant followers cannot forward writes until they know their new leader, so its first heartbeats do not wait
    /// for a handshake either.
    fn heartbeat_connection(&mut self) -> Result<PeerConnection, Unreachable<TypeConfig>> {
        let own = self.connection()?.clone();
        if self.distance().is_local() {
            return Ok(own);
        }
        let connecting = own.clone();
        let connect = async move { drop(connecting.client().await) };
        let first_connect = self.first_connect.get_or_insert_with(|| tokio::spawn(connect));
        if first_connect.is_finished() { Ok(own) } else { self.shared_connection() }
    }

    /// The request may have to connect first.
    fn timeout_with_connect(&self, option: &RPCOption) -> Duration {
        CONNECT_TIMEOUT + option.soft_ttl() + self.distance().handshake_allowance()
    }

    fn distance(&self) -> Distance {
        self.factory.links.distance_to(self.target)
    }

    async fn call<M, A, F>(
        &mut self,
        message: M,
        timeout: Duration,
        call: impl FnOnce(PeerRpcClient, Request<M>) -> F,
    ) -> Result<A, RpcError>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let connection = self.shared_connection()?;
        let mut request = Request::new(message);
        // Give the peer a longer deadline, so that only this node decides when the call has timed out.
        request.set_timeout(timeout * 2);
        let attempt = async {
            let client =
                connection.client().await.map_err(|error| RpcError::from(Unreachable::new(&error)))?;
            call(client, request).await.map_err(|status| RpcError::from(Unreachable::new(&status)))
        };
        let Ok(result) = tokio::time::timeout(timeout, attempt).await else {
            connection.reset();
            return Err(NetworkError::from_string("request timed out").into());
        };
        if result.is_err() {
            connection.reset();
        }
        Ok(result?.into_inner())
    }

    async fn open_stream(
        &mut self,
        requests: impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + 'static,
    ) -> Result<AppendResults<'static>, RpcError> {
        let connection = self.connection()?.clone();
        let retention = self.factory.retention.clone();
        let quorum_contact = self.factory.quorum_contact.clone();
        append_stream(&connection, requests, APPEND_TIMEOUT, retention, quorum_contact).await
    }

    /// Raft passes each heartbeat as a stream of one request. It is sent as a unary call, because a follower checks
    /// whether its leader has exited whenever an append stream ends.
    async fn send_heartbeat(
        &mut self,
        mut requests: impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
    ) -> Result<AppendResults<'static>, RpcError> {
        let request = requests.next().await.ok_or_else(|| network_error("Raft passed no heartbeat"))?;
        let connection = self.heartbeat_connection()?;
        let mut client =
            connection.client().await.map_err(|error| RpcError::from(Unreachable::new(&error)))?;
        let message = rpc::append_to_message(&request, &self.factory.quorum_contact);
        let sent_at = Instant::now();
        let response = match tokio::time::timeout(APPEND_TIMEOUT, client.append(message)).await {
            Ok(Ok(response)) => response.into_inner(),
            Ok(Err(status)) => {
                connection.reset();
                return Err(Unreachable::new(&status).into());
            }
            Err(_) => {
                connection.reset();
                return Err(network_error("request timed out"));
            }
        };
        self.round_trip_seconds.observe(sent_at.elapsed());
        let result = rpc::append_response_from_message(response, (&request).into()).map_err(malformed)?;
        Ok(stream::iter([Ok(result)]).boxed())
    }

    /// Unlike [`Self::call`], this has no limit on the total time.
    async fn send_snapshot(
        &mut self,
        chunks: impl Stream<Item = peer::SnapshotChunk> + Send + 'static,
        file: &SnapshotFile,
    ) -> Result<peer::InstallSnapshotResponse, RpcError> {
        let connection = self.connection()?;
        let mut client =
            connection.client().await.map_err(|error| RpcError::from(Unreachable::new(&error)))?;
        let mut progress = ProgressWatch::start(client.clone());
        let result = tokio::select! {
            biased;
            result = client.install_snapshot(chunks) => result,
            () = progress.stalled(SNAPSHOT_STALL_TIMEOUT) => Err(Status::deadline_exceeded("the transfer stalled")),
        };
        let status = match result {
            Ok(response) => return Ok(response.into_inner()),
            Err(status) => status,
        };
        connection.reset();
        let reason = status.message();
        if self.last_snapshot_failure != reason {
            tracing::warn!(peer = self.target, reason, "snapshot transfer failed");
            reason.clone_into(&mut self.last_snapshot_failure);
        }
        // The receiver decodes every record, so it can detect corruption that the checksum misses.
        if status.code() == Code::DataLoss {
            file.mark_corrupt(&reason);
        }
        Err(Unreachable::new(&status).into())
    }
}

impl RaftNetworkV2<TypeConfig> for Network {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RpcError> {
        rpc::check_consecutive(&request).map_err(malformed)?;
        let message = rpc::append_to_message(&request, &self.factory.quorum_contact);
        let response = self
            .call(message, APPEND_TIMEOUT, |mut client, request| async move { client.append(request).await });
        rpc::append_response_from_message(response.await?, (&request).into()).map_err(malformed)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<AppendResults<'s>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            let Some(reachability) = self.reachability.clone() else {
                return self.open_stream(requests).await;
            };
            // A late response still counts, so only `APPEND_TIMEOUT` ends a heartbeat.
            let heartbeat = self.send_heartbeat(requests);
            let response = injected!(mutate_heartbeat(heartbeat, network_error)).await;
            reachability.record(response.as_ref().err());
            response
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let message = rpc::vote_request_to_message(&request);
        self.factory.quorum_contact.record_campaign(request.vote.leader_id.term);
        let response = self.call(message, vote_timeout(&option), |mut client, request| async move {
            client.vote(request).await
        });
        rpc::vote_response_from_message(response.await?).map_err(malformed)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        if self.factory.election_timing.is_election_in_flight() {
            return Err(network_error("the previous election is still in flight"));
        }
        // Random timeouts separate candidates only if they differ by more than a round trip, so distant ones take
        // turns. An earlier candidate then rejects this request, however long it needs to sync its own vote.
        let rank = self.factory.links.ids().partition_point(|id| *id < self.factory.node_id);
        let delay = self.distance().campaign_allowance() * rank as u32;
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        let message = rpc::vote_request_to_message(&request);
        let response =
            self.call(message, self.timeout_with_connect(&option), |mut client, request| async move {
                client.pre_vote(request).await
            });
        rpc::vote_response_from_message(response.await?).map_err(malformed)
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<TypeConfig>,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let _pin = self.factory.retention.pin_after(snapshot.meta.last_log_id.map_or(0, |last| last.index));
        // Connect first, so that retries to an unreachable peer do not read the whole file each time.
        self.connection()?.client().await.map_err(|error| Unreachable::new(&error))?;
        let file = verify_for_transfer(snapshot.snapshot, SnapshotFile::verify).await;
        let file = file.map_err(|error| Unreachable::new(&error))?;
        let head = peer::SnapshotHead {
            vote: Some(vote_to_message(&vote)),
            last_log_id: snapshot.meta.last_log_id.as_ref().map(log_id_to_message),
            membership: Some(stored_membership_to_message(&snapshot.meta.last_membership)),
            format: file.header().map_err(|error| NetworkError::new(&error))?.format,
        };
        let chunks = snapshot_chunks(head, &file).await.map_err(|error| NetworkError::new(&error))?;
        let transfer = self.send_snapshot(chunks, &file);
        let response = tokio::select! {
            biased;
            response = transfer => response?,
            closed = cancel => return Err(closed.into()),
        };
        let vote = vote_from_message(response.vote).map_err(malformed)?;
        Ok(SnapshotResponse::new(vote))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        let message = rpc::transfer_to_message(&request);
        let response =
            self.call(message, self.timeout_with_connect(&option), |mut client, request| async move {
                client.transfer_leader(request).await
            });
        rpc::transfer_response_from_message(response.await?).map_err(malformed)
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY_DELAY)))
    }
}

fn vote_timeout(option: &RPCOption) -> Duration {
    inject!(AbandonsSlowVotes => return option.soft_ttl());
    option.soft_ttl().max(MIN_VOTE_TIMEOUT)
}

/// Streams a snapshot in chunks. A read error ends the stream early, which the receiver detects by the
/// checksum.
pub(crate) async fn snapshot_chunks(
    head: peer::SnapshotHead,
    snapshot: &SnapshotFile,
) -> io::Result<impl stream::Stream<Item = peer::SnapshotChunk> + use<>> {
    use peer::snapshot_chunk::Part;
    let file = Arc::new(snapshot.file().try_clone()?);
    (&*file).rewind()?;
    let data = stream::unfold(file, |file| async move {
        let reader = file.clone();
        match blocking(move || read_chunk(&reader)).await.flatten() {
            Ok(chunk) if chunk.is_empty() => None,
            Ok(chunk) => Some((peer::SnapshotChunk { part: Some(Part::Data(chunk)) }, file)),
            Err(error) => {
                tracing::error!(%error, "failed to read snapshot for transfer");
                None
            }
        }
    });
    let head = peer::SnapshotChunk { part: Some(Part::Head(head)) };
    Ok(futures_util::StreamExt::chain(stream::iter([head]), data))
}

/// Reads the next chunk; empty at end of file.
fn read_chunk(file: &File) -> io::Result<Bytes> {
    let mut chunk = Vec::with_capacity(SNAPSHOT_CHUNK_BYTES);
    file.take(SNAPSHOT_CHUNK_BYTES as u64).read_to_end(&mut chunk)?;
    Ok(Bytes::from(chunk))
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use hyper_util::rt::TokioIo;
    use tokio::io::DuplexStream;
    use tonic::transport::{Channel, Endpoint};

    use super::*;

    const HANDSHAKE_DURATION: Duration = Duration::from_millis(300);

    /// Connects slowly to a peer that never responds.
    #[derive(Debug, Default)]
    struct SlowConnector {
        accepted: Arc<Mutex<Vec<DuplexStream>>>,
    }

    #[tonic::async_trait]
    impl PeerConnector for SlowConnector {
        async fn connect(&self, endpoint: Endpoint) -> Result<Channel, tonic::transport::Error> {
            let accepted = self.accepted.clone();
            let dial = move |_| {
                let accepted = accepted.clone();
                async move {
                    tokio::time::sleep(HANDSHAKE_DURATION).await;
                    let (local, remote) = tokio::io::duplex(4096);
                    accepted.lock().unwrap().push(remote);
                    Ok::<_, io::Error>(TokioIo::new(local))
                }
            };
            endpoint.connect_with_connector(tower::service_fn(dial)).await
        }
    }

    fn factory(connector: Arc<dyn PeerConnector>) -> NetworkFactory {
        NetworkFactory {
            node_id: 1,
            links: PeerLinks::default(),
            identity: ClusterIdentity::named("test"),
            addresses: AddressBook::default(),
            connector,
            metrics: Arc::default(),
            retention: LogRetention::default(),
            election_timing: ElectionTiming::default(),
            quorum_contact: QuorumContact::default(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn connection_attempt_outlives_an_abandoned_request() {
        let connection = factory(Arc::new(SlowConnector::default())).connection(2, "peer.test:1").unwrap();
        let heartbeat_interval = HANDSHAKE_DURATION / 3;
        assert!(tokio::time::timeout(heartbeat_interval, connection.client()).await.is_err());
        tokio::time::sleep(HANDSHAKE_DURATION).await;
        assert!(tokio::time::timeout(heartbeat_interval, connection.client()).await.unwrap().is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn pre_vote_waits_for_a_slow_handshake() {
        let connector = Arc::new(SlowConnector::default());
        let node = Node { peer_addr: "peer.test:1".to_owned() };
        let mut network = factory(connector.clone()).new_client(2, &node).await;
        let request = VoteRequest::new(openraft::Vote::new(1, 1), None);
        assert!(network.pre_vote(request, RPCOption::new(HANDSHAKE_DURATION / 2)).await.is_err());
        assert_eq!(connector.accepted.lock().unwrap().len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn heartbeat_to_an_unresponsive_peer_outlasts_its_interval_but_ends() {
        const INTERVAL: Duration = Duration::from_millis(100);
        let connector = Arc::new(SlowConnector::default());
        let node = Node { peer_addr: "peer.test:1".to_owned() };
        let mut network = factory(connector).new_heartbeat_client(2, &node).await;
        for _ in 0..3 {
            let start = Instant::now();
            let heartbeat = AppendEntriesRequest {
                vote: openraft::Vote::new_committed(1, 1),
                prev_log_id: None,
                entries: Vec::new(),
                leader_commit: None,
            };
            assert!(
                network.stream_append(stream::iter([heartbeat]), RPCOption::new(INTERVAL)).await.is_err()
            );
            assert_eq!(start.elapsed(), HANDSHAKE_DURATION + APPEND_TIMEOUT);
        }
    }
}
