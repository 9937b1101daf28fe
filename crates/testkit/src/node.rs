//! A single server process.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use rustix::io::retry_on_intr;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use serde::Deserialize;
use serde_json::Value;

use crate::http::{Credentials, Request};
use crate::liveness::Liveness;
use crate::probes::assert_probes_are_confined;
use crate::process::{
    ChildProcess, POLL_INTERVAL, env_value, print_log_tail, spawn_logged, until, wait_for_log_writer,
};
use crate::safety::{self, ServerUnderTest};

/// Path of the server binary: `NODE_BINARY`, or else the one that Cargo built for this test. Any other could be stale.
pub static SERVER: LazyLock<String> = LazyLock::new(|| {
    let path = env::var("NODE_BINARY").or_else(|_| env::var("CARGO_BIN_EXE_rs-registry"));
    path.expect("no server was built for this test; use the suite's run.sh, or set NODE_BINARY")
});
/// Path of the [`NodeBinary::Released`] binary.
pub static RELEASED: LazyLock<String> =
    LazyLock::new(|| env::var("RELEASED_BINARY").expect("tests/upgrade/run.sh sets RELEASED_BINARY"));
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
pub(crate) const THREADS_VARIABLE: &str = "RS_REGISTRY_THREADS";

/// The worker threads of a test server. Its own default depends on the machine, and one worker hides most races.
pub fn worker_threads() -> usize {
    env_value("TEST_WORKERS").unwrap_or(4)
}

/// The binary that a node runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeBinary {
    Current,
    /// The previous release, which `tests/upgrade/run.sh` builds.
    Released,
    /// A stand-in for a future version with a newer storage format. This is the `tests/white_box` executable
    /// running `next_version::next_version_entry_point`, which reads its command line from `NEXT_VERSION_ARGS`.
    Next,
}

/// The Raft and write timeouts of a test node. Its flags and environment take precedence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Timers {
    /// Long enough that a busy machine neither deposes a leader nor fails a write.
    Generous,
    /// The server's defaults, for a test that is about them.
    Production,
}

impl Default for Timers {
    /// Generous, unless `TEST_TIMERS=production` is set, as it is for the suites that inject faults or run real clients.
    fn default() -> Self {
        match env::var("TEST_TIMERS").as_deref() {
            Ok("production") => Self::Production,
            Ok("generous") | Err(_) => Self::Generous,
            Ok(other) => panic!("invalid TEST_TIMERS={other}: use generous or production"),
        }
    }
}

impl Timers {
    fn variables(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Generous => &[
                ("RS_REGISTRY_HEARTBEAT_INTERVAL_MS", "200"),
                ("RS_REGISTRY_ELECTION_TIMEOUT_MIN_MS", "1000"),
                ("RS_REGISTRY_ELECTION_TIMEOUT_MAX_MS", "2000"),
                ("RS_REGISTRY_WRITE_TIMEOUT_MS", "5000"),
            ],
            Self::Production => &[],
        }
    }
}

/// A node's configuration, reused across restarts.
#[derive(Debug, Clone)]
pub struct NodeSpec {
    pub id: u64,
    pub http: SocketAddr,
    pub peer: SocketAddr,
    pub data_dir: PathBuf,
    pub log_file: PathBuf,
    /// `ID=PEER,…` of every node.
    pub initial_cluster: String,
    pub extra_flags: Vec<String>,
    pub environment: Vec<(String, String)>,
    pub timers: Timers,
    /// Worker threads, or `None` for the server's default.
    pub threads: Option<usize>,
    /// Whether the test fails if the node hangs. Disable it only while the test itself keeps the node from responding.
    pub checks_liveness: bool,
    /// A command prefix that execs the server, such as `ip netns exec NAME`.
    pub wrapper: Vec<String>,
    pub binary: NodeBinary,
    /// The credentials that the harness uses for its own requests to this node.
    pub credentials: Credentials,
}

impl NodeSpec {
    /// Uses the server's own defaults, and adds no request to a fault that is being timed.
    pub fn configure_for_benchmark(&mut self) {
        self.timers = Timers::Production;
        self.threads = None;
        self.checks_liveness = false;
    }

    /// Builds the server command. `RS_REGISTRY_*` and `RUST_LOG` are not inherited from the test.
    pub fn command(&self) -> Command {
        let mut command = match self.binary {
            NodeBinary::Current | NodeBinary::Released => {
                let server = if self.binary == NodeBinary::Released { &RELEASED } else { &SERVER };
                let mut argv = self.wrapper.iter().map(String::as_str).chain([server.as_str()]);
                let mut command = Command::new(argv.next().unwrap_or(server));
                command.args(argv).args(self.arguments());
                command
            }
            NodeBinary::Next => {
                let test_exe = env::current_exe()
                    .unwrap_or_else(|error| panic!("cannot find the test executable: {error}"));
                let argv: Vec<String> = [SERVER.clone()].into_iter().chain(self.arguments()).collect();
                let mut command = Command::new(test_exe);
                command
                    .args(["--exact", "next_version::next_version_entry_point", "--ignored", "--nocapture"])
                    .env("NEXT_VERSION_ARGS", Value::from(argv).to_string());
                command
            }
        };
        for (name, _) in env::vars_os() {
            if name == "RUST_LOG" || name.to_string_lossy().starts_with("RS_REGISTRY_") {
                command.env_remove(name);
            }
        }
        // A debug build under load can exceed the default timeout, which is tuned to Eureka's short one.
        command.env("RS_REGISTRY_REPLICATION_TIMEOUT_MS", "15000");
        command.envs(self.timers.variables().iter().copied());
        // Otherwise, every test with one node would begin by waiting for a cluster that it may have grown into.
        if !self.initial_cluster.contains(',') {
            command.env("RS_REGISTRY_BOOTSTRAP_REQUIRES_ALL", "false");
        }
        if let Some(threads) = self.threads {
            command.env(THREADS_VARIABLE, threads.to_string());
        }
        command.envs(self.environment.iter().map(|(name, value)| (name, value))).stdin(Stdio::null());
        assert_probes_are_confined(&command);
        command
    }

    pub fn arguments(&self) -> Vec<String> {
        let data_dir = self.data_dir.to_string_lossy().into_owned();
        let settings = [
            ("--node-id", self.id.to_string()),
            ("--data-dir", data_dir),
            ("--http-addr", self.http.to_string()),
            ("--peer-addr", self.peer.to_string()),
            ("--initial-cluster", self.initial_cluster.clone()),
        ];
        let settings = settings.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]);
        ["serve".to_owned()].into_iter().chain(settings).chain(self.extra_flags.iter().cloned()).collect()
    }
}

/// The fields of `/api/cluster` that tests use.
#[derive(Debug, Clone, Deserialize)]
pub struct ClusterView {
    pub node_id: u64,
    pub role: String,
    pub leader_id: Option<u64>,
    pub term: u64,
    pub format: Option<u32>,
    pub last_log_index: Option<u64>,
    pub applied_index: Option<u64>,
    pub snapshot_index: Option<u64>,
    pub purged_index: Option<u64>,
    pub state_hash: Value,
    pub nodes: BTreeMap<String, Value>,
}

impl ClusterView {
    pub fn is_leader(&self) -> bool {
        self.role == "leader" && self.leader_id == Some(self.node_id)
    }
}

/// A server process. Dropping it kills the process and, if the test failed, prints the tail of its log.
///
/// Pausing, stopping or dropping a node fails the test if the node hangs.
pub struct Node {
    pub spec: NodeSpec,
    child: Option<Child>,
    is_paused: AtomicBool,
}

impl Node {
    /// Creates a node without starting it.
    pub fn new(spec: NodeSpec) -> Self {
        Self { spec, child: None, is_paused: AtomicBool::new(false) }
    }

    /// Starts the process without waiting for readiness.
    pub fn spawn(spec: NodeSpec) -> Self {
        let mut node = Self::new(spec);
        node.start();
        node
    }

    /// Starts the process, reusing any existing data directory.
    pub fn start(&mut self) {
        assert!(self.child.is_none(), "node {} is already running", self.spec.id);
        let child = spawn_logged(&mut self.spec.command(), &self.spec.log_file);
        self.child = Some(child.unwrap_or_else(|error| panic!("cannot start the server: {error}")));
    }

    /// Like [`Node::start`], with stderr redirected instead of appended to the log file.
    pub fn start_with_stderr(&mut self, stderr: impl Into<Stdio>) {
        assert!(self.child.is_none(), "node {} is already running", self.spec.id);
        let child = self.spec.command().stdout(Stdio::null()).stderr(stderr).spawn();
        self.child = Some(child.unwrap_or_else(|error| panic!("cannot start the server: {error}")));
    }

    pub fn restart(&mut self) {
        self.kill();
        self.start();
        self.wait_ready();
    }

    /// Waits until `/readyz` returns 200.
    pub fn wait_ready(&mut self) {
        let id = self.spec.id;
        until(&format!("node {id} is ready"), || {
            if let Some(status) = self.exited() {
                panic!("node {id} exited with {status} before becoming ready");
            }
            match Request::get("/readyz").with(&self.spec.credentials).send(self.spec.http) {
                Ok(response) if response.status == 200 => Ok(()),
                Ok(response) => Err(format!("/readyz returned {}", response.status)),
                Err(error) => Err(error.to_string()),
            }
        });
    }

    /// Waits until `/readyz` returns 503 with `reason` in its body.
    pub fn wait_unready(&self, reason: &str) {
        until(&format!("node {} reports {reason:?}", self.spec.id), || {
            let ready = Request::get("/readyz").send(self.spec.http).map_err(|error| error.to_string())?;
            let text = ready.text();
            (ready.status == 503 && text.contains(reason)).then_some(()).ok_or(text)
        });
    }

    pub fn wait_for_log(&self, text: &str) {
        until(&format!("node {} logs {text:?}", self.spec.id), || {
            self.log().contains(text).then_some(()).ok_or_else(|| "not logged yet".to_owned())
        });
    }

    /// Stops the node gracefully and restarts it with another binary, as in a rolling upgrade.
    pub fn restart_with(&mut self, binary: NodeBinary) {
        let status = self.terminate();
        assert!(status.success(), "{status}: {}", self.log());
        self.spec.binary = binary;
        self.start();
        self.wait_ready();
    }

    /// Panics if the process is not running.
    pub fn pid(&self) -> u32 {
        self.child.as_ref().unwrap_or_else(|| panic!("node {} is not running", self.spec.id)).id()
    }

    pub fn is_running(&mut self) -> bool {
        self.child.is_some() && self.exited().is_none()
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill(&mut self) {
        // Another process may have the address of one that has exited.
        let liveness = if self.is_running() { self.liveness() } else { Liveness::default() };
        self.kill_unchecked();
        liveness.assert();
    }

    /// Requests `/livez`, unless the test has stopped or impaired the node.
    pub(crate) fn liveness(&self) -> Liveness {
        let must_respond = self.spec.checks_liveness && !self.is_paused.load(Ordering::Relaxed);
        match &self.child {
            Some(child) if must_respond => {
                Liveness::check(child.id(), self.spec.http, &self.spec.credentials)
            }
            _ => Liveness::default(),
        }
    }

    pub(crate) fn kill_unchecked(&mut self) {
        self.is_paused.store(false, Ordering::Relaxed);
        if let Some(mut child) = self.child.take() {
            // An error means that the process has already exited.
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Sends SIGTERM and waits for the process to exit.
    /// Panics if the process is still running after ten seconds.
    pub fn terminate(&mut self) -> ExitStatus {
        self.liveness().assert();
        self.signal(Signal::TERM);
        let deadline = Instant::now() + STOP_TIMEOUT;
        while Instant::now() < deadline {
            if let Some(status) = self.exited() {
                self.child = None;
                return status;
            }
            thread::sleep(POLL_INTERVAL);
        }
        let hang = format!("node {} is still running {STOP_TIMEOUT:?} after SIGTERM", self.spec.id);
        safety::report(&hang);
        panic!("{hang}");
    }

    /// Sends SIGSTOP, which freezes the process but leaves its sockets open.
    pub fn pause(&self) {
        self.liveness().assert();
        self.is_paused.store(true, Ordering::Relaxed);
        self.signal(Signal::STOP);
        self.wait_until_frozen();
    }

    /// One thread receives SIGSTOP and then stops the others. Until it is scheduled, the workers still serve requests.
    pub fn wait_until_frozen(&self) {
        let pid = Pid::from_child(self.child.as_ref().expect("the node is running"));
        let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        retry_on_intr(|| waitid(WaitId::Pid(pid), options)).expect("wait for the node to stop");
    }

    /// Sends SIGCONT.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
        self.is_paused.store(false, Ordering::Relaxed);
    }

    pub fn view(&self) -> Result<ClusterView, String> {
        let request = Request::get("/api/cluster").with(&self.spec.credentials);
        let response = request.send(self.spec.http).map_err(|error| error.to_string())?;
        if response.status != 200 {
            return Err(format!("/api/cluster returned {}", response.status));
        }
        let text = response.text();
        serde_json::from_str(&text).map_err(|error| format!("{error} in {text}"))
    }

    /// Everything that the process wrote to stdout and stderr, including earlier runs. On Linux, this
    /// includes lines that were still queued when it was called.
    pub fn log(&self) -> String {
        if let Some(child) = &self.child {
            wait_for_log_writer(child.id());
        }
        fs::read_to_string(&self.spec.log_file).unwrap_or_default()
    }

    /// Returns the exit status if the process has exited.
    pub fn exited(&mut self) -> Option<ExitStatus> {
        let child = self.child.as_mut()?;
        child.try_wait().unwrap_or_else(|error| panic!("waiting for node {}: {error}", self.spec.id))
    }

    /// Sends a signal immediately, without a liveness check.
    pub fn signal(&self, signal: Signal) {
        let child = self.child.as_ref().unwrap_or_else(|| panic!("node {} is not running", self.spec.id));
        kill_process(Pid::from_child(child), signal)
            .unwrap_or_else(|error| panic!("{signal:?} to node {}: {error}", self.spec.id));
    }

    pub(crate) fn server_under_test(&self) -> ServerUnderTest {
        ServerUnderTest { addr: self.spec.http, credentials: self.spec.credentials.clone() }
    }

    /// Prints whether the node crashed, was stopped by the test, or is still running.
    fn print_process_state(&mut self) {
        let state = match self.child.as_mut().map(Child::try_wait) {
            None => "stopped by the test".to_owned(),
            Some(Ok(None)) => "still running".to_owned(),
            Some(Ok(Some(status))) => format!("exited unexpectedly with {status}"),
            Some(Err(error)) => format!("status unknown: {error}"),
        };
        eprintln!("--- node {}: {state}", self.spec.id);
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if thread::panicking() {
            self.print_process_state();
            print_log_tail(&self.spec.log_file);
        }
        // For a node outside a `Cluster`, which would have taken its writes.
        safety::check_servers(&[self.server_under_test()]);
        safety::check_log(&self.spec.log_file);
        self.kill();
    }
}

/// A server whose command line the test builds itself. It has the worker threads and the liveness check of a [`Node`].
pub struct ServerProcess {
    pub process: ChildProcess,
    http: SocketAddr,
}

impl ServerProcess {
    pub fn spawn(command: &mut Command, http: SocketAddr, log_file: PathBuf) -> Self {
        command.env(THREADS_VARIABLE, worker_threads().to_string());
        let process = ChildProcess::spawn(command, log_file);
        Self { process: process.unwrap_or_else(|error| panic!("cannot start the server: {error}")), http }
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        safety::check_servers(&[ServerUnderTest { addr: self.http, credentials: Credentials::default() }]);
        safety::check_log(&self.process.log_file);
        let child = &mut self.process.child;
        if let Ok(None) = child.try_wait() {
            Liveness::check(child.id(), self.http, &Credentials::default()).assert();
        }
    }
}
