//! Tests the checker against known valid and invalid histories, and against long random ones.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::check::check_with_memory_limit;
use super::*;

const OUT_OF_SERVICE: Status = Status::OutOfService;

/// An operation invoked at `from` that returned at `to`, in milliseconds.
fn operation(action: InstanceAction, from: u64, to: u64, outcome: Outcome) -> Operation {
    let (invoked, returned) = (Duration::from_millis(from), Duration::from_millis(to));
    Operation { action, invoked, returned, outcome }
}

fn done(action: InstanceAction, from: u64, to: u64) -> Operation {
    operation(action, from, to, Outcome::Completed(OperationResponse::Done))
}

fn not_found(action: InstanceAction, from: u64, to: u64) -> Operation {
    operation(action, from, to, Outcome::Completed(OperationResponse::NotFound))
}

fn unknown(action: InstanceAction, from: u64, to: u64) -> Operation {
    operation(action, from, to, Outcome::Unknown)
}

fn register(version: u64) -> InstanceAction {
    InstanceAction::Register(Version(version))
}

fn read_returning(version: u64, status: Status, overridden: Option<Status>, from: u64, to: u64) -> Operation {
    let registered = InstanceState { version: Version(version), status, overridden };
    operation(InstanceAction::Read, from, to, Outcome::Completed(OperationResponse::Found(registered)))
}

fn read_up(version: u64, from: u64, to: u64) -> Operation {
    read_returning(version, Status::Up, None, from, to)
}

/// Asserts that the history is not linearizable and that the first violation is at `index`.
#[track_caller]
fn assert_rejected(operations: &[Operation], index: usize) {
    assert_eq!(check(operations), CheckResult::NotLinearizable);
    assert_eq!(first_violation(operations), Some(index));
}

#[track_caller]
fn assert_accepted(operations: &[Operation]) {
    assert_eq!(check(operations), CheckResult::Linearizable);
    assert_eq!(first_violation(operations), None);
}

#[test]
fn sequential_history_is_accepted() {
    assert_accepted(&[]);
    assert_accepted(&[
        not_found(InstanceAction::Renew, 0, 1),
        not_found(InstanceAction::Read, 2, 3),
        not_found(InstanceAction::SetOverride(OUT_OF_SERVICE), 4, 5),
        done(register(1), 6, 7),
        done(InstanceAction::Renew, 8, 9),
        read_up(1, 10, 11),
        done(InstanceAction::SetOverride(OUT_OF_SERVICE), 12, 13),
        done(register(2), 14, 15),
        read_returning(2, OUT_OF_SERVICE, Some(OUT_OF_SERVICE), 16, 17),
        done(InstanceAction::RemoveOverride(Some(Status::Up)), 18, 19),
        read_up(2, 20, 21),
        done(InstanceAction::Cancel, 22, 23),
        not_found(InstanceAction::Cancel, 24, 25),
        not_found(InstanceAction::RemoveOverride(None), 26, 27),
    ]);
}

#[test]
fn removing_an_override_restores_the_reported_status() {
    let history = [
        done(register(1), 0, 1),
        done(InstanceAction::SetOverride(OUT_OF_SERVICE), 2, 3),
        done(InstanceAction::RemoveOverride(Some(Status::Unknown)), 4, 5),
        read_up(1, 6, 7),
        done(InstanceAction::Renew, 8, 9),
    ];
    assert_accepted(&history);
    let mut unknown = history;
    unknown[3] = read_returning(1, Status::Unknown, None, 6, 7);
    assert_rejected(&unknown, 3);
}

#[test]
fn instance_with_unknown_status_must_reregister() {
    let history = [
        done(register(1), 0, 1),
        done(InstanceAction::SetOverride(Status::Unknown), 2, 3),
        read_returning(1, Status::Unknown, Some(Status::Unknown), 4, 5),
        not_found(InstanceAction::Renew, 6, 7),
        done(InstanceAction::RemoveOverride(None), 8, 9),
        done(register(2), 10, 11),
        read_up(2, 12, 13),
        done(InstanceAction::Renew, 14, 15),
    ];
    assert_accepted(&history);
    let mut renewed = history;
    renewed[3] = done(InstanceAction::Renew, 6, 7);
    assert_rejected(&renewed, 3);
}

#[test]
fn setting_the_current_status_creates_no_override() {
    let set = [done(register(1), 0, 1), done(InstanceAction::SetOverride(Status::Up), 2, 3)];
    assert_accepted(&[set.as_slice(), &[read_up(1, 4, 5)]].concat());
    assert_rejected(&[set.as_slice(), &[read_returning(1, Status::Up, Some(Status::Up), 4, 5)]].concat(), 2);
}

#[test]
fn concurrent_operations_linearize_in_any_order() {
    for last in [1, 2] {
        assert_accepted(&[done(register(1), 0, 9), done(register(2), 0, 9), read_up(last, 10, 11)]);
        assert_accepted(&[done(register(1), 0, 9), done(register(2), 0, 9), read_up(last, 1, 2)]);
    }
    assert_accepted(&[
        done(register(1), 0, 1),
        done(InstanceAction::Cancel, 2, 9),
        read_up(1, 3, 4),
        not_found(InstanceAction::Renew, 5, 6),
    ]);
}

#[test]
fn stale_read_is_rejected() {
    assert_rejected(&[done(register(1), 0, 1), done(register(2), 2, 3), read_up(1, 4, 5)], 2);
    // The second read returns an older version than the first.
    assert_rejected(
        &[done(register(1), 0, 1), done(register(2), 2, 9), read_up(2, 3, 4), read_up(1, 5, 6)],
        3,
    );
    assert_rejected(&[done(register(1), 0, 1), done(InstanceAction::Cancel, 2, 3), read_up(1, 4, 5)], 2);
}

#[test]
fn lost_acknowledged_write_is_rejected() {
    assert_rejected(&[done(register(1), 0, 1), not_found(InstanceAction::Read, 2, 3)], 1);
    let overridden = [done(register(1), 0, 1), done(InstanceAction::SetOverride(OUT_OF_SERVICE), 2, 3)];
    assert_rejected(&[overridden.as_slice(), &[read_up(1, 4, 5)]].concat(), 2);
    // An override must not outlive its instance either.
    let cancelled = [
        done(InstanceAction::Cancel, 4, 5),
        done(register(2), 6, 7),
        read_returning(2, OUT_OF_SERVICE, Some(OUT_OF_SERVICE), 8, 9),
    ];
    assert_rejected(&[overridden.as_slice(), &cancelled].concat(), 4);
}

#[test]
fn not_found_on_renewal_of_a_live_instance_is_rejected() {
    assert_rejected(&[done(register(1), 0, 1), not_found(InstanceAction::Renew, 2, 3)], 1);
    assert_rejected(
        &[done(register(1), 0, 1), done(register(2), 2, 9), not_found(InstanceAction::Renew, 3, 4)],
        2,
    );
}

#[test]
fn cancel_that_succeeds_twice_is_rejected() {
    assert_rejected(
        &[done(register(1), 0, 1), done(InstanceAction::Cancel, 2, 8), done(InstanceAction::Cancel, 3, 9)],
        2,
    );
    // An indeterminate second registration makes the history valid.
    let valid = [
        done(register(1), 0, 1),
        unknown(register(2), 1, 2),
        done(InstanceAction::Cancel, 2, 8),
        done(InstanceAction::Cancel, 3, 9),
    ];
    assert_accepted(&valid);
}

#[test]
fn indeterminate_write_takes_effect_late_or_never() {
    let prefix = [done(register(1), 0, 1), unknown(register(2), 2, 3), unknown(InstanceAction::Cancel, 2, 3)];
    for suffix in [
        vec![read_up(1, 4, 5)],
        vec![read_up(1, 4, 5), read_up(2, 6, 7)],
        vec![read_up(1, 4, 5), not_found(InstanceAction::Read, 6, 7), read_up(2, 8, 9)],
        vec![read_up(2, 4, 5), not_found(InstanceAction::Renew, 6, 7)],
    ] {
        assert_accepted(&[prefix.as_slice(), &suffix].concat());
    }
}

#[test]
fn indeterminate_write_that_is_read_and_then_lost_is_rejected() {
    let prefix = [done(register(1), 0, 1), unknown(register(2), 2, 3)];
    assert_rejected(&[prefix.as_slice(), &[read_up(2, 4, 5), read_up(1, 6, 7)]].concat(), 3);
    assert_rejected(
        &[prefix.as_slice(), &[read_up(2, 4, 5), not_found(InstanceAction::Renew, 6, 7)]].concat(),
        3,
    );
    // It takes effect at most once, so its version cannot reappear after a cancel.
    let reappears = [read_up(2, 4, 5), done(InstanceAction::Cancel, 6, 7), read_up(2, 8, 9)];
    assert_rejected(&[prefix.as_slice(), &reappears].concat(), 4);
}

#[test]
fn indeterminate_write_takes_effect_at_most_once() {
    let cancels = [unknown(InstanceAction::Cancel, 2, 3), unknown(InstanceAction::Cancel, 2, 4)];
    let removed_twice = [
        not_found(InstanceAction::Read, 5, 6),
        done(register(2), 7, 8),
        not_found(InstanceAction::Read, 9, 10),
        done(register(3), 11, 12),
    ];
    let twice = [[done(register(1), 0, 1)].as_slice(), &cancels, &removed_twice].concat();
    assert_accepted(&twice);
    assert_rejected(&[twice.as_slice(), &[not_found(InstanceAction::Read, 13, 14)]].concat(), 7);
}

#[test]
fn read_of_a_future_or_unsent_version_is_rejected() {
    assert_rejected(&[read_up(1, 0, 1), done(register(1), 2, 3)], 0);
    assert_rejected(&[read_up(1, 0, 1), unknown(register(1), 2, 3)], 0);
    assert_rejected(&[operation(register(1), 0, 1, Outcome::NotSent), read_up(1, 2, 3)], 1);
}

#[test]
fn exhausted_search_is_inconclusive() {
    let history = [done(register(1), 0, 1), read_up(1, 2, 3)];
    assert_eq!(check_with_memory_limit(0, &history), CheckResult::Inconclusive);
}

#[test]
fn long_contended_histories_are_checked_conclusively() {
    for seed in 0..3 {
        let mut history = random_history(seed, 9, 300);
        assert_eq!(check(&history), CheckResult::Linearizable, "seed {seed}");
        let reads = history
            .iter()
            .rposition(|operation| matches!(operation.response(), Some(OperationResponse::Found(_))));
        let read = reads.expect("the history contains a successful read");
        let Outcome::Completed(OperationResponse::Found(registered)) = &mut history[read].outcome else {
            unreachable!()
        };
        registered.version = Version(0);
        assert_eq!(check(&history), CheckResult::NotLinearizable, "seed {seed}");
    }
}

/// Generates a valid random history in which many requests time out, mostly during periodic outages.
fn random_history(seed: u64, clients: u64, count: u64) -> Vec<Operation> {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut idle_at_us = vec![0; clients as usize];
    let mut operations: Vec<(u64, Operation)> = Vec::new();
    for number in 0..count {
        let client = (0..idle_at_us.len()).min_by_key(|client| idle_at_us[*client]).expect("a client");
        let invoked = idle_at_us[client] + rng.random_range(0..20_000);
        let in_outage = (invoked / 1_000_000) % 3 == 2;
        let completed = !in_outage || rng.random_bool(0.2);
        let latency_us = if completed { rng.random_range(500..30_000) } else { 400_000 };
        let applied_us = match (completed, rng.random_bool(0.5)) {
            (true, _) => invoked + rng.random_range(0..latency_us),
            (false, true) => invoked + rng.random_range(0..2_000_000),
            (false, false) => u64::MAX,
        };
        idle_at_us[client] = invoked + latency_us;
        let (from, to) = (Duration::from_micros(invoked), Duration::from_micros(invoked + latency_us));
        let outcome = if completed { Outcome::Completed(OperationResponse::Done) } else { Outcome::Unknown };
        let operation =
            Operation { action: random_action(&mut rng, number), invoked: from, returned: to, outcome };
        operations.push((applied_us, operation));
    }
    operations.sort_by_key(|(applied_us, _)| *applied_us);
    let mut instance = None;
    for (applied_us, operation) in &mut operations {
        let (response, next) = step(instance, operation.action);
        if *applied_us < u64::MAX {
            instance = next;
        }
        if operation.outcome != Outcome::Unknown {
            operation.outcome = Outcome::Completed(response);
        }
    }
    operations.into_iter().map(|(_, operation)| operation).collect()
}

fn random_action(rng: &mut StdRng, number: u64) -> InstanceAction {
    match rng.random_range(0..100) {
        0..25 => InstanceAction::Register(Version(number + 1)),
        25..45 => InstanceAction::Renew,
        45..58 => InstanceAction::Cancel,
        58..70 => {
            InstanceAction::SetOverride([OUT_OF_SERVICE, Status::Down, Status::Up][rng.random_range(0..3)])
        }
        70..78 => InstanceAction::RemoveOverride([None, Some(Status::Up)][rng.random_range(0..2)]),
        _ => InstanceAction::Read,
    }
}
