//! Recent instance changes in log order. Each includes the previous registration, so a reconnecting
//! subscriber can detect that an instance no longer matches its filter.
//!
//! The history is a pure function of the log, except that a node with less memory retains fewer changes.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use foldhash::fast::RandomState;
use rs_registry_core::cluster::ClusterId;
use rs_registry_core::registry::{
    AlertEvent, AppName, Change, ChangeCause, InstanceKey, PreservationScope, Registration, Registry,
    SelfPreservation,
};

use super::filter::{ChangeTopic, zone_of};
use super::position::{FeedPosition, QualifiedPosition};
use super::{InstanceCounts, OutageDetector};
use crate::memory_budget::MemoryBudget;

/// How long changes are retained, in log time.
pub(crate) const RETENTION_MS: i64 = 180_000;
/// Maximum number of retained changes.
pub(crate) const MAX_CHANGES: usize = 20_000;
/// A serialized instance is about four times the size of its stored document.
const SERIALIZED_SIZE_FACTOR: usize = 4;
/// Approximate memory per topic of a change, including its entry in the topic index.
const TOPIC_BYTES: usize = 100;

/// A change and its position in the history.
#[derive(Debug)]
pub struct ChangeRecord {
    pub position: FeedPosition,
    /// Log time in epoch milliseconds.
    pub at_ms: i64,
    pub kind: ChangeKind,
    /// The cluster ID prefix, or 0 if there is no ID yet.
    cluster: u32,
    /// Shared by consecutive changes of an application.
    topics: Arc<[ChangeTopic]>,
    /// Boxed, like `text`, because most changes never need it.
    zones: OnceLock<Box<ZoneChange>>,
    text: OnceLock<Box<Bytes>>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum ChangeKind {
    /// An instance was registered, changed or removed.
    Instance {
        key: InstanceKey,
        /// `None` if the instance is new.
        before: Option<Arc<Registration>>,
        /// `None` if the instance was removed.
        after: Option<Arc<Registration>>,
        cause: ChangeCause,
        /// If this change left the application without an `UP` instance, the number of instances that remain.
        outage: Option<usize>,
    },
    /// Self-preservation was activated, or deactivated (`None`).
    SelfPreservation { scope: PreservationScope, active: Option<SelfPreservation> },
    /// See [`Change::Alert`].
    Alert(Option<Arc<AlertEvent>>),
}

/// An instance's lowercase zone before and after a change.
#[derive(Debug, Default)]
pub(super) struct ZoneChange {
    pub before: Option<String>,
    pub after: Option<String>,
}

/// The result of one read from the history.
#[derive(Debug)]
pub struct HistoryBatch {
    pub changes: Vec<Arc<ChangeRecord>>,
    /// Where to resume. No matching change up to this position was omitted.
    pub position: FeedPosition,
    /// Whether the read reached the end of the history.
    pub is_last: bool,
}

/// The requested position has been evicted from the history or is ahead of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PositionOutOfRange;

#[derive(Debug)]
pub(crate) struct ChangeHistory {
    changes: VecDeque<Arc<ChangeRecord>>,
    by_topic: HashMap<ChangeTopic, VecDeque<Arc<ChangeRecord>>, RandomState>,
    counts: OutageDetector,
    bytes: usize,
    /// Memory limit for the retained documents and their serialized forms.
    pub(super) max_bytes: usize,
    /// All changes after this position are retained.
    start: FeedPosition,
    /// All changes after this log time are retained.
    since_ms: i64,
    /// The index of the last applied entry.
    end: u64,
}

impl ChangeRecord {
    /// The serialized change, computed once and shared by all subscribers.
    pub fn text(&self, serialize: impl FnOnce() -> Bytes) -> &Bytes {
        self.text.get_or_init(|| serialize().into())
    }

    /// The event ID that is sent to clients.
    pub fn id(&self) -> QualifiedPosition {
        QualifiedPosition { position: self.position, cluster: self.cluster }
    }

    /// The instance's zones, decoded once and shared by all subscribers.
    pub(super) fn zones(&self) -> &ZoneChange {
        let zone = |registration: &Option<Arc<Registration>>| registration.as_deref().and_then(zone_of);
        self.zones.get_or_init(|| match &self.kind {
            ChangeKind::Instance { before, after, .. } => {
                ZoneChange { before: zone(before), after: zone(after) }.into()
            }
            ChangeKind::SelfPreservation { .. } | ChangeKind::Alert(_) => Box::default(),
        })
    }

    /// Empty unless this is an instance change.
    pub(super) fn topics(&self) -> &[ChangeTopic] {
        &self.topics
    }

    /// Approximate memory usage.
    fn bytes(&self) -> usize {
        let ChangeKind::Instance { before, after, .. } = &self.kind else {
            return size_of::<Self>();
        };
        let document = |registration: &Option<Arc<Registration>>| {
            registration.as_ref().map_or(0, |registration| registration.instance.bytes().len())
        };
        let documents = document(before) + (1 + SERIALIZED_SIZE_FACTOR) * document(after);
        size_of::<Self>() + documents + TOPIC_BYTES * self.topics.len()
    }
}

impl ChangeHistory {
    /// An empty history that starts after log entry `index`. `registry` is the state after that entry.
    pub(crate) fn after_entry(index: u64, registry: &Registry) -> Self {
        Self {
            changes: VecDeque::new(),
            by_topic: HashMap::default(),
            counts: OutageDetector::from_registry(registry),
            bytes: 0,
            max_bytes: MemoryBudget::default().change_feed,
            start: FeedPosition::end_of(index),
            since_ms: registry.now_ms(),
            end: index,
        }
    }

    /// The position of the last evicted change. All later changes are retained.
    pub(crate) fn start(&self) -> FeedPosition {
        self.start
    }

    pub(crate) fn instance_counts(&self, app: &AppName) -> InstanceCounts {
        self.counts.0.get(app).copied().unwrap_or_default()
    }

    /// The position after the last applied entry.
    pub(crate) fn end(&self) -> FeedPosition {
        FeedPosition::end_of(self.end)
    }

    /// Records the changes of the next log entry and evicts old ones. `registry` is the state after the
    /// entry. Returns whether anything was recorded.
    pub(crate) fn record(&mut self, index: u64, changes: &[Change], registry: &Registry) -> bool {
        self.end = index;
        let at_ms = registry.now_ms();
        let cluster = registry.cluster_id().map_or(0, ClusterId::prefix);
        let mut outages = self.counts.outages(changes);
        let mut number = 0;
        for (change_index, change) in changes.iter().enumerate() {
            let kind = match change {
                Change::Put { key, registration, previous, cause } => ChangeKind::Instance {
                    outage: outages.remove(&change_index),
                    key: key.clone(),
                    before: previous.clone(),
                    after: Some(registration.clone()),
                    cause: *cause,
                },
                Change::Removed { key, previous, cause } => ChangeKind::Instance {
                    outage: outages.remove(&change_index),
                    key: key.clone(),
                    before: Some(previous.clone()),
                    after: None,
                    cause: *cause,
                },
                // Record only activation and deactivation, not statistics updates.
                Change::SelfPreservation { scope, active }
                    if active.is_none_or(|active| active.since_ms == at_ms) =>
                {
                    ChangeKind::SelfPreservation { scope: scope.clone(), active: *active }
                }
                Change::Alert(event) => ChangeKind::Alert(event.clone()),
                _ => continue,
            };
            number += 1;
            let position = FeedPosition::of_change(index, number);
            let topics = match &kind {
                ChangeKind::Instance { key, before, after, .. } => {
                    self.share_topics(ChangeTopic::for_change(key, before.as_deref(), after.as_deref()))
                }
                ChangeKind::SelfPreservation { .. } | ChangeKind::Alert(_) => Arc::default(),
            };
            let (zones, text) = (OnceLock::new(), OnceLock::new());
            self.add(ChangeRecord { position, at_ms, kind, cluster, topics, zones, text });
        }
        self.trim(at_ms);
        number > 0
    }

    fn share_topics(&self, topics: Vec<ChangeTopic>) -> Arc<[ChangeTopic]> {
        let previous = topics.first().and_then(|app| self.by_topic.get(app)?.back());
        previous.filter(|it| *it.topics == topics).map_or_else(|| topics.into(), |it| it.topics.clone())
    }

    fn add(&mut self, record: ChangeRecord) {
        let record = Arc::new(record);
        self.bytes += record.bytes();
        for topic in record.topics() {
            self.by_topic.entry(topic.clone()).or_default().push_back(record.clone());
        }
        self.changes.push_back(record);
    }

    fn trim(&mut self, now_ms: i64) {
        let is_old = |oldest: &ChangeRecord| oldest.at_ms < now_ms - RETENTION_MS;
        while self.changes.len() > MAX_CHANGES
            || self.bytes > self.max_bytes
            || self.changes.front().is_some_and(|oldest| is_old(oldest))
        {
            let Some(oldest) = self.changes.pop_front() else { break };
            (self.start, self.since_ms) = (oldest.position, oldest.at_ms);
            self.bytes -= oldest.bytes();
            for topic in oldest.topics() {
                if let Some(topic_changes) = self.by_topic.get_mut(topic) {
                    topic_changes.pop_front();
                    if topic_changes.is_empty() {
                        self.by_topic.remove(topic);
                    }
                }
            }
        }
    }

    /// Up to `limit` changes after `position`, restricted to `topics` unless that is empty.
    ///
    /// Fails if changes after `position` were evicted or `position` is past the last applied entry.
    pub(crate) fn after(
        &self,
        position: FeedPosition,
        topics: &[ChangeTopic],
        limit: usize,
    ) -> Result<HistoryBatch, PositionOutOfRange> {
        if position < self.start || position > self.end() {
            return Err(PositionOutOfRange);
        }
        let mut changes = match topics {
            [] => changes_after(&self.changes, position, limit + 1),
            topics => {
                let topic_changes = topics.iter().filter_map(|topic| self.by_topic.get(topic));
                let mut changes: Vec<_> =
                    topic_changes.flat_map(|changes| changes_after(changes, position, limit + 1)).collect();
                changes.sort_unstable_by_key(|record| record.position);
                // A change can match several topics.
                changes.dedup_by_key(|record| record.position);
                changes
            }
        };
        let is_last = changes.len() <= limit;
        changes.truncate(limit);
        let last = changes.last().map(|record| record.position).filter(|_| !is_last);
        Ok(HistoryBatch { changes, position: last.unwrap_or(self.end()), is_last })
    }

    /// The position just before the first change after log time `at_ms`.
    pub(crate) fn position_at(&self, at_ms: i64) -> FeedPosition {
        let first_later = self.changes.partition_point(|record| record.at_ms <= at_ms);
        let before = first_later.checked_sub(1).and_then(|change_index| self.changes.get(change_index));
        before.map_or(self.start, |record| record.position)
    }

    /// The log time after which all changes are retained.
    pub(crate) fn since_ms(&self) -> i64 {
        self.since_ms
    }

    /// Whether all changes after log time `at_ms` are retained.
    pub(crate) fn covers(&self, at_ms: i64) -> bool {
        at_ms >= self.since_ms
    }
}

/// The first `limit` changes after `position`.
fn changes_after(
    changes: &VecDeque<Arc<ChangeRecord>>,
    position: FeedPosition,
    limit: usize,
) -> Vec<Arc<ChangeRecord>> {
    let first = changes.partition_point(|record| record.position <= position);
    changes.range(first..).take(limit).cloned().collect()
}

#[cfg(test)]
mod tests {
    use rs_registry_core::registry::Origin;
    use rs_registry_testkit::arbitrary::{key_of, plain_registration};

    use super::*;

    #[test]
    fn changes_of_one_application_share_their_topics() {
        let (mut registry, mut changes) = (Registry::default(), Vec::new());
        let mut history = ChangeHistory::after_entry(0, &registry);
        for key in [key_of("A", "1"), key_of("B", "1"), key_of("A", "2")] {
            let instance = plain_registration(&key).instance;
            registry.register(key, instance, None, Origin::Client, &mut changes);
        }
        history.record(1, &changes, &registry);
        let topics = |index: usize| &history.changes[index].topics;
        assert!(Arc::ptr_eq(topics(0), topics(2)));
        assert_ne!(topics(0), topics(1));
    }
}
