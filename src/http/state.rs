//! Node state shared by all request handlers.

use std::sync::Arc;
use std::time::Duration;

use rs_registry_support::metrics::Metrics;
use rs_registry_support::runtime::WallClock;
use tokio::sync::{Semaphore, watch};

use crate::auth::WriteRights;
use crate::config::Config;
use crate::health::HealthMonitor;
use crate::http::admin::live::Live;
use crate::http::eureka::misconfigured::MisconfigurationLog;
use crate::http::watch::held_requests::HeldRequests;
use crate::http::watch::watchers::snapshot::Snapshots;
use crate::outgoing::eureka_peers::EurekaPeers;
use crate::raft::propose::Proposer;
use crate::raft::{Comparison, Consensus, Linearizer, Peers};
use crate::readers::Readers;
use crate::serving::StandingKeeper;
use crate::state_machine::StateMachine;
use crate::xds::XdsService;

/// Bounded because each drain repeatedly polls the other nodes.
const DRAINS_AT_ONCE: usize = 500;
/// A listing scans all instances and can occupy a CPU core for several hundred milliseconds.
const LISTINGS_AT_ONCE: usize = 2;

/// State shared by all handlers.
pub struct AppState {
    pub config: Arc<Config>,
    pub consensus: Consensus,
    pub state_machine: StateMachine,
    pub metrics: Arc<Metrics>,
    pub proposer: Proposer,
    pub linearizer: Linearizer,
    pub write_rights: WriteRights,
    /// Decides which kinds of clients this node serves.
    pub standing: Arc<StandingKeeper>,
    pub readers: Arc<Readers>,
    pub health: Arc<HealthMonitor>,
    pub misconfigurations: MisconfigurationLog,
    pub cluster: ClusterInfo,
    /// Not comparable with the registry's timestamps, which are log time.
    pub wall_clock: WallClock,
    pub following: Following,
    pub operators: Operators,
}

/// The other cluster members, and the Eureka peers that this cluster replicates to.
pub struct ClusterInfo {
    pub peers: Arc<Peers>,
    pub comparison: watch::Receiver<Comparison>,
    pub eureka_peers: Arc<EurekaPeers>,
}

/// State for requests that wait for changes.
pub struct Following {
    pub held: HeldRequests,
    pub snapshots: Snapshots,
    pub xds: XdsService,
    /// Limits concurrent drains.
    pub drains: Arc<Semaphore>,
}

/// State for the operator endpoints.
pub struct Operators {
    pub live: Live,
    /// Limits concurrent listings.
    pub listings: Semaphore,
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
        let read_timeout = Duration::from_millis(config.write_timeout_ms);
        let viewed = state_machine.clone();
        let readers = Arc::new(Readers::new(move || viewed.view(), has_run_before));
        let standing = Arc::new(StandingKeeper::of(consensus.clone()));
        let following = Following {
            held: HeldRequests::new(config.max_held_requests),
            snapshots: Snapshots::default(),
            xds: XdsService::new(
                state_machine.clone(),
                readers.clone(),
                standing.clone(),
                config.max_xds_streams,
            ),
            drains: Arc::new(Semaphore::new(DRAINS_AT_ONCE)),
        };
        let operators = Operators {
            live: Live::default(),
            listings: Semaphore::new(LISTINGS_AT_ONCE),
            backups: Arc::new(Semaphore::new(1)),
        };
        let health = HealthMonitor::new(
            consensus.clone(),
            state_machine.clone(),
            cluster.peers.clone(),
            cluster.comparison.clone(),
            wall_clock.clone(),
            config.self_preservation_settings().longest_hold,
        );
        Self {
            health: Arc::new(health),
            config: Arc::new(config.clone()),
            linearizer: Linearizer::new(consensus.clone(), cluster.peers.clone(), read_timeout),
            metrics: state_machine.metrics().clone(),
            write_rights: WriteRights::new(state_machine.metrics().clone(), wall_clock.clone()),
            consensus,
            state_machine,
            proposer,
            standing,
            readers,
            misconfigurations: MisconfigurationLog::default(),
            cluster,
            wall_clock,
            following,
            operators,
        }
    }

    /// Starts a graceful shutdown: fails readiness so that load balancers move traffic away, and ends long
    /// polls and all dashboard, watch and xDS streams.
    pub fn stop(&self) {
        self.standing.stop();
        self.operators.live.close();
    }

    /// The URL scheme for any node, assuming that all nodes have the same TLS configuration.
    pub fn scheme(&self) -> &'static str {
        if self.config.client_tls().is_some() { "https" } else { "http" }
    }
}
