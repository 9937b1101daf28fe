use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::message::{DeltaDiscoveryRequest, DeltaDiscoveryResponse};
use super::*;

static TYPES: [ResourceType; 2] = [ResourceType::Clusters, ResourceType::Endpoints];

/// A step in the simulation of a stream.
#[derive(Debug, Clone)]
enum Event {
    Change(Change),
    Subscribe(usize, Vec<&'static str>),
    Unsubscribe(usize, Vec<&'static str>),
    RequestArrives,
    ResponseArrives,
    /// The stream breaks and the client reconnects to another node.
    Reconnects,
}

fn event() -> impl Strategy<Value = Event> {
    let names = || prop::sample::subsequence(NAMES.to_vec(), 1..=NAMES.len());
    prop_oneof![
        6 => change().prop_map(Event::Change),
        4 => (0..TYPES.len(), names()).prop_map(|(of, names)| Event::Subscribe(of, names)),
        2 => (0..TYPES.len(), names()).prop_map(|(of, names)| Event::Unsubscribe(of, names)),
        8 => Just(Event::RequestArrives),
        8 => Just(Event::ResponseArrives),
        1 => Just(Event::Reconnects),
    ]
}

type Versions = BTreeMap<String, (String, Vec<u8>)>;

#[derive(Default)]
struct Peer {
    names: BTreeMap<ResourceType, BTreeSet<String>>,
    has: BTreeMap<ResourceType, Versions>,
    /// Clusters that stay unused until their endpoints are resent. The client does not request them again.
    warming: BTreeSet<String>,
    requests: VecDeque<DeltaDiscoveryRequest>,
}

impl Peer {
    fn receive(&mut self, response: DeltaDiscoveryResponse) {
        let resource_type = ResourceType::of(&response.type_url);
        let has = self.has.entry(resource_type.clone()).or_default();
        for resource in response.resources {
            let value = resource.resource.expect("a resource").value.to_vec();
            let name = resource.name;
            if resource_type == ResourceType::Endpoints {
                self.warming.remove(&name);
            } else if has.get(&name).is_none_or(|(_, known)| *known != value)
                && self.names.get(&ResourceType::Endpoints).is_some_and(|names| names.contains(&name))
            {
                self.warming.insert(name.clone());
            }
            has.insert(name, (resource.version, value));
        }
        for name in response.removed_resources {
            has.remove(&name);
            self.warming.remove(&name);
        }
        self.ask(
            &resource_type,
            DeltaDiscoveryRequest { response_nonce: response.nonce, ..Default::default() },
        );
    }

    fn ask(&mut self, resource_type: &ResourceType, request: DeltaDiscoveryRequest) {
        let type_url = resource_type.url().to_owned();
        self.requests.push_back(DeltaDiscoveryRequest { type_url, ..request });
    }

    /// Starts a new stream, whose first requests report the versions that the client has.
    fn begin(&mut self) {
        self.requests.clear();
        for (resource_type, names) in self.names.clone() {
            let has = self.has.entry(resource_type.clone()).or_default();
            let versions = has.iter().map(|(name, (version, _))| (name.clone(), version.clone()));
            let request = DeltaDiscoveryRequest {
                initial_resource_versions: versions.collect(),
                resource_names_subscribe: names.into_iter().collect(),
                ..Default::default()
            };
            self.ask(&resource_type, request);
        }
    }
}

struct Run {
    registered: Registered,
    client: Client,
    catalog: Catalog,
    state: Delta,
    responses: VecDeque<DeltaDiscoveryResponse>,
    peer: Peer,
}

impl Run {
    fn new(view: View) -> Self {
        let (responses, peer) = (VecDeque::new(), Peer::default());
        let (catalog, state) = (Catalog::default(), Delta::default());
        let registered = Registered { view, changed: Vec::new() };
        Self { registered, client: client("a", false), catalog, state, responses, peer }
    }

    fn send(&mut self) {
        let source = Source {
            catalog: &self.catalog,
            view: &self.registered.view,
            client: &self.client,
            changed_since: &|index| self.registered.changed_since(index),
        };
        while let Some(response) = self.state.next(&source) {
            self.responses.push_back(response);
            assert!(self.responses.len() <= TYPES.len(), "multiple responses of one type in flight");
        }
    }

    fn step(&mut self, event: Event) {
        let owned = |names: Vec<&str>| names.into_iter().map(str::to_owned).collect::<Vec<_>>();
        match event {
            Event::Change(change) => self.registered.change(&change),
            Event::Subscribe(of, names) => {
                let (of, names) = (&TYPES[of], owned(names));
                self.peer.names.entry(of.clone()).or_default().extend(names.clone());
                self.peer
                    .ask(of, DeltaDiscoveryRequest { resource_names_subscribe: names, ..Default::default() });
            }
            Event::Unsubscribe(of, names) => {
                let (of, names) = (&TYPES[of], owned(names));
                let Some(known) = self.peer.names.get_mut(of) else { return };
                known.retain(|name| !names.contains(name));
                self.peer.warming.retain(|name| !names.contains(name));
                if let Some(has) = self.peer.has.get_mut(of) {
                    has.retain(|name, _| !names.contains(name));
                }
                self.peer.ask(
                    of,
                    DeltaDiscoveryRequest { resource_names_unsubscribe: names, ..Default::default() },
                );
            }
            Event::RequestArrives => {
                if let Some(request) = self.peer.requests.pop_front() {
                    self.state.take(request).unwrap();
                }
            }
            Event::ResponseArrives => {
                if let Some(response) = self.responses.pop_front() {
                    self.peer.receive(response);
                }
            }
            Event::Reconnects => {
                self.peer.names.retain(|_, names| !names.is_empty());
                // If a cluster reverted to an earlier version, the new node cannot tell that it is warming.
                self.peer.warming.clear();
                (self.state, self.catalog) = (Delta::default(), Catalog::default());
                self.responses.clear();
                self.peer.begin();
            }
        }
        self.send();
    }

    fn settle(&mut self) {
        for _ in 0..1000 {
            if self.peer.requests.is_empty() && self.responses.is_empty() {
                return;
            }
            self.step(Event::RequestArrives);
            self.step(Event::ResponseArrives);
        }
        panic!("stream did not converge");
    }
}

#[test]
fn a_client_of_everything_learns_what_comes_and_goes() {
    let sample = Sample::new("1", "10.0.0.1");
    let mut run = Run::new(View::default());
    run.peer.ask(&ResourceType::Clusters, DeltaDiscoveryRequest::default());
    run.step(Event::RequestArrives);
    assert_eq!(run.responses.len(), 1, "an empty registry should respond too");
    run.settle();
    run.step(Event::Change(sample.put()));
    assert_eq!(run.responses[0].resources.len(), 1);
    run.settle();
    run.step(Event::Change(sample.removed()));
    assert_eq!(run.responses[0].removed_resources, ["A"]);
    run.settle();
    run.step(Event::Change(sample.put()));
    assert_eq!(run.responses[0].resources.len(), 1, "the cluster should be sent again");
}

/// Covers endpoint subscriptions made both before and after the cluster is sent.
#[test]
fn endpoints_are_repeated_for_a_cluster_that_has_changed() {
    let sample = Sample::new("1", "10.0.0.1");
    let mut run = Run::new(view(std::slice::from_ref(&sample)));
    run.step(Event::Subscribe(0, vec!["A"]));
    run.step(Event::Subscribe(1, vec!["A"]));
    run.settle();
    run.step(Event::Change(sample.clone().with("lb", "least_request").put()));
    let types = |run: &Run| run.responses.iter().map(|it| ResourceType::of(&it.type_url)).collect::<Vec<_>>();
    assert_eq!(types(&run), TYPES);
    run.settle();

    run.state = Delta::default();
    run.step(Event::Change(sample.put()));
    run.peer.begin();
    run.step(Event::RequestArrives);
    assert_eq!(types(&run), TYPES[..1]);
    run.step(Event::RequestArrives);
    assert_eq!(types(&run), TYPES);
}

#[test]
fn endpoints_follow_a_cluster_that_has_changed_although_the_node_was_lost_between_them() {
    let sample = Sample::new("1", "10.0.0.1");
    let mut run = Run::new(view(std::slice::from_ref(&sample)));
    run.step(Event::Subscribe(0, vec!["A"]));
    run.step(Event::Subscribe(1, vec!["A"]));
    run.settle();
    run.step(Event::Change(sample.with("lb", "least_request").put()));
    run.step(Event::ResponseArrives);
    assert!(run.peer.warming.contains("A"), "the cluster should be warming");

    (run.state, run.catalog) = (Delta::default(), Catalog::default());
    run.responses.clear();
    run.peer.begin();
    run.settle();
    assert!(run.peer.warming.is_empty(), "endpoints were not resent after reconnecting");
}

#[test]
fn a_client_that_comes_back_is_sent_only_what_is_new() {
    let samples = [Sample::new("1", "10.0.0.1"), Sample { app: "B", ..Sample::new("1", "10.0.0.2") }];
    let mut run = Run::new(view(&samples));
    run.step(Event::Subscribe(1, vec!["A", "B"]));
    run.settle();
    run.step(Event::Change(Sample::new("2", "10.0.0.3").put()));
    run.responses.clear();
    run.step(Event::Reconnects);
    run.step(Event::RequestArrives);
    let names = run.responses[0].resources.iter().map(|resource| resource.name.as_str());
    assert_eq!(names.collect::<Vec<_>>(), ["A"]);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, ..ProptestConfig::default() })]

    #[test]
    fn a_client_of_everything_ends_with_all_applications(events in prop::collection::vec(event(), 1..60)) {
        let mut run = Run::new(View::default());
        run.peer.ask(&ResourceType::Clusters, DeltaDiscoveryRequest::default());
        let of_everybody = |event: &Event| matches!(event, Event::Change(_) | Event::RequestArrives | Event::ResponseArrives);
        events.into_iter().filter(of_everybody).for_each(|event| run.step(event));
        run.settle();
        let has = run.peer.has.remove(&ResourceType::Clusters).unwrap_or_default();
        let has: BTreeMap<String, Vec<u8>> = has.into_iter().map(|(name, (_, value))| (name, value)).collect();
        prop_assert_eq!(has, clusters(&run.registered.view, &run.client));
    }

    #[test]
    fn a_client_ends_with_what_is_registered(events in prop::collection::vec(event(), 1..60)) {
        let mut run = Run::new(View::default());
        events.into_iter().for_each(|event| run.step(event));
        run.settle();
        prop_assert!(run.peer.warming.is_empty(), "no endpoints for {:?}", run.peer.warming);
        for resource_type in &TYPES {
            for name in run.peer.names.get(resource_type).into_iter().flatten() {
                let has = run.peer.has.get(resource_type).and_then(|has| has.get(name));
                let wanted = resource(&run.registered.view, &run.client, resource_type, name);
                prop_assert_eq!(has.map(|(_, value)| value.clone()), wanted, "{} of {:?}", name, resource_type);
            }
        }
    }
}
