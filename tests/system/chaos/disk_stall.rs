//! A stalled disk: every `fdatasync`, `fsync` and `sync_file_range` is delayed.

use std::thread;
use std::time::Duration;

use rs_registry_testkit::{Cluster, Document, Request, run_err};

use super::strace::Strace;
use super::trial::Trial;

const STALL_DURATION: Duration = Duration::from_secs(10);
const SYNC_SYSCALLS: &str = "fdatasync,fsync,sync_file_range";

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn leader_disk_stalls() {
    stall(
        "stalled disk of the leader",
        |trial| vec![trial.cluster.leader()],
        |trial| trial.wait_for_renewals(),
    );
}

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn follower_disk_stalls() {
    stall(
        "stalled disk of a follower",
        |trial| {
            let follower = trial.cluster.follower();
            trial.expect_stale_node(follower);
            vec![follower]
        },
        |trial| trial.wait_for_renewals(),
    );
}

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn all_disks_stall() {
    let name = "stalled disks of all nodes";
    stall(name, |trial| (0..trial.cluster.nodes.len()).collect(), assert_writes_are_rejected);
}

#[test]
#[ignore = "needs strace: tests/system/chaos/run.sh"]
fn single_node_reports_its_stalled_disk_and_expires_no_lease() {
    const LEASE: Duration = Duration::from_secs(6);
    let mut cluster = Cluster::start_with(1, &["--self-preservation=false", "--lease-holds=false"]);
    let addr = cluster.addrs()[0];
    let [first, second] = ["first", "second"].map(|id| Document::new("ORDERS", id).lease_secs(6));
    for document in [&first, &second] {
        assert_eq!(document.register().expect(addr).status, 204);
    }
    let stall = delay_syncs(&cluster, 0, "delay_enter=120s");
    assert_eq!(first.renew().expect(addr).status, 503);
    // No request is in flight from here on.
    thread::sleep(LEASE);
    cluster.nodes[0].wait_unready("writes are stalled");
    assert_eq!(Request::get("/readyz?exclude=quorum").expect(addr).status, 200);
    let alerts = Request::get("/api/alerts").expect(addr).text();
    assert!(alerts.contains("Writes are stalled"), "{alerts}");
    let error = run_err(&["cluster", "wait-healthy", "--timeout=2s", &format!("--urls=http://{addr}")]);
    assert!(error.contains("writes are stalled"), "{error}");

    end_stall(stall);
    cluster.nodes[0].wait_ready();
    assert_eq!(second.renew().expect(addr).status, 200);
}

#[test]
#[ignore = "needs strace: tests/system/chaos/run.sh"]
fn follower_blames_its_stalled_disk_instead_of_the_network() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let follower = cluster.follower();
    let addrs = cluster.addrs();
    let stall = delay_syncs(&cluster, follower, "delay_enter=120s");
    assert_eq!(Document::new("ORDERS", "orders-1").register().expect(addrs[leader]).status, 204);
    cluster.nodes[follower].wait_unready("the disk is stalled");
    let status = Request::get("/api/cluster").expect(addrs[follower]).text();
    assert!(!status.contains("can connect"), "{status}");

    end_stall(stall);
    cluster.nodes[follower].wait_ready();
}

#[test]
#[ignore = "needs strace: tests/system/chaos/run.sh"]
fn slow_disks_keep_their_leader_and_elect_a_successor() {
    let mut cluster = Cluster::start_with(3, &["--write-timeout-ms=8000"]);
    let leader = cluster.leader();
    let follower = cluster.follower();
    let addrs = cluster.addrs();
    let document = Document::new("ORDERS", "orders-1");
    assert_eq!(document.register().expect(addrs[leader]).status, 204);
    let delays = [0, 1, 2].map(|index| delay_syncs(&cluster, index, "delay_enter=700ms"));
    let term = cluster.nodes[leader].view().unwrap().term;
    for _ in 0..8 {
        assert_eq!(document.renew().expect(addrs[leader]).status, 200);
    }
    assert_eq!(cluster.nodes[leader].view().unwrap().term, term);

    cluster.nodes[leader].kill();
    document.renew().expect_eventually(addrs[follower], 200);
    delays.into_iter().for_each(end_stall);
}

fn delay_syncs(cluster: &Cluster, index: usize, fault: &str) -> Strace {
    let trace = cluster.scratch(&format!("strace-{index}"));
    Strace::attach(cluster.nodes[index].pid(), SYNC_SYSCALLS, fault, trace).expect("attach strace")
}

/// Stalls the disks of the nodes that `targets` selects, and runs `check` during the stall.
fn stall(name: &str, targets: impl FnOnce(&mut Trial) -> Vec<usize>, check: impl FnOnce(&mut Trial)) {
    Strace::require(SYNC_SYSCALLS, &delay_fault());
    let mut trial = Trial::start(name);
    trial.with_fault(|trial| {
        let targets = targets(trial);
        let stalls: Vec<Strace> =
            targets.iter().map(|index| delay_syncs(&trial.cluster, *index, &delay_fault())).collect();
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
