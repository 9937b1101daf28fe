//! Flushes the in-memory state to the state store.

use rs_registry_core::encoding::message::StateHeader;
use rs_registry_core::registry::Snapshot;
use rs_registry_support::runtime::lock;

use super::StateMachine;
use super::dirty::Dirty;
use super::state::State;
use crate::storage::{DiskPart, StateError, StateUpdate, low_priority};

/// A point-in-time capture of what the state store is missing.
enum Unstored {
    Everything(StateHeader, Snapshot),
    Changes(StateUpdate),
}

impl StateMachine {
    /// Brings the state store up to date. A failure loses no acknowledged writes, since they are in the log.
    pub fn store(&self) -> Result<(), StateError> {
        self.store_by(|unstored| self.write(&unstored))
    }

    /// Like [`StateMachine::flush`], but writes on a low-priority thread.
    pub fn store_at_low_priority(&self) -> Result<(), StateError> {
        // Collect the changes at normal priority: that holds the state lock, which blocks commands.
        self.store_by(|unstored| low_priority(|| self.write(&unstored)).map_err(StateError::NoThread)?)
    }

    fn store_by(&self, write: impl FnOnce(Unstored) -> Result<(), StateError>) -> Result<(), StateError> {
        let _storing = lock(&self.0.storing);
        let stored = self.take_unstored().map_or(Ok(()), write);
        match &stored {
            Ok(()) => self.0.failures.clear(DiskPart::State),
            Err(error) => {
                // The collected changes are lost, so the next flush must write the whole state.
                self.state().dirty = Dirty::everything();
                if let Some(cause) = error.disk_error() {
                    self.0.failures.report(DiskPart::State, self.0.store.dir(), &cause);
                }
            }
        }
        stored
    }

    fn take_unstored(&self) -> Option<Unstored> {
        let mut state = self.state();
        if !state.dirty.is_everything() && state.stored == state.applied {
            return None;
        }
        state.stored = state.applied;
        if state.dirty.is_everything() || self.0.store.needs_whole() {
            state.dirty = Dirty::default();
            return Some(Unstored::Everything(state.header(), state.registry.snapshot()));
        }
        let State { registry, dirty, .. } = &mut *state;
        let mut update = dirty.take(registry);
        update.header = state.header();
        Some(Unstored::Changes(update))
    }

    fn write(&self, unstored: &Unstored) -> Result<(), StateError> {
        match unstored {
            Unstored::Everything(header, snapshot) => self.0.store.replace(header, snapshot),
            Unstored::Changes(update) => self.0.store.write(update),
        }
    }

    /// Like [`StateMachine::flush`], but also syncs the files so that the state survives power loss.
    pub fn store_durably(&self) -> Result<(), StateError> {
        self.store()?;
        self.0.store.sync()
    }
}
