//! Derives cluster options such as load balancing, TLS and HTTP/2 from instance ports and metadata.

use std::collections::BTreeMap;

use rs_registry_core::registry::Registration;

use super::message::circuit_breakers::{RoutingPriority, Thresholds};
use super::message::http_protocol_options::{ExplicitHttpConfig, Http2ProtocolOptions};
use super::message::lb_subset_config::{FallbackPolicy, LbSubsetSelector};
use super::message::upstream_tls_context::CommonTlsContext;
use super::message::{
    CircuitBreakers, Cluster, Duration, HttpProtocolOptions, LbSubsetConfig, OutlierDetection, Struct,
    TransportSocket, TransportSocketMatch, UInt32Value, UpstreamTlsContext, Value,
};
use super::name;
use super::resource_type::pack_any;

/// Endpoint metadata key that selects the TLS transport socket.
pub(crate) const TLS_KEY: &str = "tls";
/// Metadata key by which routes can select a subset of instances, such as a canary.
const VERSION_KEY: &str = "version";

const HTTP_OPTIONS: &str = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions";
const TLS_SOCKET: &str = "envoy.transport_sockets.tls";
const TLS_CONTEXT: &str = "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext";

/// Consecutive connection failures after which Envoy ejects an endpoint.
const MAX_CONNECTION_FAILURES: u32 = 3;
/// Base ejection time. Ejection covers the gap until a crashed instance's lease expires.
const BASE_EJECTION_SECS: i64 = 5;
/// Maximum share of ejected endpoints. Beyond it, Envoy enters panic mode and routes to all of them.
const MAX_EJECTION_PERCENT: u32 = 50;

/// The load balancing policy within a zone.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum BalancingPolicy {
    #[default]
    RoundRobin,
    LeastRequest,
    /// Uses weights that gRPC measures on the client. Envoy's round robin uses the endpoint weights instead.
    WeightedRoundRobin,
}

/// For options set through metadata, the first instance that has a value wins.
#[derive(Debug, Default)]
pub(crate) struct ClusterOptions {
    pub balancing: BalancingPolicy,
    max_requests: Option<u32>,
    disables_outlier_detection: bool,
    /// Whether the cluster targets the gRPC port.
    is_http2: bool,
    has_tls: bool,
    has_versions: bool,
}

impl ClusterOptions {
    pub(crate) fn of<'r>(name: &str, registrations: impl Iterator<Item = &'r Registration>) -> Self {
        let is_for_grpc = name::has_grpc_suffix(name);
        let (mut balancing, mut outlier_detection) = (None, None);
        let (mut options, mut instances, mut grpc_only) = (Self::default(), 0, 0);
        for registration in registrations {
            let summary = registration.instance.summary();
            let endpoint = summary.endpoint();
            let value = |name: &str| summary.metadata_value(name).map(str::to_ascii_lowercase);
            balancing = balancing.or_else(|| match value("lb")?.as_str() {
                "least_request" => Some(BalancingPolicy::LeastRequest),
                "wrr" => Some(BalancingPolicy::WeightedRoundRobin),
                _ => None,
            });
            let configured_limit = || value("max_requests")?.parse().ok().filter(|limit| *limit > 0);
            options.max_requests = options.max_requests.or_else(configured_limit);
            outlier_detection = outlier_detection.or_else(|| value("outlier_detection"));
            options.has_tls |= endpoint.is_secure && !is_for_grpc;
            options.has_versions |= summary.version().is_some();
            instances += 1;
            grpc_only += usize::from(endpoint.port.is_some() && endpoint.port == endpoint.grpc_port);
        }
        Self {
            balancing: balancing.unwrap_or_default(),
            disables_outlier_detection: matches!(outlier_detection.as_deref(), Some("off" | "false" | "no")),
            is_http2: is_for_grpc || (instances > 0 && grpc_only == instances),
            ..options
        }
    }

    /// Overrides the default circuit breakers, with which gRPC and Envoy reject more than 1,024 concurrent
    /// requests.
    pub(crate) fn circuit_breakers(&self) -> CircuitBreakers {
        let unlimited = Some(UInt32Value { value: u32::MAX });
        let thresholds = |priority: RoutingPriority| Thresholds {
            priority: priority.into(),
            max_connections: unlimited,
            max_pending_requests: unlimited,
            max_requests: self.max_requests.map(|value| UInt32Value { value }).or(unlimited),
            max_retries: unlimited,
        };
        CircuitBreakers {
            thresholds: [RoutingPriority::Default, RoutingPriority::High].map(thresholds).into(),
        }
    }

    /// Adds the Envoy-only options. gRPC clients reject some of them.
    pub(crate) fn apply_envoy_options(&self, cluster: &mut Cluster) {
        cluster.outlier_detection = (!self.disables_outlier_detection).then(outlier_detection);
        if self.is_http2 {
            let http2_protocol_options = Some(Http2ProtocolOptions {});
            let explicit_http_config = Some(ExplicitHttpConfig { http2_protocol_options });
            let http_options = pack_any(
                &format!("type.googleapis.com/{HTTP_OPTIONS}"),
                &HttpProtocolOptions { explicit_http_config },
            );
            cluster.typed_extension_protocol_options =
                BTreeMap::from([(HTTP_OPTIONS.to_owned(), http_options)]);
        }
        if self.has_tls {
            cluster.transport_socket_matches = vec![tls_socket_match()];
        }
        if self.has_versions {
            cluster.lb_subset_config = Some(LbSubsetConfig {
                fallback_policy: FallbackPolicy::AnyEndpoint.into(),
                subset_selectors: vec![LbSubsetSelector { keys: vec![VERSION_KEY.to_owned()] }],
            });
        }
    }
}

/// Makes Envoy eject unreachable endpoints before their leases expire. Error responses do not count, because
/// Envoy cannot tell whether the instance itself is at fault.
fn outlier_detection() -> OutlierDetection {
    let number = |value| Some(UInt32Value { value });
    OutlierDetection {
        interval: Some(Duration { seconds: 1 }),
        base_ejection_time: Some(Duration { seconds: BASE_EJECTION_SECS }),
        max_ejection_percent: number(MAX_EJECTION_PERCENT),
        enforcing_consecutive_5xx: number(0),
        enforcing_success_rate: number(0),
        split_external_local_origin_errors: true,
        consecutive_local_origin_failure: number(MAX_CONNECTION_FAILURES),
        enforcing_local_origin_success_rate: number(0),
    }
}

/// Enables TLS for endpoints whose metadata requests it. All others use plaintext.
fn tls_socket_match() -> TransportSocketMatch {
    let context = UpstreamTlsContext { common_tls_context: Some(CommonTlsContext {}), auto_host_sni: true };
    let transport_socket =
        TransportSocket { name: TLS_SOCKET.to_owned(), typed_config: Some(pack_any(TLS_CONTEXT, &context)) };
    TransportSocketMatch {
        name: TLS_KEY.to_owned(),
        r#match: Some(string_struct([(TLS_KEY, "true")])),
        transport_socket: Some(transport_socket),
    }
}

pub(crate) fn string_struct<'t>(pairs: impl IntoIterator<Item = (&'t str, &'t str)>) -> Struct {
    let text = |(name, text): (&str, &str)| (name.to_owned(), Value { string_value: text.to_owned() });
    Struct { fields: pairs.into_iter().map(text).collect() }
}
