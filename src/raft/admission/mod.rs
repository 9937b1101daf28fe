//! Decides whether a starting node may vote and accept log entries.
//!
//! Raft is safe only if every voter retains its acknowledged entries and its votes. Each node therefore probes
//! its peers at startup, before it participates:
//!
//! - A node exits if a peer runs a version that it does not support.
//! - A node with a log resumes, unless the leader saw it acknowledge more than it has.
//! - An empty or stale node has the leader commit a no-op without it. That entry is its barrier: see
//!   [`AdmissionState::Rebuilding`]. A new member does the same, because it cannot tell that it is new.
//! - An empty founder bootstraps if a majority has responded as empty, and no peer reports a cluster or a
//!   different list of founders. `bootstrap_requires_all` raises that majority to every listed node.
//! - A member of an existing cluster that calls an empty node becomes one of its peers, even if it is not listed. A
//!   founder that lists only itself waits for such a call, because it may have grown into a cluster before it lost
//!   its disk.
//!
//! `decision` has the rules, `probe` the requests, and this module executes the decisions. A loss is stored
//! before it takes effect, so that a restart cannot hide it. `docs/internals/architecture.md` has the safety argument.

pub mod decision;
mod probe;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use decision::{
    AdmissionDecision, AdmissionState, Barrier, BootstrapNodes, LocalLogState, PeerLogs, decide_admission,
    latest_peer,
};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::RaftState;
use rs_registry_core::cluster::ClusterId;
use tokio::time::Instant;

use crate::config::Config;
use crate::peers::peer::DescribeRequest;
use crate::peers::{POLL_INTERVAL, Peers, UnsupportedPeer};
use crate::raft::blockers::BlockerKind;
use crate::raft::consensus::Consensus;
use crate::raft::types::{NodeId, TypeConfig, position};
use crate::state_machine::LogPosition;
use crate::storage::{RequiredLog, RequiredLogError};

const PROBE_INTERVAL: Duration = Duration::from_millis(50);
/// Retry interval for a node that has lost state, which may wait for hours.
const LOST_STATE_PROBE_INTERVAL: Duration = Duration::from_millis(500);
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a node defers to peers with a longer log. Bounded because they may have stopped since the probe.
const CAMPAIGN_DEFER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long an empty majority waits for the other nodes, any of which may hold an existing cluster's data.
const BOOTSTRAP_DELAY: Duration = Duration::from_secs(5);
/// How long a founder that lists only itself waits to be called. Every member polls it at least once in that time.
const SOLE_FOUNDER_DELAY: Duration = POLL_INTERVAL.saturating_add(Duration::from_secs(2));

const AWAITING_CALL: &str = "this node is empty and lists no other member, so it waits a few seconds for a call from \
    an existing cluster before it bootstraps a new one";
const NO_CLUSTER_TO_JOIN: &str = "this node is empty and may only join a cluster, but no listed node reports one. \
    Start the members, or list them in initial_cluster. If all data is lost, see \"Start empty\" in docs/operate/backup.md: remove \
    join, auto_join and replaces on every node";

#[derive(Debug, thiserror::Error)]
pub enum AdmissionError {
    #[error(transparent)]
    RequiredLog(#[from] RequiredLogError),
    #[error(transparent)]
    UnsupportedPeer(#[from] UnsupportedPeer),
}

/// Admits this node as soon as that is safe. Returns once it participates without restrictions, or Raft has
/// stopped. Call on every start, after [`Consensus::close_admission`] and [`Consensus::update_peers`]. After an
/// error, the node must exit.
pub async fn run_admission(
    consensus: &Consensus,
    peers: &Peers,
    config: &Config,
) -> Result<(), AdmissionError> {
    let task = AdmissionTask {
        consensus,
        peers,
        data_dir: &config.data_dir,
        bootstrap: BootstrapNodes::from_config(config),
        awaits_call: config.has_peer_port()
            && config.bootstrap_requires_all
            && config.known_members().count() == 1,
        started_at: Instant::now(),
    };
    tokio::select! {
        biased;
        result = task.run() => result?,
        () = consensus.admit_when_caught_up() => {}
    }
    for kind in [BlockerKind::NotMember, BlockerKind::CannotBootstrap, BlockerKind::ClusterMismatch] {
        consensus.blockers().clear(kind);
    }
    Ok(())
}

struct AdmissionTask<'a> {
    consensus: &'a Consensus,
    peers: &'a Peers,
    data_dir: &'a Path,
    bootstrap: Option<BootstrapNodes>,
    /// Whether [`SOLE_FOUNDER_DELAY`] applies.
    awaits_call: bool,
    started_at: Instant,
}

impl AdmissionTask<'_> {
    async fn run(&self) -> Result<(), AdmissionError> {
        let mut is_first_round = true;
        while let Some((decision, responses)) = self.probe_and_decide(is_first_round).await? {
            is_first_round = false;
            tracing::debug!(?decision, ?responses, "admission decided");
            // Before admission, so that this node knows about the import if it becomes the first leader.
            if responses.values().any(|peer| peer.awaits_import) {
                self.consensus.machine().import_gate().expect_import();
            }
            self.execute(decision, &responses).await?;
        }
        Ok(())
    }

    /// Probes all peers concurrently, and returns as soon as further responses cannot matter. In the first round all
    /// do, because any peer may be unsupported. `None` if Raft has stopped.
    async fn probe_and_decide(
        &self,
        is_first_round: bool,
    ) -> Result<Option<(AdmissionDecision, PeerLogs)>, UnsupportedPeer> {
        let id = self.consensus.node_id();
        let connections = self.peers.connections().into_iter();
        let mut probes: FuturesUnordered<_> = connections
            .map(|(peer, connection)| async move {
                let response = probe::probe_supported(self.consensus, self.peers, peer, &connection).await;
                (peer, response)
            })
            .collect();
        let mut responses = PeerLogs::new();
        loop {
            if let Some((peer, response)) = probes.next().await {
                responses.extend(response?.map(|state| (peer, state)));
            }
            let Some((last_log, term)) = self.consensus.last_log_and_term().await else { return Ok(None) };
            let state = self.consensus.admission.state();
            let founder_list = self.consensus.founder_list();
            let local = LocalLogState {
                id,
                state,
                last_log,
                term,
                bootstrap: self.bootstrap.as_ref(),
                founder_list: founder_list.as_deref(),
            };
            let decision = decide_admission(&local, &responses);
            let may_change = matches!(
                decision,
                AdmissionDecision::Wait
                    | AdmissionDecision::Bootstrap
                    | AdmissionDecision::ResumeWithoutLeader { .. }
            );
            if probes.is_empty() || !(may_change || is_first_round) {
                return Ok(Some((decision, responses)));
            }
        }
    }

    async fn execute(
        &self,
        decision: AdmissionDecision,
        responses: &PeerLogs,
    ) -> Result<(), RequiredLogError> {
        match decision {
            AdmissionDecision::Wait => self.wait(responses).await,
            AdmissionDecision::Resume { committed } => {
                // Every later leader has all committed entries, so this excludes no valid candidate.
                self.defer_to(committed).await;
                std::future::pending().await
            }
            AdmissionDecision::ResumeWithoutLeader { longest_log } => {
                self.defer_to(longest_log).await;
                tokio::time::sleep(CAMPAIGN_DEFER_TIMEOUT).await;
                self.consensus.set_admission(AdmissionState::Admitted);
            }
            AdmissionDecision::Bootstrap => self.allow_bootstrap(responses).await,
            AdmissionDecision::RecordLoss { required_log } => {
                self.consensus.set_admission(AdmissionState::LostState);
                if let Some(entry) = required_log {
                    self.store_required_log(entry).await?;
                }
            }
            AdmissionDecision::CommitBarrier { leader: leader_id } => {
                let leader = &responses[&leader_id];
                match probe::commit_barrier(self.consensus, self.peers, leader_id, leader).await {
                    Some(barrier) => self.rebuild(barrier, leader.cluster).await?,
                    None => self.wait(responses).await,
                }
            }
            AdmissionDecision::Rebuild { barrier, cluster } => self.rebuild(barrier, cluster).await?,
        }
        Ok(())
    }

    async fn defer_to(&self, entry: Option<LogPosition>) {
        self.consensus.set_admission(entry.map_or(AdmissionState::Admitted, AdmissionState::Deferring));
        self.consensus.advance_admission().await;
    }

    async fn allow_bootstrap(&self, responses: &PeerLogs) {
        if self.founder_mismatch(responses).is_some() || self.unlisted_caller().is_some() {
            return self.wait(responses).await;
        }
        if self.awaits_call && self.started_at.elapsed() < SOLE_FOUNDER_DELAY {
            self.consensus.blockers().set_unlogged(BlockerKind::CannotBootstrap, AWAITING_CALL.to_owned());
            return tokio::time::sleep(PROBE_INTERVAL).await;
        }
        self.consensus.blockers().clear(BlockerKind::CannotBootstrap);
        let peer_ids = self.peers.connections().into_keys();
        let silent: Vec<NodeId> = peer_ids.filter(|id| !responses.contains_key(id)).collect();
        if !silent.is_empty() {
            if self.started_at.elapsed() < BOOTSTRAP_DELAY {
                return tokio::time::sleep(PROBE_INTERVAL).await;
            }
            tracing::warn!(?silent, "bootstrapping cluster without a response from some nodes");
        }
        self.consensus.set_admission(AdmissionState::Founding);
    }

    async fn rebuild(&self, barrier: Barrier, cluster: Option<ClusterId>) -> Result<(), RequiredLogError> {
        // Before admission, because the first appended entry makes an empty log look intact.
        self.store_required_log(barrier.entry).await?;
        tracing::info!(
            term = barrier.term,
            index = barrier.entry.index,
            "catching up to the admission barrier"
        );
        self.consensus.identity().expect_cluster(cluster);
        self.consensus.set_admission(AdmissionState::Rebuilding(barrier));
        self.consensus.blockers().clear(BlockerKind::LostState);
        Ok(())
    }

    async fn store_required_log(
        &self,
        LogPosition { term, index }: LogPosition,
    ) -> Result<(), RequiredLogError> {
        let written = RequiredLog { term, index }.write(self.data_dir).await;
        written.inspect_err(|error| tracing::error!(%error, "failed to write the required-log file"))
    }

    /// Reports what this node is waiting for, and delays the next probe.
    async fn wait(&self, responses: &PeerLogs) {
        let state = self.consensus.admission.state();
        inject!(BootstrapsOnSilence if state == AdmissionState::Probing && self.started_at.elapsed() > BOOTSTRAP_DELAY
            => self.consensus.set_admission(AdmissionState::Admitted));
        self.report_blocked_bootstrap(responses);
        if state == AdmissionState::LostState {
            // The configuration, or the membership on a stale disk, may predate a join or a move.
            if self.peers.discover_members().await {
                return;
            }
            self.report_lost_state(responses);
        }
        if !state.has_lost_state() {
            return tokio::time::sleep(PROBE_INTERVAL).await;
        }
        self.report_missing_membership();
        tokio::time::sleep(LOST_STATE_PROBE_INTERVAL).await;
    }

    fn report_blocked_bootstrap(&self, responses: &PeerLogs) {
        let reason = match self.consensus.admission.state() {
            AdmissionState::Probing if self.bootstrap.is_none() => {
                (self.started_at.elapsed() > BOOTSTRAP_DELAY).then(|| NO_CLUSTER_TO_JOIN.to_owned())
            }
            AdmissionState::Probing => self
                .founder_mismatch(responses)
                .or_else(|| self.unlisted_caller())
                .or_else(|| self.missing_responses(responses)),
            AdmissionState::Founding => self.founder_mismatch(responses),
            _ => None,
        };
        match reason {
            Some(reason) => self.consensus.blockers().set(BlockerKind::CannotBootstrap, reason),
            None => self.consensus.blockers().clear(BlockerKind::CannotBootstrap),
        }
    }

    /// Describes the first peer that [`Consensus::record_member_call`] has added.
    fn unlisted_caller(&self) -> Option<String> {
        let nodes = self.bootstrap.as_ref()?;
        if !self.consensus.is_probing_without_log() {
            return None;
        }
        let (id, connection) =
            self.peers.connections().into_iter().find(|(id, _)| !nodes.all.contains(id))?;
        Some(format!(
            "this node is empty, and node {id} at {} has called it as a member of an existing cluster. Check the \
             connection to that node. To start an empty registry instead, stop that node and restart this one",
            connection.addr()
        ))
    }

    /// Names the nodes whose responses `bootstrap_requires_all` still needs.
    fn missing_responses(&self, responses: &PeerLogs) -> Option<String> {
        let nodes = self.bootstrap.as_ref()?;
        if !nodes.requires_all || self.started_at.elapsed() < BOOTSTRAP_DELAY {
            return None;
        }
        let connections = self.peers.connections();
        let missing: Vec<String> = connections
            .iter()
            .filter(|(id, _)| nodes.all.contains(id) && !responses.contains_key(id))
            .map(|(id, connection)| format!("node {id} at {}", connection.addr()))
            .collect();
        if missing.is_empty() {
            return None;
        }
        Some(format!(
            "this node is empty and is waiting for {}, which may have the cluster's data. Start every node, and check \
             the connections. To start an empty registry with only a majority, set bootstrap_requires_all to false \
             and restart the nodes",
            missing.join(" and ")
        ))
    }

    /// Describes the first peer whose list of founders differs, whichever side sent the probe.
    fn founder_mismatch(&self, responses: &PeerLogs) -> Option<String> {
        let local = self.consensus.founder_list()?;
        let mut lists = self.consensus.caller_founder_lists();
        lists.extend(responses.iter().filter_map(|(id, peer)| Some((*id, peer.founder_list.clone()?))));
        let (peer, list) = lists.into_iter().find(|(_, list)| *list != local)?;
        let mut text = format!(
            "the founders list different members: node {} has {local}, but node {peer} has {list}. Set the same \
             initial_cluster on every founder, and restart those that you change",
            self.consensus.node_id()
        );
        if self.consensus.has_first_entry() {
            text += ". This node has stored its list, but no registry data: to change the list, empty its data directory";
        }
        Some(text)
    }

    fn report_lost_state(&self, responses: &PeerLogs) {
        let local_id = self.consensus.node_id();
        let known_voters = latest_peer(responses).map(|latest| latest.voters.as_slice()).unwrap_or_default();
        let mut others: BTreeSet<NodeId> = known_voters.iter().flatten().copied().collect();
        if others.is_empty() {
            others.extend(self.peers.connections().into_keys());
        }
        others.remove(&local_id);
        let is_empty = self.consensus.status().last_log_index == 0;
        let disk = if is_empty { "is empty" } else { "is missing acknowledged entries" };
        let text = format!("this node's data directory {disk}; {}", lost_state_remedy(&others, responses));
        self.consensus.blockers().set(BlockerKind::LostState, text);
    }

    /// Explains how to add a node that expected to be a founder of the existing cluster.
    fn report_missing_membership(&self) {
        let Some(report) = self.peers.latest_report() else { return };
        if self.bootstrap.is_none() || report.members.contains_key(&self.consensus.node_id()) {
            return;
        }
        let members: Vec<String> = report.members.iter().map(|(id, addr)| format!("{id}={addr}")).collect();
        self.consensus.blockers().set(
            BlockerKind::NotMember,
            format!(
                "a cluster already exists with members {}, and this node is not one of them; \
                 initial_cluster does not change the membership: add this node with \
                 `rs-registry cluster add-learner`, then `promote`",
                members.join(",")
            ),
        );
    }
}

/// Never advises running `recover` on this node, which has the least data of all.
fn lost_state_remedy(other_voters: &BTreeSet<NodeId>, responses: &PeerLogs) -> String {
    if other_voters.is_empty() {
        return "it is the only voter, so restart it with its original data. If that is permanently lost, run \
                `rs-registry recover` on a learner or restore a backup"
            .to_owned();
    }
    let mut text = "it joins automatically once a leader and a majority of the voters, not counting itself, \
                    respond with intact data"
        .to_owned();
    for id in other_voters {
        match responses.get(id) {
            None => text += &format!("; start node {id} or check the connection to it"),
            Some(peer) if !peer.is_intact() => text += &format!("; data is also missing on node {id}"),
            Some(_) => {}
        }
    }
    text
}

impl Consensus {
    /// Stops this node from voting and accepting log entries until it is admitted. Call before serving peers.
    pub async fn close_admission(&self, required_log: Option<RequiredLog>) {
        self.set_admission(AdmissionState::Probing);
        let last_log = self.last_log_and_term().await.and_then(|(last_log, _)| last_log);
        let required_log = required_log.map(|RequiredLog { term, index }| LogPosition { term, index });
        self.set_admission(AdmissionState::initial(last_log, required_log));
    }

    /// Lets an empty node probe a caller that has a cluster ID, and therefore has this node in its cluster.
    pub(crate) fn record_member_call(&self, peers: &Peers, caller: &DescribeRequest) {
        let is_unknown = caller.node_id != self.node_id() && peers.connection(caller.node_id).is_none();
        if is_unknown && self.is_probing_without_log() {
            peers.merge(BTreeMap::from([(caller.node_id, caller.peer_addr.clone())]));
        }
    }

    fn is_probing_without_log(&self) -> bool {
        self.admission.state() == AdmissionState::Probing && !self.has_first_entry()
    }

    /// Waits until this node accepts log entries.
    pub async fn wait_for_admission(&self) {
        self.admission.wait_until(|state| state.check_open().is_ok()).await;
    }

    /// Whether enough nodes have responded as empty, and no peer has reported a cluster since.
    pub fn may_bootstrap(&self) -> bool {
        self.admission.state() == AdmissionState::Founding
    }

    fn set_admission(&self, state: AdmissionState) {
        self.raft.runtime_config().elect(state.may_campaign());
        self.machine().import_gate().set_probing(state.check_open().is_err());
        self.admission.set(state);
    }

    async fn admit_when_caught_up(&self) {
        while self.admission.state() != AdmissionState::Admitted {
            tokio::time::sleep(CATCH_UP_POLL_INTERVAL).await;
            self.advance_admission().await;
        }
    }

    async fn advance_admission(&self) {
        if let Some((last_log, term)) = self.last_log_and_term().await {
            self.set_admission(self.admission.state().advance(last_log, term));
        }
    }

    /// The end of the log and the term of this node's vote; `None` if Raft has stopped.
    async fn last_log_and_term(&self) -> Option<(Option<LogPosition>, u64)> {
        self.check_running().ok()?;
        let read = |state: &RaftState<TypeConfig>| {
            (state.log_ids.last().map(position), state.vote_ref().leader_id.term)
        };
        self.raft.with_raft_state(read).await.ok()
    }
}
