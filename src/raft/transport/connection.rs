//! A connection to a peer. Each purpose gets its own, so that a snapshot never delays a heartbeat.

use std::error::Error;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rs_registry_support::runtime::lock;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use super::connector::{CONNECT_TIMEOUT, PeerConnector};
use crate::raft::identity::{CLUSTER_HEADER, CLUSTER_ID_HEADER, ClusterIdentity, RECIPIENT_HEADER};
use crate::raft::rpc::MAX_MESSAGE_BYTES;
use crate::raft::rpc::peer::peer_client::PeerClient;
use crate::raft::types::NodeId;

const STREAM_WINDOW_BYTES: u32 = 4 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 8 << 20;
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) type PeerRpcClient = PeerClient<InterceptedService<Channel, IdentityHeaders>>;

/// Adds the headers that identify the target cluster and node.
#[derive(Debug, Clone)]
pub(crate) struct IdentityHeaders {
    name: MetadataValue<Ascii>,
    identity: ClusterIdentity,
    to: MetadataValue<Ascii>,
}

impl Interceptor for IdentityHeaders {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let headers = request.metadata_mut();
        headers.insert(CLUSTER_HEADER, self.name.clone());
        let ids = self.identity.id_header_value().and_then(|ids| MetadataValue::try_from(ids).ok());
        if let Some(ids) = ids {
            headers.insert(CLUSTER_ID_HEADER, ids);
        }
        headers.insert(RECIPIENT_HEADER, self.to.clone());
        Ok(request)
    }
}

#[derive(Debug, Clone, thiserror::Error)]
#[error("cannot connect to {addr}: {reason}")]
pub(crate) struct ConnectError {
    addr: String,
    reason: String,
}

/// A lazily established connection to one node. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct PeerConnection {
    addr: Arc<str>,
    headers: IdentityHeaders,
    connector: Arc<dyn PeerConnector>,
    stream_window_bytes: u32,
    channel: Arc<Mutex<Option<Channel>>>,
}

impl PeerConnection {
    /// Fails if the cluster name is not a valid header value.
    pub(crate) fn new(
        identity: &ClusterIdentity,
        to: NodeId,
        addr: &str,
        connector: Arc<dyn PeerConnector>,
    ) -> Result<Self, ConnectError> {
        let name = MetadataValue::try_from(identity.name())
            .map_err(|error| ConnectError { addr: addr.to_owned(), reason: error.to_string() })?;
        let headers = IdentityHeaders { name, identity: identity.clone(), to: MetadataValue::from(to) };
        let stream_window_bytes = STREAM_WINDOW_BYTES;
        Ok(Self { addr: addr.into(), headers, connector, stream_window_bytes, channel: Arc::default() })
    }

    /// A separate connection to the same node, on which each response has at most this many bytes in flight.
    pub(crate) fn with_receive_window(&self, stream_window_bytes: u32) -> Self {
        Self { stream_window_bytes, channel: Arc::default(), ..self.clone() }
    }

    pub(crate) fn addr(&self) -> &str {
        &self.addr
    }

    /// Returns a client, connecting first if necessary. On error, nothing has been sent.
    pub(crate) async fn client(&self) -> Result<PeerRpcClient, ConnectError> {
        let open = self.lock().clone();
        let channel = match open {
            Some(channel) => channel,
            None => {
                let channel = self.connect().await?;
                *self.lock() = Some(channel.clone());
                channel
            }
        };
        Ok(PeerClient::with_interceptor(channel, self.headers.clone())
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES))
    }

    /// Discards the connection after a failure, so that the next request reconnects.
    pub(crate) fn reset(&self) {
        *self.lock() = None;
    }

    /// Whether a connection attempt fails with "connection refused".
    pub(crate) async fn is_connection_refused(&self) -> bool {
        let Ok(endpoint) = self.endpoint() else { return false };
        let connected = self.connector.connect(endpoint).await;
        let mut cause: Option<&dyn Error> = connected.as_ref().err().map(|error| error as &dyn Error);
        while let Some(error) = cause {
            let kind = error.downcast_ref().map(io::Error::kind);
            if kind == Some(io::ErrorKind::ConnectionRefused) {
                return true;
            }
            // The I/O error may be nested.
            cause = error.source();
        }
        false
    }

    async fn connect(&self) -> Result<Channel, ConnectError> {
        let connect_error =
            |error: &dyn Error| ConnectError { addr: self.addr.to_string(), reason: root_cause(error) };
        let endpoint = self.endpoint().map_err(|error| connect_error(&error))?;
        self.connector.connect(endpoint).await.map_err(|error| connect_error(&error))
    }

    fn endpoint(&self) -> Result<Endpoint, tonic::transport::Error> {
        let endpoint = Endpoint::from_shared(format!("http://{}", self.addr))?;
        Ok(endpoint
            .connect_timeout(CONNECT_TIMEOUT)
            .tcp_nodelay(true)
            .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .keep_alive_timeout(KEEP_ALIVE_INTERVAL)
            .initial_stream_window_size(self.stream_window_bytes)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES))
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Option<Channel>> {
        lock(&self.channel)
    }
}

pub(crate) fn root_cause(error: &dyn Error) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}
