//! Fetches an issuer's discovery document and keys in the background, and caches them on disk. Requests only ever read
//! the cached keys, so they work while the provider is down. Every well-formed key set replaces them, even an empty one.

use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use axum::http::{Method, Uri, header};
use rs_registry_support::http_client::{ClientRequest, HttpClient, ServerUrl};
use rs_registry_support::input::{MAX_FILE_BYTES, Reloading, printable, read_file};
use rs_registry_support::metrics::{Metrics, WarningKind};
use rs_registry_support::runtime::blocking;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};
use xxhash_rust::xxh3::xxh3_128;

use super::keys::KeySet;
use crate::storage::atomic_file;

const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// After a failure, and between the refreshes that tokens with unknown keys trigger.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// How long a token with an unknown key waits for a refresh. It would otherwise be rejected.
const REFRESH_WAIT: Duration = Duration::from_secs(1);
pub(in crate::auth) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
pub(in crate::auth) const MAX_RESPONSE_BYTES: usize = 512 * 1024;

/// The fields of a discovery document that are used here.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::auth) struct Discovery {
    issuer: String,
    jwks_uri: String,
    pub authorization_endpoint: Option<String>,
    pub token_endpoint: Option<String>,
    #[serde(default)]
    pub token_endpoint_auth_methods_supported: Vec<String>,
}

/// Also the format of the cache file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Documents {
    discovery: Discovery,
    jwks: String,
}

#[derive(Debug, Clone, Default)]
struct ProviderState {
    loaded: Option<(Documents, Arc<KeySet>)>,
    /// When the last refresh ended.
    refreshed: Option<Instant>,
    is_failing: bool,
}

/// How the keys are fetched. Deliberately not `Debug`.
pub(in crate::auth) struct KeyAccess {
    /// Takes precedence over the discovery document.
    pub keys_url: Option<String>,
    pub needs_discovery: bool,
    pub token: Option<Reloading<String>>,
}

pub(in crate::auth) struct Provider {
    access: KeyAccess,
    pub url: String,
    pub client: HttpClient,
    state: watch::Sender<ProviderState>,
    refresh_requested: Notify,
}

/// Splits an absolute URL for the HTTP client. Plain HTTP is allowed only on loopback.
pub(in crate::auth) fn endpoint(url: &str) -> anyhow::Result<(ServerUrl, String)> {
    let uri: Uri = url.parse().ok().context("not a URL")?;
    let (scheme, authority) = uri.scheme_str().zip(uri.authority()).context("not an absolute URL")?;
    ensure!(
        scheme == "https" || (scheme == "http" && is_loopback(authority.host())),
        "must use https://, except on loopback"
    );
    let server: ServerUrl = format!("{scheme}://{authority}").parse()?;
    ensure!(!server.has_user(), "must not contain credentials");
    Ok((server, uri.path_and_query().map_or("/", |it| it.as_str()).to_owned()))
}

pub(in crate::auth) fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

impl Provider {
    pub(in crate::auth) fn new(url: String, client: HttpClient, access: KeyAccess) -> Self {
        Self { access, url, client, state: watch::Sender::default(), refresh_requested: Notify::new() }
    }

    /// Starts from what an earlier version of the auth file has fetched.
    pub(in crate::auth) fn inherit(&self, previous: &Self) {
        let loaded = previous.state.borrow().loaded.clone();
        self.state.send_modify(|state| state.loaded = loaded);
    }

    /// The same `Arc` for as long as the keys do not change.
    pub(super) fn keys(&self) -> Option<Arc<KeySet>> {
        self.state.borrow().loaded.as_ref().map(|(_, keys)| keys.clone())
    }

    /// `None` while the provider is unreachable or has no usable key.
    pub(in crate::auth) fn discovery(&self) -> Option<Discovery> {
        let state = self.state.borrow();
        state.loaded.as_ref().filter(|_| !state.is_failing).map(|(documents, _)| documents.discovery.clone())
    }

    /// Requests a refresh, and waits briefly if that is neither rate-limited nor expected to fail.
    pub(in crate::auth) async fn refresh_soon(&self) {
        let mut state = self.state.subscribe();
        let is_possible = |it: &ProviderState| {
            !it.is_failing && it.refreshed.is_none_or(|at| at.elapsed() >= MIN_REFRESH_INTERVAL)
        };
        self.refresh_requested.notify_one();
        if is_possible(&state.borrow_and_update()) {
            drop(timeout(REFRESH_WAIT, state.changed()).await);
        }
    }

    /// Refreshes the keys until dropped.
    pub(super) async fn run(self: Arc<Self>, cache_dir: PathBuf, metrics: Arc<Metrics>) {
        let file = cache_dir.join(format!("{:032x}.json", xxh3_128(self.url.as_bytes())));
        if self.keys().is_none() {
            let path = file.clone();
            let read = blocking(move || serde_json::from_slice(&read_file(&path, MAX_FILE_BYTES).ok()?).ok());
            // A missing or corrupt cache only means that the first fetch is needed.
            if let Some(cached) = read.await.ok().flatten() {
                drop(self.load(cached));
            }
        }
        let mut stored = None;
        loop {
            let result =
                self.fetch().await.and_then(|documents| self.load(documents.clone()).map(|()| documents));
            let usable = self.keys().map_or(Ok(()), |keys| keys.check_usable());
            self.report(result.as_ref().err().or(usable.as_ref().err()), &metrics);
            if let Some(documents) = result.as_ref().ok().filter(|it| stored.as_ref() != Some(*it)) {
                let (path, contents) = (file.clone(), documents.clone());
                match blocking(move || store(&path, &contents)).await.flatten() {
                    Ok(()) => stored = Some(documents.clone()),
                    Err(error) => {
                        tracing::warn!(%error, file = %file.display(), "failed to cache the issuer's keys");
                        if usable.is_err() {
                            // A restart must not load the revoked keys. Deleting works even on a full disk.
                            let path = file.clone();
                            drop(blocking(move || fs::remove_file(path)).await);
                        }
                    }
                }
            }
            sleep(MIN_REFRESH_INTERVAL).await;
            if result.is_ok() && usable.is_ok() {
                let remaining = REFRESH_INTERVAL.saturating_sub(MIN_REFRESH_INTERVAL);
                let _ = timeout(remaining, self.refresh_requested.notified()).await;
            }
        }
    }

    async fn fetch(&self) -> anyhow::Result<Documents> {
        let discovery = if self.access.needs_discovery {
            self.discover().await?
        } else {
            Discovery { issuer: self.url.clone(), ..Discovery::default() }
        };
        let jwks = match &self.access.keys_url {
            Some(url) => self.get(url).await.context("keys_url")?,
            None => self.get(&discovery.jwks_uri).await.context("jwks_uri")?,
        };
        Ok(Documents { discovery, jwks })
    }

    async fn discover(&self) -> anyhow::Result<Discovery> {
        let url = format!("{}/.well-known/openid-configuration", self.url.trim_end_matches('/'));
        let discovery = self.get(&url).await.context("discovery document")?;
        let discovery: Discovery = serde_json::from_str(&discovery).context("invalid discovery document")?;
        self.check_issuer(&discovery)?;
        let is_downgrade = self.url.starts_with("https:") && !discovery.jwks_uri.starts_with("https:");
        ensure!(!is_downgrade, "jwks_uri must use https://");
        Ok(discovery)
    }

    fn check_issuer(&self, discovery: &Discovery) -> anyhow::Result<()> {
        let named = printable(&discovery.issuer);
        ensure!(
            discovery.issuer == self.url,
            "the provider calls itself \"{named}\"; set url to exactly that"
        );
        Ok(())
    }

    /// Follows no redirects.
    async fn get(&self, url: &str) -> anyhow::Result<String> {
        let (mut server, path) = endpoint(url)?;
        if let Some(token) = &self.access.token {
            server = server.with_token(&token.current()).context("token_file")?;
        }
        let request =
            ClientRequest::new(Method::GET, &server, path).header(header::ACCEPT, "application/json, */*");
        let response = self.client.send(request, REQUEST_TIMEOUT, MAX_RESPONSE_BYTES).await?;
        let hint = if matches!(response.status.as_u16(), 401 | 403) { "; check token_file" } else { "" };
        ensure!(
            response.status.is_success(),
            "{} responded with {}{hint}",
            server.authority(),
            response.status
        );
        Ok(String::from_utf8_lossy(&response.body).into_owned())
    }

    fn load(&self, documents: Documents) -> anyhow::Result<()> {
        self.check_issuer(&documents.discovery)?;
        let previous =
            self.state.borrow().loaded.clone().filter(|(previous, _)| previous.jwks == documents.jwks);
        let keys = match previous {
            Some((_, keys)) => keys,
            None => Arc::new(KeySet::parse(&documents.jwks).context("jwks_uri")?),
        };
        self.state.send_modify(|state| state.loaded = Some((documents, keys)));
        Ok(())
    }

    fn report(&self, error: Option<&anyhow::Error>, metrics: &Metrics) {
        let (issuer, error) = (self.url.as_str(), error.map(|error| printable(&format!("{error:#}"))));
        let was_failing = self.state.borrow().is_failing;
        match (&error, was_failing) {
            (Some(error), false) => tracing::warn!(issuer, error, "failed to refresh the issuer's keys"),
            (None, true) => tracing::info!(issuer, "refreshed the issuer's keys again"),
            _ => {}
        }
        self.state.send_modify(|state| {
            (state.refreshed, state.is_failing) = (Some(Instant::now()), error.is_some())
        });
        let has_usable_key = self.keys().is_some_and(|keys| keys.check_usable().is_ok());
        let effect = if has_usable_key { "tokens with cached keys still work" } else { "no token works" };
        let warning = error.map(|error| format!("cannot refresh the keys of {issuer}: {error}; {effect}"));
        metrics.warnings.set(WarningKind::IdentityProvider, issuer, warning);
    }
}

/// Atomically writes a JSON file that only its owner can read.
pub(in crate::auth) fn store(file: &Path, documents: &impl Serialize) -> std::io::Result<()> {
    file.parent().map_or(Ok(()), fs::create_dir_all)?;
    atomic_file::replace_with_mode(file, &serde_json::to_vec(documents)?, 0o600)
}
