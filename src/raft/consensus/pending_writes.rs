//! Tracks how long the leader's oldest write has been waiting to commit.
//!
//! A sole voter always has a quorum, so nothing else reveals that its disk has stalled. A write stays pending after
//! its caller has timed out, because Raft cannot commit any later write before it.

use std::collections::VecDeque;
use std::time::Duration;

use rs_registry_support::runtime::lock;
use tokio::time::Instant;

use super::{Consensus, Leader};
use crate::state_machine::LogPosition;

/// Oldest first, with at most one element per uncommitted entry.
#[derive(Debug, Default)]
pub(super) struct PendingWrites(VecDeque<PendingWrite>);

#[derive(Debug)]
struct PendingWrite {
    /// The earliest position that Raft can assign to the write.
    position: LogPosition,
    proposed_at: Instant,
}

impl PendingWrites {
    fn add(&mut self, position: LogPosition) {
        if self.0.back().is_none_or(|last| last.position < position) {
            self.0.push_back(PendingWrite { position, proposed_at: Instant::now() });
        }
    }

    /// Removes a write that Raft did not append.
    pub(super) fn remove_rejected(&mut self, position: LogPosition) {
        self.0.retain(|write| write.position != position);
    }

    /// Removes the writes that are applied, and those of earlier terms.
    fn remove_completed(&mut self, term: u64, applied_index: u64) {
        let completed = LogPosition { term, index: applied_index };
        while self.0.front().is_some_and(|oldest| oldest.position <= completed) {
            self.0.pop_front();
        }
    }

    fn oldest_age(&self) -> Duration {
        self.0.front().map_or(Duration::ZERO, |oldest| oldest.proposed_at.elapsed())
    }
}

impl Consensus {
    /// Records a write that is about to be proposed, and returns its key.
    pub(super) fn track_write(&self) -> LogPosition {
        let applied_index = self.machine.last_applied();
        let (term, last_index) =
            self.raft_metrics.read(|metrics| (metrics.current_term, metrics.last_log_index.unwrap_or(0)));
        let position = LogPosition { term, index: last_index.max(applied_index) + 1 };
        let mut pending = lock(&self.pending_writes);
        pending.remove_completed(position.term, applied_index);
        pending.add(position);
        position
    }

    /// The age of this leader's oldest uncommitted write. Zero on any other node.
    pub(crate) fn oldest_write_age(&self) -> Duration {
        if self.leader() != Leader::ThisNode {
            return Duration::ZERO;
        }
        let term = self.raft_metrics.read(|metrics| metrics.current_term);
        let mut pending = lock(&self.pending_writes);
        pending.remove_completed(term, self.machine.last_applied());
        pending.oldest_age()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_write_is_pending_until_it_is_applied_or_rejected_or_its_term_ends() {
        let mut pending = PendingWrites::default();
        for index in [5, 5, 6, 7] {
            pending.add(LogPosition { term: 2, index });
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        pending.remove_completed(2, 4);
        assert_eq!(pending.oldest_age().as_secs(), 4);
        pending.remove_completed(2, 5);
        assert_eq!(pending.oldest_age().as_secs(), 2);
        pending.remove_rejected(LogPosition { term: 2, index: 6 });
        assert_eq!(pending.oldest_age().as_secs(), 1);
        pending.remove_completed(3, 5);
        assert_eq!(pending.oldest_age(), Duration::ZERO);
    }
}
