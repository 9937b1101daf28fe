//! Outbound replication to Eureka servers, using Eureka's peer replication protocol. This lets the cluster
//! act as one of their peers during a migration.
//!
//! The [sender] subscribes to the change feed and [scans](renewals) for renewals. A new leader
//! [reconstructs](resume) a peer's backlog from the registry. Replicated and imported changes are not
//! forwarded. Neither are lanes, which belong to this cluster's developers or to another site.

mod client_action;
mod items;
mod outbox;
mod renewals;
mod response;
mod resume;
mod sender;
mod status;

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::{fs, io};

use rs_registry_support::http_client::{HttpClient, HttpClientError, ServerUrl, ServerUrlError};
use rs_registry_support::input;
use rs_registry_support::runtime::lock;
use status::{EurekaPeerHealth, QueueStatus};
pub use status::{PeerCounts, PeerStatus};

use crate::config;

/// A Eureka peer is misconfigured. Messages include its URL, without credentials.
#[derive(Debug, thiserror::Error)]
pub enum EurekaPeersError {
    #[error("cannot read password file {} for Eureka peer {peer}", file.display())]
    PasswordFile { peer: Box<str>, file: PathBuf, source: io::Error },
    #[error("invalid password for Eureka peer {peer}: it {source}")]
    Password { peer: Box<str>, source: ServerUrlError },
    #[error("cannot create HTTP client for Eureka peer {peer}")]
    Client { peer: Box<str>, source: Box<HttpClientError> },
}

/// The configured replication targets.
#[derive(Debug, Default)]
pub struct EurekaPeers(Vec<Arc<EurekaPeer>>);

/// A replication target: a Eureka server or another cluster.
#[derive(Debug)]
pub struct EurekaPeer {
    /// Alternative URLs for the same registry. Never empty.
    urls: Vec<ServerUrl>,
    /// The first URL, which identifies the peer on every node.
    name: Box<str>,
    client: HttpClient,
    /// `None` unless this node is the leader.
    queue: Mutex<Option<QueueStatus>>,
    health: Mutex<EurekaPeerHealth>,
}

impl EurekaPeers {
    pub fn new(configured: &[config::EurekaPeer]) -> Result<Self, EurekaPeersError> {
        let peers = configured.iter().map(|peer| EurekaPeer::new(peer).map(Arc::new));
        Ok(Self(peers.collect::<Result<_, _>>()?))
    }

    pub fn iter(&self) -> impl Iterator<Item = &Arc<EurekaPeer>> {
        self.0.iter()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn statuses(&self) -> Vec<PeerStatus> {
        self.iter().map(|peer| peer.status()).collect()
    }
}

impl EurekaPeer {
    fn new(configured: &config::EurekaPeer) -> Result<Self, EurekaPeersError> {
        let mut urls = configured.urls.clone();
        let name: Box<str> = urls.first().map(ToString::to_string).unwrap_or_default().into();
        let peer = || name.clone();
        if let Some(file) = &configured.password_file {
            let read_error =
                |source| EurekaPeersError::PasswordFile { peer: peer(), file: file.clone(), source };
            let contents = fs::read(file).map_err(&read_error)?;
            let password = input::decode(&contents).map_err(|cause| read_error(io::Error::other(cause)))?;
            let password_error = |source| EurekaPeersError::Password { peer: peer(), source };
            let password = password.trim_end_matches(['\r', '\n']);
            urls = urls
                .into_iter()
                .map(|url| url.with_password(password))
                .collect::<Result<_, _>>()
                .map_err(password_error)?;
        }
        let client = HttpClient::new(configured.ca_file.as_deref(), sender::CONNECT_TIMEOUT)
            .and_then(|client| client.preload_roots(&urls).map(|()| client))
            .map_err(|source| EurekaPeersError::Client { peer: peer(), source: Box::new(source) })?;
        Ok(Self { name, urls, client, queue: Mutex::default(), health: Mutex::default() })
    }

    fn queue(&self) -> MutexGuard<'_, Option<QueueStatus>> {
        lock(&self.queue)
    }

    fn health(&self) -> MutexGuard<'_, EurekaPeerHealth> {
        lock(&self.health)
    }
}
