use std::collections::BTreeSet;

use prost::Message;
use rs_registry_support::metrics::XdsMetrics;

use super::message::lb_endpoint::HealthStatus;
use super::message::{ClusterLoadAssignment, LbEndpoint, LocalityLbEndpoints};
use super::*;

fn assignment(view: &View, client: &XdsClient, name: &str) -> ClusterLoadAssignment {
    let encoded = resource(view, client, &ResourceType::Endpoints, name).expect("every name has endpoints");
    ClusterLoadAssignment::decode(encoded.as_slice()).unwrap()
}

fn address(endpoint: &LbEndpoint) -> String {
    let address = endpoint.endpoint.as_ref().and_then(|endpoint| endpoint.address.as_ref());
    let address = address.and_then(|address| address.socket_address.as_ref()).expect("an address");
    format!("{} {}", address.address, address.port_value)
}

fn zone(locality: &LocalityLbEndpoints) -> &str {
    &locality.locality.as_ref().expect("gRPC rejects endpoints without a locality").zone
}

/// Formats each endpoint as `address port zone priority`.
fn endpoint_lines(samples: &[XdsTestInstance], client: &XdsClient) -> Vec<String> {
    let localities = assignment(&view(samples), client, "a").endpoints;
    let format_locality = |locality: &LocalityLbEndpoints| {
        let suffix = format!("{} {}", zone(locality), locality.priority);
        let lines = locality.lb_endpoints.iter().map(|it| format!("{} {suffix}", address(it)));
        lines.collect::<Vec<_>>()
    };
    localities.iter().flat_map(format_locality).collect()
}

#[test]
fn local_zone_has_priority_while_it_has_instances() {
    let local = XdsTestInstance::new("1", "10.0.0.1").with("zone", "a");
    let remote = [
        XdsTestInstance::new("2", "10.0.0.2").with("zone", "b"),
        XdsTestInstance::new("3", "10.0.0.3").with("zone", "c"),
    ];
    let all = [&[local.clone()][..], &remote].concat();
    assert_eq!(
        endpoint_lines(&all, &client("A", true)),
        ["10.0.0.1 80 a 0", "10.0.0.2 80 b 1", "10.0.0.3 80 c 1"]
    );
    assert_eq!(
        endpoint_lines(&all, &client("", true)),
        ["10.0.0.1 80 a 0", "10.0.0.2 80 b 0", "10.0.0.3 80 c 0"]
    );
    let drained = [&[local.status(Status::OutOfService)][..], &remote].concat();
    assert_eq!(endpoint_lines(&drained, &client("a", true)), ["10.0.0.2 80 b 0", "10.0.0.3 80 c 0"]);
}

#[test]
fn newer_instance_wins_on_duplicate_address() {
    let old =
        XdsTestInstance { registered_ms: 1, ..XdsTestInstance::new("2", "10.0.0.1") }.with("zone", "old");
    let new =
        XdsTestInstance { registered_ms: 2, ..XdsTestInstance::new("1", "10.0.0.1") }.with("zone", "new");
    assert_eq!(endpoint_lines(&[old.clone(), new.clone()], &client("", true)), ["10.0.0.1 80 new 0"]);
    assert_eq!(
        endpoint_lines(&[old, new.status(Status::Starting)], &client("", true)),
        ["10.0.0.1 80 old 0"]
    );
}

#[test]
fn grpc_clients_get_the_grpc_port() {
    for name in ["gRPC_port", "gRPC.port"] {
        let sample = [XdsTestInstance::new("1", "10.0.0.1").with(name, " 9090 ")];
        assert_eq!(endpoint_lines(&sample, &client("", true)), ["10.0.0.1 9090  0"]);
        assert_eq!(endpoint_lines(&sample, &client("", false)), ["10.0.0.1 80  0"]);
    }
}

#[test]
fn envoy_gets_the_grpc_port_as_a_separate_cluster() {
    let samples = [
        XdsTestInstance::new("1", "10.0.0.1").with("gRPC_port", "9090"),
        XdsTestInstance::new("2", "10.0.0.2"),
    ];
    let view = view(&samples);
    let addresses = |name| {
        let localities = assignment(&view, &client("", false), name).endpoints;
        localities.iter().flat_map(|it| &it.lb_endpoints).map(address).collect::<Vec<_>>()
    };
    assert_eq!(addresses("A:grpc"), ["10.0.0.1 9090"]);
    assert_eq!(addresses("A"), ["10.0.0.1 80", "10.0.0.2 80"]);
    assert_eq!(addresses("A:8080"), addresses("A"));
}

#[test]
fn zero_weight_instance_is_omitted() {
    let samples =
        [XdsTestInstance::new("1", "10.0.0.1").with("weight", "0"), XdsTestInstance::new("2", "10.0.0.2")];
    for is_grpc in [true, false] {
        assert_eq!(endpoint_lines(&samples, &client("", is_grpc)), ["10.0.0.2 80  0"]);
    }
}

#[test]
fn envoy_gets_metadata_for_subset_routing() {
    let sample = XdsTestInstance::new("1", "10.0.0.1").with("version", "2").with("zone", "a");
    let view = view(&[sample.with("user.password", "secret").with("empty", "")]);
    let metadata = |is_grpc| {
        let endpoint = assignment(&view, &client("", is_grpc), "a").endpoints[0].lb_endpoints[0].clone();
        endpoint.metadata.map(|metadata| metadata.filter_metadata)
    };
    let namespaces = metadata(false).expect("metadata");
    let texts =
        namespaces["envoy.lb"].fields.iter().map(|(name, text)| (name.as_str(), text.string_value.as_str()));
    assert_eq!(texts.collect::<Vec<_>>(), [("version", "2"), ("zone", "a")]);
    assert_eq!((namespaces.len(), metadata(true)), (1, None));
}

#[test]
fn secrets_in_subset_metadata_are_redacted() {
    let entries = [
        ("password", "hunter2", "******"),
        ("db", r#"{"password":"hunter2"}"#, r#"{"password":"******"}"#),
        ("dsn", "app:hunter2@tcp(db)/orders", "******@tcp(db)/orders"),
        ("owner", "ann@example.com", "ann@example.com"),
        ("version", "orders:2.0@canary", "orders:2.0@canary"),
    ];
    for (name, value, expected) in entries {
        let view = view(&[XdsTestInstance::new("1", "10.0.0.1").with(name, value)]);
        let endpoint = assignment(&view, &client("", false), "a").endpoints[0].lb_endpoints[0].clone();
        let fields = &endpoint.metadata.expect("metadata").filter_metadata["envoy.lb"].fields;
        assert_eq!(fields[name].string_value, expected);
    }
}

#[test]
fn version_and_zone_are_exempt_from_the_metadata_limits() {
    let filler = (0..40).map(|number| &*format!("key{number}").leak());
    let sample = filler.fold(XdsTestInstance::new("1", "10.0.0.1"), |sample, key| sample.with(key, "x"));
    for version in ["2.0", "9".repeat(200).leak()] {
        let view = view(&[sample.clone().with("version", version).with("zone", "a")]);
        let endpoint = assignment(&view, &client("", false), "a").endpoints[0].lb_endpoints[0].clone();
        let fields = &endpoint.metadata.expect("metadata").filter_metadata["envoy.lb"].fields;
        assert_eq!(
            (fields["version"].string_value.as_str(), fields["zone"].string_value.as_str()),
            (version, "a")
        );
        assert_eq!(fields.len(), 34);
    }
}

#[test]
fn names_resolve_by_application_then_by_vip() {
    let view = view(&[
        XdsTestInstance::new("1", "10.0.0.1"),
        XdsTestInstance { app: "B", ..XdsTestInstance::new("1", "10.0.0.2") },
    ]);
    for (name, expected) in [
        ("A", Some("10.0.0.1 80")),
        ("a", Some("10.0.0.1 80")),
        ("B-Vip", Some("10.0.0.2 80")),
        ("b-vIP", Some("10.0.0.2 80")),
        ("C", None),
    ] {
        let assignment = assignment(&view, &client("", true), name);
        assert_eq!(assignment.cluster_name, name, "should echo the requested name");
        let addresses = assignment.endpoints.iter().flat_map(|it| &it.lb_endpoints).map(address);
        assert_eq!(addresses.collect::<Vec<_>>(), expected.into_iter().collect::<Vec<_>>(), "{name}");
    }
}

#[test]
fn draining_instance_does_not_hide_a_healthy_one_at_the_same_address() {
    let draining = XdsTestInstance { status: Status::OutOfService, ..XdsTestInstance::new("2", "10.0.0.1") };
    let assignment =
        assignment(&view(&[XdsTestInstance::new("1", "10.0.0.1"), draining]), &client("", true), "A");
    let addresses = assignment.endpoints.iter().flat_map(|it| &it.lb_endpoints).map(address);
    assert_eq!(addresses.collect::<Vec<_>>(), ["10.0.0.1 80"]);
}

#[test]
fn skipped_instances_are_counted() {
    let samples = [
        XdsTestInstance::new("1", "host.local"),
        XdsTestInstance { port: 0, ..XdsTestInstance::new("2", "10.0.0.2") },
        XdsTestInstance::new("3", "10.0.0.3"),
        XdsTestInstance::new("4", "10.0.0.3"),
    ];
    let metrics = Arc::new(XdsMetrics::default());
    let catalog = ResourceCatalog::new(metrics.clone(), usize::MAX);
    let (view, client) = (view(&samples), XdsClient::default());
    let source = ResourceSource { catalog: &catalog, view: &view, client: &client, changed_since: &|_| None };
    for _ in 0..2 {
        source.resource(&ResourceType::Endpoints, "A", true).expect("endpoints");
        let counts =
            [&metrics.omitted.without_address, &metrics.omitted.without_port, &metrics.omitted.replaced]
                .map(|it| it.get());
        assert_eq!(counts, [1, 1, 1], "a cache hit should not be counted again");
    }
}

proptest! {
    /// A client that rejects one endpoint loses all endpoints of the cluster.
    #[test]
    fn endpoints_pass_every_clients_validation(
        samples in prop::collection::vec(sample(), 0..12),
        client_zone in prop::sample::select(vec!["", "a", "b"]),
        is_grpc: bool,
    ) {
        let (view, client) = (view(&samples), client(client_zone, is_grpc));
        for name in NAMES {
            let localities = assignment(&view, &client, name).endpoints;
            let mut zones = BTreeSet::new();
            let mut addresses = BTreeSet::new();
            for locality in &localities {
                prop_assert!(zones.insert(zone(locality)), "duplicate zone");
                prop_assert!(locality.priority <= 1);
                let healthy = locality.lb_endpoints.iter().filter(|it| it.health_status() == HealthStatus::Healthy);
                let weight = locality.load_balancing_weight.as_ref().map(|weight| weight.value as usize);
                prop_assert_eq!(weight, Some(healthy.count()));
                prop_assert!(weight > Some(0));
                for endpoint in &locality.lb_endpoints {
                    let address = address(endpoint);
                    let (ip, port) = address.split_once(' ').unwrap();
                    let ip: std::net::IpAddr = ip.parse().unwrap();
                    prop_assert!(!ip.is_unspecified() && port != "0");
                    prop_assert!(addresses.insert(address.clone()), "duplicate address {}", address);
                    prop_assert!(endpoint.load_balancing_weight.as_ref().is_none_or(|weight| weight.value > 0));
                }
            }
            let weights = localities.iter().flat_map(|it| &it.lb_endpoints);
            let weights = weights.map(|it| it.load_balancing_weight.as_ref().map_or(1, |weight| u64::from(weight.value)));
            prop_assert!(weights.sum::<u64>() <= u64::from(u32::MAX));
            let has_priority = |priority| localities.iter().any(|it| it.priority == priority);
            prop_assert!(localities.is_empty() || has_priority(0), "priorities must start at 0");
            if !client_zone.is_empty() && localities.iter().any(|it| zone(it) == client_zone) {
                prop_assert!(localities.iter().all(|it| (it.priority == 0) == (zone(it) == client_zone)));
            }
        }
    }
}
