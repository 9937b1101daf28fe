//! Collects the metrics of one scrape and encodes them as text.

use std::fmt;

use prometheus_client::encoding::text::encode;
use prometheus_client::encoding::{EncodeGaugeValue, EncodeMetric, MetricEncoder};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::{MetricType, TypedMetric};
use prometheus_client::registry::{Metric, Registry};

/// The metrics of one `/metrics` response.
#[derive(Default)]
pub struct Scrape(Registry);

impl Scrape {
    /// Adds a metric, with the prefix `rs_registry_`.
    pub fn register(&mut self, name: &str, help: &str, metric: impl Metric) {
        self.0.register(format!("rs_registry_{name}"), help, metric);
    }

    pub(super) fn unprefixed(&mut self) -> &mut Registry {
        &mut self.0
    }

    pub fn gauge<N>(&mut self, name: &str, help: &str, value: N)
    where
        ConstGauge<N>: Metric,
    {
        self.register(name, help, ConstGauge::new(value));
    }

    /// Adds one gauge per value of `label`.
    pub fn gauges<N: EncodeGaugeValue + fmt::Debug + Send + Sync + 'static>(
        &mut self,
        name: &str,
        help: &str,
        label: &'static str,
        series: impl IntoIterator<Item = (impl ToString, N)>,
    ) {
        let series = series.into_iter().map(|(key, value)| (key, ConstGauge::new(value)));
        self.register(name, help, LabeledFamily::by(label, series));
    }

    pub fn counter(&mut self, name: &str, help: &str, value: u64) {
        self.register(name, help, ConstCounter::new(value));
    }

    /// Adds one counter per value of `label`.
    pub fn counters(
        &mut self,
        name: &str,
        help: &str,
        label: &'static str,
        series: impl IntoIterator<Item = (impl ToString, u64)>,
    ) {
        let series = series.into_iter().map(|(key, value)| (key, ConstCounter::new(value)));
        self.register(name, help, LabeledFamily::by(label, series));
    }

    /// Only fails if writing to a `String` does.
    pub fn encode(&self, format: ExpositionFormat) -> Result<String, fmt::Error> {
        let mut text = String::new();
        encode(&mut text, &self.0)?;
        Ok(match format {
            ExpositionFormat::OpenMetrics => text,
            ExpositionFormat::Prometheus => to_prometheus(&text),
        })
    }
}

/// A metric family that is only assembled at scrape time, so instrumented code holds its series directly.
#[derive(Debug)]
pub struct LabeledFamily<M>(Vec<(Vec<(&'static str, String)>, M)>);

impl<M> LabeledFamily<M> {
    pub fn by<V: ToString>(label: &'static str, series: impl IntoIterator<Item = (V, M)>) -> Self {
        Self::from_label_sets([label], series.into_iter().map(|(value, metric)| ([value], metric)))
    }

    pub fn from_label_sets<V: ToString, const N: usize>(
        labels: [&'static str; N],
        series: impl IntoIterator<Item = ([V; N], M)>,
    ) -> Self {
        let pairs = |values: [V; N]| labels.into_iter().zip(values.map(|value| value.to_string())).collect();
        Self(series.into_iter().map(|(values, metric)| (pairs(values), metric)).collect())
    }
}

impl<M: EncodeMetric + TypedMetric> EncodeMetric for LabeledFamily<M> {
    fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        self.0.iter().try_for_each(|(labels, metric)| metric.encode(encoder.encode_family(labels)?))
    }

    fn metric_type(&self) -> MetricType {
        M::TYPE
    }
}

/// The two text formats carry the same samples but declare metric types differently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpositionFormat {
    OpenMetrics,
    /// Version 0.0.4, which every scraper supports.
    Prometheus,
}

impl ExpositionFormat {
    pub fn media_type(self) -> &'static str {
        match self {
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
            Self::Prometheus => "text/plain; version=0.0.4; charset=utf-8",
        }
    }
}

/// Converts OpenMetrics text to the older Prometheus format, which declares counters and info metrics by
/// their full sample name and has no `UNIT` or `EOF` lines. Exemplars would need stripping too, but we emit
/// none.
fn to_prometheus(open_metrics: &str) -> String {
    let mut text = String::with_capacity(open_metrics.len() + open_metrics.len() / 16);
    let mut help = "";
    for line in open_metrics.lines() {
        if let Some(described) = line.strip_prefix("# HELP ") {
            help = described.split_once(' ').map_or("", |(_, help)| help);
        } else if let Some((family, kind)) =
            line.strip_prefix("# TYPE ").and_then(|typed| typed.split_once(' '))
        {
            let (suffix, kind) = match kind {
                "counter" => ("_total", "counter"),
                "info" => ("_info", "gauge"),
                same => ("", same),
            };
            text.extend(["# HELP ", family, suffix, " ", help, "\n"]);
            text.extend(["# TYPE ", family, suffix, " ", kind, "\n"]);
        } else if !line.starts_with('#') {
            text.extend([line, "\n"]);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prometheus_format_declares_full_sample_names() {
        let open_metrics = "# HELP build The version.\n# TYPE build info\nbuild_info{version=\"1\"} 1\n\
                    # HELP asked Requests.\n# TYPE asked counter\nasked_total{by=\"# EOF\"} 2\n\
                    # HELP took_seconds Time.\n# TYPE took_seconds histogram\n# UNIT took_seconds seconds\n\
                    took_seconds_sum 0.5\ntook_seconds_bucket{le=\"+Inf\"} 1\n\
                    # HELP open Open.\n# TYPE open gauge\nopen 1\n# EOF\n";
        let text = "# HELP build_info The version.\n# TYPE build_info gauge\nbuild_info{version=\"1\"} 1\n\
                    # HELP asked_total Requests.\n# TYPE asked_total counter\nasked_total{by=\"# EOF\"} 2\n\
                    # HELP took_seconds Time.\n# TYPE took_seconds histogram\n\
                    took_seconds_sum 0.5\ntook_seconds_bucket{le=\"+Inf\"} 1\n\
                    # HELP open Open.\n# TYPE open gauge\nopen 1\n";
        assert_eq!(to_prometheus(open_metrics), text);
    }
}
