//! Replication status of a Eureka peer, for operators and metrics.

use std::time::Duration;

use tokio::time::Instant;

use super::EurekaPeer;

#[derive(Debug, Default)]
pub(crate) struct EurekaPeerHealth {
    is_reachable: Option<bool>,
    last_error: Option<(String, Instant)>,
    counts: PeerCounts,
}

/// The leader's backlog of unsent changes and renewals.
#[derive(Debug, Clone, Copy)]
pub(crate) struct QueueStatus {
    /// Number of instances with pending changes or renewals.
    pub length: usize,
    /// When the oldest pending change was enqueued.
    pub oldest_change: Option<Instant>,
    /// Log time (epoch milliseconds) up to which the peer has received all changes.
    pub progress_ms: Option<i64>,
}

/// Replication counters since this node started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PeerCounts {
    /// Batches that the peer accepted.
    pub batches: u64,
    /// Changes and renewals in the accepted batches.
    pub items: u64,
    /// Items that the peer rejected or could not parse.
    pub rejected: u64,
    /// Batches that needed a retry, for example after a timeout.
    pub failed: u64,
    /// Instances for which the peer's newer version was adopted.
    pub adopted: u64,
}

/// This node's view of one Eureka peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerStatus {
    /// The peer's URL, without credentials.
    pub url: String,
    /// Whether this node replicates to the peer. Only the leader does.
    pub is_replicating: bool,
    /// Whether the peer responded to the last batch. `None` before the first batch.
    pub is_reachable: Option<bool>,
    /// Number of instances with pending changes or renewals.
    pub queue: usize,
    /// Age of the oldest pending change, or zero if there is none.
    pub lag: Duration,
    /// The last error, and how long ago it happened.
    pub last_error: Option<(String, Duration)>,
    pub counts: PeerCounts,
}

impl EurekaPeerHealth {
    pub(crate) fn update_counts(&mut self, update: impl FnOnce(&mut PeerCounts)) {
        update(&mut self.counts);
    }

    pub(crate) fn record_error(&mut self, error: String, now: Instant) {
        self.last_error = Some((error, now));
    }

    /// Returns whether the value changed.
    pub(crate) fn set_reachable(&mut self, is_reachable: bool) -> bool {
        self.is_reachable.replace(is_reachable) != Some(is_reachable)
    }
}

impl EurekaPeer {
    pub(super) fn status(&self) -> PeerStatus {
        let now = Instant::now();
        let queue = *self.queue();
        let is_replicating = queue.is_some();
        let health = self.health();
        let ago = |since: Instant| now.saturating_duration_since(since);
        PeerStatus {
            url: self.name.to_string(),
            is_replicating,
            is_reachable: health.is_reachable.filter(|_| is_replicating),
            queue: queue.map_or(0, |queue| queue.length),
            lag: queue.and_then(|queue| queue.oldest_change).map_or(Duration::ZERO, ago),
            last_error: health.last_error.clone().map(|(error, since)| (error, ago(since))),
            counts: health.counts,
        }
    }
}
