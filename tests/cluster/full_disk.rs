//! With a full disk, a node logs only its own documented warnings and errors, and it recovers once there is space.

use rs_registry_testkit::{Cluster, Document, NodeSpec, until};
use serde_json::{Value, json};

/// File size limit in KiB: twice the initial size of the log.
const MAX_FILE_KIB: u32 = 512;
/// Metadata size per instance.
const METADATA_BYTES: usize = 6_000;

/// The node runs a copy of the binary with this name in its cluster's directory.
const BINARY_COPY: &str = "rs-registry";

/// Starts a single node and fills its log. Returns the number of acknowledged registrations too.
fn node_with_full_disk() -> (Cluster, usize) {
    prepared_node_with_full_disk(|_| {})
}

fn prepared_node_with_full_disk(prepare: impl FnOnce(&mut NodeSpec)) -> (Cluster, usize) {
    let cluster = Cluster::start_prepared(1, |specs| {
        prepare(&mut specs[0]);
        let copy = specs[0].data_dir.with_file_name(BINARY_COPY);
        // With SIGXFSZ ignored, a write past the limit fails as it would on a full disk.
        let script = format!(
            "cp \"$1\" \"$0\" && shift && trap '' XFSZ && ulimit -Sf {MAX_FILE_KIB} && exec \"$0\" \"$@\""
        );
        // The unit of `ulimit -f` in `sh` depends on which shell that is.
        specs[0].wrapper = ["bash".to_owned(), "-c".to_owned(), script, copy.display().to_string()].into();
    });
    let node = &cluster.nodes[0];
    let mut number = 0;
    until("the log is full", || {
        number += 1;
        let document = Document::new("LARGE", &format!("i-{number}"));
        let response = document
            .set("metadata", json!({"long": "x".repeat(METADATA_BYTES)}))
            .register()
            .send(node.spec.http);
        match response {
            Ok(response) if response.status == 503 => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    node.wait_for_log("the log cannot be written");
    (cluster, number - 1)
}

#[test]
#[cfg(target_os = "linux")]
fn single_node_recovers_without_a_supervisor() {
    let (cluster, acknowledged) = node_with_full_disk();
    assert_recovers_with_space(cluster, acknowledged);
}

/// `install` and package upgrades replace the binary of a running node.
#[test]
#[cfg(target_os = "linux")]
fn single_node_recovers_after_its_binary_was_replaced() {
    let (cluster, acknowledged) = node_with_full_disk();
    let binary = cluster.nodes[0].spec.data_dir.with_file_name(BINARY_COPY);
    std::fs::remove_file(&binary).unwrap();
    std::fs::write(&binary, "another version").unwrap();
    assert_recovers_with_space(cluster, acknowledged);
}

#[test]
#[cfg(target_os = "linux")]
fn watchdog_allows_for_a_start_only_during_the_restart() {
    let mut notifications = None;
    let (cluster, acknowledged) = prepared_node_with_full_disk(|spec| {
        let systemd = crate::systemd::FakeSystemd::supervise(spec, std::time::Duration::from_secs(30));
        notifications = Some(std::thread::spawn(move || {
            systemd.wait_for("WATCHDOG_USEC=300000000");
            systemd.wait_for("WATCHDOG_USEC=30000000");
        }));
    });
    assert_recovers_with_space(cluster, acknowledged);
    notifications.unwrap().join().unwrap();
}

#[cfg(target_os = "linux")]
fn assert_recovers_with_space(mut cluster: Cluster, acknowledged: usize) {
    use rustix::process::{Pid, Resource, getrlimit, prlimit};

    let node = &mut cluster.nodes[0];
    node.wait_unready("then this node recovers automatically");
    prlimit(Pid::from_raw(node.pid() as i32), Resource::Fsize, getrlimit(Resource::Fsize)).unwrap();
    node.wait_ready();
    for number in 1..=acknowledged {
        assert_eq!(Document::new("LARGE", &format!("i-{number}")).renew().expect(node.spec.http).status, 200);
    }
    assert!(node.terminate().success());
}

#[test]
fn full_disk_logs_no_warnings_from_dependencies() {
    let (cluster, _) = node_with_full_disk();
    let node = &cluster.nodes[0];
    let lines: Vec<Value> = node.log().lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let is_warning_or_error = |line: &&Value| line["level"] == "WARN" || line["level"] == "ERROR";
    let is_from_this_crate =
        |line: &&Value| line["target"].as_str().is_some_and(|from| from.starts_with("rs_registry"));
    let third_party: Vec<&Value> =
        lines.iter().filter(is_warning_or_error).filter(|line| !is_from_this_crate(line)).collect();
    assert!(third_party.is_empty(), "{third_party:#?}");
    assert!(lines.iter().filter(is_warning_or_error).any(|line| is_from_this_crate(&line)), "{lines:#?}");
}
