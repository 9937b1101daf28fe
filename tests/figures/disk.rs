//! Measures disk usage under renewals at maximum throughput. `FIGURES_RENEWALS` sets the number of renewals
//! and `FIGURES_INSTANCES` the number of instances.

use std::time::{Duration, Instant};
use std::{fs, thread};

use super::client::RequestTemplate;
use super::figure::{BenchReport, cluster, disk_mib, runtime, setting};
use super::fleet;
use super::load::{ClientJob, WriteLoad};

/// A lease that outlasts the measurement.
const LEASE_SECS: u32 = 24 * 3600;
const CONNECTIONS: usize = 64;
/// Short enough to catch the peak: log files are deleted as soon as a snapshot covers them.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

#[test]
#[ignore = "benchmark; takes minutes"]
fn disk() {
    let target_renewals: u64 = setting("FIGURES_RENEWALS", 1_000_000);
    let instances: usize = setting("FIGURES_INSTANCES", 10_000);
    let mut report = BenchReport::new("disk");
    let runtime = runtime();
    let mut cluster = cluster();
    let addrs = cluster.addrs();
    let documents = fleet::spring_documents("DISK", instances, LEASE_SECS);
    fleet::register(&runtime, &addrs, &documents);
    let document_bytes: usize = documents.iter().map(|document| document.json().len()).sum();

    let renewals: Vec<RequestTemplate> = documents.iter().map(RequestTemplate::renew).collect();
    let chunks = renewals.chunks(renewals.len().div_ceil(CONNECTIONS)).enumerate();
    let jobs = chunks.map(|(index, calls)| ClientJob {
        nodes: vec![addrs[index % addrs.len()]],
        calls: calls.to_vec(),
        interval: Duration::ZERO,
        delay: Duration::ZERO,
    });
    let load = WriteLoad::start(&runtime, jobs);
    let start = Instant::now();
    let mut peak_mib = vec![0; cluster.nodes.len()];
    let (mut renewed, mut failed) = (0, Vec::new());
    while renewed < target_renewals && failed.is_empty() {
        thread::sleep(SAMPLE_INTERVAL);
        for (peak_mib, node) in peak_mib.iter_mut().zip(&cluster.nodes) {
            *peak_mib = disk_mib(&node.spec.data_dir).max(*peak_mib);
        }
        let counts = load.stats.take();
        renewed += counts.latency.count();
        failed.extend(counts.failures);
    }
    drop(load);
    report.row("renewals; they took", format!("{renewed}; {:.0?}", start.elapsed()));
    report.row("MiB of documents as they were registered", document_bytes >> 20);
    for (node, peak_mib) in cluster.nodes.iter().zip(peak_mib) {
        let snapshot = fs::metadata(node.spec.data_dir.join("snapshot/current"));
        let snapshot =
            snapshot.map_or_else(|_| "none".to_owned(), |metadata| (metadata.len() >> 20).to_string());
        report.row(
            format!("node {}: MiB on disk at most; of its snapshot", node.spec.id),
            format!("{peak_mib}; {snapshot}"),
        );
    }
    report.print();
    assert!(failed.is_empty(), "renewals failed: {failed:?}");
    cluster.assert_states_equal();
}
