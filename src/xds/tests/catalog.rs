use prost::Message;

use super::message::{Cluster, ClusterLoadAssignment};
use super::*;

#[test]
fn a_name_that_turns_from_an_application_into_a_vip_address_has_other_endpoints() {
    let (catalog, client) = (Catalog::default(), client("", false));
    let endpoints = |view: &View| {
        let source = Source { catalog: &catalog, view, client: &client, changed_since: &|_| None };
        let found = source.resource(&ResourceType::Endpoints, "A-VIP", true).expect("endpoints");
        let found = ClusterLoadAssignment::decode(found.value).unwrap().endpoints;
        found.into_iter().flat_map(|locality| locality.lb_endpoints).count()
    };
    // Both last changed at the same log index, as all applications do after a snapshot is installed.
    let application = Sample { app: "A-VIP", ..Sample::new("1", "10.0.0.1") };
    let others = [Sample::new("1", "10.0.0.2"), Sample::new("2", "10.0.0.3")];
    let view = view(&[std::slice::from_ref(&application), &others].concat());
    assert_eq!(endpoints(&view), 1);
    assert_eq!(endpoints(&view.update(&[application.removed()], 2)), 2);
}

#[test]
fn a_cluster_has_the_name_by_which_it_was_asked_for() {
    let view = view(&[Sample::new("1", "10.0.0.1")]);
    for name in ["A", "a", "a-vip"] {
        let cluster = resource(&view, &client("", false), &ResourceType::Clusters, name).expect("a cluster");
        assert_eq!(Cluster::decode(&*cluster).unwrap().name, name);
    }
}

#[test]
fn clients_in_zones_without_instances_share_their_endpoints() {
    let (catalog, view) = (Catalog::default(), view(&[Sample::new("1", "10.0.0.1").with("zone", "a")]));
    let endpoints = |zone: &str| {
        let source =
            Source { catalog: &catalog, view: &view, client: &client(zone, true), changed_since: &|_| None };
        source.resource(&ResourceType::Endpoints, "A", true).expect("endpoints").value
    };
    let shared = endpoints("").as_ptr();
    assert_eq!([endpoints("host-1").as_ptr(), endpoints("host-2").as_ptr()], [shared; 2]);
    assert_ne!(endpoints("a").as_ptr(), shared);
}

/// A gRPC client blocks for 15 s without a response, but grpc-java keeps calling the last instances of an
/// emptied cluster.
#[test]
fn a_grpc_program_has_a_cluster_for_an_unknown_name_unless_it_knew_instances() {
    let (catalog, view) = (Catalog::default(), view(&[Sample::new("1", "10.0.0.1")]));
    for resource_type in [ResourceType::Clusters, ResourceType::Listeners] {
        let has = |name, is_grpc, had_instances| {
            let client = client("", is_grpc);
            let source = Source { catalog: &catalog, view: &view, client: &client, changed_since: &|_| None };
            source.resource(&resource_type, name, had_instances).is_some()
        };
        assert_eq!([has("nobody", true, false), has("nobody", true, true)], [true, false]);
        assert!(!has("nobody", false, false), "Envoy should get no cluster and return 503");
        assert!(has("a:8080", true, true) && has("a-vip:8080", true, true));
    }
}

#[test]
fn a_program_that_came_before_the_instances_counts_as_one_that_had_them() {
    let sample = Sample::new("1", "10.0.0.1");
    let client = client("", true);
    let cluster = |view: &View| {
        let catalog = Catalog::default();
        let source = Source { catalog: &catalog, view, client: &client, changed_since: &|_| None };
        source.resource(&ResourceType::Clusters, "A", false).expect("a cluster")
    };
    let (early, present) = (cluster(&View::default()), cluster(&view(&[sample])));
    assert_eq!(early.value, present.value);
    assert_ne!(early.version, present.version, "the version must change to trigger a resend");
    assert!(!early.is_registered && present.is_registered);
}

/// An application's clusters are reevaluated only when that application changes.
#[test]
fn the_port_for_grpc_of_an_application_is_that_of_no_other() {
    let other = Sample { app: "A:GRPC", ..Sample::new("1", "10.0.0.2") };
    let view = view(&[Sample::new("1", "10.0.0.1"), other]);
    let owner =
        |name| name::members(&view, name).and_then(|it| Some(it.applications().next()?.name().as_str()));
    assert_eq!([owner("A:grpc"), owner("A:80"), owner("A")], [Some("A"); 3]);
}
