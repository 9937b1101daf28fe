//! Lane readers must see the right instances and stay in sync using only the delta.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::java_client::{Application, Client, MAX_ENTRIES_BETWEEN_READS, Pages, STEP_MS, applications};
use super::*;
use crate::command::Command;
use crate::registry::arbitrary::{START_MS, key_of, plain_instance};
use crate::registry::{LaneName, Registry};
use crate::view::{Bulk, Lanes, Layers};

const OWN: [&str; 3] = ["PAY", "QUOTE", "RATES"];
const LANES: [&str; 3] = ["", "a", "b-2"];

fn lane(name: &str) -> LaneName {
    LaneName::parse(name).unwrap()
}

fn long_name(app: &str, lane: &str) -> String {
    if lane.is_empty() { app.to_owned() } else { format!("{app}-LANE-{}", lane.to_uppercase()) }
}

/// An instance as registered through a lane's URL. An empty lane name means no lane.
fn instance(app: &str, of: &str, id: &str, status: Status) -> (Key, Instance) {
    let key = key_of(&long_name(app, of), id);
    let metadata = if of.is_empty() { Metadata::default() } else { lane(of).metadata(app) };
    let vip = if of.is_empty() { app.to_lowercase() } else { lane(of).vip_address(&app.to_lowercase()) };
    let instance = Instance { status, metadata, vip_address: Some(vip.into()), ..plain_instance(&key) };
    (key, instance)
}

/// Reference implementation: merges layers up to and including the first with an `UP` instance.
fn expected(registry: &Registry, names: &[&str]) -> BTreeMap<String, Application> {
    let mut found = BTreeMap::new();
    for app in OWN {
        let mut shown = Application::new();
        for of in names {
            let name = AppName::parse(&long_name(app, of)).unwrap();
            let present: Vec<_> = registry.instances_of(&name).collect();
            for (id, registration) in &present {
                shown.entry(id.to_string()).or_insert_with(|| registration.status.to_string());
            }
            if present.iter().any(|(_, registration)| registration.status == Status::Up) {
                break;
            }
        }
        if !shown.is_empty() {
            found.insert(app.to_owned(), shown);
        }
    }
    found
}

fn layered(before: Option<&str>, after: &[&str]) -> Pages {
    Pages::With(Lanes::Layered(Layers::new(before.map(lane), after.iter().map(|name| lane(name)))))
}

/// The same instance ID can occur in several lanes of one application.
fn command() -> impl Strategy<Value = Command> {
    let names = || (select(OWN.to_vec()), select(LANES.to_vec()), select(vec!["1", "2", "own"]));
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
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn a_java_client_never_fetches_everything_while_lanes_come_and_go(
        entries in vec(vec(command(), 1..5), 1..30)
    ) {
        let options: [(Pages, &[&str]); 5] = [
            (Pages::All, &[""]),
            (layered(Some("a"), &[]), &["a", ""]),
            (layered(None, &["b-2"]), &["", "b-2"]),
            (layered(Some("a"), &["b-2"]), &["a", "", "b-2"]),
            (layered(None, &["b-2", "a"]), &["", "b-2", "a"]),
        ];
        let client = |pages: &Pages| Client { pages: pages.clone(), applications: BTreeMap::new() };
        let mut clients: Vec<(usize, Client, &[&str])> = Vec::new();
        for interval in [1, 3, MAX_ENTRIES_BETWEEN_READS] {
            clients.extend(options.iter().map(|(pages, names)| (interval, client(pages), *names)));
            clients.push((interval, client(&Pages::With(Lanes::Listed)), &[]));
        }
        let (mut registry, mut view) = (Registry::default(), View::default());
        for (index, commands) in (1_usize..).zip(entries) {
            let mut changes = Vec::new();
            registry.advance(START_MS + STEP_MS * index as i64, &mut changes);
            for command in commands {
                command.apply(&mut registry, &mut changes);
            }
            view = view.update(&changes, index as u64);
            for (_, client, names) in clients.iter_mut().filter(|(interval, ..)| index.is_multiple_of(*interval)) {
                // `read` asserts that the hash matches after each delta.
                client.read(&view);
                prop_assert_eq!(&client.applications, &applications(&client.page(&view, Bulk::Full)));
                if !names.is_empty() {
                    prop_assert_eq!(&client.applications, &expected(&registry, names));
                }
            }
        }
    }
}

fn view_of(instances: &[(Key, Instance)]) -> View {
    let put = |(key, instance): &(Key, Instance)| {
        let registration = crate::registry::arbitrary::plain_registration(key);
        put(key, Registration { status: instance.status, instance: instance.into(), ..registration })
    };
    View::default().update(&instances.iter().map(put).collect::<Vec<_>>(), 7)
}

fn of_lane(before: &str) -> Layers {
    Layers::new(Some(lane(before)), [])
}

#[test]
fn each_way_to_read_an_instance_shows_it_under_its_own_names() {
    let (up, down) = (Status::Up, Status::Down);
    let view = view_of(&[
        instance("PAY", "", "1", up),
        instance("PAY", "a", "laptop", up),
        instance("QUOTE", "", "1", up),
        instance("QUOTE", "a", "laptop-2", down),
    ]);
    let (layers, format) = (of_lane("a"), WireFormat::Json);
    let app = |name: &str| text(view.app_with(&layers, &AppName::parse(name).unwrap(), format).expect(name));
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
    assert!(view.instance_with(&layers, &pay, "laptop", format).is_some());
    assert!(view.instance_with(&layers, &pay, "1", format).is_none(), "the lane shadows the base instance");
    assert!(view.instance_by_id_with(&layers, "laptop", format).is_some());
    assert!(view.instance_by_id("laptop", format).is_none(), "visible only to lane readers");
    let vip = text(view.vip_with(&layers, "pay", format));
    assert!(vip.contains("laptop") && vip.contains("\"apps__hashcode\":\"UP_1_\""), "{vip}");
    assert!(!text(view.vip("pay", format)).contains("laptop"));
    assert!(text(view.vip("pay-lane-a", format)).contains("laptop"));
}

#[test]
fn the_name_alone_makes_no_lane() {
    let (key, named) = instance("PAY", "a", "laptop", Status::Up);
    let stranger = plain_instance(&key_of("PAY-LANE-A", "other"));
    let alone = view_of(&[(key.clone(), named.clone())]);
    assert_eq!(alone.lane_of(&key.app).map(|of| of.lane.as_str()), Some("a"));
    let both = view_of(&[(key.clone(), named), (key_of("PAY-LANE-A", "other"), stranger)]);
    assert_eq!(both.lane_of(&key.app), None);
    let page = |view: &View| text(view.bulk(Bulk::Full, WireFormat::Json, false));
    assert!(!page(&alone).contains("laptop") && page(&alone).contains("\"apps__hashcode\":\"\""));
    assert!(page(&both).contains("laptop") && page(&both).contains("\"apps__hashcode\":\"UP_2_\""));
}

#[test]
fn a_change_in_a_lane_is_no_news_to_others() {
    let of_lane = instance("PAY", "a", "laptop", Status::Up);
    let own = instance("PAY", "", "1", Status::Up);
    let added = |seq: u64, (key, instance): &(Key, Instance)| {
        let registration = crate::registry::arbitrary::plain_registration(key);
        let registration = Arc::new(Registration { instance: instance.into(), ..registration });
        Change::DeltaAdded { seq, key: key.clone(), registration }
    };
    let before = View::default().update(&[added(1, &own)], 3);
    let after = before.update(&[added(2, &of_lane)], 4);
    assert_eq!((after.newest_change_outside_lanes(), after.newest_change(None)), (3, 4));
    let page = |view: &View| text(view.bulk(Bulk::Delta, WireFormat::Json, false));
    assert!(!page(&after).contains("laptop") && page(&after).contains("PAY"));
}

#[test]
fn pages_are_made_once_up_to_a_limit_and_share_what_is_the_same() {
    let view = view_of(&[instance("PAY", "", "1", Status::Up), instance("QUOTE", "a", "x", Status::Up)]);
    let lanes = |name: &str| Lanes::Layered(of_lane(name));
    let page = |name: &str| view.bulk_with(&lanes(name), Bulk::Full, WireFormat::Json, false);
    let is_made =
        |name: &str| view.bulk_with_if_made(&lanes(name), Bulk::Full, WireFormat::Json, false).is_some();
    assert!(!is_made("a"));
    let of_all = view.bulk(Bulk::Full, WireFormat::Json, false);
    assert_eq!(page("a").chunks()[1].as_ptr(), of_all.chunks()[1].as_ptr(), "PAY is encoded once");
    let names: Vec<String> = (0..40).map(|number| format!("lane{number}")).collect();
    names.iter().for_each(|name| drop(page(name)));
    assert_eq!(names.iter().filter(|name| is_made(name)).count(), 31);
    assert!(is_made("a"));
    let packed = view.bulk_with(&lanes("a"), Bulk::Full, WireFormat::Json, true);
    assert_eq!(gunzip(packed), text(page("a")));
}

#[test]
fn only_selects_by_the_short_name() {
    let view = view_of(&[
        instance("PAY", "", "1", Status::Up),
        instance("PAY", "a", "laptop", Status::Up),
        instance("QUOTE", "", "2", Status::Up),
    ]);
    let names = |lanes: &Lanes| {
        let only = [AppName::parse("PAY").unwrap()];
        let page = view.selected_with(lanes, &only, Bulk::Full, WireFormat::Json, false);
        let page = serde_json::from_str(&text(page)).unwrap();
        applications(&page)
            .into_iter()
            .map(|(name, of)| format!("{name} {:?}", of.keys()))
            .collect::<Vec<_>>()
    };
    assert_eq!(names(&Lanes::Layered(of_lane("a"))), ["PAY [\"laptop\"]"]);
    assert_eq!(names(&Lanes::Listed), ["PAY [\"1\"]", "PAY-LANE-A [\"laptop\"]"]);
}
