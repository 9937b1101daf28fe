//! A follower freezes, like a paused VM, while the leader purges its log.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use rs_registry_testkit::{Cluster, Document};

/// Longer than the leader's append timeout.
const FREEZE_DURATION: Duration = Duration::from_millis(2500);
const FREEZE_COUNT: usize = 4;
const WRITERS: usize = 6;

#[test]
#[ignore = "slow: .ci/run"]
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
            cluster.nodes[follower].pause();
            thread::sleep(FREEZE_DURATION);
            cluster.nodes[follower].resume();
            thread::sleep(FREEZE_DURATION / 5);
        }
        done.store(true, Ordering::Relaxed);
    });
    cluster.nodes[follower].wait_ready();
    cluster.assert_states_equal();
}
