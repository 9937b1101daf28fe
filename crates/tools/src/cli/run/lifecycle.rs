//! The state machine of `run`, from starting the command to exiting. It consumes events and returns actions,
//! with no clock or I/O of its own, so tests can run it in simulated time. All times are offsets from the
//! start.

use std::time::Duration;

use super::check::CheckOutcome;
use super::health::{Health, Status};
use super::registration::{Registration, Wanted, Write, WriteOutcome};
use crate::cli::drain::peers::PeerWait;

/// User-configurable timings.
#[derive(Debug, Clone, Copy)]
pub struct Rules {
    /// `None` stops the command without draining.
    pub drain: Option<DrainRules>,
    /// The command is killed if it is still running this long after the stop signal.
    pub stop_timeout: Duration,
    pub check_interval: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DrainRules {
    /// Wait for client-side caches after all callers have fetched the change.
    pub settle: Duration,
    /// Maximum wait for callers to fetch the change.
    pub timeout: Duration,
    /// Wait for clients of Eureka peers and other sites. `None` uses their worst-case delay.
    pub peer_wait: Option<Duration>,
}

#[derive(Debug)]
pub enum Event {
    Checked(CheckOutcome),
    Written(Write, WriteOutcome),
    Drained(DrainOutcome),
    /// The wrapper received the named stop signal.
    StopSignal(&'static str),
    /// The command exited with this code.
    Ended(u8),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DrainOutcome {
    AllKnow,
    /// Local callers have the change, but those of peers may need `worst_case`. The settle time is still due.
    PeersPending {
        worst_case: Duration,
    },
    /// The drain timed out before the described callers saw the change.
    Behind(String),
    /// The registry cannot report what the callers have fetched.
    Unwatched,
    Failed(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    Check {
        /// Whether to verify that the command owns the port. Once verified, it is trusted while it stays up.
        confirm: bool,
    },
    Write(Write),
    Drain(DrainRules),
    /// Sends the stop signal to the command.
    Stop,
    Kill,
    Say(String),
    Exit(u8),
}

/// Interval between checks until the first one passes.
const FIRST_CHECKS_INTERVAL: Duration = Duration::from_millis(250);
/// The default fetch interval of Eureka clients.
const USUAL_READ_INTERVAL: Duration = Duration::from_secs(30);
const DRAIN_RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Some parent processes forward a signal that the terminal also delivered, so one Ctrl-C may arrive twice.
const SAME_SIGNAL: Duration = Duration::from_secs(1);
/// How long to keep trying to deregister after the command exits.
const CANCEL_PATIENCE: Duration = Duration::from_secs(9);

#[derive(Debug)]
enum Phase {
    Running,
    Draining(Drain),
    /// The command has been sent the stop signal.
    Stopping {
        kill_at: Option<Duration>,
        /// Whether callers have seen the instance go out of service.
        drained: bool,
    },
    Ended {
        code: u8,
        /// Deadline for deregistering before the wrapper exits.
        leave_at: Duration,
        /// The registry was already unreachable, so deregistration is attempted only once.
        tries_once: bool,
    },
}

#[derive(Debug, Clone, Copy)]
struct Drain {
    rules: DrainRules,
    since: Duration,
    /// When the latest attempt started.
    asked_at: Duration,
    step: DrainStep,
}

#[derive(Debug, Clone, Copy)]
enum DrainStep {
    AskAt(Duration),
    Asked,
    /// Waits a fixed time for callers whose progress cannot be observed.
    WaitUntil(Duration),
}

#[derive(Debug)]
pub struct Lifecycle {
    rules: Rules,
    phase: Phase,
    health: Health,
    registration: Registration,
    is_checking: bool,
    check_at: Duration,
    /// Whether another process owns the command's port. Tracked so that it is logged only once.
    is_port_taken: bool,
    signalled_at: Option<Duration>,
    actions: Vec<Action>,
}

impl Lifecycle {
    /// Call after starting the command. `port_conflict` describes any process that already owned its port.
    pub fn new(rules: Rules, taken: Option<String>) -> Self {
        Self {
            rules,
            phase: Phase::Running,
            health: Health::default(),
            registration: Registration::new(),
            is_checking: false,
            check_at: Duration::ZERO,
            is_port_taken: taken.is_some(),
            signalled_at: None,
            actions: taken.into_iter().map(Action::Say).collect(),
        }
    }

    pub fn handle(&mut self, event: Event, now: Duration) {
        match event {
            Event::Checked(outcome) => self.checked(outcome, now),
            Event::Written(write, outcome) => self.written(write, outcome, now),
            Event::Drained(outcome) => self.drained(outcome, now),
            Event::StopSignal(name) => self.signalled(name, now),
            Event::Ended(code) => {
                self.say(format!("the command exited with code {code}"));
                self.registration.hurry();
                let tries_once = self.registration.is_away();
                self.phase = Phase::Ended { code, leave_at: now + CANCEL_PATIENCE, tries_once };
            }
        }
    }

    /// Returns the actions that are due. Call after each event, and at [`Lifecycle::wake_at`].
    pub fn actions(&mut self, now: Duration) -> Vec<Action> {
        self.continue_phase(now);
        if matches!(self.phase, Phase::Running) && !self.is_checking && now >= self.check_at {
            self.is_checking = true;
            self.actions.push(Action::Check { confirm: self.health.status() != Some(Status::Up) });
        }
        if let Some(write) = self.registration.next(self.wanted(), now) {
            self.actions.push(Action::Write(write));
        }
        std::mem::take(&mut self.actions)
    }

    /// The time of the next scheduled action, unless an event arrives first.
    pub fn wake_at(&self) -> Option<Duration> {
        let phase = match &self.phase {
            Phase::Running => (!self.is_checking).then_some(self.check_at),
            Phase::Draining(drain) => match drain.step {
                DrainStep::AskAt(at) => (!self.registration.is_writing()).then_some(at),
                DrainStep::Asked => None,
                DrainStep::WaitUntil(until) => Some(until),
            },
            Phase::Stopping { kill_at, .. } => *kill_at,
            Phase::Ended { leave_at, .. } => Some(*leave_at),
        };
        phase.into_iter().chain(self.registration.wake_at(self.wanted())).min()
    }

    fn wanted(&self) -> Wanted {
        match self.phase {
            Phase::Running => self.health.status().map_or(Wanted::Nothing, Wanted::Lease),
            Phase::Draining(_) | Phase::Stopping { drained: true, .. } => Wanted::NoChange,
            Phase::Stopping { drained: false, .. } | Phase::Ended { .. } => Wanted::Nothing,
        }
    }

    /// Performs the current phase's due work, or transitions to the next phase.
    fn continue_phase(&mut self, now: Duration) {
        match &mut self.phase {
            Phase::Running => {}
            Phase::Draining(drain) => match drain.step {
                // An in-flight registration would undo the drain.
                DrainStep::AskAt(at) if now >= at && !self.registration.is_writing() => {
                    drain.step = DrainStep::Asked;
                    drain.asked_at = now;
                    let left = (drain.since + drain.rules.timeout).saturating_sub(now);
                    let rules = DrainRules { timeout: left, ..drain.rules };
                    self.actions.push(Action::Drain(rules));
                }
                DrainStep::WaitUntil(until) if now >= until => {
                    self.say("finished waiting for callers".to_owned());
                    self.stop(true, now);
                }
                _ => {}
            },
            Phase::Stopping { kill_at, .. } => {
                if kill_at.take_if(|at| now >= *at).is_some() {
                    self.say(format!(
                        "the command is still running after {:?}; killing it",
                        self.rules.stop_timeout
                    ));
                    self.actions.push(Action::Kill);
                }
            }
            Phase::Ended { code, leave_at, .. } => {
                if self.registration.is_gone() || now >= *leave_at {
                    self.actions.push(Action::Exit(*code));
                }
            }
        }
    }

    fn checked(&mut self, outcome: CheckOutcome, now: Duration) {
        self.is_checking = false;
        let changed = self.health.count(outcome == CheckOutcome::Passed);
        let was_port_taken = self.is_port_taken;
        self.is_port_taken = matches!(outcome, CheckOutcome::Foreign(_));
        let is_starting = self.health.status().is_none() && !self.is_port_taken;
        self.check_at = now + if is_starting { FIRST_CHECKS_INTERVAL } else { self.rules.check_interval };
        if !matches!(self.phase, Phase::Running) {
            return;
        }
        match outcome {
            CheckOutcome::Passed if changed => self.say("health check passed".to_owned()),
            CheckOutcome::Failed(reason) if changed => self.say(format!("health check failed: {reason}")),
            CheckOutcome::Foreign(reason) if !was_port_taken => self.say(reason),
            _ => {}
        }
    }

    fn written(&mut self, write: Write, outcome: WriteOutcome, now: Duration) {
        if let Some(line) = self.registration.written(write, outcome, now) {
            self.say(line);
        }
        if let Phase::Ended { leave_at, tries_once: true, .. } = &mut self.phase
            && write == Write::Cancel
        {
            *leave_at = now;
        }
    }

    fn signalled(&mut self, name: &'static str, now: Duration) {
        let last = self.signalled_at.replace(now);
        if last.is_some_and(|last| now < last + SAME_SIGNAL) {
            return;
        }
        match (&self.phase, self.rules.drain) {
            (Phase::Running, Some(rules)) if self.registration.has_lease() => {
                self.say(format!(
                    "{name}: out of service, waiting for callers to see the change; send another signal to skip the wait"
                ));
                self.phase =
                    Phase::Draining(Drain { rules, since: now, asked_at: now, step: DrainStep::AskAt(now) });
            }
            (Phase::Running | Phase::Draining(_), _) => {
                self.say(format!("{name}: stopping the command"));
                self.stop(false, now);
            }
            (Phase::Stopping { .. }, _) => {
                self.say(format!("{name}: killing the command"));
                self.actions.push(Action::Kill);
            }
            (Phase::Ended { .. }, _) => {}
        }
    }

    fn drained(&mut self, outcome: DrainOutcome, now: Duration) {
        let Phase::Draining(drain) = &mut self.phase else { return };
        match outcome {
            DrainOutcome::AllKnow => {
                self.say("all callers have the change; stopping the command".to_owned());
                self.stop(true, now);
            }
            DrainOutcome::PeersPending { worst_case } => {
                // Time spent on failed attempts does not count: the instance may still have been in service.
                let timeout = (drain.since + drain.rules.timeout).saturating_sub(drain.asked_at);
                let wait = PeerWait::new(worst_case, drain.rules.peer_wait, timeout);
                drain.step =
                    DrainStep::WaitUntil(now.max(drain.asked_at + wait.duration) + drain.rules.settle);
                self.say(wait.warning());
            }
            DrainOutcome::Behind(callers) => {
                self.say(format!(
                    "drain timed out; stopping the command, which may still be called by {callers}"
                ));
                self.stop(true, now);
            }
            DrainOutcome::Unwatched => {
                let pause = USUAL_READ_INTERVAL.min(drain.rules.timeout) + drain.rules.settle;
                drain.step = DrainStep::WaitUntil(now + pause);
                self.say(format!("cannot tell whether callers have seen the change; waiting {pause:?}"));
            }
            DrainOutcome::Failed(reason) => {
                let again = now + DRAIN_RETRY_PAUSE;
                if again < drain.since + drain.rules.timeout {
                    drain.step = DrainStep::AskAt(again);
                } else {
                    self.say(format!("drain timed out, stopping the command; last error: {reason}"));
                    self.stop(false, now);
                }
            }
        }
    }

    fn stop(&mut self, drained: bool, now: Duration) {
        self.registration.hurry();
        self.actions.push(Action::Stop);
        self.phase = Phase::Stopping { kill_at: Some(now + self.rules.stop_timeout), drained };
    }

    fn say(&mut self, line: String) {
        self.actions.push(Action::Say(line));
    }
}

#[cfg(test)]
mod tests;
