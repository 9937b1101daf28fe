//! Adapts elections to slow disks and distant nodes, without delaying them otherwise.
//!
//! An election takes three syncs in a row: the candidate's vote, the voters' votes, and the winner's record of its
//! victory. Raft handles no message during them, but its election timer keeps running. If a sync outlasts that
//! timer, every election is interrupted by the next one.
//!
//! A node therefore measures the sync of each vote, and assumes that the next step takes the other node about as
//! long, plus the round trips. For that time it neither requests nor grants a pre-vote. This can only delay an
//! election, so safety does not depend on it.

use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use openraft::OptionalSend;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use rs_registry_support::runtime::{lock, millis};
use tokio::time::Instant;

use super::log::NodeLog;
use super::types::{NodeId, RaftEntry, RaftLogId, RaftVote, TypeConfig};
use crate::peers::PeerLinks;

/// The other node's sync may have to wait for one that is already in flight.
const SYNCS_PER_STEP: u32 = 2;
/// A longer sync is a stall, which says nothing about the next one.
const MAX_STEP_DURATION: Duration = Duration::from_secs(2);

/// When this node last synced a vote. Clones share that record.
#[derive(Debug, Clone, Default)]
pub(crate) struct ElectionTiming {
    last_sync: Arc<Mutex<Option<VoteSync>>>,
    links: PeerLinks,
}

#[derive(Debug, Clone, Copy)]
struct VoteSync {
    finished_at: Instant,
    duration: Duration,
}

impl ElectionTiming {
    pub(crate) fn new(links: PeerLinks) -> Self {
        Self { last_sync: Arc::default(), links }
    }

    /// From a pre-vote request until the vote request arrives. Whole seconds, so that jitter does not change it.
    pub(crate) fn max_campaign_time(&self) -> Duration {
        let turns = self.links.ids().len() as u32 + 1;
        let time = self.links.farthest().campaign_allowance() * turns;
        Duration::from_secs(millis(time).div_ceil(1000))
    }

    fn record_vote(&self, duration: Duration) {
        *lock(&self.last_sync) = Some(VoteSync { finished_at: Instant::now(), duration });
    }

    /// Whether another node may still be syncing the step that follows this node's last vote.
    pub(crate) fn is_election_in_flight(&self) -> bool {
        let Some(sync) = *lock(&self.last_sync) else { return false };
        let syncs = MAX_STEP_DURATION.min(sync.duration * SYNCS_PER_STEP);
        sync.finished_at.elapsed() < syncs + self.links.farthest().election_allowance()
    }

    /// On a leader, this is the time since its election.
    pub(crate) fn since_last_vote(&self) -> Duration {
        lock(&self.last_sync).map_or(Duration::MAX, |sync| sync.finished_at.elapsed())
    }
}

/// The log as openraft sees it. It times the votes, and never makes an established leader wait for a sync.
pub(crate) struct TimedLog<L> {
    log: L,
    node_id: NodeId,
    is_leader: bool,
    timing: ElectionTiming,
}

impl<L> TimedLog<L> {
    pub(crate) fn new(log: L, node_id: NodeId, timing: ElectionTiming) -> Self {
        Self { log, node_id, is_leader: false, timing }
    }
}

impl<L: NodeLog> RaftLogStorage<TypeConfig> for TimedLog<L> {
    type LogReader = UnleasedReader<L::LogReader>;

    async fn save_vote(&mut self, vote: &RaftVote) -> io::Result<()> {
        let started_at = Instant::now();
        self.log.save_vote(vote).await?;
        self.timing.record_vote(started_at.elapsed());
        self.is_leader = vote.committed && vote.leader_id.voted_for == self.node_id;
        Ok(())
    }

    async fn purge(&mut self, log_id: RaftLogId) -> io::Result<()> {
        // A leader sends no heartbeats until this returns. If a crash undoes its purge, the log is merely longer.
        if self.is_leader {
            return self.log.start_purge(log_id);
        }
        self.log.purge(log_id).await
    }

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        self.log.get_log_state().await
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        UnleasedReader { reader: self.log.get_log_reader().await, node_id: self.node_id }
    }

    async fn save_committed(&mut self, committed: Option<RaftLogId>) -> io::Result<()> {
        self.log.save_committed(committed).await
    }

    async fn read_committed(&mut self) -> io::Result<Option<RaftLogId>> {
        self.log.read_committed().await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.log.append(entries, callback).await
    }

    async fn truncate_after(&mut self, last_log_id: Option<RaftLogId>) -> io::Result<()> {
        self.log.truncate_after(last_log_id).await
    }
}

/// Reads the stored vote for another leader as a vote for that candidate.
///
/// openraft would otherwise grant that leader a new lease at startup, which delays the election after an outage. Only
/// lease reads depend on it, and this server has none. The vote still excludes every other candidate of its term, and
/// the leader's next message restores the rest.
pub(crate) struct UnleasedReader<R> {
    reader: R,
    node_id: NodeId,
}

impl<R: RaftLogReader<TypeConfig>> RaftLogReader<TypeConfig> for UnleasedReader<R> {
    async fn read_vote(&mut self) -> io::Result<Option<RaftVote>> {
        let Some(mut vote) = self.reader.read_vote().await? else { return Ok(None) };
        if vote.leader_id.voted_for != self.node_id {
            vote.committed = false;
        }
        Ok(Some(vote))
    }

    async fn try_get_log_entries<B>(&mut self, range: B) -> io::Result<Vec<RaftEntry>>
    where
        B: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        self.reader.try_get_log_entries(range).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<RaftEntry>> {
        self.reader.limited_get_log_entries(start, end).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn delay_is_proportional_to_the_sync_and_bounded() {
        let timing = ElectionTiming::default();
        assert!(!timing.is_election_in_flight());
        for (sync_ms, delay_ms) in [(1, 2), (700, 1400), (60_000, 2000)] {
            timing.record_vote(Duration::from_millis(sync_ms));
            tokio::time::advance(Duration::from_millis(delay_ms - 1)).await;
            assert!(timing.is_election_in_flight(), "{sync_ms} ms per sync");
            tokio::time::advance(Duration::from_millis(1)).await;
            assert!(!timing.is_election_in_flight(), "{sync_ms} ms per sync");
        }
    }
}
