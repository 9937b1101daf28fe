//! Failure detection: Raft panics, which openraft does not report, and log write failures.

use std::io;
use std::time::Duration;

use tokio::time::timeout;

use super::*;
use crate::config::Config;
use crate::raft::Resolver;
use crate::raft::consensus::{Consensus, Leader};
use crate::raft::identity::Identity;
use crate::raft::transport::TcpConnector;
use crate::storage::DiskPart;

const PATIENCE: Duration = Duration::from_secs(60);

/// Starts a single-node cluster and waits until the node is leader.
async fn leader(dir: &Path) -> Consensus {
    let config = Config::of_one_node(dir);
    let connector = Arc::new(TcpConnector(Resolver::system()));
    let (machine, log) = (machine(dir), log(dir));
    let identity = Identity::new(&config.cluster_name, &machine);
    let consensus = Consensus::start(&config, identity, log, machine, connector).await.unwrap();
    consensus.initialize(&config).await.unwrap();
    let leads = consensus.until_leader(|leader| leader == Leader::ThisNode);
    timeout(PATIENCE, leads).await.expect("node should become leader");
    assert_eq!((consensus.failure(), consensus.needs_restart()), (None, None));
    consensus
}

async fn reason_to_restart(consensus: &Consensus) -> String {
    let reason = timeout(PATIENCE, consensus.until_restart_is_needed()).await.expect("restart required");
    assert_eq!(consensus.failure().as_ref(), Some(&reason));
    assert_eq!(consensus.needs_restart().as_ref(), Some(&reason));
    reason
}

#[tokio::test]
async fn a_panic_in_the_core_is_a_reason_to_restart_and_ends_leadership() {
    let dir = tempfile::tempdir().unwrap();
    let consensus = leader(dir.path()).await;
    drop(consensus.raft.external_request(|_| panic!("injected")).await);
    let reason = reason_to_restart(&consensus).await;
    assert!(reason.contains("task panicked"), "{reason}");

    // Leader tasks stop and are not restarted.
    let follows = consensus.until_leader(|leader| leader != Leader::ThisNode);
    timeout(PATIENCE, follows).await.expect("node should step down");
    let leads = consensus.until_leader(|leader| leader == Leader::ThisNode);
    assert!(timeout(Duration::from_millis(100), leads).await.is_err());
}

/// Without the panic monitor, this would go unnoticed until the next entry is committed.
#[tokio::test]
async fn a_panic_of_what_applies_entries_is_a_reason_to_restart() {
    let dir = tempfile::tempdir().unwrap();
    let consensus = leader(dir.path()).await;
    let planted = consensus.raft.with_state_machine(|_| Box::pin(async { panic!("injected") }));
    let asked: Result<(), _> = planted.await;
    assert!(asked.is_err());
    let reason = reason_to_restart(&consensus).await;
    // Raft detects it first if it had an entry to apply at the time.
    assert!(reason.contains("task panicked") || reason.contains("has stopped"), "{reason}");
}

#[tokio::test]
async fn a_log_that_cannot_be_written_is_none() {
    let dir = tempfile::tempdir().unwrap();
    let consensus = leader(dir.path()).await;
    consensus.log_failures.report(DiskPart::Log, dir.path(), &io::Error::from(io::ErrorKind::StorageFull));
    consensus.shutdown().await;
    let reason = consensus.failure().unwrap();
    assert!(reason.contains("the log cannot be written"), "{reason}");
    assert_eq!(consensus.needs_restart(), None);
}
