//! Warns while the cluster has exactly two voters. Both are needed for a quorum, so it is less available than one node.

use openraft::async_runtime::watch::WatchReceiver;

use crate::raft::consensus::Consensus;

const ADVICE: &str = "if either one stops, the registry becomes read-only. Add a third voter";

/// The warning for a cluster with this number of voters, if it needs one.
pub fn voter_count_warning(voters: usize) -> Option<String> {
    (voters == 2).then(|| format!("two voters tolerate no failure: {ADVICE}"))
}

/// Logs the warning at startup and whenever a membership change leaves two voters. Runs until Raft stops.
pub async fn warn_about_two_voters(consensus: Consensus) {
    let mut changes = consensus.raft.server_metrics();
    let mut has_warned = false;
    loop {
        let stored = changes.borrow_and_update().membership_config.clone();
        // A joint configuration is transient; only its outcome matters.
        if let [voters] = stored.membership().get_joint_config().as_slice() {
            let needs_warning = voter_count_warning(voters.len()).is_some();
            if needs_warning && !has_warned {
                tracing::warn!(?voters, "two voters tolerate no failure: {ADVICE}");
            }
            has_warned = needs_warning;
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}
