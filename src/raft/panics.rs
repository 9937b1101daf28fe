//! Detects panics in Raft tasks.
//!
//! openraft detects only some of them: it keeps running without the task that applies entries or one that
//! replicates to a follower.

use std::future::Future;
use std::thread;

use tokio::sync::watch;

tokio::task_local! {
    /// The monitor of the node that owns the current task. Spawned tasks inherit it.
    static PANICS: PanicMonitor;
}

/// Shared flag that is set when any of the node's Raft tasks panics.
#[derive(Debug, Clone, Default)]
pub(super) struct PanicMonitor(watch::Sender<bool>);

impl PanicMonitor {
    /// Runs `start` and records panics in every task that it spawns, transitively.
    pub(crate) async fn watch<F: Future>(&self, start: F) -> F::Output {
        PANICS.scope(self.clone(), start).await
    }

    pub(crate) fn has_panicked(&self) -> bool {
        *self.0.borrow()
    }

    /// Waits until a task has panicked.
    pub(crate) async fn wait_for_panic(&self) {
        // Cannot fail: `self` owns the sender.
        drop(self.0.subscribe().wait_for(|has_panicked| *has_panicked).await);
    }
}

/// Wraps a task before it is spawned, so that a panic is recorded with the owning node's monitor, if any.
pub(super) fn monitored<F: Future>(task: F) -> impl Future<Output = F::Output> {
    let panics = PANICS.try_with(PanicMonitor::clone).ok();
    async move {
        let Some(panics) = panics else {
            return task.await;
        };
        let _guard = PanicGuard(panics.clone());
        PANICS.scope(panics, task).await
    }
}

struct PanicGuard(PanicMonitor);

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if thread::panicking() {
            self.0.0.send_replace(true);
        }
    }
}
