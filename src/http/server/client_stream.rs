//! A client's TCP stream, shared so that a write can check for a disconnect before it is proposed. See
//! [`ClientConnection`]. Also closes connections without losing the last response.

use std::io::IoSlice;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rs_registry_support::runtime::lock;
use rs_registry_support::stream::{HookedStream, PollIo, StreamHook};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::net::sockopt;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep_until};
use tokio_io_timeout::TimeoutWriter;

use crate::propose::{ClientConnection, ClientSocket};

/// Poll event for a peer that closed its write side. It fires even if unread data precedes the EOF.
#[cfg(target_os = "linux")]
const PEER_CLOSED: PollFlags = PollFlags::RDHUP;
#[cfg(not(target_os = "linux"))]
const PEER_CLOSED: PollFlags = PollFlags::HUP;

/// A client that does not read its response for this long is disconnected.
pub(super) const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// With TCP keepalive, a connection fails 3 to 6 s after its client's host has stopped responding.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(3);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
const KEEPALIVE_ATTEMPTS: u32 = 3;

/// A plaintext or TLS stream. Erasing the type compiles the HTTP servers once instead of twice.
pub(super) type ClientIo = Pin<Box<dyn Duplex>>;

pub(super) trait Duplex: AsyncRead + AsyncWrite + Send {}

impl<S: AsyncRead + AsyncWrite + Send> Duplex for S {}

pub(super) fn with_write_timeout(stream: impl Duplex + 'static) -> ClientIo {
    let mut stream = TimeoutWriter::new(stream);
    stream.set_timeout(Some(WRITE_TIMEOUT));
    Box::pin(stream)
}

pub(crate) struct ClientStream(Arc<SharedSocket>);

/// The lock is almost never contended: one task owns the connection, and disconnect checks are brief.
#[derive(Debug)]
struct SharedSocket(Mutex<TcpStream>);

impl ClientStream {
    pub(crate) fn new(stream: TcpStream) -> Self {
        Self(Arc::new(SharedSocket(Mutex::new(stream))))
    }

    pub(crate) fn connection(&self) -> ClientConnection {
        ClientConnection::new(&self.0)
    }
}

impl SharedSocket {
    fn lock(&self) -> MutexGuard<'_, TcpStream> {
        lock(&self.0)
    }

    /// Polls the kernel directly, because tokio's readiness state can be stale right after a process pause.
    fn has_event(&self, event: PollFlags) -> bool {
        let stream = self.lock();
        let mut fds = [PollFd::new(&*stream, event)];
        poll(&mut fds, Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
    }
}

impl ClientSocket for SharedSocket {
    fn is_closed(&self) -> bool {
        self.has_event(PEER_CLOSED)
    }

    fn has_unread_input(&self) -> bool {
        self.has_event(PollFlags::IN)
    }

    fn enable_keepalive(&self) {
        let result = set_keepalive(&self.lock());
        if let Err(error) = result {
            tracing::debug!(%error, "cannot enable TCP keepalive");
        }
    }
}

fn set_keepalive(stream: &TcpStream) -> rustix::io::Result<()> {
    sockopt::set_tcp_keepidle(stream, KEEPALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(stream, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(stream, KEEPALIVE_ATTEMPTS)?;
    // Keepalive is suspended while data is unacknowledged, as after the response to a long poll on this connection.
    #[cfg(target_os = "linux")]
    sockopt::set_tcp_user_timeout(
        stream,
        (KEEPALIVE_IDLE + KEEPALIVE_INTERVAL * KEEPALIVE_ATTEMPTS).as_millis() as u32,
    )?;
    sockopt::set_socket_keepalive(stream, true)
}

impl AsyncRead for ClientStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> PollIo {
        Pin::new(&mut *self.0.lock()).poll_read(cx, buf)
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> PollIo<usize> {
        Pin::new(&mut *self.0.lock()).poll_write(cx, buf)
    }

    fn poll_write_vectored(self: Pin<&mut Self>, cx: &mut Context<'_>, bufs: &[IoSlice]) -> PollIo<usize> {
        Pin::new(&mut *self.0.lock()).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.lock().is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> PollIo {
        Pin::new(&mut *self.0.lock()).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> PollIo {
        Pin::new(&mut *self.0.lock()).poll_shutdown(cx)
    }
}

/// A client that is idle for this long has finished sending, or is waiting for the connection to close.
const IDLE_TIMEOUT: Duration = Duration::from_millis(250);
/// Maximum time spent draining input.
const MAX_LINGER: Duration = Duration::from_secs(2);
const READ_BUFFER_BYTES: usize = 16 * 1024;

/// Lingering close, so that the client receives the last response.
///
/// A request with an oversized head or body is rejected before it is fully read. Closing a socket with unread
/// data sends a TCP reset, which can discard the response. So the remaining input is briefly drained first.
///
/// Wraps a stream so that its shutdown completes once the client has stopped sending.
pub(crate) fn lingering<S>(stream: S) -> HookedStream<S, Linger> {
    HookedStream { stream, hook: Linger(None) }
}

/// Lingering close state. `None` until the write side is shut down.
pub(crate) struct Linger(Option<LingerState>);

struct LingerState {
    idle_timer: Pin<Box<Sleep>>,
    deadline: Instant,
}

impl LingerState {
    fn new() -> Self {
        let now = Instant::now();
        Self { idle_timer: Box::pin(sleep_until(now + IDLE_TIMEOUT)), deadline: now + MAX_LINGER }
    }

    /// Ready on EOF, after [`IDLE_TIMEOUT`] without input, or after [`MAX_LINGER`].
    fn poll_drained(&mut self, stream: &mut (impl AsyncRead + Unpin), cx: &mut Context<'_>) -> Poll<()> {
        let mut buffer = [0; READ_BUFFER_BYTES];
        while Instant::now() < self.deadline {
            let mut unread = ReadBuf::new(&mut buffer);
            match Pin::new(&mut *stream).poll_read(cx, &mut unread) {
                Poll::Ready(Ok(())) if !unread.filled().is_empty() => {
                    let idle_deadline = (Instant::now() + IDLE_TIMEOUT).min(self.deadline);
                    self.idle_timer.as_mut().reset(idle_deadline);
                }
                Poll::Ready(_) => return Poll::Ready(()),
                Poll::Pending => return self.idle_timer.as_mut().poll(cx),
            }
        }
        Poll::Ready(())
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> StreamHook<S> for Linger {
    fn poll_shutdown(&mut self, mut stream: Pin<&mut S>, cx: &mut Context<'_>) -> PollIo {
        if self.0.is_none() {
            ready!(stream.as_mut().poll_shutdown(cx))?;
        }
        self.0.get_or_insert_with(LingerState::new).poll_drained(stream.get_mut(), cx).map(Ok)
    }
}

#[cfg(test)]
mod tests {
    use rs_registry_testkit::wait_for_loopback;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    async fn connected() -> (TcpStream, ClientStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (server, _) = listener.accept().await.unwrap();
        (client, ClientStream::new(server))
    }

    #[tokio::test]
    async fn disconnect_is_detected_before_request_is_read() {
        let (mut client, mut server) = connected().await;
        let connection = server.connection();
        client.write_all(b"a request").await.unwrap();
        assert!(!connection.is_disconnected());
        drop(client);
        wait_for_loopback(|| connection.is_disconnected());
        assert!(connection.is_disconnected());
        let mut request = String::new();
        server.read_to_string(&mut request).await.unwrap();
        assert_eq!(request, "a request");
    }

    #[tokio::test]
    async fn half_close_counts_as_disconnect() {
        let (mut client, server) = connected().await;
        let connection = server.connection();
        client.shutdown().await.unwrap();
        wait_for_loopback(|| connection.is_disconnected());
        assert!(connection.is_disconnected());
    }

    #[tokio::test]
    async fn server_close_counts_as_disconnect() {
        let (_client, server) = connected().await;
        let connection = server.connection();
        drop(server);
        assert!(connection.is_disconnected());
        assert!(!ClientConnection::default().is_disconnected(), "internal writes never disconnect");
    }
}
