//! Builds CDS clusters, which specify the endpoint source and the load balancing policy.

use rs_registry_core::registry::Registration;

use super::client::XdsClient;
use super::cluster_options::{BalancingPolicy, ClusterOptions};
use super::message::api_config_source::ApiType;
use super::message::cluster::{DiscoveryType, LbPolicy};
use super::message::config_source::ApiVersion;
use super::message::grpc_service::EnvoyGrpc;
use super::message::load_balancing_policy::Policy;
use super::message::{
    AggregatedConfigSource, Any, ApiConfigSource, Cluster, ConfigSource, EdsClusterConfig, GrpcService,
    LoadBalancingPolicy, TypedExtensionConfig, WrrLocality,
};
use super::resource_type::pack_any;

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
        options.apply_envoy_options(&mut cluster);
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
