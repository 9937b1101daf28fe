//! Offline access to a stopped node's log and state. Can force a new single-node cluster when the other
//! members are permanently lost.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use openraft::impls::leader_id_std::LeaderId;
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage, RaftStateMachine};
use openraft::type_config::TypeConfigExt;
use openraft::{EntryPayload, StorageHelper, Vote};
use rs_registry_core::command::Command;
use rs_registry_core::encoding::EncodedCommands;
use rs_registry_support::runtime::blocking;

use crate::peers::proposed_id;
use crate::raft::log::LogStore;
use crate::raft::new_cluster_id;
use crate::raft::types::{Node, NodeId, RaftEntry, RaftLogId, RaftMembership, TypeConfig, batches, log_id};
use crate::state_machine::StateMachine;

/// Term increment. Must exceed any number of elections that the lost nodes could have held, or one of their
/// entries could share a term and index with a different entry on this node.
const TERM_GAP: u64 = 1_000_000;

/// The log and state of a stopped node.
pub struct OfflineStorage {
    log: LogStore,
    machine: StateMachine,
}

/// A stopped node's last log position and latest membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OfflineStatus {
    pub term: u64,
    pub index: u64,
    pub voters: BTreeSet<NodeId>,
    /// The peer address of every member, voter or not.
    pub members: BTreeMap<NodeId, String>,
}

impl OfflineStorage {
    pub fn new(log: LogStore, machine: StateMachine) -> Self {
        Self { log, machine }
    }

    pub async fn status(&mut self) -> io::Result<OfflineStatus> {
        let (applied, _) = RaftStateMachine::applied_state(&mut self.machine).await?;
        let last = self.last_log_id().await?.max(applied);
        let mut storage = StorageHelper::new(&mut self.log, &mut self.machine);
        let membership = storage.get_membership().await.map_err(io::Error::other)?;
        let membership = membership.effective().membership();
        Ok(OfflineStatus {
            term: last.map_or(0, |last| last.committed_leader_id().term),
            index: last.map_or(0, |last| last.index),
            voters: membership.voter_ids().collect(),
            members: membership.nodes().map(|(id, node)| (*id, node.peer_addr.clone())).collect(),
        })
    }

    /// Commits and applies the whole log, as the start of a single node does. Use it only on a copy of the data.
    pub async fn replay(&mut self, node_id: NodeId) -> io::Result<()> {
        let last = self.last_log_id().await?;
        self.log.save_committed(last).await?;
        let mut storage = StorageHelper::new(&mut self.log, &mut self.machine).with_id(node_id);
        storage.get_initial_state().await.map(drop).map_err(io::Error::other)
    }

    /// Appends a membership entry that makes this node the only member. On the next start it elects itself,
    /// which commits its whole log. Safe to retry after an I/O error.
    pub async fn force_single_member(&mut self, node_id: NodeId, peer_addr: &str) -> io::Result<()> {
        self.fill_gap().await?;
        let last = self.last_log_id().await?;
        let voted_term = self.log.read_vote().await?.map_or(0, |vote| vote.leader_id.term);
        let term = voted_term.max(last.map_or(0, |last| last.committed_leader_id().term)) + TERM_GAP;
        let nodes = BTreeMap::from([(node_id, Node { peer_addr: peer_addr.to_owned() })]);
        let membership =
            RaftMembership::new(vec![BTreeSet::from([node_id])], nodes).map_err(io::Error::other)?;
        // Write the vote first, because no entry may have a higher term than the vote. The entry has `term`,
        // the vote has `term + 1`, and the node campaigns in a higher term.
        let leader_id = LeaderId { term: term + 1, voted_for: node_id };
        self.log.save_vote(&Vote { leader_id, committed: false }).await?;
        let entry = RaftEntry {
            log_id: log_id(term, last.map_or(0, |last| last.index + 1)),
            payload: EntryPayload::Membership(membership),
        };
        let entries = [entry].into_iter().chain(self.new_cluster_id_entry(term, last).await?);
        let (flushed, done) = TypeConfig::oneshot();
        self.log.append(entries.collect::<Vec<_>>(), IOFlushed::signal(flushed)).await?;
        done.await.map_err(|_| io::Error::other("the log writer has stopped"))?
    }

    /// Builds an entry that replaces the cluster ID, if there is one. Lost nodes that return are then
    /// rejected as members of another cluster.
    async fn new_cluster_id_entry(
        &mut self,
        term: u64,
        last: Option<RaftLogId>,
    ) -> io::Result<Option<RaftEntry>> {
        let mut previous = self.machine.cluster_ids().borrow().current();
        if previous.is_none() {
            let unapplied = self.log.try_get_log_entries(self.machine.last_applied() + 1..).await?;
            previous = proposed_id(batches(&unapplied));
        }
        Ok(previous.map(|previous| {
            let command = Command::SetClusterId { id: new_cluster_id(), replaces: Some(previous) };
            let batch = EncodedCommands::single(&command).into_batch(0, self.machine.format());
            let index = last.map_or(1, |last| last.index + 2);
            RaftEntry { log_id: log_id(term, index), payload: EntryPayload::Normal(batch) }
        }))
    }

    /// If the state is ahead of the log, writes it to a snapshot and purges the log up to it, as a normal
    /// start does. The log and snapshot then suffice to start the node.
    pub async fn fill_gap(&mut self) -> io::Result<()> {
        let (applied, _) = RaftStateMachine::applied_state(&mut self.machine).await?;
        if applied <= self.last_log_id().await? {
            return Ok(());
        }
        let (header, snapshot) = self.machine.capture_snapshot();
        let snapshots = self.machine.snapshots().clone();
        blocking(move || snapshots.write(&header, &snapshot).map(drop)).await??;
        match applied {
            Some(applied) => self.log.purge(applied).await,
            None => Ok(()),
        }
    }

    async fn last_log_id(&mut self) -> io::Result<Option<RaftLogId>> {
        Ok(self.log.get_log_state().await?.last_log_id)
    }
}
