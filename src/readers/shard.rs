//! One independently locked shard of the reader table.

use std::collections::{BinaryHeap, HashMap, HashSet};
use std::net::IpAddr;
use std::time::Duration;

use arcstr::ArcStr;
use foldhash::fast::RandomState;

use super::deliveries::DeliveryChain;
use super::fetch_history::{
    CookieOffer, DEFAULT_FETCH_INTERVAL, FetchHistory, FetchRecord, IdentifiedBy, Tick,
};
use super::identity::{CacheBehavior, ReadRequester, ReaderId};
use super::info::Interest;

/// Maximum number of interests tracked per reader. Beyond that, the least recently read is evicted.
const MAX_INTERESTS: usize = 16;
/// A reader ignores cookies if this many in a row were not returned.
const MAX_UNRETURNED_OFFERS: u8 = 3;
/// Average number of fetches retained per [`Interest`]. Multi-process readers need more.
const FETCHES_PER_INTEREST: usize = 8;
/// Longer agent strings are truncated.
const MAX_AGENT_BYTES: usize = 64;
/// Readers that are idle for this long are evicted when the shard needs space.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// A poll is missed once it is late by half an interval, and by at least this much.
const MIN_POLL_TOLERANCE: Duration = Duration::from_millis(1500);
/// No eviction runs below this number of interests.
const MIN_EVICTION_THRESHOLD: usize = 16;
/// A full shard exceeds its capacity by this fraction between evictions, each of which scans it.
const EVICTION_BATCH_DIVISOR: usize = 16;

#[derive(Debug)]
pub(crate) struct ReaderShard {
    readers: HashMap<ReaderId, Box<TrackedReader>, RandomState>,
    /// Interned agent strings.
    agents: HashSet<ArcStr, RandomState>,
    /// Total number of interests across all readers.
    reads: usize,
    /// Total number of retained fetches.
    fetches: usize,
    /// The interest count that triggers the next eviction pass.
    eviction_threshold: usize,
    capacity: usize,
}

#[derive(Debug, Clone)]
pub(crate) struct TrackedReader {
    pub address: IpAddr,
    pub agent: ArcStr,
    pub has_cookie: bool,
    /// Whether every request came from a non-caching tool.
    pub is_tool: bool,
    /// The newest cookie, which the client may return before its response counts as delivered.
    last_offer: Option<CookieOffer>,
    unreturned_offers: u8,
    /// The reads without a cookie that are in flight or were aborted.
    undelivered_reads: u8,
    /// Stored inline, because most clients have a single interest.
    first: InterestState,
    /// Only for a client with a cookie.
    deliveries: Option<Box<DeliveryChain>>,
    others: Vec<InterestState>,
}

/// One interest of a reader, and its fetch history.
#[derive(Debug, Clone)]
pub(crate) struct InterestState {
    pub interest: StoredInterest,
    /// Time of the last read, even if its response was not fully delivered.
    pub last: Tick,
    /// Whether a recent request showed that the client caches the result.
    pub is_cached: bool,
    pub history: FetchHistory,
}

/// An owned, compact form of [`Interest`].
#[derive(Debug, Clone)]
pub(crate) enum StoredInterest {
    Everything,
    Applications(ArcStr),
    Vip(ArcStr),
}

/// A read to be recorded.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReadRequest<'r> {
    pub requester: &'r ReadRequester<'r>,
    pub interest: &'r Interest<'r>,
    pub cache_behavior: CacheBehavior,
    pub started: Tick,
}

/// Identifies the entry to update once a read is delivered.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReadSlot {
    pub reader: ReaderId,
    interest: u8,
    has_cache: bool,
    /// The ID in the client's cookie, or else in the one that the response may set.
    pub cookie_id: ReaderId,
    /// Whether the client has no cookie, and might return one.
    pub wants_cookie: bool,
    has_cookie: bool,
}

impl ReaderShard {
    /// `capacity` counts interests, so readers with several interests use more of it.
    pub(crate) fn new(capacity: usize) -> Self {
        let eviction_threshold = MIN_EVICTION_THRESHOLD.min(capacity);
        Self {
            readers: HashMap::default(),
            agents: HashSet::default(),
            reads: 0,
            fetches: 0,
            eviction_threshold,
            capacity,
        }
    }

    /// Records the start of a read. Returns `None` for an unknown reader.
    pub(crate) fn begin(&mut self, reader: ReaderId, request: &ReadRequest<'_>) -> Option<ReadSlot> {
        let existing = self.readers.get_mut(&reader)?;
        existing.address = request.requester.address.to_canonical();
        let previous_len = existing.others.len();
        let slot = existing.begin(reader, request, self.reads < self.capacity);
        self.reads += existing.others.len() - previous_len;
        Some(slot)
    }

    /// Adds an unknown reader with its first read. `previous` is the client's read from before it had a cookie.
    pub(crate) fn add(
        &mut self,
        reader: ReaderId,
        request: &ReadRequest<'_>,
        previous: Option<InterestState>,
    ) -> ReadSlot {
        self.evict(request.started);
        let mut new = Box::new(TrackedReader {
            address: request.requester.address.to_canonical(),
            agent: self.intern(request.requester.agent),
            has_cookie: request.requester.cookie.is_some(),
            is_tool: true,
            last_offer: None,
            unreturned_offers: 0,
            undelivered_reads: 0,
            first: previous.unwrap_or_else(|| InterestState::new(request)),
            others: Vec::new(),
            deliveries: None,
        });
        let slot = new.begin(reader, request, true);
        self.reads += new.reads().count();
        self.fetches += new.fetches();
        self.readers.insert(reader, new);
        slot
    }

    /// Removes and returns the read that set `cookie`, which was attributed to the address-based `reader`.
    pub(crate) fn take_read_for_cookie(
        &mut self,
        reader: ReaderId,
        cookie: ReaderId,
    ) -> Option<InterestState> {
        let existing = self.readers.get_mut(&reader)?;
        let offer = CookieOffer::of(cookie);
        let read = existing.reads_mut().find_map(|read| read.take(offer));
        if read.is_none() && existing.last_offer != Some(offer) {
            return None;
        }
        existing.unreturned_offers = 0;
        self.fetches -= usize::from(read.is_some());
        // Another client at this address may be in its first fetch.
        let has_other_read = existing.undelivered_reads > u8::from(read.is_none());
        if existing.fetches() == 0 && !has_other_read {
            self.remove(reader);
        }
        read
    }

    /// Records a fully delivered response that ended at `ended` and covered `index`.
    pub(crate) fn deliver(&mut self, slot: &ReadSlot, started: Tick, ended: Tick, index: u64) {
        let has_capacity = self.fetches < FETCHES_PER_INTEREST * self.capacity;
        let Some(reader) = self.readers.get_mut(&slot.reader) else { return };
        reader.undelivered_reads = reader.undelivered_reads.saturating_sub(1);
        let identified_by = reader.identified_by(0);
        let read = match slot.interest {
            0 => Some(&mut reader.first),
            other => reader.others.get_mut(usize::from(other) - 1),
        };
        if let Some(read) = read {
            read.last = ended;
            let previous_len = read.history.len();
            let offer = (!slot.has_cookie).then(|| CookieOffer::of(slot.cookie_id));
            let fetch = FetchRecord::new(started, ended, slot.has_cache, index).with_offer(offer);
            read.history.add(fetch, identified_by, has_capacity);
            self.fetches = self.fetches + read.history.len() - previous_len;
        }
    }

    pub(crate) fn deliveries(&mut self, reader: ReaderId) -> Option<&mut DeliveryChain> {
        Some(self.readers.get_mut(&reader)?.deliveries.get_or_insert_default())
    }

    pub(crate) fn get(&self, reader: ReaderId) -> Option<&TrackedReader> {
        self.readers.get(&reader).map(|reader| &**reader)
    }

    /// A reader that was evicted, or that read from an earlier process, has been absent for an unknown time.
    pub(crate) fn absence(&self, reader: ReaderId, now: Tick) -> Option<Duration> {
        let Some(tracked) = self.get(reader) else { return Some(IDLE_TIMEOUT) };
        // Other reads follow the application's calls rather than a timer.
        let polled = tracked.reads().find(|read| read.is_cached).unwrap_or(&tracked.first);
        // A full fetch often follows an absence, which inflates the usual estimate.
        let interval = if tracked.deliveries().is_some_and(DeliveryChain::ends_with_full_fetch) {
            polled.history.shortest_interval()
        } else {
            polled.history.interval(IdentifiedBy::Cookie)
        };
        let interval = interval.unwrap_or(DEFAULT_FETCH_INTERVAL);
        let idle_time = now.since(polled.last);
        (idle_time > interval + MIN_POLL_TOLERANCE.max(interval / 2)).then_some(idle_time)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (ReaderId, &TrackedReader)> {
        self.readers.iter().map(|(id, reader)| (*id, &**reader))
    }

    /// Evicts expired readers, then the least recently active ones while over capacity.
    fn evict(&mut self, now: Tick) {
        if self.reads < self.eviction_threshold {
            return;
        }
        self.readers.retain(|_, reader| now.since(reader.last()) < IDLE_TIMEOUT);
        self.reads = self.readers.values().map(|reader| reader.reads().count()).sum();
        self.fetches = self.readers.values().map(|reader| reader.fetches()).sum();
        if self.reads >= self.capacity {
            self.evict_least_active(now);
        }
        self.agents.retain(|agent| ArcStr::strong_count(agent).is_none_or(|count| count > 1));
        let max_reads = self.capacity + self.capacity / EVICTION_BATCH_DIVISOR;
        self.eviction_threshold = (2 * self.reads).max(MIN_EVICTION_THRESHOLD).min(max_reads);
    }

    /// Makes room for one reader. Those with a single fetch go first, so that forged cookies cannot evict established
    /// ones.
    fn evict_least_active(&mut self, now: Tick) {
        let mut candidates = BinaryHeap::with_capacity(self.readers.len());
        for (id, reader) in &self.readers {
            let has_single_fetch = reader.first.history.len() < 2;
            candidates.push((has_single_fetch, now.since(reader.last()), id.to_u64()));
        }
        while self.reads >= self.capacity
            && let Some((.., id)) = candidates.pop()
        {
            self.remove(ReaderId::from_u64(id));
        }
    }

    fn remove(&mut self, reader: ReaderId) {
        if let Some(removed) = self.readers.remove(&reader) {
            self.reads -= removed.reads().count();
            self.fetches -= removed.fetches();
        }
    }

    fn intern(&mut self, agent: &str) -> ArcStr {
        let mut ends = (0..=agent.len().min(MAX_AGENT_BYTES)).rev();
        let end = ends.find(|end| agent.is_char_boundary(*end)).unwrap_or_default();
        let agent = &agent[..end];
        match self.agents.get(agent) {
            Some(existing) => existing.clone(),
            None => {
                let new = ArcStr::from(agent);
                self.agents.insert(new.clone());
                new
            }
        }
    }
}

impl ReadSlot {
    /// The ID in the cookie that the client sent.
    pub(crate) fn cookie(&self) -> Option<ReaderId> {
        self.has_cookie.then_some(self.reader)
    }
}

impl TrackedReader {
    /// `None` without `reads`.
    pub(crate) fn without_cookie(
        address: IpAddr,
        agent: &str,
        mut reads: impl Iterator<Item = InterestState>,
    ) -> Option<Self> {
        Some(Self {
            address,
            agent: agent.into(),
            has_cookie: false,
            is_tool: false,
            last_offer: None,
            unreturned_offers: 0,
            undelivered_reads: 0,
            first: reads.next()?,
            deliveries: None,
            others: reads.collect(),
        })
    }

    pub(crate) fn reads(&self) -> impl Iterator<Item = &InterestState> {
        std::iter::once(&self.first).chain(&self.others)
    }

    fn reads_mut(&mut self) -> impl Iterator<Item = &mut InterestState> {
        std::iter::once(&mut self.first).chain(&mut self.others)
    }

    pub(crate) fn is_superseded(&self, serial: u8) -> bool {
        self.deliveries.as_ref().is_some_and(|chain| chain.is_superseded(serial))
    }

    pub(crate) fn deliveries(&self) -> Option<&DeliveryChain> {
        self.deliveries.as_deref()
    }

    fn fetches(&self) -> usize {
        self.reads().map(|read| read.history.len()).sum()
    }

    pub(crate) fn last(&self) -> Tick {
        let reads = self.others.iter().map(|read| read.last);
        reads.fold(self.first.last, |last, other| if other.since(last).is_zero() { last } else { other })
    }

    /// How the reader is identified, given the number of registered instances at its address.
    pub(crate) fn identified_by(&self, instances: usize) -> IdentifiedBy {
        if self.has_cookie {
            IdentifiedBy::Cookie
        } else if self.address.is_loopback() {
            // Every local process shares the loopback address.
            IdentifiedBy::Address(0)
        } else {
            IdentifiedBy::Address(instances)
        }
    }

    /// The interests that the reader caches, given the number of instances at its address. A reader with
    /// none is not counted.
    ///
    /// A reader counts immediately if it returns a cookie, shares an instance's address, or has shown that it
    /// caches. Any other reader counts once it polls at a regular interval, which ad hoc requests do not.
    pub(crate) fn cached_interests(
        &self,
        instances: usize,
        now: Tick,
    ) -> impl Iterator<Item = &InterestState> {
        let identified_by = self.identified_by(instances);
        let is_client = identified_by != IdentifiedBy::Address(0);
        self.active_interests(instances, now)
            .filter(move |read| is_client || read.is_cached || read.history.is_periodic())
    }

    /// The unexpired interests, whether or not they are known to be cached. Empty for a tool.
    pub(crate) fn active_interests(
        &self,
        instances: usize,
        now: Tick,
    ) -> impl Iterator<Item = &InterestState> {
        let identified_by = self.identified_by(instances);
        self.reads().filter(move |read| !self.is_tool && !read.is_expired(identified_by, now))
    }

    fn begin(&mut self, reader: ReaderId, request: &ReadRequest<'_>, has_capacity: bool) -> ReadSlot {
        self.is_tool &= request.cache_behavior == CacheBehavior::NoCache;
        if !self.has_cookie {
            let is_new_period = request.started.since(self.last()) > 2 * DEFAULT_FETCH_INTERVAL;
            self.undelivered_reads = if is_new_period { 1 } else { self.undelivered_reads.saturating_add(1) };
        }
        let wants_cookie = !self.has_cookie && self.unreturned_offers < MAX_UNRETURNED_OFFERS;
        ReadSlot {
            reader,
            interest: self.interest_index(request, has_capacity),
            has_cache: request.cache_behavior == CacheBehavior::HasCache,
            cookie_id: if self.has_cookie { reader } else { self.offer_cookie() },
            wants_cookie,
            has_cookie: self.has_cookie,
        }
    }

    /// Returns the index of the request's interest. When full, evicts the least recently read one.
    fn interest_index(&mut self, request: &ReadRequest<'_>, has_capacity: bool) -> u8 {
        for (slot, read) in (0..).zip(self.reads_mut()) {
            if read.interest.matches(request.interest) {
                read.begin(request);
                return slot;
            }
        }
        let new = InterestState::new(request);
        if has_capacity && self.others.len() + 1 < MAX_INTERESTS {
            self.others.push(new);
            return self.others.len() as u8;
        }
        match (0..).zip(self.reads_mut()).max_by_key(|(_, read)| request.started.since(read.last)) {
            Some((slot, oldest)) => {
                *oldest = new;
                slot
            }
            None => 0,
        }
    }

    fn offer_cookie(&mut self) -> ReaderId {
        let cookie = ReaderId::random();
        self.last_offer = Some(CookieOffer::of(cookie));
        self.unreturned_offers = self.unreturned_offers.saturating_add(1);
        cookie
    }
}

impl InterestState {
    fn new(request: &ReadRequest<'_>) -> Self {
        Self {
            interest: request.interest.into(),
            last: request.started,
            is_cached: request.cache_behavior.is_caching(),
            history: FetchHistory::default(),
        }
    }

    fn begin(&mut self, request: &ReadRequest<'_>) {
        // After a long gap, this may be a different client.
        let is_same_client = request.started.since(self.last) <= 2 * DEFAULT_FETCH_INTERVAL;
        self.is_cached = request.cache_behavior.is_caching() || (self.is_cached && is_same_client);
        self.last = request.started;
    }

    /// Splits off the read that set this cookie. Returns `None` if that read was not fully delivered.
    fn take(&mut self, offer: CookieOffer) -> Option<Self> {
        let history = self.history.take(offer)?;
        let delivered = history.last_delivery()?;
        // That read must not keep the remaining ones from expiring.
        if self.last == delivered {
            self.last = self.history.last_delivery().unwrap_or(delivered);
        }
        Some(Self { interest: self.interest.clone(), last: delivered, is_cached: self.is_cached, history })
    }

    /// Whether two poll intervals have passed without a read.
    fn is_expired(&self, identified_by: IdentifiedBy, now: Tick) -> bool {
        now.since(self.last) > 2 * self.history.interval(identified_by).unwrap_or(DEFAULT_FETCH_INTERVAL)
    }
}

impl From<&Interest<'_>> for StoredInterest {
    fn from(interest: &Interest<'_>) -> Self {
        match interest {
            Interest::Everything => Self::Everything,
            Interest::Applications(names) => Self::Applications(ArcStr::from(names.as_ref())),
            Interest::Vip(name) => Self::Vip(ArcStr::from(name.as_ref())),
        }
    }
}

impl StoredInterest {
    pub(crate) fn to_interest(&self) -> Interest<'static> {
        match self {
            Self::Everything => Interest::Everything,
            Self::Applications(names) => Interest::Applications(names.to_uppercase().into()),
            Self::Vip(name) => Interest::Vip(name.to_string().into()),
        }
    }

    fn matches(&self, interest: &Interest<'_>) -> bool {
        match (self, interest) {
            (Self::Everything, Interest::Everything) => true,
            (Self::Applications(existing), Interest::Applications(names)) => {
                existing.as_str() == names.as_ref()
            }
            (Self::Vip(existing), Interest::Vip(name)) => existing.as_str() == name.as_ref(),
            _ => false,
        }
    }
}
