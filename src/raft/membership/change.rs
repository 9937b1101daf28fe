//! Executes operator-requested membership changes on the leader. Other nodes forward them to it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{ChangeMembers, EntryPayload, Precondition, ServerState};
use tokio::time::{Instant, timeout};

use super::confirm::CONFIRM_TIMEOUT;
use super::message::{MembershipChange, MembershipError};
use super::rules::{MembershipAction, plan_change};
use crate::peers::Peers;
use crate::raft::consensus::{Consensus, Leader};
use crate::raft::types::{Node, NodeId, RaftMembership, TypeConfig};

/// How long a change may take to commit.
pub(super) const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a change waits for a leader, and how often it checks for one.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(50);
const CHANGE_IN_PROGRESS: &str = "another membership change is in progress; retry when it completes";

impl Consensus {
    /// Executes a change on the leader, forwarding it if necessary, and returns a summary for the operator.
    /// The [`MembershipError`] variant indicates whether the change may have taken effect.
    pub async fn change_membership(
        &self,
        peers: &Arc<Peers>,
        change: &MembershipChange,
    ) -> Result<String, MembershipError> {
        // If no leader appears in time, it is unreachable or has no quorum.
        if !self.wait_for_leader().await {
            return Err(MembershipError::NoLeader);
        }
        match self.leader() {
            Leader::ThisNode => self.change_membership_as_leader(peers, change).await,
            Leader::Other(leader) => peers.change_membership(leader, change, CHANGE_TIMEOUT * 2).await,
            Leader::Unknown => Err(MembershipError::NoLeader),
        }
    }

    /// Like [`Self::change_membership`], but never forwards. Dropping this future does not cancel the change.
    pub async fn change_membership_as_leader(
        &self,
        peers: &Arc<Peers>,
        change: &MembershipChange,
    ) -> Result<String, MembershipError> {
        let peers = peers.clone();
        let change = change.clone();
        let pending_change =
            self.change_queue.run(|consensus| async move { consensus.execute_change(&peers, &change).await });
        match tokio::time::timeout(CHANGE_TIMEOUT * 2, pending_change).await {
            Ok(changed) => changed?,
            Err(_) => Err(MembershipError::Unknown("timed out waiting in the change queue".to_owned())),
        }
    }

    /// Waits for a leader with a quorum, since an election may be in progress. Returns false on timeout.
    async fn wait_for_leader(&self) -> bool {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        while !self.knows_leader() && Instant::now() < deadline {
            tokio::time::sleep(LEADER_POLL_INTERVAL).await;
        }
        self.knows_leader()
    }

    /// openraft rejects membership changes until the leader has committed an entry in its term.
    async fn wait_for_first_commit(&self) {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        loop {
            let status = self.status();
            if status.applied_term == status.term || Instant::now() >= deadline {
                return;
            }
            tokio::time::sleep(LEADER_POLL_INTERVAL).await;
        }
    }

    async fn execute_change(
        &self,
        peers: &Peers,
        change: &MembershipChange,
    ) -> Result<String, MembershipError> {
        if self.leader() != Leader::ThisNode || !self.wait_for_leader().await {
            return Err(MembershipError::NoLeader);
        }
        self.wait_for_first_commit().await;
        // Before the confirmation, which must directly precede the change.
        if let Ok(MembershipAction::AddVoter(_)) = plan_change(&self.status(), change) {
            self.check_member_lists(peers).await?;
        }
        let planned = self.confirm_plan(CONFIRM_TIMEOUT, |status| plan_change(status, change)).await;
        if self.leader() != Leader::ThisNode {
            return Err(MembershipError::NoLeader);
        }
        let step = planned.map_err(MembershipError::Rejected)?;
        let summary = match step {
            MembershipAction::NoOp(reason) => return self.verify_no_op(change).await.map(|()| reason),
            MembershipAction::TransferTo(successor) => {
                let elected = self.transfer_to(successor, TRANSFER_TIMEOUT).await;
                let has_explicit_target = matches!(change, MembershipChange::TransferLeader { to: Some(_) });
                return transfer_result(
                    has_explicit_target.then_some(successor),
                    elected.map_err(MembershipError::Unknown)?,
                );
            }
            MembershipAction::AddLearner(node_id, peer_addr) => {
                self.check_new_member(peers, node_id, &peer_addr, "start it with --join first").await?;
                let node = Node { peer_addr: peer_addr.clone() };
                await_commit(self.raft.add_learner(node_id, node, false)).await?;
                format!("node {node_id} at {peer_addr} was added as a learner and is catching up")
            }
            MembershipAction::SetAddress(node_id, peer_addr) => {
                self.check_node_reachable(peers, node_id, &peer_addr, "start it with this --peer-addr first")
                    .await?;
                let node = Node { peer_addr: peer_addr.clone() };
                let changes = ChangeMembers::SetNodes(BTreeMap::from([(node_id, node)]));
                await_commit(self.raft.change_membership(changes, false)).await?;
                format!("the peer address of node {node_id} is now {peer_addr}")
            }
            MembershipAction::AddVoter(node_id) => {
                self.change_voters(Some(node_id), None).await?;
                format!("node {node_id} is now a voter")
            }
            MembershipAction::RemoveVoter(node_id) => {
                self.change_voters(None, Some(node_id)).await?;
                removal_summary(node_id)
            }
            MembershipAction::RemoveLearner(node_id) => {
                let changes = ChangeMembers::RemoveNodes(BTreeSet::from([node_id]));
                await_commit(self.raft.change_membership(changes, false)).await?;
                removal_summary(node_id)
            }
        };
        tracing::info!(?change, "membership changed: {summary}");
        Ok(summary)
    }

    /// Changes the voters by joint consensus, in two log entries.
    ///
    /// openraft would add or remove one voter in a single entry. The admission rules are verified only for joint
    /// changes, and [`Self::voter_change`] reports only those, so the joint entry is appended explicitly.
    pub(super) async fn change_voters(
        &self,
        added: Option<NodeId>,
        removed: Option<NodeId>,
    ) -> Result<(), MembershipError> {
        let stored = self.raft_metrics.read(|metrics| metrics.membership_config.clone());
        let [from] = stored.membership().get_joint_config().as_slice() else {
            // `complete_pending` finishes it.
            return Err(MembershipError::Rejected(CHANGE_IN_PROGRESS.to_owned()));
        };
        let to: BTreeSet<NodeId> =
            from.iter().copied().filter(|id| Some(*id) != removed).chain(added).collect();
        let nodes: BTreeMap<NodeId, Node> =
            stored.membership().nodes().map(|(id, node)| (*id, node.clone())).collect();
        let joint = RaftMembership::new(vec![from.clone(), to], nodes)
            .map_err(|error| MembershipError::Rejected(error.to_string()))?;
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: *stored.log_id() };
        await_commit(self.raft.append_membership(joint, EntryPayload::Blank, [unchanged])).await?;

        // An empty change leaves joint consensus, and is harmless if another leader has already done so.
        let changes = ChangeMembers::AddVoterIds(BTreeSet::new());
        match await_commit(self.raft.change_membership(changes, false)).await {
            // The first entry is committed, so the next leader completes the change.
            Err(MembershipError::NoLeader | MembershipError::Rejected(_)) => {
                Err(MembershipError::Unknown("this node lost leadership during the change".to_owned()))
            }
            result => result,
        }
    }

    /// Checks that a no-op request was evaluated by the current leader against a final membership. The local
    /// membership includes uncommitted entries, such as that of an earlier attempt that timed out.
    async fn verify_no_op(&self, change: &MembershipChange) -> Result<(), MembershipError> {
        let confirmed = tokio::time::timeout(LEADER_TIMEOUT, self.read_index()).await;
        confirmed.ok().flatten().ok_or(MembershipError::NoLeader)?;
        if matches!(change, MembershipChange::TransferLeader { .. }) {
            return Ok(());
        }
        let deadline = Instant::now() + LEADER_TIMEOUT;
        while !self.is_membership_final() && Instant::now() < deadline {
            tokio::time::sleep(LEADER_POLL_INTERVAL).await;
        }
        // The membership may have been rolled back in the meantime.
        if self.is_membership_final()
            && matches!(plan_change(&self.status(), change), Ok(MembershipAction::NoOp(_)))
        {
            return Ok(());
        }
        Err(MembershipError::Rejected(
            "an earlier membership change is still in progress; try again".to_owned(),
        ))
    }

    fn is_membership_final(&self) -> bool {
        let metrics = self.raft_metrics.snapshot();
        metrics.membership_config == metrics.committed_membership_config
            && metrics.membership_config.membership().get_joint_config().len() == 1
    }
}

fn removal_summary(node_id: NodeId) -> String {
    format!("node {node_id} was removed; stop it and never reuse its ID")
}

/// Without a `requested` node, any new leader is a success.
fn transfer_result(requested: Option<NodeId>, elected: NodeId) -> Result<String, MembershipError> {
    match requested {
        Some(requested) if requested != elected => Err(MembershipError::Rejected(format!(
            "leadership transfer to node {requested} failed: node {elected} won the election. Check node \
             {requested} with `rs-registry cluster status`, then try again"
        ))),
        _ => Ok(format!("node {elected} is now the leader")),
    }
}

/// Waits for a change to commit.
pub(crate) async fn await_commit<T, F>(pending_change: F) -> Result<(), MembershipError>
where
    F: Future<Output = Result<T, ChangeError>>,
{
    use MembershipError::{NoLeader, Rejected, Unknown};
    let changed = tokio::time::timeout(CHANGE_TIMEOUT, pending_change).await;
    match changed {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => Err(NoLeader),
        Ok(Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error)))) => Err(match error {
            ChangeMembershipError::InProgress(_) => Rejected(CHANGE_IN_PROGRESS.to_owned()),
            ChangeMembershipError::UncommittedLeaderLog(_) => NoLeader,
            error => Rejected(error.to_string()),
        }),
        Ok(Err(RaftError::APIError(ClientWriteError::PreconditionFailed(_)))) => {
            Err(Rejected(CHANGE_IN_PROGRESS.to_owned()))
        }
        Ok(Err(error)) => Err(Unknown(error.to_string())),
        Err(_) => Err(Unknown("timed out waiting for the commit".to_owned())),
    }
}

type ChangeError = RaftError<TypeConfig, ClientWriteError<TypeConfig>>;

/// Poll interval for pending changes; also the retry delay.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A voter change in progress. It takes two log entries, with joint consensus between
/// them. If the leader fails after the first, the next leader writes the second.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoterChange {
    pub from: BTreeSet<NodeId>,
    pub to: BTreeSet<NodeId>,
}

/// Updates that have yet to be written to the membership.
#[derive(Debug, Default, PartialEq, Eq)]
struct PendingMembership {
    change: Option<VoterChange>,
    /// Address overrides that an operator set while there was no leader.
    new_addresses: BTreeMap<NodeId, String>,
}

impl VoterChange {
    fn from_membership(membership: &RaftMembership) -> Option<Self> {
        match membership.get_joint_config().as_slice() {
            [from, .., to] => Some(Self { from: from.clone(), to: to.clone() }),
            _ => None,
        }
    }
}

impl Consensus {
    /// The voter change in progress, if any.
    pub fn voter_change(&self) -> Option<VoterChange> {
        self.raft_metrics.read(|metrics| VoterChange::from_membership(metrics.membership_config.membership()))
    }

    /// Executes queued membership changes one at a time, and completes those of a previous leader. Runs until
    /// dropped.
    pub async fn run_membership_changes(&self) {
        loop {
            tokio::select! {
                biased;
                change = self.change_queue.next() => change(self.clone()).await,
                pending = self.wait_for_pending() => self.complete_pending(pending).await,
            }
        }
    }

    /// Waits until this node is leader and an update is pending. Call only while no change is executing.
    async fn wait_for_pending(&self) -> PendingMembership {
        let mut changes = self.raft_metrics.watch_role();
        loop {
            let (is_leader, stored) = changes
                .read(|metrics| (metrics.state == ServerState::Leader, metrics.membership_config.clone()));
            let membership = stored.membership();
            let addresses = membership.nodes().map(|(id, node)| (*id, &*node.peer_addr));
            let pending = PendingMembership {
                change: VoterChange::from_membership(membership),
                new_addresses: self.addresses.unwritten(addresses),
            };
            if is_leader && pending != PendingMembership::default() {
                return pending;
            }
            // Address overrides do not trigger a metrics update, so also poll.
            if let Ok(Err(_)) = timeout(CHECK_INTERVAL, changes.changed()).await {
                // Raft has stopped.
                return std::future::pending().await;
            }
        }
    }

    async fn complete_pending(&self, pending: PendingMembership) {
        self.wait_for_first_commit().await;
        let new_addresses =
            pending.new_addresses.iter().map(|(id, addr)| (*id, Node { peer_addr: addr.clone() }));
        // Only a voter change leaves joint consensus, even an empty one.
        let changes = ChangeMembers::Batch(vec![
            ChangeMembers::SetNodes(new_addresses.collect()),
            ChangeMembers::AddVoterIds(BTreeSet::new()),
        ]);
        match await_commit(self.raft.change_membership(changes, false)).await {
            Ok(()) => {
                tracing::info!(
                    undone = ?pending,
                    "completed pending membership change"
                )
            }
            Err(error) => {
                tracing::debug!(
                    %error,
                    undone = ?pending,
                    "pending membership change failed; retrying"
                );
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_reports_the_node_that_won() {
        assert_eq!(transfer_result(Some(3), 3).as_deref(), Ok("node 3 is now the leader"));
        assert_eq!(transfer_result(None, 2).as_deref(), Ok("node 2 is now the leader"));
        let error = transfer_result(Some(3), 2).unwrap_err().to_string();
        assert!(
            error.starts_with("leadership transfer to node 3 failed: node 2 won the election"),
            "{error}"
        );
    }
}
