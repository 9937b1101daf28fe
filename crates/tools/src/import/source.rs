//! Reads the full registry and the delta from a Eureka server.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::{Method, StatusCode, header};
use rs_registry_core::eureka::{
    DecodeError, ListedInstance, MAX_APPLICATIONS_BYTES, StatusCounts, decode_applications,
};
use rs_registry_core::registry::{Action, Key};
use rs_registry_support::http_client::{Answer, HttpClient, HttpClientError, Request, ServerUrl};
use rs_registry_support::runtime::blocking;

use super::listed::{Listed, Skipped, key_of};

/// Long enough to download a full registry.
const ANSWER_PATIENCE: Duration = Duration::from_secs(60);

/// A Eureka server to import from.
#[derive(Debug, Clone)]
pub struct Source {
    client: HttpClient,
    url: ServerUrl,
}

/// A decoded full registry or delta.
#[derive(Debug, Default)]
pub struct Reading {
    pub listed: Vec<(Key, Arc<Listed>)>,
    /// Instances that a delta reports as deregistered.
    pub deleted: Vec<Key>,
    pub skipped: Skipped,
    /// The server's instance counts by status, if it reports them.
    pub counts: Option<StatusCounts>,
}

impl Reading {
    /// Adds the instance, or records why it cannot be registered.
    pub(super) fn add(&mut self, instance: ListedInstance) {
        match Listed::check(instance) {
            Ok(listed) => self.listed.push(listed),
            Err((name, reason)) => self.skipped.add(name, reason),
        }
    }
}

/// An error reading a source. Every message names the server.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    #[error(transparent)]
    Exchange(#[from] HttpClientError),
    #[error(
        "{0} returned 401; check the user and password in the URL: http://USER:PASSWORD@HOST:PORT/eureka/"
    )]
    Unauthorized(ServerUrl),
    #[error(
        "{0} returned 403; a standalone Netflix server does this for five minutes after startup; otherwise check the user's permissions"
    )]
    Forbidden(ServerUrl),
    #[error(
        "{0}/apps/ does not exist; use the service URL configured in clients, such as http://HOST:8761/eureka/"
    )]
    NotFound(ServerUrl),
    #[error("{url} returned {status}")]
    Status { url: ServerUrl, status: StatusCode },
    #[error("the response from {url} is not a Eureka registry: {reason}")]
    NoRegistry { url: ServerUrl, reason: DecodeError },
    #[error("{0} reports instances but lists none; try again")]
    Contradiction(ServerUrl),
    #[error("cannot decode the response from {url}: {reason}")]
    Reader { url: ServerUrl, reason: std::io::Error },
}

impl Source {
    /// `url` must include the API path, such as `/eureka`.
    pub fn new(client: HttpClient, url: ServerUrl) -> Self {
        Self { client, url }
    }

    pub fn url(&self) -> &ServerUrl {
        &self.url
    }

    /// Reads the full registry.
    pub async fn read(&self) -> Result<Reading, SourceError> {
        let answer = self.get("/apps/").await?;
        match answer.status {
            StatusCode::OK => {}
            status => return Err(self.refusal(status)),
        }
        let reading = self.decode(answer.body, whole).await?;
        let claims_some = reading.counts.is_some_and(|counts| counts.total() > 0);
        if claims_some && reading.listed.is_empty() && reading.skipped.count() == 0 {
            return Err(SourceError::Contradiction(self.url.clone()));
        }
        Ok(reading)
    }

    /// Reads recent changes. Returns `None` if the server does not serve a delta.
    pub async fn read_delta(&self) -> Result<Option<Reading>, SourceError> {
        let answer = self.get("/apps/delta").await?;
        match answer.status {
            // Eureka clients also treat an empty body as no delta.
            StatusCode::OK if answer.body.is_empty() => Ok(None),
            StatusCode::OK => self.decode(answer.body, delta).await.map(Some),
            StatusCode::FORBIDDEN
            | StatusCode::NOT_FOUND
            | StatusCode::METHOD_NOT_ALLOWED
            | StatusCode::NOT_IMPLEMENTED => Ok(None),
            status => Err(self.refusal(status)),
        }
    }

    async fn get(&self, path: &str) -> Result<Answer, HttpClientError> {
        let request = Request::new(Method::GET, &self.url, path).header(header::ACCEPT, "application/json");
        self.client.send(request.accept_gzip(), ANSWER_PATIENCE, MAX_APPLICATIONS_BYTES).await
    }

    fn refusal(&self, status: StatusCode) -> SourceError {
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
        decode: fn(&[u8]) -> Result<Reading, DecodeError>,
    ) -> Result<Reading, SourceError> {
        let url = || self.url.clone();
        let decoded = blocking(move || decode(&body)).await;
        let decoded = decoded.map_err(|reason| SourceError::Reader { url: url(), reason })?;
        decoded.map_err(|reason| SourceError::NoRegistry { url: url(), reason })
    }
}

/// Decodes a full registry. Every instance in it exists, regardless of its action type.
pub fn whole(body: &[u8]) -> Result<Reading, DecodeError> {
    reading(body, |_| Some(Action::Added))
}

/// Decodes a delta. Like Eureka clients, ignores instances without a known action type.
pub fn delta(body: &[u8]) -> Result<Reading, DecodeError> {
    reading(body, |action| action)
}

fn reading(body: &[u8], action: fn(Option<Action>) -> Option<Action>) -> Result<Reading, DecodeError> {
    let mut reading = Reading::default();
    let hashcode = decode_applications(body, |instance| match instance {
        Err(unreadable) => reading.skipped.add_unreadable(unreadable),
        Ok(instance) => match action(instance.action) {
            None => {}
            Some(Action::Deleted) => reading.deleted.extend(key_of(&instance)),
            Some(Action::Added | Action::Modified) => reading.add(instance),
        },
    })?;
    reading.counts = hashcode.and_then(|hashcode| hashcode.parse().ok());
    Ok(reading)
}
