//! The in-memory index of the log: its state and the location of each entry. Recent entries are also cached,
//! for followers that are not far behind.

use std::collections::VecDeque;
use std::ops::Range;

use openraft::{EntryPayload, LogIdOptionExt};

use super::record::{LogState, Record, StoredVote};
use crate::raft::types::{RaftEntry, RaftLogId};

const RECENT_BYTES: usize = 512 << 10;

/// The location of an entry's record, as a byte offset into the whole log.
#[derive(Debug, Clone, Copy)]
pub struct Place {
    pub at: u64,
    pub bytes: u32,
}

impl Place {
    fn end(&self) -> u64 {
        self.at + u64::from(self.bytes)
    }
}

#[derive(Debug, Default)]
pub struct Contents {
    state: LogState,
    /// Locations of all unpurged entries. The last one belongs to `state.last`.
    places: VecDeque<Place>,
    /// Cache of the most recent entries.
    recent: VecDeque<RaftEntry>,
    recent_bytes: usize,
}

impl Contents {
    pub fn state(&self) -> &LogState {
        &self.state
    }

    /// The index range of the unpurged entries.
    pub fn indexes(&self) -> Range<u64> {
        let end = self.state.last.next_index();
        end - self.places.len() as u64..end
    }

    /// Panics unless `index` is within [`Self::indexes`].
    pub fn place(&self, index: u64) -> Place {
        self.places[(index - self.indexes().start) as usize]
    }

    pub fn recent(&self, index: u64) -> Option<&RaftEntry> {
        let first = self.state.last.next_index() - self.recent.len() as u64;
        self.recent.get(index.checked_sub(first)? as usize)
    }

    /// The log offset of the first unpurged entry.
    pub fn begin(&self) -> Option<u64> {
        self.places.front().map(|place| place.at)
    }

    /// Checks that `record` may follow the existing records. An invalid sequence would make the log
    /// impossible to reopen.
    pub fn check(&self, record: &Record) -> Result<(), String> {
        let LogState { vote, last, committed, .. } = &self.state;
        let is_right = match record {
            Record::Vote(next) => vote.is_none_or(|vote| rank(next) >= rank(&vote)),
            Record::Append(log_id, _) => {
                last.is_none_or(|last| log_id.index == last.index + 1 && *log_id > last)
            }
            Record::Commit(log_id) => Some(log_id) >= committed.as_ref() && Some(log_id) <= last.as_ref(),
            Record::TruncateAfter(log_id) => log_id >= committed,
            Record::PurgeUpto(_) | Record::State(_) => true,
        };
        match record {
            _ if is_right => Ok(()),
            Record::Append(log_id, _) => Err(format!("entry {log_id} cannot follow {:?}", self.state)),
            other => Err(format!("{other:?} cannot follow {:?}", self.state)),
        }
    }

    /// Validates and applies a record of length `bytes` at log offset `offset`.
    pub fn take(&mut self, record: &Record, at: u64, bytes: u32) -> Result<(), String> {
        self.check(record)?;
        match record {
            Record::Vote(vote) => self.state.vote = Some(*vote),
            Record::Append(log_id, _) => {
                self.places.push_back(Place { at, bytes });
                self.state.last = Some(*log_id);
            }
            Record::Commit(log_id) => self.state.committed = Some(*log_id),
            Record::TruncateAfter(log_id) => self.truncate_after(*log_id),
            Record::PurgeUpto(log_id) => self.purge_upto(*log_id),
            Record::State(state) => self.state = state.clone(),
        }
        Ok(())
    }

    /// Caches the entry that was applied last. Only entries that end before log offset `written` are evicted.
    pub fn remember(&mut self, entry: RaftEntry, written: u64) {
        self.recent_bytes += size(&entry);
        self.recent.push_back(entry);
        while self.recent_bytes > RECENT_BYTES
            && self.places[self.places.len() - self.recent.len()].end() <= written
            && let Some(oldest) = self.recent.pop_front()
        {
            self.recent_bytes -= size(&oldest);
        }
    }

    fn truncate_after(&mut self, log_id: Option<RaftLogId>) {
        if self.state.last <= log_id {
            return;
        }
        let gone = self.state.last.next_index() - log_id.next_index();
        for _ in 0..gone {
            self.places.pop_back();
            if let Some(entry) = self.recent.pop_back() {
                self.recent_bytes -= size(&entry);
            }
        }
        self.state.last = log_id;
    }

    fn purge_upto(&mut self, log_id: RaftLogId) {
        while !self.places.is_empty() && self.indexes().start <= log_id.index {
            if self.recent.len() == self.places.len()
                && let Some(entry) = self.recent.pop_front()
            {
                self.recent_bytes -= size(&entry);
            }
            self.places.pop_front();
        }
        self.state.purged = self.state.purged.max(Some(log_id));
        self.state.last = self.state.last.max(Some(log_id));
    }
}

/// A committed vote ranks above the other votes of its term.
fn rank(StoredVote { vote, .. }: &StoredVote) -> (u64, bool, u64) {
    (vote.leader_id.term, vote.committed, vote.leader_id.voted_for)
}

/// Approximate in-memory size of an entry, in bytes.
pub fn size(entry: &RaftEntry) -> usize {
    let batch = match &entry.payload {
        EntryPayload::Normal(batch) => batch.bytes().len(),
        EntryPayload::Membership(_) | EntryPayload::Blank => 0,
    };
    size_of::<RaftEntry>() + batch
}
