//! Runs the lifecycle in simulated time against a scripted command, health check and registry.

use super::*;
use crate::cli::run::health::Status;

/// The environment of the state machine. Times are in milliseconds.
struct World {
    rules: Rules,
    /// The outcome of a check started at the given time.
    check: fn(u64) -> CheckOutcome,
    /// The registry's response to a write.
    write: fn(u64, Write) -> WriteOutcome,
    /// The duration and outcome of a drain.
    drain: fn(u64) -> (u64, DrainOutcome),
    /// How long the command keeps running after the stop signal.
    stops_after: u64,
    /// Signals to the wrapper, and the command's exit if it exits on its own.
    script: Vec<(u64, Event)>,
}

impl Default for World {
    fn default() -> Self {
        let drain = DrainRules {
            settle: Duration::from_secs(40),
            timeout: Duration::from_secs(120),
            peer_wait: None,
        };
        Self {
            rules: Rules {
                drain: Some(drain),
                stop_timeout: Duration::from_secs(10),
                check_interval: Duration::from_secs(5),
            },
            check: |_| CheckOutcome::Passed,
            write: |_, _| WriteOutcome::Done,
            drain: |_| (41_000, DrainOutcome::AllKnow),
            stops_after: 500,
            script: Vec::new(),
        }
    }
}

const ANSWER_MILLIS: u64 = 1;

impl World {
    /// Runs until exit. Returns the timestamped actions, excluding checks, renewals and log lines.
    fn run(self) -> Vec<(u64, Action)> {
        let mut lifecycle = Lifecycle::new(self.rules, None);
        let mut coming = self.script;
        let mut seen = Vec::new();
        let mut now = 0;
        loop {
            for action in lifecycle.actions(Duration::from_millis(now)) {
                match &action {
                    Action::Check { .. } => {
                        coming.push((now + ANSWER_MILLIS, Event::Checked((self.check)(now))));
                        continue;
                    }
                    Action::Write(write) => {
                        coming.push((now + ANSWER_MILLIS, Event::Written(*write, (self.write)(now, *write))));
                        if *write == Write::Renew {
                            continue;
                        }
                    }
                    Action::Drain(_) => {
                        let (duration, outcome) = (self.drain)(now);
                        coming.push((now + duration, Event::Drained(outcome)));
                    }
                    Action::Stop => coming.push((now + self.stops_after, Event::Ended(143))),
                    Action::Kill => {
                        coming.retain(|(_, event)| !matches!(event, Event::Ended(_)));
                        coming.push((now, Event::Ended(137)));
                    }
                    Action::Say(_) => continue,
                    Action::Exit(_) => {
                        seen.push((now, action));
                        return seen;
                    }
                }
                seen.push((now, action));
            }
            let next = coming.iter().enumerate().min_by_key(|(_, (at, _))| *at);
            let next = next.map(|(place, (at, _))| (place, *at));
            let wake_at = lifecycle.wake_at().map(|at| u64::try_from(at.as_millis()).expect("a short run"));
            match (next, wake_at) {
                (Some((place, at)), wake_at) if wake_at.is_none_or(|wake_at| at <= wake_at) => {
                    now = now.max(at);
                    let (_, event) = coming.remove(place);
                    lifecycle.handle(event, Duration::from_millis(now));
                }
                (_, Some(wake_at)) => {
                    assert!(wake_at >= now, "wake-up time {wake_at} is in the past at {now}");
                    now = wake_at;
                }
                (None, None) => panic!("deadlock after {seen:?}"),
                (Some(_), None) => unreachable!("handled by the first arm"),
            }
            assert!(now < 3_600_000, "did not exit: {seen:?}");
        }
    }
}

const UP: Action = Action::Write(Write::Register(Status::Up));
const DOWN: Action = Action::Write(Write::Register(Status::Down));
const CANCEL: Action = Action::Write(Write::Cancel);
const TERM: Event = Event::StopSignal("SIGTERM");

fn drain(timeout_millis: u64) -> Action {
    let timeout = Duration::from_millis(timeout_millis);
    Action::Drain(DrainRules { settle: Duration::from_secs(40), timeout, peer_wait: None })
}

fn passed_if(passes: bool) -> CheckOutcome {
    if passes { CheckOutcome::Passed } else { CheckOutcome::Failed("refused".to_owned()) }
}

fn away(_: u64, _: Write) -> WriteOutcome {
    WriteOutcome::Failed("unreachable".to_owned())
}

#[test]
fn the_command_is_registered_when_its_check_passes_and_drained_before_it_is_stopped() {
    let world =
        World { check: |now| passed_if(now >= 700), script: vec![(60_000, TERM)], ..World::default() };
    let wanted = [
        (754, UP),
        (60_000, drain(120_000)),
        (101_000, Action::Stop),
        (101_500, CANCEL),
        (101_501, Action::Exit(143)),
    ];
    assert_eq!(world.run(), wanted);
}

#[test]
fn the_command_outlives_the_caches_of_eureka_peers() {
    const PENDING: DrainOutcome = DrainOutcome::PeersPending { worst_case: Duration::from_secs(60) };
    let stopped_at = |drain: fn(u64) -> (u64, DrainOutcome)| {
        let seen = World { drain, script: vec![(5_000, TERM)], ..World::default() }.run();
        seen.into_iter().find(|(_, action)| *action == Action::Stop).map(|(at, _)| at)
    };
    assert_eq!(stopped_at(|_| (1_000, PENDING)), Some(5_000 + 60_000 + 40_000));
    assert_eq!(stopped_at(|_| (70_000, PENDING)), Some(5_000 + 70_000 + 40_000), "the waits overlap");
    let late = |now| {
        if now < 100_000 { (1_000, DrainOutcome::Failed("no quorum".to_owned())) } else { (1_000, PENDING) }
    };
    assert_eq!(stopped_at(late), Some(5_000 + 120_000 + 40_000), "the timeout caps the wait");
}

#[test]
fn a_command_that_ends_by_itself_is_cancelled_at_once() {
    let world = World { script: vec![(33_333, Event::Ended(3))], ..World::default() };
    assert_eq!(world.run(), [(1, UP), (33_333, CANCEL), (33_334, Action::Exit(3))]);
}

#[test]
fn a_failing_check_sets_the_status() {
    let check = |now| passed_if(!(20_000..40_000).contains(&now));
    let world = World { check, script: vec![(99_000, Event::Ended(0))], ..World::default() };
    let wanted = [(1, UP), (25_006, DOWN), (50_011, UP), (99_000, CANCEL)];
    let seen = world.run();
    assert_eq!(seen[..4], wanted);
}

#[test]
fn a_command_that_does_not_stop_is_killed() {
    let world = World { stops_after: 60_000, script: vec![(5_000, TERM)], ..World::default() };
    let seen = world.run();
    let wanted =
        [(46_000, Action::Stop), (56_000, Action::Kill), (56_000, CANCEL), (56_001, Action::Exit(137))];
    assert_eq!(seen[seen.len() - 4..], wanted);
}

#[test]
fn a_second_signal_ends_the_drain_and_a_third_one_kills() {
    let script = || vec![(5_000, TERM), (5_010, TERM), (9_000, TERM), (12_000, TERM)];
    let world = World { stops_after: 60_000, script: script(), ..World::default() };
    let wanted = [
        (5_000, drain(120_000)),
        (9_000, Action::Stop),
        // Callers may not have seen the drain, so deregister immediately.
        (9_000, CANCEL),
        (12_000, Action::Kill),
        (12_000, Action::Exit(137)),
    ];
    assert_eq!(world.run()[1..], wanted);
}

#[test]
fn without_a_lease_or_a_drain_it_stops_at_once() {
    let unregistered = World { check: |_| passed_if(false), script: vec![(5_000, TERM)], ..World::default() };
    let wanted = [(5_000, Action::Stop), (5_500, Action::Exit(143))];
    assert_eq!(unregistered.run(), wanted);

    let mut world = World { script: vec![(5_000, TERM)], ..World::default() };
    world.rules.drain = None;
    let wanted = [(5_000, Action::Stop), (5_000, CANCEL), (5_500, Action::Exit(143))];
    assert_eq!(world.run()[1..], wanted);
}

#[test]
fn the_command_runs_without_a_registry_and_is_registered_when_it_is_back() {
    let write = |now, write| if now < 60_000 { away(now, write) } else { WriteOutcome::Done };
    let world = World { write, script: vec![(90_000, Event::Ended(0))], ..World::default() };
    let seen = world.run();
    let wanted = [(60_061, UP), (90_000, CANCEL), (90_001, Action::Exit(0))];
    assert_eq!(seen[seen.len() - 3..], wanted);

    // Neither the command's exit nor a signal waits for a registry that was never reachable.
    for event in [Event::Ended(1), TERM] {
        let seen = World { write: away, script: vec![(5_000, event)], ..World::default() }.run();
        assert!(seen.last().is_some_and(|(at, _)| *at < 5_600), "{seen:?}");
    }
}

#[test]
fn the_lease_of_a_dead_command_is_cancelled_while_the_cluster_elects_a_leader() {
    let write =
        |now, write| if (5_000..7_500).contains(&now) { away(now, write) } else { WriteOutcome::Done };
    let seen = World { write, script: vec![(5_500, Event::Ended(1))], ..World::default() }.run();
    assert!(matches!(seen[..], [.., (_, CANCEL), (_, Action::Exit(1))]), "{seen:?}");
    assert!(seen.last().is_some_and(|(at, _)| (7_500..8_600).contains(at)), "{seen:?}");
}

#[test]
fn a_drain_that_fails_is_asked_for_again_until_its_time_is_over() {
    let drain_once_back: fn(u64) -> (u64, DrainOutcome) = |now| {
        if now < 8_000 {
            (10, DrainOutcome::Failed("no response".to_owned()))
        } else {
            (50, DrainOutcome::Behind("BILLING (10.0.0.7)".to_owned()))
        }
    };
    let world = World { drain: drain_once_back, script: vec![(6_000, TERM)], ..World::default() };
    let wanted = [
        (6_000, drain(120_000)),
        (7_010, drain(118_990)),
        (8_020, drain(117_980)),
        (8_070, Action::Stop),
        (8_570, CANCEL),
    ];
    assert_eq!(world.run()[1..6], wanted);

    let never: fn(u64) -> (u64, DrainOutcome) = |_| (0, DrainOutcome::Failed("no response".to_owned()));
    let seen = World { drain: never, script: vec![(6_000, TERM)], ..World::default() }.run();
    let stop = seen.iter().find(|(_, action)| *action == Action::Stop).expect("a stop");
    assert_eq!(stop.0, 125_000);
}

#[test]
fn a_server_that_does_not_watch_its_readers_gets_the_time_that_they_usually_need() {
    let unwatched: fn(u64) -> (u64, DrainOutcome) = |_| (1, DrainOutcome::Unwatched);
    let seen = World { drain: unwatched, script: vec![(6_000, TERM)], ..World::default() }.run();
    assert_eq!(seen[2], (6_001 + 70_000, Action::Stop));
}

#[test]
fn a_command_is_not_registered_while_another_process_has_its_port() {
    let foreign = |now| {
        if now < 12_000 {
            CheckOutcome::Foreign("port 8000 is taken".to_owned())
        } else {
            CheckOutcome::Passed
        }
    };
    let world = World { check: foreign, script: vec![(30_000, Event::Ended(0))], ..World::default() };
    assert_eq!(world.run(), [(15_004, UP), (30_000, CANCEL), (30_001, Action::Exit(0))]);

    let world = World { check: foreign, script: vec![(9_000, Event::Ended(1))], ..World::default() };
    assert_eq!(world.run(), [(9_000, Action::Exit(1))]);
}

#[test]
fn that_another_process_has_the_port_is_said_once() {
    let line = || "port 8000 is taken".to_owned();
    let said = |taken| {
        let mut lifecycle = Lifecycle::new(World::default().rules, taken);
        let mut actions = lifecycle.actions(Duration::ZERO);
        for second in 1..20 {
            let now = Duration::from_secs(second);
            lifecycle.handle(Event::Checked(CheckOutcome::Foreign(line())), now);
            actions.extend(lifecycle.actions(now));
        }
        actions.into_iter().filter(|action| *action == Action::Say(line())).count()
    };
    assert_eq!((said(Some(line())), said(None)), (1, 1));
}
