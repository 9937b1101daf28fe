//! Reads on other threads, while Raft or the state machine publishes.

use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use futures_util::FutureExt;

use super::failures::leader;

/// A reader that borrows a channel twice deadlocks once Raft queues for its write lock in between.
#[test]
fn reading_the_leader_never_blocks_raft() {
    const PUBLICATIONS: usize = 5000;
    const READERS: usize = 2;
    const PROGRESS_TIMEOUT: Duration = Duration::from_secs(30);

    // The threads are detached, so that the test fails instead of joining a deadlock.
    let (progress, reports) = mpsc::channel();
    thread::spawn(move || {
        let dir = tempfile::tempdir().unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let consensus = runtime.block_on(leader(dir.path()));
        for _ in 0..READERS {
            let consensus = consensus.clone();
            thread::spawn(move || {
                while consensus.failure().is_none() {
                    consensus.wait_until_leader(|_| true).now_or_never().expect("any leader is expected");
                }
            });
        }
        for _ in 0..PUBLICATIONS {
            // Raft publishes its metrics after each request.
            runtime.block_on(consensus.raft.with_raft_state(|_| ())).unwrap();
            progress.send(()).unwrap();
        }
        runtime.block_on(consensus.shutdown());
    });
    for _ in 0..PUBLICATIONS {
        reports.recv_timeout(PROGRESS_TIMEOUT).expect("Raft is deadlocked");
    }
}
