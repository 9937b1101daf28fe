//! Asynchronous clients for generating load.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::HeaderMap;
use hyper_util::client::legacy::Client as Pool;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, sink};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::http::Request;

/// Maximum idle connections per node.
const MAX_IDLE_CONNECTIONS: usize = 64;

/// An HTTP client that behaves like Eureka's: keep-alive connections, a per-request timeout, and immediate
/// failover to the next node.
#[derive(Clone)]
pub struct FailoverClient {
    pool: Pool<HttpConnector, Full<Bytes>>,
    timeout: Duration,
}

#[derive(Debug, Clone)]
pub struct ClientResponse {
    pub status: u16,
    headers: HeaderMap,
    pub body: Bytes,
}

impl ClientResponse {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }
}

/// Builds a runtime with one worker, which leaves the test thread free to start and kill nodes.
pub fn client_runtime() -> Runtime {
    Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("build runtime")
}

impl FailoverClient {
    /// Creates a client whose timeout covers the whole response, including the body.
    pub fn new(timeout: Duration) -> Self {
        let mut pool = Pool::builder(TokioExecutor::new());
        Self { pool: pool.pool_max_idle_per_host(MAX_IDLE_CONNECTIONS).build_http(), timeout }
    }

    /// Like [`Self::new`], for HTTP/2 with prior knowledge.
    pub fn http2(timeout: Duration) -> Self {
        Self { pool: Pool::builder(TokioExecutor::new()).http2_only(true).build_http(), timeout }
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
            let body = body.collect().await.map_err(|error| error.to_string())?.to_bytes();
            Ok(ClientResponse { status: head.status.as_u16(), headers: head.headers, body })
        };
        tokio::time::timeout(self.timeout, exchange)
            .await
            .unwrap_or_else(|_| Err("request timed out".to_owned()))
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

/// A pool of delta pollers, stopped on drop. Like the Java client, each keeps its connection and cookie.
pub struct ReaderPool {
    runtime: Option<Runtime>,
    shared: Arc<ReaderPoolState>,
}

struct ReaderPoolState {
    path: String,
    /// The delay after each response.
    interval: Duration,
    /// The last log index that each reader received.
    indexes: Vec<AtomicU64>,
    responses: AtomicU64,
    /// The error of the first reader that failed.
    failure: Mutex<Option<String>>,
}

/// Reader starts are spread over this period, or over their poll interval if that is shorter.
const RAMP_UP: Duration = Duration::from_secs(10);

impl ReaderPool {
    /// Spreads `count` readers over the nodes.
    pub fn start(addrs: &[SocketAddr], count: usize, path: &str, interval: Duration) -> Self {
        let shared = Arc::new(ReaderPoolState {
            path: path.to_owned(),
            interval,
            indexes: (0..count).map(|_| AtomicU64::new(0)).collect(),
            responses: AtomicU64::new(0),
            failure: Mutex::default(),
        });
        let runtime = client_runtime();
        for number in 0..count {
            let (shared, addr) = (shared.clone(), addrs[number % addrs.len()]);
            let delay = interval.min(RAMP_UP).mul_f64(number as f64 / count as f64);
            runtime.spawn(async move {
                sleep(delay).await;
                if let Err(error) = shared.read(addr, number).await {
                    let mut failure = shared.failure.lock().unwrap_or_else(PoisonError::into_inner);
                    failure.get_or_insert_with(|| format!("reader {number} at {addr}: {error}"));
                }
            });
        }
        Self { runtime: Some(runtime), shared }
    }

    /// Returns the total number of responses received.
    pub fn responses(&self) -> u64 {
        self.shared.responses.load(Ordering::Relaxed)
    }

    /// Checks that every reader has received at least this log index. Panics if any reader has failed.
    pub fn all_reached(&self, index: u64) -> Result<(), String> {
        if let Some(failure) = &*self.shared.failure.lock().unwrap_or_else(PoisonError::into_inner) {
            panic!("{failure}");
        }
        let behind = self.shared.indexes.iter().filter(|sent| sent.load(Ordering::Relaxed) < index).count();
        if behind == 0 { Ok(()) } else { Err(format!("{behind} readers are behind {index}")) }
    }
}

impl Drop for ReaderPool {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl ReaderPoolState {
    async fn read(&self, addr: SocketAddr, number: usize) -> io::Result<()> {
        let mut stream = TcpStream::connect(addr).await?;
        stream.set_nodelay(true)?;
        let mut cookie = String::new();
        // Clients fetch the whole registry before their first delta.
        let mut path = self.path.trim_end_matches("/delta");
        loop {
            let request = format!(
                "GET {path} HTTP/1.1\r\nHost: {addr}\r\nUser-Agent: many readers\r\nAccept: application/json\r\n\
                 Accept-Encoding: gzip\r\n{cookie}\r\n"
            );
            stream.write_all(request.as_bytes()).await?;
            let response = receive(&mut stream).await?;
            if let Some(sent) = response.cookie {
                cookie = format!("Cookie: {sent}\r\n");
            }
            self.indexes[number].store(response.index, Ordering::Relaxed);
            self.responses.fetch_add(1, Ordering::Relaxed);
            if path == self.path {
                sleep(self.interval).await;
            }
            path = &self.path;
        }
    }
}

struct DeltaResponseHead {
    /// The log index parsed from the `ETag`.
    index: u64,
    cookie: Option<String>,
}

/// Reads a response and discards its body.
async fn receive(stream: &mut TcpStream) -> io::Result<DeltaResponseHead> {
    let mut received = Vec::with_capacity(1024);
    let (response, remaining) = loop {
        if stream.read_buf(&mut received).await? == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        let mut headers = [httparse::EMPTY_HEADER; 32];
        let mut head = httparse::Response::new(&mut headers);
        let httparse::Status::Complete(end) = head.parse(&received).map_err(io::Error::other)? else {
            continue;
        };
        if head.code != Some(200) {
            return Err(io::Error::other(format!("unexpected status {:?}", head.code)));
        }
        let value = |name: &str| {
            let header = head.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name));
            header.and_then(|header| str::from_utf8(header.value).ok())
        };
        let length: usize = value("content-length").and_then(|length| length.parse().ok()).unwrap_or(0);
        let index = value("etag").and_then(|tag| tag.strip_prefix("W/\"")?.split_once('-')?.0.parse().ok());
        let index = index.ok_or_else(|| io::Error::other("the response has no ETag"))?;
        let cookie = value("set-cookie").and_then(|cookie| cookie.split(';').next()).map(str::to_owned);
        break (DeltaResponseHead { index, cookie }, length.saturating_sub(received.len() - end));
    };
    let read = copy(&mut stream.take(remaining as u64), &mut sink()).await?;
    if read == remaining as u64 { Ok(response) } else { Err(ErrorKind::UnexpectedEof.into()) }
}

/// Longer than a node may take to respond.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(10);
const OPERATION_INTERVAL: Duration = Duration::from_millis(20);
const MAX_PRINTED_FAILURES: usize = 20;

/// A request, its acceptable statuses, and text that the response must contain.
pub type Operation = (Request, &'static [u16], String);

/// Background clients that repeat a list of operations. Like Eureka clients, they try each node at most once.
pub struct OperationLoad {
    clients: JoinSet<()>,
    runtime: Runtime,
    state: Arc<OperationState>,
}

#[derive(Default)]
struct OperationState {
    stop: AtomicBool,
    completed: AtomicU64,
    failures: Mutex<Vec<String>>,
}

impl OperationLoad {
    /// Starts one client per script: an optional setup operation, and the operations to repeat.
    pub fn start(
        addrs: &[SocketAddr],
        scripts: impl Iterator<Item = (Option<Operation>, Vec<Operation>)>,
    ) -> Self {
        let mut load = Self { clients: JoinSet::new(), runtime: client_runtime(), state: Arc::default() };
        for (number, (setup, cycle)) in scripts.enumerate() {
            let (state, addrs, mut node) = (load.state.clone(), addrs.to_vec(), number % addrs.len());
            let client = async move {
                let http = FailoverClient::new(OPERATION_TIMEOUT);
                let mut setup = setup;
                while !state.stop.load(Ordering::Relaxed) {
                    for (request, statuses, text) in setup.take().iter().chain(&cycle) {
                        let response = http.send_with_failover(&addrs, &mut node, request).await;
                        state.completed.fetch_add(1, Ordering::Relaxed);
                        if !response.as_ref().is_ok_and(|response| {
                            statuses.contains(&response.status)
                                && String::from_utf8_lossy(&response.body).contains(text)
                        }) {
                            let (method, path) = (request.method(), request.path());
                            let failure = format!("{method} {path} at node {}: {response:?}", node + 1);
                            state.failures.lock().expect("lock poisoned").push(failure);
                        }
                        sleep(OPERATION_INTERVAL).await;
                    }
                }
            };
            load.clients.spawn_on(client, load.runtime.handle());
        }
        load
    }

    pub fn assert_no_failures(&self) {
        let failures = self.state.failures.lock().expect("lock poisoned");
        let printed = failures[..failures.len().min(MAX_PRINTED_FAILURES)].join("\n");
        assert!(failures.is_empty(), "{} operations failed, starting with:\n{printed}", failures.len());
    }

    /// Stops the clients, checks that no operation failed, and returns the number of operations.
    pub fn finish(mut self) -> u64 {
        self.state.stop.store(true, Ordering::Relaxed);
        self.runtime.block_on(std::mem::take(&mut self.clients).join_all());
        self.assert_no_failures();
        self.state.completed.load(Ordering::Relaxed)
    }
}
