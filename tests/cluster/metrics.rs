//! Prometheus metrics reflect cluster activity.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::{env, fs};

use rs_registry_docs::documented_metrics;
use rs_registry_testkit::{Cluster, Document, MetricSamples, Request, repository_root, until};

fn get(path: &str, addr: SocketAddr) -> u16 {
    Request::get(path).accept_json().expect(addr).status
}

/// Waits until a node's metrics satisfy `predicate`.
fn wait_for_metrics(
    addr: SocketAddr,
    description: &str,
    predicate: impl Fn(&MetricSamples) -> bool,
) -> MetricSamples {
    until(description, || {
        let samples = MetricSamples::scrape(addr);
        if predicate(&samples) { Ok(samples) } else { Err(format!("{samples:#?}")) }
    })
}

#[test]
fn every_node_counts_applied_commands() {
    let cluster = Cluster::start_with(3, &["--self-preservation", "false"]);
    let addrs = cluster.addrs();
    let documents = ["a", "b", "c"].map(|id| Document::new("COUNTED", id));
    for (document, addr) in documents.iter().zip(&addrs) {
        assert_eq!(document.register().expect(*addr).status, 204);
        assert_eq!(document.renew().expect(*addr).status, 200);
        assert_eq!(document.renew().expect(*addr).status, 200);
    }
    assert_eq!(Document::new("COUNTED", "nobody").renew().expect(addrs[0]).status, 404);
    let out_of_service = format!("{}/status?value=OUT_OF_SERVICE", documents[1].path());
    assert_eq!(Request::put(&out_of_service).expect(addrs[1]).status, 200);
    assert_eq!(documents[2].cancel().expect(addrs[2]).status, 200);
    assert_eq!(Document::new("COUNTED", "brief").lease_secs(1).register().expect(addrs[0]).status, 204);

    for addr in addrs {
        let values = wait_for_metrics(addr, "the one-second lease has expired", |values| {
            values.value("rs_registry_expirations_total") == 1.0
        });
        assert_eq!(values.value("rs_registry_registrations_total"), 4.0);
        assert_eq!(values.value("rs_registry_renewals_total"), 6.0);
        assert_eq!(values.value("rs_registry_cancellations_total"), 1.0);
        assert_eq!(values.value("rs_registry_instances{status=\"UP\"}"), 1.0);
        assert_eq!(values.value("rs_registry_instances{status=\"OUT_OF_SERVICE\"}"), 1.0);
        assert_eq!(values.sum("rs_registry_instances"), 2.0);
        // One entry per instance.
        assert_eq!(values.value("rs_registry_delta_entries"), 4.0);
        assert_eq!(values.value("rs_registry_ready"), 1.0);
    }
}

#[test]
fn latencies_are_recorded_on_the_responsible_node() {
    let mut cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let document = Document::new("TIMED", "i-1");
    assert_eq!(document.register().expect(addrs[leader]).status, 204);
    assert_eq!(document.renew().expect(addrs[follower]).status, 200);

    let heartbeats: Vec<String> = (1..=3)
        .filter(|id| *id != leader + 1)
        .map(|peer| format!("rs_registry_peer_round_trip_seconds_count{{peer=\"{peer}\"}}"))
        .collect();
    let leader_metrics =
        wait_for_metrics(addrs[leader], "both peers have responded to heartbeats", |values| {
            heartbeats.iter().all(|peer| values.value(peer) > 0.0)
        });
    assert!(leader_metrics.value("rs_registry_commit_seconds_count") >= 2.0, "{leader_metrics:#?}");
    assert_eq!(leader_metrics.value("rs_registry_forward_seconds_count"), 0.0);
    assert!(leader_metrics.value("rs_registry_batch_commands_sum") >= 2.0, "{leader_metrics:#?}");
    let follower_metrics = MetricSamples::scrape(addrs[follower]);
    assert_eq!(follower_metrics.value("rs_registry_commit_seconds_count"), 0.0);
    assert_eq!(follower_metrics.value("rs_registry_forward_seconds_count"), 1.0);
    assert_eq!(follower_metrics.value("rs_registry_batch_commands_count"), 1.0);
    for values in [leader_metrics, follower_metrics] {
        assert!(values.value("rs_registry_log_sync_seconds_count") >= 2.0, "{values:#?}");
        assert!(values.value("rs_registry_log_sync_seconds_sum") > 0.0, "{values:#?}");
    }
    // The leader has proposals of its own.
    for addr in addrs {
        wait_for_metrics(addr, "no proposal is pending", |values| {
            values.value("rs_registry_proposals_pending") == 0.0
        });
    }
}

#[test]
fn requests_and_cache_hits_are_counted_on_serving_node() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let document = Document::new("READ", "i-1");
    let before = MetricSamples::scrape(addr);
    assert_eq!(document.register().expect(addr).status, 204);
    for path in ["/eureka/apps", "/eureka/apps/delta", "/eureka/apps/READ"] {
        for _ in 0..3 {
            assert_eq!(get(path, addr), 200, "{path}");
        }
    }
    assert_eq!(get("/eureka/apps/READ/nobody", addr), 404);
    assert_eq!(Request::post("/metrics").expect(addr).status, 405);

    let values = MetricSamples::scrape(addr);
    for page in ["apps", "delta", "app"] {
        assert_eq!(values.value(&format!("rs_registry_page_cache_misses_total{{page=\"{page}\"}}")), 1.0);
        assert_eq!(values.value(&format!("rs_registry_page_cache_hits_total{{page=\"{page}\"}}")), 2.0);
        let requests_total = format!("rs_registry_http_requests_total{{route=\"{page}\",status=\"200\"}}");
        assert_eq!(values.value(&requests_total), 3.0);
        assert_eq!(values.value(&format!("rs_registry_http_request_seconds_count{{route=\"{page}\"}}")), 3.0);
    }
    let requests_total = |route, status| {
        values.value(&format!("rs_registry_http_requests_total{{route=\"{route}\",status=\"{status}\"}}"))
    };
    assert_eq!(requests_total("register", 204), 1.0);
    assert_eq!(requests_total("instance", 404), 1.0);
    assert_eq!(requests_total("metrics", 405), 1.0);
    // This connection, plus any that the node has not yet noticed are closed.
    assert!((1.0..=3.0).contains(&values.value("rs_registry_http_connections")), "{values:#?}");
    if cfg!(target_os = "linux") {
        // The kernel reports CPU time in ticks of 10 ms, and an optimized server may not have used one yet.
        wait_for_metrics(addr, "CPU time is counted", |values| {
            values.value("process_cpu_seconds_total") > 0.0
        });
        for name in ["process_resident_memory_bytes", "process_open_fds"] {
            assert!(values.value(name) > 0.0, "{name}");
        }
        assert_eq!(values.value("process_start_time_seconds"), before.value("process_start_time_seconds"));
    }
}

#[test]
fn leader_changes_and_failed_proposals_are_counted() {
    let mut cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    let (leader, survivor) = (cluster.leader(), cluster.follower());
    let before = MetricSamples::scrape(addrs[survivor]);
    assert_eq!(before.value("rs_registry_proposals_failed_total{reason=\"no_quorum\"}"), 0.0);
    cluster.nodes[leader].kill();
    let changes = before.value("rs_registry_leader_changes_total");
    let after = wait_for_metrics(addrs[survivor], "a new leader is counted", |values| {
        values.value("rs_registry_leader_changes_total") > changes
    });
    assert!(after.value("rs_registry_term") > before.value("rs_registry_term"), "{after:#?}");

    let last = cluster.leader();
    let other = (0..3).find(|index| ![leader, last].contains(index)).expect("third node");
    cluster.nodes[other].kill();
    let before_write = wait_for_metrics(addrs[last], "quorum loss is reported", |values| {
        values.value("rs_registry_has_leader") == 0.0 && values.value("rs_registry_ready") == 0.0
    });
    assert_eq!(Document::new("LOST", "i-1").register().expect(addrs[last]).status, 503);
    let isolated = MetricSamples::scrape(addrs[last]);
    assert!(isolated.sum("rs_registry_proposals_failed_total") >= 1.0, "{isolated:#?}");
    assert!(isolated.value("rs_registry_last_contact_seconds") > 0.3, "{isolated:#?}");
    // The hundreds of rejected attempts are not batches. A few from before the quorum was lost may have timed out since.
    let batches = "rs_registry_batch_commands_count";
    assert!(isolated.value(batches) < before_write.value(batches) + 10.0, "{}", isolated.value(batches));
}

/// The metrics table in the manual lists exactly the metrics that a node exports.
#[test]
fn exported_metrics_match_documentation() {
    let cluster = Cluster::start_with(1, &["--eureka-peer", "http://127.0.0.1:1"]);
    let mut served = MetricSamples::scrape(cluster.addrs()[0]).names().clone();
    let mut documented = documented_metrics();
    documented.retain(|name| cfg!(target_os = "linux") || !name.starts_with("process_"));
    // These are only exported with a file limit or with TLS.
    for conditional in ["process_max_fds", "rs_registry_certificate_end_time_seconds"] {
        if documented.contains(conditional) {
            served.insert(conditional.to_owned());
        }
    }
    assert_eq!(served, documented);
}

/// The descriptions in the manual are the help texts, and those name every label.
#[test]
fn metrics_reference_is_current() {
    let cluster = Cluster::start_with(1, &["--eureka-peer", "http://127.0.0.1:1"]);
    let text = Request::get("/metrics").expect(cluster.addrs()[0]).text();
    let mut rows = BTreeSet::new();
    let mut help = "";
    for line in text.lines().filter(|line| line.contains("rs_registry_")) {
        if let Some(described) = line.strip_prefix("# HELP ") {
            help = described.split_once(' ').expect("a help text").1;
        } else if let Some(typed) = line.strip_prefix("# TYPE ") {
            let (name, kind) = typed.split_once(' ').expect("a type");
            rows.insert(format!("| `{name}` | {kind} | {help} |\n"));
        } else {
            let labels = line.split(['{', ',']).skip(1).filter_map(|label| label.split_once("=\""));
            for (label, _) in labels {
                assert!(
                    label == "le" || help.contains(&format!("`{label}`")),
                    "{help} lacks {label} of {line}"
                );
            }
        }
    }
    let table =
        format!("| Metric | Type | Description |\n| --- | --- | --- |\n{}\n", String::from_iter(rows));

    let path = repository_root().join("docs/reference/metrics.md");
    let page = fs::read_to_string(&path).expect("read the metrics reference");
    let (head, rest) = page.split_once("<!-- BEGIN GENERATED -->\n").expect("start marker");
    let (_, tail) = rest.split_once("<!-- END GENERATED -->").expect("end marker");
    let generated = format!("{head}<!-- BEGIN GENERATED -->\n{table}<!-- END GENERATED -->{tail}");
    if env::var_os("UPDATE_DOCS").is_some() {
        return fs::write(&path, generated).expect("write the metrics reference");
    }
    let update = "UPDATE_DOCS=1 tests/cluster/run.sh metrics_reference";
    assert!(page == generated, "{} is stale: {update}", path.display());
}
