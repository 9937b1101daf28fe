//! The gRPC peer service.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt, TryStreamExt};
use rs_registry_core::cluster::StorageFormat;
use rs_registry_core::encoding::{EncodedCommands, encode_outcome};
use rs_registry_core::registry::{AppName, InstanceId, InstanceKey};
use rs_registry_support::logging::DistinctLogThrottle;
use rs_registry_support::runtime::{blocking, lock, millis};
use rs_registry_support::trace::TraceParent;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::metadata::MetadataMap;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::server::Connected;
use tonic::{Request, Response, Status, Streaming};

use crate::context::NodeContext;
use crate::peers::peer::forward_response::Result as ForwardResult;
use crate::peers::peer::peer_server::{Peer, PeerServer};
use crate::peers::{
    CLUSTER_ID_HEADER, ForwardedBatch, LateBatchDetector, LocalStatus, MAX_MESSAGE_BYTES, RECIPIENT_HEADER,
    SENDER_HEADER, SenderIdentity, StreamClock, peer, peer_server_builder,
};
use crate::propose::{ProposeError, Proposer, Submission};
use crate::raft::{IncomingError, MembershipChange, MeteredConnection, NodeId, ReceivedBytes};
use crate::readers::handle_readers_request;
use crate::state_machine::{Checkpoint, STATE_HASH_VERSION};

/// Maximum number of batches from one follower that are proposed concurrently. Followers stay well below it.
const MAX_CONCURRENT_FORWARDS: usize = 16;

/// Serves the peers that connect through `incoming`, until `stopped` resolves.
pub(crate) async fn serve<C>(
    node: Arc<NodeContext>,
    incoming: impl Stream<Item = io::Result<C>>,
    stopped: impl Future<Output = ()>,
) where
    C: AsyncRead + AsyncWrite + Connected + Unpin + Send + 'static,
{
    let recipient_check = RecipientCheck {
        node: node.clone(),
        log_throttle: Arc::new(Mutex::new(DistinctLogThrottle::new(LOG_THROTTLE_INTERVAL))),
    };
    let service = PeerServer::new(PeerService { node })
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let serving = peer_server_builder()
        .add_service(InterceptedService::new(service, recipient_check))
        .serve_with_incoming_shutdown(incoming.map_ok(MeteredConnection::new), stopped);
    if let Err(error) = serving.await {
        tracing::error!(%error, "peer server failed");
    }
}

struct PeerService {
    node: Arc<NodeContext>,
}

impl PeerService {
    /// Rejects senders without the cluster ID. Guards RPCs that change the log or elect a leader.
    fn check_cluster<T>(&self, request: &Request<T>) -> Result<(), Status> {
        match self.node.consensus.identity().check(request.metadata()) {
            Ok(SenderIdentity::SameCluster) => Ok(()),
            Ok(SenderIdentity::Unidentified) => Err(Status::failed_precondition(format!(
                "this node belongs to cluster {}, but the request does not carry that cluster ID",
                self.node.consensus.identity()
            ))),
            Err(error) => Err(Status::failed_precondition(error.to_string())),
        }
    }
}

fn to_status(error: IncomingError) -> Status {
    match error {
        IncomingError::Malformed(_) => Status::invalid_argument(error.to_string()),
        IncomingError::Interrupted(_) => Status::aborted(error.to_string()),
        IncomingError::CorruptSnapshot(_) => Status::data_loss(error.to_string()),
        IncomingError::Disk(_)
        | IncomingError::DiskStalled(_)
        | IncomingError::SnapshotPending
        | IncomingError::Untrusted(_)
        | IncomingError::Diverged(_)
        | IncomingError::Founders(_)
        | IncomingError::Stopped(_)
        | IncomingError::NotAdmitted(_) => Status::unavailable(error.to_string()),
    }
}

type RpcResult<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl Peer for PeerService {
    type AppendStreamStream = BoxStream<'static, Result<peer::AppendResponse, Status>>;
    type WatchProgressStream = BoxStream<'static, Result<peer::ProgressReport, Status>>;
    type ForwardStreamStream = BoxStream<'static, Result<peer::ForwardResponse, Status>>;
    type FetchSnapshotStream = BoxStream<'static, Result<peer::SnapshotChunk, Status>>;

    async fn append(&self, request: Request<peer::AppendRequest>) -> RpcResult<peer::AppendResponse> {
        self.check_cluster(&request)?;
        self.node.consensus.append(request.into_inner()).await.map(Response::new).map_err(to_status)
    }

    async fn append_stream(
        &self,
        request: Request<Streaming<peer::AppendRequest>>,
    ) -> RpcResult<Self::AppendStreamStream> {
        self.check_cluster(&request)?;
        let responses = self.node.consensus.append_stream(request.into_inner()).await.map_err(to_status)?;
        Ok(Response::new(responses.map(|response| response.map_err(to_status)).boxed()))
    }

    async fn watch_progress(
        &self,
        request: Request<Streaming<peer::WatchProgressRequest>>,
    ) -> RpcResult<Self::WatchProgressStream> {
        let received = request.extensions().get::<ReceivedBytes>().cloned();
        let received = received.ok_or_else(|| Status::internal("the connection is not metered"))?;
        Ok(Response::new(received.reports().map(Ok).boxed()))
    }

    async fn vote(&self, request: Request<peer::VoteRequest>) -> RpcResult<peer::VoteResponse> {
        self.check_cluster(&request)?;
        self.node.consensus.vote(request.into_inner()).await.map(Response::new).map_err(to_status)
    }

    async fn pre_vote(&self, request: Request<peer::VoteRequest>) -> RpcResult<peer::VoteResponse> {
        self.check_cluster(&request)?;
        self.node.consensus.pre_vote(request.into_inner()).await.map(Response::new).map_err(to_status)
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<peer::SnapshotChunk>>,
    ) -> RpcResult<peer::InstallSnapshotResponse> {
        self.check_cluster(&request)?;
        let installed = self.node.consensus.install_snapshot(request.into_inner(), &self.node.peers).await;
        installed.map(Response::new).map_err(to_status)
    }

    async fn fetch_snapshot(
        &self,
        request: Request<peer::FetchSnapshotRequest>,
    ) -> RpcResult<Self::FetchSnapshotStream> {
        let peer::FetchSnapshotRequest { least_index } = request.into_inner();
        let chunks = self.node.consensus.offer_snapshot(least_index).await.map_err(to_status)?;
        Ok(Response::new(chunks.map(Ok as fn(_) -> _).boxed()))
    }

    async fn transfer_leader(
        &self,
        request: Request<peer::TransferLeaderRequest>,
    ) -> RpcResult<peer::TransferLeaderResponse> {
        self.check_cluster(&request)?;
        self.node.consensus.transfer_leader(request.into_inner()).await.map(Response::new).map_err(to_status)
    }

    async fn forward_stream(
        &self,
        request: Request<Streaming<peer::ForwardRequest>>,
    ) -> RpcResult<Self::ForwardStreamStream> {
        let (proposer, formats) = (self.node.proposer.clone(), self.node.consensus.formats());
        let mut late_batches = LateBatchDetector::new(StreamClock::start());
        let links = self.node.peers.links.clone();
        let sender: Option<NodeId> =
            request.metadata().get(SENDER_HEADER).and_then(|id| id.to_str().ok()?.parse().ok());
        let responses = request.into_inner().map(move |request| {
            let proposer = proposer.clone();
            let checked_at_ms = request.as_ref().ok().and_then(|request| request.looked_at_ms);
            let distance = sender.map(|id| links.distance_to(id)).unwrap_or_default();
            let is_late =
                checked_at_ms.is_some_and(|checked_at_ms| late_batches.is_late(checked_at_ms, distance));
            async move {
                let peer::ForwardRequest { commands, count, id, format, deferrable, trace_parent, .. } =
                    request?;
                if is_late {
                    tracing::debug!("dropping forwarded batch that arrived late");
                    return Ok(peer::ForwardResponse { result: Some(ForwardResult::NotLeader(true)), id });
                }
                let format = StorageFormat::from_stored(format);
                let commands = EncodedCommands::from_forwarded(&commands, count, format, formats)
                    .map_err(|error| Status::invalid_argument(error.to_string()))?;
                let span = match TraceParent::parse(&trace_parent) {
                    TraceParent::Sampled(span) => Some(span),
                    TraceParent::NotSampled | TraceParent::None => None,
                };
                let request = ForwardedBatch { commands, format, deferrable, span };
                let result = Some(propose(&proposer, request).await);
                Ok(peer::ForwardResponse { result, id })
            }
        });
        Ok(Response::new(responses.buffer_unordered(MAX_CONCURRENT_FORWARDS).boxed()))
    }

    async fn read_index(&self, _: Request<peer::ReadIndexRequest>) -> RpcResult<peer::ReadIndexResponse> {
        let log_index = self.node.consensus.read_index().await;
        Ok(Response::new(peer::ReadIndexResponse { log_index }))
    }

    async fn report_closed(
        &self,
        request: Request<peer::ReportClosedRequest>,
    ) -> RpcResult<peer::ReportClosedResponse> {
        self.check_cluster(&request)?;
        if let Some(prober) = &self.node.leases.prober {
            for closed in request.into_inner().connections {
                if let (Ok(app), Ok(id)) = (AppName::parse(&closed.app), InstanceId::parse(&closed.id)) {
                    prober.record_reported_close(InstanceKey::new(app, id), closed.renew_seq);
                }
            }
        }
        Ok(Response::new(peer::ReportClosedResponse {}))
    }

    async fn join(&self, request: Request<peer::JoinRequest>) -> RpcResult<peer::JoinResponse> {
        Ok(Response::new(self.node.consensus.handle_join(&self.node.peers, request.into_inner()).await))
    }

    async fn change_membership(
        &self,
        request: Request<peer::MembershipChange>,
    ) -> RpcResult<peer::MembershipResponse> {
        let change = MembershipChange::from_message(request.into_inner())
            .ok_or_else(|| Status::unimplemented("membership change not supported by this version"))?;
        let changed = self.node.consensus.change_membership_as_leader(&self.node.peers, &change).await;
        Ok(Response::new(changed.into()))
    }

    async fn describe_log(
        &self,
        request: Request<peer::DescribeLogRequest>,
    ) -> RpcResult<peer::DescribeLogResponse> {
        self.node
            .consensus
            .describe_log(request.into_inner(), &self.node.peers)
            .await
            .map(Response::new)
            .map_err(to_status)
    }

    /// The caller measures its round trip with this request, so nothing here may take time that grows with the load.
    async fn describe(&self, request: Request<peer::DescribeRequest>) -> RpcResult<peer::DescribeResponse> {
        if request.metadata().contains_key(CLUSTER_ID_HEADER) {
            self.node.consensus.record_member_call(&self.node.peers, request.get_ref());
        }
        self.node.peers.record_caller(request.get_ref());
        let hashes = self.node.state_machine.state_hashes();
        let (checkpoints, unconfirmed_checkpoints) = hashes
            .checkpoints
            .iter()
            .map(|&Checkpoint { index, term, hash }| peer::Checkpoint { index, term, hash })
            .partition(|checkpoint| hashes.is_computed_independently_at(checkpoint.index));
        let formats = self.node.consensus.formats();
        let LocalStatus { settings, newest_tokens, quorum_alerts, unreachable_leader, max_poll_interval } =
            self.node.peers.local_status();
        // Nodes exchange ages, which do not depend on their wall clocks.
        let token_ages_ms =
            newest_tokens.into_iter().map(|(issuer, issued_at)| (issuer, millis(issued_at.elapsed())));
        // A leader that has restarted can be elected again.
        let term = self.node.consensus.current_vote().leader_id.term;
        let unreachable_leader = unreachable_leader.filter(|(_, failed_in_term)| *failed_in_term == term);
        Ok(Response::new(peer::DescribeResponse {
            max_format: Some(self.node.config.highest_format().to_stored()),
            setting_digests: settings
                .digests
                .into_iter()
                .map(|(name, digest)| (name, digest.into()))
                .collect(),
            session_key: settings.session_key.into(),
            node_id: self.node.consensus.node_id(),
            http_addr: self.node.config.advertised_http_addr().to_string(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            checkpoint_form: STATE_HASH_VERSION,
            oldest_format: formats.oldest().to_stored(),
            newest_format: formats.newest().to_stored(),
            checkpoints,
            unconfirmed_checkpoints,
            report: Some(self.node.consensus.report(&self.node.peers).into()),
            longest_interval_ms: Some(millis(max_poll_interval)),
            token_ages_ms: token_ages_ms.collect(),
            unreachable_leader: unreachable_leader.map(|(leader, _)| leader),
            quorum_alerts: quorum_alerts.into_iter().collect(),
            max_registry_bytes: Some(self.node.config.max_registry_bytes),
            bootstrap_quorum: self.node.consensus.bootstrap_quorum().map(|quorum| quorum as u32),
        }))
    }

    async fn readers(&self, request: Request<peer::ReadersRequest>) -> RpcResult<peer::ReadersResponse> {
        let (readers, request) = (self.node.readers.clone(), request.into_inner());
        let response = blocking(move || handle_readers_request(&readers, request)).await;
        response.map(Response::new).map_err(|error| Status::internal(error.to_string()))
    }
}

async fn propose(proposer: &Proposer, request: ForwardedBatch) -> ForwardResult {
    match proposer.propose(Submission::Forwarded(request)).await {
        Ok(written) => ForwardResult::Decided(peer::Decided {
            log_index: written.log_index,
            term: written.term,
            outcomes: written.outcomes.iter().map(encode_outcome).collect(),
        }),
        Err(ProposeError::NotLeader | ProposeError::NoQuorum | ProposeError::ClientDisconnected) => {
            ForwardResult::NotLeader(true)
        }
        Err(ProposeError::Overloaded | ProposeError::UnsupportedFormat | ProposeError::Bootstrapping) => {
            ForwardResult::Overloaded(true)
        }
        Err(ProposeError::Unknown | ProposeError::Stopped) => ForwardResult::Unknown(true),
    }
}

/// Minimum interval between identical log lines: several senders may each retry many times per second.
const LOG_THROTTLE_INTERVAL: Duration = Duration::from_secs(60);

/// Rejects requests addressed to another cluster or node. If this node responded, the sender would mistake it
/// for the intended recipient.
#[derive(Clone)]
struct RecipientCheck {
    node: Arc<NodeContext>,
    log_throttle: Arc<Mutex<DistinctLogThrottle>>,
}

impl RecipientCheck {
    /// The error names both this node and the intended recipient.
    fn check(&self, headers: &MetadataMap) -> Result<(), String> {
        let to = headers.get(RECIPIENT_HEADER).and_then(|to| to.to_str().ok()).unwrap_or("?");
        let identity = self.node.consensus.identity();
        let node_id = self.node.config.node_id;
        let checked = identity.check(headers);
        if to.parse() == Ok(node_id) && checked.is_ok() {
            return Ok(());
        }
        let (this, other) = match checked {
            Ok(_) => (identity.to_string(), identity.to_string()),
            Err(clusters) => (clusters.this, clusters.other),
        };
        Err(format!("this is node {node_id} of cluster {this}, not node {to} of cluster {other}"))
    }

    fn log(&self, rejection: &str) {
        if lock(&self.log_throttle).should_log(rejection) {
            tracing::warn!(
                "rejected peer request addressed to another node: {rejection}; check both peer addresses"
            );
        }
    }
}

impl Interceptor for RecipientCheck {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        match self.check(request.metadata()) {
            Ok(()) => Ok(request),
            Err(rejection) => {
                self.log(&rejection);
                let mut status = Status::failed_precondition(rejection);
                status.metadata_mut().insert(RECIPIENT_HEADER, self.node.config.node_id.into());
                Err(status)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::node::single_node_leader;

    #[tokio::test]
    async fn describe_reports_the_published_interval_without_waiting_for_a_scan() {
        let dir = tempfile::tempdir().unwrap();
        let node = single_node_leader(dir.path()).await;
        let service = PeerService { node: node.context().clone() };
        service.node.peers.update_local_status(|status| status.max_poll_interval = Duration::from_secs(45));
        let response = service.describe(Request::new(peer::DescribeRequest::default())).now_or_never();
        let response = response.expect("the response is immediate").unwrap();
        assert_eq!(response.get_ref().longest_interval_ms, Some(45_000));
    }
}
