//! Serves an HTTP/1 connection, and frees its buffers while it is idle or long polling.
//!
//! hyper keeps 16 to 24 KiB of buffers per connection, and Eureka clients are idle almost all the time. So a
//! connection is *suspended* between requests: hyper's state is dropped, and created again for the next input.
//!
//! A long poll is suspended too. Its response future moves out of hyper, and the response is later sent as the
//! reply to a placeholder request.

mod activity;
#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::future::{Future, pending, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Mutex;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use activity::Activity;
use futures_util::future::Either;
use http_body::Body;
use hyper::body::Incoming;
use hyper::header::{CONNECTION, HeaderValue};
use hyper::server::conn::http1::Builder;
use hyper::service::{Service, service_fn};
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use rs_registry_support::runtime::lock;
use rs_registry_support::stream::HookedStream;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::{Instant, Sleep, sleep_until};

use super::read_ahead::{ReadAhead, RewindStream};
use crate::http::base_options::may_hold;

/// Limit for the request line and headers combined.
const MAX_HEAD_BYTES: usize = 64 * 1024;
/// A connection is suspended once it has been idle for this long. If it was also this idle before its last
/// request, it is suspended right after the response, which saves a timer wakeup.
const SUSPEND_DELAY: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy)]
pub(super) struct Http1Settings {
    pub keep_alive: bool,
    /// Time allowed for receiving a request head, including the idle time before it.
    pub head_timeout: Duration,
}

pub(super) struct Http1Connection<I, S> {
    stream: RewindStream<HookedStream<I, Activity>>,
    service: S,
    settings: Http1Settings,
    activity: Activity,
    /// Signals a graceful shutdown, which waits until this receiver is dropped.
    stop: watch::Receiver<()>,
}

/// Why hyper stopped serving the connection.
enum Exit<F> {
    Closed(hyper::Result<()>),
    HeadTimeout,
    /// Waiting for a request head, or for the rest of one.
    Idle,
    LongPoll(LongPoll<F>),
}

/// A request that is handled outside hyper.
struct LongPoll<F> {
    response: Pin<Box<F>>,
    /// A request head that makes hyper frame the response as it would for the original request.
    placeholder: Vec<u8>,
}

impl<I, S, B> Http1Connection<I, S>
where
    I: AsyncRead + AsyncWrite + Unpin,
    S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible>,
    B: Body<Error: std::error::Error + Send + Sync + 'static> + 'static,
{
    /// `input` is the start of the first request, which the connection has awaited since `accepted_at`.
    pub(super) fn new(
        stream: I,
        input: ReadAhead,
        accepted_at: Instant,
        service: S,
        settings: Http1Settings,
        stop: watch::Receiver<()>,
    ) -> Self {
        let activity = Activity::waiting_since(accepted_at);
        let stream = HookedStream { stream: HookedStream { stream, hook: activity.clone() }, hook: input };
        Self { stream, service, settings, activity, stop }
    }

    /// Serves requests until the connection closes.
    pub(super) async fn serve(&mut self) -> hyper::Result<()> {
        let (mut suspend_delay, mut response) = (SUSPEND_DELAY, None);
        loop {
            // Boxed, so that a suspended connection does not hold the memory for hyper's state.
            let exit = Box::pin(self.run_hyper(suspend_delay, response.take())).await;
            match exit {
                Exit::Closed(result) => return result,
                Exit::HeadTimeout => return Ok(()),
                Exit::Idle => {
                    let suspended_at = Instant::now();
                    if !self.wait_for_input().await {
                        return Ok(());
                    }
                    let is_periodic = suspended_at.elapsed() >= SUSPEND_DELAY;
                    suspend_delay = if is_periodic { Duration::ZERO } else { SUSPEND_DELAY };
                }
                Exit::LongPoll(long_poll) => {
                    tokio::select! {
                        biased;
                        () = self.disconnected() => return Ok(()),
                        Ok(ready) = long_poll.response => response = Some(Box::new(ready)),
                    }
                    self.stream.hook.prepend(&long_poll.placeholder);
                    suspend_delay = Duration::ZERO;
                }
            }
        }
    }

    /// Runs hyper until the connection closes or can be suspended. `response` is the reply to the first
    /// request, if that is a placeholder.
    async fn run_hyper(
        &mut self,
        suspend_delay: Duration,
        response: Option<Box<Response<B>>>,
    ) -> Exit<S::Future> {
        let Self { stream, service, settings, activity, stop } = self;
        let (response, long_poll) = (Mutex::new(response), &Mutex::new(None));
        let (settings, activity) = (*settings, &*activity);
        let dispatch = service_fn(move |request: Request<Incoming>| {
            activity.stop_waiting();
            let mut response = lock(&response).take();
            if response.is_none() && !is_long_poll(&request) {
                return Either::Left(service.call(request));
            }
            if response.is_none() {
                *lock(long_poll) = Some(LongPoll::start(request, &*service));
            }
            Either::Right(poll_fn(move |_| response.take().map_or(Poll::Pending, |it| Poll::Ready(Ok(*it)))))
        });
        let mut connection = Builder::new()
            .keep_alive(settings.keep_alive)
            .max_buf_size(MAX_HEAD_BYTES)
            .timer(activity.clone())
            .header_read_timeout(settings.head_timeout)
            .serve_connection(TokioIo::new(&mut *stream), dispatch);

        let resumed_at = Instant::now();
        let mut timer = pin!(sleep_until(resumed_at));
        // A clone, so that the signal stays unseen for later suspensions.
        let mut stop = stop.clone();
        let (mut stop, mut is_stopping) = (pin!(stop.changed()), false);
        let exit = poll_fn(|cx| {
            // hyper goes first: it would close a connection without reading a request that has arrived.
            while Pin::new(&mut connection).poll(cx)?.is_pending() {
                if !is_stopping && stop.as_mut().poll(cx).is_ready() {
                    is_stopping = true;
                    Pin::new(&mut connection).graceful_shutdown();
                    continue;
                }
                let can_suspend = activity.is_flushed();
                if can_suspend && let Some(long_poll) = lock(long_poll).take() {
                    return Poll::Ready(Ok(Exit::LongPoll(long_poll)));
                }
                let Some(since) = activity.waiting_for_head_since() else {
                    return Poll::Pending;
                };
                let (deadline, suspend_at) =
                    (since + settings.head_timeout, since.max(resumed_at) + suspend_delay);
                if !can_suspend || deadline <= suspend_at {
                    return poll_until(timer.as_mut(), deadline, cx).map(|()| Ok(Exit::HeadTimeout));
                }
                if !suspend_delay.is_zero() {
                    ready!(poll_until(timer.as_mut(), suspend_at, cx));
                }
                return Poll::Ready(Ok(Exit::Idle));
            }
            Poll::Ready(Ok(Exit::Closed(Ok(()))))
        })
        .await;
        let unparsed = connection.into_parts().read_buf;
        stream.hook.prepend(&unparsed);
        exit.unwrap_or_else(|error| Exit::Closed(Err(error)))
    }

    /// Returns false if the connection is to be dropped instead.
    async fn wait_for_input(&mut self) -> bool {
        let since = self.activity.waiting_for_head_since().unwrap_or_else(Instant::now);
        let HookedStream { stream, hook: input } = &mut self.stream;
        let has_input = tokio::select! {
            biased;
            result = input.fill(stream) => result.is_ok(),
            () = sleep_until(since + self.settings.head_timeout) => return false,
            _ = self.stop.changed() => false,
        };
        if !has_input {
            // Sends TLS's `close_notify`. It fails if the client has reset the connection.
            drop(stream.shutdown().await);
        }
        has_input
    }

    /// Resolves if the client disconnects. Like hyper, it does not read past a pipelined request.
    async fn disconnected(&mut self) {
        let HookedStream { stream, hook: input } = &mut self.stream;
        if !input.bytes().is_empty() || input.fill(stream).await.is_ok() {
            pending::<()>().await;
        }
    }
}

/// Extending a deadline is much cheaper than creating a timer for each request.
fn poll_until(mut timer: Pin<&mut Sleep>, deadline: Instant, cx: &mut Context<'_>) -> Poll<()> {
    if timer.deadline() != deadline {
        timer.as_mut().reset(deadline);
    }
    timer.poll(cx)
}

/// A false positive is harmless: it only suspends the connection during a short request.
fn is_long_poll(request: &Request<Incoming>) -> bool {
    request.method() == Method::GET && request.body().is_end_stream() && may_hold(request.uri().path())
}

impl<F> LongPoll<F> {
    fn start(mut request: Request<Incoming>, service: &impl Service<Request<Incoming>, Future = F>) -> Self {
        let mut placeholder = format!("GET / {:?}\r\n", request.version()).into_bytes();
        for value in request.headers().get_all(CONNECTION) {
            placeholder.extend([b"connection: ", value.as_bytes(), b"\r\n"].concat());
        }
        placeholder.extend(b"\r\n");
        // The URI and header values are slices of hyper's read buffer, and would keep all of it allocated.
        if let Ok(copy) = request.uri().to_string().parse() {
            *request.uri_mut() = copy;
        }
        for value in request.headers_mut().values_mut() {
            if let Ok(copy) = HeaderValue::from_bytes(value.as_bytes()) {
                *value = copy;
            }
        }
        Self { response: Box::pin(service.call(request)), placeholder }
    }
}
