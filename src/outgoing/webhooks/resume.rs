//! Resumes webhook delivery after a leader change. Changes older than the new leader's change feed are
//! reconstructed from the registry's delta, with the latest state of each instance.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use rs_registry_core::cluster::ClusterId;
use rs_registry_core::registry::{
    AlertEvent, AlertTransition, AppName, DELTA_RETENTION_MS, DeltaEntry, HealthState, InstanceId,
    Registration, Registry, Scope, SelfPreservation, Status,
};
use rs_registry_core::view::{AppView, View};
use xxhash_rust::xxh3::xxh3_64;

use super::message::{Event, Subscription};
use crate::changes::{ChangeFeed, Position, What};
use crate::outgoing::progress::NOTHING_RECEIVED_MS;

/// The change feed position at which a webhook resumes.
pub struct Resume {
    pub position: Position,
    /// The registry's record of earlier changes, if the webhook may have missed some.
    recent: Option<Recent>,
}

/// A snapshot of recent changes. It shares data instead of copying it, to keep the registry lock short.
struct Recent {
    now_ms: i64,
    delivered_ms: i64,
    entries: Vec<Entry>,
    self_preservation: Vec<(Scope, SelfPreservation)>,
    health: HealthState,
    view: Arc<View>,
    cluster: Option<ClusterId>,
}

struct Entry {
    seq: u64,
    change: DeltaEntry,
    /// The current registration, or `None` if the instance was removed.
    now: Option<Arc<Registration>>,
}

/// What the change feed covers after the resume position.
#[derive(Default)]
struct Later {
    /// Each changed instance with its status before the first change, or `None` if it was not registered.
    instances: HashMap<AppName, HashMap<InstanceId, Option<Status>>>,
    /// Scopes in which self-preservation was activated or deactivated.
    scopes: BTreeSet<Scope>,
    alert_keys: BTreeSet<Box<str>>,
}

/// Returns the initial progress of a webhook without a checkpoint, which normally receives only future
/// changes. In a new cluster it receives everything, because the previous leader may have failed before its
/// first checkpoint.
pub fn first_progress(registry: &Registry, changes: &ChangeFeed) -> i64 {
    let has_everything = changes.since() == Position::end_of(0);
    if has_everything { NOTHING_RECEIVED_MS } else { registry.now_ms() - 1 }
}

impl Resume {
    /// `delivered_ms` is the previous leader's progress in log time. `view` and `changes` must be consistent
    /// with `registry`.
    pub fn after(delivered_ms: i64, registry: &Registry, view: Arc<View>, changes: &ChangeFeed) -> Self {
        let recent = || {
            let later = registry.delta().entries().filter(|(_, entry)| entry.at_ms > delivered_ms);
            let entries = later.map(|(seq, change)| Entry {
                seq,
                change: change.clone(),
                now: registry.get(&change.key).cloned(),
            });
            let scopes = registry.self_preservation().filter(|(_, it)| it.since_ms > delivered_ms);
            Recent {
                now_ms: registry.now_ms(),
                delivered_ms,
                entries: entries.collect(),
                self_preservation: scopes.map(|(scope, in_force)| (scope.clone(), *in_force)).collect(),
                health: registry.health(),
                view,
                cluster: registry.cluster_id(),
            }
        };
        Self {
            position: changes.position_at(delivered_ms),
            recent: (!changes.reaches_back_to(delivered_ms)).then(recent),
        }
    }

    /// Returns the events before the resume position that the webhook may have missed.
    pub fn missed(self, changes: &ChangeFeed, wanted: Subscription) -> Vec<Event> {
        self.recent
            .map(|recent| recent.events(&later_than(changes, self.position), wanted))
            .unwrap_or_default()
    }
}

impl Recent {
    fn events(mut self, later: &Later, wanted: Subscription) -> Vec<Event> {
        let is_later = |entry: &Entry| {
            let key = &entry.change.key;
            later.instances.get(&key.app).is_some_and(|of| of.contains_key(&key.id))
        };
        self.entries.retain(|entry| !is_later(entry));
        let outages = self.outages(later);
        let mark = self.cluster.map(|id| format!(".{:08x}", id.mark())).unwrap_or_default();
        // Hash the name: it may contain characters that are invalid in a request ID.
        let id_of =
            |since_ms: i64, name: &str| format!("recent-{since_ms}-{:016x}{mark}", xxh3_64(name.as_bytes()));
        if wanted.is_for_alerts() {
            let missed = self.health.alerts.iter().filter(|(key, record)| {
                record.notified_ms > self.delivered_ms && !later.alert_keys.contains(&***key)
            });
            let events = missed.filter_map(|(key, record)| {
                let notification = record.notification.clone()?;
                let event =
                    AlertEvent { key: (**key).into(), transition: AlertTransition::Started, notification };
                Event::alert(&id_of(record.notified_ms, key), record.notified_ms, &event, wanted)
            });
            return events.collect();
        }
        let mut events = Vec::new();
        for Entry { seq, change, now } in &self.entries {
            let outage = outages.get(seq).copied();
            let id = format!("recent-{seq}{mark}");
            let (at_ms, key) = (change.at_ms, &change.key);
            events.extend(Event::of_instance(&id, at_ms, key, None, now.as_deref(), outage, wanted));
        }
        // Scopes that were activated and deactivated again leave no trace in the registry.
        for (scope, in_force) in
            self.self_preservation.iter().filter(|(scope, _)| !later.scopes.contains(scope))
        {
            let id = id_of(in_force.since_ms, &scope.to_string());
            events.push(Event::self_preservation(&id, in_force.since_ms, scope, Some(in_force)));
        }
        events.sort_by_key(|event| event.at_ms);
        if self.delivered_ms < self.now_ms - DELTA_RETENTION_MS {
            events.insert(0, Event::missed(self.now_ms));
        }
        events
    }

    /// Finds the applications that had no `UP` instance at the start of the change feed. For each, maps the
    /// last delta entry that may have caused the outage to the number of remaining instances.
    fn outages(&self, later: &Later) -> HashMap<u64, usize> {
        let mut last = HashMap::<&AppName, u64>::new();
        for Entry { seq, change, now } in &self.entries {
            // An instance that was never UP cannot have caused an outage.
            let is_missed = |latest: &Arc<Registration>| {
                latest.lease.service_up_ms > 0 && latest.is_monitored(&change.key.app)
            };
            if change.deleted.as_ref().or(now.as_ref()).is_some_and(is_missed) {
                last.insert(&change.key.app, *seq);
            }
        }
        let nothing = HashMap::new();
        let outage = |(app, seq): (&AppName, u64)| {
            let later = later.instances.get(app).unwrap_or(&nothing);
            let instances = self.view.application(app).into_iter().flat_map(AppView::instances);
            let unchanged = instances.filter(|(id, _)| !later.contains_key(*id));
            let statuses =
                unchanged.map(|(_, it)| it.registration().status).chain(later.values().copied().flatten());
            let mut left = 0;
            for status in statuses {
                if status == Status::Up {
                    return None;
                }
                left += 1;
            }
            Some((seq, left))
        };
        last.into_iter().filter_map(outage).collect()
    }
}

fn later_than(changes: &ChangeFeed, mut position: Position) -> Later {
    let mut later = Later::default();
    while let Ok(part) = changes.after(position, &[]) {
        position = part.position;
        for recorded in &part.changes {
            match &recorded.what {
                What::Instance { key, before, .. } => {
                    let of_app = later.instances.entry(key.app.clone()).or_default();
                    // Only the first change carries the original status.
                    of_app
                        .entry(key.id.clone())
                        .or_insert_with(|| before.as_ref().map(|before| before.status));
                }
                What::SelfPreservation { scope, .. } => {
                    later.scopes.insert(scope.clone());
                }
                What::Alert(event) => later.alert_keys.extend(event.iter().map(|event| event.key.clone())),
            }
        }
        if part.is_last {
            break;
        }
    }
    later
}

#[cfg(test)]
mod tests {
    use rs_registry_core::registry::arbitrary::{START_MS, key_of, plain_instance};
    use rs_registry_core::registry::{Instance, Origin, Silence};

    use super::*;
    use crate::changes::Authors;
    use crate::config::WebhookEvents;

    fn resume(
        registry: &Registry,
        changes: &ChangeFeed,
        delivered_ms: i64,
        wanted: WebhookEvents,
    ) -> (Position, Vec<Event>) {
        let resume = Resume::after(delivered_ms, registry, Arc::new(View::of(registry, 1)), changes);
        (resume.position, resume.missed(changes, wanted.into()))
    }

    fn texts(events: &[Event]) -> Vec<&str> {
        events.iter().map(|event| event.text.as_str()).collect()
    }

    #[test]
    fn a_new_leader_goes_on_from_the_last_ones_progress() {
        let mut registry = Registry::default();
        let old = ChangeFeed::after_entry(0, &registry);
        let mut new = ChangeFeed::after_entry(0, &registry);
        let (a, b) = (key_of("ORDERS", "a"), key_of("ORDERS", "b"));
        for (index, key) in [(1, &a), (2, &b), (3, &a)] {
            let mut changes = Vec::new();
            registry.advance(START_MS + index * 1000, &mut changes);
            if index == 3 {
                registry.cancel(key, Origin::Client, &mut changes);
            } else {
                registry.register(
                    key.clone(),
                    plain_instance(key).into(),
                    None,
                    Origin::Client,
                    &mut changes,
                );
            }
            let index = index.unsigned_abs();
            old.record(index, &changes, &Authors::default(), &registry);
            new.record(index, &changes, &Authors::default(), &registry);
            if index == 2 {
                // Simulate a restart: the node has the state, but not the changes that produced it.
                new = ChangeFeed::after_entry(index, &registry);
            }
        }
        let resume = |changes: &ChangeFeed, ms| resume(&registry, changes, ms, WebhookEvents::All);
        // The old leader's feed has every change; the restarted node's has only the last.
        assert_eq!(resume(&old, START_MS + 1000), ("1-1".parse().expect("valid position"), Vec::new()));
        let (position, missed) = resume(&new, START_MS + 1000);
        assert_eq!((position, texts(&missed)), (Position::end_of(2), vec!["ORDERS/b is UP"]));
        // A new webhook receives everything in a new cluster, and otherwise no earlier changes.
        assert_eq!(resume(&old, first_progress(&registry, &old)), (Position::end_of(0), Vec::new()));
        assert_eq!(first_progress(&registry, &new), START_MS + 2999);
        assert_eq!(resume(&new, START_MS + 2000), (Position::end_of(2), Vec::new()));
        let (_, missed) = resume(&new, START_MS - DELTA_RETENTION_MS);
        assert_eq!(missed.len(), 2, "{missed:?}");
        assert!(missed[0].text.contains("fetch the full registry again"));
    }

    #[test]
    fn each_outage_from_before_the_history_is_told_once() {
        let mut registry = Registry::default();
        let mut changes = Vec::new();
        registry.advance(START_MS, &mut changes);
        let of = |app: &str, ids: &[&str]| ids.iter().map(|id| key_of(app, id)).collect::<Vec<_>>();
        let (gone, half, down) = (of("GONE", &["a", "b", "c"]), of("HALF", &["a", "b"]), of("DOWN", &["a"]));
        for key in [&gone[..], &half, &down].concat() {
            registry.register(key.clone(), plain_instance(&key).into(), None, Origin::Client, &mut changes);
        }
        registry.advance(START_MS + 1000, &mut changes);
        for key in gone.iter().chain(&half[..1]) {
            registry.cancel(key, Origin::Client, &mut changes);
        }
        let is_down = Instance { status: Status::Down, ..plain_instance(&down[0]) };
        registry.register(
            down[0].clone(),
            is_down.into(),
            Some(START_MS + 1000),
            Origin::Client,
            &mut changes,
        );
        // An application that never had an UP instance.
        let new = key_of("NEW", "a");
        let starting = Instance { status: Status::Starting, ..plain_instance(&new) };
        registry.register(new, starting.into(), None, Origin::Client, &mut changes);

        let history = ChangeFeed::after_entry(1, &registry);
        changes.clear();
        registry.advance(START_MS + 2000, &mut changes);
        registry.cancel(&half[1], Origin::Client, &mut changes);
        history.record(2, &changes, &Authors::default(), &registry);

        let (position, events) = resume(&registry, &history, START_MS, WebhookEvents::Outages);
        assert_eq!(
            texts(&events),
            ["GONE has no instance left", "DOWN has no instance left that is UP; one is registered"],
            "the outage of HALF is in the change feed"
        );
        assert!(events.iter().all(|it| it.id.starts_with("recent-") && it.id.ends_with("-outage")));
        let part = history.after(position, &[]).expect("position should be in the feed");
        let later: Vec<Event> =
            part.changes.iter().flat_map(|it| Event::of(it, WebhookEvents::Outages.into())).collect();
        assert_eq!(texts(&later), ["HALF has no instance left"]);
    }

    #[test]
    fn self_preservation_from_before_the_history_is_told_once() {
        let (mut registry, mut changes) = (Registry::default(), Vec::new());
        let silence = Some(Silence { silent: 3, leases: 4 });
        let (cluster, orders) = (Scope::Cluster, Scope::Application(key_of("ORDERS", "a").app));
        registry.advance(START_MS, &mut changes);
        let key = key_of("ORDERS", "a");
        registry.register(key.clone(), plain_instance(&key).into(), None, Origin::Client, &mut changes);
        registry.advance(START_MS + 1000, &mut changes);
        registry.set_self_preservation(cluster, silence, &mut changes);
        registry.advance(START_MS + 1500, &mut changes);
        // The node restarts at this point.
        let history = ChangeFeed::after_entry(1, &registry);
        changes.clear();
        registry.advance(START_MS + 2000, &mut changes);
        registry.set_self_preservation(orders, silence, &mut changes);
        history.record(2, &changes, &Authors::default(), &registry);

        let resume = |ms| resume(&registry, &history, ms, WebhookEvents::Outages);
        let (position, events) = resume(START_MS);
        assert_eq!(
            texts(&events),
            ["Self-preservation began in the cluster: 3 of 4 leases missed heartbeats at the same time"],
            "the activation for ORDERS is in the change feed"
        );
        let part = history.after(position, &[]).expect("position should be in the feed");
        assert_eq!(part.changes.len(), 1);
        let (_, events) = resume(START_MS + 1000);
        assert_eq!(events, [], "already delivered by the previous leader");
    }
}
