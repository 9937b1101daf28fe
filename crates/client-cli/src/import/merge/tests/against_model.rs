//! Property test: after each poll, this cluster matches a simulated source, for any sequence of events.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use proptest::collection::vec;
use proptest::prelude::*;
use rs_registry_core::cluster::StorageFormat;
use rs_registry_core::command::Command;
use rs_registry_core::registry::{DELTA_RETENTION_MS, InstanceKey, Origin, Status};
use rs_registry_testkit::search_size;

use super::model::{ModelServer, key, register_command};
use crate::import::merge::{ImportReconciler, STALE_GRACE_PERIOD};
use crate::import::source::{SourceInstance, SourceListing};

#[derive(Debug, Clone)]
enum SourceEvent {
    Register {
        id: usize,
        status: Status,
    },
    Cancel {
        id: usize,
    },
    SetStatus {
        id: usize,
        status: Status,
    },
    RemoveStatus {
        id: usize,
        status: Option<Status>,
    },
    Poll,
    /// The source misses one poll.
    MissedPoll,
    /// The source's delta drops all earlier changes.
    ForgetDelta,
    /// The source restarts empty.
    Restart,
}

fn event() -> impl Strategy<Value = SourceEvent> {
    let id = 0..6_usize;
    let status = prop::sample::select(Status::ALL.to_vec());
    prop_oneof![
        6 => (id.clone(), status.clone()).prop_map(|(id, status)| SourceEvent::Register { id, status }),
        3 => id.clone().prop_map(|id| SourceEvent::Cancel { id }),
        4 => (id.clone(), status.clone()).prop_map(|(id, status)| SourceEvent::SetStatus { id, status }),
        3 => (id, prop::option::of(status)).prop_map(|(id, status)| SourceEvent::RemoveStatus { id, status }),
        6 => Just(SourceEvent::Poll),
        1 => Just(SourceEvent::MissedPoll),
        1 => Just(SourceEvent::ForgetDelta),
        1 => Just(SourceEvent::Restart),
    ]
}

struct ImportSimulation {
    source: ModelServer,
    cluster: ModelServer,
    reconciler: ImportReconciler,
    now: Instant,
    needs_full_fetch: bool,
    has_delta: bool,
    /// Whether a deregistration may have gone unreported.
    may_have_missed_deletes: bool,
    dirty_ms: i64,
}

impl ImportSimulation {
    fn new(has_delta: bool) -> Self {
        let (source, cluster) = (ModelServer::default(), ModelServer::default());
        let (reconciler, now) = (ImportReconciler::new(1), Instant::now());
        Self {
            source,
            cluster,
            reconciler,
            now,
            needs_full_fetch: true,
            has_delta,
            may_have_missed_deletes: false,
            dirty_ms: 0,
        }
    }

    fn apply(&mut self, event: SourceEvent) {
        let key = |id: usize| key("APP", &format!("i-{id}"));
        let (last_dirty_ms, origin) = (None, Origin::Client);
        match event {
            SourceEvent::Register { id, status } => {
                self.dirty_ms += 1;
                self.source.apply(register_command(&format!("i-{id}"), status, self.dirty_ms));
            }
            SourceEvent::Cancel { id } => {
                self.source.apply(Command::Cancel { key: key(id), origin });
            }
            SourceEvent::SetStatus { id, status } => {
                self.source.apply(Command::SetStatus {
                    key: key(id),
                    status,
                    last_dirty_ms,
                    until_removed: false,
                    origin,
                });
            }
            SourceEvent::RemoveStatus { id, status } => {
                self.source.apply(Command::RemoveStatus { key: key(id), status, last_dirty_ms, origin });
            }
            SourceEvent::Poll => self.poll(),
            SourceEvent::MissedPoll => {
                self.reconciler.mark_source_stale(0, self.now);
                self.needs_full_fetch = true;
                self.may_have_missed_deletes |= !self.has_delta;
            }
            SourceEvent::ForgetDelta => {
                self.source.advance(DELTA_RETENTION_MS + 1);
                (self.needs_full_fetch, self.may_have_missed_deletes) = (true, true);
            }
            SourceEvent::Restart => {
                self.source = ModelServer::default();
                self.may_have_missed_deletes = true;
            }
        }
    }

    /// Polls the source as [`crate::import::Follower`] does.
    fn poll(&mut self) {
        self.now += Duration::from_secs(5);
        self.source.advance(5_000);
        self.cluster.advance(5_000);
        let in_sync = self.has_delta && self.reconciler.apply_delta(0, self.source.delta());
        if self.needs_full_fetch || !in_sync {
            self.reconciler.apply_full(0, self.source.all(), !self.has_delta, self.now);
        }
        self.needs_full_fetch = false;
        self.cluster.run_tasks(&self.source, &mut self.reconciler, self.now);
        self.compare();
    }

    fn compare(&self) {
        let (expected, cluster) = (by_key(self.source.all()), by_key(self.cluster.all()));
        for (key, listed) in &expected {
            let Some(imported) = cluster.get(key) else { panic!("{key} was not imported") };
            assert!(listed.is_equivalent(imported), "{listed:?} was imported as {imported:?}");
        }
        if !self.may_have_missed_deletes {
            assert_eq!(
                cluster.len(),
                expected.len(),
                "cluster has {:?}, source has {:?}",
                cluster.keys(),
                expected.keys()
            );
        }
    }
}

fn by_key(reading: SourceListing) -> BTreeMap<InstanceKey, std::sync::Arc<SourceInstance>> {
    reading.listed.into_iter().collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(search_size(64, 512)))]

    #[test]
    fn cluster_converges_to_the_source(events in vec(event(), 0..40), has_delta in any::<bool>()) {
        let mut simulation = ImportSimulation::new(has_delta);
        for event in events {
            simulation.apply(event);
        }
        simulation.poll();
        // Stale instances are renewed until the grace period ends.
        simulation.reconciler.expire_stale(simulation.now + STALE_GRACE_PERIOD);
        simulation.poll();
        prop_assert_eq!(simulation.reconciler.instance_count(), simulation.source.0.instance_count());
        prop_assert_eq!(simulation.reconciler.renewed_count(), simulation.source.0.instance_count());
    }
}

/// The cluster's status of an instance that got an override there at 5,000 ms, once the source lists `registration`.
fn status_after_override(until_removed: bool, registration: Command) -> (Status, Option<Status>) {
    let key = key("APP", "i-0");
    let mut simulation = ImportSimulation::new(true);
    simulation.cluster.0.raise_format(StorageFormat::HEARTBEATS);
    simulation.source.apply(register_command("i-0", Status::Starting, 1));
    simulation.poll();
    let ImportSimulation { source, cluster, reconciler, now, .. } = &mut simulation;
    cluster.apply(Command::SetStatus {
        key: key.clone(),
        status: Status::OutOfService,
        last_dirty_ms: None,
        until_removed,
        origin: Origin::Client,
    });
    source.apply(registration);
    reconciler.apply_delta(0, source.delta());
    assert_eq!(cluster.run_tasks(source, reconciler, *now).len(), 1);
    let imported = cluster.0.get(&key).unwrap();
    (imported.status, imported.overridden)
}

#[test]
fn override_ends_with_a_later_registration() {
    let same_process = register_command("i-0", Status::Up, 1);
    let listed_late = register_command("i-0", Status::Up, 4_999);
    let successor = register_command("i-0", Status::Up, 5_001);
    let overridden = (Status::OutOfService, Some(Status::OutOfService));
    assert_eq!(status_after_override(false, same_process), overridden);
    assert_eq!(status_after_override(false, listed_late), overridden);
    assert_eq!(status_after_override(true, successor.clone()), overridden, "an operator override");
    assert_eq!(status_after_override(false, successor), (Status::Up, None));
}
