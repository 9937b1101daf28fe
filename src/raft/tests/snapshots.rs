//! Snapshot transfer between state machines.

use std::io::{Read, Seek, Write};

use proptest::prelude::*;
use rs_registry_core::command::Command;
use rs_registry_core::registry::Origin;
use rs_registry_testkit::arbitrary::{TestOp, entries, key_of, plain_instance};

use super::*;
use crate::raft::snapshot::{RaftSnapshot, SnapshotData};
use crate::storage::SnapshotFile;

/// Copies a snapshot into another state machine's incoming file.
fn received(sent: &SnapshotData, machine: &StateMachine) -> SnapshotFile {
    let SnapshotData::Local(sent) = sent else { panic!("not a local snapshot") };
    let mut bytes = Vec::new();
    sent.file().rewind().unwrap();
    sent.file().read_to_end(&mut bytes).unwrap();
    let incoming = machine.snapshots().incoming().unwrap();
    incoming.file().write_all(&bytes).unwrap();
    incoming
}

async fn current(machine: &mut StateMachine) -> RaftSnapshot {
    machine.get_current_snapshot().await.unwrap().unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn installed_snapshot_reproduces_sender_state(
        entries in entries(16),
        before in 0..16_usize,
    ) {
        block_on(async {
            let entries = raft_entries(&entries);
            let (leader_dir, follower_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
            let mut leader = machine(leader_dir.path());
            apply(&mut leader, &entries).await;
            write_snapshot(&mut leader).await;

            let mut follower = machine(follower_dir.path());
            apply(&mut follower, &entries[..before.min(entries.len())]).await;
            follower.flush().unwrap();
            let sent = current(&mut leader).await;
            let file = received(&sent.snapshot, &follower);
            follower.install_snapshot(&sent.meta, SnapshotData::Local(file)).await.unwrap();
            assert_eq!(state_of(&follower), state_of(&leader));
            let follower_state = RaftStateMachine::applied_state(&mut follower).await.unwrap();
            assert_eq!(follower_state, RaftStateMachine::applied_state(&mut leader).await.unwrap());
            assert_eq!(current(&mut follower).await.meta, sent.meta);

            drop(follower);
            let follower = machine(follower_dir.path());
            assert_eq!(state_of(&follower), state_of(&leader));
            follower.flush().unwrap();
            drop(follower);
            std::fs::remove_file(follower_dir.path().join("snapshot/current")).unwrap();
            assert_eq!(state_of(&machine(follower_dir.path())), state_of(&leader));
        });
    }
}

#[test]
fn mismatched_or_truncated_snapshot_is_rejected() {
    block_on(async {
        let entries = raft_entries(&arbitrary_entries());
        let (leader_dir, follower_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let mut leader = machine(leader_dir.path());
        apply(&mut leader, &entries).await;
        write_snapshot(&mut leader).await;
        let sent = current(&mut leader).await;

        let mut follower = machine(follower_dir.path());
        apply(&mut follower, &entries[..1]).await;
        let before = state_of(&follower);
        let mut meta = sent.meta.clone();
        meta.last_log_id = Some(log_id(1, 1000));
        let file = received(&sent.snapshot, &follower);
        follower.install_snapshot(&meta, SnapshotData::Local(file)).await.unwrap_err();
        assert_eq!(state_of(&follower), before);
        assert!(follower.get_current_snapshot().await.unwrap().is_none());

        let corrupt = received(&sent.snapshot, &follower);
        let length = corrupt.size_bytes().unwrap();
        corrupt.file().set_len(length - 1).unwrap();
        follower.install_snapshot(&sent.meta, SnapshotData::Local(corrupt)).await.unwrap_err();
        assert_eq!(state_of(&follower), before);
        assert!(follower.get_current_snapshot().await.unwrap().is_none());
    });
}

#[test]
fn corrupt_memory_does_not_replace_the_snapshot() {
    block_on(async {
        let entries = raft_entries(&arbitrary_entries());
        let dir = tempfile::tempdir().unwrap();
        let mut machine = machine(dir.path());
        apply(&mut machine, &entries[..1]).await;
        write_snapshot(&mut machine).await;
        let before = current(&mut machine).await.meta;
        apply(&mut machine, &entries[1..]).await;

        let mut builder = machine.get_snapshot_builder().await;
        let (_, captured) = builder.captured.as_mut().unwrap();
        let (_, registration) = captured.registrations.first_mut().unwrap();
        Arc::make_mut(registration).lease.duration_ms ^= 1;
        let error = builder.build_snapshot().await.unwrap_err().to_string();
        assert!(error.contains("the state in memory is corrupt"), "{error}");
        assert_eq!(current(&mut machine).await.meta, before);
    });
}

/// A small, deterministic set of entries that leaves at least one instance registered.
fn arbitrary_entries() -> Vec<TestEntry> {
    use proptest::strategy::ValueTree;
    use proptest::test_runner::TestRunner;
    let tree = proptest::collection::vec(entries(4), 4).new_tree(&mut TestRunner::deterministic());
    let key = key_of("LAST", "a");
    let instance = plain_instance(&key).into();
    let register = Command::Register { key, instance, last_dirty_ms: None, origin: Origin::Client };
    let mut entries = tree.unwrap().current().concat();
    let stamped_ms = entries.last().unwrap().stamped_ms;
    entries.push(TestEntry { stamped_ms, ops: vec![TestOp::Command(register)] });
    entries
}
