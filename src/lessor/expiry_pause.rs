//! Decides when to pause the lease clock, and logs long pauses.

use std::fmt;
use std::time::Duration;

use rs_registry_support::runtime::millis;
use tokio::time::Instant;

/// Above this write latency, renewals may time out at the client or on this node.
const SLOW_WRITE_THRESHOLD: Duration = Duration::from_millis(300);
/// Pauses at least this long are logged.
const PAUSE_LOG_THRESHOLD: Duration = Duration::from_secs(1);

/// A condition that can keep renewals from being committed. Leases must not expire while it holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PauseReason {
    QuorumUnreachable,
    SlowWrites,
}

impl PauseReason {
    /// `stalled_for` is how long writes have been pending on this node without any of them completing.
    pub(crate) fn detect(has_quorum: bool, stalled_for: Duration) -> Option<Self> {
        if !has_quorum {
            Some(Self::QuorumUnreachable)
        } else if stalled_for > SLOW_WRITE_THRESHOLD {
            Some(Self::SlowWrites)
        } else {
            None
        }
    }
}

impl fmt::Display for PauseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::QuorumUnreachable => "quorum is unreachable",
            Self::SlowWrites => "writes are slow; check disk latency and CPU usage on the nodes",
        })
    }
}

/// Tracks the current pause of the lease clock, if any.
#[derive(Debug, Default)]
pub(crate) struct ExpiryPause {
    since: Option<Instant>,
    is_logged: bool,
}

impl ExpiryPause {
    /// Starts, continues or ends the pause. A long pause logs one warning when detected and one when it ends.
    pub(crate) fn update(&mut self, now: Instant, reason: Option<PauseReason>) {
        let Some(reason) = reason else {
            if let Self { since: Some(since), is_logged: true } = self {
                let for_ms = millis(now - *since);
                tracing::warn!(for_ms, "lease expiration resumed");
            }
            *self = Self::default();
            return;
        };
        let since = *self.since.get_or_insert(now);
        if !self.is_logged && now - since >= PAUSE_LOG_THRESHOLD {
            self.is_logged = true;
            tracing::warn!(reason = %reason, "lease expiration paused");
        }
    }
}
