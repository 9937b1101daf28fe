//! The delta: recent changes that clients fetch instead of the full registry.
//!
//! It is part of the replicated state, so every node serves the same delta, even after a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use foldhash::HashMap;

use super::lease::Registration;
use super::name::InstanceKey;

/// How long a change stays in the delta, in log time (Eureka's `retentionTimeInMSInDeltaQueue`).
pub const DELTA_RETENTION_MS: i64 = 180_000;

/// Maximum number of delta entries. A client that misses more sees a hash mismatch and fetches the full
/// registry, which by then is the smaller response.
pub const DELTA_MAX_ENTRIES: usize = 20_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeltaEntry {
    pub at_ms: i64,
    pub key: InstanceKey,
    /// The final registration of a removed instance. `None` for a registered instance, whose current
    /// registration is served instead.
    pub deleted: Option<Arc<Registration>>,
}

/// The latest change to each instance, oldest first.
#[derive(Debug, Clone, Default)]
pub struct Delta {
    entries: BTreeMap<u64, HashedDeltaEntry>,
    /// Never iterate over this: the order differs between nodes.
    sequences: HashMap<InstanceKey, u64>,
}

/// An entry and its contribution to the state hash, which is subtracted when the entry is dropped.
#[derive(Debug, Clone)]
struct HashedDeltaEntry {
    entry: DeltaEntry,
    hash: u64,
}

#[derive(Debug)]
pub(super) struct DroppedDeltaEntry {
    pub(super) seq: u64,
    pub(super) key: InstanceKey,
    pub(super) hash: u64,
}

impl Delta {
    pub fn entries(&self) -> impl ExactSizeIterator<Item = (u64, &DeltaEntry)> {
        self.entries.iter().map(|(seq, hashed)| (*seq, &hashed.entry))
    }

    /// The final registration of an instance whose removal is still in the delta.
    pub fn deleted(&self, key: &InstanceKey) -> Option<&Registration> {
        self.entries.get(self.sequences.get(key)?)?.entry.deleted.as_deref()
    }

    /// The entries with the given sequences, skipping those no longer in the delta.
    pub fn select(&self, sequences: &BTreeSet<u64>) -> Vec<(u64, DeltaEntry)> {
        let entry = |seq: &u64| self.entries.get(seq).map(|hashed| (*seq, hashed.entry.clone()));
        sequences.iter().filter_map(entry).collect()
    }

    /// Adds an entry with its state hash contribution, and returns the entry that it supersedes.
    pub(super) fn add(&mut self, seq: u64, entry: DeltaEntry, hash: u64) -> Option<DroppedDeltaEntry> {
        let previous_seq = self.sequences.insert(entry.key.clone(), seq);
        let replaced =
            previous_seq.and_then(|seq| self.entries.remove(&seq).map(|hashed| hashed.into_dropped(seq)));
        self.entries.insert(seq, HashedDeltaEntry { entry, hash });
        replaced
    }

    /// Removes the oldest entry if it predates `horizon_ms` or the delta is over capacity.
    pub(super) fn pop_expired(&mut self, horizon_ms: i64) -> Option<DroppedDeltaEntry> {
        let too_many = self.entries.len() > DELTA_MAX_ENTRIES;
        let oldest = self.entries.first_entry()?;
        if oldest.get().entry.at_ms >= horizon_ms && !too_many {
            return None;
        }
        let (seq, hashed) = oldest.remove_entry();
        self.sequences.remove(&hashed.entry.key);
        Some(hashed.into_dropped(seq))
    }
}

impl HashedDeltaEntry {
    fn into_dropped(self, seq: u64) -> DroppedDeltaEntry {
        DroppedDeltaEntry { seq, key: self.entry.key, hash: self.hash }
    }
}
