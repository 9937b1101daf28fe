//! Automatic repairs keep every acknowledged write, and a corrupt snapshot harms neither its sender nor its receiver.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;

use rs_registry_testkit::steps::{
    SHORT_LOG, make_leader, register, wait_healthy, wait_unhealthy, write_past_purge,
};
use rs_registry_testkit::{Cluster, Document, Node, Request, applications, copy_dir, until};

/// Writes until no snapshot is in progress or about to start, which would replace an edited one.
fn write_until_snapshot_is_recent(node: &Node) {
    until("the snapshot is recent", || {
        register(node, "FILLER", "filler-0");
        let view = node.view()?;
        let is_recent = view.last_log_index < view.snapshot_index.map(|index| index + 80);
        if is_recent { Ok(()) } else { Err(format!("{view:?}")) }
    });
}

/// Edits the node's snapshot in place, as a failing disk would.
fn edit_snapshot(node: &Node, edit: impl FnOnce(&mut [u8])) {
    let path = node.spec.data_dir.join("snapshot/current");
    let mut bytes = fs::read(&path).expect("a snapshot");
    edit(&mut bytes);
    File::options().write(true).open(&path).and_then(|file| file.write_all_at(&bytes, 0)).expect("written");
}

/// Changes a record under a valid checksum, as bad memory would.
fn corrupt_record(bytes: &mut [u8]) {
    let id = bytes.windows(7).position(|window| window == b"filler-").expect("a registration");
    bytes[id] = b'k';
    let (contents, checksum) = bytes.split_at_mut(bytes.len() - 4);
    checksum.copy_from_slice(&crc32fast::hash(contents).to_be_bytes());
}

/// Corrupts the leader's snapshot while a follower needs it. Returns the logs of the leader and the follower.
fn catch_up_from_corrupt_snapshot(corrupt: impl FnOnce(&mut [u8])) -> (String, String) {
    let mut cluster = Cluster::start_with(3, SHORT_LOG);
    let (leader, follower) = (0, 2);
    cluster.nodes[follower].terminate();
    make_leader(&mut cluster, leader);
    write_past_purge(&cluster.nodes[leader]);
    write_until_snapshot_is_recent(&cluster.nodes[leader]);
    // The other follower has a snapshot too, and may take over on a busy machine.
    cluster.nodes[1].terminate();
    edit_snapshot(&cluster.nodes[leader], corrupt);
    cluster.nodes[follower].start();
    cluster.nodes[follower].wait_ready();
    cluster.assert_states_equal();
    assert!(cluster.nodes[leader].is_running());
    (cluster.nodes[leader].log(), cluster.nodes[follower].log())
}

#[test]
fn the_leader_rebuilds_a_snapshot_with_a_bad_checksum_instead_of_sending_it() {
    let header: fn(&mut [u8]) = |bytes| bytes[0] ^= 1;
    let body: fn(&mut [u8]) = |bytes| bytes[bytes.len() - 20] ^= 1;
    for corrupt in [header, body] {
        let (leader, follower) = catch_up_from_corrupt_snapshot(corrupt);
        assert!(leader.contains("local snapshot is corrupt; rebuilding it"), "{leader}");
        assert!(!follower.contains("the snapshot is corrupt"), "{follower}");
    }
}

#[test]
fn a_snapshot_that_fails_to_load_is_rejected_and_rebuilt() {
    let (leader, follower) = catch_up_from_corrupt_snapshot(corrupt_record);
    assert!(follower.contains("rejected a snapshot from the leader"), "{follower}");
    for line in ["snapshot transfer failed", "local snapshot is corrupt; rebuilding it"] {
        assert!(leader.contains(line), "{leader}");
    }
}

#[test]
fn a_node_whose_own_snapshot_fails_to_load_fetches_another() {
    let mut cluster = Cluster::start_with(3, SHORT_LOG);
    write_past_purge(&cluster.nodes[0]);
    cluster.nodes[0].terminate();
    let dir = cluster.nodes[0].spec.data_dir.clone();
    fs::remove_dir_all(dir.join("state")).expect("removed");
    edit_snapshot(&cluster.nodes[0], corrupt_record);
    // The first peer that it tries has the same problem.
    until("node 2 has a snapshot", || {
        cluster.nodes[1].view()?.purged_index.filter(|index| *index > 0).ok_or_else(String::new)
    });
    write_until_snapshot_is_recent(&cluster.nodes[1]);
    edit_snapshot(&cluster.nodes[1], corrupt_record);
    cluster.nodes[0].start();
    cluster.nodes[0].wait_ready();
    assert!(dir.join("snapshot/damaged").exists());
    cluster.assert_states_equal();
    cluster.nodes[1].wait_for_log("local snapshot is corrupt; rebuilding it");
}

#[test]
fn restoring_the_state_keeps_entries_that_the_node_acknowledged() {
    let mut cluster = Cluster::start_with(3, SHORT_LOG);
    let (source, repaired, leader) = (0, 1, 2);
    cluster.nodes[repaired].terminate();
    make_leader(&mut cluster, source);
    write_past_purge(&cluster.nodes[source]);
    // Its log now begins exactly where the source's snapshot ends.
    cluster.nodes[repaired].start();
    cluster.nodes[repaired].wait_ready();
    make_leader(&mut cluster, leader);
    cluster.nodes[source].terminate();
    register(&cluster.nodes[leader], "ORDERS", "acknowledged");
    cluster.nodes[repaired].kill();
    cluster.nodes[leader].kill();

    let dir = &cluster.nodes[repaired].spec.data_dir;
    fs::remove_dir_all(dir.join("state")).expect("removed");
    fs::remove_file(dir.join("snapshot/current")).expect("removed");
    cluster.nodes[source].start();
    cluster.nodes[repaired].start();
    cluster.nodes[repaired].wait_ready();
    let read = Request::get("/eureka/apps/ORDERS/acknowledged?consistency=linearizable");
    let status =
        until("a linearizable read succeeds", || match read.expect(cluster.addrs()[repaired]).status {
            503 => Err("503".to_owned()),
            status => Ok(status),
        });
    assert_eq!(status, 200);
}

/// One of the two holders of a write loses it while the other is down, so the cluster continues without it.
#[test]
fn a_node_whose_committed_entries_were_replaced_withdraws_and_keeps_them() {
    let mut cluster = Cluster::start(3);
    let (holder, lossy, behind) = (0, 1, 2);
    make_leader(&mut cluster, holder);
    register(&cluster.nodes[holder], "ORDERS", "first");
    cluster.wait_converged();
    cluster.nodes[lossy].terminate();
    let (data_dir, older) = (cluster.nodes[lossy].spec.data_dir.clone(), cluster.scratch("older"));
    copy_dir(&data_dir, &older);
    cluster.nodes[lossy].start();
    cluster.nodes[lossy].wait_ready();
    cluster.nodes[behind].kill();
    register(&cluster.nodes[holder], "ORDERS", "lost");
    cluster.nodes[lossy].kill();
    cluster.nodes[holder].terminate();
    fs::remove_dir_all(&data_dir).expect("removed");
    fs::rename(&older, &data_dir).expect("replaced");
    for index in [lossy, behind] {
        cluster.nodes[index].start();
    }
    cluster.nodes[behind].wait_ready();
    register(&cluster.nodes[behind], "ORDERS", "replacement");

    cluster.nodes[holder].start();
    cluster.nodes[holder].wait_for_log("log history diverged");
    wait_unhealthy(&cluster.nodes[behind], "node 1: log history diverged");
    let addr = cluster.addrs()[holder];
    assert_eq!(Request::get("/readyz").expect(addr).status, 503);
    assert_eq!(Request::get("/eureka/apps?consistency=linearizable").expect(addr).status, 503);
    assert_eq!(applications(addr)["ORDERS"].keys().collect::<Vec<_>>(), ["first", "lost"]);
    assert!(cluster.nodes[holder].is_running());

    cluster.nodes[holder].kill();
    fs::remove_dir_all(&cluster.nodes[holder].spec.data_dir).expect("removed");
    cluster.nodes[holder].start();
    wait_healthy(&cluster.nodes[behind]);
    cluster.assert_states_equal();
}

/// A corrupt state store or snapshot is quarantined, and the node recovers without it.
#[test]
fn corrupt_state_and_snapshot_are_quarantined() {
    let mut cluster =
        Cluster::start_with(3, &["--snapshot-entries", "100", "--snapshot-keep-entries", "10000"]);
    let follower = cluster.follower();
    let addr = cluster.addrs()[follower];
    for number in 0..250 {
        let document = Document::new("DAMAGED", &format!("i-{}", number % 50));
        document.register().expect_eventually(addr, 204);
    }
    cluster.wait_converged();
    assert!(cluster.nodes[follower].terminate().success());
    let dir = cluster.nodes[follower].spec.data_dir.clone();
    for file in ["state/conf", "snapshot/current"] {
        let mut bytes = fs::read(dir.join(file)).expect("read file written at shutdown");
        bytes.iter_mut().for_each(|byte| *byte ^= 0xff);
        fs::write(dir.join(file), bytes).expect("write corrupt file");
    }
    cluster.nodes[follower].start();
    cluster.nodes[follower].wait_ready();
    for quarantined in ["state.damaged", "snapshot/damaged"] {
        assert!(dir.join(quarantined).exists(), "{quarantined} is missing");
    }
    let log = cluster.nodes[follower].log();
    for warning in ["stored state is unreadable; moving it aside", "snapshot is corrupt; moving it aside"] {
        assert!(log.contains(warning), "missing log line: {warning}");
    }
    cluster.assert_states_equal();
    assert_eq!(applications(addr)["DAMAGED"].len(), 50);
}
