//! The previous release's CLI manages a cluster of the current version.

use std::process::Command;

use rs_registry_core::cluster::StorageFormatRange;
use rs_registry_testkit::{Cluster, RELEASED};
use serde_json::json;

use super::versions::{RELEASED_FORMAT, document, pinned_format};

/// Returns whether the command succeeded, and its output.
fn run_released(cluster: &Cluster, arguments: &str) -> (bool, String) {
    let mut command = Command::new(&*RELEASED);
    command.args(arguments.split(' ')).arg(format!("--urls=http://{}", cluster.addrs()[0]));
    let output = command.current_dir(cluster.scratch("")).output().unwrap();
    let text = String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned();
    (output.status.success(), text)
}

#[test]
#[ignore = "needs the released binary: tests/upgrade/run.sh"]
fn released_cli_works_with_current_nodes() {
    let mut cluster = Cluster::start(3);
    let addr = cluster.addrs()[0];
    for id in ["o-1", "o-2", "o-3"] {
        let document = document("ORDERS", id).set("metadata", json!({"version": "1.4"}));
        assert_eq!(document.register().expect(addr).status, 204);
    }
    let successor = cluster.follower() + 1;
    for (arguments, expected) in [
        ("cluster wait-healthy", "healthy"),
        ("cluster status", "leader"),
        ("whoami", "admin"),
        ("get apps", "ORDERS"),
        ("get ORDERS", "o-2"),
        ("describe ORDERS o-1", "o-1"),
        ("put-status ORDERS o-1 out-of-service --for 1h", "OUT_OF_SERVICE"),
        ("get overrides", "o-1"),
        ("put-status ORDERS --match version=1.4 remove", "removed the status override"),
        ("get alerts", "ORDERS"),
        ("alert silence ORDERS --for 1h --reason upgrade", "ORDERS"),
        ("get changes", "ORDERS"),
        ("get readers", "caller"),
        ("drain ORDERS o-2 --settle 0s --peer-wait 0s", "every caller has fetched"),
        ("delete ORDERS o-2", "o-2"),
        (&format!("cluster transfer-leader {successor}"), "is now the leader"),
    ] {
        let (succeeded, text) = run_released(&cluster, arguments);
        assert!(succeeded && text.contains(expected), "{arguments}: {text}");
    }
}

/// `backup` verifies what it saves, so it must know the cluster's format.
#[test]
#[ignore = "needs the released binary: tests/upgrade/run.sh"]
fn released_cli_takes_backups_until_the_format_is_raised() {
    let is_format_unchanged = StorageFormatRange::SUPPORTED.newest().number() == RELEASED_FORMAT;
    let pinned_format = pinned_format();
    for (flags, succeeds) in [(&[pinned_format.as_str()][..], true), (&[], is_format_unchanged)] {
        let expected = if succeeds { "2 instances" } else { "upgrade to the version that the cluster runs" };
        let cluster = Cluster::start_with(3, flags);
        for id in ["o-1", "o-2"] {
            assert_eq!(document("ORDERS", id).register().expect(cluster.addrs()[0]).status, 204);
        }
        let (succeeded, text) = run_released(&cluster, "backup --out backup");
        assert!(succeeded == succeeds && text.contains(expected), "{flags:?}: {text}");
        assert_eq!(cluster.scratch("backup").exists(), succeeds);
    }
}
