//! Serves HTTP/2 clients: gRPC applications and Envoy proxies that discover endpoints via [xDS](crate::xds).

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body as PlainBody;
use axum::http::{Request, Response, StatusCode, Uri, header};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::timeout;
use tokio_io_timeout::TimeoutStream;
use tonic::body::Body;
use tonic::{Code, Status};
use tower::Service;

use crate::auth::Refusal;
use crate::http::middleware::access_control::AccessControl;
use crate::http::server::preface::Begun;
use crate::xds::{Asker, XdsServer, XdsService, method_for_all};

/// Time allowed for the client to send the complete connection preface.
const PREFACE_TIMEOUT: Duration = Duration::from_secs(5);
/// Both the PING interval for idle connections and the PING timeout.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// Concurrent streams per connection. Python, C++, Ruby and PHP clients open one stream per upstream service
/// on a single connection, and block silently beyond the limit. `max_xds_streams` is the node-wide limit.
const MAX_STREAMS: u32 = 1000;
/// Per connection, only this many rejections include a body. Later ones are status-only, so a client that
/// does not read cannot make the node buffer them.
const MOST_REASONS: usize = 16;
const MAX_HEAD_BYTES: u32 = 16 * 1024;
/// Send buffer limit for a client that does not read.
const MAX_SEND_BYTES: usize = 64 * 1024;
/// Time allowed for delivering GOAWAY before the connection is dropped.
const FAREWELL: Duration = Duration::from_millis(100);
const REFUSAL: &str = "this port serves HTTP/2 only for xDS (gRPC, Envoy): use HTTP/1.1 for other requests\n";

/// State shared by all HTTP/2 connections.
pub struct Http2Port {
    http: http2::Builder<TokioExecutor>,
    service: XdsService,
    server: XdsServer,
    access_control: Arc<AccessControl>,
}

/// State shared by all requests on one connection.
struct Shared {
    from: SocketAddr,
    /// Notified when a stream is rejected because the stream limit is reached.
    full: Notify,
    reasons: Semaphore,
}

impl Http2Port {
    pub fn new(service: XdsService, access_control: Arc<AccessControl>) -> Self {
        let mut http = http2::Builder::new(TokioExecutor::new());
        http.timer(TokioTimer::new())
            .keep_alive_interval(Some(KEEP_ALIVE))
            .keep_alive_timeout(KEEP_ALIVE)
            .max_concurrent_streams(MAX_STREAMS)
            .max_header_list_size(MAX_HEAD_BYTES)
            .max_send_buf_size(MAX_SEND_BYTES);
        Self { http, server: service.server(), service, access_control }
    }

    /// Serves a connection until it closes.
    pub async fn serve<S>(self: &Arc<Self>, mut stream: Begun<S>, from: SocketAddr, write_timeout: Duration)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        if !matches!(timeout(PREFACE_TIMEOUT, stream.preface()).await, Ok(Ok(()))) {
            return tracing::debug!(target: "rs_registry::http::connection::http2", "invalid or missing HTTP/2 preface");
        }
        let mut stream = TimeoutStream::new(stream);
        stream.set_write_timeout(Some(write_timeout));
        let shared = Arc::new(Shared { from, full: Notify::new(), reasons: Semaphore::new(MOST_REASONS) });
        let (port, of_connection) = (self.clone(), shared.clone());
        let service = service_fn(move |request| {
            let (port, shared) = (port.clone(), of_connection.clone());
            async move { Ok::<_, Infallible>(port.answer(request, &shared).await) }
        });
        let connection = self.http.serve_connection(TokioIo::new(Box::pin(stream)), service);
        tokio::pin!(connection);
        // A client does not fail over while its connection is open, even after its stream has ended.
        let ended = loop {
            tokio::select! {
                ended = connection.as_mut() => break ended,
                // Existing streams on the connection continue.
                () = shared.full.notified() => connection.as_mut().graceful_shutdown(),
                () = self.service.closed() => {
                    connection.as_mut().graceful_shutdown();
                    break timeout(FAREWELL, connection).await.unwrap_or(Ok(()));
                }
            }
        };
        if let Err(error) = ended {
            tracing::debug!(target: "rs_registry::http::connection::http2", %error, "HTTP/2 connection failed");
        }
    }

    async fn answer(&self, mut request: Request<Incoming>, shared: &Shared) -> Response<Body> {
        let content_type = request.headers().get(header::CONTENT_TYPE).map(|value| value.as_bytes());
        if !content_type.is_some_and(|value| value.starts_with(b"application/grpc")) {
            let is_explained = shared.reasons.try_acquire().map(SemaphorePermit::forget).is_ok();
            let reason = if is_explained { Body::new(PlainBody::from(REFUSAL)) } else { Body::empty() };
            let mut answer = Response::new(reason);
            *answer.status_mut() = StatusCode::HTTP_VERSION_NOT_SUPPORTED;
            return answer;
        }
        let for_all = method_for_all(request.uri().path());
        let asker = match self.access_control.admit_stream(request.headers(), shared.from).await {
            Ok(rights) => Asker { address: shared.from.ip(), rights, is_apart: for_all.is_some() },
            Err(refusal) => return status(&refusal).into_http(),
        };
        if let Some(method) = for_all {
            *request.uri_mut() = Uri::from_static(method);
        }
        request.extensions_mut().insert(asker);
        match self.server.clone().call(request).await {
            Ok(answer) => {
                let status = Status::from_header_map(answer.headers());
                if status.is_some_and(|status| status.code() == Code::ResourceExhausted) {
                    shared.full.notify_one();
                }
                answer
            }
            Err(never) => match never {},
        }
    }
}

fn status(refusal: &Refusal) -> Status {
    match refusal {
        Refusal::Unknown => Status::unauthenticated(
            "send the credentials of a user or token with the read role in the authorization metadata",
        ),
        Refusal::Busy => Status::unavailable("too many concurrent authentication attempts; retry later"),
        Refusal::TooManyGuesses(wait) => {
            Status::resource_exhausted(format!("too many requests from this address; retry in {wait:?}"))
        }
    }
}
