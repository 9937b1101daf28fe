//! Infers the number of processes behind one reader from the timing of their fetches.

use std::time::Duration;

use super::{BURST, Fetch, MOST_PROCESSES, Moment, Pace, REMEMBERED, SHORTEST_INTERVAL, TICK};

/// With fewer samples than this, a stricter jitter threshold applies.
const ENOUGH_PAUSES: usize = 8;
/// Only the most recent intervals are compared.
const MOST_PAUSES: usize = 14;

/// How well the fetch times fit a given process count.
struct Fit {
    /// The median interval between two fetches of one process.
    usual: Duration,
    /// The mean absolute deviation from the median.
    difference: Duration,
}

impl Pace {
    /// Returns the process count that gives the most regular intervals, if any count fits.
    pub(super) fn processes(&self) -> Option<usize> {
        let mut recent = self.0.iter().rev().take(self.within(REMEMBERED));
        if recent.any(|fetch| fetch.is_joined) {
            return None;
        }
        let fits: Vec<_> = (1..=MOST_PROCESSES).map(|processes| self.fit(processes)).collect();
        let least = fits.iter().flatten().map(|fit| fit.difference).min()?;
        // Prefer the smallest count that fits about as well: with jitter, a larger one can win by chance.
        let is_good = |fit: &Fit| fit.difference <= least * 3 / 2 + TICK + fit.usual / 300;
        fits.iter().position(|fit| fit.as_ref().is_some_and(is_good)).map(|place| place + 1)
    }

    /// Evaluates the intervals that `processes` processes would have if they fetched in turn. Returns `None`
    /// if those intervals are too irregular.
    fn fit(&self, processes: usize) -> Option<Fit> {
        // With fewer fetches, one late fetch could be part of every interval and make them look equal.
        if self.0.len() < (2 * processes + 1).max(3) {
            return None;
        }
        let newest = self.0.last()?.begun;
        let of = |from: fn(&Fetch) -> Moment| {
            let newer = self.0.iter().rev();
            let pauses = newer.clone().zip(newer.skip(processes));
            let pauses = pauses.map(|(newer, older)| (newer.begun, newer.begun.since(from(older))));
            let mut latest: Vec<Duration> =
                pauses.clone().take(MOST_PAUSES).map(|(_, pause)| pause).collect();
            latest.sort_unstable();
            let usual = latest[latest.len() / 2];
            let sum: Duration = latest.iter().map(|pause| pause.abs_diff(usual)).sum();
            let difference = sum / latest.len() as u32;
            let share = if latest.len() < ENOUGH_PAUSES { 8 } else { 5 };
            // An additional, slower process would add fetches and make some intervals shorter than this.
            let shortest = usual - usual * 3 / (4 * (processes as u32 + 1));
            let mut recent = pauses.take_while(|(at, _)| newest.since(*at) <= REMEMBERED);
            let is_possible = usual + BURST >= SHORTEST_INTERVAL
                && difference <= usual / (share * processes as u32)
                && recent.all(|(_, pause)| pause >= shortest);
            is_possible.then_some(Fit { usual, difference })
        };
        // Some clients time the interval from the start of a fetch, others from the end of a long poll.
        let fits = of(|fetch| fetch.begun).into_iter().chain(of(Fetch::ended));
        fits.min_by_key(|fit| fit.difference)
    }
}
