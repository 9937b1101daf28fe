//! The state machine of `run`, from starting the command to exiting. It consumes events and returns actions,
//! with no clock or I/O of its own, so tests can run it in simulated time. All times are offsets from the
//! start.

use std::time::Duration;

use super::check::{CheckOutcome, CommandStatus, HealthTracker};
use super::registration::{DesiredLease, LeaseReconciler, LeaseWrite, WriteOutcome};
use crate::cli::drain::progress::PeerWait;

#[derive(Debug, Clone, Copy)]
pub(crate) struct LifecycleConfig {
    /// Without a command, the service runs independently, and a shutdown only deregisters it.
    pub has_command: bool,
    /// `None` stops the command without draining.
    pub drain: Option<DrainConfig>,
    /// The command is killed if it is still running this long after the stop signal.
    pub stop_timeout: Duration,
    pub check_interval: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DrainConfig {
    /// How long to wait for client-side caches after all callers have fetched the change.
    pub settle: Duration,
    /// Maximum wait for callers to fetch the change.
    pub timeout: Duration,
    /// How long to wait for clients of Eureka peers and other sites. `None` uses their worst-case delay.
    pub peer_wait: Option<Duration>,
    pub has_known_callers: bool,
}

#[derive(Debug)]
pub(crate) enum LifecycleEvent {
    Checked(CheckOutcome),
    Written(LeaseWrite, WriteOutcome),
    Drained(DrainOutcome),
    /// The wrapper received the named stop signal.
    StopSignal(&'static str),
    /// The command exited with this code.
    Exited(u8),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DrainOutcome {
    Complete,
    /// Local callers have the change; peers' callers may need up to `worst_case`. The settle time follows.
    PeersPending {
        worst_case: Duration,
        /// When the peers had accepted the change, from the start of this attempt.
        accepted_after: Duration,
    },
    /// The drain timed out. The string describes the callers that have not seen the change.
    TimedOut(String),
    /// The registry cannot report what the callers have fetched.
    Untracked,
    Failed(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LifecycleAction {
    Check {
        /// Whether to verify that the command owns the port. Not repeated while the command stays up.
        confirm: bool,
    },
    Write(LeaseWrite),
    Drain(DrainConfig),
    /// Sends the stop signal to the command.
    Stop,
    Kill,
    Log(String),
    Exit(u8),
}

/// Interval between checks of a command until the first one passes.
const STARTUP_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The default fetch interval of Eureka clients.
const DEFAULT_FETCH_INTERVAL: Duration = Duration::from_secs(30);
const DRAIN_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Some parent processes forward a signal that the terminal also delivered, so one Ctrl-C may arrive twice.
const SIGNAL_DEBOUNCE: Duration = Duration::from_secs(1);
/// How long to keep trying to deregister after the command exits.
const DEREGISTER_TIMEOUT: Duration = Duration::from_secs(9);

#[derive(Debug)]
enum LifecyclePhase {
    Running,
    /// A stop signal arrived during a registration, which callers can see before its response arrives.
    AwaitingRegistration {
        signal: &'static str,
        signaled_at: Duration,
        /// This wait counts toward the drain timeout, which termination grace periods are sized for.
        deadline: Duration,
    },
    Draining(Drain),
    /// The command has been sent the stop signal.
    Stopping {
        kill_at: Option<Duration>,
        /// Whether callers have seen the instance go out of service.
        drained: bool,
    },
    Exited {
        code: u8,
        /// Deadline for deregistering before the wrapper exits.
        exit_deadline: Duration,
        /// The registry was already unreachable, so deregistration is attempted only once.
        single_attempt: bool,
    },
}

#[derive(Debug, Clone, Copy)]
struct Drain {
    config: DrainConfig,
    started_at: Duration,
    /// When the latest attempt started.
    requested_at: Duration,
    step: DrainStep,
}

#[derive(Debug, Clone, Copy)]
enum DrainStep {
    RequestAt(Duration),
    InFlight,
    /// Waits a fixed time for callers whose progress cannot be observed.
    WaitUntil(Duration),
}

#[derive(Debug)]
pub(crate) struct Lifecycle {
    config: LifecycleConfig,
    phase: LifecyclePhase,
    health: HealthTracker,
    registration: LeaseReconciler,
    is_checking: bool,
    has_checked: bool,
    check_at: Duration,
    /// Whether another process owns the command's port. Tracked so that it is logged only once.
    is_port_taken: bool,
    last_signal_at: Option<Duration>,
    actions: Vec<LifecycleAction>,
}

impl Lifecycle {
    /// Call after starting the command. `port_conflict` describes any process that already owned its port.
    pub(crate) fn new(config: LifecycleConfig, port_conflict: Option<String>) -> Self {
        Self {
            config,
            phase: LifecyclePhase::Running,
            health: HealthTracker::default(),
            registration: LeaseReconciler::new(),
            is_checking: false,
            has_checked: false,
            check_at: Duration::ZERO,
            is_port_taken: port_conflict.is_some(),
            last_signal_at: None,
            actions: port_conflict.into_iter().map(LifecycleAction::Log).collect(),
        }
    }

    pub(crate) fn handle(&mut self, event: LifecycleEvent, now: Duration) {
        match event {
            LifecycleEvent::Checked(outcome) => self.on_check_result(outcome, now),
            LifecycleEvent::Written(write, outcome) => self.on_write_result(write, outcome, now),
            LifecycleEvent::Drained(outcome) => self.on_drain_result(outcome, now),
            LifecycleEvent::StopSignal(name) => self.on_stop_signal(name, now),
            LifecycleEvent::Exited(code) => {
                self.log(format!("the command exited with code {code}"));
                self.begin_exit(code, now);
            }
        }
    }

    /// Returns the actions that are due. Call after each event, and at [`Lifecycle::wake_at`].
    pub(crate) fn actions(&mut self, now: Duration) -> Vec<LifecycleAction> {
        self.advance_phase(now);
        if matches!(self.phase, LifecyclePhase::Running) && !self.is_checking && now >= self.check_at {
            self.is_checking = true;
            self.actions
                .push(LifecycleAction::Check { confirm: self.health.status() != Some(CommandStatus::Up) });
        }
        if let Some(write) = self.registration.start_write(self.desired_lease(), now) {
            self.actions.push(LifecycleAction::Write(write));
        }
        std::mem::take(&mut self.actions)
    }

    /// The time of the next scheduled action, unless an event arrives first.
    pub(crate) fn wake_at(&self) -> Option<Duration> {
        let phase = match &self.phase {
            LifecyclePhase::Running => (!self.is_checking).then_some(self.check_at),
            LifecyclePhase::AwaitingRegistration { deadline, .. } => Some(*deadline),
            LifecyclePhase::Draining(drain) => match drain.step {
                DrainStep::RequestAt(at) => (!self.registration.is_writing()).then_some(at),
                DrainStep::InFlight => None,
                DrainStep::WaitUntil(until) => Some(until),
            },
            LifecyclePhase::Stopping { kill_at, .. } => *kill_at,
            LifecyclePhase::Exited { exit_deadline, .. } => Some(*exit_deadline),
        };
        phase.into_iter().chain(self.registration.wake_at(self.desired_lease())).min()
    }

    fn desired_lease(&self) -> DesiredLease {
        match self.phase {
            LifecyclePhase::Running => self.health.status().map_or(DesiredLease::Absent, DesiredLease::Lease),
            LifecyclePhase::AwaitingRegistration { .. }
            | LifecyclePhase::Draining(_)
            | LifecyclePhase::Stopping { drained: true, .. } => DesiredLease::NoChange,
            LifecyclePhase::Stopping { drained: false, .. } | LifecyclePhase::Exited { .. } => {
                DesiredLease::Absent
            }
        }
    }

    /// Performs the current phase's due work, or transitions to the next phase.
    fn advance_phase(&mut self, now: Duration) {
        match &mut self.phase {
            LifecyclePhase::Running | LifecyclePhase::Exited { .. } => {}
            &mut LifecyclePhase::AwaitingRegistration { signal, deadline, .. } => {
                if now >= deadline {
                    self.stop_without_drain(signal, now);
                }
            }
            LifecyclePhase::Draining(drain) => match drain.step {
                // An in-flight registration would undo the drain.
                DrainStep::RequestAt(at) if now >= at && !self.registration.is_writing() => {
                    drain.step = DrainStep::InFlight;
                    drain.requested_at = now;
                    let left = (drain.started_at + drain.config.timeout).saturating_sub(now);
                    let config = DrainConfig { timeout: left, ..drain.config };
                    self.actions.push(LifecycleAction::Drain(config));
                }
                DrainStep::WaitUntil(until) if now >= until => {
                    self.log("finished waiting for callers".to_owned());
                    self.stop(true, now);
                }
                _ => {}
            },
            LifecyclePhase::Stopping { kill_at, .. } => {
                if kill_at.take_if(|at| now >= *at).is_some() {
                    self.log(format!(
                        "the command is still running after {:?}; killing it",
                        self.config.stop_timeout
                    ));
                    self.actions.push(LifecycleAction::Kill);
                }
            }
        }
        // Without a command, a transition above can lead directly to this phase.
        if let LifecyclePhase::Exited { code, exit_deadline, .. } = self.phase
            && (self.registration.is_deregistered() || now >= exit_deadline)
        {
            self.actions.push(LifecycleAction::Exit(code));
        }
    }

    fn on_check_result(&mut self, outcome: CheckOutcome, now: Duration) {
        self.is_checking = false;
        let is_first = !std::mem::replace(&mut self.has_checked, true);
        let changed = self.health.record(outcome == CheckOutcome::Passed);
        let was_port_taken = self.is_port_taken;
        self.is_port_taken = matches!(outcome, CheckOutcome::ForeignListener(_));
        let is_starting = self.config.has_command && self.health.status().is_none() && !self.is_port_taken;
        self.check_at = now + if is_starting { STARTUP_CHECK_INTERVAL } else { self.config.check_interval };
        if !matches!(self.phase, LifecyclePhase::Running) {
            return;
        }
        match outcome {
            CheckOutcome::Passed if changed => self.log("health check passed".to_owned()),
            CheckOutcome::Failed(reason) if changed => self.log(format!("health check failed: {reason}")),
            CheckOutcome::Failed(reason) if is_first && !self.config.has_command => {
                self.log(format!(
                    "health check failed: {reason}; the service will be registered once it passes"
                ));
            }
            CheckOutcome::ForeignListener(reason) if !was_port_taken => self.log(reason),
            _ => {}
        }
    }

    fn on_write_result(&mut self, write: LeaseWrite, outcome: WriteOutcome, now: Duration) {
        if let Some(line) = self.registration.record_outcome(write, outcome, now) {
            self.log(line);
        }
        if let LifecyclePhase::AwaitingRegistration { signal, signaled_at, .. } = self.phase {
            self.begin_shutdown(signal, signaled_at, now);
        }
        if let LifecyclePhase::Exited { exit_deadline, single_attempt: true, .. } = &mut self.phase
            && write == LeaseWrite::Cancel
        {
            *exit_deadline = now;
        }
    }

    fn on_stop_signal(&mut self, name: &'static str, now: Duration) {
        let last = self.last_signal_at.replace(now);
        if last.is_some_and(|last| now < last + SIGNAL_DEBOUNCE) {
            return;
        }
        match self.phase {
            LifecyclePhase::Running => self.begin_shutdown(name, now, now),
            LifecyclePhase::AwaitingRegistration { .. } | LifecyclePhase::Draining(_) => {
                self.stop_without_drain(name, now);
            }
            LifecyclePhase::Stopping { .. } => {
                self.log(format!("{name}: killing the command"));
                self.actions.push(LifecycleAction::Kill);
            }
            LifecyclePhase::Exited { .. } => {}
        }
    }

    fn begin_shutdown(&mut self, signal: &'static str, signaled_at: Duration, now: Duration) {
        match self.config.drain {
            Some(config) if self.registration.has_lease() => {
                self.log(format!(
                    "{signal}: out of service, waiting for any callers to see the change, then {:?} for client-side \
                     caches (--settle); send another signal to skip the wait",
                    config.settle
                ));
                self.phase = LifecyclePhase::Draining(Drain {
                    config,
                    started_at: signaled_at,
                    requested_at: now,
                    step: DrainStep::RequestAt(now),
                });
            }
            Some(config) if self.registration.is_writing() && !self.registration.is_unreachable() => {
                self.log(format!(
                    "{signal}: waiting for the registration to complete; send another signal to skip the wait"
                ));
                let deadline = signaled_at + config.timeout;
                self.phase = LifecyclePhase::AwaitingRegistration { signal, signaled_at, deadline };
            }
            _ => self.stop_without_drain(signal, now),
        }
    }

    fn stop_without_drain(&mut self, signal: &'static str, now: Duration) {
        self.log(format!("{signal}: {}", self.stop_description()));
        self.stop(false, now);
    }

    fn on_drain_result(&mut self, outcome: DrainOutcome, now: Duration) {
        let LifecyclePhase::Draining(drain) = &mut self.phase else { return };
        match outcome {
            DrainOutcome::Complete => {
                self.log(format!("all callers have the change; {}", self.stop_description()));
                self.stop(true, now);
            }
            DrainOutcome::PeersPending { worst_case, accepted_after } => {
                let accepted_at = drain.requested_at + accepted_after;
                // Time spent on failed attempts does not count: the instance may still have been in service.
                let timeout = (drain.started_at + drain.config.timeout).saturating_sub(accepted_at);
                let wait = PeerWait::new(worst_case, drain.config.peer_wait, timeout);
                drain.step = DrainStep::WaitUntil(now.max(accepted_at + wait.duration) + drain.config.settle);
                self.log(wait.warning());
            }
            DrainOutcome::TimedOut(callers) => {
                self.log(format!(
                    "drain timed out; {}, which may still be called by {callers}",
                    self.stop_description()
                ));
                self.stop(true, now);
            }
            DrainOutcome::Untracked => {
                let delay = DEFAULT_FETCH_INTERVAL.min(drain.config.timeout) + drain.config.settle;
                drain.step = DrainStep::WaitUntil(now + delay);
                self.log(format!("cannot tell whether callers have seen the change; waiting {delay:?}"));
            }
            DrainOutcome::Failed(reason) => {
                let retry_at = now + DRAIN_RETRY_DELAY;
                if retry_at < drain.started_at + drain.config.timeout {
                    drain.step = DrainStep::RequestAt(retry_at);
                } else {
                    self.log(format!("drain timed out, {}; last error: {reason}", self.stop_description()));
                    self.stop(false, now);
                }
            }
        }
    }

    fn stop_description(&self) -> &'static str {
        if self.config.has_command { "stopping the command" } else { "deregistering the service" }
    }

    fn begin_exit(&mut self, code: u8, now: Duration) {
        self.registration.reset_backoff();
        let single_attempt = self.registration.is_unreachable();
        self.phase = LifecyclePhase::Exited { code, exit_deadline: now + DEREGISTER_TIMEOUT, single_attempt };
    }

    fn stop(&mut self, drained: bool, now: Duration) {
        if !self.config.has_command {
            self.begin_exit(0, now);
            return;
        }
        self.registration.reset_backoff();
        self.actions.push(LifecycleAction::Stop);
        self.phase = LifecyclePhase::Stopping { kill_at: Some(now + self.config.stop_timeout), drained };
    }

    fn log(&mut self, line: String) {
        self.actions.push(LifecycleAction::Log(line));
    }
}

#[cfg(test)]
mod tests;
