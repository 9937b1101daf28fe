//! Model-based test: compares the registry with the reference model after each random command.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::model::{ModelOutcome, ModelRecord, RegistryModel};
use crate::registry::arbitrary::{TestEntry, entries, search_size};
use crate::registry::{CommandOutcome, InstanceKey, Registration, Registry};
use crate::view::View;

fn record(registration: &Registration) -> ModelRecord {
    let lease = registration.lease;
    ModelRecord {
        document: registration.instance.decode(),
        status: registration.status,
        overridden: registration.overridden,
        reported: registration.reported,
        override_lifetime: registration.override_origin.as_ref().map(|origin| origin.lifetime),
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

fn model_outcome(outcome: CommandOutcome, registry: &Registry) -> ModelOutcome {
    match outcome {
        CommandOutcome::Done => ModelOutcome::Done,
        CommandOutcome::NotFound => ModelOutcome::NotFound,
        CommandOutcome::TooLarge => ModelOutcome::TooLarge,
        CommandOutcome::TooManyOverrides => panic!("too few instances to reach the override limit"),
        CommandOutcome::Expired(count) => ModelOutcome::Expired(count),
        CommandOutcome::Conflict(None) => ModelOutcome::Protected,
        CommandOutcome::Conflict(Some(stored)) => {
            let mut same = registry.registrations().filter(|(_, registration)| **registration == stored);
            ModelOutcome::Conflict(same.next().expect("conflict should carry a stored registration").0)
        }
    }
}

/// Copies the sequences of renewed leases into the model, after checking that they are new and unique.
fn sync_sequences(model: &mut RegistryModel, registry: &Registry, before: u64) {
    for (key, lease) in &mut model.leases {
        let renew_seq = registry.get(key).expect("instance should be registered").lease.renew_seq;
        if model.renewed.contains(key) {
            assert!(
                renew_seq > before && renew_seq <= registry.sequence(),
                "{key} has unexpected sequence {renew_seq}"
            );
            lease.renew_seq = renew_seq;
        }
    }
    let mut sequences = BTreeSet::new();
    let leases = registry.registrations().map(|(_, registration)| registration.lease.renew_seq);
    let delta = registry.delta().entries().map(|(seq, _)| seq);
    for sequence in leases.chain(delta) {
        assert!(sequences.insert(sequence), "sequence {sequence} was issued twice");
    }
}

fn assert_matches_model(registry: &Registry, model: &RegistryModel) {
    let leases: Vec<(InstanceKey, ModelRecord)> =
        registry.registrations().map(|(key, registration)| (key, record(registration))).collect();
    assert_eq!(leases, model.leases.clone().into_iter().collect::<Vec<_>>());
    assert_eq!(registry.instance_count(), model.leases.len());
    assert_eq!(registry.now_ms(), model.now_ms);

    let active = registry.self_preservation().map(|(scope, active)| (scope.clone(), *active));
    assert!(active.eq(model.self_preservation.clone()));
    let overrides = registry.operator_overrides().map(|(key, overrides)| (key.clone(), overrides.status));
    assert!(overrides.eq(model.operator_overrides.clone()));
    assert_eq!(registry.peer_progress(), &model.peer_progress);
    assert_eq!(registry.cluster_id(), model.cluster_id);

    let entries: Vec<_> = registry.delta().entries().collect();
    assert!(entries.is_sorted_by_key(|(seq, _)| *seq));
    let recent: Vec<(i64, InstanceKey, Option<ModelRecord>)> = entries
        .into_iter()
        .map(|(_, entry)| (entry.at_ms, entry.key.clone(), entry.deleted.as_deref().map(record)))
        .collect();
    assert_eq!(recent, model.delta);
}

fn check_against_model(entries: &[TestEntry]) {
    let (mut registry, mut model, mut view) =
        (Registry::default(), RegistryModel::default(), View::default());
    for (index, entry) in (1..).zip(entries) {
        let mut changes = Vec::new();
        registry.advance_time(entry.stamped_ms, &mut changes);
        model.advance(entry.stamped_ms);
        assert_matches_model(&registry, &model);
        for op in &entry.ops {
            let command = op.command(&registry);
            let before = registry.sequence();
            let expected = model.apply(&command);
            let outcome = command.clone().apply(&mut registry, &mut changes);
            sync_sequences(&mut model, &registry, before);
            assert_matches_model(&registry, &model);
            assert_eq!(model_outcome(outcome, &registry), expected, "{command:?}");
        }
        view = view.update(&changes, index);
        assert_eq!(view.statuses().hashcode(), model.hashcode());
        assert_eq!(view.instance_count(), model.leases.len());
        assert_eq!(view.delta_count(), model.delta.len());
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(search_size(200, 2000)))]

    #[test]
    fn random_commands_match_the_model(entries in entries(30)) {
        check_against_model(&entries);
    }
}
