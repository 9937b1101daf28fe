//! A follower freezes, like a paused VM, while the leader purges its log.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use rs_registry_testkit::{Cluster, Document};

/// Longer than the leader's append timeout.
const PAUSE: Duration = Duration::from_millis(2500);
const PAUSES: usize = 4;
const WRITERS: usize = 6;

#[test]
#[ignore = "takes long: .ci/run"]
fn a_follower_that_was_frozen_while_the_log_was_purged_catches_up() {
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
        for _ in 0..PAUSES {
            cluster.nodes[follower].pause();
            thread::sleep(PAUSE);
            cluster.nodes[follower].resume();
            thread::sleep(PAUSE / 5);
        }
        done.store(true, Ordering::Relaxed);
    });
    cluster.nodes[follower].wait_ready();
    cluster.assert_states_equal();
}
