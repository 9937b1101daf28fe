//! Decides whether clients can renew. Time in which they cannot must not count against any lease.

use std::fmt;
use std::time::Duration;

use crate::propose::Proposer;

/// Above this write latency, renewals may time out at the client or on this node, so no lease may end.
pub const SLOW_WRITE_THRESHOLD: Duration = Duration::from_millis(300);

/// A condition that can keep renewals from being committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RenewalBlocker {
    QuorumUnreachable,
    SlowWrites,
}

impl RenewalBlocker {
    pub(crate) fn detect(has_quorum: bool, stalled_for: Duration, max_stall: Duration) -> Option<Self> {
        if !has_quorum {
            return Some(Self::QuorumUnreachable);
        }
        (stalled_for > max_stall).then_some(Self::SlowWrites)
    }
}

impl Proposer {
    /// `None` if renewals are possible. A caller that only pauses a clock can afford a shorter `max_stall` than one
    /// that starts its measurement again.
    pub fn renewal_blocker(&self, max_stall: Duration) -> Option<RenewalBlocker> {
        let stalled_for =
            self.stalled_for().saturating_sub(self.consensus.write_distance().write_allowance());
        RenewalBlocker::detect(self.consensus.knows_leader(), stalled_for, max_stall)
    }
}

impl fmt::Display for RenewalBlocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::QuorumUnreachable => "quorum is unreachable",
            Self::SlowWrites => "writes are slow; check disk latency and CPU usage on the nodes",
        })
    }
}
