//! Runs health evaluations on a live node and caches the instance scan. On the leader, also records alert
//! transitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rs_registry_api::cluster::NodeReport;
use rs_registry_core::command::Command;
use rs_registry_core::registry::{
    AlertEvent, AlertTransition, CommandOutcome, HealthState, PathFaultCause, Registry,
};
use rs_registry_support::metrics::{Warning, WarningKind};
use rs_registry_support::runtime::{self, lock, run_blocking};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::alert::Alert;
use super::cluster::{ClusterHealthTracker, ClusterSnapshot, NodeSnapshot, quorum_lost};
use super::evaluation::{Evaluation, InstanceReport, RegistryFacts};
use super::notifier::Notifier;
use super::quorum::QuorumObservation;
use super::steady::DigestCache;
use crate::diagnosis::readiness_blockers;
use crate::leases::Leases;
use crate::leases::probes::{Prober, SharedTargets};
use crate::leases::timeline::RenewalTimeline;
use crate::peers::Peers;
use crate::propose::{Proposer, Submission};
use crate::raft::{BlockerKind, Consensus, ReadinessBlocker, Role, StateComparison};
use crate::state_machine::StateMachine;

const TICK: Duration = Duration::from_secs(1);
/// How long a scan is reused after the registry has changed.
const MAX_AGE_IF_CHANGED: Duration = Duration::from_millis(900);
/// Instances can miss heartbeats while the view is unchanged.
const MAX_AGE: Duration = Duration::from_secs(5);
/// Background scan interval as a multiple of the last scan's duration. Bounds the CPU usage of scans.
const SCAN_INTERVAL_MULTIPLIER: u32 = 100;
const NOTIFY_INTERVAL: Duration = Duration::from_secs(2);
const MAX_INTERVAL: Duration = Duration::from_secs(30);
struct CachedReport {
    report: Arc<InstanceReport>,
    started: Instant,
    took: Duration,
    view_index: u64,
    state: HealthState,
}

pub struct HealthMonitor {
    consensus: Consensus,
    machine: StateMachine,
    peers: Arc<Peers>,
    comparison: watch::Receiver<StateComparison>,
    timeline: Arc<RenewalTimeline>,
    probes: Option<Arc<SharedTargets>>,
    cluster_watch: Mutex<ClusterHealthTracker>,
    /// Locked during a scan, so that concurrent callers share one.
    cached: Mutex<Option<CachedReport>>,
    digests: DigestCache,
    /// Whether this node serves clients only on loopback.
    pub(crate) is_registry_local: bool,
}

impl HealthMonitor {
    pub fn new(leases: &Leases, comparison: watch::Receiver<StateComparison>) -> Self {
        Self {
            consensus: leases.consensus.clone(),
            machine: leases.state_machine.clone(),
            peers: leases.peers.clone(),
            timeline: leases.timeline.clone(),
            probes: leases.prober.as_ref().map(Prober::targets),
            comparison,
            cluster_watch: Mutex::default(),
            cached: Mutex::default(),
            digests: DigestCache::default(),
            is_registry_local: leases.config.http_addr.ip().is_loopback(),
        }
    }

    /// See [`RenewalTimeline::now_ms`].
    pub fn now_ms(&self) -> i64 {
        self.timeline.now_ms()
    }

    /// The nodes that have been unreachable for long enough to report.
    pub(crate) fn unreachable_nodes(&self) -> BTreeSet<u64> {
        lock(&self.cluster_watch).unreachable.clone()
    }

    /// Evaluates alerts, reusing a cached scan that may be up to one second stale. Blocking.
    pub fn evaluate(&self) -> Evaluation {
        self.evaluate_with_cache(|cached, is_changed| {
            cached.started.elapsed() < if is_changed { MAX_AGE_IF_CHANGED } else { MAX_AGE }
        })
    }

    /// Never reuses a scan that started before the call. Blocking.
    pub fn evaluate_fresh(&self) -> Evaluation {
        let called = Instant::now();
        self.evaluate_with_cache(|cached, _| cached.started > called)
    }

    /// Evaluates alerts for periodic callers such as scrapes. Larger registries reuse scans longer. Blocking.
    pub fn evaluate_in_background(&self) -> Evaluation {
        self.evaluate_with_cache(|cached, _| {
            cached.started.elapsed() < (cached.took * SCAN_INTERVAL_MULTIPLIER).min(MAX_INTERVAL)
        })
    }

    fn evaluate_with_cache(&self, is_reusable: impl FnOnce(&CachedReport, bool) -> bool) -> Evaluation {
        let mut cached = lock(&self.cached);
        let (state, view_index) = (self.machine.with_registry(Registry::health), self.machine.view().index());
        let is_changed = |it: &CachedReport| {
            it.view_index != view_index || !it.state.applications.ptr_eq(&state.applications)
        };
        let current =
            cached.take().filter(|it| is_reusable(it, is_changed(it))).unwrap_or_else(|| self.scan());
        let report = cached.insert(current).report.clone();
        drop(cached);
        let (cluster, alerts) = self.observe_cluster();
        Evaluation::new(report, alerts, cluster.unreachable(), state, self.now_ms())
    }

    fn scan(&self) -> CachedReport {
        let started = Instant::now();
        let clock = self.timeline.clock();
        // The view is published under the registry's lock, so both are from the same log entry.
        let (view, facts) = self.machine.with_registry(|registry| {
            (self.machine.view(), RegistryFacts::of(registry, clock, |cause| self.has_alert(cause)))
        });
        let (duplicate_ids, events_since_ms) = (
            self.machine.duplicate_ids().active(clock.now_ms),
            self.machine.history().extent(clock.now_ms).0,
        );
        let facts = RegistryFacts {
            duplicate_ids,
            unreached: self.probes.as_ref().map(|probes| probes.unreached()).unwrap_or_default(),
            events_since_ms,
            is_registry_local: self.is_registry_local,
            ..facts
        };
        let report = Arc::new(InstanceReport::new(&view, &facts, clock, |app| self.digests.get(app, clock)));
        CachedReport {
            report,
            started,
            took: started.elapsed(),
            view_index: view.index(),
            state: facts.health,
        }
    }

    /// An issuer whose keys are available has no alert. Its clients may as well have crashed, so they raise their own.
    fn has_alert(&self, cause: &PathFaultCause) -> bool {
        let PathFaultCause::IssuerUnreachable(url) = cause else { return true };
        self.machine.metrics().warnings.contains(WarningKind::IdentityProvider, url)
    }

    /// `receiver` identifies the webhook that the peers may have notified.
    pub(crate) fn observe_quorum(&self, receiver: &str) -> QuorumObservation {
        let node_id = self.consensus.node_id();
        let status = self.consensus.status();
        let own_leader = if self.consensus.knows_leader() { status.leader_id } else { None };
        let mut leaders = BTreeMap::from([(node_id, own_leader)]);
        for (id, (_, result)) in self.peers.poll_results() {
            leaders.extend(result.report().map(|report| (id, report.leader_id)));
        }
        QuorumObservation {
            node_id,
            is_member: status.nodes.contains_key(&node_id),
            leaders,
            is_announced_by_peer: self.peers.has_quorum_alert(receiver),
        }
    }

    /// The start of the `quorum_lost` alert, as this node sees the cluster now. Blocking.
    pub(crate) fn quorum_lost_event(&self, since_ms: i64) -> AlertEvent {
        let alert = quorum_lost(&self.cluster_snapshot());
        let notification = alert.notification(since_ms);
        AlertEvent { key: alert.key.into(), transition: AlertTransition::Started, notification }
    }

    fn observe_cluster(&self) -> (ClusterSnapshot, Vec<Alert>) {
        // Hold the lock while taking the snapshot, so that snapshots are observed in order.
        let mut watch = lock(&self.cluster_watch);
        let (cluster, now_ms) = (self.cluster_snapshot(), self.now_ms());
        let alerts = watch.observe(&cluster, now_ms);
        (cluster, alerts)
    }

    fn cluster_snapshot(&self) -> ClusterSnapshot {
        let (consensus, status) = (&self.consensus, self.consensus.status());
        let (poll_results, descriptions) = (self.peers.poll_results(), self.peers.descriptions());
        let peer = |id: &u64| {
            let polled = poll_results.get(id).map(|(_, polled)| polled);
            let report = polled.and_then(|polled| polled.report());
            let is_unreachable = if status.role == Role::Leader {
                !status.is_responsive(*id)
            } else {
                polled.is_some_and(|it| !it.is_reachable())
            };
            NodeSnapshot {
                is_unreachable,
                version: descriptions.get(id).map(|it| it.version.clone()),
                http_addr: descriptions.get(id).map(|it| it.http_addr.clone()),
                peer_addr: status.nodes.get(id).map(|node| node.peer_addr.clone()),
                leader: report.and_then(|it| it.leader_id),
                not_ready: report.and_then(|it| it.not_ready.clone()),
                warnings: report.map(typed_warnings).unwrap_or_default(),
            }
        };
        let own = NodeSnapshot {
            version: Some(env!("CARGO_PKG_VERSION").to_owned()),
            leader: status.leader_id.filter(|_| consensus.knows_leader()),
            not_ready: consensus.not_ready_reason(),
            warnings: consensus.warnings(),
            ..NodeSnapshot::default()
        };
        let diverged = self.comparison.borrow().differing.clone();
        ClusterSnapshot {
            node_id: consensus.node_id(),
            nodes: status
                .nodes
                .keys()
                .map(|id| (*id, peer(id)))
                .chain([(consensus.node_id(), own)])
                .collect(),
            voters: status.voters.clone(),
            diverged,
            advice: advice(readiness_blockers(consensus, &self.peers)),
        }
    }

    /// Observes the cluster even when there are no requests, because durations must not have gaps. Runs until dropped.
    pub(crate) async fn watch(self: Arc<Self>) {
        let mut ticks = runtime::interval(TICK);
        loop {
            ticks.tick().await;
            self.digests.prune();
            let monitor = self.clone();
            run_blocking(move || monitor.observe_cluster()).await;
        }
    }

    /// Updates the alert records to match the evaluation. Runs on the leader until dropped.
    pub(crate) async fn notify(self: &Arc<Self>, proposer: &Proposer) {
        let mut notifier = Notifier::default();
        loop {
            sleep(NOTIFY_INTERVAL).await;
            let monitor = self.clone();
            let planned = run_blocking(move || {
                let evaluation = monitor.evaluate_in_background();
                (Notifier::clear_new_jobs(&evaluation), notifier.plan(&evaluation), notifier)
            });
            let (cleared, updates);
            (cleared, updates, notifier) = planned.await;
            // A failure is retried in the next round.
            drop(proposer.propose(Submission::Leader(&cleared)).await);
            for (key, update) in updates {
                let command = Command::UpdateAlert { key: key.into(), update };
                // On failure, or if the store is full, the remaining updates are retried in the next round.
                let result = proposer.propose(Submission::Leader(&[command])).await;
                if !result.is_ok_and(|batch| batch.outcomes == [CommandOutcome::Done]) {
                    break;
                }
            }
        }
    }
}

/// Without a quorum, one blocker lists all missing voters. `cluster status` adds the connection error of each.
fn advice(mut blockers: Vec<ReadinessBlocker>) -> Vec<String> {
    if blockers.iter().any(|blocker| blocker.kind == BlockerKind::NoQuorum) {
        blockers.retain(|blocker| blocker.kind != BlockerKind::Unreachable);
    }
    blockers.into_iter().map(|blocker| blocker.text).collect()
}

fn typed_warnings(report: &NodeReport) -> Vec<Warning> {
    let warnings = report.warning_sources.iter().cloned().zip(report.warnings.iter().cloned());
    warnings
        .map(|((kind, subject), text)| Warning { kind: WarningKind::from_name(&kind), subject, text })
        .collect()
}
