//! Overrides record their author from format 4 onward. Earlier formats must not, or nodes running older
//! versions would diverge.

use crate::cluster::StorageFormat;
use crate::registry::arbitrary::{START_MS, key_of, plain_instance};
use crate::registry::{Author, Key, Origin, Registration, Registry, Status};

fn key() -> Key {
    key_of("APP", "a")
}

/// A registry at `format` with one instance that `user` has taken out of service.
fn taken_out(format: StorageFormat, who: &str) -> Registry {
    let (mut registry, mut changes) = (Registry::default(), Vec::new());
    registry.advance(START_MS, &mut changes);
    registry.raise_format(format);
    registry.register(key(), plain_instance(&key()).into(), None, Origin::Client, &mut changes);
    registry.act_for(Author { who: who.into(), reason: "ticket 4711".into() });
    registry.set_status(&key(), Status::OutOfService, None, false, Origin::Client, &mut changes);
    assert_eq!(registration(&registry).overridden, Some(Status::OutOfService));
    registry
}

fn registration(registry: &Registry) -> &Registration {
    registry.get(&key()).expect("instance should be registered")
}

#[test]
fn an_override_knows_who_set_it_and_when() {
    let registry = taken_out(StorageFormat::NAMES_AUTHORS, "oncall");
    let origin = registration(&registry).override_origin.as_deref().expect("override should have an origin");
    assert_eq!(
        (&*origin.author.who, &*origin.author.reason, origin.since_ms),
        ("oncall", "ticket 4711", START_MS)
    );
    assert_ne!(registry.state_hash(), taken_out(StorageFormat::NAMES_AUTHORS, "ci").state_hash());
}

#[test]
fn the_state_of_older_formats_has_no_author() {
    let mut registry = taken_out(StorageFormat::ENDS_DRAINS, "oncall");
    assert_eq!(registration(&registry).override_origin, None);
    assert_eq!(registry.state_hash(), taken_out(StorageFormat::ENDS_DRAINS, "").state_hash());
    // An existing override must not gain an author after the upgrade, or replicas would diverge.
    registry.raise_format(StorageFormat::NAMES_AUTHORS);
    registry.set_status(&key(), Status::OutOfService, None, false, Origin::Client, &mut Vec::new());
    assert_eq!(registration(&registry).override_origin, None);
}
