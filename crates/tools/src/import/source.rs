//! Reads the full registry and the delta from a Eureka server.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::{Method, StatusCode, header};
use rs_registry_core::eureka::{
    DecodeError, ListedInstance, MAX_APPLICATIONS_BYTES, StatusCounts, decode_applications,
};
use rs_registry_core::registry::{Action, InstanceKey};
use rs_registry_support::http_client::{
    ClientRequest, ClientResponse, HttpClient, HttpClientError, ServerUrl,
};
use rs_registry_support::runtime::blocking;

use super::listed::{SkippedInstances, SourceInstance, key_of};

/// Long enough to download a full registry.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// A Eureka server to import from.
#[derive(Debug, Clone)]
pub(crate) struct ImportSource {
    client: HttpClient,
    url: ServerUrl,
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
        "{0} returned 401; check the user and password in the URL: http://USER:PASSWORD@HOST:PORT/eureka/"
    )]
    Unauthorized(ServerUrl),
    #[error(
        "{0} returned 403; a standalone Netflix server does this for five minutes after startup; otherwise \
         check the user's permissions"
    )]
    Forbidden(ServerUrl),
    #[error(
        "{0}/apps/ does not exist; use the service URL configured in clients, such as \
         http://HOST:8761/eureka/"
    )]
    NotFound(ServerUrl),
    #[error("{url} returned {status}")]
    Status { url: ServerUrl, status: StatusCode },
    #[error("the response from {url} is not a Eureka registry: {reason}")]
    InvalidResponse { url: ServerUrl, reason: DecodeError },
    #[error("{0} reports instances but lists none; try again")]
    InconsistentCounts(ServerUrl),
    #[error("cannot decode the response from {url}: {reason}")]
    DecodeTask { url: ServerUrl, reason: std::io::Error },
}

impl ImportSource {
    /// `url` must include the API path, such as `/eureka`.
    pub(crate) fn new(client: HttpClient, url: ServerUrl) -> Self {
        Self { client, url }
    }

    pub(crate) fn url(&self) -> &ServerUrl {
        &self.url
    }

    /// Reads the full registry.
    pub(crate) async fn read(&self) -> Result<SourceListing, SourceError> {
        let response = self.get("/apps/").await?;
        match response.status {
            StatusCode::OK => {}
            status => return Err(self.status_error(status)),
        }
        let listing = self.decode(response.body, decode_full).await?;
        let reports_instances = listing.counts.is_some_and(|counts| counts.total() > 0);
        if reports_instances && listing.listed.is_empty() && listing.skipped.count() == 0 {
            return Err(SourceError::InconsistentCounts(self.url.clone()));
        }
        Ok(listing)
    }

    /// Reads recent changes. Returns `None` if the server does not serve a delta.
    pub(crate) async fn read_delta(&self) -> Result<Option<SourceListing>, SourceError> {
        let response = self.get("/apps/delta").await?;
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

    async fn get(&self, path: &str) -> Result<ClientResponse, HttpClientError> {
        let request =
            ClientRequest::new(Method::GET, &self.url, path).header(header::ACCEPT, "application/json");
        self.client.send(request.accept_gzip(), REQUEST_TIMEOUT, MAX_APPLICATIONS_BYTES).await
    }

    fn status_error(&self, status: StatusCode) -> SourceError {
        let url = self.url.clone();
        match status {
            StatusCode::UNAUTHORIZED => SourceError::Unauthorized(url),
            StatusCode::FORBIDDEN => SourceError::Forbidden(url),
            StatusCode::NOT_FOUND => SourceError::NotFound(url),
            status => SourceError::Status { url, status },
        }
    }

    async fn decode(
        &self,
        body: Bytes,
        decode: fn(&[u8]) -> Result<SourceListing, DecodeError>,
    ) -> Result<SourceListing, SourceError> {
        let url = || self.url.clone();
        let decoded = blocking(move || decode(&body)).await;
        let decoded = decoded.map_err(|reason| SourceError::DecodeTask { url: url(), reason })?;
        decoded.map_err(|reason| SourceError::InvalidResponse { url: url(), reason })
    }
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
