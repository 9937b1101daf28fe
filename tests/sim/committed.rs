//! Checks the committed log against the simulated disks. Any applied entry must be durable on a majority,
//! must never be lost, and must be identical on every node.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use openraft::EntryPayload;
use rs_registry_core::command::Command;
use rs_registry_core::registry::Key;

use super::disk::{Entry, LogId};
use super::host::Host;
use super::rules::{ClientWrite, Rules};
use super::wire::{NodeId, id_in_cluster};

#[derive(Default)]
pub struct Committed {
    entries: BTreeMap<u64, Content>,
    /// The next log index to check for each node.
    next_to_check: BTreeMap<NodeId, u64>,
    /// For each disk, the index up to which all committed entries are synced.
    durable: BTreeMap<NodeId, u64>,
    /// The last synced entry of each node that lost its disk. Its earlier acks still count toward quorums.
    forgotten: BTreeMap<NodeId, LogId>,
    /// The voters of the last committed membership.
    voters: Voters,
}

/// The voter sets of a membership. A joint configuration has two, and each needs a majority.
type Voters = Vec<BTreeSet<NodeId>>;

#[derive(Clone, Copy, PartialEq, Eq)]
struct Content {
    log_id: LogId,
    hash: u64,
}

impl Content {
    fn of(entry: &Entry) -> Self {
        let mut hasher = DefaultHasher::new();
        match &entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Normal(batch) => batch.bytes().hash(&mut hasher),
            EntryPayload::Membership(membership) => format!("{membership:?}").hash(&mut hasher),
        }
        Self { log_id: entry.log_id, hash: hasher.finish() }
    }
}

impl Committed {
    /// Checks all nodes. Must be called after each step, before the next fault.
    pub fn check(&mut self, now_ms: u64, hosts: &[Host], rules: &Rules) {
        // Do this for all nodes first: an ack from a just-replaced disk still counts toward a quorum.
        hosts.iter().for_each(|host| self.check_lost(host, rules));
        for host in hosts {
            if let Some(machine) = host.machine() {
                self.check_applied(now_ms, host, machine.last_applied(), hosts, rules);
            }
        }
        let newest = self.entries.last_key_value().map_or(0, |(index, _)| *index);
        for host in hosts {
            if let Some(applied) =
                host.machine().map(|machine| machine.last_applied()).filter(|at| *at > newest)
            {
                rules.broken(format!("node {} applied entry {applied}, which was never committed", host.id));
            }
            let durable = self.durable.entry(host.id).or_default();
            let more = self.entries.range(*durable + 1..);
            let more = more.take_while(|(_, content)| host.disk.has_durably(content.log_id));
            *durable = more.last().map_or(*durable, |(index, _)| *index);
            host.disk.forget_purged();
        }
    }

    /// Checks that synced entries are still on the disk, unless it was replaced.
    fn check_lost(&mut self, host: &Host, rules: &Rules) {
        if let Some(last) = host.disk.take_exchanged() {
            self.next_to_check.remove(&host.id);
            self.durable.remove(&host.id);
            self.forgotten.extend(last.map(|last| (host.id, last)));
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
            .find(|(index, content)| **index <= durable && !host.disk.has_durably(content.log_id));
        if let Some((index, _)) = lost {
            rules.broken(format!("node {} lost committed entry {index} from its disk", host.id));
        }
    }

    fn check_applied(&mut self, now_ms: u64, host: &Host, applied: u64, hosts: &[Host], rules: &Rules) {
        let next_to_check = self.next_to_check.entry(host.id).or_default();
        // Index 0 also means that the node has applied nothing.
        if applied == 0 {
            return;
        }
        let news = *next_to_check..=applied;
        *next_to_check = (applied + 1).max(*next_to_check);
        for index in news {
            // A missing entry arrived in a snapshot, and was checked on the node that applied it.
            let Some(entry) = host.disk.entry(index) else {
                continue;
            };
            let content = Content::of(&entry);
            if let Some(known) = self.entries.get(&index) {
                if *known != content {
                    rules.broken(format!("node {} applied a conflicting entry at index {index}", host.id));
                }
                continue;
            }
            self.entries.insert(index, content);
            self.check_majority(host, content.log_id, hosts, rules);
            record_writes(now_ms, &entry, rules);
            if let EntryPayload::Membership(membership) = &entry.payload {
                self.voters = membership.get_joint_config().clone();
                rules.members(&self.voters, membership.nodes().map(|(id, _)| *id).collect());
            }
        }
    }

    /// Checks that an entry is durable on a quorum of the committed membership or of a newer one in the log.
    fn check_majority(&self, host: &Host, log_id: LogId, hosts: &[Host], rules: &Rules) {
        let has = |other: &&Host| {
            let forgotten = self.forgotten.get(&other.id);
            other.disk.has_durably(log_id) || forgotten.is_some_and(|last| log_id <= *last)
        };
        let have: BTreeSet<NodeId> = hosts.iter().filter(has).map(|other| id_in_cluster(other.id)).collect();
        let is_majority = |of: &BTreeSet<NodeId>| of.intersection(&have).count() > of.len() / 2;
        let counts = |voters: &Voters| !voters.is_empty() && voters.iter().all(is_majority);
        if !counts(&self.voters) && !host.disk.voters().iter().any(counts) {
            let (id, index) = (host.id, log_id.index);
            rules.broken(format!("node {id} applied entry {index}, which is durable only on {have:?}"));
        }
    }
}

/// Records the commands of a committed entry, which may now be acknowledged to their clients.
fn record_writes(now_ms: u64, entry: &Entry, rules: &Rules) {
    let EntryPayload::Normal(batch) = &entry.payload else {
        return;
    };
    let (_, commands) = batch.decode().expect("an applied batch is decodable");
    for command in &commands {
        if let Command::Register { key, last_dirty_ms: Some(since_ms), .. } = command {
            rules.registered(key.id.as_str(), *since_ms);
        }
        if let Some((key, act)) = act(command) {
            rules.committed(key.id.as_str(), act, now_ms);
        }
    }
}

fn act(command: &Command) -> Option<(&Key, ClientWrite)> {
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
        | Command::ForgetGone { .. }
        | Command::NoteTrouble { .. }
        | Command::TakeTrouble { .. }
        | Command::SetSelfPreservation { .. }
        | Command::SetPeerProgress { .. }
        | Command::RaiseFormat { .. }
        | Command::SetClusterId { .. } => {
            return None;
        }
    })
}
