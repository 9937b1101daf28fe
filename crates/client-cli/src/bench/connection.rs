//! A keep-alive HTTP connection with low CPU overhead, since the benchmark often shares a machine with the
//! servers. It sends prebuilt requests and parses only what it needs of a response, without allocating.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use rs_registry_support::http_client::ServerUrl;
use rs_registry_support::tls::describe_handshake_error;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::documents::InstanceGenerator;
use super::framing::{BodyDecoder, FramingError, HEAD_MAX_BYTES, Head, cookie, head};

/// Timeout for a request, including connecting. Long enough for a full fetch of a large registry.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of a body that is buffered for validation.
const MAX_CAPTURED_BODY_BYTES: usize = 512 * 1024 * 1024;
/// Initial buffer size. Doubles whenever a read fills the buffer; the maximum fits any response head.
const INITIAL_BUFFER_BYTES: usize = 8 * 1024;
const MAX_BUFFER_BYTES: usize = 4 * HEAD_MAX_BYTES;

/// A plaintext or TLS stream.
type Stream = Box<dyn Duplex>;

trait Duplex: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Sync + Unpin> Duplex for S {}

/// Connects lazily, and reconnects after a failure or close.
pub(crate) struct BenchConnection {
    target: Arc<BenchTarget>,
    open: Option<Stream>,
    buffer: Vec<u8>,
    connect_count: u64,
    /// The `Cookie` line for the next fetch, which is empty at first. `None` if cookies are ignored.
    cookie_header: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ResponseSummary {
    pub status: u16,
    pub gzip: bool,
    /// Body length on the wire, excluding chunk framing.
    pub body_bytes: u64,
}

/// A request failure. The messages are keys in the JSON report.
#[derive(Debug, Error)]
pub enum RequestFailure {
    #[error("answer {0}")]
    Status(u16),
    #[error("no connection: {0}")]
    Connect(io::Error),
    #[error("connection broke: {0}")]
    Io(io::Error),
    #[error("connection closed before the end of the answer")]
    Closed,
    #[error("no answer within {} s", .0.as_secs_f64())]
    Timeout(Duration),
    #[error("TLS handshake failed: {}", describe_handshake_error(.0))]
    Tls(io::Error),
    #[error(transparent)]
    Framing(#[from] FramingError),
    #[error("the server sent more than one answer")]
    TrailingData,
    #[error("an answer of more than {} MiB", MAX_CAPTURED_BODY_BYTES / 1024 / 1024)]
    TooLarge,
}

impl ResponseSummary {
    /// Turns a non-2xx status into an error.
    pub fn error_for_status(self) -> Result<Self, RequestFailure> {
        if (200..300).contains(&self.status) { Ok(self) } else { Err(RequestFailure::Status(self.status)) }
    }
}

impl BenchConnection {
    pub(crate) fn new(target: Arc<BenchTarget>) -> Self {
        Self {
            target,
            open: None,
            buffer: vec![0; INITIAL_BUFFER_BYTES],
            connect_count: 0,
            cookie_header: None,
        }
    }

    pub(crate) fn with_cookies(target: Arc<BenchTarget>) -> Self {
        Self { cookie_header: Some(String::new()), ..Self::new(target) }
    }

    /// Builds a request for a compressed page that returns the server's last cookie.
    pub(crate) fn fetch_request(&self, path: &str) -> RawRequest {
        let cookie = self.cookie_header.as_deref().unwrap_or_default();
        request(&self.target, "GET", path, &format!("Accept-Encoding: gzip\r\n{cookie}"), "")
    }

    /// A real client finds this out from the hash code, but the benchmark does not parse its responses.
    pub(crate) fn owes_full_fetch(&self) -> bool {
        self.cookie_header.as_deref().is_some_and(|header| header.ends_with("~0\r\n"))
    }

    pub(crate) fn target(&self) -> &BenchTarget {
        &self.target
    }

    pub(crate) fn reconnects(&self) -> u64 {
        self.connect_count.saturating_sub(1)
    }

    /// Connects unless already connected.
    pub(crate) async fn connect(&mut self) -> Result<(), RequestFailure> {
        self.open = Some(
            timeout(REQUEST_TIMEOUT, self.stream())
                .await
                .unwrap_or(Err(RequestFailure::Timeout(REQUEST_TIMEOUT)))?,
        );
        Ok(())
    }

    /// Sends a request and reads the full response, discarding the body.
    pub(crate) async fn exchange(&mut self, request: &[u8]) -> Result<ResponseSummary, RequestFailure> {
        timeout(REQUEST_TIMEOUT, self.attempt(request, None))
            .await
            .unwrap_or(Err(RequestFailure::Timeout(REQUEST_TIMEOUT)))
    }

    /// Like [`BenchConnection::exchange`], but also returns the body.
    pub(crate) async fn read(
        &mut self,
        request: &[u8],
    ) -> Result<(ResponseSummary, Vec<u8>), RequestFailure> {
        let mut body = Vec::new();
        let attempt = self.attempt(request, Some(&mut body));
        let response = timeout(REQUEST_TIMEOUT, attempt)
            .await
            .unwrap_or(Err(RequestFailure::Timeout(REQUEST_TIMEOUT)))?;
        Ok((response, body))
    }

    /// The stream is reused only after a complete response.
    async fn attempt(
        &mut self,
        request: &[u8],
        captured: Option<&mut Vec<u8>>,
    ) -> Result<ResponseSummary, RequestFailure> {
        let mut stream = self.stream().await?;
        stream.write_all(request).await.map_err(RequestFailure::Io)?;
        stream.flush().await.map_err(RequestFailure::Io)?;
        let (head, filled) = self.read_head(&mut stream).await?;
        if let Some(header) = &mut self.cookie_header
            && let Some(cookie) = cookie(&self.buffer[..head.length])
        {
            *header = format!("Cookie: {cookie}\r\n");
        }
        let body_bytes = self.read_body(&mut stream, &head, filled, captured).await?;
        if head.keep_alive {
            self.open = Some(stream);
        }
        Ok(ResponseSummary { status: head.status, gzip: head.gzip, body_bytes })
    }

    /// Returns the open stream, or reconnects if the server has closed it. Checking before the request keeps
    /// an idle close from counting as a failure, and costs no system call unless the socket is readable.
    async fn stream(&mut self) -> Result<Stream, RequestFailure> {
        if let Some(mut stream) = self.open.take() {
            match stream.read(&mut [0]).now_or_never() {
                None => return Ok(stream),
                Some(Ok(1..)) => return Err(RequestFailure::TrailingData),
                Some(Ok(0) | Err(_)) => {}
            }
        }
        let stream = TcpStream::connect(self.target.addrs()).await.map_err(RequestFailure::Connect)?;
        stream.set_nodelay(true).map_err(RequestFailure::Connect)?;
        self.connect_count += 1;
        let Some((config, name)) = self.target.tls.clone() else { return Ok(Box::new(stream)) };
        Ok(Box::new(TlsConnector::from(config).connect(name, stream).await.map_err(RequestFailure::Tls)?))
    }

    /// Reads the final response head into the start of the buffer. Also returns the number of bytes buffered.
    async fn read_head(&mut self, stream: &mut Stream) -> Result<(Head, usize), RequestFailure> {
        let mut filled = 0;
        loop {
            if filled == self.buffer.len() {
                self.grow();
            }
            filled += self.fill(stream, filled).await?;
            while let Some(parsed) = head(&self.buffer[..filled])? {
                if parsed.status >= 200 {
                    return Ok((parsed, filled));
                }
                // Skip interim responses such as 100 Continue.
                self.buffer.copy_within(parsed.length..filled, 0);
                filled -= parsed.length;
                if filled == 0 {
                    break;
                }
            }
        }
    }

    async fn read_body(
        &mut self,
        stream: &mut Stream,
        head: &Head,
        filled: usize,
        mut captured: Option<&mut Vec<u8>>,
    ) -> Result<u64, RequestFailure> {
        let mut body = BodyDecoder::new(head.framing);
        let mut body_bytes = 0;
        let mut unparsed = head.length..filled;
        loop {
            let consumed = body.decode(&self.buffer[unparsed.clone()], |content| {
                body_bytes += content.len() as u64;
                if let Some(captured) = captured.as_deref_mut() {
                    captured.extend_from_slice(content);
                }
            })?;
            if captured.as_ref().is_some_and(|captured| captured.len() > MAX_CAPTURED_BODY_BYTES) {
                return Err(RequestFailure::TooLarge);
            }
            if body.is_complete() {
                return if consumed == unparsed.len() {
                    Ok(body_bytes)
                } else {
                    Err(RequestFailure::TrailingData)
                };
            }
            if unparsed.end == self.buffer.len() {
                self.grow();
            }
            unparsed = match self.fill(stream, 0).await {
                Ok(read) => 0..read,
                Err(RequestFailure::Closed) if matches!(body, BodyDecoder::Close) => return Ok(body_bytes),
                Err(failure) => return Err(failure),
            };
        }
    }

    /// Reads available bytes into the buffer, starting at offset `from`.
    async fn fill(&mut self, stream: &mut Stream, from: usize) -> Result<usize, RequestFailure> {
        match stream.read(&mut self.buffer[from..]).await.map_err(RequestFailure::Io)? {
            0 => Err(RequestFailure::Closed),
            read => Ok(read),
        }
    }

    /// Shrinks the buffer of a connection that is about to be idle.
    pub(crate) fn release_buffer(&mut self) {
        self.buffer.truncate(INITIAL_BUFFER_BYTES);
        self.buffer.shrink_to_fit();
    }

    fn grow(&mut self) {
        let size = (self.buffer.len() * 2).min(MAX_BUFFER_BYTES);
        self.buffer.resize(size, 0);
    }
}

/// A server whose host name was resolved.
#[derive(Debug, Clone)]
pub(crate) struct BenchTarget {
    url: ServerUrl,
    /// Tried in this order.
    addrs: Vec<SocketAddr>,
    tls: Option<(Arc<ClientConfig>, ServerName<'static>)>,
}

/// The usual base path of the Eureka API.
const API_PATH: &str = "/eureka";

impl BenchTarget {
    /// Resolves the host name. If the URL has no path, probes whether the Eureka API is at the root or under
    /// `/eureka`.
    pub(crate) async fn resolve(url: ServerUrl, tls: Option<Arc<ClientConfig>>) -> io::Result<Self> {
        let addrs: Vec<SocketAddr> = tokio::net::lookup_host(url.host_and_port()).await?.collect();
        if addrs.is_empty() {
            return Err(io::Error::other("the host name resolved to no addresses"));
        }
        let name = || ServerName::try_from(url.host_and_port().0.to_owned()).map_err(io::Error::other);
        let tls =
            tls.filter(|_| url.is_https()).map(|config| name().map(|name| (config, name))).transpose()?;
        let target = Self { url, addrs, tls };
        if !target.prefix().is_empty() {
            return Ok(target);
        }
        let mut connection = BenchConnection::new(Arc::new(target.clone()));
        match connection.exchange(&delta(&target, true)).await {
            Ok(ResponseSummary { status: 404, .. }) => {
                Ok(Self { url: target.url.with_path(API_PATH), ..target })
            }
            // If the server is unreachable, registration reports the error.
            Ok(_) | Err(_) => Ok(target),
        }
    }

    pub(crate) fn addrs(&self) -> &[SocketAddr] {
        &self.addrs
    }

    /// The URL without user and password.
    pub(crate) fn url(&self) -> String {
        self.url.to_string()
    }

    /// Host and port, for the `Host` header.
    pub(crate) fn authority(&self) -> &str {
        self.url.authority()
    }

    /// The path before `/apps`.
    pub(crate) fn prefix(&self) -> &str {
        self.url.path()
    }

    /// The value of the `Authorization` header.
    pub(crate) fn authorization(&self) -> Option<&str> {
        self.url.authorization()?.to_str().ok()
    }
}

/// A serialized HTTP request, including the body.
pub(crate) type RawRequest = Box<[u8]>;

pub(crate) fn register(target: &BenchTarget, documents: &InstanceGenerator, number: usize) -> RawRequest {
    let body = documents.json(number);
    let framing = format!("Content-Type: application/json\r\nContent-Length: {}\r\n", body.len());
    request(target, "POST", &format!("/{}", documents.app(number)), &framing, &body)
}

pub(crate) fn renew(target: &BenchTarget, documents: &InstanceGenerator, number: usize) -> RawRequest {
    request(target, "PUT", &instance_path(documents, number), "Content-Length: 0\r\n", "")
}

pub(crate) fn cancel(target: &BenchTarget, documents: &InstanceGenerator, number: usize) -> RawRequest {
    request(target, "DELETE", &instance_path(documents, number), "", "")
}

pub(crate) fn read_instance(
    target: &BenchTarget,
    documents: &InstanceGenerator,
    number: usize,
    gzip: bool,
) -> RawRequest {
    get(target, &instance_path(documents, number), gzip)
}

pub(crate) fn read_app(
    target: &BenchTarget,
    documents: &InstanceGenerator,
    number: usize,
    gzip: bool,
) -> RawRequest {
    get(target, &format!("/{}", documents.app(number)), gzip)
}

pub(crate) fn read_all(target: &BenchTarget, gzip: bool) -> RawRequest {
    get(target, "", gzip)
}

pub(crate) fn delta(target: &BenchTarget, gzip: bool) -> RawRequest {
    get(target, "/delta", gzip)
}

/// Generated names never need percent-encoding.
fn instance_path(documents: &InstanceGenerator, number: usize) -> String {
    format!("/{}/{}", documents.app(number), documents.id(number))
}

fn get(target: &BenchTarget, path: &str, gzip: bool) -> RawRequest {
    request(target, "GET", path, if gzip { "Accept-Encoding: gzip\r\n" } else { "" }, "")
}

fn request(target: &BenchTarget, method: &str, path: &str, headers: &str, body: &str) -> RawRequest {
    let authorization = target.authorization().map(|value| format!("Authorization: {value}\r\n"));
    let head = format!(
        "{method} {}/apps{path} HTTP/1.1\r\nHost: {}\r\nAccept: application/json\r\n{}{headers}\r\n",
        target.prefix(),
        target.authority(),
        authorization.as_deref().unwrap_or_default(),
    );
    let mut bytes = head.into_bytes();
    bytes.extend_from_slice(body.as_bytes());
    bytes.into_boxed_slice()
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// The prefix discovered for a server that serves the API only under `api`.
    async fn discovered_prefix(api: &'static str, path: &str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}{path}", listener.local_addr().expect("an address"));
        let server = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.expect("a connection");
            let mut request = vec![0; 1024];
            let read = stream.read(&mut request).await.expect("a request");
            let is_api = request[..read].starts_with(format!("GET {api}/apps/delta ").as_bytes());
            let status = if is_api { "200 OK" } else { "404 Not Found" };
            let response = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n");
            stream.write_all(response.as_bytes()).await.expect("write response");
        });
        let target = BenchTarget::resolve(url.parse().expect("a URL"), None).await.expect("an address");
        server.abort();
        target.prefix().to_owned()
    }

    #[tokio::test]
    async fn api_path_is_discovered_for_a_bare_url() {
        assert_eq!(discovered_prefix("/eureka", "").await, "/eureka");
        assert_eq!(discovered_prefix("", "/").await, "", "a proxy serves the API at the root");
        assert_eq!(discovered_prefix("/eureka/v2", "/eureka/v2/").await, "/eureka/v2");
    }

    #[tokio::test]
    async fn ip_literal_resolves_without_dns() {
        let url = "http://[::1]:8761/eureka".parse().expect("a URL");
        let target = BenchTarget::resolve(url, None).await.expect("an address");
        assert_eq!(target.addrs(), ["[::1]:8761".parse().expect("an address")]);
        assert_eq!(target.authority(), "[::1]:8761");
    }
}
