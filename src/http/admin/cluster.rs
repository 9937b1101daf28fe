//! Cluster status as JSON and as metrics, and membership changes.
//!
//! Membership changes, accepted by any node. Bodies must have a JSON Content-Type, which prevents CSRF:
//! browsers cannot send it cross-site without a preflight request.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use rs_registry_api::cluster::{
    ActivePreservation, AddMemberRequest, Blocker, ClusterStatus, EurekaPeerStatus, HeldInstance,
    MemberStatus, MembershipChanged, PreservationStatus, PromoteMemberRequest, SetMemberAddressRequest,
    TransferLeaderRequest, VoterChange,
};
use rs_registry_core::command::{ClusterEvent, Command};
use rs_registry_core::registry::{Author, InstanceKey, PeerProgress, PreservationScope, SelfPreservation};
use rs_registry_support::runtime::millis;

use crate::alerting::holds::HoldEstimator;
use crate::auth::audit::Requester;
use crate::config::HostPort;
use crate::diagnosis::readiness_blockers;
use crate::http::admin::health_checks::disk_failures;
use crate::http::error::{ApiError, HttpError};
use crate::http::extract::{Path, Query};
use crate::http::request_body::Json;
use crate::http::response::{HttpResponse, json as json_response};
use crate::http::state::AppState;
use crate::outgoing::eureka_peers::{PeerCounts, PeerStatus};
use crate::propose::{ClientConnection, ProposeError, Proposer, Submission, WriteMode};
use crate::raft::{self, MembershipChange, MembershipError, Role};

/// `GET /api/cluster`. Shows the last known peer statuses. With `?ask=members`, queries the peers first,
/// which takes 1.5 s if one is unresponsive.
pub(crate) async fn cluster(State(state): State<Arc<AppState>>, query: Query) -> HttpResponse {
    let query_peers = query.parameters().first("ask").as_deref() == Some("members");
    if query_peers {
        state.peers.poll_all().await;
    }
    json_response(
        StatusCode::OK,
        &ClusterStatus { members_asked: Some(query_peers), ..cluster_state(&state) },
    )
}

pub(crate) fn cluster_state(state: &AppState) -> ClusterStatus {
    let consensus = &state.consensus;
    let applied = state.state_machine.applied_state();
    let status = consensus.status();
    let is_leader = status.role == Role::Leader;
    let peer_descriptions = state.peers.descriptions();
    let poll_results = state.peers.poll_results();
    // Compare now, so that `wait-healthy` sees a divergence as soon as the members have reported it.
    let comparison = raft::compare_with_peers(consensus, &state.peers);
    let compared_index = comparison.index.max(state.comparison.borrow().index);
    let member = |id: &u64, peer_addr: &String| {
        let is_self = *id == consensus.node_id();
        let (peer, polled) = (peer_descriptions.get(id), poll_results.get(id).map(|(_, polled)| polled));
        let own_addr = is_self.then(|| state.config.advertised_http_addr().to_string());
        let since_last_response =
            if is_self { Some(Duration::ZERO) } else { status.last_ack.get(id).copied().flatten() };
        // A new leader assumes 0 until the node responds.
        let reported =
            status.matched.get(id).copied().filter(|index| *index > 0 || since_last_response.is_some());
        let matched = is_self.then_some(status.last_log_index).or(reported);
        MemberStatus {
            peer_addr: peer_addr.clone(),
            http_addr: own_addr.or_else(|| peer.map(|peer| peer.http_addr.clone())),
            version: peer.map(|peer| peer.version.clone()),
            newest_format: peer.map(|peer| peer.formats.newest().number()),
            reached: polled.map(|polled| polled.is_reachable()),
            unreached: polled.map(|polled| polled.failure().map(|failure| failure.to_string())),
            report: polled.map(|polled| polled.report().cloned()),
            matched_index: is_leader.then_some(matched),
            answers: is_leader.then(|| status.is_responsive(*id)),
            answered_ms_ago: is_leader.then(|| since_last_response.map(millis)),
        }
    };
    let blockers = readiness_blockers(consensus, &state.peers).into_iter();
    ClusterStatus {
        node_id: consensus.node_id(),
        cluster_id: consensus.identity().id().map(|id| id.to_string()),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        format: state.state_machine.format().number(),
        newest_format: consensus.formats().newest().number(),
        role: status.role.as_str().to_owned(),
        leader_id: status.leader_id.filter(|_| consensus.knows_leader()),
        term: status.term,
        last_log_index: status.last_log_index,
        committed_index: status.committed_index,
        applied_index: applied.index,
        snapshot_index: status.snapshot_index,
        purged_index: status.purged_index,
        last_contact_ms: millis(status.last_contact),
        voters: status.voters.clone(),
        learners: status.learners.clone(),
        membership_change: consensus
            .voter_change()
            .map(|raft::VoterChange { from, to }| VoterChange { from, to }),
        nodes: status.nodes.iter().map(|(id, node)| (*id, member(id, &node.peer_addr))).collect(),
        instances: applied.instances,
        registry_bytes: state.state_machine.view().usage().charged(),
        max_registry_bytes: state.quota.max_bytes(),
        state_hash: Some(applied.hash_hex()),
        state_compared_index: compared_index,
        state_differs_at: comparison.differing,
        failing: disk_failures(state),
        warnings: consensus.warnings().into_iter().map(|warning| warning.text).collect(),
        not_ready: consensus.not_recovered_reason(),
        blockers: blockers.map(|it| Blocker { code: it.kind.as_str().to_owned(), text: it.text }).collect(),
        self_preservation: preservation_status(state),
        probes: state.leases.prober.as_ref().map(|prober| prober.coverage()),
        eureka_peers: peer_statuses(state),
        members_asked: None,
    }
}

/// For `/api/cluster`.
pub(crate) fn peer_statuses(state: &AppState) -> Vec<EurekaPeerStatus> {
    let progress = state.state_machine.with_registry(|registry| registry.peer_progress().clone());
    let statuses = state.outgoing.eureka_peers.statuses().into_iter();
    statuses.map(|peer| peer_status(&progress, peer)).collect()
}

fn peer_status(progress: &PeerProgress, peer: PeerStatus) -> EurekaPeerStatus {
    let (last_error, last_error_age) = peer.last_error.unzip();
    let PeerCounts { batches, items, rejected, failed, adopted } = peer.counts;
    EurekaPeerStatus {
        replicated_up_to_ms: progress.get(peer.url.as_str()).copied(),
        url: peer.url,
        is_replicating: peer.is_replicating,
        reachable: peer.is_reachable,
        queue: peer.queue,
        lag_ms: millis(peer.lag),
        last_error,
        last_error_age_ms: last_error_age.map(millis),
        batches,
        items,
        rejected,
        failed,
        adopted,
    }
}

/// Maximum number of instances listed per scope. The total is reported separately.
const MAX_LISTED_INSTANCES: usize = 100;

/// For `/api/cluster`.
pub(crate) fn preservation_status(state: &AppState) -> PreservationStatus {
    let settings = &state.config.self_preservation_settings();
    let clock = state.leases.timeline.clock();
    let active = state.state_machine.with_registry(|registry| {
        let holds = HoldEstimator::new(registry, clock);
        let active = registry.self_preservation();
        active
            .map(|(scope, active)| {
                active_preservation(&holds.preserved(registry, scope), scope, active, clock.now_ms)
            })
            .collect()
    });
    PreservationStatus {
        enabled: settings.enabled,
        threshold_percent: settings.threshold_percent,
        window_ms: millis(settings.window),
        longest_hold_ms: clock.policy.self_preservation_limit_ms,
        active,
    }
}

fn active_preservation(
    held: &[InstanceKey],
    scope: &PreservationScope,
    active: &SelfPreservation,
    now_ms: i64,
) -> ActivePreservation {
    let listed = held
        .iter()
        .take(MAX_LISTED_INSTANCES)
        .map(|key| HeldInstance { application: key.app.to_string(), instance: key.id.to_string() })
        .collect();
    let overdue = active.stats;
    ActivePreservation {
        scope: match scope {
            PreservationScope::Cluster => "cluster",
            PreservationScope::Site(_) => "site",
            PreservationScope::Application(_) => "application",
        }
        .to_owned(),
        site: scope.site().map(|site| site.as_str().to_owned()),
        application: scope.application().map(ToString::to_string),
        since_ms: active.since_ms,
        for_ms: now_ms.saturating_sub(active.since_ms).max(0),
        overdue: overdue.overdue,
        leases: overdue.leases,
        reason: format!(
            "{} of {} leases of {scope} missed heartbeats at the same time",
            overdue.overdue, overdue.leases
        ),
        held: held.len(),
        held_instances: listed,
    }
}

/// `POST /api/cluster/members` with body `{"node_id": 4, "peer_addr": "host:port"}`.
pub(crate) async fn add_member(
    State(state): State<Arc<AppState>>,
    requester: Requester,
    Json(AddMemberRequest { node_id, peer_addr }): Json<AddMemberRequest>,
) -> Result<HttpResponse, ApiError> {
    peer_addr.parse::<HostPort>().map_err(ApiError::invalid)?;
    if !state.config.has_peer_port() {
        let reason = "this node has no cluster settings, so other nodes cannot connect to it; see \
                      \"Grow a single node into three\" in docs/operate/membership.md";
        return Err(ApiError::Rejected(StatusCode::CONFLICT, reason.to_owned()));
    }
    change_membership(&state, requester, MembershipChange::AddLearner { node_id, peer_addr }).await
}

/// `POST /api/cluster/members/{id}/promote` with body `{}`.
pub(crate) async fn promote_member(
    State(state): State<Arc<AppState>>,
    requester: Requester,
    Path(id): Path<String>,
    body: Result<Json<PromoteMemberRequest>, ApiError>,
) -> Result<HttpResponse, ApiError> {
    let node_id = parse_node_id(&id)?;
    let Json(PromoteMemberRequest {}) = body?;
    change_membership(&state, requester, MembershipChange::Promote { node_id }).await
}

/// `POST /api/cluster/members/{id}/address` with body `{"peer_addr": "host:port"}`.
pub(crate) async fn set_member_address(
    State(state): State<Arc<AppState>>,
    requester: Requester,
    Path(id): Path<String>,
    body: Result<Json<SetMemberAddressRequest>, ApiError>,
) -> Result<HttpResponse, ApiError> {
    let node_id = parse_node_id(&id)?;
    let Json(SetMemberAddressRequest { peer_addr }) = body?;
    peer_addr.parse::<HostPort>().map_err(ApiError::invalid)?;
    change_membership(&state, requester, MembershipChange::SetAddress { node_id, peer_addr }).await
}

/// `DELETE /api/cluster/members/{id}`.
pub(crate) async fn remove_member(
    State(state): State<Arc<AppState>>,
    requester: Requester,
    Path(id): Path<String>,
) -> Result<HttpResponse, ApiError> {
    let node_id = parse_node_id(&id)?;
    change_membership(&state, requester, MembershipChange::Remove { node_id }).await
}

/// `POST /api/cluster/transfer-leader` with body `{}` or `{"to": 2}`.
pub(crate) async fn transfer_leadership(
    State(state): State<Arc<AppState>>,
    requester: Requester,
    Json(TransferLeaderRequest { to }): Json<TransferLeaderRequest>,
) -> Result<HttpResponse, ApiError> {
    change_membership(&state, requester, MembershipChange::TransferLeader { to }).await
}

async fn change_membership(
    state: &AppState,
    requester: Requester,
    change: MembershipChange,
) -> Result<HttpResponse, ApiError> {
    let (consensus, peers) = (state.consensus.clone(), state.peers.clone());
    let audit = state.audit;
    let proposer = state.proposer.clone();
    // Spawned so that the audit line is written even if the client disconnects. Timeouts bound the task.
    let task = tokio::spawn(async move {
        let result = if requester.connection.is_disconnected() {
            Err(MembershipError::Rejected(ProposeError::ClientDisconnected.to_string()))
        } else {
            consensus.change_membership(&peers, &change).await
        };
        audit.log_membership_change(&requester, &change, &result);
        if result.is_ok() {
            tokio::spawn(record_member_action(proposer, change, requester.author()));
        }
        result
    });
    let result = task.await;
    match result.unwrap_or_else(|error| Err(MembershipError::Unknown(error.to_string()))) {
        Ok(done) => Ok(json_response(StatusCode::OK, &MembershipChanged { done })),
        Err(error) => {
            let status = match error {
                MembershipError::Rejected(_) => StatusCode::CONFLICT,
                MembershipError::NoLeader => return Err(HttpError::NoLeader.into()),
                MembershipError::Unknown(_) => StatusCode::GATEWAY_TIMEOUT,
            };
            Err(ApiError::Rejected(status, error.to_string()))
        }
    }
}

/// Raft's membership entries have no author. This adds one to the history, unless the storage format is too old or
/// this node can no longer write.
async fn record_member_action(proposer: Proposer, change: MembershipChange, author: Author) {
    let (action, node_id) = change.action();
    let commands = &[Command::RecordClusterEvent { event: ClusterEvent::MemberAction { action, node_id } }];
    let (author, connection) = (&author, &ClientConnection::default());
    let submission =
        Submission::Client { commands, author, token: None, connection, mode: WriteMode::Immediate };
    if let Err(error) = proposer.propose(submission).await {
        tracing::debug!(%error, "failed to record the author of a membership change");
    }
}

fn parse_node_id(id: &str) -> Result<raft::NodeId, ApiError> {
    id.parse().map_err(|_| ApiError::invalid(format!("invalid node ID {id:?}")))
}
