//! Checks the committed log against the simulated disks. Any applied entry must be durable on a majority,
//! must never be lost, and must be identical on every node.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use openraft::EntryPayload;
use rs_registry_core::command::Command;
use rs_registry_core::registry::InstanceKey;

use super::disk::{Entry, LogId};
use super::host::SimHost;
use super::invariants::{ClientWrite, InvariantChecker};
use super::network::{NodeId, id_in_cluster};

#[derive(Default)]
pub struct CommittedLog {
    entries: BTreeMap<u64, EntryDigest>,
    /// The next log index to check for each node.
    next_to_check: BTreeMap<NodeId, u64>,
    /// For each disk, the index up to which all committed entries are synced.
    durable: BTreeMap<NodeId, u64>,
    /// The last synced entry of each node that lost its disk. Its earlier acks still count toward quorums.
    lost_disks: BTreeMap<NodeId, LogId>,
    /// The voters of the last committed membership.
    voters: VoterSets,
}

/// The voter sets of a membership. A joint configuration has two, and each needs a majority.
type VoterSets = Vec<BTreeSet<NodeId>>;

#[derive(Clone, Copy, PartialEq, Eq)]
struct EntryDigest {
    log_id: LogId,
    hash: u64,
}

impl EntryDigest {
    fn new(entry: &Entry) -> Self {
        let mut hasher = DefaultHasher::new();
        match &entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Normal(batch) => batch.bytes().hash(&mut hasher),
            EntryPayload::Membership(membership) => format!("{membership:?}").hash(&mut hasher),
        }
        Self { log_id: entry.log_id, hash: hasher.finish() }
    }
}

impl CommittedLog {
    /// Checks all nodes. Must be called after each step, before the next fault.
    pub fn check(&mut self, now_ms: u64, hosts: &[SimHost], checker: &InvariantChecker) {
        // Do this for all nodes first: an ack from a just-replaced disk still counts toward a quorum.
        hosts.iter().for_each(|host| self.check_lost(host, checker));
        for host in hosts {
            if let Some(machine) = host.machine() {
                self.check_applied(now_ms, host, machine.last_applied(), hosts, checker);
            }
        }
        let newest = self.entries.last_key_value().map_or(0, |(index, _)| *index);
        checker.record_committed_index(newest);
        for host in hosts {
            if let Some(applied) =
                host.machine().map(|machine| machine.last_applied()).filter(|at| *at > newest)
            {
                checker.record_violation(format!(
                    "node {} applied entry {applied}, which was never committed",
                    host.id
                ));
            }
            let durable = self.durable.entry(host.id).or_default();
            let newly_durable = self.entries.range(*durable + 1..);
            let newly_durable = newly_durable.take_while(|(_, digest)| host.disk.is_durable(digest.log_id));
            *durable = newly_durable.last().map_or(*durable, |(index, _)| *index);
            host.disk.clear_purged();
        }
    }

    /// Checks that synced entries are still on the disk, unless it was replaced.
    fn check_lost(&mut self, host: &SimHost, checker: &InvariantChecker) {
        if let Some(last) = host.disk.take_replaced() {
            self.next_to_check.remove(&host.id);
            self.durable.remove(&host.id);
            self.lost_disks.extend(last.map(|last| (host.id, last)));
            host.disk.take_lost_from();
            return;
        }
        let Some(from) = host.disk.take_lost_from() else {
            return;
        };
        let next_to_check = self.next_to_check.entry(host.id).or_default();
        *next_to_check = from.min(*next_to_check);
        let durable = self.durable.get(&host.id).copied().unwrap_or(0);
        let lost = self
            .entries
            .range(from..)
            .find(|(index, digest)| **index <= durable && !host.disk.is_durable(digest.log_id));
        if let Some((index, _)) = lost {
            checker.record_violation(format!("node {} lost committed entry {index} from its disk", host.id));
        }
    }

    fn check_applied(
        &mut self,
        now_ms: u64,
        host: &SimHost,
        applied: u64,
        hosts: &[SimHost],
        checker: &InvariantChecker,
    ) {
        let next_to_check = self.next_to_check.entry(host.id).or_default();
        // Index 0 also means that the node has applied nothing.
        if applied == 0 {
            return;
        }
        let unchecked = *next_to_check..=applied;
        *next_to_check = (applied + 1).max(*next_to_check);
        for index in unchecked {
            // A missing entry arrived in a snapshot, and was checked on the node that applied it.
            let Some(entry) = host.disk.entry(index) else {
                continue;
            };
            let digest = EntryDigest::new(&entry);
            if let Some(committed) = self.entries.get(&index) {
                if *committed != digest {
                    checker.record_violation(format!(
                        "node {} applied a conflicting entry at index {index}",
                        host.id
                    ));
                }
                continue;
            }
            self.entries.insert(index, digest);
            self.check_majority(host, digest.log_id, hosts, checker);
            for other in hosts.iter().filter(|other| other.disk.has_entry_without_vote(digest.log_id)) {
                checker.record_violation(format!(
                    "node {} stored entry {index} without a vote for its term",
                    other.id
                ));
            }
            record_writes(now_ms, &entry, checker);
            if let EntryPayload::Membership(membership) = &entry.payload {
                self.voters = membership.get_joint_config().clone();
                checker.record_membership(&self.voters, membership.nodes().map(|(id, _)| *id).collect());
            }
        }
    }

    /// Checks that an entry is durable on a quorum of the committed membership or of a newer one in the log.
    fn check_majority(&self, host: &SimHost, log_id: LogId, hosts: &[SimHost], checker: &InvariantChecker) {
        let has_entry = |other: &&SimHost| {
            let lost_disks = self.lost_disks.get(&other.id);
            other.disk.is_durable(log_id) || lost_disks.is_some_and(|last| log_id <= *last)
        };
        let holders: BTreeSet<NodeId> =
            hosts.iter().filter(has_entry).map(|other| id_in_cluster(other.id)).collect();
        let is_majority =
            |voter_set: &BTreeSet<NodeId>| voter_set.intersection(&holders).count() > voter_set.len() / 2;
        let has_quorum = |voters: &VoterSets| !voters.is_empty() && voters.iter().all(is_majority);
        if !has_quorum(&self.voters) && !host.disk.voters().iter().any(has_quorum) {
            let (id, index) = (host.id, log_id.index);
            checker.record_violation(format!(
                "node {id} applied entry {index}, which is durable only on {holders:?}"
            ));
        }
    }
}

/// Records the commands of a committed entry, which may now be acknowledged to their clients.
fn record_writes(now_ms: u64, entry: &Entry, checker: &InvariantChecker) {
    let EntryPayload::Normal(batch) = &entry.payload else {
        return;
    };
    let (_, commands) = batch.decode().expect("an applied batch is decodable");
    for command in &commands {
        if let Command::Register { key, last_dirty_ms: Some(since_ms), .. } = command {
            checker.check_committed_registration(key.id.as_str(), *since_ms);
        }
        checker.record_command(command);
        if let Some((key, write)) = client_write(command) {
            checker.record_commit(key.id.as_str(), write, now_ms);
        }
    }
}

fn client_write(command: &Command) -> Option<(&InstanceKey, ClientWrite)> {
    Some(match command {
        Command::Register { key, .. } => (key, ClientWrite::Register),
        Command::Renew { key, .. } => (key, ClientWrite::Renew),
        Command::Cancel { key, .. } | Command::CancelUnrenewed { key, .. } => (key, ClientWrite::Cancel),
        Command::PutMetadata { key, .. } => (key, ClientWrite::PutMetadata),
        Command::SetTimedOverride { key, .. }
        | Command::SetStatus { key, .. }
        | Command::RemoveStatus { key, .. } => (key, ClientWrite::Override),
        Command::FinishDrain { .. }
        | Command::Expire { .. }
        | Command::ExpireOverride { .. }
        | Command::UpdateAlert { .. }
        | Command::ClearApplication { .. }
        | Command::ForgetLostInstance { .. }
        | Command::UpdateLegacyAlert { .. }
        | Command::AcknowledgeLegacyAlert { .. }
        | Command::SetSelfPreservation { .. }
        | Command::RecordOutage { .. }
        | Command::SetPathFaults { .. }
        | Command::MarkOverdue { .. }
        | Command::SetFailing { .. }
        | Command::SetMarks { .. }
        | Command::SetDirect { .. }
        | Command::RequireMinimum { .. }
        | Command::StartDrain { .. }
        | Command::RecordClusterEvent { .. }
        | Command::AdvanceInitialImport { .. }
        | Command::ImportInstance { .. }
        | Command::SetPeerProgress { .. }
        | Command::RaiseFormat { .. }
        | Command::SetClusterId { .. } => {
            return None;
        }
    })
}
