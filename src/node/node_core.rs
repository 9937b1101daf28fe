//! The core of a node: consensus, the state machine, proposals, replication and lease expiry. Sockets and the
//! log are injected so that the simulation can substitute its own.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt, Stream, TryFutureExt, TryStreamExt};
use rs_registry_support::runtime::{WallClock, blocking};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Mutex, mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tonic::transport::server::Connected;

use super::background::{BackgroundTasks, publish_warnings};
use super::initial_import::InitialImporter;
use super::initial_source::InitialSource;
use super::quota_monitor::monitor_quota;
use super::supervisor::{TaskSupervisor, first_panic, unexpected_exit};
use crate::auth::IssuerActivity;
use crate::config::Config;
use crate::http::{self, AppState, ClusterInfo, HttpService};
use crate::leases::lessor::Lessor;
use crate::leases::path_monitor::PathMonitor;
use crate::leases::probes::{InstanceConnector, Prober};
use crate::outgoing::Outgoing;
use crate::peer_service::{PeerService, RecipientCheck};
use crate::peers::peer::peer_server::PeerServer;
use crate::peers::{AddressBook, ClusterIdentity, PeerConnector, Peers, peer_server_builder};
use crate::propose::{Batcher, ProposalTimeouts, Proposer};
use crate::provisional::ProvisionalChanges;
use crate::raft::{
    BlockerKind, Comparer, Consensus, ConsensusError, MeteredConnection, NodeLog, StateComparison,
    StateDeviation, auto_join, last_entry_ms, replace_lost_node, restore, run_admission,
};
use crate::serving::ServingMonitor;
use crate::state_machine::StateMachine;
use crate::storage::RequiredLog;

/// The components injected into [`NodeCore::start`]. `lessor` must be the state machine's observer.
pub struct NodeDependencies<L> {
    pub log: L,
    pub state_machine: StateMachine,
    pub lessor: Arc<Lessor>,
    pub issuers: Option<Arc<dyn IssuerActivity>>,
    pub outgoing: Outgoing,
    pub connector: Arc<dyn PeerConnector>,
    pub addresses: AddressBook,
    pub instance_connector: Arc<dyn InstanceConnector>,
    pub wall_clock: WallClock,
    pub initial_source: InitialSource,
}

pub struct NodeCore {
    consensus: Consensus,
    state_machine: StateMachine,
    proposer: Proposer,
    peers: Arc<Peers>,
    app_state: Arc<AppState>,
    recipient_check: RecipientCheck,
    background: JoinSet<()>,
    supervisor: TaskSupervisor,
    batcher: JoinHandle<()>,
    comparison: watch::Receiver<StateComparison>,
    join_failure: Arc<Mutex<mpsc::Receiver<anyhow::Error>>>,
}

impl NodeCore {
    /// Restores anything missing from the log and state, then starts consensus and the background tasks.
    /// Fails if the configuration is inconsistent or the log does not match the state.
    pub async fn start<L: NodeLog>(
        config: &Config,
        dependencies: NodeDependencies<L>,
    ) -> Result<Self, ConsensusError> {
        let NodeDependencies {
            mut log,
            state_machine,
            lessor,
            issuers,
            outgoing,
            connector,
            addresses,
            instance_connector,
            wall_clock,
            initial_source,
        } = dependencies;
        state_machine.set_memory_budget(config.memory_budget());
        let other_members = config.known_members().filter(|(id, _)| **id != config.node_id);
        let other_members = other_members.map(|(id, addr)| (*id, addr.to_string()));
        let identity = ClusterIdentity::new(&config.cluster_name, &state_machine);
        let peers = Arc::new(Peers::new(&identity, other_members, &connector));
        peers.set_local_node(config.node_id, &config.peer_addr.to_string());
        // The clients of a replaced Eureka server have cached the registry, like those of an earlier process.
        let has_run_before =
            log.last_index() > 0 || state_machine.last_applied() > 0 || config.initial_registry.is_some();
        let required_log = RequiredLog::read(&config.data_dir).await?;
        restore(&mut log, &state_machine, &peers).await?;
        let last_entry_ms = last_entry_ms(&mut log, &state_machine).await?;
        lessor.set_startup_log_time(last_entry_ms);
        let consensus = Consensus::start(
            config,
            identity.clone(),
            log,
            state_machine.clone(),
            connector,
            addresses,
            peers.links(),
        )
        .await?;
        consensus.close_admission(required_log).await;
        // Before any task starts, because the configuration may list other peers than the membership.
        consensus.update_peers(&peers);
        let timeouts = ProposalTimeouts {
            write: Duration::from_millis(config.write_timeout_ms),
            replication: Duration::from_millis(config.replication_timeout_ms),
        };
        let (proposer, batcher) = Proposer::new(
            consensus.clone(),
            state_machine.clone(),
            peers.clone(),
            wall_clock.clone(),
            timeouts,
        );
        let (comparer, comparison) = Comparer::new(consensus.clone());
        let prober = (!config.probe_networks.is_empty()).then(|| {
            Arc::new(Prober::new(
                config.probe_networks.clone(),
                instance_connector,
                consensus.clone(),
                state_machine.clone(),
                proposer.clone(),
                wall_clock.clone(),
            ))
        });
        if let Some(prober) = &prober {
            lessor.set_probe_results(prober.results());
        }
        let cluster_info = ClusterInfo {
            prober: prober.clone(),
            peers: peers.clone(),
            comparison: comparison.clone(),
            eureka_peers: outgoing.eureka_peers.clone(),
        };
        let app_state = AppState::new(
            consensus.clone(),
            state_machine.clone(),
            proposer.clone(),
            cluster_info,
            wall_clock.clone(),
            config,
            has_run_before,
        );
        let app_state = Arc::new(app_state);
        let background = BackgroundTasks {
            config: config.clone(),
            consensus: consensus.clone(),
            state_machine: state_machine.clone(),
            proposer: proposer.clone(),
            peers: peers.clone(),
            lessor,
        };
        let mut supervisor = TaskSupervisor::new(state_machine.metrics().clone());
        background.start_delivery_tasks(&outgoing, &app_state, &mut supervisor);
        let health = app_state.health.clone();
        supervisor.spawn("overdue", move || health.clone().run_overdue_marking());
        if let Some(prober) = prober {
            supervisor.spawn("probes", move || prober.clone().run());
        }
        let (report_join_failure, join_failure) = mpsc::channel(1);
        let path_monitor = PathMonitor::new(background.clone(), issuers, wall_clock);
        let mut background = background.start(comparer, initial_source, report_join_failure);
        background.spawn(path_monitor.run().boxed());
        if config.provisional_changes {
            let limit = Duration::from_millis(config.provisional_limit_ms);
            background.spawn(app_state.provisional.clone().run(limit).boxed());
        }
        Ok(Self {
            supervisor,
            background,
            join_failure: Arc::new(Mutex::new(join_failure)),
            recipient_check: RecipientCheck::new(identity, config.node_id),
            batcher: tokio::spawn(Batcher::run(batcher).boxed()),
            app_state,
            peers,
            consensus,
            state_machine,
            proposer,
            comparison,
        })
    }

    pub(super) fn peers(&self) -> &Arc<Peers> {
        &self.peers
    }

    pub fn consensus(&self) -> &Consensus {
        &self.consensus
    }

    pub fn state_machine(&self) -> &StateMachine {
        &self.state_machine
    }

    /// Returns the service that handles client requests.
    pub fn http_service(&self) -> HttpService {
        HttpService::new(self.app_state.clone())
    }

    /// Tracks which kinds of clients this node may currently serve.
    pub fn serving_monitor(&self) -> &Arc<ServingMonitor> {
        &self.app_state.serving
    }

    pub fn provisional(&self) -> &Arc<ProvisionalChanges> {
        &self.app_state.provisional
    }

    pub fn supervisor(&mut self) -> &mut TaskSupervisor {
        &mut self.supervisor
    }

    /// Starts the tasks that serve subscribers: dashboards, long polls, watchers and xDS clients.
    pub fn serve_subscribers(&mut self) {
        let supervisor = &mut self.supervisor;
        let state = self.app_state.clone();
        supervisor.spawn("dashboard", move || http::send_dashboard_events(state.clone()));
        let state = self.app_state.clone();
        supervisor.spawn("alerts", move || state.health.clone().run());
        let state = self.app_state.clone();
        supervisor.spawn("warnings", move || publish_warnings(state.clone()));
        let state = self.app_state.clone();
        supervisor.spawn("quota", move || monitor_quota(state.clone()));
        let serving_monitor = self.app_state.serving.clone();
        supervisor.spawn("standing", move || {
            let serving_monitor = serving_monitor.clone();
            async move { serving_monitor.run().await }
        });
        let state = self.app_state.clone();
        supervisor.spawn("changes", move || {
            let state = state.clone();
            async move {
                let machine = &state.state_machine;
                let prepare = || http::encode_awaited_delta(state.clone());
                machine.changes().wake_listeners(machine.applied_index(), prepare).await;
            }
        });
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
        let service = PeerService::new(
            self.consensus.clone(),
            self.state_machine.clone(),
            self.proposer.clone(),
            self.peers.clone(),
            self.app_state.readers.clone(),
            &self.app_state.config,
        );
        let server: PeerServer<PeerService> = service.into_server();
        let service =
            tonic::service::interceptor::InterceptedService::new(server, self.recipient_check.clone());
        tokio::spawn(
            async move {
                let serving = peer_server_builder()
                    .add_service(service)
                    .serve_with_incoming_shutdown(incoming.map_ok(MeteredConnection::new), stopped);
                if let Err(error) = serving.await {
                    tracing::error!(%error, "peer server failed");
                }
            }
            .boxed(),
        )
    }

    /// The result of the latest state comparison with the other nodes.
    pub fn comparison(&self) -> StateComparison {
        self.comparison.borrow().clone()
    }

    /// Resolves when this node's state diverges from the other replicas. After that, the state must not be
    /// served or persisted.
    pub fn divergence(&self) -> impl Future<Output = StateDeviation> + use<> {
        let mut comparison = self.comparison.clone();
        async move {
            let result = comparison.wait_for(|comparison| comparison.deviation.is_some()).await;
            match result.ok().and_then(|comparison| comparison.deviation.clone()) {
                Some(divergence) => divergence,
                // The comparison task exited because the node is shutting down.
                None => std::future::pending().await,
            }
        }
    }

    /// Resolves if this node cannot store its admission barrier, or must import `initial_registry` and cannot.
    pub fn join_failure(&self) -> impl Future<Output = anyhow::Error> + use<> {
        let failure = self.join_failure.clone();
        async move {
            match failure.lock().await.recv().await {
                Some(error) => error,
                None => std::future::pending().await,
            }
        }
    }

    /// Resolves with the reason when a component fails in a way that requires a process restart.
    pub async fn fatal_error(&mut self) -> String {
        tokio::select! {
            reason = self.consensus.wait_until_restart_needed() => reason,
            reason = first_panic(&mut self.background) => reason,
            reason = unexpected_exit("the proposal batcher", &mut self.batcher) => reason,
        }
    }

    /// Starts failing the readiness check and transfers leadership, waiting at most `timeout`.
    pub async fn step_down(&self, timeout: Duration) {
        self.app_state.stop();
        self.consensus.blockers().set(BlockerKind::ShuttingDown, "this node is shutting down");
        self.consensus.transfer_leadership(timeout).await;
    }

    /// Shuts down Raft and persists the state, waiting at most `timeout`. If the state is not persisted, no
    /// acknowledged write is lost; the next start just replays more of the log.
    pub async fn stop(mut self, timeout: Duration) -> anyhow::Result<()> {
        self.supervisor.stop().await;
        self.background.shutdown().await;
        self.consensus.shutdown().await;
        self.batcher.abort();
        let state_machine = self.state_machine;
        let flush = blocking(move || state_machine.flush_durably());
        let Ok(stored) = tokio::time::timeout(timeout, flush).await else {
            tracing::warn!("timed out persisting state; the next start will replay the log");
            return Ok(());
        };
        Ok(stored??)
    }
}

/// Delay before an initial member attempts to bootstrap, so that the one with the lowest ID goes first.
const BOOTSTRAP_HEAD_START: Duration = Duration::from_millis(1500);

/// Bootstraps or joins the cluster, and concurrently records when the node first catches up. From then on
/// it serves its local state, even if its disk fails or it loses contact with the cluster. See
/// [`NodeCore::join_failure`] for the errors.
pub(super) async fn bootstrap_or_join(
    consensus: Consensus,
    peers: Arc<Peers>,
    config: Config,
    importer: Option<InitialImporter>,
) -> anyhow::Result<()> {
    let caught_up = consensus.wait_until_caught_up().map(Ok);
    let admission = run_admission(&consensus, &peers, &config).err_into();
    tokio::try_join!(caught_up, admission, enter_cluster(&consensus, &peers, &config, importer)).map(drop)
}

/// Waits for admission, then bootstraps a cluster with the peers or joins theirs.
async fn enter_cluster(
    consensus: &Consensus,
    peers: &Arc<Peers>,
    config: &Config,
    mut importer: Option<InitialImporter>,
) -> anyhow::Result<()> {
    consensus.wait_for_admission().await;
    if consensus.may_bootstrap() {
        if let Some(importer) = &mut importer {
            importer.prepare().await?;
        }
        bootstrap_cluster(consensus, config).await;
    } else {
        warn_about_missing_members(consensus, config);
    }
    if let Some(replaced_id) = config.replaces {
        replace_lost_node(consensus, peers, &config.peer_addr.to_string(), replaced_id).await;
    }
    if config.auto_join {
        let initial = config.initial_cluster.keys().copied();
        auto_join(consensus, peers, config.peer_addr.as_str(), initial).await;
    }
    match importer {
        Some(importer) => importer.run().await,
        None => Ok(()),
    }
}

/// Bootstraps a cluster from the initial members. Any of them may do so; giving one a head start prevents
/// them all from campaigning at the same time.
async fn bootstrap_cluster(consensus: &Consensus, config: &Config) {
    let lowest_id = config.initial_cluster.iter().next().map(|(id, _)| *id);
    if lowest_id != Some(config.node_id) {
        tokio::time::sleep(BOOTSTRAP_HEAD_START).await;
    }
    if !consensus.may_bootstrap() {
        return;
    }
    if let Err(error) = consensus.initialize(config).await {
        tracing::error!(%error, "failed to bootstrap the cluster");
    }
}

/// Warns if `initial_cluster` lists non-members. Operators often add a node there and expect it to join the
/// running cluster.
fn warn_about_missing_members(consensus: &Consensus, config: &Config) {
    let members = consensus.status().nodes;
    let configured = config.initial_cluster.keys().copied();
    let missing: Vec<_> = configured.filter(|id| !members.contains_key(id)).collect();
    if !config.joins_existing_cluster() && !members.is_empty() && !missing.is_empty() {
        tracing::warn!(
            ?missing,
            "initial_cluster lists nodes that are not members; it has no effect on an existing cluster: start the \
             new node with --join, then add it with `rs-registry cluster add-learner` and `promote`"
        );
    }
}
