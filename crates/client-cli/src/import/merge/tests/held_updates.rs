//! Updates whose reads fail.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rs_registry_core::registry::{InstanceKey, Status};

use super::model::listed;
use crate::import::merge::{HeldUpdate, ImportReconciler, ListingTimes, RequiredReads};
use crate::import::source::{SourceInstance, SourceListing};
use crate::import::writer::{ImportStep, ImportTask};

type Instance = (InstanceKey, Arc<SourceInstance>);

fn overridden(status: Status, since_ms: i64) -> Instance {
    let (key, mut copy) = listed("i", status, 1, 0);
    let instance = Arc::make_mut(&mut copy);
    instance.registration.overridden = Some(status);
    instance.registration.last_updated_ms = since_ms;
    instance.is_modified = true;
    (key, copy)
}

struct Fixture {
    reconciler: ImportReconciler,
    start: Instant,
}

impl Fixture {
    /// The second of two sources has changed an imported instance.
    fn new(imported: Instance, updated: Instance) -> Self {
        let mut fixture = Self { reconciler: ImportReconciler::new(2), start: Instant::now() };
        fixture.list(imported.clone());
        let task = fixture.reconciler.tasks(fixture.start, 1).remove(0);
        fixture.reconciler.record_result(&task, &[200; 2], fixture.start);
        fixture.reconciler.observe_override(&imported.0, Some(&imported.1));
        fixture.list(updated);
        fixture
    }

    fn list(&mut self, instance: Instance) {
        self.reconciler.apply_delta(1, SourceListing { listed: vec![instance], ..SourceListing::default() });
    }

    fn held(&self, reads: RequiredReads) -> HeldUpdate {
        self.reconciler.held_updates(reads, None).next().expect("a held update")
    }

    fn confirm(&mut self, update: &HeldUpdate, listed_secs: u64, now_secs: u64) -> Option<ImportTask> {
        let source = self.start + Duration::from_secs(listed_secs);
        let now = self.start + Duration::from_secs(now_secs);
        self.reconciler.confirm_update(update, ListingTimes { cluster: Some(source), source }, now)
    }
}

fn removal() -> (Fixture, HeldUpdate) {
    let drained = overridden(Status::OutOfService, 5);
    let fixture = Fixture::new(drained.clone(), listed("i", Status::Up, 1, 0));
    let mut update = fixture.held(RequiredReads::BothSides);
    update.cluster = Some(drained.1);
    (fixture, update)
}

#[test]
fn a_held_instance_is_renewed_and_read_from_its_own_source() {
    let (fixture, update) = removal();
    assert_eq!(update.source, 1);
    let tasks = fixture.reconciler.tasks(fixture.start + Duration::from_secs(30), 10);
    assert!(matches!(tasks[0].steps[..], [ImportStep::Renew(_)]), "{tasks:?}");
}

#[test]
fn an_unconfirmed_removal_waits_until_the_listing_outlasts_the_cache() {
    let (mut fixture, update) = removal();
    assert_eq!(fixture.confirm(&update, 0, 0), None);
    assert_eq!(fixture.confirm(&update, 59, 100), None);
    assert!(fixture.confirm(&update, 60, 100).unwrap().removes_override());
    fixture.reconciler.mark_source_stale(1, fixture.start);
    assert_eq!(fixture.confirm(&update, 60, 100), None);
}

#[test]
fn another_drain_restarts_the_wait() {
    let (mut fixture, mut update) = removal();
    assert_eq!(fixture.confirm(&update, 0, 0), None);
    update.cluster = Some(overridden(Status::OutOfService, 6).1);
    assert_eq!(fixture.confirm(&update, 60, 60), None);
    assert!(fixture.confirm(&update, 120, 120).is_some());
}

#[test]
fn taking_an_instance_out_of_rotation_does_not_wait_for_the_source() {
    for imported in [listed("i", Status::Up, 1, 0), overridden(Status::Up, 5)] {
        let mut fixture = Fixture::new(imported.clone(), listed("i", Status::Down, 2, 0));
        let mut update = fixture.held(RequiredReads::Cluster);
        update.cluster = Some(imported.1);
        assert!(fixture.confirm(&update, 0, 0).is_some());
    }
}

#[test]
fn a_failed_cluster_read_waits_for_the_next_comparison() {
    let mut fixture = Fixture::new(listed("i", Status::Up, 1, 0), listed("i", Status::Up, 9, 0));
    let update = fixture.held(RequiredReads::Cluster);
    assert_eq!(fixture.confirm(&update, 0, 1), None);
    assert_eq!(fixture.confirm(&update, 0, 100), None);
    assert!(fixture.confirm(&update, 2, 100).is_some());
}

#[test]
fn reads_do_not_confirm_a_later_listing() {
    let (mut fixture, mut update) = removal();
    update.uncached = Some(listed("i", Status::Up, 1, 0).1);
    assert!(fixture.confirm(&update, 0, 0).is_some());
    fixture.list(listed("i", Status::Up, 2, 0));
    assert_eq!(fixture.confirm(&update, 0, 0), None);
}
