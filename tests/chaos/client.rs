//! An HTTP client that behaves like Eureka's: keep-alive connections, a per-request timeout, and immediate
//! failover to the next node.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::header::ETAG;
use hyper_util::client::legacy::Client as Pool;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use rs_registry_testkit::Request;

/// Maximum idle connections per node.
const MAX_IDLE_CONNECTIONS: usize = 64;

#[derive(Clone)]
pub struct FailoverClient {
    pool: Pool<HttpConnector, Full<Bytes>>,
    timeout: Duration,
}

#[derive(Debug, Clone)]
pub struct ClientResponse {
    pub status: u16,
    pub etag: Option<String>,
    pub body: Bytes,
}

impl FailoverClient {
    /// Creates a client whose timeout covers the whole response, including the body.
    pub fn new(timeout: Duration) -> Self {
        let mut pool = Pool::builder(TokioExecutor::new());
        Self { pool: pool.pool_max_idle_per_host(MAX_IDLE_CONNECTIONS).build_http(), timeout }
    }

    pub async fn send(&self, addr: SocketAddr, request: &Request) -> Result<ClientResponse, String> {
        let mut builder = hyper::Request::builder()
            .method(request.method())
            .uri(format!("http://{addr}{}", request.path()));
        for (name, value) in request.headers() {
            builder = builder.header(name, value);
        }
        let body = Full::new(Bytes::copy_from_slice(request.content()));
        let request = builder.body(body).map_err(|error| error.to_string())?;
        let exchange = async {
            let response = self.pool.request(request).await.map_err(|error| error.to_string())?;
            let (head, body) = response.into_parts();
            let etag = head.headers.get(ETAG).and_then(|tag| tag.to_str().ok()).map(str::to_owned);
            let body = body.collect().await.map_err(|error| error.to_string())?.to_bytes();
            Ok(ClientResponse { status: head.status.as_u16(), etag, body })
        };
        tokio::time::timeout(self.timeout, exchange)
            .await
            .unwrap_or_else(|_| Err("no answer in time".to_owned()))
    }

    /// Tries each node once, starting at index `node_index`, until one returns a non-5xx response. Leaves
    /// `node_index` at that node. On failure, the error lists each node's status or error.
    pub async fn send_with_failover(
        &self,
        addrs: &[SocketAddr],
        node_index: &mut usize,
        request: &Request,
    ) -> Result<ClientResponse, String> {
        let mut failures = Vec::new();
        for _ in addrs {
            let addr = addrs[*node_index % addrs.len()];
            match self.send(addr, request).await {
                Ok(response) if response.status < 500 => return Ok(response),
                Ok(response) => failures.push(format!("{addr}: {}", response.status)),
                Err(error) => failures.push(format!("{addr}: {error}")),
            }
            *node_index = (*node_index + 1) % addrs.len();
        }
        Err(failures.join("; "))
    }
}
