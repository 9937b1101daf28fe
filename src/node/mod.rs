//! Assembles a node from the other modules and manages its startup and shutdown.
//!
//! [`run`] drives the whole lifecycle; `Node::start` and `Node::stop` define the order of the steps.
//! [`NodeCore`] is everything except the listeners and the data directory, so that the simulation can run it
//! on simulated disks, networks and clocks. `tasks` lists everything that it runs.

mod bootstrap;
mod cluster_events;
mod data_dir;
mod disk_recovery;
mod dry_start;
mod file_limit;
mod format_upgrade;
mod initial_import;
mod initial_source;
mod node_core;
mod override_expiry;
mod peer_connections;
mod peer_tls_reload;
mod preflight;
mod quota_monitor;
mod recover;
mod rejoin_check;
mod security;
mod shared_settings;
mod state_flush;
mod supervisor;
mod systemd;
mod tasks;
#[cfg(test)]
mod test_leader;

use std::future::Future;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use data_dir::DataDir;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
pub use node_core::{NodeCore, NodeDependencies};
use peer_connections::{PlainPeerConnector, TlsPeerConnector};
pub use preflight::{PreflightReport, check_files, peer_reachability_warning, preflight};
pub use recover::{RecoveryPlan, RestoreTarget, StoppedNode, restore};
use rs_registry_support::dir_lock::DirLock;
use rs_registry_support::metrics::Metrics;
use rs_registry_support::runtime::{WallClock, blocking, check_no_listener};
use rs_registry_support::tls;
use rs_registry_support::trace::{OtlpSink, ServiceIdentity, Traces};
use rustix::io::Errno;
use supervisor::Supervisor;
#[cfg(test)]
pub use test_leader::single_node_leader;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tonic::transport::server::TcpIncoming;

use crate::auth::Authenticator;
use crate::config::Config;
use crate::context::NodeContext;
use crate::leases::lessor::Lessor;
use crate::leases::probes::TcpInstanceConnector;
use crate::outgoing::Outgoing;
use crate::outgoing::eureka_peers::EurekaPeers;
use crate::outgoing::webhooks::Webhooks;
use crate::peers::{AddressBook, PeerConnector, Resolver};
use crate::serving::ClientKind;
use crate::{dns, http};

/// What the process does after [`run`] returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeExit {
    Stop,
    /// A full disk has space again. Neither Raft nor the state store can resume after a failed write, so the
    /// node must recover from its files, as after a crash.
    Restart,
}

/// Runs a node until `stop` resolves, then shuts it down gracefully.
/// Fails if startup fails (before anything is served), shutdown times out, a critical task exits, or the
/// state diverges from the other replicas.
pub async fn run(config: Config, stop: impl Future<Output = ()>) -> anyhow::Result<NodeExit> {
    let config = file_limit::limit_connections(config);
    tokio::pin!(stop);
    let peer_addr = tokio::select! {
        biased;
        resolved = await_peer_listen_addr(&config) => resolved?,
        // DNS may be unresponsive, and there is nothing to shut down yet.
        () = &mut stop => return Ok(NodeExit::Stop),
    };
    security::check_listen_addresses(&config, peer_addr)?;
    let http_listener = listen(config.http_addr).await.context("http_addr")?;
    let peer_listener = listen_for_peers(peer_addr).await?;
    let dns_sockets = listen_for_dns(&config).await?;
    let started = Node::start(&config, http_listener, peer_listener, dns_sockets).await;
    let mut node = started.map_err(|error| data_dir::with_corruption_remedy(error, &config))?;
    let consensus = node.core.context().consensus.clone();
    tracing::info!(
        node = config.node_id,
        http = %config.http_addr,
        peer = config.has_peer_port().then_some(config.peer_addr.as_str()),
        data_dir = %config.data_dir.display(),
        version = env!("CARGO_PKG_VERSION"),
        "serving"
    );
    let mut status_reports = JoinSet::new();
    status_reports.spawn(systemd::report_status(consensus.clone()).boxed());
    let exit = tokio::select! {
        () = &mut stop => NodeExit::Stop,
        // The state has diverged, so exit without transferring leadership or persisting it.
        divergence = node.core.divergence() => return Err(data_dir::quarantine(&config, divergence).await),
        () = disk_recovery::log_can_recover(&config, consensus.clone()) => {
            tracing::info!("disk space is available again; restarting");
            NodeExit::Restart
        }
        () = disk_recovery::state_can_recover(&config, consensus.clone()) => {
            tracing::info!("the state can be written again; restarting");
            node.stop_serving(&config).await;
            // The new process would not know of a signal that arrived in the meantime.
            if stop.now_or_never().is_some() {
                return Ok(NodeExit::Stop);
            }
            NodeExit::Restart
        }
        // Do not persist the state: a panic may have left it partially updated, and the log has every change.
        error = node.fatal_error() => return Err(error),
    };
    status_reports.shutdown().await;
    if exit == NodeExit::Restart {
        systemd::notify_restarting().await;
        return Ok(exit);
    }
    tracing::info!("stopping");
    systemd::notify_stopping().await;
    node.stop(&config).await?;
    Ok(NodeExit::Stop)
}

struct Node {
    core: NodeCore,
    http: JoinHandle<()>,
    peers: JoinHandle<()>,
    stop_http: watch::Sender<bool>,
    stop_peers: watch::Sender<bool>,
    _lock: DirLock,
}

impl Node {
    /// Loads certificates and credentials, opens the data directory, starts the core, and then starts the
    /// peer and client servers.
    async fn start(
        config: &Config,
        http: TcpListener,
        peer: Option<TcpListener>,
        dns: Option<dns::DnsSockets>,
    ) -> anyhow::Result<Self> {
        let mut reloaders = Vec::new();
        let metrics = Arc::new(Metrics::with_traces(traces(config)?));
        let (peer_tls, peer_tls_watcher) = security::peer_tls(config, &metrics)?.unzip();
        let guard = security::http_guard(config, peer_tls.clone(), &metrics, &mut reloaders)?;
        let authenticator = guard.access_control.authenticator();

        let tick = Duration::from_millis(config.lease_tick_ms);
        let lessor = Arc::new(Lessor::new(tick, config.expiry_policy(), config.self_preservation_settings()));
        let outgoing = outgoing(config, authenticator, &metrics)?;
        let opened = data_dir::open(config, lessor.clone(), metrics.clone())?;
        let has_data = opened.has_data();
        let DataDir { lock, log, state_machine } = opened;
        if let Some(authenticator) = authenticator {
            let key_cache = config.data_dir.join("issuers");
            reloaders.push(authenticator.maintain_issuers(key_cache, metrics.clone()).boxed());
        }
        let initial_source = initial_source::InitialSource::check(config, &state_machine, has_data).await?;
        let address_changes = data_dir::read_address_changes(&config.data_dir)?;
        let has_address_changes = !address_changes.is_empty();

        let connector: Arc<dyn PeerConnector> = match &peer_tls {
            None => Arc::new(PlainPeerConnector(Resolver::system())),
            Some(tls) => Arc::new(TlsPeerConnector { tls: tls.clone(), resolver: Resolver::system() }),
        };
        let dependencies = NodeDependencies {
            log,
            state_machine,
            lessor,
            issuers: authenticator.map(Authenticator::issuer_activity),
            accounts: authenticator.map(Authenticator::watch_accounts),
            outgoing,
            connector,
            addresses: AddressBook::with_changes(address_changes),
            instance_connector: Arc::new(TcpInstanceConnector::new()?),
            wall_clock: WallClock::system(),
            initial_source,
        };
        let mut core = NodeCore::start(config, dependencies).await?;
        if let Some(watcher) = peer_tls_watcher {
            let peers = core.context().peers.clone();
            let check = peer_tls_reload::PeerTlsCheck::new(config.peer_addr.to_string(), peers, metrics);
            reloaders.push(watcher.run_with(check).boxed());
        }
        start_host_tasks(&mut core.tasks, reloaders, has_address_changes);
        if let Some(sockets) = dns {
            core.tasks.restartable("dns", supervisor::with(Arc::new(sockets), serve_dns));
            tracing::info!(addr = ?config.dns_addr, domain = %config.dns_domain, "DNS server started");
        }

        let (stop_peers, _) = watch::channel(false);
        let peers_stopped = shutdown_signal(&stop_peers);
        let peers = match (peer, peer_tls) {
            (None, _) => tokio::spawn(peers_stopped.boxed()),
            (Some(peer), None) => {
                core.serve_peers(TcpIncoming::from(peer).with_nodelay(Some(true)), peers_stopped)
            }
            (Some(peer), Some(tls)) => core.serve_peers(peer_connections::incoming(peer, tls), peers_stopped),
        };
        let (stop_http, _) = watch::channel(false);
        let http_stopped = shutdown_signal(&stop_http);
        let http = tokio::spawn(http::serve(core.http_state(), http, guard, http_stopped).boxed());
        Ok(Self { core, http, peers, stop_http, stop_peers, _lock: lock })
    }

    /// Resolves when a component fails in a way that ends the process.
    async fn fatal_error(&mut self) -> anyhow::Error {
        tokio::select! {
            error = self.core.fatal_error() => error,
            error = supervisor::unexpected_exit("the HTTP server", &mut self.http) => error,
            error = supervisor::unexpected_exit("the peer server", &mut self.peers) => error,
        }
    }

    /// Fails readiness, transfers leadership and drains client requests.
    async fn stop_serving(&mut self, config: &Config) {
        let stop_timeout = Duration::from_millis(config.stop_timeout_ms);
        self.core.step_down(stop_timeout / 10).await;
        self.stop_http.send_replace(true);
        if tokio::time::timeout(stop_timeout / 4, &mut self.http).await.is_err() {
            tracing::warn!("timed out draining in-flight requests");
            self.http.abort();
        }
    }

    /// Shuts down gracefully: stops serving clients and then peers, persists the state and flushes traces.
    /// Each step gets a share of `stop_timeout_ms`.
    async fn stop(mut self, config: &Config) -> anyhow::Result<()> {
        let stop_timeout = Duration::from_millis(config.stop_timeout_ms);
        let traces = self.core.context().metrics.traces.clone();
        let shutdown = async {
            self.stop_serving(config).await;
            self.stop_peers.send_replace(true);
            let stored = self.core.stop(stop_timeout / 4).await;
            self.peers.abort();
            // Losing the last traces does not make the shutdown a failure.
            drop(blocking(move || traces.shutdown(stop_timeout / 10)).await);
            stored
        };
        let result = tokio::time::timeout(stop_timeout, shutdown).await;
        result
            .context("graceful shutdown timed out; no acknowledged writes were lost")?
            .context("failed to persist state on shutdown; no acknowledged writes were lost")?;
        tracing::info!("stopped");
        Ok(())
    }
}

/// Starts the tasks that watch the host's files and sockets, which the simulation lacks. `tasks` has all others.
fn start_host_tasks(
    tasks: &mut Supervisor,
    reloaders: Vec<BoxFuture<'static, ()>>,
    has_address_changes: bool,
) {
    for reloader in reloaders {
        tasks.critical("reload", |_| reloader);
    }
    if has_address_changes {
        tasks.critical("address_changes", data_dir::remove_logged_address_changes);
    }
    tasks.critical("marker", data_dir::update_marker);
    tasks.restartable("certificates", |node| {
        tls::warn_before_expiry(node.metrics.clone(), WallClock::system())
    });
    tasks.restartable("reachability", |node| preflight::warn_if_unreachable(Config::clone(&node.config)));
    tasks.restartable("open_files", |node| {
        file_limit::monitor_exhaustion(node.config.data_dir.clone(), node.state_machine.failures().clone())
    });
}

async fn serve_dns(node: Arc<NodeContext>, sockets: Arc<dns::DnsSockets>) {
    let responder = dns::Responder::new(&node.config);
    let metrics = node.metrics.clone();
    let servable_view = move || {
        let is_serving = node.serving.current().serves(ClientKind::NoFailover);
        if is_serving { Some(node.provisional.local_view()) } else { None }
    };
    Arc::new(dns::DnsService::new(responder, metrics, servable_view)).serve(sockets).await;
}

/// Builds the configured Eureka peers and webhooks.
fn outgoing(
    config: &Config,
    authenticator: Option<&Authenticator>,
    metrics: &Arc<Metrics>,
) -> anyhow::Result<Outgoing> {
    let eureka_peers = Arc::new(EurekaPeers::new(&config.eureka_peer)?);
    let dashboard_url = authenticator.map(security::dashboard_url_source);
    let policy = config.expiry_policy();
    let webhooks =
        Webhooks::new(&config.webhook, &config.cluster_name, policy, dashboard_url.as_ref(), metrics)?;
    Ok(Outgoing { eureka_peers, webhooks })
}

/// Builds the trace exporter. Tracing is disabled unless `otlp_endpoint` is set.
fn traces(config: &Config) -> anyhow::Result<Traces> {
    let Some(endpoint) = &config.otlp_endpoint else {
        return Ok(Traces::default());
    };
    let identity = ServiceIdentity {
        node_id: config.node_id,
        cluster_name: config.cluster_name.clone(),
        service_name: config.otlp_service_name.clone(),
    };
    Ok(Traces::with_sink(Arc::new(OtlpSink::new(endpoint, &identity)?), config.otlp_sample_one_in))
}

/// Resolves when `stop` is set to true or dropped.
fn shutdown_signal(stop: &watch::Sender<bool>) -> impl Future<Output = ()> + Send + 'static {
    let mut stop = stop.subscribe();
    async move { drop(stop.wait_for(|stop| *stop).await) }
}

pub(crate) async fn listen(addr: SocketAddr) -> anyhow::Result<TcpListener> {
    let message = || format!("cannot listen on {addr}; is another process using the port?");
    // Linux rejects every conflicting bind, and there a sidecar proxy may accept connections to a free port.
    if !cfg!(target_os = "linux") {
        blocking(move || check_no_listener(addr)).await.flatten().with_context(message)?;
    }
    bind(addr).await.with_context(message)
}

/// `[::]` means every address of both families, regardless of the system's default, and also on a host without IPv6.
async fn bind(addr: SocketAddr) -> std::io::Result<TcpListener> {
    if addr.ip() != Ipv6Addr::UNSPECIFIED {
        return TcpListener::bind(addr).await;
    }
    let dual_stack = bind_dual_stack(addr);
    match dual_stack.as_ref().err().and_then(Errno::from_io_error) {
        Some(Errno::AFNOSUPPORT | Errno::ADDRNOTAVAIL) => {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, addr.port())).await
        }
        _ => dual_stack,
    }
}

fn bind_dual_stack(addr: SocketAddr) -> std::io::Result<TcpListener> {
    let socket = TcpSocket::new_v6()?;
    rustix::net::sockopt::set_ipv6_v6only(&socket, false)?;
    socket.set_reuseaddr(true)?;
    socket.bind(addr)?;
    socket.listen(http::LISTEN_BACKLOG)
}

pub(crate) async fn listen_for_peers(addr: Option<SocketAddr>) -> anyhow::Result<Option<TcpListener>> {
    let Some(addr) = addr else { return Ok(None) };
    listen(addr).await.map(Some).context("peer_addr")
}

/// Binds `dns_addr` if it is set.
pub(crate) async fn listen_for_dns(config: &Config) -> anyhow::Result<Option<dns::DnsSockets>> {
    let Some(addr) = config.dns_addr else { return Ok(None) };
    let bound = dns::DnsSockets::bind(addr).await;
    let message = || format!("dns_addr: cannot listen on {addr}; is another DNS server using the port?");
    bound.map(Some).with_context(message)
}

/// systemd starts a node at boot, perhaps before DNS works, and gives up after a few quick exits.
async fn await_peer_listen_addr(config: &Config) -> anyhow::Result<Option<SocketAddr>> {
    const RETRY_INTERVAL: Duration = Duration::from_secs(5);
    loop {
        match peer_listen_addr(config).await {
            Err(error) if systemd::is_supervised() => {
                tracing::warn!(error = format!("{error:#}"), "peer_addr does not resolve; retrying");
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            result => return result,
        }
    }
}

/// The address to bind for peer traffic: `peer_listen_addr` if set, otherwise the resolved `peer_addr`. `None` if the
/// node has no peer port.
pub(crate) async fn peer_listen_addr(config: &Config) -> anyhow::Result<Option<SocketAddr>> {
    if !config.has_peer_port() {
        return Ok(None);
    }
    if let Some(addr) = config.peer_listen_addr {
        return Ok(Some(addr));
    }
    let addr = config.peer_addr.to_string();
    let mut resolved = tokio::net::lookup_host(&addr).await.with_context(|| {
        format!("cannot resolve peer_addr {addr}; set peer_listen_addr if the name does not resolve yet")
    })?;
    resolved.next().map(Some).with_context(|| format!("peer_addr {addr} did not resolve to any address"))
}
