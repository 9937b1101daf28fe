//! Runs `rs-registry dev` on free ports.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::liveness::Liveness;
use crate::node::{THREADS_VARIABLE, worker_threads};
use crate::safety::{self, ServerUnderTest};
use crate::{Credentials, Request, SERVER, TestDir, free_addr, until};

const NODES: u16 = 3;
const LOG_FILE: &str = "dev.log";
const START_TIMEOUT: Duration = Duration::from_secs(60);

pub struct DevCluster {
    process: Child,
    pub first_port: u16,
    /// The example commands printed at startup.
    pub commands: Vec<String>,
    /// The lines printed after the banner.
    pub output: mpsc::Receiver<String>,
    /// Holds only the log: `dev` deletes the data when it exits.
    dir: TestDir,
}

impl DevCluster {
    /// `mode` is `--ephemeral` or `--demo`.
    pub fn start(mode: &str) -> Self {
        let first_port = free_ports(2 * NODES);
        let ports = [first_port, first_port + NODES].map(|port| port.to_string());
        let mut process = Command::new(&*SERVER)
            .args(["dev", mode, "--http-port", &ports[0], "--peer-port", &ports[1]])
            .arg("--probe-networks=127.0.0.0/8")
            .env(THREADS_VARIABLE, worker_threads().to_string())
            .stdout(Stdio::piped())
            .spawn()
            .expect("spawn dev");
        let output = BufReader::new(process.stdout.take().expect("piped stdout"));
        let (send, lines) = mpsc::channel();
        let dir = TestDir::temporary();
        let mut log = File::create(dir.path().join(LOG_FILE)).expect("create the log file");
        // Drain stdout until EOF so the nodes never block on a full pipe.
        thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                let _ = writeln!(log, "{line}");
                let _ = send.send(line);
            }
        });
        let deadline = Instant::now() + START_TIMEOUT;
        let next = || lines.recv_timeout(deadline.saturating_duration_since(Instant::now()));
        let banner: Vec<String> =
            std::iter::from_fn(|| next().ok()).take_while(|line| !line.starts_with("Dashboard: ")).collect();
        // Each command follows a comment, as do the Spring properties.
        let examples =
            banner.windows(2).filter(|pair| pair[0].starts_with("# ") && !pair[0].starts_with("# Spring"));
        let commands = examples.map(|pair| pair[1].clone()).collect();
        let cluster = Self { process, first_port, commands, output: lines, dir };
        assert!(cluster.commands.len() >= 2, "no example commands: {banner:#?}");
        cluster
    }

    /// Waits until all nodes have applied the same entries. The example commands write and read at different nodes.
    pub fn wait_converged(&self) {
        until("all nodes have applied the same log", || {
            let statuses = self.addrs().map(|addr| Request::get("/api/cluster").expect(addr).value());
            let indexes: BTreeSet<_> = statuses.map(|status| status["applied_index"].as_u64()).collect();
            if indexes.len() == 1 { Ok(()) } else { Err(format!("{indexes:?}")) }
        });
    }

    pub fn addrs(&self) -> impl Iterator<Item = SocketAddr> {
        (self.first_port..self.first_port + NODES).map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)))
    }
}

impl Drop for DevCluster {
    fn drop(&mut self) {
        let servers: Vec<_> =
            self.addrs().map(|addr| ServerUnderTest { addr, credentials: Credentials::default() }).collect();
        safety::check_servers(&servers);
        safety::check_log(&self.dir.path().join(LOG_FILE));
        let checks: Vec<Liveness> = self
            .addrs()
            .map(|addr| Liveness::check(self.process.id(), addr, &Credentials::default()))
            .collect();
        let _ = kill_process(Pid::from_child(&self.process), Signal::INT);
        let _ = self.process.wait();
        checks.into_iter().for_each(Liveness::assert);
    }
}

/// Returns the first of `count` consecutive free ports.
fn free_ports(count: u16) -> u16 {
    let mut consecutive: Vec<u16> = Vec::new();
    while consecutive.len() < count.into() {
        let port = free_addr().port();
        if consecutive.last().is_some_and(|last| last + 1 != port) {
            consecutive.clear();
        }
        consecutive.push(port);
    }
    consecutive[0]
}
