//! Measures node memory and disk usage under churn: some instances come and go, others are renewed and
//! re-registered, and clients fetch the full registry. `FIGURES_MINUTES` sets the duration (default 60).

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Document, MetricSamples};
use tokio::runtime::Runtime;

use super::client::RequestTemplate;
use super::figure::{BenchReport, cluster, disk_mib, memory_mib, runtime, setting};
use super::fleet;
use super::load::{ClientJob, WriteLoad, spread};

const STABLE_INSTANCES: usize = 10_000;
const STABLE_LEASE_SECS: u32 = 90;
/// Connections per kind of write. Each is pinned to one node.
const WRITER_CONNECTIONS: usize = 9;
const RENEWALS_PER_SEC: f64 = 400.0;
const REGISTRATIONS_PER_SEC: f64 = 156.0;
/// Rate of short-lived instances, which register and later deregister. Their IDs are never reused.
const SHORT_LIVED_PER_SEC: f64 = 44.0;
const SHORT_LIVED_LIFETIME: Duration = Duration::from_secs(45);
/// Rate of instances that register and then expire. Self-preservation may hold one application's instances
/// for ten minutes, but they are too few to trigger it for the whole registry.
const EXPIRING_PER_SEC: f64 = 2.0;
const EXPIRING_LEASE_SECS: u32 = 45;
/// Interval between full fetches on each node. Every other fetch is compressed.
const READ_INTERVAL: Duration = Duration::from_millis(2_500);
const SAMPLES: u32 = 12;

#[test]
#[ignore = "benchmark; takes an hour"]
fn churn() {
    let minutes: u32 = setting("FIGURES_MINUTES", 60);
    let mut report = BenchReport::new("churn");
    let runtime = runtime();
    let mut cluster = cluster();
    let addrs = cluster.addrs();
    let stable = fleet::spring_documents("STAYING", STABLE_INSTANCES, STABLE_LEASE_SECS);
    fleet::register(&runtime, &addrs, &stable);

    let loads = loads(&runtime, &addrs, &stable, minutes);
    let start = Instant::now();
    for sample in 1..=SAMPLES {
        let at = Duration::from_secs(60 * u64::from(minutes)) * sample / SAMPLES;
        thread::sleep((start + at).saturating_duration_since(Instant::now()));
        report.row(format!("after {:.0?}", start.elapsed()), resource_usage(&cluster));
    }
    let mut failed = Vec::new();
    for (label, load) in loads {
        let counts = load.stats.take();
        report.row(format!("{label}, {:.0}/s; failed", counts.per_second()), counts.failures.len());
        failed.extend(counts.failures);
    }
    report.print();
    let lost = failed.into_iter().find(|reason| reason.contains("404"));
    assert_eq!(lost, None, "a live lease was lost");
    let self_preservation_active =
        MetricSamples::scrape(addrs[0]).value("rs_registry_self_preservation_in_force{application=\"\"}");
    assert_eq!(
        self_preservation_active, 0.0,
        "self-preservation is holding expired instances, which invalidates the results"
    );
    cluster.assert_states_equal();
}

fn loads(
    runtime: &Runtime,
    addrs: &[SocketAddr],
    stable: &[Document],
    minutes: u32,
) -> [(&'static str, WriteLoad); 5] {
    let start = |calls: &[RequestTemplate], per_sec| {
        WriteLoad::start(runtime, spread(addrs, calls, WRITER_CONNECTIONS, per_sec))
    };
    let calls = |documents: &[Document], call: fn(&Document) -> RequestTemplate| {
        documents.iter().map(call).collect::<Vec<_>>()
    };

    let short_lived =
        fleet::spring_documents("PASSING", total_instances(SHORT_LIVED_PER_SEC, minutes), STABLE_LEASE_SECS);
    let registrations = spread(
        addrs,
        &calls(&short_lived, RequestTemplate::register),
        WRITER_CONNECTIONS,
        SHORT_LIVED_PER_SEC,
    );
    let deregistrations =
        spread(addrs, &calls(&short_lived, RequestTemplate::cancel), WRITER_CONNECTIONS, SHORT_LIVED_PER_SEC);
    let deregistrations =
        deregistrations.into_iter().map(|job| ClientJob { delay: job.delay + SHORT_LIVED_LIFETIME, ..job });
    let expiring =
        fleet::spring_documents("SILENT", total_instances(EXPIRING_PER_SEC, minutes), EXPIRING_LEASE_SECS);
    let readers = addrs.iter().map(|addr| ClientJob {
        nodes: vec![*addr],
        calls: vec![RequestTemplate::get("/eureka/apps"), RequestTemplate::get("/eureka/apps").compressed()],
        interval: READ_INTERVAL,
        delay: Duration::ZERO,
    });
    [
        ("renewals", start(&calls(stable, RequestTemplate::renew), RENEWALS_PER_SEC)),
        (
            "registrations of who is there",
            start(&calls(stable, RequestTemplate::register), REGISTRATIONS_PER_SEC),
        ),
        (
            "registrations and cancels",
            WriteLoad::start(runtime, registrations.into_iter().chain(deregistrations)),
        ),
        (
            "registrations of who ends unheard",
            start(&calls(&expiring, RequestTemplate::register), EXPIRING_PER_SEC),
        ),
        ("full reads", WriteLoad::start(runtime, readers)),
    ]
}

/// The number of instances needed to sustain the rate for the whole run without reusing an ID.
fn total_instances(per_sec: f64, minutes: u32) -> usize {
    (per_sec * 60.0 * f64::from(minutes + 1)).ceil() as usize
}

fn resource_usage(cluster: &Cluster) -> String {
    let per_node = |measure: &dyn Fn(usize) -> u64| {
        let each = (0..cluster.nodes.len()).map(|index| measure(index).to_string());
        each.collect::<Vec<_>>().join(", ")
    };
    let memory = per_node(&|index| memory_mib(cluster.nodes[index].pid()));
    let disk = per_node(&|index| disk_mib(&cluster.nodes[index].spec.data_dir));
    let view = cluster.nodes[0].view().unwrap_or_else(|error| panic!("{error}"));
    let instances = MetricSamples::scrape(cluster.addrs()[0]).value("rs_registry_instances{status=\"UP\"}");
    let applied = view.applied_index.unwrap_or_default();
    format!("instances {instances}; RSS {memory} MiB; disk {disk} MiB; applied index {applied}")
}
