//! UDP and TCP listeners for the DNS interface.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use rs_registry_core::view::View;
use rs_registry_support::metrics::{DnsResult, Metrics};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::responder::{MAX_QUERY_BYTES, QueryContext, Responder, Transport, truncated_response};
use super::udp::ReplySocket;
use crate::auth::RateLimiter;

/// Maximum concurrent TCP connections. Further connections wait in the accept queue.
pub(crate) const MAX_CONNECTIONS: usize = 256;
/// Idle timeout for TCP connections. Also bounds reading a query and writing a response.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Shorter timeout used when few connection slots are free, so that idle clients cannot starve others.
const BUSY_IDLE_TIMEOUT: Duration = Duration::from_millis(500);
const LOW_PERMITS_THRESHOLD: usize = MAX_CONNECTIONS / 4;
/// Backoff after a socket error, typically file descriptor exhaustion.
const ERROR_BACKOFF: Duration = Duration::from_millis(50);

/// A UDP socket and a TCP listener bound to the same address.
#[derive(Debug)]
pub(crate) struct DnsSockets {
    udp: ReplySocket,
    tcp: TcpListener,
}

impl DnsSockets {
    pub(crate) async fn bind(address: SocketAddr) -> io::Result<Self> {
        let tcp = TcpListener::bind(address).await?;
        let udp = ReplySocket::bind(tcp.local_addr()?).await?;
        Ok(Self { udp, tcp })
    }

    #[cfg(test)]
    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.tcp.local_addr()
    }
}

pub(crate) struct DnsService {
    responder: Responder,
    view: Box<dyn Fn() -> Option<Arc<View>> + Send + Sync>,
    rate_limiter: ResponseRateLimiter,
    metrics: Arc<Metrics>,
}

impl DnsService {
    /// `view` returns the current view, or `None` while the node is not ready to serve.
    pub(crate) fn new(
        responder: Responder,
        metrics: Arc<Metrics>,
        view: impl Fn() -> Option<Arc<View>> + Send + Sync + 'static,
    ) -> Self {
        Self { responder, view: Box::new(view), rate_limiter: ResponseRateLimiter::new(), metrics }
    }

    /// Serves queries until the future is dropped.
    pub(crate) async fn serve(self: Arc<Self>, sockets: Arc<DnsSockets>) {
        tokio::join!(self.serve_udp(&sockets.udp), self.serve_tcp(&sockets.tcp));
    }

    fn handle_query(&self, message: &[u8], from: IpAddr, transport: Transport) -> Option<Vec<u8>> {
        let view = (self.view)();
        let context = QueryContext { address: from, transport, seed: rand::random() };
        let mut handle_query = self.responder.respond(message, view.as_deref(), &context)?;
        if transport != Transport::Tcp && !self.rate_limiter.try_acquire(from, handle_query.message.len()) {
            handle_query.result = DnsResult::RateLimited;
            handle_query.message = truncated_response(message)?;
        }
        self.metrics.dns.count(handle_query.question_type, handle_query.result);
        Some(handle_query.message)
    }

    async fn serve_udp(&self, socket: &ReplySocket) {
        let mut message = [0; MAX_QUERY_BYTES];
        loop {
            let (length, path) = match socket.receive(&mut message).await {
                Ok(received) => received,
                Err(error) => {
                    tracing::debug!(%error, "failed to receive DNS query");
                    sleep(ERROR_BACKOFF).await;
                    continue;
                }
            };
            let from = path.client;
            let transport = Transport::Udp { max_bytes: max_udp_response_bytes(from.ip()) };
            if let Some(response) = self.handle_query(&message[..length], from.ip(), transport)
                && let Err(error) = socket.reply(&response, &path).await
            {
                tracing::debug!(%error, %from, "failed to send DNS response");
            }
        }
    }

    async fn serve_tcp(self: &Arc<Self>, listener: &TcpListener) {
        let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        let mut connections = JoinSet::new();
        loop {
            let permit = permits.clone().acquire_owned().await.expect("semaphore is never closed");
            match listener.accept().await {
                Ok((stream, from)) => {
                    let (service, permits) = (self.clone(), permits.clone());
                    connections.spawn(async move {
                        let ended = service.serve_connection(stream, from.ip(), &permits, permit).await;
                        tracing::trace!(?ended, %from, "DNS connection closed");
                    });
                }
                Err(error) => {
                    tracing::debug!(%error, "failed to accept DNS connection");
                    sleep(ERROR_BACKOFF).await;
                }
            }
            while connections.try_join_next().is_some() {}
        }
    }

    /// Serves the length-prefixed queries on one connection, in order.
    async fn serve_connection(
        &self,
        mut stream: TcpStream,
        from: IpAddr,
        permits: &Semaphore,
        _permit: OwnedSemaphorePermit,
    ) -> io::Result<()> {
        // Disable Nagle's algorithm so that responses to pipelined queries are not delayed.
        stream.set_nodelay(true)?;
        let mut message = [0; MAX_QUERY_BYTES];
        loop {
            let io_timeout = if permits.available_permits() < LOW_PERMITS_THRESHOLD {
                BUSY_IDLE_TIMEOUT
            } else {
                IDLE_TIMEOUT
            };
            let length = usize::from(timeout(io_timeout, stream.read_u16()).await??);
            let Some(message) = message.get_mut(..length) else { return Ok(()) };
            timeout(io_timeout, stream.read_exact(message)).await??;
            let Some(handle_query) = self.handle_query(message, from, Transport::Tcp) else { return Ok(()) };
            let length = u16::try_from(handle_query.len()).map_err(io::Error::other)?;
            let framed = [&length.to_be_bytes(), handle_query.as_slice()].concat();
            timeout(io_timeout, stream.write_all(&framed)).await??;
        }
    }
}

/// Maximum UDP response size for private addresses. Matches the limit that the HAProxy manual recommends.
const MAX_PRIVATE_RESPONSE_BYTES: usize = 8192;
/// Maximum UDP response size for public addresses. Avoids IP fragmentation on any path.
const MAX_PUBLIC_RESPONSE_BYTES: usize = 1232;

/// Responses are charged in units of this size.
const UNIT_BYTES: usize = 512;
/// Budget of a private address: 2 MiB/s.
const UNITS_PER_SECOND: NonZeroU32 = NonZeroU32::new(4096).unwrap();
/// Cost multiplier for public addresses, which limits them to 64 KiB/s.
const PUBLIC_COST_MULTIPLIER: usize = 32;
/// Public addresses with the same prefix share a budget, because an attacker can spoof every address in a
/// subnet. These are the customary prefix lengths for DNS response rate limiting (RRL).
const PUBLIC_IPV4_PREFIX_LEN: u32 = 24;
const PUBLIC_IPV6_PREFIX_LEN: u32 = 56;

/// Limits UDP response bytes per private address and per public subnet. A client that exceeds its budget is
/// told to retry over TCP, where the source address cannot be spoofed.
///
/// Without a limit, a spoofed source address would enable amplification attacks.
pub(crate) struct ResponseRateLimiter(RateLimiter);

impl ResponseRateLimiter {
    pub(crate) fn new() -> Self {
        Self(RateLimiter::new(UNITS_PER_SECOND, UNITS_PER_SECOND))
    }

    /// Charges a response to the destination's budget. Returns false if the budget is exhausted.
    pub(crate) fn try_acquire(&self, destination: IpAddr, bytes: usize) -> bool {
        let multiplier = if is_private(destination) { 1 } else { PUBLIC_COST_MULTIPLIER };
        let cost = u32::try_from(bytes.div_ceil(UNIT_BYTES) * multiplier).unwrap_or(u32::MAX);
        let destination = if is_private(destination) { destination } else { subnet_of(destination) };
        NonZeroU32::new(cost).is_none_or(|cost| self.0.check_many(destination, cost).is_ok())
    }
}

fn subnet_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => {
            let mask = u32::MAX << (u32::BITS - PUBLIC_IPV4_PREFIX_LEN);
            Ipv4Addr::from_bits(address.to_bits() & mask).into()
        }
        IpAddr::V6(address) => {
            let mask = u128::MAX << (u128::BITS - PUBLIC_IPV6_PREFIX_LEN);
            Ipv6Addr::from_bits(address.to_bits() & mask).into()
        }
    }
}

pub(crate) fn max_udp_response_bytes(destination: IpAddr) -> usize {
    if is_private(destination) { MAX_PRIVATE_RESPONSE_BYTES } else { MAX_PUBLIC_RESPONSE_BYTES }
}

/// Whether the address is loopback or private, and so cannot be used to flood a third party.
fn is_private(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => {
            // Shared address space for carrier-grade NAT (RFC 6598); some clouds assign it to containers.
            let is_shared = matches!(address.octets(), [100, 64..=127, ..]);
            address.is_loopback() || address.is_private() || address.is_link_local() || is_shared
        }
        IpAddr::V6(address) => {
            address.is_loopback() || address.is_unique_local() || address.is_unicast_link_local()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_public_traffic_per_subnet_and_private_traffic_per_address() {
        let limiter = ResponseRateLimiter::new();
        let address = |text: &str| text.parse::<IpAddr>().unwrap();
        let (public, other, private) = (address("192.0.2.1"), address("192.0.3.1"), address("10.1.1.1"));
        let count_allowed =
            |destination, bytes| (0..10_000).take_while(|_| limiter.try_acquire(destination, bytes)).count();
        // The bucket refills while the loop runs, so the count is not exact.
        let allowed = count_allowed(public, UNIT_BYTES);
        assert!((128..1000).contains(&allowed), "{allowed}");
        let same_subnet = (0..=255)
            .filter(|last_octet| limiter.try_acquire(Ipv4Addr::new(192, 0, 2, *last_octet).into(), 1232));
        assert!(same_subnet.count() < 10, "addresses in one public subnet should share a budget");
        assert!(limiter.try_acquire(other, 100));
        let (v6, other_v6) = (address("2001:db8:0:1::1"), address("2001:db8:0:100::1"));
        assert!(count_allowed(v6, UNIT_BYTES) >= 128);
        assert!(
            !limiter.try_acquire(address("2001:db8:0:ff::1"), 1232) && limiter.try_acquire(other_v6, 100)
        );
        assert!(count_allowed(private, 100) >= 4096);
        assert!(limiter.try_acquire(address("10.1.1.2"), 8192), "private addresses have separate budgets");
    }

    #[test]
    fn only_private_addresses_get_large_responses() {
        for private in
            ["127.0.0.1", "10.9.9.9", "172.16.0.1", "100.100.1.1", "::1", "fd00::1", "::ffff:10.0.0.1"]
        {
            assert_eq!(
                max_udp_response_bytes(private.parse().unwrap()),
                MAX_PRIVATE_RESPONSE_BYTES,
                "{private}"
            );
        }
        for public in ["192.0.2.1", "100.63.1.1", "172.32.0.1", "2001:db8::1", "::ffff:192.0.2.1"] {
            assert_eq!(
                max_udp_response_bytes(public.parse().unwrap()),
                MAX_PUBLIC_RESPONSE_BYTES,
                "{public}"
            );
        }
    }
}
