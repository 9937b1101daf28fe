//! Reads on other threads, while Raft or the state machine publishes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use futures_util::FutureExt;
use rs_registry_core::registry::Status;

use super::failures::leader;
use super::*;
use crate::config::Config;
use crate::history::tests::{TestNode, register};
use crate::peers::{ClusterIdentity, Peers};
use crate::raft::Consensus;
use crate::raft::types::{Node, RaftMembership};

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

/// A watcher that has received an event may fetch next, and one that has a view continues with the feed.
#[test]
fn feed_and_view_advance_together() {
    let node = TestNode::new();
    node.apply(0, "", [register("ORDERS", "orders-1", Status::Down, &[])]);
    thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for status in [Status::Up, Status::Down].into_iter().cycle().take(2000) {
                node.apply(0, "", [register("ORDERS", "orders-1", status, &[])]);
            }
        });
        while !writer.is_finished() {
            let feed_before = node.machine.changes().end().index();
            let view = node.machine.view().index();
            let feed_after = node.machine.changes().end().index();
            assert!((feed_before..=feed_after).contains(&view), "{feed_before}, {view}, {feed_after}");
        }
    });
}

/// Raft runs on another thread while the node starts, and a stale disk may list this node as the only voter.
#[tokio::test]
async fn node_does_not_campaign_before_its_admission() {
    let dir = tempfile::tempdir().unwrap();
    let config = Config::single_node(dir.path());
    let nodes = BTreeMap::from([(1, Node { peer_addr: config.peer_addr.to_string() })]);
    let membership = RaftMembership::new(vec![BTreeSet::from([1])], nodes).unwrap();
    let mut log = log(dir.path());
    append(&mut log, &[RaftEntry { log_id: log_id(0, 0), payload: EntryPayload::Membership(membership) }])
        .await;
    let machine = machine(dir.path());
    let identity = ClusterIdentity::new(&config.cluster_name, &machine);
    let consensus = Consensus::start(&config, log, machine, &Peers::for_test(identity), Default::default())
        .await
        .unwrap();

    tokio::time::sleep(Duration::from_millis(config.election_timeout_max_ms)).await;
    assert_eq!(consensus.status().term, 0);
}
