//! An HTTP proxy that delegates each request to a handler function.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::header::{ACCEPT, CONNECTION, HeaderMap, HeaderValue, TRANSFER_ENCODING};
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rs_registry_testkit::free_addr;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::time::timeout;

/// Longer than any client's timeout.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// A fully buffered request.
#[derive(Clone)]
pub struct ProxiedRequest {
    pub method: Method,
    /// The path and query string.
    pub path: String,
    headers: HeaderMap,
    pub body: Bytes,
}

pub struct ProxiedResponse {
    pub status: StatusCode,
    headers: HeaderMap,
    pub body: Bytes,
}

/// Why a server returned no response.
pub enum ForwardError {
    /// The connection was refused, so the server never received the request.
    Connect,
    /// The connection failed midway. The server may have executed the request.
    Interrupted(String),
}

impl ProxiedRequest {
    /// Builds a GET request that accepts JSON.
    pub fn get(path: &str) -> Self {
        let headers = HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static("application/json"))]);
        Self { method: Method::GET, path: path.to_owned(), headers, body: Bytes::new() }
    }
}

impl ProxiedResponse {
    pub fn ok(body: &'static str) -> Self {
        Self { status: StatusCode::OK, headers: HeaderMap::new(), body: body.into() }
    }
}

/// Forwards requests over keep-alive connections.
#[derive(Clone)]
pub struct Forwarder(Client<HttpConnector, Full<Bytes>>);

impl Forwarder {
    pub fn new() -> Self {
        Self(Client::builder(TokioExecutor::new()).build_http())
    }

    pub async fn send(
        &self,
        message: &ProxiedRequest,
        to: SocketAddr,
    ) -> Result<ProxiedResponse, ForwardError> {
        let interrupted = |error: &dyn std::error::Error| ForwardError::Interrupted(error.to_string());
        let mut request = Request::new(Full::new(message.body.clone()));
        *request.method_mut() = message.method.clone();
        *request.uri_mut() =
            format!("http://{to}{}", message.path).parse().map_err(|error| interrupted(&error))?;
        *request.headers_mut() = message.headers.clone();
        let sent =
            timeout(RESPONSE_TIMEOUT, self.0.request(request)).await.map_err(|error| interrupted(&error))?;
        let response = sent
            .map_err(|error| if error.is_connect() { ForwardError::Connect } else { interrupted(&error) })?;
        let (head, body) = response.into_parts();
        let body = body.collect().await.map_err(|error| interrupted(&error))?.to_bytes();
        Ok(ProxiedResponse { status: head.status, headers: strip_hop_by_hop(head.headers), body })
    }
}

/// Starts a proxy that runs until its runtime shuts down. If `handle` returns `None`, the connection is
/// closed, as if the server had crashed.
pub fn open<H, F>(runtime: &Handle, handle: H) -> SocketAddr
where
    H: Fn(ProxiedRequest) -> F + Clone + Send + Sync + 'static,
    F: Future<Output = Option<ProxiedResponse>> + Send + 'static,
{
    let addr = free_addr();
    let listener = runtime
        .block_on(TcpListener::bind(addr))
        .unwrap_or_else(|error| panic!("failed to bind the proxy to {addr}: {error}"));
    runtime.spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, handle.clone()));
        }
    });
    addr
}

async fn serve<H, F>(stream: TcpStream, handle: H)
where
    H: Fn(ProxiedRequest) -> F,
    F: Future<Output = Option<ProxiedResponse>>,
{
    let service = service_fn(async |request: Request<Incoming>| {
        let (head, body) = request.into_parts();
        let body = body.collect().await.map_err(|error| error.to_string())?.to_bytes();
        let message = ProxiedRequest {
            method: head.method,
            path: head.uri.to_string(),
            headers: strip_hop_by_hop(head.headers),
            body,
        };
        let upstream = handle(message).await.ok_or("no upstream response")?;
        let mut response = Response::new(Full::new(upstream.body));
        *response.status_mut() = upstream.status;
        *response.headers_mut() = upstream.headers;
        Ok::<_, String>(response)
    });
    // Fails if the client disconnected or the handler returned no response.
    let _ = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
}

/// Removes hop-by-hop headers.
fn strip_hop_by_hop(mut headers: HeaderMap) -> HeaderMap {
    headers.remove(CONNECTION);
    headers.remove(TRANSFER_ENCODING);
    headers
}
