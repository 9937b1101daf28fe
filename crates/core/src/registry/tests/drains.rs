//! The client's next registration clears the override of a finished drain, but no other override.

use crate::cluster::StorageFormat;
use crate::command::Command;
use crate::registry::arbitrary::{START_MS, key_of, plain_instance};
use crate::registry::{Instance, Key, Metadata, Origin, Outcome, Registry, Status};

struct World {
    registry: Registry,
    key: Key,
}

impl World {
    /// One instance that is `UP`.
    fn new() -> Self {
        let mut world = Self { registry: Registry::default(), key: key_of("APP", "a") };
        world.registry.advance(START_MS, &mut Vec::new());
        world.apply(Command::RaiseFormat { to: StorageFormat::ENDS_DRAINS });
        assert_eq!(world.register(Status::Up, Origin::Client), Status::Up);
        world
    }

    /// One instance whose drain has finished.
    fn drained() -> Self {
        let mut world = Self::new();
        world.set(Status::OutOfService);
        assert_eq!(world.finish(), Outcome::Done);
        world
    }

    fn apply(&mut self, command: Command) -> Outcome {
        command.apply(&mut self.registry, &mut Vec::new())
    }

    /// Registers the instance with `status` and returns its effective status.
    fn register(&mut self, status: Status, origin: Origin) -> Status {
        let instance = Instance { status, ..plain_instance(&self.key) };
        let (key, last_dirty_ms) = (self.key.clone(), Some(START_MS));
        self.apply(Command::Register { key, instance: instance.into(), last_dirty_ms, origin });
        self.status()
    }

    fn set(&mut self, status: Status) {
        let (key, origin) = (self.key.clone(), Origin::Client);
        self.apply(Command::SetStatus { key, status, last_dirty_ms: None, until_removed: false, origin });
    }

    fn finish(&mut self) -> Outcome {
        self.apply(Command::FinishDrain { key: self.key.clone() })
    }

    fn status(&self) -> Status {
        self.registry.get(&self.key).unwrap().status
    }
}

#[test]
fn the_next_process_starts_in_service() {
    let mut world = World::drained();
    assert_eq!(world.status(), Status::OutOfService, "finishing a drain is not visible to readers");
    assert_eq!(world.register(Status::Up, Origin::Client), Status::Up);
    assert_eq!(world.registry.get(&world.key).unwrap().overridden, None);
    world.set(Status::OutOfService);
    assert_eq!(world.register(Status::Up, Origin::Client), Status::OutOfService, "a later override persists");
}

#[test]
fn a_process_that_registers_during_its_drain_stays_out_of_service() {
    let mut world = World::new();
    world.set(Status::OutOfService);
    assert_eq!(world.register(Status::Up, Origin::Client), Status::OutOfService);
    assert_eq!(world.finish(), Outcome::Done);
    assert_eq!(world.register(Status::Up, Origin::Client), Status::Up);
}

#[test]
fn an_instance_that_was_out_of_service_by_its_own_word_is_drained_too() {
    let mut world = World { registry: Registry::default(), key: key_of("APP", "a") };
    assert_eq!(world.register(Status::OutOfService, Origin::Client), Status::OutOfService);
    world.set(Status::OutOfService);
    assert_eq!(world.finish(), Outcome::Done);
    assert_eq!(world.register(Status::Up, Origin::Client), Status::Up);
}

#[test]
fn only_the_client_ends_the_override_by_registering() {
    let mut world = World::drained();
    assert_eq!(world.register(Status::Up, Origin::Replication), Status::OutOfService);
    let pairs = Metadata::from_pairs([("zone".to_owned(), "a".to_owned())]);
    world.apply(Command::PutMetadata { key: world.key.clone(), pairs });
    assert_eq!(world.status(), Status::OutOfService);
    assert_eq!(world.register(Status::Up, Origin::Client), Status::Up);
}

#[test]
fn an_override_that_is_set_by_hand_after_a_drain_stays() {
    let mut world = World::drained();
    world.set(Status::OutOfService);
    assert_eq!(world.register(Status::Up, Origin::Client), Status::OutOfService);
}

#[test]
fn a_drain_that_was_undone_meanwhile_has_no_effect() {
    let mut world = World::new();
    assert_eq!(world.finish(), Outcome::NotFound);
    world.set(Status::Down);
    assert_eq!(world.finish(), Outcome::NotFound);
    assert_eq!(world.register(Status::Up, Origin::Client), Status::Down);
    world.apply(Command::Cancel { key: world.key.clone(), origin: Origin::Client });
    assert_eq!(world.finish(), Outcome::NotFound);
}
