//! The servers under test and their resolved addresses.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use rs_registry_support::http_client::ServerUrl;

use super::connection::{BenchConnection, ResponseSummary};
use super::request;

/// A server whose host name was resolved.
#[derive(Debug, Clone)]
pub(crate) struct BenchTarget {
    url: ServerUrl,
    /// Tried in this order.
    addrs: Vec<SocketAddr>,
}

/// The usual base path of the Eureka API.
const API_PATH: &str = "/eureka";

impl BenchTarget {
    /// Resolves the host name. If the URL has no path, probes whether the Eureka API is at the root or under
    /// `/eureka`.
    pub(crate) async fn resolve(url: ServerUrl) -> io::Result<Self> {
        let addrs: Vec<SocketAddr> = tokio::net::lookup_host(url.host_and_port()).await?.collect();
        if addrs.is_empty() {
            return Err(io::Error::other("the host name resolved to no addresses"));
        }
        let target = Self { url, addrs };
        if !target.prefix().is_empty() {
            return Ok(target);
        }
        let mut connection = BenchConnection::new(Arc::new(target.clone()));
        match connection.exchange(&request::delta(&target, true)).await {
            Ok(ResponseSummary { status: 404, .. }) => {
                Ok(Self { url: target.url.with_path(API_PATH), addrs: target.addrs })
            }
            // If the server is unreachable, registration reports the error.
            Ok(_) | Err(_) => Ok(target),
        }
    }

    pub(crate) fn addrs(&self) -> &[SocketAddr] {
        &self.addrs
    }

    /// The URL without user and password.
    pub(crate) fn url(&self) -> String {
        self.url.to_string()
    }

    /// Host and port, for the `Host` header.
    pub(crate) fn authority(&self) -> &str {
        self.url.authority()
    }

    /// The path before `/apps`.
    pub(crate) fn prefix(&self) -> &str {
        self.url.path()
    }

    /// The value of the `Authorization` header.
    pub(crate) fn authorization(&self) -> Option<&str> {
        self.url.authorization()?.to_str().ok()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// The prefix discovered for a server that serves the API only under `api`.
    async fn discovered_prefix(api: &'static str, path: &str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}{path}", listener.local_addr().expect("an address"));
        let server = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.expect("a connection");
            let mut request = vec![0; 1024];
            let read = stream.read(&mut request).await.expect("a request");
            let is_api = request[..read].starts_with(format!("GET {api}/apps/delta ").as_bytes());
            let status = if is_api { "200 OK" } else { "404 Not Found" };
            let response = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n");
            stream.write_all(response.as_bytes()).await.expect("write response");
        });
        let target = BenchTarget::resolve(url.parse().expect("a URL")).await.expect("an address");
        server.abort();
        target.prefix().to_owned()
    }

    #[tokio::test]
    async fn api_path_is_discovered_for_a_bare_url() {
        assert_eq!(discovered_prefix("/eureka", "").await, "/eureka");
        assert_eq!(discovered_prefix("", "/").await, "", "a proxy serves the API at the root");
        assert_eq!(discovered_prefix("/eureka/v2", "/eureka/v2/").await, "/eureka/v2");
    }

    #[tokio::test]
    async fn ip_literal_resolves_without_dns() {
        let url = "http://[::1]:8761/eureka".parse().expect("a URL");
        let target = BenchTarget::resolve(url).await.expect("an address");
        assert_eq!(target.addrs(), ["[::1]:8761".parse().expect("an address")]);
        assert_eq!(target.authority(), "[::1]:8761");
    }
}
