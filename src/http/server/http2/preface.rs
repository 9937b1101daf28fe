//! Inspects the start of a connection without consuming it or responding.

use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::body::Body;
use hyper::Response;
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rs_registry_support::stream::{HookedStream, PollIo, StreamHook};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf, join, sink};
use tokio::sync::mpsc;

use super::driver::StreamQueue;
use super::grpc::is_grpc;
use crate::http::server::client_stream::ClientIo;
use crate::http::server::read_ahead::RewindStream;

/// Maximum input that is searched for the first request.
const MAX_PEEK_BYTES: u64 = 64 * 1024;

/// The HTTP/2 connection preface (RFC 9113, 3.4). No HTTP/1 method starts with these bytes.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Whether a connection's first bytes start the preface. Assumes that at least three arrive in one read.
pub(crate) fn is_http2(first: &[u8]) -> bool {
    first.len() >= 3 && first.iter().zip(PREFACE).all(|(read, expected)| read == expected)
}

/// Waits for the complete preface and validates it without consuming it.
pub(super) async fn read_preface<S: AsyncRead + Unpin>(rewound: &mut RewindStream<S>) -> io::Result<()> {
    let HookedStream { stream, hook: input } = rewound;
    while input.bytes().len() < PREFACE.len() {
        input.fill(stream).await?;
    }
    if !input.bytes().starts_with(PREFACE) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "invalid HTTP/2 preface"));
    }
    Ok(())
}

/// Whether the client sends a non-gRPC request without waiting for the server's SETTINGS. If it waits, so does
/// this function.
///
/// Decoding a request takes an HTTP/2 server, so this runs one, discards its output and rewinds the input.
pub(super) async fn starts_with_plain_request(stream: &mut RewindStream<ClientIo>) -> bool {
    let mut recorded = HookedStream { stream, hook: Recorder::default() };
    let (sender, mut requests) = mpsc::channel(1);
    let service = service_fn(move |request| {
        // The channel is full if this is not the first request.
        sender.try_send(!is_grpc(&request)).ok();
        pending::<Result<Response<Body>, Infallible>>()
    });
    let io = TokioIo::new(join((&mut recorded).take(MAX_PEEK_BYTES), sink()));
    let connection = Builder::new(StreamQueue::default()).serve_connection(io, service);
    let is_plain = tokio::select! {
        biased;
        is_plain = requests.recv() => is_plain,
        _ = connection => None,
    };
    recorded.stream.hook.prepend(&recorded.hook.0);
    is_plain.or_else(|| requests.try_recv().ok()).unwrap_or(false)
}

/// Keeps a copy of the input.
#[derive(Default)]
struct Recorder(Vec<u8>);

impl<S: AsyncRead + AsyncWrite + Unpin> StreamHook<S> for Recorder {
    fn poll_read(&mut self, stream: Pin<&mut S>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> PollIo {
        let start = buf.filled().len();
        ready!(stream.poll_read(cx, buf))?;
        self.0.extend_from_slice(&buf.filled()[start..]);
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncWriteExt, duplex};

    use super::*;
    use crate::http::server::read_ahead::ReadAhead;

    #[test]
    fn only_the_preface_is_http2() {
        for first in [&b"PRI"[..], PREFACE, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\nsettings"] {
            assert!(is_http2(first), "{first:?}");
        }
        for first in [&b"P"[..], b"PR", b"PUT /", b"PRI / HTTP/1.1\r\n"] {
            assert!(!is_http2(first), "{first:?}");
        }
    }

    #[tokio::test]
    async fn preface_may_be_fragmented_and_is_not_consumed() {
        let valid = [&PREFACE[4..], b"settings"].concat();
        for (rest, is_valid) in [(&valid[..], true), (b"* HTTP/2.0\r\n\r\nXX\r\n\r\n", false), (b"*", false)]
        {
            let (mut client, server) = duplex(1024);
            let mut rewound = HookedStream { stream: server, hook: ReadAhead::default() };
            rewound.hook.prepend(&PREFACE[..4]);
            client.write_all(rest).await.unwrap();
            drop(client);
            assert_eq!(read_preface(&mut rewound).await.is_ok(), is_valid);
            let mut read = Vec::new();
            rewound.read_to_end(&mut read).await.unwrap();
            assert_eq!(read, [&PREFACE[..4], rest].concat());
        }
    }
}
