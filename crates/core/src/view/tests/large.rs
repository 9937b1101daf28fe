//! A large registry serves the same text as a small one, but caches only compressed fragments.

use super::*;
use crate::view::FetchKind;

/// Several compressed segments and decompressed chunks per application, and both kinds of VIP pages.
fn view() -> View {
    let filler: String = (0..30_000).map(|number| format!("{number}<")).collect();
    let mut samples =
        vec![TestInstance::new("BILLING", "a").vip("all,part"), TestInstance::new("BILLING", "b").vip("all")];
    samples
        .extend(["a", "b", "c"].map(|id| TestInstance::new("ORDERS", id).vip("all").metadata("k", &filler)));
    let changes: Vec<Change> =
        (0..).zip(&samples).flat_map(|(seq, sample)| [sample.put(), delta_added(seq, sample)]).collect();
    View::default().update(&changes, 7)
}

fn pages(view: &View, format: WireFormat) -> [Page; 6] {
    [
        view.bulk(FetchKind::Full, format, false),
        view.bulk(FetchKind::Delta, format, false),
        view.selected(&[key("ORDERS", "a").app], FetchKind::Full, format, false),
        view.app("ORDERS", format).unwrap(),
        view.vip("all", format),
        view.vip("part", format),
    ]
}

#[test]
fn streamed_pages_equal_cached_ones() {
    let small = view().with_max_plain_usage(32 << 20).update(&[], 7);
    let large = View { instance_costs: 1 << 30, ..view() };
    for format in FORMATS {
        for (cached, streamed) in pages(&small, format).into_iter().zip(pages(&large, format)) {
            assert!(streamed.is_streamed() && !cached.is_streamed());
            assert_eq!(streamed.len(), cached.len());
            assert!(streamed.clone().into_iter().all(|chunk| chunk.len() <= 64 * 1024));
            assert!(text(streamed) == text(cached), "{format:?}");
        }
        assert!(
            gunzip(large.bulk(FetchKind::Full, format, true))
                == text(small.bulk(FetchKind::Full, format, false))
        );
        assert_eq!(
            large.instance("BILLING", "a", format).map(text),
            small.instance("BILLING", "a", format).map(text)
        );
    }
}

#[test]
fn streamed_page_shares_the_fragments_of_the_gzip_page() {
    let large = View { instance_costs: 1 << 30, ..view() };
    let largest_chunk = |page: Page| page.chunks().iter().max_by_key(|chunk| chunk.len()).unwrap().as_ptr();
    let gzip = largest_chunk(large.bulk(FetchKind::Full, WireFormat::Json, true));
    assert_eq!(largest_chunk(large.bulk(FetchKind::Full, WireFormat::Json, false)), gzip);
    assert_eq!(largest_chunk(large.vip("all", WireFormat::Json)), gzip);
    // A page with only this application skips the separator at the start of its fragment.
    let ends = |page: Page| page.chunks().iter().map(|chunk| chunk.as_ptr_range().end).collect::<Vec<_>>();
    let application = ends(large.app("ORDERS", WireFormat::Json).unwrap());
    assert!(ends(large.vip("all", WireFormat::Json)).iter().any(|end| application.contains(end)));
}
