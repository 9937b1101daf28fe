//! Status precedence between clients, hooks and operators, from format 5 onward.

use Status::{Down, OutOfService, Starting, Unknown, Up};

use crate::cluster::StorageFormat;
use crate::command::Command;
use crate::registry::arbitrary::{START_MS, key_of, plain_instance};
use crate::registry::{
    Author, Change, Instance, Key, MAX_KEPT_OVERRIDES, Origin, Outcome, OverrideEnd, Registration, Registry,
    Status,
};

struct World {
    registry: Registry,
    now_ms: i64,
}

impl World {
    fn new() -> Self {
        let mut world = Self { registry: Registry::default(), now_ms: START_MS };
        world.wait(0);
        world.apply(Command::RaiseFormat { to: StorageFormat::LAST_WORD });
        world
    }

    fn wait(&mut self, ms: i64) {
        self.now_ms += ms;
        self.registry.advance(self.now_ms, &mut Vec::new());
    }

    fn apply(&mut self, command: Command) -> Outcome {
        command.apply(&mut self.registry, &mut Vec::new())
    }

    /// Registers the instance with `status` and returns its effective status.
    fn says(&mut self, status: Status) -> Status {
        self.registers(Instance { status, ..plain_instance(&key()) }, self.now_ms)
    }

    fn registers(&mut self, instance: Instance, dirty_ms: i64) -> Status {
        let (key, last_dirty_ms, origin) = (key(), Some(dirty_ms), Origin::Client);
        self.apply(Command::Register { key, instance: instance.into(), last_dirty_ms, origin });
        self.status()
    }

    fn beats(&mut self, dirty_ms: i64, reported: Status) -> Outcome {
        let (last_dirty_ms, reported, origin) = (Some(dirty_ms), Some(reported), Origin::Client);
        self.apply(Command::Renew { key: key(), last_dirty_ms, overridden: None, reported, origin })
    }

    fn sets(&mut self, status: Status, until_removed: bool) -> Outcome {
        let (key, last_dirty_ms, origin) = (key(), None, Origin::Client);
        self.apply(Command::SetStatus { key, status, last_dirty_ms, until_removed, origin })
    }

    fn hook_sets(&mut self, status: Status) -> Status {
        assert_eq!(self.sets(status, false), Outcome::Done);
        self.status()
    }

    fn operator_sets(&mut self, status: Status) -> Status {
        assert_eq!(self.sets(status, true), Outcome::Done);
        self.status()
    }

    fn removes(&mut self, status: Option<Status>) -> Outcome {
        let (key, last_dirty_ms, origin) = (key(), None, Origin::Client);
        self.apply(Command::RemoveStatus { key, status, last_dirty_ms, origin })
    }

    /// Simulates the process exiting.
    fn ends(&mut self, by: End) {
        let origin = Origin::Client;
        let renew_seq = self.registration().lease.renew_seq;
        match by {
            End::Cancels => self.apply(Command::Cancel { key: key(), origin }),
            End::Expires => self.apply(Command::Expire { leases: vec![(key(), renew_seq)] }),
            End::Drained => {
                self.hook_sets(OutOfService);
                self.apply(Command::FinishDrain { key: key() })
            }
        };
    }

    fn registration(&self) -> &Registration {
        self.registry.get(&key()).expect("instance should be registered")
    }

    fn status(&self) -> Status {
        self.registration().status
    }
}

#[derive(Debug, Clone, Copy)]
enum End {
    Cancels,
    Expires,
    Drained,
}

const ENDS: [End; 3] = [End::Cancels, End::Expires, End::Drained];

fn key() -> Key {
    key_of("ORDERS", "orders-1")
}

#[test]
fn the_clients_last_registration_counts_whatever_it_said_before() {
    let mut world = World::new();
    for before in Status::ALL {
        for status in Status::ALL {
            world.says(before);
            assert_eq!(world.says(status), status, "after {before}");
        }
    }
    // An override declared in the document is replaced by the next registration too.
    let overridden = Instance { overridden_status: OutOfService, ..plain_instance(&key()) };
    assert_eq!(world.registers(overridden, START_MS), OutOfService);
    assert_eq!(world.says(Up), Up);
}

#[test]
fn a_heartbeats_status_is_no_word() {
    let mut world = World::new();
    world.says(Up);
    world.hook_sets(OutOfService);
    assert_eq!(world.beats(START_MS, OutOfService), Outcome::Done);
    assert_eq!(world.removes(None), Outcome::Done);
    assert_eq!((world.beats(START_MS, OutOfService), world.status()), (Outcome::Done, Up));
}

#[test]
fn a_heartbeat_finds_out_that_an_older_registration_came_last() {
    let mut world = World::new();
    let at = |port: i32| {
        let mut instance = plain_instance(&key());
        instance.port.number = port;
        instance
    };
    world.registers(at(8082), START_MS + 40);
    world.registers(at(8081), START_MS);
    assert_eq!(world.registration().last_dirty_ms, START_MS + 41, "bumped so that Eureka peers accept it");
    assert_eq!(world.beats(START_MS + 40, Up), Outcome::NotFound, "the client must register again");
    world.registers(at(8082), START_MS + 40);
    assert_eq!(world.beats(START_MS + 40, Up), Outcome::Done);
    assert_eq!(world.registration().instance.decode().port.number, 8082);
    // Some clients always send a constant timestamp.
    assert_eq!(world.beats(0, Down), Outcome::Done);
}

#[test]
fn a_hooks_status_lasts_until_the_process_ends() {
    for end in ENDS {
        for said in [Up, OutOfService] {
            let mut world = World::new();
            world.says(said);
            assert_eq!(world.hook_sets(OutOfService), OutOfService);
            assert_eq!(
                world.says(Up),
                OutOfService,
                "re-registration by the same process keeps the override"
            );
            world.ends(end);
            assert_eq!(world.says(Up), Up, "{end:?}");
        }
    }
}

#[test]
fn an_operators_status_lasts_until_it_is_removed() {
    for end in ENDS {
        for held in [OutOfService, Down, Starting, Unknown] {
            let mut world = World::new();
            world.says(Up);
            world.registry.act_for(Author { who: "oncall".into(), reason: "new disk".into() });
            assert_eq!(world.operator_sets(held), held);
            world.registry.act_for(Author::default());
            for said in Status::ALL {
                assert_eq!(world.says(said), held, "{said}");
            }
            assert_eq!(world.hook_sets(Up), held, "a hook cannot replace an operator override");
            assert_eq!(world.beats(START_MS, Up), Outcome::Done, "no re-registration is needed");
            world.ends(end);
            assert_eq!(world.says(Up), held, "{end:?}");
            let by = world.registration().override_origin.as_deref().expect("override should have an origin");
            assert_eq!((&*by.author.who, by.ends_with), ("oncall", OverrideEnd::Removal));
            assert_eq!(world.removes(None), Outcome::Done);
            assert_eq!((world.status(), world.registry.kept_overrides().len()), (Up, 0));
            world.ends(end);
            assert_eq!(world.says(Up), Up);
        }
    }
}

#[test]
fn an_override_waits_for_an_instance_that_is_away() {
    let mut world = World::new();
    assert_eq!(world.sets(OutOfService, true), Outcome::NotFound, "the instance was never registered");
    world.says(Up);
    world.operator_sets(OutOfService);
    world.ends(End::Cancels);
    assert_eq!(world.registry.kept_overrides().len(), 1);
    assert_eq!(world.sets(Down, true), Outcome::Done);
    assert_eq!(world.says(Up), Down);
    world.ends(End::Cancels);
    assert_eq!((world.removes(None), world.removes(None)), (Outcome::Done, Outcome::NotFound));
    assert_eq!(world.says(Up), Up);
}

/// A process that reports, itself or through a hook, that it cannot serve must not receive traffic.
#[test]
fn an_operators_up_replaces_only_what_the_client_says_of_being_out_of_service() {
    let mut world = World::new();
    world.says(OutOfService);
    assert_eq!(world.operator_sets(Up), Up);
    for (said, shown) in [(OutOfService, Up), (Starting, Starting), (Down, Down), (Up, Up)] {
        assert_eq!(world.says(said), shown, "{said}");
    }
    for end in ENDS {
        assert_eq!(world.hook_sets(OutOfService), OutOfService);
        world.ends(end);
        assert_eq!(world.says(OutOfService), Up, "{end:?}");
    }
}

#[test]
fn a_removed_override_leaves_the_clients_word_and_not_that_of_whoever_removes_it() {
    let mut world = World::new();
    for value in [None, Some(OutOfService), Some(Up)] {
        world.says(Starting);
        world.hook_sets(OutOfService);
        world.removes(value);
        assert_eq!(world.status(), Starting, "{value:?}");
    }
    // The client's status is unknown here, because a peer replicated the instance with an override.
    let instance =
        Instance { status: OutOfService, overridden_status: OutOfService, ..plain_instance(&key()) };
    let (last_dirty_ms, origin) = (Some(START_MS + 1), Origin::Replication);
    world.apply(Command::Cancel { key: key(), origin: Origin::Client });
    world.apply(Command::Register { key: key(), instance: instance.into(), last_dirty_ms, origin });
    world.removes(Some(Up));
    assert_eq!(world.status(), Up);
}

#[test]
fn a_status_that_older_rules_left_behind_ends_with_the_override() {
    let mut world = World { registry: Registry::default(), now_ms: START_MS };
    world.wait(0);
    world.apply(Command::RaiseFormat { to: StorageFormat::NAMES_AUTHORS });
    world.says(OutOfService);
    assert_eq!(world.says(Up), OutOfService, "Eureka's rules keep the previous status");
    world.apply(Command::RaiseFormat { to: StorageFormat::LAST_WORD });
    assert_eq!(world.status(), OutOfService, "a format upgrade alone does not change the status");
    world.removes(None);
    assert_eq!(world.status(), Up);
}

#[test]
fn more_overrides_than_the_bound_are_refused() {
    let mut world = World::new();
    let key = |number: usize| key_of("APP", &number.to_string());
    let set = |registry: &mut Registry, number: usize| {
        let instance = plain_instance(&key(number)).into();
        registry.register(key(number), instance, None, Origin::Client, &mut Vec::new());
        registry.set_status(&key(number), OutOfService, None, true, Origin::Client, &mut Vec::new())
    };
    for number in 0..MAX_KEPT_OVERRIDES {
        assert_eq!(set(&mut world.registry, number), Outcome::Done);
    }
    assert_eq!(set(&mut world.registry, MAX_KEPT_OVERRIDES), Outcome::TooManyOverrides);
    assert_eq!(world.registry.get(&key(MAX_KEPT_OVERRIDES)).map(|it| it.status), Some(Up));
    assert_eq!(set(&mut world.registry, 0), Outcome::Done, "an existing override can be updated");
    world.registry.remove_status(&key(0), None, None, Origin::Client, &mut Vec::new());
    assert_eq!(set(&mut world.registry, MAX_KEPT_OVERRIDES), Outcome::Done);
}

fn at(key: &Key, ip_addr: &str, host_name: &str) -> Instance {
    Instance { ip_addr: ip_addr.into(), host_name: host_name.into(), ..plain_instance(key) }
}

#[test]
fn formats_5_and_6_still_flag_the_previous_holder_of_an_address() {
    let mut world = World::new();
    let (old, new) = (key_of("ORDERS", "old"), key_of("BILLING", "new"));
    let register = |world: &mut World, key: &Key, ip_addr: &str, host_name: &str| {
        let instance = at(key, ip_addr, host_name).into();
        let mut changes = Vec::new();
        world.registry.register(key.clone(), instance, None, Origin::Client, &mut changes);
        changes
    };
    let has_address = |world: &World, key: &Key| {
        !world.registry.get(key).expect("instance should be registered").lost_address
    };

    register(&mut world, &old, "10.1.0.7", "orders-old");
    let changes = register(&mut world, &new, "10.1.0.7", "billing-1");
    assert!(!has_address(&world, &old) && has_address(&world, &new));
    assert!(changes.iter().any(|change| matches!(change, Change::Put { key, .. } if *key == old)));
    // A renewal shows that both are alive and share the address, for example behind a proxy.
    world.registry.renew(&old, None, None, None, Origin::Client, &mut Vec::new());
    assert!(has_address(&world, &old));
    register(&mut world, &key_of("CART", "third"), "10.1.0.7", "cart-1");
    assert!(has_address(&world, &old) && has_address(&world, &new));

    // No takeover for a different address, loopback, or two names registered by one starting process.
    for (ip_addr, host_name, is_taken) in [
        ("10.1.0.9", "other", false),
        ("127.0.0.1", "other", false),
        ("10.1.0.8", "one", false),
        ("10.1.0.8", "other", true),
    ] {
        let mut world = World::new();
        let first = if ip_addr == "127.0.0.1" { ip_addr } else { "10.1.0.8" };
        register(&mut world, &old, first, "one");
        register(&mut world, &new, ip_addr, host_name);
        assert_eq!(!has_address(&world, &old), is_taken, "{ip_addr} {host_name}");
    }
    // The same host, but long after the first registration, so this is a new process.
    let mut world = World::new();
    register(&mut world, &old, "10.1.0.8", "one");
    world.wait(10_000);
    register(&mut world, &new, "10.1.0.8", "one");
    assert!(!has_address(&world, &old));
    register(&mut world, &old, "10.1.0.8", "one");
    assert!(has_address(&world, &old), "re-registration reclaims the address");
}

#[test]
fn from_format_7_a_registration_does_not_touch_other_instances_at_its_address() {
    let mut world = World::new();
    let (old, new) = (key_of("ORDERS", "old"), key_of("BILLING", "new"));
    world.registry.register(
        old.clone(),
        at(&old, "10.1.0.7", "a").into(),
        None,
        Origin::Client,
        &mut Vec::new(),
    );
    world.apply(Command::RaiseFormat { to: StorageFormat::SHARED_ADDRESSES });
    let before = world.registry.get(&old).cloned();
    world.registry.register(
        new.clone(),
        at(&new, "10.1.0.7", "b").into(),
        None,
        Origin::Client,
        &mut Vec::new(),
    );
    assert_eq!(world.registry.get(&old).cloned(), before);
}

#[test]
fn a_peer_cannot_remove_an_operator_override() {
    let mut world = World::new();
    world.apply(Command::RaiseFormat { to: StorageFormat::INDEPENDENT_SITES });
    world.says(Up);
    let set = |until_removed, origin| Command::SetStatus {
        key: key(),
        status: OutOfService,
        last_dirty_ms: None,
        until_removed,
        origin,
    };
    let remove = |origin| Command::RemoveStatus { key: key(), status: Some(Up), last_dirty_ms: None, origin };
    world.apply(set(true, Origin::Client));
    // The peer drains the instance, and the instance restarts.
    world.apply(set(false, Origin::Replication));
    world.apply(remove(Origin::Replication));
    assert_eq!(world.status(), OutOfService);
    // The same applies while the instance is not registered.
    world.apply(Command::Cancel { key: key(), origin: Origin::Replication });
    world.apply(remove(Origin::Replication));
    assert_eq!(world.says(Up), OutOfService);

    world.apply(remove(Origin::Client));
    world.apply(set(false, Origin::Replication));
    world.apply(remove(Origin::Replication));
    assert_eq!(world.status(), Up, "a peer can still remove its own override");
}
