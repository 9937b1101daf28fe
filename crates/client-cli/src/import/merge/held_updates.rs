//! Holds back the update of an imported instance until the overrides that it depends on have been read. Either side
//! may have a new one that neither the last comparison nor a cached listing shows. The lease is renewed meanwhile.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Instant;

use rs_registry_core::registry::{InstanceKey, Status};

use super::ImportReconciler;
use crate::import::source::{CACHE_DELAY, SourceInstance};
use crate::import::writer::ImportTask;

/// What must be read before an update is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequiredReads {
    Cluster,
    /// The update removes an override that keeps traffic away from the instance.
    BothSides,
}

#[derive(Debug, Default)]
pub(super) struct HeldUpdates {
    cluster: BTreeSet<InstanceKey>,
    both_sides: BTreeSet<InstanceKey>,
}

impl HeldUpdates {
    pub(super) fn insert(&mut self, key: &InstanceKey, reads: RequiredReads) {
        match reads {
            RequiredReads::Cluster => self.cluster.insert(key.clone()),
            RequiredReads::BothSides => self.both_sides.insert(key.clone()),
        };
    }

    pub(super) fn remove(&mut self, key: &InstanceKey) {
        self.cluster.remove(key);
        self.both_sides.remove(key);
    }

    fn keys(&self, reads: RequiredReads) -> &BTreeSet<InstanceKey> {
        match reads {
            RequiredReads::Cluster => &self.cluster,
            RequiredReads::BothSides => &self.both_sides,
        }
    }
}

#[derive(Debug)]
pub(crate) struct HeldUpdate {
    pub key: InstanceKey,
    /// The index of the source that lists it.
    pub source: usize,
    listed: Arc<SourceInstance>,
    /// The cluster's copy, once it has been read.
    pub cluster: Option<Arc<SourceInstance>>,
    /// The source's uncached copy, once it has been read.
    pub uncached: Option<Arc<SourceInstance>>,
}

/// When each side last returned a listing. A late enough one replaces a failed read of the single instance.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ListingTimes {
    pub cluster: Option<Instant>,
    pub source: Instant,
}

impl ImportReconciler {
    /// The updates that require these reads, ordered by key.
    pub(crate) fn held_updates(
        &self,
        reads: RequiredReads,
        after: Option<&InstanceKey>,
    ) -> impl Iterator<Item = HeldUpdate> {
        let range = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        self.held.keys(reads).range(range).filter_map(|key| {
            let entry = self.entries.get(key)?;
            Some(HeldUpdate {
                key: key.clone(),
                source: entry.newest_claim()?.source,
                listed: entry.newest()?.clone(),
                cluster: None,
                uncached: None,
            })
        })
    }

    /// Returns the task for an update if enough has been read. The update stays held until a result is recorded, so
    /// a failed write is not retried without new reads.
    pub(crate) fn confirm_update(
        &mut self,
        update: &HeldUpdate,
        listed_at: ListingTimes,
        now: Instant,
    ) -> Option<ImportTask> {
        let key = &update.key;
        if !self.listed(key)?.is_equivalent(&update.listed) {
            return None;
        }
        if let Some(cluster) = &update.cluster {
            self.observe_override(key, Some(cluster));
        }
        if let Some(uncached) = &update.uncached
            && uncached.overridden().is_some()
            && uncached.last_dirty_ms() >= update.listed.last_dirty_ms()
        {
            self.entries.get_mut(key)?.uncached = Some(uncached.clone());
        }
        self.refresh(key);
        let requires_source = self.held.both_sides.contains(key);
        if !requires_source && !self.held.cluster.contains(key) {
            return None;
        }
        let held_since = *self.entries.get_mut(key)?.held_since.get_or_insert(now);
        let is_cluster_known =
            update.cluster.is_some() || listed_at.cluster.is_some_and(|at| at > held_since);
        let is_source_known = update.uncached.is_some()
            || (listed_at.source >= held_since + CACHE_DELAY && !self.is_stale(update.source, key));
        if is_cluster_known && (is_source_known || !requires_source) { self.change(key) } else { None }
    }

    pub(super) fn required_reads(&self, key: &InstanceKey) -> RequiredReads {
        let observed = self.entries.get(key).and_then(|entry| entry.observed_override);
        let blocks_traffic = observed.is_some_and(|observed| observed.status != Status::Up);
        if blocks_traffic && self.change(key).is_some_and(|task| task.removes_override()) {
            RequiredReads::BothSides
        } else {
            RequiredReads::Cluster
        }
    }
}
