//! Probes the peers at startup to learn which entries this node had acknowledged.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::RaftState;
use openraft::async_runtime::watch::WatchReceiver;
use rs_registry_core::cluster::ClusterId;
use rs_registry_core::encoding::DecodeError;
use tokio::time::Instant;
use tonic::{Code, Request};

use super::judging::{Answer, LeaderKnows, LogEnd, Own, Verdict, is_in_use, judge, remembering_cluster};
use crate::raft::consensus::{AdmissionState, Consensus, Leader};
use crate::raft::incoming::{IncomingError, stopped};
use crate::raft::obstacles::ObstacleKind;
use crate::raft::peers::Peers;
use crate::raft::rpc::peer;
use crate::raft::transport::PeerConnection;
use crate::raft::types::{
    NodeId, RaftLogId, RaftStoredMembership, TypeConfig, log_id_from_message, log_id_to_message,
    stored_membership_from_message, stored_membership_to_message,
};

const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
const ASK_AGAIN: Duration = Duration::from_millis(50);
/// Retry interval for a node that has lost state, which may wait for hours.
const ASK_AGAIN_FORGOTTEN: Duration = Duration::from_millis(500);
/// How long a node with a log waits for unresponsive peers, one of which may be the leader.
const LEADER_PATIENCE: Duration = Duration::from_millis(500);
/// How long a node defers to peers with a longer log. Bounded because they may have stopped since the probe.
const ELECTION_PATIENCE: Duration = Duration::from_secs(3);
/// How long initial members wait for each other. An unresponsive one may hold an existing cluster's data.
const FOUNDER_PATIENCE: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Start {
    /// The node has a log or will receive it from its peers.
    GoesOn,
    /// Neither this node nor any known peer has a log, so they may bootstrap a cluster.
    MayFound,
}

/// Checks whether this node still has everything it acknowledged, and admits it as soon as that is safe.
/// Call on every start, after [`Consensus::close_admission`].
pub async fn ask_for_admission(consensus: &Consensus, peers: &Peers, may_found: bool) -> Start {
    let begin = Instant::now();
    let mut has_forgotten = false;
    loop {
        consensus.update_peers(peers);
        let Ok((last_log, _)) = consensus.log_end().await else {
            return Start::GoesOn;
        };
        let in_use = is_in_use(last_log);
        let patience = if in_use { LEADER_PATIENCE } else { FOUNDER_PATIENCE };
        let own = || Own {
            id: consensus.node_id(),
            last_log,
            has_forgotten,
            is_patience_over: begin.elapsed() >= patience,
        };
        let (verdict, cluster) = peers.ask_for_verdict(consensus.node_id(), own).await;
        match verdict {
            Verdict::Admit { least_log, forgotten_term } => {
                if !in_use || has_forgotten {
                    consensus.identity().expect_cluster(cluster);
                }
                consensus.open_admission(least_log, forgotten_term);
                consensus.stand_once_complete().await;
                return Start::GoesOn;
            }
            Verdict::AdmitWithoutLeader { least_log } => {
                consensus.open_admission(least_log, 0);
                drop(tokio::time::timeout(ELECTION_PATIENCE, consensus.stand_once_complete()).await);
                consensus.admission.clear_least_log();
                consensus.stand_once_complete().await;
                return Start::GoesOn;
            }
            Verdict::NoVoter { membership } => {
                consensus.open_admission(None, 0);
                consensus.stand_once_complete().await;
                if may_found {
                    consensus.wait_for_membership(&membership).await;
                }
                return Start::GoesOn;
            }
            Verdict::NoCluster { silent } if may_found => {
                if !silent.is_empty() {
                    tracing::warn!(?silent, "bootstrapping cluster without a response from some nodes");
                }
                consensus.open_admission(None, 0);
                consensus.stand_once_complete().await;
                return Start::MayFound;
            }
            Verdict::Forgotten { missing } => {
                has_forgotten = true;
                // The configuration may list only the initial members.
                let asked = peers.connections();
                if missing.iter().any(|id| !asked.contains_key(id)) && peers.add_unknown_members().await {
                    continue;
                }
                consensus.note_forgotten(&missing, in_use);
            }
            Verdict::NoCluster { .. } | Verdict::AskAgain => {}
        }
        tokio::time::sleep(if has_forgotten { ASK_AGAIN_FORGOTTEN } else { ASK_AGAIN }).await;
    }
}

impl Peers {
    /// Probes all peers concurrently, and returns as soon as the responses suffice to admit the node.
    async fn ask_for_verdict(&self, id: NodeId, own: impl Fn() -> Own) -> (Verdict, Option<ClusterId>) {
        let connections = self.connections();
        let mut answers: BTreeMap<NodeId, Answer> =
            connections.keys().map(|peer| (*peer, Answer::Silent { failed_at_once: false })).collect();
        let mut asked: FuturesUnordered<_> = connections
            .into_iter()
            .map(|(peer, connection)| async move { (peer, ask(id, &connection).await) })
            .collect();
        while let Some((peer, answer)) = asked.next().await {
            answers.insert(peer, answer);
            let verdict = judge(&own(), &answers);
            if matches!(verdict, Verdict::Admit { .. }) {
                return (verdict, remembering_cluster(&answers));
            }
        }
        (judge(&own(), &answers), remembering_cluster(&answers))
    }
}

async fn ask(id: NodeId, connection: &PeerConnection) -> Answer {
    let asking = async {
        let Ok(mut client) = connection.client().await else {
            return Answer::Silent { failed_at_once: true };
        };
        match client.describe_log(Request::new(peer::DescribeLogRequest { node_id: id })).await {
            Ok(response) => log_end_from_message(response.into_inner())
                .map_or_else(|error| Answer::Refused(error.to_string()), Answer::Answered),
            Err(status) if status.code() == Code::Unimplemented => Answer::OlderProgram,
            Err(status) if status.code() == Code::FailedPrecondition => {
                Answer::Refused(status.message().to_owned())
            }
            Err(_) => Answer::Silent { failed_at_once: true },
        }
    };
    let answer = tokio::time::timeout(ANSWER_TIMEOUT, asking).await;
    let answer = answer.unwrap_or(Answer::Silent { failed_at_once: false });
    if matches!(answer, Answer::Silent { .. }) {
        connection.reset();
    }
    answer
}

fn log_end_from_message(message: peer::DescribeLogResponse) -> Result<LogEnd, DecodeError> {
    let log_id = |message: &Option<rs_registry_core::encoding::message::LogId>| {
        message.as_ref().map(log_id_from_message)
    };
    Ok(LogEnd {
        last_log: log_id(&message.last_log_id),
        term: message.term,
        has_forgotten: message.has_forgotten,
        membership: stored_membership_from_message(message.membership)?,
        cluster: ClusterId::from_bytes(&message.cluster_id),
        leads: message.leads.then(|| LeaderKnows {
            committed: log_id(&message.committed),
            confirmed: log_id(&message.confirmed),
        }),
    })
}

impl Consensus {
    /// Stops this node from voting and accepting log entries until it is admitted.
    pub fn close_admission(&self) {
        self.raft.runtime_config().elect(false);
        self.admission.set(AdmissionState::Asking);
    }

    fn open_admission(&self, least_log: Option<RaftLogId>, forgotten_term: u64) {
        self.admission.admit(least_log, forgotten_term);
        self.obstacles().clear(ObstacleKind::Forgotten);
    }

    /// Re-enables campaigning once the log has reached the minimum log ID.
    async fn stand_once_complete(&self) {
        const LOOK: Duration = Duration::from_millis(50);
        while let Some(least_log) = self.admission.least_log() {
            match self.log_end().await {
                Ok((last_log, _)) if last_log < Some(least_log) => tokio::time::sleep(LOOK).await,
                _ => self.admission.clear_least_log(),
            }
        }
        self.raft.runtime_config().elect(true);
    }

    fn note_forgotten(&self, missing: &[NodeId], in_use: bool) {
        self.admission.set(AdmissionState::Forgotten);
        let disk = if in_use { "is missing acknowledged entries" } else { "is empty" };
        let missing: Vec<String> = missing.iter().map(NodeId::to_string).collect();
        self.obstacles().set(
            ObstacleKind::Forgotten,
            format!(
                "this node's data directory {disk}; it rejoins automatically once a majority of the voters, \
                 not counting itself, responds: start node {}; if their data is permanently lost, see \
                 `rs-registry recover --help`",
                missing.join(", ")
            ),
        );
    }

    /// Reports a readiness blocker that explains how to add this node, until it is a member.
    async fn wait_for_membership(&self, membership: &RaftStoredMembership) {
        const LOOK: Duration = Duration::from_secs(1);
        let members = membership.nodes().map(|(id, node)| format!("{id}={node}")).collect::<Vec<_>>();
        let id = self.node_id();
        self.obstacles().set(
            ObstacleKind::NotTakenIn,
            format!(
                "a cluster already exists with members {}, and this node is not one of them; \
                 initial_cluster does not change the membership: add this node with \
                 `rs-registry cluster add-learner`, then `promote`",
                members.join(",")
            ),
        );
        while !self.status().nodes.contains_key(&id) {
            tokio::time::sleep(LOOK).await;
        }
        self.obstacles().clear(ObstacleKind::NotTakenIn);
    }

    /// Returns the last log ID and the term of this node's vote.
    async fn log_end(&self) -> Result<(Option<RaftLogId>, u64), IncomingError> {
        let end =
            |state: &RaftState<TypeConfig>| (state.log_ids.last().copied(), state.vote_ref().leader_id.term);
        self.raft.with_raft_state(end).await.map_err(stopped)
    }

    /// Describes this node's log to a starting peer. A leader also reports that peer's match index.
    pub async fn describe_log(
        &self,
        request: peer::DescribeLogRequest,
    ) -> Result<peer::DescribeLogResponse, IncomingError> {
        let (last_log, term) = self.log_end().await?;
        // A leader that has lost its quorum still has valid match indexes.
        let leads = self.leader() == Leader::ThisNode;
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let confirmed = metrics.replication.as_ref().and_then(|matched| matched.get(&request.node_id));
        let confirmed = confirmed.and_then(Option::as_ref).filter(|_| leads);
        Ok(peer::DescribeLogResponse {
            last_log_id: last_log.as_ref().map(log_id_to_message),
            term,
            has_forgotten: self.admission.has_forgotten(),
            membership: Some(stored_membership_to_message(&metrics.membership_config)),
            leads,
            committed: metrics.cluster_committed.as_ref().filter(|_| leads).map(log_id_to_message),
            confirmed: confirmed.map(log_id_to_message),
            cluster_id: self.identity().id().map(|id| id.to_bytes().to_vec().into()).unwrap_or_default(),
        })
    }
}
