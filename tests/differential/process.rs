//! Manages the Eureka server process.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread;

const LOG_TAIL_LINES: usize = 40;

/// A child process that is killed on drop. Its log is printed if the test failed.
pub struct EurekaProcess {
    child: Child,
    log_file: PathBuf,
}

impl EurekaProcess {
    pub fn start(command: &mut Command, log_file: PathBuf) -> Self {
        let log = File::create(&log_file).unwrap_or_else(|error| panic!("{}: {error}", log_file.display()));
        let stderr_log =
            log.try_clone().unwrap_or_else(|error| panic!("failed to duplicate the log handle: {error}"));
        let spawned = command.stdin(Stdio::null()).stdout(log).stderr(stderr_log).spawn();
        let child = spawned.unwrap_or_else(|error| panic!("{command:?}: {error}"));
        Self { child, log_file }
    }
}

impl Drop for EurekaProcess {
    fn drop(&mut self) {
        // Fails only if the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
        if thread::panicking() {
            let log = fs::read_to_string(&self.log_file).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("--- the Eureka server: last of {} lines", lines.len());
            for line in &lines[lines.len().saturating_sub(LOG_TAIL_LINES)..] {
                eprintln!("{line}");
            }
        }
    }
}
