use super::message::DiscoveryRequest;
use super::*;
use crate::changes::Topic;
use crate::readers::Interest;

/// Returns the scope of an EDS subscription to `names`. An empty list is a wildcard subscription.
fn scope(view: &View, names: &[&str]) -> Scope {
    let mut state = StateOfTheWorld::default();
    let resource_names = names.iter().map(|name| (*name).to_owned()).collect();
    let type_url = ResourceType::Endpoints.url().to_owned();
    state.take(DiscoveryRequest { type_url, resource_names, ..DiscoveryRequest::default() }).unwrap();
    Scope::of(state.subscriptions(), view)
}

#[test]
fn a_stream_is_woken_by_what_it_names_alone() {
    let samples = [Sample::new("1", "10.0.0.1"), Sample { app: "B", ..Sample::new("1", "10.0.0.2") }];
    let view = view(&samples);
    let woken_by = |names: &[&str]| {
        let scope = scope(&view, names);
        let name = |topic: Topic| match topic {
            Topic::App(name) => name.to_string(),
            Topic::Vip(name) => format!("VIP {name}"),
        };
        scope.topics().into_iter().map(name).collect::<Vec<_>>().join(", ")
    };
    assert_eq!(woken_by(&["a"]), "A, VIP a");
    assert_eq!(woken_by(&["b", "A", "a"]), "A, B, VIP a, VIP b");
    assert_eq!(woken_by(&["nobody", "A-Vip"]), "A-VIP, NOBODY, VIP a-vip, VIP nobody");
    assert_eq!(woken_by(&[]), "", "all");
    let many: Vec<String> = (0..100).map(|n| n.to_string()).collect();
    assert_eq!(woken_by(&many.iter().map(String::as_str).collect::<Vec<_>>()), "", "all");
}

#[test]
fn a_client_is_listed_with_the_applications_that_it_may_call() {
    let view = view(&[Sample::new("1", "10.0.0.1"), Sample { app: "B", ..Sample::new("1", "10.0.0.2") }]);
    let interest = |names: &[&str]| scope(&view, names).interest();
    assert_eq!(interest(&["a"]), Interest::Applications("A".into()));
    assert_eq!(interest(&["a-vip"]), Interest::Vip("a-vip".into()));
    assert_eq!(interest(&["nobody"]), Interest::Applications("NOBODY".into()));
    assert_eq!(interest(&["a-vip", "b", "nobody"]), Interest::Applications("A+B+NOBODY".into()));
    assert_eq!(interest(&[]), Interest::Everything);
}

#[test]
fn only_changes_of_what_it_names_concern_a_stream() {
    let (one, other) =
        (Sample::new("1", "10.0.0.1"), Sample { app: "A:GRPC", ..Sample::new("1", "10.0.0.2") });
    let before = view(&[one.clone(), other.clone()]);
    let after = before.update(&[other.put()], 2);
    for name in ["a", "A:grpc", "a-vip", "nobody"] {
        let scope = scope(&before, &[name]);
        assert_eq!([scope.last_change(&before), scope.last_change(&after)], [1, 1], "{name}");
    }
    for (name, change) in [("a", one.put()), ("a-vip", one.put())] {
        assert_eq!(scope(&before, &[name]).last_change(&before.update(&[change], 2)), 2, "{name}");
    }
}

/// Otherwise a client that still has the removed instances would count as up to date.
#[test]
fn a_name_that_stands_for_others_has_changed() {
    let (one, other) = (Sample::new("1", "10.0.0.1"), Sample { app: "B", ..Sample::new("1", "10.0.0.2") });
    let before = view(&[one.clone(), other.clone()]);
    let after = before.update(&[one.removed()], 5);
    let later = after.update(&[other.put()], 7);
    for name in ["a", "a-vip"] {
        let former = scope(&before, &[name]);
        assert_eq!(former.last_change(&after), u64::MAX, "{name}: the change is not yet processed");
        let present = scope(&after, &[name]).after(&former);
        assert_eq!(present.last_change(&after), 5, "{name}");
        let same = scope(&later, &[name]).after(&present);
        assert_eq!((same.last_change(&later), &same), (5, &present), "{name}");
    }
}
