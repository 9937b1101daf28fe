//! Tests the VIP and secure VIP pages.

use super::*;

fn names_of(page: Page) -> Vec<String> {
    let json: serde_json::Value = serde_json::from_str(&text(page)).unwrap();
    assert_eq!(json["applications"]["versions__delta"], "-1");
    let apps = json["applications"]["application"].as_array().unwrap().clone();
    let app_lines = |app: &serde_json::Value| {
        let name = app["name"].as_str().unwrap().to_string();
        let instances = app["instance"].as_array().unwrap().clone();
        instances
            .into_iter()
            .map(move |instance| format!("{name} {}", instance["hostName"].as_str().unwrap()))
            .collect::<Vec<_>>()
    };
    apps.iter().flat_map(app_lines).collect()
}

fn hash_of(page: Page) -> String {
    let json: serde_json::Value = serde_json::from_str(&text(page)).unwrap();
    json["applications"]["apps__hashcode"].as_str().unwrap().to_string()
}

fn vip(view: &View, name: &str) -> Vec<String> {
    names_of(view.vip(name, WireFormat::Json))
}

#[test]
fn vip_page_lists_the_instances_with_that_vip() {
    let view = view_of(&[
        TestInstance::new("LEDGER", "c").vip("shared,ledger").status(Status::Down),
        TestInstance::new("BILLING", "b").vip("shared").secure_vip("safe"),
        TestInstance::new("BILLING", "a").vip("shared"),
        TestInstance::new("CART", "d").vip("cart"),
    ]);
    let shared = ["BILLING a.example.org", "BILLING b.example.org", "LEDGER c.example.org"];
    assert_eq!(vip(&view, "shared"), shared);
    assert_eq!(hash_of(view.vip("shared", WireFormat::Json)), "DOWN_1_UP_2_");
    assert_eq!(vip(&view, "ledger"), ["LEDGER c.example.org"]);
    assert_eq!(names_of(view.svip("safe", WireFormat::Json)), ["BILLING b.example.org"]);
    assert_eq!(names_of(view.svip("shared", WireFormat::Json)), [""; 0]);
    assert_eq!(vip(&view, "safe"), [""; 0]);
}

#[test]
fn unknown_vip_returns_an_empty_envelope() {
    let page = View::default().vip("nosuch", WireFormat::Json);
    assert_eq!(page.media_type(), "application/json");
    assert_eq!(hash_of(page.clone()), "");
    assert_eq!(names_of(page), [""; 0]);
}

#[test]
fn vip_names_are_matched_exactly() {
    let view = view_of(&[TestInstance::new("BILLING", "a").vip("One, two,,")]);
    for name in ["One", " two", ""] {
        assert_eq!(vip(&view, name), ["BILLING a.example.org"], "{name:?}");
    }
    for name in ["one", "two", "One, two,,"] {
        assert_eq!(vip(&view, name), [""; 0], "{name:?}");
    }
}

#[test]
fn empty_vip_is_indexed_but_a_missing_one_is_not() {
    let view = view_of(&[TestInstance::new("BILLING", "a"), TestInstance::new("LEDGER", "b").vip("")]);
    assert_eq!(vip(&view, ""), ["LEDGER b.example.org"]);
}

#[test]
fn duplicate_vip_name_counts_once() {
    let twice = TestInstance::new("BILLING", "a").vip("v,v");
    let view = view_of(std::slice::from_ref(&twice));
    assert_eq!(hash_of(view.vip("v", WireFormat::Json)), "UP_1_");
    let down = view.update(&[twice.status(Status::Down).put()], 8);
    assert_eq!(hash_of(down.vip("v", WireFormat::Json)), "DOWN_1_");
    let after_removal = down.update(&[TestInstance::new("BILLING", "a").removed()], 9);
    assert_eq!(hash_of(after_removal.vip("v", WireFormat::Json)), "");
}

#[test]
fn changing_the_vip_removes_the_instance_from_the_old_one() {
    let view = view_of(&[
        TestInstance::new("BILLING", "a").vip("one,both"),
        TestInstance::new("BILLING", "b").vip("one"),
    ]);
    let moved = TestInstance::new("BILLING", "a").vip("both,two").status(Status::Starting);
    let next = view.update(&[moved.put()], 8);
    assert_eq!(vip(&next, "one"), ["BILLING b.example.org"]);
    assert_eq!(vip(&next, "both"), ["BILLING a.example.org"]);
    assert_eq!(vip(&next, "two"), ["BILLING a.example.org"]);
    assert_eq!(hash_of(next.vip("both", WireFormat::Json)), "STARTING_1_");
}

/// An override changes the status without changing the document.
#[test]
fn status_override_invalidates_vip_pages() {
    let sample = TestInstance::new("BILLING", "a").vip("v").secure_vip("s");
    let view = view_of(std::slice::from_ref(&sample));
    assert_eq!(hash_of(view.vip("v", WireFormat::Json)), "UP_1_");
    assert_eq!(hash_of(view.svip("s", WireFormat::Json)), "UP_1_");
    let overridden = Registration { status: Status::Down, ..sample.registration() };
    let down = view.update(&[put(&sample.key(), overridden)], 8);
    assert_eq!(hash_of(down.vip("v", WireFormat::Json)), "DOWN_1_");
    assert_eq!(hash_of(down.svip("s", WireFormat::Json)), "DOWN_1_");
    assert_eq!(down.statuses().hashcode(), "DOWN_1_");
    let after_removal = down.update(&[sample.removed()], 9);
    assert_eq!(hash_of(after_removal.vip("v", WireFormat::Json)), "");
    assert_eq!(after_removal.statuses().hashcode(), "");
}
