//! A stalled disk: every `fdatasync`, `fsync` and `sync_file_range` takes ten seconds.

use std::time::Duration;

use super::strace::Strace;
use super::trial::Trial;

const STALL_DURATION: Duration = Duration::from_secs(10);
const SYNC_SYSCALLS: &str = "fdatasync,fsync,sync_file_range";

#[test]
#[ignore = "takes minutes: tests/chaos/run.sh"]
fn leader_disk_stalls() {
    stall(
        "stalled disk of the leader",
        |trial| vec![trial.cluster.leader()],
        |trial| trial.wait_for_renewals(),
    );
}

#[test]
#[ignore = "takes minutes: tests/chaos/run.sh"]
fn follower_disk_stalls() {
    stall(
        "stalled disk of a follower",
        |trial| vec![trial.cluster.follower()],
        |trial| trial.wait_for_renewals(),
    );
}

#[test]
#[ignore = "takes minutes: tests/chaos/run.sh"]
fn all_disks_stall() {
    let name = "stalled disks of all nodes";
    stall(name, |trial| (0..trial.cluster.nodes.len()).collect(), assert_writes_are_rejected);
}

/// Stalls the disks of the nodes that `targets` selects, and runs `check` during the stall.
fn stall(name: &str, targets: impl FnOnce(&mut Trial) -> Vec<usize>, check: impl FnOnce(&mut Trial)) {
    Strace::require(SYNC_SYSCALLS, &delay_fault());
    let mut trial = Trial::start(name);
    trial.with_fault(|trial| {
        let targets = targets(trial);
        let stalls: Vec<Strace> = targets
            .iter()
            .map(|index| {
                let trace = trial.cluster.scratch(&format!("strace-{index}"));
                let pid = trial.cluster.nodes[*index].pid();
                Strace::attach(pid, SYNC_SYSCALLS, &delay_fault(), trace).expect("attach strace")
            })
            .collect();
        check(trial);
        trial.hold(STALL_DURATION);
        stalls.into_iter().for_each(end_stall);
    });
    trial.finish();
}

fn assert_writes_are_rejected(trial: &mut Trial) {
    let renewal = trial.live_document().renew();
    for addr in trial.cluster.addrs() {
        assert_eq!(renewal.expect(addr).status, 503, "renewal at {addr} while all disks are stalled");
    }
}

fn delay_fault() -> String {
    format!("delay_enter={}s", STALL_DURATION.as_secs())
}

/// Ends the stall and asserts that it delayed at least one system call.
fn end_stall(stall: Strace) {
    // strace logs a call on entry, so an empty trace means that nothing was delayed.
    let trace_output = stall.detach();
    let delayed = SYNC_SYSCALLS.split(',').any(|call| trace_output.contains(&format!("{call}(")));
    assert!(delayed, "no sync call was delayed: {trace_output}");
}
