use std::collections::VecDeque;

use prost::Message;

use super::message::{ClusterLoadAssignment, DiscoveryRequest, DiscoveryResponse, RpcStatus};
use super::strict_client::{StrictClient, UnsubscribedBehavior};
use super::*;

static TYPES: [ResourceType; 2] = [ResourceType::Clusters, ResourceType::Endpoints];

/// A step in the simulation of a stream.
#[derive(Debug, Clone)]
enum SotwStep {
    Change(Change),
    /// The client replaces its subscription for one type.
    SetNames(usize, Vec<&'static str>),
    /// Delivers the next queued request or response.
    RequestArrives,
    ResponseArrives,
}

fn event() -> impl Strategy<Value = SotwStep> {
    let names = prop::sample::subsequence(NAMES.to_vec(), 0..=NAMES.len());
    prop_oneof![
        3 => change().prop_map(SotwStep::Change),
        2 => (0..TYPES.len(), names).prop_map(|(type_index, names)| SotwStep::SetNames(type_index, names)),
        4 => Just(SotwStep::RequestArrives),
        4 => Just(SotwStep::ResponseArrives),
    ]
}

/// A stream, its client and the messages in flight between them.
struct SotwHarness {
    registry: FakeRegistry,
    client: XdsClient,
    catalog: ResourceCatalog,
    state: StateOfTheWorld,
    responses: VecDeque<DiscoveryResponse>,
    peer: StrictClient,
    /// Number of full unsubscribes from a type. Each may leave an extra response in flight.
    unsubscribes: usize,
}

impl SotwHarness {
    fn new(view: View) -> Self {
        let (responses, peer) = (VecDeque::new(), StrictClient::default());
        let (catalog, state) = (ResourceCatalog::default(), StateOfTheWorld::default());
        let registry = FakeRegistry { view, changed: Vec::new() };
        Self { registry, client: client("a", false), catalog, state, responses, peer, unsubscribes: 0 }
    }

    fn send(&mut self) {
        let source = ResourceSource {
            catalog: &self.catalog,
            view: &self.registry.view,
            client: &self.client,
            changed_since: &|index| self.registry.changed_since(index),
        };
        while let Some(response) = self.state.next_response(&source) {
            self.responses.push_back(response);
            let max_in_flight = TYPES.len() + self.unsubscribes;
            assert!(self.responses.len() <= max_in_flight, "multiple responses of one type in flight");
        }
    }

    fn step(&mut self, event: SotwStep) {
        match event {
            SotwStep::Change(change) => self.registry.apply(&change),
            // An initial empty list would be a wildcard subscription.
            SotwStep::SetNames(type_index, names)
                if names.is_empty() && !self.peer.names.contains_key(&TYPES[type_index]) => {}
            SotwStep::SetNames(type_index, names) => {
                self.unsubscribes += usize::from(names.is_empty());
                if let Some(resources) = self.peer.resources.get_mut(&TYPES[type_index]) {
                    resources.retain(|name, _| names.contains(&name.as_str()));
                }
                if TYPES[type_index] == ResourceType::Endpoints {
                    self.peer.warming.retain(|name| names.contains(&name.as_str()));
                }
                let names = names.into_iter().map(str::to_owned).collect();
                self.peer.names.insert(TYPES[type_index].clone(), names);
                self.peer.send_request(&TYPES[type_index], None);
                if self.peer.behavior == UnsubscribedBehavior::DiscardNonce
                    && self.peer.names[&TYPES[type_index]].is_empty()
                {
                    self.peer.nonces.remove(&TYPES[type_index]);
                }
            }
            SotwStep::RequestArrives => {
                if let Some(request) = self.peer.requests.pop_front() {
                    self.state.handle_request(request).unwrap();
                }
            }
            SotwStep::ResponseArrives => {
                if let Some(response) = self.responses.pop_front() {
                    self.peer.receive(response);
                }
            }
        }
        self.send();
    }

    /// Delivers messages until none are in flight.
    fn settle(&mut self) {
        for _ in 0..1000 {
            if self.peer.requests.is_empty() && self.responses.is_empty() {
                return;
            }
            self.step(SotwStep::RequestArrives);
            self.step(SotwStep::ResponseArrives);
        }
        panic!("stream did not converge");
    }
}

fn request(resource_type: &ResourceType, names: &[&str], nonce: &str) -> DiscoveryRequest {
    DiscoveryRequest {
        type_url: resource_type.url().to_owned(),
        resource_names: names.iter().map(|name| (*name).to_owned()).collect(),
        response_nonce: nonce.to_owned(),
        ..DiscoveryRequest::default()
    }
}

#[test]
fn first_request_gets_immediate_response_even_if_registry_is_empty() {
    let other = ResourceType::from_url("type.googleapis.com/envoy.config.route.v3.RouteConfiguration");
    for resource_type in [ResourceType::Clusters, ResourceType::Endpoints, ResourceType::Listeners, other] {
        for names in [&[][..], &["unknown"]] {
            let mut harness = SotwHarness::new(View::default());
            harness.state.handle_request(request(&resource_type, names, "")).unwrap();
            harness.send();
            let response = harness.responses.pop_front().expect("first request should get a response");
            let has_endpoints = resource_type == ResourceType::Endpoints && !names.is_empty();
            assert_eq!(response.resources.len(), usize::from(has_endpoints), "{resource_type:?}");
            harness.state.handle_request(request(&resource_type, names, &response.nonce)).unwrap();
            harness.send();
            assert!(harness.responses.is_empty(), "an ACK should not trigger a response");
        }
    }
}

#[test]
fn wildcard_subscription_gets_all_clusters_but_no_listeners() {
    let mut harness = SotwHarness::new(view(&[XdsTestInstance::new("1", "10.0.0.1")]));
    for (resource_type, count) in [(ResourceType::Clusters, 1), (ResourceType::Listeners, 0)] {
        harness.state.handle_request(request(&resource_type, &[], "")).unwrap();
        harness.send();
        assert_eq!(harness.responses.pop_front().map(|response| response.resources.len()), Some(count));
    }
    // After an explicit name, an empty list unsubscribes instead of acting as a wildcard.
    harness.state.handle_request(request(&ResourceType::Clusters, &["A"], "1")).unwrap();
    harness.state.handle_request(request(&ResourceType::Clusters, &[], "1")).unwrap();
    harness
        .step(SotwStep::Change(XdsTestInstance { app: "B", ..XdsTestInstance::new("1", "10.0.0.2") }.put()));
    assert!(harness.responses.is_empty());
}

#[test]
fn nacked_response_is_not_resent() {
    let mut harness = SotwHarness::new(view(&[XdsTestInstance::new("1", "10.0.0.1")]));
    harness.state.handle_request(request(&ResourceType::Endpoints, &["A"], "")).unwrap();
    harness.send();
    assert_eq!(harness.responses.len(), 1);
    let error_detail = Some(RpcStatus { code: 3, message: "why".to_owned() });
    let rejected = DiscoveryRequest { error_detail, ..request(&ResourceType::Endpoints, &["A"], "1") };
    assert_eq!(
        harness.state.handle_request(rejected.clone()).unwrap().map(|rejection| rejection.reason),
        Some("why".to_owned())
    );
    assert_eq!(harness.state.handle_request(rejected).unwrap(), None, "a duplicate NACK should be ignored");
    harness.send();
    assert_eq!(harness.responses.len(), 1);
    let rejected = |harness: &SotwHarness| {
        let rejected = harness.state.subscriptions().rejected();
        rejected.map(|(index, names)| (index, names.into_iter().collect::<Vec<_>>().join(" ")))
    };
    assert_eq!(rejected(&harness), Some((0, "A".to_owned())), "A should be recorded as rejected");
    harness.step(SotwStep::Change(XdsTestInstance::new("2", "10.0.0.2").put()));
    assert_eq!(harness.responses.len(), 2);
    harness.state.handle_request(request(&ResourceType::Endpoints, &["A"], "2")).unwrap();
    harness.send();
    let index = harness.registry.view.index();
    assert_eq!((rejected(&harness), harness.state.subscriptions().acked_index()), (None, Some(index)));
}

#[test]
fn endpoints_are_resent_for_changed_clusters() {
    let (one, other) = (
        XdsTestInstance::new("1", "10.0.0.1"),
        XdsTestInstance { app: "B", ..XdsTestInstance::new("1", "10.0.0.2") },
    );
    let mut harness = SotwHarness::new(view(&[one.clone(), other.clone()]));
    harness.step(SotwStep::SetNames(0, vec!["A", "B", "C"]));
    harness.step(SotwStep::SetNames(1, vec!["A", "B", "C"]));
    harness.settle();
    let mut names_after = |change: Change| {
        harness.step(SotwStep::Change(change));
        let mut names = Vec::new();
        while !harness.responses.is_empty() || !harness.peer.requests.is_empty() {
            let endpoints =
                harness.responses.iter().filter(|it| it.type_url == ResourceType::Endpoints.url());
            let endpoints = endpoints.flat_map(|response| &response.resources);
            names.extend(endpoints.map(|it| ClusterLoadAssignment::decode(&*it.value).unwrap().cluster_name));
            harness.responses.drain(..).for_each(|response| harness.peer.receive(response));
            harness.step(SotwStep::RequestArrives);
        }
        names
    };
    let resent = names_after(one.clone().with("lb", "least_request").put());
    assert!(!resent.is_empty() && resent.iter().all(|name| name == "A"), "should resend only A: {resent:?}");
    assert_eq!(names_after(other.removed()), ["B"]);
    assert_eq!(names_after(XdsTestInstance::new("2", "10.0.0.3").put()), ["A"]);
}

#[test]
fn ack_advances_progress_despite_newer_changes() {
    let mut harness = SotwHarness::new(view(&[XdsTestInstance::new("1", "10.0.0.1")]));
    harness.state.handle_request(request(&ResourceType::Endpoints, &["A"], "")).unwrap();
    harness.send();
    harness.step(SotwStep::Change(XdsTestInstance::new("2", "10.0.0.2").put()));
    harness.state.handle_request(request(&ResourceType::Endpoints, &["A"], "1")).unwrap();
    harness.send();
    assert_eq!((harness.responses.len(), harness.state.subscriptions().acked_index()), (2, Some(1)));
}

/// A service loses its last instance. The client unsubscribes from the endpoints when the cluster is removed,
/// while the endpoints response is already in flight.
#[test]
fn unsubscribed_client_does_not_block_progress() {
    for behavior in [
        UnsubscribedBehavior::Ack,
        UnsubscribedBehavior::StoreNonce,
        UnsubscribedBehavior::Ignore,
        UnsubscribedBehavior::DiscardNonce,
    ] {
        let sample = XdsTestInstance::new("1", "10.0.0.1");
        let mut harness = SotwHarness::new(view(std::slice::from_ref(&sample)));
        harness.peer.behavior = behavior;
        harness.step(SotwStep::SetNames(0, vec!["A"]));
        harness.step(SotwStep::SetNames(1, vec!["A"]));
        harness.settle();
        harness.step(SotwStep::Change(sample.removed()));
        assert_eq!(harness.responses.len(), TYPES.len());
        harness.step(SotwStep::ResponseArrives);
        harness.step(SotwStep::SetNames(1, vec![]));
        harness.settle();
        let delivered = harness.state.subscriptions().acked_index();
        assert_eq!(delivered, Some(harness.registry.view.index()), "{behavior:?}");

        harness.step(SotwStep::Change(sample.put()));
        harness.settle();
        harness.step(SotwStep::SetNames(1, vec!["A"]));
        harness.settle();
        assert!(harness.peer.resources[&ResourceType::Endpoints].contains_key("A"), "{behavior:?}");
    }
}

#[test]
fn subscription_limits_allow_realistic_sizes_and_reject_larger_ones() {
    let names = |count: usize, length: usize| (0..count).map(|n| format!("{n:0length$}")).collect();
    let submit = |requests: [Vec<String>; 3]| {
        let mut state = StateOfTheWorld::default();
        let types = [ResourceType::Clusters, ResourceType::Endpoints, ResourceType::Listeners];
        types.iter().zip(requests).try_for_each(|(resource_type, resource_names)| {
            let request = DiscoveryRequest { resource_names, ..request(resource_type, &[], "") };
            state.handle_request(request).map(drop).map_err(|error| error.to_string())
        })
    };
    assert_eq!(submit([names(100_000, 50), names(100_000, 50), names(10, 1024)]), Ok(()));
    for (oversized, reason) in [
        ([names(100_001, 1), names(0, 0), names(0, 0)], "100000 names"),
        ([names(1, 1025), names(0, 0), names(0, 0)], "1024 bytes"),
        ([names(20_000, 1000), names(20_000, 1000), names(0, 0)], "32 MiB"),
    ] {
        let rejection = submit(oversized).expect_err(reason);
        assert!(rejection.contains(reason), "{rejection}");
    }
    let url = ResourceType::from_url(&"x".repeat(1025));
    assert!(StateOfTheWorld::default().handle_request(request(&url, &[], "")).is_err());
}

#[test]
fn rejecting_one_application_does_not_block_others() {
    let sample = |app| XdsTestInstance { app, ..XdsTestInstance::new("1", "10.0.0.1") };
    let mut harness = SotwHarness::new(view(&["A", "B", "C"].map(sample)));
    harness.step(SotwStep::SetNames(1, vec!["A", "B", "C"]));
    harness.settle();
    harness
        .step(SotwStep::Change(XdsTestInstance { app: "B", ..XdsTestInstance::new("2", "10.0.0.2") }.put()));
    harness.settle();
    assert_eq!(harness.state.subscriptions().acked_index(), Some(2));
    assert_eq!(harness.state.subscriptions().rejected(), Some((0, ["C"].into())));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(search_size(100, 500)))]

    #[test]
    fn wildcard_client_converges_to_all_applications(events in prop::collection::vec(event(), 1..60)) {
        let mut harness = SotwHarness::new(View::default());
        harness.peer.send_request(&ResourceType::Clusters, None);
        let applies_to_wildcard = |event: &SotwStep| !matches!(event, SotwStep::SetNames(..));
        events.into_iter().filter(applies_to_wildcard).for_each(|event| harness.step(event));
        harness.settle();
        let resources = harness.peer.resources.remove(&ResourceType::Clusters).unwrap_or_default();
        prop_assert_eq!(resources, clusters(&harness.registry.view, &harness.client));
    }

    /// Under any interleaving, the client converges to the registry state and every updated cluster finishes
    /// warming. Rejecting one resource does not affect the others.
    #[test]
    fn client_converges_to_registry_state(
        events in prop::collection::vec(event(), 1..60),
        behavior in select(vec![UnsubscribedBehavior::Ack, UnsubscribedBehavior::StoreNonce, UnsubscribedBehavior::Ignore, UnsubscribedBehavior::DiscardNonce]),
    ) {
        let mut harness = SotwHarness::new(View::default());
        harness.peer.behavior = behavior;
        events.into_iter().for_each(|event| harness.step(event));
        harness.settle();
        prop_assert!(harness.peer.warming.is_empty(), "no endpoints for {:?}", harness.peer.warming);
        for resource_type in &TYPES {
            for name in harness.peer.names.get(resource_type).into_iter().flatten() {
                let is_rejected = *resource_type == ResourceType::Endpoints && name == "C";
                let resources = harness.peer.resources.get(resource_type).and_then(|resources| resources.get(name)).cloned();
                let expected = resource(&harness.registry.view, &harness.client, resource_type, name);
                prop_assert_eq!(resources, expected.filter(|_| !is_rejected), "{} of {:?}", name, resource_type);
            }
        }
        let subscriptions = harness.state.subscriptions();
        if !harness.peer.names.is_empty() {
            prop_assert_eq!(subscriptions.acked_index(), Some(harness.registry.view.index()));
        }
        let names = harness.peer.names.get(&ResourceType::Endpoints);
        let rejected = names.into_iter().flatten().filter(|name| *name == "C").map(String::as_str);
        prop_assert_eq!(subscriptions.rejected().unwrap_or_default().1, rejected.collect());
    }
}
