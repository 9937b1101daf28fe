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

mod processes;
#[cfg(test)]
mod tests;

use std::time::Duration;

/// Timestamp resolution. A `u32` of ticks covers more than a year.
const TICK: Duration = Duration::from_millis(10);
/// Fetches this close together count as one: a delta hash mismatch triggers an immediate full fetch.
const BURST: Duration = Duration::from_millis(250);
/// The default fetch interval of Eureka clients.
pub const USUAL_INTERVAL: Duration = Duration::from_secs(30);
/// How long fetches are retained: slightly more than [`DEFAULT_FETCH_INTERVAL`], to allow for late clients.
const REMEMBERED: Duration = Duration::from_secs(31);
/// Every process is assumed to fetch within this window, however many instances share the address.
const COVERED: Duration = Duration::from_secs(2 * USUAL_INTERVAL.as_secs());
/// Lower bound for interval estimates; clients configure their interval in whole seconds.
const SHORTEST_INTERVAL: Duration = Duration::from_secs(1);
/// After a longer gap the history is discarded, because different processes may be fetching.
const LONGEST_PAUSE: Duration = Duration::from_secs(600);
/// Maximum number of processes that can be inferred behind one address.
const MOST_PROCESSES: usize = 5;
/// History length for a single process: enough for its last two intervals.
pub const OF_ONE: usize = 3;
/// Minimum history length for several processes, regardless of age. Fewer fetches cannot reveal their number.
const LEAST_REMEMBERED: usize = 2 * MOST_PROCESSES + 1;
const MOST_REMEMBERED: usize = 100;

/// Time since the tracker was created, in [`TICK`]s.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Moment(u32);

/// A fully delivered read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fetch {
    pub begun: Moment,
    /// Time from the request to the last byte of the response, in [`TICK`]s.
    took: u16,
    /// Whether the client already had a cache and requested only changes.
    has_list: bool,
    /// Whether several fetches were merged into this one.
    is_joined: bool,
    /// The log index that the response covered.
    index: u64,
}

/// How a reader is identified, which bounds the number of processes behind it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KnownBy {
    Cookie,
    /// By address, with the number of registered instances at that address.
    Address(usize),
}

/// A reader's recent fetches, oldest first.
#[derive(Debug, Clone, Default)]
pub struct Pace(Vec<Fetch>);

impl Moment {
    pub fn after(elapsed: Duration) -> Self {
        // Wraps after more than a year; differences use wrapping arithmetic.
        Self((elapsed.as_millis() / TICK.as_millis()) as u32)
    }

    /// Saturates at zero if `earlier` is later.
    pub fn since(self, earlier: Self) -> Duration {
        TICK * self.0.wrapping_sub(earlier.0).cast_signed().max(0).cast_unsigned()
    }
}

impl Fetch {
    pub fn new(begun: Moment, ended: Moment, has_list: bool, index: u64) -> Self {
        let mut new = Self { begun, took: 0, has_list, is_joined: false, index };
        new.end_at(ended);
        new
    }

    fn ended(&self) -> Moment {
        Moment(self.begun.0.wrapping_add(self.took.into()))
    }

    fn end_at(&mut self, ended: Moment) {
        let took = ended.since(self.begun).as_millis() / TICK.as_millis();
        self.took = self.took.max(u16::try_from(took).unwrap_or(u16::MAX));
    }
}

impl Pace {
    /// Records a fetch. Without `has_capacity`, only the minimum history is retained.
    pub fn add(&mut self, fetch: Fetch, known_by: KnownBy, has_room: bool) {
        let is_one = known_by == KnownBy::Cookie;
        if let Some(newest) = self.0.last_mut() {
            let pause = fetch.begun.since(newest.begun);
            if pause < BURST && (is_one || (newest.has_list && !fetch.has_list)) {
                newest.end_at(fetch.ended());
                newest.has_list = fetch.has_list;
                // Without a cookie, the two fetches may come from different processes.
                let (older, newer) = (newest.index.min(fetch.index), newest.index.max(fetch.index));
                newest.index = if is_one { newer } else { older };
                return;
            }
            if pause > LONGEST_PAUSE && !is_one {
                self.0.clear();
            }
        }
        if self.0.len() < OF_ONE {
            self.0.reserve_exact(1);
        } else if is_one {
            self.0.drain(..=self.0.len() - OF_ONE);
        }
        self.0.push(fetch);
        if !is_one {
            self.forget(if has_room { MOST_REMEMBERED } else { LEAST_REMEMBERED });
        }
    }

    /// Drops obsolete fetches and limits the history to `max_len`.
    fn forget(&mut self, most: usize) {
        let old = self.0.len() - self.within(REMEMBERED);
        // Keep the newest obsolete fetch: it marks the start of the following interval.
        let needless = old.saturating_sub(1).min(self.0.len().saturating_sub(LEAST_REMEMBERED));
        self.0.drain(..needless);
        if self.0.len() > most {
            // Merge adjacent fetches so that fewer entries cover the same time span.
            let joined = REMEMBERED / (most - 1).min(30) as u32;
            self.0.dedup_by(|newer, older| {
                let is_same = newer.begun.since(older.begun) < joined;
                if is_same {
                    older.end_at(newer.ended());
                    older.is_joined = true;
                    older.index = older.index.min(newer.index);
                }
                is_same
            });
        }
        if self.0.len() > most {
            self.0.drain(..self.0.len() - most);
        }
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// The log index delivered to every process; 0 if nothing was delivered yet.
    pub fn index(&self, known_by: KnownBy) -> u64 {
        let of_all = self.0.iter().rev().take(self.fetches_of_all(known_by));
        of_all.map(|fetch| fetch.index).min().unwrap_or_default()
    }

    /// The poll interval of a single process; `None` after only one fetch.
    pub fn interval(&self, known_by: KnownBy) -> Option<Duration> {
        let of_all = self.fetches_of_all(known_by);
        let begun = |place: usize| self.0.iter().rev().nth(place).or(self.0.first()).map(|it| it.begun);
        let pause = |newer: usize| Some(begun(newer)?.since(begun(newer + of_all)?));
        // Also consider the previous interval: a client backs off while its server is unreachable, so the
        // last interval alone would be too short once it recovers.
        let former = if self.0.len() > of_all + 1 { pause(1) } else { None };
        let longest = pause(0).max(former).filter(|_| self.0.len() > 1)?.max(SHORTEST_INTERVAL);
        let is_measured = known_by == KnownBy::Cookie || self.processes().is_some();
        Some(if is_measured { longest } else { longest.min(USUAL_INTERVAL) })
    }

    /// The number of most recent fetches that includes at least one from every process.
    fn fetches_of_all(&self, known_by: KnownBy) -> usize {
        match known_by {
            KnownBy::Cookie | KnownBy::Address(1) => 1,
            KnownBy::Address(instances) => {
                let counted = self.processes().unwrap_or_else(|| self.within(REMEMBERED).max(2));
                counted.max(instances.min(self.within(COVERED)))
            }
        }
        .min(self.0.len())
    }

    /// The number of fetches that ended at most `time` before the newest one started.
    fn within(&self, time: Duration) -> usize {
        let Some(newest) = self.0.last() else { return 0 };
        self.0.iter().rev().take_while(|fetch| newest.begun.since(fetch.ended()) <= time).count()
    }

    /// Whether some process polls regularly: two fetches are [`DEFAULT_FETCH_INTERVAL`] apart, or three are
    /// evenly spaced and the next is not yet overdue.
    pub fn is_steady(&self) -> bool {
        let Some(newest) = self.0.last() else { return false };
        self.0.iter().enumerate().rev().any(|(place, third)| {
            let earlier = &self.0[..place];
            earlier.iter().rev().any(|second| {
                let pause = third.begun.since(second.begun);
                let tolerance = BURST / 2 + pause / 64;
                // The earliest fetch that is at most one interval before `second`.
                let first = earlier.partition_point(|it| second.begun.since(it.begun) > pause + tolerance);
                let is_repeated = pause + BURST >= SHORTEST_INTERVAL
                    && newest.begun.since(third.begun) <= 2 * pause
                    && second.begun.since(earlier[first].begun) + tolerance >= pause;
                is_repeated || pause.abs_diff(USUAL_INTERVAL) <= BURST
            })
        })
    }

    /// Removes the fetch that started at `started` and returns it as a new history.
    pub fn take(&mut self, begun: Moment) -> Option<Self> {
        let place = self.0.iter().position(|fetch| fetch.begun == begun)?;
        Some(Self(vec![self.0.remove(place)]))
    }
}
