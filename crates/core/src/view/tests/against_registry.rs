//! A view updated from the registry's changes must equal one built from the final registry.

use proptest::prelude::*;

use super::*;
use crate::registry::Registry;
use crate::registry::arbitrary::{APPS, IDS, TestEntry, entries, search_size};
use crate::view::FetchKind;
use crate::view::Usage;

/// Applies `entries` to a registry and a view. Occasional reads fill the caches to exercise invalidation.
fn apply_entries(entries: &[TestEntry], reads: &[bool]) -> (Registry, View) {
    let (mut registry, mut view) = (Registry::default(), View::default());
    for (index, entry) in (1..).zip(entries) {
        let (_, changes) = entry.apply(&mut registry);
        if View::is_visible(&changes) {
            view = view.update(&changes, index);
        } else {
            view.apply_renewals(&changes);
        }
        if reads[index as usize % reads.len()] {
            pages(&view);
        }
    }
    (registry, view)
}

/// All multi-instance pages, without renewal times, which depend on when a page was encoded.
fn pages(view: &View) -> Vec<String> {
    let mut pages = Vec::new();
    for format in FORMATS {
        for bulk in [FetchKind::Full, FetchKind::Delta] {
            pages.push(text(view.bulk(bulk, format, false)));
            pages.push(gunzip(view.bulk(bulk, format, true)));
        }
        for name in ["x", "y", "none"] {
            pages.push(text(view.vip(name, format)));
        }
        pages.extend(APPS.iter().filter_map(|app| view.app(*app, format)).map(text));
    }
    pages.iter().map(|page| without_renewals(page)).collect()
}

fn without_renewals(page: &str) -> String {
    let mut parts = page.split("lastRenewalTimestamp");
    let mut stripped = parts.next().unwrap_or_default().to_string();
    for part in parts {
        stripped += part.trim_start_matches(|c: char| "\":>".contains(c) || c.is_ascii_digit());
    }
    stripped
}

fn instances(view: &View) -> Vec<String> {
    let of_key = |(app, id)| FORMATS.map(|format| view.instance(app, id, format));
    let keys = APPS.iter().flat_map(|app| IDS.map(|id| (*app, id)));
    keys.flat_map(of_key).flatten().map(text).collect()
}

proptest! {
    // Each case reads hundreds of pages.
    #![proptest_config(ProptestConfig::with_cases(search_size(6, 32)))]

    #[test]
    fn incremental_view_matches_a_rebuilt_view(
        entries in entries(20),
        reads in proptest::collection::vec(any::<bool>(), 7),
    ) {
        let (registry, updated) = apply_entries(&entries, &reads);
        let rebuilt = View::from_registry(&registry, updated.index());
        prop_assert_eq!(pages(&updated), pages(&rebuilt));
        prop_assert_eq!(instances(&updated), instances(&rebuilt));
        prop_assert_eq!(updated.usage(), rebuilt.usage());
        let by_application = APPS.iter().map(|app| updated.application_usage(&key(app, "a").app));
        let sum = by_application.fold(Usage::default(), |sum, usage| Usage {
            registered: sum.registered + usage.registered,
            removed: sum.removed + usage.removed,
        });
        prop_assert_eq!(sum, rebuilt.usage());
        prop_assert_eq!(updated.statuses(), rebuilt.statuses());
        prop_assert_eq!(updated.delta_count(), registry.delta().entries().len());
        prop_assert_eq!(updated.instance_count(), registry.instance_count());
    }
}
