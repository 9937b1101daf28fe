//! UDP and TCP listeners for the DNS interface.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use rs_registry_core::view::View;
use rs_registry_support::metrics::{DnsResult, Metrics};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::rate_limit::{ResponseRateLimiter, max_udp_response_bytes};
use super::responder::{MAX_QUERY_BYTES, QueryContext, Responder, Transport, truncated_response};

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
    udp: UdpSocket,
    tcp: TcpListener,
}

impl DnsSockets {
    pub(crate) async fn bind(address: SocketAddr) -> io::Result<Self> {
        let tcp = TcpListener::bind(address).await?;
        let udp = UdpSocket::bind(tcp.local_addr()?).await?;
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

    async fn serve_udp(&self, socket: &UdpSocket) {
        let mut message = [0; MAX_QUERY_BYTES];
        loop {
            let (length, from) = match socket.recv_from(&mut message).await {
                Ok(received) => received,
                Err(error) => {
                    tracing::debug!(%error, "failed to receive DNS query");
                    sleep(ERROR_BACKOFF).await;
                    continue;
                }
            };
            let transport = Transport::Udp { max_bytes: max_udp_response_bytes(from.ip()) };
            if let Some(handle_query) = self.handle_query(&message[..length], from.ip(), transport)
                && let Err(error) = socket.send_to(&handle_query, from).await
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
