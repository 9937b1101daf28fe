//! Reads a node's metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use crate::http::Request;

/// The samples of one scrape of `/metrics`.
#[derive(Debug)]
pub struct MetricSamples {
    /// Values keyed by name and labels, such as `name{label="value"}`.
    values: BTreeMap<String, f64>,
    /// All sample names implied by the `# TYPE` lines, including those with no samples yet.
    names: BTreeSet<String>,
}

impl MetricSamples {
    /// # Panics
    /// If the response is not valid OpenMetrics text.
    pub fn scrape(addr: SocketAddr) -> Self {
        let response = Request::get("/metrics").header("Accept", "application/openmetrics-text").expect(addr);
        assert_eq!(response.status, 200, "GET /metrics at {addr}");
        let text = response.text();
        assert!(text.ends_with("# EOF\n"), "metrics are truncated:\n{text}");
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        let value = |line: &str| {
            let (name, value) = line.rsplit_once(' ')?;
            Some((name.to_owned(), value.parse().ok()?))
        };
        let values =
            lines.map(|line| value(line).unwrap_or_else(|| panic!("not a sample: {line}"))).collect();
        let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
        let names = types.flat_map(|(name, kind)| sample_names(name, kind)).collect();
        Self { values, names }
    }

    /// The value of the sample with this name and these labels.
    ///
    /// # Panics
    /// If there is no such sample.
    pub fn value(&self, sample: &str) -> f64 {
        *self.values.get(sample).unwrap_or_else(|| panic!("no {sample} in {self:#?}"))
    }

    /// Sums all samples with this name, across all labels.
    pub fn sum(&self, name: &str) -> f64 {
        let labeled = format!("{name}{{");
        let matching =
            self.values.iter().filter(|(sample, _)| *sample == name || sample.starts_with(&labeled));
        matching.map(|(_, value)| value).sum()
    }

    pub fn names(&self) -> &BTreeSet<String> {
        &self.names
    }
}

fn sample_names(name: &str, kind: &str) -> Vec<String> {
    let suffixes: &[&str] = match kind {
        "gauge" => &[""],
        "counter" => &["_total"],
        "info" => &["_info"],
        "histogram" => &["_bucket", "_count", "_sum"],
        other => panic!("{name} has unknown type {other}"),
    };
    suffixes.iter().map(|suffix| format!("{name}{suffix}")).collect()
}
