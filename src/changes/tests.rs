//! Subscribers must converge on the registry's state, even if they disconnect or switch nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;
use rs_registry_core::registry::{
    Change, ChangeCause, EncodedInstance, Instance, InstanceKey, Origin, Registration, Registry, Status,
};
use rs_registry_testkit::arbitrary::{APPS, entries, key_of, plain_instance, plain_registration};
use tokio::time::timeout;

use super::history::{ChangeHistory, MAX_CHANGES};
use super::*;

type SubscriberCache = BTreeMap<InstanceKey, (Status, EncodedInstance)>;

/// A simulated subscriber that reads in small batches.
struct TestSubscriber {
    filter: InstanceFilter,
    position: FeedPosition,
    cache: SubscriberCache,
}

impl TestSubscriber {
    fn read(&mut self, history: &ChangeHistory, registry: &Registry, disconnects: bool) {
        loop {
            let Ok(batch) = history.after(self.position, self.filter.topics(), 2) else {
                assert!(self.position < history.start(), "{} is retained but was rejected", self.position);
                let has_last_entry = self.position.complete_index() + 1 < history.end().index();
                assert!(has_last_entry, "{}: the last entry must always be retained", self.position);
                self.cache = expected_cache(registry, &self.filter);
                self.position = history.end();
                return;
            };
            for record in &batch.changes {
                assert!(record.position > self.position, "{} was delivered twice", record.position);
                // Round-trip the position as a client would, whether or not the change matched.
                self.position = record.position.to_string().parse().expect("valid position");
                if let Some(action) = self.filter.classify(record) {
                    self.apply(record, action);
                }
                if disconnects {
                    return;
                }
            }
            self.position = batch.position;
            if batch.is_last {
                return;
            }
        }
    }

    fn apply(&mut self, record: &ChangeRecord, action: WatchAction) {
        let ChangeKind::Instance { key, after, .. } = &record.kind else { panic!("{record:?}") };
        match action {
            WatchAction::Put => {
                let after = after.as_ref().expect("a put should carry a registration");
                self.cache.insert(key.clone(), (after.status, after.instance.clone()));
            }
            WatchAction::Deleted => {
                assert!(self.cache.remove(key).is_some(), "{key} was deleted without a prior put")
            }
        }
    }
}

fn expected_cache(registry: &Registry, filter: &InstanceFilter) -> SubscriberCache {
    let matching =
        registry.registrations().filter(|(key, registration)| filter.matches(&key.app, registration));
    matching.map(|(key, registration)| (key, (registration.status, registration.instance.clone()))).collect()
}

fn filter() -> impl Strategy<Value = InstanceFilter> {
    let apps = option::of(vec(select(APPS.to_vec()), 1..3).prop_map(|apps| apps.join(",")));
    let status_and_zone =
        (option::of(select(vec!["up", "UP,OUT_OF_SERVICE", "down"])), option::of(Just("1")));
    (apps, status_and_zone, option::of(select(vec!["x", "y"]))).prop_map(|(apps, (status, zone), vip)| {
        let mut filter = InstanceFilter::default();
        let given = [("app", apps.as_deref()), ("status", status), ("zone", zone), ("vip", vip)].into_iter();
        for (name, value) in given.filter_map(|(name, value)| Some((name, value?))) {
            filter.add(name, value).expect("valid filter");
        }
        filter
    })
}

/// What the subscriber does after each entry.
#[derive(Debug, Clone, Copy)]
enum SubscriberStep {
    Offline,
    Read { at_other_node: bool, disconnects: bool },
}

fn steps() -> impl Strategy<Value = SubscriberStep> {
    let reads = (any::<bool>(), any::<bool>());
    prop_oneof![
        2 => Just(SubscriberStep::Offline),
        3 => reads.prop_map(|(at_other_node, disconnects)| SubscriberStep::Read { at_other_node, disconnects }),
    ]
}

proptest! {
    #[test]
    fn changes_are_delivered_exactly_once(
        entries in entries(40), filter in filter(), steps in vec(steps(), 40), restarted in 0..40_usize,
    ) {
        let mut registry = Registry::default();
        let mut nodes = [(); 2].map(|()| ChangeHistory::after_entry(0, &registry));
        let position = nodes[0].end();
        let mut subscriber = TestSubscriber { filter, position, cache: SubscriberCache::new() };
        for (entry_index, (entry, next)) in entries.iter().zip(steps).enumerate() {
            let index = entry_index as u64 + 1;
            if entry_index == restarted {
                // A restarted node has the state but no history.
                nodes[1] = ChangeHistory::after_entry(entry_index as u64, &registry);
            }
            let (_, changes) = entry.apply(&mut registry);
            for node in &mut nodes {
                node.record(index, &changes, &registry);
            }
            if let SubscriberStep::Read { at_other_node, disconnects } = next {
                subscriber.read(&nodes[usize::from(at_other_node)], &registry, disconnects);
                if !disconnects {
                    prop_assert_eq!(&subscriber.cache, &expected_cache(&registry, &subscriber.filter));
                }
            }
        }
        subscriber.read(&nodes[0], &registry, false);
        prop_assert_eq!(subscriber.cache, expected_cache(&registry, &subscriber.filter));
    }
}

fn register(registry: &mut Registry, history: &mut ChangeHistory, index: u64, id: &str, status: Status) {
    let key = key_of("ORDERS", id);
    let instance = Instance { status, ..plain_instance(&key) };
    let mut changes = Vec::new();
    registry.register(key, instance.into(), Some(index as i64), Origin::Client, &mut changes);
    history.record(index, &changes, registry);
}

#[test]
fn history_is_bounded_and_reports_its_start() {
    let mut registry = Registry::default();
    let mut history = ChangeHistory::after_entry(0, &registry);
    let many = MAX_CHANGES as u64 + 10;
    for index in 1..=many {
        register(&mut registry, &mut history, index, "i", Status::Up);
    }
    let first: FeedPosition = "10-1".parse().expect("valid position");
    assert_eq!(history.start(), first);
    let orders = [ChangeTopic::App(key_of("ORDERS", "i").app)];
    for topics in [&[][..], &orders] {
        let batch = history.after(first, topics, usize::MAX - 1).expect("position should be retained");
        assert_eq!((batch.changes.len(), batch.position), (MAX_CHANGES, FeedPosition::end_of(many)));
        assert!(history.after(FeedPosition::end_of(9), topics, 1).is_err());
        assert!(history.after(FeedPosition::end_of(many + 1), topics, 1).is_err());
    }
}

#[test]
fn losing_the_last_up_instance_is_an_outage() {
    let mut registry = Registry::default();
    let mut history = ChangeHistory::after_entry(0, &registry);
    register(&mut registry, &mut history, 1, "a", Status::Up);
    register(&mut registry, &mut history, 2, "b", Status::Up);
    register(&mut registry, &mut history, 3, "a", Status::Down);
    let mut changes = Vec::new();
    registry.cancel(&key_of("ORDERS", "b"), Origin::Client, &mut changes);
    registry.cancel(&key_of("ORDERS", "a"), Origin::Client, &mut changes);
    history.record(4, &changes, &registry);
    let batch = history.after(FeedPosition::end_of(0), &[], 10).expect("history should retain all changes");
    let outages: Vec<_> = batch
        .changes
        .iter()
        .map(|record| match record.kind {
            ChangeKind::Instance { outage, .. } => outage,
            ChangeKind::SelfPreservation { .. } | ChangeKind::Alert(_) => None,
        })
        .collect();
    assert_eq!(outages, [None, None, None, Some(0), None]);
}

#[tokio::test(start_paused = true)]
async fn only_subscribers_of_the_application_or_vip_are_woken() {
    let changes = Arc::new(ChangeFeed::after_entry(0, &Registry::default()));
    let (waker, (applied_tx, applied)) = (changes.clone(), tokio::sync::watch::channel(0));
    let waker = tokio::spawn(async move { waker.wake_listeners(applied, || std::future::ready(())).await });
    tokio::task::yield_now().await;
    let subscribe = |name: &str, value: &str| {
        let mut filter = InstanceFilter::default();
        filter.add(name, value).expect("valid filter");
        changes.subscribe(filter.topics())
    };
    let (all, orders, billing) =
        (changes.subscribe(&[]), subscribe("app", "orders"), subscribe("app", "billing"));
    let (vip, other_vip) = (subscribe("vip", "Shop"), subscribe("vip", "other"));
    let key = key_of("ORDERS", "i");
    let instance = Instance { vip_address: Some("x, shop".into()), ..plain_instance(&key) };
    let previous = Arc::new(Registration { instance: instance.into(), ..plain_registration(&key) });
    let removed = Change::Removed { key, previous, cause: ChangeCause::Expired };
    changes.record(1, &[removed], &Registry::default());
    assert!(
        timeout(Duration::from_secs(60), all.changed()).await.is_err(),
        "woke before the entry was applied"
    );
    applied_tx.send_replace(1);
    all.changed().await;
    orders.changed().await;
    vip.changed().await;
    for other in [&billing, &other_vip] {
        assert!(timeout(Duration::from_secs(60), other.changed()).await.is_err());
    }
    changes.wake_all();
    billing.changed().await;
    waker.abort();
}
