//! Injects system call errors into one storage component of a node: the log, snapshots or persisted state.

use std::path::Path;
use std::{fs, thread};

use rs_registry_testkit::{Cluster, until};

use super::registering::Registering;
use super::strace::Strace;
use super::withdrawn::{Which, assert_restart_helps, assert_withdrawn, until_ready_but};

const FAILED: &str = "the log cannot be written: Input/output error (os error 5)";

#[test]
#[ignore = "takes minutes: tests/chaos/run.sh"]
fn the_log_of_the_leader_cannot_be_synced() {
    fail_log("failed sync of the leader's log", Which::Leader, "fdatasync", 100, usize::MAX);
}

#[test]
#[ignore = "takes minutes: tests/chaos/run.sh"]
fn the_log_of_a_follower_cannot_be_synced() {
    fail_log("failed sync of a follower's log", Which::Follower, "fdatasync", 100, usize::MAX);
}

/// Fails the directory `fsync` when the log rotates to a new file, which happens every 2 MiB.
#[test]
#[ignore = "takes minutes: tests/chaos/run.sh"]
fn the_log_of_the_leader_gets_no_next_file() {
    fail_log("no next file for the leader's log", Which::Leader, "fsync", 50_000, 20);
}

#[test]
#[ignore = "takes minutes: tests/chaos/run.sh"]
fn the_log_of_a_follower_gets_no_next_file() {
    fail_log("no next file for a follower's log", Which::Follower, "fsync", 50_000, 20);
}

fn fail_log(name: &str, which: Which, calls: &str, bytes: usize, ids: usize) {
    Strace::require(calls, "error=EIO");
    let mut cluster = Cluster::start(3);
    let place = which.place(&mut cluster);
    let (addr, pid) = (cluster.addrs()[place], cluster.nodes[place].pid());
    let trace = cluster.scratch("strace");
    let registering = Registering::start(&cluster.addrs(), bytes, ids);
    registering.wait_for(10, addr);
    let fault = Strace::attach(pid, calls, "error=EIO", trace).expect("attach strace");
    assert_withdrawn(&cluster, place, &registering, FAILED);
    // A failed sync must not be retried: the kernel may have dropped the dirty pages.
    let traced = fault.detach();
    let failed = traced.lines().filter(|line| line.contains("EIO")).count();
    assert_eq!(failed, 1, "node continued after a failed sync: {traced}");
    assert_restart_helps(&mut cluster, place);
    registering.wait_for(10, addr);
    registering.finish(name, &mut cluster, addr);
}

/// Otherwise the restarted process would read the unsynced entries and treat them as durable.
#[test]
#[ignore = "takes minutes: tests/chaos/run.sh"]
fn entries_that_could_not_be_synced_are_gone_after_a_restart() {
    use rs_registry_testkit::Document;
    Strace::require("fdatasync", "error=EIO");
    let cluster = Cluster::start(1);
    let (addr, pid) = (cluster.addrs()[0], cluster.nodes[0].pid());
    assert_eq!(Document::new("DISK", "kept").register().expect(addr).status, 204);
    let log = cluster.nodes[0].spec.data_dir.join("log");
    let before = settled_bytes(&log);
    let fault = Strace::attach(pid, "fdatasync", "error=EIO", cluster.scratch("strace"));
    let fault = fault.expect("attach strace");
    assert_eq!(Document::new("DISK", "lost").register().expect(addr).status, 503);
    drop(fault.detach());
    // The log may shrink: the commit index that follows the last entry is not synced either.
    assert!(bytes_in(&log) <= before, "log grew to {} bytes from {before}", bytes_in(&log));
    let mut cluster = cluster;
    cluster.nodes[0].restart();
    assert_eq!(Document::new("DISK", "kept").read().expect(addr).status, 200);
    assert_eq!(Document::new("DISK", "lost").read().expect(addr).status, 404);
}

fn settled_bytes(log: &Path) -> u64 {
    let mut bytes = bytes_in(log);
    loop {
        thread::sleep(std::time::Duration::from_millis(200));
        let now = bytes_in(log);
        if now == bytes {
            return bytes;
        }
        bytes = now;
    }
}

fn bytes_in(dir: &Path) -> u64 {
    fs::read_dir(dir)
        .expect("read the directory")
        .map(|file| file.expect("a directory entry").metadata().expect("file metadata").len())
        .sum()
}

#[test]
#[ignore = "takes minutes: tests/chaos/run.sh"]
fn no_snapshot_can_be_written() {
    let name = "no snapshot can be written";
    let flags = ["--snapshot-entries", "100", "--snapshot-keep-entries", "10"];
    fail_other_part(
        name,
        "fsync",
        "snapshot",
        "but no snapshot can be written: No space left on device",
        &flags,
        |cluster| {
            for node in &cluster.nodes {
                let names = fs::read_dir(node.spec.data_dir.join("snapshot")).expect("a directory").flatten();
                let left: Vec<_> =
                    names.map(|file| file.file_name()).filter(|name| name == "writing").collect();
                assert!(left.is_empty(), "partial snapshot was not removed: {left:?}");
            }
        },
    );
}

#[test]
#[ignore = "takes minutes: tests/chaos/run.sh"]
fn the_state_cannot_be_written() {
    let name = "the state cannot be written";
    let flags = ["--state-flush-interval-ms", "100"];
    fail_other_part(
        name,
        "pwrite64",
        "state",
        "but the state cannot be written: no storage space",
        &flags,
        |_| {},
    );
}

/// Fails a component other than the log on the leader and on one follower. Both must stay available.
fn fail_other_part(
    name: &str,
    calls: &str,
    part: &str,
    reason: &str,
    flags: &[&str],
    look: impl FnOnce(&Cluster),
) {
    Strace::require(calls, "error=ENOSPC");
    let mut cluster = Cluster::start_with(3, flags);
    let places = [cluster.leader(), cluster.follower()];
    let addrs = cluster.addrs();
    let term = cluster.nodes[places[0]].view().expect("node status").term;
    let faults = places.map(|place| {
        let trace = cluster.scratch(&format!("strace-{place}"));
        Strace::attach(cluster.nodes[place].pid(), calls, "error=ENOSPC", trace).expect("attach strace")
    });
    let registering = Registering::start(&addrs, 100, usize::MAX);
    for place in places {
        until_ready_but(addrs[place], part, Some(reason));
    }
    registering.wait_for(100, addrs[places[1]]);
    for place in places {
        until_ready_but(addrs[place], part, Some(reason));
        let log = cluster.nodes[place].log();
        let reports =
            log.lines().filter(|line| line.contains("be written") || line.contains("disk writes recovered"));
        assert_eq!(reports.count(), 1, "expected the failure to be logged exactly once: {log}");
        assert_eq!(cluster.nodes[place].view().expect("node status").term, term, "unexpected election");
    }
    faults.into_iter().for_each(|fault| drop(fault.detach()));
    look(&cluster);
    if part == "snapshot" {
        for place in places {
            until("the snapshot is retried automatically", || {
                let view = cluster.nodes[place].view()?;
                (view.snapshot_index > Some(0)).then_some(()).ok_or_else(|| format!("{view:?}"))
            });
        }
    } else {
        for place in places {
            cluster.nodes[place].restart();
        }
    }
    for place in places {
        until_ready_but(addrs[place], part, None);
    }
    registering.finish(name, &mut cluster, addrs[places[1]]);
}
