//! Request instrumentation: counts by route and status, latency, and sampled traces.
//!
//! Spans omit headers and the query string, which may contain secrets.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use axum::http::{Request, Response};
use hyper::header::{HeaderMap, HeaderName};
use hyper::service::Service;
use hyper::{Method, StatusCode};
use pin_project_lite::pin_project;
use rs_registry_support::metrics::{Metrics, RouteLabel};
use rs_registry_support::trace::{AttributeValue, Span, TraceParent, Traces, in_span};

use crate::http::response::LongPollDuration;
use crate::http::routing::RouteMatch;

/// Per-connection service that resolves the route, passes it to the handler with the request, and records
/// metrics.
pub(crate) struct InstrumentedService<'m, A> {
    inner: A,
    metrics: &'m Metrics,
}

impl<'m, A> InstrumentedService<'m, A> {
    pub(crate) fn new(inner: A, metrics: &'m Metrics) -> Self {
        Self { inner, metrics }
    }
}

impl<'m, A, F, B, C> Service<Request<B>> for InstrumentedService<'m, A>
where
    A: Fn(RouteMatch, Request<B>) -> F,
    F: Future<Output = Response<C>>,
{
    type Response = Response<C>;
    type Error = Infallible;
    type Future = InstrumentedFuture<'m, F>;

    fn call(&self, request: Request<B>) -> Self::Future {
        let (start, metrics) = (Instant::now(), self.metrics);
        let target = RouteMatch::new(request.method(), request.uri().path());
        let span = begin_span(&metrics.traces, &target, &request);
        let inner = in_span(span.as_ref().map(Span::context), || (self.inner)(target, request));
        InstrumentedFuture { inner, label: target.label, start, metrics, span }
    }
}

pin_project! {
    /// Resolves with the response head; the body may still be streaming.
    pub struct InstrumentedFuture<'m, F> {
        #[pin]
        inner: F,
        label: RouteLabel,
        start: Instant,
        metrics: &'m Metrics,
        span: Option<Span>,
    }
}

impl<B, F: Future<Output = Response<B>>> Future for InstrumentedFuture<'_, F> {
    type Output = Result<Response<B>, Infallible>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let context = this.span.as_ref().map(Span::context);
        let response = ready!(in_span(context, || this.inner.poll(cx)));
        let held = response.extensions().get().map_or(Duration::ZERO, |LongPollDuration(held)| *held);
        if let Some(span) = this.span.take() {
            end_span(span, response.status(), held);
        }
        let latency = this.start.elapsed().saturating_sub(held);
        this.metrics.http.record(*this.label, response.status().as_u16(), latency);
        Poll::Ready(Ok(response))
    }
}

const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
/// Longer application names are truncated.
const MAX_NAME_CHARS: usize = 128;

fn begin_span<B>(traces: &Traces, target: &RouteMatch, request: &Request<B>) -> Option<Span> {
    let mut span = traces.request(target.label.as_str(), || parent(request.headers()))?;
    span.set_attribute("http.request.method", AttributeValue::Text(method(request.method())));
    span.set_attribute("rs_registry.route", AttributeValue::Text(target.label.as_str()));
    if let Some(application) = target.application(request.uri().path()) {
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
