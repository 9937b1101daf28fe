//! Conversions between Raft RPC types and protobuf messages.

use openraft::LogIdOptionExt;
use openraft::alias::VoteOf;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use rs_registry_core::cluster::StorageFormatRange;
use rs_registry_core::encoding::{DecodeError, message};
use rs_registry_support::runtime::millis;

use super::quorum_contact::QuorumContact;
use super::types::{
    RaftLogId, TypeConfig, entry_from_message, entry_to_message, log_id_from_message, log_id_to_message,
    vote_from_message, vote_to_message,
};
use crate::peers::peer;

type Vote = VoteOf<TypeConfig>;

fn encode_log_id(log_id: &Option<RaftLogId>) -> Option<message::LogId> {
    log_id.as_ref().map(log_id_to_message)
}

fn decode_log_id(log_id: &Option<message::LogId>) -> Option<RaftLogId> {
    log_id.as_ref().map(log_id_from_message)
}

pub(crate) fn append_to_message(
    request: &AppendEntriesRequest<TypeConfig>,
    quorum_contact: &QuorumContact,
) -> peer::AppendRequest {
    peer::AppendRequest {
        vote: Some(vote_to_message(&request.vote)),
        prev: encode_log_id(&request.prev_log_id),
        entries: request.entries.iter().map(entry_to_message).collect(),
        leader_commit: encode_log_id(&request.leader_commit),
        quorum_contact_age_ms: millis(quorum_contact.age(request.vote.leader_id.term)),
    }
}

/// Also rejects an append whose entries are not consecutive.
pub(crate) fn append_from_message(
    request: peer::AppendRequest,
    formats: StorageFormatRange,
) -> Result<AppendEntriesRequest<TypeConfig>, DecodeError> {
    let entries = request.entries.into_iter().map(|entry| entry_from_message(entry, formats));
    let request = AppendEntriesRequest {
        vote: vote_from_message(request.vote)?,
        prev_log_id: decode_log_id(&request.prev),
        entries: entries.collect::<Result<_, _>>()?,
        leader_commit: decode_log_id(&request.leader_commit),
    };
    check_consecutive(&request)?;
    Ok(request)
}

pub(crate) fn append_response_to_message(response: &AppendResult<TypeConfig>) -> peer::AppendResponse {
    use peer::append_response::Result;
    let result = match response {
        Ok(_) => Result::Success(true),
        Err(AppendError::Conflict { .. }) => Result::Conflict(true),
        Err(AppendError::HigherVote(vote)) => Result::HigherVote(vote_to_message(vote)),
    };
    peer::AppendResponse { result: Some(result) }
}

/// The part of the log that an append covers, which its response does not repeat.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AppendRange {
    pub prev: Option<RaftLogId>,
    last: Option<RaftLogId>,
}

impl From<&AppendEntriesRequest<TypeConfig>> for AppendRange {
    fn from(request: &AppendEntriesRequest<TypeConfig>) -> Self {
        let prev = request.prev_log_id;
        Self { prev, last: request.entries.last().map(|entry| entry.log_id).or(prev) }
    }
}

pub(crate) fn append_response_from_message(
    response: peer::AppendResponse,
    range: AppendRange,
) -> Result<AppendResult<TypeConfig>, DecodeError> {
    use peer::append_response::Result;
    Ok(match response.result.ok_or(DecodeError::Missing("a result"))? {
        Result::Success(_) => Ok(range.last),
        Result::PartialSuccess(matched) => Ok(decode_log_id(&matched.log_id)),
        Result::Conflict(_) => {
            // A conflict is impossible at the start of the log.
            let log_id = range.prev.ok_or(DecodeError::Missing("the conflicting entry"))?;
            Err(AppendError::Conflict { log_id, hint: None })
        }
        Result::HigherVote(vote) => Err(AppendError::HigherVote(vote_from_message(Some(vote))?)),
    })
}

pub(crate) fn vote_request_to_message(request: &VoteRequest<TypeConfig>) -> peer::VoteRequest {
    peer::VoteRequest {
        vote: Some(vote_to_message(&request.vote)),
        last_log_id: encode_log_id(&request.last_log_id),
        transfer_from: request.leadership_transfer_from.as_ref().map(vote_to_message),
    }
}

pub(crate) fn vote_request_from_message(
    request: peer::VoteRequest,
) -> Result<VoteRequest<TypeConfig>, DecodeError> {
    let vote = vote_from_message(request.vote)?;
    let leadership_transfer_from =
        request.transfer_from.map(|from| vote_from_message(Some(from))).transpose()?;
    Ok(VoteRequest { vote, last_log_id: decode_log_id(&request.last_log_id), leadership_transfer_from })
}

pub(crate) fn vote_response_to_message(response: &VoteResponse<TypeConfig>) -> peer::VoteResponse {
    peer::VoteResponse {
        vote: Some(vote_to_message(&response.vote)),
        granted: response.vote_granted,
        last_log_id: encode_log_id(&response.last_log_id),
    }
}

pub(crate) fn vote_response_from_message(
    response: peer::VoteResponse,
) -> Result<VoteResponse<TypeConfig>, DecodeError> {
    let vote: Vote = vote_from_message(response.vote)?;
    Ok(VoteResponse::new(vote, decode_log_id(&response.last_log_id), response.granted))
}

pub(crate) fn transfer_to_message(
    request: &TransferLeaderRequest<TypeConfig>,
) -> peer::TransferLeaderRequest {
    peer::TransferLeaderRequest {
        from: Some(vote_to_message(request.from_leader())),
        to: *request.to_node_id(),
        last_log_id: request.last_log_id().map(log_id_to_message),
    }
}

pub(crate) fn transfer_from_message(
    request: peer::TransferLeaderRequest,
) -> Result<TransferLeaderRequest<TypeConfig>, DecodeError> {
    let from = vote_from_message(request.from)?;
    Ok(TransferLeaderRequest::new(from, request.to, decode_log_id(&request.last_log_id)))
}

pub(crate) fn transfer_response_to_message(
    response: &TransferLeaderResponse<TypeConfig>,
) -> peer::TransferLeaderResponse {
    use peer::transfer_leader_response::{LogNotFlushed, Refusal, VoteChanged};
    let refusal = response.as_ref().err().map(|error| match error {
        TransferLeaderError::VoteChanged { expected, actual } => Refusal::VoteChanged(VoteChanged {
            expected: Some(vote_to_message(expected)),
            actual: Some(vote_to_message(actual)),
        }),
        TransferLeaderError::LogNotFlushed { expected, actual } => Refusal::LogNotFlushed(LogNotFlushed {
            expected: encode_log_id(expected),
            actual: encode_log_id(actual),
        }),
    });
    peer::TransferLeaderResponse { refusal }
}

pub(crate) fn transfer_response_from_message(
    response: peer::TransferLeaderResponse,
) -> Result<TransferLeaderResponse<TypeConfig>, DecodeError> {
    use peer::transfer_leader_response::Refusal;
    Ok(match response.refusal {
        None => Ok(()),
        Some(Refusal::VoteChanged(changed)) => Err(TransferLeaderError::VoteChanged {
            expected: vote_from_message(changed.expected)?,
            actual: vote_from_message(changed.actual)?,
        }),
        Some(Refusal::LogNotFlushed(behind)) => Err(TransferLeaderError::LogNotFlushed {
            expected: decode_log_id(&behind.expected),
            actual: decode_log_id(&behind.actual),
        }),
    })
}

/// The error names the first two entries that are not consecutive.
///
/// A gap would be a fatal error in the follower's log and take that node out of the cluster, so such an
/// append is neither sent nor passed to Raft.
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
    fn vote_request_names_the_leader_that_authorized_a_transfer() {
        let leader = Vote::new_committed(7, 1);
        let election = VoteRequest::new(Vote::new(8, 2), None);
        let transfer = VoteRequest { leadership_transfer_from: Some(leader), ..election.clone() };
        for (sent, expected) in [(transfer, Some(leader)), (election, None)] {
            let received = vote_request_from_message(vote_request_to_message(&sent)).unwrap();
            assert_eq!(received.leadership_transfer_from, expected);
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
