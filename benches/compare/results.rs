//! Collects benchmark samples and failures.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Value, json};

use super::common::{HostInfo, median};
use super::measure::{BenchMetric, MetricGroup, Server};
use super::settings::CompareConfig;

#[derive(Debug, Default)]
pub struct BenchResults {
    samples: BTreeMap<(BenchMetric, Server), Vec<f64>>,
    /// Methodology notes for the report.
    pub notes: Vec<String>,
    /// Error messages of failed measurements.
    pub problems: Vec<String>,
}

/// Summary statistics of a metric across all rounds.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct MetricSummary {
    pub median: f64,
    pub min: f64,
    pub max: f64,
}

/// The results of one server in one round.
pub struct BenchRound<'a> {
    pub settings: &'a CompareConfig,
    server: Server,
    results: &'a mut BenchResults,
}

impl BenchResults {
    pub fn round<'a>(&'a mut self, server: Server, settings: &'a CompareConfig) -> BenchRound<'a> {
        BenchRound { settings, server, results: self }
    }

    /// Returns the value, or records the error and returns `None`.
    pub fn ok_or_record<T>(&mut self, context: &str, result: anyhow::Result<T>) -> Option<T> {
        result.map_err(|error| self.record_failure(&format!("{context}: {error:#}"))).ok()
    }

    pub fn summary(&self, measure: BenchMetric, server: Server) -> Option<MetricSummary> {
        let values = self.samples.get(&(measure, server))?;
        Some(MetricSummary {
            median: median(values)?,
            min: values.iter().copied().reduce(f64::min)?,
            max: values.iter().copied().reduce(f64::max)?,
        })
    }

    pub fn json(&self, settings: &CompareConfig, machine: &HostInfo) -> Value {
        let results: Vec<Value> = self
            .samples
            .iter()
            .map(|((measure, server), values)| {
                let (title, unit) = measure.title();
                let summary = self.summary(*measure, *server);
                json!({"measure": measure, "title": title, "unit": unit, "server": server, "samples": values, "summary": summary})
            })
            .collect();
        let (notes, problems) = (&self.notes, &self.problems);
        json!({"machine": machine, "settings": settings, "results": results, "notes": notes, "problems": problems})
    }

    /// Prints a failure immediately and records it for the report, deduplicated across rounds.
    fn record_failure(&mut self, problem: &str) {
        eprintln!("compare: {problem}");
        if !self.problems.iter().any(|recorded| recorded == problem) {
            self.problems.push(problem.to_owned());
        }
    }
}

impl BenchRound<'_> {
    pub fn is_selected(&self, group: MetricGroup) -> bool {
        self.settings.group(group)
    }

    /// Whether any group other than `group` is selected.
    pub fn any_selected_except(&self, group: MetricGroup) -> bool {
        MetricGroup::ALL.into_iter().any(|other| other != group && self.is_selected(other))
    }

    pub fn any_selected(&self, groups: &[MetricGroup]) -> bool {
        groups.iter().any(|group| self.is_selected(*group))
    }

    pub fn record(&mut self, measure: BenchMetric, value: f64) {
        self.results.samples.entry((measure, self.server)).or_default().push(value);
    }

    /// Runs a measurement and records its samples or its error.
    pub fn measure_and_record<const N: usize>(
        &mut self,
        measures: [BenchMetric; N],
        run: impl FnOnce(&CompareConfig) -> anyhow::Result<[f64; N]>,
    ) {
        match run(self.settings) {
            Ok(values) => {
                measures.into_iter().zip(values).for_each(|(measure, value)| self.record(measure, value))
            }
            Err(error) => self.record_failure(measures[0].title().0, &error),
        }
    }

    pub fn record_failure(&mut self, context: &str, error: &anyhow::Error) {
        self.results.record_failure(&format!("{}: {context}: {error:#}", self.server.title()));
    }
}
