//! Benchmarks a three-member etcd cluster with default settings. The server is built from etcd's Go module
//! and the load generator from `etcd/`.
//!
//! A registration grants a lease and puts an instance-sized value; a renewal is a lease keep-alive.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use std::{fmt, thread};

use anyhow::{Context, bail};
use rs_registry_testkit::{ChildProcess, Request, TestDir, free_addr};
use serde::Deserialize;

use super::config::{BenchMetric, CompareConfig, MetricGroup, Tuner, WRITE_WORKLOADS};
use super::ours::{
    CONNECTIONS, NODES, PERSIST_DELAY, READ_INSTANCES, StartupTimer, WRITE_INSTANCES, cpu_us_per_request,
    measure_idle,
};
use super::replay::documents;
use super::results::BenchRound;
use crate::common::{CpuSampler, OutputDir, max_rss_mib};

pub struct Etcd<'a> {
    binary: EtcdBinary<'a>,
    multiplexing: Tuner<WorkersPerConnection>,
}

struct EtcdBinary<'a> {
    output: &'a OutputDir,
    path: PathBuf,
}

/// Number of workers that share a connection. The Go client multiplexes streams over one connection.
#[derive(Debug, Clone, Copy)]
struct WorkersPerConnection(u32);

struct EtcdCluster {
    addrs: Vec<SocketAddr>,
    pids: Vec<u32>,
    start_ms: f64,
    _processes: Vec<ChildProcess>,
    // Must be dropped after the processes that use it.
    _dir: TestDir,
}

#[derive(Debug, Deserialize)]
struct EtcdLoadReport {
    requests: u64,
    errors: u64,
    #[serde(default)]
    first_error: String,
    secs: f64,
    p99_us: f64,
}

const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);

impl<'a> Etcd<'a> {
    /// Builds etcd and its load generator. Requires Go.
    pub fn build(output: &'a OutputDir) -> anyhow::Result<Self> {
        eprintln!("building etcd");
        let path = output.path().join("etcd");
        let source = rs_registry_testkit::repository_root().join("benches/e2e/compare/etcd");
        let mut go = Command::new("go");
        let build = go.arg("build").arg("-o").arg(&path).arg(".").current_dir(source).output();
        let build = build.context("build failed: cannot run `go`")?;
        if !build.status.success() {
            let errors = String::from_utf8_lossy(&build.stderr);
            bail!("build failed: {}", errors.trim().lines().last().unwrap_or("no error output from go"));
        }
        let multiplexing = Tuner::new(vec![
            WorkersPerConnection(1),
            WorkersPerConnection(CONNECTIONS.div_ceil(NODES as u32)),
        ]);
        Ok(Self { binary: EtcdBinary { output, path }, multiplexing })
    }

    pub fn round(&mut self, round: &mut BenchRound<'_>) {
        if let Err(error) = self.measure(round) {
            round.record_failure("start", &error);
        }
    }

    pub fn notes(&self) -> Option<String> {
        self.multiplexing.describe("Connections to etcd, with 64 requests in flight")
    }

    fn measure(&mut self, round: &mut BenchRound<'_>) -> anyhow::Result<()> {
        if round.any_selected(&[MetricGroup::Memory, MetricGroup::Start, MetricGroup::Idle]) {
            let cluster = self.binary.start()?;
            if round.is_selected(MetricGroup::Start) {
                round.record(BenchMetric::Start, cluster.start_ms);
            }
            measure_idle(round, &cluster.pids);
            if round.is_selected(MetricGroup::Memory) {
                round.measure_and_record([BenchMetric::Memory10k], |_| Ok([self.binary.memory(&cluster)?]));
            }
        }
        if round.any_selected(&[MetricGroup::Renew, MetricGroup::Register]) {
            let cluster = self.binary.start()?;
            for (group, workload, measures) in WRITE_WORKLOADS {
                let workload = if group == MetricGroup::Renew { "keepalive" } else { workload };
                if round.is_selected(group) {
                    round.measure_and_record(measures, |settings| self.load(settings, workload, &cluster));
                }
            }
        }
        Ok(())
    }

    fn load(
        &mut self,
        settings: &CompareConfig,
        workload: &str,
        cluster: &EtcdCluster,
    ) -> anyhow::Result<[f64; 3]> {
        let duration_args =
            [format!("--warm-up={}s", settings.warm_up_secs), format!("--measured={}s", settings.secs)];
        self.multiplexing.measure(workload, |multiplexing| {
            let sampler = CpuSampler::start(cluster.pids.clone());
            let report = self.binary.run(workload, cluster, WRITE_INSTANCES, multiplexing, &duration_args)?;
            let per_second = report.requests as f64 / report.secs;
            Ok([per_second, report.p99_us / 1e3, cpu_us_per_request(sampler, settings, per_second)?])
        })
    }
}

impl EtcdBinary<'_> {
    fn memory(&self, cluster: &EtcdCluster) -> anyhow::Result<f64> {
        self.run("fill", cluster, READ_INSTANCES, WorkersPerConnection(1), &[])?;
        thread::sleep(PERSIST_DELAY);
        Ok(max_rss_mib(&cluster.pids))
    }

    fn run(
        &self,
        workload: &str,
        cluster: &EtcdCluster,
        leases: u32,
        multiplexing: WorkersPerConnection,
        duration_args: &[String],
    ) -> anyhow::Result<EtcdLoadReport> {
        let endpoints: Vec<String> = cluster.addrs.iter().map(SocketAddr::to_string).collect();
        let output = Command::new(&self.path)
            .args(["load", workload])
            .arg(format!("--endpoints={}", endpoints.join(",")))
            .arg(format!("--workers={CONNECTIONS}"))
            .arg(format!("--workers-per-connection={}", multiplexing.0))
            .arg(format!("--leases={leases}"))
            .arg(format!("--value-bytes={}", documents().json(0).len()))
            .args(duration_args)
            .output()
            .context("failed to start the load generator")?;
        if !output.status.success() {
            bail!("{}", String::from_utf8_lossy(&output.stderr).trim());
        }
        let report: EtcdLoadReport = serde_json::from_slice(&output.stdout).context("invalid load report")?;
        if report.errors > 0 {
            bail!("{} requests failed: {}", report.errors, report.first_error);
        }
        Ok(report)
    }

    /// Starts a fresh three-member cluster and waits for its first acknowledged write.
    fn start(&self) -> anyhow::Result<EtcdCluster> {
        let dir = self.output.data_dir("etcd");
        let addrs: Vec<(SocketAddr, SocketAddr)> = (0..NODES).map(|_| (free_addr(), free_addr())).collect();
        let cluster: Vec<String> =
            addrs.iter().enumerate().map(|(index, (_, peer))| format!("m{index}=http://{peer}")).collect();
        let write = Request::post("/v3/kv/put").json(r#"{"key":"c3RhcnQ=","value":"c3RhcnQ="}"#);
        let clock = StartupTimer::start(addrs[0].0, write);
        let mut processes = Vec::new();
        for (index, (client, peer)) in addrs.iter().enumerate() {
            let mut command = Command::new(&self.path);
            command.arg("serve").arg(format!("--name=m{index}"));
            command.arg(format!("--data-dir={}", dir.path().join(format!("m{index}")).display()));
            command.args([
                format!("--listen-client-urls=http://{client}"),
                format!("--advertise-client-urls=http://{client}"),
                format!("--listen-peer-urls=http://{peer}"),
                format!("--initial-advertise-peer-urls=http://{peer}"),
                format!("--initial-cluster={}", cluster.join(",")),
            ]);
            processes.push(ChildProcess::spawn(&mut command, dir.path().join(format!("m{index}.log")))?);
        }
        for (process, (client, _)) in processes.iter_mut().zip(&addrs) {
            process.wait_ready(*client, "/health", STARTUP_TIMEOUT)?;
        }
        let start_ms = clock.wait_for_ack()?;
        let pids = processes.iter().map(|process| process.child.id()).collect();
        let addrs = addrs.into_iter().map(|(client, _)| client).collect();
        Ok(EtcdCluster { addrs, pids, start_ms, _processes: processes, _dir: dir })
    }
}

impl fmt::Display for WorkersPerConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", CONNECTIONS.div_ceil(self.0))
    }
}
