//! Recent instance changes in log order. Each includes the previous registration, so a reconnecting
//! subscriber can detect that an instance no longer matches its filter.
//!
//! The history is a pure function of the log: nodes that applied the same entries have the same history.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use foldhash::fast::RandomState;
use rs_registry_core::cluster::ClusterId;
use rs_registry_core::registry::{
    AlertEvent, Author, Cause, Change, Key, Registration, Registry, Scope, SelfPreservation,
};

use super::authors::Authors;
use super::filter::zone_of;
use super::outages::Counts;
use super::position::{MarkedPosition, Position};
use super::topic::Topic;

/// How long changes are retained, in log time.
pub const RETENTION_MS: i64 = 180_000;
/// Maximum number of retained changes.
pub const MAX_CHANGES: usize = 20_000;
/// Memory limit for the retained documents and their serialized forms.
const MAX_BYTES: usize = 96 * 1024 * 1024;
/// A serialized instance is about four times the size of its stored document.
const TEXT_PER_DOCUMENT: usize = 4;
/// Approximate memory per topic of a change, including its entry in the topic index.
const TOPIC_BYTES: usize = 100;

/// A change and its position in the history.
#[derive(Debug)]
pub struct Recorded {
    pub position: Position,
    /// Log time in epoch milliseconds.
    pub at_ms: i64,
    pub what: What,
    pub author: Option<Arc<Author>>,
    /// The cluster ID prefix, or 0 if there is no ID yet.
    cluster: u32,
    topics: Box<[Topic]>,
    /// Boxed, like `text`, because most changes never need it.
    zones: OnceLock<Box<Zones>>,
    text: OnceLock<Box<Bytes>>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum What {
    /// An instance was registered, changed or removed.
    Instance {
        key: Key,
        /// `None` if the instance is new.
        before: Option<Arc<Registration>>,
        /// `None` if the instance was removed.
        after: Option<Arc<Registration>>,
        cause: Cause,
        /// If this change left the application without an `UP` instance, the number of instances that remain.
        outage: Option<usize>,
    },
    /// Self-preservation was activated, or deactivated (`None`).
    SelfPreservation { scope: Scope, in_force: Option<SelfPreservation> },
    /// See [`Change::Alert`].
    Alert(Option<Arc<AlertEvent>>),
}

/// An instance's lowercase zone before and after a change.
#[derive(Debug, Default)]
pub(super) struct Zones {
    pub before: Option<String>,
    pub after: Option<String>,
}

/// The result of one read from the history.
#[derive(Debug)]
pub struct Part {
    pub changes: Vec<Arc<Recorded>>,
    /// Where to resume. No matching change up to this position was omitted.
    pub position: Position,
    /// Whether the read reached the end of the history.
    pub is_last: bool,
}

/// The requested position has been evicted from the history or is ahead of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Outdated;

#[derive(Debug)]
pub struct History {
    changes: VecDeque<Arc<Recorded>>,
    by_topic: HashMap<Topic, VecDeque<Arc<Recorded>>, RandomState>,
    counts: Counts,
    bytes: usize,
    /// All changes after this position are retained.
    since: Position,
    /// All changes after this log time are retained.
    since_ms: i64,
    /// The index of the last applied entry.
    end: u64,
}

impl Recorded {
    /// The serialized change, computed once and shared by all subscribers.
    pub fn text(&self, make: impl FnOnce() -> Bytes) -> &Bytes {
        self.text.get_or_init(|| make().into())
    }

    /// The event ID that is sent to clients.
    pub fn id(&self) -> MarkedPosition {
        MarkedPosition { position: self.position, cluster: self.cluster }
    }

    /// The instance's zones, decoded once and shared by all subscribers.
    pub(super) fn zones(&self) -> &Zones {
        let zone = |of: &Option<Arc<Registration>>| of.as_deref().and_then(zone_of);
        self.zones.get_or_init(|| match &self.what {
            What::Instance { before, after, .. } => Zones { before: zone(before), after: zone(after) }.into(),
            What::SelfPreservation { .. } | What::Alert(_) => Box::default(),
        })
    }

    /// Empty unless this is an instance change.
    pub(super) fn topics(&self) -> &[Topic] {
        &self.topics
    }

    /// Approximate memory usage.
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
    /// An empty history that starts after log entry `index`. `registry` is the state after that entry.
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

    /// The position of the last evicted change. All later changes are retained.
    pub fn since(&self) -> Position {
        self.since
    }

    /// The position after the last applied entry.
    pub fn end(&self) -> Position {
        Position::end_of(self.end)
    }

    /// Records the changes of the next log entry and evicts old ones. `registry` is the state after the
    /// entry. Returns whether anything was recorded.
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
                // Record only activation and deactivation, not statistics updates.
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

    /// Up to `limit` changes after `position`, restricted to `topics` unless that is empty.
    ///
    /// Fails if changes after `position` were evicted or `position` is past the last applied entry.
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
                // A change can match several topics.
                changes.dedup_by_key(|recorded| recorded.position);
                changes
            }
        };
        let is_last = changes.len() <= most;
        changes.truncate(most);
        let last = changes.last().map(|recorded| recorded.position).filter(|_| !is_last);
        Ok(Part { changes, position: last.unwrap_or(self.end()), is_last })
    }

    /// The position just before the first change after log time `at_ms`.
    pub fn position_at(&self, at_ms: i64) -> Position {
        let later = self.changes.partition_point(|recorded| recorded.at_ms <= at_ms);
        let before = later.checked_sub(1).and_then(|place| self.changes.get(place));
        before.map_or(self.since, |recorded| recorded.position)
    }

    /// The log time after which all changes are retained.
    pub fn since_ms(&self) -> i64 {
        self.since_ms
    }

    /// Whether all changes after log time `at_ms` are retained.
    pub fn reaches_back_to(&self, at_ms: i64) -> bool {
        at_ms >= self.since_ms
    }
}

/// The first `limit` changes after `position`.
fn later(changes: &VecDeque<Arc<Recorded>>, position: Position, most: usize) -> Vec<Arc<Recorded>> {
    let first = changes.partition_point(|recorded| recorded.position <= position);
    changes.range(first..).take(most).cloned().collect()
}
