//! The event loop of `run`: feeds events to the lifecycle state machine and executes its actions.

use std::ffi::OsString;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use rustix::process::Signal;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::check::Check;
use super::child::{CommandProcess, start_error_code};
use super::lifecycle::{Action, Event, Lifecycle, Rules};
use super::listener::Ports;
use super::registry::Registry;
use super::signals::{Received, Signals};
use crate::cli::print_to_stderr;
use crate::cli::table::plain;

/// The command to run and its configuration.
pub struct Plan {
    /// The executable and its arguments.
    pub command: Vec<OsString>,
    pub port: u16,
    pub check: Check,
    pub registry: Registry,
    pub rules: Rules,
    /// The signal used to stop the command.
    pub stop_signal: Signal,
}

const LONGEST_SLEEP: Duration = Duration::from_secs(3600);

/// Returns the command's exit code.
pub async fn supervise(plan: Plan) -> anyhow::Result<u8> {
    let Plan { command, port, check, registry, rules, stop_signal } = plan;
    let mut signals = Signals::listen().context("cannot listen for signals")?;
    let (program, arguments) = command.split_first().context("no command specified")?;
    let ports = Ports::before_start(port, check.port()).await;
    let taken = ports.taken().await;
    // Do not log the arguments: they may contain passwords.
    let name = program.to_string_lossy();
    let mut process = match CommandProcess::start(program, arguments, port) {
        Ok(process) => process,
        Err(error) => {
            print_to_stderr(&format!("cannot start {name}: {error}"));
            return Ok(start_error_code(&error));
        }
    };
    print_to_stderr(&format!("started {name} as process {}; its port is {port}", process.id()));

    let begin = Instant::now();
    let mut lifecycle = Lifecycle::new(rules, taken);
    let registry = Arc::new(registry);
    let mut work = JoinSet::new();
    loop {
        for action in lifecycle.actions(begin.elapsed()) {
            match action {
                Action::Check { confirm } => {
                    let (check, ports) = (check.clone(), confirm.then(|| ports.clone()));
                    work.spawn(async move { Event::Checked(check.run(ports.as_ref()).await) });
                }
                Action::Write(write) => {
                    let registry = registry.clone();
                    work.spawn(async move { Event::Written(write, registry.write(write).await) });
                }
                Action::Drain(rules) => {
                    let registry = registry.clone();
                    work.spawn(async move { Event::Drained(registry.drain(rules).await) });
                }
                Action::Stop => process.signal(stop_signal),
                Action::Kill => process.kill(),
                Action::Say(line) => print_to_stderr(&plain(&line)),
                Action::Exit(code) => return Ok(code),
            }
        }
        let pause = lifecycle.wake_at().map_or(LONGEST_SLEEP, |at| at.saturating_sub(begin.elapsed()));
        let event = tokio::select! {
            received = signals.next() => match received {
                Received::Stop(name) => Event::StopSignal(name),
                Received::PassOn(signal) => {
                    process.signal(signal);
                    continue;
                }
                Received::ChildEnded => match process.collect() {
                    Some(code) => Event::Ended(code),
                    None => continue,
                },
            },
            Some(done) = work.join_next() => done.context("a background task failed")?,
            () = sleep(pause) => continue,
        };
        lifecycle.handle(event, begin.elapsed());
    }
}
