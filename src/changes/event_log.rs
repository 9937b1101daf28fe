//! Recent instance and cluster events for the dashboard. The log is in memory, bounded in bytes, and empty
//! after a restart. It covers more time than the change feed it is built from, because it retains no
//! documents.

mod fields;

use std::collections::VecDeque;
use std::sync::Arc;

pub use fields::FieldChange;
use rs_registry_core::registry::{AppName, Author, Cause, InstanceId, Key, Registration, Scope, Status};

use crate::changes::{ChangeFeed, Outdated, Position, Recorded, What};

/// Memory limit for all events, including their strings.
const MAX_BYTES: usize = 4 * 1024 * 1024;
/// New registrations of one application within this window are merged into one event.
const TOGETHER_MS: i64 = 60_000;
/// Maximum number of recent events to scan for one that a new registration can be merged into.
const MOST_SEARCHED: usize = 64;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// One or more new instances of an application registered.
    Registered {
        instances: u32,
    },
    /// The instance changed visibly or re-registered.
    Changed(Difference),
    Cancelled,
    /// The lease expired without a deregistration.
    Expired,
    PreservationBegan {
        silent: u32,
        leases: u32,
    },
    PreservationEnded,
    /// The leader changed. `None` means that there is no leader.
    Leader {
        node_id: Option<u64>,
    },
    NodeLost {
        node_id: u64,
    },
    NodeBack {
        node_id: u64,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    pub status: (Status, Status),
    pub overridden: (Option<Status>, Option<Status>),
    pub is_registered_again: bool,
    pub is_another_document: bool,
    pub fields: Box<[FieldChange]>,
}

impl Difference {
    fn between(former: &Registration, new: &Registration, cause: Cause) -> Self {
        Self {
            status: (former.status, new.status),
            overridden: (former.overridden, new.overridden),
            is_registered_again: matches!(cause, Cause::Registered(_)),
            is_another_document: former.instance != new.instance,
            fields: fields::differences(former, new),
        }
    }
}

/// An event with its time, subject and author.
#[derive(Debug, Clone)]
pub struct Noted {
    /// Strictly increasing.
    pub seq: u64,
    pub at_ms: i64,
    /// `None` for cluster-wide events.
    pub app: Option<AppName>,
    pub id: Option<InstanceId>,
    pub zone: Option<Box<str>>,
    pub event: Event,
    pub author: Author,
}

impl Noted {
    fn bytes(&self) -> usize {
        let fields = match &self.event {
            Event::Changed(difference) => difference.fields.iter().map(FieldChange::bytes).sum(),
            _ => 0,
        };
        let texts = [
            self.app.as_ref().map_or("", AppName::as_str),
            self.id.as_ref().map_or("", InstanceId::as_str),
            self.zone.as_deref().unwrap_or_default(),
            &self.author.who,
            &self.author.reason,
        ];
        size_of::<Self>() + fields + texts.iter().map(|text| text.len()).sum::<usize>()
    }
}

/// A point-in-time copy of an [`EventLog`]. Events are shared rather than cloned to keep lock hold times
/// short.
#[derive(Debug, Clone, Default)]
pub struct Events {
    pub newest_first: Vec<Arc<Noted>>,
    /// No events after this time are missing.
    pub since_ms: i64,
}

/// A bounded queue of recent events, oldest first, stamped with log time.
#[derive(Debug, Default)]
pub struct EventLog {
    /// The change feed has been consumed up to this position.
    position: Position,
    noted: VecDeque<Arc<Noted>>,
    bytes: usize,
    since_ms: i64,
    seq: u64,
}

impl EventLog {
    /// Consumes the changes added to the feed since the last call.
    pub fn follow(&mut self, changes: &ChangeFeed) {
        loop {
            match changes.after(self.position, &[]) {
                Ok(part) => {
                    part.changes.iter().for_each(|recorded| self.note_change(recorded));
                    self.position = part.position;
                    if part.is_last {
                        return;
                    }
                }
                // The node restarted or installed a snapshot.
                Err(Outdated) => (self.position, self.since_ms) = (changes.since(), changes.since_ms()),
            }
        }
    }

    fn note_change(&mut self, recorded: &Recorded) {
        let at_ms = recorded.at_ms;
        let author = recorded.author.as_deref().cloned().unwrap_or_default();
        let (key, before, after, cause) = match &recorded.what {
            What::Instance { cause: Cause::AddressLost, .. } => return,
            What::Instance { key, before, after, cause, .. } => (key, before, after, cause),
            What::Alert(_) => return,
            What::SelfPreservation { scope, in_force } => {
                let event = in_force.map_or(Event::PreservationEnded, |begun| Event::PreservationBegan {
                    silent: begun.silence.silent,
                    leases: begun.silence.leases,
                });
                return self.add(at_ms, Scope::application(scope).cloned(), None, None, event, author);
            }
        };
        match (before, after) {
            (None, None) => {}
            (None, Some(new)) => self.note_new(at_ms, key, zone(new), author),
            (Some(former), Some(new)) => {
                let event = Event::Changed(Difference::between(former, new, *cause));
                self.note(at_ms, key, zone(new), event, author);
            }
            (Some(former), None) if *cause == Cause::Expired => {
                self.note(at_ms, key, zone(former), Event::Expired, author);
            }
            (Some(former), None) => self.note(at_ms, key, zone(former), Event::Cancelled, author),
        }
    }

    /// Records a cluster event as observed by this node.
    pub fn note_cluster(&mut self, at_ms: i64, event: Event) {
        self.add(at_ms, None, None, None, event, Author::default());
    }

    fn note_new(&mut self, at_ms: i64, key: &Key, zone: Option<Box<str>>, author: Author) {
        let together = self.noted.iter_mut().rev().take(MOST_SEARCHED).find_map(|noted| {
            let is_same = noted.app.as_ref() == Some(&key.app)
                && noted.zone == zone
                && noted.author == author
                && at_ms.saturating_sub(noted.at_ms) <= TOGETHER_MS;
            (is_same && matches!(noted.event, Event::Registered { .. })).then_some(noted)
        });
        // Do not count the same instance twice.
        if together.as_ref().is_some_and(|noted| noted.id.as_ref() == Some(&key.id)) {
            return;
        }
        match together.map(|noted| &mut Arc::make_mut(noted).event) {
            Some(Event::Registered { instances }) => *instances = instances.saturating_add(1),
            _ => self.note(at_ms, key, zone, Event::Registered { instances: 1 }, author),
        }
    }

    fn note(&mut self, at_ms: i64, key: &Key, zone: Option<Box<str>>, event: Event, author: Author) {
        self.add(at_ms, Some(key.app.clone()), Some(key.id.clone()), zone, event, author);
    }

    fn add(
        &mut self,
        at_ms: i64,
        app: Option<AppName>,
        id: Option<InstanceId>,
        zone: Option<Box<str>>,
        event: Event,
        author: Author,
    ) {
        self.seq += 1;
        let noted = Noted { seq: self.seq, at_ms, app, id, zone, event, author };
        self.bytes += noted.bytes();
        self.noted.push_back(Arc::new(noted));
        while self.bytes > MAX_BYTES
            && let Some(oldest) = self.noted.pop_front()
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
    pub fn newest_first(&self) -> impl Iterator<Item = &Noted> {
        self.noted.iter().rev().map(Arc::as_ref)
    }

    /// Copies out all events, so that they can be processed without holding the lock.
    pub fn events(&self) -> Events {
        Events { newest_first: self.noted.iter().rev().cloned().collect(), since_ms: self.since_ms }
    }

    /// Up to `limit` events of one instance, newest first, excluding its initial registration.
    pub fn of(&self, key: &Key, most: usize) -> Vec<Noted> {
        let is_of_key = |noted: &&Noted| {
            noted.id.as_ref() == Some(&key.id)
                && noted.app.as_ref() == Some(&key.app)
                && !matches!(noted.event, Event::Registered { .. })
        };
        self.newest_first().filter(is_of_key).take(most).cloned().collect()
    }
}

fn zone(registration: &Registration) -> Option<Box<str>> {
    registration.instance.summary().zone.map(String::into_boxed_str)
}

#[cfg(test)]
mod tests {
    use rs_registry_core::registry::arbitrary::{key_of, plain_registration};
    use rs_registry_core::registry::{Change, Metadata, Origin, Registry};

    use super::*;
    use crate::changes::Authors;

    impl EventLog {
        /// Records the changes of a single-author entry. `registry` is the state after the entry.
        pub fn note_entry(&mut self, changes: &[Change], author: Author, registry: &Registry) {
            let mut authors = Authors::default();
            authors.sign(0..changes.len(), author);
            self.note_signed(changes, &authors, registry);
        }

        fn note_signed(&mut self, changes: &[Change], authors: &Authors, registry: &Registry) {
            let feed = ChangeFeed::after_entry(0, registry);
            feed.record(1, changes, authors, registry);
            let part = feed.after(Position::end_of(0), &[]).expect("feed should retain all changes");
            part.changes.iter().for_each(|recorded| self.note_change(recorded));
        }
    }

    fn key(id: &str) -> Key {
        key_of("A", id)
    }

    fn note(history: &mut EventLog, at_ms: i64, id: &str, event: Event) {
        history.note(at_ms, &key(id), None, event, Author::default());
    }

    #[test]
    fn the_last_events_of_an_instance_come_newest_first() {
        let mut history = EventLog::default();
        note(&mut history, 11, "i", Event::Expired);
        note(&mut history, 12, "j", Event::Expired);
        note(&mut history, 13, "i", Event::Cancelled);
        note(&mut history, 14, "i", Event::Expired);
        let events: Vec<_> =
            history.of(&key("i"), 2).into_iter().map(|noted| (noted.at_ms, noted.event)).collect();
        assert_eq!(events, [(14, Event::Expired), (13, Event::Cancelled)]);
    }

    #[test]
    fn its_bytes_are_limited_and_it_knows_since_when_it_is_complete() {
        let mut history = EventLog::default();
        let long = "x".repeat(1000);
        for at_ms in 1..=10_000 {
            note(&mut history, at_ms, &long, Event::Expired);
        }
        let held: usize = history.newest_first().map(Noted::bytes).sum();
        assert_eq!(history.bytes, held);
        assert!(held <= MAX_BYTES && held > MAX_BYTES - 2000, "{held}");
        let oldest = history.noted.front().map(|noted| noted.at_ms);
        assert_eq!(oldest, Some(history.since_ms() + 1));
    }

    #[test]
    fn first_registrations_within_a_minute_are_one_event() {
        let (mut registry, mut history) = (Registry::default(), EventLog::default());
        for (at_ms, id) in [(1000, "a"), (2000, "b"), (61_000, "c"), (61_001, "d")] {
            let mut changes = Vec::new();
            registry.advance(at_ms, &mut changes);
            let instance = plain_registration(&key(id)).instance;
            registry.register(key(id), instance, None, Origin::Client, &mut changes);
            history.note_entry(&changes, Author::default(), &registry);
        }
        let events: Vec<&Event> = history.newest_first().map(|noted| &noted.event).collect();
        assert_eq!(events, [&Event::Registered { instances: 1 }, &Event::Registered { instances: 3 }]);
        assert!(history.of(&key("a"), 9).is_empty());
    }

    #[test]
    fn a_repeated_registration_is_detected_even_if_log_time_does_not_change() {
        let (mut registry, mut history, mut changes) = (Registry::default(), EventLog::default(), Vec::new());
        let instance = plain_registration(&key("a")).instance;
        registry.register(key("a"), instance.clone(), None, Origin::Client, &mut Vec::new());
        registry.register(key("a"), instance, None, Origin::Client, &mut changes);
        history.note_entry(&changes, Author::default(), &registry);
        let event = history.of(&key("a"), 1).remove(0).event;
        assert!(matches!(&event, Event::Changed(change) if change.is_registered_again), "{event:?}");
    }

    #[test]
    fn events_that_somebody_reads_do_not_change() {
        let mut history = EventLog::default();
        history.note_new(1000, &key("a"), None, Author::default());
        let read = history.events();
        history.note_new(1500, &key("a"), None, Author::default());
        history.note_new(2000, &key("b"), None, Author::default());
        assert_eq!(read.newest_first[0].event, Event::Registered { instances: 1 });
        assert_eq!(history.events().newest_first[0].event, Event::Registered { instances: 2 });
    }

    #[test]
    fn each_change_has_its_own_author_and_says_what_is_different() {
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
        let oncall = Author { who: "oncall".into(), reason: "".into() };
        let mut authors = Authors::default();
        authors.sign(first..changes.len(), oncall.clone());
        let mut history = EventLog::default();
        history.note_signed(&changes, &authors, &registry);
        let noted: Vec<&Noted> = history.newest_first().collect();
        assert_eq!((&noted[0].event, &noted[0].author), (&Event::Cancelled, &oncall));
        assert!(noted[1].author.is_unknown());
        let Event::Changed(difference) = &noted[1].event else { panic!("{:?}", noted[1]) };
        let fields: Vec<_> = difference
            .fields
            .iter()
            .map(|field| (&*field.name, field.former.as_deref(), field.new.as_deref()))
            .collect();
        assert_eq!(fields, [("drain", None, Some("ticket-4711"))]);
    }
}
