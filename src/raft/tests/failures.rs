//! Failure detection: Raft panics, which openraft does not report, and log write failures.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use openraft::Vote;
use openraft::raft::AppendEntriesRequest;
use rs_registry_core::cluster::StorageFormat;
use rs_registry_core::command::Command;
use tokio::time::{Instant, timeout};

use super::*;
use crate::config::Config;
use crate::peers::{ClusterIdentity, Peers};
use crate::raft::consensus::{Consensus, Leader};
use crate::raft::rpc::append_to_message;
use crate::raft::types::{Node, RaftMembership};
use crate::raft::{NodeLog, restore};
use crate::state_machine::{EntryContent, LogPosition};
use crate::storage::DiskPart;
use rs_registry_core::encoding::EncodedCommands;

const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts a single-node cluster and waits until the node is leader.
pub(super) async fn leader(dir: &Path) -> Consensus {
    let config = Config::single_node(dir);
    let (machine, log) = (machine(dir), log(dir));
    let identity = ClusterIdentity::new(&config.cluster_name, &machine);
    let consensus = Consensus::start(&config, log, machine, &Peers::for_test(identity), Default::default())
        .await
        .unwrap();
    consensus.initialize(&config).await.unwrap();
    let elected = consensus.wait_until_leader(|leader| leader == Leader::ThisNode);
    timeout(TEST_TIMEOUT, elected).await.expect("node should become leader");
    assert_eq!((consensus.failure(), consensus.needs_restart()), (None, None));
    consensus
}

async fn restart_reason(consensus: &Consensus) -> String {
    let reason =
        timeout(TEST_TIMEOUT, consensus.wait_until_restart_needed()).await.expect("restart required");
    assert_eq!(consensus.failure().as_ref(), Some(&reason));
    assert_eq!(consensus.needs_restart().as_ref(), Some(&reason));
    reason
}

#[tokio::test]
async fn core_panic_requires_restart_and_ends_leadership() {
    let dir = tempfile::tempdir().unwrap();
    let consensus = leader(dir.path()).await;
    drop(consensus.raft.external_request(|_| panic!("injected")).await);
    let reason = restart_reason(&consensus).await;
    assert!(reason.contains("task panicked"), "{reason}");

    // Leader tasks stop and are not restarted.
    let stepped_down = consensus.wait_until_leader(|leader| leader != Leader::ThisNode);
    timeout(TEST_TIMEOUT, stepped_down).await.expect("node should step down");
    let elected = consensus.wait_until_leader(|leader| leader == Leader::ThisNode);
    assert!(timeout(Duration::from_millis(100), elected).await.is_err());
}

/// Without the panic monitor, this would go unnoticed until the next entry is committed.
#[tokio::test]
async fn apply_task_panic_requires_restart() {
    let dir = tempfile::tempdir().unwrap();
    let consensus = leader(dir.path()).await;
    let injected = consensus.raft.with_state_machine(|_| Box::pin(async { panic!("injected") }));
    let result: Result<(), _> = injected.await;
    assert!(result.is_err());
    let reason = restart_reason(&consensus).await;
    // Raft detects the failure before the panic monitor if it had an entry to apply at the time.
    assert!(reason.contains("task panicked") || reason.contains("has stopped"), "{reason}");
}

#[tokio::test]
async fn log_write_failure_does_not_require_restart() {
    let dir = tempfile::tempdir().unwrap();
    let consensus = leader(dir.path()).await;
    consensus.log_failures.report(DiskPart::Log, dir.path(), &io::Error::from(io::ErrorKind::StorageFull));
    consensus.shutdown().await;
    let reason = consensus.failure().unwrap();
    assert!(reason.contains("the log cannot be written"), "{reason}");
    assert_eq!(consensus.needs_restart(), None);
}

/// The log has entries 1 to 6 with these terms. Entries up to 2 are purged, and 3 is known to be committed.
const TERMS: [u64; 6] = [1, 1, 1, 2, 2, 4];

/// Returns the last log index after starting from a state whose last applied entry is `applied`.
async fn last_index_after_start(applied: LogPosition) -> u64 {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, machine) = (log(dir.path()), machine(dir.path()));
    let entry = |(index, term)| RaftEntry { log_id: log_id(term, index), payload: EntryPayload::Blank };
    append(&mut log, &(1..).zip(TERMS).map(entry).collect::<Vec<_>>()).await;
    log.save_committed(Some(log_id(1, 3))).await.unwrap();
    log.purge(log_id(1, 2)).await.unwrap();
    machine.apply_entry(applied, EntryContent::Blank).unwrap();
    restore(&mut log, &machine, &Peers::for_test(ClusterIdentity::named("test"))).await.unwrap();
    log.last_index()
}

#[tokio::test]
async fn entries_are_removed_only_if_they_conflict_with_the_state() {
    for (term, index, last_index, case) in [
        (1, 2, 6, "the state ends at the purge point"),
        (2, 5, 6, "the state ends inside the log"),
        (4, 6, 6, "the state ends with the log"),
        (5, 9, 6, "the state is ahead of the log"),
        (3, 5, 3, "the log has another entry at that index"),
        (3, 9, 3, "the log ends earlier, but in a later term"),
    ] {
        assert_eq!(last_index_after_start(LogPosition { term, index }).await, last_index, "{case}");
    }
}

#[tokio::test]
async fn entry_is_applied_once_leader_reports_commit() {
    let dir = tempfile::tempdir().unwrap();
    let config = Config::single_node(dir.path());
    // The other voter, node 2, is the leader of term 1.
    let voters = BTreeSet::from([1, 2]);
    let nodes = voters.iter().map(|id| (*id, Node { peer_addr: "127.0.0.1:1".to_owned() }));
    let members = RaftMembership::new(vec![voters.clone()], nodes.collect::<BTreeMap<_, _>>()).unwrap();
    let mut log = log(dir.path());
    append(&mut log, &[RaftEntry { log_id: log_id(0, 0), payload: EntryPayload::Membership(members) }]).await;
    let machine = machine(dir.path());
    let identity = ClusterIdentity::new(&config.cluster_name, &machine);
    let consensus =
        Consensus::start(&config, log, machine.clone(), &Peers::for_test(identity), Default::default())
            .await
            .unwrap();
    let request = AppendEntriesRequest {
        vote: Vote::new_committed(1, 2),
        prev_log_id: Some(log_id(0, 0)),
        entries: vec![RaftEntry { log_id: log_id(1, 1), payload: EntryPayload::Blank }],
        leader_commit: None,
    };
    consensus.append(append_to_message(&request, &Default::default())).await.unwrap();

    assert_eq!(machine.last_applied(), 0);
    let deadline = Instant::now() + Duration::from_secs(20);
    assert!(consensus.commit_and_wait_applied(2, LogPosition { term: 1, index: 1 }, deadline).await);
    assert_eq!(machine.last_applied(), 1);
    consensus.shutdown().await;
}

#[tokio::test]
async fn node_that_was_ready_once_has_state_to_serve() {
    let dir = tempfile::tempdir().unwrap();
    let consensus = leader(dir.path()).await;
    let raise = EncodedCommands::single(&Command::RaiseFormat { to: StorageFormat::OLDEST_WRITTEN });
    consensus.write(raise.into_batch(0, StorageFormat::FIRST)).await.unwrap();
    let ready = async {
        while consensus.not_ready_reason().is_some() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TEST_TIMEOUT, ready).await.expect("node should become ready");
    consensus.shutdown().await;
    assert!(!consensus.caught_up());
    assert!(consensus.has_state());
}

#[tokio::test]
async fn backs_off_between_attempts_to_unreachable_peer() {
    let dir = tempfile::tempdir().unwrap();
    let consensus = leader(dir.path()).await;
    consensus.raft.write_blank().await.unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let node = Node { peer_addr: listener.local_addr().unwrap().to_string() };
    let start = Instant::now();
    consensus.raft.add_learner(2, node, false).await.unwrap();
    for _ in 0..20 {
        drop(timeout(TEST_TIMEOUT, listener.accept()).await.unwrap());
    }
    // Attempts are 100 ms apart, and each may reconnect.
    assert!(start.elapsed() >= Duration::from_millis(500), "{:?}", start.elapsed());
    consensus.shutdown().await;
}
