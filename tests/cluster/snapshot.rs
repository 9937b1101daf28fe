//! A follower catches up from a snapshot if the entries it missed have been purged.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, Scope, ScopedJoinHandle};
use std::time::Duration;

use rs_registry_testkit::{Cluster, Document, applications, until};
use rustix::process::Signal;

/// Far more log entries than the leader retains with the flags below.
const WRITES: usize = 500;
/// Number of instances that each background client writes and reads.
const INSTANCES_PER_CLIENT: usize = 10;

#[test]
fn lagging_follower_catches_up_from_snapshot_without_downtime() {
    let mut cluster = Cluster::start_with(3, &["--snapshot-entries", "100", "--snapshot-keep-entries", "20"]);
    let follower = cluster.follower();
    let before = cluster.wait_converged()[follower].last_log_index.expect("last log index");
    cluster.nodes[follower].kill();
    let leader = cluster.leader();
    let addr = cluster.addrs()[leader];
    for number in 0..WRITES {
        let document = Document::new("SNAPSHOT", &format!("i-{}", number % 100));
        assert_eq!(document.register().expect(addr).status, 204, "write {number}");
    }
    // Once both have purged, no log contains the entries that the follower needs.
    let others: Vec<usize> = (0..3).filter(|index| *index != follower).collect();
    until("both peers have purged the missed entries", || {
        for index in &others {
            let view = cluster.nodes[*index].view()?;
            if view.purged_index <= Some(before + 1) {
                return Err(format!("{view:?} has entry {}", before + 1));
            }
        }
        Ok(())
    });

    let addrs = cluster.addrs();
    let caught_up = AtomicBool::new(false);
    let served: Vec<usize> = thread::scope(|scope| {
        let clients: Vec<_> =
            others.iter().map(|index| spawn_client(scope, addrs[*index], *index, &caught_up)).collect();
        let node = &mut cluster.nodes[follower];
        node.start();
        node.wait_ready();
        caught_up.store(true, Ordering::Relaxed);
        clients.into_iter().map(|handle| handle.join().expect("client panicked")).collect()
    });
    assert!(served.iter().all(|rounds| *rounds > 0), "a client made no progress: {served:?}");

    cluster.assert_states_equal();
    let caught_up = cluster.nodes[follower].view().expect("cluster view");
    assert!(caught_up.snapshot_index > Some(before), "no snapshot was installed: {caught_up:?}");
    assert!(caught_up.purged_index > Some(before), "log was not purged: {caught_up:?}");
    let registries: Vec<_> = cluster.addrs().into_iter().map(applications).collect();
    assert_eq!(registries[follower]["SNAPSHOT"].len(), 100);
    for index in others {
        assert!(
            registries[follower].contains_key(&app_of(index)),
            "missing concurrent writes to node {}",
            index + 1
        );
    }
    assert!(registries.iter().all(|registry| *registry == registries[0]), "registries differ");

    // The snapshot survives a restart.
    cluster.nodes[follower].restart();
    cluster.assert_states_equal();
    assert!(applications(cluster.addrs()[follower]) == registries[0], "after a restart");
}

/// Spawns a thread that registers, reads and renews at one node until `done` is set. It yields the number of
/// rounds, and panics on an unexpected response.
fn spawn_client<'scope>(
    scope: &'scope Scope<'scope, '_>,
    addr: SocketAddr,
    index: usize,
    done: &'scope AtomicBool,
) -> ScopedJoinHandle<'scope, usize> {
    scope.spawn(move || {
        let mut rounds = 0;
        while !done.load(Ordering::Relaxed) {
            let id = format!("i-{}", rounds % INSTANCES_PER_CLIENT);
            let document = Document::new(&app_of(index), &id);
            assert_eq!(document.register().expect(addr).status, 204, "{id} at node {}", index + 1);
            assert_eq!(document.read().expect(addr).status, 200, "{id} at node {}", index + 1);
            assert_eq!(document.renew().expect(addr).status, 200, "{id} at node {}", index + 1);
            rounds += 1;
        }
        rounds
    })
}

fn app_of(index: usize) -> String {
    format!("MEANWHILE-{index}")
}

/// Longer than the leader's append timeout.
const FREEZE_DURATION: Duration = Duration::from_millis(2500);
const FREEZE_COUNT: usize = 4;
const WRITERS: usize = 6;

/// A follower freezes, like a paused VM, while the leader purges its log.
#[test]
#[ignore = "slow"]
fn follower_frozen_during_log_purge_catches_up() {
    let mut cluster = Cluster::start_with(3, &["--snapshot-entries", "100", "--snapshot-keep-entries", "0"]);
    let leader = cluster.leader();
    let addr = cluster.addrs()[leader];
    let follower = cluster.follower();
    let done = AtomicBool::new(false);
    thread::scope(|scope| {
        for writer in 0..WRITERS {
            let done = &done;
            scope.spawn(move || {
                let documents =
                    (0..).map(|number| Document::new("PAUSED", &format!("{writer}-{}", number % 20)));
                for document in documents.take_while(|_| !done.load(Ordering::Relaxed)) {
                    // Under load some writes fail on a leader change, but enough succeed to fill the log.
                    drop(document.register().send(addr));
                }
            });
        }
        for _ in 0..FREEZE_COUNT {
            // The liveness check of `Node::pause` would give the follower more time.
            cluster.nodes[follower].signal(Signal::STOP);
            thread::sleep(FREEZE_DURATION);
            cluster.nodes[follower].signal(Signal::CONT);
            thread::sleep(FREEZE_DURATION / 5);
        }
        done.store(true, Ordering::Relaxed);
    });
    cluster.nodes[follower].wait_ready();
    cluster.assert_states_equal();
}
