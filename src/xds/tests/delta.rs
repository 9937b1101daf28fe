use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::message::{DeltaDiscoveryRequest, DeltaDiscoveryResponse};
use super::*;

static TYPES: [ResourceType; 2] = [ResourceType::Clusters, ResourceType::Endpoints];

/// A step in the simulation of a stream.
#[derive(Debug, Clone)]
enum DeltaStep {
    Change(Change),
    Subscribe(usize, Vec<&'static str>),
    Unsubscribe(usize, Vec<&'static str>),
    RequestArrives,
    ResponseArrives,
    /// The stream breaks and the client reconnects to another node.
    Reconnects,
}

fn event() -> impl Strategy<Value = DeltaStep> {
    let names = || prop::sample::subsequence(NAMES.to_vec(), 1..=NAMES.len());
    prop_oneof![
        6 => change().prop_map(DeltaStep::Change),
        4 => (0..TYPES.len(), names()).prop_map(|(type_key, names)| DeltaStep::Subscribe(type_key, names)),
        2 => (0..TYPES.len(), names()).prop_map(|(type_key, names)| DeltaStep::Unsubscribe(type_key, names)),
        8 => Just(DeltaStep::RequestArrives),
        8 => Just(DeltaStep::ResponseArrives),
        1 => Just(DeltaStep::Reconnects),
    ]
}

type Versions = BTreeMap<String, (String, Vec<u8>)>;

#[derive(Default)]
struct DeltaClient {
    names: BTreeMap<ResourceType, BTreeSet<String>>,
    resources: BTreeMap<ResourceType, Versions>,
    /// Clusters that stay unused until their endpoints are resent. The client does not request them again.
    warming: BTreeSet<String>,
    requests: VecDeque<DeltaDiscoveryRequest>,
}

impl DeltaClient {
    fn receive(&mut self, response: DeltaDiscoveryResponse) {
        let resource_type = ResourceType::from_url(&response.type_url);
        let resources = self.resources.entry(resource_type.clone()).or_default();
        for resource in response.resources {
            let value = resource.resource.expect("a resource").value.to_vec();
            let name = resource.name;
            if resource_type == ResourceType::Endpoints {
                self.warming.remove(&name);
            } else if resources.get(&name).is_none_or(|(_, existing)| *existing != value)
                && self.names.get(&ResourceType::Endpoints).is_some_and(|names| names.contains(&name))
            {
                self.warming.insert(name.clone());
            }
            resources.insert(name, (resource.version, value));
        }
        for name in response.removed_resources {
            resources.remove(&name);
            self.warming.remove(&name);
        }
        self.send_request(
            &resource_type,
            DeltaDiscoveryRequest { response_nonce: response.nonce, ..Default::default() },
        );
    }

    fn send_request(&mut self, resource_type: &ResourceType, request: DeltaDiscoveryRequest) {
        let type_url = resource_type.url().to_owned();
        self.requests.push_back(DeltaDiscoveryRequest { type_url, ..request });
    }

    /// Starts a new stream, whose first requests report the versions that the client has.
    fn start_stream(&mut self) {
        self.requests.clear();
        for (resource_type, names) in self.names.clone() {
            let resources = self.resources.entry(resource_type.clone()).or_default();
            let versions = resources.iter().map(|(name, (version, _))| (name.clone(), version.clone()));
            let request = DeltaDiscoveryRequest {
                initial_resource_versions: versions.collect(),
                resource_names_subscribe: names.into_iter().collect(),
                ..Default::default()
            };
            self.send_request(&resource_type, request);
        }
    }
}

struct DeltaHarness {
    registry: FakeRegistry,
    client: XdsClient,
    catalog: ResourceCatalog,
    state: DeltaXds,
    responses: VecDeque<DeltaDiscoveryResponse>,
    peer: DeltaClient,
}

impl DeltaHarness {
    fn new(view: View) -> Self {
        let (responses, peer) = (VecDeque::new(), DeltaClient::default());
        let (catalog, state) = (ResourceCatalog::default(), DeltaXds::default());
        let registry = FakeRegistry { view, changed: Vec::new() };
        Self { registry, client: client("a", false), catalog, state, responses, peer }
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
            assert!(self.responses.len() <= TYPES.len(), "multiple responses of one type in flight");
        }
    }

    fn step(&mut self, event: DeltaStep) {
        let owned = |names: Vec<&str>| names.into_iter().map(str::to_owned).collect::<Vec<_>>();
        match event {
            DeltaStep::Change(change) => self.registry.apply(&change),
            DeltaStep::Subscribe(type_key, names) => {
                let (type_key, names) = (&TYPES[type_key], owned(names));
                self.peer.names.entry(type_key.clone()).or_default().extend(names.clone());
                self.peer.send_request(
                    type_key,
                    DeltaDiscoveryRequest { resource_names_subscribe: names, ..Default::default() },
                );
            }
            DeltaStep::Unsubscribe(type_key, names) => {
                let (type_key, names) = (&TYPES[type_key], owned(names));
                let Some(existing) = self.peer.names.get_mut(type_key) else { return };
                existing.retain(|name| !names.contains(name));
                self.peer.warming.retain(|name| !names.contains(name));
                if let Some(resources) = self.peer.resources.get_mut(type_key) {
                    resources.retain(|name, _| !names.contains(name));
                }
                self.peer.send_request(
                    type_key,
                    DeltaDiscoveryRequest { resource_names_unsubscribe: names, ..Default::default() },
                );
            }
            DeltaStep::RequestArrives => {
                if let Some(request) = self.peer.requests.pop_front() {
                    self.state.handle_request(request).unwrap();
                }
            }
            DeltaStep::ResponseArrives => {
                if let Some(response) = self.responses.pop_front() {
                    self.peer.receive(response);
                }
            }
            DeltaStep::Reconnects => {
                self.peer.names.retain(|_, names| !names.is_empty());
                // If a cluster reverted to an earlier version, the new node cannot tell that it is warming.
                self.peer.warming.clear();
                (self.state, self.catalog) = (DeltaXds::default(), ResourceCatalog::default());
                self.responses.clear();
                self.peer.start_stream();
            }
        }
        self.send();
    }

    fn settle(&mut self) {
        for _ in 0..1000 {
            if self.peer.requests.is_empty() && self.responses.is_empty() {
                return;
            }
            self.step(DeltaStep::RequestArrives);
            self.step(DeltaStep::ResponseArrives);
        }
        panic!("stream did not converge");
    }
}

#[test]
fn wildcard_client_sees_additions_and_removals() {
    let sample = XdsTestInstance::new("1", "10.0.0.1");
    let mut harness = DeltaHarness::new(View::default());
    harness.peer.send_request(&ResourceType::Clusters, DeltaDiscoveryRequest::default());
    harness.step(DeltaStep::RequestArrives);
    assert_eq!(harness.responses.len(), 1, "an empty registry should respond too");
    harness.settle();
    harness.step(DeltaStep::Change(sample.put()));
    assert_eq!(harness.responses[0].resources.len(), 1);
    harness.settle();
    harness.step(DeltaStep::Change(sample.removed()));
    assert_eq!(harness.responses[0].removed_resources, ["A"]);
    harness.settle();
    harness.step(DeltaStep::Change(sample.put()));
    assert_eq!(harness.responses[0].resources.len(), 1, "the cluster should be sent again");
}

/// Covers endpoint subscriptions made both before and after the cluster is sent.
#[test]
fn endpoints_are_resent_for_a_changed_cluster() {
    let sample = XdsTestInstance::new("1", "10.0.0.1");
    let mut harness = DeltaHarness::new(view(std::slice::from_ref(&sample)));
    harness.step(DeltaStep::Subscribe(0, vec!["A"]));
    harness.step(DeltaStep::Subscribe(1, vec!["A"]));
    harness.settle();
    harness.step(DeltaStep::Change(sample.clone().with("lb", "least_request").put()));
    let types = |harness: &DeltaHarness| {
        harness.responses.iter().map(|it| ResourceType::from_url(&it.type_url)).collect::<Vec<_>>()
    };
    assert_eq!(types(&harness), TYPES);
    harness.settle();

    harness.state = DeltaXds::default();
    harness.step(DeltaStep::Change(sample.put()));
    harness.peer.start_stream();
    harness.step(DeltaStep::RequestArrives);
    assert_eq!(types(&harness), TYPES[..1]);
    harness.step(DeltaStep::RequestArrives);
    assert_eq!(types(&harness), TYPES);
}

#[test]
fn endpoints_are_resent_after_reconnecting_between_cds_and_eds() {
    let sample = XdsTestInstance::new("1", "10.0.0.1");
    let mut harness = DeltaHarness::new(view(std::slice::from_ref(&sample)));
    harness.step(DeltaStep::Subscribe(0, vec!["A"]));
    harness.step(DeltaStep::Subscribe(1, vec!["A"]));
    harness.settle();
    harness.step(DeltaStep::Change(sample.with("lb", "least_request").put()));
    harness.step(DeltaStep::ResponseArrives);
    assert!(harness.peer.warming.contains("A"), "the cluster should be warming");

    (harness.state, harness.catalog) = (DeltaXds::default(), ResourceCatalog::default());
    harness.responses.clear();
    harness.peer.start_stream();
    harness.settle();
    assert!(harness.peer.warming.is_empty(), "endpoints were not resent after reconnecting");
}

#[test]
fn reconnecting_client_receives_only_changes() {
    let samples = [
        XdsTestInstance::new("1", "10.0.0.1"),
        XdsTestInstance { app: "B", ..XdsTestInstance::new("1", "10.0.0.2") },
    ];
    let mut harness = DeltaHarness::new(view(&samples));
    harness.step(DeltaStep::Subscribe(1, vec!["A", "B"]));
    harness.settle();
    harness.step(DeltaStep::Change(XdsTestInstance::new("2", "10.0.0.3").put()));
    harness.responses.clear();
    harness.step(DeltaStep::Reconnects);
    harness.step(DeltaStep::RequestArrives);
    let names = harness.responses[0].resources.iter().map(|resource| resource.name.as_str());
    assert_eq!(names.collect::<Vec<_>>(), ["A"]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(search_size(100, 500)))]

    #[test]
    fn wildcard_client_converges_to_all_applications(events in prop::collection::vec(event(), 1..60)) {
        let mut harness = DeltaHarness::new(View::default());
        harness.peer.send_request(&ResourceType::Clusters, DeltaDiscoveryRequest::default());
        let applies_to_wildcard = |event: &DeltaStep| matches!(event, DeltaStep::Change(_) | DeltaStep::RequestArrives | DeltaStep::ResponseArrives);
        events.into_iter().filter(applies_to_wildcard).for_each(|event| harness.step(event));
        harness.settle();
        let resources = harness.peer.resources.remove(&ResourceType::Clusters).unwrap_or_default();
        let resources: BTreeMap<String, Vec<u8>> = resources.into_iter().map(|(name, (_, value))| (name, value)).collect();
        prop_assert_eq!(resources, clusters(&harness.registry.view, &harness.client));
    }

    #[test]
    fn client_converges_to_registry_state(events in prop::collection::vec(event(), 1..60)) {
        let mut harness = DeltaHarness::new(View::default());
        events.into_iter().for_each(|event| harness.step(event));
        harness.settle();
        prop_assert!(harness.peer.warming.is_empty(), "no endpoints for {:?}", harness.peer.warming);
        for resource_type in &TYPES {
            for name in harness.peer.names.get(resource_type).into_iter().flatten() {
                let resources = harness.peer.resources.get(resource_type).and_then(|resources| resources.get(name));
                let expected = resource(&harness.registry.view, &harness.client, resource_type, name);
                prop_assert_eq!(resources.map(|(_, value)| value.clone()), expected, "{} of {:?}", name, resource_type);
            }
        }
    }
}
