//! A joint consensus change that the previous leader did not complete.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::*;
use crate::config::{Config, ConfigFlags};
use crate::peers::{ClusterIdentity, Peers};
use crate::raft::types::{Node, RaftMembership};
use crate::raft::{Consensus, Leader, MembershipChange, MembershipError, VoterChange};

const TEST_TIMEOUT: Duration = Duration::from_secs(20);

async fn wait_for_voter_change(consensus: &Consensus, predicate: impl Fn(Option<VoterChange>) -> bool) {
    let poll = async {
        while consensus.leader() != Leader::ThisNode || !predicate(consensus.voter_change()) {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TEST_TIMEOUT, poll).await.unwrap();
}

#[tokio::test]
async fn next_leader_completes_joint_change() {
    let dir = tempfile::tempdir().unwrap();
    let flags = [
        ("node_id", "1"),
        ("data_dir", "/data"),
        ("http_addr", "127.0.0.1:8761"),
        ("peer_addr", "127.0.0.1:9761"),
        ("initial_cluster", "1=127.0.0.1:9761"),
    ];
    let config = Config::load(&ConfigFlags::from_pairs(flags), None, []).unwrap();
    // Both configurations contain only this node, so no other votes are needed.
    let voters = BTreeSet::from([1]);
    let nodes = BTreeMap::from([(1, Node { peer_addr: config.peer_addr.to_string() })]);
    let joint_config = RaftMembership::new(vec![voters.clone(), voters.clone()], nodes).unwrap();
    let mut log = log(dir.path());
    append(&mut log, &[RaftEntry { log_id: log_id(0, 0), payload: EntryPayload::Membership(joint_config) }])
        .await;

    let machine = machine(dir.path());
    let identity = ClusterIdentity::new(&config.cluster_name, &machine);
    let peers = Arc::new(Peers::for_test(identity.clone()));
    let consensus = Consensus::start(&config, log, machine, &Peers::for_test(identity), Default::default())
        .await
        .unwrap();
    consensus.raft.runtime_config().elect(true);
    wait_for_voter_change(&consensus, |change| {
        change == Some(VoterChange { from: voters.clone(), to: voters.clone() })
    })
    .await;

    // The runtime has one thread, so the request is queued before the spawned task can complete the joint
    // configuration.
    let promote = MembershipChange::Promote { node_id: 1 };
    let change_task = consensus.clone();
    let change_task = tokio::spawn(async move { change_task.run_membership_changes().await });
    let premature = consensus.change_membership_as_leader(&peers, &promote).await;
    assert!(matches!(premature, Err(MembershipError::Rejected(_))), "{premature:?}");

    wait_for_voter_change(&consensus, |change| change.is_none()).await;
    let result = consensus.change_membership_as_leader(&peers, &promote).await;
    assert_eq!(result.as_deref(), Ok("node 1 is already a voter"));
    change_task.abort();
    consensus.shutdown().await;
}
