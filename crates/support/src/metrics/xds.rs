//! Metrics for the xDS server, which serves gRPC clients and Envoy proxies.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

use super::histogram::Histogram;

/// Rejected (NACKed) responses, by resource type.
#[derive(Debug, Default)]
pub struct XdsNackCounters {
    pub clusters: Counter,
    pub endpoints: Counter,
    pub listeners: Counter,
    pub others: Counter,
}

#[derive(Debug)]
pub struct XdsMetrics {
    /// Latency from applying a change on this node until it is pushed to a client.
    pub delay: Histogram,
    /// Currently open streams.
    pub streams: Gauge,
    pub rejected: XdsNackCounters,
    /// Instances omitted because they registered a host name instead of an IP address.
    pub without_address: Counter,
    pub without_port: Counter,
    /// Instances omitted because a newer instance has the same address and port.
    pub replaced: Counter,
}

impl Default for XdsMetrics {
    fn default() -> Self {
        Self {
            delay: Histogram::for_durations(),
            streams: Gauge::default(),
            rejected: XdsNackCounters::default(),
            without_address: Counter::default(),
            without_port: Counter::default(),
            replaced: Counter::default(),
        }
    }
}
