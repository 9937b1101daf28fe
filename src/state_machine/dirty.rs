//! Tracks the records that changed since the last flush.

use std::collections::{BTreeMap, BTreeSet};

use foldhash::HashMap;
use rs_registry_core::registry::{AppName, Change, HealthKey, KeptOverride, Key, Registry};

use crate::storage::{InstanceUpdate, StateUpdate};

#[derive(Debug, Default)]
pub struct Dirty {
    instances: HashMap<Key, Part>,
    delta_added: BTreeSet<u64>,
    delta_dropped: BTreeSet<u64>,
    kept_overrides: BTreeMap<Key, Option<KeptOverride>>,
    turnovers: BTreeSet<AppName>,
    health: BTreeSet<HealthKey>,
    /// The whole state was replaced, so the next flush must rewrite all of it.
    everything: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    Lease,
    Whole,
    Gone,
}

impl Dirty {
    pub fn everything() -> Self {
        Self { everything: true, ..Self::default() }
    }

    pub fn is_everything(&self) -> bool {
        self.everything
    }

    pub fn note(&mut self, changes: &[Change]) {
        if self.everything {
            return;
        }
        for change in changes {
            match change {
                Change::Put { key, .. } => {
                    self.instances.insert(key.clone(), Part::Whole);
                }
                Change::Removed { key, .. } => {
                    self.instances.insert(key.clone(), Part::Gone);
                }
                Change::Renewed { key, .. } => {
                    self.instances.entry(key.clone()).or_insert(Part::Lease);
                }
                Change::DeltaAdded { seq, .. } => {
                    self.delta_added.insert(*seq);
                }
                Change::DeltaDropped { seq, .. } => {
                    // An entry that was added and dropped between two flushes was never persisted.
                    if !self.delta_added.remove(seq) {
                        self.delta_dropped.insert(*seq);
                    }
                }
                Change::OverrideKept { key, kept } => {
                    self.kept_overrides.insert(key.clone(), kept.clone());
                }
                Change::TurnedOver { app } => {
                    self.turnovers.insert(app.clone());
                }
                Change::HealthRecord(key) => {
                    self.health.insert(key.clone());
                }
                // These are either part of the header, which every flush writes, or not persisted at all.
                Change::SelfPreservation { .. } | Change::Alert(_) | Change::StaleHeartbeat { .. } => {}
            }
        }
    }

    /// Returns the current values of the dirty records and resets the set. The caller fills in the header.
    pub fn take(&mut self, registry: &Registry) -> StateUpdate {
        let taken = std::mem::take(self);
        let instances = taken.instances.into_iter().map(|(key, part)| {
            let registration = if part == Part::Gone { None } else { registry.get(&key) };
            match registration {
                None => InstanceUpdate::Removed(key),
                Some(registration) if part == Part::Lease => InstanceUpdate::Lease(key, registration.clone()),
                Some(registration) => InstanceUpdate::Document(key, registration.clone()),
            }
        });
        StateUpdate {
            instances: instances.collect(),
            delta_added: registry.delta().select(&taken.delta_added),
            delta_dropped: taken.delta_dropped.into_iter().collect(),
            kept_overrides: taken.kept_overrides.into_iter().collect(),
            turnovers: taken.turnovers.into_iter().map(|app| registry.turnover(app)).collect(),
            health: taken.health.iter().map(|key| registry.stored_health().record(key)).collect(),
            ..StateUpdate::default()
        }
    }
}
