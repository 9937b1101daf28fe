//! A single import pass, and its statistics.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::join_all;
use rs_registry_core::eureka::MAX_OUTGOING_ITEMS;
use rs_registry_support::http_client::ServerUrl;
use serde::Serialize;
use tokio::time::Instant;

use super::merge::{ImportReconciler, TaskOutcome};
use super::source::{Dump, Freshness, ImportSource, SkippedInstances, SourceError, SourceListing};
use super::writer::{BatchWriter, WriteError};

/// The data read from the sources, and the result of writing it.
#[derive(Debug)]
pub(crate) struct Import {
    pub(super) reconciler: ImportReconciler,
    /// In command-line order.
    pub sources: Vec<SourceOutcome>,
    /// Each dump's path and number of importable instances.
    pub dumps: Vec<(PathBuf, usize)>,
    pub instances: usize,
    pub applications: usize,
    pub skipped: SkippedInstances,
    pub stats: ImportStats,
    pub warnings: Vec<String>,
}

#[derive(Debug)]
pub(crate) struct SourceOutcome {
    pub url: ServerUrl,
    /// The number of importable instances.
    pub read: Result<usize, SourceError>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ImportError {
    #[error("none of the source servers could be read: {0}")]
    NoSource(String),
    #[error(transparent)]
    Nodes(#[from] WriteError),
    #[error("{done} of {all} instances were written; it is safe to run it again: {reason}")]
    Unfinished { done: usize, all: usize, reason: Box<WriteError> },
}

impl Import {
    /// Reads all sources concurrently, recording any that fail.
    /// Returns [`ImportError::NoSource`] if every source fails and there are no dumps.
    pub(crate) async fn read(
        sources: &[ImportSource],
        dumps: Vec<Dump>,
        freshness: Freshness,
    ) -> Result<Self, ImportError> {
        let now = Instant::now().into_std();
        let listings = join_all(sources.iter().map(|source| source.read(freshness))).await;
        let (mut reconciler, mut skipped) =
            (ImportReconciler::new(sources.len() + dumps.len()), SkippedInstances::default());
        let mut warnings = Vec::new();
        let mut add_listing = |index: usize, mut listing: SourceListing| {
            skipped.merge(std::mem::take(&mut listing.skipped));
            warnings.extend(listing.warning.take());
            let count = listing.listed.len();
            reconciler.apply_full(index, listing, false, now);
            count
        };
        let mut outcomes = Vec::new();
        for (source_index, (source, listing)) in sources.iter().zip(listings).enumerate() {
            let read = listing.map(|listing| add_listing(source_index, listing));
            outcomes.push(SourceOutcome { url: source.url().clone(), read });
        }
        let dumps = dumps.into_iter().zip(sources.len()..);
        let dumps: Vec<_> =
            dumps.map(|(dump, index)| (dump.path, add_listing(index, dump.reading))).collect();
        if dumps.is_empty() && outcomes.iter().all(|outcome| outcome.read.is_err()) {
            let reasons = outcomes.iter().filter_map(|outcome| outcome.read.as_ref().err());
            let reasons: Vec<String> = reasons.map(SourceError::to_string).collect();
            return Err(ImportError::NoSource(reasons.join("; ")));
        }
        let (instances, applications) = (reconciler.instance_count(), reconciler.application_count());
        let stats = ImportStats::default();
        Ok(Self { reconciler, sources: outcomes, dumps, instances, applications, skipped, stats, warnings })
    }

    /// Finds the instances that this cluster already has, so that they are only renewed.
    pub(crate) async fn compare(&mut self, writer: &BatchWriter) -> Result<(), WriteError> {
        for (key, listed) in writer.read(true).await?.listed {
            self.reconciler.record_existing(&key, Arc::clone(&listed));
        }
        Ok(())
    }

    /// For a continuous import, which settles these later. Call after [`Import::compare`].
    pub(crate) fn postpone_overrides(&mut self) {
        self.reconciler.postpone_overrides();
    }

    /// The number of instances that already match the sources. Valid after [`Import::compare`].
    pub(crate) fn existing_count(&self) -> usize {
        self.reconciler.existing_count()
    }

    /// Writes all instances, calling `progress` with the number completed.
    pub(crate) async fn write(
        &mut self,
        writer: &mut BatchWriter,
        mut progress: impl FnMut(usize),
    ) -> Result<(), ImportError> {
        while self.reconciler.pending_count() > 0 {
            let now = Instant::now().into_std();
            let tasks = self.reconciler.tasks(now, MAX_OUTGOING_ITEMS);
            let results = writer.write(&tasks).await.map_err(|reason| ImportError::Unfinished {
                done: self.instances - self.reconciler.pending_count(),
                all: self.instances,
                reason: Box::new(reason),
            })?;
            for (task, result) in tasks.iter().zip(&results) {
                let outcome = self.reconciler.record_result(task, &result.statuses, now);
                // Renewals occur only if the import outlasts a third of a lease, and are not counted.
                if outcome != TaskOutcome::Renewed {
                    self.stats.record(outcome);
                }
                if let TaskOutcome::Rejected(status) = outcome {
                    self.skipped
                        .add(task.key.to_string(), rejection_reason(status, result.reason.as_deref()));
                }
            }
            progress(self.instances.saturating_sub(self.reconciler.pending_count()));
        }
        Ok(())
    }
}

/// Explains why this cluster rejected an instance, using the node's reason if it sent one.
pub(super) fn rejection_reason(status: u16, reason: Option<&str>) -> String {
    if let Some(reason) = reason {
        return format!("the cluster returned {status}: {reason}");
    }
    match status {
        400 => "the cluster rejected its document as invalid (400)".to_owned(),
        413 => "its document exceeds the node's size limit (413); see --max-body-bytes".to_owned(),
        status => format!("the cluster returned {status}"),
    }
}

/// Instance counts by outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub(crate) struct ImportStats {
    pub registered: u64,
    /// The subset of `registered` that has an override.
    pub overridden: u64,
    /// Already registered with the same data.
    pub confirmed: u64,
    pub renewed: u64,
    pub cancelled: u64,
    /// Not modified, because their own clients maintain them in this cluster.
    pub owned_elsewhere: u64,
    /// Rejected by this cluster.
    pub rejected: u64,
    /// Writes that failed for a reason other than those counted in `rejected`.
    pub failed: u64,
    /// No longer renewed, because no reachable source lists them.
    pub abandoned: u64,
}

impl ImportStats {
    pub(crate) fn record(&mut self, outcome: TaskOutcome) {
        match outcome {
            TaskOutcome::Registered { overridden } => {
                self.registered += 1;
                self.overridden += u64::from(overridden);
            }
            TaskOutcome::Confirmed => self.confirmed += 1,
            TaskOutcome::Renewed => self.renewed += 1,
            TaskOutcome::Cancelled => self.cancelled += 1,
            TaskOutcome::OwnedElsewhere => self.owned_elsewhere += 1,
            TaskOutcome::Rejected(400 | 403 | 413) => self.rejected += 1,
            TaskOutcome::Rejected(_) => self.failed += 1,
            // Counted when it is registered again.
            TaskOutcome::NotFound => {}
        }
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        self.registered += other.registered;
        self.overridden += other.overridden;
        self.confirmed += other.confirmed;
        self.renewed += other.renewed;
        self.cancelled += other.cancelled;
        self.owned_elsewhere += other.owned_elsewhere;
        self.rejected += other.rejected;
        self.failed += other.failed;
        self.abandoned += other.abandoned;
    }

    /// Whether anything other than renewals happened.
    pub(crate) fn has_changes(&self) -> bool {
        let Self { registered, cancelled, owned_elsewhere, rejected, failed, abandoned, .. } = self;
        registered + cancelled + owned_elsewhere + rejected + failed + abandoned > 0
    }
}

impl fmt::Display for ImportStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = [
            (self.registered, "registered"),
            (self.overridden, "of them with an override"),
            (self.confirmed, "already present and renewed"),
            (self.cancelled, "cancelled"),
            (self.owned_elsewhere, "unchanged (maintained by their own clients)"),
            (self.rejected, "refused"),
            (self.failed, "not written"),
            (self.abandoned, "left to expire"),
            (self.renewed, "renewals"),
        ];
        let parts = parts.into_iter().filter(|(record, _)| *record > 0);
        let parts: Vec<String> = parts.map(|(record, label)| format!("{record} {label}")).collect();
        f.write_str(if parts.is_empty() { "nothing" } else { "" })?;
        f.write_str(&parts.join(", "))
    }
}
