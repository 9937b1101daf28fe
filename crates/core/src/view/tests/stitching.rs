//! A gzip page must be a single member that decompresses to the plain page.

use super::*;
use crate::view::FetchKind;

fn assert_gzip_matches_plain(view: &View) {
    for format in FORMATS {
        for bulk in [FetchKind::Full, FetchKind::Delta] {
            let plain = view.bulk(bulk, format, false);
            let compressed = view.bulk(bulk, format, true);
            assert_eq!(plain.len(), plain.clone().into_bytes().len());
            assert_eq!(compressed.len(), compressed.clone().into_bytes().len());
            assert_eq!(compressed.media_type(), format.media_type());
            assert_eq!(gunzip(compressed), text(plain), "{bulk:?} {format:?}");
        }
    }
}

fn with_delta(samples: &[TestInstance]) -> View {
    let changes: Vec<Change> = samples
        .iter()
        .enumerate()
        .flat_map(|(seq, sample)| [sample.put(), delta_added(seq as u64, sample)])
        .collect();
    View::default().update(&changes, 7)
}

#[test]
fn gzip_matches_plain_for_an_empty_registry() {
    assert_gzip_matches_plain(&View::default());
}

#[test]
fn gzip_matches_plain_for_one_application() {
    assert_gzip_matches_plain(&with_delta(&[
        TestInstance::new("BILLING", "a"),
        TestInstance::new("BILLING", "b"),
    ]));
}

#[test]
fn gzip_matches_plain_for_many_applications() {
    let apps = ["BILLING", "LEDGER", "CART", "A", "Z", "\u{dc}BER"];
    assert_gzip_matches_plain(&with_delta(
        &apps.map(|app| TestInstance::new(app, "a").metadata("k", "\u{20ac}<&")),
    ));
}

/// The output overflows the compressor's initial buffer.
#[test]
fn gzip_matches_plain_for_incompressible_data() {
    let mut state = 1_u64;
    let noise: String = (0..300_000)
        .map(|_| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            char::from_u32(0x4e00 + (state >> 50) as u32).unwrap()
        })
        .collect();
    let noisy = TestInstance::new("NOISE", "a").metadata("noise", &noise);
    assert_gzip_matches_plain(&with_delta(&[noisy, TestInstance::new("QUIET", "a")]));
}

#[test]
fn gzip_output_is_independent_of_the_plain_cache() {
    let samples = ["BILLING", "LEDGER", "CART"].map(|app| TestInstance::new(app, "a"));
    let (gzip_first, plain_first) = (with_delta(&samples), with_delta(&samples));
    for format in FORMATS {
        let compressed = gzip_first.bulk(FetchKind::Full, format, true).into_bytes();
        plain_first.bulk(FetchKind::Full, format, false);
        assert_eq!(plain_first.bulk(FetchKind::Full, format, true).into_bytes(), compressed);
    }
}

#[test]
fn repetitive_registry_compresses_well() {
    let ids = ["a", "b", "c", "d", "e", "f", "g", "h"];
    let view = view_of(&ids.map(|id| TestInstance::new("BILLING", id)));
    let plain = view.bulk(FetchKind::Full, WireFormat::Json, false).len();
    assert!(view.bulk(FetchKind::Full, WireFormat::Json, true).len() < plain / 2);
}

#[test]
fn gzip_output_is_deterministic() {
    let samples = ["BILLING", "LEDGER", "CART"].map(|app| TestInstance::new(app, "a"));
    let (one, other) = (view_of(&samples), view_of(&samples));
    assert_eq!(
        one.bulk(FetchKind::Full, WireFormat::Json, true).into_bytes(),
        other.bulk(FetchKind::Full, WireFormat::Json, true).into_bytes()
    );
}
