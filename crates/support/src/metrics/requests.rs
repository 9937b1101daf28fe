//! Counts HTTP requests by route and status, and DNS queries by type and result.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::gauge::Gauge;

use super::declare::label_enum;
use super::{Histogram, LabeledFamily, Scrape};

label_enum! {
    /// The `route` label. A fixed set keeps cardinality bounded regardless of the paths that clients request.
    pub enum RouteLabel {
        Apps = "apps",
        Delta = "delta",
        App = "app",
        Instance = "instance",
        InstanceById = "instance_by_id",
        Vip = "vip",
        SecureVip = "svip",
        ServerStatus = "server_status",
        Register = "register",
        Renew = "renew",
        Cancel = "cancel",
        SetStatus = "set_status",
        RemoveStatus = "remove_status",
        PutMetadata = "put_metadata",
        Replicate = "replicate",
        StatusOverrides = "status_overrides",
        Livez = "livez",
        Readyz = "readyz",
        Actuator = "actuator",
        Cluster = "cluster",
        Backup = "backup",
        Metrics = "metrics",
        Dashboard = "dashboard",
        Instances = "instances",
        Readers = "readers",
        Watch = "watch",
        Prometheus = "prometheus",
        Other = "other",
    }
}

/// Status codes that get their own label value. All others are counted as `other`.
const STATUSES: [u16; 17] =
    [200, 204, 304, 400, 401, 403, 404, 405, 406, 408, 409, 413, 415, 429, 500, 503, 504];

#[derive(Debug, Default)]
pub struct HttpMetrics {
    pub connections: Gauge,
    routes: Box<[RouteMetrics; RouteLabel::ALL.len()]>,
}

#[derive(Debug, Default)]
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

    pub(super) fn register(&self, to: &mut Scrape) {
        let requests = self.requests().into_iter();
        let requests =
            requests.map(|(route, status, count)| ([route.to_owned(), status], ConstCounter::new(count)));
        let help = "HTTP requests served, by `status` and `route`: `apps`, `delta`, `app`, `instance`, \
                    `instance_by_id`, `vip`, `svip`, `server_status`, `register`, `renew`, `cancel`, \
                    `set_status`, `remove_status`, `put_metadata`, `replicate`, `status_overrides`, \
                    `livez`, `readyz`, `actuator`, `cluster`, `backup`, `metrics`, `dashboard`, \
                    `instances`, `readers`, `watch`, `prometheus` or `other`";
        to.register("http_requests", help, LabeledFamily::from_label_sets(["route", "status"], requests));
        let help = "Latency from request headers to response headers, without long-poll waits, by `route`";
        to.register("http_request_seconds", help, LabeledFamily::by("route", self.seconds()));
        to.register("http_connections", "Open HTTP connections", self.connections.clone());
    }

    /// Route, status and count for every combination seen so far.
    fn requests(&self) -> Vec<(&'static str, String, u64)> {
        let names = STATUSES.iter().map(u16::to_string).chain(["other".to_owned()]);
        let names: Vec<String> = names.collect();
        let route_rows = |(route, metrics): (RouteLabel, &RouteMetrics)| {
            let counts = metrics.by_status.iter().map(|count| count.load(Ordering::Relaxed));
            let occurred = names.iter().cloned().zip(counts).filter(|(_, count)| *count > 0);
            occurred.map(|(status, count)| (route.as_str(), status, count)).collect::<Vec<_>>()
        };
        RouteLabel::ALL.into_iter().zip(self.routes.iter()).flat_map(route_rows).collect()
    }

    /// The latency histogram of every route that has served a request.
    fn seconds(&self) -> Vec<(&'static str, Histogram)> {
        let routes = RouteLabel::ALL.into_iter().zip(self.routes.iter());
        let used = routes.filter(|(_, metrics)| metrics.seconds.count() > 0);
        used.map(|(route, metrics)| (route.as_str(), metrics.seconds.clone())).collect()
    }
}

label_enum! {
    /// The record type requested by a query.
    pub enum DnsQueryType {
        A = "A",
        Aaaa = "AAAA",
        Srv = "SRV",
        Other = "other",
    }
}

label_enum! {
    /// The outcome of a query.
    pub enum DnsResult {
        /// All records were returned.
        Answered = "answered",
        /// Only some of the records fit in the response.
        Truncated = "truncated",
        /// The name exists but has no records of this type (NODATA).
        Empty = "empty",
        /// The name does not exist (NXDOMAIN).
        Unknown = "unknown",
        /// The query is for another domain or is not supported.
        Refused = "refused",
        /// The message is not a valid query.
        Malformed = "malformed",
        /// This node has no registry data yet.
        NotReady = "not_ready",
        /// The source address exceeded the UDP rate limit and must retry over TCP.
        RateLimited = "limited",
    }
}

#[derive(Debug, Default)]
pub struct DnsQueryCounters([[Counter; DnsResult::ALL.len()]; DnsQueryType::ALL.len()]);

impl DnsQueryCounters {
    pub fn count(&self, query_type: DnsQueryType, result: DnsResult) {
        self.0[query_type as usize][result as usize].inc();
    }

    pub(super) fn register(&self, to: &mut Scrape) {
        let series =
            self.by_type_and_result().map(|(query_type, result, count)| ([query_type, result], count));
        let help = "DNS queries, by record `type` and `result`: `answered`, `truncated`, `empty`, \
                    `unknown`, `refused`, `malformed`, `not_ready` or `limited`";
        to.register("dns_questions", help, LabeledFamily::from_label_sets(["type", "result"], series));
    }

    /// The nonzero counters with their label values.
    fn by_type_and_result(&self) -> impl Iterator<Item = (&'static str, &'static str, Counter)> + '_ {
        DnsQueryType::ALL.into_iter().flat_map(move |query_type| {
            let counters = &self.0[query_type as usize];
            let labeled = move |result: DnsResult| {
                (query_type.as_str(), result.as_str(), counters[result as usize].clone())
            };
            DnsResult::ALL.map(labeled).into_iter().filter(|(_, _, counter)| counter.get() > 0)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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

    #[test]
    fn each_type_and_result_has_a_separate_counter() {
        let queries = DnsQueryCounters::default();
        for (times, result) in DnsResult::ALL.into_iter().enumerate() {
            (0..times).for_each(|_| queries.count(DnsQueryType::Srv, result));
        }
        let counts = queries.by_type_and_result();
        let counts: Vec<_> = counts.map(|(query_type, result, it)| (query_type, result, it.get())).collect();
        assert_eq!(counts.len(), 7);
        assert!(counts.iter().all(|(query_type, ..)| *query_type == "SRV"), "{counts:?}");
        assert_eq!((counts[0], counts[6]), (("SRV", "truncated", 1), ("SRV", "limited", 7)));
    }
}
