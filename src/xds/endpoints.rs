//! Builds EDS load assignments from registered instances.
//!
//! A client rejects the whole resource if one endpoint is invalid, so the output satisfies every client's
//! validation rules: addresses are unique IP addresses, weights are never 0, every locality has a weight, and
//! priorities are contiguous.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::SocketAddr;

use prost::Message;
use rs_registry_core::registry::{EncodedInstance, Endpoint, Host, Registration, Status, redact_value};

use super::clusters::{VERSION_KEY, string_struct};
use super::message::lb_endpoint::HealthStatus;
use super::message::{
    self, Address, ClusterLoadAssignment, LbEndpoint, Locality, LocalityLbEndpoints, Metadata, SocketAddress,
    UInt32Value,
};
use super::protocol::XdsClient;
use super::{scope, upstream_tls};

/// xDS weights are integers. An instance weight of 1 maps to this value, which allows fractional weights.
const WEIGHT_SCALE: f64 = 100.0;

/// Envoy's metadata namespaces for subset load balancing and for transport socket matching.
const LB_NAMESPACE: &str = "envoy.lb";
const TRANSPORT_SOCKET_NAMESPACE: &str = "envoy.transport_socket_match";
/// Limits on the number and size of an endpoint's metadata entries. Subset selectors are short. The zone and the
/// version are exempt, because routes silently fall back to all instances if they are missing.
const MAX_METADATA_ENTRIES: usize = 32;
const MAX_METADATA_BYTES: usize = 128;

/// Counts of instances that should receive traffic but were skipped, by reason.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct SkippedInstances {
    /// The instance has a host name instead of an IP address.
    pub without_address: u64,
    pub without_port: u64,
    /// Merged with another instance at the same address and port, because gRPC rejects duplicate endpoints.
    pub replaced: u64,
}

/// An instance that is included in the load assignment.
struct EligibleInstance<'r> {
    document: &'r EncodedInstance,
    /// Region and zone. Both may be empty.
    locality: (String, String),
    /// Whether it receives new requests.
    is_up: bool,
    weight: f64,
    registered_ms: i64,
    has_tls: bool,
    /// The name expected in its certificate, if it uses TLS.
    host_name: String,
}

/// A [`ClusterLoadAssignment`].
pub(crate) struct EncodedAssignment {
    pub encoded: Vec<u8>,
    /// The zones in which it has endpoints.
    pub zones: Vec<String>,
}

/// The endpoints of one locality. Each is encoded immediately, because its decoded metadata is ten times as large.
#[derive(Default)]
struct LocalityEndpoints {
    up: u32,
    /// Protobuf merges concatenated messages, so this is a [`LocalityLbEndpoints`] with only its endpoints.
    encoded: Vec<u8>,
}

/// The number of [`ClusterLoadAssignment::endpoints`].
const LOCALITIES_FIELD: u32 = 2;

/// Builds the load assignment for `name`. `UP` instances in the client's zone get the highest priority.
///
/// `OUT_OF_SERVICE` instances are listed as draining, but only while their zone has an `UP` instance: Envoy
/// routes to endpoints of any status when it has no healthy ones. Instances with weight 0 are omitted.
pub(crate) fn load_assignment<'r>(
    name: &str,
    registrations: impl Iterator<Item = &'r Registration>,
    client: &XdsClient,
) -> (EncodedAssignment, SkippedInstances) {
    let (eligible_instances, skipped) =
        eligible_instances(registrations, client, scope::has_grpc_suffix(name));
    let max_weight = f64::from(u32::MAX) / eligible_instances.len().max(1) as f64;
    let are_weighted = eligible_instances.values().any(|instance| instance.is_up && instance.weight != 1.0);
    let mut localities: BTreeMap<(String, String), LocalityEndpoints> = BTreeMap::new();
    for (addr, instance) in eligible_instances {
        // The sum of all weights must fit in 32 bits.
        let weight = (instance.weight * WEIGHT_SCALE).round().clamp(1.0, max_weight.floor()) as u32;
        let endpoint = LbEndpoint {
            metadata: (!client.is_grpc).then(|| metadata(&instance)),
            endpoint: Some(message::Endpoint { address: Some(address(addr)), hostname: instance.host_name }),
            health_status: if instance.is_up { HealthStatus::Healthy } else { HealthStatus::Draining }.into(),
            load_balancing_weight: are_weighted.then_some(UInt32Value { value: weight }),
        };
        let locality = localities.entry(instance.locality).or_default();
        locality.up += u32::from(instance.is_up);
        let part = LocalityLbEndpoints { lb_endpoints: vec![endpoint], ..LocalityLbEndpoints::default() };
        locality.encoded.extend(part.encode_to_vec());
    }
    localities.retain(|_, locality| locality.up > 0);
    (encode_assignment(name, localities, client), skipped)
}

fn encode_assignment(
    name: &str,
    localities: BTreeMap<(String, String), LocalityEndpoints>,
    client: &XdsClient,
) -> EncodedAssignment {
    let zones: Vec<String> = localities.keys().map(|(_, zone)| zone.clone()).collect();
    let has_local_zone = zones.iter().any(|zone| client.is_in_zone(zone));
    let mut encoded =
        ClusterLoadAssignment { cluster_name: name.to_owned(), endpoints: Vec::new() }.encode_to_vec();
    for ((region, zone), mut locality) in localities {
        let other_fields = LocalityLbEndpoints {
            priority: u32::from(has_local_zone && !client.is_in_zone(&zone)),
            locality: Some(Locality { region, zone }),
            lb_endpoints: Vec::new(),
            // Exclude draining endpoints, or the rest of the locality would absorb their share.
            load_balancing_weight: Some(UInt32Value { value: locality.up }),
        };
        locality.encoded.extend(other_fields.encode_to_vec());
        prost::encoding::bytes::encode(LOCALITIES_FIELD, &locality.encoded, &mut encoded);
    }
    encoded.shrink_to_fit();
    EncodedAssignment { encoded, zones }
}

fn eligible_instances<'r>(
    registrations: impl Iterator<Item = &'r Registration>,
    client: &XdsClient,
    is_for_grpc: bool,
) -> (BTreeMap<SocketAddr, EligibleInstance<'r>>, SkippedInstances) {
    let (mut eligible_instances, mut skipped) = (BTreeMap::new(), SkippedInstances::default());
    for registration in registrations {
        let is_up = match registration.served_status() {
            Status::Up => true,
            Status::OutOfService => false,
            Status::Down | Status::Starting | Status::Unknown => continue,
        };
        let summary = registration.instance.summary();
        let endpoint = summary.endpoint();
        if endpoint.weight <= 0.0 {
            continue;
        }
        let port = match (client.is_grpc, is_for_grpc) {
            (true, _) => endpoint.grpc_port.or(endpoint.port),
            // Not every instance of the application necessarily has a gRPC port.
            (false, true) if endpoint.grpc_port.is_none() => continue,
            (false, true) => endpoint.grpc_port,
            (false, false) => endpoint.port,
        };
        let has_tls = endpoint.is_secure && !is_for_grpc;
        let Endpoint { host, region, zone, weight, .. } = endpoint;
        let Host::Address(ip) = host else {
            skipped.without_address += 1;
            continue;
        };
        if ip.is_multicast() {
            skipped.without_address += 1;
            continue;
        }
        let Some(port) = port else {
            skipped.without_port += 1;
            continue;
        };
        let registered_ms = registration.lease.registered_ms;
        let locality = (region.unwrap_or_default().into(), zone.unwrap_or_default().into());
        let host_name = if has_tls && !client.is_grpc { summary.host_name.to_owned() } else { String::new() };
        let document = &registration.instance;
        let candidate =
            EligibleInstance { document, locality, is_up, weight, registered_ms, has_tls, host_name };
        match eligible_instances.entry(SocketAddr::new(ip, port)) {
            Entry::Vacant(slot) => {
                slot.insert(candidate);
            }
            Entry::Occupied(mut other) => {
                skipped.replaced += 1;
                // A draining instance must not take the address out of service for one that is up.
                if (other.get().is_up, other.get().registered_ms) <= (is_up, registered_ms) {
                    other.insert(candidate);
                }
            }
        }
    }
    (eligible_instances, skipped)
}

/// Returns the endpoint metadata for subset routing: the instance's metadata and zone, with secrets
/// redacted. Keys that contain a dot are skipped, because they are application settings.
fn metadata(instance: &EligibleInstance<'_>) -> Metadata {
    let EligibleInstance { document, has_tls, .. } = *instance;
    let is_subset_key = |(name, value): &(&str, &str)| {
        !name.contains('.') && !value.is_empty() && name.len().max(value.len()) <= MAX_METADATA_BYTES
    };
    let pairs = document.metadata().map(|(name, value)| (name, value.trim()));
    let zone = document.zone().map(|zone| ("zone", zone));
    let version = document.version().map(|version| (VERSION_KEY, version));
    let pairs = pairs.filter(is_subset_key).take(MAX_METADATA_ENTRIES).chain(zone).chain(version);
    let lb_metadata = string_struct(pairs.map(|(name, value)| (name, redact_value(name, value))));
    let in_namespace = |filter: &str, metadata| (filter.to_owned(), metadata);
    let mut filter_metadata = BTreeMap::new();
    filter_metadata.extend((!lb_metadata.fields.is_empty()).then(|| in_namespace(LB_NAMESPACE, lb_metadata)));
    filter_metadata.extend(has_tls.then(|| {
        in_namespace(TRANSPORT_SOCKET_NAMESPACE, upstream_tls::socket_selector(&instance.host_name))
    }));
    Metadata { filter_metadata }
}

fn address(addr: SocketAddr) -> Address {
    let socket_address = SocketAddress { address: addr.ip().to_string(), port_value: addr.port().into() };
    Address { socket_address: Some(socket_address) }
}
