//! Imports what the sources list, once.

use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::join_all;
use tokio::time::Instant;

use super::dump::Dump;
use super::listed::Skipped;
use super::merge::{Merged, Outcome};
use super::source::{Reading, Source, SourceError};
use super::tally::Tally;
use super::writer::{WriteError, Writer};
use crate::eureka::MAX_OUTGOING_ITEMS;
use crate::http_client::ServerUrl;

/// An import: what was read, and what was done with it.
#[derive(Debug)]
pub struct Import {
    pub(super) merged: Merged,
    /// In the order of the command line.
    pub sources: Vec<SourceOutcome>,
    /// The path of each dump, and the number of its instances that can be imported.
    pub dumps: Vec<(PathBuf, usize)>,
    pub instances: usize,
    pub applications: usize,
    pub skipped: Skipped,
    pub tally: Tally,
}

#[derive(Debug)]
pub struct SourceOutcome {
    pub url: ServerUrl,
    /// The number of listed instances that can be imported.
    pub read: Result<usize, SourceError>,
}

/// Why not everything could be imported.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    #[error("none of the given servers can be read: {0}")]
    NoSource(String),
    #[error(transparent)]
    Nodes(#[from] WriteError),
    #[error("{done} of {all} instances were written; run it again, which does no harm to these: {reason}")]
    Unfinished { done: usize, all: usize, reason: WriteError },
}

impl Import {
    /// Reads all sources at the same time. A source that cannot be read is recorded, and the others are used.
    ///
    /// # Errors
    /// [`ImportError::NoSource`] if none can be, and there are no dumps.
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

    /// Finds the instances that this cluster has already, so that they are only renewed.
    ///
    /// # Errors
    /// [`WriteError`] if no node can be read.
    pub async fn compare(&mut self, writer: &Writer) -> Result<(), WriteError> {
        for (key, listed) in writer.read().await?.listed {
            self.merged.find(&key, Arc::clone(&listed));
        }
        Ok(())
    }

    /// The number of instances that this cluster has already as they are listed, after [`Import::compare`].
    pub fn found(&self) -> usize {
        self.merged.found_count()
    }

    /// Writes all instances. `progress` gets the number of those that are done.
    ///
    /// # Errors
    /// [`ImportError::Unfinished`] if no node accepts any more.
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
                // Renewals only happen if the import takes longer than a third of a lease; they are not counted.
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

/// Explains the status with which this cluster refused an instance, for which the node may have given a reason.
pub(super) fn refusal(status: u16, reason: Option<&str>) -> String {
    if let Some(reason) = reason {
        return format!("this cluster answers {status}: {reason}");
    }
    match status {
        400 => "this cluster refuses it (400), because its document is not valid".to_owned(),
        413 => "it is longer than a node accepts (413); see --max-body-bytes".to_owned(),
        status => format!("this cluster answers {status}"),
    }
}
