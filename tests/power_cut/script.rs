//! Generates a random valid sequence of log operations, and the expected log contents after each one.

use bytes::Bytes;
use openraft::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::impls::leader_id_std::LeaderId;
use openraft::{EntryPayload, LogId};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rs_registry::raft::TypeConfig;
use rs_registry_core::cluster::StorageFormat;
use rs_registry_core::encoding::EncodedBatch;

pub type RaftEntry = EntryOf<TypeConfig>;
pub type RaftLogId = LogIdOf<TypeConfig>;
pub type RaftVote = VoteOf<TypeConfig>;

const MAX_ENTRY_BYTES: usize = 3000;

#[derive(Debug, Clone)]
pub enum LogStep {
    Append(Vec<RaftEntry>),
    Vote(RaftVote),
    Commit(RaftLogId),
    /// Truncates the log after this entry.
    Truncate(RaftLogId),
    /// Purges the log up to and including this entry.
    Purge(RaftLogId),
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct LogContents {
    pub purged: Option<RaftLogId>,
    pub last: Option<RaftLogId>,
    pub committed: Option<RaftLogId>,
    pub vote: Option<RaftVote>,
    pub entries: Vec<RaftEntry>,
}

#[derive(Clone)]
pub struct LogScript {
    pub steps: Vec<LogStep>,
    /// The expected contents before the first step and after each step.
    pub contents: Vec<LogContents>,
}

impl LogScript {
    pub fn new(seed: u64, length: usize) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut script = Self { steps: Vec::new(), contents: vec![LogContents::default()] };
        let mut term = 1;
        while script.steps.len() < length {
            let before = script.contents.last().expect("contents starts non-empty");
            let Some(step) = step(before, &mut term, &mut rng) else { continue };
            let after = before.after(&step);
            script.steps.push(step);
            script.contents.push(after);
        }
        script
    }
}

fn step(before: &LogContents, term: &mut u64, rng: &mut StdRng) -> Option<LogStep> {
    let log_ids: Vec<RaftLogId> = before.entries.iter().map(|entry| entry.log_id).collect();
    let uncommitted: Vec<RaftLogId> =
        log_ids.iter().filter(|id| Some(**id) > before.committed).copied().collect();
    let committed: Vec<RaftLogId> =
        log_ids.iter().filter(|id| Some(**id) <= before.committed).copied().collect();
    let pick =
        |ids: &[RaftLogId], rng: &mut StdRng| (!ids.is_empty()).then(|| ids[rng.random_range(0..ids.len())]);
    match rng.random_range(0..12) {
        0 => {
            *term += 1;
            let leader_id = LeaderId { term: *term, voted_for: 2 };
            Some(LogStep::Vote(RaftVote { leader_id, committed: rng.random() }))
        }
        1 | 2 => pick(&uncommitted, rng).map(LogStep::Commit),
        // Avoid no-op truncations: they are acknowledged immediately, even if earlier steps are unsynced.
        3 => pick(uncommitted.split_last()?.1, rng).map(LogStep::Truncate),
        4 => pick(&committed, rng).map(LogStep::Purge),
        _ => {
            let next = before.last.map_or(0, |last| last.index) + 1;
            let count = rng.random_range(1..=3);
            Some(LogStep::Append((next..next + count).map(|index| entry(*term, index, rng)).collect()))
        }
    }
}

fn entry(term: u64, index: u64, rng: &mut StdRng) -> RaftEntry {
    let bytes: Vec<u8> = (0..rng.random_range(0..MAX_ENTRY_BYTES)).map(|_| rng.random()).collect();
    let payload = EntryPayload::Normal(EncodedBatch::new(Bytes::from(bytes), StorageFormat::FIRST));
    RaftEntry { log_id: LogId::new_term_index(term, index), payload }
}

impl LogContents {
    fn after(&self, step: &LogStep) -> Self {
        let mut after = self.clone();
        match step {
            LogStep::Append(entries) => {
                after.last = entries.last().map(|entry| entry.log_id);
                after.entries.extend(entries.iter().cloned());
            }
            LogStep::Vote(vote) => after.vote = Some(*vote),
            LogStep::Commit(log_id) => after.committed = Some(*log_id),
            LogStep::Truncate(last) => {
                after.last = Some(*last);
                after.entries.retain(|entry| entry.log_id.index <= last.index);
            }
            LogStep::Purge(upto) => {
                after.purged = Some(*upto);
                after.entries.retain(|entry| entry.log_id.index > upto.index);
            }
        }
        after
    }

    /// Whether these contents can result from applying only part of `step` to `before`.
    pub fn is_partial_result_of(&self, before: &Self, step: &LogStep) -> bool {
        let LogStep::Append(entries) = step else { return false };
        (1..entries.len()).any(|count| *self == before.after(&LogStep::Append(entries[..count].to_vec())))
    }
}
