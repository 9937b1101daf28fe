//! Runs a third-party server as a child process.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{self, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A child process that is killed on drop.
pub struct Child {
    child: process::Child,
    log_file: PathBuf,
}

impl Child {
    pub fn start(command: &mut Command, log_file: PathBuf) -> anyhow::Result<Self> {
        let log = File::create(&log_file).with_context(|| log_file.display().to_string())?;
        let stderr_log = log.try_clone().context("failed to duplicate the log file handle")?;
        let child = command
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(stderr_log)
            .spawn()
            .with_context(|| format!("failed to start {}", command.get_program().display()))?;
        Ok(Self { child, log_file })
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Waits until `probe` returns true.
    ///
    /// # Errors
    /// Fails on timeout or if the process exits. The error includes the last line of its log.
    pub fn wait_until(&mut self, timeout: Duration, mut probe: impl FnMut() -> bool) -> anyhow::Result<()> {
        let start = Instant::now();
        while !probe() {
            if let Some(status) = self.child.try_wait().context("failed to poll the process status")? {
                bail!("process exited with {status}: {}", self.last_log_line());
            }
            if start.elapsed() > timeout {
                bail!("process not ready after {} s: {}", timeout.as_secs(), self.last_log_line());
            }
            thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    fn last_log_line(&self) -> String {
        let log = fs::read_to_string(&self.log_file).unwrap_or_default();
        log.lines().rfind(|line| !line.trim().is_empty()).unwrap_or("log is empty").to_owned()
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        // Fails only if the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
