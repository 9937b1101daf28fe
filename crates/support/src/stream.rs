//! A stream wrapper that intercepts selected operations and forwards the rest.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

pub type PollIo<T = ()> = Poll<io::Result<T>>;

/// Overrides operations of a [`HookedStream`]. Each default forwards to the inner stream.
pub trait StreamHook<S: AsyncRead + AsyncWrite + Unpin>: Unpin {
    fn poll_read(&mut self, stream: Pin<&mut S>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> PollIo {
        stream.poll_read(cx, buf)
    }

    fn before_write(&mut self) {}

    fn poll_flush(&mut self, stream: Pin<&mut S>, cx: &mut Context<'_>) -> PollIo {
        stream.poll_flush(cx)
    }

    fn poll_shutdown(&mut self, stream: Pin<&mut S>, cx: &mut Context<'_>) -> PollIo {
        stream.poll_shutdown(cx)
    }
}

pub struct HookedStream<S, H> {
    pub stream: S,
    pub hook: H,
}

impl<S: AsyncRead + AsyncWrite + Unpin, H: StreamHook<S>> AsyncRead for HookedStream<S, H> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> PollIo {
        let Self { stream, hook } = self.get_mut();
        hook.poll_read(Pin::new(stream), cx, buf)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin, H: StreamHook<S>> AsyncWrite for HookedStream<S, H> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> PollIo<usize> {
        self.hook.before_write();
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice],
    ) -> PollIo<usize> {
        self.hook.before_write();
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> PollIo {
        let Self { stream, hook } = self.get_mut();
        hook.poll_flush(Pin::new(stream), cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> PollIo {
        let Self { stream, hook } = self.get_mut();
        hook.poll_shutdown(Pin::new(stream), cx)
    }
}
