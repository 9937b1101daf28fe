//! The leader's response to a forwarded batch commits its entry on the forwarding follower.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::Vote;
use openraft::raft::AppendEntriesRequest;
use tokio::time::Instant;

use super::*;
use crate::config::Config;
use crate::raft::identity::ClusterIdentity;
use crate::raft::rpc::append_to_message;
use crate::raft::transport::TcpConnector;
use crate::raft::types::{Node, RaftMembership};
use crate::raft::{Consensus, Resolver};
use crate::state_machine::LogPosition;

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
    let (machine, connector) = (machine(dir.path()), Arc::new(TcpConnector(Resolver::system())));
    let identity = ClusterIdentity::new(&config.cluster_name, &machine);
    let consensus = Consensus::start(&config, identity, log, machine.clone(), connector).await.unwrap();
    let request = AppendEntriesRequest {
        vote: Vote::new_committed(1, 2),
        prev_log_id: Some(log_id(0, 0)),
        entries: vec![RaftEntry { log_id: log_id(1, 1), payload: EntryPayload::Blank }],
        leader_commit: None,
    };
    consensus.append(append_to_message(&request)).await.unwrap();

    let is_applied = async |term, timeout| {
        let deadline = Instant::now() + timeout;
        consensus.commit_and_wait_applied(2, LogPosition { term, index: 1 }, deadline).await
    };
    // Older leaders omit the term.
    assert!(!is_applied(0, Duration::from_millis(50)).await);
    assert_eq!(machine.last_applied(), 0);
    assert!(is_applied(1, Duration::from_secs(20)).await);
    assert_eq!(machine.last_applied(), 1);
    consensus.shutdown().await;
}
