//! Tracks the clients that read the registry: who they are, what they read, how often, and the log index
//! delivered to each. Drains wait for these readers before an instance is stopped.
//!
//! Tracking is in memory and per node. A reader is identified by its cookie, or otherwise by its address and
//! `User-Agent`. It expires after two poll intervals without a read.

mod followers;
mod identity;
mod info;
mod keeping;
mod pace;
mod residents;
mod shard;
#[cfg(test)]
mod tests;

use std::sync::{Arc, Mutex};
use std::time::Duration;

pub use followers::Following;
use followers::{ABSENCE, Followers};
pub use identity::{ReaderId, Requester};
pub use info::{Interest, ReaderInfo, ReaderQuery, Selected};
pub use keeping::{Keeps, is_tool};
use pace::{Moment, USUAL_INTERVAL};
use residents::{ByAddress, Residents};
use rs_registry_core::view::View;
use rs_registry_support::runtime::lock;
use shard::{Place, Read, Reader, Request, Shard};
use tokio::time::Instant;

/// Maximum number of readers tracked per node.
const MOST_READERS: usize = 100_000;
/// Number of lock shards, to reduce contention between reads.
const SHARDS: usize = 64;

/// The readers that this node has served recently.
pub struct Readers {
    start: Instant,
    has_run_before: bool,
    shards: [Arc<Mutex<Shard>>; SHARDS],
    residents: Residents,
    followers: Arc<Followers>,
}

/// An in-flight read, from the request to the last byte of the response. Dropping it records no delivery.
pub struct Reading {
    shard: Arc<Mutex<Shard>>,
    place: Place,
    begun: Moment,
    start: Instant,
}

impl Readers {
    /// Maximum number of readers per node in a response.
    pub const MOST_LISTED: usize = 1000;

    /// `view` returns the current view, used to name readers after the instances at their address.
    /// `has_run_before` is whether clients may have read from this node before this process started.
    pub fn new(view: impl Fn() -> Arc<View> + Send + Sync + 'static, has_run_before: bool) -> Self {
        Self {
            start: Instant::now(),
            has_run_before,
            shards: std::array::from_fn(|_| Arc::new(Mutex::new(Shard::new(MOST_READERS / SHARDS)))),
            residents: Residents::new(Box::new(view)),
            followers: Arc::default(),
        }
    }

    /// Time since a restart, or `None` on the first start. Earlier readers are unknown until they read again.
    pub fn listed_for(&self, now: Instant) -> Option<Duration> {
        self.has_run_before.then(|| now.duration_since(self.start))
    }

    /// Records the start of a read.
    pub fn begin(&self, who: Requester<'_>, interest: Interest<'_>, keeps: Keeps, now: Instant) -> Reading {
        let (reader, begun) = (who.id(), moment(self.start, now));
        let request = Request { who: &who, interest: &interest.bounded(), keeps, begun };
        let shard = self.shard(reader);
        let known = lock(shard).begin(reader, &request);
        let place = known.unwrap_or_else(|| self.begin_unknown(reader, &request));
        Reading { shard: shard.clone(), place, begun, start: self.start }
    }

    /// Registers a subscriber. `index` returns the log index delivered to it.
    pub fn follow(
        &self,
        who: &Requester<'_>,
        interest: Interest<'_>,
        index: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> Following {
        self.followers.begin(who, interest, index)
    }

    fn begin_unknown(&self, reader: ReaderId, request: &Request<'_>) -> Place {
        // Carry over the client's first read, which had no cookie and was tracked by address.
        let former = request.who.cookie.and_then(|cookie| {
            let by_address = request.who.id_by_address();
            lock(self.shard(by_address)).take_offered(by_address, cookie)
        });
        lock(self.shard(reader)).add(reader, request, former)
    }

    /// The log index delivered to a reader, if this node tracks it.
    pub fn index_of(&self, reader: ReaderId) -> Option<u64> {
        let shard = lock(self.shard(reader));
        let known = shard.get(reader)?;
        known.reads().map(|read| read.pace.index(known.known_by(0))).min().filter(|index| *index > 0)
    }

    /// Returns the active readers that match a query.
    pub fn select(&self, query: &ReaderQuery, now: Instant) -> Selected {
        let mut readers = self.behind(query.behind.unwrap_or(u64::MAX), now);
        readers.retain(|reader| query.asks_for(reader));
        readers.sort_by_key(|reader| (reader.instances.is_empty(), reader.name()));
        let total = readers.len();
        let is_split =
            |end: &usize| readers.get(*end).is_some_and(|next| readers[*end - 1].address == next.address);
        // Never split readers with the same address: a lone one could be mistaken for the drained instance.
        let end = (1..=Self::MOST_LISTED.min(total)).rev().find(|end| !is_split(end));
        readers.truncate(end.unwrap_or(Self::MOST_LISTED));
        Selected { readers, total }
    }

    /// Returns all active readers.
    pub fn list(&self, now: Instant) -> Vec<ReaderInfo> {
        self.behind(u64::MAX, now)
    }

    /// Returns the active readers that have not received `index`. May scan all instances, so call it from a
    /// blocking thread.
    pub fn behind(&self, index: u64, now: Instant) -> Vec<ReaderInfo> {
        let candidates = self.candidates(index, now);
        if candidates.is_empty() && self.followers.is_empty(now) {
            return Vec::new();
        }
        let residents = self.residents.by_address(now);
        let described =
            candidates.into_iter().filter_map(|(id, reader)| self.describe(id, &reader, &residents, now));
        let followers = self.followers.behind(index, &residents, now);
        described.filter(|reader| reader.index < index).chain(followers).collect()
    }

    /// Clones every reader that could be active and behind. The exact check needs an address lookup, which
    /// runs outside the shard locks.
    fn candidates(&self, index: u64, now: Instant) -> Vec<(ReaderId, Reader)> {
        let now = moment(self.start, now);
        let may_wait = |reader: &Reader| {
            let known_by = reader.known_by(usize::MAX);
            reader.read_lately(usize::MAX, now).any(|read| read.pace.index(known_by) < index)
        };
        let mut found = Vec::new();
        for shard in &self.shards {
            let shard = lock(shard);
            let candidates = shard.iter().filter(|(_, reader)| may_wait(reader));
            found.extend(candidates.map(|(id, reader)| (id, reader.clone())));
        }
        found
    }

    /// Returns `None` if the reader is expired or does not cache the registry.
    fn describe(
        &self,
        id: ReaderId,
        reader: &Reader,
        residents: &ByAddress,
        now: Instant,
    ) -> Option<ReaderInfo> {
        let instances = residents.get(&reader.address).cloned().unwrap_or_default();
        let (known_by, at) = (reader.known_by(instances.len()), moment(self.start, now));
        let kept: Vec<&Read> = reader.kept(instances.len(), at).collect();
        let silence = kept.iter().map(|read| at.since(read.last)).min()?;
        Some(ReaderInfo {
            reader: id,
            address: reader.address,
            agent: reader.agent.to_string(),
            has_cookie: reader.has_cookie,
            is_connected: false,
            instances,
            interests: kept.iter().map(|read| read.interest.to_interest()).collect(),
            interval: kept.iter().filter_map(|read| read.pace.interval(known_by)).max(),
            last: now.checked_sub(silence).unwrap_or(now),
            index: kept.iter().map(|read| read.pace.index(known_by)).min().unwrap_or_default(),
        })
    }

    /// The longest poll interval of any active reader, including unconfirmed ones. Zero if there are none.
    pub fn longest_interval(&self, now: Instant) -> Duration {
        let at = moment(self.start, now);
        let longest = |reader: &Reader| {
            let known_by = reader.known_by(0);
            let interval = |read: &Read| read.pace.interval(known_by).unwrap_or(USUAL_INTERVAL);
            reader.read_lately(0, at).map(interval).max()
        };
        let of_shard = |shard: &Arc<Mutex<Shard>>| lock(shard).iter().filter_map(|(_, it)| longest(it)).max();
        let following = (!self.followers.is_empty(now)).then_some(ABSENCE);
        self.shards.iter().filter_map(of_shard).chain(following).max().unwrap_or_default()
    }

    /// Counts the active readers. May scan all instances, so call it from a blocking thread.
    pub fn count(&self, now: Instant) -> usize {
        let (residents, at) = (self.residents.by_address(now), moment(self.start, now));
        let counts = |(_, reader): &(ReaderId, &Reader)| {
            reader.kept(residents.get(&reader.address).map_or(0, Vec::len), at).next().is_some()
        };
        let of_shard = |shard: &Arc<Mutex<Shard>>| lock(shard).iter().filter(counts).count();
        self.shards.iter().map(of_shard).sum::<usize>() + self.followers.count()
    }

    fn shard(&self, reader: ReaderId) -> &Arc<Mutex<Shard>> {
        &self.shards[(reader.to_u64() % SHARDS as u64) as usize]
    }
}

impl Reading {
    pub fn reader(&self) -> ReaderId {
        self.place.reader
    }

    /// The ID to offer in a new cookie, if the client has none and might return one.
    pub fn new_cookie(&self) -> Option<ReaderId> {
        self.place.new_cookie
    }

    /// The ID in the cookie that the client sent.
    pub fn cookie(&self) -> Option<ReaderId> {
        self.place.cookie()
    }

    /// Records that the socket accepted the last byte of a response that covers `index`.
    pub fn delivered(self, index: u64, now: Instant) {
        lock(&self.shard).deliver(&self.place, self.begun, moment(self.start, now), index);
    }
}

fn moment(start: Instant, now: Instant) -> Moment {
    Moment::after(now.duration_since(start))
}
