//! Injects system call errors into one storage component of a node: the log, snapshots or persisted state.

use std::path::Path;
use std::{fs, thread};

use rs_registry_testkit::{Cluster, until};

use super::registration_load::RegistrationLoad;
use super::strace::Strace;
use super::withdrawn::{
    FaultTarget, assert_recovers_after_restart, assert_withdrawn, wait_until_ready_with_warning,
};

const LOG_WRITE_ERROR: &str = "the log cannot be written: Input/output error (os error 5)";

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn leader_log_sync_fails() {
    fail_log("failed sync of the leader's log", FaultTarget::Leader, "fdatasync", 100, usize::MAX);
}

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn follower_log_sync_fails() {
    fail_log("failed sync of a follower's log", FaultTarget::Follower, "fdatasync", 100, usize::MAX);
}

/// Fails the directory `fsync` when the log rotates to a new file, which happens every 2 MiB.
#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn leader_log_rotation_fails() {
    fail_log("no next file for the leader's log", FaultTarget::Leader, "fsync", 50_000, 20);
}

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn follower_log_rotation_fails() {
    fail_log("no next file for a follower's log", FaultTarget::Follower, "fsync", 50_000, 20);
}

fn fail_log(name: &str, target: FaultTarget, syscalls: &str, bytes: usize, ids: usize) {
    Strace::require(syscalls, "error=EIO");
    // The fault hits every file of the process, so a state flush would look like a retried sync of the log.
    let mut cluster = Cluster::start_with(3, &["--state-flush-interval-ms=600000"]);
    let index = target.index(&mut cluster);
    let (addr, pid) = (cluster.addrs()[index], cluster.nodes[index].pid());
    let trace = cluster.scratch("strace");
    let load = RegistrationLoad::start(&cluster.addrs(), bytes, ids);
    load.wait_for(10, addr);
    let fault = Strace::attach(pid, syscalls, "error=EIO", trace).expect("attach strace");
    assert_withdrawn(&cluster, index, &load, LOG_WRITE_ERROR);
    // A failed sync must not be retried: the kernel may have dropped the dirty pages.
    let trace_output = fault.detach();
    let failed = trace_output.lines().filter(|line| line.contains("EIO")).count();
    assert_eq!(failed, 1, "node continued after a failed sync: {trace_output}");
    assert_recovers_after_restart(&mut cluster, index);
    load.wait_for(10, addr);
    load.finish(name, &mut cluster, addr);
}

/// Otherwise the restarted process would read the unsynced entries and treat them as durable.
#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn unsynced_entries_are_discarded_after_a_restart() {
    use rs_registry_testkit::Document;
    Strace::require("fdatasync", "error=EIO");
    let cluster = Cluster::start(1);
    let (addr, pid) = (cluster.addrs()[0], cluster.nodes[0].pid());
    assert_eq!(Document::new("DISK", "kept").register().expect(addr).status, 204);
    let log = cluster.nodes[0].spec.data_dir.join("log");
    let before = stable_dir_size(&log);
    let fault = Strace::attach(pid, "fdatasync", "error=EIO", cluster.scratch("strace"));
    let fault = fault.expect("attach strace");
    assert_eq!(Document::new("DISK", "lost").register().expect(addr).status, 503);
    drop(fault.detach());
    // The log may shrink: the commit index that follows the last entry is not synced either.
    assert!(dir_size(&log) <= before, "log grew to {} bytes from {before}", dir_size(&log));
    let mut cluster = cluster;
    cluster.nodes[0].restart();
    assert_eq!(Document::new("DISK", "kept").read().expect(addr).status, 200);
    assert_eq!(Document::new("DISK", "lost").read().expect(addr).status, 404);
}

fn stable_dir_size(log: &Path) -> u64 {
    let mut bytes = dir_size(log);
    loop {
        thread::sleep(std::time::Duration::from_millis(200));
        let now = dir_size(log);
        if now == bytes {
            return bytes;
        }
        bytes = now;
    }
}

fn dir_size(dir: &Path) -> u64 {
    fs::read_dir(dir)
        .expect("read the directory")
        .map(|file| file.expect("a directory entry").metadata().expect("file metadata").len())
        .sum()
}

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn snapshot_write_fails() {
    let name = "no snapshot can be written";
    let flags = ["--snapshot-entries", "100", "--snapshot-keep-entries", "10"];
    fail_component(
        name,
        "fsync",
        "snapshot",
        "but no snapshot can be written: No space left on device",
        &flags,
        |cluster| {
            for node in &cluster.nodes {
                let names = fs::read_dir(node.spec.data_dir.join("snapshot")).expect("a directory").flatten();
                let leftovers: Vec<_> =
                    names.map(|file| file.file_name()).filter(|name| name == "writing").collect();
                assert!(leftovers.is_empty(), "partial snapshot was not removed: {leftovers:?}");
            }
        },
    );
}

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn state_write_fails() {
    let name = "the state cannot be written";
    let flags = ["--state-flush-interval-ms", "100"];
    fail_component(
        name,
        "pwrite64",
        "state",
        "but the state cannot be written: no storage space",
        &flags,
        |_| {},
    );
}

/// Fails a component other than the log on the leader and on one follower. Both must stay available.
fn fail_component(
    name: &str,
    syscalls: &str,
    part: &str,
    reason: &str,
    flags: &[&str],
    check: impl FnOnce(&Cluster),
) {
    Strace::require(syscalls, "error=ENOSPC");
    let mut cluster = Cluster::start_with(3, flags);
    let targets = [cluster.leader(), cluster.follower()];
    let addrs = cluster.addrs();
    let term = cluster.nodes[targets[0]].view().expect("node status").term;
    let faults = targets.map(|index| {
        let trace = cluster.scratch(&format!("strace-{index}"));
        Strace::attach(cluster.nodes[index].pid(), syscalls, "error=ENOSPC", trace).expect("attach strace")
    });
    let load = RegistrationLoad::start(&addrs, 100, usize::MAX);
    for index in targets {
        wait_until_ready_with_warning(addrs[index], part, Some(reason));
    }
    load.wait_for(100, addrs[targets[1]]);
    for index in targets {
        wait_until_ready_with_warning(addrs[index], part, Some(reason));
        let log = cluster.nodes[index].log();
        // The event history uses the same system calls, and reports its own failure.
        let (history_reports, reports): (Vec<_>, Vec<_>) = log
            .lines()
            .filter(|line| line.contains("be written") || line.contains("disk writes recovered"))
            .partition(|line| line.contains("event history"));
        assert_eq!(reports.len(), 1, "expected the failure to be logged exactly once: {reports:#?}");
        assert!(history_reports.len() <= 1, "repeated history failure: {history_reports:#?}");
        assert_eq!(cluster.nodes[index].view().expect("node status").term, term, "unexpected election");
    }
    faults.into_iter().for_each(|fault| drop(fault.detach()));
    check(&cluster);
    if part == "snapshot" {
        for index in targets {
            until("the snapshot is retried automatically", || {
                let view = cluster.nodes[index].view()?;
                (view.snapshot_index > Some(0)).then_some(()).ok_or_else(|| format!("{view:?}"))
            });
        }
    }
    for index in targets {
        wait_until_ready_with_warning(addrs[index], part, None);
    }
    load.finish(name, &mut cluster, addrs[targets[1]]);
}
