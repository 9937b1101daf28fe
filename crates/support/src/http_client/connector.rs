//! Opens TCP connections, either directly or through an HTTP proxy's `CONNECT` tunnel.

use std::error::Error;
use std::pin::Pin;
use std::str::FromStr;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::Uri;
use hyper::http::uri::Scheme;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tower::{Service, ServiceExt};

use super::ServerUrl;
use crate::runtime::BoundedResolver;

type BoxError = Box<dyn Error + Send + Sync>;

/// The URL of an HTTP proxy, such as `http://user:password@proxy:3128`. `Debug` omits credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProxyUrl(ServerUrl);

/// The message never echoes the input, which may contain a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "has an invalid proxy_url; use http://HOST:PORT or http://USER:PASSWORD@HOST:PORT, and percent-encode the password"
)]
pub struct ProxyUrlError;

impl FromStr for ProxyUrl {
    type Err = ProxyUrlError;

    fn from_str(text: &str) -> Result<Self, ProxyUrlError> {
        let url = text.parse::<ServerUrl>().ok().filter(|url| !url.is_https() && url.path().is_empty());
        url.map(Self).ok_or(ProxyUrlError)
    }
}

/// The proxy is unreachable, or did not open a tunnel.
#[derive(Debug, thiserror::Error)]
#[error("proxy {proxy} ({source})")]
pub(super) struct ProxyFailure {
    proxy: String,
    source: BoxError,
}

#[derive(Debug, Clone)]
pub(super) struct Connector {
    /// Applies to the TCP connection and the tunnel together.
    timeout: Duration,
    proxy: Option<ProxyUrl>,
    tcp: HttpConnector<BoundedResolver>,
}

impl Connector {
    pub(super) fn new(timeout: Duration, proxy: Option<ProxyUrl>) -> Self {
        let mut tcp = HttpConnector::new_with_resolver(BoundedResolver::default());
        tcp.set_connect_timeout(Some(timeout));
        tcp.enforce_http(false);
        Self { timeout, proxy, tcp }
    }

    async fn connect(self, target: Uri) -> Result<TokioIo<TcpStream>, BoxError> {
        let Some(ProxyUrl(proxy)) = self.proxy else { return Ok(self.tcp.oneshot(target).await?) };
        let mut tunnel = Tunnel::new(proxy.to_string().parse()?, self.tcp);
        if let Some(authorization) = proxy.authorization() {
            tunnel = tunnel.with_auth(authorization.clone());
        }
        // `Tunnel` defaults to port 443, whatever the scheme.
        let target = match target.host() {
            Some(host) if target.port().is_none() && target.scheme() == Some(&Scheme::HTTP) => {
                format!("http://{host}:80").parse()?
            }
            _ => target,
        };
        let source: BoxError = match timeout(self.timeout, tunnel.oneshot(target)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => error.into(),
            Err(elapsed) => elapsed.into(),
        };
        Err(ProxyFailure { proxy: proxy.authority().to_owned(), source }.into())
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<TcpStream>;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, BoxError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, target: Uri) -> Self::Future {
        Box::pin(self.clone().connect(target))
    }
}
