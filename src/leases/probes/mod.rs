//! Checks whether a silent instance is dead, by opening a TCP connection to it. Nothing here runs unless
//! `probe_networks` is set.
//!
//! Every node gets a baseline for its `targets`, so that a new leader can judge an instance that died with the old
//! one. The leader starts an `investigation` of an application once a heartbeat is late, and any node does for its own
//! `closed_connections`.
//! [`rs_registry_core::registry::ProbeStreak`] judges the results, and `connector` has the sockets.
//!
//! An application's other instances are probed between two failures of a suspect, so a fault of this node's own network
//! cannot look like evidence. The evidence travels as the reason of an `Expire`, which needs no new storage format.
//!
//! Other results reach `ExpiryPolicy::deadline` as a `PortStatus`. They are not replicated, so a follower's estimate
//! can show a hold that they have overruled. `describe` and `get holds` therefore query the leader.

mod closed_connections;
mod connector;
mod investigation;
mod sizes;
mod targets;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub use closed_connections::ConnectionHeartbeats;
use closed_connections::{ClosedConnections, LastRenewals};
use connector::PacedConnector;
pub use connector::{InstanceConnector, TcpInstanceConnector};
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, stream};
use investigation::{Investigation, Suspicion};
use rs_registry_api::cluster::ProbeCoverage;
use rs_registry_api::instances::ProbeDetail;
use rs_registry_core::registry::{AppName, InstanceKey, ProbeResult, ProbeResults, Registry};
use rs_registry_support::runtime::{self, lock};
use sizes::SizesBeforeJump;
use targets::{Target, Targets};
use tokio::sync::Semaphore;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep};

use crate::leases::timeline::{LogReading, RenewalTimeline};
use crate::leases::{Leases, NodeLoad};
use crate::propose::Proposer;
use crate::raft::Consensus;
use crate::state_machine::StateMachine;

const SCAN_INTERVAL: Duration = Duration::from_secs(1);
const CLOSED_CONNECTION_SCAN_INTERVAL: Duration = Duration::from_millis(250);
/// The node is short of CPU if a task that is ready to run waits longer.
const MAX_SCHEDULING_DELAY: Duration = Duration::from_millis(20);
const BASELINE_PROBES_PER_SECOND: u32 = 250;
const BASELINE_CONNECTIONS: usize = 64;
/// The targets are refreshed between two batches, so a batch of unreachable instances must not take long.
const BASELINE_BATCH_SIZE: usize = 250;
const SUSPICION_PROBES_PER_SECOND: u32 = 1000;
const SUSPICION_CONNECTIONS: usize = 448;
/// The sockets that probes can have open together.
pub(crate) const MAX_CONNECTIONS: usize = BASELINE_CONNECTIONS + SUSPICION_CONNECTIONS;

pub struct Prober {
    consensus: Consensus,
    machine: StateMachine,
    proposer: Proposer,
    timeline: Arc<RenewalTimeline>,
    load: Arc<NodeLoad>,
    baseline_connector: PacedConnector,
    suspicion_connector: PacedConnector,
    /// Limits the connections of all investigations.
    connections: Semaphore,
    /// Never lock the registry while holding this, or the locks below.
    targets: Arc<Mutex<Targets>>,
    sizes: Mutex<SizesBeforeJump>,
    closed_connections: Mutex<ClosedConnections>,
}

impl Prober {
    /// Uses the handles of `leases`.
    pub(crate) fn new(leases: &Leases, connector: Arc<dyn InstanceConnector>) -> Self {
        let paced =
            |rate| PacedConnector::new(connector.clone(), leases.state_machine.metrics().clone(), rate);
        Self {
            baseline_connector: paced(BASELINE_PROBES_PER_SECOND),
            suspicion_connector: paced(SUSPICION_PROBES_PER_SECOND),
            connections: Semaphore::new(SUSPICION_CONNECTIONS),
            targets: Arc::new(Mutex::new(Targets::new(leases.config.probe_networks.clone()))),
            sizes: Mutex::default(),
            closed_connections: Mutex::default(),
            consensus: leases.consensus.clone(),
            machine: leases.state_machine.clone(),
            proposer: leases.proposer.clone(),
            timeline: leases.timeline.clone(),
            load: leases.load.clone(),
        }
    }

    /// Runs until dropped.
    pub(crate) async fn run(&self) {
        tokio::join!(
            self.maintain_baselines(),
            self.investigate(CLOSED_CONNECTION_SCAN_INTERVAL, Self::closed_connections),
            self.proposer.while_leading(|| self.investigate(SCAN_INTERVAL, Self::late_heartbeats)),
        );
    }

    pub(crate) fn results(&self) -> Arc<dyn ProbeResults> {
        Arc::new(targets::SharedTargets(self.targets.clone()))
    }

    pub(crate) fn coverage(&self) -> ProbeCoverage {
        lock(&self.targets).coverage()
    }

    /// Call this after a successful renewal. Returns true once per connection: when its end becomes a reason to probe.
    pub fn record_heartbeat(&self, connection: &ConnectionHeartbeats, key: &InstanceKey) -> bool {
        let view = self.machine.view();
        let Some(app) = view.application(&key.app) else { return false };
        let Some((id, instance)) = app.instance_with_id(key.id.as_str()) else { return false };
        // The view's names, so that the connection does not retain copies.
        let is_first_reuse =
            connection.record(InstanceKey::new(app.name().clone(), id.clone()), instance.renew_seq());
        is_first_reuse && lock(&self.targets).address_of(&key.app, instance.registration()).is_ok()
    }

    /// Call this when a connection has ended, unless this node closed it in order to stop.
    pub fn record_close(&self, connection: &ConnectionHeartbeats) {
        if let Some((key, renew_seq)) = connection.repeated_renewal()
            && self.is_last_renewal(&key, renew_seq)
        {
            lock(&self.closed_connections).insert(key, renew_seq);
        }
    }

    fn is_last_renewal(&self, key: &InstanceKey, renew_seq: u64) -> bool {
        let view = self.machine.view();
        let instance = view.application(&key.app).and_then(|app| app.instance(key.id.as_str()));
        instance.is_some_and(|instance| instance.renew_seq() == renew_seq)
    }

    /// What this node's probes have found. `None` if it does not probe the instance.
    pub(crate) fn detail(&self, key: &InstanceKey, now_ms: i64) -> Option<ProbeDetail> {
        let targets = lock(&self.targets);
        let target = targets.get(&key.app, &key.id)?;
        let last_probe = targets.last_probe(&target);
        Some(ProbeDetail {
            node_id: self.consensus.node_id(),
            address: target.address().to_string(),
            has_baseline: target.has_baseline,
            result: last_probe.map(|(result, _)| result.as_str().into()),
            at_ms: last_probe.map(|(_, age_ms)| now_ms.saturating_sub_unsigned(age_ms)),
        })
    }

    async fn maintain_baselines(&self) {
        loop {
            let next_scan = sleep(SCAN_INTERVAL);
            // Followers observe the sizes too, to know those from before a jump when they become the leader.
            self.machine.with_registry(|registry| self.time(registry));
            if self.has_capacity().await {
                self.refresh_targets().await;
                let due = lock(&self.targets).due_for_baseline(BASELINE_BATCH_SIZE);
                let attempt = |(key, target)| self.attempt_baseline(key, target);
                stream::iter(due).for_each_concurrent(BASELINE_CONNECTIONS, attempt).await;
            }
            next_scan.await;
        }
    }

    async fn refresh_targets(&self) {
        let view = self.machine.view();
        lock(&self.targets).remove_missing_applications(&view);
        for app in view.shared_applications() {
            let has_changed = lock(&self.targets).refresh(app);
            if has_changed {
                yield_now().await;
            }
        }
        let coverage = self.coverage();
        let gauges = &self.machine.metrics().probes;
        gauges.with_baseline.set(coverage.covered as i64);
        gauges.without_baseline.set((coverage.unreachable + coverage.not_attempted) as i64);
        gauges.excluded.set((coverage.outside_networks + coverage.without_address + coverage.jobs) as i64);
    }

    async fn attempt_baseline(&self, key: InstanceKey, target: Target) {
        let owner = self.machine.with_registry(|registry| Some(registry.get(&key)?.lease.owner));
        if owner.is_some_and(|owner| owner.is_client()) {
            self.probe(&self.baseline_connector, &key, target).await;
        } else {
            lock(&self.targets).postpone(&key);
        }
    }

    async fn probe(&self, connector: &PacedConnector, key: &InstanceKey, target: Target) -> ProbeResult {
        let (mut address, fallback) = target.addresses();
        let mut result = connector.probe(address).await;
        if let Some(fallback) = fallback
            && matches!(result, ProbeResult::Refused | ProbeResult::TimedOut)
        {
            address = fallback;
            result = connector.probe(address).await;
        }
        lock(&self.targets).record(key, address, result);
        result
    }

    /// Starts an investigation of each application that `scan` returns. It is given those that already have one.
    /// Runs until dropped.
    async fn investigate(
        &self,
        scan_interval: Duration,
        scan: impl Fn(&Self, &BTreeSet<AppName>) -> Vec<(AppName, Suspicion)>,
    ) {
        let mut investigations = FuturesUnordered::new();
        let mut under_investigation = BTreeSet::new();
        let mut scans = runtime::interval(scan_interval);
        loop {
            tokio::select! {
                biased;
                Some(app) = investigations.next() => drop(under_investigation.take(&app)),
                _ = scans.tick() => {
                    for (app, suspicion) in scan(self, &under_investigation) {
                        under_investigation.insert(app.clone());
                        investigations.push(Investigation::new(self, app, suspicion).run());
                    }
                }
            }
        }
    }

    fn late_heartbeats(&self, except: &BTreeSet<AppName>) -> Vec<(AppName, Suspicion)> {
        inject!(IgnoresSuspects => return Vec::new());
        if !self.can_judge() {
            return Vec::new();
        }
        let view = self.machine.view();
        let time = self.machine.with_registry(|registry| self.time(registry));
        let targets = lock(&self.targets);
        let others = view.applications().filter(|app| !except.contains(app.name()));
        others
            .filter(|app| targets.has_late_heartbeats(app, |renewed_ms| time.silent_ms(renewed_ms)))
            .map(|app| (app.name().clone(), Suspicion::LateHeartbeat))
            .collect()
    }

    fn closed_connections(&self, except: &BTreeSet<AppName>) -> Vec<(AppName, Suspicion)> {
        let due = lock(&self.closed_connections).take_due(|app| except.contains(app));
        let mut applications: BTreeMap<AppName, LastRenewals> = BTreeMap::new();
        for (key, renew_seq) in due {
            if self.is_last_renewal(&key, renew_seq) {
                applications.entry(key.app).or_default().insert(key.id, renew_seq);
            }
        }
        applications.into_iter().map(|(app, renewals)| (app, Suspicion::ClosedConnection(renewals))).collect()
    }

    /// Whether a missing heartbeat means anything: the lease clock is running, and this node has applied every
    /// renewal.
    fn can_judge(&self) -> bool {
        self.timeline.blocker().is_none() && self.consensus.caught_up()
    }

    /// Baselines can wait, so they come after renewals and after the work that an overloaded node has queued.
    async fn has_capacity(&self) -> bool {
        let yielded_at = Instant::now();
        yield_now().await;
        yielded_at.elapsed() <= MAX_SCHEDULING_DELAY
            && self.timeline.blocker().is_none()
            && !self.load.has_queued_work()
    }

    fn time(&self, registry: &Registry) -> LogReading {
        let time = self.timeline.read_log_time();
        lock(&self.sizes).observe(time, registry.stored_health());
        time
    }
}
