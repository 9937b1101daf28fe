//! Tests that log time is consistent across applied entries, snapshots and restarts.

use rs_registry_testkit::arbitrary::START_MS;

use super::*;

/// Far longer than these tests take.
const HOUR_MS: i64 = 3_600_000;

fn assert_near_start(time_ms: i64) {
    assert!((START_MS..START_MS + HOUR_MS).contains(&time_ms), "off by {} ms", time_ms - START_MS);
}

async fn machine_at_start(dir: &Path) -> StateMachine {
    let mut machine = machine(dir);
    apply(&mut machine, &raft_entries(&[TestEntry { stamped_ms: START_MS, ops: Vec::new() }])).await;
    machine
}

#[tokio::test]
async fn the_estimate_uses_the_local_wall_clock_only_between_leaders() {
    let dir = tempfile::tempdir().unwrap();
    let mut machine = machine_at_start(dir.path()).await;
    let (behind_ms, ahead_ms) = (START_MS - HOUR_MS, START_MS + HOUR_MS);
    assert_near_start(machine.log_clock().estimate_ms(ahead_ms));
    let elected = RaftEntry { log_id: log_id(2, 2), payload: EntryPayload::Blank };
    apply(&mut machine, &[elected]).await;
    assert_eq!(machine.log_clock().estimate_ms(ahead_ms), ahead_ms);
    assert_near_start(machine.log_clock().estimate_ms(behind_ms));
}

#[tokio::test]
async fn stamps_continue_from_the_loaded_state_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    write_snapshot(&mut machine_at_start(dir.path()).await).await;
    assert_near_start(machine(dir.path()).log_clock().stamp(START_MS - HOUR_MS));
}
