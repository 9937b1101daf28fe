//! Tests pages that are restricted to selected applications.

use super::*;
use crate::view::FetchKind;

fn names(apps: &[&str]) -> Vec<AppName> {
    apps.iter().map(|app| AppName::parse(app).unwrap()).collect()
}

fn samples() -> [TestInstance; 4] {
    [
        TestInstance::new("BILLING", "a"),
        TestInstance::new("CART", "b").status(Status::Down),
        TestInstance::new("CART", "c"),
        TestInstance::new("LEDGER", "d"),
    ]
}

/// A view in which the samples were registered at log indexes 1, 2, 3 and 4.
fn registered() -> View {
    (1..).zip(samples()).fold(View::default(), |view, (index, sample)| {
        view.update(&[sample.put(), delta_added(index, &sample)], index)
    })
}

#[test]
fn selection_equals_a_registry_with_only_those_applications() {
    let view = registered();
    let subset = samples().into_iter().skip(1).fold(View::default(), |view, sample| {
        let (added, index) = (delta_added(view.index() + 1, &sample), view.index() + 1);
        view.update(&[sample.put(), added], index)
    });
    // Align the index, which determines the delta version.
    let subset = subset.update(&[], view.index());
    let selected = names(&["CART", "GONE", "LEDGER"]);
    for (format, bulk) in
        FORMATS.into_iter().flat_map(|format| [(format, FetchKind::Full), (format, FetchKind::Delta)])
    {
        let expected = text(subset.bulk(bulk, format, false));
        assert_eq!(text(view.selected(&selected, bulk, format, false)), expected, "{format:?} {bulk:?}");
        assert_eq!(gunzip(view.selected(&selected, bulk, format, true)), expected, "{format:?} {bulk:?}");
    }
    let page = text(view.selected(&selected, FetchKind::Full, WireFormat::Json, false));
    assert!(page.contains("\"apps__hashcode\":\"DOWN_1_UP_2_\""), "{page}");
}

#[test]
fn selecting_unknown_applications_returns_an_empty_envelope() {
    let page = registered().selected(&names(&["GONE"]), FetchKind::Full, WireFormat::Json, false);
    assert_eq!(text(page), text(View::default().bulk(FetchKind::Full, WireFormat::Json, false)));
}

#[test]
fn selected_if_cached_requires_encoded_fragments() {
    let (view, selected) = (registered(), names(&["BILLING", "CART"]));
    let is_cached = |bulk, gzip| view.selected_if_cached(&selected, bulk, WireFormat::Json, gzip).is_some();
    assert!(!is_cached(FetchKind::Full, false) && !is_cached(FetchKind::Delta, true));
    view.selected(&selected, FetchKind::Full, WireFormat::Json, false);
    view.selected(&selected, FetchKind::Delta, WireFormat::Json, true);
    assert!(is_cached(FetchKind::Full, false) && is_cached(FetchKind::Delta, true));
    assert!(!is_cached(FetchKind::Full, true) && !is_cached(FetchKind::Delta, false));
}

#[test]
fn latest_delta_index_is_scoped_to_the_selection() {
    let view = registered();
    let newest = |view: &View, apps: &[&str]| view.latest_delta_index(Some(&names(apps)));
    assert_eq!([newest(&view, &["BILLING"]), newest(&view, &["CART"]), newest(&view, &["GONE"])], [1, 3, 0]);
    assert_eq!((newest(&view, &["BILLING", "CART"]), view.latest_delta_index(None)), (3, 4));

    let [billing, ..] = samples();
    let replaced = [delta_dropped(1, &billing), billing.put(), delta_added(5, &billing)];
    let next = view.update(&replaced, 9);
    assert_eq!((newest(&next, &["BILLING"]), newest(&next, &["CART"])), (9, 3));
    let shorter = next.update(&[delta_dropped(5, &billing)], 12);
    assert_eq!(
        (shorter.index(), shorter.latest_delta_index(None)),
        (12, 9),
        "dropping an entry is not a new change"
    );
}

#[test]
fn last_modified_index_is_scoped_to_the_selection() {
    let view = registered();
    let last =
        |view: &View| ["BILLING", "CART", "GONE"].map(|app| view.last_modified_index(Some(&names(&[app]))));
    assert_eq!(last(&view), [1, 3, 0]);
    assert_eq!(view.last_modified_index(None), 4);

    let [billing, ..] = samples();
    let shorter = view.update(&[delta_dropped(1, &billing)], 9);
    assert_eq!(last(&shorter), [9, 3, 0], "dropping a delta entry modifies its application");
    let after_removal = shorter.update(&[billing.removed()], 12);
    assert_eq!(
        last(&after_removal),
        [12, 3, 12],
        "removed and unknown applications share the fallback index"
    );
    assert_eq!(after_removal.last_modified_index(Some(&names(&["BILLING", "CART"]))), 12);
    let after_return = after_removal.update(&[billing.put()], 15);
    assert_eq!(last(&after_return), [15, 3, 12]);
}
