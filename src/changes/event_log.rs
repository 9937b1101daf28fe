//! Recent instance and cluster events for the dashboard. The log is in memory, bounded in bytes, and empty
//! after a restart. It covers more time than the change feed it is built from, because it retains no
//! documents.

mod fields;

use std::collections::VecDeque;
use std::sync::Arc;

pub(crate) use fields::FieldChange;
use rs_registry_core::registry::{
    AppName, Author, ChangeCause, InstanceId, InstanceKey, PreservationScope, Registration, Status,
};

use crate::changes::{ChangeFeed, ChangeKind, ChangeRecord, FeedPosition, PositionOutOfRange};

/// Memory limit for all events, including their strings.
const MAX_EVENT_LOG_BYTES: usize = 4 * 1024 * 1024;
/// New registrations of one application within this window are merged into one event.
const MERGE_WINDOW_MS: i64 = 60_000;
/// Maximum number of recent events to scan for one that a new registration can be merged into.
const MAX_MERGE_SCAN: usize = 64;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EventKind {
    /// One or more new instances of an application registered.
    Registered {
        instances: u32,
    },
    /// The instance changed visibly or re-registered.
    Changed(InstanceDiff),
    Cancelled,
    /// The lease expired without a deregistration.
    Expired,
    PreservationActivated {
        overdue: u32,
        leases: u32,
    },
    PreservationDeactivated,
    /// The leader changed. `None` means that there is no leader.
    LeaderChanged {
        node_id: Option<u64>,
    },
    NodeUnreachable {
        node_id: u64,
    },
    NodeRecovered {
        node_id: u64,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InstanceDiff {
    pub status: (Status, Status),
    pub overridden: (Option<Status>, Option<Status>),
    pub is_reregistration: bool,
    pub document_changed: bool,
    pub fields: Box<[FieldChange]>,
}

impl InstanceDiff {
    fn between(previous: &Registration, new: &Registration, cause: ChangeCause) -> Self {
        Self {
            status: (previous.status, new.status),
            overridden: (previous.overridden, new.overridden),
            is_reregistration: matches!(cause, ChangeCause::Registered(_)),
            document_changed: previous.instance != new.instance,
            fields: fields::diff_registrations(previous, new),
        }
    }
}

/// An event with its time, subject and author.
#[derive(Debug, Clone)]
pub struct LoggedEvent {
    /// Strictly increasing.
    pub seq: u64,
    pub at_ms: i64,
    /// `None` for cluster-wide events.
    pub app: Option<AppName>,
    pub id: Option<InstanceId>,
    pub zone: Option<Arc<str>>,
    pub event: EventKind,
    /// Shared with the change feed, like the names.
    pub author: Arc<Author>,
}

impl LoggedEvent {
    fn bytes(&self) -> usize {
        let fields = match &self.event {
            EventKind::Changed(diff) => diff.fields.iter().map(FieldChange::bytes).sum(),
            _ => 0,
        };
        let strings = [
            self.app.as_ref().map_or("", AppName::as_str),
            self.id.as_ref().map_or("", InstanceId::as_str),
            self.zone.as_deref().unwrap_or_default(),
            &self.author.user,
            &self.author.reason,
        ];
        size_of::<Self>() + fields + strings.iter().map(|text| text.len()).sum::<usize>()
    }
}

/// A point-in-time copy of an [`EventLog`]. Events are shared rather than cloned to keep lock hold times
/// short.
#[derive(Debug, Clone, Default)]
pub struct EventLogSnapshot {
    pub newest_first: Vec<Arc<LoggedEvent>>,
    /// No events after this time are missing.
    pub since_ms: i64,
}

/// A bounded queue of recent events, oldest first, stamped with log time.
#[derive(Debug, Default)]
pub struct EventLog {
    /// The change feed has been consumed up to this position.
    position: FeedPosition,
    entries: VecDeque<Arc<LoggedEvent>>,
    bytes: usize,
    since_ms: i64,
    seq: u64,
    unknown_author: Arc<Author>,
}

impl EventLog {
    /// Consumes the changes added to the feed since the last call.
    pub fn catch_up(&mut self, changes: &ChangeFeed) {
        loop {
            match changes.after(self.position, &[]) {
                Ok(batch) => {
                    batch.changes.iter().for_each(|recorded| self.record_change(recorded));
                    self.position = batch.position;
                    if batch.is_last {
                        return;
                    }
                }
                // The node restarted or installed a snapshot.
                Err(PositionOutOfRange) => {
                    (self.position, self.since_ms) = (changes.start(), changes.since_ms())
                }
            }
        }
    }

    fn record_change(&mut self, recorded: &ChangeRecord) {
        let at_ms = recorded.at_ms;
        let author = recorded.author.as_ref().unwrap_or(&self.unknown_author).clone();
        let (key, before, after, cause) = match &recorded.kind {
            ChangeKind::Instance { cause: ChangeCause::AddressLost, .. } => return,
            ChangeKind::Instance { key, before, after, cause, .. } => (key, before, after, cause),
            ChangeKind::Alert(_) => return,
            ChangeKind::SelfPreservation { scope, active: held } => {
                let event = held.map_or(EventKind::PreservationDeactivated, |active| {
                    EventKind::PreservationActivated {
                        overdue: active.stats.overdue,
                        leases: active.stats.leases,
                    }
                });
                return self.add(
                    at_ms,
                    PreservationScope::application(scope).cloned(),
                    None,
                    None,
                    event,
                    author,
                );
            }
        };
        match (before, after) {
            (None, None) => {}
            (None, Some(new)) => self.record_new_instance(at_ms, key, zone(new), author),
            (Some(previous), Some(new)) => {
                let event = EventKind::Changed(InstanceDiff::between(previous, new, *cause));
                self.record(at_ms, key, zone(new), event, author);
            }
            (Some(previous), None) if *cause == ChangeCause::Expired => {
                self.record(at_ms, key, zone(previous), EventKind::Expired, author);
            }
            (Some(previous), None) => self.record(at_ms, key, zone(previous), EventKind::Cancelled, author),
        }
    }

    /// Records a cluster event as observed by this node.
    pub fn record_cluster_event(&mut self, at_ms: i64, event: EventKind) {
        self.add(at_ms, None, None, None, event, self.unknown_author.clone());
    }

    fn record_new_instance(
        &mut self,
        at_ms: i64,
        key: &InstanceKey,
        zone: Option<String>,
        author: Arc<Author>,
    ) {
        let mergeable = self.entries.iter_mut().rev().take(MAX_MERGE_SCAN).find_map(|entry| {
            let is_same = entry.app.as_ref() == Some(&key.app)
                && entry.zone.as_deref() == zone.as_deref()
                && entry.author == author
                && at_ms.saturating_sub(entry.at_ms) <= MERGE_WINDOW_MS;
            (is_same && matches!(entry.event, EventKind::Registered { .. })).then_some(entry)
        });
        // Do not count the same instance twice.
        if mergeable.as_ref().is_some_and(|entry| entry.id.as_ref() == Some(&key.id)) {
            return;
        }
        match mergeable.map(|entry| &mut Arc::make_mut(entry).event) {
            Some(EventKind::Registered { instances }) => *instances = instances.saturating_add(1),
            _ => self.record(at_ms, key, zone, EventKind::Registered { instances: 1 }, author),
        }
    }

    fn record(
        &mut self,
        at_ms: i64,
        key: &InstanceKey,
        zone: Option<String>,
        event: EventKind,
        author: Arc<Author>,
    ) {
        self.add(at_ms, Some(key.app.clone()), Some(key.id.clone()), zone, event, author);
    }

    fn add(
        &mut self,
        at_ms: i64,
        app: Option<AppName>,
        id: Option<InstanceId>,
        zone: Option<String>,
        event: EventKind,
        author: Arc<Author>,
    ) {
        self.seq += 1;
        let zone = zone.map(|zone| {
            let mut recent = self.newest_first().take(MAX_MERGE_SCAN).filter_map(|entry| entry.zone.as_ref());
            recent.find(|recent| ***recent == zone).map_or_else(|| zone.as_str().into(), Arc::clone)
        });
        let entry = LoggedEvent { seq: self.seq, at_ms, app, id, zone, event, author };
        self.bytes += entry.bytes();
        self.entries.push_back(Arc::new(entry));
        while self.bytes > MAX_EVENT_LOG_BYTES
            && let Some(oldest) = self.entries.pop_front()
        {
            self.bytes -= oldest.bytes();
            self.since_ms = oldest.at_ms;
        }
    }

    /// No events after this time are missing.
    pub fn since_ms(&self) -> i64 {
        self.since_ms
    }

    /// All events, newest first.
    pub fn newest_first(&self) -> impl Iterator<Item = &LoggedEvent> {
        self.entries.iter().rev().map(Arc::as_ref)
    }

    /// Copies out all events, so that they can be processed without holding the lock.
    pub fn snapshot(&self) -> EventLogSnapshot {
        EventLogSnapshot {
            newest_first: self.entries.iter().rev().cloned().collect(),
            since_ms: self.since_ms,
        }
    }

    /// Up to `limit` events of one instance, newest first, excluding its initial registration.
    pub fn for_instance(&self, key: &InstanceKey, limit: usize) -> Vec<LoggedEvent> {
        let matches_key = |entry: &&LoggedEvent| {
            entry.id.as_ref() == Some(&key.id)
                && entry.app.as_ref() == Some(&key.app)
                && !matches!(entry.event, EventKind::Registered { .. })
        };
        self.newest_first().filter(matches_key).take(limit).cloned().collect()
    }
}

fn zone(registration: &Registration) -> Option<String> {
    registration.instance.summary().zone
}

#[cfg(test)]
mod tests {
    use rs_registry_core::registry::arbitrary::{key_of, plain_registration};
    use rs_registry_core::registry::{Change, Metadata, Origin, Registry};

    use super::*;
    use crate::changes::ChangeAuthors;

    impl EventLog {
        /// Records the changes of a single-author entry. `registry` is the state after the entry.
        pub fn record_entry(&mut self, changes: &[Change], author: Author, registry: &Registry) {
            let mut authors = ChangeAuthors::default();
            authors.attribute(0..changes.len(), author);
            self.record_with_authors(changes, &authors, registry);
        }

        fn record_with_authors(&mut self, changes: &[Change], authors: &ChangeAuthors, registry: &Registry) {
            let feed = ChangeFeed::after_entry(0, registry);
            feed.record(1, changes, authors, registry);
            let batch = feed.after(FeedPosition::end_of(0), &[]).expect("feed should retain all changes");
            batch.changes.iter().for_each(|recorded| self.record_change(recorded));
        }
    }

    fn key(id: &str) -> InstanceKey {
        key_of("A", id)
    }

    fn record(history: &mut EventLog, at_ms: i64, id: &str, event: EventKind) {
        history.record(at_ms, &key(id), None, event, Arc::default());
    }

    #[test]
    fn instance_events_are_listed_newest_first() {
        let mut history = EventLog::default();
        record(&mut history, 11, "i", EventKind::Expired);
        record(&mut history, 12, "j", EventKind::Expired);
        record(&mut history, 13, "i", EventKind::Cancelled);
        record(&mut history, 14, "i", EventKind::Expired);
        let events: Vec<_> = history
            .for_instance(&key("i"), 2)
            .into_iter()
            .map(|logged| (logged.at_ms, logged.event))
            .collect();
        assert_eq!(events, [(14, EventKind::Expired), (13, EventKind::Cancelled)]);
    }

    #[test]
    fn log_is_bounded_and_tracks_its_start_time() {
        let mut history = EventLog::default();
        let long = "x".repeat(1000);
        for at_ms in 1..=10_000 {
            record(&mut history, at_ms, &long, EventKind::Expired);
        }
        let total_bytes: usize = history.newest_first().map(LoggedEvent::bytes).sum();
        assert_eq!(history.bytes, total_bytes);
        assert!(
            total_bytes <= MAX_EVENT_LOG_BYTES && total_bytes > MAX_EVENT_LOG_BYTES - 2000,
            "{total_bytes}"
        );
        let oldest = history.entries.front().map(|logged| logged.at_ms);
        assert_eq!(oldest, Some(history.since_ms() + 1));
    }

    #[test]
    fn new_registrations_within_a_minute_are_merged() {
        let (mut registry, mut history) = (Registry::default(), EventLog::default());
        for (at_ms, id) in [(1000, "a"), (2000, "b"), (61_000, "c"), (61_001, "d")] {
            let mut changes = Vec::new();
            registry.advance_time(at_ms, &mut changes);
            let instance = plain_registration(&key(id)).instance;
            registry.register(key(id), instance, None, Origin::Client, &mut changes);
            history.record_entry(&changes, Author::default(), &registry);
        }
        let events: Vec<&EventKind> = history.newest_first().map(|logged| &logged.event).collect();
        assert_eq!(
            events,
            [&EventKind::Registered { instances: 1 }, &EventKind::Registered { instances: 3 }]
        );
        assert!(history.for_instance(&key("a"), 9).is_empty());
    }

    #[test]
    fn reregistration_is_detected_at_the_same_log_time() {
        let (mut registry, mut history, mut changes) = (Registry::default(), EventLog::default(), Vec::new());
        let instance = plain_registration(&key("a")).instance;
        registry.register(key("a"), instance.clone(), None, Origin::Client, &mut Vec::new());
        registry.register(key("a"), instance, None, Origin::Client, &mut changes);
        history.record_entry(&changes, Author::default(), &registry);
        let event = history.for_instance(&key("a"), 1).remove(0).event;
        assert!(matches!(&event, EventKind::Changed(change) if change.is_reregistration), "{event:?}");
    }

    #[test]
    fn snapshot_is_unaffected_by_later_merges() {
        let mut history = EventLog::default();
        history.record_new_instance(1000, &key("a"), None, Arc::default());
        let read = history.snapshot();
        history.record_new_instance(1500, &key("a"), None, Arc::default());
        history.record_new_instance(2000, &key("b"), None, Arc::default());
        assert_eq!(read.newest_first[0].event, EventKind::Registered { instances: 1 });
        assert_eq!(history.snapshot().newest_first[0].event, EventKind::Registered { instances: 2 });
    }

    #[test]
    fn events_record_their_author_and_changed_fields() {
        let (mut registry, mut changes) = (Registry::default(), Vec::new());
        for id in ["a", "b"] {
            registry.register(
                key(id),
                plain_registration(&key(id)).instance,
                None,
                Origin::Client,
                &mut changes,
            );
        }
        changes.clear();
        let pairs = Metadata::from_pairs([("drain", "ticket-4711")]);
        registry.put_metadata(key("a"), &pairs, &mut changes);
        let first = changes.len();
        registry.cancel(&key("b"), Origin::Client, &mut changes);
        let oncall = Author { user: "oncall".into(), reason: "".into() };
        let mut authors = ChangeAuthors::default();
        authors.attribute(first..changes.len(), oncall.clone());
        let mut history = EventLog::default();
        history.record_with_authors(&changes, &authors, &registry);
        let logged: Vec<&LoggedEvent> = history.newest_first().collect();
        assert_eq!((&logged[0].event, &*logged[0].author), (&EventKind::Cancelled, &oncall));
        assert!(logged[1].author.is_unknown());
        let EventKind::Changed(diff) = &logged[1].event else { panic!("{:?}", logged[1]) };
        let fields: Vec<_> = diff
            .fields
            .iter()
            .map(|field| (&*field.name, field.old.as_deref(), field.new.as_deref()))
            .collect();
        assert_eq!(fields, [("drain", None, Some("ticket-4711"))]);
    }
}
