//! Warns when `peer_addr` is unreachable from other hosts.

use std::net::{IpAddr, ToSocketAddrs};

use rs_registry_support::runtime::blocking;

use crate::config::{Config, HostPort};

/// Logs a warning if members on other hosts cannot connect to this node.
pub(crate) async fn warn_if_unreachable(config: Config) {
    if let Ok(Some(warning)) = blocking(move || peer_reachability_warning(&config)).await {
        tracing::warn!("{warning}");
    }
}

/// Returns a warning, including the fix, if members on other hosts cannot connect to this node. Blocks on
/// DNS resolution.
pub fn peer_reachability_warning(config: &Config) -> Option<String> {
    warning(config, |address| {
        let resolved = address.as_str().to_socket_addrs();
        resolved.map(|addresses| addresses.map(|address| address.ip()).collect()).unwrap_or_default()
    })
}

fn warning(config: &Config, resolve: impl Fn(&HostPort) -> Vec<IpAddr>) -> Option<String> {
    if config.peer_listen_addr.is_some() {
        return None;
    }
    let own_addr = resolve(&config.peer_addr).first().copied().filter(IpAddr::is_loopback)?;
    // Assume that an unresolvable name is remote: local names are in /etc/hosts.
    let is_remote = |address: &HostPort| !resolve(address).iter().any(IpAddr::is_loopback);
    let mut others = config.initial_cluster.iter().filter(|(id, _)| **id != config.node_id);
    let (id, address) = others.find(|(_, address)| is_remote(address))?;
    let port = config.peer_addr.port();
    Some(format!(
        "peer_addr {} resolves to {own_addr} on this host, so node {id} at {address} cannot connect; set \
         peer_listen_addr, for example to 0.0.0.0:{port} (Debian and Ubuntu map the host name to 127.0.1.1 in \
         /etc/hosts)",
        config.peer_addr
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ConfigFlags;

    fn warning(own_addr: &str, members: &str, extra_flags: &[(&str, &str)]) -> Option<String> {
        let base = [
            ("node_id", "1"),
            ("data_dir", "/data"),
            ("http_addr", "127.0.0.1:8761"),
            ("peer_addr", own_addr),
            ("initial_cluster", members),
        ];
        let flags = ConfigFlags::from_pairs(base.iter().chain(extra_flags).copied());
        let config = Config::load(&flags, None, []).expect("valid config");
        super::warning(&config, |address| match address.as_str().rsplit_once(':').expect("has a port").0 {
            "node1" => vec!["127.0.1.1".parse().unwrap()],
            "node2" => vec!["10.0.0.2".parse().unwrap()],
            "unknown" => vec![],
            literal => vec![literal.parse().expect("valid address")],
        })
    }

    #[test]
    fn warns_if_peer_addr_resolves_to_loopback() {
        for other in ["node2", "unknown", "10.0.0.2"] {
            let text = warning("node1:9761", &format!("1=node1:9761,2={other}:9762"), &[]).expect("warning");
            for part in
                ["peer_addr node1:9761", "127.0.1.1", "node 2", other, "peer_listen_addr", "0.0.0.0:9761"]
            {
                assert!(text.contains(part), "{text} does not contain {part}");
            }
        }
        assert!(warning("127.0.0.1:9761", "1=127.0.0.1:9761,2=node2:9761", &[]).is_some());
    }

    #[test]
    fn no_warning_if_peers_can_connect() {
        assert_eq!(warning("node1:9761", "1=node1:9761", &[]), None);
        assert_eq!(warning("node1:9761", "1=node1:9761,2=127.0.0.1:9762", &[]), None);
        assert_eq!(warning("node2:9761", "1=node2:9761,2=10.0.0.3:9761", &[]), None);
        let listen_flag = [("peer_listen_addr", "0.0.0.0:9761")];
        assert_eq!(warning("node1:9761", "1=node1:9761,2=node2:9761", &listen_flag), None);
    }
}
