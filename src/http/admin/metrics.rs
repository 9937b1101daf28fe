//! `GET /metrics`, and the gauges that are sampled at scrape time.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::info::Info;
use rs_registry_api::instances::HoldCause;
use rs_registry_core::registry::Status;
use rs_registry_support::logging;
use rs_registry_support::metrics::{ExpositionFormat, LabeledFamily, ProcessStats, Scrape, WarningKind};
use rs_registry_support::runtime::blocking;
use tokio::time::Instant;

use crate::alerting::holds::HoldEstimator;
use crate::http::admin::health_checks::not_ready_reason;
use crate::http::request;
use crate::http::response::{HttpResponse, empty, text};
use crate::http::state::AppState;
use crate::outgoing::eureka_peers::{PeerCounts, PeerStatus};
use crate::raft::Role;
use crate::storage::DiskPart;

/// Responds with OpenMetrics if the client explicitly accepts it, otherwise with the Prometheus text format.
pub(crate) async fn metrics(State(state): State<Arc<AppState>>, headers: HeaderMap) -> HttpResponse {
    let state = &*state;
    let accept = request::joined_header(&headers, &header::ACCEPT).unwrap_or_default().to_ascii_lowercase();
    let format = if accept.contains("application/openmetrics-text") {
        ExpositionFormat::OpenMetrics
    } else {
        ExpositionFormat::Prometheus
    };
    // The semaphore is never closed.
    let _permit = state.operators.scrapes.acquire().await;
    let process = blocking(ProcessStats::read).await.ok().flatten();
    let readers = state.readers.clone();
    let readers = blocking(move || readers.count(Instant::now())).await.unwrap_or_default();
    let monitor = state.health.clone();
    let firing = blocking(move || monitor.evaluate_in_background().metric_series()).await.unwrap_or_default();

    let mut to = state.metrics.scrape();
    to.register(
        "build",
        "Build information, in the label `version`",
        Info::new([("version", env!("CARGO_PKG_VERSION"))]),
    );
    let help = "Maximum number of concurrent HTTP connections";
    to.gauge("http_connections_max", help, state.config.max_connections as u64);
    to.gauge("readers", "Callers that cache the registry from this node", readers as u64);
    let help = "Log lines, including audit records, dropped because stderr was blocked or failing";
    to.counter("dropped_log_lines", help, logging::dropped_lines());
    consensus(&mut to, state);
    registry(&mut to, state);
    alerts(&mut to, firing);
    self_preservation(&mut to, &active_scopes(state));
    held_leases(&mut to, state);
    config_drift(&mut to, state);
    eureka_peers(&mut to, &state.outgoing.eureka_peers.statuses());
    if let Some(process) = process {
        process.register(&mut to);
    }
    match to.encode(format) {
        Ok(encoded) => text(StatusCode::OK, format.media_type(), encoded),
        Err(_) => empty(StatusCode::INTERNAL_SERVER_ERROR),
    }
}

fn consensus(to: &mut Scrape, state: &AppState) {
    let (consensus, status) = (&state.consensus, state.consensus.status());
    let help = "1 if this node is ready, as reported by /readyz";
    to.gauge("ready", help, u64::from(not_ready_reason(state).is_none()));
    let help = "1 if this node is in contact with a leader that reaches a quorum";
    to.gauge("has_leader", help, u64::from(consensus.knows_leader()));
    let help = "1 on the leader, including a partitioned one that has not heard of its successor";
    to.gauge("is_leader", help, u64::from(status.role == Role::Leader));
    let help = "Seconds since the leader last reached a quorum, as far as this node knows";
    to.gauge("last_contact_seconds", help, status.last_contact.as_secs_f64());
    to.gauge("term", "Current Raft term", status.term);
    let format = state.state_machine.format().number();
    to.gauge("format", "Storage format that the cluster writes", u64::from(format));
    to.gauge("committed_index", "Highest log index known to be committed", status.committed_index);
    to.gauge("applied_index", "Highest log index applied on this node", state.state_machine.last_applied());
    to.gauge("snapshot_index", "Last log index included in this node's snapshot", status.snapshot_index);
    let comparison = state.comparison.borrow().clone();
    let help = "Log index of the last state consistency check against a peer";
    to.gauge("state_compared_index", help, comparison.index);
    let help = "Peers whose state diverges from this node's at the same log index; must be 0";
    to.gauge("state_deviations", help, comparison.differing.len() as u64);
    let failed = DiskPart::ALL.map(|part| (part.as_str(), u64::from(consensus.disk_failure(part).is_some())));
    let help = "1 if the disk fails, by `part`: `log`, `state` or `snapshot` is unwritable, or `files` cannot be \
                opened. A node that cannot write its log is unavailable";
    to.gauges("disk_failed", help, "part", failed);
}

fn registry(to: &mut Scrape, state: &AppState) {
    let view = state.state_machine.view();
    let by_status = Status::ALL.map(|status| (status.as_str(), view.statuses().count(status)));
    to.gauges("instances", "Registered instances, by `status`", "status", by_status);
    to.gauge("quota_used_bytes", "Size of the registry as its quota counts it", view.usage().charged());
    to.gauge("quota_bytes", "Smallest `max_registry_bytes` in the cluster", state.quota.max_bytes());
    to.gauge("delta_entries", "Changes in the delta", view.delta_count() as u64);
    let help = "Uncommitted registrations and deregistrations that this node shows its callers";
    to.gauge("provisional_changes", help, state.provisional.active_entries() as u64);
    let (_, history_bytes) = state.state_machine.history().extent(state.health.now_ms());
    to.gauge("history_bytes", "Size of the event history on disk", history_bytes);
}

fn alerts(to: &mut Scrape, firing: BTreeMap<[String; 4], usize>) {
    let series = firing.into_iter().map(|(labels, count)| (labels, ConstGauge::new(count as u64)));
    let family = LabeledFamily::from_label_sets(["kind", "severity", "application", "subject"], series);
    let help = "Alerts that are not silenced, until their recovery is announced, by `kind`, `severity`, \
                `application` and `subject`, which is the zone, host or site. Beyond 500 series, the last two \
                are `(other)`";
    to.register("alerts", help, family);
}

/// A scope in which self-preservation is active.
struct ActiveScope {
    /// `None` for the whole cluster.
    application: Option<String>,
    overdue: u64,
    held: u64,
}

fn active_scopes(state: &AppState) -> Vec<ActiveScope> {
    let clock = state.leases.timeline.clock();
    state.state_machine.with_registry(|registry| {
        let holds = HoldEstimator::new(registry, clock);
        let scopes = registry.self_preservation().map(|(scope, active)| {
            // The metric's only label is `application`, so a site appears as a wildcard application name.
            let site = scope.site().map(|site| site.qualify_app("*"));
            let application = site.or_else(|| scope.application().map(ToString::to_string));
            let held = holds.preserved(registry, scope).len() as u64;
            ActiveScope { application, overdue: active.stats.overdue.into(), held }
        });
        scopes.collect()
    })
}

fn config_drift(to: &mut Scrape, state: &AppState) {
    let differs =
        |setting: &str| WarningKind::DRIFT.iter().any(|kind| state.metrics.warnings.contains(*kind, setting));
    let settings = state.peers.local_status().settings.digests;
    let series = settings.keys().map(|setting| (setting.as_str(), u64::from(differs(setting))));
    to.gauges("config_drift", "1 if this node differs from the others, by `setting`", "setting", series);
}

fn held_leases(to: &mut Scrape, state: &AppState) {
    let clock = state.leases.timeline.clock();
    let causes: Vec<HoldCause> = state.state_machine.with_registry(|registry| {
        state.hold_estimator(registry, clock).all(registry).map(|(_, hold)| hold.cause).collect()
    });
    let count = |cause| causes.iter().filter(|other| **other == cause).count() as u64;
    let series = [
        ("node_unreachable", count(HoldCause::NodeUnreachable)),
        ("node_overloaded", count(HoldCause::NodeOverloaded)),
        ("issuer_unreachable", count(HoldCause::IssuerUnreachable)),
        ("last_instance", count(HoldCause::LastInstance)),
        ("self_preservation", count(HoldCause::SelfPreservation)),
    ];
    let help = "Leases held past their expiry, by `cause`: `node_unreachable` (which includes gaps), \
                `node_overloaded`, `issuer_unreachable`, `last_instance` or `self_preservation`";
    to.gauges("leases_held", help, "cause", series);
}

fn self_preservation(to: &mut Scrape, active: &[ActiveScope]) {
    let mut gauge = |name, help, value: fn(&ActiveScope) -> u64| {
        // Always export the cluster-wide series, so that alerts can distinguish 0 from an absent metric.
        let cluster = active.iter().find(|it| it.application.is_none()).map_or(0, value);
        let applications = active.iter().filter_map(|it| Some((it.application.as_deref()?, value(it))));
        to.gauges(name, help, "application", std::iter::once(("", cluster)).chain(applications));
    };
    let help = "1 where self-preservation is active, by `application`. An empty one is the cluster, and \
                `*-LANE-US` the site `us`";
    gauge("self_preservation_in_force", help, |_| 1);
    let help =
        "Leases that are near or past their expiry where self-preservation is active, by `application`";
    gauge("self_preservation_silent", help, |scope| scope.overdue);
    let help = "Leases that self-preservation holds past their expiry, by `application`";
    gauge("self_preservation_held", help, |scope| scope.held);
}

fn eureka_peers(to: &mut Scrape, peers: &[PeerStatus]) {
    let mut gauge = |name, help, value: fn(&PeerStatus) -> Option<u64>| {
        to.gauges(name, help, "url", peers.iter().filter_map(|peer| Some((&peer.url, value(peer)?))));
    };
    let help = "1 if this node replicates to a Eureka peer, as only the leader does, by `url`";
    gauge("eureka_peer_told_from_here", help, |peer| Some(peer.is_replicating.into()));
    let help = "1 if a Eureka peer accepted the last batch, by `url`. Only the leader reports it";
    gauge("eureka_peer_reachable", help, |peer| peer.is_reachable.map(u64::from));
    let help = "Instances with changes not yet replicated to a Eureka peer, by `url`";
    gauge("eureka_peer_queue", help, |peer| Some(peer.queue as u64));
    let help =
        "Age of the oldest change that a Eureka peer lacks, under this leader and without renewals, by `url`";
    let lag = peers.iter().map(|peer| (&peer.url, peer.lag.as_secs_f64()));
    to.gauges("eureka_peer_lag_seconds", help, "url", lag);

    let mut counter = |name, help, value: fn(&PeerCounts) -> u64| {
        to.counters(name, help, "url", peers.iter().map(|peer| (&peer.url, value(&peer.counts))));
    };
    counter("eureka_peer_batches", "Batches that a Eureka peer responded to, by `url`", |counts| {
        counts.batches
    });
    counter("eureka_peer_items", "Changes and renewals sent to a Eureka peer, by `url`", |counts| {
        counts.items
    });
    counter("eureka_peer_refused", "Items that a Eureka peer rejected, never retried, by `url`", |counts| {
        counts.rejected
    });
    counter("eureka_peer_failed", "Batches that failed and will be retried, by `url`", |counts| {
        counts.failed
    });
    let help = "Instances for which a Eureka peer had a newer state, by `url`";
    counter("eureka_peer_adopted", help, |counts| counts.adopted);
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[track_caller]
    fn assert_exports(register: impl FnOnce(&mut Scrape), lines: &[&str]) -> String {
        let mut scrape = Scrape::default();
        register(&mut scrape);
        let text = scrape.encode(ExpositionFormat::Prometheus).unwrap();
        for line in lines {
            assert!(text.lines().any(|found| found == format!("rs_registry_{line}")), "{line} in:\n{text}");
        }
        text
    }

    #[test]
    fn self_preservation_is_exported_by_scope_and_when_inactive() {
        let active = [
            ActiveScope { application: None, overdue: 30, held: 20 },
            ActiveScope { application: Some("OR\"DERS".to_owned()), overdue: 3, held: 2 },
        ];
        let lines = [
            r#"self_preservation_in_force{application=""} 1"#,
            r#"self_preservation_held{application=""} 20"#,
            r#"self_preservation_silent{application="OR\"DERS"} 3"#,
        ];
        assert_exports(|to| self_preservation(to, &active), &lines);
        assert_exports(|to| self_preservation(to, &[]), &[r#"self_preservation_in_force{application=""} 0"#]);
    }

    #[test]
    fn eureka_peer_reachability_is_omitted_if_unknown() {
        let peer = |url: &str, is_reachable: Option<bool>| PeerStatus {
            url: url.to_owned(),
            is_replicating: is_reachable.is_some(),
            is_reachable,
            queue: 7,
            lag: Duration::from_millis(1500),
            last_error: None,
            counts: PeerCounts { failed: 3, ..PeerCounts::default() },
        };
        let lines = [
            r#"eureka_peer_told_from_here{url="e1"} 1"#,
            r#"eureka_peer_told_from_here{url="e2"} 0"#,
            r#"eureka_peer_reachable{url="e1"} 0"#,
            r#"eureka_peer_queue{url="e1"} 7"#,
            r#"eureka_peer_lag_seconds{url="e1"} 1.5"#,
            r#"eureka_peer_failed_total{url="e1"} 3"#,
        ];
        let text =
            assert_exports(|to| eureka_peers(to, &[peer("e1", Some(false)), peer("e2", None)]), &lines);
        assert!(!text.contains(r#"eureka_peer_reachable{url="e2"}"#), "{text}");
    }
}
