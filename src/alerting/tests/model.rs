//! Checks the alert invariants against seeded interleavings of failures, routine work, operator actions, cluster
//! faults and an unreliable receiver. The model knows the true state of every instance, and shares no rule with the
//! evaluation.
//!
//! `ALERT_SEEDS=10000 ALERT_FIRST_SEED=1` selects the seeds. A failure prints the seed's actions.

use std::ops::Range;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rs_registry_api::instances::InstanceHealth;
use rs_registry_core::registry::{
    AlertEvent, AlertTransition, AlertUpdate, OverdueStats, PreservationScope, Severity,
};
use rs_registry_testkit::{env_value, search_size};

use super::*;
use crate::alerting::alert::Inhibition;
use crate::alerting::{AlertKind, application_silence_key};
use crate::dashboard::{InstanceQuery, list_instances};
use crate::outgoing::webhooks::reconcile::pending;

/// Seeds that found bugs: a deployment as self-preservation ended, a recovery before the alert was sent, a silence
/// that expired during a recovery, a quorum loss before a first heartbeat, and expiries that postponed a recovery.
const REGRESSION_SEEDS: [u64; 13] =
    [111, 372, 1344, 3214, 4199, 8884, 5308, 5539, 7466, 5399, 6319, 6699, 6691];
const ACTIONS: usize = 14;
const STEP_MS: i64 = 5000;
/// Two thirds of the default lease, and a step.
const DETECTION_MS: i64 = 65_000;
const LEASE_MS: i64 = 90_000;
/// Time for a record to follow its alert: until restarted leases are confirmed, and the recovery delay.
const RECORDING_MS: i64 = DETECTION_MS + 40_000;
const CONVERGENCE_MS: i64 = 60_000;
const SHUTDOWN_MS: i64 = 45_000;
/// An alert that fires again within this time stays open for as long.
const FLAPPING_MS: i64 = 300_000;
const AGE_OUT_MS: i64 = HOUR * 1000;
const RECEIVER: &str = "webhook model";

/// The applications that fail, and their instances. An instance's zone and host follow from its position.
const APPLICATIONS: [(&str, &str); 3] = [("A", "abcdef"), ("B", "abcd"), ("C", "ab")];
const ZONES: usize = 2;
const HOSTS: usize = 4;
/// An application that only ever sees routine work, in a zone of its own.
const ROUTINE: &str = "ROUTINE";

/// A fault in what the evaluation sees or in what is done with its result. Each breaks one invariant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum InjectedBug {
    LeaderChangeRenewsLeases,
    EveryEndingIsARecovery,
    RejectedMessageCountsAsDelivered,
    SilenceCoversAllSeverities,
    DrainLooksLikeAFailure,
    IgnoresHeartbeatsWhileDown,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Condition {
    Healthy,
    ReportsDown,
    Crashed,
}

struct ModelInstance {
    key: InstanceKey,
    host: usize,
    condition: Condition,
    changed_ms: i64,
    recovered_ms: i64,
    /// The last time at which it was in the registry.
    listed_ms: i64,
}

impl ModelInstance {
    /// Whether an alert with these labels is about this instance.
    fn is_in(&self, labels: &BTreeMap<String, String>) -> bool {
        labels.iter().all(|(name, value)| match name.as_str() {
            "application" => self.key.app.as_str() == value,
            "zone" => zone_name(self.host) == *value,
            "host" => host_address(self.host) == *value,
            _ => true,
        })
    }
}

fn zone_name(host: usize) -> String {
    format!("zone-{}", host % ZONES)
}

fn host_address(host: usize) -> String {
    format!("10.1.0.{host}")
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReceiverState {
    Accepts,
    Rejects,
    /// It accepts the message, but its response is lost.
    TimesOut,
}

struct Model {
    world: World,
    rng: StdRng,
    bug: Option<InjectedBug>,
    instances: Vec<ModelInstance>,
    /// The IDs of [`ROUTINE`]'s serving instances, and the number started so far.
    release: (String, u32),
    /// The applications whose current outage has been recorded.
    recorded_outages: BTreeSet<&'static str>,
    /// When each recorded alert started, and the start time that it reported.
    started_ms: BTreeMap<Box<str>, (i64, i64)>,
    /// When each alert last ended or was downgraded.
    lowered_ms: BTreeMap<Box<str>, i64>,
    /// The open alerts that fired again soon after that.
    flapping: BTreeSet<Box<str>>,
    /// The severity that each silence covers, and its end.
    silences: BTreeMap<String, Vec<(Severity, i64)>>,
    receiver: (ReceiverState, i64),
    last_messages: BTreeMap<Box<str>, AlertEvent>,
    /// What a receiver should know about each key (`None`: it is over), and since when.
    expected: BTreeMap<String, (Option<Severity>, i64)>,
    trace: Vec<String>,
}

type Checked = Result<(), String>;

fn ensure(holds: bool, violation: impl FnOnce() -> String) -> Checked {
    if holds { Ok(()) } else { Err(violation()) }
}

fn run(seed: u64, probes: Probes, bug: Option<InjectedBug>) -> Checked {
    let mut model = Model::new(seed, bug);
    model.world.probes = probes;
    let result = (0..ACTIONS).try_for_each(|_| model.act()).and_then(|()| {
        model.world.set_quorum(true);
        model.receiver = (ReceiverState::Accepts, model.now_ms());
        model.wait(RECORDING_MS + CONVERGENCE_MS)
    });
    let at_s = (model.now_ms() - START_MS) / 1000;
    result.map_err(|violation| {
        format!("{violation} (seed {seed}, probes {probes:?}, at {at_s} s)\n{}", model.trace.join("\n"))
    })
}

impl Model {
    fn new(seed: u64, bug: Option<InjectedBug>) -> Self {
        let instances = APPLICATIONS.iter().flat_map(|(app, ids)| keys(app, ids).into_iter().enumerate());
        let instances = instances.map(|(position, key)| ModelInstance {
            key,
            host: position % HOSTS,
            condition: Condition::Healthy,
            changed_ms: START_MS,
            recovered_ms: START_MS,
            listed_ms: START_MS,
        });
        let (recorded_outages, started_ms, silences, last_messages, expected, trace) = Default::default();
        let mut model = Self {
            world: World::new(),
            rng: StdRng::seed_from_u64(seed),
            bug,
            instances: instances.collect(),
            release: (String::new(), 0),
            recorded_outages,
            started_ms,
            lowered_ms: BTreeMap::new(),
            flapping: BTreeSet::new(),
            silences,
            receiver: (ReceiverState::Accepts, START_MS),
            last_messages,
            expected,
            trace,
        };
        model.world.leader_since_ms = START_MS;
        (0..model.instances.len()).for_each(|index| model.register(index));
        model.release.0 = (0..3).map(|_| model.start_routine_instance(Status::Up, "blue")).collect();
        model
    }

    fn now_ms(&self) -> i64 {
        self.world.registry.now_ms()
    }

    fn log(&mut self, line: String) {
        self.trace.push(format!("{:>6} s {line}", (self.now_ms() - START_MS) / 1000));
    }

    fn act(&mut self) -> Checked {
        match self.rng.random_range(0..20) {
            _ if !self.world.has_quorum => {
                self.log("the quorum returns".to_owned());
                self.world.set_quorum(true);
            }
            0..=3 => self.change_condition(Condition::Crashed),
            4..=5 => self.change_condition(Condition::ReportsDown),
            6..=9 => self.change_condition(Condition::Healthy),
            10 => self.do_routine_work()?,
            11..=12 => self.silence_or_acknowledge(),
            13..=15 => self.disturb_cluster(),
            16 => {
                self.world.holds_leases ^= true;
                self.log(format!("self-preservation is enabled: {}", self.world.holds_leases));
            }
            _ => {
                let states = [ReceiverState::Accepts, ReceiverState::Rejects, ReceiverState::TimesOut];
                self.receiver = (states[self.rng.random_range(0..states.len())], self.now_ms());
                self.log(format!("the receiver {:?}", self.receiver.0));
            }
        }
        let steps: &[Range<i64>] = &[0..3, 3..15, 10..40];
        let steps = steps.choose(&mut self.rng).expect("a range").clone();
        let steps = self.rng.random_range(steps);
        self.wait(steps * STEP_MS)
    }

    /// Changes an application, most of one, a zone, a host or everything.
    fn change_condition(&mut self, condition: Condition) {
        let (app, _) = APPLICATIONS[self.rng.random_range(0..APPLICATIONS.len())];
        let (group, host) = (self.rng.random_range(0..7), self.rng.random_range(0..HOSTS));
        let mut changed = Vec::new();
        for index in 0..self.instances.len() {
            let instance = &self.instances[index];
            let is_selected = match group {
                0..=1 => instance.key.app.as_str() == app,
                2..=3 => instance.key.app.as_str() == app && self.rng.random_bool(0.7),
                4 => instance.host % ZONES == host % ZONES,
                5 => instance.host == host,
                _ => true,
            };
            // A crashed process reports nothing.
            let is_possible =
                !(instance.condition == Condition::Crashed && condition == Condition::ReportsDown);
            if !is_selected || !is_possible || instance.condition == condition {
                continue;
            }
            changed.push(instance.key.to_string());
            let now_ms = self.now_ms();
            let instance = &mut self.instances[index];
            (instance.condition, instance.changed_ms) = (condition, now_ms);
            if condition == Condition::Healthy {
                instance.recovered_ms = now_ms;
                self.recorded_outages.remove(instance.key.app.as_str());
            }
            match condition {
                Condition::Crashed => drop(self.world.dead.insert(instance.key.clone())),
                Condition::Healthy | Condition::ReportsDown => self.register(index),
            }
        }
        self.log(format!("{condition:?}: {}", changed.join(" ")));
    }

    fn register(&mut self, index: usize) {
        let ModelInstance { key, host, condition, .. } = &self.instances[index];
        let status = if *condition == Condition::Healthy { Status::Up } else { Status::Down };
        let port = 8000 + index as i32;
        self.world.start_with(key.app.as_str(), key.id.as_str(), status, |instance| {
            instance.ip_addr = host_address(*host).into();
            instance.port.number = port;
            instance.metadata = Metadata::from_pairs([("zone", zone_name(*host))]);
        });
        if status == Status::Down && self.bug == Some(InjectedBug::IgnoresHeartbeatsWhileDown) {
            self.world.dead.insert(key.clone());
        }
    }

    fn start_routine_instance(&mut self, status: Status, vip: &str) -> char {
        let id = char::from_u32(0x100 + self.release.1).expect("a letter");
        self.release.1 += 1;
        self.register_routine_instance(id, status, vip);
        id
    }

    fn register_routine_instance(&mut self, id: char, status: Status, vip: &str) {
        self.world.start_with(ROUTINE, &id.to_string(), status, |instance| {
            instance.vip_address = Some(vip.into());
            instance.metadata = Metadata::from_pairs([("zone", "routine"), ("min-instances", "3")]);
        });
    }

    fn drain(&mut self, id: char) {
        if self.bug == Some(InjectedBug::DrainLooksLikeAFailure) {
            return self.register_routine_instance(id, Status::Down, "blue");
        }
        self.world.disable(ROUTINE, &id.to_string());
        self.world.registry.finish_drain(&key_of(ROUTINE, &id.to_string()), &mut Vec::new());
    }

    fn do_routine_work(&mut self) -> Checked {
        let routine = self.rng.random_range(0..4);
        let names =
            ["rolling deployment", "restart in place", "disabled standby", "standby with its own VIP"];
        self.log(names[routine].to_owned());
        if routine >= 2 {
            let vip = if routine == 2 { "blue" } else { "green" };
            let standby: String = (0..2).map(|_| self.start_routine_instance(Status::Up, vip)).collect();
            if routine == 2 {
                self.world.disable(ROUTINE, &standby);
            }
            // Long enough for an override to look forgotten, and for an outage to age out.
            self.wait(RECORDING_MS)?;
            (0..7).try_for_each(|_| self.step(10 * MINUTE * 1000))?;
            self.world.deregister(ROUTINE, &standby);
            return Ok(());
        }
        for old in std::mem::take(&mut self.release.0).chars() {
            // Without a drain, a Spring client reports DOWN while it shuts down.
            if u32::from(old).is_multiple_of(2) {
                self.drain(old);
                self.wait(12 * STEP_MS)?;
            } else {
                self.register_routine_instance(old, Status::Down, "blue");
                self.wait(2 * STEP_MS)?;
            }
            self.world.deregister(ROUTINE, &old.to_string());
            let new = if routine == 0 { self.start_routine_instance(Status::Starting, "blue") } else { old };
            self.wait(4 * STEP_MS)?;
            self.register_routine_instance(new, Status::Up, "blue");
            self.release.0.push(new);
        }
        Ok(())
    }

    fn silence_or_acknowledge(&mut self) {
        let evaluation = self.world.evaluate();
        let urgent: Vec<_> = evaluation.alerts().filter(|it| it.alert.severity > Severity::Info).collect();
        let duration_ms = self.rng.random_range(30_000..900_000_u64);
        let (key, severity, application) = match urgent.choose(&mut self.rng) {
            Some(it) if self.rng.random_bool(0.3) => {
                self.log(format!("acknowledge {}", it.alert.key));
                let update = AlertUpdate::Acknowledge { who: Some("ann".to_owned()) };
                self.world.registry.update_alert(&it.alert.key, update, &mut Vec::new());
                return;
            }
            Some(it) => (it.alert.key.clone(), Some(it.alert.severity), it.alert.application()),
            None => (application_silence_key("C"), None, Some("C")),
        };
        self.log(format!("silence {key} up to {severity:?} for {} s", duration_ms / 1000));
        let update = AlertUpdate::Silence {
            duration_ms,
            application: application.map(str::to_owned),
            max_severity: severity.filter(|_| self.bug != Some(InjectedBug::SilenceCoversAllSeverities)),
        };
        self.world.registry.update_alert(&key, update, &mut Vec::new());
        let until_ms = self.now_ms().saturating_add_unsigned(duration_ms);
        self.silences.entry(key).or_default().push((severity.unwrap_or(Severity::Critical), until_ms));
    }

    fn disturb_cluster(&mut self) {
        let fault = self.rng.random_range(0..3);
        self.log(["leader change", "restart of all nodes", "quorum loss"][fault].to_owned());
        match fault {
            0 => self.world.change_leader(),
            1 => self.world.restart(),
            _ => self.world.set_quorum(false),
        }
        if self.bug == Some(InjectedBug::LeaderChangeRenewsLeases) {
            for key in &self.world.dead {
                self.world.registry.renew(key, None, None, None, Origin::Client, &mut Vec::new());
            }
        }
    }

    fn wait(&mut self, duration_ms: i64) -> Checked {
        (0..duration_ms / STEP_MS).try_for_each(|_| self.step(STEP_MS))
    }

    fn step(&mut self, step_ms: i64) -> Checked {
        self.world.advance(step_ms);
        self.update_self_preservation();
        let now_ms = self.now_ms();
        for instance in self.instances.iter_mut().filter(|it| self.world.registry.get(&it.key).is_some()) {
            instance.listed_ms = now_ms;
        }
        let mut evaluation = self.world.evaluate();
        self.check_outages(&evaluation)?;
        self.check_alerts(&evaluation)?;
        if self.world.has_quorum {
            self.world.update_histories(&evaluation);
            self.record_transitions(&evaluation)?;
            let records = self.world.registry.health();
            evaluation = Evaluation::new(evaluation.instances, Vec::new(), BTreeSet::new(), records, now_ms);
            self.deliver(&evaluation)?;
        }
        // A long step gives the notifier only one round.
        if step_ms > STEP_MS {
            self.expected.clear();
        }
        self.check_convergence(&evaluation)
    }

    fn update_self_preservation(&mut self) {
        let World { registry, dead, holds_leases, leader_since_ms, has_quorum, .. } = &mut self.world;
        let is_active = registry.self_preservation().next().is_some();
        let dead: Vec<_> = dead.iter().filter_map(|key| registry.get(key)).collect();
        let is_expired = |renewed_ms: i64| registry.now_ms() - renewed_ms.max(*leader_since_ms) >= LEASE_MS;
        let is_holding = *holds_leases && dead.iter().any(|it| is_active || is_expired(it.lease.renewed_ms));
        let stats = OverdueStats { overdue: dead.len() as u32, leases: registry.instance_count() as u32 };
        if *has_quorum && is_holding != is_active {
            registry.set_self_preservation(
                PreservationScope::Cluster,
                is_holding.then_some(stats),
                &mut Vec::new(),
            );
        }
    }

    fn is_silenced(&self, key: &str, app: Option<&str>, severity: Severity) -> bool {
        let keys = [Some(key.to_owned()), app.map(application_silence_key)];
        let mut silences = keys.iter().flatten().filter_map(|key| self.silences.get(key)).flatten();
        silences.any(|(max_severity, until_ms)| severity <= *max_severity && self.now_ms() < *until_ms)
    }

    /// Invariant 1: an outage is detected, and stays critical on every surface until it ends or ages out.
    fn check_outages(&mut self, evaluation: &Evaluation) -> Checked {
        let now_ms = self.now_ms();
        let (list, series) = (evaluation.list(None, usize::MAX), evaluation.metric_series());
        for (app, _) in APPLICATIONS {
            let key = format!("application {app}");
            let instances = || self.instances.iter().filter(|it| it.key.app.as_str() == app);
            let is_evident = |it: &ModelInstance| match it.condition {
                Condition::Healthy => false,
                Condition::ReportsDown => now_ms - it.changed_ms >= SHUTDOWN_MS,
                Condition::Crashed => {
                    self.world.has_quorum
                        && now_ms - it.changed_ms.max(self.world.leader_since_ms) > DETECTION_MS
                }
            };
            let is_down = instances().all(is_evident) || self.recorded_outages.contains(app);
            let has_aged_out = instances().all(|it| now_ms - it.listed_ms >= AGE_OUT_MS);
            if !is_down || has_aged_out {
                continue;
            }
            let violation = |surface: &str| format!("missed outage: {app} is down, but not in {surface}");
            let covers = |own: &str, kind: &str| own == key || kind == "heartbeats_lost";
            let alert =
                list.alerts.iter().find(|it| covers(&it.key, &it.kind) && it.severity.as_str() == "critical");
            let alert = alert.ok_or_else(|| violation("the list"))?;
            let row = evaluation.instances.overview.applications.iter().find(|row| row.name == app);
            ensure(row.is_some_and(|row| row.counts.up == 0), || violation("the overview"))?;
            let view = View::from_registry(&self.world.registry, 1);
            let listed = list_instances(&view, &InstanceQuery::default(), self.world.clock);
            let mut rows = listed.instances.iter().filter(|row| row.app == app);
            ensure(rows.all(|row| row.health != InstanceHealth::Up), || violation("the instance list"))?;
            if alert.silence.is_none() {
                let headline = list.headline.severity.map(|it| it.as_str());
                ensure(headline == Some("critical"), || violation("the headline"))?;
                let is_exported = |[kind, severity, ..]: &[String; 4]| {
                    (*kind == alert.kind || kind == "heartbeats_lost") && severity == "critical"
                };
                ensure(series.keys().any(is_exported), || violation("the metrics"))?;
            }
            // Only the replicated record outlives a restart of all nodes.
            let record = evaluation.record(&key).and_then(|it| it.notification.as_ref());
            let failed_ms = instances().map(|it| it.changed_ms).max().unwrap_or(0);
            let is_current = evaluation.record(&key).is_some_and(|it| it.notified_ms > failed_ms);
            if is_current && record.is_some_and(|it| it.severity == Severity::Critical) {
                self.recorded_outages.insert(app);
            }
        }
        Ok(())
    }

    /// Invariants 4, 5 and 6: what an alert may be hidden by, and what it may claim.
    fn check_alerts(&self, evaluation: &Evaluation) -> Checked {
        for active in evaluation.alerts() {
            let (alert, key) = (&active.alert, &active.alert.key);
            let is_silenced = self.is_silenced(key, alert.application(), alert.severity);
            ensure(active.silence.is_some() == is_silenced, || {
                format!("wrong silence: {:?} {key} is silenced: {}", alert.severity, !is_silenced)
            })?;
            let is_routine = alert.application() == Some(ROUTINE) || alert.subject == "Zone routine";
            ensure(!is_routine || alert.severity == Severity::Info, || {
                format!("routine work: {}", alert.summary)
            })?;
            let Some(host) = alert.labels.get("host").filter(|_| alert.kind == AlertKind::HostOutage) else {
                continue;
            };
            let mut on_host = self.instances.iter().filter(|it| host_address(it.host) == *host);
            ensure(on_host.all(|it| it.condition == Condition::Crashed), || {
                format!("unsupported claim: {}, but an instance on it is running", alert.summary)
            })?;
        }
        Ok(())
    }

    /// Runs the notifier. Invariants 2 and 4: a resolution follows a
    /// recovery, and an escalation starts afresh.
    fn record_transitions(&mut self, evaluation: &Evaluation) -> Checked {
        let mut changes = Vec::new();
        for (key, mut update) in self.world.notifier.plan(evaluation) {
            if let AlertUpdate::End { resolution } = &mut update
                && self.bug == Some(InjectedBug::EveryEndingIsARecovery)
            {
                resolution.get_or_insert_default();
            }
            self.world.registry.update_alert(&key, update, &mut changes);
        }
        let (now_ms, records) = (self.now_ms(), self.world.registry.health().alerts);
        for change in &changes {
            let Change::Alert(Some(event)) = change else { continue };
            let AlertEvent { key, transition, notification } = &**event;
            self.log(format!(
                "    {transition:?} {:?} {key}: {}",
                notification.severity, notification.summary
            ));
            let (started_ms, since_ms) =
                *self.started_ms.entry(key.clone()).or_insert((now_ms, notification.since_ms));
            match transition {
                AlertTransition::Resolved => {
                    let mut affected = self.instances.iter().filter(|it| it.is_in(&notification.labels));
                    ensure(affected.any(|it| it.recovered_ms >= started_ms), || {
                        format!("false recovery: {key}")
                    })?;
                }
                AlertTransition::Escalated if notification.severity == Severity::Critical => {
                    let is_reset =
                        records[&**key].acknowledgment.is_none() && notification.since_ms >= since_ms;
                    ensure(is_reset, || {
                        format!("escalation of {key} kept the acknowledgment or start time")
                    })?;
                }
                _ => {}
            }
            if !matches!(transition, AlertTransition::Started | AlertTransition::Escalated) {
                self.lowered_ms.insert(key.clone(), now_ms);
                self.flapping.remove(key);
            } else if notification.kind != "heartbeats_lost"
                && self.lowered_ms.get(key).is_some_and(|at_ms| now_ms - at_ms <= FLAPPING_MS)
            {
                self.flapping.insert(key.clone());
            }
            if matches!(transition, AlertTransition::Resolved | AlertTransition::Dropped) {
                self.started_ms.remove(key);
            }
        }
        Ok(())
    }

    /// Runs the reconciler. Invariant 3: no ending without its alert, and no alert that is over.
    fn deliver(&mut self, evaluation: &Evaluation) -> Checked {
        for message in pending(evaluation, RECEIVER) {
            let (event, state) = (message.event, self.receiver.0);
            let is_misrecorded = self.bug == Some(InjectedBug::RejectedMessageCountsAsDelivered);
            let outcome = match state {
                ReceiverState::Rejects if !is_misrecorded => message.withdrawal,
                ReceiverState::Accepts | ReceiverState::Rejects => Some(message.acknowledgment),
                ReceiverState::TimesOut => None,
            };
            for update in message.attempt.into_iter().chain(outcome) {
                self.world.registry.update_alert(&event.key, update, &mut Vec::new());
            }
            if state == ReceiverState::Rejects {
                continue;
            }
            let (key, last) = (&event.key, self.last_messages.get(&event.key));
            if firing_severity(&event).is_some() {
                let is_firing = evaluation.alerts().any(|it| *it.alert.key == **key && it.silence.is_none());
                ensure(is_firing, || format!("receiver got {key}, which is over or silenced"))?;
            } else {
                ensure(last.is_some(), || format!("receiver got the ending of {key}, but never the alert"))?;
            }
            self.last_messages.insert(key.clone(), event);
        }
        Ok(())
    }

    /// Invariant 3: once the receiver is reachable, its last message for each key matches the current state.
    fn check_convergence(&mut self, evaluation: &Evaluation) -> Checked {
        let now_ms = self.now_ms();
        let mut current: BTreeMap<String, _> =
            self.last_messages.keys().map(|key| (key.to_string(), None)).collect();
        for active in &evaluation.all {
            let alert = &active.alert;
            // Silenced and inhibited alerts have not ended, but are not sent either.
            if active.silence.is_some() || active.inhibition != Inhibition::None {
                current.remove(&alert.key);
            } else {
                current.insert(alert.key.clone(), Some(alert.severity));
            }
        }
        self.expected.retain(|key, (severity, _)| current.get(key) == Some(severity));
        let (state, reachable_ms) = self.receiver;
        let is_settled = state == ReceiverState::Accepts
            && self.world.has_quorum
            && now_ms - reachable_ms >= CONVERGENCE_MS
            && now_ms - self.world.leader_since_ms >= RECORDING_MS;
        for (key, severity) in current {
            let (_, since_ms) = *self.expected.entry(key.clone()).or_insert((severity, now_ms));
            let received = self.last_messages.get(key.as_str()).and_then(firing_severity);
            // An alert that never exceeded `info` is not sent.
            let matches = received == severity || (severity == Some(Severity::Info) && received.is_none());
            let since_ms =
                if severity.is_none() { since_ms.max(self.last_wide_recovery_ms(&key)) } else { since_ms };
            let stays_open = severity < received && self.flapping.contains(key.as_str());
            let bound_ms = CONVERGENCE_MS + if stays_open { FLAPPING_MS } else { 0 };
            ensure(matches || !is_settled || now_ms - since_ms < bound_ms, || {
                format!("receiver has {received:?} for {key}, which is {severity:?}")
            })?;
        }
        Ok(())
    }

    /// An alert that spans applications resolves only after the last of its instances has returned.
    fn last_wide_recovery_ms(&self, key: &str) -> i64 {
        let notification = &self.last_messages[key].notification;
        if notification.application().is_some() {
            return START_MS;
        }
        let affected = self.instances.iter().filter(|instance| instance.is_in(&notification.labels));
        affected.map(|instance| instance.recovered_ms).max().unwrap_or(START_MS)
    }
}

fn firing_severity(event: &AlertEvent) -> Option<Severity> {
    let is_over = matches!(event.transition, AlertTransition::Resolved | AlertTransition::Dropped);
    (!is_over).then_some(event.notification.severity)
}

#[test]
fn invariants_hold() {
    let first = env_value("ALERT_FIRST_SEED").unwrap_or(1);
    let seeds = first..first + env_value("ALERT_SEEDS").unwrap_or(search_size(3, 30));
    let regression_seeds = REGRESSION_SEEDS.into_iter().take(search_size(3, usize::MAX));
    let violations: Vec<String> = seeds
        .chain(regression_seeds)
        .flat_map(|seed| Probes::ALL.map(|probes| run(seed, probes, None)))
        .filter_map(Result::err)
        .collect();
    let summary: Vec<_> = violations.iter().filter_map(|it| it.lines().next()).collect();
    assert!(violations.is_empty(), "{}\n\n{}", summary.join("\n"), violations[0]);
}

#[test]
fn each_invariant_detects_its_injected_bug() {
    const MAX_SEEDS: u64 = 200;
    // Each search starts at a seed that is known to detect the bug, which only saves time.
    for (bug, first_seed, expected) in [
        (InjectedBug::LeaderChangeRenewsLeases, 5, "missed outage"),
        (InjectedBug::EveryEndingIsARecovery, 2, "false recovery"),
        (InjectedBug::RejectedMessageCountsAsDelivered, 2, "receiver"),
        (InjectedBug::SilenceCoversAllSeverities, 7, "wrong silence"),
        (InjectedBug::DrainLooksLikeAFailure, 17, "routine work"),
        (InjectedBug::IgnoresHeartbeatsWhileDown, 8, "unsupported claim"),
    ] {
        let is_detected = |seed: &u64| {
            run(*seed, Probes::Off, Some(bug)).is_err_and(|violation| violation.starts_with(expected))
        };
        let mut seeds = (first_seed..=MAX_SEEDS).chain(1..first_seed);
        let seed = seeds.find(is_detected).unwrap_or_else(|| panic!("{bug:?} was not detected"));
        println!("{bug:?} is detected with seed {seed}");
    }
}
