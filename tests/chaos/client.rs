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
const IDLE_CONNECTIONS: usize = 64;

#[derive(Clone)]
pub struct Client {
    pool: Pool<HttpConnector, Full<Bytes>>,
    limit: Duration,
}

#[derive(Debug, Clone)]
pub struct Answer {
    pub status: u16,
    pub etag: Option<String>,
    pub body: Bytes,
}

impl Client {
    /// Creates a client whose timeout covers the whole response, including the body.
    pub fn new(limit: Duration) -> Self {
        let mut pool = Pool::builder(TokioExecutor::new());
        Self { pool: pool.pool_max_idle_per_host(IDLE_CONNECTIONS).build_http(), limit }
    }

    pub async fn send(&self, addr: SocketAddr, request: &Request) -> Result<Answer, String> {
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
            Ok(Answer { status: head.status.as_u16(), etag, body })
        };
        tokio::time::timeout(self.limit, exchange)
            .await
            .unwrap_or_else(|_| Err("no answer in time".to_owned()))
    }

    /// Tries each node once, starting at index `node_index`, until one returns a non-5xx response. Leaves
    /// `node_index` at that node. On failure, the error lists each node's status or error.
    pub async fn send_to_any(
        &self,
        addrs: &[SocketAddr],
        at: &mut usize,
        request: &Request,
    ) -> Result<Answer, String> {
        let mut failures = Vec::new();
        for _ in addrs {
            let addr = addrs[*at % addrs.len()];
            match self.send(addr, request).await {
                Ok(answer) if answer.status < 500 => return Ok(answer),
                Ok(answer) => failures.push(format!("{addr}: {}", answer.status)),
                Err(error) => failures.push(format!("{addr}: {error}")),
            }
            *at = (*at + 1) % addrs.len();
        }
        Err(failures.join("; "))
    }
}
