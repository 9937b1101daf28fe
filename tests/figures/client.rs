//! A client with a single keep-alive connection. It is light on CPU because it shares the machine with the
//! nodes under test.

use std::net::SocketAddr;
use std::time::Duration;

use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::{HeaderMap, Method, Request};
use hyper_util::rt::TokioIo;
use rs_registry_testkit::Document;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Longer than a node may take for a write.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// A reusable request that can be sent to any node.
#[derive(Debug, Clone)]
pub struct RequestTemplate {
    method: Method,
    path: String,
    body: Bytes,
    compressed: bool,
}

impl RequestTemplate {
    pub fn get(path: &str) -> Self {
        Self { method: Method::GET, path: path.to_owned(), body: Bytes::new(), compressed: false }
    }

    /// Requests a gzip-compressed response.
    pub fn compressed(self) -> Self {
        Self { compressed: true, ..self }
    }

    pub fn put(path: &str) -> Self {
        Self { method: Method::PUT, ..Self::get(path) }
    }

    pub fn post(path: &str, json: String) -> Self {
        Self { method: Method::POST, path: path.to_owned(), body: json.into(), compressed: false }
    }

    pub fn register(document: &Document) -> Self {
        Self::post(&document.app_path(), document.json())
    }

    pub fn renew(document: &Document) -> Self {
        Self { method: Method::PUT, path: document.path(), body: Bytes::new(), compressed: false }
    }

    pub fn cancel(document: &Document) -> Self {
        Self { method: Method::DELETE, path: document.path(), body: Bytes::new(), compressed: false }
    }
}

#[derive(Debug)]
pub struct BenchResponse {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
}

/// A client that connects lazily and reconnects after an error.
pub struct Client {
    addr: SocketAddr,
    sender: Option<SendRequest<Full<Bytes>>>,
}

impl Client {
    pub fn new(addr: SocketAddr) -> Self {
        Self { addr, sender: None }
    }

    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Sends a request. Closes the connection if no complete response arrives within [`REQUEST_TIMEOUT`].
    pub async fn send(&mut self, call: &RequestTemplate) -> Result<BenchResponse, String> {
        self.send_if_changed(call, None).await
    }

    /// Like [`Client::send`], but conditional on the `ETag` of an earlier response.
    pub async fn send_if_changed(
        &mut self,
        call: &RequestTemplate,
        etag: Option<&str>,
    ) -> Result<BenchResponse, String> {
        let mut sender = match self.sender.take() {
            Some(sender) => sender,
            None => timeout(REQUEST_TIMEOUT, connect(self.addr))
                .await
                .map_err(|elapsed| elapsed.to_string())??,
        };
        let request = self.request(call, etag)?;
        let exchange = async {
            let response = sender.send_request(request).await.map_err(|error| error.to_string())?;
            let (head, body) = response.into_parts();
            let body = body.collect().await.map_err(|error| error.to_string())?.to_bytes();
            Ok::<_, String>(BenchResponse { status: head.status.as_u16(), headers: head.headers, body })
        };
        let response = timeout(REQUEST_TIMEOUT, exchange).await.map_err(|elapsed| elapsed.to_string())??;
        // A node that is shutting down closes the connection after its last response; reconnect next time.
        if sender.ready().await.is_ok() {
            self.sender = Some(sender);
        }
        Ok(response)
    }

    fn request(&self, call: &RequestTemplate, etag: Option<&str>) -> Result<Request<Full<Bytes>>, String> {
        let mut request = Request::builder()
            .method(call.method.clone())
            .uri(&call.path)
            .header("Host", self.addr.to_string())
            .header("Accept", "application/json")
            .header("Content-Type", "application/json");
        if call.compressed {
            request = request.header("Accept-Encoding", "gzip");
        }
        if let Some(etag) = etag {
            request = request.header("If-None-Match", etag);
        }
        request.body(Full::new(call.body.clone())).map_err(|error| error.to_string())
    }
}

async fn connect(addr: SocketAddr) -> Result<SendRequest<Full<Bytes>>, String> {
    let stream = TcpStream::connect(addr).await.map_err(|error| error.to_string())?;
    stream.set_nodelay(true).map_err(|error| error.to_string())?;
    let (sender, connection) = handshake(TokioIo::new(stream)).await.map_err(|error| error.to_string())?;
    tokio::spawn(async move {
        // The sender sees the same error.
        drop(connection.await);
    });
    Ok(sender)
}
