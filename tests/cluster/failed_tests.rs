//! What the harness does when a test fails: it retains the evidence, and reports whether a guarantee was broken.
//!
//! The gate reads that report from the test's output, so each test here fails in a subprocess.

use std::path::Path;
use std::process::Command;
use std::{env, fs, thread};

use rs_registry_testkit::{Cluster, Document, Request, TestDir, repository_root, until};

const SUBPROCESS_VARIABLE: &str = "FAILING_SUBPROCESS";
const SAFETY_REPORT: &str = "--- safety check failed: ";
const FAILURE: &str = "the intended failure";

/// Runs the calling test again in a subprocess, where it fails once `scenario` has returned. Returns its stderr, and
/// the temporary directory that contains the files it retained.
fn fail_after(scenario: fn() -> Cluster) -> (String, TestDir) {
    if env::var_os(SUBPROCESS_VARIABLE).is_some() {
        let _cluster = scenario();
        panic!("{FAILURE}");
    }
    let dir = TestDir::temporary();
    let output = Command::new(env::current_exe().unwrap())
        .args(["--exact", thread::current().name().unwrap(), "--nocapture"])
        .env(SUBPROCESS_VARIABLE, "1")
        .env("TMPDIR", dir.path())
        .output()
        .unwrap();
    let output = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.contains(FAILURE), "{output}");
    (output, dir)
}

fn safety_reports(output: &str) -> Vec<&str> {
    output.lines().filter_map(|line| line.strip_prefix(SAFETY_REPORT)).collect()
}

#[test]
fn ordinary_failure_retains_logs_and_data_and_reports_no_violation() {
    let (output, _dir) = fail_after(|| {
        let mut cluster = Cluster::start(3);
        let leader = cluster.leader();
        let addr = cluster.addrs()[leader];
        let document = Document::new("orders", "a/b+c:1");
        let expiring = Document::new("BILLING", "b-1").lease_secs(1);
        let path = document.path();
        for write in [
            expiring.register(),
            document.register(),
            document.register(),
            document.renew(),
            Request::put(&format!("{path}/metadata?zone=a")),
            Request::put(&format!("{path}/status?value=OUT_OF_SERVICE")),
            Request::delete(&format!("{path}/status")),
            document.cancel(),
        ] {
            write.retry_until(addr, &[200, 204]);
        }
        expiring.read().expect_eventually(addr, 404);
        cluster.nodes[leader].kill();
        cluster
    });
    assert_eq!(safety_reports(&output), [""; 0]);
    let retained = output.lines().find_map(|line| line.strip_prefix("--- retained: ")).expect(&output);
    assert!(Path::new(retained).join("node-1/log").is_dir(), "{output}");
    assert!(Path::new(retained).join("node-1.log").is_file(), "{output}");
}

#[test]
fn lost_write_is_reported_in_the_words_that_the_gate_expects() {
    let (output, _dir) = fail_after(|| {
        let mut cluster = Cluster::start(1);
        let node = &mut cluster.nodes[0];
        Document::new("ORDERS", "lost").register().expect_eventually(node.spec.http, 204);
        node.kill();
        fs::remove_dir_all(&node.spec.data_dir).unwrap();
        node.restart();
        Document::new("ORDERS", "stored").register().expect_eventually(node.spec.http, 204);
        cluster
    });
    let reports = safety_reports(&output);
    assert!(matches!(reports[..], [report] if report.contains("for lost was acknowledged")), "{output}");
    let gate = fs::read_to_string(repository_root().join(".ci/retries.sh")).unwrap();
    assert!(gate.contains(SAFETY_REPORT));
}

#[test]
fn different_states_at_one_index_are_reported() {
    let (output, _dir) = fail_after(|| {
        // Two clusters of one node each stand in for two replicas that have diverged.
        let cluster = Cluster::start_prepared(2, |specs| {
            for spec in specs {
                spec.initial_cluster = format!("{}={}", spec.id, spec.peer);
            }
        });
        let document = |node: usize| Document::new("ORDERS", &format!("orders-{node}")).lease_secs(3600);
        for (node, addr) in cluster.addrs().into_iter().enumerate() {
            document(node).register().expect_eventually(addr, 204);
        }
        until("both nodes are at one index", || {
            let indexes = [cluster.nodes[0].view()?.applied_index, cluster.nodes[1].view()?.applied_index];
            if indexes[0] == indexes[1] {
                return Ok(());
            }
            let behind = usize::from(indexes[1] < indexes[0]);
            document(behind).renew().expect(cluster.addrs()[behind]);
            Err(format!("{indexes:?}"))
        });
        cluster
    });
    let reports = safety_reports(&output);
    assert!(matches!(reports[..], [report] if report.contains("have different states")), "{output}");
}
