//! Checks whether a silent instance is dead, by opening a TCP connection to it. Nothing here runs unless
//! `probe_networks` is set.
//!
//! Every node gets a baseline for its `targets`, so that a new leader can judge an instance that died with the old
//! one. Only the leader acts: once a heartbeat is late, it starts an `investigation` of that application.
//! [`rs_registry_core::registry::ProbeStreak::evidence`] makes the decision, and `connector` has the sockets.

mod connector;
mod investigation;
mod targets;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use connector::PacedConnector;
pub use connector::{InstanceConnector, TcpInstanceConnector};
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, stream};
use investigation::Investigation;
use rs_registry_api::instances::ProbeDetail;
use rs_registry_core::cluster::StorageFormat;
use rs_registry_core::registry::{AppName, InstanceKey};
use rs_registry_support::runtime::{WallClock, lock, millis};
use targets::{TargetCounts, Targets};
use tokio::sync::Semaphore;
use tokio::task::yield_now;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use crate::config::{CommaList, ProbeNetwork};
use crate::raft::Consensus;
use crate::raft::propose::{Proposer, SLOW_WRITE_THRESHOLD};
use crate::state_machine::StateMachine;

const SCAN_INTERVAL: Duration = Duration::from_secs(1);
const BASELINE_PROBES_PER_SECOND: u32 = 250;
const BASELINE_CONNECTIONS: usize = 64;
/// The targets are refreshed between two batches, so a batch of unreachable instances must not take long.
const BASELINE_BATCH_SIZE: usize = 250;
const SUSPICION_PROBES_PER_SECOND: u32 = 1000;
const SUSPICION_CONNECTIONS: usize = 448;
/// The sockets that probes can have open together.
pub(crate) const MAX_CONNECTIONS: usize = BASELINE_CONNECTIONS + SUSPICION_CONNECTIONS;
/// Log time has jumped if it gains this much on the monotonic clock between two readings.
const MAX_CLOCK_GAIN_MS: u64 = 1000;

pub struct Prober {
    consensus: Consensus,
    machine: StateMachine,
    proposer: Proposer,
    wall_clock: WallClock,
    baseline_connector: PacedConnector,
    suspicion_connector: PacedConnector,
    /// Limits the connections of all investigations.
    connections: Semaphore,
    /// Never lock the registry while holding this.
    targets: Mutex<Targets>,
    last_clock: Mutex<Option<(Instant, SilenceClock)>>,
}

/// Measures silence in log time, so that it continues across a leader change.
#[derive(Debug, Clone, Copy)]
struct SilenceClock {
    now_ms: i64,
    /// The end of the last forward jump, which would otherwise make every heartbeat late.
    jumped_to_ms: i64,
}

impl SilenceClock {
    fn silent_ms(self, renewed_ms: i64) -> u64 {
        u64::try_from(self.now_ms - renewed_ms.max(self.jumped_to_ms)).unwrap_or(0)
    }
}

impl Prober {
    pub(crate) fn new(
        networks: CommaList<ProbeNetwork>,
        connector: Arc<dyn InstanceConnector>,
        consensus: Consensus,
        machine: StateMachine,
        proposer: Proposer,
        wall_clock: WallClock,
    ) -> Self {
        let metrics = machine.metrics();
        Self {
            baseline_connector: PacedConnector::new(
                connector.clone(),
                metrics.clone(),
                BASELINE_PROBES_PER_SECOND,
            ),
            suspicion_connector: PacedConnector::new(connector, metrics.clone(), SUSPICION_PROBES_PER_SECOND),
            connections: Semaphore::new(SUSPICION_CONNECTIONS),
            targets: Mutex::new(Targets::new(networks)),
            last_clock: Mutex::default(),
            consensus,
            machine,
            proposer,
            wall_clock,
        }
    }

    /// Runs until dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        tokio::join!(self.maintain_baselines(), self.consensus.while_leading(|| self.investigate_suspects()));
    }

    /// What this node's probes have found. `None` if it does not probe the instance.
    pub(crate) fn detail(&self, key: &InstanceKey, now_ms: i64) -> Option<ProbeDetail> {
        let target = lock(&self.targets).get(&key.app, &key.id)?;
        let last_probe = target.last_probe;
        Some(ProbeDetail {
            node_id: self.consensus.node_id(),
            address: target.address.to_string(),
            has_baseline: target.has_baseline,
            result: last_probe.map(|(_, result)| result.as_str().into()),
            at_ms: last_probe.map(|(at, _)| now_ms.saturating_sub_unsigned(millis(at.elapsed()))),
        })
    }

    async fn maintain_baselines(&self) {
        loop {
            let next_scan = sleep(SCAN_INTERVAL);
            // Followers read the clock too, to know of a jump when they become the leader.
            self.silence_clock();
            self.refresh_targets().await;
            if self.has_capacity() {
                let due = lock(&self.targets).due_for_baseline(Instant::now(), BASELINE_BATCH_SIZE);
                let attempt = |(key, address)| self.attempt_baseline(key, address);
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
        let TargetCounts { with_baseline, without_baseline, excluded } = lock(&self.targets).counts();
        let gauges = &self.machine.metrics().probes;
        gauges.with_baseline.set(with_baseline as i64);
        gauges.without_baseline.set(without_baseline as i64);
        gauges.excluded.set(excluded as i64);
    }

    async fn attempt_baseline(&self, key: InstanceKey, address: SocketAddr) {
        let owner = self.machine.with_registry(|registry| Some(registry.get(&key)?.lease.owner));
        if owner.is_some_and(|owner| owner.is_client()) {
            let result = self.baseline_connector.probe(address).await;
            lock(&self.targets).record(&key, address, result);
        } else {
            lock(&self.targets).postpone(&key);
        }
    }

    /// Must run while this node is the leader; runs until dropped.
    async fn investigate_suspects(&self) {
        let mut investigations = FuturesUnordered::new();
        let mut under_investigation = BTreeSet::new();
        let mut scans = interval(SCAN_INTERVAL);
        scans.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                Some(app) = investigations.next() => drop(under_investigation.take(&app)),
                _ = scans.tick() => {
                    for app in self.applications_with_suspects(&under_investigation) {
                        under_investigation.insert(app.clone());
                        investigations.push(Investigation::new(self, app).run());
                    }
                }
            }
        }
    }

    fn applications_with_suspects(&self, except: &BTreeSet<AppName>) -> Vec<AppName> {
        #[cfg(feature = "injected-bugs")]
        if crate::injected_bugs::is_injected(crate::injected_bugs::InjectedBug::IgnoresSuspects) {
            return Vec::new();
        }
        if !self.can_judge() {
            return Vec::new();
        }
        let view = self.machine.view();
        let clock = self.silence_clock();
        let targets = lock(&self.targets);
        let others = view.applications().filter(|app| !except.contains(app.name()));
        others
            .filter(|app| targets.has_suspects(app, |renewed_ms| clock.silent_ms(renewed_ms)))
            .map(|app| app.name().clone())
            .collect()
    }

    /// Whether a missing heartbeat means anything: the lease clock is running, and this node has applied every
    /// renewal. Older formats do not record the removals that the witnesses must account for.
    fn can_judge(&self) -> bool {
        self.proposer.renewal_blocker(SLOW_WRITE_THRESHOLD).is_none()
            && self.consensus.caught_up()
            && self.machine.format() >= StorageFormat::HEARTBEATS
    }

    /// Baselines can wait, so they come after renewals and after the work that an overloaded node has queued.
    fn has_capacity(&self) -> bool {
        self.proposer.renewal_blocker(SLOW_WRITE_THRESHOLD).is_none()
            && self.machine.metrics().overload.queued.get() == 0
    }

    fn silence_clock(&self) -> SilenceClock {
        let now_ms = self.machine.log_clock().estimate_ms(self.wall_clock.epoch_ms());
        let mut last_clock = lock(&self.last_clock);
        let jumped_to_ms = last_clock.map_or(0, |(at, last)| {
            let max_ms = last.now_ms.saturating_add_unsigned(millis(at.elapsed()) + MAX_CLOCK_GAIN_MS);
            // The estimate returns from a jump of this node's wall clock that never entered the log.
            if now_ms > max_ms { now_ms } else { last.jumped_to_ms.min(now_ms) }
        });
        let clock = SilenceClock { now_ms, jumped_to_ms };
        *last_clock = Some((Instant::now(), clock));
        clock
    }
}
