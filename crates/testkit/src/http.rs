//! A minimal HTTP/1.1 client. Unlike an HTTP library, it sends requests byte for byte as the test wrote them.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};

use crate::acknowledged;
use crate::process::until;

/// Longer than the replication timeout that `NodeSpec::command` sets, so that the node's 503 arrives first.
const READ_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, Clone)]
pub struct Request {
    method: String,
    path: String,
    headers: Vec<(String, String)>,
    body: Option<Vec<u8>>,
    read_timeout: Duration,
    tls: Option<Arc<ClientConfig>>,
}

/// Client TLS and authentication settings. The default is plaintext with no `Authorization` header.
#[derive(Debug, Clone, Default)]
pub struct Credentials {
    pub tls: Option<Arc<ClientConfig>>,
    /// The value of the `Authorization` header.
    pub authorization: Option<String>,
}

impl Request {
    pub fn new(method: &str, path: &str) -> Self {
        Self {
            method: method.to_owned(),
            path: path.to_owned(),
            headers: Vec::new(),
            body: None,
            read_timeout: READ_TIMEOUT,
            tls: None,
        }
    }

    pub fn method(&self) -> &str {
        &self.method
    }

    /// The path, including the query string.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// The headers that the test set, in order.
    pub fn headers(&self) -> &[(String, String)] {
        &self.headers
    }

    /// The body; empty if there is none.
    pub fn content(&self) -> &[u8] {
        self.body.as_deref().unwrap_or_default()
    }

    pub fn get(path: &str) -> Self {
        Self::new("GET", path)
    }

    pub fn post(path: &str) -> Self {
        Self::new("POST", path)
    }

    pub fn put(path: &str) -> Self {
        Self::new("PUT", path)
    }

    pub fn delete(path: &str) -> Self {
        Self::new("DELETE", path)
    }

    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    pub fn accept_json(self) -> Self {
        self.header("Accept", "application/json")
    }

    pub fn accept_xml(self) -> Self {
        self.header("Accept", "application/xml")
    }

    pub fn json(self, body: impl Into<Vec<u8>>) -> Self {
        self.header("Content-Type", "application/json").body(body)
    }

    pub fn xml(self, body: impl Into<Vec<u8>>) -> Self {
        self.header("Content-Type", "application/xml").body(body)
    }

    pub fn body(mut self, body: impl Into<Vec<u8>>) -> Self {
        self.body = Some(body.into());
        self
    }

    pub fn read_timeout(mut self, timeout: Duration) -> Self {
        self.read_timeout = timeout;
        self
    }

    pub fn with(mut self, credentials: &Credentials) -> Self {
        self.tls.clone_from(&credentials.tls);
        match &credentials.authorization {
            Some(value) => self.header("Authorization", value),
            None => self,
        }
    }

    /// Sends the request on a new connection.
    pub fn send(&self, addr: SocketAddr) -> io::Result<Response> {
        let connection = match &self.tls {
            None => Connection::open(addr, self.read_timeout)?,
            Some(tls) => Connection::open_tls(addr, self.read_timeout, tls)?,
        };
        let sent_at = SystemTime::now();
        let response = exchange_on(connection, &self.bytes(addr), &self.method)?;
        if (200..300).contains(&response.status) {
            acknowledged::record(addr, self, sent_at);
        }
        Ok(response)
    }

    /// Sends the request and panics if there is no response.
    pub fn expect(&self, addr: SocketAddr) -> Response {
        self.send(addr).unwrap_or_else(|error| panic!("{} {} at {addr}: {error}", self.method, self.path))
    }

    /// Like [`Request::expect`], but repeats the request while it gets a 503, as clients do. Use it for a write that may
    /// meet an election.
    pub fn expect_available(&self, addr: SocketAddr) -> Response {
        until(&format!("{} {} at {addr} gets no 503", self.method, self.path), || match self.expect(addr) {
            response if response.status == 503 => Err(response.text()),
            response => Ok(response),
        })
    }

    /// Repeats the request until it returns `status`. Panics if an attempt gets no response.
    pub fn expect_eventually(&self, addr: SocketAddr, status: u16) -> Response {
        self.repeat(addr, &[status], || Ok(self.expect(addr)))
    }

    /// Repeats the request until it returns one of `statuses`, retrying on connection errors too.
    pub fn retry_until(&self, addr: SocketAddr, statuses: &[u16]) -> Response {
        self.repeat(addr, statuses, || self.send(addr))
    }

    fn repeat(
        &self,
        addr: SocketAddr,
        statuses: &[u16],
        send: impl Fn() -> io::Result<Response>,
    ) -> Response {
        let condition = format!("{} {} at {addr} returns {statuses:?}", self.method, self.path);
        until(&condition, || match send().map_err(|error| error.to_string())? {
            response if statuses.contains(&response.status) => Ok(response),
            response => Err(format!("{} {}", response.status, String::from_utf8_lossy(&response.body))),
        })
    }

    /// Serializes the request. Adds `Host`, and `Content-Length` unless the test set a framing header.
    pub fn bytes(&self, addr: SocketAddr) -> Vec<u8> {
        let mut head = format!("{} {} HTTP/1.1\r\nHost: {addr}\r\n", self.method, self.path);
        for (name, value) in &self.headers {
            head.push_str(&format!("{name}: {value}\r\n"));
        }
        let framed = self.headers.iter().any(|(name, _)| {
            name.eq_ignore_ascii_case("content-length") || name.eq_ignore_ascii_case("transfer-encoding")
        });
        if let (Some(body), false) = (&self.body, framed) {
            head.push_str(&format!("Content-Length: {}\r\n", body.len()));
        }
        head.push_str("\r\n");
        let mut bytes = head.into_bytes();
        bytes.extend_from_slice(self.body.as_deref().unwrap_or_default());
        bytes
    }
}

#[derive(Debug, Clone)]
pub struct Response {
    pub status: u16,
    headers: Vec<(String, String)>,
    /// The body, de-chunked but not decompressed.
    pub body: Vec<u8>,
}

impl Response {
    /// All headers, in the order in which they were received.
    pub fn headers(&self) -> &[(String, String)] {
        &self.headers
    }

    /// The value of a header; the first one if it is repeated.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_str())
    }

    /// The `Content-Type` without parameters, lowercased.
    pub fn media_type(&self) -> Option<String> {
        let value = self.header("content-type")?;
        Some(value.split(';').next().unwrap_or_default().trim().to_ascii_lowercase())
    }

    /// The body, decompressed.
    pub fn decoded(&self) -> io::Result<Vec<u8>> {
        match self.header("content-encoding") {
            None => Ok(self.body.clone()),
            Some("gzip") => {
                let mut plain = Vec::new();
                GzDecoder::new(self.body.as_slice()).read_to_end(&mut plain)?;
                Ok(plain)
            }
            Some(other) => Err(invalid_data(&format!("unknown content coding {other}"))),
        }
    }

    pub fn text(&self) -> String {
        let bytes = self.decoded().unwrap_or_else(|error| panic!("{self:?}: {error}"));
        String::from_utf8(bytes).unwrap_or_else(|error| panic!("the body is not UTF-8: {error}"))
    }

    pub fn value(&self) -> serde_json::Value {
        let text = self.text();
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("the body is not JSON: {error}: {text}"))
    }
}

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_HEADERS: usize = 64;

/// Sends raw bytes on a new connection and reads one response. The request `method` determines whether the
/// response has a body.
pub fn exchange(addr: SocketAddr, bytes: &[u8], method: &str, timeout: Duration) -> io::Result<Response> {
    exchange_on(Connection::open(addr, timeout)?, bytes, method)
}

/// Like [`exchange`], on an existing connection.
fn exchange_on(mut connection: Connection, bytes: &[u8], method: &str) -> io::Result<Response> {
    // A server may respond and close before reading a body that it rejects. The write then fails, but the
    // response takes precedence.
    let written = connection.send(bytes);
    match (connection.receive(method), written) {
        (Ok(response), _) => Ok(response),
        (Err(error), Ok(())) | (Err(_), Err(error)) => Err(error),
    }
}

pub struct Connection {
    stream: Stream,
    /// Bytes that have been read but not yet parsed.
    buffer: Vec<u8>,
}

impl Connection {
    /// Connects within five seconds. `timeout` applies to each subsequent read and write.
    pub fn open(addr: SocketAddr, timeout: Duration) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&addr, CONNECT_TIMEOUT)?;
        stream.set_nodelay(true)?;
        stream.set_write_timeout(Some(timeout))?;
        stream.set_read_timeout(Some(timeout))?;
        Ok(Self { stream: Stream::Plain(stream), buffer: Vec::new() })
    }

    /// Like [`Connection::open`], with TLS.
    pub fn open_tls(addr: SocketAddr, timeout: Duration, tls: &Arc<ClientConfig>) -> io::Result<Self> {
        let mut connection = Self::open(addr, timeout)?;
        if let Stream::Plain(tcp) = connection.stream {
            connection.stream = Stream::connect_tls(tcp, tls)?;
        }
        Ok(connection)
    }

    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.stream.local_addr()
    }

    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes)?;
        self.stream.flush()
    }

    /// Reads the response to a request with this method, skipping any 1xx responses.
    pub fn receive(&mut self, method: &str) -> io::Result<Response> {
        loop {
            let (status, headers) = self.head()?;
            if (100..200).contains(&status) {
                continue;
            }
            let mut response = Response { status, headers, body: Vec::new() };
            if method != "HEAD" && status != 204 && status != 304 {
                response.body = self.body(&response)?;
            }
            return Ok(response);
        }
    }

    fn head(&mut self) -> io::Result<(u16, Vec<(String, String)>)> {
        loop {
            let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
            let mut head = httparse::Response::new(&mut headers);
            let parsed = head.parse(&self.buffer).map_err(|error| invalid_data(&error.to_string()))?;
            if let httparse::Status::Complete(length) = parsed {
                let status = head.code.ok_or_else(|| invalid_data("the response has no status"))?;
                let headers = head
                    .headers
                    .iter()
                    .map(|header| {
                        (header.name.to_owned(), String::from_utf8_lossy(header.value).into_owned())
                    })
                    .collect();
                self.buffer.drain(..length);
                return Ok((status, headers));
            }
            self.fill()?;
        }
    }

    fn body(&mut self, response: &Response) -> io::Result<Vec<u8>> {
        if response.header("transfer-encoding").is_some_and(|value| value.eq_ignore_ascii_case("chunked")) {
            return self.chunks();
        }
        if let Some(length) = response.header("content-length") {
            let length = length.parse().map_err(|_| invalid_data("the Content-Length is not a number"))?;
            return self.take(length);
        }
        self.stream.read_to_end(&mut self.buffer)?;
        Ok(std::mem::take(&mut self.buffer))
    }

    fn chunks(&mut self) -> io::Result<Vec<u8>> {
        let mut body = Vec::new();
        loop {
            let size = match httparse::parse_chunk_size(&self.buffer) {
                Ok(httparse::Status::Complete((start, size))) => {
                    self.buffer.drain(..start);
                    usize::try_from(size)
                        .map_err(|_| invalid_data("a chunk is larger than the address space"))?
                }
                Ok(httparse::Status::Partial) => {
                    self.fill()?;
                    continue;
                }
                Err(_) => return Err(invalid_data("a chunk size is not a number")),
            };
            let chunk = self.take(size + 2)?;
            if !chunk.ends_with(b"\r\n") {
                return Err(invalid_data("a chunk is longer than its size"));
            }
            if size == 0 {
                return Ok(body);
            }
            body.extend_from_slice(&chunk[..size]);
        }
    }

    fn take(&mut self, length: usize) -> io::Result<Vec<u8>> {
        while self.buffer.len() < length {
            self.fill()?;
        }
        Ok(self.buffer.drain(..length).collect())
    }

    fn fill(&mut self) -> io::Result<()> {
        let mut scratch = [0; 16 * 1024];
        match self.stream.read(&mut scratch)? {
            0 => Err(io::Error::new(
                ErrorKind::UnexpectedEof,
                "the connection was closed before the response was complete",
            )),
            read => {
                self.buffer.extend_from_slice(&scratch[..read]);
                Ok(())
            }
        }
    }
}

/// Reads raw bytes without parsing a response.
impl Read for Connection {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.stream.read(buffer)
    }
}

fn invalid_data(reason: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, reason.to_owned())
}

/// A TCP connection, with or without TLS.
pub enum Stream {
    Plain(TcpStream),
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl Stream {
    /// Performs the TLS handshake. The server certificate must be valid for its IP address.
    pub fn connect_tls(mut tcp: TcpStream, config: &Arc<ClientConfig>) -> io::Result<Self> {
        let name = ServerName::from(tcp.peer_addr()?.ip());
        let mut tls = ClientConnection::new(config.clone(), name).map_err(io::Error::other)?;
        while tls.is_handshaking() {
            tls.complete_io(&mut tcp)?;
        }
        Ok(Self::Tls(Box::new(StreamOwned::new(tls, tcp))))
    }

    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Plain(tcp) => tcp.local_addr(),
            Self::Tls(tls) => tls.sock.local_addr(),
        }
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        retry_on_eintr(|| match self {
            Self::Plain(tcp) => tcp.read(buffer),
            Self::Tls(tls) => tls.read(buffer),
        })
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain(tcp) => tcp.write(bytes),
            Self::Tls(tls) => tls.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(tcp) => tcp.flush(),
            Self::Tls(tls) => tls.flush(),
        }
    }
}

/// Retries a read on `EINTR`. Linux interrupts reads on sockets with a timeout when a stopped process
/// resumes, as happens on a paused machine, and [`Read::read`] does not retry.
pub fn retry_on_eintr<T>(mut read: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match read() {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

pub fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(bytes).and_then(|()| encoder.finish()).expect("compress in memory")
}
