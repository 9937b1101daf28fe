//! The client's next registration clears the override of a finished drain, but no other override.

use crate::cluster::StorageFormat;
use crate::command::Command;
use crate::registry::arbitrary::{START_MS, key_of, plain_instance};
use crate::registry::{CommandOutcome, Instance, InstanceKey, Metadata, Origin, Registry, Status};

struct DrainFixture {
    registry: Registry,
    key: InstanceKey,
}

impl DrainFixture {
    /// One instance that is `UP`.
    fn new() -> Self {
        let mut fixture = Self { registry: Registry::default(), key: key_of("APP", "a") };
        fixture.registry.advance_time(START_MS, &mut Vec::new());
        fixture.apply(Command::RaiseFormat { to: StorageFormat::DRAIN_COMPLETION });
        assert_eq!(fixture.register(Status::Up, Origin::Client), Status::Up);
        fixture
    }

    /// One instance whose drain has finished.
    fn drained() -> Self {
        let mut fixture = Self::new();
        fixture.set_status(Status::OutOfService);
        assert_eq!(fixture.finish_drain(), CommandOutcome::Done);
        fixture
    }

    fn apply(&mut self, command: Command) -> CommandOutcome {
        command.apply(&mut self.registry, &mut Vec::new())
    }

    /// Registers the instance with `status` and returns its effective status.
    fn register(&mut self, status: Status, origin: Origin) -> Status {
        let instance = Instance { status, ..plain_instance(&self.key) };
        let (key, last_dirty_ms) = (self.key.clone(), Some(START_MS));
        self.apply(Command::Register { key, instance: instance.into(), last_dirty_ms, origin });
        self.status()
    }

    fn set_status(&mut self, status: Status) {
        let (key, origin) = (self.key.clone(), Origin::Client);
        self.apply(Command::SetStatus { key, status, last_dirty_ms: None, until_removed: false, origin });
    }

    fn finish_drain(&mut self) -> CommandOutcome {
        self.apply(Command::FinishDrain { key: self.key.clone() })
    }

    fn status(&self) -> Status {
        self.registry.get(&self.key).unwrap().status
    }
}

#[test]
fn next_process_starts_in_service() {
    let mut fixture = DrainFixture::drained();
    assert_eq!(fixture.status(), Status::OutOfService, "finishing a drain is not visible to readers");
    assert_eq!(fixture.register(Status::Up, Origin::Client), Status::Up);
    assert_eq!(fixture.registry.get(&fixture.key).unwrap().overridden, None);
    fixture.set_status(Status::OutOfService);
    assert_eq!(
        fixture.register(Status::Up, Origin::Client),
        Status::OutOfService,
        "a later override persists"
    );
}

#[test]
fn registering_during_a_drain_keeps_the_override() {
    let mut fixture = DrainFixture::new();
    fixture.set_status(Status::OutOfService);
    assert_eq!(fixture.register(Status::Up, Origin::Client), Status::OutOfService);
    assert_eq!(fixture.finish_drain(), CommandOutcome::Done);
    assert_eq!(fixture.register(Status::Up, Origin::Client), Status::Up);
}

#[test]
fn self_reported_out_of_service_instance_can_be_drained() {
    let mut fixture = DrainFixture { registry: Registry::default(), key: key_of("APP", "a") };
    assert_eq!(fixture.register(Status::OutOfService, Origin::Client), Status::OutOfService);
    fixture.set_status(Status::OutOfService);
    assert_eq!(fixture.finish_drain(), CommandOutcome::Done);
    assert_eq!(fixture.register(Status::Up, Origin::Client), Status::Up);
}

#[test]
fn only_a_client_registration_clears_the_drain_override() {
    let mut fixture = DrainFixture::drained();
    assert_eq!(fixture.register(Status::Up, Origin::Replication), Status::OutOfService);
    let pairs = Metadata::from_pairs([("zone".to_owned(), "a".to_owned())]);
    fixture.apply(Command::PutMetadata { key: fixture.key.clone(), pairs });
    assert_eq!(fixture.status(), Status::OutOfService);
    assert_eq!(fixture.register(Status::Up, Origin::Client), Status::Up);
}

#[test]
fn manual_override_after_a_drain_persists() {
    let mut fixture = DrainFixture::drained();
    fixture.set_status(Status::OutOfService);
    assert_eq!(fixture.register(Status::Up, Origin::Client), Status::OutOfService);
}

#[test]
fn finishing_a_reverted_drain_is_a_no_op() {
    let mut fixture = DrainFixture::new();
    assert_eq!(fixture.finish_drain(), CommandOutcome::NotFound);
    fixture.set_status(Status::Down);
    assert_eq!(fixture.finish_drain(), CommandOutcome::NotFound);
    assert_eq!(fixture.register(Status::Up, Origin::Client), Status::Down);
    fixture.apply(Command::Cancel { key: fixture.key.clone(), origin: Origin::Client });
    assert_eq!(fixture.finish_drain(), CommandOutcome::NotFound);
}
