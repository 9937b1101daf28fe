//! Observes hyper to learn when its state can be dropped without losing data.

use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::rt::{Sleep, Timer};
use rs_registry_support::runtime::lock;
use rs_registry_support::stream::{PollIo, StreamHook};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;

/// Serves as both hyper's timer and a hook on its stream. Clones share their state.
#[derive(Clone)]
pub(super) struct Activity(Arc<State>);

struct State {
    waiting_since: Mutex<Option<Instant>>,
    is_flushed: AtomicBool,
}

impl Activity {
    pub(super) fn waiting_since(since: Instant) -> Self {
        Self(Arc::new(State { waiting_since: Mutex::new(Some(since)), is_flushed: AtomicBool::new(true) }))
    }

    /// `None` while a request is in flight or the connection is closing. Suspending the connection does not
    /// restart the wait, so a client cannot extend the timeout by sending a head slowly.
    pub(super) fn waiting_for_head_since(&self) -> Option<Instant> {
        *lock(&self.0.waiting_since)
    }

    pub(super) fn stop_waiting(&self) {
        *lock(&self.0.waiting_since) = None;
    }

    /// Whether hyper's write buffer is empty. It may not be while hyper waits for a head, if it responded
    /// before the previous request's body had arrived.
    pub(super) fn is_flushed(&self) -> bool {
        self.0.is_flushed.load(Ordering::Relaxed)
    }
}

/// hyper's HTTP/1 server starts a timer exactly when it starts to wait for a request head. These timers never
/// fire: the connection enforces the timeout, because it also applies while hyper is suspended.
impl Timer for Activity {
    fn sleep(&self, _: Duration) -> Pin<Box<dyn Sleep>> {
        lock(&self.0.waiting_since).get_or_insert_with(Instant::now);
        Box::pin(Never)
    }

    fn sleep_until(&self, _: std::time::Instant) -> Pin<Box<dyn Sleep>> {
        self.sleep(Duration::MAX)
    }
}

struct Never;

impl Future for Never {
    type Output = ();

    fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<()> {
        Poll::Pending
    }
}

impl Sleep for Never {}

impl<S: AsyncRead + AsyncWrite + Unpin> StreamHook<S> for Activity {
    fn before_write(&mut self) {
        self.0.is_flushed.store(false, Ordering::Relaxed);
    }

    fn poll_flush(&mut self, stream: Pin<&mut S>, cx: &mut Context<'_>) -> PollIo {
        stream.poll_flush(cx).map_ok(|()| self.0.is_flushed.store(true, Ordering::Relaxed))
    }

    /// After a malformed head, hyper responds and shuts the stream down without dispatching a request.
    fn poll_shutdown(&mut self, stream: Pin<&mut S>, cx: &mut Context<'_>) -> PollIo {
        self.stop_waiting();
        stream.poll_shutdown(cx)
    }
}
