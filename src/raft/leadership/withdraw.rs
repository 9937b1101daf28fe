//! Withdraws a node from the cluster when its log or Raft has failed. The node keeps serving reads.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;

use crate::raft::consensus::Consensus;

/// Poll interval for failures that have no notification.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Consensus {
    /// Waits until [`Consensus::needs_restart`] reports a reason, and returns it.
    pub async fn wait_until_restart_needed(&self) -> String {
        let mut changes = self.raft.server_metrics();
        loop {
            if self.needs_restart().is_some() {
                // A log failure also stops Raft, shortly before the failure is recorded here.
                if !self.panics.has_panicked() {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                if let Some(reason) = self.needs_restart() {
                    return reason;
                }
            }
            tokio::select! {
                () = self.panics.wait_for_panic(), if !self.panics.has_panicked() => {}
                Ok(()) = changes.changed() => {}
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
        }
    }

    /// Waits for a failure that keeps this node out of the cluster, then shuts down Raft.
    pub async fn withdraw_on_failure(&self) {
        let mut log_failures = self.log_failures.watch();
        let mut roles = self.raft.server_metrics();
        let failure = loop {
            if let Some(failure) = self.failure() {
                break failure;
            }
            tokio::select! {
                _ = log_failures.changed() => {}
                Ok(()) = roles.changed() => {}
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
        };
        // Stale reads are still useful. Writes fail without Raft.
        tracing::error!(failure, "node withdrew from the cluster; serving reads only until restarted");
        self.shutdown().await;
    }
}
