//! Failures, restarts and long runs. Timings depend on the machine and never fail a scenario, but incorrect
//! responses do.
//!
//! `BENCH_FLAGS` passes space-separated flags to all nodes. Each scenario documents its other variables.

mod availability;
mod clients;
mod expiry;
mod history;
mod interfaces;
mod memory;
mod readers;
mod resources;
mod restarts;
mod steady;

use std::fmt::{self, Display};
use std::fs;
use std::time::Duration;

use hdrhistogram::Histogram;
use rs_registry_testkit::{Cluster, client_runtime, cpu_time, env_value, resident_kib};
use tokio::runtime::Runtime;

type Scenario = fn(&mut Cluster, &Runtime);

pub const ALL: [(&str, Scenario); 18] = [
    ("catch_up", restarts::catch_up),
    ("churn", resources::churn),
    ("disk", resources::disk),
    ("elections_under_load", availability::elections_under_load),
    ("expiry_lag", expiry::expiry_lag),
    ("failover", availability::failover),
    ("frozen_failover", availability::frozen_failover),
    ("graceful_shutdown", availability::graceful_shutdown),
    ("history", history::history),
    ("interfaces", interfaces::interfaces),
    ("long_polls", readers::long_polls),
    ("mass_expiry", expiry::mass_expiry),
    ("peak_memory", memory::peak_memory),
    ("quorum_recovery", availability::quorum_recovery),
    ("startup", restarts::startup),
    ("steady_state", steady::steady_state),
    ("watchers", readers::watchers),
    ("xds_streams", readers::xds_streams),
];

/// Runs a scenario on a new cluster. Returns `None` if the name is unknown.
pub fn run(name: &str) -> Option<()> {
    let (_, scenario) = ALL.into_iter().find(|(known, _)| *known == name)?;
    let flags: String = env_value("BENCH_FLAGS").unwrap_or_default();
    let mut flags: Vec<&str> = flags.split_whitespace().collect();
    // These let whole applications expire together, which self-preservation would delay by ten minutes.
    if matches!(name, "expiry_lag" | "mass_expiry") {
        flags.extend(["--self-preservation", "false"]);
    }
    if name == "peak_memory" {
        flags.extend(memory::FLAGS);
    }
    // Reported because other processes skew the results.
    let load_average = || fs::read_to_string("/proc/loadavg").unwrap_or_default().trim().to_owned();
    println!("{name}, with flags {flags:?}");
    report("load average before", load_average());
    let nodes = if name == "interfaces" { 1 } else { 3 };
    let mut cluster = Cluster::start_prepared(nodes, |specs| {
        for spec in specs {
            spec.configure_for_benchmark();
            spec.extra_flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
        }
    });
    scenario(&mut cluster, &client_runtime());
    report("load average after", load_average());
    Some(())
}

fn report(label: impl Display, value: impl Display) {
    println!("  {label:<64} {value}");
}

/// The resident set size of each node.
fn rss_mib(cluster: &Cluster) -> String {
    format!("{:?} MiB", cluster.nodes.iter().map(|node| resident_kib(node.pid()) / 1024).collect::<Vec<_>>())
}

fn total_rss_kib(cluster: &Cluster) -> u64 {
    cluster.nodes.iter().map(|node| resident_kib(node.pid())).sum()
}

fn total_cpu_time(cluster: &Cluster) -> Duration {
    cluster.nodes.iter().map(|node| cpu_time(node.pid())).sum()
}

/// A histogram in microseconds, with three significant digits.
#[derive(Debug, Clone)]
pub struct LatencyHistogram(Histogram<u64>);

impl Default for LatencyHistogram {
    fn default() -> Self {
        Self(Histogram::new(3).unwrap_or_else(|error| panic!("cannot create a histogram: {error}")))
    }
}

impl LatencyHistogram {
    pub fn record(&mut self, duration: Duration) {
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        self.0.record(micros).unwrap_or_else(|error| panic!("cannot record a duration: {error}"));
    }

    pub fn count(&self) -> u64 {
        self.0.len()
    }
}

impl fmt::Display for LatencyHistogram {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = |quantile| Duration::from_micros(self.0.value_at_quantile(quantile)).as_secs_f64() * 1e3;
        write!(
            f,
            "p50 {:.1} ms, p90 {:.1} ms, p99 {:.1} ms, max {:.1} ms (n {})",
            ms(0.5),
            ms(0.9),
            ms(0.99),
            ms(1.0),
            self.count()
        )
    }
}
