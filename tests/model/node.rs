//! One node of the model: its log, its vote and its role. The types are small and `Copy`, because the checker
//! creates millions of them.

use std::ops::Deref;

use rs_registry::raft::admission_decision::{AdmissionState, BootstrapNodes, LeaderProgress, PeerLogState};
use rs_registry::state_machine::LogPosition;
use rs_registry_core::cluster::ClusterId;

pub const MAX_NODES: usize = 5;
const MAX_ENTRIES: usize = 16;

/// Node IDs start at 1.
pub type NodeId = u8;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Entry {
    pub term: u8,
    /// The membership as of this entry.
    pub voters: Voters,
    /// Only in a first entry: one of its addresses is misspelled.
    pub has_typo: bool,
}

impl Entry {
    pub fn founder_list(self) -> String {
        [char::from(b'0' + self.voters.new), if self.has_typo { '?' } else { '.' }].into_iter().collect()
    }
}

/// A node's member lists. Each consists of the IDs from 1 to its size.
#[derive(Debug, Clone, Copy)]
pub struct NodeConfig {
    /// A node with a higher ID may only join.
    pub founders: u8,
    /// The founders and the additional members.
    pub known: u8,
    pub has_typo: bool,
}

impl NodeConfig {
    pub fn first_entry(self) -> Entry {
        Entry { term: 0, voters: Voters::uniform(self.founders), has_typo: self.has_typo }
    }

    pub fn bootstrap_nodes(self, requires_all: bool) -> BootstrapNodes {
        BootstrapNodes {
            founders: (1..=self.founders.into()).collect(),
            all: (1..=self.known.into()).collect(),
            requires_all,
        }
    }
}

/// Each voter set consists of the IDs from 1 to its size. The sizes differ during a joint configuration.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Voters {
    pub old: u8,
    pub new: u8,
}

impl Voters {
    pub fn uniform(size: u8) -> Self {
        Self { old: size, new: size }
    }

    pub fn contains(self, id: NodeId) -> bool {
        id <= self.old.max(self.new)
    }

    pub fn is_quorum(self, counts: impl Fn(NodeId) -> bool) -> bool {
        is_majority(self.old, &counts) && is_majority(self.new, &counts)
    }
}

pub fn is_majority(size: u8, counts: impl Fn(NodeId) -> bool) -> bool {
    (1..=size).filter(|id| counts(*id)).count() * 2 > usize::from(size)
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Log {
    entries: [Entry; MAX_ENTRIES],
    pub length: u8,
}

impl Deref for Log {
    type Target = [Entry];

    fn deref(&self) -> &[Entry] {
        &self.entries[..usize::from(self.length)]
    }
}

impl Log {
    pub fn push(&mut self, entry: Entry) {
        self.entries[usize::from(self.length)] = entry;
        self.length += 1;
    }

    pub fn prefix(mut self, length: u8) -> Self {
        self.entries[usize::from(length)..].fill(Entry::default());
        Self { length, ..self }
    }

    pub fn end(&self) -> Option<LogPosition> {
        self.last().map(|last| LogPosition { term: last.term.into(), index: u64::from(self.length) - 1 })
    }

    pub fn voters(&self) -> Voters {
        self.last().map(|last| last.voters).unwrap_or_default()
    }
}

/// The arrays are indexed by node ID. They keep counting a response after its sender has lost its disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Role {
    Follower,
    Candidate {
        votes: [bool; MAX_NODES + 1],
    },
    /// Both fields are log lengths.
    Leader {
        matched: [u8; MAX_NODES + 1],
        committed: u8,
    },
}

/// A no-op that a leader has appended for this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct PendingBarrier {
    pub leader: NodeId,
    pub term: u8,
    pub index: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Node {
    // On disk.
    pub log: Log,
    pub term: u8,
    pub voted_for: Option<NodeId>,
    pub required_log: Option<LogPosition>,
    // In memory.
    pub role: Role,
    pub admission: AdmissionState,
    pub barrier: Option<PendingBarrier>,
    /// Ground truth: the node lost its disk, and has not been admitted with a log since.
    pub is_wiped: bool,
}

impl Node {
    pub fn empty() -> Self {
        Self {
            log: Log::default(),
            term: 0,
            voted_for: None,
            required_log: None,
            role: Role::Follower,
            admission: AdmissionState::initial(None, None),
            barrier: None,
            is_wiped: false,
        }
    }

    pub fn restart(&mut self) {
        self.role = Role::Follower;
        self.barrier = None;
        self.admission = AdmissionState::initial(self.log.end(), self.required_log);
    }

    pub fn append(&mut self, voters: Voters) {
        self.log.push(Entry { term: self.term, voters, has_typo: false });
    }

    pub fn follow(&mut self, leader: NodeId, term: u8) {
        self.term = term;
        self.voted_for = Some(leader);
        self.role = Role::Follower;
    }

    /// Clears the fields that a message to `receiver` does not carry, so that equal messages are equal states.
    pub fn as_seen_by(mut self, receiver: NodeId, is_probe_response: bool) -> Self {
        match &mut self.role {
            Role::Follower => {}
            Role::Candidate { votes } => votes.fill(false),
            Role::Leader { matched, .. } if is_probe_response => {
                *matched = [matched[usize::from(receiver)]; _]
            }
            Role::Leader { .. } => self.role = Role::Leader { matched: [0; _], committed: 0 },
        }
        Self { voted_for: None, required_log: None, barrier: None, ..self }
    }

    /// The response to a probe from `caller`. Only a leader tracks commits here, so only it knows the cluster ID.
    pub fn describe(&self, caller: NodeId) -> PeerLogState {
        let leader_progress = match self.role {
            Role::Leader { matched, committed } => Some(LeaderProgress {
                committed: self.log.prefix(committed).end(),
                acknowledged: self.log.prefix(matched[usize::from(caller)]).end(),
            }),
            Role::Follower | Role::Candidate { .. } => None,
        };
        let Voters { old, new } = self.log.voters();
        let mut sizes = vec![old, new];
        sizes.dedup();
        sizes.retain(|size| *size > 0);
        PeerLogState {
            last_log: self.log.end(),
            term: self.term.into(),
            has_lost_state: self.admission.has_lost_state(),
            voters: sizes.into_iter().map(|size| (1..=u64::from(size)).collect()).collect(),
            cluster: leader_progress.and_then(|progress| progress.committed).map(|_| ClusterId::new(1)),
            awaits_import: false,
            founder_list: self.log.first().map(|first| first.founder_list()),
            leader_progress,
        }
    }
}
