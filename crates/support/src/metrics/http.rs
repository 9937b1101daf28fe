//! Counts HTTP requests by route and status.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prometheus_client::metrics::gauge::Gauge;

use super::histogram::Histogram;

/// The `route` label. A fixed set keeps cardinality bounded regardless of the paths that clients request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RouteLabel {
    Apps,
    Delta,
    App,
    Instance,
    InstanceById,
    Vip,
    SecureVip,
    ServerStatus,
    Register,
    Renew,
    Cancel,
    SetStatus,
    RemoveStatus,
    PutMetadata,
    Replicate,
    StatusOverrides,
    Livez,
    Readyz,
    Actuator,
    Cluster,
    Backup,
    Metrics,
    Dashboard,
    Instances,
    Readers,
    Watch,
    Prometheus,
    Other,
}

impl RouteLabel {
    pub const ALL: [RouteLabel; 28] = [
        RouteLabel::Apps,
        RouteLabel::Delta,
        RouteLabel::App,
        RouteLabel::Instance,
        RouteLabel::InstanceById,
        RouteLabel::Vip,
        RouteLabel::SecureVip,
        RouteLabel::ServerStatus,
        RouteLabel::Register,
        RouteLabel::Renew,
        RouteLabel::Cancel,
        RouteLabel::SetStatus,
        RouteLabel::RemoveStatus,
        RouteLabel::PutMetadata,
        RouteLabel::Replicate,
        RouteLabel::StatusOverrides,
        RouteLabel::Livez,
        RouteLabel::Readyz,
        RouteLabel::Actuator,
        RouteLabel::Cluster,
        RouteLabel::Backup,
        RouteLabel::Metrics,
        RouteLabel::Dashboard,
        RouteLabel::Instances,
        RouteLabel::Readers,
        RouteLabel::Watch,
        RouteLabel::Prometheus,
        RouteLabel::Other,
    ];

    pub const fn as_str(self) -> &'static str {
        match self {
            RouteLabel::Apps => "apps",
            RouteLabel::Delta => "delta",
            RouteLabel::App => "app",
            RouteLabel::Instance => "instance",
            RouteLabel::InstanceById => "instance_by_id",
            RouteLabel::Vip => "vip",
            RouteLabel::SecureVip => "svip",
            RouteLabel::ServerStatus => "server_status",
            RouteLabel::Register => "register",
            RouteLabel::Renew => "renew",
            RouteLabel::Cancel => "cancel",
            RouteLabel::SetStatus => "set_status",
            RouteLabel::RemoveStatus => "remove_status",
            RouteLabel::PutMetadata => "put_metadata",
            RouteLabel::Replicate => "replicate",
            RouteLabel::StatusOverrides => "status_overrides",
            RouteLabel::Livez => "livez",
            RouteLabel::Readyz => "readyz",
            RouteLabel::Actuator => "actuator",
            RouteLabel::Cluster => "cluster",
            RouteLabel::Backup => "backup",
            RouteLabel::Metrics => "metrics",
            RouteLabel::Dashboard => "dashboard",
            RouteLabel::Instances => "instances",
            RouteLabel::Readers => "readers",
            RouteLabel::Watch => "watch",
            RouteLabel::Prometheus => "prometheus",
            RouteLabel::Other => "other",
        }
    }
}

/// Status codes that get their own label value. All others are counted as `other`.
const STATUSES: [u16; 17] =
    [200, 204, 304, 400, 401, 403, 404, 405, 406, 408, 409, 413, 415, 429, 500, 503, 504];

#[derive(Debug)]
pub struct HttpMetrics {
    pub connections: Gauge,
    routes: Box<[RouteMetrics]>,
}

#[derive(Debug)]
struct RouteMetrics {
    /// One counter per entry in `STATUSES`, plus one for `other`.
    by_status: [AtomicU64; STATUSES.len() + 1],
    seconds: Histogram,
}

impl HttpMetrics {
    /// Records a completed request and its latency.
    pub fn record(&self, route: RouteLabel, status: u16, elapsed: Duration) {
        let index = STATUSES.iter().position(|known| *known == status).unwrap_or(STATUSES.len());
        if let Some(metrics) = self.routes.get(route as usize) {
            metrics.by_status[index].fetch_add(1, Ordering::Relaxed);
            metrics.seconds.observe(elapsed);
        }
    }

    /// Total number of requests to `routes`, regardless of status.
    pub fn request_count(&self, routes: &[RouteLabel]) -> u64 {
        let metrics = routes.iter().filter_map(|route| self.routes.get(*route as usize));
        metrics.map(|metrics| metrics.seconds.count()).sum()
    }

    /// Route, status and count for every combination seen so far.
    pub(super) fn requests(&self) -> Vec<(&'static str, String, u64)> {
        let names = STATUSES.iter().map(u16::to_string).chain(["other".to_owned()]);
        let names: Vec<String> = names.collect();
        let route_rows = |(route, metrics): (RouteLabel, &RouteMetrics)| {
            let counts = metrics.by_status.iter().map(|count| count.load(Ordering::Relaxed));
            let occurred = names.iter().cloned().zip(counts).filter(|(_, count)| *count > 0);
            occurred.map(|(status, count)| (route.as_str(), status, count)).collect::<Vec<_>>()
        };
        RouteLabel::ALL.into_iter().zip(&self.routes).flat_map(route_rows).collect()
    }

    /// The latency histogram of every route that has served a request.
    pub(super) fn seconds(&self) -> Vec<(&'static str, Histogram)> {
        let routes = RouteLabel::ALL.into_iter().zip(&self.routes);
        let used = routes.filter(|(_, metrics)| metrics.seconds.count() > 0);
        used.map(|(route, metrics)| (route.as_str(), metrics.seconds.clone())).collect()
    }
}

impl Default for HttpMetrics {
    fn default() -> Self {
        let new = |_| RouteMetrics {
            by_status: [const { AtomicU64::new(0) }; STATUSES.len() + 1],
            seconds: Histogram::for_durations(),
        };
        Self { connections: Gauge::default(), routes: RouteLabel::ALL.iter().map(new).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn route_discriminants_match_their_index() {
        for (index, route) in RouteLabel::ALL.into_iter().enumerate() {
            assert_eq!(route as usize, index, "{}", route.as_str());
        }
    }

    #[test]
    fn requests_are_counted_by_route_and_status() {
        let http = HttpMetrics::default();
        let elapsed = Duration::from_millis(1);
        for (route, status) in [
            (RouteLabel::Renew, 200),
            (RouteLabel::Renew, 200),
            (RouteLabel::Renew, 404),
            (RouteLabel::Other, 418),
        ] {
            http.record(route, status, elapsed);
        }
        let row = |route, status: &str, count| (route, status.to_owned(), count);
        let expected = [row("renew", "200", 2), row("renew", "404", 1), row("other", "other", 1)];
        assert_eq!(http.requests(), expected);
        let counts: Vec<_> =
            http.seconds().into_iter().map(|(route, seconds)| (route, seconds.count())).collect();
        assert_eq!(counts, [("renew", 3), ("other", 1)]);
    }
}
