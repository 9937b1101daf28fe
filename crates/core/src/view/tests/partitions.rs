//! A large application is encoded in partitions. Its pages must equal those of an encoder that has none.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;
use crate::eureka::{
    application_document, application_fragment, applications_header, applications_trailer, prometheus_target,
};
use crate::view::partitions::MAX_PARTITION_LEN;
use crate::view::{FetchKind, PageQuery, Resource, prometheus_targets};

const APP: &str = "BIG";
const IDS: usize = 3 * MAX_PARTITION_LEN;

/// One application, and the view that follows it.
#[derive(Default)]
struct Fleet {
    instances: BTreeMap<InstanceKey, Registration>,
    /// The latest change to each instance, with its sequence.
    delta: BTreeMap<InstanceKey, (u64, Registration)>,
    seq: u64,
    view: View,
}

impl Fleet {
    /// Registers the instances with `status`, or removes them.
    fn change(&mut self, numbers: impl Iterator<Item = usize>, status: Option<Status>) {
        let mut changes = Vec::new();
        for number in numbers {
            let key = key(APP, &format!("{number:05}"));
            let sample = TestInstance::new(APP, "any").metadata("number", key.id.as_str());
            let registration = match status {
                Some(status) => {
                    let registration = sample.status(status).registration();
                    self.instances.insert(key.clone(), registration.clone());
                    changes.push(put(&key, registration.clone()));
                    registration
                }
                None => {
                    let Some(previous) = self.instances.remove(&key) else { continue };
                    changes.push(removed(key.clone(), previous.clone()));
                    previous.as_deleted()
                }
            };
            self.seq += 1;
            if let Some((seq, _)) = self.delta.insert(key.clone(), (self.seq, registration.clone())) {
                changes.push(Change::DeltaDropped { seq, key: key.clone() });
            }
            changes.push(Change::DeltaAdded { seq: self.seq, key, registration: Arc::new(registration) });
        }
        self.view = self.view.update(&changes, self.view.index() + 1);
    }

    fn expected_page(&self, kind: FetchKind, format: WireFormat) -> String {
        let mut changes: Vec<_> = self.delta.values().collect();
        changes.sort_by_key(|(seq, registration)| (registration.action == Action::Deleted, *seq));
        let (version, listed): (_, Vec<_>) = match kind {
            FetchKind::Full => (1, self.instances.values().collect()),
            FetchKind::Delta => (self.view.index() + 1, changes.iter().map(|(_, change)| change).collect()),
        };
        let version = version.to_string();
        let hash = self.view.statuses().hashcode();
        let mut page = applications_header(format, &version, &hash);
        if !listed.is_empty() {
            application_fragment(format, &key(APP, "any").app, listed.into_iter(), &mut page);
        }
        page.extend(applications_trailer(format, &version, &hash));
        String::from_utf8(page).unwrap()
    }

    fn expected_targets(&self, status: Option<Status>) -> String {
        let mut targets = Vec::new();
        for (key, registration) in &self.instances {
            if status.is_none_or(|status| registration.status == status) {
                let mut target = Vec::new();
                prometheus_target(&key.app, &key.id, registration, &mut target);
                targets.push(String::from_utf8(target).unwrap());
            }
        }
        format!("[{}]", targets.join(","))
    }

    fn targets(&self, status: Option<Status>, gzip: bool) -> Page {
        let is_selected = |_: &AppName, registration: &Registration| {
            status.is_none_or(|status| registration.status == status)
        };
        prometheus_targets(self.view.applications(), is_selected, gzip)
    }

    fn assert_pages(&self, format: WireFormat) {
        for kind in [FetchKind::Full, FetchKind::Delta] {
            let expected = self.expected_page(kind, format);
            assert!(text(self.view.bulk(kind, format, false)) == expected, "{kind:?}");
            assert!(gunzip(self.view.bulk(kind, format, true)) == expected, "{kind:?}");
        }
        let document = application_document(format, &key(APP, "any").app, self.instances.values());
        let expected = (!self.instances.is_empty()).then(|| String::from_utf8(document).unwrap());
        assert!(self.view.app(APP, format).map(text) == expected);
        assert!(gunzip(self.targets(None, true)) == self.expected_targets(None));
        assert!(text(self.targets(Some(Status::Up), false)) == self.expected_targets(Some(Status::Up)));
    }

    /// The addresses of the application's fragments in the full page, the delta and the XML document.
    fn fragments(&self) -> [BTreeSet<*const u8>; 3] {
        let pages = [
            self.view.bulk(FetchKind::Full, WireFormat::Json, false),
            self.view.bulk(FetchKind::Delta, WireFormat::Json, false),
            self.view.app(APP, WireFormat::Xml).unwrap(),
        ];
        pages.map(|page| {
            let fragments = page.chunks().iter().filter(|chunk| chunk.len() > 200);
            fragments.map(|chunk| chunk.as_ptr_range().end).collect()
        })
    }
}

fn large_fleet() -> Fleet {
    let mut fleet = Fleet::default();
    fleet.change(0..5 * MAX_PARTITION_LEN, Some(Status::Up));
    fleet
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    /// Ranges of changes split and merge partitions, including the first and the last, whose text differs.
    #[test]
    fn pages_survive_splits_and_merges(
        format in prop::sample::select(&FORMATS),
        steps in prop::collection::vec(
            (0..IDS, 1..IDS / 2, 1..3_usize, prop::sample::select(&[None, None, Some(Status::Up), Some(Status::Down)])),
            1..5,
        ),
    ) {
        let mut fleet = Fleet::default();
        fleet.change(0..IDS, Some(Status::Up));
        fleet.assert_pages(format);
        for (middle, radius, stride, status) in steps {
            fleet.change((middle.saturating_sub(radius)..middle + radius).step_by(stride), status);
            fleet.assert_pages(format);
        }
    }
}

#[test]
fn change_reencodes_a_bounded_part_of_a_large_application() {
    let mut fleet = large_fleet();
    let before = fleet.fragments();
    // Retained, so that no address is reused.
    let _previous = fleet.view.successor(0);
    fleet.change(700..701, Some(Status::Down));
    let after = fleet.fragments();
    assert!(before.iter().all(|fragments| fragments.len() >= 5));
    // The delta loses the instance's previous entry, and gains one at its end, where the full partition splits.
    let new_counts: Vec<usize> =
        after.iter().zip(&before).map(|(new, old)| new.difference(old).count()).collect();
    assert_eq!(new_counts, [1, 3, 1]);
}

#[test]
fn shrinking_application_does_not_retain_its_partitions() {
    let mut fleet = large_fleet();
    fleet.change((0..5 * MAX_PARTITION_LEN).filter(|number| number % 50 != 0), None);
    assert_eq!(fleet.view.application(APP).unwrap().partitions().count(), 1);
}

#[test]
fn slow_reader_retains_no_fragments() {
    let fleet = large_fleet();
    let encoding = fleet.view.encoding(true);
    fleet.view.bulk(FetchKind::Full, WireFormat::Json, true);
    let app = fleet.view.shared_applications().next().unwrap();
    assert!(app.has_fragments(WireFormat::Json, encoding));
    let kind = crate::view::fragments::FragmentKind::listed(WireFormat::Json);
    let copy = app.for_slow_reader();
    assert!(!copy.partitions().any(|partition| partition.fragments().is_cached(kind, encoding)));
    assert_eq!(copy.partitions().flat_map(|partition| partition.entries()).count(), app.instance_count());
}

#[test]
fn application_is_compressed_only_if_stored_that_way_and_accepted() {
    let mut small = Fleet::default();
    small.change(0..3, Some(Status::Up));
    let large = large_fleet();
    for (fleet, gzip, is_compressed) in [(&small, true, false), (&large, false, false), (&large, true, true)]
    {
        let resource = Resource::Application { app: APP.into() };
        let query = PageQuery { resource, lanes: None, format: WireFormat::Json, gzip };
        let expected = text(fleet.view.app(APP, WireFormat::Json).unwrap());
        for page in [fleet.view.page(&query).unwrap(), fleet.view.cached_page(&query).unwrap()] {
            assert_eq!(page.len(), page.clone().into_bytes().len());
            assert!(if is_compressed { gunzip(page) } else { text(page) } == expected);
        }
    }
}
