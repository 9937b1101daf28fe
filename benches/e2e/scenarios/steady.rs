//! The cost per instance of a fleet that renews at Eureka's default interval.

use std::time::Duration;

use rs_registry_testkit::{Cluster, env_value};
use tokio::runtime::Runtime;

use super::report;
use crate::common::{CpuSampler, LoadCommand, max_rss_mib, pids};

const RENEWAL_INTERVAL_SECS: u32 = 30;
/// Each instance renews twice in this time.
const WINDOW: Duration = Duration::from_secs(60);
/// Enough that no renewal waits for a connection while the nodes delay writes to commit them together.
const INSTANCES_PER_CONNECTION: u32 = 100;

/// `BENCH_INSTANCES` sets the number of instances. No client fetches the registry.
pub fn steady_state(cluster: &mut Cluster, _: &Runtime) {
    let instances: u32 = env_value("BENCH_INSTANCES").unwrap_or(100_000);
    let rate = instances / RENEWAL_INTERVAL_SECS;
    let pids = pids(cluster);
    let sampler = CpuSampler::start(pids.clone());
    let load = LoadCommand::new("renew", &cluster.addrs())
        .option("--instances", instances)
        .option("--rate", rate)
        .option("--connections", instances.div_ceil(INSTANCES_PER_CONNECTION))
        .option("--warm-up", RENEWAL_INTERVAL_SECS)
        .option("--duration", WINDOW.as_secs())
        .flag("--keep");
    let result = load.run().expect("every request succeeds");
    let cpu_percent = sampler.percent_over_last(WINDOW).expect("CPU samples");
    let rss_mib = max_rss_mib(&pids);
    let per_100k = 100_000.0 / f64::from(instances);
    report("renewals/s: achieved; scheduled", format!("{:.0}; {rate}", result.per_second));
    report("renewal p50; p99", format!("{:.0} ms; {:.0} ms", result.p50_ms, result.p99_ms));
    report(
        "CPU of all nodes, % of a core; per 100,000 instances",
        format!("{cpu_percent:.1}; {:.1}", cpu_percent * per_100k),
    );
    report(
        "RSS of the largest node, MiB; per 100,000 instances",
        format!("{rss_mib:.0}; {:.0}", rss_mib * per_100k),
    );
}
