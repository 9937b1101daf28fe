//! Compares the two sides of a migration for the instances that the import does not renew. It has no I/O and no clock.
//!
//! The side that receives an instance's own heartbeats owns it. The cluster enforces that by rejecting imports of its
//! clients' instances. This module finds what happens to such an instance on Eureka:
//!
//! - It returns there. The evidence is a newer registration, or a heartbeat that the cluster cannot have forwarded.
//! - Its override changes there. The evidence is that both sides agreed, and only Eureka has changed since.
//!
//! Eureka's listings are cached, so overrides and heartbeats count only if they come from an uncached read of the single
//! instance. A difference without such evidence is reported, and left alone.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rs_registry_core::eureka::StatusCounts;
use rs_registry_core::registry::{InstanceKey, Status};

use super::compare::StatusConflict;
use super::merge::ImportReconciler;
use super::source::{CACHE_DELAY, SourceInstance, SourceListing};
use super::writer::{ImportStep, ImportTask};

/// Limits the single-instance requests to Eureka in one pass.
const MAX_READS_PER_PASS: usize = 500;
/// The leader retries a change to a reachable Eureka server within this time.
const REPLICATION_DELAY: Duration = Duration::from_secs(10);
/// Replication and the import settle an ordinary change within this time.
const REPORT_DELAY: Duration = Duration::from_secs(45);

#[derive(Debug, Default)]
pub(super) struct SideComparison {
    instances: BTreeMap<InstanceKey, TrackedInstance>,
}

#[derive(Debug, Default)]
struct TrackedInstance {
    /// The cluster's copy, and since when it has been unchanged.
    cluster: Option<(Arc<SourceInstance>, Instant)>,
    /// The `lastDirtyTimestamp` of the cluster's latest copy, also after its removal.
    cluster_dirty_ms: Option<i64>,
    /// Eureka's copy when it agreed with the cluster's current one.
    agreed: Option<Arc<SourceInstance>>,
    /// Eureka's renewal time, as read after the cluster's lease was removed.
    orphan_renewed_ms: Option<i64>,
    /// Whether a whole pass has completed since that removal.
    is_orphan: bool,
    read_at: Option<Instant>,
    differs_since: Option<Instant>,
    is_reported: bool,
}

/// What one pass has found.
#[derive(Debug, Default)]
pub(super) struct Corrections {
    /// To be written as a replicating Eureka server would.
    pub overrides: Vec<ImportTask>,
    pub conflicts: Vec<StatusConflict>,
}

impl SideComparison {
    /// Applies the cluster's full registry or delta. Returns `false` if changes were missed.
    pub(super) fn observe_cluster(&mut self, listing: SourceListing, is_full: bool, now: Instant) -> bool {
        let listed: BTreeMap<InstanceKey, Arc<SourceInstance>> = listing.listed.into_iter().collect();
        let mut removed = listing.deleted;
        if is_full {
            removed.extend(self.instances.keys().filter(|key| !listed.contains_key(key)).cloned());
        }
        for key in removed {
            if let Some(tracked) = self.instances.get_mut(&key).filter(|tracked| tracked.cluster.is_some()) {
                *tracked =
                    TrackedInstance { cluster_dirty_ms: tracked.cluster_dirty_ms, ..Default::default() };
            }
        }
        for (key, copy) in listed {
            let tracked = self.instances.entry(key).or_default();
            let is_unchanged = tracked.cluster.as_ref().is_some_and(|(previous, _)| {
                previous.is_equivalent(&copy)
                    && previous.registration.last_updated_ms == copy.registration.last_updated_ms
            });
            if !is_unchanged {
                *tracked = TrackedInstance {
                    cluster_dirty_ms: Some(copy.last_dirty_ms()),
                    cluster: Some((copy, now)),
                    differs_since: tracked.differs_since,
                    is_reported: tracked.is_reported,
                    ..Default::default()
                };
            }
        }
        let copies = self.instances.values().filter_map(|tracked| tracked.cluster.as_ref());
        let counts: StatusCounts = copies.map(|(copy, _)| copy.status()).collect();
        is_full || listing.counts == Some(counts)
    }

    /// Selects the instances to read from Eureka without its cache, least recently read first.
    pub(super) fn select_reads(&mut self, reconciler: &ImportReconciler, now: Instant) -> Vec<InstanceKey> {
        let mut selected: Vec<_> = self
            .instances
            .iter_mut()
            .filter(|(key, tracked)| tracked.needs_read(key, reconciler, now))
            .collect();
        selected.sort_by_key(|(_, tracked)| tracked.read_at);
        selected.truncate(MAX_READS_PER_PASS);
        selected.iter_mut().for_each(|(_, tracked)| tracked.read_at = Some(now));
        selected.into_iter().map(|(key, _)| key.clone()).collect()
    }

    /// `uncached` must have been read before the cluster was last observed.
    pub(super) fn reconcile(
        &mut self,
        reconciler: &mut ImportReconciler,
        uncached: &BTreeMap<InstanceKey, Arc<SourceInstance>>,
        now: Instant,
    ) -> Corrections {
        for key in reconciler.owned_elsewhere() {
            self.instances.entry(key.clone()).or_default();
        }
        self.instances.retain(|key, tracked| tracked.cluster.is_some() || reconciler.is_owned_elsewhere(key));
        let mut corrections = Corrections::default();
        for (key, tracked) in &mut self.instances {
            reconciler.observe_override(key, tracked.cluster.as_ref().map(|(copy, _)| copy.as_ref()));
            let eureka = uncached.get(key);
            if reconciler.is_owned_elsewhere(key) && tracked.has_returned(reconciler.listed(key), eureka) {
                reconciler.retry(key);
            }
            if let Some(eureka) = eureka {
                tracked.compare_status(key, eureka, now, &mut corrections);
                if let Some((cluster, _)) = &tracked.cluster
                    && tracked.differs_since.is_some_and(|since| now >= since + REPLICATION_DELAY)
                {
                    reconciler.resume_override(key, cluster, eureka);
                }
            }
        }
        corrections
    }
}

impl TrackedInstance {
    fn needs_read(&self, key: &InstanceKey, reconciler: &ImportReconciler, now: Instant) -> bool {
        let Some((cluster, since)) = &self.cluster else { return true };
        let Some(listed) = reconciler.listed(key) else { return now < *since + CACHE_DELAY };
        let version = |copy: &SourceInstance| (copy.last_dirty_ms(), copy.status(), copy.overridden());
        let may_differ = self.differs_since.is_some() || version(listed) != version(cluster);
        may_differ
            || (reconciler.is_owned_elsewhere(key)
                && (self.agreed.is_none() || cluster.overridden().is_some()))
    }

    /// Eureka lists a dead instance for longer than the cluster does, so being listed there is not enough.
    fn has_returned(
        &mut self,
        listed: Option<&SourceInstance>,
        uncached: Option<&Arc<SourceInstance>>,
    ) -> bool {
        let mut has_renewed = false;
        if self.is_orphan
            && let Some(eureka) = uncached
        {
            let renewed_ms = eureka.registration.lease.renewed_ms;
            has_renewed =
                self.orphan_renewed_ms.replace(renewed_ms).is_some_and(|previous| previous < renewed_ms);
        }
        self.is_orphan = self.cluster.is_none();
        has_renewed
            || listed.zip(self.cluster_dirty_ms).is_some_and(|(listed, ms)| listed.last_dirty_ms() > ms)
    }

    fn compare_status(
        &mut self,
        key: &InstanceKey,
        eureka: &Arc<SourceInstance>,
        now: Instant,
        found: &mut Corrections,
    ) {
        let Some((cluster, _)) = &self.cluster else { return };
        let is_same_process = eureka.last_dirty_ms() == cluster.last_dirty_ms();
        let has_changed = self.agreed.take().is_some_and(|agreed| agreed.overridden() != eureka.overridden());
        if is_same_process && has_changed && eureka.overridden() != cluster.overridden() {
            // The cluster prefers the status that the client reported to the one in a removal.
            let restored =
                if eureka.status() == Status::Unknown { cluster.status() } else { eureka.status() };
            let step = eureka.overridden().map_or(ImportStep::RemoveStatus(restored), ImportStep::SetStatus);
            found.overrides.push(ImportTask { key: key.clone(), steps: vec![step] });
        } else if eureka.status() == cluster.status() {
            self.agreed = is_same_process.then(|| eureka.clone());
            self.differs_since = None;
            self.is_reported = false;
        } else if now >= *self.differs_since.get_or_insert(now) + REPORT_DELAY && !self.is_reported {
            self.is_reported = true;
            found.conflicts.push(StatusConflict {
                key: key.clone(),
                eureka: eureka.status(),
                cluster: cluster.status(),
            });
        }
    }
}
