//! Generates load by running `rs-registry bench` on the same machine, and samples CPU time meanwhile.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail};
use rs_registry_testkit::cpu_time;
use serde::Deserialize;

pub struct LoadCommand {
    workload: &'static str,
    command: Command,
}

/// One row of the `rs-registry bench` report.
#[derive(Debug, Clone, Deserialize)]
pub struct LoadResult {
    pub name: String,
    pub count: u64,
    pub errors: BTreeMap<String, u64>,
    pub per_second: f64,
    pub bytes_per_second: Option<f64>,
    pub p50_ms: f64,
    pub p99_ms: f64,
}

#[derive(Debug, Deserialize)]
struct LoadReport {
    results: Vec<LoadResult>,
}

impl LoadCommand {
    pub fn new(workload: &'static str, addrs: &[SocketAddr]) -> Self {
        Self::with_urls(workload, addrs.iter().map(|addr| format!("http://{addr}/eureka")))
    }

    pub fn with_urls(workload: &'static str, urls: impl Iterator<Item = String>) -> Self {
        let urls: Vec<String> = urls.collect();
        let mut command = Command::new(env!("CARGO_BIN_EXE_rs-registry"));
        command.args(["bench", workload, "--json", "--urls", &urls.join(",")]).stderr(Stdio::piped());
        Self { workload, command }
    }

    pub fn option(mut self, name: &str, value: impl ToString) -> Self {
        self.command.arg(name).arg(value.to_string());
        self
    }

    pub fn flag(mut self, name: &str) -> Self {
        self.command.arg(name);
        self
    }

    /// Runs the load and returns the first report row. Fails if any request fails.
    pub fn run(self) -> anyhow::Result<LoadResult> {
        self.rows()?.into_iter().next().context("bench report is empty")
    }

    /// Runs the load and returns all report rows. Fails if any request fails.
    pub fn rows(mut self) -> anyhow::Result<Vec<LoadResult>> {
        let output = self.command.output().context("failed to start bench")?;
        if !output.status.success() {
            let errors = String::from_utf8_lossy(&output.stderr);
            bail!("bench {}: {}", self.workload, errors.trim().lines().last().unwrap_or("no error output"));
        }
        let report: LoadReport = serde_json::from_slice(&output.stdout).context("invalid bench report")?;
        Ok(report.results)
    }
}

/// Registers `instances` instances and leaves them registered.
pub fn populate(addrs: &[SocketAddr], instances: u32) -> anyhow::Result<()> {
    // Every workload sends requests after registering; these options minimize them.
    let load =
        LoadCommand::new("renew", addrs).option("--rate", 1).option("--instances", instances).flag("--keep");
    load.option("--duration", 1).option("--warm-up", 0).run().map(drop)
}

const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);

/// Samples CPU time, so that usage can be computed for a load of which only the end time is known.
pub struct CpuSampler {
    stop: Arc<AtomicBool>,
    sampler: JoinHandle<Vec<(Instant, Duration)>>,
}

impl CpuSampler {
    pub fn start(pids: Vec<u32>) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let sampler = thread::spawn(move || {
            let mut samples = Vec::new();
            while !stopped.load(Ordering::Relaxed) {
                let used = pids.iter().map(|pid| cpu_time(*pid)).sum();
                samples.push((Instant::now(), used));
                thread::sleep(SAMPLE_INTERVAL);
            }
            samples
        });
        Self { stop, sampler }
    }

    /// Returns the combined CPU usage over the last `window`, as a percentage of one core.
    pub fn percent_over_last(self, window: Duration) -> anyhow::Result<f64> {
        self.stop.store(true, Ordering::Relaxed);
        let samples = self.sampler.join().map_err(|_| anyhow!("CPU sampler thread panicked"))?;
        let (end, used) = *samples.last().context("no CPU samples were collected")?;
        let begin = samples.iter().rfind(|(at, _)| end.duration_since(*at) >= window);
        let (begin, used_before) = *begin.context("CPU samples do not cover the measurement window")?;
        Ok((used - used_before).as_secs_f64() / end.duration_since(begin).as_secs_f64() * 100.0)
    }
}
