//! Allocates free loopback ports.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU32, Ordering};
use std::{io, process};

use tokio::net::TcpSocket;

/// Stay below the ephemeral port range, or an outgoing connection could take a node's port while it restarts.
const FIRST_PORT: u32 = 20_000;
const PORT_COUNT: u32 = 12_000;

static NEXT_OFFSET: AtomicU32 = AtomicU32::new(0);

/// Returns an unused address. No other call in this process returns the same one.
pub fn free_addr() -> SocketAddr {
    free_addr_at(Ipv4Addr::LOCALHOST)
}

/// Like [`free_addr`], on another loopback address.
pub fn free_addr_at(host: Ipv4Addr) -> SocketAddr {
    let start = process::id().wrapping_mul(97) % PORT_COUNT;
    for _ in 0..PORT_COUNT {
        let offset = (start + NEXT_OFFSET.fetch_add(1, Ordering::Relaxed)) % PORT_COUNT;
        let port = u16::try_from(FIRST_PORT + offset).expect("port is below 32,000");
        let addr = SocketAddr::from((host, port));
        if is_free(addr).is_ok() {
            return addr;
        }
    }
    panic!("no free port between {FIRST_PORT} and {}", FIRST_PORT + PORT_COUNT);
}

/// Binds without listening. A process spawned concurrently by another thread briefly inherits the socket, and
/// an inherited listener would block the address.
fn is_free(addr: SocketAddr) -> io::Result<()> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(addr)
}
