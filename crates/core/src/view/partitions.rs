//! A persistent map whose entries are encoded in partitions, so that a change re-encodes a bounded number of them.
//!
//! Each partition is a range of keys with its own cached fragments. Clones of the map share the partitions, and a change
//! replaces only the one that contains it. A fragment also depends on whether it is the first or the last. That changes
//! only in a split or a merge, which replaces the partitions involved.

use std::iter::once;
use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;

use super::fragments::{FragmentCache, FragmentKind};
use super::page::PageEncoding;
use crate::eureka::PartPosition;

/// Encoding and compressing this many instances takes about a millisecond. Shorter partitions compress less well.
pub(super) const MAX_PARTITION_LEN: usize = 256;
/// A shorter partition is merged with a neighbor, if it has one.
const MIN_PARTITION_LEN: usize = 32;

#[derive(Debug, Clone)]
pub(super) struct PartitionedMap<K: Ord, V> {
    entries: OrdMap<K, V>,
    /// Inline, so that a small map allocates nothing for its partition. A clone shares the fragments that exist by then.
    first: PartitionState,
    /// By their inclusive lower bounds, whose entries may have been removed since.
    others: OrdMap<K, Arc<PartitionState>>,
}

#[derive(Debug, Clone, Default)]
struct PartitionState {
    len: usize,
    fragments: FragmentCache,
}

/// A run of adjacent entries.
pub(super) struct Partition<'m, K, V> {
    map: &'m OrdMap<K, V>,
    start: Option<&'m K>,
    state: &'m PartitionState,
    pub(super) position: PartPosition,
}

impl<K: Ord + Clone, V: Clone> PartitionedMap<K, V> {
    pub(super) fn new() -> Self {
        Self { entries: OrdMap::new(), first: PartitionState::default(), others: OrdMap::new() }
    }

    pub(super) fn entries(&self) -> &OrdMap<K, V> {
        &self.entries
    }

    /// Returns the value that it replaces.
    pub(super) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let (start, len) = self.find_partition(&key);
        let previous = self.entries.insert(key, value);
        self.replace_partition(start, len + usize::from(previous.is_none()));
        previous
    }

    pub(super) fn remove(&mut self, key: &K) -> Option<V> {
        let previous = self.entries.remove(key)?;
        let (start, len) = self.find_partition(key);
        self.replace_partition(start, len - 1);
        Some(previous)
    }

    /// The partitions, in key order.
    pub(super) fn partitions(&self) -> impl Iterator<Item = Partition<'_, K, V>> {
        let others = self.others.iter().map(|(start, state)| (Some(start), &**state));
        once((None, &self.first)).chain(others).enumerate().map(|(number, (start, state))| {
            let position = PartPosition { is_first: number == 0, is_last: number == self.others.len() };
            Partition { map: &self.entries, start, state, position }
        })
    }

    pub(super) fn is_cached(&self, kind: FragmentKind, encoding: PageEncoding) -> bool {
        self.partitions().all(|partition| partition.fragments().is_cached(kind, encoding))
    }

    /// Stops sharing fragments with the other clones.
    pub(super) fn clear_fragments(&mut self) {
        self.store_partition(None, self.first.len);
        for (start, state) in &self.others.clone() {
            self.store_partition(Some(start.clone()), state.len);
        }
    }

    /// The lower bound and the length of the partition whose range contains `key`.
    fn find_partition(&self, key: &K) -> (Option<K>, usize) {
        match self.others.get_prev(key) {
            Some((start, state)) => (Some(start.clone()), state.len),
            None => (None, self.first.len),
        }
    }

    /// Drops the fragments of a partition that has changed, and keeps its length within the limits.
    fn replace_partition(&mut self, start: Option<K>, len: usize) {
        let (start, len) = if len < MIN_PARTITION_LEN { self.merge(start, len) } else { (start, len) };
        if len <= MAX_PARTITION_LEN {
            return self.store_partition(start, len);
        }
        let half = len / 2;
        let (middle, _) = from(&self.entries, start.as_ref()).nth(half).expect("the lengths are exact");
        self.store_partition(Some(middle.clone()), len - half);
        self.store_partition(start, half);
    }

    /// Removes the boundary between a partition and its neighbor, and returns the combined partition.
    fn merge(&mut self, start: Option<K>, len: usize) -> (Option<K>, usize) {
        if let Some(start) = start {
            self.others.remove(&start);
            let (previous_start, previous_len) = self.find_partition(&start);
            return (previous_start, previous_len + len);
        }
        let Some((next_start, next)) = self.others.get_min().cloned() else { return (None, len) };
        self.others.remove(&next_start);
        (None, len + next.len)
    }

    fn store_partition(&mut self, start: Option<K>, len: usize) {
        let state = PartitionState { len, fragments: FragmentCache::default() };
        match start {
            Some(start) => drop(self.others.insert(start, Arc::new(state))),
            None => self.first = state,
        }
    }
}

impl<'m, K: Ord, V> Partition<'m, K, V> {
    pub(super) fn entries(&self) -> impl Iterator<Item = (&'m K, &'m V)> + use<'m, K, V> {
        from(self.map, self.start).take(self.state.len)
    }

    pub(super) fn fragments(&self) -> &'m FragmentCache {
        &self.state.fragments
    }
}

fn from<'m, K: Ord, V>(map: &'m OrdMap<K, V>, start: Option<&'m K>) -> impl Iterator<Item = (&'m K, &'m V)> {
    map.range::<_, K>((start.map_or(Bound::Unbounded, Bound::Included), Bound::Unbounded))
}
