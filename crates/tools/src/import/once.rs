//! A single import pass.

use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::join_all;
use rs_registry_core::eureka::MAX_OUTGOING_ITEMS;
use rs_registry_support::http_client::ServerUrl;
use tokio::time::Instant;

use super::dump::Dump;
use super::listed::Skipped;
use super::merge::{Merged, Outcome};
use super::source::{Reading, Source, SourceError};
use super::tally::Tally;
use super::writer::{WriteError, Writer};

/// The data read from the sources, and the result of writing it.
#[derive(Debug)]
pub struct Import {
    pub(super) merged: Merged,
    /// In command-line order.
    pub sources: Vec<SourceOutcome>,
    /// Each dump's path and number of importable instances.
    pub dumps: Vec<(PathBuf, usize)>,
    pub instances: usize,
    pub applications: usize,
    pub skipped: Skipped,
    pub tally: Tally,
}

#[derive(Debug)]
pub struct SourceOutcome {
    pub url: ServerUrl,
    /// The number of importable instances.
    pub read: Result<usize, SourceError>,
}

#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    #[error("none of the source servers could be read: {0}")]
    NoSource(String),
    #[error(transparent)]
    Nodes(#[from] WriteError),
    #[error("{done} of {all} instances were written; it is safe to run it again: {reason}")]
    Unfinished { done: usize, all: usize, reason: WriteError },
}

impl Import {
    /// Reads all sources concurrently, recording any that fail.
    ///
    /// # Errors
    /// [`ImportError::NoSource`] if every source fails and there are no dumps.
    pub async fn read(sources: &[Source], dumps: Vec<Dump>) -> Result<Self, ImportError> {
        let now = Instant::now().into_std();
        let readings = join_all(sources.iter().map(Source::read)).await;
        let (mut merged, mut skipped) = (Merged::new(sources.len() + dumps.len()), Skipped::default());
        let mut take = |index: usize, mut reading: Reading| {
            skipped.add_all(std::mem::take(&mut reading.skipped));
            let count = reading.listed.len();
            merged.take_all(index, reading, false, now);
            count
        };
        let mut outcomes = Vec::new();
        for (place, (source, reading)) in sources.iter().zip(readings).enumerate() {
            let read = reading.map(|reading| take(place, reading));
            outcomes.push(SourceOutcome { url: source.url().clone(), read });
        }
        let dumps = dumps.into_iter().zip(sources.len()..);
        let dumps: Vec<_> = dumps.map(|(dump, index)| (dump.path, take(index, dump.reading))).collect();
        if dumps.is_empty() && outcomes.iter().all(|outcome| outcome.read.is_err()) {
            let reasons = outcomes.iter().filter_map(|outcome| outcome.read.as_ref().err());
            let reasons: Vec<String> = reasons.map(SourceError::to_string).collect();
            return Err(ImportError::NoSource(reasons.join("; ")));
        }
        let (instances, applications) = (merged.instance_count(), merged.application_count());
        let tally = Tally::default();
        Ok(Self { merged, sources: outcomes, dumps, instances, applications, skipped, tally })
    }

    /// Finds the instances that this cluster already has, so that they are only renewed.
    pub async fn compare(&mut self, writer: &Writer) -> Result<(), WriteError> {
        for (key, listed) in writer.read().await?.listed {
            self.merged.find(&key, Arc::clone(&listed));
        }
        Ok(())
    }

    /// The number of instances that already match the sources. Valid after [`Import::compare`].
    pub fn found(&self) -> usize {
        self.merged.found_count()
    }

    /// Writes all instances, calling `progress` with the number completed.
    pub async fn write(
        &mut self,
        writer: &mut Writer,
        mut progress: impl FnMut(usize),
    ) -> Result<(), ImportError> {
        while self.merged.open_count() > 0 {
            let now = Instant::now().into_std();
            let tasks = self.merged.tasks(now, MAX_OUTGOING_ITEMS);
            let answers = writer.write(&tasks).await.map_err(|reason| ImportError::Unfinished {
                done: self.instances - self.merged.open_count(),
                all: self.instances,
                reason,
            })?;
            for (task, answer) in tasks.iter().zip(&answers) {
                let outcome = self.merged.answered(task, &answer.statuses, now);
                // Renewals occur only if the import outlasts a third of a lease, and are not counted.
                if outcome != Outcome::Renewed {
                    self.tally.count(outcome);
                }
                if let Outcome::Refused(status) = outcome {
                    self.skipped.add(task.key.to_string(), refusal(status, answer.reason.as_deref()));
                }
            }
            progress(self.instances.saturating_sub(self.merged.open_count()));
        }
        Ok(())
    }
}

/// Explains why this cluster rejected an instance, using the node's reason if it sent one.
pub(super) fn refusal(status: u16, reason: Option<&str>) -> String {
    if let Some(reason) = reason {
        return format!("the cluster returned {status}: {reason}");
    }
    match status {
        400 => "the cluster rejected its document as invalid (400)".to_owned(),
        413 => "its document exceeds the node's size limit (413); see --max-body-bytes".to_owned(),
        status => format!("the cluster returned {status}"),
    }
}
