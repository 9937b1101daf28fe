//! The state derived from the log: the registry and its bookkeeping.

use prost::Message;
use rs_registry_core::encoding::message::{Membership, StateHeader, StoredMembership};
use rs_registry_core::encoding::{
    DecodeError, encode_cluster_ids, encode_legacy_alert, encode_peer_progress, encode_self_preservation,
};
use rs_registry_core::registry::Registry;
use xxhash_rust::xxh3::xxh3_64;

use super::checkpoints::{Checkpoint, Checkpoints};
use super::dirty::DirtySet;
use super::position::LogPosition;
use crate::storage::{SnapshotError, StoredState};

pub(crate) struct MachineState {
    pub(crate) registry: Registry,
    pub(crate) applied: Option<LogPosition>,
    /// Stored only on behalf of Raft; nothing else in the state depends on it.
    pub(crate) membership: StoredMembership,
    pub(crate) visible_index: u64,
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
            dirty: DirtySet::all_dirty(),
            stored: None,
            checkpoints: Checkpoints::default(),
        }
    }

    pub(crate) fn from_stored((header, snapshot): StoredState) -> Result<Self, SnapshotError> {
        let registry = Registry::from_snapshot(snapshot)?;
        let mut state = Self {
            registry,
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
        Some(Checkpoint { index, term, hash: xxh3_64(&self.header().encode_to_vec()) })
    }

    pub(crate) fn applied_index(&self) -> u64 {
        self.applied.map_or(0, |applied| applied.index)
    }

    pub(crate) fn header(&self) -> StateHeader {
        StateHeader {
            applied: self.applied.map(Into::into),
            membership: Some(self.membership.clone()),
            now_ms: self.registry.now_ms(),
            sequence: self.registry.sequence(),
            state_hash: self.registry.state_hash().value(),
            registrations: self.registry.instance_count() as u64,
            delta_entries: self.registry.delta().entries().len() as u64,
            visible_index: self.visible_index,
            self_preservation: self.registry.self_preservation().map(encode_self_preservation).collect(),
            peer_progress: encode_peer_progress(self.registry.peer_progress()),
            format: self.registry.format().to_stored(),
            cluster_ids: encode_cluster_ids(self.registry.cluster_ids()),
            kept_overrides: self.registry.operator_overrides().len() as u64,
            health_records: self.registry.stored_health().record_count() as u64,
            turnovers: self.registry.churn_by_app().len() as u64,
            known_troubles: self.registry.legacy_alerts().map(encode_legacy_alert).collect(),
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
