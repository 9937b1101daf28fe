//! An HTTP connection that sends bytes unchanged and parses the responses.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;

use crate::http::Response;
use crate::stream::Stream;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_HEADERS: usize = 64;

/// Sends raw bytes on a new connection and reads one response. The request `method` determines whether the
/// response has a body.
pub fn exchange(addr: SocketAddr, bytes: &[u8], method: &str, timeout: Duration) -> io::Result<Response> {
    exchange_on(Connection::open(addr, timeout)?, bytes, method)
}

/// Like [`exchange`], on an existing connection.
pub(super) fn exchange_on(mut connection: Connection, bytes: &[u8], method: &str) -> io::Result<Response> {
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

pub(super) fn invalid_data(reason: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, reason.to_owned())
}
