//! One independently locked shard of the reader table.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::time::Duration;

use arcstr::ArcStr;
use foldhash::fast::RandomState;

use super::identity::{ReaderId, Requester};
use super::info::Interest;
use super::keeping::Keeps;
use super::pace::{Fetch, KnownBy, Moment, Pace, USUAL_INTERVAL};

/// Maximum number of interests tracked per reader. Beyond that, the least recently read is evicted.
const MOST_INTERESTS: usize = 16;
/// A client that has ignored this many cookies is offered no more.
const MOST_COOKIES: usize = 3;
/// Average fetch history budget per interest. Readers that consist of several processes use more.
const FETCHES_EACH: usize = 8;
/// Longer agent strings are truncated.
const MAX_AGENT_BYTES: usize = 64;
/// Readers that are idle for this long are evicted when the shard needs space.
const FORGET_AFTER: Duration = Duration::from_secs(600);
/// No eviction runs below this number of interests.
const ROOM: usize = 16;

#[derive(Debug)]
pub struct Shard {
    readers: HashMap<ReaderId, Box<Reader>, RandomState>,
    /// Interned agent strings.
    agents: HashSet<ArcStr, RandomState>,
    /// Total number of interests across all readers.
    reads: usize,
    /// Total number of retained fetches.
    fetches: usize,
    /// The interest count that triggers the next eviction pass.
    room: usize,
    most: usize,
}

#[derive(Debug, Clone)]
pub struct Reader {
    pub address: IpAddr,
    pub agent: ArcStr,
    pub has_cookie: bool,
    /// Whether every request came from a non-caching tool.
    is_tool: bool,
    /// Cookies that were offered but not returned.
    offers: [Option<Offer>; MOST_COOKIES],
    /// Stored inline, because most clients have a single interest.
    first: Read,
    others: Vec<Read>,
}

/// A cookie that was set in a response.
#[derive(Debug, Clone, Copy)]
struct Offer {
    /// The low 32 bits of the ID, enough to tell a reader's offers apart.
    id: u32,
    /// Start time of the read that set the cookie.
    begun: Moment,
}

/// One interest of a reader, and its fetch history.
#[derive(Debug, Clone)]
pub struct Read {
    pub interest: Known,
    /// Time of the last read, even if its response was not fully delivered.
    pub last: Moment,
    /// Whether a recent request showed that the client caches the result.
    keeps_list: bool,
    pub pace: Pace,
}

/// An owned, compact form of [`Interest`].
#[derive(Debug, Clone)]
pub enum Known {
    Everything,
    Applications(ArcStr),
    Vip(ArcStr),
}

/// A read to be recorded.
#[derive(Debug, Clone, Copy)]
pub struct Request<'r> {
    pub who: &'r Requester<'r>,
    pub interest: &'r Interest<'r>,
    pub keeps: Keeps,
    pub begun: Moment,
}

/// Identifies the entry to update once a read is delivered.
#[derive(Debug, Clone, Copy)]
pub struct Place {
    pub reader: ReaderId,
    interest: u8,
    has_list: bool,
    /// The ID to offer in a new cookie, if the client has none and might return one.
    pub new_cookie: Option<ReaderId>,
    has_cookie: bool,
}

impl Shard {
    /// `capacity` counts interests, so readers with several interests use more of it.
    pub fn new(most: usize) -> Self {
        let room = ROOM.min(most);
        Self { readers: HashMap::default(), agents: HashSet::default(), reads: 0, fetches: 0, room, most }
    }

    /// Records the start of a read. Returns `None` for an unknown reader.
    pub fn begin(&mut self, reader: ReaderId, request: &Request<'_>) -> Option<Place> {
        let known = self.readers.get_mut(&reader)?;
        known.address = request.who.address.to_canonical();
        let former = known.others.len();
        let place = known.begin(reader, request, self.reads < self.most);
        self.reads += known.others.len() - former;
        Some(place)
    }

    /// Adds a reader with its first read. `previous` is the client's read from before it had a cookie.
    pub fn add(&mut self, reader: ReaderId, request: &Request<'_>, former: Option<Read>) -> Place {
        self.make_room(request.begun);
        let mut new = Box::new(Reader {
            address: request.who.address.to_canonical(),
            agent: self.shared(request.who.agent),
            has_cookie: request.who.cookie.is_some(),
            is_tool: true,
            offers: [None; MOST_COOKIES],
            first: former.unwrap_or_else(|| Read::new(request)),
            others: Vec::new(),
        });
        let place = new.begin(reader, request, true);
        // A concurrent request from the same client may have added it already.
        self.remove(reader);
        self.reads += new.reads().count();
        self.fetches += new.fetches();
        self.readers.insert(reader, new);
        place
    }

    /// Removes and returns the read that set `cookie`, which was attributed to the address-based `reader`.
    pub fn take_offered(&mut self, reader: ReaderId, cookie: ReaderId) -> Option<Read> {
        let known = self.readers.get_mut(&reader)?;
        let begun = known.take_offer(cookie)?;
        let read = known.take_read(begun);
        self.fetches -= usize::from(read.is_some());
        if known.fetches() == 0 {
            self.remove(reader);
        }
        read
    }

    /// Records a fully delivered response that ended at `ended` and covered `index`.
    pub fn deliver(&mut self, place: &Place, begun: Moment, ended: Moment, index: u64) {
        let has_room = self.fetches < FETCHES_EACH * self.most;
        let Some(reader) = self.readers.get_mut(&place.reader) else { return };
        let known_by = reader.known_by(0);
        let read = match place.interest {
            0 => Some(&mut reader.first),
            other => reader.others.get_mut(usize::from(other) - 1),
        };
        if let Some(read) = read {
            read.last = ended;
            let former = read.pace.len();
            read.pace.add(Fetch::new(begun, ended, place.has_list, index), known_by, has_room);
            self.fetches = self.fetches + read.pace.len() - former;
        }
    }

    pub fn get(&self, reader: ReaderId) -> Option<&Reader> {
        self.readers.get(&reader).map(|reader| &**reader)
    }

    pub fn iter(&self) -> impl Iterator<Item = (ReaderId, &Reader)> {
        self.readers.iter().map(|(id, reader)| (*id, &**reader))
    }

    /// Evicts expired readers, then the least recently active ones while over capacity. Readers with a single
    /// fetch go first, so that forged cookies cannot evict established readers.
    fn make_room(&mut self, now: Moment) {
        if self.reads < self.room {
            return;
        }
        self.readers.retain(|_, reader| now.since(reader.last()) < FORGET_AFTER);
        self.reads = self.readers.values().map(|reader| reader.reads().count()).sum();
        self.fetches = self.readers.values().map(|reader| reader.fetches()).sum();
        while self.reads >= self.most {
            let silence = |reader: &Reader| (reader.first.pace.len() < 2, now.since(reader.last()));
            let oldest = self.readers.iter().max_by_key(|(_, reader)| silence(reader)).map(|(id, _)| *id);
            if !oldest.is_some_and(|oldest| self.remove(oldest)) {
                break;
            }
        }
        self.agents.retain(|agent| ArcStr::strong_count(agent).is_none_or(|count| count > 1));
        self.room = (2 * self.reads).clamp(ROOM.min(self.most), self.most);
    }

    fn remove(&mut self, reader: ReaderId) -> bool {
        let removed = self.readers.remove(&reader);
        if let Some(removed) = &removed {
            self.reads -= removed.reads().count();
            self.fetches -= removed.fetches();
        }
        removed.is_some()
    }

    fn shared(&mut self, agent: &str) -> ArcStr {
        let mut ends = (0..=agent.len().min(MAX_AGENT_BYTES)).rev();
        let end = ends.find(|end| agent.is_char_boundary(*end)).unwrap_or_default();
        let agent = &agent[..end];
        match self.agents.get(agent) {
            Some(known) => known.clone(),
            None => {
                let new = ArcStr::from(agent);
                self.agents.insert(new.clone());
                new
            }
        }
    }
}

impl Place {
    /// The ID in the cookie that the client sent.
    pub fn cookie(&self) -> Option<ReaderId> {
        self.has_cookie.then_some(self.reader)
    }
}

impl Reader {
    pub fn reads(&self) -> impl Iterator<Item = &Read> {
        std::iter::once(&self.first).chain(&self.others)
    }

    fn reads_mut(&mut self) -> impl Iterator<Item = &mut Read> {
        std::iter::once(&mut self.first).chain(&mut self.others)
    }

    fn fetches(&self) -> usize {
        self.reads().map(|read| read.pace.len()).sum()
    }

    fn last(&self) -> Moment {
        let reads = self.others.iter().map(|read| read.last);
        reads.fold(self.first.last, |last, other| if other.since(last).is_zero() { last } else { other })
    }

    /// How the reader is identified, given the number of registered instances at its address.
    pub fn known_by(&self, instances: usize) -> KnownBy {
        if self.has_cookie {
            KnownBy::Cookie
        } else if self.address.is_loopback() {
            // Every local process shares the loopback address.
            KnownBy::Address(0)
        } else {
            KnownBy::Address(instances)
        }
    }

    /// The interests that the reader caches, given the number of instances at its address. A reader with
    /// none is not counted.
    ///
    /// A reader counts immediately if it returns a cookie, shares an instance's address, or has shown that it
    /// caches. Any other reader counts once it polls at a regular interval, which ad hoc requests do not.
    pub fn kept(&self, instances: usize, now: Moment) -> impl Iterator<Item = &Read> {
        let known_by = self.known_by(instances);
        let is_client = known_by != KnownBy::Address(0);
        self.read_lately(instances, now)
            .filter(move |read| is_client || read.keeps_list || read.pace.is_steady())
    }

    /// The unexpired interests, whether or not they are known to be cached. Empty for a tool.
    pub fn read_lately(&self, instances: usize, now: Moment) -> impl Iterator<Item = &Read> {
        let known_by = self.known_by(instances);
        self.reads().filter(move |read| !self.is_tool && !read.is_silent(known_by, now))
    }

    fn begin(&mut self, reader: ReaderId, request: &Request<'_>, has_room: bool) -> Place {
        self.is_tool &= request.keeps == Keeps::Nothing;
        Place {
            reader,
            interest: self.place_of(request, has_room),
            has_list: request.keeps == Keeps::List,
            new_cookie: self.new_cookie(request.begun),
            has_cookie: self.has_cookie,
        }
    }

    /// Returns the index of the request's interest. When full, evicts the least recently read one.
    fn place_of(&mut self, request: &Request<'_>, has_room: bool) -> u8 {
        for (place, read) in (0..).zip(self.reads_mut()) {
            if read.interest.is(request.interest) {
                read.begin(request);
                return place;
            }
        }
        let new = Read::new(request);
        if has_room && self.others.len() + 1 < MOST_INTERESTS {
            self.others.push(new);
            return self.others.len() as u8;
        }
        match (0..).zip(self.reads_mut()).max_by_key(|(_, read)| request.begun.since(read.last)) {
            Some((place, oldest)) => {
                *oldest = new;
                place
            }
            None => 0,
        }
    }

    fn new_cookie(&mut self, begun: Moment) -> Option<ReaderId> {
        let free = self.offers.iter_mut().find(|offer| offer.is_none()).filter(|_| !self.has_cookie)?;
        let cookie = ReaderId::random();
        *free = Some(Offer { id: cookie.to_u64() as u32, begun });
        Some(cookie)
    }

    /// Removes the offer of `cookie` and returns the start time of its read.
    fn take_offer(&mut self, cookie: ReaderId) -> Option<Moment> {
        let is_its = |offer: &&mut Option<Offer>| offer.is_some_and(|it| it.id == cookie.to_u64() as u32);
        Some(self.offers.iter_mut().find(is_its)?.take()?.begun)
    }

    /// Returns `None` if that read was not fully delivered.
    fn take_read(&mut self, begun: Moment) -> Option<Read> {
        let taken = self.reads_mut().find_map(|read| Some((read.pace.take(begun)?, read)));
        taken.map(|(pace, read)| Read { last: begun, pace, ..read.clone() })
    }
}

impl Read {
    fn new(request: &Request<'_>) -> Self {
        let interest = match request.interest {
            Interest::Everything => Known::Everything,
            Interest::Applications(names) => Known::Applications(ArcStr::from(names.as_ref())),
            Interest::Vip(name) => Known::Vip(ArcStr::from(name.as_ref())),
        };
        Self {
            interest,
            last: request.begun,
            keeps_list: request.keeps == Keeps::List,
            pace: Pace::default(),
        }
    }

    fn begin(&mut self, request: &Request<'_>) {
        // After a long gap, this may be a different client.
        let is_same = request.begun.since(self.last) <= 2 * USUAL_INTERVAL;
        self.keeps_list = request.keeps == Keeps::List || (self.keeps_list && is_same);
        self.last = request.begun;
    }

    /// Whether two poll intervals have passed without a read.
    fn is_silent(&self, known_by: KnownBy, now: Moment) -> bool {
        now.since(self.last) > 2 * self.pace.interval(known_by).unwrap_or(USUAL_INTERVAL)
    }
}

impl Known {
    pub fn to_interest(&self) -> Interest<'static> {
        match self {
            Self::Everything => Interest::Everything,
            Self::Applications(names) => Interest::Applications(names.to_uppercase().into()),
            Self::Vip(name) => Interest::Vip(name.to_string().into()),
        }
    }

    fn is(&self, interest: &Interest<'_>) -> bool {
        match (self, interest) {
            (Self::Everything, Interest::Everything) => true,
            (Self::Applications(known), Interest::Applications(names)) => known.as_str() == names.as_ref(),
            (Self::Vip(known), Interest::Vip(name)) => known.as_str() == name.as_ref(),
            _ => false,
        }
    }
}
