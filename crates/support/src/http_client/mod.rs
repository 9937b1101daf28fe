//! A general-purpose HTTP and HTTPS client with connection pooling, per-request timeouts and response size
//! limits.

mod connector;
mod server_url;

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::{HeaderMap, Method, Response, StatusCode};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::{self, Client};
use hyper_util::rt::TokioExecutor;
use rustls::client::WantsClientCert;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    ClientConfig, ConfigBuilder, DigitallySignedStruct, RootCertStore, SignatureScheme, WantsVerifier,
};
use tokio::time::timeout;

use self::connector::{Connector, ProxyFailure};
pub use self::connector::{ProxyUrl, ProxyUrlError};
pub use self::server_url::{ServerUrl, ServerUrlError};
use crate::input::{FileReadError, MAX_FILE_BYTES, Reloading, gunzip, read_file};
use crate::tls::crypto_provider;
use crate::tls::{self, CertKeyFiles};

/// How long [`HttpClient::status`] keeps draining the body after the response headers arrive.
const BODY_DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// How much of the body [`HttpClient::status`] retains.
const BODY_PREFIX_BYTES: usize = 1024;
/// Some firewalls and identity providers reject requests without one.
const USER_AGENT: HeaderValue = HeaderValue::from_static(concat!("rs-registry/", env!("CARGO_PKG_VERSION")));
const GZIP: HeaderValue = HeaderValue::from_static("gzip");

/// An HTTP client. Clones share the connection pool.
#[derive(Debug, Clone)]
pub struct HttpClient {
    plain: HyperClient,
    /// Initialized on the first HTTPS request, because loading the system's root certificates is slow.
    https: Arc<OnceLock<Reloading<HyperClient>>>,
    connector: Connector,
    has_certificate: bool,
}

type HyperClient = Client<HttpsConnector<Connector>, Full<Bytes>>;

#[derive(Debug, Clone)]
pub struct ClientRequest<'u> {
    method: Method,
    url: &'u ServerUrl,
    path: String,
    headers: HeaderMap,
    body: Bytes,
}

/// A fully buffered response with any status code.
#[derive(Debug, Clone)]
pub struct ClientResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    /// The body, decompressed if it was gzipped.
    pub body: Bytes,
}

/// A response's status and headers, plus the first bytes of its body.
#[derive(Debug, Clone)]
pub struct ResponseHead {
    pub status: StatusCode,
    pub headers: HeaderMap,
    /// The first bytes of the body, not decompressed.
    pub body_prefix: Vec<u8>,
}

impl<'u> ClientRequest<'u> {
    /// Creates a request for `path`, relative to `url`. The path must start with a slash and may have a
    /// query.
    pub fn new(method: Method, url: &'u ServerUrl, path: impl Into<String>) -> Self {
        let mut headers = HeaderMap::from_iter([(header::USER_AGENT, USER_AGENT)]);
        if let Some(authorization) = url.authorization() {
            headers.insert(header::AUTHORIZATION, authorization.clone());
        }
        Self { method, url, path: path.into(), headers, body: Bytes::new() }
    }

    pub fn url(&self) -> &'u ServerUrl {
        self.url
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
    /// `ca_file` is reloaded when it changes, and later requests then use new connections.
    pub fn new(ca_file: Option<&Path>, connect_timeout: Duration) -> Result<Self, HttpClientError> {
        Self::with_proxy(ca_file, connect_timeout, None)
    }

    /// Like [`Self::new`], but sends all requests through `proxy`, which also resolves their hosts.
    pub fn with_proxy(
        ca_file: Option<&Path>,
        connect_timeout: Duration,
        proxy: Option<ProxyUrl>,
    ) -> Result<Self, HttpClientError> {
        let connector = Connector::new(connect_timeout, proxy);
        let plain = hyper_client(without_roots()?, &connector);
        let https = match ca_file {
            Some(ca_file) => OnceLock::from(from_files(Some(ca_file), None, connector.clone())?),
            None => OnceLock::new(),
        };
        Ok(Self { plain, https: Arc::new(https), connector, has_certificate: false })
    }

    /// Like [`Self::new`], but presents `certificate` to servers that request one, and reloads it too.
    pub fn with_certificate(
        ca_file: Option<&Path>,
        certificate: CertKeyFiles,
        connect_timeout: Duration,
    ) -> Result<Self, HttpClientError> {
        let client = Self::new(None, connect_timeout)?;
        let https = OnceLock::from(from_files(ca_file, Some(certificate), client.connector.clone())?);
        Ok(Self { https: Arc::new(https), has_certificate: true, ..client })
    }

    pub fn has_certificate(&self) -> bool {
        self.has_certificate
    }

    /// Creates a client that skips certificate verification. Meant for servers on this host, whose
    /// certificates only cover their external names.
    pub fn without_verification(connect_timeout: Duration) -> Result<Self, HttpClientError> {
        let connector = Connector::new(connect_timeout, None);
        let client = hyper_client(insecure_skip_verify()?, &connector);
        let https = OnceLock::from(Reloading::fixed(client.clone()));
        Ok(Self { plain: client, https: Arc::new(https), connector, has_certificate: false })
    }

    /// Eagerly loads the system's root certificates if any of `urls` needs them, so that the cost and any
    /// error do not fall on the first request.
    pub fn preload_roots(&self, urls: &[ServerUrl]) -> Result<(), HttpClientError> {
        urls.iter().try_for_each(|url| self.https_client(url).map(drop))
    }

    /// Sends a request and reads the full response within `time_limit`. `max_bytes` limits the body both
    /// before and after decompression. An HTTP error status is returned as `Ok`.
    pub async fn send(
        &self,
        request: ClientRequest<'_>,
        time_limit: Duration,
        max_bytes: usize,
    ) -> Result<ClientResponse, HttpClientError> {
        let url = request.url;
        let exchange = async { read_response(url, self.start(request).await?, max_bytes).await };
        let timed_out = |_| HttpClientError::Timeout { authority: url.authority().to_owned(), time_limit };
        timeout(time_limit, exchange).await.map_err(timed_out)?
    }

    /// Sends a request and returns the response status and headers, which must arrive within `time_limit`. Up
    /// to `max_bytes` of the body are drained so that the connection can be reused. An HTTP error status is
    /// returned as `Ok`.
    pub async fn status(
        &self,
        request: ClientRequest<'_>,
        time_limit: Duration,
        max_bytes: usize,
    ) -> Result<ResponseHead, HttpClientError> {
        let url = request.url;
        let timed_out = |_| HttpClientError::Timeout { authority: url.authority().to_owned(), time_limit };
        let response = timeout(time_limit, self.start(request)).await.map_err(timed_out)??;
        let (head, mut body) = response.into_parts();
        let (mut body_prefix, mut length) = (Vec::new(), 0);
        let drain_body = async {
            while length <= max_bytes
                && let Some(Ok(frame)) = body.frame().await
            {
                let data = frame.into_data().unwrap_or_default();
                length += data.len();
                body_prefix.extend(data.iter().take(BODY_PREFIX_BYTES - body_prefix.len()));
            }
        };
        // An oversized, slow or truncated body does not invalidate the status.
        drop(timeout(BODY_DRAIN_TIMEOUT, drain_body).await);
        Ok(ResponseHead { status: head.status, headers: head.headers, body_prefix })
    }

    /// Sends a request and returns as soon as the response headers arrive, with no timeout. Use this to
    /// stream bodies that do not fit in memory. An HTTP error status is returned as `Ok`.
    pub async fn start(&self, request: ClientRequest<'_>) -> Result<Response<Incoming>, HttpClientError> {
        let ClientRequest { method, url, path, headers, body } = request;
        let authority = || url.authority().to_owned();
        let mut outgoing = hyper::Request::builder()
            .method(method)
            .uri(format!("{url}{path}"))
            .body(Full::new(body))
            .map_err(|source| HttpClientError::Request { authority: authority(), source })?;
        *outgoing.headers_mut() = headers;
        if !url.is_https()
            && let Some(credentials) = self.connector.proxy_authorization()
        {
            outgoing.headers_mut().insert(header::PROXY_AUTHORIZATION, credentials.clone());
        }
        let response = self.https_client(url)?.as_deref().unwrap_or(&self.plain).request(outgoing);
        response.await.map_err(|source| classify_error(authority(), source))
    }

    /// Returns `None` for a plaintext URL.
    fn https_client(&self, url: &ServerUrl) -> Result<Option<Arc<HyperClient>>, HttpClientError> {
        if !url.is_https() {
            return Ok(None);
        }
        if let Some(https) = self.https.get() {
            return Ok(Some(https.current()));
        }
        let client = hyper_client(from_system_roots()?, &self.connector);
        Ok(Some(self.https.get_or_init(|| Reloading::fixed(client)).current()))
    }
}

/// Maps a transport error to the most specific [`HttpClientError`].
fn classify_error(authority: String, source: legacy::Error) -> HttpClientError {
    if let Some(failure) = source.source().and_then(|cause| cause.downcast_ref::<ProxyFailure>()) {
        return HttpClientError::Proxy { authority, problem: failure.to_string(), source };
    }
    if tls::is_plaintext_peer(&source) {
        return HttpClientError::NotHttps { authority };
    }
    if let Some(problem) = tls::describe_certificate_error(&source) {
        return HttpClientError::CertificateValidity { authority, problem, source };
    }
    if matches!(tls::tls_error(&source), Some(rustls::Error::InvalidCertificate(_))) {
        return HttpClientError::Certificate { authority, source };
    }
    let hyper_error = source.source().and_then(|cause| cause.downcast_ref::<hyper::Error>());
    if hyper_error.is_some_and(hyper::Error::is_parse) {
        return HttpClientError::NotHttp { authority, source };
    }
    if source.is_connect() {
        return HttpClientError::Connect { authority, source: RootCause::of(&source) };
    }
    HttpClientError::ConnectionClosed { authority, source: source.into() }
}

/// Buffers a response body. Fails if it is truncated, or exceeds `max_bytes` before or after decompression.
pub async fn read_response(
    url: &ServerUrl,
    response: Response<Incoming>,
    max_bytes: usize,
) -> Result<ClientResponse, HttpClientError> {
    let authority = || url.authority().to_owned();
    let too_large = || HttpClientError::TooLarge { authority: authority(), max_bytes };
    let (head, body) = response.into_parts();
    let body = Limited::new(body, max_bytes).collect().await.map_err(|error| {
        match error.downcast_ref::<LengthLimitError>() {
            Some(_) => too_large(),
            None => HttpClientError::ConnectionClosed { authority: authority(), source: error },
        }
    })?;
    let mut body = body.to_bytes();
    // A response without a body can still carry this header.
    if !body.is_empty() && head.headers.get(header::CONTENT_ENCODING) == Some(&GZIP) {
        let invalid_gzip = |source| HttpClientError::Gzip { authority: authority(), source };
        body = gunzip(&body, max_bytes).map_err(invalid_gzip)?.ok_or_else(too_large)?;
    }
    Ok(ClientResponse { status: head.status, headers: head.headers, body })
}

fn hyper_client(trust: ClientConfig, connector: &Connector) -> HyperClient {
    let builder = HttpsConnectorBuilder::new().with_tls_config(trust).https_or_http().enable_http1();
    Client::builder(TokioExecutor::new()).build(builder.wrap_connector(connector.clone()))
}

/// The innermost cause of a failed connection. hyper's layers around it each repeat that connecting failed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct RootCause(String);

impl RootCause {
    fn of(mut error: &(dyn std::error::Error + 'static)) -> Self {
        while let Some(source) = error.source() {
            error = source;
        }
        Self(error.to_string())
    }
}

/// Why a request produced no response. Messages identify the server by host and port, never with credentials.
#[derive(Debug, thiserror::Error)]
pub enum HttpClientError {
    /// The request was not sent.
    #[error("cannot reach {authority}; check that it is running and that the URL is correct")]
    Connect { authority: String, source: RootCause },
    /// The request was not sent.
    #[error(
        "cannot reach {authority} through {problem}; check proxy_url, its credentials, and that the proxy allows CONNECT to this port"
    )]
    Proxy { authority: String, problem: String, source: legacy::Error },
    /// The request was not sent: the server does not speak TLS.
    #[error("{authority} speaks HTTP, not HTTPS; use http:// in its URL")]
    NotHttps { authority: String },
    /// The request was not sent.
    #[error(
        "the certificate of {authority} failed TLS verification; use a host name that it covers, and \
         provide the CA certificate"
    )]
    Certificate { authority: String, source: legacy::Error },
    /// The request was not sent. `problem` includes the suggested fix.
    #[error("the certificate of {authority} {problem}")]
    CertificateValidity { authority: String, problem: String, source: legacy::Error },
    #[error("{authority} did not send an HTTP response; if it speaks HTTPS, use https:// in its URL")]
    NotHttp { authority: String, source: legacy::Error },
    #[error("{authority} did not respond within {} s", time_limit.as_secs_f32())]
    Timeout { authority: String, time_limit: Duration },
    #[error("response from {authority} exceeds {max_bytes} bytes")]
    TooLarge { authority: String, max_bytes: usize },
    #[error("{authority} closed the connection before the response was complete; try again")]
    ConnectionClosed { authority: String, source: Box<dyn std::error::Error + Send + Sync> },
    #[error("{authority} sent an invalid gzip response; check whether a proxy is modifying responses")]
    Gzip { authority: String, source: io::Error },
    #[error("cannot build the request to {authority}")]
    Request { authority: String, source: hyper::http::Error },
    #[error("cannot read CA file {}", file.display())]
    CaFile { file: PathBuf, source: io::Error },
    #[error("invalid CA file")]
    InvalidCaFile(#[source] anyhow::Error),
    #[error("cannot load the client certificate")]
    ClientCertificate(#[source] anyhow::Error),
    #[error("no trusted root certificates found on this system; provide the server's CA certificate")]
    NoRoots(#[source] io::Error),
    #[error("TLS setup failed")]
    Tls(#[from] rustls::Error),
}

/// Trusts the CA certificates in `ca_file`, or else the system's, and presents `certificate`. A reload replaces the
/// connection pool and the TLS session cache too, so that no connection outlives the files that it was made with.
fn from_files(
    ca_file: Option<&Path>,
    certificate: Option<CertKeyFiles>,
    connector: Connector,
) -> Result<Reloading<HyperClient>, HttpClientError> {
    let name = if certificate.is_some() { "TLS files" } else { "CA file" };
    let pair = certificate.iter().flat_map(|files| [files.cert_file.clone(), files.key_file.clone()]);
    let trusted = ca_file.map(Path::to_owned);
    let files = pair.chain(trusted.clone()).collect();
    let client = Reloading::new(name, files, MAX_FILE_BYTES, move |contents| {
        let builder = match trusted.as_ref().zip(contents.last()) {
            Some((file, roots)) => trusting(file, roots)?,
            None => trusting_system()?,
        };
        let config = match (&certificate, contents) {
            (Some(files), [certs, key, ..]) => {
                let pair = files.parse(certs, key)?;
                builder.with_client_auth_cert(pair.certs, pair.key).map_err(|error| files.mismatch(&error))?
            }
            _ => without_client_cert(builder),
        };
        Ok(hyper_client(config, &connector))
    });
    client.map_err(|error| match error.downcast() {
        Ok(FileReadError { file, source }) if Some(&*file) == ca_file => {
            HttpClientError::CaFile { file, source }
        }
        Ok(error) => HttpClientError::ClientCertificate(error.into()),
        Err(error) => error.downcast().unwrap_or_else(HttpClientError::ClientCertificate),
    })
}

/// The TLS settings for callers that make their own connections. Trusts the CA certificates in `ca_file`, or else
/// the system's.
pub fn tls_config(ca_file: Option<&Path>) -> Result<ClientConfig, HttpClientError> {
    let Some(file) = ca_file else { return from_system_roots() };
    let unreadable = |source| HttpClientError::CaFile { file: file.to_owned(), source };
    Ok(without_client_cert(trusting(file, &read_file(file, MAX_FILE_BYTES).map_err(unreadable)?)?))
}

fn trusting(
    ca_file: &Path,
    contents: &[u8],
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, HttpClientError> {
    let verifier = tls::CaVerifier::parse(ca_file, contents).map_err(HttpClientError::InvalidCaFile)?;
    Ok(builder()?.dangerous().with_custom_certificate_verifier(Arc::new(verifier)))
}

fn trusting_system() -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, HttpClientError> {
    let verifier = tls::CaVerifier::from_system().map_err(HttpClientError::NoRoots)?;
    Ok(builder()?.dangerous().with_custom_certificate_verifier(Arc::new(verifier)))
}

/// Trusts the system's root certificates.
pub(crate) fn from_system_roots() -> Result<ClientConfig, HttpClientError> {
    Ok(without_client_cert(trusting_system()?))
}

/// An empty trust store, for the client that only makes plaintext connections.
pub(crate) fn without_roots() -> Result<ClientConfig, HttpClientError> {
    Ok(without_client_cert(builder()?.with_root_certificates(RootCertStore::empty())))
}

/// Accepts any server certificate. Handshake signatures are still verified.
pub(crate) fn insecure_skip_verify() -> Result<ClientConfig, HttpClientError> {
    let verifier = NoServerCertVerifier(crypto_provider().signature_verification_algorithms);
    Ok(without_client_cert(builder()?.dangerous().with_custom_certificate_verifier(Arc::new(verifier))))
}

#[derive(Debug)]
struct NoServerCertVerifier(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for NoServerCertVerifier {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

fn builder() -> Result<ConfigBuilder<ClientConfig, WantsVerifier>, HttpClientError> {
    let builder = ClientConfig::builder_with_provider(Arc::new(crypto_provider()));
    Ok(builder.with_safe_default_protocol_versions()?)
}

fn without_client_cert(builder: ConfigBuilder<ClientConfig, WantsClientCert>) -> ClientConfig {
    builder.with_no_client_auth()
}

#[cfg(test)]
mod tests;
