//! A general-purpose HTTP and HTTPS client with connection pooling, per-request timeouts and response size
//! limits.

mod error;
mod server_url;
mod trust;

use std::error::Error;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::{HeaderMap, Method, Response, StatusCode};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::{self, Client};
use hyper_util::rt::TokioExecutor;
use rustls::ClientConfig;
use tokio::time::timeout;

pub use self::error::HttpClientError;
pub use self::server_url::{ServerUrl, ServerUrlError};
use crate::input::gunzip;
use crate::tls;

/// How long [`HttpClient::status`] keeps draining the body after the response headers arrive.
const REST_TIMEOUT: Duration = Duration::from_secs(1);
/// How much of the body [`HttpClient::status`] retains.
const BEGINNING_BYTES: usize = 1024;
const GZIP: HeaderValue = HeaderValue::from_static("gzip");

/// An HTTP client. Clones share the connection pool.
#[derive(Debug, Clone)]
pub struct HttpClient {
    plain: HyperClient,
    /// Initialized on the first HTTPS request, because loading the system's root certificates is slow.
    secured: Arc<OnceLock<HyperClient>>,
    connect_timeout: Duration,
}

type HyperClient = Client<HttpsConnector<HttpConnector>, Full<Bytes>>;

#[derive(Debug, Clone)]
pub struct Request<'u> {
    method: Method,
    url: &'u ServerUrl,
    path: String,
    headers: HeaderMap,
    body: Bytes,
}

/// A fully buffered response with any status code.
#[derive(Debug, Clone)]
pub struct Answer {
    pub status: StatusCode,
    pub headers: HeaderMap,
    /// The body, decompressed if it was gzipped.
    pub body: Bytes,
}

/// A response's status and headers, plus the first bytes of its body.
#[derive(Debug, Clone)]
pub struct Head {
    pub status: StatusCode,
    pub headers: HeaderMap,
    /// The first bytes of the body, not decompressed.
    pub beginning: Vec<u8>,
}

impl<'u> Request<'u> {
    /// Creates a request for `path`, relative to `url`. The path must start with a slash and may have a
    /// query.
    pub fn new(method: Method, url: &'u ServerUrl, path: impl Into<String>) -> Self {
        let mut headers = HeaderMap::new();
        if let Some(authorization) = url.authorization() {
            headers.insert(header::AUTHORIZATION, authorization.clone());
        }
        Self { method, url, path: path.into(), headers, body: Bytes::new() }
    }

    #[must_use]
    pub fn header(mut self, name: HeaderName, value: &'static str) -> Self {
        self.headers.insert(name, HeaderValue::from_static(value));
        self
    }

    /// Adds a header whose value is computed at runtime.
    #[must_use]
    pub fn with_header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.insert(name, value);
        self
    }

    #[must_use]
    pub fn body(mut self, content_type: &'static str, body: impl Into<Bytes>) -> Self {
        self.body = body.into();
        self.header(header::CONTENT_TYPE, content_type)
    }

    #[must_use]
    pub fn accept_gzip(mut self) -> Self {
        self.headers.insert(header::ACCEPT_ENCODING, GZIP);
        self
    }
}

impl HttpClient {
    /// Creates a client that trusts the CAs in `ca_file`, or the system's root certificates if it is `None`.
    pub fn new(ca_file: Option<&Path>, connect_timeout: Duration) -> Result<Self, HttpClientError> {
        let plain = hyper_client(trust::no_authorities()?, connect_timeout);
        let secured = match ca_file {
            Some(ca_file) => OnceLock::from(hyper_client(trust::authorities_in(ca_file)?, connect_timeout)),
            None => OnceLock::new(),
        };
        Ok(Self { plain, secured: Arc::new(secured), connect_timeout })
    }

    /// Creates a client that skips certificate verification. Meant for servers on this host, whose
    /// certificates only cover their external names.
    pub fn without_verification(connect_timeout: Duration) -> Result<Self, HttpClientError> {
        let client = hyper_client(trust::any_certificate()?, connect_timeout);
        Ok(Self { plain: client.clone(), secured: Arc::new(OnceLock::from(client)), connect_timeout })
    }

    /// Eagerly loads the system's root certificates if any of `urls` needs them, so that the cost and any
    /// error do not fall on the first request.
    pub fn prepare(&self, urls: &[ServerUrl]) -> Result<(), HttpClientError> {
        urls.iter().try_for_each(|url| self.hyper_client(url).map(drop))
    }

    /// Sends a request and reads the full response within `time_limit`. `max_bytes` limits the body both
    /// before and after decompression. An HTTP error status is returned as `Ok`.
    pub async fn send(
        &self,
        request: Request<'_>,
        patience: Duration,
        max_bytes: usize,
    ) -> Result<Answer, HttpClientError> {
        let url = request.url;
        let exchange = async { read_answer(url, self.start(request).await?, max_bytes).await };
        let late = |_| HttpClientError::Timeout { authority: url.authority().to_owned(), patience };
        timeout(patience, exchange).await.map_err(late)?
    }

    /// Sends a request and returns the response status and headers, which must arrive within `time_limit`. Up
    /// to `max_bytes` of the body are drained so that the connection can be reused. An HTTP error status is
    /// returned as `Ok`.
    pub async fn status(
        &self,
        request: Request<'_>,
        patience: Duration,
        max_bytes: usize,
    ) -> Result<Head, HttpClientError> {
        let url = request.url;
        let late = |_| HttpClientError::Timeout { authority: url.authority().to_owned(), patience };
        let response = timeout(patience, self.start(request)).await.map_err(late)??;
        let (head, mut body) = response.into_parts();
        let (mut beginning, mut length) = (Vec::new(), 0);
        let reading = async {
            while length <= max_bytes
                && let Some(Ok(frame)) = body.frame().await
            {
                let data = frame.into_data().unwrap_or_default();
                length += data.len();
                beginning.extend(data.iter().take(BEGINNING_BYTES - beginning.len()));
            }
        };
        // An oversized, slow or truncated body does not invalidate the status.
        drop(timeout(REST_TIMEOUT, reading).await);
        Ok(Head { status: head.status, headers: head.headers, beginning })
    }

    /// Sends a request and returns as soon as the response headers arrive, with no timeout. Use this to
    /// stream bodies that do not fit in memory. An HTTP error status is returned as `Ok`.
    pub async fn start(&self, request: Request<'_>) -> Result<Response<Incoming>, HttpClientError> {
        let Request { method, url, path, headers, body } = request;
        let authority = || url.authority().to_owned();
        let mut written = hyper::Request::builder()
            .method(method)
            .uri(format!("{url}{path}"))
            .body(Full::new(body))
            .map_err(|source| HttpClientError::Request { authority: authority(), source })?;
        *written.headers_mut() = headers;
        self.hyper_client(url)?.request(written).await.map_err(|source| no_answer(authority(), source))
    }

    fn hyper_client(&self, url: &ServerUrl) -> Result<&HyperClient, HttpClientError> {
        if !url.is_https() {
            return Ok(&self.plain);
        }
        if let Some(secured) = self.secured.get() {
            return Ok(secured);
        }
        let config = trust::system_authorities()?;
        Ok(self.secured.get_or_init(|| hyper_client(config, self.connect_timeout)))
    }
}

/// Maps a transport error to the most specific [`HttpClientError`].
fn no_answer(authority: String, source: legacy::Error) -> HttpClientError {
    if tls::is_without_tls(&source) {
        return HttpClientError::NotHttps { authority };
    }
    if let Some(problem) = tls::outdated_certificate(&source) {
        return HttpClientError::OutdatedCertificate { authority, problem, source };
    }
    if matches!(tls::tls_error(&source), Some(rustls::Error::InvalidCertificate(_))) {
        return HttpClientError::Certificate { authority, source };
    }
    let answer = source.source().and_then(|cause| cause.downcast_ref::<hyper::Error>());
    if answer.is_some_and(hyper::Error::is_parse) {
        return HttpClientError::NotHttp { authority, source };
    }
    if source.is_connect() {
        return HttpClientError::Connect { authority, source };
    }
    HttpClientError::Broken { authority, source: source.into() }
}

/// Buffers a response body. Fails if it is truncated, or exceeds `max_bytes` before or after decompression.
pub async fn read_answer(
    url: &ServerUrl,
    response: Response<Incoming>,
    max_bytes: usize,
) -> Result<Answer, HttpClientError> {
    let authority = || url.authority().to_owned();
    let too_large = || HttpClientError::TooLarge { authority: authority(), max_bytes };
    let (head, body) = response.into_parts();
    let body = Limited::new(body, max_bytes).collect().await.map_err(|error| {
        match error.downcast_ref::<LengthLimitError>() {
            Some(_) => too_large(),
            None => HttpClientError::Broken { authority: authority(), source: error },
        }
    })?;
    let mut body = body.to_bytes();
    // A response without a body can still carry this header.
    if !body.is_empty() && head.headers.get(header::CONTENT_ENCODING) == Some(&GZIP) {
        let damaged = |source| HttpClientError::Gzip { authority: authority(), source };
        body = gunzip(&body, max_bytes).map_err(damaged)?.ok_or_else(too_large)?;
    }
    Ok(Answer { status: head.status, headers: head.headers, body })
}

fn hyper_client(trust: ClientConfig, connect_timeout: Duration) -> HyperClient {
    let mut connector = HttpConnector::new();
    connector.set_connect_timeout(Some(connect_timeout));
    connector.enforce_http(false);
    let builder = HttpsConnectorBuilder::new().with_tls_config(trust).https_or_http().enable_http1();
    Client::builder(TokioExecutor::new()).build(builder.wrap_connector(connector))
}

#[cfg(test)]
mod tests;
