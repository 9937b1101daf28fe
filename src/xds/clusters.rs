//! Builds CDS clusters and LDS API listeners.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use rs_registry_core::registry::Registration;

use super::message::api_config_source::ApiType;
use super::message::circuit_breakers::{RoutingPriority, Thresholds};
use super::message::cluster::{DiscoveryType, LbPolicy};
use super::message::config_source::ApiVersion;
use super::message::grpc_service::EnvoyGrpc;
use super::message::http_protocol_options::{ExplicitHttpConfig, Http2ProtocolOptions};
use super::message::lb_subset_config::{FallbackPolicy, LbSubsetSelector};
use super::message::load_balancing_policy::Policy;
use super::message::{
    AggregatedConfigSource, Any, ApiConfigSource, ApiListener, CircuitBreakers, Cluster, ConfigSource,
    Duration, EdsClusterConfig, GrpcService, HttpConnectionManager, HttpFilter, HttpProtocolOptions,
    LbSubsetConfig, Listener, LoadBalancingPolicy, OutlierDetection, Route, RouteAction, RouteConfiguration,
    RouteMatch, Struct, TypedExtensionConfig, UInt32Value, Value, VirtualHost, WrrLocality,
};
use super::protocol::{XdsClient, pack_any};
use super::{scope, upstream_tls};

/// The documented name of the Envoy cluster that points to the registry when it is not the ADS server.
const REGISTRY_CLUSTER: &str = "registry";
const LB_POLICIES: &str = "type.googleapis.com/envoy.extensions.load_balancing_policies";

pub(crate) fn cluster<'r>(
    name: &str,
    registrations: impl Iterator<Item = &'r Registration>,
    client: &XdsClient,
) -> Cluster {
    let options = ClusterOptions::of(name, registrations);
    let is_least_request = options.balancing == BalancingPolicy::LeastRequest && !client.is_grpc;
    let mut cluster = Cluster {
        name: name.to_owned(),
        r#type: DiscoveryType::Eds.into(),
        eds_cluster_config: Some(EdsClusterConfig { eds_config: Some(eds_config_source(client)) }),
        // A gRPC client rejects the entire response if it does not support the policy in this field.
        lb_policy: if is_least_request { LbPolicy::LeastRequest } else { LbPolicy::RoundRobin }.into(),
        circuit_breakers: Some(options.circuit_breakers()),
        ..Cluster::default()
    };
    if client.is_grpc {
        cluster.load_balancing_policy = grpc_policy(options.balancing);
    } else {
        options.apply_envoy_options(&mut cluster, client);
    }
    cluster
}

fn eds_config_source(client: &XdsClient) -> ConfigSource {
    let resource_api_version = ApiVersion::V3.into();
    if !client.is_non_ads {
        let ads = Some(AggregatedConfigSource {});
        return ConfigSource { ads, resource_api_version, ..ConfigSource::default() };
    }
    let registry = GrpcService { envoy_grpc: Some(EnvoyGrpc { cluster_name: REGISTRY_CLUSTER.to_owned() }) };
    let api_config_source = Some(ApiConfigSource {
        api_type: ApiType::Grpc.into(),
        grpc_services: vec![registry],
        transport_api_version: ApiVersion::V3.into(),
    });
    ConfigSource { api_config_source, resource_api_version, ..ConfigSource::default() }
}

/// Returns a policy list, so that clients that do not support the preferred policy fall back to round robin.
fn grpc_policy(balancing: BalancingPolicy) -> Option<LoadBalancingPolicy> {
    let preferred = match balancing {
        BalancingPolicy::RoundRobin => return None,
        BalancingPolicy::LeastRequest => "least_request.v3.LeastRequest",
        BalancingPolicy::WeightedRoundRobin => {
            "client_side_weighted_round_robin.v3.ClientSideWeightedRoundRobin"
        }
    };
    let empty = |name: &str| Any { type_url: format!("{LB_POLICIES}.{name}"), ..Any::default() };
    let policies = [empty(preferred), empty("round_robin.v3.RoundRobin")].map(policy).into();
    let by_locality = WrrLocality { endpoint_picking_policy: Some(LoadBalancingPolicy { policies }) };
    let by_locality = pack_any(&format!("{LB_POLICIES}.wrr_locality.v3.WrrLocality"), &by_locality);
    Some(LoadBalancingPolicy { policies: vec![policy(by_locality)] })
}

fn policy(config: Any) -> Policy {
    let name = config.type_url.rsplit('.').next().unwrap_or_default().to_owned();
    Policy { typed_extension_config: Some(TypedExtensionConfig { name, typed_config: Some(config) }) }
}

/// Metadata key by which routes can select a subset of instances, such as a canary.
pub(super) const VERSION_KEY: &str = "version";

const HTTP_OPTIONS: &str = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions";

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
    /// The host names of TLS instances that are IP addresses.
    tls_host_ips: BTreeSet<IpAddr>,
    has_versions: bool,
}

impl ClusterOptions {
    pub(crate) fn of<'r>(name: &str, registrations: impl Iterator<Item = &'r Registration>) -> Self {
        let is_for_grpc = scope::has_grpc_suffix(name);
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
            if endpoint.is_secure && !is_for_grpc {
                options.has_tls = true;
                options.tls_host_ips.extend(upstream_tls::host_ip(summary.host_name));
            }
            options.has_versions |= summary.has_version();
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
    pub(crate) fn apply_envoy_options(&self, cluster: &mut Cluster, client: &XdsClient) {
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
            cluster.transport_socket_matches = upstream_tls::socket_matches(&self.tls_host_ips, client);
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

pub(crate) fn string_struct<'t>(pairs: impl IntoIterator<Item = (&'t str, impl Into<String>)>) -> Struct {
    let fields = pairs.into_iter().map(|(name, text)| (name.to_owned(), Value { string_value: text.into() }));
    Struct { fields: fields.collect() }
}

const CONNECTION_MANAGER_TYPE_URL: &str =
    "type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager";
const ROUTER_TYPE_URL: &str = "type.googleapis.com/envoy.extensions.filters.http.router.v3.Router";

/// The LDS API listener, which a gRPC channel requests first. It routes all calls to the cluster of the same
/// name.
pub(crate) fn listener(name: &str) -> Listener {
    let route = Route {
        r#match: Some(RouteMatch { prefix: Some(String::new()) }),
        route: Some(RouteAction { cluster: name.to_owned() }),
    };
    let host = VirtualHost { name: name.to_owned(), domains: vec!["*".to_owned()], routes: vec![route] };
    let router = Any { type_url: ROUTER_TYPE_URL.to_owned(), ..Any::default() };
    let manager = HttpConnectionManager {
        stat_prefix: name.to_owned(),
        route_config: Some(RouteConfiguration { name: name.to_owned(), virtual_hosts: vec![host] }),
        http_filters: vec![HttpFilter { name: "router".to_owned(), typed_config: Some(router) }],
    };
    let api_listener = ApiListener { api_listener: Some(pack_any(CONNECTION_MANAGER_TYPE_URL, &manager)) };
    Listener { name: name.to_owned(), api_listener: Some(api_listener) }
}
