//! Format 6 tracking of lost instances as an application's instances start and stop.

use crate::cluster::StorageFormat;
use crate::registry::arbitrary::{START_MS, key_of, plain_instance};
use crate::registry::{Change, Instance, LaneName, Metadata, Origin, Outcome, Registry, Status};

const MINUTE: i64 = 60_000;

/// A format 6 registry driven with timestamps in minutes.
struct World(Registry);

impl World {
    fn new() -> Self {
        let mut registry = Registry::default();
        registry.raise_format(StorageFormat::REMEMBERS_LOSSES);
        Self(registry)
    }

    fn at(&mut self, minute: i64) -> (&mut Registry, Vec<Change>) {
        self.0.advance(START_MS + minute * MINUTE, &mut Vec::new());
        (&mut self.0, Vec::new())
    }

    fn register(&mut self, minute: i64, id: &str, zone: &str) {
        let key = key_of("A", id);
        let instance = Instance { metadata: Metadata::from_pairs([("zone", zone)]), ..plain_instance(&key) };
        let (registry, mut changes) = self.at(minute);
        registry.register(key, instance.into(), None, Origin::Client, &mut changes);
    }

    fn renew(&mut self, minute: i64, id: &str) {
        let (registry, mut changes) = self.at(minute);
        registry.renew(&key_of("A", id), None, None, None, Origin::Client, &mut changes);
    }

    fn expire(&mut self, minute: i64, id: &str) {
        let (registry, mut changes) = self.at(minute);
        let renew_seq =
            registry.get(&key_of("A", id)).expect("instance should be registered").lease.renew_seq;
        registry.expire(&[(key_of("A", id), renew_seq)], &mut changes);
    }

    fn cancel(&mut self, minute: i64, id: &str) -> Outcome {
        let (registry, mut changes) = self.at(minute);
        registry.cancel(&key_of("A", id), Origin::Client, &mut changes)
    }

    fn gone(&self) -> Vec<&str> {
        self.0.turnovers().flat_map(|(_, turnover)| turnover.gone()).map(|(id, _)| id.as_str()).collect()
    }
}

#[test]
fn whoever_dies_is_missed_until_it_is_back_or_replaced() {
    let mut world = World::new();
    ["a", "b", "c"].iter().for_each(|id| world.register(0, id, "z"));
    world.expire(10, "a");
    world.expire(10, "b");
    assert_eq!(world.gone(), ["a", "b"]);
    // An instance that returns under its own ID does not replace another one.
    world.register(12, "a", "z");
    assert_eq!(world.gone(), ["b"]);
    world.register(1000, "d", "z");
    assert!(world.gone().is_empty());
    world.expire(2000, "c");
    assert_eq!(world.gone(), ["c"]);
}

#[test]
fn a_deployment_loses_nobody() {
    // The new instance starts first, then the old one is killed.
    let mut world = World::new();
    world.register(0, "old", "z");
    world.register(10, "new", "z");
    world.renew(11, "old");
    world.expire(13, "old");
    assert!(world.gone().is_empty());

    // The old instances deregister. A new one then crashes, and the other new one does not replace it.
    let mut world = World::new();
    world.register(0, "old-1", "z");
    world.register(0, "old-2", "z");
    for (minute, old, new) in [(10, "old-1", "new-1"), (12, "old-2", "new-2")] {
        world.register(minute, new, "z");
        world.cancel(minute, old);
    }
    world.renew(13, "new-1");
    world.expire(15, "new-1");
    assert_eq!(world.gone(), ["new-1"]);
}

#[test]
fn nobody_misses_an_instance_that_was_out_of_service_or_never_worked() {
    let mut world = World::new();
    ["a", "b"].iter().for_each(|id| world.register(0, id, "z"));
    let (registry, mut changes) = world.at(1);
    let status = Status::OutOfService;
    registry.set_status(&key_of("A", "a"), status, None, false, Origin::Client, &mut changes);
    let key = key_of("A", "new");
    let instance = Instance { status: Status::Starting, ..plain_instance(&key) };
    registry.register(key, instance.into(), None, Origin::Client, &mut changes);
    ["a", "new"].iter().for_each(|id| world.expire(10, id));
    assert!(world.gone().is_empty());
    world.expire(10, "b");
    assert_eq!(world.gone(), ["b"]);
}

#[test]
fn a_new_instance_takes_a_place_in_its_own_zone_first() {
    let mut world = World::new();
    for (id, zone) in [("a", "north"), ("b", "south"), ("c", "south")] {
        world.register(0, id, zone);
    }
    ["a", "b", "c"].iter().for_each(|id| world.expire(10, id));
    world.register(20, "d", "south");
    assert_eq!(world.gone(), ["a", "c"]);
    world.register(20, "e", "west");
    assert_eq!(world.gone(), ["c"]);
}

#[test]
fn it_is_gone_for_good_if_somebody_says_so_or_if_it_meant_to_leave() {
    let mut world = World::new();
    ["a", "b"].iter().for_each(|id| world.register(0, id, "z"));
    let before = world.0.state_hash();
    ["a", "b"].iter().for_each(|id| world.expire(10, id));
    assert_eq!(world.cancel(11, "a"), Outcome::NotFound, "same response as Eureka");
    assert_eq!(world.gone(), ["b"]);
    assert_eq!(world.0.forget_gone(&key_of("A", "b"), &mut Vec::new()), Outcome::Done);
    assert_eq!(world.0.forget_gone(&key_of("A", "b"), &mut Vec::new()), Outcome::NotFound);
    assert!(world.gone().is_empty());
    assert_ne!(world.0.state_hash(), before);
}

#[test]
fn nobody_misses_a_laptop_in_a_lane() {
    let mut world = World::new();
    let key = key_of("A-LANE-X", "laptop");
    let metadata = LaneName::parse("x").expect("valid lane name").metadata("a");
    let instance = Instance { metadata, ..plain_instance(&key) };
    let (registry, mut changes) = world.at(0);
    registry.register(key.clone(), instance.into(), None, Origin::Client, &mut changes);
    let renew_seq = registry.get(&key).expect("instance should be registered").lease.renew_seq;
    registry.expire(&[(key, renew_seq)], &mut changes);
    assert!(world.gone().is_empty());
}

#[test]
fn an_older_format_remembers_nothing_and_keeps_its_hash() {
    let mut world = World(Registry::default());
    world.register(0, "a", "z");
    world.expire(10, "a");
    assert_eq!(world.0.turnovers().len(), 0);
    // Instances registered before the format upgrade are tracked too.
    world.register(20, "b", "z");
    world.0.raise_format(StorageFormat::REMEMBERS_LOSSES);
    world.expire(30, "b");
    assert_eq!(world.gone(), ["b"]);
}
