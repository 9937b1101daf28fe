//! File descriptor exhaustion: a node temporarily cannot open files or connections.

use std::thread::sleep;
use std::time::Duration;

use rs_registry_testkit::Cluster;
use rustix::process::{Pid, Resource, Rlimit, prlimit};

use super::registering::Registering;
use super::withdrawn::Which;

const LASTS: Duration = Duration::from_secs(6);
/// Metadata size per instance. Large enough that the log rotates its 2 MiB files several times per second.
const BYTES: usize = 50_000;
const IDS: usize = 20;
/// Registrations to wait for on each node, before and after the fault.
const SOME: usize = 20;

#[test]
#[ignore = "takes minutes: tests/chaos/run.sh"]
fn the_leader_can_open_no_files() {
    open_no_files("no files for the leader", |cluster| vec![Which::Leader.place(cluster)]);
}

#[test]
#[ignore = "takes minutes: tests/chaos/run.sh"]
fn a_follower_can_open_no_files() {
    open_no_files("no files for a follower", |cluster| vec![Which::Follower.place(cluster)]);
}

#[test]
#[ignore = "takes minutes: tests/chaos/run.sh"]
fn no_node_can_open_files() {
    open_no_files("no files for all nodes", |cluster| (0..cluster.nodes.len()).collect());
}

fn open_no_files(name: &str, places: impl FnOnce(&mut Cluster) -> Vec<usize>) {
    let mut cluster = Cluster::start_with(3, &["--snapshot-entries", "200", "--snapshot-keep-entries", "10"]);
    let places = places(&mut cluster);
    let addrs = cluster.addrs();
    let registering = Registering::start(&addrs, BYTES, IDS);
    addrs.iter().for_each(|addr| registering.wait_for(SOME, *addr));
    let limited = places.iter().map(|place| {
        let pid = Pid::from_raw(cluster.nodes[*place].pid().cast_signed()).expect("a valid PID");
        (pid, set_limit(pid, |limit| Rlimit { current: Some(3), ..limit }))
    });
    let limited: Vec<(Pid, Rlimit)> = limited.collect();
    sleep(LASTS);
    for (pid, before) in limited {
        set_limit(pid, |_| before);
    }
    for (node, addr) in cluster.nodes.iter_mut().zip(&addrs) {
        node.wait_ready();
        registering.wait_for(SOME, *addr);
    }
    registering.finish(name, &mut cluster, addrs[places[0]]);
}

/// Changes a process's open file limit and returns the previous one.
fn set_limit(pid: Pid, change: impl FnOnce(Rlimit) -> Rlimit) -> Rlimit {
    let unlimited = Rlimit { current: None, maximum: None };
    let before = limit_of(pid).unwrap_or(unlimited);
    prlimit(Some(pid), Resource::Nofile, change(before)).expect("set the node's open file limit")
}

/// Reads the limit from `/proc`, because `prlimit` returns it only when setting a new one.
fn limit_of(pid: Pid) -> Option<Rlimit> {
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", pid.as_raw_nonzero())).ok()?;
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    let mut words = line.split_whitespace();
    let mut number = || words.next()?.parse().ok();
    Some(Rlimit { current: number(), maximum: number() })
}
