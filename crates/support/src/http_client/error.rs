//! HTTP client errors.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use hyper_util::client::legacy;

/// Why a request produced no response. Messages identify the server by host and port, never with credentials.
#[derive(Debug, thiserror::Error)]
pub enum HttpClientError {
    /// The request was not sent.
    #[error("cannot reach {authority}; check that it is running and that the URL is correct")]
    Connect { authority: String, source: legacy::Error },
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
    #[error("no trusted root certificates found on this system; provide the server's CA certificate")]
    NoRoots(#[source] io::Error),
    #[error("TLS setup failed")]
    Tls(#[from] rustls::Error),
}
