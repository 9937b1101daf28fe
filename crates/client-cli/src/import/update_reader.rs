//! Performs the reads that held updates require. They run in the background, so renewals never wait for them.

use std::collections::BTreeMap;
use std::time::Duration;

use rs_registry_core::eureka::MAX_OUTGOING_ITEMS;
use rs_registry_core::registry::InstanceKey;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::merge::{HeldUpdate, ImportReconciler, RequiredReads};
use super::source::{ImportSource, SourceError, read_each};
use super::writer::{BatchWriter, WriteError};

/// Bounds each side's reads for one batch, and so the age of the first result.
const UPDATE_READS_TIMEOUT: Duration = Duration::from_secs(2);

/// Delay after a batch with a failed read.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Cycles through the updates that require the same reads, one batch at a time.
#[derive(Debug)]
pub(super) struct UpdateReader {
    reads: RequiredReads,
    /// The last key of the previous batch.
    cursor: Option<InstanceKey>,
    batch: JoinSet<ReadBatch>,
    retry_at: Option<Instant>,
}

#[derive(Debug)]
pub(super) struct ReadBatch {
    pub updates: Vec<HeldUpdate>,
    pub first_failure: Option<FailedRead>,
}

#[derive(Debug)]
pub(super) struct FailedRead {
    pub key: InstanceKey,
    /// The index of the source, or `None` for the cluster.
    pub source: Option<usize>,
    pub reason: ReadError,
}

/// Why an instance was not read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error("no response within {} s", UPDATE_READS_TIMEOUT.as_secs())]
    TimedOut,
    #[error(transparent)]
    Source(SourceError),
    #[error(transparent)]
    Cluster(WriteError),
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
            let source_failure = match reads {
                RequiredReads::BothSides => read_sources(&mut updates, &sources).await,
                RequiredReads::Cluster => None,
            };
            let cluster_failure = read_cluster(&mut updates, &writer).await;
            ReadBatch { updates, first_failure: source_failure.or(cluster_failure) }
        });
    }

    /// If a batch's task has panicked, its updates are read again in the next cycle.
    pub(super) fn take_finished(&mut self) -> Option<ReadBatch> {
        let batch = self.batch.try_join_next()?.ok()?;
        self.retry_at = batch.first_failure.is_some().then(|| Instant::now() + RETRY_DELAY);
        Some(batch)
    }
}

/// Returns the first failure.
async fn read_sources(updates: &mut [HeldUpdate], sources: &[ImportSource]) -> Option<FailedRead> {
    let source_of: BTreeMap<InstanceKey, usize> =
        updates.iter().map(|update| (update.key.clone(), update.source)).collect();
    let read = |key: InstanceKey| {
        let source = &sources[source_of[&key]];
        async move { source.read_instance(&key).await.map_err(ReadError::Source) }
    };
    let mut results = read_each(source_of.keys().cloned().collect(), UPDATE_READS_TIMEOUT, read).await;
    let mut first_failure = None;
    for update in updates {
        match results.remove(&update.key).unwrap_or(Err(ReadError::TimedOut)) {
            Ok(copy) => update.uncached = Some(copy),
            Err(reason) => {
                let source = Some(update.source);
                first_failure.get_or_insert(FailedRead { key: update.key.clone(), source, reason });
            }
        }
    }
    first_failure
}

/// Returns the first failure.
async fn read_cluster(updates: &mut [HeldUpdate], writer: &BatchWriter) -> Option<FailedRead> {
    let keys = updates.iter().map(|update| update.key.clone()).collect();
    let read = |key: InstanceKey| async move { writer.read_instance(&key).await.map_err(ReadError::Cluster) };
    let mut results = read_each(keys, UPDATE_READS_TIMEOUT, read).await;
    let mut first_failure = None;
    for update in updates {
        match results.remove(&update.key).unwrap_or(Err(ReadError::TimedOut)) {
            Ok(copy) => update.cluster = Some(copy),
            Err(reason) => {
                first_failure.get_or_insert(FailedRead { key: update.key.clone(), source: None, reason });
            }
        }
    }
    first_failure
}
