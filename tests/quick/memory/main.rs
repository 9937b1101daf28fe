//! Checks that repeatedly persisting the state does not leak memory.
//!
//! Run with `cargo test --test memory`. This is a separate binary because it counts every allocation in the
//! process.

use std::alloc::System;
use std::sync::Arc;

use rs_registry::storage::{InstanceUpdate, StateStore, StateUpdate};
use rs_registry_core::cluster::StorageFormatRange;
use rs_registry_core::encoding::message::StateHeader;
use rs_registry_core::registry::{
    AppName, DEFAULT_PORT, DEFAULT_SECURE_PORT, DataCenter, Instance, InstanceId, InstanceKey, Lease,
    LeaseOwner, Metadata, Registration, RegistrySnapshot, Status,
};
use rs_registry_testkit::arbitrary::{key_of, plain_registration};
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const INSTANCES: usize = 5000;
/// Rounds needed for caches and buffers to reach their steady-state size.
const WARM_UP_ROUNDS: u64 = 10;
const ROUNDS: u64 = 20;
/// Leaking the replaced pages would exceed this limit tenfold.
const MAX_GROWTH_BYTES: usize = 4 << 20;

#[test]
fn repeated_state_writes_do_not_leak_memory() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let store = StateStore::open(dir.path(), StorageFormatRange::SUPPORTED).expect("a new store");
    let mut baseline = 0;
    for round in 0..WARM_UP_ROUNDS + ROUNDS {
        if round == WARM_UP_ROUNDS {
            baseline = live_bytes();
        }
        let instances = instances(round);
        if store.needs_full_image() {
            store.replace(&StateHeader::default(), &full_snapshot(instances))
        } else {
            store.write(&update(instances))
        }
        .expect("stored");
    }
    let growth = live_bytes().saturating_sub(baseline);
    assert!(growth < MAX_GROWTH_BYTES, "memory grew by {growth} bytes in {ROUNDS} rounds");
}

fn live_bytes() -> usize {
    let stats = ALLOCATOR.stats();
    stats.bytes_allocated.saturating_sub(stats.bytes_deallocated)
}

/// Creates fresh registrations for all instances.
fn instances(round: u64) -> Vec<(InstanceKey, Arc<Registration>)> {
    let app = AppName::parse("memory").expect("a valid application name");
    let instance = |index| {
        let id = InstanceId::parse(&format!("instance-{index}")).expect("a valid instance ID");
        (InstanceKey::new(app.clone(), id), Arc::new(registration(&app, round)))
    };
    (0..INSTANCES).map(instance).collect()
}

fn full_snapshot(registrations: Vec<(InstanceKey, Arc<Registration>)>) -> RegistrySnapshot {
    RegistrySnapshot { registrations, ..RegistrySnapshot::default() }
}

fn update(instances: Vec<(InstanceKey, Arc<Registration>)>) -> StateUpdate {
    let documents =
        instances.into_iter().map(|(key, registration)| InstanceUpdate::Document(key, registration));
    StateUpdate { header: StateHeader::default(), instances: documents.collect(), ..StateUpdate::default() }
}

fn registration(app: &AppName, round: u64) -> Registration {
    let instance = Instance {
        instance_id: None,
        host_name: "host.example.org".into(),
        app: app.clone(),
        ip_addr: "10.1.2.3".into(),
        sid: None,
        status: Status::Up,
        overridden_status: Status::Unknown,
        port: DEFAULT_PORT,
        secure_port: DEFAULT_SECURE_PORT,
        country_id: 1,
        data_center: DataCenter::MyOwn,
        renewal_interval_secs: 30,
        duration_secs: 90,
        metadata: Metadata::from_pairs([("round", round.to_string())]),
        app_group_name: None,
        home_page_url: Some("http://host.example.org:8080/".into()),
        status_page_url: Some("http://host.example.org:8080/actuator/info".into()),
        health_check_url: Some("http://host.example.org:8080/actuator/health".into()),
        secure_health_check_url: None,
        vip_address: Some("memory".into()),
        secure_vip_address: Some("memory".into()),
        asg_name: None,
    };
    let lease = Lease {
        duration_ms: 90_000,
        registered_ms: 0,
        renewed_ms: 0,
        evicted_ms: 0,
        service_up_ms: 0,
        renew_seq: round,
        heartbeat: None,
        has_returned: false,
        had_renewed: false,
        mark: None,
        is_direct: false,
        owner: LeaseOwner::Client,
    };
    Registration { instance: instance.into(), lease, ..plain_registration(&key_of("MEMORY", "template")) }
}
