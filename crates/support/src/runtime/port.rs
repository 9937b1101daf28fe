//! Detects a port conflict that binding does not report.
//!
//! With `SO_REUSEADDR`, which listeners set, macOS lets one process bind `127.0.0.1:8761` while another listens on
//! `*:8761`, and the reverse. The more specific socket then silently takes the other's local clients.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Fails with `AddrInUse` if local clients of a listener on `addr` would currently reach another server. A
/// failed connection proves nothing, so the caller must still bind. Blocks for up to a second per IP family.
pub fn check_no_listener(addr: SocketAddr) -> io::Result<()> {
    let ips: &[IpAddr] = match addr.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => &[Ipv4Addr::LOCALHOST.into()],
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => &[Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()],
        ip => &[ip],
    };
    match ips.iter().map(|ip| SocketAddr::new(*ip, addr.port())).find(|addr| has_listener(*addr)) {
        Some(addr) => {
            Err(io::Error::new(io::ErrorKind::AddrInUse, format!("a server accepts connections on {addr}")))
        }
        None => Ok(()),
    }
}

fn has_listener(addr: SocketAddr) -> bool {
    // Another host's address is a configuration error, which the caller's bind reports.
    let is_local = || UdpSocket::bind((addr.ip(), 0)).is_ok();
    // A socket connects to itself if the kernel picks the destination port as its source port.
    let has_peer = |stream: TcpStream| stream.local_addr().ok() != Some(addr);
    addr.port() != 0 && is_local() && TcpStream::connect_timeout(&addr, CONNECT_TIMEOUT).is_ok_and(has_peer)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use rs_registry_testkit::free_addr;

    use super::*;

    #[test]
    fn wildcard_and_loopback_listeners_conflict() {
        for (taken, wanted) in [("0.0.0.0", "127.0.0.1"), ("127.0.0.1", "0.0.0.0"), ("127.0.0.1", "::")] {
            let port = free_addr().port();
            let wanted = SocketAddr::new(wanted.parse().unwrap(), port);
            check_no_listener(wanted).unwrap();
            let _server = TcpListener::bind((taken, port)).unwrap();
            let error = check_no_listener(wanted).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
            assert_eq!(error.to_string(), format!("a server accepts connections on 127.0.0.1:{port}"));
        }
    }
}
