//! Evidence that a node has outlasted a quorum loss, even if it was restarted meanwhile.
//!
//! The last node of a cluster that is stopped node by node also runs without a quorum, and gets the same signal as a
//! survivor that is restarted. Only the durations differ: a survivor runs for long, and is down briefly.

use std::path::Path;
use std::time::Duration;

use rs_registry_support::runtime::{WallClock, millis};
use tokio::time::{Instant, sleep};

use super::Consensus;
use super::quorum_loss::MIN_QUORUM_LOSS_MS;
use crate::storage::QuorumLossRecord;

/// A restart seems up to this much longer than it was.
const RECORD_INTERVAL: Duration = Duration::from_millis(500);
/// Exceeds the 10 s for which Compose waits for a container to stop.
const MIN_UPTIME: Duration = Duration::from_secs(12);
/// A survivor has run at least this many times as long as it was down.
const MIN_UPTIME_RATIO: u32 = 4;
/// A node that is down for longer was stopped. This is less than a default lease.
const MAX_RESTART_DURATION: Duration = Duration::from_secs(60);

/// What a new leader needs to know about one node in order to distinguish a quorum loss from a stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SurvivalEvidence {
    /// The term in which the node's process first caught up.
    pub first_term: Option<u64>,
    /// If the node was restarted only briefly during a quorum loss, how long it was down.
    pub restart_downtime: Option<Duration>,
}

impl SurvivalEvidence {
    /// Whether the node has outlasted `log_gap`, the time without log entries before `term`.
    pub fn is_survivor(&self, term: u64, log_gap: Duration) -> bool {
        let kept_running = self.first_term.is_some_and(|first_term| first_term < term);
        // The node may have been cut off on its own, so the leader's log must confirm the loss.
        let was_restarted = self
            .restart_downtime
            .is_some_and(|downtime| is_brief(downtime, log_gap.saturating_sub(downtime)));
        kept_running || was_restarted
    }
}

fn is_brief(downtime: Duration, uptime: Duration) -> bool {
    uptime >= MIN_UPTIME && downtime <= uptime / MIN_UPTIME_RATIO
}

/// The quorum loss during which this process started.
#[derive(Debug, Clone, Copy)]
pub(super) struct InheritedLoss {
    earlier_uptime: Duration,
    downtime: Duration,
    started_at: Instant,
}

impl InheritedLoss {
    /// Returns `None` if the record is stale or from the future.
    fn new(record: QuorumLossRecord, now_ms: i64) -> Option<Self> {
        let age = Duration::from_millis(u64::try_from(now_ms.saturating_sub(record.written_ms)).ok()?);
        (age <= MAX_RESTART_DURATION).then(|| Self {
            earlier_uptime: Duration::from_millis(record.uptime_ms),
            downtime: Duration::from_millis(record.downtime_ms) + age,
            started_at: Instant::now(),
        })
    }

    fn uptime(&self) -> Duration {
        self.earlier_uptime + self.started_at.elapsed()
    }

    fn brief_downtime(&self) -> Option<Duration> {
        is_brief(self.downtime, self.uptime()).then_some(self.downtime)
    }

    fn record(&self, written_ms: i64) -> QuorumLossRecord {
        QuorumLossRecord { written_ms, uptime_ms: millis(self.uptime()), downtime_ms: millis(self.downtime) }
    }
}

impl Consensus {
    pub(crate) fn survival_evidence(&self) -> SurvivalEvidence {
        let restart_downtime = self.inherited_loss.get().and_then(InheritedLoss::brief_downtime);
        SurvivalEvidence { first_term: self.first_term(), restart_downtime }
    }

    /// Reads the previous process's record. Call this before serving peers.
    pub(crate) async fn inherit_quorum_loss(&self, data_dir: &Path, wall_clock: &WallClock) {
        let record = QuorumLossRecord::read(data_dir).await;
        tracing::debug!(?record, "read the quorum-loss file");
        if let Ok(record) = record
            && let Some(loss) = InheritedLoss::new(record, wall_clock.epoch_ms())
        {
            self.inherited_loss.get_or_init(|| loss);
        }
    }

    /// Maintains the record while there is no quorum. Runs until dropped, and needs its own task, because it waits for
    /// the disk.
    pub(crate) async fn persist_quorum_losses(&self, data_dir: &Path, wall_clock: &WallClock) {
        let mut may_exist = true;
        loop {
            let record = self.current_loss(wall_clock.epoch_ms());
            let result = match record {
                Some(record) => record.write(data_dir).await,
                None if may_exist => QuorumLossRecord::remove(data_dir).await,
                None => Ok(()),
            };
            may_exist = record.is_some();
            if let Err(error) = result {
                tracing::debug!(%error, "failed to update the quorum-loss file");
            }
            sleep(RECORD_INTERVAL).await;
        }
    }

    fn current_loss(&self, now_ms: i64) -> Option<QuorumLossRecord> {
        // The first node to start after a stop has no quorum either, but has not lost one.
        if !self.was_caught_up() {
            return self.inherited_loss.get().map(|loss| loss.record(now_ms));
        }
        let freshness = self.freshness();
        let uptime_ms = millis(freshness.last_contact);
        let is_lost = !freshness.knows_leader && uptime_ms >= MIN_QUORUM_LOSS_MS.unsigned_abs();
        is_lost.then_some(QuorumLossRecord { written_ms: now_ms, uptime_ms, downtime_ms: 0 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each restart is a downtime and the following uptime, in seconds.
    async fn brief_downtime_secs(uptime_secs: u64, restarts: &[(i64, u64)]) -> Option<u64> {
        let mut record = QuorumLossRecord { written_ms: 0, uptime_ms: uptime_secs * 1000, downtime_ms: 0 };
        let mut downtime = None;
        for (downtime_secs, uptime_secs) in restarts {
            let loss = InheritedLoss::new(record, downtime_secs * 1000)?;
            tokio::time::advance(Duration::from_secs(*uptime_secs)).await;
            record = loss.record(0);
            downtime = loss.brief_downtime();
        }
        downtime.map(|downtime| downtime.as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn survivor_runs_for_long_and_is_down_briefly() {
        for (case, uptime_secs, restarts, expected) in [
            ("a restart early in the loss", 5, &[(2, 100)][..], Some(2)),
            ("a restart at its end", 300, &[(60, 0)], Some(60)),
            ("two restarts", 300, &[(40, 20), (40, 0)], Some(80)),
            ("a stop after a long loss", 3600, &[(61, 3600)], None),
            ("a slow stop and an immediate start", 10, &[(1, 1)], None),
            ("a slow stop and a slow start", 10, &[(6, 10)], None),
            ("a crash loop", 20, &[(4, 1), (4, 1)], None),
            ("the clock was set back", 300, &[(-1, 0)], None),
        ] {
            assert_eq!(brief_downtime_secs(uptime_secs, restarts).await, expected, "{case}");
        }
    }

    #[test]
    fn restarted_node_is_a_survivor_only_if_the_log_confirms_the_loss() {
        for (case, first_term, downtime_secs, log_gap_secs, expected) in [
            ("it kept running", Some(6), None, 1, true),
            ("it was stopped", Some(7), None, 100, false),
            ("it was restarted", None, Some(20), 100, true),
            ("it was restarted and has caught up", Some(7), Some(20), 100, true),
            ("it was cut off before a stop of all nodes", None, Some(20), 25, false),
        ] {
            let evidence =
                SurvivalEvidence { first_term, restart_downtime: downtime_secs.map(Duration::from_secs) };
            assert_eq!(evidence.is_survivor(7, Duration::from_secs(log_gap_secs)), expected, "{case}");
        }
    }
}
