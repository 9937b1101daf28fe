//! Detects a leader whose log contradicts what this node has committed.
//!
//! Raft rules this out as long as disks keep what they have synced. If one loses synced entries while the only other
//! holder is down, the remaining nodes can elect a leader that replaces them. Openraft assumes that committed entries
//! match and does not compare them, so the holder would rejoin with a different history.

use openraft::async_runtime::watch::WatchReceiver;

use super::Consensus;
use crate::raft::types::{RaftLogId, RaftVote, position};
use crate::state_machine::LogPosition;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "log history diverged: this node committed entry {} in term {}, but leader {leader} has entry {} in term {}. \
     Another node's disk lost synced data, so the cluster may be missing acknowledged writes that only this node has. \
     Read what you need from this node, then restart it with an empty data directory",
    committed.index, committed.term, conflicting.index, conflicting.term
)]
pub struct DivergedHistory {
    leader: u64,
    committed: LogPosition,
    conflicting: LogPosition,
}

impl Consensus {
    /// Checks log ids that a leader sent against this node's last committed entry. On a contradiction the node
    /// withdraws from the cluster and keeps its data.
    pub(in crate::raft) fn check_history(
        &self,
        vote: &RaftVote,
        log_ids: impl IntoIterator<Item = RaftLogId>,
    ) -> Result<(), DivergedHistory> {
        if let Some(diverged) = self.diverged.get() {
            return Err(diverged.clone());
        }
        let metrics = self.raft.metrics();
        let (term, committed) = {
            let metrics = metrics.borrow_watched();
            (metrics.current_term, metrics.local_committed)
        };
        // A deposed leader may have uncommitted entries that conflict. Raft rejects it by its term.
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
