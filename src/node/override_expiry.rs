//! Removes timed overrides once they have expired.

use std::sync::Arc;
use std::time::Duration;

use rs_registry_core::command::Command;

use crate::context::NodeContext;
use crate::propose::Submission;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Runs on the leader until dropped.
pub(super) async fn expire_overrides(node: Arc<NodeContext>) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let now_ms = node.leases.timeline.now_ms();
        for key in node.state_machine.with_registry(|registry| registry.expired_overrides(now_ms)) {
            if node.proposer.propose(Submission::Leader(&[Command::ExpireOverride { key }])).await.is_err() {
                break;
            }
        }
    }
}
