//! A minimal HTTP/1.1 client. Unlike an HTTP library, it sends requests byte for byte as the test wrote them.

use std::io::{self, Read};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use flate2::read::GzDecoder;
use rustls::ClientConfig;

use crate::connection::{Connection, exchange_on, invalid_data};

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
        exchange_on(connection, &self.bytes(addr), &self.method)
    }

    /// Sends the request and panics if there is no response.
    pub fn expect(&self, addr: SocketAddr) -> Response {
        self.send(addr).unwrap_or_else(|error| panic!("{} {} at {addr}: {error}", self.method, self.path))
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
    pub(super) headers: Vec<(String, String)>,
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
