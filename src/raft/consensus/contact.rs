//! Tracks the last contact with the leader (as leader, with a quorum) and the leader's commit index.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

/// Lock-free because every request reads it and every append writes it. It is harmless if the timestamp and
/// the commit index come from different appends.
#[derive(Debug)]
pub(crate) struct LeaderContact {
    start: Instant,
    leader_contact_ms: AtomicU64,
    /// Last quorum acknowledgment while this node was leader; 0 if never.
    quorum_ack_ms: AtomicU64,
    leader_commit: AtomicU64,
    caught_up: AtomicBool,
    /// Notified when a leader's append stream closes.
    stream_closed: Notify,
}

/// Signals on drop that a leader's append stream has closed.
pub(crate) struct AppendStreamGuard(pub Arc<LeaderContact>);

impl Drop for AppendStreamGuard {
    fn drop(&mut self) {
        self.0.stream_closed.notify_one();
    }
}

const NEVER: u64 = u64::MAX;

impl Default for LeaderContact {
    fn default() -> Self {
        Self {
            start: Instant::now(),
            leader_contact_ms: AtomicU64::new(NEVER),
            quorum_ack_ms: AtomicU64::new(0),
            leader_commit: AtomicU64::new(0),
            caught_up: AtomicBool::new(false),
            stream_closed: Notify::new(),
        }
    }
}

impl LeaderContact {
    /// Records a message from the leader. `leader_commit` is 0 if the leader does not know its commit index
    /// yet; `applied` is this node's applied index.
    pub(crate) fn record_leader_message(&self, leader_commit: u64, applied: u64) {
        // Compare with the previous message: entries committed since then may still be in flight.
        if self.leader_commit() > 0 && applied >= self.leader_commit() {
            self.caught_up.store(true, Ordering::Relaxed);
        }
        self.leader_contact_ms.store(self.now_ms(), Ordering::Relaxed);
        self.leader_commit.fetch_max(leader_commit, Ordering::Relaxed);
    }

    /// Resolves once a leader's append stream has closed since the last call.
    pub(crate) async fn stream_closed(&self) {
        self.stream_closed.notified().await;
    }

    /// Records that a quorum acknowledged this leader `quorum_ago`. Call regularly while leading: after the
    /// node steps down, its last contact is taken from the last call.
    pub(crate) fn record_quorum_ack(&self, quorum_ago: Duration) {
        let ago_ms = u64::try_from(quorum_ago.as_millis()).unwrap_or(u64::MAX);
        self.quorum_ack_ms.fetch_max(self.now_ms().saturating_sub(ago_ms), Ordering::Relaxed);
    }

    /// Time since the last contact with a leader or quorum, or since startup if there was none.
    pub(crate) fn since_last_contact(&self) -> Duration {
        let leader_contact_ms = match self.leader_contact_ms.load(Ordering::Relaxed) {
            NEVER => 0,
            leader_contact_ms => leader_contact_ms,
        };
        let last_ms = leader_contact_ms.max(self.quorum_ack_ms.load(Ordering::Relaxed));
        self.start.elapsed().saturating_sub(Duration::from_millis(last_ms))
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_millis()).unwrap_or(NEVER - 1)
    }

    /// Whether this node has heard from a leader since startup.
    pub(crate) fn has_heard_from_leader(&self) -> bool {
        self.leader_contact_ms.load(Ordering::Relaxed) != NEVER
    }

    /// Whether this node has, at any point since startup, applied every entry it knew to be committed.
    pub(crate) fn has_caught_up(&self) -> bool {
        self.caught_up.load(Ordering::Relaxed)
    }

    pub(crate) fn leader_commit(&self) -> u64 {
        self.leader_commit.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caught_up_after_applying_previous_leader_commit() {
        let contact = LeaderContact::default();
        for (leader_commit, applied, has_caught_up) in
            [(0, 0, false), (0, 0, false), (9, 0, false), (9, 8, false), (12, 9, true), (20, 9, true)]
        {
            contact.record_leader_message(leader_commit, applied);
            assert_eq!(contact.has_caught_up(), has_caught_up, "{applied} of {leader_commit}");
        }
    }

    #[test]
    fn deposed_leader_measures_contact_from_last_quorum_ack() {
        let contact =
            LeaderContact { start: Instant::now() - Duration::from_secs(60), ..LeaderContact::default() };
        assert!(contact.since_last_contact() >= Duration::from_secs(60));
        contact.record_quorum_ack(Duration::from_secs(10));
        let since_last_contact = contact.since_last_contact();
        assert!(
            since_last_contact >= Duration::from_secs(10) && since_last_contact < Duration::from_secs(60),
            "{since_last_contact:?}"
        );
        contact.record_quorum_ack(Duration::from_secs(20));
        assert!(
            contact.since_last_contact() < Duration::from_secs(20),
            "older acknowledgments must be ignored"
        );
    }
}
