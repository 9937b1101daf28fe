//! Reads events from the segment files, newest first. A reader holds one segment in memory, and no lock.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use rs_registry_support::runtime::lock;

use super::collapse::WINDOW_MS;
use super::fields::redact_stored;
use super::message::{Checkpoint, Event, EventKind, Gap, Segment};
use super::segment::scan;
use super::store::newest_checkpoint;
use super::{GapCause, HistorySettings};

/// The segments whose corruption has been logged.
pub(super) type CorruptionLog = Mutex<BTreeSet<u64>>;

/// Selects events. Times are inclusive, and repeats are selected if their period overlaps.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EventRange<'q> {
    pub app: Option<&'q str>,
    pub since_ms: i64,
    pub until_ms: i64,
    pub before_seq: u64,
}

impl EventRange<'_> {
    pub(crate) const ALL: Self = Self { app: None, since_ms: 0, until_ms: i64::MAX, before_seq: u64::MAX };

    fn contains(&self, event: &Event) -> bool {
        event.seq < self.before_seq
            && event.at_ms >= self.since_ms
            && event.first_ms() <= self.until_ms
            && self.app.is_none_or(|app| event.app == app)
            && event.kind() != EventKind::Unspecified
    }
}

impl Checkpoint {
    pub(super) fn start_ms(&self, settings: &HistorySettings, now_ms: i64) -> i64 {
        // A gap that is corrupt may still have events.
        let initial_gap = self.gaps.first().filter(|it| *it != &GapCause::Corrupt.gap(0, it.to_ms));
        let recorded_ms = initial_gap.filter(|it| it.from_ms == 0).map_or(0, |it| it.to_ms);
        let horizon_ms = now_ms.saturating_sub(settings.retention_ms());
        let is_complete =
            self.since_ms == 0 && self.segments.first().is_none_or(|it| it.first_ms >= horizon_ms);
        if is_complete && recorded_ms == 0 { 0 } else { self.since_ms.max(recorded_ms).max(horizon_ms) }
    }
}

/// The history at one point in time.
#[derive(Debug)]
pub(crate) struct HistoryReader {
    dir: PathBuf,
    contents: Arc<Checkpoint>,
    since_ms: i64,
    now_ms: i64,
    gaps: Vec<Gap>,
    corruption_log: Arc<CorruptionLog>,
}

impl HistoryReader {
    pub(super) fn new(
        settings: &HistorySettings,
        contents: Arc<Checkpoint>,
        missing: Option<Gap>,
        now_ms: i64,
        corruption_log: Arc<CorruptionLog>,
    ) -> Self {
        Self {
            dir: settings.dir.clone(),
            since_ms: contents.start_ms(settings, now_ms),
            now_ms,
            gaps: contents.gaps.iter().cloned().chain(missing).collect(),
            contents,
            corruption_log,
        }
    }

    /// The start of the retained history, or 0 if it reaches back to the start of the cluster.
    pub(crate) fn since_ms(&self) -> i64 {
        self.since_ms
    }

    /// Like [`Self::since_ms`], but the time of the first event instead of 0.
    pub(crate) fn first_ms(&self) -> i64 {
        if self.since_ms > 0 {
            return self.since_ms;
        }
        self.contents.segments.first().map_or(self.now_ms, |segment| segment.first_ms)
    }

    /// The gaps that overlap a period, newest first, including the corruption that reads have found so far.
    pub(crate) fn gaps(&self, since_ms: i64, until_ms: i64) -> Vec<Gap> {
        let overlaps = |gap: &&Gap| gap.to_ms >= since_ms && gap.from_ms <= until_ms;
        let mut gaps: Vec<Gap> = self.gaps.iter().filter(overlaps).cloned().collect();
        gaps.sort_by_key(|gap| Reverse(gap.to_ms));
        gaps.dedup();
        gaps
    }

    /// Visits the events in `range` in reverse log order, with secrets redacted.
    pub(crate) fn read(&mut self, range: EventRange<'_>, mut visit: impl FnMut(Event) -> ControlFlow<()>) {
        let range = EventRange { since_ms: range.since_ms.max(self.since_ms), ..range };
        let contents = self.contents.clone();
        let segments = &contents.segments[..];
        // Repeats are stored when their window ends, so they can be in a later segment than their neighbors.
        let next = segments.get(segments.partition_point(|it| it.first_seq < range.before_seq));
        let newest_ms = next.map_or(i64::MAX, |it| it.first_ms).min(range.until_ms);
        let end = segments.partition_point(|it| it.first_ms <= newest_ms.saturating_add(WINDOW_MS));
        let mut events: Vec<Event> =
            contents.repeats.iter().filter(|it| range.contains(it)).cloned().collect();
        let mut buffer = Vec::new();
        for (index, segment) in segments[..end].iter().enumerate().rev() {
            let read = segment.read(&self.dir, &mut buffer);
            if read.is_err()
                && let Some(since_ms) = self.start_ms_if_evicted(segment)
            {
                self.since_ms = self.since_ms.max(since_ms);
                break;
            }
            let is_intact =
                scan(&buffer, range.app, |event| events.extend(Some(event).filter(|it| range.contains(it))));
            if read.is_err() || !is_intact || (buffer.len() as u64) < segment.bytes {
                self.add_corruption(index, read.err());
            }
            events.sort_by_key(|event| event.seq);
            while let Some(event) = events.pop_if(|event| event.seq >= segment.first_seq) {
                if visit(redact_stored(event)).is_break() {
                    return;
                }
            }
            if segment.first_ms < range.since_ms {
                break;
            }
        }
        events.sort_by_key(|event| event.seq);
        let _ = events.into_iter().rev().map(redact_stored).try_for_each(visit);
    }

    /// The new start of the history, if the writer has evicted `segment` since this reader was created. It deletes a
    /// file only after it has written a checkpoint without it.
    fn start_ms_if_evicted(&self, segment: &Segment) -> Option<i64> {
        let checkpoint = newest_checkpoint(&self.dir).ok().flatten()?;
        let is_evicted = checkpoint.generation > self.contents.generation
            && checkpoint.segments.iter().all(|retained| retained.first_seq > segment.first_seq);
        is_evicted.then_some(checkpoint.since_ms)
    }

    fn add_corruption(&mut self, index: usize, error: Option<io::Error>) {
        let segments = &self.contents.segments;
        let (segment, end_ms) =
            (segments[index], segments.get(index + 1).map_or(self.now_ms, |it| it.first_ms));
        self.gaps.push(GapCause::Corrupt.gap(segment.first_ms, end_ms));
        let mut logged = lock(&self.corruption_log);
        logged.retain(|first_seq| *first_seq >= segments[0].first_seq);
        if logged.insert(segment.first_seq) {
            let (file, error) = (segment.path(&self.dir), error.map(tracing::field::display));
            tracing::warn!(file = %file.display(), error, "event history file is corrupt; skipping its unreadable events");
        }
    }
}
