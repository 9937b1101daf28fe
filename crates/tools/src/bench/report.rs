//! The benchmark report, as a table or JSON.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::Serialize;

use super::fleet::CleanupSummary;
use super::plan::BenchPlan;
use super::stats::RequestStats;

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
            writeln!(f, "\n  errors of {}:", summary.name)?;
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

#[cfg(test)]
mod tests {
    use super::super::plan::{DocumentKind, Workload};
    use super::super::window::{MeasurementWindow, StopFlag};
    use super::*;

    fn plan() -> BenchPlan {
        BenchPlan {
            workload: Workload::Renew,
            urls: vec!["http://user:secret@127.0.0.1:8761/eureka".parse().expect("a URL")],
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
        assert!(!report(0).to_string().contains("errors of"));
    }

    #[test]
    fn json_omits_the_password() {
        let json = serde_json::to_value(report(3)).expect("JSON");
        assert_eq!(json["errors"], 3);
        assert_eq!(json["results"][0]["errors"]["answer 404"], 3);
        assert_eq!(json["cleanup"]["cancelled"], 10);
        assert!(!json.to_string().contains("secret"));
    }
}
