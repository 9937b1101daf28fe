//! A client's connection to its node. It never retries, and it distinguishes requests that were definitely
//! not sent from those that may have been.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::HOST;
use hyper_util::rt::TokioIo;
use rs_registry_testkit::Request;
use tokio::net::TcpStream;
use tokio::time::timeout;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

type RequestSender = SendRequest<Full<Bytes>>;

pub struct ClientSession {
    addr: SocketAddr,
    sender: Option<RequestSender>,
}

impl ClientSession {
    pub fn new(addr: SocketAddr) -> Self {
        Self { addr, sender: None }
    }

    /// Connects if necessary. Returns whether a connection is open.
    pub async fn connect(&mut self) -> bool {
        if let Some(sender) = &mut self.sender
            && sender.ready().await.is_err()
        {
            self.sender = None;
        }
        if self.sender.is_none() {
            self.sender = timeout(CONNECT_TIMEOUT, connection(self.addr)).await.ok().flatten();
        }
        self.sender.is_some()
    }

    /// Sends a request and returns the response status and body. Returns `None` on a timeout or error, in
    /// which case the request may or may not have been applied.
    pub async fn exchange(&mut self, request: &Request, request_timeout: Duration) -> Option<(u16, Bytes)> {
        // Drop the connection on failure: a late response could be attributed to the next request.
        let mut sender = self.sender.take()?;
        let request = to_hyper_request(self.addr, request);
        let exchange = async {
            let response = sender.send_request(request).await.ok()?;
            let status = response.status().as_u16();
            let body = response.into_body().collect().await.ok()?.to_bytes();
            Some((status, body))
        };
        let response = timeout(request_timeout, exchange).await.ok()??;
        self.sender = Some(sender);
        Some(response)
    }
}

async fn connection(addr: SocketAddr) -> Option<RequestSender> {
    let stream = TcpStream::connect(addr).await.ok()?;
    stream.set_nodelay(true).ok()?;
    let (sender, connection) = handshake(TokioIo::new(stream)).await.ok()?;
    tokio::spawn(connection);
    Some(sender)
}

fn to_hyper_request(addr: SocketAddr, request: &Request) -> hyper::Request<Full<Bytes>> {
    let mut builder = hyper::Request::builder().method(request.method()).uri(request.path());
    builder = builder.header(HOST, addr.to_string());
    for (name, value) in request.headers() {
        builder = builder.header(name, value);
    }
    builder.body(Full::new(Bytes::copy_from_slice(request.content()))).expect("a valid request")
}
