//! Binds the node's listening sockets.

use std::net::SocketAddr;

use anyhow::Context;
use tokio::net::TcpListener;

use crate::config::Config;
use crate::dns;

pub(crate) async fn listen(addr: SocketAddr) -> anyhow::Result<TcpListener> {
    TcpListener::bind(addr)
        .await
        .with_context(|| format!("cannot listen on {addr}; is another process using the port?"))
}

/// Binds `dns_addr` if it is set.
pub(crate) async fn listen_for_dns(config: &Config) -> anyhow::Result<Option<dns::DnsSockets>> {
    let Some(addr) = config.dns_addr else { return Ok(None) };
    let bound = dns::DnsSockets::bind(addr).await;
    let message = || format!("dns_addr: cannot listen on {addr}; is another DNS server using the port?");
    bound.map(Some).with_context(message)
}

/// The address to bind for peer traffic: `peer_listen_addr` if set, otherwise the resolved `peer_addr`.
pub(crate) async fn peer_listen_addr(config: &Config) -> anyhow::Result<SocketAddr> {
    if let Some(addr) = config.peer_listen_addr {
        return Ok(addr);
    }
    let addr = config.peer_addr.to_string();
    let mut resolved = tokio::net::lookup_host(&addr).await.with_context(|| {
        format!("cannot resolve peer_addr {addr}; set peer_listen_addr if the name does not resolve yet")
    })?;
    resolved.next().with_context(|| format!("peer_addr {addr} did not resolve to any address"))
}
