//! Checks that a follower can call its leader. Receiving the log does not prove that, but every write needs it.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use crate::peers::Peers;
use crate::raft::Consensus;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Until the first check, which delays readiness.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A node that has reached a leader tolerates fewer failures in a row, because a busy leader can miss a poll.
const MAX_FAILURES: u32 = 3;

/// Makes this node unready while it cannot reach its leader, starting now. The future runs until dropped.
pub(crate) fn check_forwarding(consensus: Consensus, peers: Arc<Peers>) -> impl Future<Output = ()> {
    consensus.blockers().set_forwarding_failure(Some("this node has not reached the leader yet".to_owned()));
    async move {
        let mut failures = MAX_FAILURES;
        loop {
            let leader = consensus.knows_leader().then(|| consensus.status().leader_id).flatten();
            let Some(leader) =
                leader.filter(|id| *id == consensus.node_id() || peers.connection(*id).is_some())
            else {
                peers.update_local_status(|status| status.unreachable_leader = None);
                sleep(LEADER_POLL_INTERVAL).await;
                continue;
            };
            let term = consensus.current_vote().leader_id.term;
            let last_failure = || Some(peers.poll_results().get(&leader)?.1.failure()?.to_owned());
            // An earlier failure may date from before that node started.
            if peers.take_failed_forward() || failures > 0 || last_failure().is_some() {
                peers.poll(leader).await;
            }
            let failure =
                last_failure().map(|reason| format!("cannot forward writes to node {leader}: {reason}"));
            failures = if failure.is_some() { failures.saturating_add(1) } else { 0 };
            // The leader must hold short leases before this node would become unready.
            let unreachable_leader = failure.is_some().then_some((leader, term));
            peers.update_local_status(|status| status.unreachable_leader = unreachable_leader);
            if failures == 0 || failures >= MAX_FAILURES {
                consensus.blockers().set_forwarding_failure(failure);
            }
            sleep(CHECK_INTERVAL).await;
        }
    }
}
