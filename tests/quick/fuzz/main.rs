//! Checks that the parsers never panic and that accepted input survives a round trip ([`properties`]). Inputs
//! are generated, or mutated from a corpus of recorded requests, handwritten edge cases, and inputs found by
//! the coverage-guided targets in `fuzz/`.
//!
//! Run with `cargo test --test fuzz`. Use `fuzz/run.sh` for coverage-guided fuzzing.

mod corpus;
mod json;
mod mutation;
mod properties;
mod xml;

use axum::http::Method;
use corpus::FuzzTarget;
use mutation::mutated;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;
use rs_registry::http::{QueryParameters, resolve_route};
use rs_registry_testkit::search_size;

#[test]
fn properties_hold_for_the_whole_corpus() {
    for kind in FuzzTarget::ALL {
        let inputs = corpus::inputs(kind);
        assert!(inputs.len() > 5, "{} inputs of {kind:?}", inputs.len());
        for (name, input) in inputs {
            // Catch the panic to report which input caused it.
            let result = std::panic::catch_unwind(|| kind.check(&input));
            assert!(result.is_ok(), "{kind:?} {name}");
        }
    }
}

/// Without a seed, each `cargo test` would be a new search, which can fail for any user.
#[test]
fn property_tests_have_a_seed() {
    let seed = ProptestConfig::default().rng_seed;
    assert!(
        matches!(seed, RngSeed::Fixed(_)),
        "run Cargo in the repository, so that it reads .cargo/config.toml"
    );
}

/// Guards against vacuous properties: they check nothing if every registration is rejected.
#[test]
fn corpus_contains_valid_registrations() {
    use rs_registry_core::eureka::{RequestFormat, decode_document};
    for (kind, format, min_accepted) in [
        (FuzzTarget::RegisterJson, RequestFormat::Json, 100),
        (FuzzTarget::RegisterXml, RequestFormat::Xml, 30),
    ] {
        let accepted = corpus::inputs(kind).into_iter().filter(|(_, input)| {
            let document = decode_document(format, input).ok();
            document.is_some_and(|document| {
                let app = document.app.clone();
                document.into_registration(&app).is_ok()
            })
        });
        let accepted = accepted.count();
        assert!(accepted >= min_accepted, "only {accepted} {kind:?} inputs were accepted");
    }
}

/// Writes the seed corpus for the coverage-guided targets.
#[test]
#[ignore = "writes files, for fuzz/run.sh"]
fn write_seeds() {
    let dir = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("target/fuzz/seeds");
    for kind in FuzzTarget::ALL {
        let dir = dir.join(kind.name());
        std::fs::create_dir_all(&dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
        for (name, input) in corpus::inputs(kind) {
            let path = dir.join(name.replace('/', "-"));
            std::fs::write(&path, input).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        }
    }
}

/// An arbitrary name, biased toward characters that are special in paths and queries.
fn name() -> impl Strategy<Value = String> {
    let special =
        select(vec!["%", "%41", "%2F", "/", ";", ";a=b", "+", " ", "&", "=", "?", "#", ".", "..", "\0", "x"]);
    let piece = prop_oneof![special.prop_map(str::to_owned), any::<char>().prop_map(String::from)];
    vec(piece, 1..5).prop_map(|pieces| pieces.concat())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(search_size(250, 2000)))]

    #[test]
    fn properties_hold_for_mutated_json_registrations(input in mutated(FuzzTarget::RegisterJson)) {
        FuzzTarget::RegisterJson.check(&input);
    }

    #[test]
    fn properties_hold_for_mutated_xml_registrations(input in mutated(FuzzTarget::RegisterXml)) {
        FuzzTarget::RegisterXml.check(&input);
    }

    #[test]
    fn properties_hold_for_mutated_batches(input in mutated(FuzzTarget::Batch)) {
        FuzzTarget::Batch.check(&input);
    }

    #[test]
    fn properties_hold_for_mutated_paths_and_queries(input in mutated(FuzzTarget::PathQuery)) {
        FuzzTarget::PathQuery.check(&input);
    }

    #[test]
    fn properties_hold_for_mutated_headers(input in mutated(FuzzTarget::Header)) {
        FuzzTarget::Header.check(&input);
    }

    #[test]
    fn properties_hold_for_mutated_gzip_bodies(input in mutated(FuzzTarget::Gzip)) {
        FuzzTarget::Gzip.check(&input);
    }

    #[test]
    fn properties_hold_for_arbitrary_json_instances(text in json::registration()) {
        properties::register(rs_registry_core::eureka::RequestFormat::Json, text.as_bytes());
    }

    #[test]
    fn properties_hold_for_arbitrary_batches(text in json::batch()) {
        properties::batch(text.as_bytes());
    }

    #[test]
    fn properties_hold_for_arbitrary_remote_responses(text in json::applications()) {
        properties::remote_response(text.as_bytes());
    }

    #[test]
    fn properties_hold_for_arbitrary_xml_instances(text in xml::registration()) {
        properties::register(rs_registry_core::eureka::RequestFormat::Xml, text.as_bytes());
    }

    #[test]
    fn names_round_trip_through_a_path(app in name(), id in name()) {
        let encode = |name: &str| utf8_percent_encode(name, NON_ALPHANUMERIC).to_string();
        let path = format!("/eureka/apps/{}/{};a=b/", encode(&app), encode(&id));
        let expected = ("/eureka/apps/{app}/{id}", vec![app, id]);
        prop_assert_eq!(resolve_route(&Method::GET, &path), Some(expected), "{}", path);
    }

    #[test]
    fn pairs_round_trip_through_a_query(pairs in vec((name(), name()), 0..4)) {
        let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(&pairs).finish();
        let parameters = QueryParameters::new(Some(&query));
        prop_assert_eq!(parameters.pairs().collect::<Vec<_>>(), pairs, "{}", query);
    }

    #[test]
    fn bytes_round_trip_through_gzip(bytes in vec(any::<u8>(), 0..2000), members in 1_usize..4) {
        let compressed: Vec<u8> = bytes.chunks(bytes.len() / members + 1).flat_map(rs_registry_testkit::gzip).collect();
        let decompressed = rs_registry_support::input::gunzip(&compressed, bytes.len());
        if !bytes.is_empty() {
            prop_assert_eq!(decompressed.unwrap().unwrap(), bytes.clone());
            prop_assert_eq!(rs_registry_support::input::gunzip(&compressed, bytes.len() - 1).unwrap(), None);
        }
    }
}
