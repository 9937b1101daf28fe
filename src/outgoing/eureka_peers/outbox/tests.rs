use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use rs_registry_testkit::arbitrary::{IDS, key_of};

use super::*;

const BATCH_SIZE: usize = 10;

fn key(id: &str) -> InstanceKey {
    key_of("APP", id)
}

fn outbox() -> Outbox {
    Outbox::up_to_date_at(100)
}

fn keys(entries: &[OutboxEntry]) -> Vec<&str> {
    entries.iter().map(|entry| entry.key.id.as_str()).collect()
}

#[test]
fn changes_and_renewals_do_not_starve_each_other() {
    let mut outbox = outbox();
    for number in 0..3 * BATCH_SIZE {
        outbox.record(&key(&format!("c{number}")), ClientAction::Registered, 101);
        outbox.record(&key(&format!("r{number}")), ClientAction::Renewed, 101);
    }
    let taken = outbox.take(BATCH_SIZE);
    let changes = taken.iter().filter(|entry| entry.pending.is_change()).count();
    assert_eq!((changes, taken.len()), (BATCH_SIZE / 2, BATCH_SIZE));
    assert!(taken[0].pending.is_change(), "changes come first");
    assert_eq!(outbox.len(), 5 * BATCH_SIZE);
}

#[test]
fn progress_stops_before_the_first_pending_change() {
    let mut outbox = outbox();
    assert_eq!(outbox.progress_ms(), Some(99));
    outbox.record(&key("a"), ClientAction::Registered, 110);
    outbox.record(&key("b"), ClientAction::Cancelled, 120);
    outbox.record(&key("a"), ClientAction::StatusSet, 130);
    // Renewals do not affect progress.
    outbox.record(&key("c"), ClientAction::Renewed, 140);
    assert_eq!(outbox.progress_ms(), Some(109));
    let first = outbox.take(1);
    outbox.requeue(first);
    assert_eq!(outbox.progress_ms(), Some(109), "the batch was not delivered");
    outbox.take(1);
    assert_eq!(outbox.progress_ms(), Some(119));
    outbox.take(BATCH_SIZE);
    assert_eq!((outbox.progress_ms(), outbox.len()), (Some(129), 0));
}

#[test]
fn progress_includes_the_last_change_once_log_time_has_passed_it() {
    let mut outbox = outbox();
    outbox.record(&key("a"), ClientAction::Cancelled, 110);
    let sent = outbox.take(1);
    outbox.mark_recorded_until(110);
    assert_eq!(outbox.progress_ms(), Some(109));
    outbox.mark_recorded_until(500);
    assert_eq!(outbox.progress_ms(), Some(110));
    outbox.requeue(sent);
    assert_eq!(outbox.progress_ms(), Some(109));
}

#[test]
fn new_peer_has_no_progress_until_initial_sync_completes() {
    let mut outbox = outbox();
    outbox.enqueue_initial_sync(&key("a"));
    outbox.record(&key("b"), ClientAction::Registered, 110);
    assert_eq!(outbox.progress_ms(), None);
    assert_eq!(keys(&outbox.take(1)), ["a"]);
    assert_eq!(outbox.progress_ms(), Some(109));
}

#[test]
fn prune_drops_only_old_entries_of_removed_instances() {
    let mut outbox = outbox();
    for (id, action, at_ms) in [
        ("there", ClientAction::Registered, 110),
        ("gone", ClientAction::Cancelled, 120),
        ("silent", ClientAction::Renewed, 130),
        ("just gone", ClientAction::Cancelled, 140),
    ] {
        outbox.record(&key(id), action, at_ms);
    }
    outbox.prune(140, |candidate| *candidate == key("there"));
    assert_eq!(keys(&outbox.take(BATCH_SIZE)), ["there", "just gone"]);
    assert_eq!(outbox.progress_ms(), Some(139));
}

/// An operation on the outbox.
#[derive(Debug, Clone)]
enum OutboxOp {
    ClientAction(&'static str, ClientAction),
    /// Sends a batch.
    Send {
        limit: usize,
        succeeds: bool,
    },
}

fn op() -> impl Strategy<Value = OutboxOp> {
    let action = select(vec![
        ClientAction::Registered,
        ClientAction::Renewed,
        ClientAction::StatusSet,
        ClientAction::StatusRemoved,
        ClientAction::Cancelled,
    ]);
    prop_oneof![
        3 => (select(IDS.to_vec()), action).prop_map(|(id, action)| OutboxOp::ClientAction(id, action)),
        2 => (1..4_usize, any::<bool>()).prop_map(|(limit, succeeds)| OutboxOp::Send { limit, succeeds }),
    ]
}

proptest! {
    /// Despite send failures, each instance's actions are delivered in order, and progress never passes an
    /// undelivered change.
    #[test]
    fn actions_are_never_lost_or_reordered(ops in vec(op(), 1..40)) {
        let mut outbox = outbox();
        // The actions that the server has not received, for each instance, with their times.
        let mut undelivered: BTreeMap<&str, Vec<(ClientAction, i64)>> = BTreeMap::new();
        for (at, op) in ops.into_iter().enumerate() {
            let at_ms = 101 + at as i64;
            match op {
                OutboxOp::ClientAction(id, action) => {
                    outbox.record(&key(id), action, at_ms);
                    undelivered.entry(id).or_default().push((action, at_ms));
                }
                OutboxOp::Send { limit, succeeds } => {
                    let taken = outbox.take(limit);
                    for entry in &taken {
                        let actions = &undelivered[entry.key.id.as_str()];
                        let pending = actions.iter().fold(PendingActions::default(), |pending, (action, _)| pending.merge(PendingActions::of(*action)));
                        prop_assert_eq!(entry.pending, pending);
                    }
                    if succeeds {
                        taken.iter().for_each(|entry| drop(undelivered.remove(entry.key.id.as_str())));
                    } else {
                        outbox.requeue(taken);
                    }
                }
            }
            prop_assert_eq!(outbox.len(), undelivered.len());
            let is_change = |(action, _): &&(ClientAction, i64)| *action != ClientAction::Renewed;
            let oldest = undelivered.values().filter_map(|actions| actions.iter().find(is_change)).map(|(_, at_ms)| *at_ms).min();
            let progress_ms = outbox.progress_ms().unwrap();
            if let Some(oldest) = oldest {
                prop_assert!(progress_ms < oldest, "progress {} passed the undelivered change at {}", progress_ms, oldest);
            }
        }
    }
}

#[test]
fn postponed_change_holds_back_progress_but_not_other_changes() {
    let mut outbox = outbox();
    outbox.record(&key("late"), ClientAction::Cancelled, 101);
    outbox.record(&key("next"), ClientAction::Registered, 105);
    let late = outbox.take(1);
    outbox.postpone(late);
    outbox.retry_postponed();
    assert_eq!(keys(&outbox.take(BATCH_SIZE)), ["next"]);
    assert!(!outbox.has_sendable_entries());
    assert_eq!(outbox.progress_ms(), Some(100));
    outbox.retry_postponed();
    assert_eq!(keys(&outbox.take(BATCH_SIZE)), ["late"]);
}

#[test]
fn rejection_drops_every_change_except_a_status_change() {
    use ClientAction::{Cancelled, Registered, Renewed, StatusRemoved, StatusSet};
    for (actions, is_dropped) in [
        (&[StatusSet][..], false),
        (&[StatusRemoved, Renewed], false),
        (&[Renewed], true),
        (&[Registered], true),
        (&[Registered, StatusSet], true),
        (&[Cancelled, StatusRemoved], true),
    ] {
        let mut outbox = outbox();
        for action in actions {
            outbox.record(&key("a"), *action, 101);
        }
        assert_eq!(outbox.take(1)[0].pending.is_dropped_on_rejection(), is_dropped, "{actions:?}");
    }
}
