//! The event loop of `run`: feeds events to the lifecycle state machine and executes its actions.

use std::ffi::OsString;
use std::future::poll_fn;
use std::io::{self, IsTerminal};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use anyhow::Context;
use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, kill_process, kill_process_group, wait};
use tokio::signal::unix::{self, SignalKind, signal};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::check::HealthCheck;
use super::lifecycle::{Lifecycle, LifecycleAction, LifecycleConfig, LifecycleEvent};
use super::listener::CommandPorts;
use super::registry::RegistryClient;
use crate::cli::{StopSignals, plain, print_to_stderr};

/// The command to run and its configuration.
pub(crate) struct RunPlan {
    /// The executable and its arguments. Empty for a service that is already running.
    pub command: Vec<OsString>,
    pub port: u16,
    pub check: HealthCheck,
    pub registry: RegistryClient,
    pub config: LifecycleConfig,
    /// The signal used to stop the command.
    pub stop_signal: Signal,
}

const MAX_SLEEP: Duration = Duration::from_secs(3600);

/// Returns the command's exit code, or 0 without one.
pub(crate) async fn supervise(plan: RunPlan) -> anyhow::Result<u8> {
    let RunPlan { command, port, check, registry, config, stop_signal } = plan;
    let mut signals = SupervisorSignals::listen(config.has_command).context("cannot listen for signals")?;
    let mut process = None;
    let mut ports = None;
    let mut port_conflict = None;
    if let Some((executable, arguments)) = command.split_first() {
        let command_ports = CommandPorts::before_start(port, check.port()).await;
        port_conflict = command_ports.initial_conflict().await;
        ports = Some(command_ports);
        // Do not log the arguments: they may contain passwords.
        let name = executable.to_string_lossy();
        match CommandProcess::start(executable, arguments, port) {
            Ok(child) => {
                print_to_stderr(&format!("started {name} as process {}; its port is {port}", child.id()));
                process = Some(child);
            }
            Err(error) => {
                print_to_stderr(&format!("cannot start {name}: {error}"));
                return Ok(start_error_code(&error));
            }
        }
    }

    let started = Instant::now();
    let mut lifecycle = Lifecycle::new(config, port_conflict);
    let registry = Arc::new(registry);
    let mut tasks = JoinSet::new();
    loop {
        for action in lifecycle.actions(started.elapsed()) {
            match action {
                LifecycleAction::Check { confirm } => {
                    let check = check.clone();
                    let ports = if confirm { ports.clone() } else { None };
                    tasks.spawn(async move { LifecycleEvent::Checked(check.run(ports.as_ref()).await) });
                }
                LifecycleAction::Write(write) => {
                    let registry = registry.clone();
                    tasks.spawn(async move { LifecycleEvent::Written(write, registry.write(write).await) });
                }
                LifecycleAction::Drain(config) => {
                    let registry = registry.clone();
                    tasks.spawn(async move { LifecycleEvent::Drained(registry.drain(config).await) });
                }
                LifecycleAction::Stop => {
                    if let Some(process) = &process {
                        process.signal(stop_signal);
                    }
                }
                LifecycleAction::Kill => {
                    if let Some(process) = &process {
                        process.kill();
                    }
                }
                LifecycleAction::Log(line) => print_to_stderr(&plain(&line)),
                LifecycleAction::Exit(code) => return Ok(code),
            }
        }
        let delay = lifecycle.wake_at().map_or(MAX_SLEEP, |at| at.saturating_sub(started.elapsed()));
        let event = tokio::select! {
            received = signals.next() => match received {
                SignalEvent::Stop(name) => LifecycleEvent::StopSignal(name),
                SignalEvent::Forward(signal) => {
                    if let Some(process) = &process {
                        process.signal(signal);
                    }
                    continue;
                }
                SignalEvent::ChildExited => match process.as_mut().and_then(CommandProcess::reap) {
                    Some(code) => LifecycleEvent::Exited(code),
                    None => continue,
                },
            },
            Some(done) = tasks.join_next() => done.context("a background task failed")?,
            () = sleep(delay) => continue,
        };
        lifecycle.handle(event, started.elapsed());
    }
}

/// Shell exit codes for a command that is not found or not executable.
const NOT_FOUND: u8 = 127;
const NOT_EXECUTABLE: u8 = 126;
/// Shells report death by signal as this value plus the signal number.
const SIGNAL_EXIT_BASE: i32 = 128;

/// The running command.
#[derive(Debug)]
pub(crate) struct CommandProcess {
    child: Child,
    exited: bool,
}

impl CommandProcess {
    /// Starts the command with its port in the `PORT` environment variable.
    pub(crate) fn start(executable: &OsString, arguments: &[OsString], port: u16) -> io::Result<Self> {
        let mut command = Command::new(executable);
        // Use a separate process group so that Ctrl-C reaches only the wrapper, which drains first.
        command.args(arguments).env("PORT", port.to_string()).process_group(0);
        // A background process group that reads from the terminal would be suspended.
        if io::stdin().is_terminal() {
            command.stdin(Stdio::null());
        }
        Ok(Self { child: command.spawn()?, exited: false })
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Signals the command, unless it has exited.
    pub(crate) fn signal(&self, signal: Signal) {
        if !self.exited {
            // An error means that it has just exited.
            let _ = kill_process(self.pid(), signal);
        }
    }

    /// Kills the command's entire process group.
    pub(crate) fn kill(&self) {
        if !self.exited {
            let _ = kill_process_group(self.pid(), Signal::KILL);
        }
    }

    /// Reaps all exited children, and returns the command's exit code if it is among them. As PID 1 in a
    /// container, the wrapper also inherits orphans, which would otherwise remain zombies.
    ///
    /// No other code may wait on a child, because that could consume the command's exit status.
    pub(crate) fn reap(&mut self) -> Option<u8> {
        let mut code = None;
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            if !self.exited && pid == self.pid() {
                self.exited = true;
                code = Some(exit_code(status));
            }
        }
        code
    }

    fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }
}

/// The wrapper's exit code when the command cannot be started.
pub(crate) fn start_error_code(error: &io::Error) -> u8 {
    if error.kind() == io::ErrorKind::NotFound { NOT_FOUND } else { NOT_EXECUTABLE }
}

fn exit_code(status: WaitStatus) -> u8 {
    let code = status.exit_status().or_else(|| Some(SIGNAL_EXIT_BASE + status.terminating_signal()?));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX)
}

/// Signals that commands commonly use to reload configuration, reopen logs or dump threads.
const FORWARDED_SIGNALS: [(fn() -> SignalKind, Signal); 5] = [
    (SignalKind::hangup, Signal::HUP),
    (SignalKind::quit, Signal::QUIT),
    (SignalKind::user_defined1, Signal::USR1),
    (SignalKind::user_defined2, Signal::USR2),
    (SignalKind::window_change, Signal::WINCH),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SignalEvent {
    /// At least one child process has exited.
    ChildExited,
    /// The wrapper received the named stop signal.
    Stop(&'static str),
    /// A signal to forward to the command.
    Forward(Signal),
}

pub(crate) struct SupervisorSignals {
    child_exited: unix::Signal,
    stop: StopSignals,
    forwarded: Vec<(unix::Signal, Signal)>,
}

impl SupervisorSignals {
    /// Installs the handlers. Call before starting the command, or its exit could be missed.
    pub(crate) fn listen(has_command: bool) -> io::Result<Self> {
        let kinds: &[_] = if has_command { &FORWARDED_SIGNALS } else { &[] };
        let forwarded = kinds.iter().map(|(kind, child_signal)| Ok((signal(kind())?, *child_signal)));
        Ok(Self {
            child_exited: signal(SignalKind::child())?,
            stop: StopSignals::listen()?,
            forwarded: forwarded.collect::<io::Result<_>>()?,
        })
    }

    pub(crate) async fn next(&mut self) -> SignalEvent {
        let forwarded = &mut self.forwarded;
        let forward = poll_fn(|context| {
            let mut received = forwarded.iter_mut().filter_map(|(stream, child_signal)| {
                stream.poll_recv(context).is_ready().then_some(*child_signal)
            });
            received.next().map_or(Poll::Pending, Poll::Ready)
        });
        tokio::select! {
            _ = self.child_exited.recv() => SignalEvent::ChildExited,
            name = self.stop.next() => SignalEvent::Stop(name),
            child_signal = forward => SignalEvent::Forward(child_signal),
        }
    }
}
