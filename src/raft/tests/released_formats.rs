//! Replays logs and snapshots that released binaries wrote, and compares state hashes with those that they reported.
//!
//! A failure means that existing data directories and mixed-version clusters would diverge. Make the change depend on a new
//! storage format; do not update the recordings. See `tests/fixtures/formats/README.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::PathBuf;

use flate2::read::GzDecoder;
use rs_registry_core::command::Command;

use super::*;

const NEWEST_RECORDED_FORMAT: u32 = 10;

/// Each command, and the first format whose recording contains it.
const COMMANDS: [(&str, u32); 31] = [
    ("Register", 1),
    ("Renew", 1),
    ("Cancel", 1),
    ("SetStatus", 1),
    ("RemoveStatus", 1),
    ("PutMetadata", 1),
    ("Expire", 1),
    ("SetSelfPreservation", 1),
    ("SetPeerProgress", 1),
    ("RaiseFormat", 2),
    ("SetClusterId", 2),
    ("CancelUnrenewed", 3),
    ("FinishDrain", 3),
    ("ForgetLostInstance", 6),
    ("UpdateLegacyAlert", 6),
    ("AcknowledgeLegacyAlert", 6),
    ("UpdateAlert", 7),
    ("ClearApplication", 7),
    ("SetTimedOverride", 7),
    ("ExpireOverride", 7),
    ("RecordOutage", 8),
    ("RecordClusterEvent", 8),
    ("AdvanceInitialImport", 8),
    ("ImportInstance", 8),
    ("SetPathFaults", 9),
    ("StartDrain", 9),
    ("MarkOverdue", 9),
    ("SetFailing", 9),
    ("SetMarks", 10),
    ("SetDirect", 10),
    ("RequireMinimum", 10),
];

/// The commands that later releases only replay, and the last format whose recording contains each.
const RETIRED_COMMANDS: [(&str, u32); 4] =
    [("ForgetLostInstance", 6), ("UpdateLegacyAlert", 6), ("AcknowledgeLegacyAlert", 6), ("RecordOutage", 9)];

struct Recording {
    format: u32,
    dir: PathBuf,
    /// State hashes by log index, as `/api/cluster` reported them.
    hashes: BTreeMap<u64, String>,
    /// The log, up to the last hash.
    entries: Vec<RaftEntry>,
}

impl Recording {
    /// Only a new cluster imports an initial registry, so that has a recording of its own.
    async fn load_all(format: u32) -> Vec<Self> {
        let mut recordings = vec![Self::load(format, "").await];
        if format >= 8 {
            recordings.push(Self::load(format, "-import").await);
        }
        recordings
    }

    async fn load(format: u32, suffix: &str) -> Self {
        let dir =
            Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/fixtures/formats/{format}{suffix}"));
        let text = fs::read_to_string(dir.join("hashes.txt")).unwrap();
        let lines = text.lines().map(|line| line.split_once(' ').unwrap());
        let hashes: BTreeMap<u64, String> =
            lines.map(|(index, hash)| (index.parse().unwrap(), hash.to_owned())).collect();
        let last_index = *hashes.keys().next_back().unwrap();
        let unpacked = unpack(&dir, "log");
        let entries = log(unpacked.path()).try_get_log_entries(0..=last_index).await.unwrap();
        assert_eq!(entries.len() as u64, last_index + 1, "the log of format {format} is incomplete");
        Self { format, dir, hashes, entries }
    }

    /// Applies the entries from `first_index` on, and checks every recorded hash along the way.
    async fn assert_replays(&self, machine: &mut StateMachine, first_index: u64) {
        for (index, entry) in (0..).zip(&self.entries).skip(first_index as usize) {
            apply(machine, std::slice::from_ref(entry)).await;
            if let Some(recorded) = self.hashes.get(&index) {
                let replayed = format!("{:016x}", StateMachine::applied_state(machine).state_hash);
                let (format, commands) = (self.format, commands(entry));
                assert_eq!(&replayed, recorded, "format {format} diverged at index {index}: {commands:?}");
            }
        }
        assert_eq!(machine.format().number(), self.format);
    }

    fn command_names(&self) -> BTreeSet<String> {
        let name =
            |command: Command| format!("{command:?}").chars().take_while(char::is_ascii_alphabetic).collect();
        self.entries.iter().flat_map(commands).map(name).collect()
    }
}

/// Creates a data directory that contains only this subdirectory of a recording.
fn unpack(recording: &Path, subdirectory: &str) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let target = dir.path().join(subdirectory);
    fs::create_dir(&target).unwrap();
    for file in fs::read_dir(recording.join(subdirectory)).unwrap() {
        let path = file.unwrap().path();
        let mut unpacked = File::create(target.join(path.file_stem().unwrap())).unwrap();
        io::copy(&mut GzDecoder::new(File::open(&path).unwrap()), &mut unpacked).unwrap();
    }
    dir
}

fn commands(entry: &RaftEntry) -> Vec<Command> {
    match &entry.payload {
        EntryPayload::Normal(batch) => batch.decode().unwrap().1,
        EntryPayload::Blank | EntryPayload::Membership(_) => Vec::new(),
    }
}

#[tokio::test]
async fn every_recorded_log_replays_to_the_recorded_hashes() {
    for format in 1..=NEWEST_RECORDED_FORMAT {
        for recording in Recording::load_all(format).await {
            let dir = tempfile::tempdir().unwrap();
            recording.assert_replays(&mut machine(dir.path()), 0).await;
        }
    }
}

#[tokio::test]
async fn every_recorded_snapshot_and_log_tail_replays_to_the_recorded_hashes() {
    for format in 1..=NEWEST_RECORDED_FORMAT {
        for recording in Recording::load_all(format).await {
            let dir = unpack(&recording.dir, "snapshot");
            let mut machine = machine(dir.path());
            assert_eq!(machine.format().number(), format);
            let snapshot_index = machine.last_applied();
            assert!(snapshot_index > 0, "the snapshot of format {format} was not loaded");
            assert!(recording.hashes.range(snapshot_index + 1..).next().is_some(), "the log has no tail");
            recording.assert_replays(&mut machine, snapshot_index + 1).await;
        }
    }
}

#[tokio::test]
async fn every_recording_contains_all_commands_of_its_format() {
    for format in 1..=NEWEST_RECORDED_FORMAT {
        let is_current =
            |name: &String| !RETIRED_COMMANDS.iter().any(|(retired, last)| retired == name && *last < format);
        let expected =
            COMMANDS.iter().filter(|(_, since)| *since <= format).map(|(name, _)| (*name).to_owned());
        let mut recorded: BTreeSet<String> =
            Recording::load_all(format).await.iter().flat_map(Recording::command_names).collect();
        recorded.retain(is_current);
        assert_eq!(recorded, expected.filter(is_current).collect(), "format {format}");
    }
}

#[test]
fn only_the_format_under_development_lacks_a_recording() {
    let newest = StorageFormatRange::SUPPORTED.newest().number();
    assert!(newest <= NEWEST_RECORDED_FORMAT + 1, "record format {} with its released binary", newest - 1);
}
