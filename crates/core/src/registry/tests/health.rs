//! The replicated alert state: its counts, its bounds, and its migration from format 6.

use std::collections::BTreeMap;

use proptest::prelude::*;

use crate::cluster::{ClusterId, StorageFormat};
use crate::command::Command;
use crate::encoding::EncodedCommands;
use crate::registry::alert_record::MAX_ALERT_RECEIVERS;
use crate::registry::arbitrary::{START_MS, entries, key_of, plain_instance, search_size};
use crate::registry::health_state::MAX_IDLE_HISTORIES;
use crate::registry::*;

const HOUR_MS: i64 = 3_600_000;

fn registry(format: StorageFormat) -> Registry {
    let mut registry = Registry::default();
    registry.advance_time(START_MS, &mut Vec::new());
    registry.raise_format(format);
    registry
}

/// Applies a command after an encode/decode round trip, as the log does.
fn apply(registry: &mut Registry, command: &Command) -> CommandOutcome {
    let (_, mut decoded) =
        EncodedCommands::single(command).into_batch(1, registry.format()).decode().unwrap();
    assert_eq!(decoded, std::slice::from_ref(command));
    decoded.remove(0).apply(registry, &mut Vec::new())
}

fn register(registry: &mut Registry, key: &InstanceKey, status: Status, metadata: &[(&str, &str)]) {
    let instance =
        Instance { status, metadata: Metadata::from_pairs(metadata.iter().copied()), ..plain_instance(key) };
    registry.register(key.clone(), instance.into(), None, Origin::Client, &mut Vec::new());
}

fn expire(registry: &mut Registry, key: &InstanceKey) {
    let renew_seq = registry.get(key).unwrap().lease.renew_seq;
    registry.expire(&[(key.clone(), renew_seq)], &mut Vec::new());
}

fn update(key: &str, update: AlertUpdate) -> Command {
    Command::UpdateAlert { key: key.into(), update }
}

fn notification(severity: Severity) -> Box<Notification> {
    let (summary, description, next_step) = ("a".to_owned(), "b".to_owned(), "c".to_owned());
    let labels = BTreeMap::from([("zone".to_owned(), "z".to_owned())]);
    Box::new(Notification {
        kind: "outage".to_owned(),
        severity,
        labels,
        since_ms: 7,
        summary,
        description,
        next_step,
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(search_size(64, 256)))]

    #[test]
    fn reading_the_state_hash_does_not_affect_it(entries in entries(30)) {
        let mut observed = registry(StorageFormat::HEARTBEATS);
        let mut unobserved = observed.clone();
        for entry in &entries {
            drop(entry.apply(&mut observed));
            drop(entry.apply(&mut unobserved));
            prop_assert_eq!(observed.snapshot().verify_hash(), Ok(()));
        }
        prop_assert_eq!(observed.state_hash(), unobserved.state_hash());
    }

    /// The generated entries may raise the format at any point, so this also covers the migration.
    #[test]
    fn histories_count_the_registered_instances(entries in entries(30), starts_in_format_7: bool) {
        let mut registry = registry(if starts_in_format_7 { StorageFormat::ALERTS } else { StorageFormat::LEGACY_ALERTS });
        entries.iter().for_each(|entry| drop(entry.apply(&mut registry)));
        registry.raise_format(StorageFormat::ALERTS);
        let mut expected: BTreeMap<AppName, (u32, u32)> = BTreeMap::new();
        for (key, registration) in registry.registrations() {
            let counts = expected.entry(key.app).or_default();
            *counts = (counts.0 + 1, counts.1 + u32::from(registration.status == Status::Up));
        }
        let health = registry.health();
        let histories = || health.applications.iter();
        let counted = histories().filter(|(_, it)| it.registered > 0).map(|(app, it)| (app.clone(), (it.registered, it.up)));
        prop_assert_eq!(counted.collect::<BTreeMap<_, _>>(), expected);
        prop_assert!(histories().all(|(_, it)| it.down_since_ms.is_some() == (it.up == 0)));
        prop_assert_eq!(registry.snapshot().verify_hash(), Ok(()));
    }
}

#[test]
fn history_expires_unless_min_instances_is_set() {
    let mut registry = registry(StorageFormat::ALERTS);
    for (app, status, metadata) in [
        ("NEVER-UP", Status::Starting, &[][..]),
        ("CRASHED", Status::Up, &[]),
        ("JOB", Status::Up, &[(MIN_INSTANCES_KEY, "0")]),
        ("REQUIRED", Status::Up, &[(MIN_INSTANCES_KEY, "2")]),
    ] {
        register(&mut registry, &key_of(app, "a"), status, metadata);
        expire(&mut registry, &key_of(app, "a"));
    }
    for (age_ms, expected) in [
        (0, &["CRASHED", "NEVER-UP", "REQUIRED"][..]),
        (HOUR_MS / 4, &["CRASHED", "REQUIRED"]),
        (25 * HOUR_MS, &["REQUIRED"]),
    ] {
        registry.advance_time(START_MS + age_ms, &mut Vec::new());
        assert_eq!(registry.health().applications.keys().map(AppName::as_str).collect::<Vec<_>>(), expected);
    }
    apply(&mut registry, &Command::ClearApplication { app: key_of("REQUIRED", "a").app });
    assert_eq!(registry.health(), HealthState::default());
}

#[test]
fn finished_jobs_are_evicted_before_an_outage() {
    let mut registry = registry(StorageFormat::ALERTS);
    let crashed = key_of("CRASHED", "a");
    register(&mut registry, &crashed, Status::Up, &[]);
    expire(&mut registry, &crashed);
    for number in 0..=MAX_IDLE_HISTORIES {
        let key = key_of(&format!("CI-{number}"), "a");
        register(&mut registry, &key, Status::Up, &[]);
        registry.cancel(&key, Origin::Client, &mut Vec::new());
    }
    let applications = registry.health().applications;
    assert!(applications.len() <= MAX_IDLE_HISTORIES && applications.contains_key(&crashed.app));
}

/// The property tests create too few applications to reach an eviction.
#[test]
fn evicted_histories_are_removed_from_the_state_hash() {
    // A history's hash is cached separately until the next second of log time.
    for elapsed_ms in [0, 1000] {
        let mut registry = registry(StorageFormat::HEARTBEATS);
        let add_idle_history = |registry: &mut Registry, number: usize| {
            let key = key_of(&format!("CI-{number}"), "a");
            register(registry, &key, Status::Up, &[]);
            registry.cancel(&key, Origin::Client, &mut Vec::new());
        };
        for number in 0..MAX_IDLE_HISTORIES {
            add_idle_history(&mut registry, number);
        }
        assert_eq!(registry.health().applications.len(), MAX_IDLE_HISTORIES);
        // Reading the hash fills the cache.
        assert_eq!(registry.snapshot().verify_hash(), Ok(()));

        registry.advance_time(START_MS + elapsed_ms, &mut Vec::new());
        add_idle_history(&mut registry, MAX_IDLE_HISTORIES);
        assert!(registry.health().applications.len() < MAX_IDLE_HISTORIES);
        assert_eq!(registry.snapshot().verify_hash(), Ok(()), "eviction after {elapsed_ms} ms");
    }
}

#[test]
fn full_store_evicts_only_for_a_higher_priority_alert() {
    let mut registry = registry(StorageFormat::ALERTS);
    let mut fire = |key: &str, severity| {
        registry.update_alert(key, AlertUpdate::Fire(notification(severity)), &mut Vec::new())
    };
    (0..MAX_ALERT_RECORDS)
        .for_each(|number| assert_eq!(fire(&number.to_string(), Severity::Warning), CommandOutcome::Done));
    assert_eq!(fire("equal", Severity::Warning), CommandOutcome::TooLarge);
    assert_eq!(fire("worse", Severity::Critical), CommandOutcome::Done);
    assert_eq!(registry.health().alerts.len(), MAX_ALERT_RECORDS);
}

#[test]
fn ending_an_alert_clears_the_acknowledgment_but_keeps_the_silence() {
    let mut registry = registry(StorageFormat::ALERTS);
    for change in [
        AlertUpdate::Fire(notification(Severity::Critical)),
        AlertUpdate::Downgrade(notification(Severity::Warning)),
        AlertUpdate::Acknowledge { who: Some("Ann".to_owned()) },
        AlertUpdate::Silence { duration_ms: 1000, application: Some("A".to_owned()), max_severity: None },
        AlertUpdate::ExpireSilence,
    ] {
        apply(&mut registry, &update("key", change));
    }
    let stored = registry.health().records().next().unwrap();
    assert_eq!(
        HealthRecord::try_from(crate::encoding::message::HealthRecord::from(&stored)).unwrap(),
        stored
    );
    apply(&mut registry, &update("key", AlertUpdate::End { resolution: None }));
    let record = registry.health().alerts["key"].clone();
    assert!(record.notification.is_none() && record.acknowledgment.is_none() && !record.silences.is_empty());
    apply(&mut registry, &update("key", AlertUpdate::Unsilence { id: None }));
    assert!(registry.health().alerts.is_empty());
}

#[test]
fn severity_limit_and_escalation_rule_apply_from_format_8() {
    for (format, applies) in [(StorageFormat::ALERTS, false), (StorageFormat::ALERT_DELIVERIES, true)] {
        let (mut registry, max_severity) = (registry(format), Some(Severity::Warning));
        for change in [
            AlertUpdate::Fire(notification(Severity::Warning)),
            AlertUpdate::Acknowledge { who: Some("Ann".to_owned()) },
            AlertUpdate::Silence { duration_ms: 1000, application: None, max_severity },
            AlertUpdate::Fire(notification(Severity::Warning)),
        ] {
            apply(&mut registry, &update("key", change));
        }
        assert!(registry.health().alerts["key"].acknowledgment.is_some());
        apply(&mut registry, &update("key", AlertUpdate::Fire(notification(Severity::Critical))));
        let record = registry.health().alerts["key"].clone();
        assert_eq!(record.acknowledgment.is_none(), applies);
        assert_eq!(record.silences[0].max_severity, if applies { max_severity } else { None });
    }
}

#[test]
fn deliveries_are_bounded_and_stored_with_the_ending() {
    let mut registry = registry(StorageFormat::ALERT_DELIVERIES);
    apply(&mut registry, &update("key", AlertUpdate::Fire(notification(Severity::Critical))));
    apply(&mut registry, &update("key", AlertUpdate::Downgrade(notification(Severity::Warning))));
    let delivery = registry.health().alerts["key"].delivery(true);
    for number in 0..=MAX_ALERT_RECEIVERS {
        apply(
            &mut registry,
            &update("key", AlertUpdate::SetDelivery { receiver: number.to_string(), delivery }),
        );
    }
    apply(&mut registry, &update("key", AlertUpdate::End { resolution: Some("recovered".to_owned()) }));
    let record = registry.health().alerts["key"].clone();
    assert_eq!(record.deliveries.len(), MAX_ALERT_RECEIVERS);
    assert_eq!(record.ending.as_ref().unwrap().notification.summary, "recovered");
    let stored = registry.health().records().next().unwrap();
    assert_eq!(
        HealthRecord::try_from(crate::encoding::message::HealthRecord::from(&stored)).unwrap(),
        stored
    );
}

#[test]
fn lost_instances_and_acknowledgments_survive_an_upgrade_and_a_restore() {
    let mut registry = registry(StorageFormat::LEGACY_ALERTS);
    let (lost, live) = (key_of("VAULT", "a"), key_of("ORDERS", "a"));
    [&lost, &live].iter().for_each(|key| register(&mut registry, key, Status::Up, &[]));
    expire(&mut registry, &lost);
    apply(
        &mut registry,
        &Command::AcknowledgeLegacyAlert { key: "application VAULT".into(), user: Some("Ann".into()) },
    );
    let restored = registry.snapshot().reassign_cluster(ClusterId::new(1), StorageFormat::ALERTS).unwrap();
    registry.raise_format(StorageFormat::ALERTS);
    for snapshot in [registry.snapshot(), restored] {
        assert_eq!(
            (snapshot.verify_hash(), snapshot.churn_by_app.len(), snapshot.legacy_alerts.len()),
            (Ok(()), 0, 0)
        );
        let HealthState { applications, alerts } = snapshot.health;
        assert_eq!(alerts["application VAULT"].acknowledgment.as_ref().unwrap().who, "Ann");
        assert!(applications[&lost.app].is_urgent(START_MS) && applications[&live.app].up == 1);
    }
}

#[test]
fn timed_override_expires_unless_replaced() {
    let (mut registry, key) = (registry(StorageFormat::ALERTS), key_of("A", "a"));
    register(&mut registry, &key, Status::Up, &[]);
    let timed =
        Command::SetTimedOverride { key: key.clone(), status: Status::OutOfService, duration_ms: 1000 };
    let status_after_expiry = |registry: &mut Registry, now_ms| {
        registry.advance_time(START_MS + now_ms, &mut Vec::new());
        apply(registry, &Command::ExpireOverride { key: key.clone() });
        registry.get(&key).unwrap().status
    };
    apply(&mut registry, &timed);
    assert_eq!(status_after_expiry(&mut registry, 999), Status::OutOfService);
    assert_eq!(status_after_expiry(&mut registry, 1000), Status::Up);
    apply(&mut registry, &timed);
    registry.set_status(&key, Status::OutOfService, None, true, Origin::Client, &mut Vec::new());
    assert_eq!(status_after_expiry(&mut registry, 5000), Status::OutOfService);
}

#[test]
fn one_user_cannot_exhaust_the_override_limit() {
    let mut registry = registry(StorageFormat::ALERTS);
    let mut take_out = |who: &str, number: usize| {
        let key = key_of(&format!("{who}-{number}"), "a");
        register(&mut registry, &key, Status::Up, &[]);
        registry.set_author(Author { user: who.into(), reason: "".into() });
        registry.set_status(&key, Status::OutOfService, None, true, Origin::Client, &mut Vec::new())
    };
    (0..MAX_SHARED_OVERRIDES).for_each(|number| assert_eq!(take_out("greedy", number), CommandOutcome::Done));
    assert_eq!(take_out("greedy", MAX_SHARED_OVERRIDES), CommandOutcome::TooManyOverrides);
    assert_eq!(take_out("other", 0), CommandOutcome::Done);
}
