//! Runs clients as in production against three rs-registry nodes and three Spring Cloud Eureka servers: TLS, one
//! connection per client, a 2 s timeout and failover. rs-registry also authenticates each request.
//!
//! A run lasts five client intervals. All clients start in the first one, and a server (the leader) is killed after
//! the second. The servers share one core, and the clients use another. The overload run adds busy loops to the
//! servers' core. Requires Linux, `taskset`, JDK 25 and Maven.
//!
//! - `PRODUCTION_CLIENTS`: number of clients (default 7,000). The open file limit must be higher.
//! - `PRODUCTION_INTERVAL_SECS`: renewal and fetch interval (default 10).
//! - `PRODUCTION_BUSY_LOOPS`: busy loops in each run (default `0,3`). Three leave three nodes half of the core.
//! - `PRODUCTION_SERVERS`: a subset of `ours,spring`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context, anyhow, bail, ensure};
use rs_registry_testkit::test_ca::{CertFiles, TestCa, tls_client_config};
use rs_registry_testkit::users::{PASSWORD, enable_auth, write_auth_file};
use rs_registry_testkit::{ChildProcess, Cluster, Credentials, cpu_time};

use super::spring::Spring;
use crate::common::{LoadCommand, LoadResult, OutputDir, env_list, env_number, max_rss_mib, pids};

const CLIENT_CPU: &str = "0";
const SERVER_CPU: &str = "1";
const INTERVALS: u32 = 5;

/// The certificate that all servers present.
pub struct Tls {
    pub ca_file: PathBuf,
    pub files: CertFiles,
    pub credentials: Credentials,
}

struct Run<'a> {
    output: &'a OutputDir,
    tls: &'a Tls,
    clients: u32,
    interval_secs: u32,
    busy_loops: usize,
}

pub fn run() -> anyhow::Result<()> {
    let output = OutputDir::new("production")?;
    let ca = TestCa::new();
    let tls = Tls {
        ca_file: output.path().join("ca.pem"),
        files: CertFiles::issue(&ca, output.path(), "server"),
        credentials: Credentials { tls: Some(tls_client_config(&ca)), authorization: None },
    };
    fs::write(&tls.ca_file, ca.pem())?;
    let clients = env_number("PRODUCTION_CLIENTS", 7000)?;
    let interval_secs = env_number("PRODUCTION_INTERVAL_SECS", 10)?;
    let servers = env_list("PRODUCTION_SERVERS", str::parse::<String>)?;
    for server in servers.unwrap_or_else(|| ["ours", "spring"].map(String::from).into()) {
        for busy_loops in env_list("PRODUCTION_BUSY_LOOPS", str::parse)?.unwrap_or_else(|| vec![0, 3]) {
            println!("{server}: {clients} clients, every {interval_secs} s, {busy_loops} busy loops");
            let run = Run { output: &output, tls: &tls, clients, interval_secs, busy_loops };
            pin(std::process::id(), &format!("{CLIENT_CPU},{SERVER_CPU}"))?;
            match server.as_str() {
                "ours" => run.ours()?,
                "spring" => run.spring()?,
                _ => bail!("unknown server {server:?} in PRODUCTION_SERVERS: use ours or spring"),
            }
        }
    }
    Ok(())
}

impl Run<'_> {
    fn ours(&self) -> anyhow::Result<()> {
        let Tls { ca_file, files, credentials } = self.tls;
        let auth_file = self.output.path().join("auth.toml");
        write_auth_file(&auth_file, PASSWORD);
        let mut cluster = Cluster::start_in(self.output.data_dir("ours"), 3, |specs| {
            for spec in specs {
                spec.extra_flags = files.flags("--tls-cert-file", "--tls-key-file");
                spec.extra_flags.extend(files.flags("--peer-tls-cert-file", "--peer-tls-key-file"));
                spec.extra_flags.extend(["--peer-tls-ca-file".to_owned(), ca_file.display().to_string()]);
                spec.extra_flags.extend(["--threads", "1"].map(String::from));
                spec.configure_for_benchmark();
                spec.credentials = credentials.clone();
                enable_auth(spec, &auth_file);
            }
        });
        let term = |cluster: &mut Cluster| {
            let leader = cluster.leader();
            cluster.nodes[leader].view().map(|view| (leader, view.term)).map_err(|error| anyhow!(error))
        };
        let (leader, first_term) = term(&mut cluster)?;
        self.measure(&cluster.addrs(), pids(&cluster), leader, || cluster.nodes[leader].kill())?;
        println!("  Raft terms, including the one after the kill: {}", term(&mut cluster)?.1 - first_term);
        Ok(())
    }

    fn spring(&self) -> anyhow::Result<()> {
        let mut servers = Spring::build(self.output)?.start_with_tls(self.tls)?;
        let addrs: Vec<SocketAddr> = servers.iter().map(|(addr, _)| *addr).collect();
        let pids = servers.iter().map(|(_, process)| process.child.id()).collect();
        // Gives the JIT compiler time to optimize these requests.
        self.load(&addrs, 300, 1, 40).rows().context("warm-up failed")?;
        self.measure(&addrs, pids, 0, || drop(servers.remove(0)))
    }

    /// `kill` kills the server at index `victim`.
    fn measure(
        &self,
        addrs: &[SocketAddr],
        mut pids: Vec<u32>,
        victim: usize,
        kill: impl FnOnce(),
    ) -> anyhow::Result<()> {
        pids.iter().try_for_each(|pid| pin(*pid, SERVER_CPU))?;
        pin(std::process::id(), CLIENT_CPU)?;
        let spin = |_| {
            let mut command = Command::new("taskset");
            command.args(["-c", SERVER_CPU, "sh", "-c", "while :; do :; done"]);
            ChildProcess::spawn(&mut command, self.output.path().join("busy-loop.log"))
        };
        let _busy_loops = (0..self.busy_loops).map(spin).collect::<Result<Vec<_>, _>>()?;
        let load =
            self.load(addrs, self.clients, self.interval_secs, self.interval_secs * INTERVALS).flag("--keep");
        let load = thread::spawn(|| load.rows());
        let report_interval = |label: &str, pids: &[u32]| {
            let interval = Duration::from_secs(self.interval_secs.into());
            let used = || pids.iter().map(|pid| cpu_time(*pid)).sum::<Duration>();
            let before = used();
            thread::sleep(interval);
            let percent = (used() - before).div_duration_f64(interval) * 100.0;
            println!("  {label:<20} {percent:3.0}% of a core, largest RSS {:.0} MiB", max_rss_mib(pids));
        };
        report_interval("cold start", &pids);
        report_interval("steady state", &pids);
        pids.remove(victim);
        kill();
        report_interval("loss of a server", &pids);
        report_interval("two servers", &pids);
        for row in load.join().map_err(|_| anyhow!("the load thread panicked"))?? {
            let LoadResult { name, count, errors, p99_ms, bytes_per_second, .. } = row;
            let percent = count as f64 / (count + errors.values().sum::<u64>()).max(1) as f64 * 100.0;
            let mb = bytes_per_second.unwrap_or_default() / 1e6;
            println!(
                "  {name:<20} {percent:5.1}% succeeded ({count}), p99 {p99_ms:.0} ms, {mb:.1} MB/s, {errors:?}"
            );
        }
        Ok(())
    }

    fn load(&self, addrs: &[SocketAddr], clients: u32, interval_secs: u32, secs: u32) -> LoadCommand {
        let password = PASSWORD.replace(' ', "%20");
        let urls = addrs.iter().map(|addr| format!("https://writer:{password}@{addr}/eureka"));
        LoadCommand::with_urls("paced", urls)
            .flag("--connection-per-client")
            .flag("--allow-errors")
            .option("--ca-file", self.tls.ca_file.display())
            .option("--instances", clients)
            .option("--renew-interval", interval_secs)
            .option("--fetch-interval", interval_secs)
            .option("--lease", 3 * self.interval_secs)
            .option("--warm-up", 0)
            .option("--duration", secs)
    }
}

/// Restricts all threads of a process, and its future children, to `cpus`.
fn pin(pid: u32, cpus: &str) -> anyhow::Result<()> {
    let mut taskset = Command::new("taskset");
    let output =
        taskset.args(["-a", "-p", "-c", cpus, &pid.to_string()]).output().context("cannot run `taskset`")?;
    ensure!(output.status.success(), "taskset failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
