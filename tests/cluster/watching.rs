//! The metrics table in the manual lists exactly the metrics that a node exports.

#[path = "../docs/documented.rs"]
mod documented;

use documented::documented_metrics;
use rs_registry_testkit::{Cluster, MetricSamples};

#[test]
fn exported_metrics_match_documentation() {
    let cluster = Cluster::start_with(1, &["--eureka-peer", "http://127.0.0.1:1"]);
    let mut served = MetricSamples::scrape(cluster.addrs()[0]).names().clone();
    let documented = documented_metrics();
    // These are only exported with a file limit or with TLS.
    for conditional in ["process_max_fds", "rs_registry_certificate_end_time_seconds"] {
        if documented.contains(conditional) {
            served.insert(conditional.to_owned());
        }
    }
    assert_eq!(served, documented);
}
