//! From format 2 onward, a client's own document and status win over previously stored ones.

use crate::cluster::StorageFormat;
use crate::command::Command;
use crate::registry::arbitrary::{START_MS, key_of, plain_instance};
use crate::registry::{Instance, Key, Origin, Outcome, Registration, Registry, Status};

struct World {
    registry: Registry,
    key: Key,
}

impl World {
    /// A registry at `format` with one client registered from 10.0.0.1.
    fn new(format: StorageFormat) -> Self {
        let mut world = Self { registry: Registry::default(), key: key_of("APP", "a") };
        world.registry.advance(START_MS, &mut Vec::new());
        world.apply(Command::RaiseFormat { to: format });
        world.register("10.0.0.1", START_MS, Origin::Client);
        world
    }

    fn apply(&mut self, command: Command) -> Outcome {
        command.apply(&mut self.registry, &mut Vec::new())
    }

    fn register(&mut self, ip_addr: &str, dirty_ms: i64, origin: Origin) {
        let instance = Instance { ip_addr: ip_addr.into(), ..plain_instance(&self.key) };
        self.register_document(instance, dirty_ms, origin);
    }

    fn register_document(&mut self, instance: Instance, dirty_ms: i64, origin: Origin) {
        let (key, instance) = (self.key.clone(), instance.into());
        let register = Command::Register { key, instance, last_dirty_ms: Some(dirty_ms), origin };
        assert_eq!(self.apply(register), Outcome::Done);
    }

    fn renew(&mut self, dirty_ms: i64, reported: Status) -> Outcome {
        self.apply(Command::Renew {
            key: self.key.clone(),
            last_dirty_ms: Some(dirty_ms),
            overridden: None,
            reported: Some(reported),
            origin: Origin::Client,
        })
    }

    fn take_out_of_service(&mut self) {
        let (key, status, origin) = (self.key.clone(), Status::OutOfService, Origin::Client);
        self.apply(Command::SetStatus { key, status, last_dirty_ms: None, until_removed: false, origin });
        assert_eq!(self.registration().status, Status::OutOfService);
    }

    /// Removes the override and returns the resulting status.
    fn put_back(&mut self, status: Option<Status>) -> Status {
        let (key, origin) = (self.key.clone(), Origin::Client);
        let remove = Command::RemoveStatus { key, status, last_dirty_ms: None, origin };
        assert_eq!(self.apply(remove), Outcome::Done);
        assert_eq!(self.registration().overridden, None);
        self.registration().status
    }

    fn registration(&self) -> &Registration {
        self.registry.get(&self.key).unwrap()
    }

    fn address(&self) -> String {
        self.registration().instance.decode().ip_addr.to_string()
    }
}

#[test]
fn a_client_whose_clock_is_behind_gets_its_new_address_listed() {
    let mut world = World::new(StorageFormat::TRUSTS_CLIENTS);
    let behind_ms = START_MS - 60_000;
    world.register("10.0.0.2", behind_ms, Origin::Client);
    assert_eq!(world.address(), "10.0.0.2");
    assert_eq!(world.renew(behind_ms, Status::Up), Outcome::Done);
    // Neither a stale peer nor a heartbeat from the ID's previous owner restores the old address.
    world.register("10.0.0.1", START_MS, Origin::Replication);
    assert_eq!(world.renew(START_MS, Status::Up), Outcome::Done);
    assert_eq!(world.address(), "10.0.0.2");
    // A newer document from a peer still wins.
    world.register("10.0.0.3", START_MS + 60_000, Origin::Replication);
    assert_eq!(world.address(), "10.0.0.3");
}

#[test]
fn in_the_first_format_the_latest_document_stays() {
    let mut world = World::new(StorageFormat::FIRST);
    world.register("10.0.0.2", START_MS - 1, Origin::Client);
    assert_eq!((world.address().as_str(), world.registration().last_dirty_ms), ("10.0.0.1", START_MS));
}

#[test]
fn an_instance_is_put_back_to_what_its_client_said_last() {
    let mut world = World::new(StorageFormat::TRUSTS_CLIENTS);
    world.take_out_of_service();
    assert_eq!(world.put_back(None), Status::Up);
    assert_eq!(world.renew(START_MS, Status::Down), Outcome::Done, "no re-registration is needed");
    assert_eq!(world.registration().status, Status::Up, "a renewal alone does not change the status");
    world.take_out_of_service();
    assert_eq!(world.put_back(None), Status::Down);
    world.register("10.0.0.1", START_MS, Origin::Client);
    world.take_out_of_service();
    assert_eq!(world.put_back(None), Status::Up, "registration clears the reported status");
    world.take_out_of_service();
    assert_eq!(world.put_back(Some(Status::Starting)), Status::Starting);

    let mut world = World::new(StorageFormat::FIRST);
    world.take_out_of_service();
    assert_eq!(world.put_back(None), Status::Unknown);
}

/// Eureka servers replicate the overridden status. Treating it as the client's own would leave the instance
/// out of service forever.
#[test]
fn what_a_server_says_of_an_overridden_instance_is_not_its_clients_word() {
    let mut world = World::new(StorageFormat::TRUSTS_CLIENTS);
    let (status, overridden_status) = (Status::OutOfService, Status::OutOfService);
    let instance = Instance { status, overridden_status, ..plain_instance(&world.key) };
    world.register_document(instance, START_MS + 1, Origin::Replication);
    assert_eq!(world.put_back(None), Status::Unknown);
    assert_eq!(world.renew(START_MS + 1, Status::Up), Outcome::NotFound, "the client must register again");
}
