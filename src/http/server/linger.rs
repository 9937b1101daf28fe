//! Lingering close, so that the client receives the last response.
//!
//! A request with an oversized head or body is rejected before it is fully read. Closing a socket with unread
//! data sends a TCP reset, which can discard the response. So the remaining input is briefly drained first.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until};

/// A client that is idle for this long has finished sending, or is waiting for the connection to close.
const IDLE_TIMEOUT: Duration = Duration::from_millis(250);
/// Maximum time spent draining input.
const MAX_LINGER: Duration = Duration::from_secs(2);
const READ_BUFFER_BYTES: usize = 16 * 1024;

/// Stream wrapper whose shutdown completes once the client has stopped sending.
pub(crate) struct LingeringStream<S> {
    stream: S,
    /// Set once the write side is shut down.
    closing: Option<LingerState>,
}

struct LingerState {
    idle_timer: Pin<Box<Sleep>>,
    deadline: Instant,
}

impl<S> LingeringStream<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self { stream, closing: None }
    }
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

impl<S: AsyncRead + Unpin> AsyncRead for LingeringStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for LingeringStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.closing.is_none() {
            ready!(Pin::new(&mut this.stream).poll_shutdown(cx))?;
        }
        let closing = this.closing.get_or_insert_with(LingerState::new);
        closing.poll_drained(&mut this.stream, cx).map(Ok)
    }
}
