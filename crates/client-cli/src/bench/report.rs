//! Request statistics, recorded per connection and merged into the report, which is a table or JSON.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use hdrhistogram::Histogram;
use serde::Serialize;
use tokio::time::Instant;

use super::connection::{RequestFailure, ResponseSummary};
use super::drive::MeasurementWindow;
use super::fleet::CleanupSummary;
use super::plan::BenchPlan;

/// Statistics for one request type or one propagation delay.
#[derive(Debug)]
pub struct ReportRow {
    name: String,
    stats: RequestStats,
    show_throughput: bool,
}

#[derive(Debug, Serialize)]
pub struct BenchReport {
    pub workload: &'static str,
    /// Credentials are stripped.
    pub urls: Vec<String>,
    pub connections: usize,
    pub instances: usize,
    pub warm_up_secs: f64,
    pub duration_secs: f64,
    /// `None` if unthrottled.
    pub rate: Option<f64>,
    pub results: Vec<BenchResult>,
    /// Total across all results.
    pub errors: u64,
    pub not_sent: u64,
    pub reconnects: u64,
    /// `None` with `--keep`.
    pub cleanup: Option<CleanupSummary>,
}

#[derive(Debug, Serialize)]
pub struct BenchResult {
    pub name: String,
    /// Successful requests that started within the measurement window.
    pub count: u64,
    /// Successful requests completed within the window, per second.
    pub per_second: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_per_second: Option<f64>,
    pub p50_ms: f64,
    pub p90_ms: f64,
    pub p99_ms: f64,
    pub p99_9_ms: f64,
    pub max_ms: f64,
    pub errors: BTreeMap<String, u64>,
}

impl ReportRow {
    pub fn new(name: &str, stats: RequestStats) -> Self {
        Self { name: name.to_owned(), stats, show_throughput: false }
    }

    /// Also reports response body throughput.
    pub fn with_bytes(self) -> Self {
        Self { show_throughput: true, ..self }
    }

    fn summary(&self, duration: Duration) -> BenchResult {
        let stats = &self.stats;
        BenchResult {
            name: self.name.clone(),
            count: stats.count(),
            per_second: rounded(stats.per_second(duration)),
            bytes_per_second: self.show_throughput.then(|| rounded(stats.bytes_per_second(duration))),
            p50_ms: stats.quantile_ms(0.5),
            p90_ms: stats.quantile_ms(0.9),
            p99_ms: stats.quantile_ms(0.99),
            p99_9_ms: stats.quantile_ms(0.999),
            max_ms: stats.quantile_ms(1.0),
            errors: stats.failures().clone(),
        }
    }
}

impl BenchReport {
    pub fn new(plan: &BenchPlan, rows: &[ReportRow], cleanup: Option<CleanupSummary>) -> Self {
        Self {
            workload: plan.workload.name(),
            urls: plan.urls.iter().map(ToString::to_string).collect(),
            connections: plan.connections,
            instances: plan.instances,
            warm_up_secs: plan.warm_up.as_secs_f64(),
            duration_secs: plan.duration.as_secs_f64(),
            rate: plan.rate,
            results: rows.iter().map(|row| row.summary(plan.duration)).collect(),
            errors: rows.iter().map(|row| row.stats.errors()).sum(),
            not_sent: rows.iter().map(|row| row.stats.not_sent).sum(),
            reconnects: rows.iter().map(|row| row.stats.reconnects).sum(),
            cleanup,
        }
    }
}

/// Rounds to one decimal, because more would be noise.
fn rounded(value: f64) -> f64 {
    (value * 10.0).round() / 10.0
}

const HEADER: [&str; 9] =
    ["", "count", "per s", "p50 ms", "p90 ms", "p99 ms", "p99.9 ms", "max ms", "errors"];

/// Formats the report as a table with a trailing newline.
impl fmt::Display for BenchReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} at {}\n{} connections, {} instances, {} s after {} s of warm-up{}\n",
            self.workload,
            self.urls.join(", "),
            self.connections,
            self.instances,
            self.duration_secs,
            self.warm_up_secs,
            self.rate.map(|rate| format!(", {rate} requests/s requested")).unwrap_or_default(),
        )?;
        let mut lines = vec![HEADER.map(str::to_owned)];
        lines.extend(self.results.iter().map(BenchResult::cells));
        let width = |column: usize| lines.iter().map(|cells| cells[column].len()).max().unwrap_or(0);
        let widths: [usize; HEADER.len()] = std::array::from_fn(width);
        for cells in &lines {
            write!(f, "  {:<1$}", cells[0], widths[0])?;
            for (cell, width) in cells.iter().zip(widths).skip(1) {
                write!(f, "  {cell:>width$}")?;
            }
            writeln!(f)?;
        }
        self.write_notes(f)
    }
}

impl BenchReport {
    fn write_notes(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for summary in &self.results {
            if let Some(bytes) = summary.bytes_per_second {
                writeln!(f, "\n  {}: {:.1} MB/s of response bodies", summary.name, bytes / 1e6)?;
            }
        }
        for summary in self.results.iter().filter(|summary| !summary.errors.is_empty()) {
            writeln!(f, "\n  errors for {}:", summary.name)?;
            for (message, count) in &summary.errors {
                writeln!(f, "  {count:>9}  {message}")?;
            }
        }
        if self.not_sent > 0 {
            writeln!(
                f,
                "\n  {} requests were due but never sent: lower --rate, or raise --connections",
                self.not_sent
            )?;
        }
        if self.reconnects > 0 {
            writeln!(f, "\n  {} reconnects", self.reconnects)?;
        }
        match self.cleanup {
            None => writeln!(f, "\n  the instances are still registered"),
            Some(CleanupSummary { gone: 0, left: 0, .. }) => Ok(()),
            Some(CleanupSummary { gone, left, .. }) => {
                writeln!(f, "\n  {gone} instances were already removed; {left} could not be deregistered")
            }
        }
    }
}

impl BenchResult {
    fn cells(&self) -> [String; HEADER.len()] {
        let ms = |value: f64| format!("{value:.2}");
        [
            self.name.clone(),
            self.count.to_string(),
            format!("{:.0}", self.per_second),
            ms(self.p50_ms),
            ms(self.p90_ms),
            ms(self.p99_ms),
            ms(self.p99_9_ms),
            ms(self.max_ms),
            self.errors.values().sum::<u64>().to_string(),
        ]
    }
}

#[derive(Debug, Clone)]
pub struct RequestStats {
    /// Latency in microseconds of successful requests that started within the window.
    latency: Histogram<u64>,
    /// Successful requests that completed within the window, regardless of when they started.
    completed: u64,
    /// Total body size of those responses.
    completed_bytes: u64,
    /// Counts by error message.
    failures: BTreeMap<String, u64>,
    /// Requests that were due within the window and never sent.
    pub not_sent: u64,
    pub reconnects: u64,
}

const SIGNIFICANT_DIGITS: u8 = 3;

impl Default for RequestStats {
    fn default() -> Self {
        let latency = Histogram::new(SIGNIFICANT_DIGITS).expect("precision is at most five digits");
        Self {
            latency,
            completed: 0,
            completed_bytes: 0,
            failures: BTreeMap::new(),
            not_sent: 0,
            reconnects: 0,
        }
    }
}

impl RequestStats {
    /// Records a request that completes now. `started` is when it was sent or scheduled.
    pub fn record(
        &mut self,
        window: &MeasurementWindow,
        started: Instant,
        outcome: &Result<ResponseSummary, RequestFailure>,
    ) {
        match outcome {
            Ok(response) => self.record_success(window, started, Instant::now(), response.body_bytes),
            Err(failure) if window.contains(started) => self.record_failure(failure.to_string()),
            Err(_) => {}
        }
    }

    pub fn record_success(
        &mut self,
        window: &MeasurementWindow,
        started: Instant,
        ended: Instant,
        body_bytes: u64,
    ) {
        if window.contains(ended) {
            self.completed += 1;
            self.completed_bytes += body_bytes;
        }
        if window.contains(started) {
            let micros = ended.saturating_duration_since(started).as_micros();
            let micros = u64::try_from(micros).unwrap_or(u64::MAX);
            // The histogram auto-resizes, so recording cannot fail.
            let recorded = self.latency.record(micros);
            debug_assert!(recorded.is_ok(), "{recorded:?}");
        }
    }

    pub fn record_failure(&mut self, message: String) {
        *self.failures.entry(message).or_default() += 1;
    }

    pub fn merge(&mut self, other: &Self) {
        // The histogram auto-resizes, so merging cannot fail.
        let added = self.latency.add(&other.latency);
        debug_assert!(added.is_ok(), "{added:?}");
        self.completed += other.completed;
        self.completed_bytes += other.completed_bytes;
        for (message, count) in &other.failures {
            *self.failures.entry(message.clone()).or_default() += count;
        }
        self.not_sent += other.not_sent;
        self.reconnects += other.reconnects;
    }

    pub fn count(&self) -> u64 {
        self.latency.len()
    }

    pub fn per_second(&self, duration: Duration) -> f64 {
        self.completed as f64 / duration.as_secs_f64()
    }

    pub fn bytes_per_second(&self, duration: Duration) -> f64 {
        self.completed_bytes as f64 / duration.as_secs_f64()
    }

    /// A latency quantile in milliseconds, or 0 if nothing was recorded.
    pub fn quantile_ms(&self, quantile: f64) -> f64 {
        self.latency.value_at_quantile(quantile) as f64 / 1e3
    }

    pub fn failures(&self) -> &BTreeMap<String, u64> {
        &self.failures
    }

    pub fn errors(&self) -> u64 {
        self.failures.values().sum()
    }
}

#[cfg(test)]
mod tests {
    use super::super::plan::{DocumentKind, Workload};
    use super::*;
    use crate::bench::drive::{MeasurementWindow, StopFlag};

    fn plan() -> BenchPlan {
        BenchPlan {
            workload: Workload::Renew,
            urls: vec!["http://user:secret@127.0.0.1:8761/eureka".parse().expect("a URL")],
            tls: None,
            connections: 2,
            warm_up: Duration::ZERO,
            duration: Duration::from_secs(2),
            instances: 10,
            instances_per_app: 5,
            app_prefix: "BENCH".into(),
            document: DocumentKind::Small,
            lease_secs: 90,
            keep: false,
            rate: None,
        }
    }

    fn report(errors: usize) -> BenchReport {
        let window =
            MeasurementWindow::starting_now(Duration::ZERO, Duration::from_secs(2), StopFlag::default());
        let mut stats = RequestStats::default();
        for ms in 1..=1000 {
            stats.record_success(
                &window,
                window.measure_from,
                window.measure_from + Duration::from_millis(ms),
                500,
            );
        }
        (0..errors).for_each(|_| stats.record_failure("answer 404".into()));
        let cleanup = CleanupSummary { cancelled: 10, ..CleanupSummary::default() };
        BenchReport::new(&plan(), &[ReportRow::new("renew", stats).with_bytes()], Some(cleanup))
    }

    #[test]
    fn results_cover_only_the_measurement_window() {
        let summary = &report(3).results[0];
        assert_eq!(summary.count, 1000);
        assert!((summary.per_second - 500.0).abs() < 1e-9);
        assert_eq!(summary.bytes_per_second, Some(250_000.0));
        for (actual, ms) in [
            (summary.p50_ms, 500.0),
            (summary.p99_ms, 990.0),
            (summary.p99_9_ms, 999.0),
            (summary.max_ms, 1000.0),
        ] {
            assert!((actual - ms).abs() < 1.0, "{actual} is not {ms}");
        }
    }

    #[test]
    fn table_is_aligned_and_lists_errors() {
        let text = report(3).to_string();
        let lines: Vec<&str> =
            text.lines().filter(|line| line.contains("p50") || line.contains(" 1000 ")).collect();
        assert_eq!(lines.len(), 2, "{text}");
        assert_eq!(lines[0].len(), lines[1].len(), "{text}");
        assert!(text.contains("3  answer 404"), "{text}");
        assert!(!report(0).to_string().contains("errors for"));
    }

    #[test]
    fn json_omits_the_password() {
        let json = serde_json::to_value(report(3)).expect("JSON");
        assert_eq!(json["errors"], 3);
        assert_eq!(json["results"][0]["errors"]["answer 404"], 3);
        assert_eq!(json["cleanup"]["cancelled"], 10);
        assert!(!json.to_string().contains("secret"));
    }

    fn window() -> MeasurementWindow {
        MeasurementWindow::starting_now(Duration::from_secs(1), Duration::from_secs(2), StopFlag::default())
    }

    #[tokio::test(start_paused = true)]
    async fn latency_counts_by_start_time_and_throughput_by_end_time() {
        let (window, mut stats) = (window(), RequestStats::default());
        let at = |ms| window.start + Duration::from_millis(ms);
        stats.record_success(&window, at(100), at(900), 10);
        stats.record_success(&window, at(900), at(1100), 10);
        stats.record_success(&window, at(1500), at(1600), 10);
        stats.record_success(&window, at(2900), at(3400), 10);
        assert_eq!(stats.count(), 2);
        assert!((stats.per_second(window.duration()) - 1.0).abs() < 1e-9);
        assert!((stats.bytes_per_second(window.duration()) - 10.0).abs() < 1e-9);
        assert!((stats.quantile_ms(1.0) - 500.0).abs() < 1.0, "{}", stats.quantile_ms(1.0));
    }

    #[tokio::test(start_paused = true)]
    async fn stats_can_be_merged() {
        let window = window();
        let mut sum = RequestStats::default();
        for ms in 1..=100 {
            let mut stats = RequestStats { not_sent: 1, reconnects: 2, ..RequestStats::default() };
            stats.record_success(
                &window,
                window.measure_from,
                window.measure_from + Duration::from_millis(ms),
                0,
            );
            stats.record(&window, window.measure_from, &Err(RequestFailure::Status(404)));
            stats.record(&window, window.start, &Err(RequestFailure::Closed));
            sum.merge(&stats);
        }
        assert_eq!((sum.count(), sum.errors(), sum.not_sent, sum.reconnects), (100, 100, 100, 200));
        assert_eq!(sum.failures().get("answer 404"), Some(&100));
        assert!((sum.quantile_ms(0.5) - 50.0).abs() < 0.1, "{}", sum.quantile_ms(0.5));
        assert!((sum.quantile_ms(0.99) - 99.0).abs() < 0.1, "{}", sum.quantile_ms(0.99));
        assert!(RequestStats::default().quantile_ms(0.99).abs() < 1e-9);
    }
}
