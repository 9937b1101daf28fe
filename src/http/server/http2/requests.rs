//! Admits the requests of one connection, and adapts plain ones to the pipeline.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, Weak};

use futures_util::future::BoxFuture;
use http_body::Body;
use hyper::body::Incoming;
use hyper::header::{HOST, HeaderValue};
use hyper::{Request, Response, StatusCode};
use rs_registry_support::runtime::lock;
use tokio::time::Instant;
use tonic::Status;

use super::grpc::is_grpc;
use super::response::{FlushTracker, OpenStream, ResponseBody};
use crate::http::middleware::ConnectionState;
use crate::http::rejection::log_stream_rejection;
use crate::http::request::ConnectedClient;
use crate::http::server::ClientPort;

/// Concurrent plain requests that a connection may have without a shared slot, so that other connections cannot
/// block its heartbeats.
const OWN_SLOTS: usize = 4;
pub(super) const SINGLE_REQUEST_REASON: &str = "max_connections is almost reached";

pub(super) struct Http2Requests {
    port: Arc<ClientPort>,
    client: ConnectedClient,
    flushes: FlushTracker,
    is_single_request: bool,
    state: Mutex<RequestsState>,
}

#[derive(Default)]
struct RequestsState {
    usage: Usage,
    /// Plain requests. Finished ones are removed lazily.
    streams: Vec<Weak<OpenStream>>,
    /// The same, for those that have no shared slot.
    own_slots: [Weak<OpenStream>; OWN_SLOTS],
}

/// How a connection has been used.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Usage {
    /// The number admitted so far.
    pub plain_requests: u64,
    /// Whether a plain request or its response is in flight.
    pub is_busy: bool,
    pub has_grpc: bool,
    /// Whether the client must use another connection for further requests.
    pub needs_goaway: bool,
}

impl Http2Requests {
    pub(super) fn new(
        port: Arc<ClientPort>,
        client: ConnectedClient,
        flushes: FlushTracker,
        is_single_request: bool,
    ) -> Self {
        Self { port, client, flushes, is_single_request, state: Mutex::default() }
    }

    pub(super) fn usage(&self) -> Usage {
        let RequestsState { usage, streams, .. } = &mut *lock(&self.state);
        streams.retain(|stream| stream.strong_count() > 0);
        usage.is_busy = !streams.is_empty() || (usage.is_busy && !self.flushes.is_flushed());
        usage.needs_goaway |=
            self.client.certificate.as_ref().is_some_and(|certificate| certificate.is_retired());
        *usage
    }

    /// The earliest time since which a response has made no progress.
    pub(super) fn stalled_since(&self) -> Option<Instant> {
        lock(&self.state).streams.iter().filter_map(|stream| stream.upgrade()?.stalled_since()).min()
    }

    pub(super) fn handle(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> BoxFuture<'static, Result<Response<ResponseBody>, Infallible>> {
        if is_grpc(&request) {
            return Box::pin(async move { Ok(self.handle_grpc(request).await.map(ResponseBody::Grpc)) });
        }
        match self.admit() {
            Ok(stream) => Box::pin(async move { Ok(self.handle_plain(request, stream).await) }),
            Err(reason) => Box::pin(async move { Ok(self.reject(request, reason)) }),
        }
    }

    async fn handle_grpc(&self, request: Request<Incoming>) -> Response<tonic::body::Body> {
        let go_away = || lock(&self.state).usage.needs_goaway = true;
        let rejection = self.is_single_request.then_some(SINGLE_REQUEST_REASON);
        if let Some(reason) = rejection.or_else(|| self.port.state.xds_unavailable_reason()) {
            log_stream_rejection(self.client.from, reason);
            go_away();
            return Status::unavailable(reason).into_http();
        }
        lock(&self.state).usage.has_grpc = true;
        self.port.http2.grpc.handle(request, &self.client, go_away).await
    }

    fn admit(&self) -> Result<Arc<OpenStream>, &'static str> {
        let RequestsState { usage, streams, own_slots } = &mut *lock(&self.state);
        if self.is_single_request && usage.plain_requests > 0 {
            return Err(SINGLE_REQUEST_REASON);
        }
        let stream = if let Some(slot) = own_slots.iter_mut().find(|slot| slot.strong_count() == 0) {
            let stream = Arc::new(OpenStream::new(self.flushes.clone(), None));
            *slot = Arc::downgrade(&stream);
            stream
        } else {
            let slot = self.port.http2.shared_slots.clone().try_acquire_owned();
            let slot = slot.map_err(|_| "concurrent HTTP/2 requests have reached max_connections")?;
            Arc::new(OpenStream::new(self.flushes.clone(), Some(slot)))
        };
        streams.push(Arc::downgrade(&stream));
        usage.plain_requests += 1;
        usage.needs_goaway |= self.is_single_request;
        Ok(stream)
    }

    /// The response has no body, so a client that does not read cannot make the node buffer it.
    fn reject(&self, request: Request<Incoming>, reason: &'static str) -> Response<ResponseBody> {
        self.port.pipeline.reject(request, &self.client, reason).map(|_| ResponseBody::Empty)
    }

    async fn handle_plain(
        &self,
        mut request: Request<Incoming>,
        stream: Arc<OpenStream>,
    ) -> Response<ResponseBody> {
        if !request.method().is_safe() {
            // hyper checks for a reset only while the handler is pending, and some writes start on the first poll.
            tokio::task::yield_now().await;
            self.client.connection.resets_processed().await;
        }
        // `:authority` replaces `Host`, which the cross-site check needs.
        if let Some(Ok(host)) = request.uri().authority().map(|host| HeaderValue::from_str(host.as_str())) {
            request.headers_mut().insert(HOST, host);
        }
        // Not shared: streams may belong to different clients, and a reset one has not received its response.
        let state = ConnectionState::new(self.client.clone(), self.is_single_request);
        let Ok(response) = self.port.pipeline.handle(request, &state).await;
        let (head, body) = response.into_parts();
        let delivery = state.pending_delivery.clone();
        // Only hyper's HTTP/1 server omits the body of these responses.
        let forbids_body = matches!(head.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
        if !forbids_body && !body.is_end_stream() {
            return Response::from_parts(head, ResponseBody::Plain { body, delivery, stream });
        }
        stream.on_taken(0, delivery.take());
        Response::from_parts(head, ResponseBody::Empty)
    }
}
