//! Infers the number of processes behind one reader from the timing of their fetches.

use std::time::Duration;

use super::{
    BURST_WINDOW, FetchHistory, FetchRecord, HISTORY_WINDOW, MAX_PROCESSES, MIN_INTERVAL, TICK, Tick,
};

/// With fewer samples than this, a stricter jitter threshold applies.
const MIN_RELIABLE_SAMPLES: usize = 8;
/// Only the most recent intervals are compared.
const MAX_SAMPLES: usize = 14;

/// How well the fetch times fit a given process count.
struct ProcessCountFit {
    /// The median interval between two fetches of one process.
    median: Duration,
    /// The mean absolute deviation from the median.
    deviation: Duration,
}

impl FetchHistory {
    /// Returns the process count that gives the most regular intervals, if any count fits.
    pub(super) fn processes(&self) -> Option<usize> {
        let mut recent = self.0.iter().rev().take(self.within(HISTORY_WINDOW));
        if recent.any(|fetch| fetch.is_merged) {
            return None;
        }
        let fits: Vec<_> = (1..=MAX_PROCESSES).map(|processes| self.fit(processes)).collect();
        let min_deviation = fits.iter().flatten().map(|fit| fit.deviation).min()?;
        // Prefer the smallest count that fits about as well: with jitter, a larger one can win by chance.
        let is_good =
            |fit: &ProcessCountFit| fit.deviation <= min_deviation * 3 / 2 + TICK + fit.median / 300;
        fits.iter().position(|fit| fit.as_ref().is_some_and(is_good)).map(|index| index + 1)
    }

    /// Evaluates the intervals that `processes` processes would have if they fetched in turn. Returns `None`
    /// if those intervals are too irregular.
    fn fit(&self, processes: usize) -> Option<ProcessCountFit> {
        // With fewer fetches, one late fetch could be part of every interval and make them look equal.
        if self.0.len() < (2 * processes + 1).max(3) {
            return None;
        }
        let newest = self.0.last()?.started;
        let fit_from = |from: fn(&FetchRecord) -> Tick| {
            let newer = self.0.iter().rev();
            let intervals = newer.clone().zip(newer.skip(processes));
            let intervals = intervals.map(|(newer, older)| (newer.started, newer.started.since(from(older))));
            let mut latest: Vec<Duration> =
                intervals.clone().take(MAX_SAMPLES).map(|(_, interval)| interval).collect();
            latest.sort_unstable();
            let median = latest[latest.len() / 2];
            let sum: Duration = latest.iter().map(|interval| interval.abs_diff(median)).sum();
            let deviation = sum / latest.len() as u32;
            let tolerance_divisor = if latest.len() < MIN_RELIABLE_SAMPLES { 8 } else { 5 };
            // An additional, slower process would add fetches and make some intervals shorter than this.
            let min_interval = median - median * 3 / (4 * (processes as u32 + 1));
            let mut recent = intervals.take_while(|(at, _)| newest.since(*at) <= HISTORY_WINDOW);
            let is_possible = median + BURST_WINDOW >= MIN_INTERVAL
                && deviation <= median / (tolerance_divisor * processes as u32)
                && recent.all(|(_, interval)| interval >= min_interval);
            is_possible.then_some(ProcessCountFit { median, deviation })
        };
        // Some clients time the interval from the start of a fetch, others from the end of a long poll.
        let fits = fit_from(|fetch| fetch.started).into_iter().chain(fit_from(FetchRecord::ended));
        fits.min_by_key(|fit| fit.deviation)
    }
}
