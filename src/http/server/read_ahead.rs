//! Input that was read from a connection before its protocol handler could take it.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use rs_registry_support::stream::{HookedStream, PollIo, StreamHook};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Enough for the head and body of a typical request.
const READ_BYTES: usize = 8 * 1024;

/// A stream that returns the [`ReadAhead`] bytes before it reads more.
pub(super) type RewindStream<S> = HookedStream<S, ReadAhead>;

/// Holds no memory while it is empty.
#[derive(Default)]
pub(super) struct ReadAhead(Vec<u8>);

impl ReadAhead {
    pub(super) fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Waits for more input without allocating a buffer for it. The end of the stream is an error.
    pub(super) async fn fill(&mut self, stream: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
        poll_fn(|cx| {
            let mut buffer = [MaybeUninit::uninit(); READ_BYTES];
            let mut buffer = ReadBuf::uninit(&mut buffer);
            ready!(Pin::new(&mut *stream).poll_read(cx, &mut buffer))?;
            if buffer.filled().is_empty() {
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
            self.0.extend_from_slice(buffer.filled());
            Poll::Ready(Ok(()))
        })
        .await
    }

    /// Makes `bytes` the next input.
    pub(super) fn prepend(&mut self, bytes: &[u8]) {
        self.0 = [bytes, &self.0].concat();
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> StreamHook<S> for ReadAhead {
    fn poll_read(&mut self, stream: Pin<&mut S>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> PollIo {
        if self.0.is_empty() {
            return stream.poll_read(cx, buf);
        }
        let length = self.0.len().min(buf.remaining());
        buf.put_slice(&self.0[..length]);
        // Unlike `drain`, this frees the buffer.
        self.0 = self.0.split_off(length);
        Poll::Ready(Ok(()))
    }
}
