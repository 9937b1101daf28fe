//! A follower acknowledges a snapshot that it does not need only once its own copy of the entries is durable.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::time::Duration;

use futures_util::StreamExt;
use openraft::raft::AppendEntriesRequest;
use openraft::storage::{IOFlushed, LogState};
use openraft::{OptionalSend, Vote};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::*;
use crate::config::Config;
use crate::peers::{ClusterIdentity, Peers, peer};
use crate::raft::snapshot::SnapshotData;
use crate::raft::transport::snapshot_chunks;
use crate::raft::types::{
    Node, RaftLogId, RaftMembership, RaftVote, log_id_to_message, stored_membership_to_message,
    vote_to_message,
};
use crate::raft::{Consensus, NodeLog};

const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// A log whose appends are not durable until the test completes their callbacks.
#[derive(Clone)]
struct SlowDiskLog {
    log: LogStore,
    unsynced: mpsc::UnboundedSender<IOFlushed<TypeConfig>>,
}

impl NodeLog for SlowDiskLog {
    fn last_index(&self) -> u64 {
        self.log.last_index()
    }

    fn disk_bytes(&self) -> u64 {
        self.log.disk_bytes()
    }

    fn start_purge(&self, log_id: RaftLogId) -> io::Result<()> {
        self.log.start_purge(log_id)
    }
}

impl RaftLogStorage<TypeConfig> for SlowDiskLog {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        self.log.get_log_state().await
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.log.clone()
    }

    async fn save_vote(&mut self, vote: &RaftVote) -> io::Result<()> {
        self.log.save_vote(vote).await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        append(&mut self.log, &Vec::from_iter(entries)).await;
        self.unsynced.send(callback).map_err(|_| io::Error::other("the test has ended"))
    }

    async fn truncate_after(&mut self, last_log_id: Option<RaftLogId>) -> io::Result<()> {
        self.log.truncate_after(last_log_id).await
    }

    async fn purge(&mut self, log_id: RaftLogId) -> io::Result<()> {
        self.log.purge(log_id).await
    }
}

#[tokio::test]
async fn skipped_snapshot_is_acknowledged_only_after_its_entries_are_synced() {
    let (leader_dir, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    // Node 1 is a learner, so it never campaigns.
    let nodes = BTreeMap::from([1, 2].map(|id| (id, Node { peer_addr: format!("node{id}.test:1") })));
    let membership = RaftMembership::new(vec![BTreeSet::from([2])], nodes).unwrap();
    let (vote, last) = (Vote::new_committed(1, 2), log_id(1, 1));
    let entries = vec![
        RaftEntry { log_id: log_id(0, 0), payload: EntryPayload::Membership(membership) },
        RaftEntry { log_id: last, payload: EntryPayload::Blank },
    ];
    let mut leader = machine(leader_dir.path());
    apply(&mut leader, &entries).await;
    let snapshot = leader.get_snapshot_builder().await.build_snapshot().await.unwrap();
    let SnapshotData::Local(file) = snapshot.snapshot else { panic!("expected a local snapshot") };
    let head = peer::SnapshotHead {
        vote: Some(vote_to_message(&vote)),
        last_log_id: Some(log_id_to_message(&last)),
        membership: Some(stored_membership_to_message(&snapshot.meta.last_membership)),
        format: file.header().unwrap().format,
    };
    let chunks = snapshot_chunks(head, &file).await.unwrap().map(Ok::<_, Infallible>).boxed();

    let (config, machine) = (Config::single_node(dir.path()), machine(dir.path()));
    let identity = ClusterIdentity::new(&config.cluster_name, &machine);
    let peers = Peers::for_test(identity.clone());
    let (unsynced, mut callbacks) = mpsc::unbounded_channel();
    let log = SlowDiskLog { log: log(dir.path()), unsynced };
    let follower = Consensus::start(&config, log, machine, &Peers::for_test(identity), Default::default())
        .await
        .unwrap();

    // The other nodes have committed the entries, so the follower applies them before its own sync.
    let request = AppendEntriesRequest { vote, prev_log_id: None, entries, leader_commit: Some(last) };
    let raft = follower.raft.clone();
    let append_task = tokio::spawn(async move { raft.append_entries(request).await });
    let applied = async {
        while follower.machine().last_applied() < last.index {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TEST_TIMEOUT, applied).await.unwrap();

    let mut install = Box::pin(follower.install_snapshot(chunks, &peers));
    let early = timeout(Duration::from_secs(1), &mut install).await;
    assert!(early.is_err(), "responded before the sync: {early:?}");
    callbacks.recv().await.unwrap().io_completed(Ok(()));
    let response = timeout(TEST_TIMEOUT, install).await.unwrap().unwrap();
    assert_eq!(response.vote, Some(vote_to_message(&vote)));
    assert_eq!(append_task.await.unwrap().unwrap(), Ok(Some(last)));
    follower.shutdown().await;
}
