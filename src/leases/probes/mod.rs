//! Checks whether an instance accepts TCP connections, and marks it in the log if it does not. A mark hides the instance
//! from callers until a probe or a heartbeat clears it. Only its lease removes an instance.
//!
//! Every node records the `sources` of heartbeats, which decide what may be probed, and collects `baselines` for its
//! `targets`, so that a new leader can judge an instance that died with the old one. Only the leader marks. It starts an
//! `investigation` of an application when a heartbeat is late, when one of the `regular` probes is refused, or when a
//! probe fails after one of the `closed_connections`. [`rs_registry_core::registry::ProbeStreak`] judges the results.
//!
//! An instance can also ask for `health_checks` over HTTP, which have their own marks.
//!
//! Each purpose has its own rate and sockets in `connector`, so that a large outage delays no other mark.
//!
//! An accepting port can also hold a lease, as a `PortStatus`. That is not replicated, so `describe` and `get holds`
//! query the leader.

mod baseline_file;
mod baselines;
mod closed_connections;
mod connector;
mod health_checks;
mod investigation;
mod regular;
mod sizes;
mod sources;
mod targets;

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use closed_connections::ClosedConnections;
pub use closed_connections::ConnectionHeartbeats;
use connector::PacedConnector;
pub(crate) use connector::max_connections;
pub use connector::{InstanceConnector, TcpInstanceConnector};
use health_checks::HealthChecks;
pub use health_checks::{CheckResult, HealthUrl};
use investigation::{InvestigationQueue, Suspicion};
use rs_registry_api::cluster::ProbeCoverage;
use rs_registry_api::instances::ProbeDetail;
use rs_registry_core::command::Command;
use rs_registry_core::registry::{AppName, InstanceKey, Lease, MarkUpdate, ProbeResult, Registry};
use rs_registry_support::runtime::lock;
use sizes::SizesBeforeJump;
use sources::Sources;
pub(crate) use targets::SharedTargets;
use targets::{Target, Targets};
use tokio::task::yield_now;
use tokio::time::Instant;

use crate::config::{CommaList, ProbeNetwork};
use crate::leases::lessor::Lessor;
use crate::leases::timeline::{LogReading, RenewalTimeline};
use crate::leases::{Leases, NodeLoad};
use crate::peers::Peers;
use crate::propose::{Proposer, Submission};
use crate::raft::Consensus;
use crate::state_machine::StateMachine;

const SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// The node is short of CPU if a task that is ready to run waits longer.
const MAX_SCHEDULING_DELAY: Duration = Duration::from_millis(20);
const BASELINE_PROBES_PER_SECOND: u32 = 250;
const REGULAR_PROBES_PER_SECOND: u32 = 500;
const SUSPICION_PROBES_PER_SECOND: u32 = 2000;
/// Bounds the size of a log entry.
pub(super) const MAX_MARKS_PER_ENTRY: usize = 200;

pub struct Prober {
    consensus: Consensus,
    machine: StateMachine,
    proposer: Proposer,
    peers: Arc<Peers>,
    timeline: Arc<RenewalTimeline>,
    lessor: Arc<Lessor>,
    load: Arc<NodeLoad>,
    data_dir: PathBuf,
    networks: CommaList<ProbeNetwork>,
    connector: Arc<dyn InstanceConnector>,
    baseline_connector: PacedConnector,
    regular_connector: PacedConnector,
    marked_connector: PacedConnector,
    closed_connector: PacedConnector,
    refusals: InvestigationQueue,
    silences: InvestigationQueue,
    health_check_connections: usize,
    /// Never lock the registry or the lessor while holding this, or the locks below.
    targets: Arc<Mutex<Targets>>,
    health_checks: Mutex<HealthChecks>,
    sizes: Mutex<SizesBeforeJump>,
    sources: Mutex<Sources>,
    closed_connections: Mutex<ClosedConnections>,
}

impl Prober {
    /// Uses the handles of `leases`. Reads the stored baselines, so it blocks briefly.
    pub(crate) fn new(leases: &Leases, connector: Arc<dyn InstanceConnector>) -> Self {
        // The shares add up to 32.
        let share = max_connections(connector.file_limit(), leases.config.max_connections) as usize / 32;
        let metrics = leases.state_machine.metrics();
        let paced =
            |rate, shares| PacedConnector::new(connector.clone(), metrics.clone(), rate, shares * share);
        let stored_baselines = baseline_file::read(&leases.config.data_dir).unwrap_or_else(|error| {
            tracing::debug!(%error, "starting without the baselines of probes");
            Default::default()
        });
        let mut sources = Sources::default();
        match connector.local_addresses() {
            Ok(addresses) => sources.local_addresses = addresses,
            Err(error) => {
                tracing::warn!(%error, "cannot list this machine's addresses; local clients may not be probed")
            }
        }
        let networks = leases.config.probe_networks.clone();
        Self {
            baseline_connector: paced(BASELINE_PROBES_PER_SECOND, 1),
            regular_connector: paced(REGULAR_PROBES_PER_SECOND, 1),
            marked_connector: paced(REGULAR_PROBES_PER_SECOND, 2),
            closed_connector: paced(SUSPICION_PROBES_PER_SECOND, 4),
            refusals: InvestigationQueue::new(Suspicion::Refusal, paced(SUSPICION_PROBES_PER_SECOND, 2)),
            silences: InvestigationQueue::new(Suspicion::Silence, paced(SUSPICION_PROBES_PER_SECOND, 20)),
            health_check_connections: 2 * share,
            targets: Arc::new(Mutex::new(Targets::new(networks.clone(), stored_baselines))),
            health_checks: Mutex::default(),
            sizes: Mutex::default(),
            sources: Mutex::new(sources),
            closed_connections: Mutex::default(),
            consensus: leases.consensus.clone(),
            machine: leases.state_machine.clone(),
            proposer: leases.proposer.clone(),
            peers: leases.peers.clone(),
            timeline: leases.timeline.clone(),
            lessor: leases.lessor.clone(),
            load: leases.load.clone(),
            data_dir: leases.config.data_dir.clone(),
            networks,
            connector,
        }
    }

    /// Runs until dropped.
    pub(crate) async fn run(&self) {
        let lead = || async {
            tokio::join!(
                self.probe_closed_connections(),
                self.probe_serving_instances(),
                self.probe_marked_instances(),
                self.mark_failed_health_checks(),
                self.refusals.run(self),
                self.silences.run(self),
            );
        };
        tokio::join!(
            self.maintain_targets(),
            self.collect_baselines(),
            self.run_health_checks(),
            self.store_baselines(),
            self.replicate_sources(),
            self.refresh_local_addresses(),
            self.report_closed_connections(),
            self.proposer.while_leading(lead),
        );
    }

    pub(crate) fn targets(&self) -> Arc<SharedTargets> {
        Arc::new(SharedTargets(self.targets.clone()))
    }

    pub(crate) fn coverage(&self) -> ProbeCoverage {
        lock(&self.targets).coverage()
    }

    /// Call this after a client has renewed. `source` is `None` behind a proxy. Returns true once per connection: when
    /// its end becomes a reason to probe.
    pub fn record_heartbeat(
        &self,
        connection: &ConnectionHeartbeats,
        key: &InstanceKey,
        source: Option<IpAddr>,
    ) -> bool {
        let view = self.machine.view();
        let Some(app) = view.application(&key.app).filter(|app| app.lane().is_none()) else { return false };
        let Some((id, instance)) = app.instance_with_id(key.id.as_str()) else { return false };
        // The view's names, so that nothing retains copies.
        let key = InstanceKey::new(app.name().clone(), id.clone());
        let registered = instance.registration().instance.probe_ip();
        self.record_source(&key, registered, source, instance.is_direct())
            && connection.record(key, instance.renew_seq())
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

    /// Checks the target against the registry, which it follows with a delay. Also returns the lease as of then.
    async fn probe_if_permitted(
        &self,
        connector: &PacedConnector,
        key: &InstanceKey,
        target: Target,
    ) -> Option<(ProbeResult, Lease)> {
        let lease = self.machine.with_registry(|registry| {
            let registration = registry.get(key)?;
            let mut targets = lock(&self.targets);
            if !targets.is_current(&target, &key.app, registration) {
                targets.invalidate(&key.app);
                return None;
            }
            Some(registration.lease)
        });
        let Some(lease) = lease.filter(|lease| lease.owner.is_client()) else {
            lock(&self.targets).postpone(key);
            return None;
        };
        Some((self.probe(connector, key, target).await, lease))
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

    /// The mark of a crash is conditional, so a renewal or registration since its probes wins.
    async fn set_marks(&self, updates: Vec<MarkUpdate>) {
        for updates in updates.chunks(MAX_MARKS_PER_ENTRY) {
            if !self.can_judge() {
                return;
            }
            let command = Command::SetMarks { updates: updates.to_vec() };
            if let Err(error) = self.proposer.propose(Submission::Leader(&[command])).await {
                tracing::warn!(%error, "failed to record the results of probes; will retry");
                return;
            }
            updates.iter().for_each(|update| self.report_mark(update));
        }
    }

    fn report_mark(&self, MarkUpdate { key, mark, .. }: &MarkUpdate) {
        let stored = self.machine.with_registry(|registry| Some(registry.get(key)?.lease.mark));
        if stored != Some(*mark) {
            return;
        }
        match mark {
            Some(mark) => {
                self.machine.metrics().probes.marks.inc_by(mark.hides().into());
                tracing::info!(instance = %key, reason = %mark, "probe marked an instance");
            }
            None => tracing::info!(instance = %key, "probe mark cleared"),
        }
    }

    /// Whether a missing heartbeat means anything: the lease clock is running, and this node has applied every
    /// renewal.
    fn can_judge(&self) -> bool {
        self.timeline.blocker().is_none() && self.consensus.caught_up()
    }

    /// Baselines and regular probes can wait, so they come after renewals and after the work that an overloaded node
    /// has queued.
    async fn has_capacity(&self) -> bool {
        let yielded_at = Instant::now();
        yield_now().await;
        yielded_at.elapsed() <= MAX_SCHEDULING_DELAY
            && self.timeline.blocker().is_none()
            && !self.load.has_queued_work()
    }

    /// The number of instances of which witnesses must be half.
    fn application_size(&self, registry: &Registry, app: &AppName, time: LogReading) -> usize {
        let min_total = lock(&self.sizes).min_total(app);
        registry.expected_instances(app, time.now_ms).max(min_total)
    }

    fn time(&self, registry: &Registry) -> LogReading {
        let time = self.timeline.read_log_time();
        lock(&self.sizes).observe(time, registry.stored_health());
        time
    }
}
