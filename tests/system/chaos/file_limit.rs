//! File descriptor exhaustion: a node temporarily cannot open files or connections.

use std::thread::sleep;
use std::time::Duration;

use rs_registry_testkit::Cluster;
use rustix::process::{Pid, Resource, Rlimit, prlimit};

use super::registration_load::RegistrationLoad;
use super::withdrawn::FaultTarget;

const FAULT_DURATION: Duration = Duration::from_secs(6);
/// Metadata size per instance. Large enough that the log rotates its 2 MiB files several times per second.
const METADATA_BYTES: usize = 50_000;
const IDS_PER_CLIENT: usize = 20;
/// Registrations to wait for on each node, before and after the fault.
const MIN_REGISTRATIONS: usize = 20;

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn leader_runs_out_of_file_descriptors() {
    exhaust_file_descriptors("no files for the leader", |cluster| vec![FaultTarget::Leader.index(cluster)]);
}

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn follower_runs_out_of_file_descriptors() {
    exhaust_file_descriptors("no files for a follower", |cluster| vec![FaultTarget::Follower.index(cluster)]);
}

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn all_nodes_run_out_of_file_descriptors() {
    exhaust_file_descriptors("no files for all nodes", |cluster| (0..cluster.nodes.len()).collect());
}

fn exhaust_file_descriptors(name: &str, targets: impl FnOnce(&mut Cluster) -> Vec<usize>) {
    let mut cluster = Cluster::start_with(3, &["--snapshot-entries", "200", "--snapshot-keep-entries", "10"]);
    let targets = targets(&mut cluster);
    let addrs = cluster.addrs();
    let load = RegistrationLoad::start(&addrs, METADATA_BYTES, IDS_PER_CLIENT);
    addrs.iter().for_each(|addr| load.wait_for(MIN_REGISTRATIONS, *addr));
    let limited = targets.iter().map(|index| {
        let pid = Pid::from_raw(cluster.nodes[*index].pid().cast_signed()).expect("a valid PID");
        (pid, set_limit(pid, |limit| Rlimit { current: Some(3), ..limit }))
    });
    let limited: Vec<(Pid, Rlimit)> = limited.collect();
    sleep(FAULT_DURATION);
    for (pid, before) in limited {
        set_limit(pid, |_| before);
    }
    for (node, addr) in cluster.nodes.iter_mut().zip(&addrs) {
        node.wait_ready();
        load.wait_for(MIN_REGISTRATIONS, *addr);
    }
    load.finish(name, &mut cluster, addrs[targets[0]]);
}

/// Changes a process's open file limit and returns the previous one.
fn set_limit(pid: Pid, change: impl FnOnce(Rlimit) -> Rlimit) -> Rlimit {
    let unlimited = Rlimit { current: None, maximum: None };
    let before = open_file_limit(pid).unwrap_or(unlimited);
    prlimit(Some(pid), Resource::Nofile, change(before)).expect("set the node's open file limit")
}

/// Reads the limit from `/proc`, because `prlimit` returns it only when setting a new one.
fn open_file_limit(pid: Pid) -> Option<Rlimit> {
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", pid.as_raw_nonzero())).ok()?;
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    let mut fields = line.split_whitespace();
    let mut number = || fields.next()?.parse().ok();
    Some(Rlimit { current: number(), maximum: number() })
}
