//! Picks the best-performing configuration for a competing server, to keep the comparison fair.

use std::fmt::Display;

/// The candidate configurations and the one chosen for each workload.
pub struct Tuner<W> {
    candidates: Vec<W>,
    chosen: Vec<(String, W)>,
}

impl<W: Copy + Display> Tuner<W> {
    pub fn new(candidates: Vec<W>) -> Self {
        Self { candidates, chosen: Vec::new() }
    }

    /// Measures with the candidate whose first metric is highest. The first call for a workload tries every
    /// candidate; later calls reuse the winner.
    pub fn measure<const N: usize>(
        &mut self,
        workload: &str,
        mut measure: impl FnMut(W) -> anyhow::Result<[f64; N]>,
    ) -> anyhow::Result<[f64; N]> {
        if let Some((_, candidate)) = self.chosen.iter().find(|(name, _)| name == workload) {
            return measure(*candidate);
        }
        let mut trials = Vec::new();
        for candidate in &self.candidates {
            trials.push((measure(*candidate)?, *candidate));
        }
        let best = trials.into_iter().max_by(|(one, _), (other, _)| one[0].total_cmp(&other[0]));
        let (values, candidate) = best.ok_or_else(|| anyhow::anyhow!("no candidate configurations"))?;
        self.chosen.push((workload.to_owned(), candidate));
        Ok(values)
    }

    /// Describes the chosen configurations for the report.
    pub fn describe(&self, subject: &str) -> Option<String> {
        let choices: Vec<String> =
            self.chosen.iter().map(|(workload, candidate)| format!("{candidate} for {workload}")).collect();
        (!choices.is_empty()).then(|| format!("{subject}, whichever does better: {}.", choices.join("; ")))
    }
}
