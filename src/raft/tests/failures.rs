//! Failure detection: Raft panics, which openraft does not report, and log write failures.

use std::io;
use std::time::Duration;

use tokio::time::timeout;

use super::*;
use crate::config::Config;
use crate::raft::Resolver;
use crate::raft::consensus::{Consensus, Leader};
use crate::raft::identity::ClusterIdentity;
use crate::raft::transport::TcpConnector;
use crate::storage::DiskPart;

const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts a single-node cluster and waits until the node is leader.
async fn leader(dir: &Path) -> Consensus {
    let config = Config::single_node(dir);
    let connector = Arc::new(TcpConnector(Resolver::system()));
    let (machine, log) = (machine(dir), log(dir));
    let identity = ClusterIdentity::new(&config.cluster_name, &machine);
    let consensus = Consensus::start(&config, identity, log, machine, connector).await.unwrap();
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
    // Raft detects it first if it had an entry to apply at the time.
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
