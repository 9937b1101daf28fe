//! A joint consensus change that the previous leader did not complete.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::*;
use crate::config::{Config, Flags};
use crate::raft::identity::Identity;
use crate::raft::transport::{Connector, TcpConnector};
use crate::raft::types::{Node, RaftMembership};
use crate::raft::{Consensus, Leader, MembershipChange, MembershipError, Peers, Resolver, VoterChange};

const PATIENCE: Duration = Duration::from_secs(20);

async fn until(consensus: &Consensus, is: impl Fn(Option<VoterChange>) -> bool) {
    let looking = async {
        while consensus.leader() != Leader::ThisNode || !is(consensus.voter_change()) {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(PATIENCE, looking).await.unwrap();
}

#[tokio::test]
async fn the_next_leader_finishes_it() {
    let dir = tempfile::tempdir().unwrap();
    let flags = [
        ("node_id", "1"),
        ("data_dir", "/data"),
        ("http_addr", "127.0.0.1:8761"),
        ("peer_addr", "127.0.0.1:9761"),
        ("initial_cluster", "1=127.0.0.1:9761"),
    ];
    let config = Config::load(&Flags::from_pairs(flags), None, []).unwrap();
    // Both configurations contain only this node, so no other votes are needed.
    let alone = BTreeSet::from([1]);
    let nodes = BTreeMap::from([(1, Node { peer_addr: config.peer_addr.to_string() })]);
    let half_made = RaftMembership::new(vec![alone.clone(), alone.clone()], nodes).unwrap();
    let mut log = log(dir.path());
    append(&mut log, &[RaftEntry { log_id: log_id(0, 0), payload: EntryPayload::Membership(half_made) }])
        .await;

    let connector: Arc<dyn Connector> = Arc::new(TcpConnector(Resolver::system()));
    let machine = machine(dir.path());
    let identity = Identity::new(&config.cluster_name, &machine);
    let peers = Arc::new(Peers::new(&identity, [], &connector));
    let consensus = Consensus::start(&config, identity, log, machine, connector).await.unwrap();
    until(&consensus, |change| change == Some(VoterChange { from: alone.clone(), to: alone.clone() })).await;

    // The runtime has one thread, so the request is queued before the spawned task can complete the joint
    // configuration.
    let promote = MembershipChange::Promote { node_id: 1 };
    let changing = consensus.clone();
    let changing = tokio::spawn(async move { changing.keep_changing_members().await });
    let premature = consensus.change_membership_as_leader(&peers, &promote).await;
    assert!(matches!(premature, Err(MembershipError::Refused(_))), "{premature:?}");

    until(&consensus, |change| change.is_none()).await;
    let result = consensus.change_membership_as_leader(&peers, &promote).await;
    assert_eq!(result.as_deref(), Ok("node 1 is already a voter"));
    changing.abort();
    consensus.shutdown().await;
}
