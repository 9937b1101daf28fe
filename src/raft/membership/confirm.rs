//! Confirms that the nodes on which a change depends are still running.
//!
//! A node counts as responsive for ten heartbeats after it has died. Raft uses a membership as soon as it is
//! appended, so one whose quorum needs that node stops all writes and cannot be undone. Plan every voter change and
//! leadership transfer with [`Consensus::confirm_plan`].

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::Instant as _;
use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::InstantOf;

use super::rules::best_successor;
use crate::raft::consensus::{Consensus, RaftStatus};
use crate::raft::types::{NodeId, TypeConfig};

/// Applies only with long heartbeat intervals. Otherwise, a dead node becomes unresponsive sooner.
pub(super) const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for the most up-to-date successor when another one has already responded.
const PREFERRED_PLAN_TIMEOUT: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

impl Consensus {
    /// Returns the result of `plan` once it succeeds with only the nodes that have acknowledged a message sent after
    /// this call. Does not wait for nodes that the plan does not need, or that are already unresponsive.
    pub(super) async fn confirm_plan<T: PartialEq, E>(
        &self,
        timeout: Duration,
        plan: impl Fn(&RaftStatus) -> Result<T, E>,
    ) -> Result<T, E> {
        let start = TypeConfig::now();
        if !self.withholds_heartbeats() {
            // This fails only if Raft has stopped, and then no node is confirmed.
            drop(self.raft.trigger().heartbeat().await);
        }
        loop {
            let mut status = self.status();
            let preferred = plan(&status)?;
            let confirmed = self.acknowledged_since(start);
            status.last_ack.retain(|id, _| confirmed.contains(id));
            let elapsed = start.elapsed();
            match plan(&status) {
                Ok(action) if action == preferred || elapsed >= PREFERRED_PLAN_TIMEOUT => return Ok(action),
                result if elapsed >= timeout => return result,
                _ => {}
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The voter that should lead after this node shuts down. If none is confirmed within `timeout`, it is the most
    /// up-to-date one, which may only be slow.
    pub async fn choose_successor(&self, timeout: Duration) -> Option<NodeId> {
        if let Ok(successor) = self.confirm_plan(timeout, best_successor).await {
            return Some(successor);
        }
        let status = self.status();
        let others = status.voters.iter().copied().filter(|id| *id != status.node_id);
        others.max_by_key(|id| status.matched.get(id).copied())
    }

    /// openraft records when an acknowledged message was sent, so a delayed response does not count.
    fn acknowledged_since(&self, start: InstantOf<TypeConfig>) -> BTreeSet<NodeId> {
        let sent_at = self.raft_metrics.read(|metrics| metrics.heartbeat.clone()).unwrap_or_default();
        let recent = sent_at.into_iter().filter(|(_, sent)| sent.is_some_and(|sent| *sent >= start));
        recent.map(|(id, _)| id).collect()
    }
}
