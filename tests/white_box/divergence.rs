//! State divergence detection. A node whose state hash is outvoted by a majority of independent replicas
//! stops and is rebuilt. Without such a majority, no state is discarded.

use std::fs;

use rs_registry::storage::{SnapshotDir, StateStore};
use rs_registry_core::cluster::StorageFormatRange;
use rs_registry_core::registry::{AppName, InstanceId, InstanceKey, Origin, Registry, Status};
use rs_registry_testkit::steps::{SHORT_LOG, make_leader, wait_healthy, wait_unhealthy, write_past_purge};
use rs_registry_testkit::{Cluster, Document, Node, Request, applications, until};

/// At least the number of log entries between two hash comparisons.
const WRITES: usize = 256;

#[test]
#[ignore = "slow"]
fn diverged_node_stops_and_is_rebuilt_from_log() {
    assert_diverged_node_is_rebuilt(&[]);
}

#[test]
#[ignore = "slow"]
fn diverged_node_stops_and_is_rebuilt_from_peer_snapshot() {
    assert_diverged_node_is_rebuilt(&["--snapshot-entries", "200", "--snapshot-keep-entries", "20"]);
}

fn assert_diverged_node_is_rebuilt(flags: &[&str]) {
    let mut cluster = Cluster::start_with(3, flags);
    let diverged = cluster.follower();
    write(&mut cluster, WRITES);
    cluster.assert_states_equal();
    until("all nodes have compared their states", || {
        let seen: Vec<_> = cluster.addrs().into_iter().map(comparison_status).collect();
        let same = seen.iter().all(|(index, differing)| *index >= 256 && *differing == 0);
        same.then_some(()).ok_or_else(|| format!("{seen:?}"))
    });
    cluster.nodes[diverged].terminate();
    inject_divergence(&cluster.nodes[diverged].spec.data_dir);
    cluster.nodes[diverged].start();

    // No write is needed: idle nodes compare hashes at their applied index.
    let status = until("the diverged node exits", || {
        cluster.nodes[diverged].exited().ok_or_else(|| "still running".to_owned())
    });
    assert_eq!(status.code(), Some(1));
    let log = cluster.nodes[diverged].log();
    let last = log.lines().last().unwrap_or_default();
    assert!(last.contains("state diverged from the other replicas: at log index"), "{last}");
    cluster.nodes[diverged].kill();
    write(&mut cluster, 1);

    cluster.nodes[diverged].start();
    cluster.nodes[diverged].wait_ready();
    cluster.assert_states_equal();
    let before = comparison_status(cluster.addrs()[diverged]).0;
    write(&mut cluster, WRITES);
    until("the next comparison matches", || match comparison_status(cluster.addrs()[diverged]) {
        (index, differing) if index > before && differing == 0 => Ok(()),
        other => Err(format!("{other:?}")),
    });
    assert!(cluster.nodes.iter_mut().all(|node| node.is_running()));
}

const CORRUPT: usize = 0;
const HEALTHY: usize = 1;
const ABSENT: usize = 2;

/// A cluster whose corrupt leader disagrees with a healthy follower while the third node is down.
fn disputed_cluster() -> Cluster {
    let mut cluster = Cluster::start_with(3, SHORT_LOG);
    write(&mut cluster, 20);
    cluster.wait_converged();
    cluster.nodes[ABSENT].terminate();
    cluster.nodes[CORRUPT].terminate();
    inject_divergence(&cluster.nodes[CORRUPT].spec.data_dir);
    cluster.nodes[CORRUPT].start();
    make_leader(&mut cluster, CORRUPT);
    write_past_purge(&cluster.nodes[CORRUPT]);
    cluster.nodes[HEALTHY].wait_for_log("no majority of independent replicas");
    // The leader has purged the entries this node is missing, so the node installs the corrupt snapshot.
    cluster.nodes[ABSENT].start();
    cluster.nodes[ABSENT].wait_ready();
    cluster
}

fn is_corrupt(node: &Node) -> bool {
    applications(node.spec.http)["DEVIATION"]["i-7"]["status"] == "OUT_OF_SERVICE"
}

/// Waits until the healthy node has compared hashes with both peers, at which point it could be outvoted.
fn wait_for_dispute_with_both(cluster: &Cluster) {
    let path = cluster.nodes[HEALTHY].spec.data_dir.join("snapshot/provenance");
    until("the healthy node has recorded both disputes", || {
        let text = fs::read_to_string(&path).map_err(|error| error.to_string())?;
        (text.contains("\"1\":") && text.contains("\"3\":")).then_some(()).ok_or(text)
    });
}

#[test]
#[ignore = "slow"]
fn copied_corrupt_state_does_not_outvote_healthy_node() {
    let mut cluster = disputed_cluster();
    cluster.nodes[ABSENT].restart();
    wait_for_dispute_with_both(&cluster);
    wait_unhealthy(&cluster.nodes[CORRUPT], "have different states");
    assert!(cluster.nodes.iter_mut().all(Node::is_running));
    assert_eq!(cluster.nodes.iter().map(is_corrupt).collect::<Vec<_>>(), [true, false, true]);

    // The operator chooses the healthy node, as troubleshooting.md describes.
    for index in [CORRUPT, ABSENT] {
        cluster.nodes[index].terminate();
        fs::write(cluster.nodes[index].spec.data_dir.join("DISTRUSTED"), "").expect("write marker");
    }
    for index in [CORRUPT, ABSENT] {
        cluster.nodes[index].start();
    }
    wait_healthy(&cluster.nodes[HEALTHY]);
    cluster.assert_states_equal();
    assert!(!cluster.nodes.iter().any(is_corrupt));
    for node in [&cluster.nodes[CORRUPT], &cluster.nodes[ABSENT]] {
        until("the copies are confirmed", || {
            let text = fs::read_to_string(node.spec.data_dir.join("snapshot/provenance")).expect("read");
            text.contains("\"copied_at\":null").then_some(()).ok_or(text)
        });
    }
}

#[test]
#[ignore = "slow"]
fn snapshot_does_not_overwrite_disputed_state_after_restart() {
    let mut cluster = disputed_cluster();
    wait_for_dispute_with_both(&cluster);
    cluster.nodes[HEALTHY].terminate();
    for index in [CORRUPT, ABSENT] {
        write_past_purge(&cluster.nodes[index]);
    }
    // Restarting discards their checkpoints, so only the healthy node's record shows the dispute.
    for index in [CORRUPT, ABSENT] {
        cluster.nodes[index].restart();
    }
    cluster.nodes[HEALTHY].start();
    cluster.nodes[HEALTHY].wait_for_log("may be the only correct one");
    assert!(!is_corrupt(&cluster.nodes[HEALTHY]));
    let leader = cluster.leader();
    cluster.nodes[leader].wait_for_log("may be the only correct one");
}

/// Writes `writes` log entries sequentially. Retries, because the leader may change under load.
fn write(cluster: &mut Cluster, writes: usize) {
    let leader = cluster.leader();
    let addr = cluster.addrs()[leader];
    for number in 0..writes {
        let document = Document::new("DEVIATION", &format!("i-{}", number % 20)).lease_secs(3600);
        document.register().expect_eventually(addr, 204);
    }
}

/// Returns the last log index that the node compared, and the number of peers whose state differs.
fn comparison_status(addr: std::net::SocketAddr) -> (u64, usize) {
    let view = Request::get("/api/cluster").expect(addr).value();
    let index = view["state_compared_index"].as_u64().unwrap_or_else(|| panic!("no index: {view}"));
    (index, view["state_differs_at"].as_object().map_or(0, |differing| differing.len()))
}

/// Replaces the stored state of a stopped node with a valid one that does not match the log.
fn inject_divergence(data_dir: &std::path::Path) {
    let store = StateStore::open(&data_dir.join("state"), StorageFormatRange::SUPPORTED).expect("open state");
    let (mut header, snapshot) = store.load().expect("load state").expect("state exists");
    let mut registry = Registry::from_snapshot(snapshot).expect("valid snapshot");
    let key = InstanceKey::new(
        AppName::parse("DEVIATION").expect("app name"),
        InstanceId::parse("i-7").expect("ID"),
    );
    registry.set_status(&key, Status::OutOfService, None, false, Origin::Client, &mut Vec::new());
    header.sequence = registry.sequence();
    header.state_hash = registry.state_hash().value();
    header.delta_entries = registry.delta().entries().len() as u64;
    store.replace(&header, &registry.snapshot()).expect("replace state");
    store.sync().expect("sync state");
    // The node loads the newer of the stored state and the snapshot, so modify both.
    let snapshots =
        SnapshotDir::open(&data_dir.join("snapshot"), StorageFormatRange::SUPPORTED).expect("snapshots");
    snapshots.write(&header, &registry.snapshot()).expect("write snapshot");
}
