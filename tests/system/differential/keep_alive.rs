//! A keep-alive connection to a server.

use std::net::SocketAddr;
use std::time::Duration;

use rs_registry_testkit::{Connection, Request, Response};

const IO_TIMEOUT: Duration = Duration::from_secs(20);

pub struct KeepAliveClient {
    addr: SocketAddr,
    connection: Option<Connection>,
}

impl KeepAliveClient {
    pub fn new(addr: SocketAddr) -> Self {
        Self { addr, connection: None }
    }

    /// Drops the connection so that the next request reconnects. The server may have closed it while idle.
    pub fn disconnect(&mut self) {
        self.connection = None;
    }

    pub fn round_trip(&mut self, request: &Request) -> Response {
        self.send(request);
        self.receive(request)
    }

    /// Sends a request, panicking if it cannot connect. Write errors are left for `receive` to surface,
    /// because a server may reject a request before reading its body.
    pub fn send(&mut self, request: &Request) {
        let addr = self.addr;
        let open =
            || Connection::open(addr, IO_TIMEOUT).unwrap_or_else(|error| panic!("connect {addr}: {error}"));
        let _ = self.connection.get_or_insert_with(open).send(&request.bytes(addr));
    }

    /// Reads the response to the last request, panicking if there is none.
    pub fn receive(&mut self, request: &Request) -> Response {
        let connection = self.connection.as_mut().expect("receive called before send");
        let response = connection
            .receive(request.method())
            .unwrap_or_else(|error| panic!("no response from {} to {request:?}: {error}", self.addr));
        if response.header("connection").is_some_and(|value| value.eq_ignore_ascii_case("close")) {
            self.disconnect();
        }
        response
    }
}
