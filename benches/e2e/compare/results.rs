//! Collects benchmark samples and failures, and formats them as Markdown.

use std::collections::BTreeMap;
use std::fmt::Write;

use clap::ValueEnum;
use serde::Serialize;
use serde_json::{Value, json};

use super::config::{BenchMetric, CompareConfig, MetricGroup, Server};
use crate::common::{HostInfo, format_number, median};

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

impl MetricSummary {
    fn of(values: &[f64]) -> Option<Self> {
        Some(Self {
            median: median(values)?,
            min: values.iter().copied().reduce(f64::min)?,
            max: values.iter().copied().reduce(f64::max)?,
        })
    }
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
        MetricSummary::of(self.samples.get(&(measure, server))?)
    }

    /// rs-registry's result divided by that of `server` in the same round, because the machine's speed drifts.
    /// `None` unless both were measured equally often.
    fn ratio(&self, measure: BenchMetric, server: Server) -> Option<MetricSummary> {
        let (ours, theirs) =
            (self.samples.get(&(measure, Server::Ours))?, self.samples.get(&(measure, server))?);
        let ratios: Vec<f64> = ours.iter().zip(theirs).map(|(ours, theirs)| ours / theirs).collect();
        MetricSummary::of(&ratios).filter(|_| ours.len() == theirs.len())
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
        MetricGroup::value_variants().iter().any(|other| *other != group && self.is_selected(*other))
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

const EMPTY_CELL: &str = "–";
/// How long a change stays in the delta.
const DELTA_RETENTION_SECS: u32 = 180;

pub fn markdown(settings: &CompareConfig, machine: &HostInfo, results: &BenchResults) -> String {
    let mut text = String::from("# rs-registry compared with other servers\n\n");
    // Writing to a String cannot fail.
    let _ = write!(text, "{machine}");
    text.push_str(&methodology(settings));
    text.push_str("\n## Medians\n\n");
    let others: Vec<Server> = Server::ALL.into_iter().filter(|server| *server != Server::Ours).collect();
    let columns: Vec<Server> = [Server::Ours].into_iter().chain(others.iter().copied()).collect();
    table(&mut text, &columns, |measure, server| results.summary(measure, server).map(cell));
    text.push_str("\n## Ratios: rs-registry ÷ other server, per round\n\n");
    table(&mut text, &others, |measure, server| results.ratio(measure, server).map(cell));
    list(&mut text, "Chosen in the first round", &results.notes);
    list(&mut text, "Not measured", &results.problems);
    text
}

fn methodology(settings: &CompareConfig) -> String {
    format!(
        "\nMedians of {} rounds, with the minimum and maximum in parentheses. Each round measures every server in turn. \
         Each load runs for {} s after a {} s warm-up (plus 40 s of writes per JVM), over 64 connections spread across all \
         nodes, on the same cores as the servers. The paced workload is measured {} s after registration, when deltas {}.\n\n\
         - rs-registry acknowledges a write once it is synced (`fdatasync`) on two of three nodes, which share one disk.\n\
         - Bare axum is one process that replays a node's responses and stores nothing. Each read is measured \
         immediately after the same read on rs-registry.\n\
         - etcd stores a registration as a lease and a value, both synced on two of three members. A renewal is a \
         keep-alive, which the leader handles in memory without replicating or persisting it.\n\
         - Spring Eureka acknowledges writes from one server's memory and replicates them asynchronously. Nothing is \
         persisted. Full reads and deltas come from a cache that is up to 30 s stale.\n",
        settings.rounds,
        settings.secs,
        settings.warm_up_secs,
        settings.paced_warm_up_secs,
        if settings.paced_warm_up_secs < DELTA_RETENTION_SECS { "list every instance" } else { "are empty" },
    )
}

/// Writes one row per measured metric.
fn table(text: &mut String, columns: &[Server], cell: impl Fn(BenchMetric, Server) -> Option<String>) {
    let titles: Vec<&str> = columns.iter().map(|server| server.title()).collect();
    let _ = writeln!(text, "| metric | {} |", titles.join(" | "));
    let _ = writeln!(text, "| --- |{}", " ---: |".repeat(columns.len()));
    for measure in BenchMetric::ALL {
        let cells: Vec<Option<String>> = columns.iter().map(|server| cell(measure, *server)).collect();
        if cells.iter().any(Option::is_some) {
            let cells: Vec<String> =
                cells.into_iter().map(|cell| cell.unwrap_or_else(|| EMPTY_CELL.to_owned())).collect();
            let (title, unit) = measure.title();
            let _ = writeln!(text, "| {title}, {unit} | {} |", cells.join(" | "));
        }
    }
}

fn cell(summary: MetricSummary) -> String {
    let MetricSummary { median, min, max } = summary;
    if min == max {
        format_number(median)
    } else {
        format!("{} ({}..{})", format_number(median), format_number(min), format_number(max))
    }
}

fn list(text: &mut String, title: &str, lines: &[String]) {
    if !lines.is_empty() {
        let _ = writeln!(text, "\n{title}:\n");
        for line in lines {
            let _ = writeln!(text, "- {line}");
        }
    }
}
