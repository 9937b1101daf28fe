//! Detects hung servers.
//!
//! A cluster tolerates a hung node, and a later kill removes the evidence. So the harness requests `/livez` before it
//! pauses, stops or drops a server. A deadlock is permanent, so this finds even one that began just before. Polling in
//! the background would not, and it would disturb the tests that count connections or requests.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use crate::http::{Credentials, Request};
use crate::process::target_dir;
use crate::safety;

/// Far longer than a busy machine delays a response.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(20);

/// The result of a check. Asserting it is a separate step, so that the caller can first kill a hung process.
#[must_use]
#[derive(Default)]
pub(crate) struct Liveness {
    failure: Option<String>,
}

impl Liveness {
    /// If the server at `addr` hangs, saves the thread stacks of `pid` and its children.
    pub(crate) fn check(pid: u32, addr: SocketAddr, credentials: &Credentials) -> Self {
        if !is_hung(addr, credentials) {
            return Self::default();
        }
        let stacks = match save_stacks(pid) {
            Ok(file) => format!("its thread stacks are in {}", file.display()),
            Err(error) => format!("cannot save its thread stacks: {error}"),
        };
        let failure =
            format!("the server at {addr} did not respond to /livez in {LIVENESS_TIMEOUT:?}; {stacks}");
        Self { failure: Some(failure) }
    }

    pub(crate) fn assert(self) {
        let Some(failure) = self.failure else { return };
        safety::report(&failure);
        // A second panic would abort all tests.
        if !thread::panicking() {
            panic!("{failure}");
        }
    }
}

/// Only silence counts. A server that is starting, exiting or rejecting the client refuses or closes the connection.
fn is_hung(addr: SocketAddr, credentials: &Credentials) -> bool {
    let request = Request::get("/livez").with(credentials).read_timeout(LIVENESS_TIMEOUT);
    let deadline = Instant::now() + LIVENESS_TIMEOUT;
    // Connecting has a shorter timeout, which expires if the accept queue is full.
    while Instant::now() < deadline {
        match request.send(addr) {
            Err(error) if matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::WouldBlock) => {}
            _ => return false,
        }
    }
    true
}

fn save_stacks(pid: u32) -> io::Result<PathBuf> {
    let pid = pid.to_string();
    let mut stacks = stacks_of(&pid)?;
    let children = Command::new("pgrep").args(["-P", &pid]).output()?.stdout;
    for child in String::from_utf8_lossy(&children).lines() {
        stacks.extend(stacks_of(child)?);
    }
    let dir = target_dir().join("hangs");
    fs::create_dir_all(&dir)?;
    let file = dir.join(format!("{pid}.txt"));
    fs::write(&file, stacks)?;
    Ok(file)
}

/// Includes the debugger's errors, such as a lack of permission to attach.
fn stacks_of(pid: &str) -> io::Result<Vec<u8>> {
    let (debugger, arguments) = if cfg!(target_os = "macos") {
        ("sample", vec![pid, "1"])
    } else {
        ("gdb", vec!["--batch", "--nx", "--pid", pid, "-ex", "thread apply all backtrace"])
    };
    let output = Command::new(debugger).args(arguments).env_remove("DEBUGINFOD_URLS").output();
    let output = output.map_err(|error| io::Error::other(format!("{debugger}: {error}; install it")))?;
    Ok([output.stdout, output.stderr].concat())
}
