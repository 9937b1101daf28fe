//! Establishes peer connections: over TCP, with or without TLS, or over a simulated network in tests.

use std::fmt::Debug;
use std::time::Duration;

use hyper_util::client::legacy::connect::HttpConnector;
use tonic::transport::{Channel, Endpoint, Error};

use super::resolver::Resolver;

/// Includes DNS resolution and the TLS handshake.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// Opens a node's outgoing peer connections.
#[tonic::async_trait]
pub trait PeerConnector: Debug + Send + Sync + 'static {
    /// Connects within the endpoint's connect timeout. On error, nothing has been sent.
    async fn connect(&self, endpoint: Endpoint) -> Result<Channel, Error>;
}

impl Resolver {
    /// A TCP connector that uses this resolver for every connection.
    pub fn connector(&self) -> HttpConnector<Self> {
        let mut connector = HttpConnector::new_with_resolver(self.clone());
        connector.enforce_http(false);
        connector.set_nodelay(true);
        connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
        connector
    }
}

/// Connects without TLS.
#[cfg(test)]
#[derive(Debug)]
pub(crate) struct TcpConnector(pub Resolver);

#[cfg(test)]
#[tonic::async_trait]
impl PeerConnector for TcpConnector {
    async fn connect(&self, endpoint: Endpoint) -> Result<Channel, Error> {
        endpoint.connect_with_connector(self.0.connector()).await
    }
}
