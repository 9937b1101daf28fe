//! The only access to openraft's metrics; `clippy.toml` rejects any other.
//!
//! openraft publishes them in watch channels, which have two hazards with several worker threads:
//!
//! - A borrow holds a read lock. If its holder borrows again while Raft queues for the write lock, both wait forever.
//!   So no guard leaves this module, and a selector is a function pointer, which captures nothing that it could lock.
//! - The channel that announces role changes is updated before the one with all metrics. So every value comes from
//!   the latter, and a later read never returns an older role.

use futures_util::FutureExt;
use openraft::async_runtime::watch::{RecvError, WatchReceiver};
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{Raft, RaftMetrics};

use super::types::TypeConfig;
use crate::state_machine::StateMachine;

/// Copies what the caller needs out of the metrics.
type Selector<T> = fn(&RaftMetrics<TypeConfig>) -> T;

#[derive(Clone)]
pub(super) struct MetricsReader {
    all: WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
    roles: WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
}

impl MetricsReader {
    #[expect(clippy::disallowed_methods, reason = "this is the accessor")]
    pub(super) fn new(raft: &Raft<TypeConfig, StateMachine>) -> Self {
        Self { all: raft.metrics(), roles: raft.server_metrics() }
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
        let mut roles = self.roles.clone();
        drop(roles.borrow_and_update());
        roles.changed().now_or_never().is_some_and(|changed| changed.is_err())
    }

    pub(super) fn watch_role(&self) -> RoleWatcher {
        RoleWatcher { reader: self.clone(), is_change_pending: false }
    }
}

/// Waits for changes of the role, the vote, the leader or the membership, without waking for each log entry.
pub(super) struct RoleWatcher {
    reader: MetricsReader,
    /// Whether the last read fell between the updates of the two channels.
    is_change_pending: bool,
}

impl RoleWatcher {
    pub(super) fn read<T>(&mut self, select: Selector<T>) -> T {
        let announced = self.reader.roles.borrow_and_update().clone();
        let metrics = self.reader.all.borrow_and_update();
        self.is_change_pending = role_of(&metrics) != announced;
        select(&metrics)
    }

    /// Waits for a change that the last [`Self::read`] did not include. May return early, and fails once Raft has
    /// exited. Cancel safe.
    pub(super) async fn changed(&mut self) -> Result<(), RecvError> {
        if self.is_change_pending {
            self.reader.all.changed().await
        } else {
            self.reader.roles.changed().await
        }
    }
}

fn role_of(metrics: &RaftMetrics<TypeConfig>) -> RaftServerMetrics<TypeConfig> {
    RaftServerMetrics {
        id: metrics.id,
        vote: metrics.vote,
        state: metrics.state,
        current_leader: metrics.current_leader,
        membership_config: metrics.membership_config.clone(),
        committed_membership_config: metrics.committed_membership_config.clone(),
    }
}

#[cfg(test)]
mod tests {
    use openraft::async_runtime::watch::WatchSender;
    use openraft::type_config::TypeConfigExt;

    use super::*;

    #[test]
    fn watcher_wakes_for_a_half_published_change_but_not_for_log_entries() {
        let mut metrics = RaftMetrics::<TypeConfig>::new_initial(1);
        let (all_sender, all) = TypeConfig::watch_channel(metrics.clone());
        let (role_sender, roles) = TypeConfig::watch_channel(role_of(&metrics));
        let mut watcher = MetricsReader { all, roles }.watch_role();

        metrics.current_leader = Some(2);
        role_sender.send(role_of(&metrics)).unwrap();
        assert!(watcher.changed().now_or_never().is_some());
        assert_eq!(watcher.read(|metrics| metrics.current_leader), None);
        assert!(watcher.changed().now_or_never().is_none());

        all_sender.send(metrics.clone()).unwrap();
        assert!(watcher.changed().now_or_never().is_some(), "the change was missed");
        assert_eq!(watcher.read(|metrics| metrics.current_leader), Some(2));

        metrics.last_log_index = Some(7);
        all_sender.send(metrics).unwrap();
        assert!(watcher.changed().now_or_never().is_none());
    }
}
