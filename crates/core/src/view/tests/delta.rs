//! Tests the order, hash and version of the delta page.

use serde_json::Value;

use super::*;
use crate::view::FetchKind;

fn delta(view: &View) -> Value {
    serde_json::from_str(&text(view.bulk(FetchKind::Delta, WireFormat::Json, false))).unwrap()
}

fn entries(view: &View) -> Vec<String> {
    let mut lines = Vec::new();
    for app in delta(view)["applications"]["application"].as_array().unwrap() {
        for instance in app["instance"].as_array().unwrap() {
            lines.push(format!(
                "{} {}",
                app["name"].as_str().unwrap(),
                instance["hostName"].as_str().unwrap()
            ));
        }
    }
    lines
}

fn version(view: &View) -> String {
    delta(view)["applications"]["versions__delta"].as_str().unwrap().to_string()
}

#[test]
fn entries_are_grouped_by_application_in_order_of_change() {
    let order = [("LEDGER", "z"), ("BILLING", "y"), ("LEDGER", "a"), ("CART", "x")];
    let added: Vec<Change> =
        (10..).zip(order).map(|(seq, (app, id))| delta_added(seq, &TestInstance::new(app, id))).collect();
    let view = View::default().update(&added, 7);
    let expected =
        ["LEDGER z.example.org", "LEDGER a.example.org", "BILLING y.example.org", "CART x.example.org"];
    assert_eq!(entries(&view), expected);
    assert_eq!(view.delta_count(), 4);

    let shorter = view.update(&[delta_dropped(10, &TestInstance::new("LEDGER", "z"))], 8);
    let expected = ["BILLING y.example.org", "LEDGER a.example.org", "CART x.example.org"];
    assert_eq!(entries(&shorter), expected, "applications are ordered by their oldest entry");
}

#[test]
fn newer_entry_replaces_the_older_one() {
    let sample = TestInstance::new("BILLING", "a");
    let view = View::default().update(&[delta_added(1, &sample)], 7);
    let replaced = [delta_dropped(1, &sample), delta_added(2, &sample.clone().status(Status::Down))];
    let next = view.update(&replaced, 8);
    assert_eq!(entries(&next), ["BILLING a.example.org"]);
    assert!(text(next.bulk(FetchKind::Delta, WireFormat::Json, false)).contains("\"status\":\"DOWN\""));
}

#[test]
fn delta_hashcode_covers_the_whole_registry() {
    let (remaining, departing) = (TestInstance::new("BILLING", "a"), TestInstance::new("LEDGER", "b"));
    let view = view_of(&[remaining, departing.clone()]);
    let removal = [departing.removed(), delta_added(1, &departing)];
    let next = view.update(&removal, 8);
    assert_eq!(entries(&next), ["LEDGER b.example.org"]);
    assert_eq!(delta(&next)["applications"]["apps__hashcode"], "UP_1_");
}

#[test]
fn delta_version_tracks_content_and_differs_from_the_full_version() {
    let sample = TestInstance::new("BILLING", "a");
    let view = View::default().update(&[delta_added(1, &sample)], 1);
    assert_eq!(version(&view), "2");
    let next = view.update(&[delta_dropped(1, &sample)], 40);
    assert_eq!(version(&next), "41");
    assert_eq!(entries(&next), [""; 0]);
    let full = text(next.bulk(FetchKind::Full, WireFormat::Json, false));
    assert!(full.contains("\"versions__delta\":\"1\""));
}

#[test]
fn dropping_an_unknown_entry_is_a_no_op() {
    let sample = TestInstance::new("BILLING", "a");
    let view = View::default().update(&[delta_added(1, &sample)], 1);
    for unknown in [delta_dropped(9, &sample), delta_dropped(1, &TestInstance::new("LEDGER", "a"))] {
        let next = view.update(&[unknown], 2);
        assert_eq!(entries(&next), entries(&view));
        assert_eq!(next.delta_count(), 1);
    }
}
