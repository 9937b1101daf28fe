//! Checks that no node reports less staleness than it has, beyond the transit time of a message.
//!
//! The model sees which bytes each node has read from which peer, and does not parse them:
//!
//! - A leader is at most as fresh as the last time that it had heard from a majority of the voters.
//! - Any other node is at most as fresh as a leader was when it sent something that this node has read. The time in
//!   transit does not count, because the receiver cannot measure it.
//! - Once a node has read something that a leader sent after applying an entry, it gets no fresher until it has applied
//!   that entry too.
//! - A process cannot know how long it was down, so it may report its uptime. It must not pass that on to a follower.

use std::collections::{BTreeMap, BTreeSet};

use rs_registry::raft::Leader;

use super::host::SimHost;
use super::invariants::InvariantChecker;
use super::network::{NodeId, Receipt, SimNetwork};

/// A message can wait 500 ms for its connection, before the network sees it.
const TOLERANCE_MS: u64 = 550;

#[derive(Default)]
struct NodeContacts {
    /// When this node last read from each peer.
    heard_ms: BTreeMap<NodeId, u64>,
    /// The times at which it led and had just heard from a majority.
    quorum_contacts_ms: BTreeSet<u64>,
    /// The latest contact that it may claim.
    fresh_at_ms: u64,
    /// Its applied index while it led, by the time of each change.
    leader_applied: BTreeMap<u64, u64>,
    /// The indexes that it may lack, and when it first read from a leader that had applied each.
    announced_ms: BTreeMap<u64, u64>,
}

impl NodeContacts {
    fn majority_heard_ms(&self, voters: &BTreeSet<NodeId>) -> Option<u64> {
        let mut heard_ms: Vec<u64> = voters.iter().filter_map(|id| self.heard_ms.get(id).copied()).collect();
        heard_ms.sort_unstable();
        heard_ms.into_iter().nth_back(voters.len() / 2)
    }
}

#[derive(Default)]
pub struct StalenessModel {
    nodes: BTreeMap<NodeId, NodeContacts>,
    /// The voters of each leader's own membership, which may be uncommitted or stale.
    leaders: BTreeMap<NodeId, BTreeSet<NodeId>>,
}

impl StalenessModel {
    /// Call this after each step.
    pub fn observe(
        &mut self,
        now_ms: u64,
        hosts: &[SimHost],
        network: &SimNetwork,
        checker: &InvariantChecker,
    ) {
        for Receipt { from, to, sent_ms } in network.take_receipts() {
            let sender = self.nodes.entry(from).or_default();
            let contact_ms = sender.quorum_contacts_ms.range(..=sent_ms).next_back().copied();
            let announced = sender.leader_applied.range(..sent_ms).next_back().map(|(_, index)| *index);
            let receiver = self.nodes.entry(to).or_default();
            if let Some(index) = announced {
                receiver.announced_ms.entry(index).or_insert(now_ms);
            }
            receiver.heard_ms.insert(from, now_ms);
            if let Some(contact_ms) = contact_ms {
                let transit_ms = now_ms - sent_ms;
                receiver.fresh_at_ms = receiver.fresh_at_ms.max(contact_ms + transit_ms);
            }
        }
        for host in hosts {
            if host.consensus().is_none_or(|node| node.leader() != Leader::ThisNode) {
                continue;
            }
            let own_voters = self
                .leaders
                .entry(host.id)
                .or_insert_with(|| host.status().expect("a running leader").voters);
            let node = self.nodes.entry(host.id).or_default();
            node.heard_ms.insert(host.id, now_ms);
            let applied = host.last_applied();
            if node.leader_applied.last_key_value().is_none_or(|(_, index)| *index != applied) {
                node.leader_applied.insert(now_ms, applied);
            }
            let committed_voters = checker.voters();
            let voter_sets = committed_voters.iter().chain([&*own_voters]);
            if let Some(contact_ms) = voter_sets.filter_map(|voters| node.majority_heard_ms(voters)).max() {
                node.quorum_contacts_ms.insert(contact_ms);
                node.fresh_at_ms = node.fresh_at_ms.max(contact_ms);
            }
        }
    }

    pub fn check(&mut self, now_ms: u64, hosts: &[SimHost], checker: &InvariantChecker) {
        // Reading a membership is too expensive for every step.
        self.leaders.clear();
        for host in hosts {
            let Some(reported_ms) = host.reported_staleness_ms() else { continue };
            let node = self.nodes.entry(host.id).or_default();
            node.announced_ms = node.announced_ms.split_off(&(host.last_applied() + 1));
            let fresh_at_ms = node.announced_ms.values().copied().fold(node.fresh_at_ms, u64::min);
            let actual_ms = host.uptime_ms().min(now_ms - fresh_at_ms);
            if reported_ms.saturating_add(TOLERANCE_MS) < actual_ms {
                checker.record_violation(format!(
                    "node {} understates its staleness: it reports {reported_ms} ms, but has at least {actual_ms} ms",
                    host.id
                ));
            }
        }
    }
}
