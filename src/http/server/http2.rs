//! Serves an HTTP/2 connection, which is detected by its preface, and decides when to close it.
//!
//! gRPC streams go to [xDS](crate::xds). All others are *plain* requests, and go through the same pipeline as
//! HTTP/1. A connection can carry both, for example from a proxy.

mod driver;
mod grpc;
mod input;
mod preface;
mod requests;
mod response;

use std::future::{pending, poll_fn};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use driver::{Driver, StreamQueue};
use grpc::GrpcHandler;
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use input::InputTracker;
pub(super) use preface::is_http2;
use preface::{read_preface, starts_with_plain_request};
use requests::{Http2Requests, Usage};
use response::FlushTracker;
use rs_registry_support::stream::HookedStream;
use tokio::io::AsyncWriteExt;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep_until, timeout};

use super::ClientPort;
use super::client_stream::{ClientIo, WRITE_TIMEOUT, lingering};
use super::read_ahead::RewindStream;
use crate::http::middleware::access_control::AccessControl;
use crate::http::middleware::idle_marker::IdleMarker;
use crate::http::rejection::log_stream_rejection;
use crate::http::request::ConnectedClient;
use crate::xds::XdsService;

/// Time allowed for the client to send the complete connection preface.
const PREFACE_TIMEOUT: Duration = Duration::from_secs(5);
/// While xDS clients are rejected, the time allowed for a client to show that it is not one.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_millis(200);
/// Both the PING interval for idle connections and the PING timeout.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// Concurrent streams per connection. Python, C++, Ruby and PHP clients open one stream per upstream service
/// on a single connection, and block silently beyond the limit. `max_xds_streams` is the node-wide limit.
const MAX_STREAMS: u32 = 1000;
const MAX_HEAD_BYTES: u32 = 16 * 1024;
/// Send buffer limit for a client that does not read.
const MAX_SEND_BYTES: usize = 64 * 1024;
/// Time allowed for delivering GOAWAY before an idle connection is dropped.
const GOAWAY_TIMEOUT: Duration = Duration::from_millis(100);
/// How long plain requests may delay the failover of xDS clients on the same connection.
const MAX_FAILOVER_DELAY: Duration = Duration::from_secs(5);

/// State shared by all HTTP/2 connections.
pub(super) struct Http2Port {
    grpc: GrpcHandler,
    /// Limits the plain requests beyond each connection's own allowance. Without it, multiplexing would multiply
    /// the memory that `max_connections` bounds.
    shared_slots: Arc<Semaphore>,
}

impl Http2Port {
    pub(super) fn new(xds: &XdsService, access_control: Arc<AccessControl>, max_connections: usize) -> Self {
        let grpc = GrpcHandler { server: xds.server(), access_control };
        Self { grpc, shared_slots: Arc::new(Semaphore::new(max_connections)) }
    }
}

/// Serves a connection until it closes. A graceful shutdown waits until `stop` is dropped.
pub(super) async fn serve(
    port: &Arc<ClientPort>,
    mut stream: RewindStream<ClientIo>,
    client: ConnectedClient,
    is_single_request: bool,
    mut stop: watch::Receiver<()>,
) {
    let rejection = is_single_request.then_some(requests::SINGLE_REQUEST_REASON);
    let rejection = rejection.or_else(|| port.state.xds_rejection_reason());
    if let Some(reason) = rejection {
        // A gRPC client tries its next address only if the connection closes before the handshake. Armeria also
        // waits for the handshake, and then falls back to HTTP/1.1.
        if timeout(FIRST_REQUEST_TIMEOUT, starts_with_plain_request(&mut stream)).await != Ok(true) {
            return log_stream_rejection(client.from, reason);
        }
    }
    tokio::select! {
        biased;
        result = timeout(PREFACE_TIMEOUT, read_preface(&mut stream)) => {
            let Ok(Ok(())) = result else {
                return tracing::debug!(
                    "invalid or missing HTTP/2 preface"
                );
            };
        }
        _ = stop.changed() => return,
    }

    let (input, flushes) = (InputTracker::new(client.connection), FlushTracker::default());
    let client = ConnectedClient { connection: input.connection(), ..client };
    let requests = Arc::new(Http2Requests::new(port.clone(), client, flushes.clone(), is_single_request));
    let stream = HookedStream { stream: lingering(stream), hook: flushes.clone() };
    let mut stream = HookedStream { stream, hook: input.clone() };
    let (queue, handler) = (StreamQueue::default(), requests.clone());
    let service = IdleMarker::new(service_fn(move |request| handler.clone().handle(request)));
    let connection = Builder::new(queue.clone())
        .timer(TokioTimer::new())
        .keep_alive_interval(Some(KEEP_ALIVE))
        .keep_alive_timeout(KEEP_ALIVE)
        .max_concurrent_streams(MAX_STREAMS)
        .max_header_list_size(MAX_HEAD_BYTES)
        .max_send_buf_size(MAX_SEND_BYTES)
        .serve_connection(TokioIo::new(&mut stream), service);
    let mut driver = Driver::new(connection, queue, input, flushes);
    let mut lifecycle = Lifecycle::new(port.head_timeout, Instant::now());
    loop {
        let now = Instant::now();
        let wake_at = match lifecycle.next_step(now, requests.stalled_since()) {
            Step::Serve { until } => until,
            Step::GoAway => {
                driver.connection().graceful_shutdown();
                continue;
            }
            Step::Close => break,
        };
        let (usage, is_running) = (lifecycle.usage, lifecycle.xds_ended_at.is_none());
        let usage_change = poll_fn(|cx| match driver.poll(cx) {
            Poll::Ready(result) => Poll::Ready(ControlFlow::Break(result)),
            Poll::Pending => match requests.usage() {
                current if current == usage => Poll::Pending,
                current => Poll::Ready(ControlFlow::Continue(current)),
            },
        });
        tokio::select! {
            biased;
            _ = stop.changed(), if is_running => lifecycle.xds_ended_at = Some(Instant::now()),
            // A gRPC client does not fail over while its connection is open, even after its stream has ended.
            () = port.state.subscriptions.xds.closed(), if is_running && usage.has_grpc => {
                lifecycle.xds_ended_at = Some(Instant::now());
            }
            change = usage_change => match change {
                ControlFlow::Continue(usage) => lifecycle.update(usage, Instant::now()),
                ControlFlow::Break(Ok(())) => return,
                ControlFlow::Break(Err(error)) => {
                    return tracing::debug!(
                        %error,
                        "HTTP/2 connection failed"
                    );
                }
            },
            () = sleep_until_some(wake_at) => {}
        }
    }
    drop(driver);
    if lifecycle.usage.plain_requests > 0 && !lifecycle.usage.is_busy {
        // Lingers, so that unread frames cannot cause a TCP reset that discards the last response.
        drop(stream.shutdown().await);
    }
}

async fn sleep_until_some(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => pending().await,
    }
}

/// Decides when a connection sends GOAWAY and when it is dropped.
struct Lifecycle {
    idle_timeout: Duration,
    usage: Usage,
    /// The last change of `usage`, or the GOAWAY if that came later.
    changed_at: Instant,
    has_sent_goaway: bool,
    /// When the node began to shut down, or stopped serving this connection's xDS clients.
    xds_ended_at: Option<Instant>,
}

#[derive(Debug, PartialEq, Eq)]
enum Step {
    Serve { until: Option<Instant> },
    GoAway,
    Close,
}

impl Lifecycle {
    fn new(idle_timeout: Duration, now: Instant) -> Self {
        Self {
            idle_timeout,
            usage: Usage::default(),
            changed_at: now,
            has_sent_goaway: false,
            xds_ended_at: None,
        }
    }

    fn update(&mut self, usage: Usage, now: Instant) {
        (self.usage, self.changed_at) = (usage, now);
    }

    /// `stalled_since` is the longest that any response has been waiting for the client to accept more of it.
    fn next_step(&mut self, now: Instant, stalled_since: Option<Instant>) -> Step {
        let Usage { is_busy, has_grpc, needs_goaway, .. } = self.usage;
        let serves_grpc = has_grpc && self.xds_ended_at.is_none();
        let is_idle = !is_busy && !serves_grpc;
        let timeout = if self.has_sent_goaway { GOAWAY_TIMEOUT } else { self.idle_timeout };
        let idle_deadline = is_idle.then(|| self.changed_at + timeout);
        let is_expired = idle_deadline.is_some_and(|deadline| deadline <= now);
        if !self.has_sent_goaway && (needs_goaway || is_expired || self.xds_ended_at.is_some()) {
            (self.has_sent_goaway, self.changed_at) = (true, now);
            return Step::GoAway;
        }
        let write_deadline = is_busy.then(|| stalled_since.unwrap_or(now) + WRITE_TIMEOUT);
        let failover_deadline = self.xds_ended_at.filter(|_| has_grpc).map(|at| at + MAX_FAILOVER_DELAY);
        match [idle_deadline, write_deadline, failover_deadline].into_iter().flatten().min() {
            Some(deadline) if deadline <= now => Step::Close,
            until => Step::Serve { until },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE_TIMEOUT: Duration = Duration::from_secs(75);

    fn lifecycle(usage: Usage) -> (Lifecycle, Instant) {
        let start = Instant::now();
        (Lifecycle { usage, ..Lifecycle::new(IDLE_TIMEOUT, start) }, start)
    }

    #[test]
    fn stalled_response_closes_the_connection() {
        let (mut lifecycle, start) = lifecycle(Usage { is_busy: true, ..Usage::default() });
        let later = start + WRITE_TIMEOUT;
        assert_eq!(lifecycle.next_step(later, None), Step::Serve { until: Some(later + WRITE_TIMEOUT) });
        assert_eq!(lifecycle.next_step(later, Some(start)), Step::Close);
    }

    #[test]
    fn xds_streams_outlive_the_idle_timeout_and_a_goaway() {
        let (mut lifecycle, start) =
            lifecycle(Usage { has_grpc: true, needs_goaway: true, ..Usage::default() });
        assert_eq!(lifecycle.next_step(start, None), Step::GoAway);
        assert_eq!(lifecycle.next_step(start + IDLE_TIMEOUT, None), Step::Serve { until: None });
    }

    #[test]
    fn plain_requests_delay_an_xds_failover_only_briefly() {
        let (mut lifecycle, start) = lifecycle(Usage { has_grpc: true, is_busy: true, ..Usage::default() });
        lifecycle.xds_ended_at = Some(start);
        let deadline = start + MAX_FAILOVER_DELAY;
        assert_eq!(lifecycle.next_step(start, None), Step::GoAway);
        assert_eq!(lifecycle.next_step(start, None), Step::Serve { until: Some(deadline) });
        assert_eq!(lifecycle.next_step(deadline, None), Step::Close);
    }
}
