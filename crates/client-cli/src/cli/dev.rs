//! `dev`: runs a local development cluster with one process per node.

mod child;
mod demo;
mod monitor;

use std::ffi::OsStr;
use std::fs::Permissions;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::ops::RangeInclusive;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Context, bail};
use child::Console;
use monitor::StatusClient;
use rs_registry_support::dir_lock::DirLock;
use rs_registry_support::input::{MAX_FILE_BYTES, integer_in_range, read_file};
use rs_registry_support::runtime::check_no_listener;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use thiserror::Error;
use tokio::sync::watch;
use tokio::task::JoinSet;

use self::child::{NodeProcess, StopRequest, SupervisorExit};
use self::demo::DemoFleet;
use self::monitor::ClusterMonitor;
use super::StopSignals;

const LOG_FILTER_VARIABLE: &str = "RS_REGISTRY_LOG_FILTER";

/// Run a local development cluster with one process per node
#[derive(Debug, clap::Args)]
#[allow(rustdoc::broken_intra_doc_links, reason = "the comments are help text, where brackets are literal")]
pub struct DevArgs {
    /// Number of nodes
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = integer_in_range::<u16>(1..=9))]
    nodes: u16,

    /// HTTP port of node 1; the other nodes use consecutive ports
    #[arg(long, value_name = "PORT", default_value_t = 8761, value_parser = integer_in_range::<u16>(1..=u16::MAX))]
    http_port: u16,

    /// Peer port of node 1; the other nodes use consecutive ports
    #[arg(long, value_name = "PORT", default_value_t = 9761, value_parser = integer_in_range::<u16>(1..=u16::MAX))]
    peer_port: u16,

    /// Bind address for the HTTP ports; use 0.0.0.0 in a container with published ports, which exposes them
    /// to any host that can reach this machine
    #[arg(long, value_name = "IP", default_value_t = LOCALHOST, value_parser = parse_listen)]
    listen: IpAddr,

    /// Data directory, preserved between runs
    #[arg(long, value_name = "DIR", default_value = "rs-registry-dev", conflicts_with_all = ["ephemeral", "demo"])]
    data_dir: PathBuf,

    /// Use a temporary data directory that is removed on exit
    #[arg(long)]
    ephemeral: bool,

    /// Run a sample fleet of DEMO-* applications on 127.0.0.1; implies --ephemeral
    #[arg(long)]
    demo: bool,

    /// Also probe instances in these networks, such as private; none turns probes off
    #[arg(long, value_name = "NETWORK,...", env = "RS_REGISTRY_PROBE_NETWORKS")]
    probe_networks: Option<String>,
}

/// Runs until a signal has stopped all nodes. Ports and directories are checked before any node starts.
pub fn run(args: DevArgs) -> anyhow::Result<()> {
    let plans = plan(args.nodes, args.listen, args.http_port, args.peer_port)?;
    check_free(&plans)?;
    let executable = std::env::current_exe().context("cannot locate the current executable")?;
    let directory = if args.ephemeral || args.demo {
        ClusterDir::ephemeral()?
    } else {
        ClusterDir::persistent(&args.data_dir, args.nodes, args.peer_port)?
    };
    let console = Console::new();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .context("cannot start the async runtime")?;
    console.log(&format!(
        "starting {} node{}, state {}; Ctrl-C stops",
        plans.len(),
        if plans.len() == 1 { "" } else { "s" },
        directory.describe()
    ));
    if let Some(warning) = exposure_warning(&plans) {
        console.log(&warning);
    }
    let outcome = runtime.block_on(supervise(executable, plans, &directory, console, &args));
    // A cleanup error takes precedence, so that the user learns of a leftover directory.
    directory.close().and(outcome)
}

async fn supervise(
    executable: PathBuf,
    plans: Vec<NodePlan>,
    directory: &ClusterDir,
    console: Console,
    args: &DevArgs,
) -> anyhow::Result<()> {
    let mut signals = StopSignals::listen().context("cannot listen for signals")?;
    let program = program_word(&std::env::args_os().next().unwrap_or_default(), &executable);
    let fleet = if args.demo { Some(DemoFleet::start(&plans, &program).await?) } else { None };
    let (stop, stopping) = watch::channel(StopRequest::No);
    let mut processes = JoinSet::new();
    let mut pids = Vec::new();
    for plan in &plans {
        let (pid, pid_rx) = watch::channel(None);
        pids.push(pid_rx);
        let mut command = child::command(&executable, plan, &plans, &directory.node_dir(plan.id));
        command.args(args.probe_networks.iter().map(|networks| format!("--probe-networks={networks}")));
        if args.demo && std::env::var_os(LOG_FILTER_VARIABLE).is_none() {
            // The fleet's audit log would scroll the banner out of view.
            command.env(LOG_FILTER_VARIABLE, "warn");
        }
        let mut process = NodeProcess::new(plan.id, command, console.clone(), pid, stopping.clone());
        if args.demo {
            process = process.with_restart_delay(demo::NODE_RESTART_DELAY);
        }
        processes.spawn(process.run());
    }
    // Created after spawning the nodes so that it does not delay their startup.
    let client = StatusClient::new().context("cannot create the node status client")?;
    let mut monitor = JoinSet::new();
    let demo_commands = fleet.as_ref().map(|fleet| fleet.commands.clone());
    let cluster_monitor = ClusterMonitor::new(plans, pids, client, console.clone(), demo_commands);
    monitor.spawn(async move {
        if let Some(fleet) = fleet {
            fleet.warm_up().await;
        }
        cluster_monitor.run().await;
    });

    let mut exits = Vec::new();
    loop {
        tokio::select! {
            signal = signals.next() => {
                monitor.abort_all();
                stop.send_modify(|stop| *stop = escalate_stop(*stop, signal, &console));
            }
            joined = processes.join_next() => match joined {
                Some(joined) => exits.push(joined.context("node supervisor task failed")?),
                None => break,
            },
        }
    }
    if *stop.borrow() == StopRequest::No && exits.iter().all(|exits| *exits == SupervisorExit::GaveUp) {
        bail!("no nodes are running");
    }
    console.log("all nodes have stopped");
    Ok(())
}

/// The shell word that runs this binary from any directory: its name if it was found in `PATH`, or else its path.
fn program_word(invoked_as: &OsStr, executable: &Path) -> String {
    match invoked_as.to_str() {
        Some(name) if !name.is_empty() && !name.contains('/') => shell_word(name),
        _ => shell_word(&executable.to_string_lossy()),
    }
}

/// Quotes `text` if a shell would split or expand it.
fn shell_word(text: &str) -> String {
    if text.chars().all(|letter| letter.is_ascii_alphanumeric() || "/.,:_-".contains(letter)) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

fn escalate_stop(stop: StopRequest, signal: &str, console: &Console) -> StopRequest {
    if stop == StopRequest::No {
        console.log(&format!("{signal}: stopping the nodes; a second signal kills them"));
        StopRequest::Gracefully
    } else {
        console.log(&format!("{signal}: killing the nodes"));
        StopRequest::Immediately
    }
}

/// A node's ID and addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodePlan {
    /// Starts at 1.
    pub id: u64,
    /// The bind address, which may be a wildcard.
    pub http: SocketAddr,
    pub peer: SocketAddr,
}

impl NodePlan {
    /// The address that local clients use to reach the HTTP port.
    pub(crate) fn local_http_addr(&self) -> SocketAddr {
        let ip = match self.http.ip() {
            IpAddr::V4(ip) if ip.is_unspecified() => LOCALHOST,
            IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
            ip => ip,
        };
        SocketAddr::new(ip, self.http.port())
    }
}

#[derive(Debug, Error)]
pub(crate) enum PortError {
    #[error("{flag} {first} is too high: {nodes} ports would exceed 65535; choose a lower port")]
    TooHigh { flag: &'static str, first: u16, nodes: u16 },
    #[error(
        "--http-port {http} and --peer-port {peer} overlap with {nodes} nodes; choose them at least {nodes} \
         apart"
    )]
    Overlap { http: u16, peer: u16, nodes: u16 },
    #[error(
        "the {purpose} port of node {id}, {address}, is in use ({cause}); free it or choose other ports \
         with {flag}"
    )]
    InUse { purpose: &'static str, id: u64, address: SocketAddr, flag: &'static str, cause: io::Error },
}

/// The default bind address for HTTP ports. Peer ports always use it.
pub(crate) const LOCALHOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

const HTTP_FLAG: &str = "--http-port";
const PEER_FLAG: &str = "--peer-port";

/// Parses the value of `--listen`.
pub(crate) fn parse_listen(text: &str) -> Result<IpAddr, String> {
    text.parse().map_err(|_| {
        format!("expected an IP address without a port, such as 0.0.0.0; use {HTTP_FLAG} for the port")
    })
}

/// Assigns consecutive ports to nodes `1..=nodes`. HTTP ports bind to `listen`, peer ports to loopback.
pub(crate) fn plan(
    nodes: u16,
    listen: IpAddr,
    http_port: u16,
    peer_port: u16,
) -> Result<Vec<NodePlan>, PortError> {
    let http_ports = ports(HTTP_FLAG, http_port, nodes)?;
    let peer_ports = ports(PEER_FLAG, peer_port, nodes)?;
    if http_port.abs_diff(peer_port) < nodes {
        return Err(PortError::Overlap { http: http_port, peer: peer_port, nodes });
    }
    Ok((1..)
        .zip(http_ports.zip(peer_ports))
        .map(|(id, (http, peer))| NodePlan {
            id,
            http: SocketAddr::new(listen, http),
            peer: SocketAddr::new(LOCALHOST, peer),
        })
        .collect())
}

/// A warning that lists the addresses exposed to other machines, if there are any.
pub(crate) fn exposure_warning(plans: &[NodePlan]) -> Option<String> {
    let open: Vec<String> =
        plans.iter().filter(|plan| !plan.http.ip().is_loopback()).map(|plan| plan.http.to_string()).collect();
    (!open.is_empty()).then(|| {
        format!(
            "WARNING: authentication is disabled: any client that can reach {} can read and modify the \
             registry",
            open.join(" or ")
        )
    })
}

/// Checks that all ports are free. Connecting finds a server that macOS would let a node bind beside. Briefly
/// binding finds the rest, such as a privileged port or a server that has stopped accepting connections.
pub(crate) fn check_free(plans: &[NodePlan]) -> Result<(), PortError> {
    let mut bound = Vec::new();
    for plan in plans {
        for (purpose, address, flag) in [("HTTP", plan.http, HTTP_FLAG), ("peer", plan.peer, PEER_FLAG)] {
            match check_no_listener(address).and_then(|()| TcpListener::bind(address)) {
                Ok(listener) => bound.push(listener),
                Err(cause) => return Err(PortError::InUse { purpose, id: plan.id, address, flag, cause }),
            }
        }
    }
    Ok(())
}

fn ports(flag: &'static str, first: u16, nodes: u16) -> Result<RangeInclusive<u16>, PortError> {
    match first.checked_add(nodes.saturating_sub(1)) {
        Some(last) => Ok(first..=last),
        None => Err(PortError::TooHigh { flag, first, nodes }),
    }
}

/// The parent of all node data directories. A persistent one is locked until [`ClusterDir::close`].
#[derive(Debug)]
pub(crate) enum ClusterDir {
    Persistent { path: PathBuf, lock: DirLock },
    Ephemeral(TempDir),
}

/// The options that determine cluster membership, and so must match the stored state.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ClusterLayout {
    nodes: u16,
    peer_port: u16,
}

const LAYOUT_FILE: &str = "cluster.toml";

impl ClusterDir {
    /// Opens or creates a persistent directory, and checks that it is writable and has the same layout.
    pub(crate) fn persistent(path: &Path, nodes: u16, peer_port: u16) -> anyhow::Result<Self> {
        let lock = DirLock::acquire(path)?;
        check_layout(path, &ClusterLayout { nodes, peer_port })?;
        let directory = Self::Persistent { path: path.to_owned(), lock };
        for id in 1..=u64::from(nodes) {
            check_writable(&directory.node_dir(id))?;
        }
        Ok(directory)
    }

    /// Creates a temporary directory, which [`ClusterDir::close`] removes.
    pub(crate) fn ephemeral() -> anyhow::Result<Self> {
        let private = Permissions::from_mode(0o700);
        let directory = tempfile::Builder::new().prefix("rs-registry-dev-").permissions(private).tempdir();
        Ok(Self::Ephemeral(directory.context("cannot create a temporary directory")?))
    }

    /// The data directory of one node.
    pub(crate) fn node_dir(&self, id: u64) -> PathBuf {
        let path = match self {
            Self::Persistent { path, .. } => path,
            Self::Ephemeral(directory) => directory.path(),
        };
        path.join(format!("node-{id}"))
    }

    /// Describes the location and lifetime of the data for the startup message.
    pub(crate) fn describe(&self) -> String {
        match self {
            Self::Persistent { path, .. } => format!("kept in {}", path.display()),
            Self::Ephemeral(directory) => format!("in {} (removed on exit)", directory.path().display()),
        }
    }

    /// Unlocks a persistent directory, or removes a temporary one.
    pub(crate) fn close(self) -> anyhow::Result<()> {
        match self {
            Self::Persistent { lock, .. } => {
                drop(lock);
                Ok(())
            }
            Self::Ephemeral(directory) => {
                let path = directory.path().to_owned();
                directory.close().with_context(|| format!("cannot remove {}", path.display()))
            }
        }
    }
}

/// Records the layout in a new directory, or checks that it matches an existing one.
fn check_layout(dir: &Path, requested: &ClusterLayout) -> anyhow::Result<()> {
    let path = dir.join(LAYOUT_FILE);
    let contents = match read_file(&path, MAX_FILE_BYTES) {
        Ok(contents) => contents,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let text = toml::to_string(requested)?;
            return fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()));
        }
        Err(error) => return Err(error).context(format!("cannot read {}", path.display())),
    };
    let stored: ClusterLayout = toml::from_slice(&contents).with_context(|| {
        format!("{} is corrupt; use a different --data-dir, or remove {}", path.display(), dir.display())
    })?;
    if stored != *requested {
        bail!(
            "the cluster in {dir} has {nodes} nodes with peer ports starting at {port}; \
             pass --nodes {nodes} --peer-port {port}, or use a different --data-dir, or remove {dir}",
            dir = dir.display(),
            nodes = stored.nodes,
            port = stored.peer_port
        );
    }
    Ok(())
}

/// Checks that an existing directory is writable. A missing one is fine: the node creates it.
fn check_writable(path: &Path) -> anyhow::Result<()> {
    if !path.exists() {
        return Ok(());
    }
    match tempfile::tempfile_in(path) {
        Ok(_) => Ok(()),
        Err(error) => Err(error).with_context(|| format!("cannot write in {}", path.display())),
    }
}

#[cfg(test)]
mod tests {
    use rs_registry_testkit::free_addr;
    use tokio::net::TcpSocket;

    use super::*;

    #[test]
    fn printed_commands_work_without_installing() {
        for (invoked_as, executable, expected) in [
            ("rs-registry", "/usr/bin/rs-registry", "rs-registry"),
            ("target/debug/rs-registry", "/src/target/debug/rs-registry", "/src/target/debug/rs-registry"),
            ("./rs-registry", "/Ann's code/rs-registry", r"'/Ann'\''s code/rs-registry'"),
        ] {
            assert_eq!(program_word(OsStr::new(invoked_as), Path::new(executable)), expected);
        }
    }

    #[test]
    fn nodes_get_consecutive_ports() {
        let plans = plan(3, LOCALHOST, 8761, 9761).expect("ports in range");
        let formatted: Vec<_> = plans.iter().map(|p| format!("{} {} {}", p.id, p.http, p.peer)).collect();
        assert_eq!(
            formatted,
            [
                "1 127.0.0.1:8761 127.0.0.1:9761",
                "2 127.0.0.1:8762 127.0.0.1:9762",
                "3 127.0.0.1:8763 127.0.0.1:9763"
            ]
        );
    }

    #[test]
    fn ports_above_65535_are_rejected() {
        assert_eq!(plan(3, LOCALHOST, 65533, 9761).expect("ports in range")[2].http.port(), 65535);
        assert!(matches!(plan(3, LOCALHOST, 65534, 9761), Err(PortError::TooHigh { flag: HTTP_FLAG, .. })));
        assert!(matches!(plan(3, LOCALHOST, 8761, 65535), Err(PortError::TooHigh { flag: PEER_FLAG, .. })));
    }

    #[test]
    fn http_and_peer_ports_do_not_overlap() {
        assert!(matches!(plan(3, LOCALHOST, 8761, 8763), Err(PortError::Overlap { .. })));
        assert!(matches!(plan(3, LOCALHOST, 8763, 8761), Err(PortError::Overlap { .. })));
        assert_eq!(plan(3, LOCALHOST, 8761, 8764).expect("ports in range").len(), 3);
    }

    #[test]
    fn port_in_use_error_names_the_flag() {
        let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = taken.local_addr().expect("an address");
        let plans = [NodePlan { id: 2, http: SocketAddr::from(([127, 0, 0, 1], 0)), peer: address }];
        let error = check_free(&plans).expect_err("taken").to_string();
        assert!(error.contains(&format!("peer port of node 2, {address}, is in use")), "{error}");
        assert!(error.contains("--peer-port"), "{error}");
    }

    /// Linux would reject the bind as well, so the cause shows which check found the server.
    #[test]
    fn server_on_the_wildcard_address_is_found_by_connecting() {
        let http = free_addr();
        let _eureka = TcpListener::bind((Ipv4Addr::UNSPECIFIED, http.port())).expect("a free port");
        let error = check_free(&[NodePlan { id: 1, http, peer: free_addr() }]).expect_err("taken");
        assert_eq!(
            error.to_string(),
            format!(
                "the HTTP port of node 1, {http}, is in use (a server accepts connections on {http}); \
                 free it or choose other ports with --http-port"
            )
        );
    }

    #[test]
    fn bound_port_without_a_listener_is_in_use() {
        let (http, peer) = (free_addr(), free_addr());
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.bind(http).expect("a free port");
        let error = check_free(&[NodePlan { id: 1, http, peer }]).expect_err("taken");
        assert!(matches!(error, PortError::InUse { address, .. } if address == http), "{error}");
    }

    #[test]
    fn listen_address_applies_only_to_http_ports() {
        let open = plan(2, parse_listen("0.0.0.0").expect("an address"), 8761, 9761).expect("ports in range");
        let formatted: Vec<_> =
            open.iter().map(|p| format!("{} {} {}", p.http, p.local_http_addr(), p.peer)).collect();
        assert_eq!(
            formatted,
            ["0.0.0.0:8761 127.0.0.1:8761 127.0.0.1:9761", "0.0.0.0:8762 127.0.0.1:8762 127.0.0.1:9762"]
        );
        let warning = exposure_warning(&open).expect("a warning");
        assert!(warning.contains("can reach 0.0.0.0:8761 or 0.0.0.0:8762 can"), "{warning}");
        assert_eq!(exposure_warning(&plan(2, LOCALHOST, 8761, 9761).expect("ports in range")), None);
    }

    #[test]
    fn listen_rejects_ports_and_host_names_with_a_hint() {
        for text in ["0.0.0.0:8761", "localhost", ""] {
            let error = parse_listen(text).expect_err("no IP address");
            assert!(error.contains("such as 0.0.0.0; use --http-port for the port"), "{error}");
        }
    }

    #[test]
    fn persistent_directory_is_locked_and_tied_to_its_layout() {
        let parent = tempfile::tempdir().expect("a directory");
        let path = parent.path().join("cluster");
        let held = ClusterDir::persistent(&path, 3, 9761).expect("free");
        assert_eq!(held.node_dir(2), path.join("node-2"));
        let error = ClusterDir::persistent(&path, 3, 9761).expect_err("held").to_string();
        assert!(error.contains("in use by process"), "{error}");
        held.close().expect("closed");

        for (nodes, peer_port) in [(5, 9761), (3, 9771)] {
            let error =
                ClusterDir::persistent(&path, nodes, peer_port).expect_err("another layout").to_string();
            assert!(error.contains("pass --nodes 3 --peer-port 9761, or"), "{error}");
        }
        ClusterDir::persistent(&path, 3, 9761).expect("the same layout");
    }

    #[test]
    fn invalid_node_directory_is_detected_before_startup() {
        let parent = tempfile::tempdir().expect("a directory");
        fs::write(parent.path().join("node-2"), "").expect("to write");
        let error = ClusterDir::persistent(parent.path(), 3, 9761).expect_err("no directory").to_string();
        assert!(error.starts_with("cannot write in ") && error.ends_with("node-2"), "{error}");
    }

    #[test]
    fn ephemeral_directory_is_removed_on_close() {
        let directory = ClusterDir::ephemeral().expect("a directory");
        let node = directory.node_dir(1);
        assert_eq!(node.parent().unwrap().metadata().unwrap().permissions().mode() & 0o077, 0);
        fs::create_dir(&node).expect("to create");
        directory.close().expect("removed");
        assert!(!node.parent().expect("a parent").exists());
    }
}
