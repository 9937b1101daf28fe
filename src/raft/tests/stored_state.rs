//! Startup either loads exactly the stored registry, or detects corruption and rebuilds it from the snapshot
//! and the log.

use proptest::prelude::*;
use rs_registry_testkit::arbitrary::entries;
use rs_registry_testkit::search_size;

use super::*;
use crate::storage::{InstanceUpdate, StateUpdate};

#[derive(Debug, Clone, Copy, PartialEq)]
enum AfterApply {
    Continue,
    Store,
    StoreAndReopen,
    Snapshot,
}

fn action() -> impl Strategy<Value = AfterApply> {
    prop_oneof![
        3 => Just(AfterApply::Continue),
        3 => Just(AfterApply::Store),
        2 => Just(AfterApply::StoreAndReopen),
        1 => Just(AfterApply::Snapshot),
    ]
}

proptest! {
    // Each case opens sled several times, which is slow.
    #![proptest_config(ProptestConfig::with_cases(search_size(12, 48)))]

    #[test]
    fn stored_state_matches_registry_after_reopen(
        entries in entries(16),
        actions in proptest::collection::vec(action(), 16),
    ) {
        block_on(async {
            let dir = tempfile::tempdir().unwrap();
            let raft_entries = raft_entries(&entries);
            let mut machine = machine(dir.path());
            for (at, (entry, action)) in raft_entries.iter().zip(actions).enumerate() {
                apply(&mut machine, std::slice::from_ref(entry)).await;
                match action {
                    AfterApply::Continue => {}
                    AfterApply::Store => machine.flush().unwrap(),
                    AfterApply::Snapshot => write_snapshot(&mut machine).await,
                    AfterApply::StoreAndReopen => {
                        machine.flush_durably().unwrap();
                        drop(machine);
                        machine = super::machine(dir.path());
                        assert_eq!(state_of(&machine), expected(&raft_entries[..=at]).await);
                    }
                }
            }
        });
    }

    /// Simulates a crash at any point. The log holds everything that was not stored.
    #[test]
    fn log_replay_recovers_from_crash_at_any_point(
        entries in entries(16),
        actions in proptest::collection::vec(action(), 16),
    ) {
        block_on(async {
            let dir = tempfile::tempdir().unwrap();
            let raft_entries = raft_entries(&entries);
            let (mut log, mut machine) = (log(dir.path()), machine(dir.path()));
            append(&mut log, &raft_entries).await;
            for (index, (entry, action)) in (1..).zip(raft_entries.iter().zip(actions)) {
                apply(&mut machine, std::slice::from_ref(entry)).await;
                match action {
                    AfterApply::Continue => {}
                    AfterApply::Store => machine.flush().unwrap(),
                    AfterApply::Snapshot => write_snapshot(&mut machine).await,
                    AfterApply::StoreAndReopen => {
                        drop(machine);
                        machine = super::machine(dir.path());
                        replay(&mut log, &mut machine, index).await;
                    }
                }
            }
            drop(machine);
            let mut machine = super::machine(dir.path());
            replay(&mut log, &mut machine, raft_entries.len()).await;
            assert_eq!(state_of(&machine), expected(&raft_entries).await);
        });
    }
}

/// Entries that register, renew, override and deregister. Each one changes the state.
fn sample_entries() -> Vec<RaftEntry> {
    use rs_registry_core::command::Command;
    use rs_registry_core::registry::{Origin, Status};
    use rs_registry_testkit::arbitrary::{START_MS, TestOp, key_of, plain_instance};
    let (a, b) = (key_of("APP", "a"), key_of("APP", "b"));
    let register = |key: &rs_registry_core::registry::InstanceKey| Command::Register {
        key: key.clone(),
        instance: plain_instance(key).into(),
        last_dirty_ms: None,
        origin: Origin::Client,
    };
    let renew = |key: &rs_registry_core::registry::InstanceKey| Command::Renew {
        key: key.clone(),
        last_dirty_ms: None,
        overridden: None,
        reported: Some(Status::Up),
        origin: Origin::Client,
    };
    let set = Command::SetStatus {
        key: a.clone(),
        status: Status::OutOfService,
        last_dirty_ms: None,
        until_removed: false,
        origin: Origin::Client,
    };
    let commands = [
        register(&a),
        register(&b),
        renew(&a),
        set,
        renew(&b),
        Command::Cancel { key: b.clone(), origin: Origin::Client },
    ];
    let entries: Vec<TestEntry> = (0..)
        .zip(commands)
        .map(|(second, command)| TestEntry {
            stamped_ms: START_MS + second * 1000,
            ops: vec![TestOp::Command(command)],
        })
        .collect();
    raft_entries(&entries)
}

/// Creates a data directory with a log of all entries, a snapshot of the first `in_snapshot` (if nonzero),
/// and a stored state of the first `stored`.
async fn prepare_data_dir(entries: &[RaftEntry], in_snapshot: usize, stored: usize) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    append(&mut log(dir.path()), entries).await;
    let snapshot_only = tempfile::tempdir().unwrap();
    if in_snapshot > 0 {
        let mut machine = machine(snapshot_only.path());
        apply(&mut machine, &entries[..in_snapshot]).await;
        write_snapshot(&mut machine).await;
    }
    let mut machine = machine(dir.path());
    apply(&mut machine, &entries[..stored]).await;
    machine.flush().unwrap();
    if in_snapshot > 0 {
        let (from, to) = (snapshot_only.path(), dir.path());
        std::fs::copy(from.join("snapshot/current"), to.join("snapshot/current")).unwrap();
    }
    dir
}

#[tokio::test]
async fn loads_newer_of_snapshot_and_stored_state() {
    let entries = sample_entries();
    for (in_snapshot, stored, loaded) in [(0, 4, 4), (2, 5, 5), (4, 4, 4), (5, 2, 5)] {
        let dir = prepare_data_dir(&entries, in_snapshot, stored).await;
        let mut machine = machine(dir.path());
        assert_eq!(state_of(&machine), expected(&entries[..loaded]).await, "{in_snapshot}, {stored}");
        replay(&mut log(dir.path()), &mut machine, entries.len()).await;
        assert_eq!(state_of(&machine), expected(&entries).await);
        // The flush must persist the full state, so that a restart no longer needs the snapshot.
        machine.flush().unwrap();
        drop(machine);
        if in_snapshot > 0 {
            std::fs::remove_file(dir.path().join("snapshot/current")).unwrap();
        }
        assert_eq!(state_of(&super::machine(dir.path())), expected(&entries).await);
    }
}

#[tokio::test]
async fn corrupt_stored_state_is_ignored() {
    let entries = sample_entries();
    for in_snapshot in [0, 2] {
        let stale = stored_records(&entries[..1]).await;
        let intact = stored_records(&entries[..4]).await;
        let mut corruptions: Vec<StateUpdate> = Vec::new();
        for (key, registration) in &intact.1.registrations {
            corruptions.push(StateUpdate {
                instances: vec![InstanceUpdate::Removed(key.clone())],
                ..noop_update(&intact)
            });
            let mut other = (**registration).clone();
            other.lease.renewed_ms += 1;
            let lease = InstanceUpdate::Lease(key.clone(), Arc::new(other));
            corruptions.push(StateUpdate { instances: vec![lease], ..noop_update(&intact) });
        }
        for (seq, entry) in &intact.1.delta {
            corruptions.push(StateUpdate { delta_dropped: vec![*seq], ..noop_update(&intact) });
            corruptions
                .push(StateUpdate { delta_added: vec![(seq + 100, entry.clone())], ..noop_update(&intact) });
        }
        let (key, previous) = stale.1.registrations[0].clone();
        let document = InstanceUpdate::Document(key, previous);
        corruptions.push(StateUpdate { instances: vec![document], ..noop_update(&intact) });
        corruptions.push(StateUpdate { header: stale.0, ..StateUpdate::default() });

        for corruption in corruptions {
            let dir = prepare_data_dir(&entries, in_snapshot, 4).await;
            store(dir.path()).write(&corruption).unwrap();
            let mut machine = machine(dir.path());
            assert_eq!(state_of(&machine), expected(&entries[..in_snapshot]).await, "{corruption:?}");
            replay(&mut log(dir.path()), &mut machine, entries.len()).await;
            assert_eq!(state_of(&machine), expected(&entries).await);
            machine.flush().unwrap();
            drop(machine);
            assert_eq!(state_of(&super::machine(dir.path())), expected(&entries).await);
        }
    }
}

async fn stored_records(entries: &[RaftEntry]) -> crate::storage::StoredState {
    let dir = prepare_data_dir(entries, 0, entries.len()).await;
    store(dir.path()).load().unwrap().unwrap()
}

/// A no-op update.
fn noop_update(stored: &crate::storage::StoredState) -> StateUpdate {
    StateUpdate { header: stored.0.clone(), ..StateUpdate::default() }
}
