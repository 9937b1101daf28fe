//! The order of events from the start of COMMAND to the exit of this program. It takes events and returns actions, and
//! has no clock, process or connection of its own, so tests run it in simulated time. All moments are times since the
//! start.

use std::time::Duration;

use super::check::CheckOutcome;
use super::health::{Health, Status};
use super::registration::{Registration, Wanted, Write, WriteOutcome};
use crate::cli::drain::peers::PeerWait;

/// The durations that people can set.
#[derive(Debug, Clone, Copy)]
pub struct Rules {
    /// `None` stops COMMAND without a drain.
    pub drain: Option<DrainRules>,
    /// COMMAND is killed if it runs so long after its signal.
    pub stop_timeout: Duration,
    pub check_interval: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DrainRules {
    /// For caches inside the callers, after all of them have read the change.
    pub settle: Duration,
    /// How long to wait for callers that have not read it.
    pub timeout: Duration,
    /// For the clients of Eureka peers and other sites. `None` means their worst case.
    pub peer_wait: Option<Duration>,
}

#[derive(Debug)]
pub enum Event {
    Checked(CheckOutcome),
    Written(Write, WriteOutcome),
    Drained(DrainOutcome),
    /// Somebody asks this program to stop, by the signal of this name.
    StopSignal(&'static str),
    /// COMMAND has ended with this exit code.
    Ended(u8),
}

/// How a request to drain ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DrainOutcome {
    AllKnow,
    /// The callers of this cluster know, but those of its peers may need `worst_case`. The settle time is still to come.
    PeersPending {
        worst_case: Duration,
    },
    /// The time is over, and these callers do not know yet.
    Behind(String),
    /// Nobody knows what the callers have read.
    Unwatched,
    /// With the reason.
    Failed(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    Check {
        /// Whether COMMAND itself has to answer. Once it has, it is trusted to do so until a check fails.
        confirm: bool,
    },
    Write(Write),
    Drain(DrainRules),
    /// Sends the stop signal to COMMAND.
    Stop,
    Kill,
    Say(String),
    Exit(u8),
}

/// The pause between two checks until the first passes.
const FIRST_CHECKS_INTERVAL: Duration = Duration::from_millis(250);
/// Eureka's clients read the registry this often by default.
const USUAL_READ_INTERVAL: Duration = Duration::from_secs(30);
const DRAIN_RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Some programs pass on a signal that a terminal has sent to all, so one Ctrl-C may arrive twice.
const SAME_SIGNAL: Duration = Duration::from_secs(1);
/// How long to try to cancel the lease after the end of COMMAND.
const CANCEL_PATIENCE: Duration = Duration::from_secs(9);

#[derive(Debug)]
enum Phase {
    Running,
    Draining(Drain),
    /// COMMAND has its signal.
    Stopping {
        kill_at: Option<Duration>,
        /// Its callers know that it is out of service.
        drained: bool,
    },
    Ended {
        code: u8,
        /// The exit does not wait longer for the lease's end.
        leave_at: Duration,
        /// The registry was away already, so a single attempt to cancel the lease is enough.
        tries_once: bool,
    },
}

#[derive(Debug, Clone, Copy)]
struct Drain {
    rules: DrainRules,
    since: Duration,
    /// The start of the latest attempt.
    asked_at: Duration,
    step: DrainStep,
}

#[derive(Debug, Clone, Copy)]
enum DrainStep {
    AskAt(Duration),
    Asked,
    /// Waits as long as callers usually need, because nobody knows what they have read.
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
    /// Whether another process listens in place of COMMAND, which is said once.
    is_port_taken: bool,
    signalled_at: Option<Duration>,
    actions: Vec<Action>,
}

impl Lifecycle {
    /// Begins when COMMAND has been started. `taken` says who had its port before, if somebody had.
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
                self.say(format!("the command ended with exit code {code}"));
                self.registration.hurry();
                let tries_once = self.registration.is_away();
                self.phase = Phase::Ended { code, leave_at: now + CANCEL_PATIENCE, tries_once };
            }
        }
    }

    /// Returns the next thing to do. To be called after each event, and at [`Lifecycle::wake_at`].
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

    /// The moment when something has to be done, if no event comes before it.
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

    /// Does what the phase has to do by now, or goes on to the next one.
    fn continue_phase(&mut self, now: Duration) {
        match &mut self.phase {
            Phase::Running => {}
            Phase::Draining(drain) => match drain.step {
                // A registration that is on its way would end the drain.
                DrainStep::AskAt(at) if now >= at && !self.registration.is_writing() => {
                    drain.step = DrainStep::Asked;
                    drain.asked_at = now;
                    let left = (drain.since + drain.rules.timeout).saturating_sub(now);
                    let rules = DrainRules { timeout: left, ..drain.rules };
                    self.actions.push(Action::Drain(rules));
                }
                DrainStep::WaitUntil(until) if now >= until => {
                    self.say("the callers have had their time".to_owned());
                    self.stop(true, now);
                }
                _ => {}
            },
            Phase::Stopping { kill_at, .. } => {
                if kill_at.take_if(|at| now >= *at).is_some() {
                    self.say(format!(
                        "the command still runs after {:?}; killing it",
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
            CheckOutcome::Passed if changed => self.say("the check passes".to_owned()),
            CheckOutcome::Failed(reason) if changed => self.say(format!("the check fails: {reason}")),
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
                    "{name}: out of service, and waiting until the callers know; another signal ends the wait"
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
                self.say("all callers know; stopping the command".to_owned());
                self.stop(true, now);
            }
            DrainOutcome::PeersPending { worst_case } => {
                // Failed attempts do not count as waiting: the instance may have been in service until this one.
                let timeout = (drain.since + drain.rules.timeout).saturating_sub(drain.asked_at);
                let wait = PeerWait::new(worst_case, drain.rules.peer_wait, timeout);
                drain.step =
                    DrainStep::WaitUntil(now.max(drain.asked_at + wait.duration) + drain.rules.settle);
                self.say(wait.warning());
            }
            DrainOutcome::Behind(callers) => {
                self.say(format!(
                    "the time is over; stopping the command, which may still be called by {callers}"
                ));
                self.stop(true, now);
            }
            DrainOutcome::Unwatched => {
                let pause = USUAL_READ_INTERVAL.min(drain.rules.timeout) + drain.rules.settle;
                drain.step = DrainStep::WaitUntil(now + pause);
                self.say(format!("it is not known what the callers have read; waiting {pause:?}"));
            }
            DrainOutcome::Failed(reason) => {
                let again = now + DRAIN_RETRY_PAUSE;
                if again < drain.since + drain.rules.timeout {
                    drain.step = DrainStep::AskAt(again);
                } else {
                    self.say(format!("the time is over, stopping the command; the drain failed: {reason}"));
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
