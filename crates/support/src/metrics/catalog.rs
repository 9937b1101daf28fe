//! Encodes all metrics as text. This is the only place that defines metric names and help texts.

use std::collections::BTreeMap;
use std::fmt;

use prometheus_client::encoding::text::encode as encode_text;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Metric, Registry};

use super::certificates::CertificateExpiries;
use super::counters::{
    AppliedCommands, DeniedWriteCounters, LongPollMetrics, Metrics, PageCacheMetrics, ProposalMetrics,
    ReplicatedItems, WatchMetrics, WebhookCounts,
};
use super::dns::DnsQueryCounters;
use super::gauges::{EurekaPeerGauges, Gauges, SelfPreservationScope};
use super::http::HttpMetrics;
use super::labeled::LabeledFamily;
use super::process::ProcessStats;
use super::text_format::{ExpositionFormat, to_prometheus};
use super::xds::{XdsMetrics, XdsNackCounters};
use crate::trace::{SpanCounts, Traces};

const PREFIX: &str = "rs_registry";

/// Encodes all metrics in the given exposition format. Only fails if writing to a `String` does.
pub fn encode(
    metrics: &Metrics,
    gauges: &Gauges,
    exposition: ExpositionFormat,
) -> Result<String, fmt::Error> {
    let mut all = Registry::default();
    let prefixed = all.sub_registry_with_prefix(PREFIX);
    prefixed.register("build", "Build information", Info::new([("version", gauges.version)]));
    consensus(prefixed, metrics, gauges);
    proposals(prefixed, &metrics.proposals);
    disk(prefixed, metrics, gauges);
    registry(prefixed, &metrics.applied, gauges);
    self_preservation(prefixed, &gauges.self_preservation);
    replicated(prefixed, &metrics.replicated);
    denied_writes(prefixed, &metrics.denied_writes);
    eureka_peers(prefixed, &gauges.eureka_peers);
    pages(prefixed, &metrics.pages);
    http(prefixed, &metrics.http, gauges.max_connections);
    long_polls(prefixed, &metrics.long_polls);
    dns(prefixed, &metrics.dns);
    watch(prefixed, &metrics.watch);
    webhooks(prefixed, &metrics.webhooks());
    xds(prefixed, &metrics.xds);
    traces(prefixed, &metrics.traces);
    let help = "Number of times a component of this node panicked and was restarted";
    prefixed.register("part_panics", help, LabeledFamily::by("part", metrics.panics_by_component()));
    certificates(prefixed, &metrics.certificates);
    if let Some(process) = gauges.process {
        process_metrics(&mut all, process);
    }
    let mut text = String::new();
    encode_text(&mut text, &all)?;
    Ok(match exposition {
        ExpositionFormat::OpenMetrics => text,
        ExpositionFormat::Prometheus => to_prometheus(&text),
    })
}

fn consensus(to: &mut Registry, metrics: &Metrics, gauges: &Gauges) {
    flag(to, "ready", "1 if this node is ready, as reported by /readyz", gauges.is_ready);
    flag(to, "has_leader", "1 if this node is in contact with a leader", gauges.has_leader);
    flag(to, "is_leader", "1 if this node is the leader", gauges.is_leader);
    let help = "Seconds since this node last heard from the leader or, on the leader, from a quorum";
    gauge(to, "last_contact_seconds", help, gauges.last_contact_seconds);
    gauge(to, "term", "Current Raft term", gauges.term);
    gauge(to, "format", "Data format version that the cluster writes", u64::from(gauges.format));
    let help = "Leader changes seen by this node, including re-elections of the same leader";
    to.register("leader_changes", help, metrics.leader_changes.clone());
    let help = "Highest log index known to be committed";
    gauge(to, "committed_index", help, gauges.committed_index);
    gauge(to, "applied_index", "Highest log index applied on this node", gauges.applied_index);
    gauge(to, "snapshot_index", "Last log index included in this node's snapshot", gauges.snapshot_index);
    let help = "Log index of the last state consistency check against a peer";
    gauge(to, "state_compared_index", help, gauges.state_compared_index);
    let help = "Peers whose state diverges from this node's at the same log index; must be 0";
    gauge(to, "state_deviations", help, gauges.diverged_peers as u64);
    let help = "Raft heartbeat round-trip time, by peer; reported by the leader only";
    to.register("peer_round_trip_seconds", help, LabeledFamily::by("peer", metrics.round_trips()));
}

fn proposals(to: &mut Registry, proposals: &ProposalMetrics) {
    let ProposalMetrics { pending, failed, batch_commands, commit_seconds, forward_seconds } = proposals;
    let help = "Pending proposals, including batches forwarded to this node";
    to.register("proposals_pending", help, pending.clone());
    let failed = [
        ("overloaded", &failed.overloaded),
        ("not_leader", &failed.not_leader),
        ("no_quorum", &failed.no_quorum),
        ("unknown", &failed.unknown),
        ("stopped", &failed.stopped),
        ("too_new", &failed.too_new),
        ("client_gone", &failed.client_gone),
    ];
    let help = "Failed proposals, including batches forwarded to this node, by reason";
    to.register("proposals_failed", help, counters("reason", failed));
    let help = "Commands per batch appended to the log (leader) or forwarded to the leader (follower)";
    to.register("batch_commands", help, batch_commands.clone());
    let help = "Latency from proposing a batch on the leader until it is committed and applied";
    to.register("commit_seconds", help, commit_seconds.clone());
    let help = "Latency from forwarding a batch to the leader until it is applied on this follower";
    to.register("forward_seconds", help, forward_seconds.clone());
}

fn disk(to: &mut Registry, metrics: &Metrics, gauges: &Gauges) {
    let help = "Latency of Raft log writes, including fdatasync";
    to.register("log_sync_seconds", help, metrics.log_sync_seconds.clone());
    let failed = gauges.disk_failed.iter().map(|(part, failed)| (part, ConstGauge::new(u64::from(*failed))));
    let help = "1 if writes to this part of the data directory are failing; a node that cannot write its log \
     is unavailable";
    to.register("disk_failed", help, LabeledFamily::by("part", failed));
}

fn registry(to: &mut Registry, applied: &AppliedCommands, gauges: &Gauges) {
    let by_status = gauges.instances.iter().map(|(status, count)| (status, ConstGauge::new(*count)));
    to.register("instances", "Registered instances, by status", LabeledFamily::by("status", by_status));
    gauge(to, "delta_entries", "Changes in the delta", gauges.delta_entries as u64);
    let alerts = gauges.alerts.iter().map(|(labels, count)| (labels.clone(), ConstGauge::new(*count as u64)));
    to.register(
        "alerts",
        "Alerts that are firing and not silenced",
        LabeledFamily::by_all(["kind", "severity", "application"], alerts),
    );
    let actionable = gauges
        .alerts
        .iter()
        .filter(|([_, severity, _], _)| severity != "info")
        .map(|(_, count)| *count as u64);
    gauge(to, "troubles", "Warning and critical alerts that are not silenced", actionable.sum::<u64>());
    gauge(to, "readers", "Clients that fetch the registry from this node", gauges.readers as u64);
    let AppliedCommands { renewals, registrations, cancellations, expirations } = applied;
    to.register("renewals", "Lease renewals applied on this node", renewals.clone());
    to.register("registrations", "Registrations applied on this node", registrations.clone());
    to.register("cancellations", "Deregistrations applied on this node", cancellations.clone());
    to.register("expirations", "Lease expirations applied on this node", expirations.clone());
}

fn self_preservation(to: &mut Registry, active: &[SelfPreservationScope]) {
    let mut by_scope = |name: &str, help: &str, value: fn(&SelfPreservationScope) -> u64| {
        // Always export the cluster-wide series, so that alerts can distinguish 0 from an absent metric.
        let cluster = active.iter().find(|it| it.application.is_none()).map_or(0, value);
        let applications =
            active.iter().filter_map(|it| Some((it.application.as_deref()?, ConstGauge::new(value(it)))));
        let scopes = std::iter::once(("", ConstGauge::new(cluster))).chain(applications);
        to.register(name, help, LabeledFamily::by("application", scopes));
    };
    by_scope("self_preservation_in_force", "1 if self-preservation is active in this scope", |_| 1);
    by_scope("self_preservation_silent", "Leases that are overdue or about to expire", |it| {
        it.overdue.into()
    });
    by_scope("self_preservation_held", "Leases held past expiry by self-preservation", |it| it.held as u64);
}

fn replicated(to: &mut Registry, replicated: &ReplicatedItems) {
    let results = [
        ("done", &replicated.done),
        ("not_found", &replicated.not_found),
        ("conflict", &replicated.conflict),
        ("refused", &replicated.rejected),
        ("unavailable", &replicated.unavailable),
    ];
    let help = "Replication batch items received from Eureka servers and imports, by result";
    to.register("replicated_items", help, counters("result", results));
}

fn denied_writes(to: &mut Registry, rejected: &DeniedWriteCounters) {
    let DeniedWriteCounters { role, application, vip, log_only } = rejected;
    let reasons = [("role", role), ("application", application), ("vip", vip), ("only_logged", log_only)];
    let help = "Writes denied by the permissions of the user or token, by reason";
    to.register("refused_writes", help, counters("reason", reasons));
}

fn eureka_peers(to: &mut Registry, peers: &[EurekaPeerGauges]) {
    let bool_gauge = |flag: bool| ConstGauge::new(u64::from(flag));
    let replicating = peers.iter().map(|peer| (&peer.url, bool_gauge(peer.is_replicating)));
    let help = "1 if this node replicates to this Eureka server; only the leader does";
    to.register("eureka_peer_told_from_here", help, LabeledFamily::by("url", replicating));
    let reachable = peers.iter().filter_map(|peer| Some((&peer.url, bool_gauge(peer.is_reachable?))));
    let help = "1 if this Eureka server accepted the last batch; reported by the replicating node only";
    to.register("eureka_peer_reachable", help, LabeledFamily::by("url", reachable));
    let queue = peers.iter().map(|peer| (&peer.url, ConstGauge::new(peer.queue as u64)));
    let help = "Instances with changes not yet replicated to this Eureka server";
    to.register("eureka_peer_queue", help, LabeledFamily::by("url", queue));
    let lag = peers.iter().map(|peer| (&peer.url, ConstGauge::new(peer.lag_seconds)));
    let help = "Age of the oldest change not yet replicated to this Eureka server";
    to.register("eureka_peer_lag_seconds", help, LabeledFamily::by("url", lag));
    let mut register_counter = |name: &str, help: &str, value: fn(&EurekaPeerGauges) -> u64| {
        let counts = peers.iter().map(|peer| (&peer.url, ConstCounter::new(value(peer))));
        to.register(name, help, LabeledFamily::by("url", counts));
    };
    register_counter("eureka_peer_batches", "Batches that this Eureka server responded to", |peer| {
        peer.batches
    });
    register_counter("eureka_peer_items", "Changes and renewals sent to this Eureka server", |peer| {
        peer.items
    });
    register_counter("eureka_peer_refused", "Items rejected by this Eureka server", |peer| peer.rejected);
    register_counter("eureka_peer_failed", "Batches that failed and will be retried", |peer| peer.failed);
    let help = "Instances for which this Eureka server had a newer state";
    register_counter("eureka_peer_adopted", help, |peer| peer.adopted);
}

fn pages(to: &mut Registry, pages: &PageCacheMetrics) {
    let all = [("apps", &pages.apps), ("delta", &pages.delta), ("app", &pages.app)];
    let help = "Response cache hits, by page";
    to.register("page_cache_hits", help, counters("page", all.map(|(page, reads)| (page, reads.hits()))));
    let help = "Response cache misses, by page";
    to.register("page_cache_misses", help, counters("page", all.map(|(page, reads)| (page, reads.misses()))));
}

fn http(to: &mut Registry, http: &HttpMetrics, max_connections: usize) {
    let requests = http.requests().into_iter();
    let requests = requests.map(|(route, status, count)| (route, status, ConstCounter::new(count)));
    let help = "HTTP requests served, by route and status";
    to.register("http_requests", help, LabeledFamily::by_two(["route", "status"], requests));
    let help = "Latency from request headers to response headers, by route";
    to.register("http_request_seconds", help, LabeledFamily::by("route", http.seconds()));
    to.register("http_connections", "Open HTTP connections", http.connections.clone());
    let help = "Maximum number of concurrent HTTP connections";
    gauge(to, "http_connections_max", help, max_connections as u64);
}

fn long_polls(to: &mut Registry, long_polls: &LongPollMetrics) {
    let LongPollMetrics { held, immediate, change, timeout, released, rejected } = long_polls;
    to.register("held_requests", "Delta long polls currently waiting for a change", held.clone());
    let outcomes = [
        ("at_once", immediate),
        ("change", change),
        ("time_out", timeout),
        ("released", released),
        ("refused", rejected),
    ];
    let help = "Completed delta long polls, by outcome";
    to.register("holds", help, counters("end", outcomes));
}

fn dns(to: &mut Registry, queries: &DnsQueryCounters) {
    let help = "DNS queries, by record type and result";
    to.register(
        "dns_questions",
        help,
        LabeledFamily::by_two(["type", "result"], queries.by_type_and_result()),
    );
}

fn watch(to: &mut Registry, watch: &WatchMetrics) {
    let WatchMetrics { watchers, events, resets } = watch;
    to.register("watchers", "Clients currently subscribed to /api/watch", watchers.clone());
    to.register("watch_events", "Events sent to watchers", events.clone());
    to.register("watch_resets", "Number of times a watcher had to resync", resets.clone());
}

fn webhooks(to: &mut Registry, webhooks: &BTreeMap<String, WebhookCounts>) {
    let mut register_counter = |name: &str, help: &str, count: fn(&WebhookCounts) -> &Counter| {
        let counts = webhooks.iter().map(|(name, counts)| (name, count(counts).clone()));
        to.register(name, help, LabeledFamily::by("url", counts));
    };
    register_counter("webhook_events", "Events delivered to this webhook", |counts| &counts.events);
    register_counter("webhook_failures", "Failed requests to this webhook", |counts| &counts.failures);
    register_counter("webhook_missed", "Events dropped because they were not delivered in time", |counts| {
        &counts.missed
    });
}

fn xds(to: &mut Registry, xds: &XdsMetrics) {
    let XdsMetrics { delay, streams, rejected, without_address, without_port, replaced } = xds;
    to.register("xds_streams", "Open xDS streams from gRPC clients and Envoy proxies", streams.clone());
    let help = "Latency from applying a change until it is pushed to an xDS client";
    to.register("xds_delay_seconds", help, delay.clone());
    let XdsNackCounters { clusters, endpoints, listeners, others } = rejected;
    let rejected =
        [("clusters", clusters), ("endpoints", endpoints), ("listeners", listeners), ("others", others)];
    let help = "Responses rejected (NACKed) by xDS clients, by resource type";
    to.register("xds_refused", help, counters("resources", rejected));
    let reasons = [("no_address", without_address), ("no_port", without_port), ("replaced", replaced)];
    let help = "Instances omitted when xDS endpoints were rebuilt, by reason";
    to.register("xds_left_out", help, counters("reason", reasons));
}

fn traces(to: &mut Registry, traces: &Traces) {
    let SpanCounts { sent, dropped } = traces.span_counts();
    let spans =
        [("sent", sent), ("dropped", dropped)].map(|(outcome, count)| (outcome, ConstCounter::new(count)));
    let help = "Trace spans sent to the collector or dropped, by outcome";
    to.register("trace_spans", help, LabeledFamily::by("outcome", spans));
}

/// These metrics are absent when TLS is disabled.
fn certificates(to: &mut Registry, certificates: &CertificateExpiries) {
    let expiries = certificates.expiries();
    if !expiries.is_empty() {
        let expiries =
            expiries.into_iter().map(|(purpose, expiry)| (purpose, ConstGauge::new(expiry.expires_at)));
        let help = "Certificate expiry time in seconds since the Unix epoch, by purpose";
        to.register("certificate_end_time_seconds", help, LabeledFamily::by("purpose", expiries));
    }
}

fn process_metrics(to: &mut Registry, process: ProcessStats) {
    gauge(to, "process_resident_memory_bytes", "Resident memory size in bytes", process.resident_bytes);
    let help = "Total user and system CPU time spent in seconds";
    to.register("process_cpu_seconds", help, ConstCounter::new(process.cpu_seconds));
    gauge(to, "process_open_fds", "Number of open file descriptors", process.open_fds);
    if let Some(max) = process.max_fds {
        gauge(to, "process_max_fds", "Maximum number of open file descriptors", max);
    }
    let help = "Start time of the process in seconds since the Unix epoch";
    gauge(to, "process_start_time_seconds", help, process.started_at);
}

fn gauge<N>(to: &mut Registry, name: &str, help: &str, value: N)
where
    ConstGauge<N>: Metric,
{
    to.register(name, help, ConstGauge::new(value));
}

fn flag(to: &mut Registry, name: &str, help: &str, value: bool) {
    gauge(to, name, help, u64::from(value));
}

fn counters<'a>(
    label: &'static str,
    series: impl IntoIterator<Item = (&'static str, &'a Counter)>,
) -> LabeledFamily<Counter> {
    LabeledFamily::by(label, series.into_iter().map(|(value, counter)| (value, counter.clone())))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::certificates::CertificateExpiry;
    use super::super::http::RouteLabel;
    use super::*;

    #[track_caller]
    fn assert_has(text: &str, lines: &[&str]) {
        for line in lines {
            assert!(text.lines().any(|found| found == *line), "{line} in:\n{text}");
        }
    }

    #[test]
    fn encodes_gauges_with_expected_names() {
        let held = |application: Option<&str>, overdue, held| SelfPreservationScope {
            application: application.map(str::to_owned),
            overdue,
            held,
        };
        let gauges = Gauges {
            version: "1.2.3",
            has_leader: true,
            term: 7,
            last_contact_seconds: 0.25,
            instances: vec![("DOWN", 0), ("UP", 40)],
            disk_failed: vec![("log", true), ("state", false)],
            self_preservation: vec![held(None, 30, 20), held(Some("OR\"DERS"), 3, 2)],
            eureka_peers: vec![
                EurekaPeerGauges {
                    url: "http://e1/eureka".to_owned(),
                    is_replicating: true,
                    is_reachable: Some(false),
                    queue: 7,
                    lag_seconds: 1.5,
                    failed: 3,
                    ..EurekaPeerGauges::default()
                },
                EurekaPeerGauges { url: "http://e2/eureka".to_owned(), ..EurekaPeerGauges::default() },
            ],
            max_connections: 9,
            process: Some(ProcessStats { resident_bytes: 5, cpu_seconds: 1.5, ..ProcessStats::default() }),
            ..Gauges::default()
        };
        let lines = [
            "rs_registry_build_info{version=\"1.2.3\"} 1",
            "rs_registry_ready 0",
            "rs_registry_has_leader 1",
            "rs_registry_is_leader 0",
            "rs_registry_last_contact_seconds 0.25",
            "rs_registry_term 7",
            "rs_registry_instances{status=\"DOWN\"} 0",
            "rs_registry_instances{status=\"UP\"} 40",
            "rs_registry_disk_failed{part=\"log\"} 1",
            "rs_registry_disk_failed{part=\"state\"} 0",
            "rs_registry_self_preservation_in_force{application=\"\"} 1",
            "rs_registry_self_preservation_held{application=\"\"} 20",
            "rs_registry_self_preservation_silent{application=\"OR\\\"DERS\"} 3",
            "rs_registry_eureka_peer_told_from_here{url=\"http://e1/eureka\"} 1",
            "rs_registry_eureka_peer_told_from_here{url=\"http://e2/eureka\"} 0",
            "rs_registry_eureka_peer_reachable{url=\"http://e1/eureka\"} 0",
            "rs_registry_eureka_peer_queue{url=\"http://e1/eureka\"} 7",
            "rs_registry_eureka_peer_lag_seconds{url=\"http://e1/eureka\"} 1.5",
            "rs_registry_eureka_peer_failed_total{url=\"http://e1/eureka\"} 3",
            "rs_registry_http_connections_max 9",
            "process_resident_memory_bytes 5",
            "process_cpu_seconds_total 1.5",
            "# EOF",
        ];
        let text = encode(&Metrics::default(), &gauges, ExpositionFormat::OpenMetrics).unwrap();
        assert_has(&text, &lines);
        let unknown = "rs_registry_eureka_peer_reachable{url=\"http://e2/eureka\"}";
        assert!(!text.contains(unknown), "{text}");
    }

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
        ];
        assert_has(&encode(&metrics, &Gauges::default(), ExpositionFormat::OpenMetrics).unwrap(), &lines);
    }

    #[test]
    fn self_preservation_is_exported_when_inactive() {
        let text = encode(&Metrics::default(), &Gauges::default(), ExpositionFormat::Prometheus).unwrap();
        assert_has(&text, &["rs_registry_self_preservation_in_force{application=\"\"} 0"]);
    }
}
