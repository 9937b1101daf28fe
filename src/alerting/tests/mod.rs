//! A registry, its clients and the leader's notifier under simulated time.

mod cluster;
mod fleet;
mod ground_truth;
mod messages;
mod model;
mod probes;
mod scenarios;
mod situations;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rs_registry_core::cluster::StorageFormat;
use rs_registry_core::registry::{
    AlertUpdate, Author, Change, Instance, InstanceKey, Metadata, Notification, Origin, Registry, Status,
};
use rs_registry_core::view::View;
use rs_registry_testkit::arbitrary::{START_MS, key_of, plain_instance};

use self::probes::Probes;
use super::evaluation::{Evaluation, InstanceReport, RegistryFacts};
use super::notifier::Notifier;
use super::steady::DigestCache;
use crate::leases::FailureMarker;
use crate::leases::timeline::HealthClock;

const MINUTE: i64 = 60;
const HOUR: i64 = 3600;

struct World {
    registry: Registry,
    notifier: Notifier,
    marker: FailureMarker,
    /// Instances that no longer send heartbeats.
    dead: BTreeSet<InstanceKey>,
    /// Whether self-preservation keeps their leases.
    holds_leases: bool,
    probes: Probes,
    leader_since_ms: i64,
    /// Without a quorum, time passes but nothing is committed.
    has_quorum: bool,
    clock: HealthClock,
    addresses: BTreeMap<InstanceKey, usize>,
    /// What an `alerts` webhook received.
    notifications: Vec<String>,
}

impl World {
    fn new() -> Self {
        let mut registry = Registry::default();
        registry.raise_format(StorageFormat::PROBE_MARKS);
        registry.advance_time(START_MS, &mut Vec::new());
        let (notifier, dead, addresses, notifications) = Default::default();
        Self {
            registry,
            notifier,
            marker: FailureMarker::default(),
            dead,
            holds_leases: false,
            probes: Probes::Off,
            leader_since_ms: 0,
            has_quorum: true,
            clock: HealthClock::new(START_MS, Some(0)),
            addresses,
            notifications,
        }
    }

    /// Registers one instance of `app` for each character in `ids`, with the default 30 s interval and 90 s lease.
    fn start_with(&mut self, app: &str, ids: &str, status: Status, configure: impl Fn(&mut Instance)) {
        for key in keys(app, ids) {
            let next = self.addresses.len();
            let number = *self.addresses.entry(key.clone()).or_insert(next);
            let mut instance = Instance {
                status,
                ip_addr: format!("10.0.{}.{}", number / 250, number % 250).into(),
                vip_address: Some(app.to_lowercase().into()),
                metadata: Metadata::default(),
                ..plain_instance(&key)
            };
            configure(&mut instance);
            self.dead.remove(&key);
            self.registry.register(key, instance.into(), None, Origin::Client, &mut Vec::new());
        }
    }

    fn start(&mut self, app: &str, ids: &str, status: Status) {
        self.start_with(app, ids, status, |_| {});
    }

    fn start_tagged(&mut self, app: &str, ids: &str, status: Status, name: &str, value: &str) {
        self.start_with(app, ids, status, |instance| {
            instance.metadata = Metadata::from_pairs([(name, value)])
        });
    }

    /// Each sends a last heartbeat, so that this is no failed start.
    fn kill(&mut self, app: &str, ids: &str) {
        for key in keys(app, ids) {
            self.registry.renew(&key, None, None, None, Origin::Client, &mut Vec::new());
        }
        self.dead.extend(keys(app, ids));
    }

    fn deregister(&mut self, app: &str, ids: &str) {
        for key in keys(app, ids) {
            self.registry.cancel(&key, Origin::Client, &mut Vec::new());
        }
    }

    fn take_out(&mut self, app: &str, ids: &str, reason: &str) {
        self.registry.set_author(Author { user: "ann".into(), reason: reason.into() });
        for key in keys(app, ids) {
            self.registry.set_status(&key, Status::OutOfService, None, true, Origin::Client, &mut Vec::new());
        }
    }

    /// Eureka's status call, which a drain uses too.
    fn disable(&mut self, app: &str, ids: &str) {
        for key in keys(app, ids) {
            self.registry.set_status(
                &key,
                Status::OutOfService,
                None,
                false,
                Origin::Client,
                &mut Vec::new(),
            );
        }
    }

    fn clear(&mut self, app: &str) {
        self.registry.clear_application(&key_of(app, "a").app, &mut Vec::new());
    }

    fn change_leader(&mut self) {
        self.marker = FailureMarker::default();
        (self.notifier, self.leader_since_ms) = (Notifier::default(), self.registry.now_ms());
        self.clock.advance(self.registry.now_ms(), self.has_quorum, false);
    }

    /// Restarts all nodes, so that only replicated state remains.
    fn restart(&mut self) {
        self.clock = HealthClock::new(0, None);
        self.change_leader();
    }

    fn set_quorum(&mut self, has_quorum: bool) {
        self.has_quorum = has_quorum;
        self.change_leader();
    }

    /// Advances time in 5 s steps, or in 10-minute steps in the middle of a long wait.
    fn wait(&mut self, seconds: i64) {
        let mut elapsed = 0;
        while elapsed < seconds {
            let step = if elapsed >= 3 * MINUTE && seconds - elapsed > 13 * MINUTE { 10 * MINUTE } else { 5 };
            elapsed += step;
            self.step(step * 1000);
        }
    }

    /// Advances time, and renews or expires every lease.
    fn advance(&mut self, step_ms: i64) {
        let (now_ms, mut changes) = (self.registry.now_ms() + step_ms, Vec::new());
        self.registry.advance_time(now_ms, &mut changes);
        self.clock.advance(now_ms, self.has_quorum, true);
        if !self.has_quorum {
            return;
        }
        for (key, lease) in self.registry.registrations().map(|(key, it)| (key, it.lease)).collect::<Vec<_>>()
        {
            if !self.dead.contains(&key) {
                self.registry.renew(&key, None, None, None, Origin::Client, &mut changes);
            } else if !self.holds_leases
                && now_ms - lease.renewed_ms.max(self.leader_since_ms) >= 90_000
                && !self.probes.keeps(&self.registry, &key, true)
            {
                self.registry.expire(&[(key, lease.renew_seq)], &mut changes);
            }
        }
        let marks = self.probes.marks(&self.registry, |key| self.dead.contains(key));
        self.registry.set_marks(&marks, &mut changes);
        self.mark_overdue();
    }

    fn mark_overdue(&mut self) {
        let overdue = self.clock.newly_overdue(&View::from_registry(&self.registry, 1));
        self.registry.mark_overdue(&overdue, &mut Vec::new());
    }

    fn update_histories(&mut self, evaluation: &Evaluation) {
        for command in
            [Notifier::clear_new_jobs(evaluation), self.marker.plan(evaluation.failure_changes())].concat()
        {
            command.apply(&mut self.registry, &mut Vec::new());
        }
    }

    fn step(&mut self, step_ms: i64) {
        self.advance(step_ms);
        if !self.has_quorum {
            return;
        }
        self.notify(&self.evaluate());
    }

    /// Runs one round of the notifier, and returns what started or escalated.
    fn notify(&mut self, evaluation: &Evaluation) -> Vec<Notification> {
        let mut changes = Vec::new();
        let mut fired = Vec::new();
        self.update_histories(evaluation);
        for (key, update) in self.notifier.plan(evaluation) {
            if let AlertUpdate::Fire(notification) = &update {
                fired.push(Notification::clone(notification));
            }
            self.registry.update_alert(&key, update, &mut changes);
        }
        for change in changes {
            if let Change::Alert(Some(event)) = change {
                let notification = &event.notification;
                let severity = notification.severity.as_str();
                self.notifications
                    .push(format!("{:?} {severity}: {}", event.transition, notification.summary));
            }
        }
        fired
    }

    fn evaluate(&self) -> Evaluation {
        let clock = self.clock;
        let facts = RegistryFacts::of(&self.registry, clock, |_| true);
        let (view, digests) = (View::from_registry(&self.registry, 1), DigestCache::default());
        let report = InstanceReport::new(&view, &facts, clock, |app| digests.get(app, clock));
        assert_eq!(report, InstanceReport::new(&view, &facts, clock, |_| None), "digests change the result");
        Evaluation::new(Arc::new(report), Vec::new(), BTreeSet::new(), facts.health, clock.now_ms)
    }

    fn alerts(&self) -> Vec<String> {
        let evaluation = self.evaluate();
        let alerts = evaluation.alerts().map(|it| &it.alert);
        alerts.map(|it| format!("{} {} {}", it.severity.as_str(), it.kind.as_str(), it.subject)).collect()
    }

    fn headline(&self) -> String {
        self.evaluate().list(None, 0).headline.text
    }
}

fn keys(app: &str, ids: &str) -> Vec<InstanceKey> {
    ids.chars().map(|id| key_of(app, &id.to_string())).collect()
}
