//! OpenTelemetry traces follow a write from its client across nodes to the disk.

use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest as Sent, ExportTraceServiceResponse as Received,
};
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use rs_registry_testkit::{Cluster, Document, MetricSamples, Request, free_addr, until};
use tokio::runtime::Runtime;
use tonic::transport::Server;
use tonic::{Request as Call, Response as GrpcResponse, Status};

const TRACE_ID: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const PARENT_SPAN_ID: &str = "00f067aa0ba902b7";
/// A one-in-N sampling rate so low that only explicitly sampled requests are traced.
const SAMPLE_ONE_IN: &str = "1000000000";

/// An OTLP collector that stores every span with the node that exported it.
#[derive(Clone, Default)]
struct FakeCollector(Arc<Mutex<Vec<(String, Span)>>>);

#[tonic::async_trait]
impl TraceService for FakeCollector {
    async fn export(&self, call: Call<Sent>) -> Result<GrpcResponse<Received>, Status> {
        let mut spans = self.0.lock().expect("spans");
        for resource_spans in call.into_inner().resource_spans {
            let attributes = resource_spans.resource.unwrap_or_default().attributes;
            let node = attributes.into_iter().find(|attribute| attribute.key == "service.instance.id");
            let node = format!("{:?}", node.and_then(|node| node.value).and_then(|value| value.value));
            let node_spans = resource_spans.scope_spans.into_iter().flat_map(|scope| scope.spans);
            spans.extend(node_spans.map(|span| (node.clone(), span)));
        }
        Ok(GrpcResponse::new(Received::default()))
    }
}

impl FakeCollector {
    /// Starts the collector. It listens until the runtime is dropped.
    fn start() -> (Self, SocketAddr, Runtime) {
        let runtime = Runtime::new().expect("build runtime");
        let (collector, addr) = (Self::default(), free_addr());
        let service = TraceServiceServer::new(collector.clone());
        runtime.spawn(Server::builder().add_service(service).serve(addr));
        (collector, addr, runtime)
    }

    fn spans_named(&self, name: &str) -> Vec<(String, Span)> {
        self.0.lock().expect("spans").iter().filter(|(_, span)| span.name == name).cloned().collect()
    }

    /// Waits for a span with this name and asserts that there is exactly one.
    fn wait_for_span(&self, name: &str) -> (String, Span) {
        let mut matching = until(&format!("a {name} span is exported"), || match self.spans_named(name) {
            none if none.is_empty() => Err(format!("{:#?}", self.0.lock().expect("spans"))),
            matching => Ok(matching),
        });
        assert_eq!(matching.len(), 1, "{matching:#?}");
        matching.remove(0)
    }
}

fn text(attribute: &KeyValue) -> String {
    match attribute.value.as_ref().and_then(|value| value.value.as_ref()) {
        Some(Value::StringValue(text)) => text.clone(),
        Some(Value::IntValue(number)) => number.to_string(),
        other => panic!("{other:?}"),
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn traced(request: Request, sampled: bool) -> Request {
    request.header("traceparent", &format!("00-{TRACE_ID}-{PARENT_SPAN_ID}-0{}", u8::from(sampled)))
}

fn cluster(endpoint: &str, size: u64) -> Cluster {
    Cluster::start_with(size, &["--otlp-endpoint", endpoint, "--otlp-sample-one-in", SAMPLE_ONE_IN])
}

#[test]
fn follower_write_is_traced_to_leader_log() {
    let (collector, addr, _runtime) = FakeCollector::start();
    let mut cluster = cluster(&format!("http://{addr}"), 3);
    let addrs = cluster.addrs();
    let follower = cluster.follower();
    let document = Document::new("TRACED", "i-1");
    let untraced = Document::new("TRACED", "i-2").register();
    assert_eq!(traced(untraced, false).expect(addrs[follower]).status, 204);
    assert_eq!(Document::new("TRACED", "i-3").register().expect(addrs[follower]).status, 204);
    assert_eq!(traced(document.register(), true).expect(addrs[follower]).status, 204);

    let (receiver, register) = collector.wait_for_span("register");
    let (forwarder, forward) = collector.wait_for_span("forward batch");
    let (leader, propose) = collector.wait_for_span("propose batch");
    let (writer, append) = collector.wait_for_span("append to log");
    let (applier, apply) = collector.wait_for_span("apply");
    assert_eq!((&forwarder, &writer, &applier), (&receiver, &leader, &leader));
    assert_ne!(receiver, leader);
    assert_eq!(hex(&register.parent_span_id), PARENT_SPAN_ID);
    assert_eq!(register.kind, SpanKind::Server as i32);
    let attributes: Vec<(&str, String)> =
        register.attributes.iter().map(|attribute| (attribute.key.as_str(), text(attribute))).collect();
    let expected = [
        ("http.request.method", "POST"),
        ("rs_registry.route", "register"),
        ("rs_registry.application", "TRACED"),
        ("http.response.status_code", "204"),
    ];
    assert_eq!(attributes, expected.map(|(key, value)| (key, value.to_owned())));
    let children = [(&register, &forward), (&forward, &propose), (&propose, &append), (&propose, &apply)];
    for (parent, child) in children {
        assert_eq!(hex(&child.trace_id), TRACE_ID);
        assert_eq!(child.parent_span_id, parent.span_id, "{} in {}", child.name, parent.name);
    }
}

#[test]
fn failed_write_span_has_error_status() {
    let (collector, addr, _runtime) = FakeCollector::start();
    let mut cluster = cluster(&format!("http://{addr}"), 3);
    let addrs = cluster.addrs();
    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    assert_eq!(traced(Document::new("TRACED", "i-1").register(), true).expect(addrs[0]).status, 503);
    let (_, register) = collector.wait_for_span("register");
    let status = register.status.expect("span status");
    assert_eq!(status.code, StatusCode::Error as i32);
}

/// Renews until more than `spans` spans have been dropped. Every renewal must succeed.
fn renew_until_dropped(addr: SocketAddr, spans: f64) {
    let document = Document::new("TRACED", "i-1");
    assert_eq!(traced(document.register(), true).expect(addr).status, 204);
    let renewal = traced(document.renew(), true).read_timeout(Duration::from_secs(2));
    until("spans are dropped", || {
        for _ in 0..100 {
            assert_eq!(renewal.expect(addr).status, 200);
        }
        let dropped = MetricSamples::scrape(addr).value("rs_registry_trace_spans_total{outcome=\"dropped\"}");
        if dropped > spans { Ok(()) } else { Err(format!("{dropped}")) }
    });
    assert_eq!(MetricSamples::scrape(addr).value("rs_registry_trace_spans_total{outcome=\"sent\"}"), 0.0);
}

#[test]
fn unreachable_collector_does_not_block_requests_and_is_logged_once() {
    let mut cluster = cluster(&format!("http://{}", free_addr()), 1);
    // More than one export batch, so the export fails twice.
    renew_until_dropped(cluster.addrs()[0], 512.0);
    let log = cluster.nodes[0].log();
    assert_eq!(log.matches("trace export failed").count(), 1, "{log}");
    assert!(cluster.nodes[0].terminate().success());
}

#[test]
fn hanging_collector_does_not_block_requests() {
    let unresponsive = TcpListener::bind("127.0.0.1:0").expect("bind");
    let mut cluster = cluster(&format!("http://{}", unresponsive.local_addr().expect("local address")), 1);
    renew_until_dropped(cluster.addrs()[0], 0.0);
    assert!(cluster.nodes[0].terminate().success());
}
