//! Runs a connection and all of its streams in one task.
//!
//! hyper reports a stream reset only by dropping the request's future when that is next polled. With a task per
//! stream, nothing could tell whether that has happened yet. One task also limits a connection to one core.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::task::AtomicWaker;
use hyper::rt::Executor;
use rs_registry_support::runtime::lock;

use super::input::InputTracker;
use super::response::FlushTracker;

/// The executor for hyper. It holds new streams until the [`Driver`] takes them.
#[derive(Clone, Default)]
pub(super) struct StreamQueue(Arc<Mutex<Vec<BoxFuture<'static, ()>>>>);

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for StreamQueue {
    fn execute(&self, stream: F) {
        lock(&self.0).push(Box::pin(stream));
    }
}

pub(super) struct Driver<C> {
    connection: Pin<Box<C>>,
    queue: StreamQueue,
    streams: FuturesUnordered<BoxFuture<'static, ()>>,
    streams_waker: Arc<RecordingWaker>,
    input: InputTracker,
    flushes: FlushTracker,
}

impl<C: Future> Driver<C> {
    pub(super) fn new(connection: C, queue: StreamQueue, input: InputTracker, flushes: FlushTracker) -> Self {
        let (streams, streams_waker) = (FuturesUnordered::new(), Arc::default());
        Self { connection: Box::pin(connection), queue, streams, streams_waker, input, flushes }
    }

    pub(super) fn connection(&mut self) -> Pin<&mut C> {
        self.connection.as_mut()
    }

    /// Ready when the connection has closed.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<C::Output> {
        if let Poll::Ready(result) = self.connection.as_mut().poll(cx) {
            return Poll::Ready(result);
        }
        self.streams.extend(lock(&self.queue.0).drain(..));
        let deliveries = self.flushes.pending_deliveries();
        self.streams_waker.task.register(cx.waker());
        self.streams_waker.is_woken.store(false, Ordering::SeqCst);
        let waker = Waker::from(self.streams_waker.clone());
        while self.streams.poll_next_unpin(&mut Context::from_waker(&waker)) == Poll::Ready(Some(())) {}
        // `FuturesUnordered` wakes itself if it yields before it has polled every ready stream.
        if !self.streams_waker.is_woken.load(Ordering::SeqCst) {
            self.input.on_streams_polled();
        }
        if self.flushes.pending_deliveries() > deliveries {
            // Polling the connection flushes it, even if there is nothing new to write.
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }
}

#[derive(Default)]
struct RecordingWaker {
    task: AtomicWaker,
    is_woken: AtomicBool,
}

impl Wake for RecordingWaker {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::SeqCst);
        self.task.wake();
    }
}
