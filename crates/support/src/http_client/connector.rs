//! Opens TCP connections, either directly or through an HTTP proxy. Only HTTPS uses a `CONNECT` tunnel, because many
//! proxies allow those only to port 443.

use std::error::Error;
use std::io;
use std::pin::Pin;
use std::str::FromStr;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::Uri;
use hyper::header::HeaderValue;
use hyper::http::uri::Scheme;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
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

    /// The credentials that each plaintext request must carry.
    pub(super) fn proxy_authorization(&self) -> Option<&HeaderValue> {
        self.proxy.as_ref()?.0.authorization()
    }

    async fn connect(self, target: Uri) -> Result<OpenConnection, BoxError> {
        let Some(ProxyUrl(proxy)) = self.proxy else {
            return Ok(OpenConnection { stream: self.tcp.oneshot(target).await?, is_proxy: false });
        };
        let is_proxy = target.scheme() == Some(&Scheme::HTTP);
        let open = async {
            let proxy_uri = proxy.to_string().parse()?;
            if is_proxy {
                return Ok(self.tcp.oneshot(proxy_uri).await?);
            }
            let mut tunnel = Tunnel::new(proxy_uri, self.tcp);
            if let Some(authorization) = proxy.authorization() {
                tunnel = tunnel.with_auth(authorization.clone());
            }
            tunnel.oneshot(target).await.map_err(BoxError::from)
        };
        let source = match timeout(self.timeout, open).await {
            Ok(Ok(stream)) => return Ok(OpenConnection { stream, is_proxy }),
            Ok(Err(error)) => error,
            Err(elapsed) => elapsed.into(),
        };
        Err(ProxyFailure { proxy: proxy.authority().to_owned(), source }.into())
    }
}

impl Service<Uri> for Connector {
    type Response = OpenConnection;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, BoxError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, target: Uri) -> Self::Future {
        Box::pin(self.clone().connect(target))
    }
}

#[derive(Debug)]
pub(super) struct OpenConnection {
    stream: TokioIo<TcpStream>,
    /// Makes hyper send the whole URL in the request line.
    is_proxy: bool,
}

impl Connection for OpenConnection {
    fn connected(&self) -> Connected {
        self.stream.connected().proxy(self.is_proxy)
    }
}

impl Read for OpenConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl Write for OpenConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
