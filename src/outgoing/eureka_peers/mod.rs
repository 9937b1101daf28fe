//! Outbound replication to Eureka servers, using Eureka's peer replication protocol. This lets the cluster
//! act as one of their peers during a migration.
//!
//! The sender subscribes to the change feed and scans for renewals. A new leader
//! reconstructs a peer's backlog from the registry. Replicated and imported changes are not
//! forwarded. Neither are lanes, which belong to this cluster's developers or to another site.

mod drains;
mod items;
mod outbox;
mod peer_copy;
mod renewals;
mod response;
mod sender;

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use rs_registry_core::eureka::negotiate::LANE;
use rs_registry_support::http_client::{HttpClient, HttpClientError, ServerUrl, ServerUrlError};
use rs_registry_support::input::{self, Reloading};
use rs_registry_support::runtime::lock;
use rs_registry_support::tls::CertKeyFiles;
use tokio::time::Instant;

use crate::config;

/// A Eureka peer is misconfigured. Messages include its URL, without credentials.
#[derive(Debug, thiserror::Error)]
pub enum EurekaPeersError {
    #[error("cannot read password file {} for Eureka peer {peer}", file.display())]
    PasswordFile { peer: Box<str>, file: PathBuf, source: io::Error },
    #[error("invalid password for Eureka peer {peer}: it {source}")]
    Password { peer: Box<str>, source: ServerUrlError },
    #[error("cannot load the token for Eureka peer {peer}")]
    Token { peer: Box<str>, source: anyhow::Error },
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
    urls: Reloading<Vec<ServerUrl>>,
    /// The first URL, which identifies the peer on every node.
    name: Box<str>,
    /// Another cluster that stores the instances in a lane, where none of its own clients can succeed them.
    is_site: bool,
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
        let name: Box<str> = configured.name().into();
        let peer = || name.clone();
        if let Some(file) = &configured.password_file {
            let read_error =
                |source| EurekaPeersError::PasswordFile { peer: peer(), file: file.clone(), source };
            let contents = input::read_file(file, input::MAX_SECRET_FILE_BYTES).map_err(&read_error)?;
            let password = input::decode(&contents).map_err(|cause| read_error(io::Error::other(cause)))?;
            let password_error = |source| EurekaPeersError::Password { peer: peer(), source };
            let password = password.trim_end_matches(['\r', '\n']);
            urls = urls
                .into_iter()
                .map(|url| url.with_password(password))
                .collect::<Result<_, _>>()
                .map_err(password_error)?;
        }
        let ca_file = configured.ca_file.as_deref();
        let client = match configured.cert_file.clone().zip(configured.key_file.clone()) {
            Some((cert_file, key_file)) => HttpClient::with_certificate(
                ca_file,
                CertKeyFiles { cert_file, key_file },
                sender::CONNECT_TIMEOUT,
            ),
            None => HttpClient::new(ca_file, sender::CONNECT_TIMEOUT),
        };
        let client = client
            .and_then(|client| client.preload_roots(&urls).map(|()| client))
            .map_err(|source| EurekaPeersError::Client { peer: peer(), source: Box::new(source) })?;
        let urls = with_token(urls, configured.token_file.clone())
            .map_err(|source| EurekaPeersError::Token { peer: peer(), source })?;
        let is_site =
            configured.urls.iter().all(|url| url.path().split('/').any(|segment| segment.starts_with(LANE)));
        Ok(Self { name, is_site, urls, client, queue: Mutex::default(), health: Mutex::default() })
    }

    fn queue(&self) -> MutexGuard<'_, Option<QueueStatus>> {
        lock(&self.queue)
    }

    fn health(&self) -> MutexGuard<'_, EurekaPeerHealth> {
        lock(&self.health)
    }
}

/// Adds the token to the URLs without a user. It is reloaded, because JWTs are short-lived.
fn with_token(urls: Vec<ServerUrl>, file: Option<PathBuf>) -> anyhow::Result<Reloading<Vec<ServerUrl>>> {
    let Some(file) = file else { return Ok(Reloading::fixed(urls)) };
    Reloading::new("Eureka peer token", vec![file], input::MAX_SECRET_FILE_BYTES, move |contents| {
        let token = input::decode(&contents.concat())?.trim().to_owned();
        anyhow::ensure!(!token.is_empty(), "the file is empty");
        let authorize = |url: ServerUrl| if url.has_user() { Ok(url) } else { url.with_token(&token) };
        Ok(urls.iter().cloned().map(authorize).collect::<Result<_, _>>()?)
    })
}

#[derive(Debug, Default)]
pub(crate) struct EurekaPeerHealth {
    is_reachable: Option<bool>,
    last_error: Option<(String, Instant)>,
    counts: PeerCounts,
}

/// The leader's backlog of unsent changes and renewals.
#[derive(Debug, Clone, Copy)]
pub(crate) struct QueueStatus {
    /// Number of instances with pending changes or renewals.
    pub length: usize,
    /// When the oldest pending change was enqueued.
    pub oldest_change: Option<Instant>,
    /// Log time (epoch milliseconds) up to which the peer has received all changes.
    pub progress_ms: Option<i64>,
}

/// Replication counters since this node started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PeerCounts {
    /// Batches that the peer accepted.
    pub batches: u64,
    /// Changes and renewals in the accepted batches.
    pub items: u64,
    /// Items that the peer rejected or could not parse.
    pub rejected: u64,
    /// Batches that needed a retry, for example after a timeout.
    pub failed: u64,
    /// Instances for which the peer's newer version was adopted.
    pub adopted: u64,
}

/// This node's view of one Eureka peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerStatus {
    /// The peer's URL, without credentials.
    pub url: String,
    /// Whether this node replicates to the peer. Only the leader does.
    pub is_replicating: bool,
    /// Whether the peer responded to the last batch. `None` before the first batch.
    pub is_reachable: Option<bool>,
    /// Number of instances with pending changes or renewals.
    pub queue: usize,
    /// Age of the oldest pending change, or zero if there is none.
    pub lag: Duration,
    /// The last error, and how long ago it happened.
    pub last_error: Option<(String, Duration)>,
    pub counts: PeerCounts,
}

impl EurekaPeerHealth {
    pub(crate) fn update_counts(&mut self, update: impl FnOnce(&mut PeerCounts)) {
        update(&mut self.counts);
    }

    pub(crate) fn record_error(&mut self, error: String, now: Instant) {
        self.last_error = Some((error, now));
    }

    /// Returns whether the value changed.
    pub(crate) fn set_reachable(&mut self, is_reachable: bool) -> bool {
        self.is_reachable.replace(is_reachable) != Some(is_reachable)
    }
}

impl EurekaPeer {
    fn status(&self) -> PeerStatus {
        let now = Instant::now();
        let queue = *self.queue();
        let is_replicating = queue.is_some();
        let health = self.health();
        let ago = |since: Instant| now.saturating_duration_since(since);
        PeerStatus {
            url: self.name.to_string(),
            is_replicating,
            is_reachable: health.is_reachable.filter(|_| is_replicating),
            queue: queue.map_or(0, |queue| queue.length),
            lag: queue.and_then(|queue| queue.oldest_change).map_or(Duration::ZERO, ago),
            last_error: health.last_error.clone().map(|(error, since)| (error, ago(since))),
            counts: health.counts,
        }
    }
}
