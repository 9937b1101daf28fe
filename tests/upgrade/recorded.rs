//! The current version opens the recorded data directories and backups of every release.

use std::fs;
use std::net::SocketAddr;

use rs_registry_testkit::{Cluster, Node, NodeSpec, Request, free_addr, run_ok, until};

use super::recording::{ALERT_KEY, BACKUP, Expected, events, load, recordings_dir};
use super::versions::{assert_upgraded, run_workload, visible_state};

#[test]
#[ignore = "needs libfaketime: tests/upgrade/run.sh"]
fn data_of_every_release_opens_whole() {
    let entries = fs::read_dir(recordings_dir()).unwrap().flatten().filter(|entry| entry.path().is_dir());
    let mut releases: Vec<String> = entries.map(|entry| entry.file_name().into_string().unwrap()).collect();
    releases.sort();
    assert!(releases.iter().any(|release| release == "0.11.0"), "{releases:?}");
    for release in releases {
        println!("opening the data of {release}");
        let (mut cluster, expected) = load(&release);
        assert_backup_restores(&cluster, &expected);
        assert_directories_open(&mut cluster, &expected);
        assert_wiped_node_catches_up(&mut cluster, &expected);
    }
}

fn assert_responses(addr: SocketAddr, expected: &Expected) {
    assert_eq!(visible_state(addr), expected.state);
    let list = Request::get("/api/alerts?app=VAULT").expect(addr).value();
    let alert = &list["alerts"][0];
    assert_eq!(alert["acknowledgment"]["who"].as_str(), expected.acknowledged_by.as_deref(), "{list}");
    if expected.acknowledged_by.is_some() {
        assert_eq!([&alert["key"], &alert["severity"]], [ALERT_KEY, "critical"], "{list}");
    }
}

fn assert_directories_open(cluster: &mut Cluster, expected: &Expected) {
    // The second start loads the migrated state from disk.
    for is_migrated in [false, true] {
        if is_migrated {
            cluster.nodes.iter_mut().for_each(|node| assert!(node.terminate().success()));
        }
        cluster.start_nodes();
        assert_upgraded(cluster);
        for node in &cluster.nodes {
            assert_responses(node.spec.http, expected);
            if let Some(expected) = &expected.events {
                until("the history is complete", || {
                    let actual = events(node.spec.http, "STORED");
                    (actual == *expected).then_some(()).ok_or(format!("{actual:?} instead of {expected:?}"))
                });
            }
            // A node would hide these faults by rebuilding its state.
            let log = node.log();
            for fault in ["stored state is", "is corrupt", "diverged"] {
                assert!(!log.contains(fault), "{log}");
            }
        }
    }
}

fn assert_wiped_node_catches_up(cluster: &mut Cluster, expected: &Expected) {
    let wiped = cluster.follower();
    let node = &mut cluster.nodes[wiped];
    node.kill();
    fs::remove_dir_all(&node.spec.data_dir).unwrap();
    node.restart();
    cluster.assert_states_equal();
    assert_responses(cluster.addrs()[wiped], expected);
    run_workload(&cluster.addrs(), "AFTER", 2);
    cluster.assert_states_equal();
}

fn assert_backup_restores(cluster: &Cluster, expected: &Expected) {
    let peer = free_addr();
    let spec = NodeSpec {
        id: 7,
        http: free_addr(),
        peer,
        data_dir: cluster.scratch("restored"),
        log_file: cluster.scratch("restored.log"),
        initial_cluster: format!("7={peer}"),
        extra_flags: vec!["--cluster-name=restored".to_owned()],
        ..cluster.nodes[0].spec.clone()
    };
    run_ok(&[
        "restore",
        &format!("--in={}", cluster.scratch(BACKUP).display()),
        &format!("--data-dir={}", spec.data_dir.display()),
        &format!("--initial-cluster={}", spec.initial_cluster),
        "--node-id=7",
        "--cluster-name=restored",
    ]);
    let mut restored = Node::spawn(spec);
    restored.wait_ready();
    assert_responses(restored.spec.http, expected);
}
