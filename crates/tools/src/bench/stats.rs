//! Request statistics, recorded per connection and merged at the end.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;
use tokio::time::Instant;

use super::connection::{RequestFailure, ResponseSummary};
use super::window::MeasurementWindow;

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
    use super::super::window::StopFlag;
    use super::*;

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
