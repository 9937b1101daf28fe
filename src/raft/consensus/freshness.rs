//! How fresh this node's state is: its last contact with the cluster, and whether it has caught up.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use openraft::RaftMetrics;
use rs_registry_support::runtime::{lock, millis};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::apply_lag::ApplyLag;
use super::{Consensus, Leader};
use crate::raft::quorum_contact::quorum_ack_age;
use crate::raft::types::{NodeId, TypeConfig};
use crate::state_machine::LogPosition;

/// How often [`Consensus::wait_applied`] checks whether Raft has stopped.
const FAILURE_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A shorter silence may only mean slow disks: followers acknowledge nothing while they sync a vote.
const QUORUM_LOSS_DELAY: Duration = Duration::from_secs(4);
/// Maximum lag, in entries, at which a follower counts as caught up.
pub(crate) const MAX_CAUGHT_UP_LAG: u64 = 1000;

/// This node's contact with the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Freshness {
    /// Time since the leader last reached a quorum, as far as this node knows.
    pub last_contact: Duration,
    /// Whether this node is in contact with a leader, and that leader with a quorum.
    pub knows_leader: bool,
}

impl Consensus {
    pub fn knows_leader(&self) -> bool {
        self.freshness().knows_leader
    }

    pub fn last_contact(&self) -> Duration {
        self.freshness().last_contact
    }

    pub fn freshness(&self) -> Freshness {
        let (leader, quorum_ack_age) =
            self.raft_metrics.read(|metrics| (Leader::from_metrics(metrics), quorum_ack_age(metrics)));
        let has_leader = self.unless_log_failed(leader) != Leader::Unknown;
        let contact_timeout = self.contact_timeout();
        let Some(age) = quorum_ack_age else {
            let knows_leader = has_leader && self.contact.follows_working_leader(contact_timeout);
            return Freshness { last_contact: self.contact.since_last_contact(), knows_leader };
        };
        self.contact.record_quorum_ack(age);
        Freshness { last_contact: age, knows_leader: has_leader && age <= contact_timeout }
    }

    fn contact_timeout(&self) -> Duration {
        // The quorum can change to a more distant one at any time.
        self.leader_lease * 3 / 2 + self.links.farthest().round_trip()
    }

    /// For how long after its last contact with a quorum a leader can still be reported: it may reach a follower for
    /// one timeout, and that follower believes it for another.
    pub fn max_leader_report_age(&self) -> Duration {
        self.contact_timeout() * 2
    }

    /// For how long other nodes may have acknowledged writes that this node has not applied.
    pub fn staleness(&self) -> Duration {
        inject!(IgnoresApplyLag => return self.last_contact());
        let leader_age = self.raft_metrics.read(current_leader_age);
        leader_age
            .unwrap_or_else(|| self.contact.apply_lag().current_at(self.machine.last_applied()).elapsed())
    }

    /// Whether this node has known of committed entries for seconds without applying them.
    pub fn is_behind(&self) -> bool {
        self.contact.apply_lag().is_behind(self.machine.last_applied())
    }

    /// Call this regularly while leading. After the node steps down, the most recent call determines its staleness.
    pub(in crate::raft) fn record_leadership(&self) {
        if let Some(age) = self.raft_metrics.read(current_leader_age) {
            lock(&self.contact.apply_lag).record_leadership(self.contact.instant_before(age));
        }
    }

    /// Whether this leader must skip a heartbeat. Once it has lost its quorum, it sends them only in alternate
    /// periods. Otherwise, a follower that it still reaches would never vote for another candidate.
    pub(crate) fn withholds_heartbeats(&self) -> bool {
        // One leader lease, plus the longest election timeout, plus the time until a vote request arrives.
        let period = self.leader_lease * 2 + self.election_timing.max_campaign_time();
        let delay = QUORUM_LOSS_DELAY.max(period);
        let delay = injected!(mutate_quorum_loss_delay(delay, self.leader_lease));
        let without_quorum = self.last_contact().min(self.election_timing.since_last_vote());
        let Some(elapsed) = without_quorum.checked_sub(delay) else { return false };
        (elapsed.as_millis() / period.as_millis()).is_multiple_of(2)
    }

    /// Whether this node is a member, has caught up with the commit index at some point since startup, and
    /// has not fallen far behind since.
    pub fn caught_up(&self) -> bool {
        let applied = self.machine.last_applied();
        let (leader, is_member, applied_in_term) = self.raft_metrics.read(|metrics| {
            let is_member = metrics.membership_config.membership().get_node(&metrics.id).is_some();
            let applied_term = metrics.last_applied.map(|applied| applied.committed_leader_id().term);
            (Leader::from_metrics(metrics), is_member, applied_term == Some(metrics.current_term))
        });
        // A leader that has applied an entry of its own term has applied all entries of earlier terms.
        let is_leader = self.unless_log_failed(leader) == Leader::ThisNode && applied_in_term;
        let is_caught_up = is_member
            && (is_leader || self.contact.has_caught_up())
            && applied + MAX_CAUGHT_UP_LAG >= self.contact.leader_commit();
        // A node that has reported itself ready must keep serving reads, even if it fails right afterward.
        if is_caught_up {
            self.mark_caught_up();
        }
        is_caught_up
    }

    /// Whether this node is in contact with the leader but behind its commit index.
    pub fn is_lagging(&self) -> bool {
        self.knows_leader() && self.machine.last_applied() < self.contact.leader_commit()
    }

    /// Whether this node has registry state to serve: it had some at startup or has caught up since, and
    /// the initial registry is complete.
    pub fn has_state(&self) -> bool {
        (self.had_state || self.was_caught_up()) && self.machine.import_gate().is_open()
    }

    /// Whether this node has [caught up](Self::caught_up) since startup. Stays true if it falls behind again.
    pub fn was_caught_up(&self) -> bool {
        self.was_caught_up.load(Ordering::Relaxed) || self.caught_up()
    }

    /// Latches [`Consensus::was_caught_up`]. Call as soon as this node has applied a commit index observed
    /// since startup, so that it serves that state even if its disk fails right afterward.
    pub(super) fn mark_caught_up(&self) {
        self.was_caught_up.store(true, Ordering::Relaxed);
    }

    /// Waits for [`Consensus::was_caught_up`]. This latches the flag even if the node loses the cluster or
    /// its disk before the first read.
    pub async fn wait_until_caught_up(&self) {
        const POLL_INTERVAL: Duration = Duration::from_millis(100);
        while !self.was_caught_up() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until this node has applied the committed `index`. Returns false if the deadline passes or the
    /// node fails first.
    pub async fn wait_applied(&self, index: u64, deadline: Instant) -> bool {
        let mut applied = self.machine().applied_index();
        while self.failure().is_none() && Instant::now() < deadline {
            let next_poll = deadline.min(Instant::now() + FAILURE_POLL_INTERVAL);
            let reached = applied.wait_for(|applied| *applied >= index).map(|guard| guard.is_ok());
            if let Ok(is_applied) = tokio::time::timeout_at(next_poll, reached).await {
                if is_applied {
                    self.mark_caught_up();
                }
                return is_applied;
            }
        }
        false
    }

    /// Like [`Self::wait_applied`], but also informs Raft that `leader` has committed the entry.
    pub async fn commit_and_wait_applied(
        &self,
        leader: NodeId,
        position: LogPosition,
        deadline: Instant,
    ) -> bool {
        let learned = async {
            // An error means that Raft stopped or the leader changed; `wait_applied` handles both.
            drop(self.learn_committed(leader, position).await);
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = learned => false,
            is_applied = self.wait_applied(position.index, deadline) => is_applied,
        }
    }
}

/// The time since a quorum acknowledged this leader, once it has applied the entries of earlier terms.
fn current_leader_age(metrics: &RaftMetrics<TypeConfig>) -> Option<Duration> {
    let applied_term = metrics.last_applied?.committed_leader_id().term;
    if applied_term == metrics.current_term { quorum_ack_age(metrics) } else { None }
}

/// What an append shows about its leader.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LeaderMessage {
    pub received_at: Instant,
    /// 0 if the leader does not know its commit index yet.
    pub leader_commit: u64,
    /// Time from the leader's last contact with a quorum until it sent the append.
    pub quorum_contact_age: Duration,
}

/// Every request reads this, and every append writes it. It is harmless if the fields come from different appends.
#[derive(Debug)]
pub(crate) struct LeaderContact {
    start: Instant,
    leader_contact_ms: AtomicU64,
    /// The `quorum_contact_age` of the last message.
    reported_age_ms: AtomicU64,
    /// When a quorum last acknowledged a leader, which may be this node; 0 if not since startup.
    quorum_ack_ms: AtomicU64,
    leader_commit: AtomicU64,
    caught_up: AtomicBool,
    apply_lag: Mutex<ApplyLag>,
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
        let start = Instant::now();
        Self {
            start,
            apply_lag: Mutex::new(ApplyLag::new(start)),
            leader_contact_ms: AtomicU64::new(NEVER),
            reported_age_ms: AtomicU64::new(0),
            quorum_ack_ms: AtomicU64::new(0),
            leader_commit: AtomicU64::new(0),
            caught_up: AtomicBool::new(false),
            stream_closed: Notify::new(),
        }
    }
}

impl LeaderContact {
    /// `applied` is this node's applied index.
    pub(crate) fn record_leader_message(&self, message: LeaderMessage, applied: u64) {
        // Compare with the previous message: entries committed since then may still be in flight.
        if self.leader_commit() > 0 && applied >= self.leader_commit() {
            self.caught_up.store(true, Ordering::Relaxed);
        }
        self.leader_contact_ms.store(self.now_ms(), Ordering::Relaxed);
        self.leader_commit.fetch_max(message.leader_commit, Ordering::Relaxed);
        self.reported_age_ms.store(millis(message.quorum_contact_age), Ordering::Relaxed);
        let age = message.quorum_contact_age.saturating_add(message.received_at.elapsed());
        self.record_quorum_ack(age);
        if message.leader_commit > 0 {
            lock(&self.apply_lag).record_commit(message.leader_commit, self.instant_before(age), applied);
        }
    }

    fn apply_lag(&self) -> ApplyLag {
        *lock(&self.apply_lag)
    }

    /// No earlier than the start of this process.
    fn instant_before(&self, age: Duration) -> Instant {
        self.start + self.start.elapsed().saturating_sub(age)
    }

    /// Resolves once a leader's append stream has closed since the last call.
    pub(crate) async fn stream_closed(&self) {
        self.stream_closed.notified().await;
    }

    /// Records that a quorum acknowledged the leader `quorum_ago`. Call regularly while leading: after the
    /// node steps down, the most recent call determines its last contact time.
    pub(crate) fn record_quorum_ack(&self, quorum_ago: Duration) {
        let ago_ms = u64::try_from(quorum_ago.as_millis()).unwrap_or(u64::MAX);
        self.quorum_ack_ms.fetch_max(self.now_ms().saturating_sub(ago_ms), Ordering::Relaxed);
    }

    /// Time since the last known contact of a leader with a quorum, or since startup if there was none.
    pub(crate) fn since_last_contact(&self) -> Duration {
        self.since(self.quorum_ack_ms.load(Ordering::Relaxed))
    }

    /// Each of the two hops may take `timeout`, because their sum can exceed it in a healthy cluster.
    fn follows_working_leader(&self, timeout: Duration) -> bool {
        let since_message = match self.leader_contact_ms.load(Ordering::Relaxed) {
            NEVER => Duration::MAX,
            leader_contact_ms => self.since(leader_contact_ms),
        };
        let reported_age = Duration::from_millis(self.reported_age_ms.load(Ordering::Relaxed));
        since_message.min(self.since_last_contact()) <= timeout && reported_age <= timeout
    }

    fn since(&self, uptime_ms: u64) -> Duration {
        self.start.elapsed().saturating_sub(Duration::from_millis(uptime_ms))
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

    fn message(age_ms: u64) -> LeaderMessage {
        LeaderMessage {
            received_at: Instant::now(),
            leader_commit: 0,
            quorum_contact_age: Duration::from_millis(age_ms),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn follower_is_only_as_fresh_as_its_leader() {
        for (age_ms, silence_ms, expected_ms, is_working) in [
            (0, 0, 0, true),
            (450, 450, 900, true),
            (451, 0, 451, false),
            (0, 451, 451, false),
            (40_000, 10, 40_010, false),
            (u64::MAX, 0, 60_000, false),
        ] {
            let contact = LeaderContact::default();
            tokio::time::advance(Duration::from_secs(60)).await;
            contact.record_leader_message(message(age_ms), 0);
            tokio::time::advance(Duration::from_millis(silence_ms)).await;
            assert_eq!(contact.since_last_contact(), Duration::from_millis(expected_ms));
            assert_eq!(
                contact.follows_working_leader(Duration::from_millis(450)),
                is_working,
                "{age_ms}, {silence_ms}"
            );
        }
    }

    #[test]
    fn caught_up_after_applying_previous_leader_commit() {
        let contact = LeaderContact::default();
        for (leader_commit, applied, has_caught_up) in
            [(0, 0, false), (0, 0, false), (9, 0, false), (9, 8, false), (12, 9, true), (20, 9, true)]
        {
            contact.record_leader_message(LeaderMessage { leader_commit, ..message(0) }, applied);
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
