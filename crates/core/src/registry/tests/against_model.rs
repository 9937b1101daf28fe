//! Model-based test: compares the registry with the reference model after each random command.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::model::{Answer, Model, Record};
use crate::registry::arbitrary::{Entry, entries};
use crate::registry::{Key, Outcome, Registration, Registry};
use crate::view::View;

fn record(registration: &Registration) -> Record {
    let lease = registration.lease;
    Record {
        document: registration.instance.decode(),
        status: registration.status,
        overridden: registration.overridden,
        reported: registration.reported,
        override_end: registration.override_origin.as_ref().map(|origin| origin.ends_with),
        drained: registration.drained,
        last_dirty_ms: registration.last_dirty_ms,
        client_dirty_ms: registration.client_dirty_ms,
        lost_address: registration.lost_address,
        last_updated_ms: registration.last_updated_ms,
        action: registration.action,
        duration_ms: lease.duration_ms,
        registered_ms: lease.registered_ms,
        renewed_ms: lease.renewed_ms,
        evicted_ms: lease.evicted_ms,
        service_up_ms: lease.service_up_ms,
        renew_seq: lease.renew_seq,
        owner: lease.owner,
    }
}

fn answer(outcome: Outcome, registry: &Registry) -> Answer {
    match outcome {
        Outcome::Done => Answer::Done,
        Outcome::NotFound => Answer::NotFound,
        Outcome::TooLarge => Answer::TooLarge,
        Outcome::TooManyOverrides => panic!("too few instances to reach the override limit"),
        Outcome::Expired(count) => Answer::Expired(count),
        Outcome::Conflict(None) => Answer::KeptByOthers,
        Outcome::Conflict(Some(stored)) => {
            let mut same = registry.registrations().filter(|(_, registration)| **registration == stored);
            Answer::Conflict(same.next().expect("conflict should carry a stored registration").0)
        }
    }
}

/// Copies the sequences of renewed leases into the model, after checking that they are new and unique.
fn take_sequences(model: &mut Model, registry: &Registry, before: u64) {
    for (key, lease) in &mut model.leases {
        let found = registry.get(key).expect("instance should be registered").lease.renew_seq;
        if model.renewed.contains(key) {
            assert!(found > before && found <= registry.sequence(), "{key} has unexpected sequence {found}");
            lease.renew_seq = found;
        }
    }
    let mut sequences = BTreeSet::new();
    let leases = registry.registrations().map(|(_, registration)| registration.lease.renew_seq);
    let delta = registry.delta().entries().map(|(seq, _)| seq);
    for sequence in leases.chain(delta) {
        assert!(sequences.insert(sequence), "sequence {sequence} was issued twice");
    }
}

fn compare(registry: &Registry, model: &Model) {
    let leases: Vec<(Key, Record)> =
        registry.registrations().map(|(key, registration)| (key, record(registration))).collect();
    assert_eq!(leases, model.leases.clone().into_iter().collect::<Vec<_>>());
    assert_eq!(registry.instance_count(), model.leases.len());
    assert_eq!(registry.now_ms(), model.now_ms);

    let in_force = registry.self_preservation().map(|(scope, in_force)| (scope.clone(), *in_force));
    assert!(in_force.eq(model.self_preservation.clone()));
    let kept = registry.kept_overrides().map(|(key, kept)| (key.clone(), kept.status));
    assert!(kept.eq(model.kept_overrides.clone()));
    assert_eq!(registry.peer_progress(), &model.peer_progress);
    assert_eq!(registry.cluster_id(), model.cluster_id);

    let entries: Vec<_> = registry.delta().entries().collect();
    assert!(entries.is_sorted_by_key(|(seq, _)| *seq));
    let recent: Vec<(i64, Key, Option<Record>)> = entries
        .into_iter()
        .map(|(_, entry)| (entry.at_ms, entry.key.clone(), entry.deleted.as_deref().map(record)))
        .collect();
    assert_eq!(recent, model.recent);
}

fn play(entries: &[Entry]) {
    let (mut registry, mut model, mut view) = (Registry::default(), Model::default(), View::default());
    for (index, entry) in (1..).zip(entries) {
        let mut changes = Vec::new();
        registry.advance(entry.stamped_ms, &mut changes);
        model.advance(entry.stamped_ms);
        compare(&registry, &model);
        for act in &entry.acts {
            let command = act.command(&registry);
            let before = registry.sequence();
            let expected = model.apply(&command);
            let outcome = command.clone().apply(&mut registry, &mut changes);
            take_sequences(&mut model, &registry, before);
            compare(&registry, &model);
            assert_eq!(answer(outcome, &registry), expected, "{command:?}");
        }
        view = view.update(&changes, index);
        assert_eq!(view.statuses().hashcode(), model.hashcode());
        assert_eq!(view.instance_count(), model.leases.len());
        assert_eq!(view.delta_count(), model.recent.len());
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn any_commands_do_what_eurekas_rules_say(entries in entries(30)) {
        play(&entries);
    }
}
