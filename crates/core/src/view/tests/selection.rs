//! Tests pages that are restricted to selected applications.

use super::*;
use crate::view::Bulk;

fn names(apps: &[&str]) -> Vec<AppName> {
    apps.iter().map(|app| AppName::parse(app).unwrap()).collect()
}

fn samples() -> [Sample; 4] {
    [
        Sample::new("BILLING", "a"),
        Sample::new("CART", "b").status(Status::Down),
        Sample::new("CART", "c"),
        Sample::new("LEDGER", "d"),
    ]
}

/// A view in which the samples were registered at log indexes 1, 2, 3 and 4.
fn registered() -> View {
    (1..).zip(samples()).fold(View::default(), |view, (index, sample)| {
        view.update(&[sample.put(), delta_added(index, &sample)], index)
    })
}

#[test]
fn a_selection_is_the_page_of_a_registry_with_these_applications_alone() {
    let view = registered();
    let alone = samples().into_iter().skip(1).fold(View::default(), |view, sample| {
        let (added, index) = (delta_added(view.index() + 1, &sample), view.index() + 1);
        view.update(&[sample.put(), added], index)
    });
    // Align the index, which determines the delta version.
    let alone = alone.update(&[], view.index());
    let selected = names(&["CART", "GONE", "LEDGER"]);
    for (format, bulk) in FORMATS.into_iter().flat_map(|format| [(format, Bulk::Full), (format, Bulk::Delta)])
    {
        let expected = text(alone.bulk(bulk, format, false));
        assert_eq!(text(view.selected(&selected, bulk, format, false)), expected, "{format:?} {bulk:?}");
        assert_eq!(gunzip(view.selected(&selected, bulk, format, true)), expected, "{format:?} {bulk:?}");
    }
    let page = text(view.selected(&selected, Bulk::Full, WireFormat::Json, false));
    assert!(page.contains("\"apps__hashcode\":\"DOWN_1_UP_2_\""), "{page}");
}

#[test]
fn a_selection_of_nothing_is_an_empty_envelope() {
    let page = registered().selected(&names(&["GONE"]), Bulk::Full, WireFormat::Json, false);
    assert_eq!(text(page), text(View::default().bulk(Bulk::Full, WireFormat::Json, false)));
}

#[test]
fn only_what_is_encoded_already_is_made_at_once() {
    let (view, selected) = (registered(), names(&["BILLING", "CART"]));
    let is_made = |bulk, gzip| view.selected_if_made(&selected, bulk, WireFormat::Json, gzip).is_some();
    assert!(!is_made(Bulk::Full, false) && !is_made(Bulk::Delta, true));
    view.selected(&selected, Bulk::Full, WireFormat::Json, false);
    view.selected(&selected, Bulk::Delta, WireFormat::Json, true);
    assert!(is_made(Bulk::Full, false) && is_made(Bulk::Delta, true));
    assert!(!is_made(Bulk::Full, true) && !is_made(Bulk::Delta, false));
}

#[test]
fn the_newest_change_is_that_of_the_selection() {
    let view = registered();
    let newest = |view: &View, apps: &[&str]| view.newest_change(Some(&names(apps)));
    assert_eq!([newest(&view, &["BILLING"]), newest(&view, &["CART"]), newest(&view, &["GONE"])], [1, 3, 0]);
    assert_eq!((newest(&view, &["BILLING", "CART"]), view.newest_change(None)), (3, 4));

    let [billing, ..] = samples();
    let replaced = [delta_dropped(1, &billing), billing.put(), delta_added(5, &billing)];
    let next = view.update(&replaced, 9);
    assert_eq!((newest(&next, &["BILLING"]), newest(&next, &["CART"])), (9, 3));
    let shorter = next.update(&[delta_dropped(5, &billing)], 12);
    assert_eq!(
        (shorter.index(), shorter.newest_change(None)),
        (12, 9),
        "dropping an entry is not a new change"
    );
}

#[test]
fn a_selection_changes_with_its_applications_alone() {
    let view = registered();
    let last = |view: &View| ["BILLING", "CART", "GONE"].map(|app| view.last_change(Some(&names(&[app]))));
    assert_eq!(last(&view), [1, 3, 0]);
    assert_eq!(view.last_change(None), 4);

    let [billing, ..] = samples();
    let shorter = view.update(&[delta_dropped(1, &billing)], 9);
    assert_eq!(last(&shorter), [9, 3, 0], "dropping a delta entry modifies its application");
    let gone = shorter.update(&[billing.removed()], 12);
    assert_eq!(last(&gone), [12, 3, 12], "removed and unknown applications share the fallback index");
    assert_eq!(gone.last_change(Some(&names(&["BILLING", "CART"]))), 12);
    let back = gone.update(&[billing.put()], 15);
    assert_eq!(last(&back), [15, 3, 12]);
}
