//! Counts HTTP requests by route and status.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prometheus_client::metrics::gauge::Gauge;

use super::histogram::Histogram;

/// The `route` label. A fixed set keeps cardinality bounded regardless of the paths that clients request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Route {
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

impl Route {
    pub const ALL: [Route; 28] = [
        Route::Apps,
        Route::Delta,
        Route::App,
        Route::Instance,
        Route::InstanceById,
        Route::Vip,
        Route::SecureVip,
        Route::ServerStatus,
        Route::Register,
        Route::Renew,
        Route::Cancel,
        Route::SetStatus,
        Route::RemoveStatus,
        Route::PutMetadata,
        Route::Replicate,
        Route::StatusOverrides,
        Route::Livez,
        Route::Readyz,
        Route::Actuator,
        Route::Cluster,
        Route::Backup,
        Route::Metrics,
        Route::Dashboard,
        Route::Instances,
        Route::Readers,
        Route::Watch,
        Route::Prometheus,
        Route::Other,
    ];

    pub const fn as_str(self) -> &'static str {
        match self {
            Route::Apps => "apps",
            Route::Delta => "delta",
            Route::App => "app",
            Route::Instance => "instance",
            Route::InstanceById => "instance_by_id",
            Route::Vip => "vip",
            Route::SecureVip => "svip",
            Route::ServerStatus => "server_status",
            Route::Register => "register",
            Route::Renew => "renew",
            Route::Cancel => "cancel",
            Route::SetStatus => "set_status",
            Route::RemoveStatus => "remove_status",
            Route::PutMetadata => "put_metadata",
            Route::Replicate => "replicate",
            Route::StatusOverrides => "status_overrides",
            Route::Livez => "livez",
            Route::Readyz => "readyz",
            Route::Actuator => "actuator",
            Route::Cluster => "cluster",
            Route::Backup => "backup",
            Route::Metrics => "metrics",
            Route::Dashboard => "dashboard",
            Route::Instances => "instances",
            Route::Readers => "readers",
            Route::Watch => "watch",
            Route::Prometheus => "prometheus",
            Route::Other => "other",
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
    pub fn answered(&self, route: Route, status: u16, took: Duration) {
        let place = STATUSES.iter().position(|known| *known == status).unwrap_or(STATUSES.len());
        if let Some(metrics) = self.routes.get(route as usize) {
            metrics.by_status[place].fetch_add(1, Ordering::Relaxed);
            metrics.seconds.observe(took);
        }
    }

    /// Total number of requests to `routes`, regardless of status.
    pub fn count_of(&self, routes: &[Route]) -> u64 {
        let metrics = routes.iter().filter_map(|route| self.routes.get(*route as usize));
        metrics.map(|metrics| metrics.seconds.count()).sum()
    }

    /// Route, status and count for every combination seen so far.
    pub(super) fn requests(&self) -> Vec<(&'static str, String, u64)> {
        let names = STATUSES.iter().map(u16::to_string).chain(["other".to_owned()]);
        let names: Vec<String> = names.collect();
        let of_route = |(route, metrics): (Route, &RouteMetrics)| {
            let counts = metrics.by_status.iter().map(|count| count.load(Ordering::Relaxed));
            let occurred = names.iter().cloned().zip(counts).filter(|(_, count)| *count > 0);
            occurred.map(|(status, count)| (route.as_str(), status, count)).collect::<Vec<_>>()
        };
        Route::ALL.into_iter().zip(&self.routes).flat_map(of_route).collect()
    }

    /// The latency histogram of every route that has served a request.
    pub(super) fn seconds(&self) -> Vec<(&'static str, Histogram)> {
        let routes = Route::ALL.into_iter().zip(&self.routes);
        let used = routes.filter(|(_, metrics)| metrics.seconds.count() > 0);
        used.map(|(route, metrics)| (route.as_str(), metrics.seconds.clone())).collect()
    }
}

impl Default for HttpMetrics {
    fn default() -> Self {
        let new = |_| RouteMetrics {
            by_status: [const { AtomicU64::new(0) }; STATUSES.len() + 1],
            seconds: Histogram::of_seconds(),
        };
        Self { connections: Gauge::default(), routes: Route::ALL.iter().map(new).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_route_counts_in_its_own_place() {
        for (place, route) in Route::ALL.into_iter().enumerate() {
            assert_eq!(route as usize, place, "{}", route.as_str());
        }
    }

    #[test]
    fn requests_are_counted_by_route_and_status() {
        let http = HttpMetrics::default();
        let took = Duration::from_millis(1);
        for (route, status) in
            [(Route::Renew, 200), (Route::Renew, 200), (Route::Renew, 404), (Route::Other, 418)]
        {
            http.answered(route, status, took);
        }
        let row = |route, status: &str, count| (route, status.to_owned(), count);
        let expected = [row("renew", "200", 2), row("renew", "404", 1), row("other", "other", 1)];
        assert_eq!(http.requests(), expected);
        let counts: Vec<_> =
            http.seconds().into_iter().map(|(route, seconds)| (route, seconds.count())).collect();
        assert_eq!(counts, [("renew", 3), ("other", 1)]);
    }
}
