//! A client polls real views once a second. It drops responses and switches nodes, and never checks the hash code.

use std::collections::BTreeMap;
use std::sync::Arc;

use proptest::collection::vec;
use proptest::prelude::*;
use rs_registry_core::command::Command;
use rs_registry_core::eureka::WireFormat;
use rs_registry_core::registry::{Instance, Origin, Registry};
use rs_registry_core::view::{FetchKind, View};
use rs_registry_testkit::arbitrary::{key_of, plain_instance};
use rs_registry_testkit::search_size;
use serde_json::Value;

use super::*;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Applied,
    /// The client stores the cookie, and the node notices nothing.
    Discarded,
    /// The client stores the cookie, but the node cannot send the body.
    Aborted,
    /// The node sends everything, and nothing arrives.
    Lost,
}

#[derive(Default)]
struct World {
    registry: Registry,
    view: Arc<View>,
    index: u64,
    seconds: u64,
    nodes: [DeliveryChain; 2],
    cookie: u64,
    is_congested: bool,
    /// Host names by instance ID.
    truth: BTreeMap<String, String>,
    cache: BTreeMap<String, String>,
    received: usize,
    full_fetches: usize,
}

impl World {
    fn change(&mut self, number: u16, is_removal: bool) {
        self.index += 1;
        let key = key_of(&format!("APP-{}", number % 3), &number.to_string());
        let origin = Origin::Client;
        let command = if is_removal {
            self.truth.remove(key.id.as_str());
            Command::Cancel { key, origin }
        } else {
            let host = format!("host-{}", self.index);
            self.truth.insert(key.id.to_string(), host.clone());
            let instance = Instance {
                host_name: host.into(),
                instance_id: Some(key.id.as_str().into()),
                ..plain_instance(&key)
            };
            Command::Register { key, instance: instance.into(), last_dirty_ms: None, origin }
        };
        let mut changes = Vec::new();
        self.registry.advance_time(self.seconds as i64 * 1000, &mut changes);
        command.apply(&mut self.registry, &mut changes);
        self.view = Arc::new(self.view.update(&changes, self.index));
    }

    fn poll(&mut self, node: usize, fate: Fate) {
        self.fetch(FetchKind::Delta, node, fate);
    }

    fn fetch(&mut self, kind: FetchKind, node: usize, fate: Fate) {
        let is_full_fetch = kind == FetchKind::Full;
        self.full_fetches += usize::from(is_full_fetch);
        self.seconds += 1;
        // Renewals advance the log too.
        self.index += 3;
        let request = BulkRequest {
            path_hash: is_full_fetch.into(),
            version: self.cookie,
            is_full_fetch,
            has_missed_poll: false,
            is_congested: self.is_congested,
        };
        let (serial, history) =
            self.nodes[node].begin(request, Tick::after(Duration::from_secs(self.seconds)));
        if history.has_unfinished_full_fetch && !is_full_fetch {
            return self.fetch(FetchKind::Full, node, fate);
        }
        let view = match history.received_until {
            Some(index) if !is_full_fetch => self.view.with_delta_after(index),
            _ => self.view.clone(),
        };
        if fate != Fate::Aborted {
            self.nodes[node].complete(
                serial,
                BulkResponse { index: self.index, version: view.index(), counts_as_repeat: true },
            );
        }
        if fate != Fate::Lost {
            self.cookie = view.index();
        }
        if fate == Fate::Applied {
            if is_full_fetch {
                self.cache.clear();
            }
            self.apply(
                serde_json::from_slice(&view.bulk(kind, WireFormat::CompactJson, false).into_bytes())
                    .unwrap(),
            );
        }
    }

    fn apply(&mut self, delta: Value) {
        let apps = delta["applications"]["application"].as_array().unwrap();
        for instance in apps.iter().flat_map(|app| app["instance"].as_array().unwrap()) {
            let [id, host] =
                ["instanceId", "hostName"].map(|name| instance[name].as_str().unwrap().to_owned());
            self.received += 1;
            if instance["actionType"] == "DELETED" {
                self.cache.remove(&id);
            } else {
                self.cache.insert(id, host);
            }
        }
    }
}

/// Each round has its changes, a node, and the fates of the responses before one is applied.
type Round = (Vec<(u16, bool)>, usize, Vec<Fate>);

fn rounds(max_failures: usize) -> impl Strategy<Value = Vec<Round>> {
    let fate = prop_oneof![8 => Just(Fate::Discarded), 1 => Just(Fate::Aborted), 1 => Just(Fate::Lost)];
    let node = prop::bool::weighted(0.15).prop_map(usize::from);
    vec((vec((0..9_u16, any::<bool>()), 0..3), node, vec(fate, 0..=max_failures)), 1..12)
}

fn play(world: &mut World, (changes, node, fates): Round) {
    changes.into_iter().for_each(|(number, is_removal)| world.change(number, is_removal));
    fates.into_iter().chain([Fate::Applied]).for_each(|fate| world.poll(node, fate));
}

proptest! {
    #[test]
    fn one_applied_response_in_six_keeps_the_cache_exact(rounds in rounds(5)) {
        let mut world = World::default();
        for round in rounds {
            play(&mut world, round);
            prop_assert_eq!(&world.cache, &world.truth);
        }
    }

    #[test]
    fn a_congested_node_keeps_the_cache_exact(rounds in rounds(0), full_fetch_at in 0..12_usize) {
        let mut world = World { is_congested: true, ..World::default() };
        for (number, round) in rounds.into_iter().enumerate() {
            if number == full_fetch_at {
                world.fetch(FetchKind::Full, 0, Fate::Applied);
            }
            play(&mut world, round);
            prop_assert_eq!(&world.cache, &world.truth);
        }
    }

    #[test]
    fn a_congested_node_repairs_any_loss_within_two_minutes(rounds in rounds(4)) {
        let mut world = World { is_congested: true, ..World::default() };
        rounds.into_iter().for_each(|round| play(&mut world, round));
        world.change(0, false);
        world.fetch(FetchKind::Full, 0, Fate::Discarded);
        (0..=120).for_each(|_| world.poll(0, Fate::Applied));
        prop_assert_eq!(world.cache, world.truth);
    }

    #[test]
    fn the_backstop_repairs_any_loss_within_a_minute(rounds in rounds(9)) {
        let mut world = World::default();
        rounds.into_iter().for_each(|round| play(&mut world, round));
        (0..60).for_each(|_| world.poll(0, Fate::Applied));
        prop_assert_eq!(world.cache, world.truth);
    }
}

#[test]
fn a_congested_node_makes_up_for_a_discarded_response_at_any_poll_interval() {
    // With a longer interval, Eureka too sends some changes only once.
    for interval_secs in (10..90).rev().step_by(search_size(10, 1)) {
        for discarded in 0..12 {
            let mut world = World { is_congested: true, ..World::default() };
            for poll in 0..25 {
                world.change(poll, false);
                world.seconds += interval_secs - 1;
                // Lets old changes leave the delta before the poll.
                world.change(100, false);
                world.poll(0, if poll == discarded { Fate::Discarded } else { Fate::Applied });
            }
            assert_eq!(world.cache, world.truth, "every {interval_secs} s, discarding poll {discarded}");
        }
    }
}

#[test]
fn a_late_change_does_not_bring_back_a_mass_start() {
    let mut world = World::default();
    (0..500).for_each(|number| world.change(number, false));
    world.index += 300;
    let cached_index = world.index;
    world.index += 1100;
    world.change(500, false);
    assert_eq!(world.view.with_delta_after(cached_index).delta_count(), 1);
}

#[test]
fn a_change_is_received_about_ten_times() {
    let mut world = World::default();
    for number in 0..600 {
        world.change(number, false);
        world.poll(0, Fate::Applied);
    }
    assert!((6..=12).contains(&(world.received / 600)), "{}", world.received);
}

#[test]
fn changes_are_repeated_even_if_a_full_fetch_contained_them() {
    for (is_congested, repeats) in [(false, 6), (true, 1)] {
        let mut world = World { is_congested, ..World::default() };
        world.change(0, false);
        world.fetch(FetchKind::Full, 0, Fate::Applied);
        (0..30).for_each(|_| world.poll(0, Fate::Applied));
        assert_eq!(world.received, 1 + repeats);
    }
}

#[test]
fn an_unfinished_full_fetch_is_repeated_once() {
    let mut world = World::default();
    world.change(0, false);
    world.fetch(FetchKind::Full, 0, Fate::Aborted);
    (0..3).for_each(|_| world.poll(0, Fate::Applied));
    assert_eq!(world.cache, world.truth);
    assert_eq!(world.full_fetches, 2);
}
