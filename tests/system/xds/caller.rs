//! xDS clients that call the backends continuously and record the results.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rs_registry_testkit::{ChildProcess, Cluster, Connection, Request, free_addr};
use rustix::process::geteuid;

use super::manual;

const CALL_INTERVAL: Duration = Duration::from_millis(2);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// A call's start time in Unix microseconds and its result: the backend's name, or `failed: ...`.
#[derive(Debug, Clone)]
pub struct RecordedCall {
    pub start_us: i64,
    pub result: String,
}

impl RecordedCall {
    pub fn has_failed(&self) -> bool {
        self.result.starts_with("failed")
    }
}

pub struct Caller {
    pub name: &'static str,
    /// The listener address, if this is an Envoy.
    pub listen: Option<SocketAddr>,
    calls: Arc<Mutex<Vec<RecordedCall>>>,
    process: ChildProcess,
}

pub fn now_us() -> i64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).expect("system clock is before 1970");
    i64::try_from(since_epoch.as_micros()).expect("timestamp fits in i64")
}

impl Caller {
    pub fn python(cluster: &Cluster) -> Self {
        Self::grpc_client(cluster, "Python", Self::python_command(cluster), &bootstrap(cluster))
    }

    fn python_command(cluster: &Cluster) -> Command {
        let mut command = with_hosts(cluster, &installed("python/bin/python"));
        command.arg(source("python/client.py"));
        command
    }

    pub fn node(cluster: &Cluster) -> Self {
        let mut command = with_hosts(cluster, Path::new("node"));
        command.env("NODE_PATH", installed("node/node_modules")).arg(source("node/client.js"));
        Self::grpc_client(cluster, "Node", command, &bootstrap(cluster))
    }

    pub fn go(cluster: &Cluster) -> Self {
        let command = with_hosts(cluster, &installed("go/client"));
        Self::grpc_client(cluster, "Go", command, &bootstrap(cluster))
    }

    pub fn java(cluster: &Cluster) -> Self {
        let mut command = Command::new("java");
        let (jar, libraries) = (installed("java/client.jar"), installed("java/lib"));
        let class_path = format!("{}:{}/*", jar.display(), libraries.display());
        command
            .arg("-XX:TieredStopAtLevel=1")
            .arg(format!("-Djdk.net.hosts.file={}", hosts(cluster).display()));
        command.args(["-cp", &class_path, "Client"]);
        Self::grpc_client(cluster, "Java", command, &bootstrap(cluster))
    }

    /// Starts gRPC clients that use TLS and a token. The Java and Node.js libraries do not support this yet.
    pub fn with_token(cluster: &Cluster, ca: &Path, token: &Path) -> [Self; 2] {
        let file = cluster.scratch("secured.json");
        fs::write(&file, manual::secured_bootstrap(cluster, ca, token)).expect("failed to write bootstrap");
        let clients =
            [("Python", Self::python_command(cluster)), ("Go", with_hosts(cluster, &installed("go/client")))];
        clients.map(|(name, mut command)| {
            command.env("GRPC_EXPERIMENTAL_XDS_BOOTSTRAP_CALL_CREDS", "true");
            Self::grpc_client(cluster, name, command, &file)
        })
    }

    /// Starts a gRPC client process that prints one line per call.
    fn grpc_client(cluster: &Cluster, name: &'static str, mut command: Command, bootstrap: &Path) -> Self {
        command.env("GRPC_XDS_BOOTSTRAP", bootstrap).stdout(Stdio::piped());
        let mut caller = Self::start(cluster, name, command);
        let (output, calls) =
            (caller.process.child.stdout.take().expect("piped stdout"), caller.calls.clone());
        thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                let fields: Vec<&str> = line.splitn(3, ' ').collect();
                // A killed process may leave its last line truncated.
                let [start, _end, result] = fields[..] else { break };
                let start_us = start.parse().expect("invalid timestamp");
                record(&calls, RecordedCall { start_us, result: result.to_owned() });
            }
        });
        caller
    }

    pub fn envoy(cluster: &Cluster, name: &'static str, use_delta_xds: bool) -> Self {
        let listen = free_addr();
        let config = manual::envoy(cluster, listen, use_delta_xds);
        Self::envoy_with(cluster, name, &config, listen)
    }

    /// Starts an Envoy that does not use the registry as its ADS server.
    pub fn envoy_without_ads(cluster: &Cluster) -> Self {
        let listen = free_addr();
        Self::envoy_with(cluster, "Envoy apart", &manual::envoy_without_ads(cluster, listen), listen)
    }

    /// Starts an Envoy that trusts the CA in `ca` and authenticates with `token`.
    pub fn secured_envoy(cluster: &Cluster, ca: &Path, token: &str) -> Self {
        let listen = free_addr();
        let config = manual::secured_envoy(cluster, listen, ca, token);
        Self::envoy_with(cluster, "Envoy", &config, listen)
    }

    /// Starts two Envoys that verify instances with the CAs in `ca`. One names the file in its node metadata, and the
    /// other has it as its system bundle.
    pub fn envoys_with_upstream_ca(cluster: &Cluster, ca: &Path) -> [Self; 2] {
        let first = free_addr();
        let second = free_addr();
        let command = with_file(ca, "/etc/ssl/certs/ca-certificates.crt", &installed("envoy"));
        [
            Self::envoy_with(
                cluster,
                "Envoy with a CA",
                &manual::envoy_with_upstream_ca(cluster, first, ca),
                first,
            ),
            Self::run_envoy(
                cluster,
                "Envoy with a bundle",
                command,
                &manual::envoy(cluster, second, false),
                second,
            ),
        ]
    }

    fn envoy_with(cluster: &Cluster, name: &'static str, text: &str, listen: SocketAddr) -> Self {
        Self::run_envoy(cluster, name, Command::new(installed("envoy")), text, listen)
    }

    /// Starts an Envoy with the given configuration and sends it HTTP requests continuously.
    fn run_envoy(
        cluster: &Cluster,
        name: &'static str,
        mut command: Command,
        text: &str,
        listen: SocketAddr,
    ) -> Self {
        let config = cluster.scratch(&format!("{name}.yaml"));
        fs::write(&config, text).expect("failed to write the Envoy config");
        command.arg("-c").arg(&config).args(["--disable-hot-restart", "--concurrency", "1", "-l", "warning"]);
        let mut caller = Self::start(cluster, name, command);
        caller.listen = Some(listen);
        let (calls, request) = (caller.calls.clone(), Request::get("/orders/1"));
        thread::spawn(move || {
            // Envoy opens its listener only after it has received its clusters.
            let mut connection = None;
            loop {
                let start_us = now_us();
                let Some(result) = call(&mut connection, &request, listen) else {
                    thread::sleep(10 * CALL_INTERVAL);
                    continue;
                };
                record(&calls, RecordedCall { start_us, result });
                thread::sleep(CALL_INTERVAL);
            }
        });
        caller
    }

    fn start(cluster: &Cluster, name: &'static str, mut command: Command) -> Self {
        let log_file = cluster.scratch(&format!("{name}.log"));
        let log = File::create(&log_file).expect("failed to create the log file");
        let child = command.stdin(Stdio::null()).stderr(log).spawn();
        let child = child.unwrap_or_else(|error| panic!("cannot start {command:?}: {error}"));
        Self { name, listen: None, calls: Arc::default(), process: ChildProcess { child, log_file } }
    }

    /// Returns the calls that started at or after `start_us`.
    pub fn calls_since(&self, start_us: i64) -> Vec<RecordedCall> {
        let calls = self.calls.lock().unwrap_or_else(PoisonError::into_inner);
        let first = calls.partition_point(|call| call.start_us < start_us);
        calls[first..].to_vec()
    }
}

/// Runs a Python script with these arguments and returns its stdout.
pub fn run_python(cluster: &Cluster, script: &str, arguments: &[String]) -> String {
    let mut command = with_hosts(cluster, &installed("python/bin/python"));
    command.arg(source(script)).args(arguments).env("GRPC_XDS_BOOTSTRAP", bootstrap(cluster));
    let output = command.output().expect("failed to run Python");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("text")
}

/// Writes the gRPC xDS bootstrap file and returns its path.
fn bootstrap(cluster: &Cluster) -> PathBuf {
    let file = cluster.scratch("bootstrap.json");
    fs::write(&file, manual::bootstrap(cluster)).expect("failed to write the bootstrap file");
    file
}

/// Returns a command that runs `binary` in a mount namespace with a private `/etc/hosts`.
fn with_hosts(cluster: &Cluster, binary: &Path) -> Command {
    with_file(&hosts(cluster), "/etc/hosts", binary)
}

/// Returns a command that runs `binary` in a mount namespace in which `file` replaces `target`.
fn with_file(file: &Path, target: &str, binary: &Path) -> Command {
    let mut command = Command::new("unshare");
    if !geteuid().is_root() {
        command.arg("--map-root-user");
    }
    command.args(["--mount", "sh", "-c"]);
    command.arg(format!("mount --bind \"$0\" {target} && exec \"$@\"")).arg(file).arg(binary);
    command
}

/// Writes a hosts file that maps one DNS name to the addresses of all nodes.
fn hosts(cluster: &Cluster) -> PathBuf {
    let hosts = cluster.scratch("hosts");
    let lines = cluster.addrs().into_iter().map(|addr| format!("{} {}\n", addr.ip(), manual::DNS_NAME));
    fs::write(&hosts, lines.collect::<String>()).expect("failed to write the hosts file");
    hosts
}

fn record(calls: &Mutex<Vec<RecordedCall>>, call: RecordedCall) {
    calls.lock().unwrap_or_else(PoisonError::into_inner).push(call);
}

/// Makes one call over a persistent connection. Returns `None` if it cannot connect.
fn call(connection: &mut Option<Connection>, request: &Request, addr: SocketAddr) -> Option<String> {
    if connection.is_none() {
        *connection = Connection::open(addr, CALL_TIMEOUT).ok();
    }
    let open = connection.as_mut()?;
    let result = open.send(&request.bytes(addr)).and_then(|()| open.receive("GET"));
    Some(match result {
        Ok(response) if response.status == 200 => response.text(),
        Ok(response) => format!("failed: {} {}", response.status, response.text()),
        Err(error) => {
            *connection = None;
            format!("failed: {error}")
        }
    })
}

/// Returns the path of a file in `tests/system/xds`.
fn source(name: &str) -> PathBuf {
    rs_registry_testkit::repository_root().join("tests/system/xds").join(name)
}

/// Returns the path of an artifact that `run.sh` installs.
fn installed(name: &str) -> PathBuf {
    let path = rs_registry_testkit::repository_root().join("target/xds").join(name);
    assert!(path.exists(), "{} is missing; run tests/system/xds/run.sh", path.display());
    path
}
