//! The history behind a real state machine, and a model test of the store under crashes.

use std::fs;
use std::ops::ControlFlow;
use std::path::Path;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rs_registry_core::cluster::{StorageFormat, StorageFormatRange};
use rs_registry_core::command::{ClusterEvent, Command, MemberAction};
use rs_registry_core::encoding::EncodedCommands;
use rs_registry_core::registry::{AlertUpdate, Author, Change, Instance, Metadata, Origin, Registry, Status};
use rs_registry_testkit::arbitrary::{key_of, plain_instance};
use tempfile::TempDir;

use super::collapse::{DAY_MS, WINDOW_MS};
use super::message::{Event, EventKind, FieldChange, InstanceCounts, InstanceDiff};
use super::store::Store;
use super::*;
use crate::state_machine::{EntryContent, LogPosition, StateMachine, StateObserver};
use crate::storage::{SnapshotDir, StateStore};

/// A midnight.
pub(crate) const EPOCH_MS: i64 = 20_000 * DAY_MS;
const MIB: u64 = 1024 * 1024;

fn settings(dir: &Path, max_bytes: u64) -> HistorySettings {
    HistorySettings {
        dir: dir.join("history"),
        retention: Duration::from_secs(30 * 86_400),
        max_bytes,
        max_queued_bytes: 32 << 20,
    }
}

struct NoObserver;

impl StateObserver for NoObserver {
    fn applied(&self, _: &[Change]) {}
    fn replaced(&self, _: &Registry) {}
}

/// A state machine with a history. Times are relative to [`EPOCH_MS`].
pub(crate) struct TestNode {
    pub machine: StateMachine,
    dir: TempDir,
}

impl TestNode {
    pub(crate) fn new() -> Self {
        let node = Self::without_history();
        node.start_history();
        node.apply(0, "", [Command::RaiseFormat { to: StorageFormat::CLUSTER_EVENTS }]);
        node
    }

    fn without_history() -> Self {
        let (dir, formats) = (tempfile::tempdir().unwrap(), StorageFormatRange::SUPPORTED);
        let snapshots = SnapshotDir::open(&dir.path().join("snapshot"), formats).unwrap();
        let store = StateStore::open(&dir.path().join("state"), formats).unwrap();
        let machine =
            StateMachine::open(store, None, snapshots, Arc::new(NoObserver), Arc::default()).unwrap();
        Self { machine, dir }
    }

    fn start_history(&self) {
        self.machine.start_history(settings(self.dir.path(), 256 * MIB)).unwrap();
    }

    /// Applies one entry. `author` is a user, optionally followed by a colon and a reason.
    pub(crate) fn apply(&self, at_ms: i64, author: &str, commands: impl IntoIterator<Item = Command>) {
        let (user, reason) = author.split_once(": ").unwrap_or((author, ""));
        let (author, mut encoded) =
            (Author { user: user.into(), reason: reason.into() }, EncodedCommands::default());
        for command in commands {
            encoded.append(&EncodedCommands::with_sender(&command, &author, Default::default()));
        }
        let batch = encoded.into_batch(EPOCH_MS + at_ms, self.machine.format());
        let position = LogPosition { term: 1, index: self.machine.last_applied() + 1 };
        self.machine.apply_entry(position, EntryContent::Commands(&batch)).unwrap();
    }

    pub(crate) fn expire(&self, at_ms: i64, app: &str, id: &str) {
        let key = key_of(app, id);
        let renew_seq = self.machine.with_registry(|registry| registry.get(&key).unwrap().lease.renew_seq);
        self.apply(at_ms, "", [Command::Expire { leases: vec![(key, renew_seq)] }]);
    }

    pub(crate) fn now_ms(&self) -> i64 {
        self.machine.with_registry(Registry::now_ms)
    }

    /// Waits however long a busy machine takes.
    pub(crate) fn reader(&self) -> HistoryReader {
        let read = || self.machine.history().reader(self.now_ms()).unwrap();
        let is_current =
            |it: &HistoryReader| it.gaps(self.now_ms(), i64::MAX).iter().all(|it| it.cause != "disk");
        rs_registry_testkit::until("the history is current", || {
            Some(read()).filter(is_current).ok_or(String::new())
        })
    }

    fn warnings(&self) -> Vec<String> {
        self.machine.metrics().warnings.all().into_iter().map(|warning| warning.text).collect()
    }
}

pub(crate) fn register(app: &str, id: &str, status: Status, metadata: &[(&str, &str)]) -> Command {
    let key = key_of(app, id);
    let metadata = Metadata::from_pairs(metadata.iter().copied());
    let instance = Instance { status, metadata, ..plain_instance(&key) }.into();
    Command::Register { key, instance, last_dirty_ms: None, origin: Origin::Client }
}

pub(crate) fn cancel(app: &str, id: &str) -> Command {
    Command::Cancel { key: key_of(app, id), origin: Origin::Client }
}

pub(crate) fn take_out(app: &str, id: &str, until_removed: bool) -> Command {
    let (key, status) = (key_of(app, id), Status::OutOfService);
    Command::SetStatus { key, status, last_dirty_ms: None, until_removed, origin: Origin::Client }
}

pub(crate) fn put_back(app: &str, id: &str) -> Command {
    Command::RemoveStatus { key: key_of(app, id), status: None, last_dirty_ms: None, origin: Origin::Client }
}

/// Newest first.
fn read(reader: &mut HistoryReader, range: EventRange<'_>) -> Vec<Event> {
    let mut events = Vec::new();
    reader.read(range, |event| {
        events.push(event);
        ControlFlow::Continue(())
    });
    events
}

#[test]
fn every_change_but_a_renewal_is_an_event() {
    let (node, key) = (TestNode::new(), key_of("A", "1"));
    let alert = |update| Command::UpdateAlert { key: "all A".into(), update };
    let silence =
        AlertUpdate::Silence { duration_ms: 5, application: Some("A".to_owned()), max_severity: None };
    let cluster = |event| Command::RecordClusterEvent { event };
    let (last_dirty_ms, overridden, reported) = (None, None, None);
    let renew =
        Command::Renew { key: key.clone(), last_dirty_ms, overridden, reported, origin: Origin::Client };
    node.apply(1, "ci", [register("A", "1", Status::Starting, &[]), register("A", "2", Status::Up, &[])]);
    node.apply(2, "ci", [register("A", "1", Status::Up, &[]), register("A", "2", Status::Up, &[])]);
    node.apply(3, "ann", [take_out("A", "2", false), Command::FinishDrain { key: key_of("A", "2") }]);
    node.apply(4, "bob: leak", [take_out("A", "2", true), cancel("A", "2"), put_back("A", "2")]);
    node.apply(5, "ann", [Command::PutMetadata { key, pairs: Metadata::from_pairs([("a", "b")]) }]);
    node.apply(6, "", [renew, cancel("A", "unknown"), alert(AlertUpdate::Unsilence { id: None })]);
    node.expire(7, "A", "1");
    node.apply(8, "ann: upgrade", [alert(silence), alert(AlertUpdate::ExpireSilence)]);
    node.apply(13, "", [alert(AlertUpdate::ExpireSilence), cluster(ClusterEvent::Elected { node_id: 2 })]);
    node.apply(
        14,
        "ann",
        [cluster(ClusterEvent::MemberAction { action: MemberAction::Remove, node_id: Some(3) })],
    );
    let events = read(&mut node.reader(), EventRange::ALL);
    let line = |it: &Event| {
        let counts = it.after.map(|it| format!("{}/{}", it.up, it.registered)).unwrap_or_default();
        let parts = [&format!("{:?}", it.kind()), &it.app, &it.id, &it.action, &counts, &it.who, &it.reason];
        let parts: Vec<&str> = parts.into_iter().map(String::as_str).filter(|it| !it.is_empty()).collect();
        format!("{} #{} {}", it.at_ms - EPOCH_MS, it.index(), parts.join(" "))
    };
    assert_eq!(
        events.iter().rev().map(line).collect::<Vec<_>>(),
        [
            "1 #2 Registered A 1 0/1 ci",
            "1 #2 Registered A 2 1/2 ci",
            "2 #3 Status A 1 2/2 ci",
            "2 #3 RegisteredAgain A 2 2/2 ci",
            "3 #4 TakenOut A 2 1/2 ann",
            "3 #4 Drained A 2 ann",
            "4 #5 TakenOut A 2 1/2 bob leak",
            "4 #5 Cancelled A 2 1/1 bob leak",
            "4 #5 PutBack A 2 bob leak",
            "5 #6 Metadata A 1 1/1 ann",
            "7 #8 Expired A 1 0/0",
            "8 #9 AlertAction A silenced ann upgrade",
            "13 #10 AlertAction A silence_expired",
            "13 #10 Leader",
            "14 #11 Membership remove ann",
        ]
    );
    assert_eq!(events.iter().find_map(|it| it.last_heartbeat_ms), Some(EPOCH_MS + 6));
    assert_eq!(events.iter().find_map(|it| it.until_ms), Some(EPOCH_MS + 13));
}

#[test]
fn secrets_never_reach_the_disk() {
    let node = TestNode::new();
    let url = "https://ann:hunter2@example.org/";
    node.apply(1, "", [register("A", "1", Status::Up, &[("version", url), ("zone", url)])]);
    node.apply(2, "", [register("A", "1", Status::Up, &[("user.password", "hunter2"), ("db", url)])]);
    node.apply(3, &format!("ann: see {url}"), [take_out("A", "1", true)]);
    assert_eq!(read(&mut node.reader(), EventRange::ALL).len(), 3);
    let files = fs::read_dir(node.dir.path().join("history")).unwrap();
    let stored: Vec<u8> = files.flat_map(|file| fs::read(file.unwrap().path()).unwrap()).collect();
    let stored = String::from_utf8_lossy(&stored);
    assert!(stored.contains("user.password") && !stored.contains("hunter2"), "{stored}");
}

#[test]
fn an_unwritable_directory_costs_only_history_and_is_reported() {
    let node = TestNode::without_history();
    let blocking_file = node.dir.path().join("history");
    fs::write(&blocking_file, "").unwrap();
    node.start_history();
    // These exceed the queue.
    let padding = "x".repeat(30_000);
    for number in 1..=700 {
        node.apply(
            number,
            "",
            [register("A", "1", Status::Up, &[("pad", &padding), ("n", &number.to_string())])],
        );
    }
    node.machine.flush().unwrap();
    let stalled = node.machine.history().reader(node.now_ms()).unwrap();
    assert_eq!(stalled.gaps(0, i64::MAX), [GapCause::Disk.gap(0, node.now_ms())]);
    rs_registry_testkit::until("the failure is reported", || {
        node.warnings().iter().any(|it| it.starts_with("cannot write to")).then_some(()).ok_or(String::new())
    });

    fs::remove_file(&blocking_file).unwrap();
    node.apply(1000, "", []);
    let mut reader = node.reader();
    let events = read(&mut reader, EventRange::ALL);
    let stored: u64 = events.iter().map(|it| it.repeats.as_ref().map_or(1, |it| it.count)).sum();
    assert!((500..700).contains(&stored), "{stored}");
    assert_eq!(reader.gaps(0, i64::MAX), [GapCause::Disk.gap(EPOCH_MS + stored as i64 + 1, EPOCH_MS + 700)]);
    assert!(!node.warnings().iter().any(|it| it.starts_with("cannot write to")));
}

/// A log of entries with events, for the store alone.
#[derive(Default)]
struct TestLog(Vec<(AppliedPosition, Vec<Event>)>);

impl TestLog {
    fn push(&mut self, at_ms: i64, app: &str, kinds: &[EventKind]) {
        let position = AppliedPosition { index: self.0.len() as u64 + 1, at_ms: EPOCH_MS + at_ms };
        let counts = Some(InstanceCounts { up: (position.index % 3) as u32, registered: 2 });
        let event = |(ordinal, kind): (u64, &EventKind)| Event {
            seq: (position.index << ORDINAL_BITS) + ordinal,
            at_ms: position.at_ms,
            kind: (*kind).into(),
            app: app.to_owned(),
            id: format!("instance-{}", position.index),
            before: counts,
            after: counts,
            ..Event::default()
        };
        self.0.push((position, (0..).zip(kinds).map(event).collect()));
    }

    /// One application crash-loops, and two are quiet.
    fn random(rng: &mut StdRng, entries: usize) -> Self {
        let (mut log, mut at_ms) = (Self::default(), DAY_MS - 2 * WINDOW_MS);
        for _ in 0..entries {
            at_ms += if rng.random_bool(0.005) { WINDOW_MS } else { rng.random_range(0..4000) };
            let app = ["A", "B", "LOOP"][rng.random_range(0..12).min(2)];
            let kinds = [EventKind::Registered, EventKind::Status, EventKind::Cancelled];
            log.push(at_ms, app, &kinds[rng.random_range(0..=3)..]);
        }
        log
    }

    fn store(&self, settings: &HistorySettings) -> Store {
        let mut store = Store::open(settings.clone(), AppliedPosition::default()).unwrap();
        for (position, events) in &self.0 {
            store.append(*position, || events.clone());
        }
        store.checkpoint().unwrap();
        store
    }
}

fn reader(store: &Store, settings: &HistorySettings) -> HistoryReader {
    let contents = store.contents();
    let now_ms = contents.at_ms;
    HistoryReader::new(settings, contents.into(), None, now_ms, Arc::default())
}

#[test]
fn secrets_in_stored_events_are_redacted_on_read() {
    let event = |text: &str| {
        let value = Some(text.to_owned());
        let field = FieldChange { name: "db".to_owned(), is_metadata: true, old: value.clone(), new: value };
        let diff = Some(InstanceDiff { fields: vec![field], ..InstanceDiff::default() });
        let kind = EventKind::Metadata.into();
        Event {
            seq: 1 << ORDINAL_BITS,
            at_ms: EPOCH_MS,
            kind,
            reason: text.to_owned(),
            diff,
            ..Event::default()
        }
    };
    for (stored, expected) in [
        (r#"{"password":"hunter2"}"#, r#"{"password":"******"}"#),
        ("app:hunter2@tcp(db)/orders", "******@tcp(db)/orders"),
        ("postgres://******@un/ter2@db", "postgres://******@db"),
        ("postgres://app:hun/te…", "postgres://******…"),
        ("https://orders:8443/a/long/pa…", "https://orders:8443/a/long/pa…"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(dir.path(), MIB);
        let log = TestLog(vec![(AppliedPosition { index: 1, at_ms: EPOCH_MS }, vec![event(stored)])]);
        assert_eq!(read(&mut reader(&log.store(&settings), &settings), EventRange::ALL), [event(expected)]);
    }
}

#[test]
fn crashes_neither_lose_nor_duplicate_events() {
    for seed in 0..10 {
        let (mut rng, dirs) = (StdRng::seed_from_u64(seed), [(); 2].map(|()| tempfile::tempdir().unwrap()));
        let log = TestLog::random(&mut rng, 1000);
        let [steady, crashing] = dirs.each_ref().map(|dir| settings(dir.path(), MIB));
        let expected = read(&mut reader(&log.store(&steady), &steady), EventRange::ALL);
        let counted: u64 = expected.iter().map(|it| it.repeats.as_ref().map_or(1, |it| it.count)).sum();
        assert_eq!(counted, log.0.iter().map(|(_, events)| events.len() as u64).sum::<u64>(), "seed {seed}");
        assert!(
            counted > expected.len() as u64 && expected.is_sorted_by(|a, b| a.seq > b.seq),
            "seed {seed}"
        );

        let (mut synced, mut next) = (0, 0);
        let mut store = Store::open(crashing.clone(), AppliedPosition::default()).unwrap();
        store.checkpoint().unwrap();
        while let Some((position, events)) = log.0.get(next) {
            store.append(*position, || events.clone());
            next += 1;
            match rng.random_range(0..200) {
                0..2 => synced = store.checkpoint().map(|()| next).unwrap().max(synced),
                2..20 => store.write().unwrap(),
                20 => {
                    // The stored state is never ahead of the history, but may be behind it.
                    next = synced.saturating_sub(rng.random_range(0..30));
                    let applied = next.checked_sub(1).map(|last| log.0[last].0).unwrap_or_default();
                    store = Store::open(crashing.clone(), applied).unwrap();
                }
                _ => {}
            }
        }
        store.checkpoint().unwrap();
        let mut reader = reader(&store, &crashing);
        assert!(read(&mut reader, EventRange::ALL) == expected, "seed {seed}");
        assert_eq!(reader.gaps(0, i64::MAX), [], "seed {seed}");
        for _ in 0..30 {
            let [since, until, before] = [(); 3].map(|()| &expected[rng.random_range(0..expected.len())]);
            let app = [None, Some("A"), Some("LOOP")][rng.random_range(0..3)];
            let range =
                EventRange { app, since_ms: since.at_ms, until_ms: until.at_ms, before_seq: before.seq };
            let selected = expected.iter().filter(|it| {
                let overlaps = it.at_ms >= since.at_ms && it.first_ms() <= until.at_ms;
                overlaps && it.seq < before.seq && app.is_none_or(|app| it.app == app)
            });
            assert!(read(&mut reader, range).iter().eq(selected), "seed {seed}: {range:?}");
        }
    }
}

#[test]
fn a_crash_loop_evicts_nothing_and_hides_no_action() {
    let (dir, mut log) = (tempfile::tempdir().unwrap(), TestLog::default());
    log.push(0, "QUIET", &[EventKind::Registered]);
    for second in 1..86_400 {
        let kind = if second == 40_000 { EventKind::TakenOut } else { EventKind::Expired };
        log.push(second * 1000, "LOOP", &[kind]);
    }
    let settings = settings(dir.path(), MIB);
    let store = log.store(&settings);
    let events = read(&mut reader(&store, &settings), EventRange::ALL);
    assert_eq!(events.last().unwrap().app, "QUIET");
    assert!(events.iter().any(|it| it.kind() == EventKind::TakenOut && it.repeats.is_none()));
    // Each hour has its allowance of 124, and six windows.
    assert_eq!(events.len(), 2 + 24 * (124 + 6));
}

#[test]
fn size_and_age_are_bounded() {
    let (dir, mut log) = (tempfile::tempdir().unwrap(), TestLog::default());
    (0..30_000).for_each(|number| log.push(number, &format!("APP-{number}"), &[EventKind::Registered]));
    let settings = settings(dir.path(), MIB);
    let mut store = log.store(&settings);
    let files = || fs::read_dir(&settings.dir).unwrap().map(|file| file.unwrap());
    let segments = || files().filter(|file| file.path().extension().is_some_and(|it| it == "events"));
    let bytes: u64 = segments().map(|file| file.metadata().unwrap().len()).sum();
    assert!((MIB * 9 / 10..=MIB).contains(&bytes), "{bytes}");
    let mut recent = reader(&store, &settings);
    assert_eq!(read(&mut recent, EventRange::ALL).last().unwrap().at_ms, recent.since_ms());
    assert!(recent.since_ms() > EPOCH_MS && recent.gaps(0, i64::MAX).is_empty());

    for (days, remaining) in [(29, true), (32, false)] {
        store.advance(AppliedPosition { index: 30_000 + days, at_ms: EPOCH_MS + days as i64 * DAY_MS });
        store.checkpoint().unwrap();
        assert_eq!(segments().count() > 0, remaining);
        assert_eq!(read(&mut reader(&store, &settings), EventRange::ALL).is_empty(), !remaining);
    }
}

#[test]
fn eviction_during_a_query_shortens_the_history_and_is_no_gap() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = TestLog::default();
    log.push(0, "OLD", &[EventKind::Registered]);
    log.push(10 * DAY_MS, "NEW", &[EventKind::Registered]);
    let settings = settings(dir.path(), MIB);
    let mut store = log.store(&settings);
    let mut running_query = reader(&store, &settings);

    store.advance(AppliedPosition { index: 3, at_ms: EPOCH_MS + 35 * DAY_MS });
    store.checkpoint().unwrap();
    assert_eq!(read(&mut running_query, EventRange::ALL), log.0[1].1);
    assert_eq!(running_query.gaps(0, i64::MAX), []);
    assert!((EPOCH_MS + 1..=EPOCH_MS + 10 * DAY_MS).contains(&running_query.since_ms()));
}

#[test]
fn corruption_costs_only_the_affected_events_and_is_a_gap() {
    type Damage = fn(&Path, &Path);
    let flip_a_byte: Damage = |_, segment| {
        let mut bytes = fs::read(segment).unwrap();
        bytes[2] ^= 1;
        fs::write(segment, bytes).unwrap();
    };
    let truncate: Damage = |_, segment| fs::write(segment, "").unwrap();
    let delete: Damage = |_, segment| fs::remove_file(segment).unwrap();
    let lose_checkpoint: Damage = |dir, _| fs::write(dir.join("checkpoint.1"), "garbage").unwrap();
    for (damage, lost) in
        [(flip_a_byte, 1..2), (truncate, 10..100), (delete, 10..100), (lose_checkpoint, 0..1)]
    {
        let (dir, mut log) = (tempfile::tempdir().unwrap(), TestLog::default());
        (0..300).for_each(|number| log.push(number, &format!("APP-{number}"), &[EventKind::Registered]));
        let settings = settings(dir.path(), MIB);
        let segment = log.store(&settings).contents().segments[1];
        damage(&settings.dir, &segment.path(&settings.dir));
        let store = Store::open(settings.clone(), log.0[299].0).unwrap();
        let mut reader = reader(&store, &settings);
        assert!(lost.contains(&(300 - read(&mut reader, EventRange::ALL).len())), "{lost:?}");
        let gaps = reader.gaps(segment.first_ms, segment.first_ms);
        assert_eq!(gaps.iter().map(|gap| gap.cause.as_str()).collect::<Vec<_>>(), ["corrupt"]);
    }
}

#[test]
fn entries_that_the_history_missed_are_a_gap() {
    let (dir, mut log) = (tempfile::tempdir().unwrap(), TestLog::default());
    (1..=3).for_each(|number| log.push(number, "A", &[EventKind::Registered]));
    let settings = settings(dir.path(), MIB);
    let at = |index, at_ms| AppliedPosition { index, at_ms: EPOCH_MS + at_ms };
    drop(log.store(&settings));
    // An older version ran until entry 10, and then a snapshot replaces entries 13 to 20.
    let mut store = Store::open(settings.clone(), at(10, 100)).unwrap();
    store.skip(EPOCH_MS + 120, at(20, 200), GapCause::Snapshot);
    let expected = [
        GapCause::Snapshot.gap(EPOCH_MS + 120, EPOCH_MS + 200),
        GapCause::NotRecorded.gap(EPOCH_MS + 3, EPOCH_MS + 100),
    ];
    assert_eq!(reader(&store, &settings).gaps(0, i64::MAX), expected);

    // Another log has a later entry at an index that the history already has.
    let event = Event { seq: 2 << ORDINAL_BITS, at_ms: EPOCH_MS + 300, ..log.0[0].1[0].clone() };
    store.append(at(2, 300), || vec![event.clone()]);
    store.checkpoint().unwrap();
    assert_eq!(read(&mut reader(&store, &settings), EventRange::ALL), [event]);
}
