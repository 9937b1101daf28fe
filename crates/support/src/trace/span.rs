//! Spans: timed units of work, each with an optional parent.

use std::mem;
use std::sync::Arc;
use std::time::{Instant, SystemTime};

use super::SpanSink;
use super::context::{self, TraceContext};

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
    pub(super) fn start(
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
