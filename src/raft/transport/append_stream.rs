//! Pipelines appends to a follower over one streaming RPC, which avoids waiting for each response and the
//! overhead of one call per append.

use std::collections::VecDeque;
use std::future::ready;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt};
use openraft::LogIdOptionExt;
use openraft::errors::{NetworkError, Unreachable};
use openraft::raft::{AppendEntriesRequest, AppendResult};
use prost::Message;
use rs_registry_support::runtime::lock;
use tokio::time::Instant;
use tonic::{Request, Streaming};

use super::progress::ProgressWatch;
use super::retention::LogRetention;
use super::superseded::skip_superseded_appends;
use super::{RpcError, malformed, network_error};
use crate::peers::{PeerConnection, peer};
use crate::raft::quorum_contact::QuorumContact;
use crate::raft::rpc;
use crate::raft::rpc::AppendRange;
use crate::raft::transport::revocable::{RevokeOnDrop, revocable};
use crate::raft::types::TypeConfig;

/// How often to check for an overdue response.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Appends awaiting a response, oldest first. Responses arrive in request order.
#[derive(Default)]
struct InflightAppends {
    queue: Mutex<VecDeque<InflightAppend>>,
    /// Set when Raft produces an invalid request, after which nothing more is sent.
    invalid_request: OnceLock<String>,
    quorum_contact: QuorumContact,
}

struct InflightAppend {
    sent_at: Instant,
    /// Bytes of the message that no progress report has covered yet.
    unreported_bytes: u64,
    range: AppendRange,
}

impl InflightAppends {
    /// Encodes a request and records it as in flight; `None` if it must not be sent.
    fn message(&self, request: &AppendEntriesRequest<TypeConfig>) -> Option<peer::AppendRequest> {
        if let Err(error) = rpc::check_consecutive(request) {
            drop(self.invalid_request.set(error.to_string()));
            return None;
        }
        let message = rpc::append_to_message(request, &self.quorum_contact);
        self.queue().push_back(InflightAppend {
            sent_at: Instant::now(),
            unreported_bytes: message.encoded_len() as u64,
            range: request.into(),
        });
        Some(message)
    }

    /// Records bytes received by the peer, and returns whether the oldest append was still in transit. If it
    /// was not, the peer should have responded, so receiving later appends does not count as progress.
    fn record_received(&self, bytes: u64) -> bool {
        self.queue().front_mut().is_some_and(|oldest| {
            let in_transit = oldest.unreported_bytes > 0;
            oldest.unreported_bytes = oldest.unreported_bytes.saturating_sub(bytes);
            in_transit
        })
    }

    fn is_awaiting_ack(&self, index: u64) -> bool {
        self.queue().front().is_some_and(|oldest| oldest.range.prev.next_index() <= index)
    }

    fn has_append_older_than(&self, timeout: Duration) -> bool {
        self.queue().front().is_some_and(|oldest| oldest.sent_at.elapsed() > timeout)
    }

    fn queue(&self) -> MutexGuard<'_, VecDeque<InflightAppend>> {
        lock(&self.queue)
    }

    fn invalid_request(&self) -> Option<RpcError> {
        self.invalid_request.get().map(|reason| network_error(reason))
    }
}

/// Sends appends as they arrive, and returns their results in order. The stream ends at the first error, or
/// when an append is outstanding and the peer has made no progress for `timeout`.
///
/// `requests` is dropped when the returned stream ends or is dropped.
pub(crate) async fn append_stream<S>(
    connection: &PeerConnection,
    requests: S,
    timeout: Duration,
    retention: LogRetention,
    quorum_contact: QuorumContact,
) -> Result<BoxStream<'static, Result<AppendResult<TypeConfig>, RpcError>>, RpcError>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + 'static,
{
    let inflight = Arc::new(InflightAppends { quorum_contact, ..InflightAppends::default() });
    let tracker = inflight.clone();
    let messages =
        skip_superseded_appends(requests).scan((), move |(), request| ready(tracker.message(&request)));
    let (messages, requests) = revocable(messages);
    let mut client = connection.client().await.map_err(|error| RpcError::from(Unreachable::new(&error)))?;
    let progress = ProgressWatch::start(client.clone());
    let opening = tokio::time::timeout(timeout, client.append_stream(Request::new(messages)));
    let responses = match opening.await {
        Ok(Ok(opened)) => opened.into_inner(),
        Ok(Err(status)) => {
            connection.reset();
            return Err(Unreachable::new(&status).into());
        }
        Err(_) => {
            connection.reset();
            return Err(NetworkError::from_string("request timed out").into());
        }
    };
    let open = Some(AppendResponses {
        responses,
        inflight,
        timeout,
        retention,
        progress,
        last_progress: Instant::now(),
        connection: connection.clone(),
        _requests: requests,
    });
    let results = stream::unfold(open, |open| async move {
        let mut open = open?;
        match open.next().await? {
            Ok(Ok(flushed)) => Some((Ok(Ok(flushed)), Some(open))),
            terminal => {
                if terminal.is_err() {
                    open.connection.reset();
                }
                Some((terminal, None))
            }
        }
    });
    Ok(results.boxed())
}

struct AppendResponses {
    responses: Streaming<peer::AppendResponse>,
    inflight: Arc<InflightAppends>,
    timeout: Duration,
    retention: LogRetention,
    progress: ProgressWatch,
    /// When the peer last responded, or reported receiving part of the oldest append.
    last_progress: Instant,
    connection: PeerConnection,
    _requests: RevokeOnDrop<peer::AppendRequest>,
}

impl AppendResponses {
    async fn next(&mut self) -> Option<Result<AppendResult<TypeConfig>, RpcError>> {
        loop {
            if self.blocks_forced_purge() {
                return Some(Err(network_error("the follower is too far behind for the log size limit")));
            }
            let message = match tokio::time::timeout(CHECK_INTERVAL, self.next_message()).await {
                Ok(Ok(Some(message))) => message,
                Ok(Ok(None)) if self.inflight.queue().is_empty() => {
                    return self.inflight.invalid_request().map(Err);
                }
                Ok(Ok(None)) => return Some(Err(network_error("the peer closed the append stream"))),
                Ok(Err(status)) => return Some(Err(Unreachable::new(&status).into())),
                Err(_) if self.is_stalled() => {
                    return Some(Err(network_error("request timed out")));
                }
                Err(_) if self.inflight.queue().is_empty() && self.inflight.invalid_request().is_some() => {
                    return self.inflight.invalid_request().map(Err);
                }
                Err(_) => continue,
            };
            let Some(InflightAppend { range, .. }) = self.inflight.queue().pop_front() else {
                return Some(Err(network_error("received a response with no append in flight")));
            };
            self.last_progress = Instant::now();
            return Some(rpc::append_response_from_message(message, range).map_err(malformed));
        }
    }

    /// Waits for the next response, and records progress reports in the meantime. Cancel safe.
    async fn next_message(&mut self) -> Result<Option<peer::AppendResponse>, tonic::Status> {
        loop {
            tokio::select! {
                biased;
                message = self.responses.message() => return message,
                bytes = self.progress.next() => {
                    if self.inflight.record_received(bytes) {
                        self.last_progress = Instant::now();
                    }
                }
            }
        }
    }

    fn is_stalled(&self) -> bool {
        self.inflight.has_append_older_than(self.timeout) && self.last_progress.elapsed() > self.timeout
    }

    fn blocks_forced_purge(&self) -> bool {
        self.retention.forced_purge().is_some_and(|index| self.inflight.is_awaiting_ack(index))
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::future::Ready;
    use std::io;
    use std::pin::Pin;
    use std::task::{Context, Poll};

    use hyper_util::rt::TokioIo;
    use openraft::EntryPayload;
    use tokio::sync::mpsc;
    use tonic::body::Body;
    use tonic::codegen::{Service, http};
    use tonic::server::NamedService;
    use tonic::transport::server::Server;
    use tonic::transport::{Channel, Endpoint};

    use super::*;
    use crate::peers::ClusterIdentity;
    use crate::peers::PeerConnector;
    use crate::raft::types::{RaftEntry, log_id};

    /// A request with `entries` entries after index `prev`.
    fn request(prev: u64, entries: u64, commit: u64) -> AppendEntriesRequest<TypeConfig> {
        let entry = |index| RaftEntry { log_id: log_id(1, index), payload: EntryPayload::Blank };
        AppendEntriesRequest {
            vote: openraft::Vote::new_committed(1, 1),
            prev_log_id: Some(log_id(1, prev)),
            entries: (prev + 1..=prev + entries).map(entry).collect(),
            leader_commit: Some(log_id(1, commit)),
        }
    }

    /// A peer that accepts every call but never reads or responds.
    #[derive(Debug, Clone)]
    struct StalledPeer;

    struct PendingBody {
        _request: http::Request<Body>,
    }

    impl http_body::Body for PendingBody {
        type Data = bytes::Bytes;
        type Error = Infallible;

        fn poll_frame(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<http_body::Frame<bytes::Bytes>, Infallible>>> {
            Poll::Pending
        }
    }

    impl NamedService for StalledPeer {
        const NAME: &'static str = "rs_registry.peer.v1.Peer";
    }

    impl Service<http::Request<Body>> for StalledPeer {
        type Response = http::Response<Body>;
        type Error = Infallible;
        type Future = Ready<Result<Self::Response, Infallible>>;

        fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
            Poll::Ready(Ok(()))
        }

        fn call(&mut self, request: http::Request<Body>) -> Self::Future {
            let mut response = http::Response::new(Body::new(PendingBody { _request: request }));
            let grpc = http::HeaderValue::from_static("application/grpc");
            response.headers_mut().insert(http::header::CONTENT_TYPE, grpc);
            ready(Ok(response))
        }
    }

    #[tonic::async_trait]
    impl PeerConnector for StalledPeer {
        async fn connect(&self, endpoint: Endpoint) -> Result<Channel, tonic::transport::Error> {
            let connect = |_| async {
                let (client_io, server_io) = tokio::io::duplex(1 << 16);
                let incoming = stream::iter([Ok::<_, io::Error>(server_io)]).chain(stream::pending());
                tokio::spawn(Server::builder().add_service(StalledPeer).serve_with_incoming(incoming));
                Ok::<_, io::Error>(TokioIo::new(client_io))
            };
            endpoint.connect_with_connector(tower::service_fn(connect)).await
        }
    }

    fn connection() -> PeerConnection {
        PeerConnection::new(&ClusterIdentity::named("test"), 2, "peer.test:1", Arc::new(StalledPeer)).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_ends_if_it_blocks_a_forced_purge() {
        for (forced_purge, reason) in [(7, "timed out"), (8, "too far behind")] {
            let retention = LogRetention::default();
            retention.set_forced_purge(Some(forced_purge));
            let requests = stream::iter([request(7, 1, 7)]).chain(stream::pending());
            let mut results = append_stream(
                &connection(),
                requests,
                Duration::from_secs(2),
                retention,
                QuorumContact::default(),
            )
            .await
            .unwrap();
            let error = results.next().await.unwrap().unwrap_err().to_string();
            assert!(error.contains(reason), "purge up to {forced_purge}: {error}");
        }
    }

    #[test]
    fn progress_reports_are_ignored_once_the_oldest_append_has_arrived() {
        let inflight = InflightAppends::default();
        assert!(!inflight.record_received(1000));
        let bytes = inflight.message(&request(1, 500, 1)).unwrap().encoded_len() as u64;
        inflight.message(&request(501, 500, 1)).unwrap();
        assert!(inflight.record_received(bytes - 1));
        assert!(inflight.record_received(1000));
        assert!(!inflight.record_received(1000), "the peer has the append and is not responding");
    }

    #[tokio::test(start_paused = true)]
    async fn request_stream_is_dropped_on_timeout() {
        const TIMEOUT: Duration = Duration::from_secs(2);
        let (sender, mut requests) = mpsc::unbounded_channel();
        let requests = stream::poll_fn(move |context| requests.poll_recv(context));
        let mut responses = append_stream(
            &connection(),
            requests,
            TIMEOUT,
            LogRetention::default(),
            QuorumContact::default(),
        )
        .await
        .unwrap();
        sender.send(request(1, 1, 1)).unwrap();
        assert!(responses.next().await.is_some_and(|result| result.is_err()));
        assert!(sender.is_closed());
        assert!(responses.next().await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn request_with_gap_fails_without_being_sent() {
        let mut gap = request(1, 2, 1);
        gap.entries.remove(0);
        let requests = stream::iter([gap]);
        let mut responses = append_stream(
            &connection(),
            requests,
            Duration::from_secs(2),
            LogRetention::default(),
            QuorumContact::default(),
        )
        .await
        .unwrap();
        let error = responses.next().await.unwrap().unwrap_err().to_string();
        assert!(error.contains("entry 3 of term 1 does not follow entry 1 of term 1"), "{error}");
    }
}
