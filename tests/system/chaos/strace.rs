//! Uses strace to delay or fail a process's system calls.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use rs_registry_testkit::until;
use rustix::process::{Pid, Signal, kill_process};

/// A running strace. The fault lasts until this is detached or dropped.
pub struct Strace {
    strace: Child,
    trace: PathBuf,
}

impl Strace {
    /// Injects `fault` (such as `error=EIO`; see strace's `--inject`) into `syscalls` (such as
    /// `fsync,fdatasync`). Returns once every thread is traced. The calls are logged to the file `trace`.
    pub fn attach(pid: u32, syscalls: &str, fault: &str, trace: PathBuf) -> Result<Self, String> {
        let strace = Command::new("strace")
            .args(["--follow-forks", "--attach", &pid.to_string()])
            .args(["-e", &format!("trace={syscalls}")])
            .args(["-e", &format!("inject={syscalls}:{fault}")])
            .arg("--output")
            .arg(&trace)
            .stdin(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let mut strace = strace.map_err(|error| format!("strace: {error}"))?;
        until("strace attaches or exits", || {
            if let Some(status) = strace.try_wait().expect("poll strace") {
                return Ok(Err(format!("strace cannot attach: {status}")));
            }
            is_traced(pid).then_some(Ok(())).ok_or_else(|| "neither".to_owned())
        })?;
        Ok(Self { strace, trace })
    }

    /// Fails early, before a cluster is started, if this machine cannot inject the fault.
    pub fn require(syscalls: &str, fault: &str) {
        Self::probe(syscalls, fault).expect("this test needs strace and permission to trace processes");
    }

    fn probe(syscalls: &str, fault: &str) -> Result<(), String> {
        let dir = tempfile::tempdir().map_err(|error| error.to_string())?;
        let sleep = Command::new("sleep").arg("60").spawn();
        let mut sleep = sleep.map_err(|error| error.to_string())?;
        let attached = Self::attach(sleep.id(), syscalls, fault, dir.path().join("strace"));
        let detached = attached.map(Self::detach);
        sleep.kill().and_then(|()| sleep.wait()).map_err(|error| error.to_string())?;
        detached.map(drop)
    }

    /// Ends the fault, releasing any calls that are currently delayed, and returns the trace.
    pub fn detach(mut self) -> String {
        let trace_output = fs::read_to_string(&self.trace).unwrap_or_default();
        kill_process(Pid::from_child(&self.strace), Signal::TERM).expect("signal strace");
        until("strace detaches", || {
            self.strace.try_wait().expect("poll strace").ok_or_else(|| "still attached".to_owned())
        });
        trace_output
    }
}

/// Whether every thread of the process has a tracer.
fn is_traced(pid: u32) -> bool {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let mut statuses = threads.map(|thread| fs::read_to_string(thread.path().join("status")));
    statuses.all(|status| status.is_ok_and(|status| !status.contains("TracerPid:\t0\n")))
}
