use std::collections::VecDeque;

use prost::Message;

use super::message::{ClusterLoadAssignment, DiscoveryRequest, DiscoveryResponse, RpcStatus};
use super::strict_client::{Peer, Unwanted};
use super::*;

static TYPES: [ResourceType; 2] = [ResourceType::Clusters, ResourceType::Endpoints];

/// A step in the simulation of a stream.
#[derive(Debug, Clone)]
enum Event {
    Change(Change),
    /// The client replaces its subscription for one type.
    Names(usize, Vec<&'static str>),
    /// Delivers the next queued request or response.
    RequestArrives,
    ResponseArrives,
}

fn event() -> impl Strategy<Value = Event> {
    let names = prop::sample::subsequence(NAMES.to_vec(), 0..=NAMES.len());
    prop_oneof![
        3 => change().prop_map(Event::Change),
        2 => (0..TYPES.len(), names).prop_map(|(of, names)| Event::Names(of, names)),
        4 => Just(Event::RequestArrives),
        4 => Just(Event::ResponseArrives),
    ]
}

/// A stream, its client and the messages in flight between them.
struct Run {
    registered: Registered,
    client: Client,
    catalog: Catalog,
    state: StateOfTheWorld,
    responses: VecDeque<DiscoveryResponse>,
    peer: Peer,
    /// How often the client fully unsubscribed from a type. Each time may leave an extra response in flight.
    drops: usize,
}

impl Run {
    fn new(view: View) -> Self {
        let (responses, peer) = (VecDeque::new(), Peer::default());
        let (catalog, state) = (Catalog::default(), StateOfTheWorld::default());
        let registered = Registered { view, changed: Vec::new() };
        Self { registered, client: client("a", false), catalog, state, responses, peer, drops: 0 }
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
            let most = TYPES.len() + self.drops;
            assert!(self.responses.len() <= most, "multiple responses of one type in flight");
        }
    }

    fn step(&mut self, event: Event) {
        match event {
            Event::Change(change) => self.registered.change(&change),
            // An initial empty list would be a wildcard subscription.
            Event::Names(of, names) if names.is_empty() && !self.peer.names.contains_key(&TYPES[of]) => {}
            Event::Names(of, names) => {
                self.drops += usize::from(names.is_empty());
                if let Some(has) = self.peer.has.get_mut(&TYPES[of]) {
                    has.retain(|name, _| names.contains(&name.as_str()));
                }
                if TYPES[of] == ResourceType::Endpoints {
                    self.peer.warming.retain(|name| names.contains(&name.as_str()));
                }
                let names = names.into_iter().map(str::to_owned).collect();
                self.peer.names.insert(TYPES[of].clone(), names);
                self.peer.ask(&TYPES[of], None);
                if self.peer.unwanted == Unwanted::Forgets && self.peer.names[&TYPES[of]].is_empty() {
                    self.peer.nonces.remove(&TYPES[of]);
                }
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
        }
        self.send();
    }

    /// Delivers messages until none are in flight.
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

fn request(resource_type: &ResourceType, names: &[&str], nonce: &str) -> DiscoveryRequest {
    DiscoveryRequest {
        type_url: resource_type.url().to_owned(),
        resource_names: names.iter().map(|name| (*name).to_owned()).collect(),
        response_nonce: nonce.to_owned(),
        ..DiscoveryRequest::default()
    }
}

#[test]
fn everything_is_answered_at_once_also_by_an_empty_registry() {
    let other = ResourceType::of("type.googleapis.com/envoy.config.route.v3.RouteConfiguration");
    for resource_type in [ResourceType::Clusters, ResourceType::Endpoints, ResourceType::Listeners, other] {
        for names in [&[][..], &["nobody"]] {
            let mut run = Run::new(View::default());
            run.state.take(request(&resource_type, names, "")).unwrap();
            run.send();
            let answer = run.responses.pop_front().expect("first request should get a response");
            let has_endpoints = resource_type == ResourceType::Endpoints && !names.is_empty();
            assert_eq!(answer.resources.len(), usize::from(has_endpoints), "{resource_type:?}");
            run.state.take(request(&resource_type, names, &answer.nonce)).unwrap();
            run.send();
            assert!(run.responses.is_empty(), "an ACK should not trigger a response");
        }
    }
}

#[test]
fn a_client_without_names_gets_every_application_but_no_listener() {
    let mut run = Run::new(view(&[Sample::new("1", "10.0.0.1")]));
    for (resource_type, count) in [(ResourceType::Clusters, 1), (ResourceType::Listeners, 0)] {
        run.state.take(request(&resource_type, &[], "")).unwrap();
        run.send();
        assert_eq!(run.responses.pop_front().map(|answer| answer.resources.len()), Some(count));
    }
    // After an explicit name, an empty list unsubscribes instead of acting as a wildcard.
    run.state.take(request(&ResourceType::Clusters, &["A"], "1")).unwrap();
    run.state.take(request(&ResourceType::Clusters, &[], "1")).unwrap();
    run.step(Event::Change(Sample { app: "B", ..Sample::new("1", "10.0.0.2") }.put()));
    assert!(run.responses.is_empty());
}

#[test]
fn a_refused_response_is_not_sent_again() {
    let mut run = Run::new(view(&[Sample::new("1", "10.0.0.1")]));
    run.state.take(request(&ResourceType::Endpoints, &["A"], "")).unwrap();
    run.send();
    assert_eq!(run.responses.len(), 1);
    let error_detail = Some(RpcStatus { code: 3, message: "why".to_owned() });
    let refused = DiscoveryRequest { error_detail, ..request(&ResourceType::Endpoints, &["A"], "1") };
    assert_eq!(
        run.state.take(refused.clone()).unwrap().map(|refusal| refusal.reason),
        Some("why".to_owned())
    );
    assert_eq!(run.state.take(refused).unwrap(), None, "a duplicate NACK should be ignored");
    run.send();
    assert_eq!(run.responses.len(), 1);
    let refused = |run: &Run| {
        let refused = run.state.subscriptions().refused();
        refused.map(|(index, names)| (index, names.into_iter().collect::<Vec<_>>().join(" ")))
    };
    assert_eq!(refused(&run), Some((0, "A".to_owned())), "A should be recorded as rejected");
    run.step(Event::Change(Sample::new("2", "10.0.0.2").put()));
    assert_eq!(run.responses.len(), 2);
    run.state.take(request(&ResourceType::Endpoints, &["A"], "2")).unwrap();
    run.send();
    let index = run.registered.view.index();
    assert_eq!((refused(&run), run.state.subscriptions().delivered()), (None, Some(index)));
}

#[test]
fn endpoints_are_repeated_for_clusters_that_have_changed() {
    let (one, other) = (Sample::new("1", "10.0.0.1"), Sample { app: "B", ..Sample::new("1", "10.0.0.2") });
    let mut run = Run::new(view(&[one.clone(), other.clone()]));
    run.step(Event::Names(0, vec!["A", "B", "C"]));
    run.step(Event::Names(1, vec!["A", "B", "C"]));
    run.settle();
    let mut names_after = |change: Change| {
        run.step(Event::Change(change));
        let mut names = Vec::new();
        while !run.responses.is_empty() || !run.peer.requests.is_empty() {
            let endpoints = run.responses.iter().filter(|it| it.type_url == ResourceType::Endpoints.url());
            let endpoints = endpoints.flat_map(|response| &response.resources);
            names.extend(endpoints.map(|it| ClusterLoadAssignment::decode(&*it.value).unwrap().cluster_name));
            run.responses.drain(..).for_each(|response| run.peer.receive(response));
            run.step(Event::RequestArrives);
        }
        names
    };
    let again = names_after(one.clone().with("lb", "least_request").put());
    assert!(!again.is_empty() && again.iter().all(|name| name == "A"), "should resend only A: {again:?}");
    assert_eq!(names_after(other.removed()), ["B"]);
    assert_eq!(names_after(Sample::new("2", "10.0.0.3").put()), ["A"]);
}

#[test]
fn what_a_client_has_accepted_counts_although_there_are_newer_changes() {
    let mut run = Run::new(view(&[Sample::new("1", "10.0.0.1")]));
    run.state.take(request(&ResourceType::Endpoints, &["A"], "")).unwrap();
    run.send();
    run.step(Event::Change(Sample::new("2", "10.0.0.2").put()));
    run.state.take(request(&ResourceType::Endpoints, &["A"], "1")).unwrap();
    run.send();
    assert_eq!((run.responses.len(), run.state.subscriptions().delivered()), (2, Some(1)));
}

/// A service loses its last instance. The client unsubscribes from the endpoints when the cluster is removed,
/// while the endpoints response is already in flight.
#[test]
fn a_client_that_wants_no_endpoints_any_more_is_not_waited_for() {
    for unwanted in [Unwanted::Answers, Unwanted::Notes, Unwanted::Ignores, Unwanted::Forgets] {
        let sample = Sample::new("1", "10.0.0.1");
        let mut run = Run::new(view(std::slice::from_ref(&sample)));
        run.peer.unwanted = unwanted;
        run.step(Event::Names(0, vec!["A"]));
        run.step(Event::Names(1, vec!["A"]));
        run.settle();
        run.step(Event::Change(sample.removed()));
        assert_eq!(run.responses.len(), TYPES.len());
        run.step(Event::ResponseArrives);
        run.step(Event::Names(1, vec![]));
        run.settle();
        let delivered = run.state.subscriptions().delivered();
        assert_eq!(delivered, Some(run.registered.view.index()), "{unwanted:?}");

        run.step(Event::Change(sample.put()));
        run.settle();
        run.step(Event::Names(1, vec!["A"]));
        run.settle();
        assert!(run.peer.has[&ResourceType::Endpoints].contains_key("A"), "{unwanted:?}");
    }
}

#[test]
fn a_stream_has_room_for_the_names_that_people_use() {
    let names = |count: usize, length: usize| (0..count).map(|n| format!("{n:0length$}")).collect();
    let take = |requests: [Vec<String>; 3]| {
        let mut state = StateOfTheWorld::default();
        let types = [ResourceType::Clusters, ResourceType::Endpoints, ResourceType::Listeners];
        types.iter().zip(requests).try_for_each(|(resource_type, resource_names)| {
            let request = DiscoveryRequest { resource_names, ..request(resource_type, &[], "") };
            state.take(request).map(drop).map_err(|error| error.to_string())
        })
    };
    assert_eq!(take([names(100_000, 50), names(100_000, 50), names(10, 1024)]), Ok(()));
    for (too_much, reason) in [
        ([names(100_001, 1), names(0, 0), names(0, 0)], "100000 names"),
        ([names(1, 1025), names(0, 0), names(0, 0)], "1024 bytes"),
        ([names(20_000, 1000), names(20_000, 1000), names(0, 0)], "32 MiB"),
    ] {
        let refusal = take(too_much).expect_err(reason);
        assert!(refusal.contains(reason), "{refusal}");
    }
    let url = ResourceType::of(&"x".repeat(1025));
    assert!(StateOfTheWorld::default().take(request(&url, &[], "")).is_err());
}

#[test]
fn a_client_that_refuses_one_application_has_the_others() {
    let sample = |app| Sample { app, ..Sample::new("1", "10.0.0.1") };
    let mut run = Run::new(view(&["A", "B", "C"].map(sample)));
    run.step(Event::Names(1, vec!["A", "B", "C"]));
    run.settle();
    run.step(Event::Change(Sample { app: "B", ..Sample::new("2", "10.0.0.2") }.put()));
    run.settle();
    assert_eq!(run.state.subscriptions().delivered(), Some(2));
    assert_eq!(run.state.subscriptions().refused(), Some((0, ["C"].into())));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, ..ProptestConfig::default() })]

    #[test]
    fn a_client_of_everything_ends_with_all_applications(events in prop::collection::vec(event(), 1..60)) {
        let mut run = Run::new(View::default());
        run.peer.ask(&ResourceType::Clusters, None);
        let of_everybody = |event: &Event| !matches!(event, Event::Names(..));
        events.into_iter().filter(of_everybody).for_each(|event| run.step(event));
        run.settle();
        let has = run.peer.has.remove(&ResourceType::Clusters).unwrap_or_default();
        prop_assert_eq!(has, clusters(&run.registered.view, &run.client));
    }

    /// Under any interleaving, the client converges to the registry state and every updated cluster finishes
    /// warming. Rejecting one resource does not affect the others.
    #[test]
    fn a_client_ends_with_what_is_registered(
        events in prop::collection::vec(event(), 1..60),
        unwanted in select(vec![Unwanted::Answers, Unwanted::Notes, Unwanted::Ignores, Unwanted::Forgets]),
    ) {
        let mut run = Run::new(View::default());
        run.peer.unwanted = unwanted;
        events.into_iter().for_each(|event| run.step(event));
        run.settle();
        prop_assert!(run.peer.warming.is_empty(), "no endpoints for {:?}", run.peer.warming);
        for resource_type in &TYPES {
            for name in run.peer.names.get(resource_type).into_iter().flatten() {
                let is_refused = *resource_type == ResourceType::Endpoints && name == "C";
                let has = run.peer.has.get(resource_type).and_then(|has| has.get(name)).cloned();
                let wanted = resource(&run.registered.view, &run.client, resource_type, name);
                prop_assert_eq!(has, wanted.filter(|_| !is_refused), "{} of {:?}", name, resource_type);
            }
        }
        let subscriptions = run.state.subscriptions();
        if !run.peer.names.is_empty() {
            prop_assert_eq!(subscriptions.delivered(), Some(run.registered.view.index()));
        }
        let names = run.peer.names.get(&ResourceType::Endpoints);
        let refused = names.into_iter().flatten().filter(|name| *name == "C").map(String::as_str);
        prop_assert_eq!(subscriptions.refused().unwrap_or_default().1, refused.collect());
    }
}
