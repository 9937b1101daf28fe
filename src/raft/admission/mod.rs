//! Decides whether a starting node may vote and accept log entries.
//!
//! Raft is safe only if every voter retains its persistent state: acknowledged entries and votes. A voter
//! whose disk was lost, wiped or restored from an older copy could help elect a leader that lacks
//! acknowledged writes. Each node therefore probes its peers at startup, before it participates:
//!
//! - The leader tracks this node's match index. A node whose log reaches it is admitted.
//! - A node that has lost state waits for a majority of the voters, not counting itself. Together they hold
//!   every committed entry and know every leader it may have voted for. It then catches up like a new member,
//!   and votes only in later terms and only for candidates at least as up to date as that majority.
//!   It records that requirement on disk, so that it still counts as having lost state if it restarts first.
//! - If all logs are empty, no cluster exists yet and the nodes may bootstrap one.

mod decision;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use decision::{
    AdmissionDecision, LeaderProgress, LocalLogState, PeerLogState, ProbeResult, decide_admission,
    has_entries_after_bootstrap, intact_peers_cluster_id, required_log_id,
};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::RaftState;
use openraft::async_runtime::watch::WatchReceiver;
use rs_registry_core::cluster::ClusterId;
use rs_registry_core::encoding::DecodeError;
use rs_registry_support::runtime::blocking;
use tokio::time::Instant;
use tonic::{Code, Request};

use crate::raft::blockers::BlockerKind;
use crate::raft::consensus::{AdmissionState, Consensus, Leader};
use crate::raft::incoming::{IncomingError, stopped};
use crate::raft::peers::Peers;
use crate::raft::rpc::peer;
use crate::raft::transport::PeerConnection;
use crate::raft::types::{
    NodeId, RaftLogId, RaftStoredMembership, TypeConfig, log_id, log_id_from_message, log_id_to_message,
    stored_membership_from_message, stored_membership_to_message,
};
use crate::storage::RequiredLog;

const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
const PROBE_INTERVAL: Duration = Duration::from_millis(50);
/// Retry interval for a node that has lost state, which may wait for hours.
const LOST_STATE_PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// How long a node with a log waits for unresponsive peers, one of which may be the leader.
const LEADER_PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a node defers to peers with a longer log. Bounded because they may have stopped since the probe.
const CAMPAIGN_DEFER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long initial members wait for each other. An unresponsive one may hold an existing cluster's data.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AdmissionOutcome {
    /// The node has a log or will receive it from its peers.
    Proceed,
    /// Neither this node nor any known peer has a log, so they may bootstrap a cluster.
    MayBootstrap,
}

/// Checks whether this node still has everything it acknowledged, and admits it as soon as that is safe.
/// Call on every start, after [`Consensus::close_admission`].
pub async fn await_admission(
    consensus: &Consensus,
    peers: &Peers,
    data_dir: &Path,
    may_bootstrap: bool,
) -> AdmissionOutcome {
    let started_at = Instant::now();
    let mut required_log = read_required_log(data_dir).await;
    let mut has_lost_state = false;
    loop {
        // The membership on a stale disk would drop the members that were learned from peers below.
        if !has_lost_state {
            consensus.update_peers(peers);
        }
        let Ok((last_log, _)) = consensus.last_log_id_and_term().await else {
            return AdmissionOutcome::Proceed;
        };
        let in_use = has_entries_after_bootstrap(last_log);
        if in_use && last_log < required_log {
            has_lost_state = true;
            consensus.admission.set(AdmissionState::LostState);
        }
        let probe_timeout = if in_use { LEADER_PROBE_TIMEOUT } else { BOOTSTRAP_TIMEOUT };
        let local_state = || LocalLogState {
            id: consensus.node_id(),
            last_log,
            has_lost_state,
            has_timed_out: started_at.elapsed() >= probe_timeout,
        };
        let (decision, responses) = peers.probe_and_decide(consensus.node_id(), local_state).await;
        // Before admission, so that this node knows about the import if it becomes the first leader.
        if responses.values().any(|it| matches!(it, ProbeResult::Responded(peer) if peer.awaits_import)) {
            consensus.machine().import_gate().expect_import();
        }
        // Before admission, because the first appended entry makes an empty log look intact.
        if let Some(required) = required_log_id(&local_state(), &decision, &responses)
            && Some(required) != required_log
        {
            write_required_log(data_dir, required).await;
            required_log = Some(required);
        }
        match decision {
            AdmissionDecision::Admit { min_log_id, lost_vote_term } => {
                if !in_use || has_lost_state {
                    consensus.identity().expect_cluster(intact_peers_cluster_id(&responses));
                }
                consensus.open_admission(min_log_id, lost_vote_term);
                consensus.enable_campaign_when_caught_up().await;
                return AdmissionOutcome::Proceed;
            }
            AdmissionDecision::AdmitWithoutLeader { min_log_id } => {
                consensus.open_admission(min_log_id, 0);
                drop(
                    tokio::time::timeout(CAMPAIGN_DEFER_TIMEOUT, consensus.enable_campaign_when_caught_up())
                        .await,
                );
                consensus.admission.clear_min_log_id();
                consensus.enable_campaign_when_caught_up().await;
                return AdmissionOutcome::Proceed;
            }
            AdmissionDecision::NotVoter { membership } => {
                consensus.open_admission(None, 0);
                consensus.enable_campaign_when_caught_up().await;
                if may_bootstrap {
                    consensus.wait_for_membership(&membership).await;
                }
                return AdmissionOutcome::Proceed;
            }
            AdmissionDecision::NoCluster { unreachable: silent } if may_bootstrap => {
                if !silent.is_empty() {
                    tracing::warn!(
                        target: "rs_registry::raft::admission::asking",
                        ?silent,
                        "bootstrapping cluster without a response from some nodes"
                    );
                }
                consensus.open_admission(None, 0);
                consensus.enable_campaign_when_caught_up().await;
                return AdmissionOutcome::MayBootstrap;
            }
            AdmissionDecision::LostState { missing } => {
                has_lost_state = true;
                // The configuration may list only the initial members.
                let connections = peers.connections();
                if missing.iter().any(|id| !connections.contains_key(id)) && peers.add_unknown_members().await
                {
                    continue;
                }
                consensus.report_lost_state(&missing, &responses, in_use);
            }
            AdmissionDecision::NoCluster { .. } | AdmissionDecision::Retry => {}
        }
        tokio::time::sleep(if has_lost_state { LOST_STATE_PROBE_INTERVAL } else { PROBE_INTERVAL }).await;
    }
}

async fn read_required_log(data_dir: &Path) -> Option<RaftLogId> {
    let dir = data_dir.to_owned();
    let read = blocking(move || RequiredLog::read(&dir)).await.flatten();
    let read =
        read.inspect_err(|error| tracing::warn!(%error, "failed to read the required-log file; ignoring it"));
    read.ok().flatten().map(|required| log_id(required.term, required.index))
}

/// A failure is only logged: the requirement holds in memory until the process exits.
async fn write_required_log(data_dir: &Path, log_id: RaftLogId) {
    let dir = data_dir.to_owned();
    let required = RequiredLog { term: log_id.committed_leader_id().term, index: log_id.index };
    if let Err(error) = blocking(move || required.write(&dir)).await.flatten() {
        tracing::warn!(%error, "failed to write the required-log file");
    }
}

impl Peers {
    /// Probes all peers concurrently, and returns as soon as the responses suffice to admit the node.
    async fn probe_and_decide(
        &self,
        id: NodeId,
        local_state: impl Fn() -> LocalLogState,
    ) -> (AdmissionDecision, BTreeMap<NodeId, ProbeResult>) {
        let connections = self.connections();
        let mut responses: BTreeMap<NodeId, ProbeResult> =
            connections.keys().map(|peer| (*peer, ProbeResult::Unreachable { failed_fast: false })).collect();
        let mut probes: FuturesUnordered<_> = connections
            .into_iter()
            .map(|(peer, connection)| async move { (peer, probe_peer(id, &connection).await) })
            .collect();
        while let Some((peer, result)) = probes.next().await {
            responses.insert(peer, result);
            let decision = decide_admission(&local_state(), &responses);
            if matches!(decision, AdmissionDecision::Admit { .. }) {
                return (decision, responses);
            }
        }
        (decide_admission(&local_state(), &responses), responses)
    }
}

async fn probe_peer(id: NodeId, connection: &PeerConnection) -> ProbeResult {
    let probe = async {
        let Ok(mut client) = connection.client().await else {
            return ProbeResult::Unreachable { failed_fast: true };
        };
        match client.describe_log(Request::new(peer::DescribeLogRequest { node_id: id })).await {
            Ok(response) => peer_log_state_from_message(response.into_inner())
                .map_or_else(|error| ProbeResult::Rejected(error.to_string()), ProbeResult::Responded),
            Err(status) if status.code() == Code::Unimplemented => ProbeResult::OlderVersion,
            Err(status) if status.code() == Code::FailedPrecondition => {
                ProbeResult::Rejected(status.message().to_owned())
            }
            Err(_) => ProbeResult::Unreachable { failed_fast: true },
        }
    };
    let result = tokio::time::timeout(PROBE_TIMEOUT, probe).await;
    let result = result.unwrap_or(ProbeResult::Unreachable { failed_fast: false });
    if matches!(result, ProbeResult::Unreachable { .. }) {
        connection.reset();
    }
    result
}

fn peer_log_state_from_message(message: peer::DescribeLogResponse) -> Result<PeerLogState, DecodeError> {
    let log_id = |message: &Option<rs_registry_core::encoding::message::LogId>| {
        message.as_ref().map(log_id_from_message)
    };
    Ok(PeerLogState {
        last_log: log_id(&message.last_log_id),
        term: message.term,
        has_lost_state: message.has_forgotten,
        membership: stored_membership_from_message(message.membership)?,
        cluster: ClusterId::from_bytes(&message.cluster_id),
        awaits_import: message.awaits_initial_registry,
        leader_progress: message.leads.then(|| LeaderProgress {
            committed: log_id(&message.committed),
            acknowledged: log_id(&message.confirmed),
        }),
    })
}

impl Consensus {
    /// Stops this node from voting and accepting log entries until it is admitted.
    pub fn close_admission(&self) {
        self.raft.runtime_config().elect(false);
        self.admission.set(AdmissionState::Probing);
        self.machine().import_gate().set_probing(true);
    }

    fn open_admission(&self, min_log_id: Option<RaftLogId>, lost_vote_term: u64) {
        self.machine().import_gate().set_probing(false);
        self.admission.admit(min_log_id, lost_vote_term);
        self.blockers().clear(BlockerKind::LostState);
    }

    /// Re-enables campaigning once the log has reached the minimum log ID.
    async fn enable_campaign_when_caught_up(&self) {
        const POLL_INTERVAL: Duration = Duration::from_millis(50);
        while let Some(min_log_id) = self.admission.min_log_id() {
            match self.last_log_id_and_term().await {
                Ok((last_log, _)) if last_log < Some(min_log_id) => tokio::time::sleep(POLL_INTERVAL).await,
                _ => self.admission.clear_min_log_id(),
            }
        }
        self.raft.runtime_config().elect(true);
    }

    fn report_lost_state(&self, missing: &[NodeId], responses: &BTreeMap<NodeId, ProbeResult>, in_use: bool) {
        self.admission.set(AdmissionState::LostState);
        let disk = if in_use { "is missing acknowledged entries" } else { "is empty" };
        let is_running_without_data = |id: &NodeId| matches!(responses.get(id), Some(ProbeResult::Responded(peer)) if !peer.is_intact());
        let (lost, stopped): (Vec<NodeId>, Vec<NodeId>) =
            missing.iter().copied().partition(is_running_without_data);
        let list = |ids: &[NodeId]| ids.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ");
        let mut details = Vec::new();
        if !lost.is_empty() {
            details.push(format!("data is also missing on node {}", list(&lost)));
        }
        if !stopped.is_empty() {
            details.push(format!("start node {}", list(&stopped)));
        }
        self.blockers().set(
            BlockerKind::LostState,
            format!(
                "this node's data directory {disk}; it rejoins automatically once a majority of the voters, \
                 not counting itself, responds with intact data: {}; if their data is permanently lost, \
                 see `rs-registry recover --help`",
                details.join("; ")
            ),
        );
    }

    /// Reports a readiness blocker that explains how to add this node, until it is a member.
    async fn wait_for_membership(&self, membership: &RaftStoredMembership) {
        const POLL_INTERVAL: Duration = Duration::from_secs(1);
        let members = membership.nodes().map(|(id, node)| format!("{id}={node}")).collect::<Vec<_>>();
        let id = self.node_id();
        self.blockers().set(
            BlockerKind::NotMember,
            format!(
                "a cluster already exists with members {}, and this node is not one of them; \
                 initial_cluster does not change the membership: add this node with \
                 `rs-registry cluster add-learner`, then `promote`",
                members.join(",")
            ),
        );
        while !self.status().nodes.contains_key(&id) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.blockers().clear(BlockerKind::NotMember);
    }

    /// Returns the last log ID and the term of this node's vote.
    async fn last_log_id_and_term(&self) -> Result<(Option<RaftLogId>, u64), IncomingError> {
        let end =
            |state: &RaftState<TypeConfig>| (state.log_ids.last().copied(), state.vote_ref().leader_id.term);
        self.raft.with_raft_state(end).await.map_err(stopped)
    }

    /// Describes this node's log to a starting peer. A leader also reports that peer's match index.
    pub async fn describe_log(
        &self,
        request: peer::DescribeLogRequest,
    ) -> Result<peer::DescribeLogResponse, IncomingError> {
        let (last_log, term) = self.last_log_id_and_term().await?;
        // A leader that has lost its quorum still has valid match indexes.
        let is_leader = self.leader() == Leader::ThisNode;
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let acknowledged = metrics.replication.as_ref().and_then(|matched| matched.get(&request.node_id));
        let acknowledged = acknowledged.and_then(Option::as_ref).filter(|_| is_leader);
        Ok(peer::DescribeLogResponse {
            last_log_id: last_log.as_ref().map(log_id_to_message),
            term,
            has_forgotten: self.admission.has_lost_state(),
            membership: Some(stored_membership_to_message(&metrics.membership_config)),
            leads: is_leader,
            committed: metrics.cluster_committed.as_ref().filter(|_| is_leader).map(log_id_to_message),
            confirmed: acknowledged.map(log_id_to_message),
            cluster_id: self.identity().id().map(|id| id.to_bytes().to_vec().into()).unwrap_or_default(),
            awaits_initial_registry: self.machine().import_gate().awaits_import(),
        })
    }
}
