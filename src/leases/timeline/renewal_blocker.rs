//! The reasons why clients cannot renew.

use std::fmt;
use std::time::Duration;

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

impl fmt::Display for RenewalBlocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::QuorumUnreachable => "quorum is unreachable",
            Self::SlowWrites => "writes are slow; check disk latency and CPU usage on the nodes",
        })
    }
}
