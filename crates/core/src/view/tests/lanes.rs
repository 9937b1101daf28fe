//! Lane readers must see the right instances and stay in sync using only the delta.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::java_client::{
    CachedApplication, JavaClientModel, MAX_ENTRIES_BETWEEN_READS, ReadScope, STEP_MS, applications,
};
use super::*;
use crate::command::Command;
use crate::registry::arbitrary::{START_MS, key_of, plain_instance, search_size};
use crate::registry::{LaneName, Registry};
use crate::view::{FetchKind, LaneLayers, LaneSelection};

const BASE_APPS: [&str; 3] = ["PAY", "QUOTE", "RATES"];
const LANES: [&str; 3] = ["", "a", "b-2"];

fn lane(name: &str) -> LaneName {
    LaneName::parse(name).unwrap()
}

fn qualified_name(app: &str, lane: &str) -> String {
    if lane.is_empty() { app.to_owned() } else { format!("{app}-LANE-{}", lane.to_uppercase()) }
}

/// An instance as registered through a lane's URL. An empty lane name means no lane.
fn instance(app: &str, of: &str, id: &str, status: Status) -> (InstanceKey, Instance) {
    let key = key_of(&qualified_name(app, of), id);
    let metadata = if of.is_empty() { Metadata::default() } else { lane(of).metadata(app) };
    let vip = if of.is_empty() { app.to_lowercase() } else { lane(of).qualify_vip(&app.to_lowercase()) };
    let instance = Instance { status, metadata, vip_address: Some(vip.into()), ..plain_instance(&key) };
    (key, instance)
}

/// Reference implementation: merges layers up to and including the first with an `UP` instance.
fn expected(registry: &Registry, names: &[&str]) -> BTreeMap<String, CachedApplication> {
    let mut apps = BTreeMap::new();
    for app in BASE_APPS {
        let mut visible = CachedApplication::new();
        for of in names {
            let name = AppName::parse(&qualified_name(app, of)).unwrap();
            let present: Vec<_> = registry.instances_of(&name).collect();
            for (id, registration) in &present {
                visible.entry(id.to_string()).or_insert_with(|| registration.status.to_string());
            }
            if present.iter().any(|(_, registration)| registration.status == Status::Up) {
                break;
            }
        }
        if !visible.is_empty() {
            apps.insert(app.to_owned(), visible);
        }
    }
    apps
}

pub(super) fn layered(before: Option<&str>, after: &[&str]) -> ReadScope {
    ReadScope::Lanes(LaneSelection::Layered(LaneLayers::new(
        before.map(lane),
        after.iter().map(|name| lane(name)),
    )))
}

/// The same instance ID can occur in several lanes of one application.
pub(super) fn command() -> impl Strategy<Value = Command> {
    let names = || (select(BASE_APPS.to_vec()), select(LANES.to_vec()), select(vec!["1", "2", "own"]));
    let of = |(app, of, id): (&str, &str, &str), status| {
        let id = if id == "own" { format!("{app}-{of}") } else { id.to_owned() };
        instance(app, of, &id, status)
    };
    let status = || select(vec![Status::Up, Status::Up, Status::Down]);
    let register = (names(), status()).prop_map(move |(names, status)| {
        let (key, instance) = of(names, status);
        Command::Register { key, instance: instance.into(), last_dirty_ms: None, origin: Origin::Client }
    });
    let cancel = names().prop_map(move |names| {
        let (key, _) = of(names, Status::Up);
        Command::Cancel { key, origin: Origin::Client }
    });
    prop_oneof![5 => register, 4 => cancel]
}

proptest! {
    // Each case has 18 clients.
    #![proptest_config(ProptestConfig::with_cases(search_size(6, 32)))]

    #[test]
    fn java_client_needs_no_full_fetch_under_lane_churn(
        entries in vec(vec(command(), 1..5), 1..30)
    ) {
        let options: [(ReadScope, &[&str]); 5] = [
            (ReadScope::All, &[""]),
            (layered(Some("a"), &[]), &["a", ""]),
            (layered(None, &["b-2"]), &["", "b-2"]),
            (layered(Some("a"), &["b-2"]), &["a", "", "b-2"]),
            (layered(None, &["b-2", "a"]), &["", "b-2", "a"]),
        ];
        let client = |pages: &ReadScope| JavaClientModel { pages: pages.clone(), applications: BTreeMap::new() };
        let mut clients: Vec<(usize, JavaClientModel, &[&str])> = Vec::new();
        for interval in [1, 3, MAX_ENTRIES_BETWEEN_READS] {
            clients.extend(options.iter().map(|(pages, names)| (interval, client(pages), *names)));
            clients.push((interval, client(&ReadScope::Lanes(LaneSelection::All)), &[]));
        }
        let (mut registry, mut view) = (Registry::default(), View::default());
        for (index, commands) in (1_usize..).zip(entries) {
            let mut changes = Vec::new();
            registry.advance_time(START_MS + STEP_MS * index as i64, &mut changes);
            for command in commands {
                command.apply(&mut registry, &mut changes);
            }
            view = view.update(&changes, index as u64);
            for (_, client, names) in clients.iter_mut().filter(|(interval, ..)| index.is_multiple_of(*interval)) {
                // `read` asserts that the hash matches after each delta.
                client.read(&view);
                prop_assert_eq!(&client.applications, &applications(&client.page(&view, FetchKind::Full)));
                if !names.is_empty() {
                    prop_assert_eq!(&client.applications, &expected(&registry, names));
                }
            }
        }
    }
}

fn view_of(instances: &[(InstanceKey, Instance)]) -> View {
    let put = |(key, instance): &(InstanceKey, Instance)| {
        let registration = crate::registry::arbitrary::plain_registration(key);
        put(key, Registration { status: instance.status, instance: instance.into(), ..registration })
    };
    View::default().update(&instances.iter().map(put).collect::<Vec<_>>(), 7)
}

fn of_lane(before: &str) -> LaneLayers {
    LaneLayers::new(Some(lane(before)), [])
}

#[test]
fn every_read_path_shows_unqualified_names() {
    let (up, down) = (Status::Up, Status::Down);
    let view = view_of(&[
        instance("PAY", "", "1", up),
        instance("PAY", "a", "laptop", up),
        instance("QUOTE", "", "1", up),
        instance("QUOTE", "a", "laptop-2", down),
    ]);
    let (layers, format) = (of_lane("a"), WireFormat::Json);
    let app =
        |name: &str| text(view.app_for_lanes(&layers, &AppName::parse(name).unwrap(), format).expect(name));
    let pay = app("PAY");
    assert!(
        pay.contains("\"name\":\"PAY\"") && pay.contains("laptop") && !pay.contains("\"instanceId\":\"1\"")
    );
    assert!(pay.contains("\"vipAddress\":\"pay\"") && pay.contains("\"lane-of\":\"pay\""), "{pay}");
    let quote = app("QUOTE");
    assert!(
        quote.contains("laptop-2") && quote.contains("\"instanceId\":\"1\""),
        "both layers should be visible: {quote}"
    );
    assert!(
        app("PAY-LANE-A").contains("\"name\":\"PAY-LANE-A\""),
        "the qualified name reads as an ordinary application"
    );

    let pay = AppName::parse("PAY").unwrap();
    assert!(view.instance_for_lanes(&layers, &pay, "laptop", format).is_some());
    assert!(
        view.instance_for_lanes(&layers, &pay, "1", format).is_none(),
        "the lane shadows the base instance"
    );
    assert!(view.instance_by_id_for_lanes(&layers, "laptop", format).is_some());
    assert!(view.instance_by_id("laptop", format).is_none(), "visible only to lane readers");
    let vip = text(view.vip_for_lanes(&layers, "pay", format));
    assert!(vip.contains("laptop") && vip.contains("\"apps__hashcode\":\"UP_1_\""), "{vip}");
    assert!(!text(view.vip("pay", format)).contains("laptop"));
    assert!(text(view.vip("pay-lane-a", format)).contains("laptop"));
}

#[test]
fn qualified_name_alone_does_not_make_a_lane() {
    let (key, named) = instance("PAY", "a", "laptop", Status::Up);
    let non_lane_instance = plain_instance(&key_of("PAY-LANE-A", "other"));
    let alone = view_of(&[(key.clone(), named.clone())]);
    assert_eq!(alone.lane_of(&key.app).map(|of| of.lane.as_str()), Some("a"));
    let both = view_of(&[(key.clone(), named), (key_of("PAY-LANE-A", "other"), non_lane_instance)]);
    assert_eq!(both.lane_of(&key.app), None);
    let page = |view: &View| text(view.bulk(FetchKind::Full, WireFormat::Json, false));
    assert!(!page(&alone).contains("laptop") && page(&alone).contains("\"apps__hashcode\":\"\""));
    assert!(page(&both).contains("laptop") && page(&both).contains("\"apps__hashcode\":\"UP_2_\""));
}

#[test]
fn lane_change_is_invisible_to_other_readers() {
    let of_lane = instance("PAY", "a", "laptop", Status::Up);
    let base = instance("PAY", "", "1", Status::Up);
    let added = |seq: u64, (key, instance): &(InstanceKey, Instance)| {
        let registration = crate::registry::arbitrary::plain_registration(key);
        let registration = Arc::new(Registration { instance: instance.into(), ..registration });
        Change::DeltaAdded { seq, key: key.clone(), registration }
    };
    let before = View::default().update(&[added(1, &base)], 3);
    let after = before.update(&[added(2, &of_lane)], 4);
    assert_eq!((after.latest_non_lane_delta_index(), after.latest_delta_index(None)), (3, 4));
    let page = |view: &View| text(view.bulk(FetchKind::Delta, WireFormat::Json, false));
    assert!(!page(&after).contains("laptop") && page(&after).contains("PAY"));
}

#[test]
fn lane_page_cache_is_bounded_and_shares_fragments() {
    let view = view_of(&[instance("PAY", "", "1", Status::Up), instance("QUOTE", "a", "x", Status::Up)]);
    let lanes = |name: &str| LaneSelection::Layered(of_lane(name));
    let page = |name: &str| view.bulk_for_lanes(&lanes(name), FetchKind::Full, WireFormat::Json, false);
    let is_cached = |name: &str| {
        view.bulk_for_lanes_if_cached(&lanes(name), FetchKind::Full, WireFormat::Json, false).is_some()
    };
    assert!(!is_cached("a"));
    let regular_page = view.bulk(FetchKind::Full, WireFormat::Json, false);
    assert_eq!(page("a").chunks()[1].as_ptr(), regular_page.chunks()[1].as_ptr(), "PAY is encoded once");
    let names: Vec<String> = (0..40).map(|number| format!("lane{number}")).collect();
    names.iter().for_each(|name| drop(page(name)));
    assert_eq!(names.iter().filter(|name| is_cached(name)).count(), 31);
    assert!(is_cached("a"));
    let compressed = view.bulk_for_lanes(&lanes("a"), FetchKind::Full, WireFormat::Json, true);
    assert_eq!(gunzip(compressed), text(page("a")));
}

#[test]
fn only_filter_matches_the_unqualified_name() {
    let view = view_of(&[
        instance("PAY", "", "1", Status::Up),
        instance("PAY", "a", "laptop", Status::Up),
        instance("QUOTE", "", "2", Status::Up),
    ]);
    let names = |lanes: &LaneSelection| {
        let only = [AppName::parse("PAY").unwrap()];
        let page = view.selected_for_lanes(lanes, &only, FetchKind::Full, WireFormat::Json, false);
        let page = serde_json::from_str(&text(page)).unwrap();
        applications(&page)
            .into_iter()
            .map(|(name, of)| format!("{name} {:?}", of.keys()))
            .collect::<Vec<_>>()
    };
    assert_eq!(names(&LaneSelection::Layered(of_lane("a"))), ["PAY [\"laptop\"]"]);
    assert_eq!(names(&LaneSelection::All), ["PAY [\"1\"]", "PAY-LANE-A [\"laptop\"]"]);
}
