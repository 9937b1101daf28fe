//! Reads the full registry and the delta from a Eureka server or a saved response, and validates the
//! instances.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, stream};
use hyper::{Method, StatusCode, header};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use ring::digest::{SHA256, digest};
use rs_registry_core::eureka::{
    DecodeError, InvalidInstance, ListedInstance, MAX_APPLICATIONS_BYTES, MAX_INSTANCE_BYTES, StatusCounts,
    decode_applications, decode_dump, decode_listed_instance, printable_name, stored_size,
};
use rs_registry_core::registry::{
    Action, AppName, InstanceId, InstanceKey, Lease, LeaseOwner, Registration, Status,
};
use rs_registry_support::http_client::{
    ClientRequest, ClientResponse, HttpClient, HttpClientError, ServerUrl,
};
use rs_registry_support::input::{Reloading, gunzip};
use rs_registry_support::runtime::{WallClock, blocking};
use tokio::time::sleep;

use crate::auth_failure::AuthFailure;

/// Long enough to download a full registry.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The Eureka API path to use if a URL has none.
pub(crate) const SERVICE_PATH: &str = "/eureka/";

/// For a delta or a single instance.
const SHORT_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_CONCURRENT_READS: usize = 4;
/// A change reaches Eureka's cached listings within this time.
pub(super) const CACHE_DELAY: Duration = Duration::from_secs(60);
/// Unlike the other commands, an import caches its source. If that is a cluster, its drains must wait for it.
const SOURCE_USER_AGENT: &str = concat!("rs-registry-import/", env!("CARGO_PKG_VERSION"));

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Freshness {
    /// Up to 30 s old.
    Cached,
    /// Eureka's cache key includes `regions`, and unknown regions add no instances. Eureka retains and refreshes each
    /// key until it restarts, so never use this for polling.
    Current,
}

/// A Eureka server to import from.
#[derive(Debug, Clone)]
pub(crate) struct ImportSource {
    client: HttpClient,
    url: ServerUrl,
    /// Replaces `url` in requests.
    url_with_token: Option<Reloading<Vec<ServerUrl>>>,
}

/// A decoded full registry or delta.
#[derive(Debug, Default)]
pub(crate) struct SourceListing {
    pub listed: Vec<(InstanceKey, Arc<SourceInstance>)>,
    /// Instances that a delta reports as deregistered.
    pub deleted: Vec<InstanceKey>,
    pub skipped: SkippedInstances,
    /// The server's instance counts by status, if it reports them.
    pub counts: Option<StatusCounts>,
    /// Why some or all instances are less fresh than requested.
    pub warning: Option<String>,
}

impl SourceListing {
    /// Adds the instance, or records why it cannot be registered.
    pub(super) fn add(&mut self, instance: ListedInstance) {
        match SourceInstance::validate(instance) {
            Ok(listed) => self.listed.push(listed),
            Err((name, reason)) => self.skipped.add(name, reason),
        }
    }
}

/// An error reading a source. Every message names the server.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SourceError {
    #[error(transparent)]
    Http(#[from] HttpClientError),
    #[error(
        "{0} returned 401; check the user and password in the URL: http://USER:PASSWORD@HOST:PORT/eureka/, or the token"
    )]
    Unauthorized(Box<ServerUrl>),
    #[error("{0} returned {status}: {1}", status = .1.status.as_u16())]
    TargetAuth(String, AuthFailure),
    #[error(
        "{0} returned 403; a standalone Netflix server does this for five minutes after startup; otherwise \
         check the user's permissions"
    )]
    Forbidden(Box<ServerUrl>),
    #[error(
        "{0}/apps/ does not exist; use the service URL configured in clients, such as \
         http://HOST:8761/eureka/"
    )]
    NotFound(Box<ServerUrl>),
    #[error("{url} returned {status}")]
    Status { url: Box<ServerUrl>, status: StatusCode },
    #[error("the response from {url} is not a Eureka registry: {reason}")]
    InvalidResponse { url: Box<ServerUrl>, reason: DecodeError },
    #[error("{url} returned {reason}")]
    Instance { url: Box<ServerUrl>, reason: InstanceResponseError },
    #[error("{0} reports instances but lists none; try again")]
    InconsistentCounts(Box<ServerUrl>),
    #[error("cannot decode the response from {url}: {reason}")]
    DecodeTask { url: Box<ServerUrl>, reason: std::io::Error },
}

/// What a server returned instead of the requested instance.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InstanceResponseError {
    #[error("{0}")]
    Status(StatusCode),
    #[error("an unreadable instance: {0}")]
    Unreadable(#[from] DecodeError),
    #[error("an invalid instance: {0}")]
    Invalid(String),
    #[error("an instance with another application name or ID")]
    OtherInstance,
}

impl ImportSource {
    /// `url` must include the API path, such as `/eureka`.
    pub(crate) fn new(client: HttpClient, url: ServerUrl) -> Self {
        Self { client, url, url_with_token: None }
    }

    /// `url_with_token` has one element.
    #[must_use]
    pub(crate) fn with_token(self, url_with_token: Reloading<Vec<ServerUrl>>) -> Self {
        Self { url_with_token: Some(url_with_token), ..self }
    }

    pub(crate) fn url(&self) -> &ServerUrl {
        &self.url
    }

    /// Reads the full registry.
    pub(crate) async fn read(&self, freshness: Freshness) -> Result<SourceListing, SourceError> {
        let mut cached = self.full_listing(self.get("/apps/", REQUEST_TIMEOUT).await?).await?;
        if freshness == Freshness::Cached {
            return Ok(cached);
        }
        let path = format!("/apps/?regions=uncached-{}", WallClock::system().epoch_ms());
        let response = self.get(&path, REQUEST_TIMEOUT).await?;
        if response.status == StatusCode::FORBIDDEN {
            cached.warning = Some(format!(
                "{} returned 403 for an uncached read, as Eureka does while a remote region is unreachable; using its \
                 cached registry, which can lack the changes of the last 30 s",
                self.url
            ));
            return Ok(cached);
        }
        let mut current = self.full_listing(response).await?;
        self.add_remote_instances(&mut current, cached).await;
        Ok(current)
    }

    /// With `regions`, Eureka omits the remote regions that its clients get by default. Unlike an instance that has
    /// just deregistered, a remote one can still be read by its ID. One such read is evidence for all, because Eureka
    /// searches only the first region that has the application.
    async fn add_remote_instances(&self, current: &mut SourceListing, cached: SourceListing) {
        let local: BTreeSet<&InstanceKey> = current.listed.iter().map(|(key, _)| key).collect();
        let mut omitted = cached.listed;
        omitted.retain(|(key, _)| !local.contains(key));
        let keys: Vec<InstanceKey> = omitted.iter().map(|(key, _)| key.clone()).collect();
        let reads = stream::iter(keys).map(|key| async move { self.read_instance(&key).await.is_ok() });
        let reads = reads.buffer_unordered(MAX_CONCURRENT_READS).take_until(sleep(SHORT_TIMEOUT));
        if reads.any(std::future::ready).await {
            current.warning = Some(format!(
                "{} omits remote regions from an uncached read; using its cached registry for {} instances, which can \
                 lack the changes of the last 30 s",
                self.url,
                omitted.len()
            ));
            current.listed.extend(omitted);
        }
    }

    /// Reads one instance, which Eureka does not cache.
    pub(super) async fn read_instance(&self, key: &InstanceKey) -> Result<Arc<SourceInstance>, SourceError> {
        let response = self.get(&instance_path(key), SHORT_TIMEOUT).await?;
        decode_instance(key, &response)
            .map_err(|reason| SourceError::Instance { url: self.url.clone().into(), reason })
    }

    /// Like [`Self::read_instance`], but linearizable, and the cluster's drains do not count it as a caller.
    pub(super) async fn read_target_instance(
        &self,
        key: &InstanceKey,
    ) -> Result<Arc<SourceInstance>, SourceError> {
        let path = format!("{}?consistency=linearizable", instance_path(key));
        let request = json_request(&self.url, &path);
        let response = self.client.send(request, SHORT_TIMEOUT, MAX_APPLICATIONS_BYTES).await?;
        decode_instance(key, &response)
            .map_err(|reason| SourceError::Instance { url: self.url.clone().into(), reason })
    }

    /// Reads the target cluster, whose credentials come from other options than a source's.
    pub(crate) async fn read_target(&self, is_full: bool) -> Result<SourceListing, SourceError> {
        let (path, timeout) = if is_full {
            ("/apps/", REQUEST_TIMEOUT)
        } else {
            ("/apps/delta?consistency=linearizable", SHORT_TIMEOUT)
        };
        let request = json_request(&self.url, path);
        let response = self.client.send(request, timeout, MAX_APPLICATIONS_BYTES).await?;
        match AuthFailure::detect(
            &self.url,
            self.client.has_certificate(),
            response.status,
            &response.headers,
        ) {
            Some(failure) => Err(SourceError::TargetAuth(self.url.to_string(), failure)),
            None if !is_full && response.status == StatusCode::OK => {
                self.decode(response.body, decode_delta).await
            }
            None => self.full_listing(response).await,
        }
    }

    async fn full_listing(&self, response: ClientResponse) -> Result<SourceListing, SourceError> {
        match response.status {
            StatusCode::OK => {}
            status => return Err(self.status_error(status)),
        }
        let listing = self.decode(response.body, decode_full).await?;
        let reports_instances = listing.counts.is_some_and(|counts| counts.total() > 0);
        if reports_instances && listing.listed.is_empty() && listing.skipped.count() == 0 {
            return Err(SourceError::InconsistentCounts(self.url.clone().into()));
        }
        Ok(listing)
    }

    /// Reads recent changes. Returns `None` if the server does not serve a delta.
    pub(crate) async fn read_delta(&self) -> Result<Option<SourceListing>, SourceError> {
        let response = self.get("/apps/delta", REQUEST_TIMEOUT).await?;
        match response.status {
            // Eureka clients also treat an empty body as no delta.
            StatusCode::OK if response.body.is_empty() => Ok(None),
            StatusCode::OK => self.decode(response.body, decode_delta).await.map(Some),
            StatusCode::FORBIDDEN
            | StatusCode::NOT_FOUND
            | StatusCode::METHOD_NOT_ALLOWED
            | StatusCode::NOT_IMPLEMENTED => Ok(None),
            status => Err(self.status_error(status)),
        }
    }

    async fn get(&self, path: &str, timeout: Duration) -> Result<ClientResponse, HttpClientError> {
        let current = self.url_with_token.as_ref().map(Reloading::current);
        let url = current.as_ref().and_then(|urls| urls.first()).unwrap_or(&self.url);
        let request = json_request(url, path).header(header::USER_AGENT, SOURCE_USER_AGENT);
        self.client.send(request, timeout, MAX_APPLICATIONS_BYTES).await
    }

    fn status_error(&self, status: StatusCode) -> SourceError {
        let url = self.url.clone();
        match status {
            StatusCode::UNAUTHORIZED => SourceError::Unauthorized(url.into()),
            StatusCode::FORBIDDEN => SourceError::Forbidden(url.into()),
            StatusCode::NOT_FOUND => SourceError::NotFound(url.into()),
            status => SourceError::Status { url: url.into(), status },
        }
    }

    async fn decode(
        &self,
        body: Bytes,
        decode: fn(&[u8]) -> Result<SourceListing, DecodeError>,
    ) -> Result<SourceListing, SourceError> {
        let url = || self.url.clone();
        let decoded = blocking(move || decode(&body)).await;
        let decoded = decoded.map_err(|reason| SourceError::DecodeTask { url: url().into(), reason })?;
        decoded.map_err(|reason| SourceError::InvalidResponse { url: url().into(), reason })
    }
}

/// Reads instances concurrently. The result omits the reads that did not finish within `timeout`.
pub(super) async fn read_each<F: Future>(
    keys: Vec<InstanceKey>,
    timeout: Duration,
    mut read: impl FnMut(InstanceKey) -> F,
) -> BTreeMap<InstanceKey, F::Output> {
    let reads = stream::iter(keys).map(|key| read(key.clone()).map(|result| (key, result)));
    reads.buffer_unordered(MAX_CONCURRENT_READS).take_until(sleep(timeout)).collect().await
}

/// The path of an instance, relative to a Eureka service URL.
pub fn instance_path(key: &InstanceKey) -> String {
    // Spring Security's firewall rejects an encoded period.
    const RESERVED: &percent_encoding::AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'_');
    let [app, id] = [key.app.as_str(), key.id.as_str()].map(|name| utf8_percent_encode(name, RESERVED));
    format!("/apps/{app}/{id}")
}

fn json_request<'u>(url: &'u ServerUrl, path: &str) -> ClientRequest<'u> {
    ClientRequest::new(Method::GET, url, path).header(header::ACCEPT, "application/json").accept_gzip()
}

fn decode_instance(
    key: &InstanceKey,
    response: &ClientResponse,
) -> Result<Arc<SourceInstance>, InstanceResponseError> {
    if response.status != StatusCode::OK {
        return Err(InstanceResponseError::Status(response.status));
    }
    let listed = decode_listed_instance(&response.body)?;
    let (listed_key, copy) =
        SourceInstance::validate(listed).map_err(|(_, reason)| InstanceResponseError::Invalid(reason))?;
    if listed_key != *key {
        return Err(InstanceResponseError::OtherInstance);
    }
    Ok(copy)
}

/// Decodes a full registry. Every instance in it exists, regardless of its action type.
pub(crate) fn decode_full(body: &[u8]) -> Result<SourceListing, DecodeError> {
    listing(body, |_| Some(Action::Added))
}

/// Decodes a delta. Like Eureka clients, ignores instances without a known action type.
pub(crate) fn decode_delta(body: &[u8]) -> Result<SourceListing, DecodeError> {
    listing(body, |action| action)
}

fn listing(body: &[u8], action: fn(Option<Action>) -> Option<Action>) -> Result<SourceListing, DecodeError> {
    let mut listing = SourceListing::default();
    let hashcode = decode_applications(body, |instance| match instance {
        Err(unreadable) => listing.skipped.add_unreadable(unreadable),
        Ok(instance) => match action(instance.action) {
            None => {}
            Some(Action::Deleted) => listing.deleted.extend(key_of(&instance)),
            Some(Action::Added | Action::Modified) => listing.add(instance),
        },
    })?;
    listing.counts = hashcode.and_then(|hashcode| hashcode.parse().ok());
    Ok(listing)
}

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

#[derive(Debug)]
pub(crate) struct Dump {
    pub path: PathBuf,
    pub(super) reading: SourceListing,
    /// Of the uncompressed contents.
    pub(super) sha256: String,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum DumpError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("it exceeds the limit of {} MiB, uncompressed; save it as JSON, which is smaller than XML", MAX_APPLICATIONS_BYTES >> 20)]
    TooLarge,
    #[error(
        "not a registry dump ({0}); save one with: curl -f -H 'Accept: application/json' -o apps.json \
         http://HOST:8761/eureka/apps"
    )]
    NotARegistry(String),
}

impl Dump {
    /// Reads JSON or XML, optionally gzip-compressed. The path `-` means stdin.
    /// Fails if the file is unreadable, too large, or not a complete registry.
    pub(crate) fn read(path: &Path) -> Result<Self, DumpError> {
        let file: Box<dyn Read> =
            if path == Path::new("-") { Box::new(io::stdin()) } else { Box::new(File::open(path)?) };
        let mut bytes = Vec::new();
        if file.take(MAX_APPLICATIONS_BYTES as u64 + 1).read_to_end(&mut bytes)? > MAX_APPLICATIONS_BYTES {
            return Err(DumpError::TooLarge);
        }
        let bytes = if bytes.starts_with(&GZIP_MAGIC) {
            let unpacked = gunzip(&bytes, MAX_APPLICATIONS_BYTES);
            unpacked
                .map_err(|error| DumpError::NotARegistry(format!("corrupt gzip: {error}")))?
                .ok_or(DumpError::TooLarge)?
        } else {
            Bytes::from(bytes)
        };
        let mut reading = SourceListing::default();
        let decoded = decode_dump(&bytes, |entry| match entry {
            Ok(instance) => reading.add(instance),
            Err(unreadable) => reading.skipped.add_unreadable(unreadable),
        });
        decoded.map_err(|error| DumpError::NotARegistry(describe(error)))?;
        if let Some((name, reason)) = reading.skipped.reasons().next()
            && reading.listed.is_empty()
        {
            return Err(DumpError::NotARegistry(format!(
                "it lists no valid instance, as after PowerShell's ConvertTo-Json; {name}: {reason}"
            )));
        }
        let sha256 = digest(&SHA256, &bytes).as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        Ok(Self { path: path.to_owned(), reading, sha256 })
    }
}

/// The decoder's messages are written for HTTP bodies.
fn describe(error: DecodeError) -> String {
    match error {
        DecodeError::Applications(reason) => reason.to_owned(),
        DecodeError::Json(reason) => format!("invalid JSON: {reason}"),
        DecodeError::Xml(reason) => format!("invalid XML: {reason}"),
        DecodeError::DocumentType => "it looks like an HTML page".to_owned(),
        other => other.to_string(),
    }
}

/// How many times a lease is renewed per lease duration.
const RENEWALS_PER_DURATION: u32 = 3;

/// An instance as listed by a source. Only the timestamps needed to pick the newer entry are retained.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SourceInstance {
    pub registration: Registration,
    /// Whether its last update was a status call, as opposed to a registration.
    pub is_modified: bool,
}

/// Instances that are not imported, with reasons. Beyond a limit, they are only counted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SkippedInstances {
    /// Keyed by printable instance name.
    reasons: BTreeMap<String, String>,
    overflow: usize,
}

const MAX_REASONS: usize = 1_000;

impl SourceInstance {
    /// Validates an instance as if its client had registered it. The error is its name and the reason.
    pub(crate) fn validate(instance: ListedInstance) -> Result<(InstanceKey, Arc<Self>), (String, String)> {
        let ListedInstance { document, renewed_ms, updated_ms, action, .. } = instance;
        let id = document.effective_id().unwrap_or("?");
        let name = format!("{}({})", printable_name(&document.app.to_uppercase()), printable_name(id));
        let app = document.app.clone();
        let accepted =
            document.into_registration(&app).map_err(|rejection| (name.clone(), rejection.to_string()))?;
        let bytes = stored_size(&accepted.instance);
        if bytes > MAX_INSTANCE_BYTES {
            let reason = format!("its document is {bytes} bytes; the limit is {MAX_INSTANCE_BYTES}");
            return Err((name, reason));
        }
        let overridden = Some(accepted.instance.overridden_status);
        let registration = Registration {
            status: accepted.instance.status,
            overridden: overridden.filter(|status| *status != Status::Unknown),
            override_origin: None,
            client_dirty_ms: None,
            lost_address: false,
            reported: None,
            drained: false,
            last_dirty_ms: accepted.last_dirty_ms.unwrap_or(0),
            last_updated_ms: updated_ms,
            action: Action::Added,
            lease: Lease {
                duration_ms: u64::from(accepted.instance.duration_secs) * 1000,
                registered_ms: 0,
                renewed_ms,
                evicted_ms: 0,
                service_up_ms: 0,
                renew_seq: 0,
                heartbeat: None,
                has_returned: false,
                had_renewed: false,
                mark: None,
                is_direct: false,
                owner: LeaseOwner::Import,
            },
            instance: accepted.instance.into(),
        };
        Ok((accepted.key, Arc::new(Self { registration, is_modified: action == Some(Action::Modified) })))
    }

    pub(crate) fn status(&self) -> Status {
        self.registration.status
    }

    pub(crate) fn last_dirty_ms(&self) -> i64 {
        self.registration.last_dirty_ms
    }

    pub(crate) fn overridden(&self) -> Option<Status> {
        self.registration.overridden
    }

    /// Whether the two are indistinguishable to clients.
    pub(crate) fn is_equivalent(&self, other: &Self) -> bool {
        let visible_fields = |listed: &Self| {
            let Registration { status, overridden, last_dirty_ms, .. } = listed.registration;
            (status, overridden, last_dirty_ms)
        };
        visible_fields(self) == visible_fields(other)
            && self.registration.instance == other.registration.instance
    }

    pub(crate) fn renewal_interval(&self) -> Duration {
        Duration::from_millis(self.registration.lease.duration_ms) / RENEWALS_PER_DURATION
    }
}

/// Parses only the key, for a deleted instance whose other fields may be invalid.
pub(crate) fn key_of(instance: &ListedInstance) -> Option<InstanceKey> {
    let app = AppName::parse(&instance.document.app).ok()?;
    Some(InstanceKey::new(app, InstanceId::parse(instance.document.effective_id()?).ok()?))
}

impl SkippedInstances {
    pub(crate) fn add(&mut self, name: String, reason: String) {
        if self.reasons.len() < MAX_REASONS || self.reasons.contains_key(&name) {
            self.reasons.insert(name, reason);
        } else {
            self.overflow += 1;
        }
    }

    pub(crate) fn add_unreadable(&mut self, unreadable: InvalidInstance) {
        self.add(unreadable.name, unreadable.reason.to_string());
    }

    pub(crate) fn merge(&mut self, others: Self) {
        for (name, reason) in others.reasons {
            self.add(name, reason);
        }
        self.overflow += others.overflow;
    }

    pub(crate) fn count(&self) -> usize {
        self.reasons.len() + self.overflow
    }

    /// Names and reasons, excluding instances beyond the limit.
    pub(crate) fn reasons(&self) -> impl Iterator<Item = (&str, &str)> {
        self.reasons.iter().map(|(name, reason)| (name.as_str(), reason.as_str()))
    }
}
