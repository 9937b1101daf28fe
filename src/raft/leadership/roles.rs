//! Logs each change of this node's role, with the reason.

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;

use crate::raft::consensus::{Consensus, Role};
use crate::raft::types::NodeId;

#[derive(Clone, Copy, PartialEq, Eq)]
struct RoleInTerm {
    state: ServerState,
    leader: Option<NodeId>,
    term: u64,
}

/// Calls `on_change` with whether this node is leader after every role change. Runs until Raft stops.
pub async fn watch_role_changes(consensus: Consensus, mut on_change: impl FnMut(bool)) {
    let mut metrics = consensus.raft.server_metrics();
    let mut previous: Option<RoleInTerm> = None;
    let mut last_leader = None;
    loop {
        let current = {
            let metrics = metrics.borrow_and_update();
            let term = metrics.vote.leader_id.term;
            RoleInTerm { state: metrics.state, leader: metrics.current_leader, term }
        };
        if previous != Some(current) {
            log_change(&consensus, previous, current);
            on_change(current.state == ServerState::Leader);
            let leader = current.leader.map(|leader| (leader, current.term));
            if leader.is_some() && leader != last_leader {
                consensus.metrics().leader_changes.inc();
                last_leader = leader;
            }
            previous = Some(current);
        }
        if metrics.changed().await.is_err() {
            on_change(false);
            return;
        }
    }
}

fn log_change(consensus: &Consensus, previous: Option<RoleInTerm>, current: RoleInTerm) {
    let reason = match (current.state, current.leader) {
        (ServerState::Leader, _) => "won the election".to_owned(),
        (ServerState::Follower, Some(leader)) if leader != consensus.node_id() => {
            format!("node {leader} was elected")
        }
        (ServerState::Candidate, _) => {
            format!("no contact with a leader for {} ms", consensus.contact.since_last_contact().as_millis())
        }
        (ServerState::Shutdown, _) => "stopped".to_owned(),
        _ if previous.is_some_and(|previous| previous.state == ServerState::Leader) => {
            "stepped down: another node is campaigning, or the quorum was lost".to_owned()
        }
        _ if previous.is_none() => "started".to_owned(),
        _ => "election in progress".to_owned(),
    };
    tracing::info!(
        role = Role::from(current.state).as_str(),
        from = previous.map_or("none", |previous| Role::from(previous.state).as_str()),
        term = current.term,
        leader = current.leader,
        reason,
        "role changed"
    );
}
