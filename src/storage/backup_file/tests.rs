//! Tests that a backup is either read back intact or rejected.

use std::io::Write;

use proptest::prelude::*;
use rs_registry_core::encoding::encode_header;
use rs_registry_testkit::arbitrary::{TestEntry, entries};

use super::*;

fn backup_parts(registry: &Registry) -> (BackupHead, StateHeader, RegistrySnapshot) {
    let head = BackupHead { cluster: "old".to_owned(), term: 7, ..BackupHead::default() };
    (head, encode_header(registry), registry.snapshot())
}

fn encode_backup(registry: &Registry) -> Vec<u8> {
    let (head, header, snapshot) = backup_parts(registry);
    let mut bytes = Vec::new();
    write_backup(&mut bytes, &head, &header, &snapshot).unwrap();
    bytes
}

fn small_backup() -> Vec<u8> {
    encode_backup(&crate::storage::tests::small_registry())
}

fn read(bytes: &[u8]) -> Result<Backup, BackupError> {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(bytes).unwrap();
    read_backup(&file)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn backup_round_trips(entries in entries(20)) {
        let mut registry = Registry::default();
        entries.iter().for_each(|entry: &TestEntry| drop(entry.apply(&mut registry)));
        let bytes = encode_backup(&registry);
        let Backup { metadata: head, header, snapshot, bytes: length, .. } = read(&bytes).unwrap();
        prop_assert_eq!((head, header, snapshot), backup_parts(&registry));
        prop_assert_eq!(length, bytes.len() as u64);
    }
}

/// Uses a small backup so that every byte can be tested.
#[test]
fn rejects_backup_with_any_corrupt_byte() {
    let intact = small_backup();
    read(&intact).unwrap();
    for offset in 0..intact.len() {
        for flipped in [0x01, 0x80] {
            let mut corrupt = intact.clone();
            corrupt[offset] ^= flipped;
            assert!(read(&corrupt).is_err(), "byte {offset} of {}", intact.len());
        }
    }
}

#[test]
fn rejects_truncated_or_extended_backup() {
    let intact = small_backup();
    for length in 0..intact.len() {
        assert!(read(&intact[..length]).is_err(), "{length} of {} bytes", intact.len());
    }
    let longer = [&intact[..], &[0]].concat();
    assert!(matches!(read(&longer), Err(BackupError::Checksum { .. })));
}

#[test]
fn invalid_files_have_distinct_errors() {
    assert!(matches!(read(b""), Err(BackupError::NotABackup)));
    assert!(matches!(read(b"#!/bin/sh\n"), Err(BackupError::NotABackup)));
    assert!(matches!(read(MAGIC), Err(BackupError::Truncated)));
    let mut newer = small_backup();
    newer[MAGIC.len() + 3] = 2;
    assert!(matches!(read(&newer), Err(BackupError::NewerFormat(2))));
}

/// The reported checksum must match the output of `sha256sum`.
#[test]
fn reported_checksum_covers_the_whole_file() {
    let intact = small_backup();
    let expected = to_hex(ring::digest::digest(&SHA256, &intact).as_ref());
    assert_eq!(read(&intact).unwrap().sha256, expected);
}
