//! Node state shared by all request handlers.

use std::sync::Arc;
use std::time::Duration;

use rs_registry_core::registry::{InstanceKey, Registry};
use rs_registry_support::metrics::Metrics;
use rs_registry_support::runtime::WallClock;
use tokio::sync::{Semaphore, watch};

use crate::alerting::HealthMonitor;
use crate::alerting::holds::HoldEstimator;
use crate::alerting::scan::HealthClock;
use crate::auth::audit::AuditLog;
use crate::auth::{AuditedProposer, WriteAuthorizer};
use crate::config::Config;
use crate::drain::{DrainContext, MAX_CONCURRENT_DRAINS};
use crate::http::admin::dashboard::DashboardFeed;
use crate::http::eureka::rejection_log::MisconfigurationLog;
use crate::http::eureka::reregistrations::ReregistrationTracker;
use crate::http::eureka::start_burst::StartBurstDetector;
use crate::http::overload::LoadShedder;
use crate::http::unsent_pages::UnsentPages;
use crate::http::watch::long_poll::LongPolls;
use crate::http::watch::watchers::snapshot::WatchSnapshots;
use crate::leases::probes::Prober;
use crate::outgoing::eureka_peers::EurekaPeers;
use crate::peers::Peers;
use crate::propose::Proposer;
use crate::provisional::ProvisionalChanges;
use crate::quota::RegistryQuota;
use crate::raft::{Consensus, StateComparison};
use crate::readers::ReaderTracker;
use crate::serving::{Linearizer, ServingMonitor};
use crate::state_machine::StateMachine;
use crate::xds::XdsService;

/// A listing scans all instances and can occupy a CPU core for several hundred milliseconds.
const MAX_CONCURRENT_LISTINGS: usize = 2;
/// Each takes a thread, and memory in proportion to its page.
const MAX_CONCURRENT_PAGE_BUILDS: usize = 2;
const MAX_CONCURRENT_SCRAPES: usize = 2;
const MAX_CONCURRENT_HISTORY_READS: usize = 4;
/// A longer time without a leader is a quorum loss, during which reads must continue.
const MAX_ELECTION_DURATION: Duration = Duration::from_secs(3);

/// State shared by all handlers.
pub struct AppState {
    pub config: Arc<Config>,
    pub consensus: Consensus,
    pub state_machine: StateMachine,
    pub metrics: Arc<Metrics>,
    /// For the node's own writes. Those of clients go through [`AppState::commit`].
    pub proposer: Proposer,
    pub(super) client_writes: AuditedProposer,
    pub quota: RegistryQuota,
    pub audit: AuditLog,
    pub(super) linearizer: Linearizer,
    pub write_permissions: WriteAuthorizer,
    /// Decides which kinds of clients this node serves.
    pub serving: Arc<ServingMonitor>,
    /// Stays empty if `provisional_changes` is off.
    pub provisional: Arc<ProvisionalChanges>,
    pub readers: Arc<ReaderTracker>,
    pub health: Arc<HealthMonitor>,
    pub load_shedder: LoadShedder,
    pub(super) page_builds: Arc<Semaphore>,
    pub(super) unsent_pages: Arc<UnsentPages>,
    pub misconfigurations: MisconfigurationLog,
    pub reregistrations: ReregistrationTracker,
    pub start_bursts: StartBurstDetector,
    pub cluster: ClusterInfo,
    /// Not comparable with the registry's timestamps, which are log time.
    pub wall_clock: WallClock,
    pub subscriptions: SubscriptionState,
    pub operators: OperatorState,
}

/// The other cluster members, and the Eureka peers that this cluster replicates to.
pub struct ClusterInfo {
    pub peers: Arc<Peers>,
    pub comparison: watch::Receiver<StateComparison>,
    pub eureka_peers: Arc<EurekaPeers>,
    /// `None` unless `probe_networks` is set.
    pub prober: Option<Arc<Prober>>,
}

/// State for requests that wait for changes.
pub struct SubscriptionState {
    pub long_polls: LongPolls,
    pub snapshots: WatchSnapshots,
    pub xds: XdsService,
    pub(crate) drains: Arc<DrainContext>,
}

/// State for the operator endpoints.
pub struct OperatorState {
    pub dashboard_feed: DashboardFeed,
    /// Limits concurrent listings.
    pub listings: Semaphore,
    /// Limits concurrent reads of the history. They have their own permits, because they wait for the disk.
    pub history_reads: Arc<Semaphore>,
    /// Limits concurrent requests for metrics, which must not wait for listings.
    pub scrapes: Semaphore,
    /// Allows one backup at a time.
    pub backups: Arc<Semaphore>,
}

impl AppState {
    pub fn new(
        consensus: Consensus,
        state_machine: StateMachine,
        proposer: Proposer,
        cluster: ClusterInfo,
        wall_clock: WallClock,
        config: &Config,
        has_run_before: bool,
    ) -> Self {
        let shared_config = Arc::new(config.clone());
        let read_timeout = Duration::from_millis(config.write_timeout_ms);
        let budget = config.memory_budget();
        let view_source = state_machine.clone();
        let provisional = Arc::new(ProvisionalChanges::new(
            consensus.clone(),
            cluster.peers.clone(),
            state_machine.clone(),
            budget.provisional_changes,
        ));
        let changes = provisional.clone();
        let readers = ReaderTracker::new(move || view_source.view(), has_run_before);
        let readers = Arc::new(readers.with_provisional_changes(move |key| changes.has_change(key)));
        let serving = Arc::new(ServingMonitor::from_consensus(consensus.clone(), cluster.peers.clone()));
        let audit = AuditLog::new(config.audit);
        let client_writes = AuditedProposer::new(proposer.clone(), audit);
        let subscriptions = SubscriptionState {
            long_polls: LongPolls::new(config.max_held_requests),
            snapshots: WatchSnapshots::new(config.expiry_policy(), budget.watch_chunks),
            xds: XdsService::new(
                state_machine.clone(),
                readers.clone(),
                serving.clone(),
                config.max_xds_streams,
                budget.xds_cache,
            ),
            drains: Arc::new(DrainContext {
                config: shared_config.clone(),
                writes: client_writes.clone(),
                state_machine: state_machine.clone(),
                peers: cluster.peers.clone(),
                readers: readers.clone(),
                serving: serving.clone(),
                permits: Arc::new(Semaphore::new(MAX_CONCURRENT_DRAINS)),
            }),
        };
        let operators = OperatorState {
            dashboard_feed: DashboardFeed::default(),
            listings: Semaphore::new(MAX_CONCURRENT_LISTINGS),
            history_reads: Arc::new(Semaphore::new(MAX_CONCURRENT_HISTORY_READS)),
            scrapes: Semaphore::new(MAX_CONCURRENT_SCRAPES),
            backups: Arc::new(Semaphore::new(1)),
        };
        let health = HealthMonitor::new(
            consensus.clone(),
            state_machine.clone(),
            cluster.peers.clone(),
            cluster.comparison.clone(),
            wall_clock.clone(),
            proposer.clone(),
            config.expiry_policy(),
        )
        .with_http_addr(config.http_addr);
        let (metrics, voter) = (state_machine.metrics().clone(), consensus.clone());
        let is_electing = move || !voter.knows_leader() && voter.last_contact() < MAX_ELECTION_DURATION;
        Self {
            health: Arc::new(health),
            provisional,
            config: shared_config,
            linearizer: Linearizer::new(consensus.clone(), cluster.peers.clone(), read_timeout),
            metrics: metrics.clone(),
            write_permissions: WriteAuthorizer::new(metrics.clone(), wall_clock.clone()),
            consensus,
            state_machine,
            proposer,
            client_writes,
            quota: RegistryQuota::new(config.max_registry_bytes),
            audit,
            serving,
            readers,
            load_shedder: LoadShedder::new(config.threads, is_electing, metrics),
            page_builds: Arc::new(Semaphore::new(MAX_CONCURRENT_PAGE_BUILDS)),
            unsent_pages: Arc::new(UnsentPages::new(budget.responses)),
            misconfigurations: MisconfigurationLog::default(),
            reregistrations: ReregistrationTracker::default(),
            start_bursts: StartBurstDetector::default(),
            cluster,
            wall_clock,
            subscriptions,
            operators,
        }
    }

    /// Starts a graceful shutdown: fails readiness so that load balancers move traffic away, and ends long
    /// polls and all dashboard, watch and xDS streams.
    pub fn stop(&self) {
        self.serving.stop();
        self.operators.dashboard_feed.close();
    }

    pub(crate) fn hold_estimator(&self, registry: &Registry, clock: HealthClock) -> HoldEstimator {
        HoldEstimator::new(registry, clock).with_probes(self.cluster.prober.as_deref().map(Prober::results))
    }

    /// Whether the instance is in this node's committed view, which may be stale.
    pub(crate) fn is_listed(&self, key: &InstanceKey) -> bool {
        let view = self.state_machine.view();
        view.application(&key.app).is_some_and(|app| app.instance(key.id.as_str()).is_some())
    }

    /// The URL scheme for any node, assuming that all nodes have the same TLS configuration.
    pub fn scheme(&self) -> &'static str {
        if self.config.client_tls().is_some() { "https" } else { "http" }
    }
}
