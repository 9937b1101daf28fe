//! A simulated machine: its disks, its clocks, and a node process that can be killed, paused or throttled.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, Request};
use bytes::Bytes;
use openraft::storage::RaftLogStorage;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rs_registry::auth::{IssuerActivity, Principal};
use rs_registry::config::{Config, ConfigFlags};
use rs_registry::http::{AccessControl, AppState, ConnectedClient, Pipeline};
use rs_registry::leases::lessor::Lessor;
use rs_registry::leases::probes::Prober;
use rs_registry::node::{NodeCore, NodeDependencies};
use rs_registry::outgoing::Outgoing;
use rs_registry::propose::{ClientConnection, ClientSocket};
use rs_registry::raft::{Consensus, ConsensusError, RaftStatus, StateDeviation};
use rs_registry::state_machine::StateMachine;
use rs_registry::storage::{self, SnapshotDir, StateStore};
use rs_registry_core::cluster::StorageFormatRange;
use rs_registry_support::runtime::{WallClock, lock, millis};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::bug_injection::BugInjection;
use super::disk::{DiskContents, SimDisk};
use super::network::{NodeId, SimConnector, SimNetwork, id_in_cluster, peer_addr};
use super::{bug_injection, disk, paused_runtime};

/// The wall clock at the start of a run, in milliseconds since the Unix epoch.
pub const START_EPOCH_MS: i64 = 1_700_000_000_000;
/// How long a node may still propose a request after its client has disconnected.
const DISCONNECT_DETECTION_DELAY: Duration = Duration::from_millis(5);

const BARRIER_TEMP_FILE: &str = "required-log.tmp";

const ISSUER_URL: &str = "https://issuer.example";

/// Marks a request as authenticated by a token of the simulated issuer.
#[derive(Clone)]
pub struct SimToken {
    pub issued_ms: u64,
    pub is_running_out: bool,
    /// The simulation's clock, because a request can wait at a paused node.
    pub now_ms: Arc<AtomicU64>,
}

/// When the newest token that this process has seen was issued.
#[derive(Default)]
struct NewestToken(Mutex<Option<tokio::time::Instant>>);

impl NewestToken {
    fn authenticate(&self, token: &SimToken) -> Arc<Principal> {
        let age = Duration::from_millis(token.now_ms.load(Ordering::Relaxed) - token.issued_ms);
        let mut newest = lock(&self.0);
        *newest = tokio::time::Instant::now().checked_sub(age).max(*newest);
        Arc::new(Principal::simulated(ISSUER_URL, token.is_running_out))
    }
}

impl IssuerActivity for NewestToken {
    fn newest_tokens(&self) -> Vec<(Arc<str>, Option<tokio::time::Instant>)> {
        vec![(ISSUER_URL.into(), *lock(&self.0))]
    }
}

pub struct SimHost {
    pub id: NodeId,
    pub disk: SimDisk,
    bug: BugInjection,
    network: SimNetwork,
    config: Config,
    dir: TempDir,
    wall_ms: Arc<AtomicI64>,
    newest_token: Arc<NewestToken>,
    process: Option<NodeProcess>,
    /// A process that has no usable state and must fetch a snapshot before it can start.
    restoring: Option<(Runtime, JoinHandle<Result<NodeCore, ConsensusError>>)>,
    /// The number of times the node restored its state from a peer.
    pub restores: usize,
    /// The number of times the node was outvoted and restarted because of injected corruption.
    pub quarantines: usize,
    /// Defers the restart to the next step, so that the checker first sees what the process last applied.
    is_outvoted: bool,
    pub had_clock_jump: bool,
    /// An injected storage error justifies a failure of this node.
    pub has_storage_fault: bool,
    cpu: CpuAllocation,
    /// Time that elapsed while the process was paused.
    paused_ms: u64,
    /// Time since the process began to serve.
    uptime_ms: u64,
    /// The number of times the persisted state was lost to a power cut or disk loss.
    lost_states: u32,
    /// A backup of the log disk and the node's other files.
    backup: Option<(DiskContents, TempDir)>,
    /// The state divergence that permanently stopped the process.
    divergence: Option<StateDeviation>,
    /// Whether the node was removed from the cluster, or is a spare that has not been started.
    retired: bool,
    rng: StdRng,
}

struct NodeProcess {
    consensus: Consensus,
    machine: StateMachine,
    http_state: Arc<AppState>,
    pipeline: Arc<Pipeline>,
    /// `None` once shutdown has started.
    replica: Option<NodeCore>,
    stopping: Option<JoinHandle<()>>,
    runtime: Runtime,
}

/// A fully buffered response to a client request.
#[derive(Debug)]
pub struct SimResponse {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl SimResponse {
    pub fn text(&self) -> &str {
        str::from_utf8(&self.body).expect("a text body")
    }

    pub fn value(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error} in {self:?}"))
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(|value| value.to_str().expect("a text header"))
    }

    /// The cookie that it sets, as a client sends it back.
    pub fn cookie(&self) -> Option<&str> {
        self.header("set-cookie")?.split(';').next()
    }

    /// Whether it is a delta whose hash no cache can match.
    pub fn forces_full_fetch(&self) -> bool {
        self.text().contains("UNKNOWN_0_")
    }
}

/// A client connection as seen by the node's kernel.
#[derive(Debug, Default)]
pub struct SimSocket(AtomicBool);

impl SimSocket {
    pub fn close(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl ClientSocket for SimSocket {
    fn is_closed(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Marks a request whose source address the node records. Other simulated clients share one address.
#[derive(Clone, Copy)]
pub struct DirectClient;

/// How much CPU time a process gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CpuAllocation {
    Unlimited,
    /// The process does not run at all, as after SIGSTOP.
    Paused,
    /// The process runs for this many milliseconds out of every 500.
    Starved(u64),
}

impl SimHost {
    pub fn new(
        id: NodeId,
        nodes: &[NodeId],
        network: &SimNetwork,
        seed: u64,
        bug: BugInjection,
        settings: &[(&str, String)],
    ) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        Self {
            id,
            disk: SimDisk::with_bug(bug.disk_bug()),
            bug,
            network: network.clone(),
            config: config(id, nodes, dir.path(), settings),
            dir,
            wall_ms: Arc::new(AtomicI64::new(START_EPOCH_MS)),
            newest_token: Arc::default(),
            process: None,
            restoring: None,
            restores: 0,
            quarantines: 0,
            is_outvoted: false,
            had_clock_jump: false,
            has_storage_fault: false,
            cpu: CpuAllocation::Unlimited,
            paused_ms: 0,
            uptime_ms: 0,
            lost_states: 0,
            backup: None,
            divergence: None,
            retired: false,
            rng: StdRng::seed_from_u64(seed),
        }
    }

    pub fn start(&mut self) {
        assert!(!self.is_running(), "node {} is already running", self.id);
        if self.divergence.is_some() || self.retired {
            return;
        }
        self.bug.activate_for(self.id, self.wall_ms.load(Ordering::Relaxed));
        let runtime = paused_runtime(self.rng.random());
        let wall_ms = self.wall_ms.clone();
        self.newest_token = Arc::default();
        let tick = Duration::from_millis(self.config.lease_tick_ms);
        let (dependencies, needs_peers) = runtime.block_on(async {
            let lessor = Arc::new(Lessor::new(
                tick,
                self.config.expiry_policy(),
                self.config.self_preservation_settings(),
            ));
            let state_dir = self.dir.path().join(format!("{}{}", disk::STATE_DIR_PREFIX, self.lost_states));
            let store =
                StateStore::open(&state_dir, StorageFormatRange::SUPPORTED).expect("open the state store");
            let stored = store.load().expect("load the persisted state");
            let snapshots =
                SnapshotDir::open(&self.dir.path().join("snapshot"), StorageFormatRange::SUPPORTED)
                    .expect("snapshots");
            let machine = StateMachine::open(store, stored, snapshots, lessor.clone(), Arc::default())
                .expect("open the state machine");
            let mut log = self.disk.open();
            let purged = log.get_log_state().await.expect("read the log state").last_purged_log_id;
            let needs_peers = purged.is_some_and(|purged| machine.last_applied() < purged.index);
            let dependencies = NodeDependencies {
                initial_source: Default::default(),
                addresses: Default::default(),
                log,
                state_machine: machine,
                lessor,
                accounts: None,
                outgoing: Outgoing::default(),
                issuers: Some(self.newest_token.clone()),
                connector: Arc::new(SimConnector {
                    network: self.network.clone(),
                    from: self.id,
                    hides_closed_ports: self.bug == BugInjection::HidesClosedPorts,
                }),
                instance_connector: self.network.probes().connector(self.id),
                wall_clock: WallClock::new(move || wall_ms.load(Ordering::Relaxed)),
            };
            (dependencies, needs_peers)
        });
        let config = self.config.clone();
        let starting = async move { NodeCore::start(&config, dependencies).await };
        if needs_peers {
            let starting = runtime.spawn(starting);
            self.restoring = Some((runtime, starting));
        } else {
            let replica = runtime.block_on(starting).expect("start the node");
            self.serve_from(replica, runtime);
        }
    }

    /// Runs a restoring process for one millisecond. If no peer provides a snapshot, restarts it as a
    /// supervisor would.
    fn step_restoring(&mut self) {
        let Some((runtime, _)) = &self.restoring else { return };
        self.bug.activate_for(self.id, self.wall_ms.load(Ordering::Relaxed));
        runtime.block_on(async { tokio::time::sleep(Duration::from_millis(1)).await });
        let Some((runtime, started)) = self.restoring.take_if(|(_, starting)| starting.is_finished()) else {
            return;
        };
        match runtime.block_on(started).expect("startup task panicked") {
            Ok(replica) => {
                self.restores += 1;
                self.serve_from(replica, runtime);
            }
            Err(ConsensusError::State(_)) => {
                drop(runtime);
                self.kill();
                self.start();
            }
            Err(error) => panic!("node {} failed to start: {error}", self.id),
        }
    }

    fn serve_from(&mut self, replica: NodeCore, runtime: Runtime) {
        runtime.block_on(async {
            drop(replica.serve_peers(self.network.listen(self.id), std::future::pending()))
        });
        self.paused_ms = 0;
        self.uptime_ms = 0;
        let access_control = Arc::new(AccessControl::new(&self.config, None));
        self.process = Some(NodeProcess {
            pipeline: Arc::new(Pipeline::new(replica.http_state(), access_control)),
            consensus: replica.context().consensus.clone(),
            machine: replica.context().state_machine.clone(),
            http_state: replica.http_state(),
            replica: Some(replica),
            stopping: None,
            runtime,
        });
    }

    pub fn is_running(&self) -> bool {
        self.process.is_some() || self.restoring.is_some()
    }

    pub fn is_retired(&self) -> bool {
        self.retired
    }

    pub fn snapshot_path(&self) -> PathBuf {
        self.dir.path().join("snapshot/current")
    }

    pub fn corrupt_state(&self) {
        bug_injection::corrupt(self.machine().expect("a running node"));
    }

    /// Whether the state contains the injected corruption, either directly or through a snapshot.
    pub fn has_corrupt_state(&self) -> bool {
        self.machine().is_some_and(bug_injection::is_corrupt)
    }

    /// Whether the node reports a state mismatch that no majority resolves.
    pub fn has_dispute(&self) -> bool {
        let replica = self.process.as_ref().and_then(|process| process.replica.as_ref());
        replica.is_some_and(|replica| !replica.context().comparison.borrow().disputes.is_empty())
    }

    pub fn purged_index(&self) -> u64 {
        self.status().map_or(0, |status| status.purged_index)
    }

    /// The configuration of the next start.
    pub fn config_mut(&mut self) -> &mut Config {
        &mut self.config
    }

    /// Sets `initial_cluster` for the next start.
    pub fn configure_members(&mut self, members: &[NodeId]) {
        self.config.initial_cluster = initial_cluster(members).parse().expect("valid members");
        self.config.additional_members = None;
    }

    /// Configures this host for a cluster that grows from the first `founders` of `nodes` to all of them, as the chart
    /// does.
    pub fn configure_growth(&mut self, nodes: &[NodeId], founders: usize) {
        let (founders, joiners) = nodes.split_at(founders);
        if founders.contains(&self.id) {
            self.configure_members(founders);
            self.config.additional_members = Some(initial_cluster(joiners).parse().expect("valid members"));
        } else {
            self.config.auto_join = true;
        }
    }

    pub fn fail_log_writes(&mut self) {
        self.has_storage_fault = true;
        self.disk.set_failing(true);
    }

    pub fn restart_with_unwritable_barrier(&mut self) {
        self.has_storage_fault = true;
        self.kill();
        self.wipe_disk();
        std::fs::create_dir(self.dir.path().join(BARRIER_TEMP_FILE)).expect("obstruct the file");
        self.start();
    }

    /// Ends a storage fault, and restarts the process.
    pub fn repair_storage(&mut self) {
        self.has_storage_fault = false;
        self.kill();
        self.disk.set_failing(false);
        drop(std::fs::remove_dir(self.dir.path().join(BARRIER_TEMP_FILE)));
        self.start();
    }

    /// Quarantines the state and restarts the process with its log intact.
    pub fn restart_without_state(&mut self) {
        self.kill();
        storage::quarantine(self.dir.path(), "simulated").expect("write the quarantine marker");
        storage::move_quarantined(self.dir.path()).expect("move the quarantined snapshot");
        self.lost_states += 1;
        self.start();
    }

    /// Whether the process is running at full speed and is not shutting down.
    pub fn is_healthy(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.replica.is_some())
            && self.cpu == CpuAllocation::Unlimited
            && !self.has_storage_fault
    }

    pub fn kill(&mut self) {
        self.network.close_connections(self.id);
        self.drop_process();
    }

    /// Kills the process permanently.
    pub fn retire(&mut self) {
        if !self.retired {
            self.retired = true;
            self.kill();
        }
    }

    /// Starts a retired node.
    pub fn commission(&mut self) {
        self.retired = false;
        self.start();
    }

    /// Hands leadership to another voter, if this node is the leader.
    pub fn transfer_leadership(&self) {
        if let Some(process) = &self.process {
            let consensus = process.consensus.clone();
            process.runtime.spawn(async move { consensus.transfer_leadership(Duration::from_secs(1)).await });
        }
    }

    /// Simulates a power cut. Unsynced data is lost, except the log writes that `surviving` selects.
    pub fn cut_power(&mut self, surviving: impl FnOnce(usize) -> usize) {
        self.network.power_off(self.id);
        self.drop_process();
        self.disk.cut_power(surviving);
        // The persisted state is never synced while the process runs, so the next process starts without it.
        self.lost_states += 1;
    }

    /// Deletes all of the node's data. The process must not be running.
    pub fn wipe_disk(&mut self) {
        self.disk.replace(DiskContents::default());
        disk::clear_files(self.dir.path());
        self.lost_states += 1;
    }

    /// Backs up the data that would survive a power cut.
    pub fn back_up_disk(&mut self) {
        let files = tempfile::tempdir().expect("a directory");
        disk::copy_files(self.dir.path(), files.path());
        self.backup = Some((self.disk.synced_contents(), files));
    }

    /// Rolls the node's data back to the last backup. The process must not be running.
    pub fn restore_disk(&mut self) {
        let Some((stored, files)) = self.backup.take() else {
            return;
        };
        self.wipe_disk();
        self.disk.replace(stored);
        disk::copy_files(files.path(), self.dir.path());
    }

    pub fn restore_power(&mut self) {
        self.network.power_on(self.id);
        self.start();
    }

    fn drop_process(&mut self) {
        self.process = None;
        self.restoring = None;
        self.is_outvoted = false;
        self.cpu = CpuAllocation::Unlimited;
        self.paused_ms = 0;
    }

    /// Starts a graceful shutdown.
    pub fn terminate(&mut self) {
        let Some(process) = &mut self.process else {
            return;
        };
        if let Some(replica) = process.replica.take() {
            process.stopping = Some(process.runtime.spawn(async move {
                replica.step_down(Duration::from_secs(1)).await;
                replica.stop(Duration::from_secs(60)).await.expect("graceful shutdown");
            }));
        }
    }

    pub fn set_overloaded(&self, is_overloaded: bool) {
        if let Some(process) = &self.process {
            process.http_state.leases.load.set_sheds_renewals(is_overloaded);
        }
    }

    pub fn set_cpu(&mut self, cpu: CpuAllocation) {
        self.cpu = cpu;
    }

    pub fn shift_wall_clock(&mut self, by_ms: i64) {
        self.had_clock_jump = true;
        self.wall_ms.fetch_add(by_ms, Ordering::Relaxed);
    }

    /// Advances the host by one millisecond.
    pub fn step(&mut self, now_ms: u64) {
        self.wall_ms.fetch_add(1, Ordering::Relaxed);
        if self.is_outvoted {
            self.quarantines += 1;
            self.restart_without_state();
        }
        self.step_restoring();
        let Some(process) = &self.process else {
            return;
        };
        self.uptime_ms += 1;
        let is_scheduled = match self.cpu {
            CpuAllocation::Unlimited => true,
            CpuAllocation::Paused => false,
            CpuAllocation::Starved(run_ms) => now_ms % 500 < run_ms,
        };
        if !is_scheduled {
            self.paused_ms += 1;
            return;
        }
        self.bug.activate_for(self.id, self.wall_ms.load(Ordering::Relaxed));
        let span = tracing::info_span!("node", id = self.id);
        let _entered = span.enter();
        let paused_for = Duration::from_millis(std::mem::take(&mut self.paused_ms));
        process.runtime.block_on(async {
            if !paused_for.is_zero() {
                tokio::time::advance(paused_for).await;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        });
        let divergence = process
            .replica
            .as_ref()
            .and_then(|replica| replica.context().comparison.borrow().deviation.clone());
        if divergence.is_some() && self.has_corrupt_state() {
            self.is_outvoted = true;
        } else if divergence.is_some() || process.stopping.as_ref().is_some_and(JoinHandle::is_finished) {
            self.divergence = divergence;
            self.kill();
        }
    }

    /// The error that stopped Raft in the running process, unless it was injected.
    pub fn failure(&self) -> Option<String> {
        if self.has_storage_fault {
            return None;
        }
        let process = self.process.as_ref().filter(|process| process.replica.is_some());
        process.and_then(|process| process.consensus.failure())
    }

    /// The state divergence that stopped the process.
    pub fn divergence(&self) -> Option<&StateDeviation> {
        self.divergence.as_ref()
    }

    /// The last log index at which the process compared its state with a peer's, or 0 if it never did.
    pub fn compared_index(&self) -> u64 {
        let replica = self.process.as_ref().and_then(|process| process.replica.as_ref());
        replica.map_or(0, |replica| replica.context().comparison.borrow().index)
    }

    /// Hands a request to the process, or drops `reply` if it is not running. If the client disconnects, the
    /// server drops the request after [`DISCONNECT_DETECTION_DELAY`].
    pub fn serve(
        &self,
        mut request: Request<Body>,
        from: Option<SocketAddr>,
        socket: Arc<SimSocket>,
        mut reply: oneshot::Sender<SimResponse>,
    ) {
        let Some(process) = &self.process else {
            return;
        };
        let client = ConnectedClient {
            from: from.unwrap_or((Ipv4Addr::LOCALHOST, 0).into()),
            connection: ClientConnection::new(&socket),
            certificate: None,
            heartbeats: request.extensions().get::<DirectClient>().map(|_| Arc::default()),
        };
        let newest_token = self.newest_token.clone();
        let pipeline = process.pipeline.clone();
        process.runtime.spawn(async move {
            let _open = socket;
            if let Some(principal) = request.extensions().get().map(|token| newest_token.authenticate(token))
            {
                request.extensions_mut().insert(principal);
            }
            let dropped = async {
                reply.closed().await;
                tokio::time::sleep(DISCONNECT_DETECTION_DELAY).await;
            };
            let response = tokio::select! {
                biased;
                response = pipeline.handle_without_socket(request, client) => response,
                () = dropped => return,
            };
            let (head, body) = response.into_parts();
            drop(reply.send(SimResponse { status: head.status.as_u16(), headers: head.headers, body }));
        });
    }

    pub fn consensus(&self) -> Option<&Consensus> {
        self.process.as_ref().map(|process| &process.consensus)
    }

    /// Reading the status records the time of the last quorum, so it must not see the real clock.
    pub fn status(&self) -> Option<RaftStatus> {
        let process = self.process.as_ref()?;
        let _clock = process.runtime.enter();
        Some(process.consensus.status())
    }

    pub fn machine(&self) -> Option<&StateMachine> {
        self.process.as_ref().map(|process| &process.machine)
    }

    /// Calls the running process's prober, on that process's clock.
    pub fn with_prober(&self, call: impl FnOnce(&Prober)) {
        if let Some(process) = &self.process
            && let Some(prober) = process.http_state.leases.prober.as_ref()
        {
            let _clock = process.runtime.enter();
            call(prober);
        }
    }

    /// What a read would report in `X-Registry-Last-Contact`, or `None` if the process did not run in this step.
    pub fn reported_staleness_ms(&self) -> Option<u64> {
        let process = self.process.as_ref().filter(|_| self.paused_ms == 0)?;
        self.bug.activate_for(self.id, self.wall_ms.load(Ordering::Relaxed));
        let _clock = process.runtime.enter();
        Some(millis(process.consensus.staleness()))
    }

    pub fn uptime_ms(&self) -> u64 {
        self.uptime_ms
    }

    pub fn provisional_changes(&self) -> usize {
        let replica = self.process.as_ref().and_then(|process| process.replica.as_ref());
        replica.map_or(0, |replica| replica.context().provisional.active_entries())
    }

    /// The last applied log index, or 0 if the process is not running.
    pub fn last_applied(&self) -> u64 {
        self.machine().map_or(0, StateMachine::last_applied)
    }
}

pub fn initial_cluster(nodes: &[NodeId]) -> String {
    let member = |id: &NodeId| format!("{}={}", id_in_cluster(*id), peer_addr(*id));
    nodes.iter().map(member).collect::<Vec<_>>().join(",")
}

fn config(id: NodeId, nodes: &[NodeId], dir: &Path, settings: &[(&str, String)]) -> Config {
    let (id_text, http_addr) = (id_in_cluster(id).to_string(), format!("127.0.0.1:{}", 8000 + id));
    let (cluster, peer_addr, dir) = (initial_cluster(nodes), peer_addr(id), dir.display().to_string());
    let node_settings = [
        ("node_id", id_text.as_str()),
        ("data_dir", &dir),
        ("http_addr", &http_addr),
        ("peer_addr", &peer_addr),
        ("initial_cluster", &cluster),
    ];
    let flags = ConfigFlags::from_pairs(
        node_settings.into_iter().chain(settings.iter().map(|(key, value)| (*key, value.as_str()))),
    );
    Config::load(&flags, None, []).expect("a valid configuration")
}
