//! Spawns, signals and reaps the wrapped command.

use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, kill_process, kill_process_group, wait};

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
