//! Checks that no provisional change outlives its limit. Clients write throughout a run, so a node has a quorum for as
//! long as it keeps applying entries.

use std::collections::BTreeMap;

use super::host::SimHost;
use super::invariants::InvariantChecker;
use super::network::NodeId;

pub const LIMIT_MS: u64 = 8000;
/// Shorter than the isolation after which a node records changes.
const MAX_COMMIT_GAP_MS: u64 = 2000;
/// Allows for the node's periodic check.
const SLACK_MS: u64 = 1000;

#[derive(Default)]
struct NodeProgress {
    applied: u64,
    applied_at_ms: u64,
    stalled_at_ms: u64,
}

#[derive(Default)]
pub struct ProvisionalLimitCheck(BTreeMap<NodeId, NodeProgress>);

impl ProvisionalLimitCheck {
    pub fn check(&mut self, now_ms: u64, hosts: &[SimHost], checker: &InvariantChecker) {
        for host in hosts {
            let progress = self.0.entry(host.id).or_default();
            if now_ms > progress.applied_at_ms + MAX_COMMIT_GAP_MS {
                progress.stalled_at_ms = now_ms;
            }
            if host.last_applied() == progress.applied {
                continue;
            }
            progress.applied = host.last_applied();
            progress.applied_at_ms = now_ms;
            if now_ms > progress.stalled_at_ms + LIMIT_MS + SLACK_MS && host.provisional_changes() > 0 {
                checker
                    .record_violation(format!("a provisional change on node {} outlived its limit", host.id));
            }
        }
    }
}
