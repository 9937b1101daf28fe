//! Tracks the clients that read the registry: who they are, what they read, how often, and the log index
//! delivered to each. Drains wait for these readers before an instance is stopped.
//!
//! Tracking is in memory and per node. A reader is identified by its cookie, or otherwise by its address and
//! `User-Agent`. It expires after two poll intervals without a read.

mod address_index;
mod cluster;
mod combined;
mod deliveries;
mod fetch_history;
mod identity;
mod info;
mod messages;
mod shard;
mod subscribers;
#[cfg(test)]
mod tests;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use address_index::{AddressIndex, InstancesByAddress};
pub(crate) use cluster::publish_max_poll_interval;
pub use cluster::{ClusterReaders, DEFAULT_POLL_INTERVAL, FAILOVER_TIME, handle_readers_request};
pub use combined::ReaderFetches;
pub use deliveries::{BulkRequest, BulkResponse, DeliveryHistory};
pub use fetch_history::Fetch;
use fetch_history::{DEFAULT_FETCH_INTERVAL, Tick};
pub use identity::{CacheBehavior, ReadRequester, ReaderId, is_tool};
pub use info::{Interest, ReaderInfo, ReaderQuery, ReaderSelection};
use rs_registry_core::registry::InstanceKey;
use rs_registry_core::view::View;
use rs_registry_support::runtime::lock;
use shard::{InterestState, ReadRequest, ReadSlot, ReaderShard, TrackedReader};
pub use subscribers::SubscriberGuard;
use subscribers::{RECONNECT_GRACE, Subscribers};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// Maximum number of readers tracked per node.
const MAX_READERS: usize = 100_000;
/// Number of lock shards, to reduce contention between reads.
const SHARDS: usize = 64;
/// How long a request waits for the outcome of its client's full fetch. Allows for a preempted worker.
const MAX_FULL_FETCH_WAIT: Duration = Duration::from_millis(250);

/// The readers that this node has served recently.
pub struct ReaderTracker {
    start: Instant,
    has_run_before: bool,
    shards: [Arc<Mutex<ReaderShard>>; SHARDS],
    /// Held while a reader is added, which may move it from its address's shard to its cookie's.
    insertion_lock: Mutex<()>,
    address_index: AddressIndex,
    subscribers: Arc<Subscribers>,
    has_provisional_change: Box<dyn Fn(&InstanceKey) -> bool + Send + Sync>,
}

/// An in-flight read, from the request to the last byte of the response. Dropping it records no delivery.
pub struct InFlightRead {
    shard: Arc<Mutex<ReaderShard>>,
    slot: ReadSlot,
    /// Set by [`Self::begin_bulk`].
    bulk_serial: Option<u8>,
    /// Dropping it ends [`ReaderTracker::full_fetch_wait`].
    full_fetch_guard: Option<watch::Sender<()>>,
    started: Tick,
    start: Instant,
}

impl ReaderTracker {
    /// Maximum number of readers per node in a response.
    pub const MAX_LISTED: usize = 1000;

    /// `view` returns the current view, used to name readers after the instances at their address.
    /// `has_run_before` is whether clients may have read from this node before this process started.
    pub fn new(view: impl Fn() -> Arc<View> + Send + Sync + 'static, has_run_before: bool) -> Self {
        Self {
            start: Instant::now(),
            has_run_before,
            shards: std::array::from_fn(|_| Arc::new(Mutex::new(ReaderShard::new(MAX_READERS / SHARDS)))),
            insertion_lock: Mutex::default(),
            address_index: AddressIndex::new(Box::new(view)),
            subscribers: Arc::default(),
            has_provisional_change: Box::new(|_| false),
        }
    }

    #[must_use]
    pub fn with_provisional_changes(
        self,
        has_change: impl Fn(&InstanceKey) -> bool + Send + Sync + 'static,
    ) -> Self {
        Self { has_provisional_change: Box::new(has_change), ..self }
    }

    /// The log index that a reader of this node needs in order not to match the query. A provisional registration can
    /// put a drained instance back in service, so no index suffices while there is one.
    pub fn required_index(&self, query: &ReaderQuery) -> u64 {
        if query.drained.iter().any(&self.has_provisional_change) {
            return u64::MAX;
        }
        query.behind.unwrap_or(u64::MAX)
    }

    /// Time since a restart, or `None` on the first start. Earlier readers are unknown until they read again.
    pub fn time_since_restart(&self, now: Instant) -> Option<Duration> {
        self.has_run_before.then(|| now.duration_since(self.start))
    }

    /// Records the start of a read.
    pub fn begin(
        &self,
        requester: ReadRequester<'_>,
        interest: Interest<'_>,
        cache_behavior: CacheBehavior,
        now: Instant,
    ) -> InFlightRead {
        let (reader, started) = (requester.id(), tick_at(self.start, now));
        let request =
            ReadRequest { requester: &requester, interest: &interest.bounded(), cache_behavior, started };
        let shard = self.shard(reader);
        let existing = lock(shard).begin(reader, &request);
        let slot = existing.unwrap_or_else(|| self.begin_unknown(reader, &request));
        InFlightRead {
            shard: shard.clone(),
            slot,
            bulk_serial: None,
            full_fetch_guard: None,
            started,
            start: self.start,
        }
    }

    /// Registers a subscriber. `index` returns the log index delivered to it.
    pub fn subscribe(
        &self,
        requester: &ReadRequester<'_>,
        interest: Interest<'_>,
        index: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> SubscriberGuard {
        self.subscribers.subscribe(requester, interest, index)
    }

    fn begin_unknown(&self, reader: ReaderId, request: &ReadRequest<'_>) -> ReadSlot {
        let _inserting = lock(&self.insertion_lock);
        // A concurrent request from the same client may have added it.
        if let Some(slot) = lock(self.shard(reader)).begin(reader, request) {
            return slot;
        }
        // Carry over the client's first read, which had no cookie and was tracked by address.
        let previous = request.requester.cookie.and_then(|cookie| {
            let by_address = request.requester.id_by_address();
            lock(self.shard(by_address)).take_read_for_cookie(by_address, cookie)
        });
        lock(self.shard(reader)).add(reader, request, previous)
    }

    /// The log index delivered to a reader, if this node tracks it.
    pub fn index_of(&self, reader: ReaderId) -> Option<u64> {
        let shard = lock(self.shard(reader));
        let existing = shard.get(reader)?;
        existing
            .reads()
            .map(|read| read.history.index(existing.identified_by(0)))
            .min()
            .filter(|index| *index > 0)
    }

    /// Whether this node has delivered a newer cookie to the reader than the one with this serial number.
    pub fn is_superseded(&self, reader: ReaderId, serial: u8) -> bool {
        lock(self.shard(reader)).get(reader).is_some_and(|tracked| tracked.is_superseded(serial))
    }

    /// Returns a brief wait if the reader's full fetch is still in flight. A delivery is recorded after the last byte
    /// is written, so the client's next request can reach another worker first, and make the fetch look aborted.
    pub fn full_fetch_wait(&self, reader: ReaderId) -> Option<impl Future<Output = ()> + use<>> {
        let mut end = lock(self.shard(reader)).get(reader)?.deliveries()?.full_fetch_end()?;
        Some(async move {
            // Whatever the outcome, only a recorded delivery counts.
            let _ = timeout(MAX_FULL_FETCH_WAIT, end.changed()).await;
        })
    }

    /// The time since a reader's last full or delta read, if it has missed a poll. Call this before [`Self::begin`].
    pub fn absence(&self, reader: ReaderId, now: Instant) -> Option<Duration> {
        lock(self.shard(reader)).absence(reader, tick_at(self.start, now))
    }

    /// Returns the active readers that match a query.
    pub fn select(&self, query: &ReaderQuery, now: Instant) -> ReaderSelection {
        let mut readers = self.behind(self.required_index(query), now);
        readers.retain(|reader| query.matches(reader));
        readers.sort_by_key(|reader| (reader.instances.is_empty(), reader.name()));
        let total = readers.len();
        let is_split =
            |end: &usize| readers.get(*end).is_some_and(|next| readers[*end - 1].address == next.address);
        // Truncate between addresses: a lone reader at an address could be mistaken for the drained instance.
        let end = (1..=Self::MAX_LISTED.min(total)).rev().find(|end| !is_split(end));
        readers.truncate(end.unwrap_or(Self::MAX_LISTED));
        ReaderSelection { readers, total }
    }

    /// Returns all active readers.
    pub fn list(&self, now: Instant) -> Vec<ReaderInfo> {
        self.behind(u64::MAX, now)
    }

    /// Returns the active readers that have not received `index`. May scan all instances, so call it from a
    /// blocking thread.
    pub fn behind(&self, index: u64, now: Instant) -> Vec<ReaderInfo> {
        let candidates = self.candidates(index, now);
        if candidates.is_empty() && self.subscribers.is_empty(now) {
            return Vec::new();
        }
        let instances_by_address = self.address_index.by_address(now);
        let described = candidates
            .into_iter()
            .filter_map(|(id, reader)| self.describe(id, &reader, &instances_by_address, now));
        let subscribers = self.subscribers.behind(index, &instances_by_address, now);
        described.filter(|reader| reader.index < index).chain(subscribers).collect()
    }

    /// Clones every reader that could be active and behind. The exact check needs an address lookup, which
    /// runs outside the shard locks.
    fn candidates(&self, index: u64, now: Instant) -> Vec<(ReaderId, TrackedReader)> {
        let now = tick_at(self.start, now);
        let may_be_behind = |reader: &TrackedReader| {
            let identified_by = reader.identified_by(usize::MAX);
            reader.active_interests(usize::MAX, now).any(|read| read.history.index(identified_by) < index)
        };
        // Readers only move from their address to a cookie. One that the first pass misses is found by the second,
        // once its move is complete.
        let mut found = self.clone_readers(|reader| !reader.has_cookie && may_be_behind(reader));
        drop(lock(&self.insertion_lock));
        found.extend(self.clone_readers(|reader| reader.has_cookie && may_be_behind(reader)));
        found
    }

    fn clone_readers(&self, matches: impl Fn(&TrackedReader) -> bool) -> Vec<(ReaderId, TrackedReader)> {
        let mut found = Vec::new();
        for shard in &self.shards {
            let shard = lock(shard);
            let candidates = shard.iter().filter(|(_, reader)| matches(reader));
            found.extend(candidates.map(|(id, reader)| (id, reader.clone())));
        }
        found
    }

    /// Returns `None` if the reader is expired or does not cache the registry.
    fn describe(
        &self,
        id: ReaderId,
        reader: &TrackedReader,
        instances_by_address: &InstancesByAddress,
        now: Instant,
    ) -> Option<ReaderInfo> {
        let instances = instances_by_address.get(&reader.address).cloned().unwrap_or_default();
        let (identified_by, at) = (reader.identified_by(instances.len()), tick_at(self.start, now));
        let cached: Vec<&InterestState> = reader.cached_interests(instances.len(), at).collect();
        let idle_time = cached.iter().map(|read| at.since(read.last)).min()?;
        Some(ReaderInfo {
            reader: id,
            address: reader.address,
            agent: reader.agent.to_string(),
            has_cookie: reader.has_cookie,
            is_connected: false,
            instances,
            interests: cached.iter().map(|read| read.interest.to_interest()).collect(),
            interval: cached.iter().filter_map(|read| read.history.interval(identified_by)).max(),
            last_read: now.checked_sub(idle_time).unwrap_or(now),
            index: cached.iter().map(|read| read.history.index(identified_by)).min().unwrap_or_default(),
        })
    }

    /// The longest poll interval of any active reader, including unconfirmed ones. Zero if there are none.
    pub fn max_interval(&self, now: Instant) -> Duration {
        let at = tick_at(self.start, now);
        let reader_max = |reader: &TrackedReader| {
            let identified_by = reader.identified_by(0);
            let interval =
                |read: &InterestState| read.history.interval(identified_by).unwrap_or(DEFAULT_FETCH_INTERVAL);
            reader.active_interests(0, at).map(interval).max()
        };
        let per_shard =
            |shard: &Arc<Mutex<ReaderShard>>| lock(shard).iter().filter_map(|(_, it)| reader_max(it)).max();
        let subscriber_grace = (!self.subscribers.is_empty(now)).then_some(RECONNECT_GRACE);
        self.shards.iter().filter_map(per_shard).chain(subscriber_grace).max().unwrap_or_default()
    }

    /// Counts the active readers. May scan all instances, so call it from a blocking thread.
    pub fn count(&self, now: Instant) -> usize {
        let (instances_by_address, at) = (self.address_index.by_address(now), tick_at(self.start, now));
        let counts = |(_, reader): &(ReaderId, &TrackedReader)| {
            reader
                .cached_interests(instances_by_address.get(&reader.address).map_or(0, Vec::len), at)
                .next()
                .is_some()
        };
        let per_shard = |shard: &Arc<Mutex<ReaderShard>>| lock(shard).iter().filter(counts).count();
        self.shards.iter().map(per_shard).sum::<usize>() + self.subscribers.count()
    }

    fn shard(&self, reader: ReaderId) -> &Arc<Mutex<ReaderShard>> {
        &self.shards[(reader.to_u64() % SHARDS as u64) as usize]
    }
}

impl InFlightRead {
    pub fn reader(&self) -> ReaderId {
        self.slot.reader
    }

    /// The ID to offer in a new cookie, unless the client has one.
    pub fn new_cookie(&self) -> Option<ReaderId> {
        self.cookie().is_none().then_some(self.slot.cookie_id)
    }

    /// Whether the client has no cookie, and might return one.
    pub fn wants_cookie(&self) -> bool {
        self.slot.wants_cookie
    }

    /// The ID in the cookie that the client sent.
    pub fn cookie(&self) -> Option<ReaderId> {
        self.slot.cookie()
    }

    /// Returns `None` for a client without a cookie.
    pub fn begin_bulk(&mut self, request: BulkRequest) -> Option<DeliveryHistory> {
        let mut shard = lock(&self.shard);
        let chain = shard.deliveries(self.cookie()?)?;
        let (serial, history) = chain.begin(request, self.started);
        self.full_fetch_guard = request.is_full_fetch.then(|| chain.track_full_fetch());
        self.bulk_serial = Some(serial);
        Some(history)
    }

    /// Numbers a reader's full and delta responses from this node. 0 for its first cookie.
    pub fn serial(&self) -> u8 {
        self.bulk_serial.unwrap_or(0)
    }

    /// Has no effect without [`Self::begin_bulk`].
    pub fn complete_bulk(&self, response: BulkResponse) {
        if let Some(serial) = self.bulk_serial
            && let Some(chain) = lock(&self.shard).deliveries(self.slot.reader)
        {
            chain.complete(serial, response);
        }
    }

    /// Records that the socket accepted the last byte of a response that covers `index`.
    pub fn delivered(self, index: u64, now: Instant) {
        lock(&self.shard).deliver(&self.slot, self.started, tick_at(self.start, now), index);
    }
}

fn tick_at(start: Instant, now: Instant) -> Tick {
    Tick::after(now.duration_since(start))
}
