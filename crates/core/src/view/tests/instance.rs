//! Single-instance responses must show the current renewal time.

use super::*;
use crate::eureka::instance_document;
use crate::view::FetchKind;

fn expected(sample: &TestInstance, renewed_ms: i64, format: WireFormat) -> String {
    let sample = TestInstance { renewed_ms, ..sample.clone() };
    String::from_utf8(instance_document(format, &sample.registration())).unwrap()
}

#[test]
fn renewal_is_immediately_visible_in_all_views() {
    let sample = TestInstance::new("BILLING", "a");
    let before = view_of(std::slice::from_ref(&sample));
    let after = before.update(&[TestInstance::new("LEDGER", "b").put()], 8);
    for renewed_ms in [1_700_000_030_000, 0, 9, i64::MAX, -1, 1_111_111_111_111, 2_222_222_222_222] {
        after.apply_renewals(&[renewed(&sample, renewed_ms)]);
        for view in [&before, &after] {
            assert_eq!(view.application("BILLING").unwrap().instance("a").unwrap().renewed_ms(), renewed_ms);
            for format in FORMATS {
                let page = view.instance("BILLING", "a", format).unwrap();
                assert_eq!((page.media_type(), page.chunks().len()), (format.media_type(), 1));
                assert_eq!(text(page), expected(&sample, renewed_ms, format));
            }
        }
    }
}

#[test]
fn metadata_is_not_mistaken_for_the_renewal_time() {
    for value in ["1111111111111", "2222222222222", "\"lastRenewalTimestamp\":1700000000000"] {
        for name in ["lastRenewalTimestamp", "leaseInfo"] {
            let sample = TestInstance::new("BILLING", "a").metadata(name, value);
            let view = view_of(std::slice::from_ref(&sample));
            view.apply_renewals(&[renewed(&sample, 1_700_000_030_000)]);
            for format in FORMATS {
                let actual = text(view.instance("BILLING", "a", format).unwrap());
                assert_eq!(actual, expected(&sample, 1_700_000_030_000, format));
            }
        }
    }
}

/// Plants the probe timestamps, which are used to locate the renewal time, in other fields.
#[test]
fn other_timestamps_are_unchanged() {
    let sample = TestInstance::new("BILLING", "a");
    let mut registration = sample.registration();
    registration.lease.registered_ms = 1_111_111_111_111;
    registration.lease.service_up_ms = 2_222_222_222_222;
    registration.last_dirty_ms = 1_111_111_111_111;
    let view = View::default().update(&[put(&sample.key(), registration.clone())], 7);
    for format in FORMATS {
        let expected = String::from_utf8(instance_document(format, &registration)).unwrap();
        assert_eq!(text(view.instance("BILLING", "a", format).unwrap()), expected);
    }
}

#[test]
fn renewal_after_registration_in_one_entry_applies_to_the_new_instance() {
    let sample = TestInstance::new("BILLING", "a");
    let view = view_of(std::slice::from_ref(&sample));
    let both = [renewed(&sample, 1), sample.put(), renewed(&sample, 1_700_000_030_000)];
    let next = view.update(&both, 8);
    assert_eq!(next.application("BILLING").unwrap().instance("a").unwrap().renewed_ms(), 1_700_000_030_000);
    assert_eq!(view.application("BILLING").unwrap().instance("a").unwrap().renewed_ms(), 1);
}

#[test]
fn renewing_an_unknown_instance_is_a_no_op() {
    let view = view_of(&[TestInstance::new("BILLING", "a")]);
    view.apply_renewals(&[renewed(&TestInstance::new("BILLING", "b"), 1)]);
    view.apply_renewals(&[renewed(&TestInstance::new("LEDGER", "a"), 1)]);
    let unchanged = view.application("BILLING").unwrap().instance("a").unwrap();
    assert_eq!(unchanged.renewed_ms(), TestInstance::new("BILLING", "a").renewed_ms);
}

#[test]
fn multi_instance_pages_keep_the_renewal_time_from_encoding() {
    let sample = TestInstance::new("BILLING", "a").vip("v");
    let view = view_of(std::slice::from_ref(&sample));
    view.apply_renewals(&[renewed(&sample, 1_700_000_030_000)]);
    let app = text(view.app("BILLING", WireFormat::Json).unwrap());
    assert!(app.contains("1700000030000"));
    view.apply_renewals(&[renewed(&sample, 1_700_000_060_000)]);
    assert_eq!(text(view.app("BILLING", WireFormat::Json).unwrap()), app);
    // These share the application's fragment.
    for page in [view.bulk(FetchKind::Full, WireFormat::Json, false), view.vip("v", WireFormat::Json)] {
        assert!(text(page).contains("1700000030000"));
    }
    assert!(text(view.bulk(FetchKind::Full, WireFormat::Xml, false)).contains("1700000060000"));
}

#[test]
fn lookup_by_id_returns_the_first_application_by_name() {
    let samples = [
        TestInstance::new("LEDGER", "shared"),
        TestInstance::new("BILLING", "shared"),
        TestInstance::new("\u{1}", "first"),
        TestInstance::new("CART", "first"),
        TestInstance::new("CART", "shares"),
    ];
    let view = view_of(&samples);
    let by_id = |view: &View, id| view.instance_by_id(id, WireFormat::Json).map(text);
    let by_key = |view: &View, app, id| view.instance(app, id, WireFormat::Json).map(text);
    assert_eq!(by_id(&view, "shared"), by_key(&view, "BILLING", "shared"));
    assert_eq!(by_id(&view, "first"), by_key(&view, "\u{1}", "first"));
    assert!(by_id(&view, "shared").is_some());
    for absent in ["", "share", "shared2", "SHARED", "zzz", "a\0b"] {
        assert_eq!(by_id(&view, absent), None, "{absent:?}");
    }
    let next = view.update(&[TestInstance::new("BILLING", "shared").removed()], 8);
    assert_eq!(by_id(&next, "shared"), by_key(&view, "LEDGER", "shared"));
    let last = next.update(&[TestInstance::new("LEDGER", "shared").removed()], 9);
    assert_eq!(by_id(&last, "shared"), None);
}

#[test]
fn unknown_application_or_instance_has_no_page() {
    let view = view_of(&[TestInstance::new("BILLING", "a")]);
    assert!(view.app("LEDGER", WireFormat::Json).is_none());
    assert!(view.app(&key("BILLING", "a").app, WireFormat::Json).is_some());
    assert!(view.instance("BILLING", "A", WireFormat::Json).is_none());
    assert!(view.instance("LEDGER", "a", WireFormat::Json).is_none());
    let emptied = view.update(&[TestInstance::new("BILLING", "a").removed()], 8);
    assert!(emptied.app("BILLING", WireFormat::Json).is_none());
    assert_eq!((emptied.application_count(), emptied.instance_count()), (0, 0));
}
