//! Request instrumentation: counts by route and status, latency, and sampled traces.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use axum::http::{Request, Response};
use hyper::service::Service;
use pin_project_lite::pin_project;
use rs_registry_support::metrics::{Metrics, Route};
use rs_registry_support::trace::{Span, in_span};

use crate::http::answer::HeldFor;
use crate::http::middleware::request_span;
use crate::http::routing::Target;

/// Per-connection service that resolves the route, passes it to the handler with the request, and records
/// metrics.
pub struct Counted<A> {
    answer: A,
    metrics: Arc<Metrics>,
}

impl<A> Counted<A> {
    pub fn new(answer: A, metrics: Arc<Metrics>) -> Self {
        Self { answer, metrics }
    }
}

impl<A, F, E, B, C> Service<Request<B>> for Counted<A>
where
    A: Fn(Target, Request<B>) -> F,
    F: Future<Output = Result<Response<C>, E>>,
{
    type Response = Response<C>;
    type Error = E;
    type Future = Answering<F>;

    fn call(&self, request: Request<B>) -> Self::Future {
        let (begin, metrics) = (Instant::now(), self.metrics.clone());
        let target = Target::new(request.method(), request.uri().path());
        let span = request_span::begin(&metrics.traces, &target, &request);
        let answer = in_span(span.as_ref().map(Span::context), || (self.answer)(target, request));
        Answering { answer, label: target.label, begin, metrics, span }
    }
}

pin_project! {
    /// Resolves with the response head; the body may still be streaming.
    pub struct Answering<F> {
        #[pin]
        answer: F,
        label: Route,
        begin: Instant,
        metrics: Arc<Metrics>,
        span: Option<Span>,
    }
}

impl<B, E, F: Future<Output = Result<Response<B>, E>>> Future for Answering<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let context = this.span.as_ref().map(Span::context);
        let answer = ready!(in_span(context, || this.answer.poll(cx)));
        if let Ok(answer) = &answer {
            let held = answer.extensions().get().map_or(Duration::ZERO, |HeldFor(held)| *held);
            if let Some(span) = this.span.take() {
                request_span::end(span, answer.status(), held);
            }
            let took = this.begin.elapsed().saturating_sub(held);
            this.metrics.http.answered(*this.label, answer.status().as_u16(), took);
        }
        Poll::Ready(answer)
    }
}
