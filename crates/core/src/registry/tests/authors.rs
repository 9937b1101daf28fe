//! Overrides record their author from format 4 onward. Earlier formats must not, or nodes running older
//! versions would diverge.

use crate::cluster::StorageFormat;
use crate::registry::arbitrary::{START_MS, key_of, plain_instance};
use crate::registry::{Author, InstanceKey, Origin, Registration, Registry, Status};

fn key() -> InstanceKey {
    key_of("APP", "a")
}

/// A registry at `format` with one instance that `user` has taken out of service.
fn registry_with_override(format: StorageFormat, user: &str) -> Registry {
    let (mut registry, mut changes) = (Registry::default(), Vec::new());
    registry.advance_time(START_MS, &mut changes);
    registry.raise_format(format);
    registry.register(key(), plain_instance(&key()).into(), None, Origin::Client, &mut changes);
    registry.set_author(Author { user: user.into(), reason: "ticket 4711".into() });
    registry.set_status(&key(), Status::OutOfService, None, false, Origin::Client, &mut changes);
    assert_eq!(registration(&registry).overridden, Some(Status::OutOfService));
    registry
}

fn registration(registry: &Registry) -> &Registration {
    registry.get(&key()).expect("instance should be registered")
}

#[test]
fn override_records_author_and_time() {
    let registry = registry_with_override(StorageFormat::COMMAND_AUTHORS, "oncall");
    let origin = registration(&registry).override_origin.as_deref().expect("override should have an origin");
    assert_eq!(
        (&*origin.author.user, &*origin.author.reason, origin.since_ms),
        ("oncall", "ticket 4711", START_MS)
    );
    assert_ne!(
        registry.state_hash(),
        registry_with_override(StorageFormat::COMMAND_AUTHORS, "ci").state_hash()
    );
}

#[test]
fn older_formats_do_not_record_authors() {
    let mut registry = registry_with_override(StorageFormat::DRAIN_COMPLETION, "oncall");
    assert_eq!(registration(&registry).override_origin, None);
    assert_eq!(
        registry.state_hash(),
        registry_with_override(StorageFormat::DRAIN_COMPLETION, "").state_hash()
    );
    // An existing override must not gain an author after the upgrade, or replicas would diverge.
    registry.raise_format(StorageFormat::COMMAND_AUTHORS);
    registry.set_status(&key(), Status::OutOfService, None, false, Origin::Client, &mut Vec::new());
    assert_eq!(registration(&registry).override_origin, None);
}
