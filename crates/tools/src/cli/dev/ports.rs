//! Assigns ports to the nodes, and checks that they are free.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::ops::RangeInclusive;

use thiserror::Error;

/// A node's ID and addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodePlan {
    /// Starts at 1.
    pub id: u64,
    /// The bind address, which may be a wildcard.
    pub http: SocketAddr,
    pub peer: SocketAddr,
}

impl NodePlan {
    /// The address that local clients use to reach the HTTP port.
    pub(crate) fn local_http_addr(&self) -> SocketAddr {
        let ip = match self.http.ip() {
            IpAddr::V4(ip) if ip.is_unspecified() => LOCALHOST,
            IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
            ip => ip,
        };
        SocketAddr::new(ip, self.http.port())
    }
}

#[derive(Debug, Error)]
pub(crate) enum PortError {
    #[error("{flag} {first} is too high: {nodes} ports would exceed 65535; choose a lower port")]
    TooHigh { flag: &'static str, first: u16, nodes: u16 },
    #[error(
        "--http-port {http} and --peer-port {peer} overlap with {nodes} nodes; choose them at least {nodes} \
         apart"
    )]
    Overlap { http: u16, peer: u16, nodes: u16 },
    #[error(
        "the {purpose} port of node {id}, {address}, is in use ({cause}); free it or choose other ports \
         with {flag}"
    )]
    InUse { purpose: &'static str, id: u64, address: SocketAddr, flag: &'static str, cause: io::Error },
}

/// The default bind address for HTTP ports. Peer ports always use it.
pub(crate) const LOCALHOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

const HTTP_FLAG: &str = "--http-port";
const PEER_FLAG: &str = "--peer-port";

/// Parses the value of `--listen`.
pub(crate) fn parse_listen(text: &str) -> Result<IpAddr, String> {
    text.parse().map_err(|_| {
        format!("expected an IP address without a port, such as 0.0.0.0; use {HTTP_FLAG} for the port")
    })
}

/// Assigns consecutive ports to nodes `1..=nodes`. HTTP ports bind to `listen`, peer ports to loopback.
pub(crate) fn plan(
    nodes: u16,
    listen: IpAddr,
    http_port: u16,
    peer_port: u16,
) -> Result<Vec<NodePlan>, PortError> {
    let http_ports = ports(HTTP_FLAG, http_port, nodes)?;
    let peer_ports = ports(PEER_FLAG, peer_port, nodes)?;
    if http_port.abs_diff(peer_port) < nodes {
        return Err(PortError::Overlap { http: http_port, peer: peer_port, nodes });
    }
    Ok((1..)
        .zip(http_ports.zip(peer_ports))
        .map(|(id, (http, peer))| NodePlan {
            id,
            http: SocketAddr::new(listen, http),
            peer: SocketAddr::new(LOCALHOST, peer),
        })
        .collect())
}

/// A warning that lists the addresses exposed to other machines, if there are any.
pub(crate) fn exposure_warning(plans: &[NodePlan]) -> Option<String> {
    let open: Vec<String> =
        plans.iter().filter(|plan| !plan.http.ip().is_loopback()).map(|plan| plan.http.to_string()).collect();
    (!open.is_empty()).then(|| {
        format!(
            "WARNING: authentication is disabled: any client that can reach {} can read and modify the \
             registry",
            open.join(" or ")
        )
    })
}

/// Checks that all ports are free by briefly binding them.
pub(crate) fn check_free(plans: &[NodePlan]) -> Result<(), PortError> {
    let mut bound = Vec::new();
    for plan in plans {
        for (purpose, address, flag) in [("HTTP", plan.http, HTTP_FLAG), ("peer", plan.peer, PEER_FLAG)] {
            match TcpListener::bind(address) {
                Ok(listener) => bound.push(listener),
                Err(cause) => return Err(PortError::InUse { purpose, id: plan.id, address, flag, cause }),
            }
        }
    }
    Ok(())
}

fn ports(flag: &'static str, first: u16, nodes: u16) -> Result<RangeInclusive<u16>, PortError> {
    match first.checked_add(nodes.saturating_sub(1)) {
        Some(last) => Ok(first..=last),
        None => Err(PortError::TooHigh { flag, first, nodes }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_get_consecutive_ports() {
        let plans = plan(3, LOCALHOST, 8761, 9761).expect("ports in range");
        let formatted: Vec<_> = plans.iter().map(|p| format!("{} {} {}", p.id, p.http, p.peer)).collect();
        assert_eq!(
            formatted,
            [
                "1 127.0.0.1:8761 127.0.0.1:9761",
                "2 127.0.0.1:8762 127.0.0.1:9762",
                "3 127.0.0.1:8763 127.0.0.1:9763"
            ]
        );
    }

    #[test]
    fn ports_above_65535_are_rejected() {
        assert_eq!(plan(3, LOCALHOST, 65533, 9761).expect("ports in range")[2].http.port(), 65535);
        assert!(matches!(plan(3, LOCALHOST, 65534, 9761), Err(PortError::TooHigh { flag: HTTP_FLAG, .. })));
        assert!(matches!(plan(3, LOCALHOST, 8761, 65535), Err(PortError::TooHigh { flag: PEER_FLAG, .. })));
    }

    #[test]
    fn http_and_peer_ports_do_not_overlap() {
        assert!(matches!(plan(3, LOCALHOST, 8761, 8763), Err(PortError::Overlap { .. })));
        assert!(matches!(plan(3, LOCALHOST, 8763, 8761), Err(PortError::Overlap { .. })));
        assert_eq!(plan(3, LOCALHOST, 8761, 8764).expect("ports in range").len(), 3);
    }

    #[test]
    fn port_in_use_error_names_the_flag() {
        let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = taken.local_addr().expect("an address");
        let plans = [NodePlan { id: 2, http: SocketAddr::from(([127, 0, 0, 1], 0)), peer: address }];
        let error = check_free(&plans).expect_err("taken").to_string();
        assert!(error.contains(&format!("peer port of node 2, {address}, is in use")), "{error}");
        assert!(error.contains("--peer-port"), "{error}");
    }

    #[test]
    fn listen_address_applies_only_to_http_ports() {
        let open = plan(2, parse_listen("0.0.0.0").expect("an address"), 8761, 9761).expect("ports in range");
        let formatted: Vec<_> =
            open.iter().map(|p| format!("{} {} {}", p.http, p.local_http_addr(), p.peer)).collect();
        assert_eq!(
            formatted,
            ["0.0.0.0:8761 127.0.0.1:8761 127.0.0.1:9761", "0.0.0.0:8762 127.0.0.1:8762 127.0.0.1:9762"]
        );
        let warning = exposure_warning(&open).expect("a warning");
        assert!(warning.contains("can reach 0.0.0.0:8761 or 0.0.0.0:8762 can"), "{warning}");
        assert_eq!(exposure_warning(&plan(2, LOCALHOST, 8761, 9761).expect("ports in range")), None);
    }

    #[test]
    fn listen_rejects_ports_and_host_names_with_a_hint() {
        for text in ["0.0.0.0:8761", "localhost", ""] {
            let error = parse_listen(text).expect_err("no IP address");
            assert!(error.contains("such as 0.0.0.0; use --http-port for the port"), "{error}");
        }
    }
}
