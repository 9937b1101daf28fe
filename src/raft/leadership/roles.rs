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
pub async fn follow_roles(consensus: Consensus, mut on_change: impl FnMut(bool)) {
    let mut metrics = consensus.raft.server_metrics();
    let mut before: Option<RoleInTerm> = None;
    let mut last_leader = None;
    loop {
        let now = {
            let metrics = metrics.borrow_and_update();
            let term = metrics.vote.leader_id.term;
            RoleInTerm { state: metrics.state, leader: metrics.current_leader, term }
        };
        if before != Some(now) {
            log_change(&consensus, before, now);
            on_change(now.state == ServerState::Leader);
            let leader = now.leader.map(|leader| (leader, now.term));
            if leader.is_some() && leader != last_leader {
                consensus.metrics().leader_changes.inc();
                last_leader = leader;
            }
            before = Some(now);
        }
        if metrics.changed().await.is_err() {
            on_change(false);
            return;
        }
    }
}

fn log_change(consensus: &Consensus, before: Option<RoleInTerm>, now: RoleInTerm) {
    let reason = match (now.state, now.leader) {
        (ServerState::Leader, _) => "won the election".to_owned(),
        (ServerState::Follower, Some(leader)) if leader != consensus.node_id() => {
            format!("node {leader} was elected")
        }
        (ServerState::Candidate, _) => {
            format!("no contact with a leader for {} ms", consensus.contact.silence().as_millis())
        }
        (ServerState::Shutdown, _) => "stopped".to_owned(),
        _ if before.is_some_and(|before| before.state == ServerState::Leader) => {
            "stepped down: another node is campaigning, or the quorum was lost".to_owned()
        }
        _ if before.is_none() => "started".to_owned(),
        _ => "election in progress".to_owned(),
    };
    tracing::info!(
        role = Role::from(now.state).as_str(),
        from = before.map_or("none", |before| Role::from(before.state).as_str()),
        term = now.term,
        leader = now.leader,
        reason,
        "role changed"
    );
}
