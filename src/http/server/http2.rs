//! Serves HTTP/2 clients: gRPC applications and Envoy proxies that discover endpoints via [xDS](crate::xds).
//!
//! HTTP/2 clients are detected by the connection preface.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body as PlainBody;
use axum::http::{Request, Response, StatusCode, Uri, header};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rs_registry_support::stream::HookedStream;
use tokio::io::AsyncRead;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::timeout;
use tonic::body::Body;
use tonic::{Code, Status};
use tower::Service;

use crate::auth::AuthError;
use crate::http::middleware::access_control::AccessControl;
use crate::http::rejection::log_stream_rejection;
use crate::http::server::client_stream::ClientIo;
use crate::http::server::read_ahead::RewindStream;
use crate::xds::{XdsCaller, XdsServer, XdsService, ads_method_for};

/// Time allowed for the client to send the complete connection preface.
const PREFACE_TIMEOUT: Duration = Duration::from_secs(5);
/// Both the PING interval for idle connections and the PING timeout.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// Concurrent streams per connection. Python, C++, Ruby and PHP clients open one stream per upstream service
/// on a single connection, and block silently beyond the limit. `max_xds_streams` is the node-wide limit.
const MAX_STREAMS: u32 = 1000;
/// Per connection, only this many rejections include a body. Later ones are status-only, so a client that
/// does not read cannot make the node buffer them.
const MAX_REJECTION_BODIES: usize = 16;
const MAX_HEAD_BYTES: u32 = 16 * 1024;
/// Send buffer limit for a client that does not read.
const MAX_SEND_BYTES: usize = 64 * 1024;
/// Time allowed for delivering GOAWAY before the connection is dropped.
const GOAWAY_TIMEOUT: Duration = Duration::from_millis(100);
const NON_XDS_MESSAGE: &str =
    "this port serves HTTP/2 only for xDS (gRPC, Envoy): use HTTP/1.1 for other requests\n";

/// State shared by all HTTP/2 connections.
pub(crate) struct Http2Port {
    http: http2::Builder<TokioExecutor>,
    service: XdsService,
    server: XdsServer,
    access_control: Arc<AccessControl>,
}

/// State shared by all requests on one connection.
struct Http2ConnectionState {
    from: SocketAddr,
    /// Notified when a stream is rejected because the stream limit is reached.
    stream_limit_reached: Notify,
    rejection_bodies: Semaphore,
}

impl Http2Port {
    pub(crate) fn new(service: XdsService, access_control: Arc<AccessControl>) -> Self {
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
    pub(super) async fn serve(self: &Arc<Self>, mut stream: RewindStream<ClientIo>, from: SocketAddr) {
        if !matches!(timeout(PREFACE_TIMEOUT, read_preface(&mut stream)).await, Ok(Ok(()))) {
            return tracing::debug!(
                target: "rs_registry::http::connection::http2",
                "invalid or missing HTTP/2 preface"
            );
        }
        let shared = Arc::new(Http2ConnectionState {
            from,
            stream_limit_reached: Notify::new(),
            rejection_bodies: Semaphore::new(MAX_REJECTION_BODIES),
        });
        let (port, connection_state) = (self.clone(), shared.clone());
        let service = service_fn(move |request| {
            let (port, shared) = (port.clone(), connection_state.clone());
            async move { Ok::<_, Infallible>(port.handle(request, &shared).await) }
        });
        let connection = self.http.serve_connection(TokioIo::new(stream), service);
        tokio::pin!(connection);
        // A client does not fail over while its connection is open, even after its stream has ended.
        let result = loop {
            tokio::select! {
                result = connection.as_mut() => break result,
                // Existing streams on the connection continue.
                () = shared.stream_limit_reached.notified() => connection.as_mut().graceful_shutdown(),
                () = self.service.closed() => {
                    connection.as_mut().graceful_shutdown();
                    break timeout(GOAWAY_TIMEOUT, connection).await.unwrap_or(Ok(()));
                }
            }
        };
        if let Err(error) = result {
            tracing::debug!(
                target: "rs_registry::http::connection::http2",
                %error,
                "HTTP/2 connection failed"
            );
        }
    }

    async fn handle(&self, mut request: Request<Incoming>, shared: &Http2ConnectionState) -> Response<Body> {
        let content_type = request.headers().get(header::CONTENT_TYPE).map(|value| value.as_bytes());
        if !content_type.is_some_and(|value| value.starts_with(b"application/grpc")) {
            log_stream_rejection(shared.from, "HTTP/2 is served only for gRPC");
            let include_body = shared.rejection_bodies.try_acquire().map(SemaphorePermit::forget).is_ok();
            let reason =
                if include_body { Body::new(PlainBody::from(NON_XDS_MESSAGE)) } else { Body::empty() };
            let mut response = Response::new(reason);
            *response.status_mut() = StatusCode::HTTP_VERSION_NOT_SUPPORTED;
            return response;
        }
        let wildcard_method = ads_method_for(request.uri().path());
        let caller = match self.access_control.admit_stream(request.headers(), shared.from).await {
            Ok(permissions) => {
                XdsCaller { address: shared.from.ip(), permissions, is_non_ads: wildcard_method.is_some() }
            }
            Err(rejection) => return status(&rejection).into_http(),
        };
        if let Some(method) = wildcard_method {
            *request.uri_mut() = Uri::from_static(method);
        }
        request.extensions_mut().insert(caller);
        match self.server.clone().call(request).await {
            Ok(response) => {
                let status = Status::from_header_map(response.headers());
                if status.is_some_and(|status| status.code() == Code::ResourceExhausted) {
                    log_stream_rejection(shared.from, "max_xds_streams is reached");
                    shared.stream_limit_reached.notify_one();
                }
                response
            }
            Err(never) => match never {},
        }
    }
}

fn status(rejection: &AuthError) -> Status {
    match rejection {
        AuthError::MissingCredentials | AuthError::MalformedCredentials | AuthError::InvalidCredentials => {
            Status::unauthenticated(
                "send the credentials of a user or token with the read role in the authorization metadata",
            )
        }
        AuthError::Busy => Status::unavailable("too many concurrent authentication attempts; retry later"),
        AuthError::RateLimited(wait) => {
            Status::resource_exhausted(format!("too many requests from this address; retry in {wait:?}"))
        }
    }
}

/// The HTTP/2 connection preface (RFC 9113, 3.4). No HTTP/1 method starts with these bytes.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Whether a connection's first bytes start the preface. Assumes that at least three arrive in one read.
pub(super) fn is_http2(first: &[u8]) -> bool {
    first.len() >= 3 && first.iter().zip(PREFACE).all(|(read, expected)| read == expected)
}

/// Waits for the complete preface and validates it without consuming it.
async fn read_preface<S: AsyncRead + Unpin>(rewound: &mut RewindStream<S>) -> io::Result<()> {
    let HookedStream { stream, hook: input } = rewound;
    while input.bytes().len() < PREFACE.len() {
        input.fill(stream).await?;
    }
    if !input.bytes().starts_with(PREFACE) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "invalid HTTP/2 preface"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;
    use crate::http::server::read_ahead::ReadAhead;

    #[test]
    fn only_the_preface_is_http2() {
        for first in [&b"PRI"[..], PREFACE, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\nsettings"] {
            assert!(is_http2(first), "{first:?}");
        }
        for first in [&b"P"[..], b"PR", b"PUT /", b"PRI / HTTP/1.1\r\n"] {
            assert!(!is_http2(first), "{first:?}");
        }
    }

    #[tokio::test]
    async fn preface_may_be_fragmented_and_is_not_consumed() {
        let valid = [&PREFACE[4..], b"settings"].concat();
        for (rest, is_valid) in [(&valid[..], true), (b"* HTTP/2.0\r\n\r\nXX\r\n\r\n", false), (b"*", false)]
        {
            let (mut client, server) = duplex(1024);
            let mut rewound = HookedStream { stream: server, hook: ReadAhead::default() };
            rewound.hook.prepend(&PREFACE[..4]);
            client.write_all(rest).await.unwrap();
            drop(client);
            assert_eq!(read_preface(&mut rewound).await.is_ok(), is_valid);
            let mut read = Vec::new();
            rewound.read_to_end(&mut read).await.unwrap();
            assert_eq!(read, [&PREFACE[..4], rest].concat());
        }
    }
}
