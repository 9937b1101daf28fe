//! Request instrumentation: counts by route and status, latency, and sampled traces.
//!
//! Spans omit headers and the query string, which may contain secrets.

use std::future::poll_fn;
use std::pin::Pin;
use std::time::{Duration, Instant};

use axum::http::{Request, Response};
use hyper::header::{HeaderMap, HeaderName};
use hyper::{Method, StatusCode};
use rs_registry_support::metrics::{Metrics, RouteLabel};
use rs_registry_support::trace::{AttributeValue, Span, TraceParent, Traces, in_span};

use crate::http::path::RequestPath;
use crate::http::response::LongPollDuration;

/// Measures a request until its response head is ready; the body may still be streaming.
pub(super) struct RequestTimer<'m> {
    metrics: &'m Metrics,
    label: RouteLabel,
    start: Instant,
    span: Option<Span>,
}

impl<'m> RequestTimer<'m> {
    pub(super) fn start<B>(
        metrics: &'m Metrics,
        matched: RouteLabel,
        path: &RequestPath,
        request: &Request<B>,
    ) -> Self {
        let label = path.label(request.method(), matched);
        Self {
            metrics,
            label,
            start: Instant::now(),
            span: begin_span(&metrics.traces, label, path, request),
        }
    }

    pub(super) async fn in_span<F: Future>(&self, mut future: Pin<&mut F>) -> F::Output {
        poll_fn(|cx| in_span(self.span.as_ref().map(Span::context), || future.as_mut().poll(cx))).await
    }

    pub(super) fn finish<B>(self, response: &Response<B>) {
        let held = response.extensions().get().map_or(Duration::ZERO, |LongPollDuration(held)| *held);
        if let Some(span) = self.span {
            end_span(span, response.status(), held);
        }
        let latency = self.start.elapsed().saturating_sub(held);
        self.metrics.http.record(self.label, response.status().as_u16(), latency);
    }
}

const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
/// Longer application names are truncated.
const MAX_NAME_CHARS: usize = 128;

fn begin_span<B>(
    traces: &Traces,
    label: RouteLabel,
    path: &RequestPath,
    request: &Request<B>,
) -> Option<Span> {
    let mut span = traces.request(label.as_str(), || parent(request.headers()))?;
    span.set_attribute("http.request.method", AttributeValue::Text(method(request.method())));
    span.set_attribute("rs_registry.route", AttributeValue::Text(label.as_str()));
    if let Some(application) = path.application() {
        let name = application.chars().take(MAX_NAME_CHARS).collect();
        span.set_attribute("rs_registry.application", AttributeValue::Owned(name));
    }
    Some(span)
}

/// `held` is the time that the request spent long polling.
fn end_span(mut span: Span, status: StatusCode, held: Duration) {
    span.set_attribute("http.response.status_code", AttributeValue::Number(status.as_u16().into()));
    if let Some(held_ms) = u64::try_from(held.as_millis()).ok().filter(|held_ms| *held_ms > 0) {
        span.set_attribute("rs_registry.held_ms", AttributeValue::Number(held_ms));
    }
    if status.is_server_error() {
        span.fail("server_error");
    }
}

fn parent(headers: &HeaderMap) -> TraceParent {
    let text = headers.get(TRACEPARENT).and_then(|value| value.to_str().ok());
    text.map_or(TraceParent::None, TraceParent::parse)
}

/// Maps unknown methods to `_OTHER`, per the OpenTelemetry semantic conventions.
fn method(method: &Method) -> &'static str {
    const KNOWN_METHODS: [&str; 6] = ["GET", "HEAD", "PUT", "POST", "DELETE", "OPTIONS"];
    KNOWN_METHODS.into_iter().find(|known| *known == method.as_str()).unwrap_or("_OTHER")
}
