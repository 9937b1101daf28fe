//! Tracks the latest change that has left the delta, and that a client could miss without noticing.
//!
//! A client notices a missed change only through the hash code, which counts instances by status. That reveals missed
//! registrations, but not a replacement or an edit. A client whose cache predates the horizon needs a full fetch.
//!
//! The horizon is stored with the state, but not hashed: a node that loads an older version's state has to
//! overestimate it, which costs at most one full fetch per client.

use std::collections::VecDeque;

use rs_registry_core::encoding::message::{self, DeltaMark, StateHeader};
use rs_registry_core::registry::{Change, DELTA_MAX_ENTRIES, DELTA_RETENTION_MS, LaneApp, Registry};

/// Changes within this time share a mark, which bounds the number of marks.
const MARK_INTERVAL_MS: i64 = 1000;

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct DeltaHorizon {
    passed: DeltaMark,
    /// The changes that are still in the delta, oldest first.
    pending: VecDeque<DeltaMark>,
}

impl DeltaHorizon {
    pub(super) fn from_header(header: &StateHeader) -> Self {
        let stored = header.delta_horizon.clone().unwrap_or_default();
        let latest_change = DeltaMark { at_ms: header.now_ms, index: header.visible_index };
        Self { passed: stored.passed.unwrap_or(latest_change), pending: stored.pending.into() }
    }

    pub(super) fn to_message(&self) -> message::DeltaHorizon {
        message::DeltaHorizon { passed: Some(self.passed), pending: self.pending.clone().into() }
    }

    pub(super) fn passed(&self) -> DeltaMark {
        self.passed
    }

    /// Call this for each log entry with visible changes, after it has been applied to `registry`.
    pub(super) fn record(&mut self, index: u64, changes: &[Change], registry: &Registry) {
        let now_ms = registry.now_ms();
        if changes.iter().any(can_go_unnoticed) {
            match self.pending.back_mut() {
                Some(last) if now_ms - last.at_ms < MARK_INTERVAL_MS => last.index = index,
                _ => self.pending.push_back(DeltaMark { at_ms: now_ms, index }),
            }
        }
        let mut entries = registry.delta().entries();
        let is_full = entries.len() >= DELTA_MAX_ENTRIES;
        let complete_since_ms = match entries.next() {
            Some((_, oldest)) if is_full => oldest.at_ms + 1,
            _ => now_ms - DELTA_RETENTION_MS,
        };
        while let Some(mark) = self.pending.front().filter(|mark| mark.at_ms < complete_since_ms) {
            self.passed = *mark;
            self.pending.pop_front();
        }
    }
}

fn can_go_unnoticed(change: &Change) -> bool {
    match change {
        Change::Removed { .. } | Change::Put { previous: Some(_), .. } => true,
        // For the readers of a lane, its first instance replaces those of the baseline.
        Change::Put { key, registration, .. } => {
            LaneApp::from_instance(&key.app, &registration.instance).is_some()
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use rs_registry_core::command::Command;
    use rs_registry_core::registry::Origin;
    use rs_registry_testkit::arbitrary::{key_of, plain_instance};

    use super::*;

    fn register(id: usize) -> Command {
        let key = key_of("ORDERS", &id.to_string());
        Command::Register {
            instance: plain_instance(&key).into(),
            key,
            last_dirty_ms: None,
            origin: Origin::Client,
        }
    }

    fn cancel(id: usize) -> Command {
        Command::Cancel { key: key_of("ORDERS", &id.to_string()), origin: Origin::Client }
    }

    /// The horizon after each entry. It is stored and loaded in between.
    fn horizons(entries: impl IntoIterator<Item = (i64, Command)>) -> Vec<u64> {
        let mut registry = Registry::default();
        let mut header = StateHeader::default();
        let mut indexes = Vec::new();
        for (index, (at_secs, command)) in (1..).zip(entries) {
            let mut changes = Vec::new();
            registry.advance_time(at_secs * 1000, &mut changes);
            command.apply(&mut registry, &mut changes);
            let mut horizon = DeltaHorizon::from_header(&header);
            horizon.record(index, &changes, &registry);
            header.delta_horizon = Some(horizon.to_message());
            indexes.push(horizon.passed().index);
        }
        indexes
    }

    #[test]
    fn advances_when_a_removal_or_an_edit_leaves_the_delta() {
        let entries = [
            (0, register(1)),
            (500, cancel(1)),
            (680, register(2)),
            (681, register(3)),
            (2000, register(3)),
            (3000, register(4)),
        ];
        assert_eq!(horizons(entries), [0, 0, 0, 2, 2, 5]);
    }

    #[test]
    fn advances_when_the_delta_overflows() {
        let flood = (1..=DELTA_MAX_ENTRIES).map(|id| (2, register(id)));
        let indexes = horizons([(0, register(0)), (1, cancel(0))].into_iter().chain(flood));
        assert_eq!((indexes[DELTA_MAX_ENTRIES / 2], indexes[DELTA_MAX_ENTRIES + 1]), (0, 2));
    }

    #[test]
    fn state_of_an_older_version_assumes_its_latest_change() {
        let header = StateHeader { visible_index: 7, ..StateHeader::default() };
        assert_eq!(DeltaHorizon::from_header(&header).passed().index, 7);
    }
}
