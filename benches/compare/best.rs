//! Picks the best-performing configuration for a competing server, to keep the comparison fair.

use std::fmt::Display;

/// The candidate configurations and the one chosen for each workload.
pub struct Best<W> {
    ways: Vec<W>,
    chosen: Vec<(String, W)>,
}

impl<W: Copy + Display> Best<W> {
    pub fn new(ways: Vec<W>) -> Self {
        Self { ways, chosen: Vec::new() }
    }

    /// Measures with the candidate whose first metric is highest. The first call for a workload tries every
    /// candidate; later calls reuse the winner.
    pub fn measure<const N: usize>(
        &mut self,
        what: &str,
        mut measure: impl FnMut(W) -> anyhow::Result<[f64; N]>,
    ) -> anyhow::Result<[f64; N]> {
        if let Some((_, way)) = self.chosen.iter().find(|(name, _)| name == what) {
            return measure(*way);
        }
        let mut tried = Vec::new();
        for way in &self.ways {
            tried.push((measure(*way)?, *way));
        }
        let best = tried.into_iter().max_by(|(one, _), (other, _)| one[0].total_cmp(&other[0]));
        let (values, way) = best.ok_or_else(|| anyhow::anyhow!("no candidate configurations"))?;
        self.chosen.push((what.to_owned(), way));
        Ok(values)
    }

    /// Describes the chosen configurations for the report.
    pub fn remark(&self, of: &str) -> Option<String> {
        let choices: Vec<String> =
            self.chosen.iter().map(|(what, way)| format!("{way} for {what}")).collect();
        (!choices.is_empty()).then(|| format!("{of}, whichever does better: {}.", choices.join("; ")))
    }
}
