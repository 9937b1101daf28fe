//! The openraft type configuration and its protobuf conversions. Each term has at most one leader, as in
//! standard Raft.

use std::collections::BTreeSet;

use openraft::alias::{EntryOf, LogIdOf, StoredMembershipOf, VoteOf};
use openraft::impls::leader_id_std::LeaderId;
use openraft::{EntryPayload, LogId, Membership, Vote};
use rs_registry_core::cluster::{StorageFormat, StorageFormatRange};
use rs_registry_core::encoding::{DecodeError, EncodedBatch, message};
use rs_registry_core::registry::CommandOutcome;

use super::runtime::RaftRuntime;
use crate::state_machine::LogPosition;

/// A node's permanent ID, which it retains even after losing its disk.
pub use crate::peers::NodeId;

/// The batches of commands in these entries.
pub(crate) fn batches(entries: &[RaftEntry]) -> impl DoubleEndedIterator<Item = &EncodedBatch> {
    entries.iter().filter_map(|entry| match &entry.payload {
        EntryPayload::Normal(batch) => Some(batch),
        _ => None,
    })
}

/// The per-member data stored in the membership.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Node {
    /// `host:port` of its peer service.
    pub peer_addr: String,
}

impl std::fmt::Display for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.peer_addr)
    }
}

openraft::declare_raft_types!(
    pub TypeConfig:
        D = EncodedBatch,
        R = Vec<CommandOutcome>,
        NodeId = NodeId,
        Node = Node,
        LeaderId = LeaderId<u64, NodeId>,
        AsyncRuntime = RaftRuntime,
);

pub(crate) type RaftEntry = EntryOf<TypeConfig>;
pub(crate) type RaftLogId = LogIdOf<TypeConfig>;
pub(crate) type RaftVote = VoteOf<TypeConfig>;
pub(crate) type RaftStoredMembership = StoredMembershipOf<TypeConfig>;
pub(crate) type RaftMembership = Membership<NodeId, Node>;

pub(crate) fn log_id(term: u64, index: u64) -> RaftLogId {
    LogId::new_term_index(term, index)
}

pub(crate) fn log_id_at(LogPosition { term, index }: LogPosition) -> RaftLogId {
    log_id(term, index)
}

pub(crate) fn position(log_id: &RaftLogId) -> LogPosition {
    LogPosition { term: log_id.committed_leader_id().term, index: log_id.index }
}

pub(crate) fn log_id_to_message(log_id: &RaftLogId) -> message::LogId {
    message::LogId { term: log_id.committed_leader_id().term, index: log_id.index }
}

pub(crate) fn log_id_from_message(message: &message::LogId) -> RaftLogId {
    log_id(message.term, message.index)
}

pub(crate) fn vote_to_message(vote: &RaftVote) -> message::Vote {
    message::Vote {
        term: vote.leader_id.term,
        node_id: vote.leader_id.voted_for,
        committed: vote.committed,
        ..message::Vote::default()
    }
}

pub(crate) fn vote_from_message(message: Option<message::Vote>) -> Result<RaftVote, DecodeError> {
    let message = message.ok_or(DecodeError::Missing("a vote"))?;
    let leader_id = LeaderId { term: message.term, voted_for: message.node_id };
    Ok(Vote { leader_id, committed: message.committed })
}

pub(crate) fn membership_to_message(membership: &RaftMembership) -> message::Membership {
    let voters = membership.get_joint_config().iter();
    let node = |node: &Node| message::Node { peer_addr: node.peer_addr.clone() };
    message::Membership {
        voters: voters.map(|ids| message::VoterSet { node_ids: ids.iter().copied().collect() }).collect(),
        nodes: membership.nodes().map(|(id, member)| (*id, node(member))).collect(),
    }
}

/// Fails if a set of voters is empty, or a voter has no address.
pub(crate) fn membership_from_message(message: message::Membership) -> Result<RaftMembership, DecodeError> {
    let voters: Vec<BTreeSet<NodeId>> =
        message.voters.into_iter().map(|set| set.node_ids.into_iter().collect()).collect();
    let node = |node: message::Node| Node { peer_addr: node.peer_addr };
    let nodes: std::collections::BTreeMap<_, _> =
        message.nodes.into_iter().map(|(id, member)| (id, node(member))).collect();
    if voters.is_empty() && nodes.is_empty() {
        return Ok(Membership::default());
    }
    if voters.iter().any(BTreeSet::is_empty) {
        return Err(DecodeError::Missing("a voter"));
    }
    Membership::new(voters, nodes).map_err(|_| DecodeError::Missing("the address of a voter"))
}

pub(crate) fn stored_membership_to_message(stored: &RaftStoredMembership) -> message::StoredMembership {
    message::StoredMembership {
        log_id: stored.log_id().as_ref().map(log_id_to_message),
        membership: Some(membership_to_message(stored.membership())),
    }
}

pub(crate) fn stored_membership_from_message(
    message: Option<message::StoredMembership>,
) -> Result<RaftStoredMembership, DecodeError> {
    let message = message.ok_or(DecodeError::Missing("a membership"))?;
    let membership = message.membership.ok_or(DecodeError::Missing("a membership"))?;
    let log_id = message.log_id.as_ref().map(log_id_from_message);
    Ok(RaftStoredMembership::new(log_id, membership_from_message(membership)?))
}

pub(crate) fn entry_to_message(entry: &RaftEntry) -> message::Entry {
    use message::entry::Payload;
    let payload = match &entry.payload {
        EntryPayload::Blank => None,
        EntryPayload::Normal(batch) => Some(Payload::Batch(batch.bytes().clone())),
        EntryPayload::Membership(membership) => Some(Payload::Membership(membership_to_message(membership))),
    };
    let format = match &entry.payload {
        EntryPayload::Normal(batch) => batch.format().to_stored(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    };
    message::Entry { log_id: Some(log_id_to_message(&entry.log_id)), payload, format, synced_bytes: 0 }
}

/// Fails if the entry is incomplete or its format is not in `formats`.
pub(crate) fn entry_from_message(
    message: message::Entry,
    formats: StorageFormatRange,
) -> Result<RaftEntry, DecodeError> {
    use message::entry::Payload;
    let log_id = message.log_id.as_ref().ok_or(DecodeError::Missing("a log ID"))?;
    let format = StorageFormat::from_stored(message.format);
    formats.check("a log entry", format)?;
    let payload = match message.payload {
        None => EntryPayload::Blank,
        Some(Payload::Batch(bytes)) => EntryPayload::Normal(EncodedBatch::new(bytes, format)),
        Some(Payload::Membership(membership)) => {
            EntryPayload::Membership(membership_from_message(membership)?)
        }
    };
    Ok(RaftEntry { log_id: log_id_from_message(log_id), payload })
}
