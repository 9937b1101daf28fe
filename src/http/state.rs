//! Node state shared by all request handlers.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use rs_registry_core::registry::{InstanceKey, Registry};
use tokio::sync::Semaphore;

use crate::alerting::holds::HoldEstimator;
use crate::auth::audit::AuditLog;
use crate::auth::{AuditedProposer, WriteAuthorizer};
use crate::context::NodeContext;
use crate::drain::DrainContext;
use crate::http::admin::dashboard::DashboardFeed;
use crate::http::eureka::rejection_log::MisconfigurationLog;
use crate::http::eureka::reregistrations::ReregistrationTracker;
use crate::http::eureka::start_burst::StartBurstDetector;
use crate::http::overload::LoadShedder;
use crate::http::unsent_pages::UnsentPages;
use crate::http::watch::long_poll::LongPolls;
use crate::http::watch::watchers::snapshot::WatchSnapshots;
use crate::leases::probes::Prober;
use crate::leases::timeline::HealthClock;
use crate::serving::ClientKind;
use crate::xds::XdsService;

/// A listing scans all instances and can occupy a CPU core for several hundred milliseconds.
const MAX_CONCURRENT_LISTINGS: usize = 2;
/// Each takes a thread, and memory in proportion to its page.
const MAX_CONCURRENT_PAGE_BUILDS: usize = 2;
const MAX_CONCURRENT_SCRAPES: usize = 2;
const MAX_CONCURRENT_HISTORY_READS: usize = 4;
/// A longer time without a leader is a quorum loss, during which reads must continue.
const MAX_ELECTION_DURATION: Duration = Duration::from_secs(3);

/// State shared by all handlers. It dereferences to the node's components, and adds those that only serve requests.
pub struct AppState {
    pub node: Arc<NodeContext>,
    pub(super) client_writes: AuditedProposer,
    pub audit: AuditLog,
    pub write_permissions: WriteAuthorizer,
    pub load_shedder: LoadShedder,
    pub(super) page_builds: Arc<Semaphore>,
    pub(super) unsent_pages: Arc<UnsentPages>,
    pub misconfigurations: MisconfigurationLog,
    pub reregistrations: ReregistrationTracker,
    pub start_bursts: StartBurstDetector,
    pub subscriptions: SubscriptionState,
    pub operators: OperatorState,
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

impl Deref for AppState {
    type Target = NodeContext;

    fn deref(&self) -> &NodeContext {
        &self.node
    }
}

impl AppState {
    pub fn new(node: Arc<NodeContext>) -> Self {
        let NodeContext { config, consensus, state_machine, readers, serving, metrics, .. } = &*node;
        let budget = config.memory_budget();
        let audit = AuditLog::new(config.audit);
        let client_writes = AuditedProposer::new(node.proposer.clone(), audit);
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
            drains: Arc::new(DrainContext::new(node.clone(), client_writes.clone())),
        };
        let operators = OperatorState {
            dashboard_feed: DashboardFeed::default(),
            listings: Semaphore::new(MAX_CONCURRENT_LISTINGS),
            history_reads: Arc::new(Semaphore::new(MAX_CONCURRENT_HISTORY_READS)),
            scrapes: Semaphore::new(MAX_CONCURRENT_SCRAPES),
            backups: Arc::new(Semaphore::new(1)),
        };
        let voter = consensus.clone();
        let is_electing = move || !voter.knows_leader() && voter.last_contact() < MAX_ELECTION_DURATION;
        Self {
            write_permissions: WriteAuthorizer::new(metrics.clone(), node.wall_clock.clone()),
            client_writes,
            audit,
            load_shedder: LoadShedder::new(
                config.threads,
                is_electing,
                node.leases.load.clone(),
                metrics.clone(),
            ),
            page_builds: Arc::new(Semaphore::new(MAX_CONCURRENT_PAGE_BUILDS)),
            unsent_pages: Arc::new(UnsentPages::new(budget.responses)),
            misconfigurations: MisconfigurationLog::default(),
            reregistrations: ReregistrationTracker::default(),
            start_bursts: StartBurstDetector::default(),
            subscriptions,
            operators,
            node,
        }
    }

    /// Starts a graceful shutdown: fails readiness so that load balancers move traffic away, and ends long
    /// polls and all dashboard, watch and xDS streams.
    pub fn stop(&self) {
        self.serving.stop();
        self.operators.dashboard_feed.close();
    }

    pub(crate) fn hold_estimator(&self, registry: &Registry, clock: HealthClock) -> HoldEstimator {
        HoldEstimator::new(registry, clock).with_probes(self.leases.prober.as_ref().map(Prober::targets))
    }

    /// Whether the instance is in this node's committed view, which may be stale.
    pub(crate) fn is_listed(&self, key: &InstanceKey) -> bool {
        let view = self.state_machine.view();
        view.application(&key.app).is_some_and(|app| app.instance(key.id.as_str()).is_some())
    }

    /// Why this node does not serve xDS at all, or `None` if it does.
    pub(super) fn xds_unavailable_reason(&self) -> Option<&'static str> {
        self.serving.current().rejection(ClientKind::Streaming)
    }

    /// Why this node does not accept a new xDS stream, or `None` if it does.
    pub(super) fn xds_rejection_reason(&self) -> Option<&'static str> {
        let is_full = !self.subscriptions.xds.has_capacity();
        self.xds_unavailable_reason().or(is_full.then_some("max_xds_streams is reached"))
    }

    /// The URL scheme for any node, assuming that all nodes have the same TLS configuration.
    pub fn scheme(&self) -> &'static str {
        if self.config.client_tls().is_some() { "https" } else { "http" }
    }
}
