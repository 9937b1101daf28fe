//! Checkpoints depend only on the log, whether a node keeps running, restarts or installs a snapshot.

use rs_registry_core::command::Command;
use rs_registry_core::registry::{Origin, Status};
use rs_registry_testkit::arbitrary::{START_MS, TestOp, key_of, plain_instance};

use super::*;
use crate::state_machine::checkpoints::{CHECKPOINT_INTERVAL, Checkpoint};
use crate::state_machine::state::MachineState;

const INTERVAL: usize = CHECKPOINT_INTERVAL as usize;
const ENTRIES: usize = 3 * INTERVAL + 32;

fn generate_entries() -> Vec<RaftEntry> {
    let command = |at: usize| {
        let key = key_of("APP", ["a", "b", "c", "d", "e"][at / 4 % 5]);
        match at % 4 {
            0 => Command::Register {
                instance: plain_instance(&key).into(),
                key,
                last_dirty_ms: None,
                origin: Origin::Client,
            },
            1 => Command::SetStatus {
                key,
                status: Status::OutOfService,
                last_dirty_ms: None,
                until_removed: false,
                origin: Origin::Client,
            },
            2 => Command::Renew {
                key,
                last_dirty_ms: None,
                overridden: None,
                reported: None,
                origin: Origin::Client,
            },
            _ => Command::Expire { leases: vec![(key, u64::MAX)] },
        }
    };
    let entry = |at: usize| TestEntry {
        stamped_ms: START_MS + 997 * at as i64,
        ops: vec![TestOp::Command(command(at))],
    };
    raft_entries(&(0..ENTRIES).map(entry).collect::<Vec<_>>())
}

async fn checkpoints_after(entries: &[RaftEntry]) -> Vec<Checkpoint> {
    let dir = tempfile::tempdir().unwrap();
    let mut machine = machine(dir.path());
    apply(&mut machine, entries).await;
    machine.checkpoints()
}

#[tokio::test]
async fn checkpoints_survive_restart_and_snapshot() {
    let entries = generate_entries();
    let all = checkpoints_after(&entries).await;
    assert_eq!(
        all.iter().map(|checkpoint| checkpoint.index).collect::<Vec<_>>(),
        [1, 2, 3].map(|at| at * CHECKPOINT_INTERVAL)
    );
    let starts = [
        (INTERVAL / 2, &all[..]),
        (INTERVAL - 1, &all[..]),
        (INTERVAL, &all[..]),
        (INTERVAL + 44, &all[1..]),
        (2 * INTERVAL, &all[1..]),
    ];
    for (until, common) in starts {
        for by_snapshot in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let mut first = machine(dir.path());
            apply(&mut first, &entries[..until]).await;
            if by_snapshot {
                write_snapshot(&mut first).await;
            } else {
                first.flush_durably().unwrap();
            }
            drop(first);
            let mut second = machine(dir.path());
            assert_eq!(second.last_applied(), until as u64);
            apply(&mut second, &entries[until..]).await;
            assert_eq!(second.checkpoints(), common, "{until} {by_snapshot}");
        }
    }
}

/// Checkpoints of the replaced state do not apply to the new one.
#[tokio::test]
async fn an_installed_snapshot_replaces_the_checkpoints() {
    let entries = generate_entries();
    let (sender_dir, receiver_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut sender = machine(sender_dir.path());
    apply(&mut sender, &entries[..2 * INTERVAL]).await;
    let sent = sender.get_snapshot_builder().await.build_snapshot().await.unwrap();
    let mut receiver = machine(receiver_dir.path());
    apply(&mut receiver, &entries[..INTERVAL + 44]).await;
    assert_eq!(receiver.checkpoints().len(), 1);
    receiver.install_snapshot(&sent.meta, sent.snapshot).await.unwrap();
    assert_eq!(receiver.checkpoints(), sender.checkpoints()[1..]);
}

#[tokio::test]
async fn checkpoint_hash_covers_all_state() {
    let entries = generate_entries();
    let dir = tempfile::tempdir().unwrap();
    let mut machine = machine(dir.path());
    apply(&mut machine, &entries[..INTERVAL]).await;
    let (header, snapshot) = machine.capture_snapshot();
    let hash_of = |header, snapshot| {
        MachineState::from_stored((header, snapshot)).unwrap().checkpoints.to_vec()[0].hash
    };
    let expected = hash_of(header.clone(), snapshot.clone());
    assert_eq!(machine.checkpoints()[0].hash, expected);

    let mut other_term = header.clone();
    other_term.applied.as_mut().unwrap().term += 1;
    let mut other_visible = header.clone();
    other_visible.visible_index -= 1;
    let mut other_membership = header.clone();
    other_membership.membership.as_mut().unwrap().log_id = other_membership.applied;
    for other in [other_term, other_visible, other_membership] {
        assert_ne!(hash_of(other.clone(), snapshot.clone()), expected, "{other:?}");
    }

    let key = key_of("APP", "a");
    let commands = [
        Command::Renew {
            key: key.clone(),
            last_dirty_ms: None,
            overridden: None,
            reported: None,
            origin: Origin::Client,
        },
        Command::SetStatus {
            key: key.clone(),
            status: Status::Down,
            last_dirty_ms: None,
            until_removed: false,
            origin: Origin::Client,
        },
        Command::Cancel { key: key.clone(), origin: Origin::Client },
    ];
    let hash_after = |change: &dyn Fn(&mut Registry)| {
        let mut registry = Registry::from_snapshot(snapshot.clone()).unwrap();
        change(&mut registry);
        hash_of(header.clone(), registry.snapshot())
    };
    assert_eq!(hash_after(&|_| {}), expected);
    for command in commands {
        assert_ne!(
            hash_after(&|registry| drop(command.clone().apply(registry, &mut Vec::new()))),
            expected,
            "{command:?}"
        );
    }
    assert_ne!(
        hash_after(&|registry| registry.advance_time(header.now_ms + 1, &mut Vec::new())),
        expected,
        "log time"
    );
}
