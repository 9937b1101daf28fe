//! Benchmarks a three-member etcd cluster with default settings. The server is built from etcd's Go module
//! and the load generator from `etcd/`.
//!
//! A registration grants a lease and puts an instance-sized value; a renewal is a lease keep-alive.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{fmt, thread};

use anyhow::{Context, bail};
use rs_registry_testkit::{Directory, Request, free_addr};
use serde::Deserialize;

use super::answers::documents;
use super::best::Best;
use super::common::{Child, CpuWatch, Output, most_rss_mib};
use super::measure::{Group, Measure};
use super::ours::{CONNECTIONS, NODES, READ, STORING, WRITTEN, cpu_of_each};
use super::results::Round;
use super::settings::Settings;
use super::start_clock::StartClock;

pub struct Etcd<'a> {
    program: Program<'a>,
    sharing: Best<Sharing>,
}

struct Program<'a> {
    output: &'a Output,
    path: PathBuf,
}

/// Number of workers that share a connection. The Go client multiplexes streams over one connection.
#[derive(Debug, Clone, Copy)]
struct Sharing(u32);

struct Members {
    addrs: Vec<SocketAddr>,
    pids: Vec<u32>,
    start_ms: f64,
    _processes: Vec<Child>,
    // Must be dropped after the processes that use it.
    _dir: Directory,
}

#[derive(Debug, Deserialize)]
struct Report {
    requests: u64,
    errors: u64,
    #[serde(default)]
    first_error: String,
    secs: f64,
    p99_us: f64,
}

const START_LIMIT: Duration = Duration::from_secs(60);

impl<'a> Etcd<'a> {
    /// Builds etcd and its load generator. Requires Go.
    pub fn build(output: &'a Output) -> anyhow::Result<Self> {
        eprintln!("building etcd");
        let path = output.path().join("etcd");
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("benches/compare/etcd");
        let mut go = Command::new("go");
        let built = go.arg("build").arg("-o").arg(&path).arg(".").current_dir(source).output();
        let built = built.context("build failed: cannot run `go`")?;
        if !built.status.success() {
            let errors = String::from_utf8_lossy(&built.stderr);
            bail!("build failed: {}", errors.trim().lines().last().unwrap_or("no error output from go"));
        }
        let sharing = Best::new(vec![Sharing(1), Sharing(CONNECTIONS.div_ceil(NODES as u32))]);
        Ok(Self { program: Program { output, path }, sharing })
    }

    pub fn round(&mut self, round: &mut Round<'_>) {
        if let Err(error) = self.measure(round) {
            round.fail("start", &error);
        }
    }

    pub fn remarks(&self) -> Option<String> {
        self.sharing.remark("Connections to etcd, with 64 requests under way at a time")
    }

    fn measure(&mut self, round: &mut Round<'_>) -> anyhow::Result<()> {
        if round.wants_any(&[Group::Memory, Group::Start]) {
            let members = self.program.start()?;
            if round.wants(Group::Start) {
                round.take(Measure::Start, members.start_ms);
            }
            if round.wants(Group::Memory) {
                round.attempt([Measure::Memory10k], |_| Ok([self.program.memory(&members)?]));
            }
        }
        if round.wants_any(&[Group::Renew, Group::Register]) {
            let members = self.program.start()?;
            for (group, workload, measures) in [
                (Group::Renew, "keepalive", [Measure::RenewRate, Measure::RenewP99, Measure::RenewCpu]),
                (
                    Group::Register,
                    "register",
                    [Measure::RegisterRate, Measure::RegisterP99, Measure::RegisterCpu],
                ),
            ] {
                if round.wants(group) {
                    round.attempt(measures, |settings| self.load(settings, workload, &members));
                }
            }
        }
        Ok(())
    }

    fn load(&mut self, settings: &Settings, workload: &str, members: &Members) -> anyhow::Result<[f64; 3]> {
        let times =
            [format!("--warm-up={}s", settings.warm_up_secs), format!("--measured={}s", settings.secs)];
        self.sharing.measure(workload, |sharing| {
            let watch = CpuWatch::start(members.pids.clone());
            let report = self.program.run(workload, members, WRITTEN, sharing, &times)?;
            let per_second = report.requests as f64 / report.secs;
            Ok([per_second, report.p99_us / 1e3, cpu_of_each(watch, settings, per_second)?])
        })
    }
}

impl Program<'_> {
    fn memory(&self, members: &Members) -> anyhow::Result<f64> {
        self.run("fill", members, READ, Sharing(1), &[])?;
        thread::sleep(STORING);
        most_rss_mib(&members.pids)
    }

    fn run(
        &self,
        workload: &str,
        members: &Members,
        leases: u32,
        sharing: Sharing,
        times: &[String],
    ) -> anyhow::Result<Report> {
        let endpoints: Vec<String> = members.addrs.iter().map(SocketAddr::to_string).collect();
        let output = Command::new(&self.path)
            .args(["load", workload])
            .arg(format!("--endpoints={}", endpoints.join(",")))
            .arg(format!("--workers={CONNECTIONS}"))
            .arg(format!("--workers-per-connection={}", sharing.0))
            .arg(format!("--leases={leases}"))
            .arg(format!("--value-bytes={}", documents().json(0).len()))
            .args(times)
            .output()
            .context("failed to start the load generator")?;
        if !output.status.success() {
            bail!("{}", String::from_utf8_lossy(&output.stderr).trim());
        }
        let report: Report = serde_json::from_slice(&output.stdout).context("invalid load report")?;
        if report.errors > 0 {
            bail!("{} requests failed: {}", report.errors, report.first_error);
        }
        Ok(report)
    }

    /// Starts a fresh three-member cluster and waits for its first acknowledged write.
    fn start(&self) -> anyhow::Result<Members> {
        let dir = self.output.data("etcd");
        let addrs: Vec<(SocketAddr, SocketAddr)> = (0..NODES).map(|_| (free_addr(), free_addr())).collect();
        let cluster: Vec<String> =
            addrs.iter().enumerate().map(|(at, (_, peer))| format!("m{at}=http://{peer}")).collect();
        let write = Request::post("/v3/kv/put").json(r#"{"key":"c3RhcnQ=","value":"c3RhcnQ="}"#);
        let clock = StartClock::start(addrs[0].0, write);
        let mut processes = Vec::new();
        for (at, (client, peer)) in addrs.iter().enumerate() {
            let mut command = Command::new(&self.path);
            command.arg("serve").arg(format!("--name=m{at}"));
            command.arg(format!("--data-dir={}", dir.path().join(format!("m{at}")).display()));
            command.args([
                format!("--listen-client-urls=http://{client}"),
                format!("--advertise-client-urls=http://{client}"),
                format!("--listen-peer-urls=http://{peer}"),
                format!("--initial-advertise-peer-urls=http://{peer}"),
                format!("--initial-cluster={}", cluster.join(",")),
            ]);
            processes.push(Child::start(&mut command, dir.path().join(format!("m{at}.log")))?);
        }
        for (process, (client, _)) in processes.iter_mut().zip(&addrs) {
            let health = Request::get("/health");
            process
                .wait_until(START_LIMIT, || health.send(*client).is_ok_and(|answer| answer.status == 200))?;
        }
        let start_ms = clock.acknowledged()?;
        let pids = processes.iter().map(Child::pid).collect();
        let addrs = addrs.into_iter().map(|(client, _)| client).collect();
        Ok(Members { addrs, pids, start_ms, _processes: processes, _dir: dir })
    }
}

impl fmt::Display for Sharing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", CONNECTIONS.div_ceil(self.0))
    }
}
