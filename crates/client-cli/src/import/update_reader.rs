//! Performs the reads that held updates require. They run in the background, so renewals never wait for them.

use std::collections::BTreeMap;
use std::time::Duration;

use rs_registry_core::eureka::MAX_OUTGOING_ITEMS;
use rs_registry_core::registry::InstanceKey;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::merge::{HeldUpdate, ImportReconciler, RequiredReads};
use super::source::{ImportSource, read_each};
use super::writer::BatchWriter;

/// Bounds each side's reads for one batch, and so the age of the first result.
pub(super) const UPDATE_READS_TIMEOUT: Duration = Duration::from_secs(2);

/// Delay after a batch with a failed read.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Cycles through the updates that require the same reads, one batch at a time.
#[derive(Debug)]
pub(super) struct UpdateReader {
    reads: RequiredReads,
    /// The last key of the previous batch.
    cursor: Option<InstanceKey>,
    batch: JoinSet<Vec<HeldUpdate>>,
    retry_at: Option<Instant>,
}

pub(super) struct ReadBatch {
    pub updates: Vec<HeldUpdate>,
    pub first_failure: Option<FailedRead>,
}

pub(super) struct FailedRead {
    pub key: InstanceKey,
    /// The index of the source, or `None` for the cluster.
    pub source: Option<usize>,
}

impl UpdateReader {
    pub(super) fn new(reads: RequiredReads) -> Self {
        Self { reads, cursor: None, batch: JoinSet::new(), retry_at: None }
    }

    /// Starts the next batch, unless one is in progress.
    pub(super) fn start<'s>(
        &mut self,
        reconciler: &ImportReconciler,
        sources: impl Iterator<Item = &'s ImportSource>,
        writer: &BatchWriter,
    ) {
        if !self.batch.is_empty() || self.retry_at.is_some_and(|at| at > Instant::now()) {
            return;
        }
        let mut updates: Vec<HeldUpdate> =
            reconciler.held_updates(self.reads, self.cursor.as_ref()).take(MAX_OUTGOING_ITEMS).collect();
        self.cursor = updates.last().map(|update| update.key.clone());
        if updates.is_empty() {
            return;
        }
        let reads = self.reads;
        let sources: Vec<ImportSource> = sources.cloned().collect();
        let writer = writer.clone();
        self.batch.spawn(async move {
            if reads == RequiredReads::BothSides {
                read_sources(&mut updates, &sources).await;
            }
            read_cluster(&mut updates, &writer).await;
            updates
        });
    }

    /// If a batch's task has panicked, its updates are read again in the next cycle.
    pub(super) fn take_finished(&mut self) -> Option<ReadBatch> {
        let updates = self.batch.try_join_next()?.ok()?;
        let first_failure = updates.iter().find_map(|update| {
            let lacks_source = self.reads == RequiredReads::BothSides && update.uncached.is_none();
            (lacks_source || update.cluster.is_none()).then(|| FailedRead {
                key: update.key.clone(),
                source: lacks_source.then_some(update.source),
            })
        });
        self.retry_at = first_failure.is_some().then(|| Instant::now() + RETRY_DELAY);
        Some(ReadBatch { updates, first_failure })
    }
}

async fn read_sources(updates: &mut [HeldUpdate], sources: &[ImportSource]) {
    let source_of: BTreeMap<InstanceKey, usize> =
        updates.iter().map(|update| (update.key.clone(), update.source)).collect();
    let read = |key: InstanceKey| {
        let source = &sources[source_of[&key]];
        async move { source.read_instance(&key).await }
    };
    let mut copies = read_each(source_of.keys().cloned().collect(), UPDATE_READS_TIMEOUT, read).await;
    for update in updates {
        update.uncached = copies.remove(&update.key);
    }
}

async fn read_cluster(updates: &mut [HeldUpdate], writer: &BatchWriter) {
    let keys = updates.iter().map(|update| update.key.clone()).collect();
    let read = |key: InstanceKey| async move { writer.read_instance(&key).await };
    let mut copies = read_each(keys, UPDATE_READS_TIMEOUT, read).await;
    for update in updates {
        update.cluster = copies.remove(&update.key);
    }
}
