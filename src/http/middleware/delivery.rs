//! Detects when a response has been fully delivered, meaning that the socket accepted its last byte.
//!
//! The body signals when hyper takes its last frame. hyper's buffers are then empty at the next flush. HTTP/2
//! adds flow control, so its server takes each [`Delivery`] and completes it later.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, ready};

use axum::body::Body;
use axum::http::{Response, StatusCode};
use http_body::{Body as _, Frame, SizeHint};
use rs_registry_support::runtime::lock;
use rs_registry_support::stream::{PollIo, StreamHook};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::http::eureka::client_read::PendingRead;
use crate::http::middleware::vectored_body::{Chunks, VectoredBody};
use crate::http::response::HttpResponse;
use crate::http::watch::watchers::WatchProgress;

/// What the client will have received after the next flush.
pub(crate) enum Delivery {
    /// A read response, complete up to its log index.
    Read(PendingRead),
    /// A watcher's events up to this log index.
    Events { progress: WatchProgress, index: u64 },
}

/// The delivery on one connection that is waiting for the next flush.
#[derive(Clone, Default)]
pub(crate) struct PendingDelivery(Arc<Mutex<Option<Delivery>>>);

/// A response body. `read` is set until the last frame is taken; `progress` is set for watchers.
pub(crate) struct TrackedBody {
    body: VectoredBody<Body>,
    read: Option<(PendingRead, PendingDelivery)>,
    progress: Option<(WatchProgress, PendingDelivery)>,
}

impl PendingDelivery {
    fn lock(&self) -> MutexGuard<'_, Option<Delivery>> {
        lock(&self.0)
    }

    /// Tracks a read or a watch until it is delivered.
    pub(crate) fn track(&self, mut response: HttpResponse) -> Response<TrackedBody> {
        let Some(read) = response.extensions_mut().remove().and_then(Arc::<PendingRead>::into_inner) else {
            let progress = response.extensions_mut().remove().map(|progress| (progress, self.clone()));
            return response.map(|body| TrackedBody { progress, ..body.into() });
        };
        if response.status() == StatusCode::NOT_MODIFIED || response.body().is_end_stream() {
            // hyper writes the head right after this, before the next flush.
            *self.lock() = Some(Delivery::Read(read));
            return response.map(TrackedBody::from);
        }
        response.map(|body| TrackedBody { read: Some((read, self.clone())), ..body.into() })
    }

    fn on_flush(&self) {
        if let Some(delivery) = self.take() {
            delivery.complete();
        }
    }

    /// Takes the delivery that is complete once all frames polled so far are flushed.
    pub(crate) fn take(&self) -> Option<Delivery> {
        self.lock().take()
    }
}

impl Delivery {
    pub(crate) fn complete(self) {
        match self {
            Self::Read(read) => read.complete(),
            Self::Events { progress, index } => progress.mark_sent(index),
        }
    }
}

impl From<Body> for TrackedBody {
    fn from(body: Body) -> Self {
        Self { body: VectoredBody(body), read: None, progress: None }
    }
}

impl http_body::Body for TrackedBody {
    type Data = Chunks;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Chunks>, Self::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        // A streaming body only discovers that it has ended on the poll after its last frame.
        let is_taken = matches!(polled, Poll::Pending | Poll::Ready(None)) || self.body.is_end_stream();
        if let Some((progress, pending_delivery)) = &self.progress
            && is_taken
        {
            // hyper has consumed all events so far.
            let index = progress.pending();
            *pending_delivery.lock() = Some(Delivery::Events { progress: progress.clone(), index });
        }
        let frame = ready!(polled);
        let is_last = match &frame {
            None => true,
            Some(Ok(_)) => self.body.is_end_stream(),
            Some(Err(_)) => false,
        };
        if is_last && let Some((read, pending_delivery)) = self.read.take() {
            *pending_delivery.lock() = Some(Delivery::Read(read));
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> StreamHook<S> for PendingDelivery {
    /// hyper calls this only after it has written all buffered data.
    fn poll_flush(&mut self, stream: Pin<&mut S>, cx: &mut Context<'_>) -> PollIo {
        stream.poll_flush(cx).map_ok(|()| self.on_flush())
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use bytes::Bytes;
    use futures_util::stream;
    use http_body_util::BodyExt;

    use super::*;

    #[tokio::test]
    async fn watcher_progress_advances_after_final_flush() {
        let (progress, pending_delivery) = (WatchProgress::untracked(), PendingDelivery::default());
        let chunks = ["one", "two"].map(|chunk| Ok::<_, Infallible>(Bytes::from(chunk)));
        let mut response: HttpResponse = Response::new(Body::from_stream(stream::iter(chunks)));
        response.extensions_mut().insert(progress.clone());
        let mut body = pending_delivery.track(response).into_body();
        for _ in 0..2 {
            assert!(body.frame().await.is_some());
            pending_delivery.on_flush();
        }
        progress.mark_taken(7);
        assert!(body.frame().await.is_none());
        assert_eq!(progress.sent_index(), 0, "the data may still be buffered");
        pending_delivery.on_flush();
        assert_eq!(progress.sent_index(), 7);
    }
}
