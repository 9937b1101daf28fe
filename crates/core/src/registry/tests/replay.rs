//! Determinism: the same commands produce a byte-identical registry, wherever the replay starts.

use std::sync::Arc;

use proptest::prelude::*;
use prost::Message;

use crate::encoding::{
    decode_churn, decode_delta_entry, decode_legacy_alert, decode_operator_override, decode_registration,
    decode_self_preservation, encode_churn, encode_delta_entry, encode_legacy_alert,
    encode_operator_override, encode_registration, encode_self_preservation, message,
};
use crate::eureka::arbitrary::registration;
use crate::registry::arbitrary::{TestEntry, entries, key_of, search_size};
use crate::registry::{
    CommandOutcome, HealthState, Instance, Registration, Registry, RegistryLoadError, RegistrySnapshot,
};

/// A snapshot's records in encoded form.
struct EncodedRecords {
    registrations: Vec<message::Registration>,
    delta: Vec<message::DeltaEntry>,
    overrides: Vec<message::OperatorOverride>,
    churn_records: Vec<message::InstanceChurn>,
    alerts: Vec<message::LegacyAlert>,
}

fn records(snapshot: &RegistrySnapshot) -> EncodedRecords {
    let registrations = snapshot.registrations.iter().map(|(key, stored)| encode_registration(key, stored));
    let delta = snapshot.delta.iter().map(|(seq, entry)| encode_delta_entry(*seq, entry));
    let overrides = snapshot
        .operator_overrides
        .iter()
        .map(|(key, overrides)| encode_operator_override(key, Some(overrides)));
    let alerts = snapshot.legacy_alerts.iter().map(|(key, alert)| encode_legacy_alert((key, alert)));
    EncodedRecords {
        registrations: registrations.collect(),
        delta: delta.collect(),
        overrides: overrides.collect(),
        churn_records: snapshot.churn_by_app.iter().map(|(app, churn)| encode_churn(app, churn)).collect(),
        alerts: alerts.collect(),
    }
}

fn self_preservation(snapshot: &RegistrySnapshot) -> Vec<message::SelfPreservation> {
    let active = snapshot.self_preservation.iter().map(|(scope, active)| (scope, active));
    active.map(encode_self_preservation).collect()
}

fn bytes(registry: &Registry) -> Vec<u8> {
    let snapshot = registry.snapshot();
    let mut bytes = Vec::new();
    for number in [snapshot.now_ms as u64, snapshot.sequence, snapshot.state_hash] {
        bytes.extend(number.to_be_bytes());
    }
    let EncodedRecords { registrations, delta, overrides, churn_records, alerts } = records(&snapshot);
    bytes.extend(churn_records.iter().flat_map(Message::encode_length_delimited_to_vec));
    bytes.extend(alerts.iter().flat_map(Message::encode_length_delimited_to_vec));
    bytes.extend(overrides.iter().flat_map(Message::encode_length_delimited_to_vec));
    bytes.extend(registrations.iter().flat_map(Message::encode_length_delimited_to_vec));
    bytes.extend(delta.iter().flat_map(Message::encode_length_delimited_to_vec));
    bytes.extend(self_preservation(&snapshot).iter().flat_map(Message::encode_length_delimited_to_vec));
    bytes
}

/// Round-trips the registry through its encoded records.
fn reloaded(registry: &Registry) -> Registry {
    let snapshot = registry.snapshot();
    let EncodedRecords { registrations, delta, overrides, churn_records, alerts } = records(&snapshot);
    let registration = |record| {
        let (key, registration) = decode_registration(record).unwrap();
        (key, registration.into())
    };
    let decode_override = |record| {
        let (key, overrides) = decode_operator_override(record).unwrap();
        (key, overrides.unwrap())
    };
    let mut health = HealthState::default();
    snapshot
        .health
        .records()
        .for_each(|record| health.put(message::HealthRecord::from(&record).try_into().unwrap()));
    let decoded = RegistrySnapshot {
        health,
        registrations: registrations.into_iter().map(registration).collect(),
        delta: delta.into_iter().map(|record| decode_delta_entry(record).unwrap()).collect(),
        operator_overrides: overrides.into_iter().map(decode_override).collect(),
        churn_by_app: churn_records.into_iter().map(|record| decode_churn(record).unwrap()).collect(),
        legacy_alerts: alerts.iter().map(decode_legacy_alert).collect(),
        self_preservation: decode_self_preservation(&self_preservation(&snapshot)).unwrap(),
        ..snapshot.clone()
    };
    assert_eq!(decoded, snapshot);
    Registry::from_snapshot(decoded).unwrap()
}

fn apply_entries(registry: &mut Registry, entries: &[TestEntry]) -> Vec<CommandOutcome> {
    entries.iter().flat_map(|entry| entry.apply(registry).0).collect()
}

fn assert_same(one: &Registry, other: &Registry) {
    assert_eq!(one.snapshot(), other.snapshot());
    assert_eq!(bytes(one), bytes(other));
    assert_eq!(one.state_hash(), other.state_hash());
}

/// Returns copies of `one`, each with a single field taken from `other`.
fn single_field_variants(one: &Registration, other: &Registration) -> Vec<Registration> {
    macro_rules! with {
        ($($($field:ident).+),+) => {
            vec![$({
                let mut mixed = one.clone();
                mixed.$($field).+ = other.$($field).+;
                mixed
            }),+]
        };
    }
    macro_rules! with_document {
        ($($field:ident),+) => {
            vec![$({
                let mut mixed = one.clone();
                let document = Instance { $field: other.instance.decode().$field, ..one.instance.decode() };
                mixed.instance = document.into();
                mixed
            }),+]
        };
    }
    let mut lease = with!(
        status,
        overridden,
        reported,
        drained,
        last_dirty_ms,
        client_dirty_ms,
        lost_address,
        last_updated_ms,
        action,
        lease.duration_ms,
        lease.registered_ms,
        lease.renewed_ms,
        lease.evicted_ms,
        lease.service_up_ms,
        lease.renew_seq
    );
    let document = with_document!(
        instance_id,
        host_name,
        app,
        ip_addr,
        sid,
        status,
        overridden_status,
        port,
        secure_port,
        country_id,
        data_center,
        renewal_interval_secs,
        duration_secs,
        metadata,
        app_group_name,
        home_page_url,
        status_page_url,
        health_check_url,
        secure_health_check_url,
        vip_address,
        secure_vip_address,
        asg_name
    );
    lease.extend(document);
    lease.push(Registration { override_origin: other.override_origin.clone(), ..one.clone() });
    lease
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(search_size(64, 256)))]

    #[test]
    fn replay_is_deterministic(entries in entries(30)) {
        let (mut one, mut other) = (Registry::default(), Registry::default());
        prop_assert_eq!(apply_entries(&mut one, &entries), apply_entries(&mut other, &entries));
        assert_same(&one, &other);
    }

    /// The incrementally maintained hash must equal the one recomputed on load.
    #[test]
    fn incremental_hash_matches_a_reload_after_every_entry(entries in entries(30)) {
        let mut registry = Registry::default();
        for entry in &entries {
            entry.apply(&mut registry);
            assert_same(&reloaded(&registry), &registry);
        }
    }

    #[test]
    fn snapshot_plus_log_suffix_equals_full_replay(entries in entries(30), at in any::<prop::sample::Index>()) {
        let at = at.index(entries.len());
        let mut complete = Registry::default();
        let outcomes = apply_entries(&mut complete, &entries);

        let mut first = Registry::default();
        let mut in_parts = apply_entries(&mut first, &entries[..at]);
        let mut second = reloaded(&first);
        in_parts.extend(apply_entries(&mut second, &entries[at..]));
        prop_assert_eq!(in_parts, outcomes);
        assert_same(&second, &complete);
    }

    #[test]
    fn decoded_log_entries_replay_identically(entries in entries(30)) {
        let (mut written, mut replayed) = (Registry::default(), Registry::default());
        for entry in &entries {
            let batch = entry.encode(&written);
            let (stamped_ms, commands) = batch.decode().unwrap();
            for registry in [&mut written, &mut replayed] {
                let mut changes = Vec::new();
                registry.advance_time(stamped_ms, &mut changes);
                for command in commands.clone() {
                    command.apply(registry, &mut changes);
                }
            }
        }
        assert_same(&written, &replayed);
    }

    #[test]
    fn state_hash_covers_every_registration_field(one in registration(), other in registration()) {
        let key = key_of("APP", "a");
        let snapshot = |stored: &Registration| RegistrySnapshot {
            registrations: vec![(key.clone(), Arc::new(stored.clone()))],
            ..RegistrySnapshot::default()
        };
        let RegistryLoadError::HashMismatch { found, .. } = Registry::from_snapshot(snapshot(&one)).unwrap_err() else {
            panic!("expected a hash mismatch")
        };
        let complete = |stored: &Registration| RegistrySnapshot { state_hash: found, ..snapshot(stored) };
        prop_assert!(Registry::from_snapshot(complete(&one)).is_ok());
        for mixed in single_field_variants(&one, &other) {
            let loads = Registry::from_snapshot(complete(&mixed)).is_ok();
            prop_assert_eq!(loads, mixed == one, "{:?}", mixed);
        }
    }

    /// Loading must detect any missing, duplicated or stale record.
    #[test]
    fn inconsistent_snapshot_is_detected(
        entries in entries(30),
        at in any::<prop::sample::Index>(),
        lost in any::<prop::sample::Index>(),
    ) {
        let mut registry = Registry::default();
        let at = at.index(entries.len());
        apply_entries(&mut registry, &entries[..at]);
        let earlier = registry.snapshot();
        apply_entries(&mut registry, &entries[at..]);
        let complete = registry.snapshot();

        if !complete.registrations.is_empty() {
            let mut without = complete.clone();
            without.registrations.remove(lost.index(complete.registrations.len()));
            prop_assert!(Registry::from_snapshot(without).is_err());
        }
        if !complete.delta.is_empty() {
            let mut without = complete.clone();
            without.delta.remove(lost.index(complete.delta.len()));
            let mismatch = matches!(Registry::from_snapshot(without), Err(RegistryLoadError::HashMismatch { .. }));
            prop_assert!(mismatch);
        }
        for (position, (key, stale)) in earlier.registrations.iter().enumerate() {
            let Some((_, current)) = complete.registrations.iter().find(|(other, _)| other == key) else {
                continue;
            };
            if stale != current {
                let mut mixed = complete.clone();
                let current_position = mixed.registrations.iter().position(|(other, _)| other == key).unwrap();
                mixed.registrations[current_position].1 = stale.clone();
                prop_assert!(Registry::from_snapshot(mixed).is_err(), "stale record {}", position);
            }
        }
        if earlier.delta != complete.delta {
            let mixed = RegistrySnapshot { delta: earlier.delta, ..complete.clone() };
            prop_assert!(Registry::from_snapshot(mixed).is_err());
        }
        if earlier.operator_overrides != complete.operator_overrides {
            let mixed = RegistrySnapshot { operator_overrides: earlier.operator_overrides, ..complete.clone() };
            prop_assert!(Registry::from_snapshot(mixed).is_err());
        }
        if earlier.self_preservation != complete.self_preservation {
            let self_preservation = earlier.self_preservation;
            let mixed = RegistrySnapshot { self_preservation, ..complete.clone() };
            prop_assert!(Registry::from_snapshot(mixed).is_err());
        }
        if earlier.now_ms != complete.now_ms {
            let mixed = RegistrySnapshot { now_ms: earlier.now_ms, ..complete };
            prop_assert!(Registry::from_snapshot(mixed).is_err());
        }
    }
}
