//! Estimates a reader's poll interval and the log index delivered to it.
//!
//! A client that returns its cookie is a single process, so its index is that of its last response. Other
//! clients are identified by address and `User-Agent`, so several processes can appear as one reader. That
//! reader has a change only once every process has fetched it. The process count is inferred from timing:
//!
//! | fetch pattern | fetches that cover every process |
//! | --- | --- |
//! | periodic: with three processes polling every 30 s, fetch N follows fetch N-3 by 30 s | the last three |
//! | irregular, or too many processes | all in the last 30 s |
//!
//! Evenly staggered processes look like one process that polls faster. So if N registered instances share
//! the address, at least N fetches are considered.

#[cfg(test)]
mod tests;

use std::num::NonZeroU32;
use std::time::Duration;

use rs_registry_support::runtime::millis;

use super::identity::ReaderId;

/// Timestamp resolution.
const TICK: Duration = Duration::from_millis(10);
/// Fetches this close together count as one: a delta hash mismatch triggers an immediate full fetch.
const BURST_WINDOW: Duration = Duration::from_millis(250);
/// The default fetch interval of Eureka clients.
pub(crate) const DEFAULT_FETCH_INTERVAL: Duration = Duration::from_secs(30);
/// How long fetches are retained: slightly more than [`DEFAULT_FETCH_INTERVAL`], to allow for late clients.
const HISTORY_WINDOW: Duration = Duration::from_secs(31);
/// Every process is assumed to fetch within this window, however many instances share the address.
const COVERAGE_WINDOW: Duration = Duration::from_secs(2 * DEFAULT_FETCH_INTERVAL.as_secs());
/// Lower bound for interval estimates; clients configure their interval in whole seconds.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// After a longer gap the history is discarded, because different processes may be fetching.
const MAX_GAP: Duration = Duration::from_secs(600);
/// Maximum number of processes that can be inferred behind one address.
const MAX_PROCESSES: usize = 5;
/// History length for a single process: enough for its last two intervals.
pub(crate) const SINGLE_PROCESS_HISTORY_LEN: usize = 3;
/// Minimum history length for several processes, regardless of age. Fewer fetches cannot reveal their number.
const MIN_HISTORY_LEN: usize = 2 * MAX_PROCESSES + 1;
const MAX_HISTORY_LEN: usize = 100;

/// Time since the tracker was created, in [`TICK`]s. A fetch from another node can be earlier.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Tick(i64);

/// A fully delivered read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FetchRecord {
    pub started: Tick,
    /// Time from the request to the last byte of the response, in [`TICK`]s.
    duration_ticks: u16,
    /// Whether the client already had a cache and requested only changes.
    has_cache: bool,
    /// Whether several fetches were merged into this one.
    is_merged: bool,
    /// The log index that the response covered.
    index: u64,
    /// The cookie that the response set. A merged fetch has none, because it may stand for several processes.
    offer: Option<CookieOffer>,
}

/// The low bits of a new cookie's ID, enough to distinguish the cookies offered to one reader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CookieOffer(NonZeroU32);

impl CookieOffer {
    pub(crate) fn of(cookie: ReaderId) -> Self {
        Self(NonZeroU32::new(cookie.to_u64() as u32).unwrap_or(NonZeroU32::MIN))
    }
}

/// A delivered read in a form that is independent of a node's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fetch {
    /// The time since it started.
    pub age: Duration,
    pub duration: Duration,
    pub index: u64,
    pub has_cache: bool,
    pub is_merged: bool,
}

/// How a reader is identified, which bounds the number of processes behind it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IdentifiedBy {
    Cookie,
    /// By address, with the number of registered instances at that address.
    Address(usize),
}

/// A reader's recent fetches, oldest first.
#[derive(Debug, Clone, Default)]
pub(crate) struct FetchHistory(Vec<FetchRecord>);

impl Tick {
    pub(crate) fn after(elapsed: Duration) -> Self {
        Self(i64::try_from(elapsed.as_millis() / TICK.as_millis()).unwrap_or(i64::MAX))
    }

    pub(crate) fn before(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(Self::after(duration).0))
    }

    /// Saturates at zero if `earlier` is later.
    pub(crate) fn since(self, earlier: Self) -> Duration {
        let ticks = self.0.saturating_sub(earlier.0).max(0).cast_unsigned();
        Duration::from_millis(ticks.saturating_mul(millis(TICK)))
    }
}

impl FetchRecord {
    pub(crate) fn new(started: Tick, ended: Tick, has_cache: bool, index: u64) -> Self {
        let mut new = Self { started, duration_ticks: 0, has_cache, is_merged: false, index, offer: None };
        new.end_at(ended);
        new
    }

    pub(crate) fn with_offer(self, offer: Option<CookieOffer>) -> Self {
        Self { offer, ..self }
    }

    pub(crate) fn import(fetch: Fetch, now: Tick) -> Self {
        let ended = now.before(fetch.age.saturating_sub(fetch.duration));
        Self {
            is_merged: fetch.is_merged,
            ..Self::new(now.before(fetch.age), ended, fetch.has_cache, fetch.index)
        }
    }

    fn ended(&self) -> Tick {
        Tick(self.started.0.saturating_add(self.duration_ticks.into()))
    }

    fn end_at(&mut self, ended: Tick) {
        let duration_ticks = ended.since(self.started).as_millis() / TICK.as_millis();
        self.duration_ticks = self.duration_ticks.max(u16::try_from(duration_ticks).unwrap_or(u16::MAX));
    }
}

impl FetchHistory {
    /// Records a fetch. Without `has_capacity`, only the minimum history is retained.
    pub(crate) fn add(&mut self, fetch: FetchRecord, identified_by: IdentifiedBy, has_capacity: bool) {
        let is_single_process = identified_by == IdentifiedBy::Cookie;
        if let Some(newest) = self.0.last_mut() {
            let gap = fetch.started.since(newest.started);
            if gap < BURST_WINDOW && (is_single_process || (newest.has_cache && !fetch.has_cache)) {
                newest.end_at(fetch.ended());
                newest.has_cache = fetch.has_cache;
                newest.offer = None;
                // Without a cookie, the two fetches may come from different processes.
                let (older, newer) = (newest.index.min(fetch.index), newest.index.max(fetch.index));
                newest.index = if is_single_process { newer } else { older };
                return;
            }
            if gap > MAX_GAP && !is_single_process {
                self.0.clear();
            }
        }
        if self.0.len() < SINGLE_PROCESS_HISTORY_LEN {
            self.0.reserve_exact(1);
        } else if is_single_process {
            self.0.drain(..=self.0.len() - SINGLE_PROCESS_HISTORY_LEN);
        }
        self.0.push(fetch);
        if !is_single_process {
            self.prune(if has_capacity { MAX_HISTORY_LEN } else { MIN_HISTORY_LEN });
        }
    }

    /// Drops obsolete fetches and limits the history to `max_len`.
    fn prune(&mut self, max_len: usize) {
        let old = self.0.len() - self.within(HISTORY_WINDOW);
        // Keep the newest obsolete fetch: it marks the start of the following interval.
        let obsolete = old.saturating_sub(1).min(self.0.len().saturating_sub(MIN_HISTORY_LEN));
        self.0.drain(..obsolete);
        if self.0.len() > max_len {
            // Merge adjacent fetches so that fewer entries cover the same time span.
            let merge_window = HISTORY_WINDOW / (max_len - 1).min(30) as u32;
            self.0.dedup_by(|newer, older| {
                let should_merge = newer.started.since(older.started) < merge_window;
                if should_merge {
                    older.end_at(newer.ended());
                    older.is_merged = true;
                    older.offer = None;
                    older.index = older.index.min(newer.index);
                }
                should_merge
            });
        }
        if self.0.len() > max_len {
            self.0.drain(..self.0.len() - max_len);
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn export(&self, now: Tick) -> impl Iterator<Item = Fetch> {
        self.0.iter().map(move |fetch| Fetch {
            age: now.since(fetch.started),
            duration: fetch.ended().since(fetch.started),
            index: fetch.index,
            has_cache: fetch.has_cache,
            is_merged: fetch.is_merged,
        })
    }

    /// The lowest log index of any retained fetch; 0 if there is none.
    pub(crate) fn oldest_index(&self) -> u64 {
        self.0.iter().map(|fetch| fetch.index).min().unwrap_or_default()
    }

    /// The log index delivered to every process; 0 if nothing was delivered yet.
    pub(crate) fn index(&self, identified_by: IdentifiedBy) -> u64 {
        let covering = self.0.iter().rev().take(self.covering_fetches(identified_by));
        covering.map(|fetch| fetch.index).min().unwrap_or_default()
    }

    /// The poll interval of a single process; `None` while each fetch may be from a different one.
    pub(crate) fn interval(&self, identified_by: IdentifiedBy) -> Option<Duration> {
        let covering = self.covering_fetches(identified_by);
        if covering == self.0.len() {
            return None;
        }
        let started = |position: usize| self.0.iter().rev().nth(position).map(|fetch| fetch.started);
        let gap = |newer: usize| Some(started(newer)?.since(started(newer + covering)?));
        // Also consider the previous interval: a client backs off while its server is unreachable, so the
        // last interval alone would be too short once it recovers.
        let estimate = gap(0).max(gap(1))?.max(MIN_INTERVAL);
        let is_measured = identified_by == IdentifiedBy::Cookie || self.processes().is_some();
        Some(if is_measured { estimate } else { estimate.min(DEFAULT_FETCH_INTERVAL) })
    }

    /// The shortest time between two retained fetches of a single process.
    pub(crate) fn shortest_interval(&self) -> Option<Duration> {
        let gaps = self.0.array_windows().map(|[older, newer]| newer.started.since(older.started));
        Some(gaps.min()?.max(MIN_INTERVAL))
    }

    /// The number of most recent fetches that includes at least one from every process.
    fn covering_fetches(&self, identified_by: IdentifiedBy) -> usize {
        match identified_by {
            IdentifiedBy::Cookie | IdentifiedBy::Address(1) => 1,
            IdentifiedBy::Address(instances) => {
                let counted = self.processes().unwrap_or_else(|| self.within(HISTORY_WINDOW).max(2));
                counted.max(instances.min(self.within(COVERAGE_WINDOW)))
            }
        }
        .min(self.0.len())
    }

    /// The number of fetches that ended at most `time` before the newest one started.
    fn within(&self, time: Duration) -> usize {
        let Some(newest) = self.0.last() else { return 0 };
        self.0.iter().rev().take_while(|fetch| newest.started.since(fetch.ended()) <= time).count()
    }

    /// Whether any client process polls at a fixed interval: two fetches are [`DEFAULT_FETCH_INTERVAL`]
    /// apart, or three are evenly spaced and the next is not yet overdue.
    pub(crate) fn is_periodic(&self) -> bool {
        let Some(newest) = self.0.last() else { return false };
        self.0.iter().enumerate().rev().any(|(position, third)| {
            let earlier = &self.0[..position];
            earlier.iter().rev().any(|second| {
                let gap = third.started.since(second.started);
                let tolerance = BURST_WINDOW / 2 + gap / 64;
                // The earliest fetch that is at most one interval before `second`.
                let first = earlier.partition_point(|it| second.started.since(it.started) > gap + tolerance);
                let is_repeated = gap + BURST_WINDOW >= MIN_INTERVAL
                    && newest.started.since(third.started) <= 2 * gap
                    && second.started.since(earlier[first].started) + tolerance >= gap;
                is_repeated || gap.abs_diff(DEFAULT_FETCH_INTERVAL) <= BURST_WINDOW
            })
        })
    }

    /// Removes the fetch that set this cookie, and returns it as a new history.
    pub(crate) fn take(&mut self, offer: CookieOffer) -> Option<Self> {
        let position = self.0.iter().position(|fetch| fetch.offer == Some(offer))?;
        Some(Self(vec![self.0.remove(position)]))
    }

    /// When the latest response was delivered.
    pub(crate) fn last_delivery(&self) -> Option<Tick> {
        self.0.last().map(FetchRecord::ended)
    }
}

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
    fn processes(&self) -> Option<usize> {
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

    /// Evaluates the poll intervals under the assumption that `processes` processes fetch round-robin.
    /// Returns `None` if those intervals are too irregular.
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
