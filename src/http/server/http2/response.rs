//! Follows a response through HTTP/2 flow control to the socket.
//!
//! hyper takes a whole frame of a body as soon as the client's window has room for one byte, so a taken frame says
//! nothing about delivery. The codec consumes the frame's buffer only as it writes it. A response is therefore
//! delivered at the first flush after its buffers are consumed; a reset drops them unconsumed.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::mem::take;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use axum::BoxError;
use bytes::Buf;
use http_body::{Body, Frame, SizeHint};
use rs_registry_support::runtime::lock;
use rs_registry_support::stream::{PollIo, StreamHook};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use crate::http::middleware::delivery::{Delivery, PendingDelivery, TrackedBody};
use crate::http::middleware::vectored_body::Chunks;

/// Completes a connection's deliveries when it is flushed.
#[derive(Clone, Default)]
pub(super) struct FlushTracker(Arc<Mutex<Unflushed>>);

#[derive(Default)]
struct Unflushed {
    has_bytes: bool,
    deliveries: Vec<Delivery>,
}

impl FlushTracker {
    pub(super) fn is_flushed(&self) -> bool {
        !lock(&self.0).has_bytes
    }

    pub(super) fn pending_deliveries(&self) -> usize {
        lock(&self.0).deliveries.len()
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> StreamHook<S> for FlushTracker {
    fn before_write(&mut self) {
        lock(&self.0).has_bytes = true;
    }

    fn poll_flush(&mut self, stream: Pin<&mut S>, cx: &mut Context<'_>) -> PollIo {
        stream.poll_flush(cx).map_ok(|()| {
            let flushed = take(&mut *lock(&self.0));
            flushed.deliveries.into_iter().for_each(Delivery::complete);
        })
    }
}

/// A plain request. It lives until the last byte of its response is written, or the stream is reset.
pub(super) struct OpenStream {
    flushes: FlushTracker,
    progress: Mutex<Progress>,
    _shared_slot: Option<OwnedSemaphorePermit>,
}

#[derive(Default)]
struct Progress {
    taken_bytes: usize,
    written_bytes: usize,
    /// The last progress, or `None` if all taken bytes are written.
    stalled_since: Option<Instant>,
    /// Deliveries, with the number of bytes that must be written first.
    deliveries: VecDeque<(usize, Delivery)>,
}

impl OpenStream {
    pub(super) fn new(flushes: FlushTracker, shared_slot: Option<OwnedSemaphorePermit>) -> Self {
        Self { flushes, progress: Mutex::default(), _shared_slot: shared_slot }
    }

    pub(super) fn stalled_since(&self) -> Option<Instant> {
        lock(&self.progress).stalled_since
    }

    /// Records that hyper has taken more of the body, and what the client has once that is written.
    pub(super) fn on_taken(&self, bytes: usize, delivery: Option<Delivery>) {
        let mut progress = lock(&self.progress);
        progress.taken_bytes += bytes;
        if bytes > 0 {
            progress.stalled_since.get_or_insert_with(Instant::now);
        }
        if let Some(delivery) = delivery {
            let end = progress.taken_bytes;
            // A watcher reports its position on every poll, and the latest supersedes the others.
            if progress.deliveries.back().is_some_and(|(previous_end, _)| *previous_end == end) {
                progress.deliveries.pop_back();
            }
            progress.deliveries.push_back((end, delivery));
            self.release_written(&mut progress);
        }
    }

    fn on_written(&self, bytes: usize) {
        let mut progress = lock(&self.progress);
        progress.written_bytes += bytes;
        progress.stalled_since = (progress.written_bytes < progress.taken_bytes).then(Instant::now);
        self.release_written(&mut progress);
    }

    fn release_written(&self, progress: &mut Progress) {
        let count = progress.deliveries.partition_point(|(end, _)| *end <= progress.written_bytes);
        let written = progress.deliveries.drain(..count).map(|(_, delivery)| delivery);
        lock(&self.flushes.0).deliveries.extend(written);
    }
}

pub(super) enum ResponseBody {
    Empty,
    Plain { body: TrackedBody, delivery: PendingDelivery, stream: Arc<OpenStream> },
    Grpc(tonic::body::Body),
}

impl Body for ResponseBody {
    type Data = ResponseData;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<ResponseData>, BoxError>>> {
        match self.get_mut() {
            Self::Empty => Poll::Ready(None),
            Self::Plain { body, delivery, stream } => {
                let polled = Pin::new(body).poll_frame(cx);
                let bytes = match &polled {
                    Poll::Ready(Some(Ok(frame))) => frame.data_ref().map_or(0, Buf::remaining),
                    _ => 0,
                };
                stream.on_taken(bytes, delivery.take());
                let data = |chunks| ResponseData { chunks, stream: Some(stream.clone()) };
                polled.map_ok(|frame| frame.map_data(data)).map_err(BoxError::from)
            }
            Self::Grpc(body) => {
                let data = |bytes| ResponseData { chunks: Chunks::from(bytes), stream: None };
                Pin::new(body).poll_frame(cx).map_ok(|frame| frame.map_data(data)).map_err(BoxError::from)
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Empty => true,
            Self::Plain { body, .. } => body.is_end_stream(),
            Self::Grpc(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Empty => SizeHint::with_exact(0),
            Self::Plain { body, .. } => body.size_hint(),
            Self::Grpc(body) => body.size_hint(),
        }
    }
}

/// A buffer that reports its consumption to a plain request.
pub(super) struct ResponseData {
    chunks: Chunks,
    stream: Option<Arc<OpenStream>>,
}

impl Buf for ResponseData {
    fn remaining(&self) -> usize {
        self.chunks.remaining()
    }

    fn chunk(&self) -> &[u8] {
        self.chunks.chunk()
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        self.chunks.chunks_vectored(slices)
    }

    fn advance(&mut self, count: usize) {
        self.chunks.advance(count);
        if let Some(stream) = self.stream.as_ref().filter(|_| count > 0) {
            stream.on_written(count);
        }
    }
}
