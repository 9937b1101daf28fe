//! Resumes webhook delivery after a leader change. Changes older than the new leader's change feed are
//! reconstructed from the registry's delta, with the latest state of each instance.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use rs_registry_core::cluster::ClusterId;
use rs_registry_core::registry::{
    AppName, DELTA_RETENTION_MS, DeltaEntry, InstanceId, PreservationScope, Registration, Registry,
    SelfPreservation, Status,
};
use rs_registry_core::view::{AppView, View};
use xxhash_rust::xxh3::xxh3_64;

use super::message::{WebhookEvent, WebhookSubscription};
use crate::changes::{ChangeFeed, ChangeKind, FeedPosition};
use crate::outgoing::NOTHING_RECEIVED_MS;

/// The change feed position at which a webhook resumes.
pub(crate) struct ResumePoint {
    pub position: FeedPosition,
    /// The registry's record of earlier changes, if the webhook may have missed some.
    recent: Option<RecentChanges>,
}

/// A snapshot of recent changes. It shares data instead of copying it, to keep the registry lock short.
struct RecentChanges {
    now_ms: i64,
    delivered_ms: i64,
    entries: Vec<RecentEntry>,
    self_preservation: Vec<(PreservationScope, SelfPreservation)>,
    view: Arc<View>,
    cluster: Option<ClusterId>,
}

struct RecentEntry {
    seq: u64,
    change: DeltaEntry,
    /// The current registration, or `None` if the instance was removed.
    current: Option<Arc<Registration>>,
}

/// What the change feed covers after the resume position.
#[derive(Default)]
struct FeedCoverage {
    /// Each changed instance with its status before the first change, or `None` if it was not registered.
    instances: HashMap<AppName, HashMap<InstanceId, Option<Status>>>,
    /// Scopes in which self-preservation was activated or deactivated.
    scopes: BTreeSet<PreservationScope>,
}

/// Returns the initial progress of a webhook without a checkpoint, which normally receives only future
/// changes. In a new cluster it receives everything, because the previous leader may have failed before its
/// first checkpoint.
pub(crate) fn initial_progress(registry: &Registry, changes: &ChangeFeed) -> i64 {
    let has_everything = changes.start() == FeedPosition::end_of(0);
    if has_everything { NOTHING_RECEIVED_MS } else { registry.now_ms() - 1 }
}

impl ResumePoint {
    /// `delivered_ms` is the previous leader's progress in log time. `view` and `changes` must be consistent
    /// with `registry`.
    pub(crate) fn after(
        delivered_ms: i64,
        registry: &Registry,
        view: Arc<View>,
        changes: &ChangeFeed,
    ) -> Self {
        let recent = || {
            let later = registry.delta().entries().filter(|(_, entry)| entry.at_ms > delivered_ms);
            let entries = later.map(|(seq, change)| RecentEntry {
                seq,
                change: change.clone(),
                current: registry.get(&change.key).cloned(),
            });
            let scopes = registry.self_preservation().filter(|(_, it)| it.since_ms > delivered_ms);
            RecentChanges {
                now_ms: registry.now_ms(),
                delivered_ms,
                entries: entries.collect(),
                self_preservation: scopes.map(|(scope, active)| (scope.clone(), *active)).collect(),
                view,
                cluster: registry.cluster_id(),
            }
        };
        Self {
            position: changes.position_at(delivered_ms),
            recent: (!changes.covers(delivered_ms)).then(recent),
        }
    }

    /// Returns the events before the resume position that the webhook may have missed.
    pub(crate) fn missed_events(
        self,
        changes: &ChangeFeed,
        subscription: WebhookSubscription,
    ) -> Vec<WebhookEvent> {
        self.recent
            .map(|recent| recent.events(&feed_coverage_after(changes, self.position), subscription))
            .unwrap_or_default()
    }
}

impl RecentChanges {
    fn events(mut self, coverage: &FeedCoverage, subscription: WebhookSubscription) -> Vec<WebhookEvent> {
        let is_covered = |entry: &RecentEntry| {
            let key = &entry.change.key;
            coverage.instances.get(&key.app).is_some_and(|ids| ids.contains_key(&key.id))
        };
        self.entries.retain(|entry| !is_covered(entry));
        let outages = self.outages(coverage);
        let mark = self.cluster.map(|id| format!(".{:08x}", id.prefix())).unwrap_or_default();
        // Hash the name: it may contain characters that are invalid in a request ID.
        let id_of =
            |since_ms: i64, name: &str| format!("recent-{since_ms}-{:016x}{mark}", xxh3_64(name.as_bytes()));
        let mut events = Vec::new();
        for RecentEntry { seq, change, current } in &self.entries {
            let outage = outages.get(seq).copied();
            let id = format!("recent-{seq}{mark}");
            let (at_ms, key) = (change.at_ms, &change.key);
            events.extend(WebhookEvent::from_instance_change(
                &id,
                at_ms,
                key,
                None,
                current.as_deref(),
                outage,
                subscription,
            ));
        }
        // Scopes that were activated and deactivated again leave no trace in the registry.
        for (scope, active) in
            self.self_preservation.iter().filter(|(scope, _)| !coverage.scopes.contains(scope))
        {
            let id = id_of(active.since_ms, &scope.to_string());
            events.push(WebhookEvent::self_preservation(&id, active.since_ms, scope, Some(active)));
        }
        events.sort_by_key(|event| event.at_ms);
        if self.delivered_ms < self.now_ms - DELTA_RETENTION_MS {
            events.insert(0, WebhookEvent::missed(self.now_ms));
        }
        events
    }

    /// Finds the applications that had no `UP` instance at the start of the change feed. For each, maps the
    /// last delta entry that may have caused the outage to the number of remaining instances.
    fn outages(&self, coverage: &FeedCoverage) -> HashMap<u64, usize> {
        let mut last = HashMap::<&AppName, u64>::new();
        for RecentEntry { seq, change, current } in &self.entries {
            // An instance that was never UP cannot have caused an outage.
            let can_cause_outage = |latest: &Arc<Registration>| {
                latest.lease.service_up_ms > 0 && latest.is_monitored(&change.key.app)
            };
            if change.deleted.as_ref().or(current.as_ref()).is_some_and(can_cause_outage) {
                last.insert(&change.key.app, *seq);
            }
        }
        let empty = HashMap::new();
        let outage = |(app, seq): (&AppName, u64)| {
            let coverage = coverage.instances.get(app).unwrap_or(&empty);
            let instances = self.view.application(app).into_iter().flat_map(AppView::instances);
            let unchanged = instances.filter(|(id, _)| !coverage.contains_key(*id));
            let statuses = unchanged
                .map(|(_, instance)| instance.registration().served_status())
                .chain(coverage.values().copied().flatten());
            let mut remaining = 0;
            for status in statuses {
                if status == Status::Up {
                    return None;
                }
                remaining += 1;
            }
            Some((seq, remaining))
        };
        last.into_iter().filter_map(outage).collect()
    }
}

fn feed_coverage_after(changes: &ChangeFeed, mut position: FeedPosition) -> FeedCoverage {
    let mut coverage = FeedCoverage::default();
    while let Ok(page) = changes.after(position, &[]) {
        position = page.position;
        for recorded in &page.changes {
            match &recorded.kind {
                ChangeKind::Instance { key, before, .. } => {
                    let statuses = coverage.instances.entry(key.app.clone()).or_default();
                    // Only the first change carries the original status.
                    statuses
                        .entry(key.id.clone())
                        .or_insert_with(|| before.as_ref().map(|before| before.served_status()));
                }
                ChangeKind::SelfPreservation { scope, .. } => {
                    coverage.scopes.insert(scope.clone());
                }
                ChangeKind::Alert(_) => {}
            }
        }
        if page.is_last {
            break;
        }
    }
    coverage
}

#[cfg(test)]
mod tests {
    use rs_registry_core::registry::{Instance, Origin, OverdueStats};
    use rs_registry_testkit::arbitrary::{START_MS, key_of, plain_instance};

    use super::*;
    use crate::config::WebhookEvents;

    fn resume(
        registry: &Registry,
        changes: &ChangeFeed,
        delivered_ms: i64,
        subscription: WebhookEvents,
    ) -> (FeedPosition, Vec<WebhookEvent>) {
        let resume =
            ResumePoint::after(delivered_ms, registry, Arc::new(View::from_registry(registry, 1)), changes);
        (resume.position, resume.missed_events(changes, subscription.into()))
    }

    fn texts(events: &[WebhookEvent]) -> Vec<&str> {
        events.iter().map(|event| event.text.as_str()).collect()
    }

    #[test]
    fn new_leader_resumes_from_previous_checkpoint() {
        let mut registry = Registry::default();
        let old = ChangeFeed::after_entry(0, &registry);
        let mut new = ChangeFeed::after_entry(0, &registry);
        let (a, b) = (key_of("ORDERS", "a"), key_of("ORDERS", "b"));
        for (index, key) in [(1, &a), (2, &b), (3, &a)] {
            let mut changes = Vec::new();
            registry.advance_time(START_MS + index * 1000, &mut changes);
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
            old.record(index, &changes, &registry);
            new.record(index, &changes, &registry);
            if index == 2 {
                // Simulate a restart: the node has the state, but not the changes that produced it.
                new = ChangeFeed::after_entry(index, &registry);
            }
        }
        let resume = |changes: &ChangeFeed, ms| resume(&registry, changes, ms, WebhookEvents::All);
        // The old leader's feed has every change; the restarted node's has only the last.
        assert_eq!(resume(&old, START_MS + 1000), ("1-1".parse().expect("valid position"), Vec::new()));
        let (position, missed) = resume(&new, START_MS + 1000);
        assert_eq!((position, texts(&missed)), (FeedPosition::end_of(2), vec!["ORDERS/b is UP"]));
        // A new webhook receives everything in a new cluster, and otherwise no earlier changes.
        assert_eq!(resume(&old, initial_progress(&registry, &old)), (FeedPosition::end_of(0), Vec::new()));
        assert_eq!(initial_progress(&registry, &new), START_MS + 2999);
        assert_eq!(resume(&new, START_MS + 2000), (FeedPosition::end_of(2), Vec::new()));
        let (_, missed) = resume(&new, START_MS - DELTA_RETENTION_MS);
        assert_eq!(missed.len(), 2, "{missed:?}");
        assert!(missed[0].text.contains("fetch the full registry again"));
    }

    #[test]
    fn outage_before_start_of_feed_is_reported_once() {
        let mut registry = Registry::default();
        let mut changes = Vec::new();
        registry.advance_time(START_MS, &mut changes);
        let keys = |app: &str, ids: &[&str]| ids.iter().map(|id| key_of(app, id)).collect::<Vec<_>>();
        let (removed, half, down) =
            (keys("GONE", &["a", "b", "c"]), keys("HALF", &["a", "b"]), keys("DOWN", &["a"]));
        for key in [&removed[..], &half, &down].concat() {
            registry.register(key.clone(), plain_instance(&key).into(), None, Origin::Client, &mut changes);
        }
        registry.advance_time(START_MS + 1000, &mut changes);
        for key in removed.iter().chain(&half[..1]) {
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

        let feed = ChangeFeed::after_entry(1, &registry);
        changes.clear();
        registry.advance_time(START_MS + 2000, &mut changes);
        registry.cancel(&half[1], Origin::Client, &mut changes);
        feed.record(2, &changes, &registry);

        let (position, events) = resume(&registry, &feed, START_MS, WebhookEvents::Outages);
        assert_eq!(
            texts(&events),
            ["GONE has no instance left", "DOWN has no UP instances (1 registered)"],
            "the outage of HALF is in the change feed"
        );
        assert!(events.iter().all(|it| it.id.starts_with("recent-") && it.id.ends_with("-outage")));
        let page = feed.after(position, &[]).expect("position should be in the feed");
        let later: Vec<WebhookEvent> = page
            .changes
            .iter()
            .flat_map(|it| WebhookEvent::from_change(it, WebhookEvents::Outages.into()))
            .collect();
        assert_eq!(texts(&later), ["HALF has no instance left"]);
    }

    #[test]
    fn self_preservation_before_start_of_feed_is_reported_once() {
        let (mut registry, mut changes) = (Registry::default(), Vec::new());
        let silence = Some(OverdueStats { overdue: 3, leases: 4 });
        let (cluster, orders) =
            (PreservationScope::Cluster, PreservationScope::Application(key_of("ORDERS", "a").app));
        registry.advance_time(START_MS, &mut changes);
        let key = key_of("ORDERS", "a");
        registry.register(key.clone(), plain_instance(&key).into(), None, Origin::Client, &mut changes);
        registry.advance_time(START_MS + 1000, &mut changes);
        registry.set_self_preservation(cluster, silence, &mut changes);
        registry.advance_time(START_MS + 1500, &mut changes);
        // The node restarts at this point.
        let feed = ChangeFeed::after_entry(1, &registry);
        changes.clear();
        registry.advance_time(START_MS + 2000, &mut changes);
        registry.set_self_preservation(orders, silence, &mut changes);
        feed.record(2, &changes, &registry);

        let resume = |ms| resume(&registry, &feed, ms, WebhookEvents::Outages);
        let (position, events) = resume(START_MS);
        assert_eq!(
            texts(&events),
            ["Self-preservation started in the cluster: 3 of 4 leases missed heartbeats at the same time"],
            "the activation for ORDERS is in the change feed"
        );
        let page = feed.after(position, &[]).expect("position should be in the feed");
        assert_eq!(page.changes.len(), 1);
        let (_, events) = resume(START_MS + 1000);
        assert_eq!(events, [], "already delivered by the previous leader");
    }
}
