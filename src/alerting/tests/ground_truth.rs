//! Checks notifications and the timeline against a world that knows which processes are alive.
//!
//! Processes send real commands to a state machine, each at its own moment of the default 30 s interval. The
//! expectations are the bounds in `docs/reference/alerts.md`, and use nothing from `src/alerting`.
//!
//! `ALERT_SEEDS=2000 ALERT_FIRST_SEED=1` selects the seeds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rs_registry_core::cluster::StorageFormat;
use rs_registry_core::command::Command;
use rs_registry_core::registry::{
    AlertUpdate, Instance, InstanceKey, Metadata, Origin, PathFault, PathFaultCause, Severity, Status,
};
use rs_registry_testkit::arbitrary::{key_of, plain_instance};
use rs_registry_testkit::{env_value, search_size};

use super::probes::Probes;
use crate::alerting::evaluation::{Evaluation, InstanceReport, RegistryFacts};
use crate::alerting::notifier::Notifier;
use crate::alerting::steady::DigestCache;
use crate::dashboard::{CurrentInstances, timeline};
use crate::history::tests::{EPOCH_MS, TestNode};
use crate::leases::FailureMarker;
use crate::leases::timeline::HealthClock;

/// An attempt of a crash loop raised the threshold of its own alert.
const REGRESSION_SEEDS: [u64; 1] = [21313];
const STEP_S: i64 = 2;
const INTERVAL_S: i64 = 30;
const LEASE_S: i64 = 90;
const HOUR_S: i64 = 3600;
const OUTAGE_BOUND_S: i64 = 70;
const PARTIAL_BOUND_S: i64 = 116;
const CRASH_LOOP_BOUND_S: i64 = 200;
/// The application that things happen to. The others only renew.
const APP: &str = "ORDERS";

type Checked = Result<(), String>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Service,
    Standby,
    Job,
}

struct Process {
    role: Role,
    status: Status,
    next_heartbeat_s: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Message {
    Firing(Severity),
    Downgraded,
    Resolved,
    Dropped,
}

/// The system under test.
struct Leader {
    node: TestNode,
    clock: HealthClock,
    notifier: Notifier,
    marker: FailureMarker,
    digests: DigestCache,
}

impl Leader {
    /// Runs one round, and returns the notifications.
    fn evaluate(&mut self, at_ms: i64) -> Vec<(String, Message)> {
        let machine = &self.node.machine;
        self.clock.advance(EPOCH_MS + at_ms, true, true);
        let clock = self.clock;
        let has_heartbeats = machine.format() >= StorageFormat::HEARTBEATS;
        if has_heartbeats {
            self.node.apply(
                at_ms,
                "",
                [Command::MarkOverdue { leases: clock.newly_overdue(&machine.view()) }],
            );
        }
        let facts = machine.with_registry(|registry| RegistryFacts::of(registry, clock, |_| true));
        let report = InstanceReport::new(&machine.view(), &facts, clock, |app| self.digests.get(app, clock));
        let evaluation =
            Evaluation::new(Arc::new(report), Vec::new(), BTreeSet::new(), facts.health, clock.now_ms);
        if has_heartbeats {
            let commands =
                [Notifier::clear_new_jobs(&evaluation), self.marker.plan(evaluation.failure_changes())];
            self.node.apply(at_ms, "", commands.concat());
        }
        let mut messages = Vec::new();
        for (key, update) in self.notifier.plan(&evaluation) {
            let message = match &update {
                AlertUpdate::Fire(notification) => Message::Firing(notification.severity),
                AlertUpdate::Downgrade(_) => Message::Downgraded,
                AlertUpdate::End { resolution: Some(_) } => Message::Resolved,
                _ => Message::Dropped,
            };
            self.node.apply(at_ms, "", [Command::UpdateAlert { key: key.as_str().into(), update }]);
            messages.push((key, message));
        }
        messages
    }
}

struct World {
    leader: Leader,
    rng: StdRng,
    now_s: i64,
    alive: BTreeMap<InstanceKey, Process>,
    /// How long the services have run before anything happens to them.
    uptime_s: i64,
    started: usize,
    is_cut_off: bool,
    holds_leases: bool,
    probes: Probes,
    has_script: bool,
    messages: Vec<(String, Message)>,
    /// The processes of [`APP`] that were up and connected at each step.
    truth: BTreeMap<i64, BTreeSet<InstanceKey>>,
    trace: Vec<String>,
}

impl World {
    fn new(seed: u64, format: StorageFormat, probes: Probes) -> Self {
        let node = TestNode::new();
        node.apply(0, "", [Command::RaiseFormat { to: format }]);
        let leader = Leader {
            node,
            clock: HealthClock::new(0, None),
            notifier: Notifier::default(),
            marker: FailureMarker::default(),
            digests: DigestCache::default(),
        };
        Self {
            leader,
            rng: StdRng::seed_from_u64(seed),
            now_s: 0,
            alive: BTreeMap::new(),
            uptime_s: if seed.is_multiple_of(2) { HOUR_S } else { 0 },
            started: 0,
            is_cut_off: false,
            holds_leases: false,
            probes,
            has_script: false,
            messages: Vec::new(),
            truth: BTreeMap::new(),
            trace: Vec::new(),
        }
    }

    fn log(&mut self, line: String) {
        self.trace.push(format!("{:>5} s {line}", self.now_s));
    }

    fn send(&self, command: Command) {
        self.leader.node.apply(self.now_s * 1000, "", [command]);
    }

    fn new_key(&mut self, app: &str) -> InstanceKey {
        self.started += 1;
        key_of(app, &self.started.to_string())
    }

    fn register(&mut self, key: &InstanceKey, role: Role, status: Status) {
        let instance = Instance {
            status,
            ip_addr: format!("fd00::{}", key.id).into(),
            vip_address: Some(key.app.as_str().into()),
            metadata: Metadata::from_pairs((role == Role::Job).then_some(("min-instances", "0"))),
            ..plain_instance(key)
        };
        let last_dirty_ms = Some(EPOCH_MS + self.now_s * 1000);
        self.send(Command::Register {
            key: key.clone(),
            instance: instance.into(),
            last_dirty_ms,
            origin: Origin::Client,
        });
        let process = Process { role, status, next_heartbeat_s: self.now_s + INTERVAL_S };
        self.alive.entry(key.clone()).or_insert(process).status = status;
    }

    fn start(&mut self, app: &str, role: Role) -> InstanceKey {
        let key = self.new_key(app);
        self.register(&key, role, Status::Up);
        if role == Role::Standby {
            self.send(status_call(&key, Status::OutOfService));
        }
        key
    }

    fn stop(&mut self, key: &InstanceKey) {
        self.alive.remove(key);
        self.send(Command::Cancel { key: key.clone(), origin: Origin::Client });
    }

    fn services(&self) -> Vec<InstanceKey> {
        let own = self
            .alive
            .iter()
            .filter(|(key, process)| key.app.as_str() == APP && process.role == Role::Service);
        own.map(|(key, _)| key.clone()).collect()
    }

    fn wait(&mut self, seconds: i64) {
        (0..seconds / STEP_S).for_each(|_| self.step());
    }

    fn wait_up_to(&mut self, seconds: i64) {
        let seconds = self.rng.random_range(0..=seconds);
        self.wait(seconds);
    }

    fn step(&mut self) {
        self.now_s += STEP_S;
        let mut commands = Vec::new();
        let mut up = BTreeSet::new();
        for (key, process) in &mut self.alive {
            if process.next_heartbeat_s <= self.now_s {
                process.next_heartbeat_s += INTERVAL_S;
                commands.extend((!self.is_cut_off).then(|| renewal(key)));
            }
            let is_up = process.status == Status::Up && process.role != Role::Standby && !self.is_cut_off;
            if is_up && key.app.as_str() == APP {
                up.insert(key.clone());
            }
        }
        self.truth.insert(self.now_s, up);
        self.leader.node.machine.with_registry(|registry| {
            let updates = self.probes.marks(registry, |key| !self.alive.contains_key(key));
            if !updates.is_empty() {
                commands.push(Command::SetMarks { updates });
            }
            for (key, dead) in registry.registrations().filter(|(key, _)| !self.alive.contains_key(key)) {
                if self.has_script && self.now_s % 40 == 0 {
                    let pairs = Metadata::from_pairs([("checked", "yes")]);
                    commands.push(Command::PutMetadata { key, pairs });
                } else if !self.holds_leases
                    && !self.probes.keeps(registry, &key, true)
                    && dead.lease.renewed_ms <= EPOCH_MS + (self.now_s - LEASE_S) * 1000
                {
                    commands.push(Command::Expire { leases: vec![(key, dead.lease.renew_seq)] });
                }
            }
        });
        self.leader.node.apply(self.now_s * 1000, "", commands);
        for (key, message) in self.leader.evaluate(self.now_s * 1000) {
            self.log(format!("    {message:?} {key}"));
            self.messages.push((key, message));
        }
    }

    fn skip_uptime(&mut self) {
        if self.uptime_s == 0 {
            return;
        }
        self.now_s += self.uptime_s;
        self.alive.values_mut().for_each(|process| process.next_heartbeat_s += self.uptime_s);
        self.alive.keys().for_each(|key| self.send(renewal(key)));
    }

    /// Adds what must not make a failure look better.
    fn add_distraction(&mut self) {
        // An application that ran only briefly, and returns only as a job, has declared that it is one.
        let would_become_job = self.uptime_s == 0 && self.alive.keys().all(|key| key.app.as_str() != APP);
        for role in [Role::Standby, Role::Job] {
            if self.rng.random_bool(0.3) && !(role == Role::Job && would_become_job) {
                self.log(format!("a {role:?} starts"));
                self.start(APP, role);
            }
        }
    }

    fn expect_last(&self, expected: Message, violation: &str) -> Checked {
        let last = self.messages.last().filter(|(key, _)| *key == format!("application {APP}"));
        if last.is_some_and(|(_, message)| *message == expected) { Ok(()) } else { Err(violation.to_owned()) }
    }

    /// Kills `count` instances. With a period, each keeps restarting and dying before its first heartbeat.
    fn crash(&mut self, count: usize, loop_period_s: Option<i64>) -> Checked {
        let mut slots = self.services();
        let severity = if count == slots.len() { Severity::Critical } else { Severity::Warning };
        let looks_like_scale_in = loop_period_s.is_none() && 2 * count <= slots.len();
        let keeps_ids = self.rng.random_bool(0.5);
        self.holds_leases = self.rng.random_bool(0.3);
        self.has_script = self.rng.random_bool(0.3);
        self.log(format!(
            "{count} of {} crash; loop {loop_period_s:?}, fixed IDs {keeps_ids}, held {}, script {}",
            slots.len(),
            self.holds_leases,
            self.has_script
        ));
        slots.truncate(count);
        self.alive.retain(|key, _| !slots.contains(key));
        let bound_s = match (loop_period_s, severity) {
            (Some(_), _) => CRASH_LOOP_BOUND_S,
            (None, Severity::Critical) => OUTAGE_BOUND_S,
            (None, _) => PARTIAL_BOUND_S,
        };
        let restart = |world: &mut Self, slot: &InstanceKey| {
            let key = if keeps_ids { slot.clone() } else { world.new_key(APP) };
            world.register(&key, Role::Service, Status::Up);
            key
        };
        for elapsed_s in (STEP_S..bound_s + 200).step_by(STEP_S as usize) {
            self.step();
            if loop_period_s.is_some_and(|period_s| elapsed_s % period_s == 0) {
                for slot in &slots {
                    let key = restart(self, slot);
                    self.alive.remove(&key);
                }
            }
            if self.messages.iter().any(|(_, message)| !matches!(message, Message::Firing(_))) {
                return Err("false recovery".to_owned());
            }
            if elapsed_s >= bound_s && !looks_like_scale_in {
                self.expect_last(Message::Firing(severity), "missed failure")?;
            }
            if elapsed_s == bound_s + 50 {
                self.add_distraction();
                self.log("all nodes restart".to_owned());
                self.leader.clock = HealthClock::new(0, None);
                self.leader.notifier = Notifier::default();
                self.leader.marker = FailureMarker::default();
            }
        }
        self.wait(10);
        self.log("repair".to_owned());
        self.holds_leases = false;
        self.has_script = false;
        for slot in &slots {
            restart(self, slot);
        }
        self.wait(2 * LEASE_S);
        if looks_like_scale_in {
            return self.expect_silence();
        }
        self.expect_last(Message::Resolved, "missed recovery")
    }

    /// No client reaches the cluster. If the fault is that of a node, its own alert covers the leases.
    fn cut_off(&mut self, is_node_fault: bool) -> Checked {
        self.log(format!("all clients are cut off; by a node {is_node_fault}"));
        let since_ms = EPOCH_MS + self.now_s * 1000;
        let report = |world: &Self, ended_ms| {
            let cause = PathFaultCause::NodeOverloaded(1);
            let fault = PathFault { cause, worked_ms: 0..since_ms, since_ms, ended_ms, max_hold_ms: 600_000 };
            if is_node_fault && world.leader.node.machine.format() >= StorageFormat::HEARTBEATS {
                world.send(Command::SetPathFaults { faults: vec![fault] });
            }
        };
        report(self, None);
        self.is_cut_off = true;
        self.wait(OUTAGE_BOUND_S);
        let paged = self.messages.len();
        self.wait_up_to(150);
        self.log("repair".to_owned());
        self.is_cut_off = false;
        report(self, Some(EPOCH_MS + self.now_s * 1000));
        self.wait(2 * LEASE_S);
        let messages: Vec<Message> = self.messages.iter().map(|(_, message)| *message).collect();
        let is_expected = match messages[..] {
            [] => is_node_fault,
            [Message::Firing(Severity::Critical), Message::Resolved] => !is_node_fault && paged == 1,
            _ => false,
        };
        if is_expected { Ok(()) } else { Err("not one page for one incident".to_owned()) }
    }

    fn deploy(&mut self) -> Checked {
        let style = self.rng.random_range(0..3);
        self.log(format!("a deployment {}", ["kills", "shuts down slowly", "drains"][style]));
        for old in self.services() {
            self.start(APP, Role::Service);
            self.wait_up_to(40);
            match style {
                0 => drop(self.alive.remove(&old)),
                1 => self.register(&old, Role::Service, Status::Down),
                _ => {
                    self.send(status_call(&old, Status::OutOfService));
                    self.alive.entry(old.clone()).and_modify(|process| process.status = Status::OutOfService);
                }
            }
            if style > 0 {
                self.wait_up_to(44);
                self.stop(&old);
            }
        }
        let job = self.start(APP, Role::Job);
        self.wait_up_to(60);
        self.alive.remove(&job);
        self.wait(2 * LEASE_S);
        self.expect_silence()
    }

    fn expect_silence(&self) -> Checked {
        if self.messages.is_empty() { Ok(()) } else { Err("routine work notified".to_owned()) }
    }

    fn check_timeline(&self) -> Checked {
        let Leader { node, clock, .. } = &self.leader;
        let app = key_of(APP, "any").app;
        let current = CurrentInstances::new(&app, &node.machine.view(), *clock);
        let chart = timeline(
            &app,
            EPOCH_MS + (self.uptime_s + LEASE_S) * 1000..clock.now_ms,
            &current,
            Some(node.reader()),
            clock.now_ms,
        );
        for (index, bucket) in (0..).zip(&chart.buckets) {
            let at_s = (chart.from_ms + index * chart.bucket_ms - EPOCH_MS) / 1000;
            let nearby = || self.truth.range(at_s - LEASE_S..=at_s + LEASE_S);
            // No registry can know how long a process lived after its last heartbeat.
            let renewing_again = |(time_s, up): (&i64, &BTreeSet<InstanceKey>)| {
                up.intersection(self.truth.get(&(time_s + INTERVAL_S)).unwrap_or(up)).count()
            };
            let min = nearby().map(renewing_again).min();
            let max = nearby().map(|(_, up)| up.len()).max();
            let shown = bucket.map(|bucket| bucket.min_healthy as usize);
            if shown < min || shown > max {
                return Err(format!("wrong timeline: {shown:?} at {at_s} s, but {min:?} to {max:?}"));
            }
        }
        Ok(())
    }

    fn run(&mut self) -> Checked {
        let size = self.rng.random_range(1..=5);
        for app in [APP; 5].into_iter().take(size).chain("AABBBCDDEFG".split_inclusive(|_| true)) {
            self.start(app, Role::Service);
            self.wait_up_to(6);
        }
        self.skip_uptime();
        self.add_distraction();
        self.wait(2 * LEASE_S);
        for _ in 0..self.rng.random_range(0..3) {
            self.deploy()?;
        }
        self.wait_up_to(INTERVAL_S);
        let some = self.rng.random_range(1..=size);
        let period_s = STEP_S * self.rng.random_range(5..70);
        match self.rng.random_range(0..6) {
            0 => self.crash(size, None),
            1 => self.crash(some, None),
            2 => self.crash(size, Some(period_s)),
            3 => self.crash(some, Some(period_s)),
            number => self.cut_off(number == 5),
        }?;
        self.check_timeline()
    }
}

fn renewal(key: &InstanceKey) -> Command {
    Command::Renew {
        key: key.clone(),
        last_dirty_ms: None,
        overridden: None,
        reported: None,
        origin: Origin::Client,
    }
}

fn status_call(key: &InstanceKey, status: Status) -> Command {
    Command::SetStatus {
        key: key.clone(),
        status,
        last_dirty_ms: None,
        until_removed: false,
        origin: Origin::Client,
    }
}

fn violation(seed: u64, format: StorageFormat, probes: Probes) -> Option<String> {
    let mut world = World::new(seed, format, probes);
    let violation = world.run().err()?;
    Some(format!(
        "{violation} (seed {seed}, probes {probes:?}, at {} s)\n{}",
        world.now_s,
        world.trace.join("\n")
    ))
}

#[test]
fn notifications_and_timeline_match_the_truth() {
    let first = env_value("ALERT_FIRST_SEED").unwrap_or(1);
    let seeds = first..first + env_value("ALERT_SEEDS").unwrap_or(search_size(6, 40));
    let violations: Vec<String> = seeds
        .chain(REGRESSION_SEEDS)
        .flat_map(|seed| Probes::ALL.map(|probes| violation(seed, StorageFormat::PROBE_MARKS, probes)))
        .flatten()
        .collect();
    assert!(violations.is_empty(), "{}", violations.join("\n\n"));
}

/// In the previous storage format, any write counts as a heartbeat.
#[test]
fn each_check_fails_without_heartbeat_evidence() {
    let mut undetected = vec!["missed failure", "false recovery", "not one page", "wrong timeline"];
    for violation in
        (1..=200).filter_map(|seed| violation(seed, StorageFormat::ALERT_DELIVERIES, Probes::Off))
    {
        undetected.retain(|expected| !violation.starts_with(expected));
        if undetected.is_empty() {
            return;
        }
    }
    panic!("not detected: {undetected:?}");
}
