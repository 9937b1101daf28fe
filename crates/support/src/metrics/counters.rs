//! Counters and histograms that the node updates at runtime.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

use super::certificates::CertificateExpiries;
use super::dns::DnsQueryCounters;
use super::histogram::Histogram;
use super::http::HttpMetrics;
use super::warnings::Warnings;
use super::xds::XdsMetrics;
use crate::runtime::lock;
use crate::trace::Traces;

#[derive(Debug)]
pub struct Metrics {
    /// Incremented when this node sees a new leader or a new term.
    pub leader_changes: Counter,
    pub proposals: ProposalMetrics,
    pub applied: AppliedCommands,
    pub replicated: ReplicatedItems,
    pub denied_writes: DeniedWriteCounters,
    pub pages: PageCacheMetrics,
    pub http: HttpMetrics,
    pub long_polls: LongPollMetrics,
    pub dns: DnsQueryCounters,
    pub watch: WatchMetrics,
    pub xds: Arc<XdsMetrics>,
    /// Per-request tracing.
    pub traces: Traces,
    /// Latency from submitting a log write until it is durable.
    pub log_sync_seconds: Histogram,
    /// The node's own certificates and the CA that it trusts for peers.
    pub certificates: CertificateExpiries,
    pub warnings: Warnings,
    round_trip_seconds: Mutex<BTreeMap<u64, Histogram>>,
    webhooks: Mutex<BTreeMap<String, WebhookCounts>>,
    component_panics: Mutex<BTreeMap<&'static str, Counter>>,
}

/// Metrics for command batches proposed to the Raft log.
#[derive(Debug)]
pub struct ProposalMetrics {
    pub pending: Gauge,
    pub failed: FailedProposals,
    /// Commands per batch.
    pub batch_commands: Histogram,
    /// On the leader: latency from proposing a batch until it is applied.
    pub commit_seconds: Histogram,
    /// On a follower: latency from forwarding a batch to the leader until it is applied locally.
    pub forward_seconds: Histogram,
}

/// Failed proposals, by reason.
#[derive(Debug, Default)]
pub struct FailedProposals {
    pub overloaded: Counter,
    pub not_leader: Counter,
    pub no_quorum: Counter,
    pub unknown: Counter,
    pub stopped: Counter,
    pub too_new: Counter,
    pub client_gone: Counter,
}

/// Commands that took effect. Every node counts them as it applies them.
#[derive(Debug, Default)]
pub struct AppliedCommands {
    pub renewals: Counter,
    pub registrations: Counter,
    pub cancellations: Counter,
    pub expirations: Counter,
}

/// Replication batch items received from Eureka servers and imports, by result.
#[derive(Debug, Default)]
pub struct ReplicatedItems {
    pub done: Counter,
    pub not_found: Counter,
    pub conflict: Counter,
    /// Malformed items.
    pub rejected: Counter,
    /// Items that may not have been written; their batch failed with a 503.
    pub unavailable: Counter,
}

/// Writes denied by the permissions of the user or token, by reason.
#[derive(Debug, Default)]
pub struct DeniedWriteCounters {
    /// The account's role does not allow the write.
    pub role: Counter,
    /// The account may not write to the application.
    pub application: Counter,
    /// One of the instance's VIPs is the name of an application that the account may not write to.
    pub vip: Counter,
    /// An application or VIP violation that was allowed because the auth file is in log-only mode.
    pub log_only: Counter,
}

/// Cache hits and misses, by page.
#[derive(Debug, Default)]
pub struct PageCacheMetrics {
    pub apps: CacheCounters,
    pub delta: CacheCounters,
    pub app: CacheCounters,
}

/// Delta long polls, by outcome.
#[derive(Debug, Default)]
pub struct LongPollMetrics {
    /// Long polls currently waiting.
    pub held: Gauge,
    /// Responded without waiting, because the client was behind or unknown.
    pub immediate: Counter,
    pub change: Counter,
    pub timeout: Counter,
    /// Released because the node is shutting down or lost contact with the leader.
    pub released: Counter,
    /// Not held, because the limit on concurrent long polls was reached.
    pub rejected: Counter,
}

/// Metrics for `/api/watch` subscribers.
#[derive(Debug, Default)]
pub struct WatchMetrics {
    /// Open streams and waiting long polls.
    pub watchers: Gauge,
    /// Events sent to watchers.
    pub events: Counter,
    /// Number of times a watcher had to resync.
    pub resets: Counter,
}

#[derive(Debug, Default)]
pub struct CacheCounters {
    hits: Counter,
    misses: Counter,
}

/// Delivery counters for one webhook.
#[derive(Debug, Clone, Default)]
pub struct WebhookCounts {
    /// Events delivered.
    pub events: Counter,
    /// Failed requests, which are retried.
    pub failures: Counter,
    /// Events dropped because they were not delivered in time.
    pub missed: Counter,
}

/// Increments a gauge on creation and decrements it on drop.
#[derive(Debug)]
pub struct GaugeGuard(Gauge);

impl Metrics {
    pub fn with_traces(traces: Traces) -> Self {
        Self { traces, ..Self::default() }
    }

    /// Returns the round-trip histogram for `peer`, creating it on first use.
    pub fn round_trip_seconds(&self, peer: u64) -> Histogram {
        let mut peers = lock(&self.round_trip_seconds);
        peers.entry(peer).or_insert_with(Histogram::for_durations).clone()
    }

    /// Returns the counters for the webhook with this server name, creating them on first use.
    pub fn webhook(&self, name: &str) -> WebhookCounts {
        let mut webhooks = lock(&self.webhooks);
        webhooks.entry(name.to_owned()).or_default().clone()
    }

    pub(super) fn webhooks(&self) -> BTreeMap<String, WebhookCounts> {
        lock(&self.webhooks).clone()
    }

    /// Returns the counter of panics and restarts for a node component.
    pub fn component_panics(&self, component: &'static str) -> Counter {
        let mut components = lock(&self.component_panics);
        components.entry(component).or_default().clone()
    }

    pub(super) fn panics_by_component(&self) -> BTreeMap<&'static str, Counter> {
        lock(&self.component_panics).clone()
    }

    pub(super) fn round_trips(&self) -> BTreeMap<u64, Histogram> {
        lock(&self.round_trip_seconds).clone()
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self {
            leader_changes: Counter::default(),
            proposals: ProposalMetrics::default(),
            applied: AppliedCommands::default(),
            replicated: ReplicatedItems::default(),
            denied_writes: DeniedWriteCounters::default(),
            pages: PageCacheMetrics::default(),
            http: HttpMetrics::default(),
            long_polls: LongPollMetrics::default(),
            dns: DnsQueryCounters::default(),
            watch: WatchMetrics::default(),
            xds: Arc::default(),
            traces: Traces::default(),
            log_sync_seconds: Histogram::for_durations(),
            certificates: CertificateExpiries::default(),
            warnings: Warnings::default(),
            round_trip_seconds: Mutex::default(),
            webhooks: Mutex::default(),
            component_panics: Mutex::default(),
        }
    }
}

impl Default for ProposalMetrics {
    fn default() -> Self {
        Self {
            pending: Gauge::default(),
            failed: FailedProposals::default(),
            batch_commands: Histogram::for_sizes(),
            commit_seconds: Histogram::for_durations(),
            forward_seconds: Histogram::for_durations(),
        }
    }
}

impl CacheCounters {
    /// Records a cache hit or miss.
    pub fn record(&self, was_cached: bool) {
        if was_cached {
            self.hits.inc()
        } else {
            self.misses.inc()
        };
    }

    pub(super) fn hits(&self) -> &Counter {
        &self.hits
    }

    pub(super) fn misses(&self) -> &Counter {
        &self.misses
    }
}

impl GaugeGuard {
    pub fn new(gauge: &Gauge) -> Self {
        gauge.inc();
        Self(gauge.clone())
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gauge_tracks_live_guards() {
        let gauge = Gauge::default();
        let (one, two) = (GaugeGuard::new(&gauge), GaugeGuard::new(&gauge));
        assert_eq!(gauge.get(), 2);
        drop((one, two));
        assert_eq!(gauge.get(), 0);
    }

    #[test]
    fn round_trip_histogram_is_shared_per_peer() {
        let metrics = Metrics::default();
        metrics.round_trip_seconds(2).observe(std::time::Duration::from_millis(1));
        metrics.round_trip_seconds(2).observe(std::time::Duration::from_millis(1));
        metrics.round_trip_seconds(3).observe(std::time::Duration::from_millis(1));
        let counts: Vec<u64> = metrics.round_trips().values().map(Histogram::count).collect();
        assert_eq!(counts, [2, 1]);
    }
}
