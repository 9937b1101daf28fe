use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use rs_registry_core::registry::arbitrary::{IDS, key_of};

use super::*;

const FULL: usize = 10;

fn key(id: &str) -> Key {
    key_of("APP", id)
}

fn outbox() -> Outbox {
    Outbox::up_to_date_at(100)
}

fn keys(entries: &[Entry]) -> Vec<&str> {
    entries.iter().map(|entry| entry.key.id.as_str()).collect()
}

#[test]
fn neither_changes_nor_renewals_block_the_others() {
    let mut outbox = outbox();
    for number in 0..3 * FULL {
        outbox.note(&key(&format!("c{number}")), ClientAction::Registered, 101);
        outbox.note(&key(&format!("r{number}")), ClientAction::Renewed, 101);
    }
    let taken = outbox.take(FULL);
    let changes = taken.iter().filter(|entry| entry.pending.is_change()).count();
    assert_eq!((changes, taken.len()), (FULL / 2, FULL));
    assert!(taken[0].pending.is_change(), "changes come first");
    assert_eq!(outbox.len(), 5 * FULL);
}

#[test]
fn progress_ends_before_the_first_pending_change() {
    let mut outbox = outbox();
    assert_eq!(outbox.progress_ms(), Some(99));
    outbox.note(&key("a"), ClientAction::Registered, 110);
    outbox.note(&key("b"), ClientAction::Cancelled, 120);
    outbox.note(&key("a"), ClientAction::StatusSet, 130);
    // Renewals do not affect progress.
    outbox.note(&key("c"), ClientAction::Renewed, 140);
    assert_eq!(outbox.progress_ms(), Some(109));
    let first = outbox.take(1);
    outbox.put_back(first);
    assert_eq!(outbox.progress_ms(), Some(109), "the batch was not delivered");
    outbox.take(1);
    assert_eq!(outbox.progress_ms(), Some(119));
    outbox.take(FULL);
    assert_eq!((outbox.progress_ms(), outbox.len()), (Some(129), 0));
}

#[test]
fn a_new_server_has_no_progress_before_it_has_received_every_instance() {
    let mut outbox = outbox();
    outbox.introduce(&key("a"));
    outbox.note(&key("b"), ClientAction::Registered, 110);
    assert_eq!(outbox.progress_ms(), None);
    assert_eq!(keys(&outbox.take(1)), ["a"]);
    assert_eq!(outbox.progress_ms(), Some(109));
}

#[test]
fn only_instances_that_are_gone_for_long_are_forgotten() {
    let mut outbox = outbox();
    for (id, action, at_ms) in [
        ("there", ClientAction::Registered, 110),
        ("gone", ClientAction::Cancelled, 120),
        ("silent", ClientAction::Renewed, 130),
        ("just gone", ClientAction::Cancelled, 140),
    ] {
        outbox.note(&key(id), action, at_ms);
    }
    outbox.forget(140, |there| *there == key("there"));
    assert_eq!(keys(&outbox.take(FULL)), ["there", "just gone"]);
    assert_eq!(outbox.progress_ms(), Some(139));
}

/// An operation on the outbox.
#[derive(Debug, Clone)]
enum Act {
    ClientAction(&'static str, ClientAction),
    /// Sends a batch.
    Send {
        most: usize,
        arrives: bool,
    },
}

fn act() -> impl Strategy<Value = Act> {
    let action = select(vec![
        ClientAction::Registered,
        ClientAction::Renewed,
        ClientAction::StatusSet,
        ClientAction::StatusRemoved,
        ClientAction::Cancelled,
    ]);
    prop_oneof![
        3 => (select(IDS.to_vec()), action).prop_map(|(id, action)| Act::ClientAction(id, action)),
        2 => (1..4_usize, any::<bool>()).prop_map(|(most, arrives)| Act::Send { most, arrives }),
    ]
}

proptest! {
    /// Despite send failures, each instance's actions are delivered in order, and progress never passes an
    /// undelivered change.
    #[test]
    fn nothing_is_forgotten_and_nothing_overtakes(acts in vec(act(), 1..40)) {
        let mut outbox = outbox();
        // The actions that the server has not received, for each instance, with their times.
        let mut undelivered: BTreeMap<&str, Vec<(ClientAction, i64)>> = BTreeMap::new();
        for (at, act) in acts.into_iter().enumerate() {
            let at_ms = 101 + at as i64;
            match act {
                Act::ClientAction(id, action) => {
                    outbox.note(&key(id), action, at_ms);
                    undelivered.entry(id).or_default().push((action, at_ms));
                }
                Act::Send { most, arrives } => {
                    let taken = outbox.take(most);
                    for entry in &taken {
                        let actions = &undelivered[entry.key.id.as_str()];
                        let pending = actions.iter().fold(Pending::default(), |pending, (action, _)| pending.and(Pending::of(*action)));
                        prop_assert_eq!(entry.pending, pending);
                    }
                    if arrives {
                        taken.iter().for_each(|entry| drop(undelivered.remove(entry.key.id.as_str())));
                    } else {
                        outbox.put_back(taken);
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
