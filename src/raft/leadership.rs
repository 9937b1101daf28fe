//! Leadership management: heartbeats, early elections, leadership transfer, and withdrawal from the cluster
//! after a failure.

use std::time::Duration;

use openraft::raft::TransferLeaderRequest;
use openraft::rt::AsyncRuntime;
use openraft::{Instant as _, ServerState};
use rand::RngExt;
use rs_registry_support::runtime;
use tokio::time::Instant;

use crate::config::Config;
use crate::peers::{PeerConnection, Peers};
use crate::raft::consensus::{Consensus, Leader, Role};
use crate::raft::runtime::RaftRuntime;
use crate::raft::types::NodeId;

/// An exiting process closes its sockets one by one, so its address is probed more than once.
const PROBE_ATTEMPTS: u32 = 5;
const PROBE_INTERVAL: Duration = Duration::from_millis(10);

async fn has_exited(connection: &PeerConnection) -> bool {
    for _ in 0..PROBE_ATTEMPTS {
        if connection.is_connection_refused().await {
            return true;
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
    false
}

impl Consensus {
    /// Campaigns once the leader's process has exited. Followers campaign a heartbeat apart to avoid a split
    /// vote. Runs until dropped.
    ///
    /// Followers normally wait for the election timeout, because an unresponsive leader may only be slow. If
    /// its append stream closes and its address refuses connections, the process has exited, and it will not
    /// resume leadership after a restart.
    pub async fn replace_dead_leader(&self, peers: &Peers) {
        loop {
            self.contact.stream_closed().await;
            let (vote, leader) = (self.current_vote(), self.leader());
            let Leader::Other(leader) = leader else { continue };
            let Some(delay) = self.campaign_delay(leader) else { continue };
            if !self.admission.state().may_campaign() {
                continue;
            }
            let Some(connection) = peers.connection(leader) else { continue };
            if !has_exited(&connection).await {
                continue;
            }
            tokio::time::sleep(delay).await;
            if self.current_vote() == vote {
                tracing::info!(leader, "connection to leader refused; starting election");
                // Simulate a leadership transfer, so that peers vote despite recent leader contact.
                let request = TransferLeaderRequest::new(vote, self.node_id(), None);
                drop(self.raft.handle_transfer_leader(request).await);
            }
        }
    }

    /// One turn for each voter with a lower ID, other than `leader`. `None` if this node is not a voter.
    fn campaign_delay(&self, leader: NodeId) -> Option<Duration> {
        let voters = self.status().voters;
        if !voters.contains(&self.node_id()) {
            return None;
        }
        let earlier = voters.range(..self.node_id()).filter(|id| **id != leader);
        Some(
            earlier
                .map(|id| self.heartbeat_interval + self.links.distance_to(*id).campaign_allowance())
                .sum(),
        )
    }

    /// Campaigns a few times before Raft's own timer takes over. The delays are randomized to avoid split votes.
    ///
    /// A follower normally waits for the election timeout before it campaigns. A node that has just started
    /// has no leader to wait for, so it sends PreVote requests sooner (Raft thesis, §9.6). Peers that are in
    /// contact with a leader reject them.
    pub async fn campaign_early(&self, config: &Config) {
        let min_election_timeout = Duration::from_millis(config.election_timeout_min_ms);
        self.wait_for_admission().await;
        let (start, term) = (Instant::now(), self.status().term);
        loop {
            let delay =
                RaftRuntime::thread_rng().random_range(min_election_timeout / 8..min_election_timeout / 2);
            tokio::time::sleep(delay).await;
            if start.elapsed() >= min_election_timeout || !self.is_idle_voter(term) {
                return;
            }
            if self.raft.trigger().elect(true).await.is_err() {
                return;
            }
        }
    }

    /// Whether this node is a voter that may campaign and has seen no leader and no election since `term`.
    fn is_idle_voter(&self, term: u64) -> bool {
        let metrics = self.raft_metrics.snapshot();
        metrics.state == ServerState::Follower
            && self.admission.state().may_campaign()
            && !self.contact.has_heard_from_leader()
            && metrics.current_term == term
            && metrics.membership_config.membership().voter_ids().any(|id| id == self.node_id())
    }

    /// Sends heartbeats while this node is leader, unless all followers have recently
    /// acknowledged another message. Runs until dropped.
    pub async fn run_heartbeats(&self) {
        self.while_leading(|| self.send_heartbeats(self.heartbeat_interval)).await;
    }

    async fn send_heartbeats(&self, interval: Duration) {
        let mut ticks = runtime::interval(interval);
        let mut last_beat = None;
        loop {
            let now = tokio::select! {
                biased;
                now = ticks.tick() => now,
                () = tokio::time::sleep(interval / 5), if self.has_distant_quorum(interval) => Instant::now(),
            };
            self.record_leadership();
            if self.all_followers_acked_recently(last_beat, interval) || self.withholds_heartbeats() {
                continue;
            }
            last_beat = Some(now);
            if self.raft.trigger().heartbeat().await.is_err() {
                // Raft has stopped, so `while_leading` will cancel this future shortly.
                return std::future::pending().await;
            }
        }
    }

    /// Whether heartbeats take longer than their interval. Raft then sends one whenever the previous one returns, and
    /// counts the leader lease from its last trigger. An old trigger could leave no time in which writes are accepted.
    fn has_distant_quorum(&self, interval: Duration) -> bool {
        self.links.farthest().round_trip() >= interval && self.last_contact() >= interval * 3 / 2
    }

    /// Whether every follower has recently acknowledged a message other than the last heartbeat.
    fn all_followers_acked_recently(&self, last_beat: Option<Instant>, interval: Duration) -> bool {
        let metrics = self.raft_metrics.snapshot();
        let Some(sent) = &metrics.heartbeat else {
            return false;
        };
        let beat_age = last_beat.map(|beat| beat.elapsed());
        let mut others = sent.iter().filter(|(id, _)| **id != self.node_id());
        others.all(|(_, sent)| {
            sent.as_ref().is_some_and(|sent| replaces_heartbeat(sent.elapsed(), beat_age, interval))
        })
    }
}

/// Whether an acknowledged message of this age makes the next heartbeat redundant. The last heartbeat itself
/// does not count, even if it was sent slightly late.
fn replaces_heartbeat(age: Duration, last_beat_age: Option<Duration>, interval: Duration) -> bool {
    let is_later = last_beat_age.is_none_or(|beat_age| age + interval / 5 < beat_age);
    is_later && age < interval + interval / 2
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct RoleInTerm {
    state: ServerState,
    leader: Option<NodeId>,
    term: u64,
}

/// Calls `on_change` with whether this node is leader after every role change. Runs until Raft stops.
pub async fn watch_role_changes(consensus: Consensus, mut on_change: impl FnMut(bool)) {
    let mut changes = consensus.raft_metrics.watch_role();
    let mut previous: Option<RoleInTerm> = None;
    let mut last_leader = None;
    loop {
        let current = changes.read(|metrics| {
            let term = metrics.vote.leader_id.term;
            RoleInTerm { state: metrics.state, leader: metrics.current_leader, term }
        });
        if previous != Some(current) {
            log_change(&consensus, previous, current);
            on_change(current.state == ServerState::Leader);
            let leader = current.leader.map(|leader| (leader, current.term));
            if leader.is_some() && leader != last_leader {
                consensus.metrics().leader_changes.inc();
                last_leader = leader;
            }
            previous = Some(current);
        }
        if changes.changed().await.is_err() {
            on_change(false);
            return;
        }
    }
}

fn log_change(consensus: &Consensus, previous: Option<RoleInTerm>, current: RoleInTerm) {
    let reason = match (current.state, current.leader) {
        (ServerState::Leader, _) => "won the election".to_owned(),
        (ServerState::Follower, Some(leader)) if leader != consensus.node_id() => {
            format!("node {leader} was elected")
        }
        (ServerState::Candidate, _) => {
            format!("no contact with a leader for {} ms", consensus.contact.since_last_contact().as_millis())
        }
        (ServerState::Shutdown, _) => "stopped".to_owned(),
        _ if previous.is_some_and(|previous| previous.state == ServerState::Leader) => {
            "stepped down: another node is campaigning, or the quorum was lost".to_owned()
        }
        _ if previous.is_none() => "started".to_owned(),
        _ => "election in progress".to_owned(),
    };
    tracing::info!(
        role = Role::from(current.state).as_str(),
        from = previous.map_or("none", |previous| Role::from(previous.state).as_str()),
        term = current.term,
        leader = current.leader,
        reason,
        "role changed"
    );
}

/// Transfers leadership to another node without waiting for an election timeout.
impl Consensus {
    /// Transfers leadership to the most up-to-date follower before shutdown. Gives up after `timeout`.
    pub async fn transfer_leadership(&self, timeout: Duration) {
        if self.leader() != Leader::ThisNode || !self.knows_leader() {
            return;
        }
        let Some(successor) = self.choose_successor(timeout / 4).await else {
            return;
        };
        tracing::info!(successor, "transferring leadership before shutdown");
        // For a shutdown, it does not matter which node wins the election.
        if let Err(reason) = self.transfer_to(successor, timeout).await {
            tracing::warn!(successor, "{reason}");
        }
    }

    /// Asks `successor` to campaign, and returns the node that becomes leader. That may be a different one:
    /// this node stops sending heartbeats, so any voter can win if the successor does not.
    /// Fails if no other node becomes leader within `timeout`.
    pub(in crate::raft) async fn transfer_to(
        &self,
        successor: NodeId,
        timeout: Duration,
    ) -> Result<NodeId, String> {
        if let Err(error) = self.raft.trigger().transfer_leader(successor).await {
            return Err(format!("cannot transfer leadership: {error}"));
        }
        let elected = tokio::time::timeout(timeout, self.wait_for_new_leader(self.node_id())).await;
        elected.map_err(|_| "the successor did not take over in time; an election will follow".to_owned())
    }

    /// Waits until this node knows of a leader other than `previous`, and returns it.
    async fn wait_for_new_leader(&self, previous: NodeId) -> NodeId {
        let new_leader = |leader| match leader {
            Leader::ThisNode => Some(self.node_id()).filter(|id| *id != previous),
            Leader::Other(id) => Some(id).filter(|id| *id != previous),
            Leader::Unknown => None,
        };
        loop {
            self.wait_until_leader(|leader| new_leader(leader).is_some()).await;
            if let Some(id) = new_leader(self.leader()) {
                return id;
            }
        }
    }
}

/// How often to check for failures that do not trigger a notification.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Consensus {
    /// Waits until [`Consensus::needs_restart`] reports a reason, and returns it.
    pub async fn wait_until_restart_needed(&self) -> String {
        let mut changes = self.raft_metrics.watch_role();
        loop {
            if self.needs_restart().is_some() {
                // A log failure also stops Raft, shortly before the failure is recorded here.
                if !self.panics.has_panicked() {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                if let Some(reason) = self.needs_restart() {
                    return reason;
                }
            }
            tokio::select! {
                () = self.panics.wait_for_panic(), if !self.panics.has_panicked() => {}
                Ok(()) = changes.changed() => {}
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
        }
    }

    /// Waits for a failure that keeps this node out of the cluster, then shuts down Raft.
    pub async fn withdraw_on_failure(&self) {
        let mut log_failures = self.log_failures.watch();
        let mut roles = self.raft_metrics.watch_role();
        let failure = loop {
            if let Some(failure) = self.failure() {
                break failure;
            }
            tokio::select! {
                _ = log_failures.changed() => {}
                Ok(()) = roles.changed() => {}
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
        };
        // Stale reads are still useful. Writes fail without Raft.
        tracing::error!(failure, "node withdrew from the cluster; serving reads only until restarted");
        self.shutdown().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_traffic_suppresses_next_heartbeat() {
        const INTERVAL: Duration = Duration::from_millis(50);
        let replaces_heartbeat = |age_ms, beat_age_ms: Option<u64>| {
            let ms = Duration::from_millis;
            super::replaces_heartbeat(ms(age_ms), beat_age_ms.map(ms), INTERVAL)
        };
        assert!(replaces_heartbeat(1, None));
        assert!(replaces_heartbeat(74, None), "one message per interval must suffice at any phase");
        assert!(!replaces_heartbeat(75, None));

        // Only the previous tick's heartbeat was acknowledged; it was sent on time or slightly late.
        assert!(!replaces_heartbeat(50, Some(50)));
        assert!(!replaces_heartbeat(41, Some(50)));
        assert!(replaces_heartbeat(39, Some(50)));
        // No traffic since the heartbeat two ticks ago.
        assert!(!replaces_heartbeat(100, Some(100)));
        assert!(replaces_heartbeat(60, Some(100)));
    }
}
