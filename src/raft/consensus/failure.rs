//! Failures that keep this node out of the cluster: its log or Raft has failed, its history has diverged, or
//! its version is too old.

use rs_registry_core::cluster::FormatError;

use super::Consensus;
use crate::raft::types::{RaftLogId, RaftVote, position};
use crate::state_machine::LogPosition;
use crate::storage::{DiskFailures, DiskPart};

impl Consensus {
    /// The failure that keeps this node out of the cluster until it is restarted, if any.
    pub fn failure(&self) -> Option<String> {
        self.persistent_failure().or_else(|| self.raft_failure())
    }

    /// A failure that a restart alone does not repair.
    fn persistent_failure(&self) -> Option<String> {
        self.log_failures.reason(DiskPart::Log).or_else(|| self.diverged.get().map(ToString::to_string))
    }

    /// The reason Raft stopped on this node, if it did.
    fn raft_failure(&self) -> Option<String> {
        let fatal =
            self.raft_metrics.read(|metrics| metrics.running_state.as_ref().err().map(ToString::to_string));
        let fatal = fatal.or_else(|| self.panics.has_panicked().then(|| "a Raft task panicked".to_owned()));
        let fatal = fatal.or_else(|| self.raft_metrics.has_raft_exited().then(|| "unknown cause".to_owned()));
        fatal.map(|reason| format!("Raft has stopped on this node: {reason}"))
    }

    /// The reason this process needs a restart, if any. An unwritable log or a diverged history does not
    /// count: the next start would fail the same way, and meanwhile the node can still serve reads.
    pub fn needs_restart(&self) -> Option<String> {
        if self.persistent_failure().is_some() { None } else { self.raft_failure() }
    }

    /// Whether this part of the data directory has failed only for lack of a resource, such as disk space.
    pub fn has_transient_failure(&self, part: DiskPart) -> bool {
        self.failures_of(part).is_transient(part)
    }

    /// The write failure in this part of the data directory, if any.
    pub fn disk_failure(&self, part: DiskPart) -> Option<String> {
        self.failures_of(part).reason(part)
    }

    /// Set while a write to the log hangs. Raft may be waiting for it, so the node can appear to be cut off.
    pub(crate) fn disk_stall(&self) -> Option<String> {
        (self.log_failures.log_write_age() > self.write_timeout).then(|| {
            format!(
                "the disk is stalled: a write to the log has taken over {} ms; check the disk of this node",
                self.write_timeout.as_millis()
            )
        })
    }

    fn failures_of(&self, part: DiskPart) -> &DiskFailures {
        if part == DiskPart::Log { &self.log_failures } else { self.machine().failures() }
    }

    /// Set once this node has received a storage format that it cannot read. It cannot participate after
    /// that.
    pub fn unsupported_format(&self) -> Option<&FormatError> {
        self.unsupported_format.get()
    }

    pub(in crate::raft) fn record_unsupported_format(&self, error: &FormatError) {
        if self.unsupported_format.set(error.clone()).is_ok() {
            tracing::error!("{error}");
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "log history diverged: this node committed entry {} in term {}, but leader {leader} has entry {} in term {}. \
     Another node's disk lost synced data, so the cluster may be missing acknowledged writes that only this node has. \
     Read what you need from this node, then move its data directory aside and restart it",
    committed.index, committed.term, conflicting.index, conflicting.term
)]
/// The leader's log conflicts with entries that this node has committed.
///
/// Raft rules this out as long as synced data is durable. If one node loses synced entries while the only
/// other replica that has them is down, the remaining nodes can elect a leader that overwrites them. Openraft
/// assumes that committed entries match and does not compare them, so that replica would rejoin with a
/// different history.
pub struct DivergedHistory {
    leader: u64,
    committed: LogPosition,
    conflicting: LogPosition,
}

impl Consensus {
    /// Checks the log IDs from a leader against this node's last committed entry. On a conflict, the node
    /// withdraws from the cluster and preserves its data.
    pub(in crate::raft) fn check_history(
        &self,
        vote: &RaftVote,
        log_ids: impl IntoIterator<Item = RaftLogId>,
    ) -> Result<(), DivergedHistory> {
        if let Some(diverged) = self.diverged.get() {
            return Err(diverged.clone());
        }
        let (term, committed) =
            self.raft_metrics.read(|metrics| (metrics.current_term, metrics.local_committed));
        // A deposed leader may have conflicting uncommitted entries. Raft rejects its stale term.
        let Some(committed) = committed.filter(|_| vote.leader_id.term >= term).as_ref().map(position) else {
            return Ok(());
        };
        let mut positions = log_ids.into_iter().map(|log_id| position(&log_id));
        let Some(conflicting) = positions.find(|position| position.contradicts(committed)) else {
            return Ok(());
        };
        let diverged = DivergedHistory { leader: vote.leader_id.voted_for, committed, conflicting };
        Err(self.diverged.get_or_init(|| diverged).clone())
    }
}
