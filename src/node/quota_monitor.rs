//! Adopts the cluster's smallest quota, warns before the registry reaches it, and frees the space of removed instances while the log is idle.

use std::sync::Arc;
use std::time::Duration;

use rs_registry_core::command::Command;
use rs_registry_core::registry::{DELTA_RETENTION_MS, Registry};
use rs_registry_support::metrics::WarningKind;

use crate::context::NodeContext;
use crate::propose::Submission;
use crate::raft::Leader;

const INTERVAL: Duration = Duration::from_secs(1);
const MAX_IDLE_MS: i64 = 5000;

pub(super) async fn monitor_quota(node: Arc<NodeContext>) {
    loop {
        node.quota.set_peer_quotas(node.peers.quotas());
        publish_warning(&node);
        expire_idle_delta(&node).await;
        tokio::time::sleep(INTERVAL).await;
    }
}

fn publish_warning(node: &NodeContext) {
    let warnings = &node.metrics.warnings;
    let usage = node.quota.warning(&node.state_machine.view()).map(|report| report.to_string());
    if usage.is_some() && !warnings.contains(WarningKind::Quota, "quota") {
        tracing::warn!(usage, "registry is nearly full");
    }
    warnings.set(WarningKind::Quota, "quota", usage);
}

/// Only a log entry trims the delta, and a registry that rejects every write would never get one.
async fn expire_idle_delta(node: &NodeContext) {
    let machine = &node.state_machine;
    if node.consensus.leader() != Leader::ThisNode || machine.view().usage().removed == 0 {
        return;
    }
    let now_ms = node.health.now_ms();
    if !machine.with_registry(|registry| is_trim_overdue(registry, now_ms)) {
        return;
    }
    let advance_time = Command::Expire { leases: Vec::new() };
    if let Err(error) = node.proposer.propose(Submission::Leader(&[advance_time])).await {
        tracing::debug!(%error, "delta was not trimmed");
    }
}

fn is_trim_overdue(registry: &Registry, now_ms: i64) -> bool {
    let Some((_, oldest)) = registry.delta().entries().next() else { return false };
    now_ms - oldest.at_ms > DELTA_RETENTION_MS && now_ms - registry.now_ms() > MAX_IDLE_MS
}
