//! Judges a reader without a cookie by its fetches at all nodes together.
//!
//! Some clients pick a random node for each fetch. Each node then sees an irregular part of their polls, from which it
//! can tell neither that they are a reader, nor how many processes they have. So the node that runs a drain collects the
//! fetches, and applies the usual rules to their union.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use rs_registry_support::runtime::lock;
use tokio::time::Instant;

use super::fetch_history::{Fetch, FetchHistory, FetchRecord, IdentifiedBy, Tick};
use super::shard::{IDLE_TIMEOUT, InterestState, TrackedReader};
use super::{Interest, ReaderId, ReaderInfo, ReaderQuery, ReaderTracker, tick_at};

/// One node's recent responses to a reader, for one of its interests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReaderFetches {
    pub reader: ReaderId,
    pub address: IpAddr,
    pub agent: String,
    pub interest: Interest<'static>,
    /// Whether a request showed that the client caches the result.
    pub is_cached: bool,
    pub idle_time: Duration,
    pub fetches: Vec<Fetch>,
}

impl ReaderTracker {
    /// The readers without a cookie that may be behind, whatever this node's fetches alone suggest. The most recent come
    /// first, up to [`Self::MAX_LISTED`].
    pub fn undecided(&self, query: &ReaderQuery, now: Instant) -> Vec<ReaderId> {
        let index = self.required_index(query);
        let at = tick_at(self.start, now);
        let mut candidates = Vec::new();
        for shard in &self.shards {
            for (id, reader) in lock(shard).iter().filter(|(_, reader)| !reader.has_cookie && !reader.is_tool)
            {
                let idle_time = at.since(reader.last());
                if idle_time < IDLE_TIMEOUT && reader.reads().any(|read| read.history.oldest_index() < index)
                {
                    let is_newest_behind =
                        reader.reads().any(|read| read.history.index(IdentifiedBy::Cookie) < index);
                    candidates.push((idle_time, id, reader.address, is_newest_behind));
                }
            }
        }
        if candidates.is_empty() {
            return Vec::new();
        }
        // The only instance at an address is one process, whose earlier fetches do not matter.
        let instances_by_address = self.address_index.by_address(now);
        let is_one_process = |address: &IpAddr| {
            !address.is_loopback() && instances_by_address.get(address).is_some_and(|keys| keys.len() == 1)
        };
        candidates.retain(|(_, _, address, is_newest_behind)| *is_newest_behind || !is_one_process(address));
        candidates.sort_unstable();
        candidates.into_iter().map(|(_, id, ..)| id).take(Self::MAX_LISTED).collect()
    }

    /// This node's fetches of these readers.
    pub fn fetches_of(
        &self,
        readers: impl IntoIterator<Item = ReaderId>,
        query: &ReaderQuery,
        now: Instant,
    ) -> Vec<ReaderFetches> {
        // A provisional change keeps this node's responses from counting.
        let max_index =
            if self.required_index(query) == query.behind.unwrap_or(u64::MAX) { u64::MAX } else { 0 };
        let at = tick_at(self.start, now);
        let mut found = Vec::new();
        for id in readers {
            let shard = lock(self.shard(id));
            let Some(reader) = shard.get(id).filter(|reader| !reader.is_tool) else { continue };
            found.extend(reader.reads().map(|read| {
                ReaderFetches {
                    reader: id,
                    address: reader.address,
                    agent: reader.agent.to_string(),
                    interest: read.interest.to_interest(),
                    is_cached: read.is_cached,
                    idle_time: at.since(read.last),
                    fetches: read
                        .history
                        .export(at)
                        .map(|fetch| Fetch { index: fetch.index.min(max_index), ..fetch })
                        .collect(),
                }
            }));
        }
        found
    }

    /// Describes one reader by what all nodes have sent it. `None` if it does not match the query, has expired or does
    /// not cache the registry.
    pub fn combine(&self, parts: &[ReaderFetches], query: &ReaderQuery, now: Instant) -> Option<ReaderInfo> {
        let mut by_interest: BTreeMap<&Interest<'_>, Vec<&ReaderFetches>> = BTreeMap::new();
        for part in parts {
            by_interest.entry(&part.interest).or_default().push(part);
        }
        let at = tick_at(self.start, now);
        let reads = by_interest.into_iter().map(|(interest, parts)| combine_reads(interest, &parts, at));
        let first = parts.first()?;
        let reader = TrackedReader::without_cookie(first.address, &first.agent, reads)?;
        let info = self.describe(first.reader, &reader, &self.address_index.by_address(now), now)?;
        (info.index < query.behind.unwrap_or(u64::MAX) && query.matches(&info)).then_some(info)
    }
}

fn combine_reads(interest: &Interest<'_>, parts: &[&ReaderFetches], now: Tick) -> InterestState {
    let mut fetches: Vec<Fetch> = parts.iter().flat_map(|part| part.fetches.iter().copied()).collect();
    fetches.sort_by_key(|fetch| std::cmp::Reverse(fetch.age));
    let mut history = FetchHistory::default();
    for fetch in fetches {
        history.add(FetchRecord::import(fetch, now), IdentifiedBy::Address(0), true);
    }
    let idle_time = parts.iter().map(|part| part.idle_time).min().unwrap_or_default();
    InterestState {
        interest: interest.into(),
        last: now.before(idle_time),
        is_cached: parts.iter().any(|part| part.is_cached),
        history,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use rs_registry_core::view::View;

    use super::*;
    use crate::readers::{CacheBehavior, ReadRequester};

    const CHANGE: u64 = 2;

    fn is_behind(nodes: &[ReaderTracker], now: Instant) -> bool {
        let query = ReaderQuery { behind: Some(CHANGE), ..ReaderQuery::default() };
        let undecided: Vec<ReaderId> =
            nodes.iter().flat_map(|node| node.undecided(&query, now)).take(1).collect();
        let parts: Vec<_> =
            nodes.iter().flat_map(|node| node.fetches_of(undecided.clone(), &query, now)).collect();
        nodes[0].combine(&parts, &query, now).is_some()
    }

    #[test]
    fn workers_that_pick_random_nodes_are_behind_until_the_last_has_fetched() {
        for seed in 0..200 {
            let mut rng = StdRng::seed_from_u64(seed);
            let nodes: [ReaderTracker; 3] =
                std::array::from_fn(|_| ReaderTracker::new(|| Arc::new(View::default()), false));
            let start = Instant::now();
            let interval = Duration::from_secs([5, 30][rng.random_range(0..2)]);
            let workers = rng.random_range(1..=4);
            // They start within a fifth of an interval, so they are not evenly staggered.
            let mut phases: Vec<Duration> =
                (0..workers).map(|_| interval.mul_f64(rng.random::<f64>() / 5.0)).collect();
            phases.sort();
            let requester =
                ReadRequester { address: "10.0.0.9".parse().unwrap(), agent: "lua", cookie: None };
            for round in 0..=12 {
                for phase in &phases {
                    let now = start + interval * round + *phase;
                    let index = if round == 12 { CHANGE } else { 1 };
                    assert!(index < CHANGE || is_behind(&nodes, now), "seed {seed}");
                    let node = &nodes[rng.random_range(0..3)];
                    node.begin(requester, Interest::Everything, CacheBehavior::Unknown, now)
                        .delivered(index, now);
                }
            }
            assert!(!is_behind(&nodes, start + interval * 12 + interval / 4), "seed {seed}");
        }
    }
}
