//! The `Describe` RPC, with which a node reports its status to a peer.

use std::collections::BTreeMap;
use std::time::Duration;

use rs_registry_api::cluster::NodeReport;
use rs_registry_core::cluster::{StorageFormat, StorageFormatRange};
use rs_registry_support::metrics::{RENEWALS_AT_RISK, WarningKind};
use tokio::time::Instant;
use tonic::{Code, Request, Status};

use super::{NodeId, PeerConnection, RECIPIENT_HEADER, peer};
use crate::state_machine::{Checkpoint, STATE_HASH_VERSION, StateHashes};
use crate::storage::DiskPart;

pub(crate) const DESCRIBE_TIMEOUT: Duration = Duration::from_millis(1000);

/// A peer's latest `Describe` response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerDescription {
    pub http_addr: String,
    pub version: String,
    /// The storage formats that the peer can read.
    pub formats: StorageFormatRange,
    /// Empty if the peer uses a different hash scheme.
    pub state_hashes: StateHashes,
    pub report: NodeReport,
    /// The longest poll interval among the peer's readers.
    pub max_poll_interval: Duration,
    /// The newest format that the peer's binary and its `max_format` allow.
    pub max_format: StorageFormat,
    pub settings: SharedSettings,
    /// By issuer URL, when the newest token that a client has shown to the peer was issued.
    pub newest_tokens: BTreeMap<String, Instant>,
    /// The leader to which the peer cannot forward writes.
    pub unreachable_leader: Option<NodeId>,
    /// Whether the peer is so overloaded that it may keep clients from renewing.
    pub sheds_renewals: bool,
    /// Whether the peer cannot write its log, and therefore rejects writes immediately.
    pub has_failed_log: bool,
    /// The webhooks that the peer has notified of a lost quorum, and not yet of its return.
    pub quorum_alerts: Vec<String>,
    /// `None` only from an unsupported version, which must not lower the quota to zero.
    pub max_registry_bytes: Option<u64>,
    /// How many empty nodes the peer's configuration needs for a bootstrap; `None` if it may only join.
    pub bootstrap_quorum: Option<usize>,
    /// How long the response took, not counting a new connection.
    pub round_trip: Duration,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SharedSettings {
    /// By the name of each setting that must agree on all nodes.
    pub digests: BTreeMap<String, Vec<u8>>,
    /// The public key for the dashboard sessions that the node signs.
    pub session_key: Vec<u8>,
}

pub(crate) async fn describe(
    id: NodeId,
    connection: &PeerConnection,
    describe_request: peer::DescribeRequest,
) -> Result<PeerDescription, Status> {
    let mut client = connection.client().await.map_err(|error| {
        let code = if error.was_accepted { Code::Unauthenticated } else { Code::Unavailable };
        Status::new(code, error.to_string())
    })?;
    let mut request = Request::new(describe_request);
    request.set_timeout(DESCRIBE_TIMEOUT);
    let sent_at = Instant::now();
    // The node may have moved and another may hold its old address, so reset to resolve the name again.
    let response = client.describe(request).await.inspect_err(|_| connection.reset())?.into_inner();
    if response.node_id != id {
        let mut status = Status::failed_precondition(format!("response came from node {}", response.node_id));
        status.metadata_mut().insert(RECIPIENT_HEADER, response.node_id.into());
        return Err(status);
    }
    let state_hashes = state_hashes(&response);
    let newest_tokens = response
        .token_ages_ms
        .into_iter()
        .filter_map(|(issuer, age_ms)| Some((issuer, sent_at.checked_sub(Duration::from_millis(age_ms))?)));
    let report = NodeReport::from(response.report.unwrap_or_default());
    Ok(PeerDescription {
        // The message has no fields for these two.
        sheds_renewals: has_warning(&report, WarningKind::Overload, RENEWALS_AT_RISK),
        has_failed_log: has_warning(&report, WarningKind::Disk, DiskPart::Log.as_str()),
        newest_tokens: newest_tokens.collect(),
        unreachable_leader: response.unreachable_leader,
        quorum_alerts: response.quorum_alerts,
        max_registry_bytes: response.max_registry_bytes,
        bootstrap_quorum: response.bootstrap_quorum.map(|quorum| quorum as usize),
        round_trip: sent_at.elapsed(),
        http_addr: response.http_addr,
        version: response.version,
        formats: StorageFormatRange::from_stored(response.oldest_format, response.newest_format),
        state_hashes,
        report,
        max_poll_interval: Duration::from_millis(response.longest_interval_ms.unwrap_or_default()),
        max_format: StorageFormat::from_stored(response.max_format.unwrap_or(response.newest_format)),
        settings: SharedSettings {
            digests: response
                .setting_digests
                .into_iter()
                .map(|(name, digest)| (name, digest.to_vec()))
                .collect(),
            session_key: response.session_key.to_vec(),
        },
    })
}

fn state_hashes(response: &peer::DescribeResponse) -> StateHashes {
    if response.checkpoint_form != STATE_HASH_VERSION {
        return StateHashes::default();
    }
    let all = response.unconfirmed_checkpoints.iter().chain(&response.checkpoints);
    StateHashes {
        checkpoints: all
            .map(|&peer::Checkpoint { index, term, hash }| Checkpoint { index, term, hash })
            .collect(),
        independent_from: response.checkpoints.first().map(|first| first.index),
    }
}

/// Protobuf conversions for node status reports.
impl From<NodeReport> for peer::NodeReport {
    fn from(report: NodeReport) -> Self {
        Self {
            leader_id: report.leader_id,
            term: report.term,
            last_log_index: report.last_log_index,
            committed_index: report.committed_index,
            applied_index: report.applied_index,
            state_hash: report.state_hash,
            not_ready: report.not_ready,
            membership_index: report.membership_index,
            members: report.members,
            voters: report.voters.into_iter().collect(),
            reached: report.reached.into_iter().collect(),
            twice: report.duplicate_ids.into_iter().collect(),
            has_lost_state: report.has_lost_state,
            warnings: report.warnings,
            warning_sources: report
                .warning_sources
                .into_iter()
                .map(|(kind, subject)| peer::WarningSource { kind, subject })
                .collect(),
        }
    }
}

impl From<peer::NodeReport> for NodeReport {
    fn from(message: peer::NodeReport) -> Self {
        Self {
            leader_id: message.leader_id,
            term: message.term,
            last_log_index: message.last_log_index,
            committed_index: message.committed_index,
            applied_index: message.applied_index,
            state_hash: message.state_hash,
            not_ready: message.not_ready,
            membership_index: message.membership_index,
            members: message.members,
            voters: message.voters.into_iter().collect(),
            reached: message.reached.into_iter().collect(),
            duplicate_ids: message.twice.into_iter().collect(),
            has_lost_state: message.has_lost_state,
            warnings: message.warnings,
            warning_sources: message.warning_sources.into_iter().map(|it| (it.kind, it.subject)).collect(),
        }
    }
}

fn has_warning(report: &NodeReport, kind: WarningKind, subject: &str) -> bool {
    report.warning_sources.iter().any(|source| source.0 == kind.as_str() && source.1 == subject)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn report_round_trips() {
        let report = NodeReport {
            leader_id: Some(3),
            term: 4,
            last_log_index: 90,
            committed_index: 89,
            applied_index: 88,
            state_hash: Some("202b2ca1432d3e6f".to_owned()),
            not_ready: Some("still catching up".to_owned()),
            membership_index: 7,
            members: BTreeMap::from([(1, "a:1".to_owned()), (3, "c:1".to_owned())]),
            voters: BTreeSet::from([1, 3]),
            reached: BTreeSet::from([3]),
            duplicate_ids: BTreeSet::from([1]),
            has_lost_state: true,
            warnings: vec!["disk failure".to_owned()],
            warning_sources: vec![("disk".to_owned(), "log".to_owned())],
        };
        assert_eq!(NodeReport::from(peer::NodeReport::from(report.clone())), report);
    }
}
