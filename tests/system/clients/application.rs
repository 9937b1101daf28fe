//! Drives a process that embeds a client library, using a line protocol on stdin and stdout.
//!
//! The process takes five arguments: application name, instance ID, VIP address, comma-separated service URLs
//! of all nodes, and metadata as a JSON object of strings. It registers as 127.0.0.1:8080 (override the
//! address with `IP_ADDRESS`); its secure VIP is the VIP with a `-secure` suffix. It renews a four-second
//! lease every second (`LEASE_SECS`, `RENEWAL_SECS`). A library that caches the registry fetches it every
//! second (`FETCH_SECS`), except py_eureka_client, which fetches on each renewal. The process prints `ready`
//! once registered, then replies to each command with one line:
//!
//! | command | reply |
//! | --- | --- |
//! | `see APP` | IDs of the application's `UP` instances in the client's cache, as a JSON list |
//! | `metadata APP ID` | that instance's metadata, as a JSON object |
//! | `hash` | the hash code that the client computes over its cache, as a JSON string |
//! | `fetches` | `{"full": N, "delta": N}`: the number of full and delta fetches so far |
//! | `read all`, `read delta` | IDs returned by the corresponding library call, as a JSON list |
//! | `read app APP`, `read vip VIP`, `read svip VIP` | as above |
//! | `read instance APP ID` | as above |
//! | `call SERVICE COUNT` | the number of calls served by each instance, and the errors of failed calls |
//! | `status STATUS` | `done`, after setting the status of its own instance |
//! | `override STATUS`, `remove-override` | `done`, after setting or removing its own status override |
//! | `stop` | `stopped`, after deregistering; the process then exits |
//!
//! Command arguments are percent-encoded. If a call fails, the reply is `failed:` followed by the reason.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{ChildStdin, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rs_registry_testkit::{ChildProcess, until};
use rustix::process::{Pid, Signal, kill_process};
use serde::de::DeserializeOwned;

/// Longer than the reply timeout because a JVM starts slowly on a busy machine.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(300);
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);
/// A client process. Killed on drop; its stderr is printed if the test failed.
pub struct ClientProcess {
    process: ChildProcess,
    stdin: ChildStdin,
    lines: Receiver<String>,
}

impl ClientProcess {
    /// Starts the process and waits until it has registered.
    pub fn start(command: &mut Command, log_file: PathBuf) -> Self {
        let log = File::create(&log_file).unwrap_or_else(|error| panic!("{}: {error}", log_file.display()));
        let spawned = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log).spawn();
        let mut child = spawned.unwrap_or_else(|error| panic!("{command:?}: {error}"));
        let stdin = child.stdin.take().expect("a piped stdin");
        let stdout = child.stdout.take().expect("a piped stdout");
        let (sender, lines) = mpsc::channel();
        // The thread exits when the child closes its stdout.
        thread::spawn(move || {
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    break;
                }
            }
        });
        let application = Self { process: ChildProcess { child, log_file }, stdin, lines };
        assert_eq!(application.read_line(STARTUP_TIMEOUT), "ready");
        application
    }

    /// Sends a command and parses its JSON reply.
    pub fn query<T: DeserializeOwned>(&mut self, command: &str, args: &[&str]) -> Result<T, String> {
        let reply = self.send_command(command, args)?;
        serde_json::from_str(&reply)
            .map_err(|error| format!("invalid reply {reply} to {command} {args:?}: {error}"))
    }

    /// Sends a command and expects the reply `done`.
    pub fn execute(&mut self, command: &str, args: &[&str]) -> Result<(), String> {
        match self.send_command(command, args)?.as_str() {
            "done" => Ok(()),
            reply => Err(format!("unexpected reply {reply} to {command} {args:?}")),
        }
    }

    /// Freezes the process, which then neither responds nor refuses connections.
    pub fn pause(&self) {
        kill_process(Pid::from_child(&self.process.child), Signal::STOP).expect("the client is running");
    }

    /// Shuts the process down gracefully so that it deregisters.
    pub fn stop(mut self) {
        assert_eq!(self.send_command("stop", &[]), Ok("stopped".to_owned()));
        let status = until("the client exits", || match self.process.child.try_wait() {
            Ok(Some(status)) => Ok(status),
            Ok(None) => Err("still running".to_owned()),
            Err(error) => panic!("cannot wait for the client: {error}"),
        });
        assert!(status.success(), "client exited with {status}");
    }

    fn send_command(&mut self, command: &str, args: &[&str]) -> Result<String, String> {
        let mut line = command.to_owned();
        for name in args {
            line.push(' ');
            line.extend(utf8_percent_encode(name, NON_ALPHANUMERIC));
        }
        writeln!(self.stdin, "{line}")
            .unwrap_or_else(|error| panic!("cannot send {line} to the client: {error}"));
        let reply = self.read_line(REPLY_TIMEOUT);
        match reply.strip_prefix("failed:") {
            Some(reason) => Err(format!("{line} failed:{reason}")),
            None => Ok(reply),
        }
    }

    fn read_line(&self, timeout: Duration) -> String {
        self.lines.recv_timeout(timeout).unwrap_or_else(|error| panic!("no reply from the client: {error}"))
    }
}

impl Drop for ClientProcess {
    fn drop(&mut self) {
        if thread::panicking() {
            self.lines.try_iter().for_each(|line| eprintln!("unread output: {line}"));
        }
    }
}
