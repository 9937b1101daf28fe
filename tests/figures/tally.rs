//! Aggregates write results across clients.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::latency::LatencyHistogram;

/// A cloneable handle to counters shared by all clients.
#[derive(Clone)]
pub struct WriteStats(Arc<Mutex<WriteCounts>>);

#[derive(Debug, Clone)]
pub struct WriteCounts {
    /// Latency of acknowledged writes, including retries.
    pub latency: LatencyHistogram,
    /// The number of attempts retried on the next node.
    pub retries: u64,
    /// The errors of writes that no node acknowledged.
    pub failures: Vec<String>,
    /// The longest time without an acknowledged write.
    pub max_gap: Duration,
    since: Instant,
    last: Instant,
}

impl WriteCounts {
    fn new() -> Self {
        let now = Instant::now();
        Self {
            latency: LatencyHistogram::default(),
            retries: 0,
            failures: Vec::new(),
            max_gap: Duration::ZERO,
            since: now,
            last: now,
        }
    }

    pub fn per_second(&self) -> f64 {
        self.latency.count() as f64 / self.last.duration_since(self.since).as_secs_f64().max(1e-9)
    }
}

impl Default for WriteStats {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(WriteCounts::new())))
    }
}

impl WriteStats {
    pub fn record_success(&self, sent: Instant) {
        let mut counts = self.counts();
        let now = Instant::now();
        counts.latency.record(now.duration_since(sent));
        counts.max_gap = counts.max_gap.max(now.saturating_duration_since(counts.last));
        counts.last = now;
    }

    pub fn record_retry(&self) {
        self.counts().retries += 1;
    }

    pub fn record_failure(&self, reason: String) {
        self.counts().failures.push(reason);
    }

    /// Returns the counts so far and resets them.
    pub fn take(&self) -> WriteCounts {
        let mut counts = self.counts();
        let now = Instant::now();
        counts.max_gap = counts.max_gap.max(now.saturating_duration_since(counts.last));
        std::mem::replace(&mut counts, WriteCounts::new())
    }

    fn counts(&self) -> MutexGuard<'_, WriteCounts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
