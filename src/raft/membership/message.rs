//! Membership change requests and results, and their forwarding to the leader.

use rs_registry_core::command::MemberAction;

use std::time::Duration;

use tonic::Request;

use crate::peers::peer::membership_change::Change;
use crate::peers::peer::membership_response::Result as ChangeResult;
use crate::peers::{Peers, peer};
use crate::raft::consensus::ChangeQueueError;
use crate::raft::types::NodeId;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MembershipChange {
    /// Adds a node started with `--join`. It replicates the log and serves reads, but does not vote.
    AddLearner { node_id: NodeId, peer_addr: String },
    /// Promotes a caught-up learner to voter.
    Promote { node_id: NodeId },
    /// Permanently removes a voter or learner.
    Remove { node_id: NodeId },
    /// Changes a member's peer address. The member must already be reachable there.
    SetAddress { node_id: NodeId, peer_addr: String },
    TransferLeader {
        /// `None` selects the most up-to-date follower.
        to: Option<NodeId>,
    },
}

impl MembershipChange {
    /// What is done, and to which node.
    pub fn action(&self) -> (MemberAction, Option<NodeId>) {
        match self {
            Self::AddLearner { node_id, .. } => (MemberAction::AddLearner, Some(*node_id)),
            Self::Promote { node_id } => (MemberAction::Promote, Some(*node_id)),
            Self::Remove { node_id } => (MemberAction::Remove, Some(*node_id)),
            Self::SetAddress { node_id, .. } => (MemberAction::SetAddress, Some(*node_id)),
            Self::TransferLeader { to } => (MemberAction::TransferLeader, *to),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// The change did not happen. After a failed transfer, a node other than the requested one is leader.
    #[error("{0}")]
    Rejected(String),
    #[error("no leader with a quorum; nothing was changed, try again")]
    NoLeader,
    #[error("the change may or may not have been applied ({0}); check the cluster status")]
    Unknown(String),
}

impl From<ChangeQueueError> for MembershipError {
    fn from(error: ChangeQueueError) -> Self {
        match error {
            ChangeQueueError::Full => MembershipError::Rejected(error.to_string()),
            ChangeQueueError::ShuttingDown => MembershipError::Unknown(error.to_string()),
        }
    }
}

impl Peers {
    /// Forwards a change to the leader.
    /// The [`MembershipError`] variant indicates whether the change may have taken effect.
    pub async fn change_membership(
        &self,
        leader: NodeId,
        change: &MembershipChange,
        timeout: Duration,
    ) -> Result<String, MembershipError> {
        let connection = self.connection(leader).ok_or(MembershipError::NoLeader)?;
        let mut client = connection.client().await.map_err(|_| MembershipError::NoLeader)?;
        let request = Request::new(peer::MembershipChange::from(change));
        match tokio::time::timeout(timeout, client.change_membership(request)).await {
            Ok(Ok(response)) => response.into_inner().into(),
            Ok(Err(status)) => {
                connection.reset();
                Err(MembershipError::Unknown(status.message().to_owned()))
            }
            Err(_) => Err(MembershipError::Unknown("timed out waiting for the leader".to_owned())),
        }
    }
}

impl From<&MembershipChange> for peer::MembershipChange {
    fn from(change: &MembershipChange) -> Self {
        let change = match change.clone() {
            MembershipChange::AddLearner { node_id, peer_addr } => {
                Change::AddLearner(peer::membership_change::Member { node_id, peer_addr })
            }
            MembershipChange::Promote { node_id } => Change::Promote(node_id),
            MembershipChange::Remove { node_id } => Change::Remove(node_id),
            MembershipChange::SetAddress { node_id, peer_addr } => {
                Change::SetAddress(peer::membership_change::Member { node_id, peer_addr })
            }
            MembershipChange::TransferLeader { to } => {
                Change::TransferLeader(peer::membership_change::TransferLeader { to })
            }
        };
        Self { change: Some(change) }
    }
}

impl MembershipChange {
    /// Returns `None` for a change that this version does not support.
    pub fn from_message(message: peer::MembershipChange) -> Option<Self> {
        Some(match message.change? {
            Change::AddLearner(peer::membership_change::Member { node_id, peer_addr }) => {
                Self::AddLearner { node_id, peer_addr }
            }
            Change::Promote(node_id) => Self::Promote { node_id },
            Change::Remove(node_id) => Self::Remove { node_id },
            Change::SetAddress(peer::membership_change::Member { node_id, peer_addr }) => {
                Self::SetAddress { node_id, peer_addr }
            }
            Change::TransferLeader(peer::membership_change::TransferLeader { to }) => {
                Self::TransferLeader { to }
            }
        })
    }
}

impl From<Result<String, MembershipError>> for peer::MembershipResponse {
    fn from(outcome: Result<String, MembershipError>) -> Self {
        let result = match outcome {
            Ok(summary) => ChangeResult::Done(summary),
            Err(MembershipError::Rejected(reason)) => ChangeResult::Refused(reason),
            Err(MembershipError::NoLeader) => ChangeResult::NoLeader(true),
            Err(MembershipError::Unknown(reason)) => ChangeResult::Unknown(reason),
        };
        Self { result: Some(result) }
    }
}

impl From<peer::MembershipResponse> for Result<String, MembershipError> {
    fn from(response: peer::MembershipResponse) -> Self {
        match response.result {
            Some(ChangeResult::Done(summary)) => Ok(summary),
            Some(ChangeResult::Refused(reason)) => Err(MembershipError::Rejected(reason)),
            Some(ChangeResult::NoLeader(_)) => Err(MembershipError::NoLeader),
            Some(ChangeResult::Unknown(reason)) => Err(MembershipError::Unknown(reason)),
            None => Err(MembershipError::Unknown("cannot decode the leader's response".to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_and_results_round_trip() {
        for change in [
            MembershipChange::AddLearner { node_id: 4, peer_addr: "d:1".to_owned() },
            MembershipChange::Promote { node_id: 4 },
            MembershipChange::Remove { node_id: 4 },
            MembershipChange::SetAddress { node_id: 4, peer_addr: "d:2".to_owned() },
            MembershipChange::TransferLeader { to: Some(4) },
            MembershipChange::TransferLeader { to: None },
        ] {
            assert_eq!(MembershipChange::from_message((&change).into()), Some(change));
        }
        assert_eq!(MembershipChange::from_message(peer::MembershipChange { change: None }), None);
        for outcome in [
            Ok("done".to_owned()),
            Err(MembershipError::Rejected("no".to_owned())),
            Err(MembershipError::NoLeader),
            Err(MembershipError::Unknown("late".to_owned())),
        ] {
            let decoded: Result<String, MembershipError> =
                peer::MembershipResponse::from(outcome.clone()).into();
            assert_eq!(decoded, outcome);
        }
    }
}
