//! Checks the servers of a failed test for a broken guarantee.
//!
//! A lost write can fail the same assertion as a lease that expired on a busy machine. The gate accepts a retry after a
//! timing failure, but never after a lost write. When a test fails, the harness therefore checks its servers, and
//! prints a line that fails the gate if it finds a violation; see `.ci/retries.sh`.
//!
//! These checks never fail a test themselves, so they err toward reporting. They also report a write that changed
//! nothing, and one that no remaining server can confirm. They run while the thread unwinds, and must not panic.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, thread};

use serde_json::Value;

use crate::acknowledged::{self, AcknowledgedWrite, MAX_RECORDED_WRITES};
use crate::http::{Credentials, Request};

/// Allows for an election, after which the remaining nodes apply what a killed leader has acknowledged.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(15);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The start of a panic message, and the word in every message about differing states or logs.
const FATAL_LOG_TEXTS: [&str; 2] = ["panicked at", "diverged"];

pub(crate) struct ServerUnderTest {
    pub(crate) addr: SocketAddr,
    pub(crate) credentials: Credentials,
}

impl ServerUnderTest {
    fn get_json(&self, request: &Request) -> Option<Value> {
        let request = request.clone().with(&self.credentials).read_timeout(REQUEST_TIMEOUT);
        let response = request.send(self.addr).ok()?;
        if response.status != 200 {
            return None;
        }
        serde_json::from_slice(&response.body).ok()
    }

    fn has_applied(&self, write: &AcknowledgedWrite) -> bool {
        self.get_json(&write.events).is_some_and(|page| page["changes"].get(0).is_some())
    }
}

/// Prints the line that keeps the gate from accepting a retry of this test.
pub(crate) fn report(violation: &str) {
    eprintln!("--- safety check failed: {violation}");
}

/// Call it on drop, while the servers of one cluster still run. It checks nothing unless the test has failed.
pub(crate) fn check_servers(servers: &[ServerUnderTest]) {
    let writes: Vec<_> = servers.iter().flat_map(|server| acknowledged::take(server.addr)).collect();
    if !thread::panicking() {
        return;
    }
    // A paused server would cost a timeout for each write.
    let mut responsive = Vec::new();
    let mut statuses = Vec::new();
    for server in servers {
        if let Some(status) = server.get_json(&Request::get("/api/cluster")) {
            responsive.push(server);
            statuses.push(status);
        }
    }
    check_states(&statuses);
    check_writes(&writes, &responsive);
}

/// Call it on drop. It checks nothing unless the test has failed.
pub(crate) fn check_log(log_file: &Path) {
    if !thread::panicking() {
        return;
    }
    let log = match fs::read(log_file) {
        Ok(log) => log,
        // The server never started, or the test redirected its output.
        Err(error) if error.kind() == ErrorKind::NotFound => return,
        Err(error) => return report(&format!("cannot read {}: {error}", log_file.display())),
    };
    let log = String::from_utf8_lossy(&log);
    if let Some(line) = log.lines().find(|line| FATAL_LOG_TEXTS.iter().any(|text| line.contains(text))) {
        report(&format!("{} has: {line}", log_file.display()));
    }
}

fn check_states(statuses: &[Value]) {
    for (position, first) in statuses.iter().enumerate() {
        for second in &statuses[..position] {
            let index = &first["applied_index"];
            if *index == second["applied_index"] && first["state_hash"] != second["state_hash"] {
                report(&format!(
                    "nodes {} and {} have different states at index {index}",
                    first["node_id"], second["node_id"]
                ));
            }
        }
    }
}

fn check_writes(writes: &[AcknowledgedWrite], servers: &[&ServerUnderTest]) {
    if writes.len() >= MAX_RECORDED_WRITES {
        return report("the test sent too many writes to check for a lost one");
    }
    for write in writes {
        let deadline = Instant::now() + CONFIRMATION_TIMEOUT;
        while !servers.iter().any(|server| server.has_applied(write)) {
            if servers.is_empty() || Instant::now() > deadline {
                return report(&format!(
                    "{} was acknowledged, but is in the history of none of the {} servers that respond",
                    write.description,
                    servers.len()
                ));
            }
            thread::sleep(RETRY_DELAY);
        }
    }
}
