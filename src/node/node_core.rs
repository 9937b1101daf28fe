//! The core of a node: consensus, the state machine, proposals, replication and lease expiry. Sockets and the
//! log are injected so that the simulation can substitute its own.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt, Stream};
use rs_registry_support::input::Watched;
use rs_registry_support::runtime::{WallClock, blocking};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinHandle;
use tonic::transport::server::Connected;

use super::initial_import::InitialImporter;
use super::initial_source::InitialSource;
use super::shared_settings::SettingsExchange;
use super::supervisor::{Supervisor, restart_needed};
use super::tasks::start_tasks;
use crate::alerting::HealthMonitor;
use crate::auth::{Accounts, IssuerActivity};
use crate::config::Config;
use crate::context::NodeContext;
use crate::http::AppState;
use crate::leases::lessor::Lessor;
use crate::leases::probes::{InstanceConnector, Prober};
use crate::leases::timeline::RenewalTimeline;
use crate::leases::{Leases, NodeLoad};
use crate::outgoing::Outgoing;
use crate::peer_service;
use crate::peers::{AddressBook, ClusterIdentity, PeerConnector, Peers};
use crate::propose::Proposer;
use crate::provisional::ProvisionalChanges;
use crate::quota::RegistryQuota;
use crate::raft::{
    BlockerKind, Comparer, Consensus, ConsensusError, NodeLog, StateDeviation, last_entry_ms, restore,
};
use crate::readers::ReaderTracker;
use crate::serving::ServingMonitor;
use crate::state_machine::StateMachine;
use crate::storage::RequiredLog;

/// The components injected into [`NodeCore::start`]. `lessor` must be the state machine's observer.
pub struct NodeDependencies<L> {
    pub log: L,
    pub state_machine: StateMachine,
    pub lessor: Arc<Lessor>,
    pub issuers: Option<Arc<dyn IssuerActivity>>,
    pub accounts: Option<Watched<Accounts>>,
    pub outgoing: Outgoing,
    pub connector: Arc<dyn PeerConnector>,
    pub addresses: AddressBook,
    pub instance_connector: Arc<dyn InstanceConnector>,
    pub wall_clock: WallClock,
    pub initial_source: InitialSource,
}

pub struct NodeCore {
    http: Arc<AppState>,
    pub(super) tasks: Supervisor,
}

impl NodeCore {
    /// Restores anything missing from the log and state, then starts consensus and the background tasks.
    /// Fails if the configuration is inconsistent or the log does not match the state.
    pub async fn start<L: NodeLog>(
        config: &Config,
        dependencies: NodeDependencies<L>,
    ) -> Result<Self, ConsensusError> {
        let NodeDependencies { mut log, state_machine, lessor, connector, addresses, wall_clock, .. } =
            dependencies;
        state_machine.set_memory_budget(config.memory_budget());
        let identity = ClusterIdentity::new(&config.cluster_name, &state_machine);
        let peers = Arc::new(Peers::new(identity, config.node_id, config.peer_addr.as_str(), connector));
        let other_members = config.known_members().filter(|(id, _)| **id != config.node_id);
        peers.set(other_members.map(|(id, addr)| (*id, addr.to_string())));
        // The clients of a replaced Eureka server have cached the registry, like those of an earlier process.
        let has_run_before =
            log.last_index() > 0 || state_machine.last_applied() > 0 || config.initial_registry.is_some();
        let required_log = RequiredLog::read(&config.data_dir).await?;
        restore(&mut log, &state_machine, &peers).await?;
        let last_entry_ms = last_entry_ms(&mut log, &state_machine).await?;
        lessor.set_startup_log_time(last_entry_ms);
        let consensus = Consensus::start(config, log, state_machine.clone(), &peers, addresses).await?;
        consensus.close_admission(required_log).await;
        // Before any task starts, because the configuration may list other peers than the membership.
        consensus.update_peers(&peers);
        let (proposer, batcher) = Proposer::new(config, consensus.clone(), peers.clone(), wall_clock.clone());
        let (comparer, comparison) = Comparer::new(consensus.clone(), peers.clone());
        let policy = config.expiry_policy();
        let timeline = RenewalTimeline::new(consensus.clone(), proposer.clone(), wall_clock.clone(), policy);
        let config = Arc::new(config.clone());
        let mut leases = Leases {
            config: config.clone(),
            consensus: consensus.clone(),
            state_machine: state_machine.clone(),
            proposer: proposer.clone(),
            peers: peers.clone(),
            timeline: Arc::new(timeline),
            load: Arc::new(NodeLoad::new(state_machine.metrics().clone())),
            issuers: dependencies.issuers,
            lessor,
            prober: None,
        };
        if config.probe_networks.enables_probes() {
            let prober = Prober::new(&leases, dependencies.instance_connector);
            leases.lessor.set_probe_results(prober.targets());
            leases.prober = Some(prober);
        }
        let max_bytes = config.memory_budget().provisional_changes;
        let provisional = Arc::new(ProvisionalChanges::new(consensus.clone(), peers.clone(), max_bytes));
        let node = Arc::new(NodeContext {
            readers: Arc::new(reader_tracker(state_machine.clone(), provisional.clone(), has_run_before)),
            serving: Arc::new(ServingMonitor::from_consensus(consensus.clone(), peers.clone())),
            health: Arc::new(HealthMonitor::new(&leases, comparison.clone())),
            quota: RegistryQuota::new(config.max_registry_bytes),
            metrics: state_machine.metrics().clone(),
            config,
            consensus,
            state_machine,
            peers,
            proposer,
            leases,
            comparison,
            provisional,
            outgoing: dependencies.outgoing,
            wall_clock,
        });
        let http = Arc::new(AppState::new(node.clone()));
        let importer = InitialImporter::new(&node, dependencies.initial_source);
        let settings = SettingsExchange::new(node.clone(), dependencies.accounts);
        let mut tasks = Supervisor::new(node);
        start_tasks(&mut tasks, &http, batcher, comparer, importer, settings);
        Ok(Self { http, tasks })
    }

    pub fn context(&self) -> &Arc<NodeContext> {
        &self.http.node
    }

    /// The state of the handlers of client requests.
    pub fn http_state(&self) -> Arc<AppState> {
        self.http.clone()
    }

    /// Serves the peer gRPC service on `incoming` until `stopped` resolves.
    pub fn serve_peers<I, C>(
        &self,
        incoming: I,
        stopped: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()>
    where
        I: Stream<Item = Result<C, std::io::Error>> + Send + 'static,
        C: AsyncRead + AsyncWrite + Connected + Unpin + Send + 'static,
    {
        tokio::spawn(peer_service::serve(self.context().clone(), incoming, stopped).boxed())
    }

    /// Resolves when this node's state diverges from the other replicas. After that, the state must not be
    /// served or persisted.
    pub fn divergence(&self) -> impl Future<Output = StateDeviation> + use<> {
        let mut comparison = self.context().comparison.clone();
        async move {
            let result = comparison.wait_for(|comparison| comparison.deviation.is_some()).await;
            match result.ok().and_then(|comparison| comparison.deviation.clone()) {
                Some(divergence) => divergence,
                // The comparison task exited because the node is shutting down.
                None => std::future::pending().await,
            }
        }
    }

    /// Resolves when a component fails in a way that ends the process.
    pub async fn fatal_error(&mut self) -> anyhow::Error {
        tokio::select! {
            reason = self.http.consensus.wait_until_restart_needed() => restart_needed(&reason),
            error = self.tasks.first_failure() => error,
        }
    }

    /// Starts failing the readiness check and transfers leadership, waiting at most `timeout`.
    pub async fn step_down(&self, timeout: Duration) {
        self.http.stop();
        let consensus = &self.context().consensus;
        consensus.blockers().set(BlockerKind::ShuttingDown, "this node is shutting down");
        consensus.transfer_leadership(timeout).await;
    }

    /// Shuts down Raft and persists the state, waiting at most `timeout`. If the state is not persisted, no
    /// acknowledged write is lost; the next start just replays more of the log.
    pub async fn stop(mut self, timeout: Duration) -> anyhow::Result<()> {
        self.tasks.stop().await;
        self.context().consensus.shutdown().await;
        let state_machine = self.context().state_machine.clone();
        let flush = blocking(move || state_machine.flush_durably());
        let Ok(stored) = tokio::time::timeout(timeout, flush).await else {
            tracing::warn!("timed out persisting state; the next start will replay the log");
            return Ok(());
        };
        Ok(stored??)
    }
}

fn reader_tracker(
    machine: StateMachine,
    provisional: Arc<ProvisionalChanges>,
    has_run_before: bool,
) -> ReaderTracker {
    let readers = ReaderTracker::new(move || machine.view(), has_run_before);
    readers.with_provisional_changes(move |key| provisional.has_change(key))
}
