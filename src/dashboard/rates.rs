//! Live dashboard stats: per-second rates derived from the metrics counters, the trend of healthy instances, and
//! the cluster summary.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use rs_registry_api::dashboard::{ClusterSummary, Rates};
use rs_registry_support::metrics::{Metrics, RouteLabel};
use tokio::time::Instant;

use crate::alerting::{Alert, AlertKind};
use crate::raft::NodeId;

const READ_ROUTES: [RouteLabel; 7] = [
    RouteLabel::Apps,
    RouteLabel::Delta,
    RouteLabel::App,
    RouteLabel::Instance,
    RouteLabel::InstanceById,
    RouteLabel::Vip,
    RouteLabel::SecureVip,
];

/// Number of past samples sent to a newly opened dashboard.
const MAX_SAMPLES: usize = 120;
/// The default heartbeat interval. Over less time, the rates of a small fleet alternate between zero and a peak.
const RATE_WINDOW: Duration = Duration::from_secs(30);

/// Cumulative counters since node startup.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CounterTotals {
    renewals: u64,
    registrations: u64,
    cancellations: u64,
    expirations: u64,
    reads: u64,
    commits: u64,
    commit_seconds: f64,
}

/// The counters of the last [`RATE_WINDOW`], oldest first.
#[derive(Debug, Default)]
pub(crate) struct RateWindow(VecDeque<(Instant, CounterTotals)>);

impl RateWindow {
    /// Adds a sample, and returns the average rates up to it.
    pub(crate) fn advance(&mut self, totals: CounterTotals, now: Instant) -> Rates {
        while self.0.get(1).is_some_and(|(at, _)| now.duration_since(*at) >= RATE_WINDOW) {
            self.0.pop_front();
        }
        let (since, oldest) = self.0.front().copied().unwrap_or((now, totals));
        self.0.push_back((now, totals));
        totals.rates_since(&oldest, now.duration_since(since))
    }
}

/// Recent rate samples, oldest first.
#[derive(Debug, Default)]
pub struct RateHistory(VecDeque<Rates>);

impl CounterTotals {
    pub(crate) fn from_metrics(metrics: &Metrics) -> Self {
        let (applied, proposals) = (&metrics.applied, &metrics.proposals);
        let (local, forwarded) = (&proposals.commit_seconds, &proposals.forward_seconds);
        Self {
            renewals: applied.renewals.get(),
            registrations: applied.registrations.get(),
            cancellations: applied.cancellations.get(),
            expirations: applied.expirations.get(),
            reads: metrics.http.request_count(&READ_ROUTES),
            commits: local.count() + forwarded.count(),
            commit_seconds: local.sum() + forwarded.sum(),
        }
    }

    fn rates_since(&self, previous: &Self, elapsed: Duration) -> Rates {
        let seconds = elapsed.as_secs_f64().max(f64::EPSILON);
        let rate = |previous: u64, current: u64| rounded(current.saturating_sub(previous) as f64 / seconds);
        let commits = self.commits.saturating_sub(previous.commits);
        let total_commit_ms = (self.commit_seconds - previous.commit_seconds).max(0.0) * 1000.0;
        Rates {
            renewals: rate(previous.renewals, self.renewals),
            registrations: rate(previous.registrations, self.registrations),
            cancellations: rate(previous.cancellations, self.cancellations),
            expirations: rate(previous.expirations, self.expirations),
            reads: rate(previous.reads, self.reads),
            commit_ms: (commits > 0).then(|| rounded(total_commit_ms / commits as f64)),
        }
    }
}

/// Rounds to two decimal places to keep the once-per-second payload small.
fn rounded(value: f64) -> f64 {
    (value * 100.0).round() / 100.0
}

impl RateHistory {
    pub fn add(&mut self, rates: Rates) {
        self.0.push_back(rates);
        while self.0.len() > MAX_SAMPLES {
            self.0.pop_front();
        }
    }

    pub fn to_vec(&self) -> Vec<Rates> {
        self.0.iter().copied().collect()
    }
}

/// The number of healthy instances over the last hour, oldest first. `None` if this node was not ready.
#[derive(Debug, Default)]
pub(crate) struct HealthyTrend(VecDeque<Option<usize>>);

impl HealthyTrend {
    /// `trend.js` has the same value.
    pub(crate) const SAMPLE_INTERVAL: Duration = Duration::from_secs(30);

    pub(crate) fn add(&mut self, healthy: Option<usize>) {
        if self.0.len() == MAX_SAMPLES {
            self.0.pop_front();
        }
        self.0.push_back(healthy);
    }

    pub(crate) fn to_vec(&self) -> Vec<Option<usize>> {
        self.0.iter().copied().collect()
    }
}

/// Pass all alerts: a silence or a display limit must not hide a failed node.
pub(crate) fn cluster_summary<'a>(
    alerts: impl Iterator<Item = &'a Alert>,
    voters: &BTreeSet<NodeId>,
    has_leader: bool,
) -> ClusterSummary {
    let (mut quorum_lost, mut unavailable) = (false, BTreeMap::new());
    for alert in alerts {
        match alert.kind {
            AlertKind::QuorumLost => quorum_lost = true,
            AlertKind::NodeUnreachable | AlertKind::NodeNotReady => {
                let node = alert.labels.get("node").and_then(|id| id.parse::<NodeId>().ok());
                unavailable.extend(node.map(|id| (id, alert.kind.as_str().to_owned())));
            }
            _ => {}
        }
    }
    let available = voters.iter().filter(|id| !unavailable.contains_key(id)).count();
    let fault_tolerance =
        (has_leader && !quorum_lost).then(|| available.saturating_sub(voters.len() / 2 + 1));
    ClusterSummary { quorum_lost, unavailable, fault_tolerance }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_per_second() {
        let metrics = Metrics::default();
        let previous = CounterTotals::from_metrics(&metrics);
        metrics.applied.renewals.inc_by(10);
        metrics.http.record(RouteLabel::Apps, 200, Duration::ZERO);
        metrics.http.record(RouteLabel::Metrics, 200, Duration::ZERO);
        metrics.proposals.commit_seconds.observe(Duration::from_millis(2));
        metrics.proposals.forward_seconds.observe(Duration::from_millis(4));
        let rates = CounterTotals::from_metrics(&metrics).rates_since(&previous, Duration::from_secs(2));
        assert_eq!((rates.renewals, rates.reads, rates.registrations), (5.0, 0.5, 0.0));
        assert_eq!(rates.commit_ms, Some(3.0));
        let totals = CounterTotals::from_metrics(&metrics);
        let idle = totals.rates_since(&totals, Duration::from_secs(1));
        assert_eq!(idle.commit_ms, None);
    }

    #[test]
    fn fleet_that_renews_together_has_a_steady_rate() {
        let metrics = Metrics::default();
        let mut window = RateWindow::default();
        let start = Instant::now();
        for second in 0..100 {
            if second % 30 == 7 {
                metrics.applied.renewals.inc_by(60);
            }
            let rates =
                window.advance(CounterTotals::from_metrics(&metrics), start + Duration::from_secs(second));
            assert!(second < 30 || rates.renewals == 2.0, "{} after {second} s", rates.renewals);
        }
    }

    #[test]
    fn healthy_trend_drops_its_oldest_sample() {
        let mut trend = HealthyTrend::default();
        for healthy in 0..MAX_SAMPLES {
            trend.add(Some(healthy));
        }
        trend.add(None);
        let samples = trend.to_vec();
        assert_eq!(samples.len(), MAX_SAMPLES);
        assert_eq!((samples.first(), samples.last()), (Some(&Some(1)), Some(&None)));
    }

    #[test]
    fn history_is_capped_at_max_samples() {
        let (totals, mut series) = (CounterTotals::from_metrics(&Metrics::default()), RateHistory::default());
        for _ in 0..MAX_SAMPLES + 5 {
            series.add(totals.rates_since(&totals, Duration::from_secs(1)));
        }
        assert_eq!(series.to_vec().len(), MAX_SAMPLES);
    }
}
