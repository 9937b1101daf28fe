//! Purges the log after a snapshot, and limits its size in bytes; openraft itself counts only entries.
//! Also replaces a corrupt snapshot.

use std::sync::Arc;
use std::time::Duration;

use openraft::{LogIdOptionExt, ServerState};

use super::consensus::{Consensus, RaftHandle};
use super::log::LogSegments;
use super::metrics_reader::MetricsReader;
use super::transport::LogRetention;
use crate::config::Config;
use crate::storage::SnapshotDir;

/// At full load the log grows by a few megabytes per interval. Building a snapshot takes seconds.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The log may grow to this multiple of its size limit while a follower is catching up. The node reserves
/// file descriptors for a log of that size.
const MAX_CATCH_UP_FACTOR: u64 = 2;
/// The log's size limit is at least this multiple of the last snapshot. With a fixed limit, a larger registry would
/// write snapshots that are both larger and more frequent.
const MIN_LOG_TO_SNAPSHOT_RATIO: u64 = 2;

pub struct Compaction {
    raft: RaftHandle,
    raft_metrics: MetricsReader,
    log: Arc<dyn LogSegments>,
    snapshots: SnapshotDir,
    retention: LogRetention,
    policy: CompactionPolicy,
}

struct CompactionPolicy {
    /// `snapshot_log_bytes`.
    configured_bytes: u64,
    /// Entries to retain before the snapshot while the log is within its size limit.
    keep_entries: u64,
    /// The highest index that was passed to openraft.
    requested_purge: u64,
    /// Only a leader postpones a purge.
    requested_as_leader: bool,
}

#[derive(Debug, Clone, Copy)]
struct LogStatus {
    bytes: u64,
    snapshot_bytes: u64,
    applied: u64,
    snapshot: u64,
    purged: u64,
    /// The highest index that snapshot transfers allow to be purged.
    purge_limit: Option<u64>,
    is_leader: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CompactionStep {
    /// Purge up to this index once no append stream reads the entries.
    Purge(u64),
    /// Purge up to this index, and end the append streams that read the entries.
    ForcePurge(u64),
    /// Start a snapshot. Has no effect while one is being built.
    Snapshot,
    Idle,
}

impl CompactionPolicy {
    fn max_bytes(&self, log: LogStatus) -> u64 {
        self.configured_bytes.max(log.snapshot_bytes * MIN_LOG_TO_SNAPSHOT_RATIO)
    }

    /// File descriptors are reserved for the segments of a log of the configured size.
    fn segment_scale(&self, log: LogStatus) -> u64 {
        self.max_bytes(log).div_ceil(self.configured_bytes)
    }

    /// For an oversized log, takes one snapshot and purges everything it covers before taking another,
    /// regardless of how many entries were applied in the meantime.
    fn next_step(&mut self, log: LogStatus) -> CompactionStep {
        let is_oversized = log.bytes > self.max_bytes(log);
        let is_forced = log.bytes > self.max_bytes(log) * MAX_CATCH_UP_FACTOR;
        // openraft retries a postponed purge only as leader or after a snapshot.
        let is_abandoned = self.requested_as_leader && !log.is_leader && self.requested_purge >= log.snapshot;
        if is_oversized && (log.purged >= log.snapshot || is_abandoned) {
            return if log.applied > log.snapshot { CompactionStep::Snapshot } else { CompactionStep::Idle };
        }
        let keep_entries = if is_oversized { 0 } else { self.keep_entries };
        let limit = log.purge_limit.filter(|_| !is_forced).unwrap_or(u64::MAX);
        let index = log.snapshot.saturating_sub(keep_entries).min(limit);
        let is_new = index > self.requested_purge.max(log.purged);
        if is_new {
            (self.requested_purge, self.requested_as_leader) = (index, log.is_leader);
        }
        match (is_forced, is_new) {
            (true, _) => CompactionStep::ForcePurge(index),
            (false, true) => CompactionStep::Purge(index),
            (false, false) => CompactionStep::Idle,
        }
    }
}

impl Consensus {
    /// Creates the log compaction task. Run only one per node.
    pub fn compaction(&self, config: &Config) -> Compaction {
        Compaction {
            raft: self.raft.clone(),
            raft_metrics: self.raft_metrics.clone(),
            log: self.log_segments.clone(),
            snapshots: self.machine().snapshots().clone(),
            retention: self.log_retention.clone(),
            policy: CompactionPolicy {
                configured_bytes: config.snapshot_log_bytes,
                keep_entries: config.snapshot_keep_entries,
                requested_purge: 0,
                requested_as_leader: false,
            },
        }
    }
}

impl Compaction {
    /// Runs until dropped or until Raft stops.
    pub async fn run(mut self) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if self.snapshots.needs_rebuild() && self.raft.trigger().snapshot().await.is_err() {
                return;
            }
            let status = self.log_status();
            self.log.scale(self.policy.segment_scale(status));
            let step = self.policy.next_step(status);
            self.retention.set_forced_purge(if let CompactionStep::ForcePurge(index) = step {
                Some(index)
            } else {
                None
            });
            let triggered = match step {
                CompactionStep::Purge(index) | CompactionStep::ForcePurge(index) => {
                    self.raft.trigger().purge_log(index).await
                }
                CompactionStep::Snapshot => self.raft.trigger().snapshot().await,
                CompactionStep::Idle => Ok(()),
            };
            if triggered.is_err() {
                return;
            }
        }
    }

    fn log_status(&self) -> LogStatus {
        let bytes = self.log.total_bytes();
        let purge_limit = self.retention.poll_purge_limit();
        let metrics = self.raft_metrics.snapshot();
        let index = |log_id: &Option<_>| LogIdOptionExt::index(log_id).unwrap_or(0);
        LogStatus {
            bytes,
            snapshot_bytes: self.snapshots.current_bytes(),
            applied: index(&metrics.last_applied),
            snapshot: index(&metrics.snapshot),
            purged: index(&metrics.purged),
            purge_limit,
            is_leader: metrics.state == ServerState::Leader,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_BYTES: u64 = 1000;
    const LEADER: LogStatus = LogStatus {
        bytes: MAX_BYTES,
        snapshot_bytes: MAX_BYTES / 2,
        applied: 950,
        snapshot: 900,
        purged: 100,
        purge_limit: None,
        is_leader: true,
    };

    fn policy() -> CompactionPolicy {
        CompactionPolicy {
            configured_bytes: MAX_BYTES,
            keep_entries: 20,
            requested_purge: 0,
            requested_as_leader: false,
        }
    }

    #[test]
    fn entries_before_the_snapshot_are_retained_within_the_size_limit() {
        let mut policy = policy();
        assert_eq!(policy.next_step(LogStatus { snapshot: 15, purged: 0, ..LEADER }), CompactionStep::Idle);
        assert_eq!(policy.next_step(LEADER), CompactionStep::Purge(880));
        assert_eq!(policy.next_step(LEADER), CompactionStep::Idle);
        assert_eq!(
            policy.next_step(LogStatus { bytes: MAX_BYTES + 1, ..LEADER }),
            CompactionStep::Purge(900)
        );
    }

    #[test]
    fn an_oversized_log_gets_one_snapshot_and_then_a_purge() {
        let mut policy = policy();
        let mut step = |applied, snapshot, purged| {
            policy.next_step(LogStatus { bytes: MAX_BYTES + 1, applied, snapshot, purged, ..LEADER })
        };
        assert_eq!(step(1000, 0, 0), CompactionStep::Snapshot);
        assert_eq!(
            step(1500, 1000, 0),
            CompactionStep::Purge(1000),
            "entries applied since must not start another"
        );
        assert_eq!(step(1550, 1000, 0), CompactionStep::Idle);
        assert_eq!(step(1600, 1000, 1000), CompactionStep::Snapshot, "the log is still oversized");
        assert_eq!(step(1600, 1600, 1600), CompactionStep::Idle);
    }

    #[test]
    fn a_large_snapshot_raises_the_size_limit_but_not_the_number_of_segments() {
        let large = LogStatus { snapshot_bytes: 2200, purged: 900, ..LEADER };
        assert_eq!(policy().next_step(LogStatus { bytes: 4400, ..large }), CompactionStep::Idle);
        assert_eq!(policy().next_step(LogStatus { bytes: 4401, ..large }), CompactionStep::Snapshot);
        assert_eq!(policy().segment_scale(large), 5);
        assert_eq!(policy().segment_scale(LEADER), 1);

        let sending = LogStatus { purged: 300, purge_limit: Some(300), ..large };
        assert_eq!(policy().next_step(LogStatus { bytes: 8800, ..sending }), CompactionStep::Idle);
        assert_eq!(policy().next_step(LogStatus { bytes: 8801, ..sending }), CompactionStep::ForcePurge(900));
    }

    #[test]
    fn a_snapshot_transfer_retains_the_log_up_to_twice_the_size_limit() {
        let mut policy = policy();
        let mut step = |bytes| policy.next_step(LogStatus { bytes, purge_limit: Some(300), ..LEADER });
        assert_eq!(step(MAX_BYTES), CompactionStep::Purge(300));
        assert_eq!(step(2 * MAX_BYTES), CompactionStep::Idle);
        assert_eq!(step(2 * MAX_BYTES + 1), CompactionStep::ForcePurge(900));
        assert_eq!(step(2 * MAX_BYTES + 1), CompactionStep::ForcePurge(900), "until the purge has happened");
    }

    #[test]
    fn postponed_purge_is_retried_via_snapshot_after_leader_change() {
        let (mut policy, oversized) = (policy(), LogStatus { bytes: MAX_BYTES + 1, ..LEADER });
        assert_eq!(policy.next_step(oversized), CompactionStep::Purge(900));
        let follower = LogStatus { is_leader: false, ..oversized };
        assert_eq!(policy.next_step(follower), CompactionStep::Snapshot);
        assert_eq!(policy.next_step(LogStatus { snapshot: 950, ..follower }), CompactionStep::Purge(950));
        let purging = LogStatus { snapshot: 950, applied: 960, ..follower };
        assert_eq!(policy.next_step(purging), CompactionStep::Idle, "a follower's purge only takes time");
    }
}
