//! The event loop of `run`: feeds events to the lifecycle state machine and executes its actions.

use std::ffi::OsString;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use rustix::process::Signal;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::check::HealthCheck;
use super::child::{CommandProcess, start_error_code};
use super::lifecycle::{Lifecycle, LifecycleAction, LifecycleConfig, LifecycleEvent};
use super::listener::CommandPorts;
use super::registry::RegistryClient;
use super::signals::{SignalEvent, SupervisorSignals};
use crate::cli::print_to_stderr;
use crate::cli::table::plain;

/// The command to run and its configuration.
pub(crate) struct RunPlan {
    /// The executable and its arguments.
    pub command: Vec<OsString>,
    pub port: u16,
    pub check: HealthCheck,
    pub registry: RegistryClient,
    pub config: LifecycleConfig,
    /// The signal used to stop the command.
    pub stop_signal: Signal,
}

const MAX_SLEEP: Duration = Duration::from_secs(3600);

/// Returns the command's exit code.
pub(crate) async fn supervise(plan: RunPlan) -> anyhow::Result<u8> {
    let RunPlan { command, port, check, registry, config, stop_signal } = plan;
    let mut signals = SupervisorSignals::listen().context("cannot listen for signals")?;
    let (executable, arguments) = command.split_first().context("no command specified")?;
    let ports = CommandPorts::before_start(port, check.port()).await;
    let port_conflict = ports.initial_conflict().await;
    // Do not log the arguments: they may contain passwords.
    let name = executable.to_string_lossy();
    let mut process = match CommandProcess::start(executable, arguments, port) {
        Ok(process) => process,
        Err(error) => {
            print_to_stderr(&format!("cannot start {name}: {error}"));
            return Ok(start_error_code(&error));
        }
    };
    print_to_stderr(&format!("started {name} as process {}; its port is {port}", process.id()));

    let started = Instant::now();
    let mut lifecycle = Lifecycle::new(config, port_conflict);
    let registry = Arc::new(registry);
    let mut tasks = JoinSet::new();
    loop {
        for action in lifecycle.actions(started.elapsed()) {
            match action {
                LifecycleAction::Check { confirm } => {
                    let (check, ports) = (check.clone(), confirm.then(|| ports.clone()));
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
                LifecycleAction::Stop => process.signal(stop_signal),
                LifecycleAction::Kill => process.kill(),
                LifecycleAction::Log(line) => print_to_stderr(&plain(&line)),
                LifecycleAction::Exit(code) => return Ok(code),
            }
        }
        let delay = lifecycle.wake_at().map_or(MAX_SLEEP, |at| at.saturating_sub(started.elapsed()));
        let event = tokio::select! {
            received = signals.next() => match received {
                SignalEvent::Stop(name) => LifecycleEvent::StopSignal(name),
                SignalEvent::Forward(signal) => {
                    process.signal(signal);
                    continue;
                }
                SignalEvent::ChildExited => match process.reap() {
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
