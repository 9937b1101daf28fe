use std::slice;

use prost::Message;

use super::message::cluster::LbPolicy;
use super::message::{Cluster, Node};
use super::*;

fn cluster(samples: &[Sample], is_grpc: bool) -> Cluster {
    let encoded = resource(&view(samples), &client("", is_grpc), &ResourceType::Clusters, "a");
    Cluster::decode(encoded.expect("a cluster").as_slice()).unwrap()
}

#[test]
fn load_is_balanced_in_turn_unless_an_instance_says_otherwise() {
    let plain = [Sample::new("1", "10.0.0.1")];
    let least = [plain[0].clone(), Sample::new("2", "10.0.0.2").with("lb", "LEAST_REQUEST")];
    let unknown = [Sample::new("1", "10.0.0.1").with("lb", "maglev")];
    for (samples, policy) in [(&plain[..], LbPolicy::RoundRobin), (&least, LbPolicy::LeastRequest)] {
        assert_eq!(cluster(samples, false).lb_policy(), policy);
        let of_grpc = cluster(samples, true);
        assert_eq!(of_grpc.lb_policy(), LbPolicy::RoundRobin, "some gRPC clients support no other");
        assert_eq!(of_grpc.load_balancing_policy.is_some(), policy == LbPolicy::LeastRequest);
    }
    assert_eq!(cluster(&unknown, false), cluster(&plain, false));
}

#[test]
fn clusters_and_listeners_go_with_the_last_instance_but_in_node_js() {
    let node = Node { user_agent_name: "gRPC Node Pure JS".to_owned(), ..Node::default() };
    let view = view(&[Sample::new("1", "10.0.0.1")]);
    for resource_type in [ResourceType::Clusters, ResourceType::Listeners] {
        let has = |name, client: &Client| resource(&view, client, &resource_type, name).is_some();
        for client in [client("", false), client("", true)] {
            assert_eq!([has("a-vip", &client), has("nobody", &client)], [true, false]);
        }
        let node_js = Client::new(&node, false);
        assert_eq!([has("a-vip", &node_js), has("nobody", &node_js)], [true; 2]);
    }
}

#[test]
fn a_cluster_takes_all_calls_unless_an_instance_wants_a_limit() {
    let limited = Sample::new("1", "10.0.0.1").with("max_requests", "50");
    for (sample, most) in [(Sample::new("1", "10.0.0.1"), u32::MAX), (limited, 50)] {
        for is_grpc in [true, false] {
            let breakers = cluster(slice::from_ref(&sample), is_grpc).circuit_breakers.expect("limits");
            let limits = breakers.thresholds.iter().map(|it| it.max_requests.map(|limit| limit.value));
            assert_eq!(limits.collect::<Vec<_>>(), [Some(most); 2]);
        }
    }
}

#[test]
fn an_envoy_speaks_what_the_instances_do() {
    let plain = Sample::new("1", "10.0.0.1");
    let of = |sample: &Sample, name: &str| {
        let encoded =
            resource(&view(slice::from_ref(sample)), &client("", false), &ResourceType::Clusters, name);
        encoded.map(|cluster| Cluster::decode(cluster.as_slice()).unwrap())
    };
    let is_http2 = |sample: &Sample, name| {
        of(sample, name).map(|cluster| !cluster.typed_extension_protocol_options.is_empty())
    };
    let both = plain.clone().with("gRPC_port", "9090");
    assert_eq!([is_http2(&both, "A"), is_http2(&both, "A:grpc")], [Some(false), Some(true)]);
    assert_eq!([is_http2(&plain, "A"), is_http2(&plain, "A:grpc")], [Some(false), None]);
    assert_eq!(is_http2(&plain.clone().with("gRPC_port", "80"), "A"), Some(true), "gRPC-only instance");

    let is_left_out = |sample: &Sample| of(sample, "A").is_some_and(|it| it.outlier_detection.is_some());
    assert!(is_left_out(&plain) && !is_left_out(&plain.clone().with("outlier_detection", "Off")));
    let has_subsets = |sample: &Sample| of(sample, "A").is_some_and(|it| it.lb_subset_config.is_some());
    assert!(!has_subsets(&plain) && has_subsets(&plain.clone().with("version", "2")));
    let of_grpc = cluster(&[both.with("version", "2")], true);
    assert!(
        of_grpc.lb_subset_config.is_none() && of_grpc.outlier_detection.is_none(),
        "gRPC clients reject some Envoy-only options"
    );
}

/// Such an Envoy cannot fetch endpoints over ADS, which goes to another control plane.
#[test]
fn an_envoy_that_asks_for_clusters_alone_is_told_where_endpoints_are() {
    let apart = Client { is_apart: true, ..client("", false) };
    let encoded = resource(&view(&[Sample::new("1", "10.0.0.1")]), &apart, &ResourceType::Clusters, "A");
    let cluster = Cluster::decode(encoded.expect("a cluster").as_slice()).unwrap();
    let source = cluster.eds_cluster_config.and_then(|config| config.eds_config).expect("a source");
    let services = source.api_config_source.expect("should use a dedicated EDS stream").grpc_services;
    let names = services.into_iter().filter_map(|it| it.envoy_grpc).map(|it| it.cluster_name);
    assert_eq!((names.collect::<Vec<_>>(), source.ads), (vec!["registry".to_owned()], None));
}
