//! Exports spans to an OpenTelemetry collector over OTLP/gRPC. A background thread drains a bounded queue,
//! and new spans are dropped when it is full, so a slow or unreachable collector cannot slow down the node.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use hyper_util::client::legacy::connect::HttpConnector;
use opentelemetry::trace::{
    self as otel, Link, SpanContext, SpanId, Status, TraceFlags, TraceId, TraceState,
};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_otlp::{RetryPolicy, SpanExporter as OtlpExporter, WithExportConfig, WithTonicConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{
    BatchConfigBuilder, BatchSpanProcessor, SpanData, SpanExporter, SpanLinks, SpanProcessor,
};
use tonic::transport::Endpoint;

use super::context::TraceContext;
use super::{AttributeValue, FinishedSpan, SpanCounts, SpanKind, SpanSink};
use crate::runtime::BoundedResolver;

/// Maximum number of queued and in-flight spans.
const MAX_QUEUED_SPANS: usize = 2048;
const MAX_BATCH_SPANS: usize = 512;
/// How often a partial batch is exported.
const EXPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Applies separately to connecting and to each export request.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
#[error(
    "cannot export traces to {endpoint}: {reason}; set otlp_endpoint to a URL such as http://127.0.0.1:4317"
)]
pub struct OtlpError {
    endpoint: String,
    reason: String,
}

/// Identifies this node as the source of its spans.
#[derive(Debug, Clone)]
pub struct ServiceIdentity {
    pub node_id: u64,
    pub cluster_name: String,
    pub service_name: String,
}

#[derive(Debug)]
pub struct OtlpSink {
    processor: BatchSpanProcessor,
    scope: InstrumentationScope,
    counters: Arc<ExportCounters>,
}

#[derive(Debug, Default)]
struct ExportCounters {
    queued: AtomicUsize,
    sent: AtomicU64,
    dropped: AtomicU64,
}

impl OtlpSink {
    /// Creates the sink, which connects lazily. Must be called inside a Tokio runtime. Fails if `endpoint` is
    /// not a valid URL.
    pub fn new(endpoint: &str, identity: &ServiceIdentity) -> Result<Self, OtlpError> {
        let exporter = exporter(endpoint)
            .map_err(|reason| OtlpError { endpoint: endpoint.to_owned(), reason: format!("{reason:#}") })?;
        let counters = Arc::new(ExportCounters::default());
        let exporter = LoggingExporter {
            exporter,
            endpoint: endpoint.to_owned(),
            is_failing: AtomicBool::new(false),
            counters: counters.clone(),
        };
        let batches = BatchConfigBuilder::default()
            .with_max_queue_size(MAX_QUEUED_SPANS)
            .with_max_export_batch_size(MAX_BATCH_SPANS)
            .with_scheduled_delay(EXPORT_INTERVAL)
            .build();
        let mut processor = BatchSpanProcessor::builder(exporter).with_batch_config(batches).build();
        processor.set_resource(&resource(identity));
        let scope =
            InstrumentationScope::builder("rs-registry").with_version(env!("CARGO_PKG_VERSION")).build();
        Ok(Self { processor, scope, counters })
    }
}

impl SpanSink for OtlpSink {
    fn submit(&self, span: FinishedSpan) {
        // `BatchSpanProcessor` has its own queue limit, but does not count the spans that it drops.
        if self.counters.queued.fetch_add(1, Ordering::Relaxed) < MAX_QUEUED_SPANS {
            return self.processor.on_end(to_span_data(span, self.scope.clone()));
        }
        self.counters.queued.fetch_sub(1, Ordering::Relaxed);
        self.counters.dropped.fetch_add(1, Ordering::Relaxed);
    }

    fn span_counts(&self) -> SpanCounts {
        let ExportCounters { sent, dropped, .. } = &*self.counters;
        SpanCounts { sent: sent.load(Ordering::Relaxed), dropped: dropped.load(Ordering::Relaxed) }
    }

    fn shutdown(&self, timeout: Duration) {
        if let Err(error) = self.processor.shutdown_with_timeout(timeout) {
            tracing::warn!(target: "rs_registry::trace::otlp", %error, "failed to flush traces on shutdown");
        }
    }
}

/// Builds an exporter with timeouts. Retries are disabled because they would block.
fn exporter(endpoint: &str) -> anyhow::Result<OtlpExporter> {
    let mut connector = HttpConnector::new_with_resolver(BoundedResolver::default());
    connector.enforce_http(false);
    connector.set_nodelay(true);
    connector.set_connect_timeout(Some(EXPORT_TIMEOUT));
    let channel = Endpoint::from_shared(endpoint.to_owned())?
        .connect_timeout(EXPORT_TIMEOUT)
        .timeout(EXPORT_TIMEOUT)
        .connect_with_connector_lazy(connector);
    let builder = OtlpExporter::builder().with_tonic().with_channel(channel).with_timeout(EXPORT_TIMEOUT);
    Ok(builder.with_retry_policy(RetryPolicy::disabled()).build()?)
}

fn resource(identity: &ServiceIdentity) -> Resource {
    let attributes = [
        KeyValue::new("service.namespace", identity.cluster_name.clone()),
        KeyValue::new("service.instance.id", identity.node_id.to_string()),
        KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
    ];
    Resource::builder().with_service_name(identity.service_name.clone()).with_attributes(attributes).build()
}

/// Logs when exports start failing and when they recover.
#[derive(Debug)]
struct LoggingExporter {
    exporter: OtlpExporter,
    endpoint: String,
    is_failing: AtomicBool,
    counters: Arc<ExportCounters>,
}

impl SpanExporter for LoggingExporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let count = batch.len();
        let result = self.exporter.export(batch).await;
        let was_failing = self.is_failing.swap(result.is_err(), Ordering::Relaxed);
        let ExportCounters { queued, sent, dropped } = &*self.counters;
        let counter = if result.is_ok() { sent } else { dropped };
        counter.fetch_add(count as u64, Ordering::Relaxed);
        queued.fetch_sub(count, Ordering::Relaxed);
        match &result {
            Err(error) if !was_failing => {
                tracing::warn!(
                    target: "rs_registry::trace::otlp",
                    endpoint = self.endpoint,
                    %error,
                    "trace export failed; dropping spans"
                );
            }
            Ok(()) if was_failing => {
                tracing::info!(
                    target: "rs_registry::trace::otlp",
                    endpoint = self.endpoint,
                    "trace export recovered"
                )
            }
            _ => {}
        }
        result
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.exporter.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}

fn to_span_data(span: FinishedSpan, scope: InstrumentationScope) -> SpanData {
    let link = |context: &TraceContext| Link::new(span_context(*context), Vec::new(), 0);
    let mut links = SpanLinks::default();
    links.links.extend(span.links.iter().map(link));
    SpanData {
        span_context: span_context(span.context),
        parent_span_id: span.parent.map_or(SpanId::INVALID, span_id),
        parent_span_is_remote: span.parent.is_some() && span.kind == SpanKind::Server,
        span_kind: match span.kind {
            SpanKind::Server => otel::SpanKind::Server,
            SpanKind::Internal => otel::SpanKind::Internal,
        },
        name: span.name.into(),
        start_time: span.start,
        end_time: span.end,
        attributes: span.attributes.into_iter().map(attribute).collect(),
        dropped_attributes_count: 0,
        events: Default::default(),
        links,
        status: if span.has_failed { Status::error("") } else { Status::Unset },
        instrumentation_scope: scope,
    }
}

fn span_context(context: TraceContext) -> SpanContext {
    let trace_id = TraceId::from_bytes(context.trace_id.to_be_bytes());
    SpanContext::new(trace_id, span_id(context), TraceFlags::SAMPLED, false, TraceState::default())
}

fn span_id(context: TraceContext) -> SpanId {
    SpanId::from_bytes(context.span_id.to_be_bytes())
}

fn attribute((name, value): (&'static str, AttributeValue)) -> KeyValue {
    match value {
        AttributeValue::Text(text) => KeyValue::new(name, text),
        AttributeValue::Owned(text) => KeyValue::new(name, text),
        AttributeValue::Number(number) => KeyValue::new(name, i64::try_from(number).unwrap_or(i64::MAX)),
    }
}
