//! Lease expiration tests in simulated time, including process stalls.

use std::collections::BTreeSet;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use rs_registry_core::registry::{ChangeCause, Instance, InstanceKey, LaneName, Lease, Metadata, Origin};
use rs_registry_testkit::arbitrary::{APPS, key_of, plain_instance, plain_registration};
use rs_registry_testkit::search_size;

use super::deadlines::ExpiredLease;
use super::*;
use crate::leases::timeline::SLOW_WRITE_THRESHOLD;

/// Interval between checks. Each check is preceded by a clock pulse.
const TICK_MS: u64 = 100;
const IDS: [&str; 4] = ["a", "b", "c", "d"];

/// The events between two checks.
#[derive(Debug, Clone)]
struct Interval {
    length_ms: u64,
    kind: IntervalKind,
    /// `(offset_ms, instance index, event)`, sorted by time.
    events: Vec<(u64, usize, LeaseEvent)>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum IntervalKind {
    /// At most two ticks long.
    Regular,
    /// The process is suspended except during the first tick and at the very end.
    Stalled,
    /// The quorum is unreachable, so renewals may be lost.
    QuorumUnreachable,
}

#[derive(Debug, Clone, Copy)]
enum LeaseEvent {
    Renew { duration_ms: u64 },
    Remove,
}

fn interval() -> impl Strategy<Value = Interval> {
    let kind = prop_oneof![
        24 => Just((IntervalKind::Regular, TICK_MS)),
        8 => (1..=2 * TICK_MS).prop_map(|length_ms| (IntervalKind::Regular, length_ms)),
        1 => (10 * TICK_MS..1000 * TICK_MS).prop_map(|length_ms| (IntervalKind::Stalled, length_ms)),
        1 => (1..50 * TICK_MS).prop_map(|length_ms| (IntervalKind::QuorumUnreachable, length_ms)),
    ];
    let duration = select(vec![1, 1000, 1500, 3000, 5000]);
    let event = prop_oneof![
        6 => duration.prop_map(|duration_ms| LeaseEvent::Renew { duration_ms }),
        1 => Just(LeaseEvent::Remove),
    ];
    let events = prop_oneof![
        6 => Just(Vec::new()),
        1 => vec((0..=TICK_MS, any::<bool>(), 0..IDS.len(), event), 1..3),
    ];
    (kind, events).prop_map(|((kind, length_ms), events)| {
        let schedule = |(early_ms, late, id, event): (u64, bool, usize, LeaseEvent)| {
            let at_ms = if late { length_ms } else { early_ms.min(length_ms) };
            (at_ms, id, event)
        };
        let mut events: Vec<_> = events.into_iter().map(schedule).collect();
        events.sort_by_key(|(at_ms, _, _)| *at_ms);
        Interval { length_ms, kind, events }
    })
}

/// Reference model of a lease, in real time.
#[derive(Debug)]
struct ModelLease {
    renew_seq: u64,
    duration_ms: u64,
    /// Since the last renewal: elapsed time, time spent running with a quorum, and the number of stalls.
    elapsed_ms: u64,
    ran_ms: u64,
    stalls: u64,
    renewed_without_quorum: bool,
    reported: bool,
}

impl ModelLease {
    fn advance(&mut self, elapsed_ms: u64, kind: IntervalKind) {
        self.elapsed_ms += elapsed_ms;
        match kind {
            IntervalKind::Regular => self.ran_ms += elapsed_ms,
            IntervalKind::Stalled => self.stalls += 1,
            IntervalKind::QuorumUnreachable => {}
        }
    }
}

struct Simulation {
    start: Instant,
    now_ms: u64,
    next_seq: u64,
    clock: LeaseClock,
    deadlines: Deadlines,
    leases: [Option<ModelLease>; IDS.len()],
}

impl Simulation {
    fn new() -> Self {
        let (start, tick) = (Instant::now(), Duration::from_millis(TICK_MS));
        let clock = LeaseClock::new(tick, start);
        let deadlines = Deadlines::new(ExpiryPolicy::default(), tick, Duration::from_secs(30));
        Self { start, now_ms: 0, next_seq: 1, clock, deadlines, leases: Default::default() }
    }

    fn instant(&self, after_ms: u64) -> Instant {
        self.start + Duration::from_millis(self.now_ms + after_ms)
    }

    fn simulate(&mut self, interval: &Interval) {
        let Interval { length_ms, kind, .. } = *interval;
        let mut renewed_at = [None; IDS.len()];
        for (at_ms, id, event) in &interval.events {
            let key = key_of("APP", IDS[*id]);
            match *event {
                LeaseEvent::Renew { duration_ms } => {
                    self.renew(*id, &key, *at_ms, duration_ms, kind);
                    renewed_at[*id] = Some(*at_ms);
                }
                LeaseEvent::Remove => {
                    self.deadlines.remove(&key);
                    self.leases[*id] = None;
                }
            }
        }
        for (lease, renewed_at) in self.leases.iter_mut().zip(renewed_at) {
            if let Some(lease) = lease {
                lease.advance(length_ms - renewed_at.unwrap_or(0), kind);
            }
        }
        let now = self.instant(length_ms);
        self.now_ms += length_ms;
        self.clock.pulse(now, kind != IntervalKind::QuorumUnreachable);
        self.check(self.clock.at_last_pulse());
    }

    fn renew(&mut self, id: usize, key: &InstanceKey, at_ms: u64, duration_ms: u64, kind: IntervalKind) {
        let renew_seq = self.next_seq;
        self.next_seq += 1;
        let lease = Lease { duration_ms, renew_seq, ..Lease::default() };
        let now = self.clock.now(self.instant(at_ms));
        self.deadlines.renew(key, &lease, LeaseDiscovery::Renewed, now);
        let renewed_without_quorum = kind == IntervalKind::QuorumUnreachable;
        self.leases[id] = Some(ModelLease {
            renew_seq,
            duration_ms,
            elapsed_ms: 0,
            ran_ms: 0,
            stalls: 0,
            renewed_without_quorum,
            reported: false,
        });
    }

    fn check(&mut self, now: LeaseTime) {
        let due = self.deadlines.take_expired(now);
        for (index, ExpiredLease { key, renew_seq, .. }) in due.iter().enumerate() {
            assert!(due[..index].iter().all(|other| other.key != *key), "{key} reported twice in one batch");
            let id = IDS.iter().position(|id| key.id.as_str() == *id).unwrap();
            let lease = self.leases[id].as_mut().expect("removed lease should not be reported");
            assert_eq!(*renew_seq, lease.renew_seq);
            assert!(lease.elapsed_ms >= lease.duration_ms, "expired early: {lease:?}");
            let max_counted_ms = lease.ran_ms + lease.stalls * 2 * TICK_MS;
            assert!(max_counted_ms >= lease.duration_ms, "expired because of a process stall: {lease:?}");
            lease.reported = true;
        }
        for lease in self.leases.iter().flatten() {
            // Allow one tick for bucket rounding; another may pass before the next check.
            let mut latest_ms = lease.duration_ms + TICK_MS;
            if lease.renewed_without_quorum {
                latest_ms += 2 * TICK_MS;
            }
            assert!(lease.reported || lease.ran_ms < latest_ms, "should have expired by now: {lease:?}");
        }
    }
}

proptest! {
    #[test]
    fn lease_expires_promptly_and_never_early(intervals in vec(interval(), 1..200)) {
        let mut sim = Simulation::new();
        intervals.iter().for_each(|interval| sim.simulate(interval));
    }

    /// The client renews every third of the duration, but cannot renew while the process is stalled.
    #[test]
    fn process_stall_never_expires_a_renewing_lease(
        stalls_ms in vec(0..600_000_u64, 1..20),
        renew_after_stall in any::<bool>(),
    ) {
        let mut sim = Simulation::new();
        let renewal = |at_ms| vec![(at_ms, 0, LeaseEvent::Renew { duration_ms: 3000 })];
        for stall_ms in stalls_ms {
            for tick in 0..10 {
                let events = if tick == 0 { renewal(0) } else { Vec::new() };
                sim.simulate(&Interval { length_ms: TICK_MS, kind: IntervalKind::Regular, events });
            }
            let length_ms = 2 * TICK_MS + stall_ms;
            let events = if renew_after_stall { renewal(length_ms) } else { Vec::new() };
            sim.simulate(&Interval { length_ms, kind: IntervalKind::Stalled, events });
            prop_assert!(!sim.leases[0].as_ref().is_some_and(|lease| lease.reported));
        }
    }
}

fn lessor() -> Lessor {
    lessor_with(false)
}

fn lessor_with(self_preservation: bool) -> Lessor {
    let settings = SelfPreservationSettings {
        enabled: self_preservation,
        threshold_percent: 15,
        window: Duration::from_secs(30),
    };
    Lessor::new(Duration::from_millis(TICK_MS), ExpiryPolicy::default(), settings)
}

fn lease(duration_ms: u64) -> Lease {
    Lease { duration_ms, renew_seq: 1, ..Lease::default() }
}

/// Mass expiration proceeds in batches and stops when leadership is lost.
#[tokio::test(start_paused = true)]
async fn mass_expiration_is_batched() {
    let lessor = lessor();
    assert!(lessor.decide().is_none(), "a follower should not expire leases");
    lessor.promote(&Registry::default());
    assert!(!lessor.take_over(&Registry::default()));
    let keys: BTreeSet<InstanceKey> = (0..10_000).map(|index| key_of("APP", &index.to_string())).collect();
    for key in &keys {
        lessor.applied(&[Change::Renewed {
            key: key.clone(),
            lease: lease(1000),
            cause: ChangeCause::Renewed(Origin::Client),
        }]);
    }
    let mut expired = BTreeSet::new();
    let mut max_batch = 0;
    for _ in 0..40 {
        tokio::time::advance(PULSE_INTERVAL).await;
        lessor.pulse(None);
        while let Some(LessorDecisions { expire, has_more, .. }) = lessor.decide() {
            max_batch = max_batch.max(expire.len());
            for (key, _) in expire {
                lessor.applied(&[Change::Removed {
                    key: key.clone(),
                    previous: Arc::new(plain_registration(&key)),
                    cause: ChangeCause::Cancelled(Origin::Client),
                }]);
                assert!(expired.insert(key), "lease expired twice");
            }
            if !has_more {
                break;
            }
        }
    }
    assert_eq!(expired, keys);
    assert!(max_batch < 1000, "batch of {max_batch} is too large");
    lessor.demote();
    assert!(lessor.decide().is_none(), "a demoted leader should not expire leases");
}

/// Renewals that take this long may time out at the client or on this node.
#[tokio::test(start_paused = true)]
async fn no_lease_expires_while_writes_are_stalled() {
    let lessor = lessor();
    lessor.promote(&Registry::default());
    assert!(!lessor.take_over(&Registry::default()));
    lessor.applied(&[Change::Renewed {
        key: key_of("APP", "a"),
        lease: lease(1000),
        cause: ChangeCause::Renewed(Origin::Client),
    }]);
    for (stalled_for, expected) in [(Duration::from_secs(1), 0), (Duration::ZERO, 1)] {
        for _ in 0..100 {
            tokio::time::advance(PULSE_INTERVAL).await;
            lessor.pulse(RenewalBlocker::detect(true, stalled_for, SLOW_WRITE_THRESHOLD));
        }
        let decisions = lessor.decide().unwrap();
        assert_eq!(decisions.expire.len(), expected, "with writes stalled for {stalled_for:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn idle_log_is_advanced_three_times_per_lease() {
    let lessor = lessor_with(true);
    lessor.promote(&Registry::default());
    assert!(!lessor.take_over(&Registry::default()));
    assert!(!lessor.should_advance_log_time(), "an empty registry needs no entries");
    let renewal = [Change::Renewed {
        key: key_of("APP", "a"),
        lease: lease(9000),
        cause: ChangeCause::Renewed(Origin::Client),
    }];
    for (is_renewing, expected) in [(true, 0), (false, 3)] {
        let mut entries = 0;
        for pulse in 0..200 {
            if is_renewing && pulse % 50 == 0 {
                lessor.applied(&renewal);
            }
            tokio::time::advance(PULSE_INTERVAL).await;
            lessor.pulse(None);
            entries += u32::from(lessor.should_advance_log_time());
        }
        assert!(
            (expected..=expected * 4 / 3).contains(&entries),
            "{entries} entries, renewing: {is_renewing}"
        );
    }
}

#[test]
fn site_lease_renewed_before_the_takeover_counts_toward_its_site() {
    let (lessor, mut registry) = (lessor(), Registry::default());
    let (key, origin) = (key_of("ORDERS-LANE-EU", "a"), Origin::Replication);
    let metadata = Metadata::from_pairs([("lane", "eu"), ("lane-of", "ORDERS")]);
    let instance = Instance { metadata, ..plain_instance(&key) };
    registry.register(key.clone(), instance.into(), None, origin, &mut Vec::new());
    lessor.promote(&registry);
    let mut changes = Vec::new();
    registry.renew(&key, None, None, None, origin, &mut changes);
    lessor.applied(&changes);
    assert!(!lessor.take_over(&registry));
    let site = PreservationScope::Site(LaneName::parse("eu").unwrap());
    let counts =
        [site, PreservationScope::Cluster].map(|scope| lessor.state().deadlines.counts().get(&scope));
    assert_eq!(counts.map(|it| (it.leases, it.inherited)), [(1, 0), (0, 0)]);
}

/// Batches of commands to apply between takeover steps.
fn interleaved_commands() -> impl Strategy<Value = Vec<Vec<(usize, usize, u8)>>> {
    vec(vec((0..APPS.len(), 0..2 * TAKEOVER_BATCH_SIZE, 0..3_u8), 0..200), 0..6)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(search_size(5, 20)))]

    /// A new leader keeps applying entries during the takeover. Afterward, exactly the registered leases have
    /// a deadline.
    #[test]
    fn takeover_covers_all_leases_despite_concurrent_writes(
        sizes in [0..2 * TAKEOVER_BATCH_SIZE, 0..2_usize, 0..2 * TAKEOVER_BATCH_SIZE],
        interleaved_commands in interleaved_commands(),
    ) {
        let lessor = lessor();
        let mut registry = Registry::default();
        let key = |app: usize, id: usize| key_of(APPS[app], &id.to_string());
        let register = |key: InstanceKey| Command::Register {
            instance: plain_instance(&key).into(),
            key,
            last_dirty_ms: None,
            origin: Origin::Client,
        };
        for (app, size) in sizes.into_iter().enumerate() {
            for id in 0..size {
                register(key(app, id)).apply(&mut registry, &mut Vec::new());
            }
        }
        lessor.promote(&registry);
        let (mut interleaved_commands, mut renewed) = (interleaved_commands.into_iter(), BTreeSet::new());
        prop_assert!(lessor.decide().is_none(), "no decisions before the takeover completes");
        while lessor.take_over(&registry) || interleaved_commands.len() > 0 {
            for (app, id, op) in interleaved_commands.next().unwrap_or_default() {
                let (key, origin, mut changes) = (key(app, id), Origin::Client, Vec::new());
                let command = match op {
                    0 => register(key),
                    1 => Command::Cancel { key, origin },
                    _ => Command::Renew { key, last_dirty_ms: None, overridden: None, reported: None, origin },
                };
                command.apply(&mut registry, &mut changes);
                lessor.applied(&changes);
                for change in changes {
                    match change {
                        Change::Put { key, .. } | Change::Renewed { key, .. } => drop(renewed.insert(key)),
                        Change::Removed { key, .. } => drop(renewed.remove(&key)),
                        _ => {}
                    }
                }
            }
        }
        prop_assert!(lessor.decide().is_some());
        let state = lessor.state();
        for (key, _) in registry.registrations() {
            prop_assert!(state.deadlines.contains(&key), "{key}");
        }
        let counts = state.deadlines.counts().get(&PreservationScope::Cluster);
        prop_assert_eq!(counts.leases as usize, registry.instance_count());
        prop_assert_eq!((counts.leases - counts.inherited) as usize, renewed.len());
    }
}

#[test]
fn lease_list_is_truncated_with_a_count() {
    let leases = |count: usize| (0..count).map(|id| (key_of("APP", &id.to_string()), 1)).collect::<Vec<_>>();
    assert_eq!(format_lease_list(&leases(2)), "APP(0), APP(1)");
    assert!(format_lease_list(&leases(MAX_LOGGED_LEASES)).ends_with(", APP(9)"));
    assert!(format_lease_list(&leases(MAX_LOGGED_LEASES + 3)).ends_with(", APP(9), and 3 more"));
}
