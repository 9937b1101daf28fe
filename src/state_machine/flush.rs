//! Tracks the records that changed, and flushes them to the state store.

use std::collections::{BTreeMap, BTreeSet};

use foldhash::HashMap;
use rs_registry_core::encoding::message::StateHeader;
use rs_registry_core::registry::{
    AppName, Change, HealthKey, InstanceKey, OperatorOverride, Registry, RegistrySnapshot,
};
use rs_registry_support::runtime::lock;

use super::StateMachine;
use super::state::MachineState;
use crate::storage::{DiskPart, InstanceUpdate, StateStoreError, StateUpdate, low_priority};

/// A point-in-time capture of the state that has not been flushed yet.
enum PendingFlush {
    Full(StateHeader, RegistrySnapshot),
    Incremental(StateUpdate),
}

impl StateMachine {
    /// Brings the state store up to date. A failure loses no acknowledged writes, since they are in the log.
    pub fn flush(&self) -> Result<(), StateStoreError> {
        self.flush_with(|pending| self.write(&pending))
    }

    /// Like [`StateMachine::flush`], but writes on a low-priority thread.
    pub fn flush_at_low_priority(&self) -> Result<(), StateStoreError> {
        // Collect the changes at normal priority: doing so holds the state lock, which blocks commands.
        self.flush_with(|pending| {
            low_priority(|| self.write(&pending)).map_err(StateStoreError::ThreadSpawn)?
        })
    }

    fn flush_with(
        &self,
        write: impl FnOnce(PendingFlush) -> Result<(), StateStoreError>,
    ) -> Result<(), StateStoreError> {
        let _guard = lock(&self.0.flush_lock);
        let result = self.take_pending().map_or(Ok(()), |pending| {
            let (PendingFlush::Full(header, _) | PendingFlush::Incremental(StateUpdate { header, .. })) =
                &pending;
            self.sync_history(header);
            write(pending)
        });
        match &result {
            Ok(()) => self.0.failures.clear(DiskPart::State),
            Err(error) => {
                // The collected changes are lost, so the next flush must write the whole state.
                self.state().dirty = DirtySet::all_dirty();
                if let Some(cause) = error.disk_error() {
                    self.0.failures.report(DiskPart::State, self.0.store.dir(), &cause);
                }
            }
        }
        result
    }

    fn take_pending(&self) -> Option<PendingFlush> {
        let mut state = self.state();
        if !state.dirty.is_all_dirty() && state.stored == state.applied {
            return None;
        }
        state.stored = state.applied;
        if state.dirty.is_all_dirty() || self.0.store.needs_full_image() {
            state.dirty = DirtySet::default();
            return Some(PendingFlush::Full(state.header(), state.registry.snapshot()));
        }
        let MachineState { registry, dirty, .. } = &mut *state;
        let mut update = dirty.take(registry);
        update.header = state.header();
        Some(PendingFlush::Incremental(update))
    }

    fn write(&self, pending: &PendingFlush) -> Result<(), StateStoreError> {
        match pending {
            PendingFlush::Full(header, snapshot) => self.0.store.replace(header, snapshot),
            PendingFlush::Incremental(update) => self.0.store.write(update),
        }
    }

    /// Like [`StateMachine::flush`], but also syncs the files so that the state survives power loss.
    pub fn flush_durably(&self) -> Result<(), StateStoreError> {
        self.flush()?;
        self.0.store.sync()
    }
}

#[derive(Debug, Default)]
pub(crate) struct DirtySet {
    instances: HashMap<InstanceKey, InstanceChange>,
    delta_added: BTreeSet<u64>,
    delta_dropped: BTreeSet<u64>,
    operator_overrides: BTreeMap<InstanceKey, Option<OperatorOverride>>,
    churn: BTreeSet<AppName>,
    health: BTreeSet<HealthKey>,
    /// The whole state was replaced, so the next flush must rewrite all of it.
    all_dirty: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum InstanceChange {
    Lease,
    Document,
    Removed,
}

impl DirtySet {
    pub(crate) fn all_dirty() -> Self {
        Self { all_dirty: true, ..Self::default() }
    }

    pub(crate) fn is_all_dirty(&self) -> bool {
        self.all_dirty
    }

    pub(crate) fn record(&mut self, changes: &[Change]) {
        if self.all_dirty {
            return;
        }
        for change in changes {
            match change {
                Change::Put { key, .. } => {
                    self.instances.insert(key.clone(), InstanceChange::Document);
                }
                Change::Removed { key, .. } => {
                    self.instances.insert(key.clone(), InstanceChange::Removed);
                }
                Change::Renewed { key, .. } => {
                    self.instances.entry(key.clone()).or_insert(InstanceChange::Lease);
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
                Change::OperatorOverrideChanged { key, record: value } => {
                    self.operator_overrides.insert(key.clone(), value.clone());
                }
                Change::ChurnUpdated { app } => {
                    self.churn.insert(app.clone());
                }
                Change::HealthRecord(key) => {
                    self.health.insert(key.clone());
                }
                // These are either part of the header, which every flush writes, or not persisted at all.
                Change::SelfPreservation { .. }
                | Change::Alert(_)
                | Change::StaleHeartbeat { .. }
                | Change::Liveness { .. } => {}
            }
        }
    }

    /// Returns the current values of the dirty records and resets the set. The caller fills in the header.
    pub(crate) fn take(&mut self, registry: &Registry) -> StateUpdate {
        let dirty = std::mem::take(self);
        let instances = dirty.instances.into_iter().map(|(key, change)| {
            let registration = if change == InstanceChange::Removed { None } else { registry.get(&key) };
            match registration {
                None => InstanceUpdate::Removed(key),
                Some(registration) if change == InstanceChange::Lease => {
                    InstanceUpdate::Lease(key, registration.clone())
                }
                Some(registration) => InstanceUpdate::Document(key, registration.clone()),
            }
        });
        StateUpdate {
            instances: instances.collect(),
            delta_added: registry.delta().select(&dirty.delta_added),
            delta_dropped: dirty.delta_dropped.into_iter().collect(),
            operator_overrides: dirty.operator_overrides.into_iter().collect(),
            churn: dirty.churn.into_iter().map(|app| registry.churn(app)).collect(),
            health: dirty.health.iter().map(|key| registry.stored_health().record(key)).collect(),
            ..StateUpdate::default()
        }
    }
}
