//! The durable event history: what changed, when, and who changed it.
//!
//! Events are a pure function of the committed log, so all nodes store the same ones. They are not part of the
//! replicated state. The state machine only `capture`s references into a bounded queue; one thread `derive`s the
//! events, `collapse`s repeats and appends them to the `store`. A `reader` scans its `segment` files.
//!
//! # Invariants
//!
//! - Applying an entry never waits for the disk. If the queue is full, the entry becomes a gap.
//! - The history is synced before the state or a snapshot is written, so a restart replays every entry that it
//!   lacks. The store skips the entries that it already has.
//! - Every period that may lack events is recorded as a gap.
//!
//! To add a kind of event, give it a number in `history.proto` and a row in `kinds.rs`, and derive it in `derive.rs`.
//! The compiler and the tests then name each place that needs a text for it.

mod capture;
mod collapse;
mod derive;
mod fields;
mod kinds;
#[allow(unreachable_pub, dead_code, reason = "generated")]
pub(crate) mod message;
mod reader;
mod segment;
mod store;
#[cfg(test)]
pub(crate) mod tests;
mod writer;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub(crate) use capture::Capture;
pub(crate) use fields::truncate;
pub(crate) use kinds::TimelineRole;
pub(crate) use reader::{EventRange, HistoryReader};
use rs_registry_support::metrics::Metrics;
use rs_registry_support::runtime::millis;
use writer::Writer;

/// The low bits of an event's sequence number count the events of one log entry.
const ORDINAL_BITS: u32 = 16;

#[derive(Debug, Clone)]
pub struct HistorySettings {
    pub dir: PathBuf,
    pub retention: Duration,
    pub max_bytes: u64,
    /// Memory for the events that wait for the disk. One MiB holds about 1,500.
    pub max_queued_bytes: usize,
}

impl HistorySettings {
    fn retention_ms(&self) -> i64 {
        i64::try_from(millis(self.retention)).unwrap_or(i64::MAX)
    }
}

/// An applied log entry, and the log time after it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct AppliedPosition {
    pub index: u64,
    pub at_ms: i64,
}

/// Why a period may lack events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GapCause {
    Snapshot,
    NotRecorded,
    Disk,
    Corrupt,
    /// No node has events for this period.
    NoQuorum,
}

impl GapCause {
    pub(crate) fn gap(self, from_ms: i64, to_ms: i64) -> message::Gap {
        let cause = match self {
            Self::Snapshot => "snapshot",
            Self::NotRecorded => "not_recorded",
            Self::Disk => "disk",
            Self::Corrupt => "corrupt",
            Self::NoQuorum => "no_quorum",
        };
        message::Gap { from_ms, to_ms, cause: cause.to_owned() }
    }
}

impl message::Event {
    pub(crate) fn index(&self) -> u64 {
        self.seq >> ORDINAL_BITS
    }

    /// The time of the oldest event that this one stands for.
    pub(crate) fn first_ms(&self) -> i64 {
        self.repeats.as_ref().map_or(self.at_ms, |repeats| repeats.first_ms)
    }

    /// Whether this event concerns the instance, or stands for repeats that may.
    pub(crate) fn may_concern(&self, id: &str) -> bool {
        self.id == id
            || self.repeats.as_ref().is_some_and(|it| it.has_more_ids || it.ids.iter().any(|own| own == id))
    }
}

/// A node's event history. Dropping it stops its thread.
#[derive(Debug)]
pub(crate) struct History(Option<Writer>);

impl History {
    pub(crate) const DISABLED: Self = Self(None);

    /// Starts to record the entries after `applied`. The files are opened in the background, so this fails only if
    /// the thread cannot be spawned.
    pub(crate) fn start(
        settings: HistorySettings,
        applied: AppliedPosition,
        metrics: Arc<Metrics>,
    ) -> io::Result<Self> {
        if settings.retention.is_zero() || settings.max_bytes == 0 {
            return Ok(Self::DISABLED);
        }
        Writer::spawn(settings, applied, metrics).map(|writer| Self(Some(writer)))
    }

    /// Queues the events of an entry. Call it in log order.
    pub(crate) fn record(&self, position: AppliedPosition, capture: Capture) {
        if let Some(writer) = self.0.as_ref().filter(|_| !capture.is_empty()) {
            writer.push_entry(position, capture);
        }
    }

    /// Records that a snapshot replaced the entries between `from_ms` and `to`.
    pub(crate) fn skip(&self, from_ms: i64, to: AppliedPosition) {
        if let Some(writer) = &self.0 {
            writer.push_gap(from_ms, to, GapCause::Snapshot);
        }
    }

    /// Makes the history durable up to `position`, which must have been recorded. Blocks, but gives up on a slow
    /// disk; a crash then leaves a gap.
    pub(crate) fn sync(&self, position: AppliedPosition) {
        if let Some(writer) = &self.0 {
            writer.sync(position);
        }
    }

    /// Returns a reader for everything recorded so far, or `None` if the history is disabled. Blocks.
    pub(crate) fn reader(&self, now_ms: i64) -> Option<HistoryReader> {
        self.0.as_ref().map(|writer| writer.reader(now_ms))
    }

    /// The start of the retained history, and the size of its files.
    pub(crate) fn extent(&self, now_ms: i64) -> (i64, u64) {
        self.0.as_ref().map_or((now_ms, 0), |writer| writer.extent(now_ms))
    }
}
