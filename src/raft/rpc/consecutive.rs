//! Checks that the entries of an append are consecutive.
//!
//! A gap would be a fatal error in the follower's log and take that node out of the cluster, so such an
//! append is neither sent nor passed to Raft.

use openraft::LogIdOptionExt;
use openraft::raft::AppendEntriesRequest;
use rs_registry_core::encoding::DecodeError;

use crate::raft::types::{RaftLogId, TypeConfig};

/// The error names the first two entries that are not consecutive.
pub(crate) fn check_consecutive(request: &AppendEntriesRequest<TypeConfig>) -> Result<(), DecodeError> {
    let mut previous = request.prev_log_id;
    for entry in &request.entries {
        let log_id = entry.log_id;
        if log_id.index != previous.next_index() || Some(log_id) <= previous {
            return Err(DecodeError::Gap {
                before: describe_log_id(previous),
                next: describe_log_id(Some(log_id)),
            });
        }
        previous = Some(log_id);
    }
    Ok(())
}

fn describe_log_id(log_id: Option<RaftLogId>) -> String {
    log_id.map_or("the beginning of the log".to_owned(), |log_id| {
        format!("entry {} of term {}", log_id.index, log_id.committed_leader_id().term)
    })
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;

    use super::*;
    use crate::raft::types::{RaftEntry, log_id};

    fn request(prev: Option<(u64, u64)>, entries: &[(u64, u64)]) -> AppendEntriesRequest<TypeConfig> {
        let entry = |(term, index): &(u64, u64)| RaftEntry {
            log_id: log_id(*term, *index),
            payload: EntryPayload::Blank,
        };
        AppendEntriesRequest {
            vote: openraft::Vote::new_committed(9, 1),
            prev_log_id: prev.map(|(term, index)| log_id(term, index)),
            entries: entries.iter().map(entry).collect(),
            leader_commit: None,
        }
    }

    #[test]
    fn entries_must_be_consecutive_from_prev_log_id() {
        for (prev, entries) in [
            (None, vec![]),
            (None, vec![(0, 0), (1, 1)]),
            (Some((1, 7)), vec![]),
            (Some((1, 7)), vec![(1, 8), (1, 9), (3, 10)]),
        ] {
            assert!(check_consecutive(&request(prev, &entries)).is_ok(), "{prev:?} {entries:?}");
        }
        for (prev, entries, reason) in [
            (None, vec![(1, 1)], "entry 1 of term 1 does not follow the beginning of the log"),
            (Some((1, 7)), vec![(1, 9)], "entry 9 of term 1 does not follow entry 7 of term 1"),
            (Some((1, 7)), vec![(1, 7)], "entry 7 of term 1 does not follow entry 7 of term 1"),
            (Some((1, 7)), vec![(1, 8), (1, 10)], "entry 10 of term 1 does not follow entry 8 of term 1"),
            (Some((2, 7)), vec![(1, 8)], "entry 8 of term 1 does not follow entry 7 of term 2"),
        ] {
            let error = check_consecutive(&request(prev, &entries)).unwrap_err();
            assert!(error.to_string().contains(reason), "{error}");
        }
    }
}
