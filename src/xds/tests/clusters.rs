use std::slice;

use prost::Message;

use super::message::cluster::LbPolicy;
use super::message::{Cluster, Node, UpstreamTlsContext};
use super::*;

fn cluster(samples: &[XdsTestInstance], is_grpc: bool) -> Cluster {
    let encoded = resource(&view(samples), &client("", is_grpc), &ResourceType::Clusters, "a");
    Cluster::decode(encoded.expect("a cluster").as_slice()).unwrap()
}

#[test]
fn lb_policy_defaults_to_round_robin() {
    let plain = [XdsTestInstance::new("1", "10.0.0.1")];
    let least_request = [plain[0].clone(), XdsTestInstance::new("2", "10.0.0.2").with("lb", "LEAST_REQUEST")];
    let unknown = [XdsTestInstance::new("1", "10.0.0.1").with("lb", "maglev")];
    for (samples, policy) in [(&plain[..], LbPolicy::RoundRobin), (&least_request, LbPolicy::LeastRequest)] {
        assert_eq!(cluster(samples, false).lb_policy(), policy);
        let grpc_cluster = cluster(samples, true);
        assert_eq!(grpc_cluster.lb_policy(), LbPolicy::RoundRobin, "some gRPC clients support no other");
        assert_eq!(grpc_cluster.load_balancing_policy.is_some(), policy == LbPolicy::LeastRequest);
    }
    assert_eq!(cluster(&unknown, false), cluster(&plain, false));
}

#[test]
fn clusters_and_listeners_are_removed_with_last_instance_except_for_node_js() {
    let node = Node { user_agent_name: "gRPC Node Pure JS".to_owned(), ..Node::default() };
    let view = view(&[XdsTestInstance::new("1", "10.0.0.1")]);
    for resource_type in [ResourceType::Clusters, ResourceType::Listeners] {
        let exists = |name, client: &XdsClient| resource(&view, client, &resource_type, name).is_some();
        for client in [client("", false), client("", true)] {
            assert_eq!([exists("a-vip", &client), exists("unknown", &client)], [true, false]);
        }
        let node_js = XdsClient::new(&node, false);
        assert_eq!([exists("a-vip", &node_js), exists("unknown", &node_js)], [true; 2]);
    }
}

#[test]
fn max_requests_is_unlimited_by_default() {
    let limited = XdsTestInstance::new("1", "10.0.0.1").with("max_requests", "50");
    for (sample, expected_limit) in [(XdsTestInstance::new("1", "10.0.0.1"), u32::MAX), (limited, 50)] {
        for is_grpc in [true, false] {
            let breakers = cluster(slice::from_ref(&sample), is_grpc).circuit_breakers.expect("limits");
            let limits = breakers.thresholds.iter().map(|it| it.max_requests.map(|limit| limit.value));
            assert_eq!(limits.collect::<Vec<_>>(), [Some(expected_limit); 2]);
        }
    }
}

#[test]
fn envoy_cluster_options_follow_instance_metadata() {
    let plain = XdsTestInstance::new("1", "10.0.0.1");
    let envoy_cluster = |sample: &XdsTestInstance, name: &str| {
        let encoded =
            resource(&view(slice::from_ref(sample)), &client("", false), &ResourceType::Clusters, name);
        encoded.map(|cluster| Cluster::decode(cluster.as_slice()).unwrap())
    };
    let is_http2 = |sample: &XdsTestInstance, name| {
        envoy_cluster(sample, name).map(|cluster| !cluster.typed_extension_protocol_options.is_empty())
    };
    let both = plain.clone().with("gRPC_port", "9090");
    assert_eq!([is_http2(&both, "A"), is_http2(&both, "A:grpc")], [Some(false), Some(true)]);
    assert_eq!([is_http2(&plain, "A"), is_http2(&plain, "A:grpc")], [Some(false), None]);
    assert_eq!(is_http2(&plain.clone().with("gRPC_port", "80"), "A"), Some(true), "gRPC-only instance");

    let has_outlier_detection = |sample: &XdsTestInstance| {
        envoy_cluster(sample, "A").is_some_and(|it| it.outlier_detection.is_some())
    };
    assert!(
        has_outlier_detection(&plain)
            && !has_outlier_detection(&plain.clone().with("outlier_detection", "Off"))
    );
    let has_subsets =
        |sample: &XdsTestInstance| envoy_cluster(sample, "A").is_some_and(|it| it.lb_subset_config.is_some());
    assert!(!has_subsets(&plain) && has_subsets(&plain.clone().with("version", "2")));
    let grpc_cluster = cluster(&[both.with("version", "2")], true);
    assert!(
        grpc_cluster.lb_subset_config.is_none() && grpc_cluster.outlier_detection.is_none(),
        "gRPC clients reject some Envoy-only options"
    );
}

/// A non-ADS Envoy cannot fetch endpoints over ADS, because that stream goes to another control plane.
#[test]
fn non_ads_envoy_gets_explicit_eds_config_source() {
    let non_ads = XdsClient { is_non_ads: true, ..client("", false) };
    let encoded =
        resource(&view(&[XdsTestInstance::new("1", "10.0.0.1")]), &non_ads, &ResourceType::Clusters, "A");
    let cluster = Cluster::decode(encoded.expect("a cluster").as_slice()).unwrap();
    let source = cluster.eds_cluster_config.and_then(|config| config.eds_config).expect("a source");
    let services = source.api_config_source.expect("should use a dedicated EDS stream").grpc_services;
    let names = services.into_iter().filter_map(|it| it.envoy_grpc).map(|it| it.cluster_name);
    assert_eq!((names.collect::<Vec<_>>(), source.ads), (vec!["registry".to_owned()], None));
}

#[test]
fn each_envoy_validates_tls_instances_with_its_own_ca_file() {
    let sample = XdsTestInstance::new("1", "10.0.0.1");
    let mut registration = sample.registration();
    let mut instance = registration.instance.decode();
    instance.port.enabled = false;
    instance.secure_port = Port { number: 443, enabled: true };
    instance.host_name = "[fd00:0::1]".into();
    registration.instance = instance.into();
    let put = Change::Put {
        key: key_of(sample.app, sample.id),
        registration: Arc::new(registration),
        previous: None,
        cause: ChangeCause::Registered(Origin::Client),
    };
    let view = View::default().update(&[put], 1);
    let catalog = ResourceCatalog::default();
    let sockets = |agent: &str, ca_file: &str| {
        let metadata = Some(crate::xds::clusters::string_struct([("upstream_ca_file", ca_file)]));
        let client =
            XdsClient::new(&Node { user_agent_name: agent.to_owned(), metadata, ..Node::default() }, false);
        let source =
            ResourceSource { catalog: &catalog, view: &view, client: &client, changed_since: &|_| None };
        let encoded = source.resource(&ResourceType::Clusters, "A", true).expect("a cluster").value;
        let matches = Cluster::decode(encoded).unwrap().transport_socket_matches.into_iter();
        let contexts = matches.map(|entry| entry.transport_socket.unwrap().typed_config.unwrap().value);
        contexts.map(|context| UpstreamTlsContext::decode(context).unwrap()).collect::<Vec<_>>()
    };
    for (ca_file, expected) in [("", "/etc/ssl/certs/ca-certificates.crt"), ("/ca.pem", "/ca.pem")] {
        let [by_ip, by_name] = sockets("envoy", ca_file).try_into().expect("two sockets");
        assert!(by_name.auto_host_sni && by_name.auto_sni_san_validation);
        let validations =
            [by_ip, by_name].map(|tls| tls.common_tls_context.unwrap().validation_context.unwrap());
        for validation in &validations {
            assert_eq!(validation.trusted_ca.as_ref().unwrap().filename, expected);
        }
        assert_eq!(
            validations[0].match_typed_subject_alt_names[0].matcher.as_ref().unwrap().exact,
            "fd00::1"
        );
    }
    assert_eq!(sockets("gRPC Go", "/ca.pem"), []);
}
