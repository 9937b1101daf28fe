//! Runs Spring Cloud's Eureka server in a JVM.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use rs_registry_testkit::{ChildProcess, Request, until_within};
use rustix::process::{Pid, Signal, kill_process};

use super::environment::poll_slowly_until;

/// The application name under which Eureka servers register themselves.
pub const APP: &str = "EUREKA";

/// Generous, because the machine may be busy.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(300);
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// A Eureka server process. Killed on drop; the tail of its log is printed if the test failed.
pub struct EurekaServer {
    pub addr: SocketAddr,
    /// URLs of the peers that it replicates to and copies the registry from at startup.
    peers: Vec<String>,
    /// Extra command-line arguments.
    pub extra_args: Vec<String>,
    log_file: PathBuf,
    process: Option<ChildProcess>,
}

impl EurekaServer {
    /// Creates a server without starting it.
    pub fn new(addr: SocketAddr, peers: Vec<String>, log_file: PathBuf) -> Self {
        Self { addr, peers, extra_args: Vec::new(), log_file, process: None }
    }

    /// Creates the only server of an installation. As by default, it registers with itself, and its response
    /// cache outlasts a client's fetch interval.
    pub fn standalone(addr: SocketAddr, log_file: PathBuf) -> Self {
        let mut server = Self::new(addr, vec![service_url(addr)], log_file);
        server.extra_args.push("--eureka.server.response-cache-update-interval-ms=2000".to_owned());
        server
    }

    /// Starts the process and waits until it is ready.
    pub fn start(&mut self) {
        let mut process =
            ChildProcess::spawn(&mut self.command(), self.log_file.clone()).expect("start java");
        process.wait_ready(self.addr, "/eureka/apps", STARTUP_TIMEOUT).expect("start the Eureka server");
        self.process = Some(process);
    }

    /// Waits until the server's registry lists the server itself as `UP`.
    pub fn wait_for_own_registration(&self) {
        poll_slowly_until("the Eureka server lists itself", || {
            let response = Request::get("/eureka/apps").accept_json().expect(self.addr).value();
            let mut apps = response["applications"]["application"].as_array().into_iter().flatten();
            let is_listed = apps.any(|app| app["name"] == APP && app["instance"][0]["status"] == "UP");
            is_listed.then_some(()).ok_or_else(|| response.to_string())
        });
    }

    /// Sends SIGKILL.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub fn terminate(&mut self) {
        let mut process =
            self.process.take().unwrap_or_else(|| panic!("Eureka at {} is not running", self.addr));
        kill_process(Pid::from_child(&process.child), Signal::TERM)
            .unwrap_or_else(|error| panic!("failed to send SIGTERM to Eureka at {}: {error}", self.addr));
        until_within(STOP_TIMEOUT, &format!("the Eureka server at {} exits", self.addr), || {
            match process.child.try_wait() {
                Ok(Some(_)) => Ok(()),
                Ok(None) => Err("still running".to_owned()),
                Err(error) => panic!("failed to wait for the Eureka server at {}: {error}", self.addr),
            }
        });
    }

    fn command(&self) -> Command {
        let application = rs_registry_testkit::repository_root().join("target/migration/server/application");
        let jar = application.join("server.jar");
        assert!(jar.exists(), "{} is missing; run tests/system/migration/run.sh", jar.display());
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

pub fn service_url(addr: SocketAddr) -> String {
    format!("http://{addr}/eureka/")
}
