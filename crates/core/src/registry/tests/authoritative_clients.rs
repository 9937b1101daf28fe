//! From format 2 onward, a client's own document and status win over previously stored ones.

use crate::cluster::StorageFormat;
use crate::command::Command;
use crate::registry::arbitrary::{START_MS, key_of, plain_instance};
use crate::registry::{CommandOutcome, Instance, InstanceKey, Origin, Registration, Registry, Status};

struct ClientFixture {
    registry: Registry,
    key: InstanceKey,
}

impl ClientFixture {
    /// A registry at `format` with one client registered from 10.0.0.1.
    fn new(format: StorageFormat) -> Self {
        let mut fixture = Self { registry: Registry::default(), key: key_of("APP", "a") };
        fixture.registry.advance_time(START_MS, &mut Vec::new());
        fixture.apply(Command::RaiseFormat { to: format });
        fixture.register("10.0.0.1", START_MS, Origin::Client);
        fixture
    }

    fn apply(&mut self, command: Command) -> CommandOutcome {
        command.apply(&mut self.registry, &mut Vec::new())
    }

    fn register(&mut self, ip_addr: &str, dirty_ms: i64, origin: Origin) {
        let instance = Instance { ip_addr: ip_addr.into(), ..plain_instance(&self.key) };
        self.register_document(instance, dirty_ms, origin);
    }

    fn register_document(&mut self, instance: Instance, dirty_ms: i64, origin: Origin) {
        let (key, instance) = (self.key.clone(), instance.into());
        let register = Command::Register { key, instance, last_dirty_ms: Some(dirty_ms), origin };
        assert_eq!(self.apply(register), CommandOutcome::Done);
    }

    fn renew(&mut self, dirty_ms: i64, reported: Status) -> CommandOutcome {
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
    fn remove_override(&mut self, status: Option<Status>) -> Status {
        let (key, origin) = (self.key.clone(), Origin::Client);
        let remove = Command::RemoveStatus { key, status, last_dirty_ms: None, origin };
        assert_eq!(self.apply(remove), CommandOutcome::Done);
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
fn client_with_a_slow_clock_can_update_its_address() {
    let mut fixture = ClientFixture::new(StorageFormat::AUTHORITATIVE_CLIENTS);
    let behind_ms = START_MS - 60_000;
    fixture.register("10.0.0.2", behind_ms, Origin::Client);
    assert_eq!(fixture.address(), "10.0.0.2");
    assert_eq!(fixture.renew(behind_ms, Status::Up), CommandOutcome::Done);
    // Neither a stale peer nor a heartbeat from the ID's previous owner restores the old address.
    fixture.register("10.0.0.1", START_MS, Origin::Replication);
    assert_eq!(fixture.renew(START_MS, Status::Up), CommandOutcome::Done);
    assert_eq!(fixture.address(), "10.0.0.2");
    // A newer document from a peer still wins.
    fixture.register("10.0.0.3", START_MS + 60_000, Origin::Replication);
    assert_eq!(fixture.address(), "10.0.0.3");
}

#[test]
fn format_1_keeps_the_document_with_the_latest_timestamp() {
    let mut fixture = ClientFixture::new(StorageFormat::FIRST);
    fixture.register("10.0.0.2", START_MS - 1, Origin::Client);
    assert_eq!((fixture.address().as_str(), fixture.registration().last_dirty_ms), ("10.0.0.1", START_MS));
}

#[test]
fn removing_an_override_restores_the_last_reported_status() {
    let mut fixture = ClientFixture::new(StorageFormat::AUTHORITATIVE_CLIENTS);
    fixture.take_out_of_service();
    assert_eq!(fixture.remove_override(None), Status::Up);
    assert_eq!(fixture.renew(START_MS, Status::Down), CommandOutcome::Done, "no re-registration is needed");
    assert_eq!(fixture.registration().status, Status::Up, "a renewal alone does not change the status");
    fixture.take_out_of_service();
    assert_eq!(fixture.remove_override(None), Status::Down);
    fixture.register("10.0.0.1", START_MS, Origin::Client);
    fixture.take_out_of_service();
    assert_eq!(fixture.remove_override(None), Status::Up, "registration clears the reported status");
    fixture.take_out_of_service();
    assert_eq!(fixture.remove_override(Some(Status::Starting)), Status::Starting);

    let mut fixture = ClientFixture::new(StorageFormat::FIRST);
    fixture.take_out_of_service();
    assert_eq!(fixture.remove_override(None), Status::Unknown);
}

/// Eureka servers replicate the overridden status. Treating it as the client's own would leave the instance
/// out of service forever.
#[test]
fn replicated_override_is_not_treated_as_the_client_status() {
    let mut fixture = ClientFixture::new(StorageFormat::AUTHORITATIVE_CLIENTS);
    let (status, overridden_status) = (Status::OutOfService, Status::OutOfService);
    let instance = Instance { status, overridden_status, ..plain_instance(&fixture.key) };
    fixture.register_document(instance, START_MS + 1, Origin::Replication);
    assert_eq!(fixture.remove_override(None), Status::Unknown);
    assert_eq!(
        fixture.renew(START_MS + 1, Status::Up),
        CommandOutcome::NotFound,
        "the client must register again"
    );
}

#[test]
fn import_does_not_undo_a_deregistration() {
    for (format, dirty_ms, is_imported) in [
        (StorageFormat::INITIAL_REGISTRY, START_MS, false),
        // The client moved back to Eureka.
        (StorageFormat::INITIAL_REGISTRY, START_MS + 1, true),
        (StorageFormat::ALERTS, START_MS, true),
    ] {
        let mut fixture = ClientFixture::new(format);
        let key = fixture.key.clone();
        fixture.apply(Command::Cancel { key: key.clone(), origin: Origin::Client });
        let (instance, last_dirty_ms) = (plain_instance(&key).into(), Some(dirty_ms));
        fixture.apply(Command::Register {
            key: key.clone(),
            instance,
            last_dirty_ms,
            origin: Origin::Import,
        });
        assert_eq!(fixture.registry.get(&key).is_some(), is_imported, "format {format}, {dirty_ms}");
    }
}
