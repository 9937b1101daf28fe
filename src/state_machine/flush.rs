//! Flushes the in-memory state to the state store.

use rs_registry_core::encoding::message::StateHeader;
use rs_registry_core::registry::RegistrySnapshot;
use rs_registry_support::runtime::lock;

use super::StateMachine;
use super::dirty::DirtySet;
use super::state::MachineState;
use crate::storage::{DiskPart, StateStoreError, StateUpdate, low_priority};

/// A point-in-time capture of what the state store is missing.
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
        // Collect the changes at normal priority: that holds the state lock, which blocks commands.
        self.flush_with(|pending| {
            low_priority(|| self.write(&pending)).map_err(StateStoreError::ThreadSpawn)?
        })
    }

    fn flush_with(
        &self,
        write: impl FnOnce(PendingFlush) -> Result<(), StateStoreError>,
    ) -> Result<(), StateStoreError> {
        let _guard = lock(&self.0.flush_lock);
        let result = self.take_pending().map_or(Ok(()), write);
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
