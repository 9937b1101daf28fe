//! Loads the state from a snapshot file.

use std::{fmt, io};

use super::position::LogPosition;
use super::state::MachineState;
use crate::storage::{SnapshotDir, SnapshotError, SnapshotFile};

/// A snapshot that is known to be installable: its checksum, its records and its state hash are all valid.
pub struct LoadedSnapshot {
    pub(super) file: SnapshotFile,
    pub(super) state: Box<MachineState>,
}

impl LoadedSnapshot {
    /// Reads and verifies the whole file. Blocks.
    pub fn load(file: SnapshotFile) -> Result<Self, SnapshotError> {
        let state = Box::new(MachineState::from_stored(file.read()?)?);
        Ok(Self { file, state })
    }

    /// The last log entry that the snapshot covers.
    pub fn position(&self) -> Option<LogPosition> {
        self.state.applied
    }
}

impl fmt::Debug for LoadedSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LoadedSnapshot").field("position", &self.position()).finish_non_exhaustive()
    }
}

/// The newer of the stored state and the current snapshot. A snapshot that fails to load is moved aside.
pub(super) fn newest_state(
    stored: Option<MachineState>,
    snapshots: &SnapshotDir,
) -> io::Result<MachineState> {
    let stored = stored.filter(|state| state.applied.is_some());
    if let Some(file) = snapshots.current()? {
        let covered = file.header()?.applied.map_or(0, |applied| applied.index);
        if stored.as_ref().is_none_or(|state| state.applied_index() < covered) {
            match file.read().and_then(MachineState::from_stored) {
                Ok(state) => return Ok(state),
                Err(error) if error.is_corruption() => snapshots.discard_current(&error)?,
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(stored.unwrap_or_else(MachineState::empty))
}
