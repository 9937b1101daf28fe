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

use super::allowance::{Allowance, largest_answer};
use super::responder::{Asker, MAX_QUESTION_BYTES, Responder, Transport, ask_by_tcp};

/// Maximum concurrent TCP connections. Further connections wait in the accept queue.
pub const MAX_CONNECTIONS: usize = 256;
/// Idle timeout for TCP connections. Also bounds reading a query and writing a response.
const IDLE: Duration = Duration::from_secs(10);
/// Shorter timeout used when few connection slots are free, so that idle clients cannot starve others.
const BRIEFLY_IDLE: Duration = Duration::from_millis(500);
const FEW_PLACES: usize = MAX_CONNECTIONS / 4;
/// Backoff after a socket error, typically file descriptor exhaustion.
const RETRY: Duration = Duration::from_millis(50);

/// A UDP socket and a TCP listener bound to the same address.
#[derive(Debug)]
pub struct Sockets {
    udp: UdpSocket,
    tcp: TcpListener,
}

impl Sockets {
    pub async fn bind(address: SocketAddr) -> io::Result<Self> {
        let tcp = TcpListener::bind(address).await?;
        let udp = UdpSocket::bind(tcp.local_addr()?).await?;
        Ok(Self { udp, tcp })
    }

    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.tcp.local_addr()
    }
}

pub struct DnsService {
    responder: Responder,
    view: Box<dyn Fn() -> Option<Arc<View>> + Send + Sync>,
    allowance: Allowance,
    metrics: Arc<Metrics>,
}

impl DnsService {
    /// `view` returns the current view, or `None` while the node is not ready to serve.
    pub fn new(
        responder: Responder,
        metrics: Arc<Metrics>,
        view: impl Fn() -> Option<Arc<View>> + Send + Sync + 'static,
    ) -> Self {
        Self { responder, view: Box::new(view), allowance: Allowance::new(), metrics }
    }

    /// Serves queries until the future is dropped.
    pub async fn serve(self: Arc<Self>, sockets: Arc<Sockets>) {
        tokio::join!(self.answer_datagrams(&sockets.udp), self.accept(&sockets.tcp));
    }

    fn answer(&self, message: &[u8], from: IpAddr, transport: Transport) -> Option<Vec<u8>> {
        let view = (self.view)();
        let asker = Asker { address: from, transport, seed: rand::random() };
        let mut answer = self.responder.answer(message, view.as_deref(), &asker)?;
        if transport != Transport::Tcp && !self.allowance.takes(from, answer.message.len()) {
            answer.result = DnsResult::Limited;
            answer.message = ask_by_tcp(message)?;
        }
        self.metrics.dns.count(answer.question, answer.result);
        Some(answer.message)
    }

    async fn answer_datagrams(&self, socket: &UdpSocket) {
        let mut message = [0; MAX_QUESTION_BYTES];
        loop {
            let (length, from) = match socket.recv_from(&mut message).await {
                Ok(received) => received,
                Err(error) => {
                    tracing::debug!(%error, "failed to receive DNS query");
                    sleep(RETRY).await;
                    continue;
                }
            };
            let transport = Transport::Udp { largest: largest_answer(from.ip()) };
            if let Some(answer) = self.answer(&message[..length], from.ip(), transport)
                && let Err(error) = socket.send_to(&answer, from).await
            {
                tracing::debug!(%error, %from, "failed to send DNS response");
            }
        }
    }

    async fn accept(self: &Arc<Self>, listener: &TcpListener) {
        let places = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        let mut connections = JoinSet::new();
        loop {
            let place = places.clone().acquire_owned().await.expect("semaphore is never closed");
            match listener.accept().await {
                Ok((stream, from)) => {
                    let (service, places) = (self.clone(), places.clone());
                    connections.spawn(async move {
                        let ended = service.answer_stream(stream, from.ip(), &places, place).await;
                        tracing::trace!(?ended, %from, "DNS connection closed");
                    });
                }
                Err(error) => {
                    tracing::debug!(%error, "failed to accept DNS connection");
                    sleep(RETRY).await;
                }
            }
            while connections.try_join_next().is_some() {}
        }
    }

    /// Serves the length-prefixed queries on one connection, in order.
    async fn answer_stream(
        &self,
        mut stream: TcpStream,
        from: IpAddr,
        places: &Semaphore,
        _place: OwnedSemaphorePermit,
    ) -> io::Result<()> {
        // Disable Nagle's algorithm so that responses to pipelined queries are not delayed.
        stream.set_nodelay(true)?;
        let mut message = [0; MAX_QUESTION_BYTES];
        loop {
            let patience = if places.available_permits() < FEW_PLACES { BRIEFLY_IDLE } else { IDLE };
            let length = usize::from(timeout(patience, stream.read_u16()).await??);
            let Some(message) = message.get_mut(..length) else { return Ok(()) };
            timeout(patience, stream.read_exact(message)).await??;
            let Some(answer) = self.answer(message, from, Transport::Tcp) else { return Ok(()) };
            let length = u16::try_from(answer.len()).map_err(io::Error::other)?;
            let framed = [&length.to_be_bytes(), answer.as_slice()].concat();
            timeout(patience, stream.write_all(&framed)).await??;
        }
    }
}
