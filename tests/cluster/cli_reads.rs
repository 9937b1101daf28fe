//! `get` and `describe` agree with the alerts and the leader, or warn that they may not.

use rs_registry_testkit::{Cluster, Document, run, run_ok, until};
use serde_json::Value;

/// Returns the stderr of a command that must succeed.
fn warnings(arguments: &[&str]) -> String {
    let output = run(arguments);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).expect("UTF-8")
}

#[test]
fn get_shows_missing_heartbeats() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let urls = format!("--urls=http://{addr}");
    for (id, lease_secs) in [("live", 3600), ("dead-1", 15), ("dead-2", 15)] {
        let document = Document::new("ORDERS", id).lease_secs(lease_secs);
        document.register().expect_eventually(addr, 204);
        document.renew().expect_eventually(addr, 200);
    }
    until("two instances are overdue", || {
        let table = run_ok(&["get", "apps", &urls]);
        if table.ends_with("ORDERS       3   3          1\n") { Ok(()) } else { Err(table) }
    });
    let table = run_ok(&["get", "orders", &urls]);
    let counts = [" no (missing heartbeats)\n", " yes\n"].map(|cell| table.matches(cell).count());
    assert_eq!(counts, [2, 1], "{table}");
}

#[test]
fn describe_reads_from_a_leader_that_is_not_among_the_urls() {
    let mut cluster = Cluster::start(3);
    let follower = cluster.follower();
    let addr = cluster.addrs()[follower];
    Document::new("ORDERS", "a").lease_secs(3600).register().expect_eventually(addr, 204);
    // The follower's own estimate counts from its restart.
    cluster.nodes[follower].kill();
    cluster.nodes[follower].start();
    cluster.nodes[follower].wait_ready();
    until("every URL gives the same removal time", || {
        let mut times = Vec::new();
        for addr in cluster.addrs() {
            let text = run_ok(&["describe", "orders/a", "--json", &format!("--urls=http://{addr}")]);
            let detail: Value = serde_json::from_str(&text).expect("JSON");
            times.push(detail["lease"]["removal"]["at_ms"].as_i64());
        }
        let is_equal = times.iter().all(|time| time.is_some() && *time == times[0]);
        if is_equal { Ok(()) } else { Err(format!("{times:?}")) }
    });
    for name in ["ORDERS", "ORDERS/", "/a"] {
        assert_eq!(
            run(&["describe", name, &format!("--urls=http://{addr}")]).status.code(),
            Some(2),
            "{name}"
        );
    }
}

#[test]
fn node_without_a_quorum_is_skipped_or_reported_as_stale() {
    let mut cluster = Cluster::start(3);
    let isolated = cluster.addrs()[0];
    let urls = format!("--urls=http://{isolated}");
    Document::new("ORDERS", "old").lease_secs(3600).register().expect_eventually(isolated, 204);
    cluster.wait_converged();
    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    until("the quorum loss is named", || {
        let text = run_ok(&["describe", "ORDERS/old", &urls]);
        if text.contains("quorum lost") { Ok(()) } else { Err(text) }
    });

    // Stands in for the majority side of a partition.
    let majority = Cluster::start(1);
    let ready = majority.addrs()[0];
    for id in ["old", "new"] {
        Document::new("ORDERS", id).lease_secs(3600).register().expect_eventually(ready, 204);
    }
    let both = format!("{urls},http://{ready}");
    for [command, argument] in [
        ["describe", "ORDERS/old"],
        ["get", "ORDERS"],
        ["get", "--json"],
        ["get", "overrides"],
        ["get", "changes"],
        ["alert", "list"],
    ] {
        let stderr = warnings(&[command, argument, &urls]);
        assert!(stderr.contains("may be stale: node 1 has had no quorum"), "{command} {argument}: {stderr}");
        let stderr = warnings(&[command, argument, &both]);
        assert!(!stderr.contains("stale"), "{command} {argument}: {stderr}");
    }
    assert!(run_ok(&["describe", "ORDERS/new", &both]).contains("UP, reported by its client"));
}
