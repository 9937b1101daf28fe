//! Request tracing. A trace has spans for the request, the batch it joins, the log append and the apply. The
//! sampling decision is made when the request arrives; unsampled requests incur no further cost.
//!
//! Finished spans go to a [`SpanSink`]. The one in `otlp` exports them to an OpenTelemetry collector. This
//! module's only internal dependency is `runtime`.

mod context;
mod otlp;

use std::mem;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use context::EntryContexts;
pub use context::{TraceContext, TraceParent};
pub use otlp::{OtlpError, OtlpSink, ServiceIdentity};

/// Receives finished spans.
pub trait SpanSink: Send + Sync + std::fmt::Debug {
    /// Accepts a span. Must not block.
    fn submit(&self, span: FinishedSpan);

    fn span_counts(&self) -> SpanCounts;

    /// Flushes the remaining spans, blocking for up to `timeout`.
    fn shutdown(&self, timeout: Duration);
}

/// Counts of finished spans, by outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SpanCounts {
    pub sent: u64,
    /// Spans lost because the queue was full or the export failed.
    pub dropped: u64,
}

/// Creates spans if tracing is enabled; the default value is disabled. Clones share the sink.
#[derive(Debug, Clone, Default)]
pub struct Traces(Option<Arc<Tracer>>);

#[derive(Debug)]
struct Tracer {
    sink: Arc<dyn SpanSink>,
    /// Samples one in N of the requests that carry no sampling decision.
    one_in: u64,
    entry_contexts: EntryContexts,
}

tokio::task_local! {
    static CURRENT: TraceContext;
}

/// Runs `work` with `context` as the current span, as returned by [`Traces::current`].
pub fn in_span<T>(context: Option<TraceContext>, work: impl FnOnce() -> T) -> T {
    match context {
        Some(context) => CURRENT.sync_scope(context, work),
        None => work(),
    }
}

impl Traces {
    /// Enables tracing to `sink`, sampling one in `one_in` of the requests that carry no sampling decision.
    pub fn with_sink(sink: Arc<dyn SpanSink>, one_in: u64) -> Self {
        Self(Some(Arc::new(Tracer { sink, one_in, entry_contexts: EntryContexts::default() })))
    }

    pub fn is_enabled(&self) -> bool {
        self.0.is_some()
    }

    /// Starts a request span if the request is sampled. Honors the caller's decision, or else samples
    /// randomly.
    pub fn request(&self, name: &'static str, parent: impl FnOnce() -> TraceParent) -> Option<Span> {
        let tracer = self.0.as_ref()?;
        let parent = match parent() {
            TraceParent::Sampled(parent) => Some(parent),
            TraceParent::NotSampled => return None,
            TraceParent::None if rand::random_range(0..tracer.one_in.max(1)) == 0 => None,
            TraceParent::None => return None,
        };
        Some(Span::start(tracer.sink.clone(), name, SpanKind::Server, parent))
    }

    /// The context of the current task's span, if it is traced.
    pub fn current(&self) -> Option<TraceContext> {
        self.0.as_ref().and_then(|_| CURRENT.try_with(|context| *context).ok())
    }

    /// Starts a child span if `parent` is set.
    pub fn child(&self, name: &'static str, parent: Option<TraceContext>) -> Option<Span> {
        Some(Span::start(self.0.as_ref()?.sink.clone(), name, SpanKind::Internal, Some(parent?)))
    }

    /// Stores a log entry's context until the entry is applied.
    pub fn record_append(&self, index: u64, context: Option<TraceContext>) {
        if let (Some(tracer), Some(context)) = (&self.0, context) {
            tracer.entry_contexts.insert(index, context);
        }
    }

    /// Starts the apply span for a log entry, if the entry is traced.
    pub fn start_apply(&self, index: u64) -> Option<Span> {
        let context = self.0.as_ref()?.entry_contexts.take(index);
        self.child("apply", context)
    }

    pub fn span_counts(&self) -> SpanCounts {
        self.0.as_ref().map(|tracer| tracer.sink.span_counts()).unwrap_or_default()
    }

    /// Flushes the remaining spans, blocking for up to `timeout`.
    pub fn shutdown(&self, timeout: Duration) {
        if let Some(tracer) = &self.0 {
            tracer.sink.shutdown(timeout);
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SpanKind {
    /// The span handles a request from a remote client.
    Server,
    Internal,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AttributeValue {
    Text(&'static str),
    Owned(String),
    Number(u64),
}

/// Links beyond this limit are dropped.
const MAX_LINKS: usize = 32;

#[derive(Debug)]
pub struct FinishedSpan {
    pub context: TraceContext,
    pub parent: Option<TraceContext>,
    pub name: &'static str,
    pub kind: SpanKind,
    pub start: SystemTime,
    pub end: SystemTime,
    pub attributes: Vec<(&'static str, AttributeValue)>,
    /// Spans in other traces that this work also served, such as the other requests in a batch.
    pub links: Vec<TraceContext>,
    pub has_failed: bool,
}

/// An active span. It ends when dropped.
#[derive(Debug)]
pub struct Span {
    sink: Arc<dyn SpanSink>,
    /// Monotonic start time, so that wall-clock adjustments do not affect the duration.
    started_at: Instant,
    /// The data recorded so far; `end` is set on drop. Boxed to keep request futures small, since most
    /// requests are not traced.
    span: Box<FinishedSpan>,
}

impl Span {
    fn start(
        sink: Arc<dyn SpanSink>,
        name: &'static str,
        kind: SpanKind,
        parent: Option<TraceContext>,
    ) -> Self {
        let now = SystemTime::now();
        let span = FinishedSpan {
            context: parent.map_or_else(context::root, context::child),
            parent,
            name,
            kind,
            start: now,
            end: now,
            attributes: Vec::new(),
            links: Vec::new(),
            has_failed: false,
        };
        Self { sink, started_at: Instant::now(), span: Box::new(span) }
    }

    pub fn context(&self) -> TraceContext {
        self.span.context
    }

    pub fn set_attribute(&mut self, name: &'static str, value: AttributeValue) {
        self.span.attributes.push((name, value));
    }

    pub fn link(&mut self, context: TraceContext) {
        if self.span.links.len() < MAX_LINKS {
            self.span.links.push(context);
        }
    }

    /// Marks the span as failed. `reason` must have low cardinality.
    pub fn fail(&mut self, reason: &'static str) {
        self.span.has_failed = true;
        self.set_attribute("error.type", AttributeValue::Text(reason));
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        let (attributes, links) = (mem::take(&mut self.span.attributes), mem::take(&mut self.span.links));
        let end = self.span.start + self.started_at.elapsed();
        self.sink.submit(FinishedSpan { end, attributes, links, ..*self.span });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    #[derive(Debug, Default)]
    struct MemorySink(Mutex<Vec<FinishedSpan>>);

    impl SpanSink for MemorySink {
        fn submit(&self, span: FinishedSpan) {
            self.0.lock().unwrap().push(span);
        }

        fn span_counts(&self) -> SpanCounts {
            SpanCounts::default()
        }

        fn shutdown(&self, _: Duration) {}
    }

    fn traces(one_in: u64) -> (Arc<MemorySink>, Traces) {
        let sink = Arc::new(MemorySink::default());
        (sink.clone(), Traces::with_sink(sink, one_in))
    }

    fn traced() -> TraceContext {
        match TraceParent::parse("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01") {
            TraceParent::Sampled(context) => context,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn honors_caller_sampling_decision() {
        let (sink, traces) = traces(1);
        assert!(traces.request("renew", || TraceParent::NotSampled).is_none());
        drop(traces.request("renew", || TraceParent::Sampled(traced())));
        let spans = sink.0.lock().unwrap();
        assert_eq!(spans.len(), 1);
        assert_eq!(spans[0].context.trace_id, traced().trace_id);
        assert_eq!(spans[0].parent, Some(traced()));
    }

    #[test]
    fn samples_one_in_n_requests() {
        let (_, traces) = traces(10);
        let traced = (0..10_000).filter(|_| traces.request("renew", || TraceParent::None).is_some()).count();
        assert!((700..1300).contains(&traced), "{traced} of 10000");
        assert!(Traces::default().request("renew", || TraceParent::None).is_none());
    }

    #[test]
    fn in_span_sets_parent_of_child_spans() {
        let (sink, traces) = traces(1);
        let request = traces.request("renew", || TraceParent::None).unwrap();
        assert_eq!(traces.current(), None);
        in_span(Some(request.context()), || drop(traces.child("batch", traces.current())));
        assert_eq!(traces.current(), None);
        assert!(traces.child("batch", traces.current()).is_none());
        let spans = sink.0.lock().unwrap();
        assert_eq!((spans[0].name, spans[0].parent), ("batch", Some(request.context())));
        assert_ne!(spans[0].context, request.context());
    }

    #[test]
    fn apply_span_is_child_of_append_span() {
        let (sink, traces) = traces(1);
        traces.record_append(7, Some(traced()));
        traces.record_append(8, None);
        assert!(traces.start_apply(8).is_none());
        drop(traces.start_apply(7));
        assert!(traces.start_apply(7).is_none(), "context should be consumed");
        let spans = sink.0.lock().unwrap();
        assert_eq!((spans[0].name, spans[0].parent), ("apply", Some(traced())));
    }
}
