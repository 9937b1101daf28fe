//! Counters and histograms that the node updates at runtime. See [`metric_group`] for the syntax.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

use super::declare::{counter_family, metric_group};
use super::{CertificateExpiries, DnsQueryCounters, Histogram, HttpMetrics, LabeledFamily, Scrape, Warnings};
use crate::runtime::lock;
use crate::trace::{SpanCounts, Traces};

metric_group! {
    pub struct Metrics {
        /// Leader changes seen by this node, including the first leader after startup and re-elections
        pub leader_changes: Counter as "leader_changes",
        /// Latency of Raft log writes, including queueing and fdatasync
        pub log_sync_seconds: Histogram as "log_sync_seconds",
        /// Replication items received from Eureka servers and imports, by `result`: `done`, `not_found` (the sender
        /// resends the instance), `conflict` (ours is newer), `refused` (invalid) or `unavailable` (timed out)
        pub replicated: ReplicatedItems as "replicated_items",
        /// Writes denied for lack of permission, by `reason`: `role`, `application`, `vip`, or `only_logged` in
        /// log-only mode
        pub denied_writes: DeniedWriteCounters as "refused_writes",
        /// Requests that authenticated with a user's previous password
        pub previous_password_uses: Counter as "previous_password_uses",
        /// Writes rejected because they would exceed max_registry_bytes
        pub quota_rejections: Counter as "quota_rejections",
        pub dns: DnsQueryCounters,
        pub proposals: ProposalMetrics,
        pub applied: AppliedCommands,
        pub pages: PageCacheMetrics,
        pub http: HttpMetrics,
        pub overload: OverloadMetrics,
        pub long_polls: LongPollMetrics,
        pub watch: WatchMetrics,
        pub probes: ProbeMetrics,
        pub xds: Arc<XdsMetrics>,
        pub traces: Traces,
        /// The node's own certificates and the CA that it trusts for peers.
        pub certificates: CertificateExpiries,
        pub warnings: Warnings,
        round_trip_seconds: Mutex<BTreeMap<u64, Histogram>>,
        webhooks: Mutex<BTreeMap<String, WebhookCounts>>,
        component_panics: Mutex<BTreeMap<&'static str, Counter>>,
    }
}

metric_group! {
    pub struct ProposalMetrics {
        /// Writes in flight; a batch that was forwarded to this node counts as one
        pub pending: Gauge as "proposals_pending",
        /// Failed writes, by `reason`: `no_quorum` (not written), `unknown` (timed out and may commit), `overloaded`,
        /// `too_new` (a member needs an upgrade), `stopped` (this node needs a restart), `client_gone` (dropped after
        /// a disconnect) or `not_leader` (retried internally)
        pub failed: FailedProposals as "proposals_failed",
        /// Commands per batch appended to the log (leader) or forwarded to the leader (follower)
        pub batch_commands: Histogram as "batch_commands" = Histogram::for_sizes(),
        /// Latency from proposing a batch on the leader until it is committed and applied
        pub commit_seconds: Histogram as "commit_seconds",
        /// Latency from forwarding a batch to the leader until it is applied on this follower
        pub forward_seconds: Histogram as "forward_seconds",
    }
}

metric_group! {
    pub struct OverloadMetrics {
        /// TLS handshakes and large responses that are waiting for CPU time
        pub queued: Gauge as "overload_queued",
        /// Work that this node rejected under overload, by `kind`: `fetch`, `handshake` or `renewal`. Each overflow
        /// of the accept queue counts as one handshake
        pub shed: ShedWork as "overload_shed",
    }
}

counter_family! {
    pub struct ShedWork by "kind" {
        fetch = "fetch",
        handshake = "handshake",
        renewal = "renewal",
    }
}

counter_family! {
    pub struct FailedProposals by "reason" {
        overloaded = "overloaded",
        not_leader = "not_leader",
        no_quorum = "no_quorum",
        unknown = "unknown",
        stopped = "stopped",
        too_new = "too_new",
        client_gone = "client_gone",
    }
}

metric_group! {
    /// Commands that took effect. Every node counts them as it applies them.
    pub struct AppliedCommands {
        /// Lease renewals applied on this node
        pub renewals: Counter as "renewals",
        /// Registrations applied on this node, including repeats
        pub registrations: Counter as "registrations",
        /// Deregistrations applied on this node
        pub cancellations: Counter as "cancellations",
        /// Lease expirations applied on this node
        pub expirations: Counter as "expirations",
    }
}

counter_family! {
    pub struct ReplicatedItems by "result" {
        done = "done",
        not_found = "not_found",
        conflict = "conflict",
        /// Malformed items.
        rejected = "refused",
        /// Items that may not have been written; their batch failed with a 503.
        unavailable = "unavailable",
    }
}

counter_family! {
    pub struct DeniedWriteCounters by "reason" {
        /// The account's role does not allow the write.
        role = "role",
        /// The account may not write to the application.
        application = "application",
        /// One of the instance's VIPs is the name of an application that the account may not write to.
        vip = "vip",
        /// An application or VIP violation that was allowed because the auth file is in log-only mode.
        log_only = "only_logged",
    }
}

metric_group! {
    pub struct LongPollMetrics {
        /// Delta long polls currently waiting for a change
        pub held: Gauge as "held_requests",
        /// Completed delta long polls, by `end`: `at_once`, `change`, `time_out`, `released` (shutdown or partition)
        /// or `refused` (over the limit)
        pub completed: LongPollOutcomes as "holds",
    }
}

counter_family! {
    pub struct LongPollOutcomes by "end" {
        /// Responded without waiting, because the client was behind or unknown.
        immediate = "at_once",
        change = "change",
        timeout = "time_out",
        /// Released because the node is shutting down or lost contact with the leader.
        released = "released",
        /// Not held, because the limit on concurrent long polls was reached.
        rejected = "refused",
    }
}

metric_group! {
    pub struct WatchMetrics {
        /// Clients currently subscribed to /api/watch
        pub watchers: Gauge as "watchers",
        /// Events sent to watchers
        pub events: Counter as "watch_events",
        /// Number of times a watcher had to resync
        pub resets: Counter as "watch_resets",
    }
}

metric_group! {
    pub struct ProbeMetrics {
        /// Probes from this node, by `result`: `accepted`, `refused`, `timed_out` or `local_error`
        pub results: ProbeResults as "probes",
        /// Marks that this node set as the leader, because instances failed its probes
        pub marks: Counter as "probe_marks",
        /// UP instances that have accepted a probe of this node, so that it can detect their crash
        pub with_baseline: Gauge as "probe_instances_with_baseline",
        /// UP instances that this node probes, but that have not accepted yet
        pub without_baseline: Gauge as "probe_instances_without_baseline",
        /// UP instances outside lanes that this node does not probe; 0 with probes off
        pub excluded: Gauge as "probe_instances_excluded",
    }
}

counter_family! {
    pub struct ProbeResults by "result" {
        accepted = "accepted",
        refused = "refused",
        timed_out = "timed_out",
        local_error = "local_error",
    }
}

metric_group! {
    pub struct XdsMetrics {
        /// Open xDS streams from gRPC clients and Envoy proxies
        pub streams: Gauge as "xds_streams",
        /// Latency from applying a change until it is pushed to an xDS client, including up to 20 ms of batching
        pub delay: Histogram as "xds_delay_seconds",
        /// Responses that xDS clients rejected (NACKed), by `resources`: `clusters`, `endpoints`, `listeners` or
        /// `others`
        pub rejected: XdsNackCounters as "xds_refused",
        /// Instances omitted from xDS endpoints, by `reason`: `no_address`, `no_port` or `replaced` (merged with
        /// another)
        pub omitted: XdsOmittedInstances as "xds_left_out",
    }
}

counter_family! {
    pub struct XdsNackCounters by "resources" {
        clusters = "clusters",
        endpoints = "endpoints",
        listeners = "listeners",
        others = "others",
    }
}

counter_family! {
    pub struct XdsOmittedInstances by "reason" {
        /// The instance registered a host name instead of an IP address.
        without_address = "no_address",
        without_port = "no_port",
        /// A newer instance has the same address and port.
        replaced = "replaced",
    }
}

impl Metrics {
    pub fn with_traces(traces: Traces) -> Self {
        Self { traces, ..Self::default() }
    }

    /// Returns the round-trip histogram for `peer`, creating it on first use.
    pub fn round_trip_seconds(&self, peer: u64) -> Histogram {
        lock(&self.round_trip_seconds).entry(peer).or_default().clone()
    }

    /// Returns the counters for the webhook with this server name, creating them on first use.
    pub fn webhook(&self, name: &str) -> WebhookCounts {
        lock(&self.webhooks).entry(name.to_owned()).or_default().clone()
    }

    /// Returns the counter of panics and restarts for a node component.
    pub fn component_panics(&self, component: &'static str) -> Counter {
        lock(&self.component_panics).entry(component).or_default().clone()
    }

    /// Starts a scrape with all counters and histograms.
    pub fn scrape(&self) -> Scrape {
        let mut to = Scrape::default();
        self.register(&mut to);
        self.proposals.register(&mut to);
        self.applied.register(&mut to);
        self.pages.register(&mut to);
        self.http.register(&mut to);
        self.overload.register(&mut to);
        self.long_polls.register(&mut to);
        self.dns.register(&mut to);
        self.watch.register(&mut to);
        self.probes.register(&mut to);
        self.xds.register(&mut to);
        self.certificates.register(&mut to);
        WebhookCounts::register(&lock(&self.webhooks), &mut to);

        let help = "Round-trip time of Raft heartbeats, by `peer`. Only an idle leader sends heartbeats";
        let round_trips = lock(&self.round_trip_seconds).clone();
        to.register("peer_round_trip_seconds", help, LabeledFamily::by("peer", round_trips));
        let help = "Restarts of an optional component after a panic, by `part`";
        to.register("part_panics", help, LabeledFamily::by("part", lock(&self.component_panics).clone()));
        let SpanCounts { sent, dropped } = self.traces.span_counts();
        let help = "Trace spans, by `outcome`: `sent` or `dropped`";
        to.counters("trace_spans", help, "outcome", [("sent", sent), ("dropped", dropped)]);
        to
    }
}

#[derive(Debug, Default)]
pub struct PageCacheMetrics {
    pub apps: CacheCounters,
    pub delta: CacheCounters,
    pub app: CacheCounters,
}

impl PageCacheMetrics {
    fn register(&self, to: &mut Scrape) {
        let pages = [("apps", &self.apps), ("delta", &self.delta), ("app", &self.app)];
        let hits = pages.map(|(page, cache)| (page, cache.hits.get()));
        let help = "Reads served from an encoded response, by `page`: `apps`, `delta` or `app`";
        to.counters("page_cache_hits", help, "page", hits);
        let misses = pages.map(|(page, cache)| (page, cache.misses.get()));
        to.counters("page_cache_misses", "Reads that encoded a response, by `page`", "page", misses);
    }
}

#[derive(Debug, Default)]
pub struct CacheCounters {
    hits: Counter,
    misses: Counter,
}

impl CacheCounters {
    pub fn record(&self, was_cached: bool) {
        let counter = if was_cached { &self.hits } else { &self.misses };
        counter.inc();
    }
}

/// Delivery counters for one webhook.
#[derive(Debug, Clone, Default)]
pub struct WebhookCounts {
    pub events: Counter,
    pub failures: Counter,
    pub missed: Counter,
}

impl WebhookCounts {
    fn register(webhooks: &BTreeMap<String, Self>, to: &mut Scrape) {
        let mut counter = |name, help, count: fn(&Self) -> &Counter| {
            to.counters(name, help, "url", webhooks.iter().map(|(url, counts)| (url, count(counts).get())));
        };
        counter("webhook_events", "Events delivered to a webhook, by `url`", |counts| &counts.events);
        counter("webhook_failures", "Failed requests to a webhook, by `url`", |counts| &counts.failures);
        let help = "Events that a webhook missed, and gaps in the event history, by `url`";
        counter("webhook_missed", help, |counts| &counts.missed);
    }
}

/// Increments a gauge on creation and decrements it on drop.
#[derive(Debug)]
pub struct GaugeGuard(Gauge);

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
    use std::time::Duration;

    use super::*;
    use crate::metrics::{CertificateExpiry, ExpositionFormat, ProcessStats, RouteLabel};

    #[test]
    fn encodes_counters_with_expected_names() {
        let metrics = Metrics::default();
        metrics.leader_changes.inc();
        metrics.proposals.pending.inc();
        metrics.proposals.failed.no_quorum.inc();
        metrics.proposals.batch_commands.observe_size(3);
        metrics.applied.renewals.inc_by(5);
        metrics.replicated.conflict.inc();
        metrics.denied_writes.vip.inc();
        metrics.pages.delta.record(true);
        metrics.pages.app.record(false);
        metrics.http.record(RouteLabel::Renew, 200, Duration::from_millis(2));
        metrics.round_trip_seconds(2).observe(Duration::from_millis(2));
        metrics
            .certificates
            .set("clients", Some(CertificateExpiry { expires_at: 7, file: "cert.pem".to_owned() }));
        let lines = [
            "rs_registry_leader_changes_total 1",
            "rs_registry_proposals_pending 1",
            "rs_registry_proposals_failed_total{reason=\"no_quorum\"} 1",
            "rs_registry_proposals_failed_total{reason=\"stopped\"} 0",
            "rs_registry_batch_commands_bucket{le=\"4.0\"} 1",
            "rs_registry_renewals_total 5",
            "rs_registry_replicated_items_total{result=\"conflict\"} 1",
            "rs_registry_replicated_items_total{result=\"done\"} 0",
            "rs_registry_refused_writes_total{reason=\"vip\"} 1",
            "rs_registry_page_cache_hits_total{page=\"delta\"} 1",
            "rs_registry_page_cache_misses_total{page=\"app\"} 1",
            "rs_registry_http_requests_total{route=\"renew\",status=\"200\"} 1",
            "rs_registry_http_request_seconds_bucket{le=\"0.0025\",route=\"renew\"} 1",
            "rs_registry_peer_round_trip_seconds_count{peer=\"2\"} 1",
            "rs_registry_certificate_end_time_seconds{purpose=\"clients\"} 7",
            "# HELP rs_registry_renewals Lease renewals applied on this node.",
            "process_resident_memory_bytes 5",
            "process_cpu_seconds_total 1.5",
            "# EOF",
        ];
        let mut scrape = metrics.scrape();
        ProcessStats { resident_bytes: 5, cpu_seconds: 1.5, ..ProcessStats::default() }.register(&mut scrape);
        let text = scrape.encode(ExpositionFormat::OpenMetrics).unwrap();
        for line in lines {
            assert!(text.lines().any(|found| found == line), "{line} in:\n{text}");
        }
    }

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
        metrics.round_trip_seconds(2).observe(Duration::from_millis(1));
        metrics.round_trip_seconds(2).observe(Duration::from_millis(1));
        metrics.round_trip_seconds(3).observe(Duration::from_millis(1));
        let counts: Vec<u64> = lock(&metrics.round_trip_seconds).values().map(Histogram::count).collect();
        assert_eq!(counts, [2, 1]);
    }
}
