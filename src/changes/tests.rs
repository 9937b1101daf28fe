//! Subscribers must converge on the registry's state, even if they disconnect or switch nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;
use rs_registry_core::registry::arbitrary::{APPS, entries, key_of, plain_instance, plain_registration};
use rs_registry_core::registry::{
    Cause, Change, EncodedInstance, Instance, Key, Origin, Registration, Registry, Status,
};
use tokio::time::timeout;

use super::history::MAX_CHANGES;
use super::*;

type Known = BTreeMap<Key, (Status, EncodedInstance)>;

/// A simulated subscriber that reads in small batches.
struct Follower {
    filter: Filter,
    position: Position,
    known: Known,
}

impl Follower {
    fn read(&mut self, history: &History, registry: &Registry, breaks_off: bool) {
        loop {
            let Ok(part) = history.after(self.position, self.filter.topics(), 2) else {
                assert!(self.position < history.since(), "{} is retained but was rejected", self.position);
                let has_last_entry = self.position.complete_index() + 1 < history.end().index();
                assert!(has_last_entry, "{}: the last entry must always be retained", self.position);
                self.known = shown(registry, &self.filter);
                self.position = history.end();
                return;
            };
            for recorded in &part.changes {
                assert!(recorded.position > self.position, "{} was delivered twice", recorded.position);
                // Round-trip the position as a client would, whether or not the change matched.
                self.position = recorded.position.to_string().parse().expect("valid position");
                if let Some(seen) = self.filter.see(recorded) {
                    self.take(recorded, seen);
                }
                if breaks_off {
                    return;
                }
            }
            self.position = part.position;
            if part.is_last {
                return;
            }
        }
    }

    fn take(&mut self, recorded: &Recorded, seen: Seen) {
        let What::Instance { key, after, .. } = &recorded.what else { panic!("{recorded:?}") };
        match seen {
            Seen::Put => {
                let after = after.as_ref().expect("a put should carry a registration");
                self.known.insert(key.clone(), (after.status, after.instance.clone()));
            }
            Seen::Deleted => {
                assert!(self.known.remove(key).is_some(), "{key} was deleted without a prior put")
            }
        }
    }
}

fn shown(registry: &Registry, filter: &Filter) -> Known {
    let matching = registry.registrations().filter(|(key, of)| filter.matches(&key.app, of));
    matching.map(|(key, of)| (key, (of.status, of.instance.clone()))).collect()
}

fn filter() -> impl Strategy<Value = Filter> {
    let apps = option::of(vec(select(APPS.to_vec()), 1..3).prop_map(|apps| apps.join(",")));
    let words = (option::of(select(vec!["up", "UP,OUT_OF_SERVICE", "down"])), option::of(Just("1")));
    (apps, words, option::of(select(vec!["x", "y"]))).prop_map(|(apps, (status, zone), vip)| {
        let mut filter = Filter::default();
        let given = [("app", apps.as_deref()), ("status", status), ("zone", zone), ("vip", vip)].into_iter();
        for (name, value) in given.filter_map(|(name, value)| Some((name, value?))) {
            filter.add(name, value).expect("valid filter");
        }
        filter
    })
}

/// What the subscriber does after each entry.
#[derive(Debug, Clone, Copy)]
enum Move {
    Away,
    Reads { at_other_node: bool, breaks_off: bool },
}

fn moves() -> impl Strategy<Value = Move> {
    let reads = (any::<bool>(), any::<bool>());
    prop_oneof![
        2 => Just(Move::Away),
        3 => reads.prop_map(|(at_other_node, breaks_off)| Move::Reads { at_other_node, breaks_off }),
    ]
}

proptest! {
    #[test]
    fn nothing_is_missed_and_nothing_comes_twice(
        entries in entries(40), filter in filter(), moves in vec(moves(), 40), restarted in 0..40_usize,
    ) {
        let mut registry = Registry::default();
        let mut nodes = [(); 2].map(|()| History::after_entry(0, &registry));
        let position = nodes[0].end();
        let mut follower = Follower { filter, position, known: Known::new() };
        for (place, (entry, next)) in entries.iter().zip(moves).enumerate() {
            let index = place as u64 + 1;
            if place == restarted {
                // A restarted node has the state but no history.
                nodes[1] = History::after_entry(place as u64, &registry);
            }
            let (_, changes) = entry.apply(&mut registry);
            for node in &mut nodes {
                node.record(index, &changes, &Authors::default(), &registry);
            }
            if let Move::Reads { at_other_node, breaks_off } = next {
                follower.read(&nodes[usize::from(at_other_node)], &registry, breaks_off);
                if !breaks_off {
                    prop_assert_eq!(&follower.known, &shown(&registry, &follower.filter));
                }
            }
        }
        follower.read(&nodes[0], &registry, false);
        prop_assert_eq!(follower.known, shown(&registry, &follower.filter));
    }
}

fn register(registry: &mut Registry, history: &mut History, index: u64, id: &str, status: Status) {
    let key = key_of("ORDERS", id);
    let instance = Instance { status, ..plain_instance(&key) };
    let mut changes = Vec::new();
    registry.register(key, instance.into(), Some(index as i64), Origin::Client, &mut changes);
    history.record(index, &changes, &Authors::default(), registry);
}

#[test]
fn the_history_is_bounded_and_says_where_it_begins() {
    let mut registry = Registry::default();
    let mut history = History::after_entry(0, &registry);
    let many = MAX_CHANGES as u64 + 10;
    for index in 1..=many {
        register(&mut registry, &mut history, index, "i", Status::Up);
    }
    let first: Position = "10-1".parse().expect("valid position");
    assert_eq!(history.since(), first);
    let orders = [Topic::App(key_of("ORDERS", "i").app)];
    for topics in [&[][..], &orders] {
        let part = history.after(first, topics, usize::MAX - 1).expect("position should be retained");
        assert_eq!((part.changes.len(), part.position), (MAX_CHANGES, Position::end_of(many)));
        assert!(history.after(Position::end_of(9), topics, 1).is_err());
        assert!(history.after(Position::end_of(many + 1), topics, 1).is_err());
    }
}

#[test]
fn the_last_instance_that_was_up_is_noticed() {
    let mut registry = Registry::default();
    let mut history = History::after_entry(0, &registry);
    register(&mut registry, &mut history, 1, "a", Status::Up);
    register(&mut registry, &mut history, 2, "b", Status::Up);
    register(&mut registry, &mut history, 3, "a", Status::Down);
    let mut changes = Vec::new();
    registry.cancel(&key_of("ORDERS", "b"), Origin::Client, &mut changes);
    registry.cancel(&key_of("ORDERS", "a"), Origin::Client, &mut changes);
    history.record(4, &changes, &Authors::default(), &registry);
    let part = history.after(Position::end_of(0), &[], 10).expect("history should retain all changes");
    let outages: Vec<_> = part
        .changes
        .iter()
        .map(|recorded| match recorded.what {
            What::Instance { outage, .. } => outage,
            What::SelfPreservation { .. } | What::Alert(_) => None,
        })
        .collect();
    assert_eq!(outages, [None, None, None, Some(0), None]);
}

#[tokio::test(start_paused = true)]
async fn only_those_who_follow_an_application_or_its_vip_are_woken() {
    let changes = Arc::new(ChangeFeed::after_entry(0, &Registry::default()));
    let (waking, (applies, applied)) = (changes.clone(), tokio::sync::watch::channel(0));
    let waking = tokio::spawn(async move { waking.wake_listeners(applied, || std::future::ready(())).await });
    tokio::task::yield_now().await;
    let of = |name: &str, value: &str| {
        let mut filter = Filter::default();
        filter.add(name, value).expect("valid filter");
        changes.listen(filter.topics())
    };
    let (all, orders, billing) = (changes.listen(&[]), of("app", "orders"), of("app", "billing"));
    let (vip, other_vip) = (of("vip", "Shop"), of("vip", "other"));
    let key = key_of("ORDERS", "i");
    let instance = Instance { vip_address: Some("x, shop".into()), ..plain_instance(&key) };
    let former = Arc::new(Registration { instance: instance.into(), ..plain_registration(&key) });
    let removed = Change::Removed { key, former, cause: Cause::Expired };
    changes.record(1, &[removed], &Authors::default(), &Registry::default());
    assert!(
        timeout(Duration::from_secs(60), all.changed()).await.is_err(),
        "woke before the entry was applied"
    );
    applies.send_replace(1);
    all.changed().await;
    orders.changed().await;
    vip.changed().await;
    for other in [&billing, &other_vip] {
        assert!(timeout(Duration::from_secs(60), other.changed()).await.is_err());
    }
    changes.wake_all();
    billing.changed().await;
    waking.abort();
}
