//! The only access to openraft's metrics; `clippy.toml` rejects any other.
//!
//! - A borrow of their watch channel holds a read lock. If its holder borrows again while Raft queues for the write
//!   lock, both wait forever. So no guard leaves this module, and a selector is a function pointer, which captures
//!   nothing that it could lock.
//! - Every append updates them, so one task picks out the changes of the role for all others.

use std::fmt;
use std::sync::Arc;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{Raft, RaftMetrics, ServerState};
use tokio::sync::watch;
use tokio::sync::watch::error::RecvError;

use super::types::{NodeId, RaftStoredMembership, RaftVote, TypeConfig};
use crate::state_machine::StateMachine;

/// Copies what the caller needs out of the metrics.
type Selector<T> = fn(&RaftMetrics<TypeConfig>) -> T;
type MetricsReceiver = WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>;

#[derive(Clone)]
pub(super) struct MetricsReader {
    all: MetricsReceiver,
    role_changes: watch::Receiver<()>,
}

impl fmt::Debug for MetricsReader {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("MetricsReader").finish_non_exhaustive()
    }
}

impl MetricsReader {
    #[expect(clippy::disallowed_methods, reason = "this is the accessor")]
    pub(super) fn new(raft: &Raft<TypeConfig, StateMachine>) -> Self {
        Self::from_receiver(raft.metrics())
    }

    fn from_receiver(all: MetricsReceiver) -> Self {
        let (sender, role_changes) = watch::channel(());
        tokio::spawn(announce_role_changes(all.clone(), sender));
        Self { all, role_changes }
    }

    pub(super) fn read<T>(&self, select: Selector<T>) -> T {
        select(&self.all.borrow_watched())
    }

    /// Copies all metrics. That allocates on the leader, so use [`Self::read`] for work per request.
    pub(super) fn snapshot(&self) -> RaftMetrics<TypeConfig> {
        self.read(RaftMetrics::clone)
    }

    /// Whether Raft has exited, cleanly or not. After a panic its metrics still show the last state, so this
    /// checks for a closed channel.
    pub(super) fn has_raft_exited(&self) -> bool {
        self.role_changes.has_changed().is_err()
    }

    pub(super) fn watch_role(&self) -> RoleWatcher {
        RoleWatcher(self.clone())
    }
}

/// Waits for changes of the role, the vote, the leader or the membership, without waking for each log entry.
pub(super) struct RoleWatcher(MetricsReader);

impl RoleWatcher {
    pub(super) fn read<T>(&mut self, select: Selector<T>) -> T {
        self.0.role_changes.mark_unchanged();
        self.0.read(select)
    }

    /// Waits for a change that the last [`Self::read`] did not include. May return early, and fails once Raft has
    /// exited. Cancel safe.
    pub(super) async fn changed(&mut self) -> Result<(), RecvError> {
        self.0.role_changes.changed().await
    }
}

#[derive(PartialEq)]
struct RoleMetrics {
    vote: RaftVote,
    state: ServerState,
    leader: Option<NodeId>,
    membership: Arc<RaftStoredMembership>,
    committed_membership: Arc<RaftStoredMembership>,
}

fn role_of(metrics: &RaftMetrics<TypeConfig>) -> RoleMetrics {
    RoleMetrics {
        vote: metrics.vote,
        state: metrics.state,
        leader: metrics.current_leader,
        membership: metrics.membership_config.clone(),
        committed_membership: metrics.committed_membership_config.clone(),
    }
}

/// Runs until Raft exits.
async fn announce_role_changes(mut metrics: MetricsReceiver, role_changes: watch::Sender<()>) {
    let mut announced = None;
    loop {
        let current = Some(role_of(&metrics.borrow_and_update()));
        if current != announced {
            announced = current;
            role_changes.send_replace(());
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use openraft::async_runtime::watch::WatchSender;
    use openraft::type_config::TypeConfigExt;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn watcher_wakes_for_a_new_leader_and_an_exit_but_not_for_log_entries() {
        const TIMEOUT: Duration = Duration::from_secs(1);
        let mut metrics = RaftMetrics::<TypeConfig>::new_initial(1);
        let (sender, receiver) = TypeConfig::watch_channel(metrics.clone());
        let reader = MetricsReader::from_receiver(receiver);
        let mut watcher = reader.watch_role();
        watcher.changed().await.unwrap();

        metrics.current_leader = Some(2);
        sender.send(metrics.clone()).unwrap();
        timeout(TIMEOUT, watcher.changed()).await.unwrap().unwrap();
        assert_eq!(watcher.read(|metrics| metrics.current_leader), Some(2));

        metrics.last_log_index = Some(7);
        sender.send(metrics).unwrap();
        assert!(timeout(TIMEOUT, watcher.changed()).await.is_err());
        assert!(!reader.has_raft_exited());

        drop(sender);
        assert!(timeout(TIMEOUT, watcher.changed()).await.unwrap().is_err());
        assert!(reader.has_raft_exited());
    }
}
