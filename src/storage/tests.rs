//! Tests that stored data is either read back intact or rejected.

use std::path::Path;
use std::time::Duration;
use std::{fs, io, thread};

use proptest::prelude::*;
use rs_registry_core::cluster::StorageFormatRange;
use rs_registry_core::encoding::encode_header;
use rs_registry_core::encoding::message::{LogId, StateHeader, StoredHeader};
use rs_registry_core::registry::{Origin, Registry, RegistryLoadError, RegistrySnapshot};
use rs_registry_testkit::arbitrary::{TestEntry, entries, key_of, plain_instance};

use super::state_block::decompress;
use super::*;

pub(super) fn small_registry() -> Registry {
    let mut registry = Registry::default();
    registry.advance_time(1_700_000_000_000, &mut Vec::new());
    for id in ["a", "b"] {
        let key = key_of("APP", id);
        let instance = plain_instance(&key).into();
        registry.register(key, instance, None, Origin::Client, &mut Vec::new());
    }
    registry.cancel(&key_of("APP", "b"), Origin::Client, &mut Vec::new());
    registry
}

fn write(dir: &SnapshotDir, registry: &Registry) -> SnapshotFile {
    dir.write(&encode_header(registry), &registry.snapshot()).unwrap()
}

fn names(dir: &Path) -> Vec<String> {
    let names = fs::read_dir(dir).unwrap().map(|file| file.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<_> = names.collect();
    names.sort();
    names
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn snapshot_round_trips(entries in entries(20)) {
        let mut registry = Registry::default();
        entries.iter().for_each(|entry: &TestEntry| drop(entry.apply(&mut registry)));
        let dir = tempfile::tempdir().unwrap();
        let snapshots = SnapshotDir::open(dir.path(), StorageFormatRange::SUPPORTED).unwrap();
        let expected = (encode_header(&registry), registry.snapshot());
        prop_assert_eq!(&write(&snapshots, &registry).read().unwrap(), &expected);
        let current = SnapshotDir::open(dir.path(), StorageFormatRange::SUPPORTED).unwrap().current().unwrap().unwrap();
        prop_assert_eq!(&current.header().unwrap(), &expected.0);
        prop_assert_eq!(current.read().unwrap(), expected);
    }

    #[test]
    fn full_image_round_trips(first in entries(10), second in entries(10)) {
        let dir = tempfile::tempdir().unwrap();
        let store = StateStore::open(dir.path(), StorageFormatRange::SUPPORTED).unwrap();
        prop_assert!(store.load().unwrap().is_none());
        for entries in [first, second] {
            let mut registry = Registry::default();
            entries.iter().for_each(|entry: &TestEntry| drop(entry.apply(&mut registry)));
            store.replace(&encode_header(&registry), &registry.snapshot()).unwrap();
            store.sync().unwrap();
            prop_assert_eq!(store.load().unwrap().unwrap(), (encode_header(&registry), registry.snapshot()));
        }
    }
}

/// Asserts that a current snapshot with these bytes is moved aside instead of being read.
fn assert_moved_aside(bytes: &[u8], corruption: &str) {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("current"), bytes).unwrap();
    let snapshots = SnapshotDir::open(dir.path(), StorageFormatRange::SUPPORTED).unwrap();
    assert!(snapshots.current().unwrap().is_none(), "{corruption}");
    assert_eq!(names(dir.path()), ["damaged"], "{corruption}");
    assert_eq!(fs::read(dir.path().join("damaged")).unwrap(), bytes, "{corruption}");
    assert!(snapshots.current().unwrap().is_none(), "{corruption}");

    // The same bytes must also be rejected when received from another node.
    let incoming = snapshots.incoming().unwrap();
    io::Write::write_all(&mut incoming.file(), bytes).unwrap();
    incoming.read().expect_err(corruption);
}

#[test]
fn rejects_truncated_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    write(&SnapshotDir::open(dir.path(), StorageFormatRange::SUPPORTED).unwrap(), &small_registry());
    let bytes = fs::read(dir.path().join("current")).unwrap();
    for length in 0..bytes.len() {
        assert_moved_aside(&bytes[..length], &format!("{length} bytes"));
    }
    assert_moved_aside(&[&bytes[..], &[0]].concat(), "one extra byte");
}

#[test]
fn rejects_snapshot_with_any_corrupt_byte() {
    let dir = tempfile::tempdir().unwrap();
    write(&SnapshotDir::open(dir.path(), StorageFormatRange::SUPPORTED).unwrap(), &small_registry());
    let bytes = fs::read(dir.path().join("current")).unwrap();
    for at in 0..bytes.len() {
        for flip in [1, 0x80, 0xff] {
            let mut corrupt = bytes.clone();
            corrupt[at] ^= flip;
            assert_moved_aside(&corrupt, &format!("byte {at} ^ {flip:02x}"));
        }
    }
}

/// The files are not corrupt, so the newer version must still be able to use them.
#[test]
fn files_in_a_newer_format_are_rejected_and_preserved() {
    let newer = StorageFormatRange::SUPPORTED.with_next_format();
    let mut registry = small_registry();
    registry.raise_format(newer.newest());
    let dir = tempfile::tempdir().unwrap();
    let (snapshots, state) = (dir.path().join("snapshots"), dir.path().join("state"));
    write(&SnapshotDir::open(&snapshots, newer).unwrap(), &registry);
    let store = StateStore::open(&state, newer).unwrap();
    store.replace(&encode_header(&registry), &registry.snapshot()).unwrap();
    drop(store);

    let error = SnapshotDir::open(&snapshots, StorageFormatRange::SUPPORTED)
        .unwrap()
        .current()
        .unwrap_err()
        .to_string();
    assert!(error.contains("the newest that this version supports"), "{error}");
    assert_eq!(names(&snapshots), ["current"]);
    let error = StateStore::open(&state, StorageFormatRange::SUPPORTED).unwrap_err();
    assert!(matches!(error, StateStoreError::Format(_)), "{error}");

    let read = SnapshotDir::open(&snapshots, newer).unwrap().current().unwrap().unwrap().read().unwrap();
    assert_eq!(Registry::from_snapshot(read.1).unwrap().format(), newer.newest());
    let stored = StateStore::open(&state, newer).unwrap().load().unwrap().unwrap();
    assert_eq!(stored.1, registry.snapshot());
}

#[test]
fn opening_waits_for_a_store_that_is_still_closing() {
    let dir = tempfile::tempdir().unwrap();
    let registry = small_registry();
    let closing = StateStore::open(dir.path(), StorageFormatRange::SUPPORTED).unwrap();
    closing.replace(&encode_header(&registry), &registry.snapshot()).unwrap();
    let closer = thread::spawn(move || {
        thread::sleep(Duration::from_millis(300));
        drop(closing);
    });

    let reopened = StateStore::open(dir.path(), StorageFormatRange::SUPPORTED).unwrap();
    assert_eq!(reopened.load().unwrap().unwrap().1, registry.snapshot());
    closer.join().unwrap();
}

#[test]
fn only_unfinished_files_are_removed() {
    let dir = tempfile::tempdir().unwrap();
    let snapshots = SnapshotDir::open(dir.path(), StorageFormatRange::SUPPORTED).unwrap();
    write(&snapshots, &small_registry());
    fs::write(dir.path().join("writing"), b"half").unwrap();
    let incoming = snapshots.incoming().unwrap();
    io::Write::write_all(&mut incoming.file(), b"half").unwrap();
    fs::write(dir.path().join("incoming-7"), b"half, before a crash").unwrap();
    fs::write(dir.path().join("damaged"), b"retained for inspection").unwrap();
    assert_eq!(names(dir.path()), ["current", "damaged", "incoming-0", "incoming-7", "writing"]);
    drop(incoming);
    assert_eq!(names(dir.path()), ["current", "damaged", "incoming-7", "writing"]);

    let snapshots = SnapshotDir::open(dir.path(), StorageFormatRange::SUPPORTED).unwrap();
    assert_eq!(names(dir.path()), ["current", "damaged"]);
    assert_eq!(snapshots.current().unwrap().unwrap().read().unwrap().1, small_registry().snapshot());
}

#[test]
fn an_open_snapshot_stays_readable_after_it_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let snapshots = SnapshotDir::open(dir.path(), StorageFormatRange::SUPPORTED).unwrap();
    let older = write(&snapshots, &small_registry());
    let newer = write(&snapshots, &Registry::default());
    assert_eq!(older.read().unwrap().1, small_registry().snapshot());
    assert_eq!(newer.read().unwrap().1, Registry::default().snapshot());
    assert_eq!(snapshots.current().unwrap().unwrap().read().unwrap().1, Registry::default().snapshot());
    assert_eq!(names(dir.path()), ["current"]);
}

#[test]
fn an_older_snapshot_does_not_replace_a_newer_one() {
    let dir = tempfile::tempdir().unwrap();
    let snapshots = SnapshotDir::open(dir.path(), StorageFormatRange::SUPPORTED).unwrap();
    let at =
        |index| StateHeader { applied: Some(LogId { term: 1, index }), ..encode_header(&small_registry()) };
    let snapshot = small_registry().snapshot();
    snapshots.write(&at(9), &snapshot).unwrap();
    let current = snapshots.write(&at(5), &snapshot).unwrap();
    assert_eq!(current.header().unwrap().applied.unwrap().index, 9);
    assert_eq!(snapshots.current().unwrap().unwrap().header().unwrap().applied.unwrap().index, 9);
    assert_eq!(names(dir.path()), ["current"]);
}

/// Stores a state, corrupts its records and reloads it.
fn load_after(corruption: impl FnOnce(&sled::Db)) -> Result<Option<StoredState>, StateStoreError> {
    let dir = tempfile::tempdir().unwrap();
    let registry = small_registry();
    let store = StateStore::open(dir.path(), StorageFormatRange::SUPPORTED).unwrap();
    store.replace(&encode_header(&Registry::default()), &Registry::default().snapshot()).unwrap();
    store.write(&full_update(&registry)).unwrap();
    assert_eq!(store.load().unwrap().unwrap().1, registry.snapshot());
    corruption(store.raw_db());
    store.load()
}

/// An update that turns an empty registry into `registry`.
fn full_update(registry: &Registry) -> StateUpdate {
    let instances = registry.registrations();
    StateUpdate {
        header: encode_header(registry),
        instances: instances
            .map(|(key, registration)| InstanceUpdate::Document(key, registration.clone()))
            .collect(),
        delta_added: registry.snapshot().delta,
        operator_overrides: registry
            .operator_overrides()
            .map(|(key, entry)| (key.clone(), Some(entry.clone())))
            .collect(),
        churn: registry.snapshot().churn_by_app,
        health: registry.stored_health().records().collect(),
        ..StateUpdate::default()
    }
}

fn is_consistent(loaded: Result<Option<StoredState>, StateStoreError>) -> bool {
    let Ok(Some((_, snapshot))) = loaded else { return false };
    let registry: Result<Registry, RegistryLoadError> = Registry::from_snapshot(snapshot);
    registry.is_ok()
}

#[test]
fn detects_missing_or_corrupt_state_record() {
    let mut records: Vec<(Vec<u8>, Vec<u8>)> = Vec::new();
    assert!(is_consistent(load_after(|db| {
        records = db.iter().map(|record| record.unwrap()).map(|(k, v)| (k.to_vec(), v.to_vec())).collect();
    })));
    // The header, and one block of changes after an empty image.
    assert_eq!(records.len(), 2);
    for (key, value) in &records {
        let lost = load_after(|db| drop(db.remove(key).unwrap()));
        assert!(!is_consistent(lost), "without {key:?}");
        if key.as_slice() == state_block::HEADER {
            continue;
        }
        let mut harmless = 0;
        for at in 0..value.len() {
            let mut corrupt = value.clone();
            corrupt[at] ^= 1;
            let loaded = load_after(|db| drop(db.insert(key, corrupt.clone()).unwrap()));
            // LZ4 can encode the same data in several ways, so a flipped bit may be harmless.
            let is_equivalent = decompress(&corrupt).is_ok_and(|block| block == decompress(value).unwrap());
            assert_eq!(is_consistent(loaded), is_equivalent, "byte {at} of {key:?}");
            harmless += usize::from(is_equivalent);
        }
        assert!(harmless * 10 < value.len(), "{harmless} of {} bytes", value.len());
    }
}

#[test]
fn uncompressed_state_is_read_and_migrated() {
    use prost::Message;
    let dir = tempfile::tempdir().unwrap();
    let store = StateStore::open(dir.path(), StorageFormatRange::SUPPORTED).unwrap();
    let registry = small_registry();
    store.replace(&encode_header(&registry), &registry.snapshot()).unwrap();
    store.write(&full_update(&registry)).unwrap();
    for (key, block) in store.raw_db().scan_prefix([state_block::BLOCK_PREFIX]).map(Result::unwrap) {
        drop(store.raw_db().insert(key, decompress(&block).unwrap().to_vec()).unwrap());
    }
    let packed = store.raw_db().get(state_block::HEADER).unwrap().unwrap();
    let plain = StoredHeader { packed: false, ..StoredHeader::decode(&*packed).unwrap() };
    drop(store.raw_db().insert(state_block::HEADER, plain.encode_to_vec()).unwrap());
    drop(store);

    let store = StateStore::open(dir.path(), StorageFormatRange::SUPPORTED).unwrap();
    assert_eq!(store.load().unwrap().unwrap().1, registry.snapshot());
    assert!(store.needs_full_image());
    store.write(&full_update(&registry)).unwrap();
    assert_eq!(store.load().unwrap().unwrap().1, registry.snapshot());
    store.replace(&encode_header(&registry), &registry.snapshot()).unwrap();
    assert!(!store.needs_full_image());
    assert_eq!(store.load().unwrap().unwrap().1, registry.snapshot());
}

#[test]
fn rejects_header_that_does_not_match_the_state() {
    use prost::Message;
    let registry = small_registry();
    let good = encode_header(&registry);
    let stored =
        |state| StoredHeader { state: Some(state), blocks: 1, packed: true, ..StoredHeader::default() };
    let unmodified = load_after(|db| {
        let header = stored(good.clone()).encode_to_vec();
        drop(db.insert(state_block::HEADER, header).unwrap());
    });
    assert!(is_consistent(unmodified));
    for other in [
        StateHeader { now_ms: good.now_ms + 1, ..good.clone() },
        StateHeader { sequence: good.sequence + 1, ..good.clone() },
        StateHeader { state_hash: good.state_hash ^ 1, ..good.clone() },
    ] {
        let loaded = load_after(|db| {
            drop(db.insert(state_block::HEADER, stored(other.clone()).encode_to_vec()).unwrap())
        });
        assert!(!is_consistent(loaded), "{other:?}");
    }
    let empty: RegistrySnapshot =
        load_after(|db| db.clear().unwrap()).unwrap().map(|(_, it)| it).unwrap_or_default();
    assert_eq!(empty, RegistrySnapshot::default());
}

#[test]
fn changes_are_appended_until_a_new_image_is_due() {
    const INSTANCES: usize = 100;
    let dir = tempfile::tempdir().unwrap();
    let store = StateStore::open(dir.path(), StorageFormatRange::SUPPORTED).unwrap();
    assert!(store.needs_full_image());
    let (mut registry, mut changes) = (Registry::default(), Vec::new());
    let keys: Vec<_> = (0..INSTANCES).map(|number| key_of("APP", &format!("i{number:03}"))).collect();
    for key in &keys {
        registry.register(key.clone(), plain_instance(key).into(), None, Origin::Client, &mut changes);
    }
    store.replace(&encode_header(&registry), &registry.snapshot()).unwrap();
    let mut written = 0;
    let mut stored_delta: Vec<u64> = registry.snapshot().delta.iter().map(|(seq, _)| *seq).collect();
    while !store.needs_full_image() {
        // One instance is new, one is removed, and the others are renewed.
        let (old, new) = (&keys[written % INSTANCES], key_of("APP", &format!("n{written:05}")));
        registry.cancel(old, Origin::Client, &mut changes);
        registry.register(new.clone(), plain_instance(&new).into(), None, Origin::Client, &mut changes);
        let mut instances = vec![InstanceUpdate::Removed(old.clone())];
        for (key, _) in registry.clone().registrations().filter(|(key, _)| *key != new) {
            registry.renew(&key, None, None, None, Origin::Client, &mut changes);
            instances.push(InstanceUpdate::Lease(key.clone(), registry.get(&key).unwrap().clone()));
        }
        instances.push(InstanceUpdate::Document(new.clone(), registry.get(&new).unwrap().clone()));
        let before = std::mem::take(&mut stored_delta);
        let delta = registry.snapshot().delta;
        let update = StateUpdate {
            header: encode_header(&registry),
            instances,
            delta_added: delta.iter().filter(|(seq, _)| !before.contains(seq)).cloned().collect(),
            delta_dropped: before
                .into_iter()
                .filter(|seq| !delta.iter().any(|(entry, _)| entry == seq))
                .collect(),
            ..StateUpdate::default()
        };
        store.write(&update).unwrap();
        stored_delta.extend(delta.iter().map(|(seq, _)| *seq));
        written += 1;
        // Loading gets slower with each update, so check at exponential intervals.
        if written.is_power_of_two() || store.needs_full_image() {
            assert_eq!(store.load().unwrap().unwrap(), (encode_header(&registry), registry.snapshot()));
        }
    }
    assert!(written > 10, "{written}");
    store.replace(&encode_header(&registry), &registry.snapshot()).unwrap();
    assert!(!store.needs_full_image());
    assert_eq!(store.load().unwrap().unwrap(), (encode_header(&registry), registry.snapshot()));
    let blocks = store.raw_db().scan_prefix([state_block::BLOCK_PREFIX]).keys().map(Result::unwrap);
    assert!(blocks.into_iter().all(|key| key.starts_with(&state_block::generation_prefix(1))));
}

#[test]
fn unfinished_writes_are_ignored() {
    let dir = tempfile::tempdir().unwrap();
    let store = StateStore::open(dir.path(), StorageFormatRange::SUPPORTED).unwrap();
    let registry = small_registry();
    store.replace(&encode_header(&registry), &registry.snapshot()).unwrap();
    // Unreferenced blocks in the current generation and the next one.
    for (generation, number) in [(0, 1), (0, 2), (1, 0), (1, 1)] {
        store.raw_db().insert(state_block::block_key(generation, number), b"half of it").unwrap();
    }
    assert_eq!(store.load().unwrap().unwrap().1, registry.snapshot());
    store.write(&StateUpdate { delta_dropped: vec![0], ..full_update(&registry) }).unwrap();
    assert_eq!(store.load().unwrap().unwrap().1, registry.snapshot());
    store.replace(&encode_header(&registry), &registry.snapshot()).unwrap();
    assert_eq!(store.load().unwrap().unwrap().1, registry.snapshot());
}
