//! Finds the address to register when `run` reaches a node over loopback, but callers may be on other machines.
//!
//! Listeners come from the kernel's socket table. Connecting to the machine's own address instead would count as a
//! failed remote login in MySQL.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use anyhow::{Context, bail};
use futures_util::future::join_all;
use rs_registry_support::http_client::ServerUrl;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::instance::{route_source, source_address};
use super::listener::listen_addresses;

/// Reserved for documentation, so only a default route covers them. Nothing is sent there.
const DEFAULT_ROUTE_TARGETS: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::new(203, 0, 113, 1)), IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1))];
const DISCARD_PORT: u16 = 9;
/// Limits a DNS lookup or a loopback connection, which delay the registration.
const STEP_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns `None` if the local node or the service is reachable only over loopback. Both must be running. Fails if
/// nothing shows which of several addresses callers can reach.
pub(super) async fn external_ip(
    local_node: &ServerUrl,
    all_nodes: &[ServerUrl],
    service_port: u16,
) -> anyhow::Result<Option<IpAddr>> {
    let (_, node_port) = local_node.host_and_port();
    if listen_addresses(node_port).await.iter().all(IpAddr::is_loopback) {
        return Ok(None);
    }
    let mut candidates = service_addresses(service_port).await?;
    if candidates.len() <= 1 {
        return Ok(candidates.pop_first());
    }
    // Services on other machines register their address on the nodes' network too.
    let routes = join_all(all_nodes.iter().map(|node| timeout(STEP_TIMEOUT, source_address(node)))).await;
    if let Some(ip) = routes.into_iter().flatten().flatten().find(|ip| candidates.contains(ip)) {
        return Ok(Some(ip));
    }
    // More callers can reach IPv4 than IPv6.
    if candidates.iter().any(IpAddr::is_ipv4) {
        candidates.retain(IpAddr::is_ipv4);
    }
    for target in DEFAULT_ROUTE_TARGETS {
        if let Ok(ip) = route_source((target, DISCARD_PORT).into()).await
            && candidates.contains(&ip)
        {
            return Ok(Some(ip));
        }
    }
    if candidates.len() > 1 {
        let listed: Vec<String> = candidates.iter().map(IpAddr::to_string).collect();
        bail!(
            "cannot choose an address to register: the service listens on {}, and none has the default route; pass \
             --ip with the one that callers can reach",
            listed.join(", ")
        );
    }
    Ok(candidates.pop_first())
}

/// The addresses of this machine at which other machines can connect to `port`.
async fn service_addresses(port: u16) -> anyhow::Result<BTreeSet<IpAddr>> {
    let bound = listen_addresses(port).await;
    if bound.iter().all(IpAddr::is_loopback) {
        return Ok(BTreeSet::new());
    }
    let has_all_ipv6 = bound.contains(&Ipv6Addr::UNSPECIFIED.into());
    let mut has_all_ipv4 = bound.contains(&Ipv4Addr::UNSPECIFIED.into());
    if has_all_ipv6 && !bound.iter().any(IpAddr::is_ipv4) {
        // The socket table does not show whether `[::]` accepts IPv4 too.
        let connected = timeout(STEP_TIMEOUT, TcpStream::connect((Ipv4Addr::LOCALHOST, port))).await;
        has_all_ipv4 = matches!(connected, Ok(Ok(_)));
    }
    let interfaces = if_addrs::get_if_addrs().context("cannot list this machine's addresses; pass --ip")?;
    let mut addresses = BTreeSet::new();
    for interface in interfaces {
        let ip = interface.ip();
        let is_external = interface.is_oper_up() && !interface.is_loopback() && !interface.is_link_local();
        let has_wildcard = if ip.is_ipv4() { has_all_ipv4 } else { has_all_ipv6 };
        if is_external && (has_wildcard || bound.contains(&ip)) {
            addresses.insert(ip);
        }
    }
    Ok(addresses)
}
