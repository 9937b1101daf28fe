//! The state derived from the log: the registry and its bookkeeping.

use std::cmp::Ordering;
use std::{fmt, io};

use prost::Message;
use rs_registry_core::encoding::message::{Membership, StateHeader, StoredMembership};
use rs_registry_core::encoding::{DecodeError, EncodedBatch, encode_header, message};
use rs_registry_core::registry::Registry;
use rs_registry_core::view::View;
use xxhash_rust::xxh3::xxh3_64;

use super::checkpoints::{Checkpoint, Checkpoints};
use super::delta_horizon::DeltaHorizon;
use super::flush::DirtySet;
use crate::history::AppliedPosition;
use crate::storage::{SnapshotDir, SnapshotError, SnapshotFile, StoredState};

pub(crate) struct MachineState {
    pub(crate) registry: Registry,
    pub(crate) applied: Option<LogPosition>,
    /// Stored only on behalf of Raft; nothing else in the state depends on it.
    pub(crate) membership: StoredMembership,
    pub(crate) visible_index: u64,
    pub(crate) delta_horizon: DeltaHorizon,
    pub(crate) dirty: DirtySet,
    /// The position of the last flush. Meaningless while everything is dirty.
    pub(crate) stored: Option<LogPosition>,
    pub(crate) checkpoints: Checkpoints,
}

impl MachineState {
    pub(crate) fn empty() -> Self {
        Self {
            registry: Registry::default(),
            applied: None,
            membership: StoredMembership { log_id: None, membership: Some(Membership::default()) },
            visible_index: 0,
            delta_horizon: DeltaHorizon::default(),
            dirty: DirtySet::all_dirty(),
            stored: None,
            checkpoints: Checkpoints::default(),
        }
    }

    pub(crate) fn from_stored((header, snapshot): StoredState) -> Result<Self, SnapshotError> {
        let registry = Registry::from_snapshot(snapshot)?;
        let mut state = Self {
            registry,
            delta_horizon: DeltaHorizon::from_header(&header),
            applied: header.applied.map(LogPosition::from),
            membership: validate_membership(header.membership)?,
            visible_index: header.visible_index,
            dirty: DirtySet::all_dirty(),
            stored: None,
            checkpoints: Checkpoints::default(),
        };
        state.checkpoint_if_due();
        Ok(state)
    }

    /// Adds a checkpoint if one is due.
    pub(crate) fn checkpoint_if_due(&mut self) {
        if Checkpoints::is_due_at(self.applied_index())
            && let Some(checkpoint) = self.checkpoint()
        {
            self.checkpoints.add(checkpoint);
        }
    }

    /// The hash at the applied index. Hashing the header suffices, because it includes the records' hash.
    pub(crate) fn checkpoint(&self) -> Option<Checkpoint> {
        let LogPosition { term, index } = self.applied.filter(|applied| applied.index > 0)?;
        Some(Checkpoint { index, term, hash: xxh3_64(&self.replicated_header().encode_to_vec()) })
    }

    pub(crate) fn applied_index(&self) -> u64 {
        self.applied.map_or(0, |applied| applied.index)
    }

    pub(super) fn history_position(&self) -> AppliedPosition {
        AppliedPosition { index: self.applied_index(), at_ms: self.registry.now_ms() }
    }

    pub(crate) fn header(&self) -> StateHeader {
        StateHeader { delta_horizon: Some(self.delta_horizon.to_message()), ..self.replicated_header() }
    }

    fn replicated_header(&self) -> StateHeader {
        StateHeader {
            applied: self.applied.map(Into::into),
            membership: Some(self.membership.clone()),
            visible_index: self.visible_index,
            ..encode_header(&self.registry)
        }
    }
}

/// Checks that the membership has the address of every voter.
fn validate_membership(stored: Option<StoredMembership>) -> Result<StoredMembership, DecodeError> {
    let stored = stored.ok_or(DecodeError::Missing("a membership"))?;
    let membership = stored.membership.as_ref().ok_or(DecodeError::Missing("a membership"))?;
    let mut voters = membership.voters.iter().flat_map(|set| &set.node_ids);
    if voters.any(|id| !membership.nodes.contains_key(id)) {
        return Err(DecodeError::Missing("the address of a voter"));
    }
    Ok(stored)
}

/// Loads the persisted state, or returns `None` if its records are inconsistent.
pub(crate) fn load_if_consistent(stored: StoredState) -> Option<MachineState> {
    match MachineState::from_stored(stored) {
        Ok(state) => Some(MachineState { dirty: DirtySet::default(), stored: state.applied, ..state }),
        Err(error) => {
            tracing::warn!(%error, "stored state is inconsistent; rebuilding it from the snapshot and log");
            None
        }
    }
}

/// A snapshot that is known to be installable: its checksum, its records and its state hash are all valid.
pub struct LoadedSnapshot {
    pub(super) file: SnapshotFile,
    pub(super) state: Box<MachineState>,
}

impl LoadedSnapshot {
    /// Reads and verifies the whole file. Blocks.
    ///
    /// The `current` state stays in memory until this one is installed, so they share their identical documents.
    pub fn load(file: SnapshotFile, current: &View) -> Result<Self, SnapshotError> {
        let stored = file.read_with(|key, registration| {
            let listed = current.application(&key.app).and_then(|app| app.instance(key.id.as_str()));
            if let Some(listed) = listed
                && listed.registration().instance == registration.instance
            {
                registration.instance = listed.registration().instance.clone();
            }
        })?;
        let state = Box::new(MachineState::from_stored(stored)?);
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

/// The term and index of a log entry. Of two logs, the one that ends with the greater position is more up to date.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogPosition {
    pub term: u64,
    pub index: u64,
}

impl LogPosition {
    /// Whether the two positions cannot belong to the same log, given that terms never decrease.
    pub fn contradicts(self, other: Self) -> bool {
        match self.index.cmp(&other.index) {
            Ordering::Less => self.term > other.term,
            Ordering::Equal => self.term != other.term,
            Ordering::Greater => self.term < other.term,
        }
    }
}

/// The content of a committed log entry.
#[derive(Debug)]
pub enum EntryContent<'e> {
    /// The empty entry that a new leader appends to commit the entries of earlier terms.
    Blank,
    Commands(&'e EncodedBatch),
    /// A membership change. The state machine only stores it on behalf of Raft.
    Membership(message::Membership),
}

impl From<message::LogId> for LogPosition {
    fn from(message::LogId { term, index }: message::LogId) -> Self {
        Self { term, index }
    }
}

impl From<LogPosition> for message::LogId {
    fn from(LogPosition { term, index }: LogPosition) -> Self {
        Self { term, index }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_positions_that_cannot_share_a_log() {
        let committed = LogPosition { term: 3, index: 10 };
        let contradicts = |(term, index)| LogPosition { term, index }.contradicts(committed);
        assert_eq!([(2, 9), (3, 9), (3, 10), (3, 11), (4, 11)].map(contradicts), [false; 5]);
        assert_eq!([(4, 9), (2, 10), (4, 10), (2, 11)].map(contradicts), [true; 4]);
    }
}
