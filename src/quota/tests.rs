use rs_registry_core::registry::{Change, DELTA_RETENTION_MS, Metadata, Origin, Registry};
use rs_registry_testkit::arbitrary::{key_of, noise, plain_instance};

use super::*;

const MAX_BYTES: u64 = 4 << 20;

struct Fixture {
    quota: RegistryQuota,
    registry: Registry,
    view: View,
}

fn document(key: &InstanceKey, metadata_bytes: usize) -> EncodedInstance {
    let mut instance = plain_instance(key);
    instance.metadata = Metadata::from_pairs([("padding", "x".repeat(metadata_bytes).as_str())]);
    instance.into()
}

impl Fixture {
    fn new() -> Self {
        Self { quota: RegistryQuota::new(MAX_BYTES), registry: Registry::default(), view: View::default() }
    }

    fn apply<T>(&mut self, change: impl FnOnce(&mut Registry, &mut Vec<Change>) -> T) {
        let mut changes = Vec::new();
        change(&mut self.registry, &mut changes);
        self.view = self.view.update(&changes, self.view.index() + 1);
    }

    fn put(&mut self, key: InstanceKey, instance: EncodedInstance) -> Result<(), QuotaExceeded> {
        let removed = self.registry.delta().deleted(&key).map(|removed| removed.instance.clone());
        let reservation = self.quota.reserve_registration(&self.view, &key, &instance, || removed)?;
        let max_usage = self.view.usage().total() + reservation.map_or(0, |reservation| reservation.bytes);
        self.apply(|registry, changes| registry.register(key, instance, None, Origin::Client, changes));
        assert!(self.view.usage().total() <= max_usage, "the write took more than it had reserved");
        assert!(self.view.usage().charged() <= MAX_BYTES / 100 * 105, "the quota has no effect");
        Ok(())
    }

    fn register(&mut self, app: &str, id: usize, metadata_bytes: usize) -> Result<(), QuotaExceeded> {
        let key = key_of(app, &id.to_string());
        self.put(key.clone(), document(&key, metadata_bytes))
    }

    fn deregister(&mut self, app: &str, id: usize) {
        let command = Command::Cancel { key: key_of(app, &id.to_string()), origin: Origin::Client };
        self.apply(|registry, changes| command.apply(registry, changes));
    }

    /// Returns the number of accepted instances.
    fn fill(&mut self, app: &str) -> usize {
        (0..).take_while(|id| self.register(app, *id, 1000).is_ok()).count()
    }

    fn used_percent(&self) -> u64 {
        (self.view.usage().charged() * 100).div_ceil(MAX_BYTES)
    }
}

#[test]
fn each_faulty_application_leaves_room_for_smaller_ones() {
    let mut fixture = Fixture::new();
    let accepted = fixture.fill("FIRST");
    assert_eq!(fixture.used_percent(), 80);
    let error = fixture.register("FIRST", accepted, 1000).unwrap_err().to_string();
    assert!(
        error.contains("3.2 of 4.0 MiB (max_registry_bytes); the largest application is FIRST"),
        "{error}"
    );
    fixture.register("ORDERS", 0, 0).unwrap();
    fixture.fill("SECOND");
    fixture.register("ORDERS", 1, 0).unwrap();
}

#[test]
fn many_applications_can_use_nearly_all_of_it() {
    let mut fixture = Fixture::new();
    let accepted =
        (0..).take_while(|id| fixture.register(&format!("APP-{}", id % 20), *id, 0).is_ok()).count();
    assert_eq!(fixture.used_percent(), 99, "{accepted} instances");
}

#[test]
fn invented_application_names_leave_room_for_known_ones() {
    let mut fixture = Fixture::new();
    fixture.register("ORDERS", 0, 0).unwrap();
    let accepted =
        (0..).take_while(|number| fixture.register(&format!("JOB-{number}"), 0, 0).is_ok()).count();
    assert_eq!(fixture.used_percent(), 95, "{accepted} applications");
    fixture.register("ORDERS", 1, 0).unwrap();
}

#[test]
fn invented_vips_count() {
    let mut fixture = Fixture::new();
    let accepted = (0..).take_while(|id| {
        let key = key_of("FAULTY", &format!("{id}"));
        let mut instance = plain_instance(&key);
        let names: Vec<String> = (0..100).map(|number| format!("{id}-{number}")).collect();
        instance.vip_address = Some(names.join(",").into());
        fixture.put(key, instance.into()).is_ok()
    });
    assert_eq!(accepted.count(), 16);
}

#[test]
fn known_instances_register_again_but_cannot_take_the_reserve() {
    let mut fixture = Fixture::new();
    let accepted = fixture.fill("FAULTY");
    let grown = (0..accepted).take_while(|id| fixture.register("FAULTY", *id, 3000).is_ok()).count();
    assert_eq!(fixture.used_percent(), 84, "{grown} instances grew");
    fixture.register("ORDERS", 0, 0).unwrap();

    fixture.quota = RegistryQuota::new(MAX_BYTES / 4);
    fixture.register("FAULTY", 0, 2999).unwrap();
    fixture.register("ORDERS", 0, 100).unwrap();
    fixture.deregister("FAULTY", 1);
    fixture.register("FAULTY", 1, 3000).unwrap();
    fixture.register("ORDERS", 1, 0).unwrap_err();
}

#[test]
fn fleet_that_fits_can_be_replaced_one_instance_at_a_time() {
    for applications in [1, 4, 50] {
        let mut fixture = Fixture::new();
        let app = |id: usize| format!("APP-{}", id % applications);
        // IDs of equal length, so that all instances cost the same.
        let first_id = 10_000;
        let end_id = (first_id..).find(|id| fixture.register(&app(*id), *id, 1000).is_err()).unwrap();
        for id in first_id..end_id {
            fixture.deregister(&app(id), id);
            fixture.register(&app(id), id + first_id, 1000).unwrap();
        }
        assert_eq!(fixture.view.instance_count(), end_id - first_id);
    }
}

#[test]
fn removed_instances_count_beyond_their_allowance_until_they_leave_the_delta() {
    let mut fixture = Fixture::new();
    let mut accepted = 0;
    while fixture.register("FAULTY", accepted, 1000).is_ok() {
        fixture.deregister("FAULTY", accepted);
        accepted += 1;
    }
    assert_eq!(fixture.view.usage().total() * 100 / MAX_BYTES, 159);
    let warning = fixture.quota.warning(&fixture.view).unwrap().to_string();
    assert!(warning.contains("removed instances will free 3.2 MiB"), "{warning}");
    fixture.register("ORDERS", 0, 0).unwrap();

    fixture.apply(|registry, changes| registry.advance_time(DELTA_RETENTION_MS + 1, changes));
    assert_eq!(fixture.view.usage().removed, 0);
    fixture.register("FAULTY", accepted, 1000).unwrap();
}

#[test]
fn smallest_quota_of_the_cluster_applies() {
    let mut fixture = Fixture::new();
    fixture.quota.set_peer_quotas([(2, MAX_BYTES / 2), (3, MAX_BYTES * 2)]);
    let accepted = fixture.fill("FAULTY");
    let error = fixture.register("FAULTY", accepted, 1000).unwrap_err().to_string();
    assert!(error.contains("1.6 of 2.0 MiB (max_registry_bytes of node 2)"), "{error}");

    fixture.quota.set_peer_quotas([(3, MAX_BYTES * 2)]);
    fixture.fill("FAULTY");
    assert_eq!(fixture.used_percent(), 80);
}

#[test]
fn only_long_incompressible_metadata_costs_extra() {
    let key = key_of("A", "1");
    for (text, cost_per_byte) in
        [(noise(1, 700), 4), ("/api/v1/items,".repeat(2000), 4), (noise(1, 28_000), 7)]
    {
        let mut instance = plain_instance(&key);
        instance.metadata = Metadata::from_pairs([("padding", text)]);
        let instance = EncodedInstance::from(instance);
        let view = View::default();
        let cost = view.usage_growth(&key.app, &instance, None)
            - view.usage_growth(&key.app, &document(&key, 0), None);
        let ordinary_cost = 2 << 10;
        assert_eq!((cost + ordinary_cost).div_ceil(instance.bytes().len() as u64), cost_per_byte);
    }
}

#[test]
fn writes_in_flight_count_until_they_end() {
    let Fixture { quota, view, .. } = &Fixture::new();
    let reserve =
        |app| quota.reserve_bytes(view, &key_of(app, "1").app, MAX_BYTES / 10, GrowthKind::NewApplication);
    let reservations: Vec<_> = (0..20).map_while(|_| reserve("FAULTY").ok()).collect();
    assert_eq!(reservations.len(), 8);
    reserve("ORDERS").unwrap();
    drop(reservations);
    assert!(lock(&quota.in_flight).by_app.is_empty());
    reserve("FAULTY").unwrap();
}

#[test]
fn warning_precedes_the_first_rejection() {
    for (applications, expected_percent) in [(1, 65), (50, 80)] {
        let mut fixture = Fixture::new();
        let mut id = 0;
        while fixture.quota.warning(&fixture.view).is_none() {
            fixture.register(&format!("APP-{}", id % applications), id, 1000).unwrap();
            id += 1;
        }
        assert_eq!(fixture.used_percent(), expected_percent);
    }
}

#[test]
fn new_member_may_lower_the_quota_only_while_the_registry_can_grow() {
    let mut fixture = Fixture::new();
    let admits = |fixture: &Fixture, quota| check_new_member_quota(&fixture.view, MAX_BYTES, quota).is_ok();
    assert!(admits(&fixture, MAX_BYTES / 4));
    let mut id = 0;
    while fixture.view.usage().charged() < MAX_BYTES / 2 {
        fixture.register("ORDERS", id, 1000).unwrap();
        id += 1;
    }
    assert!(admits(&fixture, MAX_BYTES / 100 * 70));
    // Above the usage, but the application could not grow.
    assert!(!admits(&fixture, MAX_BYTES / 100 * 55));
    assert!(!admits(&fixture, MAX_BYTES / 4));

    while fixture.register("ORDERS", id, 1000).is_ok() {
        id += 1;
    }
    assert!(admits(&fixture, MAX_BYTES) && admits(&fixture, MAX_BYTES / 100 * 96));
    assert!(!admits(&fixture, MAX_BYTES / 100 * 94));
}
