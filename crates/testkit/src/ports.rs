//! Addresses for test servers, which must stay unused while a node is stopped.
//!
//! `cargo test` runs tests as threads, which share a counter. nextest runs them as processes, and gives each running
//! one a slot number, so each slot has its own range.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use std::{io, process};

use tokio::net::TcpSocket;

use crate::process::env_value;

/// Below the ephemeral port range, or an outgoing connection could take a node's port while it restarts.
const PORTS: Range<u32> = 20_000..32_000;
const MAX_SLOTS: u32 = 24;

static NEXT_OFFSET: AtomicU32 = AtomicU32::new(0);

/// A number that no concurrent test has, if nextest runs this one.
pub fn nextest_slot() -> Option<u8> {
    let slot = env_value("NEXTEST_TEST_GLOBAL_SLOT")?;
    assert!(
        u32::from(slot) < MAX_SLOTS,
        "there are ports for only {MAX_SLOTS} concurrent tests; lower --test-threads"
    );
    Some(slot)
}

fn own_ports() -> Range<u32> {
    let Some(slot) = nextest_slot() else { return PORTS };
    let count = (PORTS.end - PORTS.start) / MAX_SLOTS;
    let first = PORTS.start + u32::from(slot) * count;
    first..first + count
}

/// The third byte of loopback addresses that no concurrent test process uses, for servers whose ports are fixed.
pub fn own_subnet() -> u32 {
    nextest_slot().map_or(process::id() % 250, u32::from)
}

/// Returns an unused address. No concurrent test gets the same one.
pub fn free_addr() -> SocketAddr {
    free_addr_at(Ipv4Addr::LOCALHOST)
}

/// Like [`free_addr`], on another loopback address. Only Linux has more than 127.0.0.1 by default.
pub fn free_addr_at(host: Ipv4Addr) -> SocketAddr {
    let ports = own_ports();
    let count = ports.end - ports.start;
    let start = process::id().wrapping_mul(97) % count;
    for _ in 0..count {
        let offset = (start + NEXT_OFFSET.fetch_add(1, Ordering::Relaxed)) % count;
        let port = u16::try_from(ports.start + offset).expect("port is below 32,000");
        let addr = SocketAddr::from((host, port));
        if is_free(addr) {
            return addr;
        }
    }
    panic!("no free port in {ports:?}");
}

/// Whether a server can listen on an IPv4 loopback address.
///
/// A process spawned concurrently by another thread briefly inherits the test socket, which must not block the
/// address. On Linux, it does not unless it listens. On macOS any bound socket does, and binding would also miss a
/// listener on the wildcard address, so this connects instead.
pub fn is_free(addr: SocketAddr) -> bool {
    if !cfg!(target_os = "linux") {
        let connected = TcpStream::connect_timeout(&addr, Duration::from_secs(1));
        return connected.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused);
    }
    let socket = TcpSocket::new_v4().expect("create socket");
    socket.set_reuseaddr(true).and_then(|()| socket.bind(addr)).is_ok()
}
