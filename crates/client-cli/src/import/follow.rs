//! Continuous import: copies changes from the sources and renews the instances that they list.

use std::collections::{BTreeMap, HashSet};
use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use rs_registry_core::eureka::MAX_OUTGOING_ITEMS;
use rs_registry_core::registry::InstanceKey;
use rs_registry_support::http_client::ServerUrl;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep};

use super::compare::StatusConflict;
use super::merge::{ImportReconciler, ListingTimes, RequiredReads, STALE_GRACE_PERIOD, TaskOutcome};
use super::once::{Import, ImportStats, rejection_reason};
use super::ownership::SideComparison;
use super::source::{
    CACHE_DELAY, Freshness, ImportSource, SkippedInstances, SourceError, SourceInstance, SourceListing,
    read_each,
};
use super::update_reader::{FailedRead, ReadBatch, ReadError, UpdateReader};
use super::writer::{BatchWriter, ImportTask, WriteError};

/// Renewals that fall due within one tick are batched.
const TICK: Duration = Duration::from_millis(250);

/// Delay between attempts while no node accepts writes.
const WRITE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Timeout for one batch: longer than an election, but short enough not to delay source updates.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// A delta covers the last three minutes and may be 30 s stale. If the last successful poll is older than
/// this, the full registry is fetched.
const MAX_DELTA_GAP: Duration = Duration::from_secs(2 * 60);

/// Bounds the single-instance reads of one pass.
const READS_TIMEOUT: Duration = Duration::from_secs(10);

const STATUS_INTERVAL: Duration = Duration::from_secs(60);

/// Maximum number of skipped instances tracked for deduplication. Further ones are not reported.
const MAX_REPORTED: usize = 10_000;

/// Keeps the cluster in sync with the sources until dropped.
#[derive(Debug)]
pub(crate) struct ContinuousImport {
    sources: Vec<SourceState>,
    reconciler: ImportReconciler,
    comparison: SideComparison,
    next_comparison: Instant,
    /// The start of the last comparison that read the cluster without missing a change.
    cluster_read_at: Option<Instant>,
    writer: BatchWriter,
    interval: Duration,
    /// When to retry after all nodes failed a write; `None` while writes succeed.
    retry_writes_at: Option<Instant>,
    /// Skipped instances that have already been reported.
    reported: HashSet<String>,
    /// Failed reads are reported at most once per status interval.
    has_reported_failed_read: bool,
    stats: ImportStats,
    since_report: ImportStats,
    renewed_this_minute: u64,
    status_at: Instant,
}

#[derive(Debug)]
struct SourceState {
    source: ImportSource,
    lost: bool,
    /// Whether the next poll must fetch the full registry because changes may have been missed.
    needs_full_fetch: bool,
    last_success_at: Instant,
    next_poll: Instant,
    poll: Option<AbortHandle>,
}

/// The result of polling one source.
struct PollResult {
    index: usize,
    outcome: Result<SourceUpdate, SourceError>,
}

/// The delta, if the source supports it, and the full registry if it was requested or there is no delta.
struct SourceUpdate {
    delta: Option<SourceListing>,
    all: Option<SourceListing>,
}

/// The input of one comparison.
struct BothSides {
    uncached: BTreeMap<InstanceKey, Arc<SourceInstance>>,
    cluster: SourceListing,
    is_full: bool,
    started_at: Instant,
}

impl ContinuousImport {
    /// Continues from the initial import, polling each source once per `interval`.
    pub(crate) fn new(
        sources: Vec<ImportSource>,
        imported: Import,
        writer: BatchWriter,
        interval: Duration,
    ) -> Self {
        let now = Instant::now();
        let state = |(source, outcome): (ImportSource, &super::SourceOutcome)| SourceState {
            source,
            lost: outcome.read.is_err(),
            needs_full_fetch: outcome.read.is_err(),
            last_success_at: now,
            next_poll: now,
            poll: None,
        };
        Self {
            sources: sources.into_iter().zip(&imported.sources).map(state).collect(),
            reconciler: imported.reconciler,
            comparison: SideComparison::default(),
            next_comparison: now,
            cluster_read_at: None,
            writer: writer.with_timeout(WRITE_TIMEOUT),
            interval,
            retry_writes_at: None,
            reported: imported.skipped.reasons().map(|(name, _)| name.to_owned()).collect(),
            has_reported_failed_read: false,
            stats: ImportStats::default(),
            since_report: ImportStats::default(),
            renewed_this_minute: 0,
            status_at: now + STATUS_INTERVAL,
        }
    }

    /// Totals since the initial import.
    pub(crate) fn stats(&self) -> ImportStats {
        let mut stats = self.stats;
        stats.merge(&self.since_report);
        stats
    }

    /// Runs forever. The future may be dropped at any time.
    pub(crate) async fn run(&mut self, mut report: impl FnMut(ImportEvent)) -> Infallible {
        let mut polls = JoinSet::new();
        let mut comparisons = JoinSet::new();
        // Two readers, so that a stalled source delays only the updates that depend on it.
        let mut readers = [RequiredReads::Cluster, RequiredReads::BothSides].map(UpdateReader::new);
        loop {
            while let Some(polled) = polls.try_join_next() {
                // If a poll task panicked, the source is simply polled again.
                polled.into_iter().for_each(|polled| self.handle_poll_result(polled, &mut report));
            }
            self.start_polls(&mut polls);
            // A failed read is repeated in the next pass. The writes report an unavailable cluster.
            if let Some(Ok(Ok(sides))) = comparisons.try_join_next() {
                self.compare(sides, &mut report).await;
            }
            if comparisons.is_empty() && self.next_comparison <= Instant::now() {
                comparisons.spawn(self.read_both_sides());
            }
            for reader in &mut readers {
                if let Some(batch) = reader.take_finished() {
                    self.write_updates(batch, &mut report).await;
                }
                reader.start(&self.reconciler, self.sources.iter().map(|state| &state.source), &self.writer);
            }
            let is_busy = self.write_due_tasks(&mut report).await;
            self.report_progress(&mut report);
            if !is_busy {
                tokio::select! {
                    Some(polled) = polls.join_next() => {
                        polled.into_iter().for_each(|polled| self.handle_poll_result(polled, &mut report));
                    }
                    () = sleep(TICK) => {}
                }
            }
        }
    }

    fn reachable_source(&self) -> Option<&ImportSource> {
        self.sources.iter().find(|state| !state.lost).map(|state| &state.source)
    }

    fn read_both_sides(&mut self) -> impl Future<Output = Result<BothSides, WriteError>> + use<> {
        let now = Instant::now();
        self.next_comparison = now + self.interval;
        let keys = self.comparison.select_reads(&self.reconciler, now.into_std());
        let source = self.reachable_source().cloned();
        let is_full = self.cluster_read_at.is_none_or(|at| now - at > MAX_DELTA_GAP);
        let writer = self.writer.clone();
        async move {
            let source = source.as_ref();
            let read = |key: InstanceKey| async move { source?.read_instance(&key).await.ok() };
            let copies = read_each(keys, READS_TIMEOUT, read).await;
            let uncached = copies.into_iter().filter_map(|(key, copy)| Some((key, copy?))).collect();
            Ok(BothSides { uncached, cluster: writer.read(is_full).await?, is_full, started_at: now })
        }
    }

    async fn compare(&mut self, sides: BothSides, report: &mut impl FnMut(ImportEvent)) {
        let now = Instant::now();
        let is_current = self.comparison.observe_cluster(sides.cluster, sides.is_full, now.into_std());
        self.cluster_read_at = is_current.then_some(sides.started_at);
        if !is_current {
            return;
        }
        let corrections = self.comparison.reconcile(&mut self.reconciler, &sides.uncached, now.into_std());
        corrections.conflicts.into_iter().map(ImportEvent::Conflict).for_each(&mut *report);
        let mut writer = self.writer.as_eureka_peer();
        let mut remaining = corrections.overrides.as_slice();
        // A later retry would act on stale evidence. What is not written now is reported as a conflict.
        while let Ok(results @ [_, ..]) = writer.write(remaining).await.as_deref() {
            let (written, rest) = remaining.split_at(results.len());
            written.iter().for_each(|task| report(ImportEvent::OverrideForwarded(task.key.clone())));
            remaining = rest;
        }
    }

    fn start_polls(&mut self, polls: &mut JoinSet<PollResult>) {
        let now = Instant::now();
        for (index, state) in self.sources.iter_mut().enumerate() {
            let is_polling = state.poll.as_ref().is_some_and(|poll| !poll.is_finished());
            if is_polling || state.next_poll > now {
                continue;
            }
            let all = state.needs_full_fetch || now - state.last_success_at > MAX_DELTA_GAP;
            let source = state.source.clone();
            state.next_poll = now + self.interval;
            state.poll = Some(
                polls.spawn(async move { PollResult { index, outcome: poll_source(&source, all).await } }),
            );
        }
    }

    fn handle_poll_result(&mut self, polled: PollResult, report: &mut impl FnMut(ImportEvent)) {
        let PollResult { index, outcome } = polled;
        let now = Instant::now();
        let Some(state) = self.sources.get_mut(index) else { return };
        let url = state.source.url().clone();
        match outcome {
            Err(reason) => {
                state.needs_full_fetch = true;
                if !std::mem::replace(&mut state.lost, true) {
                    self.reconciler.mark_source_stale(index, now.into_std());
                    report(ImportEvent::SourceLost { url, reason });
                }
            }
            Ok(response) => {
                state.last_success_at = now;
                if std::mem::replace(&mut state.lost, false) {
                    report(ImportEvent::SourceRecovered { url });
                }
                self.apply_update(index, response, now, report);
            }
        }
        self.since_report.abandoned += self.reconciler.expire_stale(now.into_std()) as u64;
    }

    fn apply_update(
        &mut self,
        index: usize,
        response: SourceUpdate,
        now: Instant,
        report: &mut impl FnMut(ImportEvent),
    ) {
        let SourceUpdate { delta, all } = response;
        let (has_delta, reads_all) = (delta.is_some(), all.is_some());
        let mut skipped = SkippedInstances::default();
        let mut in_sync = true;
        if let Some(mut listing) = delta {
            skipped.merge(std::mem::take(&mut listing.skipped));
            in_sync = self.reconciler.apply_delta(index, listing);
        }
        if let Some(mut listing) = all {
            skipped.merge(std::mem::take(&mut listing.skipped));
            self.reconciler.apply_full(index, listing, !has_delta, now.into_std());
        }
        if let Some(state) = self.sources.get_mut(index) {
            state.needs_full_fetch = !in_sync && !reads_all;
            if state.needs_full_fetch {
                state.next_poll = now;
            }
        }
        self.report_skipped(&skipped, report);
    }

    async fn write_updates(&mut self, batch: ReadBatch, report: &mut impl FnMut(ImportEvent)) {
        if let Some(FailedRead { key, source, reason }) = batch.first_failure
            && !std::mem::replace(&mut self.has_reported_failed_read, true)
        {
            report(match source {
                Some(index) => {
                    ImportEvent::RemovalDelayed { key, url: self.sources[index].source.url().clone(), reason }
                }
                None => ImportEvent::UpdateDelayed { key, reason },
            });
        }
        let now = Instant::now().into_std();
        let mut tasks = Vec::new();
        for update in &batch.updates {
            let listed_at = ListingTimes {
                cluster: self.cluster_read_at.map(Instant::into_std),
                source: self.sources[update.source].last_success_at.into_std(),
            };
            tasks.extend(self.reconciler.confirm_update(update, listed_at, now));
        }
        let mut remaining = tasks.as_slice();
        while let written @ 1.. = self.write(remaining, report).await {
            remaining = &remaining[written..];
        }
    }

    /// Writes one batch and returns whether more tasks are due.
    async fn write_due_tasks(&mut self, report: &mut impl FnMut(ImportEvent)) -> bool {
        let tasks = self.reconciler.tasks(Instant::now().into_std(), MAX_OUTGOING_ITEMS);
        let written = self.write(&tasks, report).await;
        written > 0
            && (self.reconciler.pending_count() > 0
                || written < tasks.len()
                || tasks.len() == MAX_OUTGOING_ITEMS)
    }

    /// Writes as many leading tasks as fit in one batch. Returns their number, or 0 if the cluster is unavailable.
    async fn write(&mut self, tasks: &[ImportTask], report: &mut impl FnMut(ImportEvent)) -> usize {
        let now = Instant::now();
        if tasks.is_empty() || self.retry_writes_at.is_some_and(|until| until > now) {
            return 0;
        }
        let responses = match self.writer.write(tasks).await {
            Ok(responses) => responses,
            Err(reason) => {
                let before = self.retry_writes_at.replace(Instant::now() + WRITE_RETRY_DELAY);
                if before.is_none() {
                    report(ImportEvent::ClusterUnavailable { reason });
                }
                return 0;
            }
        };
        if self.retry_writes_at.take().is_some() {
            report(ImportEvent::ClusterRecovered);
        }
        let mut rejected = SkippedInstances::default();
        for (task, response) in tasks.iter().zip(&responses) {
            let outcome = self.reconciler.record_result(task, &response.statuses, now.into_std());
            self.since_report.record(outcome);
            if let TaskOutcome::Rejected(status) = outcome {
                rejected.add(task.key.to_string(), rejection_reason(status, response.reason.as_deref()));
            }
        }
        self.report_skipped(&rejected, report);
        responses.len()
    }

    fn report_skipped(&mut self, skipped: &SkippedInstances, report: &mut impl FnMut(ImportEvent)) {
        for (name, reason) in skipped.reasons() {
            if self.reported.len() < MAX_REPORTED && self.reported.insert(name.to_owned()) {
                report(ImportEvent::Skipped { name: name.to_owned(), reason: reason.to_owned() });
            }
        }
    }

    fn report_progress(&mut self, report: &mut impl FnMut(ImportEvent)) {
        let now = Instant::now();
        let is_settled = self.since_report.has_changes()
            && self.reconciler.pending_count() == 0
            && self.reconciler.held_updates(RequiredReads::Cluster, None).next().is_none();
        if !is_settled && now < self.status_at {
            return;
        }
        let stats = std::mem::take(&mut self.since_report);
        self.stats.merge(&stats);
        if now < self.status_at {
            // Renewals are reported once a minute.
            self.renewed_this_minute += stats.renewed;
            report(ImportEvent::Changed(ImportStats { renewed: 0, ..stats }));
            return;
        }
        let renewed = stats.renewed + std::mem::take(&mut self.renewed_this_minute);
        let stats = ImportStats { renewed, ..stats };
        self.status_at = now + STATUS_INTERVAL;
        self.has_reported_failed_read = false;
        self.reconciler.retry_rejected();
        report(ImportEvent::Status {
            instances: self.reconciler.instance_count(),
            renewed: self.reconciler.renewed_count(),
            reachable: self.sources.iter().filter(|state| !state.lost).count(),
            sources: self.sources.len(),
            stats,
        });
    }
}

async fn poll_source(source: &ImportSource, all: bool) -> Result<SourceUpdate, SourceError> {
    // Fetch the delta even before a full read: only the delta reports deregistrations.
    let delta = source.read_delta().await?;
    let all = if all || delta.is_none() { Some(source.read(Freshness::Cached).await?) } else { None };
    Ok(SourceUpdate { delta, all })
}

#[derive(Debug)]
pub(crate) enum ImportEvent {
    SourceLost {
        url: ServerUrl,
        reason: SourceError,
    },
    SourceRecovered {
        url: ServerUrl,
    },
    ClusterUnavailable {
        reason: WriteError,
    },
    ClusterRecovered,
    Changed(ImportStats),
    OverrideForwarded(InstanceKey),
    UpdateDelayed {
        key: InstanceKey,
        reason: ReadError,
    },
    RemovalDelayed {
        key: InstanceKey,
        url: ServerUrl,
        reason: ReadError,
    },
    Conflict(StatusConflict),
    Skipped {
        name: String,
        reason: String,
    },
    /// A summary, logged once a minute.
    Status {
        instances: usize,
        renewed: usize,
        reachable: usize,
        sources: usize,
        stats: ImportStats,
    },
}

impl fmt::Display for ImportEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ImportEvent::SourceLost { url, reason } => write!(
                f,
                "{url} is not responding; instances that only it lists are renewed for {} more minutes: \
                 {reason}",
                STALE_GRACE_PERIOD.as_secs() / 60
            ),
            ImportEvent::SourceRecovered { url } => write!(f, "{url} is responding again"),
            ImportEvent::ClusterUnavailable { reason } => {
                write!(f, "no node accepts writes; retrying: {reason}")
            }
            ImportEvent::ClusterRecovered => write!(f, "the cluster is accepting writes again"),
            ImportEvent::Changed(stats) => write!(f, "{stats}"),
            ImportEvent::OverrideForwarded(key) => write!(f, "forwarded a change of the override of {key}"),
            ImportEvent::UpdateDelayed { key, reason } => write!(
                f,
                "the cluster did not return {key} ({reason}), so its update is delayed; if this repeats, run \
                 `rs-registry cluster status`"
            ),
            ImportEvent::RemovalDelayed { key, url, reason } => write!(
                f,
                "{url} did not return {key} ({reason}), so its override stays until the removal has been listed for \
                 {} s; if this repeats, check that the server allows reads of single instances",
                CACHE_DELAY.as_secs()
            ),
            ImportEvent::Conflict(conflict) => write!(f, "{conflict}"),
            ImportEvent::Skipped { name, reason } => write!(f, "skipped {name}: {reason}"),
            ImportEvent::Status { instances, renewed, reachable, sources, stats } => write!(
                f,
                "{instances} instances on {reachable} of {sources} servers, {renewed} renewed by the import; last minute: \
                 {stats}"
            ),
        }
    }
}
