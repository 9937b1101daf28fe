//! The size of an application according to the registry, against a fleet that knows which of its slots are filled.

use proptest::prelude::*;

use crate::cluster::StorageFormat;
use crate::command::Command;
use crate::registry::arbitrary::{key_of, plain_instance};
use crate::registry::{InstanceKey, Origin, Registry};

const SLOTS: usize = 6;

struct Fleet(Registry);

fn key(id: usize) -> InstanceKey {
    key_of("ORDERS", &id.to_string())
}

impl Fleet {
    fn new(size: usize) -> Self {
        let mut fleet = Self(Registry::default());
        fleet.0.raise_format(StorageFormat::HEARTBEATS);
        fleet.advance(1000);
        (0..size).for_each(|id| fleet.start(id));
        fleet
    }

    fn apply(&mut self, command: Command) {
        command.apply(&mut self.0, &mut Vec::new());
    }

    /// All listed instances renew afterward.
    fn advance(&mut self, seconds: i64) {
        self.0.advance_time(self.0.now_ms() + seconds * 1000, &mut Vec::new());
        for key in self.0.registrations().map(|(key, _)| key).collect::<Vec<_>>() {
            let origin = Origin::Client;
            self.apply(Command::Renew { key, last_dirty_ms: None, overridden: None, reported: None, origin });
        }
    }

    fn start(&mut self, id: usize) {
        let mut instance = plain_instance(&key(id));
        instance.ip_addr = format!("2001:db8::{id}").into();
        self.0.register(key(id), instance.into(), None, Origin::Client, &mut Vec::new());
    }

    fn crash(&mut self, id: usize) {
        let renew_seq = self.0.get(&key(id)).unwrap().lease.renew_seq;
        self.apply(Command::Expire { leases: vec![(key(id), renew_seq)] });
    }

    fn expected(&self) -> usize {
        self.0.expected_instances(&key(0).app, self.0.now_ms())
    }

    fn has_returned(&self, id: usize) -> bool {
        self.0.get(&key(id)).unwrap().lease.has_returned
    }
}

proptest! {
    /// Each step crashes a slot's instance, or fills the slot under the old or a new ID. All fit in ten minutes.
    #[test]
    fn size_is_the_number_of_slots(steps in proptest::collection::vec((0..SLOTS, any::<bool>()), 0..19)) {
        let mut fleet = Fleet::new(SLOTS);
        fleet.advance(3600);
        let mut slots: Vec<(usize, bool)> = (0..SLOTS).map(|id| (id, true)).collect();
        for (new_id, (slot, keeps_id)) in (SLOTS..).zip(steps) {
            let (id, is_running) = &mut slots[slot];
            if *is_running {
                fleet.crash(*id);
            } else {
                *id = if keeps_id { *id } else { new_id };
                fleet.start(*id);
                prop_assert_eq!(fleet.has_returned(*id), keeps_id);
            }
            *is_running = !*is_running;
            prop_assert_eq!(fleet.expected(), SLOTS);
            fleet.advance(31);
        }
    }
}

#[test]
fn deployment_that_does_not_deregister_keeps_the_size() {
    let mut fleet = Fleet::new(2);
    fleet.advance(3600);
    (2..4).for_each(|id| fleet.start(id));
    fleet.advance(30);
    (0..2).for_each(|id| fleet.crash(id));
    assert_eq!(fleet.expected(), 2);
}

#[test]
fn losses_count_for_ten_minutes() {
    for (size, lost) in [(6, 3), (300, 150), (1200, 600)] {
        let mut fleet = Fleet::new(size);
        // This one dies before its first renewal.
        fleet.0.advance_time(fleet.0.now_ms() + 20_000, &mut Vec::new());
        fleet.crash(0);
        fleet.advance(30);
        (1..lost).for_each(|id| fleet.crash(id));
        fleet.advance(569);
        assert_eq!(fleet.expected(), size);
        fleet.advance(31);
        assert_eq!(fleet.expected(), size - lost);
    }
}

#[test]
fn return_is_remembered_across_registrations() {
    let mut fleet = Fleet::new(2);
    fleet.apply(Command::Cancel { key: key(0), origin: Origin::Client });
    [0, 0, 1].into_iter().for_each(|id| fleet.start(id));
    assert_eq!([0, 1].map(|id| fleet.has_returned(id)), [true, false]);
}

#[test]
fn graceful_restart_takes_no_other_place() {
    let mut fleet = Fleet::new(4);
    fleet.advance(3600);
    fleet.crash(0);
    fleet.apply(Command::Cancel { key: key(1), origin: Origin::Client });
    fleet.start(1);
    assert_eq!(fleet.expected(), 4);
}
