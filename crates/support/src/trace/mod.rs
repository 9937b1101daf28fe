//! Request tracing. A trace has spans for the request, the batch it joins, the log append and the apply. The
//! sampling decision is made when the request arrives; unsampled requests incur no further cost.
//!
//! Finished spans go to a [`SpanSink`]. The one in `otlp` exports them to an OpenTelemetry collector. This
//! module has no internal dependencies.

mod context;
mod entry_contexts;
mod otlp;
mod span;

use std::sync::Arc;
use std::time::Duration;

pub use context::{Parent, TraceContext};
use entry_contexts::EntryContexts;
pub use otlp::{Otlp, OtlpError, ServiceIdentity};
pub use span::{AttributeValue, FinishedSpan, Span, SpanKind};

/// Receives finished spans.
pub trait Sink: Send + Sync + std::fmt::Debug {
    /// Accepts a span. Must not block.
    fn take(&self, span: FinishedSpan);

    fn span_counts(&self) -> SpanCounts;

    /// Flushes the remaining spans, blocking for up to `timeout`.
    fn stop(&self, patience: Duration);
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
    sink: Arc<dyn Sink>,
    /// Sample one in this many requests that carry no sampling decision.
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
    pub fn sent_to(sink: Arc<dyn Sink>, one_in: u64) -> Self {
        Self(Some(Arc::new(Tracer { sink, one_in, entry_contexts: EntryContexts::default() })))
    }

    pub fn are_on(&self) -> bool {
        self.0.is_some()
    }

    /// Starts a request span if the request is sampled. Honors the caller's decision, or else samples
    /// randomly.
    pub fn request(&self, name: &'static str, parent: impl FnOnce() -> Parent) -> Option<Span> {
        let on = self.0.as_ref()?;
        let parent = match parent() {
            Parent::Traced(parent) => Some(parent),
            Parent::NotTraced => return None,
            Parent::None if rand::random_range(0..on.one_in.max(1)) == 0 => None,
            Parent::None => return None,
        };
        Some(Span::begin(on.sink.clone(), name, SpanKind::Server, parent))
    }

    /// The context of the current task's span, if it is traced.
    pub fn current(&self) -> Option<TraceContext> {
        self.0.as_ref().and_then(|_| CURRENT.try_with(|context| *context).ok())
    }

    /// Starts a child span if `parent` is set.
    pub fn child(&self, name: &'static str, parent: Option<TraceContext>) -> Option<Span> {
        Some(Span::begin(self.0.as_ref()?.sink.clone(), name, SpanKind::Internal, Some(parent?)))
    }

    /// Stores a log entry's context until the entry is applied.
    pub fn appended(&self, index: u64, context: Option<TraceContext>) {
        if let (Some(on), Some(context)) = (&self.0, context) {
            on.entry_contexts.put(index, context);
        }
    }

    /// Starts the apply span for a log entry, if the entry is traced.
    pub fn applying(&self, index: u64) -> Option<Span> {
        let context = self.0.as_ref()?.entry_contexts.take(index);
        self.child("apply", context)
    }

    pub fn span_counts(&self) -> SpanCounts {
        self.0.as_ref().map(|on| on.sink.span_counts()).unwrap_or_default()
    }

    /// Flushes the remaining spans, blocking for up to `timeout`.
    pub fn stop(&self, patience: Duration) {
        if let Some(on) = &self.0 {
            on.sink.stop(patience);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    #[derive(Debug, Default)]
    struct MemorySink(Mutex<Vec<FinishedSpan>>);

    impl Sink for MemorySink {
        fn take(&self, span: FinishedSpan) {
            self.0.lock().unwrap().push(span);
        }

        fn span_counts(&self) -> SpanCounts {
            SpanCounts::default()
        }

        fn stop(&self, _: Duration) {}
    }

    fn traces(one_in: u64) -> (Arc<MemorySink>, Traces) {
        let kept = Arc::new(MemorySink::default());
        (kept.clone(), Traces::sent_to(kept, one_in))
    }

    fn traced() -> TraceContext {
        match Parent::parse("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01") {
            Parent::Traced(context) => context,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_request_is_traced_as_its_sender_decided() {
        let (kept, traces) = traces(1);
        assert!(traces.request("renew", || Parent::NotTraced).is_none());
        drop(traces.request("renew", || Parent::Traced(traced())));
        let spans = kept.0.lock().unwrap();
        assert_eq!(spans.len(), 1);
        assert_eq!(spans[0].context.trace_id, traced().trace_id);
        assert_eq!(spans[0].parent, Some(traced()));
    }

    #[test]
    fn by_chance_one_of_so_many_is_traced() {
        let (_, traces) = traces(10);
        let traced = (0..10_000).filter(|_| traces.request("renew", || Parent::None).is_some()).count();
        assert!((700..1300).contains(&traced), "{traced} of 10000");
        assert!(Traces::default().request("renew", || Parent::None).is_none());
    }

    #[test]
    fn what_is_done_within_a_span_is_its_child() {
        let (kept, traces) = traces(1);
        let request = traces.request("renew", || Parent::None).unwrap();
        assert_eq!(traces.current(), None);
        in_span(Some(request.context()), || drop(traces.child("batch", traces.current())));
        assert_eq!(traces.current(), None);
        assert!(traces.child("batch", traces.current()).is_none());
        let spans = kept.0.lock().unwrap();
        assert_eq!((spans[0].name, spans[0].parent), ("batch", Some(request.context())));
        assert_ne!(spans[0].context, request.context());
    }

    #[test]
    fn an_entry_is_applied_within_the_span_that_appended_it() {
        let (kept, traces) = traces(1);
        traces.appended(7, Some(traced()));
        traces.appended(8, None);
        assert!(traces.applying(8).is_none());
        drop(traces.applying(7));
        assert!(traces.applying(7).is_none(), "context should be consumed");
        let spans = kept.0.lock().unwrap();
        assert_eq!((spans[0].name, spans[0].parent), ("apply", Some(traced())));
    }
}
