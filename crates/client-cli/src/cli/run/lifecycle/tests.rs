//! Runs the lifecycle in simulated time against a scripted command, health check and registry.

use super::*;
use crate::cli::run::check::CommandStatus;

/// The environment of the state machine. Times are in milliseconds.
struct Simulation {
    config: LifecycleConfig,
    /// The outcome of a check started at the given time.
    check: fn(u64) -> CheckOutcome,
    /// The registry's response to a write.
    write: fn(u64, LeaseWrite) -> WriteOutcome,
    write_duration: u64,
    /// The duration and outcome of a drain.
    drain: fn(u64) -> (u64, DrainOutcome),
    /// How long the command keeps running after the stop signal.
    stops_after: u64,
    /// Scripted events: signals sent to the wrapper, and any spontaneous exit of the command.
    script: Vec<(u64, LifecycleEvent)>,
}

impl Default for Simulation {
    fn default() -> Self {
        let drain = DrainConfig {
            settle: Duration::from_secs(40),
            timeout: Duration::from_secs(120),
            peer_wait: None,
            has_known_callers: false,
        };
        Self {
            config: LifecycleConfig {
                has_command: true,
                drain: Some(drain),
                stop_timeout: Duration::from_secs(10),
                check_interval: Duration::from_secs(5),
            },
            check: |_| CheckOutcome::Passed,
            write: |_, _| WriteOutcome::Done,
            write_duration: RESPONSE_DELAY_MS,
            drain: |_| (41_000, DrainOutcome::Complete),
            stops_after: 500,
            script: Vec::new(),
        }
    }
}

const RESPONSE_DELAY_MS: u64 = 1;

impl Simulation {
    /// Runs until exit. Returns the timestamped actions, excluding checks, renewals and log lines.
    fn run(self) -> Vec<(u64, LifecycleAction)> {
        let mut lifecycle = Lifecycle::new(self.config, None);
        let mut pending = self.script;
        let mut actions = Vec::new();
        let mut now = 0;
        loop {
            for action in lifecycle.actions(Duration::from_millis(now)) {
                match &action {
                    LifecycleAction::Check { .. } => {
                        pending.push((now + RESPONSE_DELAY_MS, LifecycleEvent::Checked((self.check)(now))));
                        continue;
                    }
                    LifecycleAction::Write(write) => {
                        pending.push((
                            now + self.write_duration,
                            LifecycleEvent::Written(*write, (self.write)(now, *write)),
                        ));
                        if *write == LeaseWrite::Renew {
                            continue;
                        }
                    }
                    LifecycleAction::Drain(_) => {
                        let (duration, outcome) = (self.drain)(now);
                        pending.push((now + duration, LifecycleEvent::Drained(outcome)));
                    }
                    LifecycleAction::Stop => {
                        pending.push((now + self.stops_after, LifecycleEvent::Exited(143)))
                    }
                    LifecycleAction::Kill => {
                        pending.retain(|(_, event)| !matches!(event, LifecycleEvent::Exited(_)));
                        pending.push((now, LifecycleEvent::Exited(137)));
                    }
                    LifecycleAction::Log(_) => continue,
                    LifecycleAction::Exit(_) => {
                        actions.push((now, action));
                        return actions;
                    }
                }
                actions.push((now, action));
            }
            let next = pending.iter().enumerate().min_by_key(|(_, (at, _))| *at);
            let next = next.map(|(index, (at, _))| (index, *at));
            let wake_at = lifecycle.wake_at().map(|at| u64::try_from(at.as_millis()).expect("a short run"));
            match (next, wake_at) {
                (Some((index, at)), wake_at) if wake_at.is_none_or(|wake_at| at <= wake_at) => {
                    now = now.max(at);
                    let (_, event) = pending.remove(index);
                    lifecycle.handle(event, Duration::from_millis(now));
                }
                (_, Some(wake_at)) => {
                    assert!(wake_at >= now, "wake-up time {wake_at} is in the past at {now}");
                    now = wake_at;
                }
                (None, None) => panic!("deadlock after {actions:?}"),
                (Some(_), None) => unreachable!("handled by the first arm"),
            }
            assert!(now < 3_600_000, "did not exit: {actions:?}");
        }
    }
}

const UP: LifecycleAction = LifecycleAction::Write(LeaseWrite::Register(CommandStatus::Up));
const DOWN: LifecycleAction = LifecycleAction::Write(LeaseWrite::Register(CommandStatus::Down));
const CANCEL: LifecycleAction = LifecycleAction::Write(LeaseWrite::Cancel);
const TERM: LifecycleEvent = LifecycleEvent::StopSignal("SIGTERM");

fn drain(timeout_millis: u64) -> LifecycleAction {
    let timeout = Duration::from_millis(timeout_millis);
    LifecycleAction::Drain(DrainConfig {
        settle: Duration::from_secs(40),
        timeout,
        peer_wait: None,
        has_known_callers: false,
    })
}

fn passed_if(passes: bool) -> CheckOutcome {
    if passes { CheckOutcome::Passed } else { CheckOutcome::Failed("refused".to_owned()) }
}

fn registry_down(_: u64, _: LeaseWrite) -> WriteOutcome {
    WriteOutcome::Failed("unreachable".to_owned())
}

#[test]
fn registers_when_healthy_and_drains_before_stopping() {
    let simulation = Simulation {
        check: |now| passed_if(now >= 700),
        script: vec![(60_000, TERM)],
        ..Simulation::default()
    };
    let expected = [
        (754, UP),
        (60_000, drain(120_000)),
        (101_000, LifecycleAction::Stop),
        (101_500, CANCEL),
        (101_501, LifecycleAction::Exit(143)),
    ];
    assert_eq!(simulation.run(), expected);
}

#[test]
fn drain_waits_for_eureka_peer_caches() {
    const PENDING: DrainOutcome =
        DrainOutcome::PeersPending { worst_case: Duration::from_secs(60), accepted_after: Duration::ZERO };
    const ACCEPTED_LATE: DrainOutcome = DrainOutcome::PeersPending {
        worst_case: Duration::from_secs(60),
        accepted_after: Duration::from_secs(9),
    };
    let stopped_at = |drain: fn(u64) -> (u64, DrainOutcome)| {
        let actions = Simulation { drain, script: vec![(5_000, TERM)], ..Simulation::default() }.run();
        actions.into_iter().find(|(_, action)| *action == LifecycleAction::Stop).map(|(at, _)| at)
    };
    assert_eq!(stopped_at(|_| (1_000, PENDING)), Some(5_000 + 60_000 + 40_000));
    assert_eq!(stopped_at(|_| (70_000, PENDING)), Some(5_000 + 70_000 + 40_000), "the waits overlap");
    assert_eq!(stopped_at(|_| (9_000, ACCEPTED_LATE)), Some(5_000 + 9_000 + 60_000 + 40_000));
    let late = |now| {
        if now < 100_000 { (1_000, DrainOutcome::Failed("no quorum".to_owned())) } else { (1_000, PENDING) }
    };
    assert_eq!(stopped_at(late), Some(5_000 + 120_000 + 40_000), "the timeout caps the wait");
}

#[test]
fn exited_command_is_deregistered_immediately() {
    let simulation =
        Simulation { script: vec![(33_333, LifecycleEvent::Exited(3))], ..Simulation::default() };
    assert_eq!(simulation.run(), [(1, UP), (33_333, CANCEL), (33_334, LifecycleAction::Exit(3))]);
}

#[test]
fn failing_check_marks_the_instance_down() {
    let check = |now| passed_if(!(20_000..40_000).contains(&now));
    let simulation =
        Simulation { check, script: vec![(99_000, LifecycleEvent::Exited(0))], ..Simulation::default() };
    let expected = [(1, UP), (25_006, DOWN), (50_011, UP), (99_000, CANCEL)];
    let actions = simulation.run();
    assert_eq!(actions[..4], expected);
}

#[test]
fn command_is_killed_after_the_stop_timeout() {
    let simulation = Simulation { stops_after: 60_000, script: vec![(5_000, TERM)], ..Simulation::default() };
    let actions = simulation.run();
    let expected = [
        (46_000, LifecycleAction::Stop),
        (56_000, LifecycleAction::Kill),
        (56_000, CANCEL),
        (56_001, LifecycleAction::Exit(137)),
    ];
    assert_eq!(actions[actions.len() - 4..], expected);
}

#[test]
fn second_signal_aborts_the_drain_and_third_kills() {
    let script = || vec![(5_000, TERM), (5_010, TERM), (9_000, TERM), (12_000, TERM)];
    let simulation = Simulation { stops_after: 60_000, script: script(), ..Simulation::default() };
    let expected = [
        (5_000, drain(120_000)),
        (9_000, LifecycleAction::Stop),
        // Callers may not have seen the drain, so deregister immediately.
        (9_000, CANCEL),
        (12_000, LifecycleAction::Kill),
        (12_000, LifecycleAction::Exit(137)),
    ];
    assert_eq!(simulation.run()[1..], expected);
}

#[test]
fn stops_immediately_without_a_lease_or_drain() {
    let unregistered =
        Simulation { check: |_| passed_if(false), script: vec![(5_000, TERM)], ..Simulation::default() };
    let expected = [(5_000, LifecycleAction::Stop), (5_500, LifecycleAction::Exit(143))];
    assert_eq!(unregistered.run(), expected);

    let mut simulation = Simulation { script: vec![(5_000, TERM)], ..Simulation::default() };
    simulation.config.drain = None;
    let expected = [(5_000, LifecycleAction::Stop), (5_000, CANCEL), (5_500, LifecycleAction::Exit(143))];
    assert_eq!(simulation.run()[1..], expected);
}

#[test]
fn signal_during_a_registration_drains_only_if_it_succeeds() {
    let signals_at = |times: &[u64]| Simulation {
        write_duration: 3_000,
        script: times.iter().map(|at| (*at, TERM)).collect(),
        ..Simulation::default()
    };
    assert_eq!(signals_at(&[500]).run()[..2], [(1, UP), (3_001, drain(117_499))]);
    let stalled = Simulation { write_duration: 200_000, ..signals_at(&[500]) };
    assert_eq!(stalled.run()[1], (120_500, LifecycleAction::Stop));
    assert_eq!(signals_at(&[500, 2_000]).run()[1], (2_000, LifecycleAction::Stop));

    let failed = Simulation { write: registry_down, ..signals_at(&[500]) };
    assert_eq!(failed.run()[1], (3_001, LifecycleAction::Stop));
    let replaced = |_, _| WriteOutcome::Replaced("10.0.0.8:8000".to_owned());
    assert_eq!(Simulation { write: replaced, ..signals_at(&[500]) }.run()[1], (3_001, LifecycleAction::Stop));
    let during_retry = Simulation { write: registry_down, ..signals_at(&[5_000]) };
    assert_eq!(during_retry.run()[1..3], [(4_001, UP), (5_000, LifecycleAction::Stop)]);
}

#[test]
fn runs_without_a_registry_and_registers_when_it_recovers() {
    let write = |now, write| if now < 60_000 { registry_down(now, write) } else { WriteOutcome::Done };
    let simulation =
        Simulation { write, script: vec![(90_000, LifecycleEvent::Exited(0))], ..Simulation::default() };
    let actions = simulation.run();
    let expected = [(60_061, UP), (90_000, CANCEL), (90_001, LifecycleAction::Exit(0))];
    assert_eq!(actions[actions.len() - 3..], expected);

    // Neither the command's exit nor a signal waits for a registry that was never reachable.
    for event in [LifecycleEvent::Exited(1), TERM] {
        let actions =
            Simulation { write: registry_down, script: vec![(5_000, event)], ..Simulation::default() }.run();
        assert!(actions.last().is_some_and(|(at, _)| *at < 5_600), "{actions:?}");
    }
}

#[test]
fn deregistration_is_retried_during_a_leader_election() {
    let write = |now, write| {
        if (5_000..7_500).contains(&now) { registry_down(now, write) } else { WriteOutcome::Done }
    };
    let actions =
        Simulation { write, script: vec![(5_500, LifecycleEvent::Exited(1))], ..Simulation::default() }.run();
    assert!(matches!(actions[..], [.., (_, CANCEL), (_, LifecycleAction::Exit(1))]), "{actions:?}");
    assert!(actions.last().is_some_and(|(at, _)| (7_500..8_600).contains(at)), "{actions:?}");
}

#[test]
fn failed_drain_is_retried_until_the_timeout() {
    let drain_once_back: fn(u64) -> (u64, DrainOutcome) = |now| {
        if now < 8_000 {
            (10, DrainOutcome::Failed("no response".to_owned()))
        } else {
            (50, DrainOutcome::TimedOut("BILLING (10.0.0.7)".to_owned()))
        }
    };
    let simulation =
        Simulation { drain: drain_once_back, script: vec![(6_000, TERM)], ..Simulation::default() };
    let expected = [
        (6_000, drain(120_000)),
        (7_010, drain(118_990)),
        (8_020, drain(117_980)),
        (8_070, LifecycleAction::Stop),
        (8_570, CANCEL),
    ];
    assert_eq!(simulation.run()[1..6], expected);

    let never: fn(u64) -> (u64, DrainOutcome) = |_| (0, DrainOutcome::Failed("no response".to_owned()));
    let actions = Simulation { drain: never, script: vec![(6_000, TERM)], ..Simulation::default() }.run();
    let stop = actions.iter().find(|(_, action)| *action == LifecycleAction::Stop).expect("a stop");
    assert_eq!(stop.0, 125_000);
}

#[test]
fn untracked_drain_waits_one_default_fetch_interval() {
    let untracked: fn(u64) -> (u64, DrainOutcome) = |_| (1, DrainOutcome::Untracked);
    let actions = Simulation { drain: untracked, script: vec![(6_000, TERM)], ..Simulation::default() }.run();
    assert_eq!(actions[2], (6_001 + 70_000, LifecycleAction::Stop));
}

#[test]
fn does_not_register_while_another_process_owns_the_port() {
    let foreign = |now| {
        if now < 12_000 {
            CheckOutcome::ForeignListener("port 8000 is taken".to_owned())
        } else {
            CheckOutcome::Passed
        }
    };
    let simulation = Simulation {
        check: foreign,
        script: vec![(30_000, LifecycleEvent::Exited(0))],
        ..Simulation::default()
    };
    assert_eq!(simulation.run(), [(15_004, UP), (30_000, CANCEL), (30_001, LifecycleAction::Exit(0))]);

    let simulation = Simulation {
        check: foreign,
        script: vec![(9_000, LifecycleEvent::Exited(1))],
        ..Simulation::default()
    };
    assert_eq!(simulation.run(), [(9_000, LifecycleAction::Exit(1))]);
}

#[test]
fn port_conflict_is_logged_once() {
    let line = || "port 8000 is taken".to_owned();
    let log_count = |taken| {
        let mut lifecycle = Lifecycle::new(Simulation::default().config, taken);
        let mut actions = lifecycle.actions(Duration::ZERO);
        for second in 1..20 {
            let now = Duration::from_secs(second);
            lifecycle.handle(LifecycleEvent::Checked(CheckOutcome::ForeignListener(line())), now);
            actions.extend(lifecycle.actions(now));
        }
        actions.into_iter().filter(|action| *action == LifecycleAction::Log(line())).count()
    };
    assert_eq!((log_count(Some(line())), log_count(None)), (1, 1));
}

fn run_without_command(mut simulation: Simulation) -> Vec<LifecycleAction> {
    simulation.config.has_command = false;
    simulation.script.push((15_000, TERM));
    simulation.run().into_iter().map(|(_, action)| action).collect()
}

#[test]
fn shutdown_without_a_command_drains_and_stops_nothing() {
    for simulation in [
        Simulation::default(),
        Simulation { drain: |_| (1, DrainOutcome::Untracked), ..Simulation::default() },
        Simulation { script: vec![(17_000, TERM)], ..Simulation::default() },
    ] {
        assert_eq!(run_without_command(simulation), [UP, drain(120_000), CANCEL, LifecycleAction::Exit(0)]);
    }
    let never_healthy = Simulation { check: |_| passed_if(false), ..Simulation::default() };
    assert_eq!(run_without_command(never_healthy), [LifecycleAction::Exit(0)]);
}
