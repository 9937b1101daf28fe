//! Log entry positions and contents.

use std::cmp::Ordering;

use rs_registry_core::encoding::{EncodedBatch, message};

/// The term and index of a log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogPosition {
    pub term: u64,
    pub index: u64,
}

impl LogPosition {
    /// Whether the two positions cannot belong to the same log, given that terms never decrease.
    pub fn contradicts(self, other: Self) -> bool {
        match self.index.cmp(&other.index) {
            Ordering::Less => self.term > other.term,
            Ordering::Equal => self.term != other.term,
            Ordering::Greater => self.term < other.term,
        }
    }
}

/// The content of a committed log entry.
#[derive(Debug)]
pub enum EntryContent<'e> {
    /// The empty entry that a new leader appends to commit the entries of earlier terms.
    Blank,
    Commands(&'e EncodedBatch),
    /// A membership change. The state machine only stores it on behalf of Raft.
    Membership(message::Membership),
}

impl From<message::LogId> for LogPosition {
    fn from(message::LogId { term, index }: message::LogId) -> Self {
        Self { term, index }
    }
}

impl From<LogPosition> for message::LogId {
    fn from(LogPosition { term, index }: LogPosition) -> Self {
        Self { term, index }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_positions_that_cannot_share_a_log() {
        let committed = LogPosition { term: 3, index: 10 };
        let contradicts = |(term, index)| LogPosition { term, index }.contradicts(committed);
        assert_eq!([(2, 9), (3, 9), (3, 10), (3, 11), (4, 11)].map(contradicts), [false; 5]);
        assert_eq!([(4, 9), (2, 10), (4, 10), (2, 11)].map(contradicts), [true; 4]);
    }
}
