//! Runs Spring Cloud's Eureka server in a JVM.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use rs_registry_testkit::{Request, until_within};
use rustix::process::{Pid, Signal, kill_process};

/// The application name under which Eureka servers register themselves.
pub const APP: &str = "EUREKA";

/// Generous, because the machine may be busy.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(300);
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
const LOG_TAIL_LINES: usize = 60;

/// A Eureka server process. Killed on drop; the tail of its log is printed if the test failed.
pub struct EurekaServer {
    pub addr: SocketAddr,
    /// URLs of the peers that it replicates to and copies the registry from at startup.
    peers: Vec<String>,
    /// Extra command-line arguments.
    pub extra_args: Vec<String>,
    log_file: PathBuf,
    child: Option<Child>,
}

impl EurekaServer {
    /// Creates a server without starting it.
    pub fn new(addr: SocketAddr, peers: Vec<String>, log_file: PathBuf) -> Self {
        Self { addr, peers, extra_args: Vec::new(), log_file, child: None }
    }

    /// Starts the process and waits until it is ready.
    pub fn start(&mut self) {
        let log = File::options().create(true).append(true).open(&self.log_file);
        let log = log.unwrap_or_else(|error| panic!("{}: {error}", self.log_file.display()));
        let stderr_log =
            log.try_clone().unwrap_or_else(|error| panic!("failed to duplicate the log handle: {error}"));
        let child = self.command().stdin(Stdio::null()).stdout(log).stderr(stderr_log).spawn();
        self.child = Some(child.unwrap_or_else(|error| panic!("cannot start java: {error}")));
        let addr = self.addr;
        until_within(STARTUP_TIMEOUT, &format!("the Eureka server at {addr} is ready"), || {
            if let Some(Ok(Some(status))) = self.child.as_mut().map(Child::try_wait) {
                panic!("the Eureka server at {addr} exited with {status} before it was ready");
            }
            match Request::get("/eureka/apps").send(addr) {
                Ok(response) if response.status == 200 => Ok(()),
                Ok(response) => Err(response.status.to_string()),
                Err(error) => Err(error.to_string()),
            }
        });
    }

    /// Sends SIGKILL.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // Fails only if the process has already exited.
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub fn terminate(&mut self) {
        let mut child = self.child.take().unwrap_or_else(|| panic!("Eureka at {} is not running", self.addr));
        kill_process(Pid::from_child(&child), Signal::TERM)
            .unwrap_or_else(|error| panic!("failed to send SIGTERM to Eureka at {}: {error}", self.addr));
        until_within(STOP_TIMEOUT, &format!("the Eureka server at {} exits", self.addr), || {
            match child.try_wait() {
                Ok(Some(_)) => Ok(()),
                Ok(None) => Err("still running".to_owned()),
                Err(error) => panic!("failed to wait for the Eureka server at {}: {error}", self.addr),
            }
        });
    }

    fn command(&self) -> Command {
        let application = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/migration/server/application");
        let jar = application.join("server.jar");
        assert!(jar.exists(), "{} is missing; run tests/migration/run.sh", jar.display());
        let mut command = Command::new("java");
        command.args(["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]);
        command.args(["-Xlog:disable", "-Xlog:all=warning:stderr"]);
        command.arg(format!("-XX:SharedArchiveFile={}", application.join("classes.jsa").display()));
        command.arg("-jar").arg(jar);
        command.arg(format!("--server.address={}", self.addr.ip()));
        command.arg(format!("--server.port={}", self.addr.port()));
        command.arg(format!("--eureka.client.service-url.defaultZone={}", self.peers.join(",")));
        command.args(&self.extra_args);
        command
    }
}

impl Drop for EurekaServer {
    fn drop(&mut self) {
        self.kill();
        if thread::panicking() {
            let log = fs::read_to_string(&self.log_file).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("--- the Eureka server at {}: last of {} lines", self.addr, lines.len());
            for line in &lines[lines.len().saturating_sub(LOG_TAIL_LINES)..] {
                eprintln!("{line}");
            }
        }
    }
}
