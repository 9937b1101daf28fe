//! The last changes of instances in the order of the log, each with what the instance was before. That is how a follower
//! that comes back learns that an instance does not match its filter any more.
//!
//! It is pure, and depends on nothing but the log: nodes that applied the same entries have the same history.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use foldhash::fast::RandomState;

use super::authors::Authors;
use super::filter::zone_of;
use super::outages::Counts;
use super::position::{MarkedPosition, Position};
use super::topic::Topic;
use crate::cluster::ClusterId;
use crate::registry::{
    AlertEvent, Author, Cause, Change, Key, Registration, Registry, Scope, SelfPreservation,
};

/// Changes are kept for so long, by the log's clock.
pub const RETENTION_MS: i64 = 180_000;
/// Changes that are kept at most.
pub const MAX_CHANGES: usize = 20_000;
/// The documents of the changes may have so many bytes, with the texts that are made of them.
const MAX_BYTES: usize = 96 * 1024 * 1024;
/// The text of an instance has about four times as many bytes as its stored document.
const TEXT_PER_DOCUMENT: usize = 4;
/// What a topic of a change takes by and large, with its place in the list of that topic.
const TOPIC_BYTES: usize = 100;

/// A change, with its place in the order of all changes.
#[derive(Debug)]
pub struct Recorded {
    pub position: Position,
    /// The time of the log's clock, epoch milliseconds.
    pub at_ms: i64,
    pub what: What,
    /// `None` if it is not known.
    pub author: Option<Arc<Author>>,
    /// The mark of the cluster.
    cluster: u32,
    topics: Box<[Topic]>,
    /// Boxed like the text, because few changes are asked for them.
    zones: OnceLock<Box<Zones>>,
    text: OnceLock<Box<Bytes>>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum What {
    /// An instance was registered, changed or removed.
    Instance {
        key: Key,
        /// `None` if it was not there.
        before: Option<Arc<Registration>>,
        /// `None` if it is gone.
        after: Option<Arc<Registration>>,
        cause: Cause,
        /// Whether this change took the last instance that was UP from its application, and how many others are left.
        outage: Option<usize>,
    },
    /// Self-preservation began, or ended (`None`).
    SelfPreservation { scope: Scope, in_force: Option<SelfPreservation> },
    /// See [`Change::Alert`].
    Alert(Option<Arc<AlertEvent>>),
}

/// The zone of an instance before and after a change, in lower case.
#[derive(Debug, Default)]
pub(super) struct Zones {
    pub before: Option<String>,
    pub after: Option<String>,
}

/// A part of the history.
#[derive(Debug)]
pub struct Part {
    pub changes: Vec<Arc<Recorded>>,
    /// No other change up to here is about the topics that were asked for.
    pub position: Position,
    /// Whether there is nothing later.
    pub is_last: bool,
}

/// The history does not reach back to a position, or not yet forward.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Outdated;

#[derive(Debug)]
pub struct History {
    changes: VecDeque<Arc<Recorded>>,
    by_topic: HashMap<Topic, VecDeque<Arc<Recorded>>, RandomState>,
    counts: Counts,
    bytes: usize,
    /// All changes after this position are there.
    since: Position,
    /// So are all changes after this time of the log's clock.
    since_ms: i64,
    /// The last entry that was applied.
    end: u64,
}

impl Recorded {
    /// The text of the change for its followers, which is made once for all of them.
    pub fn text(&self, make: impl FnOnce() -> Bytes) -> &Bytes {
        self.text.get_or_init(|| make().into())
    }

    /// Its position as clients get it.
    pub fn id(&self) -> MarkedPosition {
        MarkedPosition { position: self.position, cluster: self.cluster }
    }

    /// The zones of the instance, which are decoded once for all followers.
    pub(super) fn zones(&self) -> &Zones {
        let zone = |of: &Option<Arc<Registration>>| of.as_deref().and_then(zone_of);
        self.zones.get_or_init(|| match &self.what {
            What::Instance { before, after, .. } => Zones { before: zone(before), after: zone(after) }.into(),
            What::SelfPreservation { .. } | What::Alert(_) => Box::default(),
        })
    }

    /// What it is about; nothing if it changed no instance.
    pub(super) fn topics(&self) -> &[Topic] {
        &self.topics
    }

    /// The memory that it takes, by and large.
    fn bytes(&self) -> usize {
        let What::Instance { before, after, .. } = &self.what else {
            return size_of::<Self>();
        };
        let document = |of: &Option<Arc<Registration>>| of.as_ref().map_or(0, |of| of.instance.bytes().len());
        let documents = document(before) + (1 + TEXT_PER_DOCUMENT) * document(after);
        size_of::<Self>() + documents + TOPIC_BYTES * self.topics.len()
    }
}

impl History {
    /// An empty history after the entry with this index. `registry` is the state after that entry.
    pub fn after_entry(index: u64, registry: &Registry) -> Self {
        Self {
            changes: VecDeque::new(),
            by_topic: HashMap::default(),
            counts: Counts::of(registry),
            bytes: 0,
            since: Position::end_of(index),
            since_ms: registry.now_ms(),
            end: index,
        }
    }

    /// The position of the last change that was dropped. All later ones are there.
    pub fn since(&self) -> Position {
        self.since
    }

    /// The position after the last entry.
    pub fn end(&self) -> Position {
        Position::end_of(self.end)
    }

    /// Adds the changes of the next entry, and drops old ones. `registry` is the state after the entry. Returns whether
    /// there is anything new for a follower.
    pub fn record(&mut self, index: u64, changes: &[Change], authors: &Authors, registry: &Registry) -> bool {
        self.end = index;
        let at_ms = registry.now_ms();
        let cluster = registry.cluster_id().map_or(0, ClusterId::mark);
        let mut outages = self.counts.outages(changes);
        let mut number = 0;
        for (place, change) in changes.iter().enumerate() {
            let what = match change {
                Change::Put { key, registration, former, cause } => What::Instance {
                    outage: outages.remove(&place),
                    key: key.clone(),
                    before: former.clone(),
                    after: Some(registration.clone()),
                    cause: *cause,
                },
                Change::Removed { key, former, cause } => What::Instance {
                    outage: outages.remove(&place),
                    key: key.clone(),
                    before: Some(former.clone()),
                    after: None,
                    cause: *cause,
                },
                // Later figures of the same self-preservation are no news.
                Change::SelfPreservation { scope, in_force }
                    if in_force.is_none_or(|in_force| in_force.since_ms == at_ms) =>
                {
                    What::SelfPreservation { scope: scope.clone(), in_force: *in_force }
                }
                Change::Alert(event) => What::Alert(event.clone()),
                _ => continue,
            };
            number += 1;
            let position = Position::of_change(index, number);
            let topics = match &what {
                What::Instance { key, before, after, .. } => {
                    Topic::of_change(key, before.as_deref(), after.as_deref())
                }
                What::SelfPreservation { .. } | What::Alert(_) => Box::default(),
            };
            let (author, zones, text) = (authors.of(place), OnceLock::new(), OnceLock::new());
            self.add(Recorded { position, at_ms, what, author, cluster, topics, zones, text });
        }
        self.trim(at_ms);
        number > 0
    }

    fn add(&mut self, recorded: Recorded) {
        let recorded = Arc::new(recorded);
        self.bytes += recorded.bytes();
        for topic in &recorded.topics {
            self.by_topic.entry(topic.clone()).or_default().push_back(recorded.clone());
        }
        self.changes.push_back(recorded);
    }

    fn trim(&mut self, now_ms: i64) {
        let is_old = |oldest: &Recorded| oldest.at_ms < now_ms - RETENTION_MS;
        while self.changes.len() > MAX_CHANGES
            || self.bytes > MAX_BYTES
            || self.changes.front().is_some_and(|oldest| is_old(oldest))
        {
            let Some(oldest) = self.changes.pop_front() else { break };
            (self.since, self.since_ms) = (oldest.position, oldest.at_ms);
            self.bytes -= oldest.bytes();
            for topic in &oldest.topics {
                if let Some(of_topic) = self.by_topic.get_mut(topic) {
                    of_topic.pop_front();
                    if of_topic.is_empty() {
                        self.by_topic.remove(topic);
                    }
                }
            }
        }
    }

    /// The changes after a position, at most `most` of them. With `topics`, only those about one of these.
    ///
    /// # Errors
    /// [`Outdated`] if changes after the position were dropped, or the position is later than the last entry.
    pub fn after(&self, position: Position, topics: &[Topic], most: usize) -> Result<Part, Outdated> {
        if position < self.since || position > self.end() {
            return Err(Outdated);
        }
        let mut changes = match topics {
            [] => later(&self.changes, position, most + 1),
            topics => {
                let of_topic = topics.iter().filter_map(|topic| self.by_topic.get(topic));
                let mut changes: Vec<_> =
                    of_topic.flat_map(|changes| later(changes, position, most + 1)).collect();
                changes.sort_unstable_by_key(|recorded| recorded.position);
                // A change can be about several of them.
                changes.dedup_by_key(|recorded| recorded.position);
                changes
            }
        };
        let is_last = changes.len() <= most;
        changes.truncate(most);
        let last = changes.last().map(|recorded| recorded.position).filter(|_| !is_last);
        Ok(Part { changes, position: last.unwrap_or(self.end()), is_last })
    }

    /// The position before the first change that is later than this time of the log's clock.
    pub fn position_at(&self, at_ms: i64) -> Position {
        let later = self.changes.partition_point(|recorded| recorded.at_ms <= at_ms);
        let before = later.checked_sub(1).and_then(|place| self.changes.get(place));
        before.map_or(self.since, |recorded| recorded.position)
    }

    /// The time of the log's clock since which all changes are there.
    pub fn since_ms(&self) -> i64 {
        self.since_ms
    }

    /// Whether all changes after this time of the log's clock are there.
    pub fn reaches_back_to(&self, at_ms: i64) -> bool {
        at_ms >= self.since_ms
    }
}

/// The first changes of a list after a position.
fn later(changes: &VecDeque<Arc<Recorded>>, position: Position, most: usize) -> Vec<Arc<Recorded>> {
    let first = changes.partition_point(|recorded| recorded.position <= position);
    changes.range(first..).take(most).cloned().collect()
}
