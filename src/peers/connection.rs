//! Peer addresses and connections. Each purpose gets its own connection, so that a snapshot never delays a
//! heartbeat.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Debug;
use std::io;
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use hyper_util::client::legacy::connect::HttpConnector;
use rs_registry_support::runtime::lock;
use serde::{Deserialize, Serialize};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use super::keep_alive::KEEP_ALIVE_INTERVAL;
use super::peer::peer_client::PeerClient;
use super::{
    CLUSTER_HEADER, CLUSTER_ID_HEADER, ClusterIdentity, MAX_MESSAGE_BYTES, NodeId, RECIPIENT_HEADER, Resolver,
};

const STREAM_WINDOW_BYTES: u32 = 4 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 8 << 20;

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
    pub was_accepted: bool,
}

/// A TLS handshake failed on an established TCP connection.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct HandshakeError(pub String);

/// Whether a process accepted the TCP connection, and then failed or closed it. With TLS 1.3, a server rejects a client
/// certificate only after the client has completed its handshake, so that surfaces as an HTTP/2 error.
pub(crate) fn was_accepted(error: &(dyn Error + 'static)) -> bool {
    std::iter::successors(Some(error), |cause| (*cause).source()).any(|cause| {
        let wrapped = cause.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        wrapped.is_some_and(|wrapped| wrapped.is::<HandshakeError>())
            || cause.downcast_ref::<hyper::Error>().is_some_and(|http| !http.is_timeout())
    })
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
        let name = MetadataValue::try_from(identity.name()).map_err(|error| ConnectError {
            addr: addr.to_owned(),
            reason: error.to_string(),
            was_accepted: false,
        })?;
        let headers = IdentityHeaders { name, identity: identity.clone(), to: MetadataValue::from(to) };
        let stream_window_bytes = STREAM_WINDOW_BYTES;
        Ok(Self { addr: addr.into(), headers, connector, stream_window_bytes, channel: Arc::default() })
    }

    /// A separate connection to the same node, with a per-stream receive window of `stream_window_bytes`.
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
            None => self.connect_in_background().await?,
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

    /// The attempt outlives the request that started it. A handshake that is slower than that request's timeout would
    /// otherwise never complete.
    async fn connect_in_background(&self) -> Result<Channel, ConnectError> {
        let connection = self.clone();
        let attempt = tokio::spawn(async move {
            let channel = connection.connect().await?;
            Ok(connection.lock().get_or_insert(channel).clone())
        });
        attempt.await.unwrap_or_else(|error| {
            Err(ConnectError { addr: self.addr.to_string(), reason: error.to_string(), was_accepted: false })
        })
    }

    async fn connect(&self) -> Result<Channel, ConnectError> {
        let connect_error = |error: &(dyn Error + 'static)| ConnectError {
            addr: self.addr.to_string(),
            reason: root_cause(error),
            was_accepted: was_accepted(error),
        };
        let endpoint = self.endpoint().map_err(|error| connect_error(&error))?;
        self.connector.connect(endpoint).await.map_err(|error| connect_error(&error))
    }

    fn endpoint(&self) -> Result<Endpoint, tonic::transport::Error> {
        let endpoint = Endpoint::from_shared(format!("http://{}", self.addr))?;
        Ok(endpoint
            .connect_timeout(HANDSHAKE_TIMEOUT)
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

/// For the TCP connection, which takes one round trip.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// Also includes DNS resolution and the TLS handshake, which takes another.
const HANDSHAKE_TIMEOUT: Duration = CONNECT_TIMEOUT.saturating_mul(2);

/// Establishes peer connections: over TCP, with or without TLS, or over a simulated network in tests.
#[tonic::async_trait]
pub trait PeerConnector: Debug + Send + Sync + 'static {
    /// Connects within the endpoint's connect timeout. On error, nothing has been sent.
    async fn connect(&self, endpoint: Endpoint) -> Result<Channel, tonic::transport::Error>;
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
    async fn connect(&self, endpoint: Endpoint) -> Result<Channel, tonic::transport::Error> {
        endpoint.connect_with_connector(self.0.connector()).await
    }
}

/// The peer address of each member. openraft keeps a member's network client even when its address changes,
/// so each client checks here before it connects.
#[derive(Debug, Clone, Default)]
pub struct AddressBook(Arc<RwLock<AddressBookInner>>);

#[derive(Debug, Default)]
struct AddressBookInner {
    /// Addresses from the latest membership.
    members: BTreeMap<NodeId, String>,
    changes: BTreeMap<NodeId, AddressChange>,
}

impl AddressBookInner {
    /// Drops overrides that no longer apply to the membership.
    fn prune_persisted_overrides(&mut self) {
        let Self { members, changes } = self;
        changes.retain(|id, change| change.applies_to(members.get(id).map(String::as_str)));
    }
}

/// An address override that an operator set while there was no leader to write it to the membership. It
/// applies as long as the membership has the old address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressChange {
    pub from: String,
    pub to: String,
}

impl AddressChange {
    fn applies_to(&self, addr: Option<&str>) -> bool {
        addr == Some(&*self.from)
    }
}

impl AddressBook {
    /// `changes` are the peer address overrides that have not been written to the Raft membership yet.
    pub fn with_changes(changes: BTreeMap<NodeId, AddressChange>) -> Self {
        Self(Arc::new(RwLock::new(AddressBookInner { members: BTreeMap::new(), changes })))
    }

    /// Updates from the latest membership, and returns each member's effective address.
    pub fn set_members(&self, members: BTreeMap<NodeId, String>) -> BTreeMap<NodeId, String> {
        let mut inner = self.write();
        inner.members = members;
        inner.prune_persisted_overrides();
        let members = inner.members.iter();
        members
            .map(|(id, addr)| (*id, inner.changes.get(id).map_or(addr, |change| &change.to).clone()))
            .collect()
    }

    /// The effective address of a node, if known.
    pub fn get(&self, id: NodeId) -> Option<String> {
        let inner = self.read();
        inner.changes.get(&id).map(|change| &change.to).or(inner.members.get(&id)).cloned()
    }

    /// Returns the peer address overrides that `members` does not reflect yet.
    pub fn unwritten<'a>(
        &self,
        members: impl Iterator<Item = (NodeId, &'a str)>,
    ) -> BTreeMap<NodeId, String> {
        let inner = self.read();
        let unwritten = members.filter_map(|(id, addr)| {
            let change = inner.changes.get(&id).filter(|change| change.applies_to(Some(addr)))?;
            Some((id, change.to.clone()))
        });
        unwritten.collect()
    }

    /// Whether all overrides have been written to the membership.
    pub fn is_written(&self) -> bool {
        self.read().changes.is_empty()
    }

    fn read(&self) -> RwLockReadGuard<'_, AddressBookInner> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, AddressBookInner> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(addresses: [&str; 2]) -> BTreeMap<NodeId, String> {
        (1..).zip(addresses.map(str::to_owned)).collect()
    }

    #[test]
    fn override_applies_until_written_to_membership() {
        let addresses = AddressBook::default();
        assert_eq!(addresses.get(1), None);
        assert_eq!(addresses.set_members(members(["a:1", "b:1"])), members(["a:1", "b:1"]));
        let change = AddressChange { from: "b:1".to_owned(), to: "b:2".to_owned() };
        let addresses = AddressBook::with_changes(BTreeMap::from([(2, change)]));
        assert_eq!(addresses.get(2).as_deref(), Some("b:2"));
        assert_eq!(addresses.set_members(members(["a:2", "b:1"])), members(["a:2", "b:2"]), "other change");
        let unwritten = |addr| addresses.unwritten([(1, "a:2"), (2, addr)].into_iter());
        assert_eq!(unwritten("b:1"), BTreeMap::from([(2, "b:2".to_owned())]));
        assert_eq!(unwritten("b:3"), BTreeMap::new(), "override is superseded");
        assert!(!addresses.is_written());

        addresses.set_members(members(["a:2", "b:2"]));
        assert!(addresses.is_written());
        assert_eq!(
            addresses.set_members(members(["a:2", "b:1"])),
            members(["a:2", "b:1"]),
            "a written override must not apply again"
        );
    }
}
