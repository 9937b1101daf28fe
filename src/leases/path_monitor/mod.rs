//! Watches the nodes and token issuers that clients need in order to renew.
//!
//! The leader passes their faults to its lessor immediately, and then replicates them. A follower observes only
//! the leader, so that it knows until when that node worked if it has to replace it.
//!
//! Nothing can be recorded during a gap, so the first leader after it records the whole period. It is stored as
//! an outage of node 0, for which older versions apply the floor.

mod tracker;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use rs_registry_core::command::Command;
use rs_registry_core::registry::{PathFault, PathFaultCause, Registry};
use rs_registry_support::runtime::{lock, millis};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tracker::{Dependency, FaultTracker, Observation};

use super::Leases;
use super::timeline::{Tick, TimelineRecorder};
use crate::peers::PeerDescription;
use crate::propose::Submission;
use crate::raft::{NodeId, RaftStatus, Role};

/// The time that a leader needs to verify a path and replicate its fault, once it can observe that fault.
const RECORDING_LAG: Duration = Duration::from_secs(1);
const MIN_VERIFY_INTERVAL: Duration = Duration::from_millis(500);
/// Stands in for a gap of unknown length. A default client backs off for at most this long.
const ASSUMED_GAP_MS: i64 = 300_000;

pub(super) struct PathMonitor<'l> {
    leases: &'l Leases,
    /// When each node last refused a connection, or showed that it rejects writes.
    refused_at: Mutex<BTreeMap<NodeId, Instant>>,
    /// When the last completed poll of the peers began.
    polled_at: Mutex<Instant>,
    /// The faults to replicate; `None` if the log has them.
    unreplicated: watch::Sender<Option<Vec<PathFault>>>,
}

impl<'l> PathMonitor<'l> {
    pub(super) fn new(leases: &'l Leases) -> Self {
        let polled_at = Mutex::new(Instant::now());
        Self { leases, refused_at: Mutex::default(), polled_at, unreplicated: watch::Sender::new(None) }
    }

    /// Runs until dropped.
    pub(super) async fn run(self) {
        let lead = || async {
            tokio::join!(self.probe_unresponsive_nodes(), self.verify_suspect_paths(), self.replicate());
        };
        tokio::join!(self.track_faults(), self.leases.proposer.while_leading(lead));
    }

    async fn track_faults(&self) {
        let Leases { config, consensus, state_machine, peers, lessor, .. } = self.leases;
        let mut tracker = FaultTracker::new(config.path_hold_limits());
        // The term in which this node leads, and since when it has sent heartbeats without a pause.
        let mut leadership: Option<(u64, Instant)> = None;
        let mut timeline = TimelineRecorder::new(&self.leases.timeline);
        loop {
            let Tick {
                status,
                at: now,
                now_ms,
                is_uninterrupted,
                ended_gap_start_ms: mut gap_since_ms,
                stall_start_ms,
            } = timeline.next_tick().await;
            let recorded = state_machine.with_registry(|registry| registry.path_faults().to_vec());
            // `recorded` includes the predecessor's last faults only if this leader had applied an entry of its own.
            let is_leader = status.role == Role::Leader && status.applied_term == status.term;
            if !is_leader || leadership.is_none_or(|(term, _)| term != status.term) {
                tracker.inherit(&recorded);
                leadership = is_leader.then_some((status.term, now));
                if is_leader {
                    gap_since_ms = self.unrecorded_gap(&timeline, now_ms).or(gap_since_ms);
                    if timeline.has_unknown_downtime() {
                        gap_since_ms = gap_since_ms.or(Some(now_ms - ASSUMED_GAP_MS));
                    }
                }
            }
            if let Some((_, sending_since)) = &mut leadership
                && consensus.withholds_heartbeats()
            {
                *sending_since = now;
            }
            let mut observations = self.observe_nodes(&status, leadership.map(|(_, since)| since));
            if is_uninterrupted {
                tracker.record_working(&observations, now_ms);
            }
            let issuers = self.publish_tokens();
            if leadership.is_some() {
                // An empty registry has no lease to hold, and no cached instance for which a drain must wait.
                if let Some(since_ms) = gap_since_ms
                    && state_machine.with_registry(Registry::instance_count) > 0
                {
                    tracing::info!(
                        duration_ms = now_ms - since_ms,
                        "quorum restored; holding leases while clients back off"
                    );
                    tracker.record_gap(since_ms, now_ms);
                }
                if let Some(since_ms) = stall_start_ms {
                    tracker.record_gap(since_ms, now_ms);
                }
                let needs = lessor.take_token_needs();
                for url in issuers {
                    let observation = tracker.observe_issuer(&url, peers.newest_token(&url), &needs, now_ms);
                    observations.insert(Dependency::Issuer(url.as_ref().into()), observation);
                }
                tracker.reconcile(&observations, now_ms, |worked_until_ms| {
                    self.cutoff_ms(worked_until_ms.max(self.verified_by_predecessor_ms(&status)).min(now_ms))
                });
                let faults = tracker.faults();
                lessor.set_path_faults(&faults);
                self.unreplicated.send_replace((faults != recorded).then_some(faults));
            }
        }
    }

    /// Such a gap counts only if it has outlasted a lease. A working leader does not leave the log idle for that long,
    /// and after a shorter gap, the restarted leases of a leader change outlast the clients' backoff.
    fn unrecorded_gap(&self, timeline: &TimelineRecorder<'_>, now_ms: i64) -> Option<i64> {
        let since_ms = timeline.unrecorded_gap_start_ms(now_ms)?;
        let has_outlasted_lease = self.leases.state_machine.with_registry(|registry| {
            let mut leases = registry.registrations().map(|(_, registration)| &registration.lease);
            leases.any(|lease| {
                lease.heartbeat_ms() <= since_ms && lease.duration_ms <= now_ms.abs_diff(since_ms)
            })
        });
        has_outlasted_lease.then_some(since_ms)
    }

    fn cutoff_ms(&self, worked_until_ms: i64) -> i64 {
        inject!(HoldsLapsedLeases => return 0);
        self.leases.state_machine.with_registry(|registry| registry.fault_cutoff_ms(worked_until_ms))
    }

    /// The previous leader has recorded every fault that began before this time.
    fn verified_by_predecessor_ms(&self, status: &RaftStatus) -> i64 {
        let last_entry_ms = self.leases.state_machine.log_clock().previous_term_end_ms();
        let timeouts = status.nodes.keys().map(|id| status.unresponsive_after(*id));
        let detection_lag = timeouts.max().unwrap_or_default();
        last_entry_ms.saturating_sub_unsigned(millis(detection_lag + RECORDING_LAG))
    }

    fn observe_nodes(
        &self,
        status: &RaftStatus,
        sending_since: Option<Instant>,
    ) -> BTreeMap<Dependency, Observation> {
        let mut observations = BTreeMap::new();
        for id in status.nodes.keys().copied() {
            let observation = match sending_since {
                Some(since) => self.observe_member(id, status, since),
                None if status.leader_id == Some(id) => Observation::Working { age: status.last_contact },
                None => Observation::Unknown,
            };
            observations.insert(Dependency::Node(id), observation);
        }
        observations
    }

    /// Makes this node's newest tokens available to the leader. Returns the URLs of all issuers.
    fn publish_tokens(&self) -> Vec<Arc<str>> {
        let mut urls = Vec::new();
        for (url, issued_at) in self.leases.issuers.iter().flat_map(|issuers| issuers.newest_tokens()) {
            if let Some(issued_at) = issued_at {
                self.leases.peers.update_local_status(|status| {
                    let newest = status.newest_tokens.entry(url.to_string()).or_insert(issued_at);
                    *newest = issued_at.max(*newest);
                });
            }
            urls.push(url);
        }
        urls
    }

    fn observe_member(&self, id: NodeId, status: &RaftStatus, sending_since: Instant) -> Observation {
        let overloaded =
            Observation::Broken { cause: PathFaultCause::NodeOverloaded(id), age: Duration::ZERO };
        if id == status.node_id {
            let is_overloaded = self.leases.load.sheds_renewals();
            return if is_overloaded { overloaded } else { Observation::Working { age: Duration::ZERO } };
        }
        // The clients of a node that refuses connections fail over immediately, so that counts as a response.
        let refusal_age = lock(&self.refused_at).get(&id).map(Instant::elapsed);
        let ack_age = status.last_ack.get(&id).copied().flatten();
        let age = [ack_age, refusal_age].into_iter().flatten().min().unwrap_or(Duration::MAX);
        let unresponsive_after = status.unresponsive_after(id);
        if age < unresponsive_after {
            // Such a node keeps each write waiting until it times out, so its clients hang as on a frozen one.
            let peers = &self.leases.peers;
            if peers.read_current(id, |peer| cannot_forward(peer, status)) == Some(true) {
                return Observation::Broken { cause: PathFaultCause::NodeUnreachable(id), age };
            }
            if peers.read_current(id, |peer| peer.sheds_renewals) == Some(true) {
                return overloaded;
            }
            // Regular polls count too, or a held lease would never lapse: it causes no further verification.
            let verified_age = lock(&self.polled_at).elapsed();
            let poll_age = peers.description_age(id).map_or(verified_age, |age| age.min(verified_age));
            return Observation::Working { age: age.max(poll_age) };
        }
        // A leader that has only begun or resumed its heartbeats needs time to collect the responses.
        if sending_since.elapsed() < unresponsive_after {
            return Observation::Unknown;
        }
        Observation::Broken { cause: PathFaultCause::NodeUnreachable(id), age: unresponsive_after }
    }

    async fn probe_unresponsive_nodes(&self) {
        loop {
            let status = self.leases.consensus.status();
            let interval = Duration::from_millis(self.leases.config.heartbeat_interval_ms) * 5 / 2;
            let probes = status.nodes.keys().map(|id| self.probe_if_late(*id, &status, interval));
            // A distant node is late only after a while, and must be probed before it has restarted.
            let delay = if status.distances.is_empty() { interval } else { interval / 5 };
            tokio::join!(join_all(probes), sleep(delay));
        }
    }

    async fn probe_if_late(&self, id: NodeId, status: &RaftStatus, interval: Duration) {
        let max_age = interval + status.distance_to(id).ack_allowance();
        let is_late = status.last_ack.get(&id).copied().flatten().is_none_or(|age| age > max_age);
        if is_late && self.turns_clients_away(id, max_age).await {
            lock(&self.refused_at).insert(id, Instant::now());
        }
    }

    /// Whether the node refuses connections, or rejects writes immediately because it cannot write its log.
    async fn turns_clients_away(&self, id: NodeId, limit: Duration) -> bool {
        let peers = &self.leases.peers;
        let has_failed_log = || peers.read_current(id, |peer| peer.has_failed_log) == Some(true);
        // It may have frozen since its last poll.
        if has_failed_log() && timeout(limit, peers.poll(id)).await.is_ok() && has_failed_log() {
            return true;
        }
        peers.refuses_connections(id, limit).await
    }

    /// Checks the paths of overdue leases before they expire, including those that this leader has inherited. The
    /// regular polls are too rare for short leases.
    async fn verify_suspect_paths(&self) {
        let mut is_due = true;
        loop {
            if is_due {
                let started_at = Instant::now();
                self.leases.peers.poll_all().await;
                *lock(&self.polled_at) = started_at;
            }
            sleep(MIN_VERIFY_INTERVAL).await;
            is_due = self.leases.lessor.take_newly_overdue();
        }
    }

    async fn replicate(&self) {
        let mut unreplicated = self.unreplicated.subscribe();
        while unreplicated.changed().await.is_ok() {
            let Some(faults) = unreplicated.borrow_and_update().clone() else { continue };
            let command = Command::SetPathFaults { faults };
            if let Err(error) = self.leases.proposer.propose(Submission::Leader(&[command])).await {
                tracing::debug!(%error, "path faults were not replicated");
            }
        }
    }
}

/// Whether the peer has reported that it cannot forward writes to this leader, in this term.
fn cannot_forward(peer: &PeerDescription, leader: &RaftStatus) -> bool {
    inject!(IgnoresForwardingFailures => return false);
    peer.report.term == leader.term && peer.unreachable_leader == Some(leader.node_id)
}
