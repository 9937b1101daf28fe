//! Collects benchmark samples and failures.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Value, json};

use super::common::{Machine, median};
use super::measure::{Group, Measure, Server};
use super::settings::Settings;

#[derive(Debug, Default)]
pub struct Results {
    samples: BTreeMap<(Measure, Server), Vec<f64>>,
    /// Methodology notes for the report.
    pub notes: Vec<String>,
    /// Error messages of failed measurements.
    pub problems: Vec<String>,
}

/// Summary statistics of a metric across all rounds.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Summary {
    pub median: f64,
    pub min: f64,
    pub max: f64,
}

/// The results of one server in one round.
pub struct Round<'a> {
    pub settings: &'a Settings,
    server: Server,
    results: &'a mut Results,
}

impl Results {
    pub fn round<'a>(&'a mut self, server: Server, settings: &'a Settings) -> Round<'a> {
        Round { settings, server, results: self }
    }

    /// Returns the value, or records the error and returns `None`.
    pub fn keep<T>(&mut self, what: &str, made: anyhow::Result<T>) -> Option<T> {
        made.map_err(|error| self.fail(&format!("{what}: {error:#}"))).ok()
    }

    pub fn summary(&self, measure: Measure, server: Server) -> Option<Summary> {
        let values = self.samples.get(&(measure, server))?;
        Some(Summary {
            median: median(values)?,
            min: values.iter().copied().reduce(f64::min)?,
            max: values.iter().copied().reduce(f64::max)?,
        })
    }

    pub fn json(&self, settings: &Settings, machine: &Machine) -> Value {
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
    fn fail(&mut self, problem: &str) {
        eprintln!("compare: {problem}");
        if !self.problems.iter().any(|known| known == problem) {
            self.problems.push(problem.to_owned());
        }
    }
}

impl Round<'_> {
    pub fn wants(&self, group: Group) -> bool {
        self.settings.group(group)
    }

    /// Whether any group other than `group` is selected.
    pub fn wants_but(&self, group: Group) -> bool {
        Group::ALL.into_iter().any(|other| other != group && self.wants(other))
    }

    pub fn wants_any(&self, groups: &[Group]) -> bool {
        groups.iter().any(|group| self.wants(*group))
    }

    pub fn take(&mut self, measure: Measure, value: f64) {
        self.results.samples.entry((measure, self.server)).or_default().push(value);
    }

    /// Runs a measurement and records its samples or its error.
    pub fn attempt<const N: usize>(
        &mut self,
        measures: [Measure; N],
        measured: impl FnOnce(&Settings) -> anyhow::Result<[f64; N]>,
    ) {
        match measured(self.settings) {
            Ok(values) => {
                measures.into_iter().zip(values).for_each(|(measure, value)| self.take(measure, value))
            }
            Err(error) => self.fail(measures[0].title().0, &error),
        }
    }

    pub fn fail(&mut self, what: &str, error: &anyhow::Error) {
        self.results.fail(&format!("{}: {what}: {error:#}", self.server.title()));
    }
}
