//! Discards acknowledgments that a follower sent before it lost its log.
//!
//! Heartbeats, appends and snapshots use separate connections. A follower that restarts with an empty disk
//! can therefore report a conflict, which resets its match index, before the last response of its previous
//! process arrives. openraft 0.10.0-alpha.37 would raise the match index again, and count entries that the
//! follower no longer has toward a quorum. Version 0.10.2 ignores such a response, so this module can be
//! removed with that upgrade.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use rs_registry_support::runtime::lock;

use super::{RpcError, network_error};
use crate::raft::types::NodeId;

/// Tracks the log losses of all followers. Clones share the state.
#[derive(Debug, Clone, Default)]
pub(crate) struct LogLosses(Arc<Mutex<BTreeMap<NodeId, FollowerLog>>>);

#[derive(Debug, Default)]
struct FollowerLog {
    /// Incremented whenever the follower may have lost acknowledged entries.
    generation: u64,
    has_acknowledged: bool,
}

/// A follower's log at the start of a request.
pub(super) struct LogGeneration {
    losses: LogLosses,
    follower: NodeId,
    generation: u64,
}

impl LogLosses {
    /// Call this before sending a request.
    pub(super) fn generation(&self, follower: NodeId) -> LogGeneration {
        let generation = lock(&self.0).entry(follower).or_default().generation;
        LogGeneration { losses: self.clone(), follower, generation }
    }
}

impl LogGeneration {
    /// Invalidates all requests in flight. Further conflicts before the next acknowledgment report the same
    /// loss, and must not invalidate the snapshot that repairs it.
    pub(super) fn record_conflict(&self) {
        let mut logs = lock(&self.losses.0);
        let log = logs.entry(self.follower).or_default();
        if std::mem::take(&mut log.has_acknowledged) {
            log.generation += 1;
        }
    }

    /// Fails if the follower has reported a loss since the request started. Raft then retries.
    pub(super) fn accept_acknowledgment(&self) -> Result<(), RpcError> {
        let mut logs = lock(&self.losses.0);
        let log = logs.entry(self.follower).or_default();
        if log.generation != self.generation {
            return Err(network_error("the follower may have lost its log since it responded"));
        }
        log.has_acknowledged = true;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_loss_invalidates_only_earlier_requests_to_that_follower() {
        let losses = LogLosses::default();
        let (before, other_follower) = (losses.generation(2), losses.generation(3));
        assert!(before.accept_acknowledgment().is_ok());
        losses.generation(2).record_conflict();
        let repair = losses.generation(2);
        losses.generation(2).record_conflict();
        assert!(before.accept_acknowledgment().is_err());
        assert!(repair.accept_acknowledgment().is_ok() && other_follower.accept_acknowledgment().is_ok());
    }
}
