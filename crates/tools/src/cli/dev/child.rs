//! Supervises one node process: starts it, restarts it after a crash, and stops it.

use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::output::Console;
use super::ports::NodePlan;
use super::restart::{CRASH_WINDOW, CrashHistory, MAX_CRASHES, RESTART_DELAY};

/// Whether the nodes should stop, and how.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StopRequest {
    No,
    Gracefully,
    Immediately,
}

/// Why supervision of a node ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SupervisorExit {
    /// The node was stopped on request.
    Stopped,
    /// The node crashed too often, or could not be started.
    GaveUp,
}

/// Supervises the process of one node.
pub(crate) struct NodeProcess {
    id: u64,
    command: Command,
    console: Console,
    pid: watch::Sender<Option<u32>>,
    stop: watch::Receiver<StopRequest>,
}

/// Longer than a node's graceful shutdown can take.
const STOP_TIMEOUT: Duration = Duration::from_secs(12);
/// How long to drain the remaining output of a node that has exited.
const OUTPUT_DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Builds the `serve` command for `node`, a member of the cluster `all`.
pub(crate) fn command(executable: &Path, node: &NodePlan, all: &[NodePlan], data_dir: &Path) -> Command {
    let cluster: Vec<String> = all.iter().map(|member| format!("{}={}", member.id, member.peer)).collect();
    let mut command = Command::new(executable);
    command
        .arg("serve")
        .args(["--node-id", &node.id.to_string()])
        .arg("--data-dir")
        .arg(data_dir)
        .args(["--http-addr", &node.http.to_string()])
        .args(["--peer-addr", &node.peer.to_string()])
        .args(["--initial-cluster", &cluster.join(",")])
        .args(["--log-format", "human"])
        // The pipe closes no matter how this process exits, which stops the node.
        .arg("--stop-on-stdin-eof")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        // Use a separate process group so that Ctrl-C in a terminal reaches only the supervisor.
        .process_group(0)
        .kill_on_drop(true);
    if !node.http.ip().is_loopback() {
        command.arg("--insecure");
    }
    command
}

impl NodeProcess {
    /// Publishes the node's PID on `pid`, or `None` while it is not running.
    pub(crate) fn new(
        id: u64,
        command: Command,
        console: Console,
        pid: watch::Sender<Option<u32>>,
        stop: watch::Receiver<StopRequest>,
    ) -> Self {
        Self { id, command, console, pid, stop }
    }

    /// Runs the node until it is stopped or crashes too often.
    pub(crate) async fn run(mut self) -> SupervisorExit {
        let mut crashes = CrashHistory::default();
        loop {
            let mut child = match self.command.spawn() {
                Ok(child) => child,
                Err(error) => {
                    self.console.log(&format!("cannot start node {}: {error}", self.id));
                    return SupervisorExit::GaveUp;
                }
            };
            // Hold stdin open until the node exits. Otherwise `wait` would close it, which stops the node.
            let _stdin = child.stdin.take();
            let pid = child.id();
            let lines = self.forward_lines(&mut child);
            self.pid.send_replace(pid);

            let exit_status = tokio::select! {
                status = child.wait() => Some(status),
                _ = self.stop.wait_for(|stop| *stop != StopRequest::No) => None,
            };
            if exit_status.is_none() {
                self.stop(&mut child).await;
            }
            self.pid.send_replace(None);
            // Bounded, because an orphaned child of the node could keep the pipes open.
            let _ = timeout(OUTPUT_DRAIN_TIMEOUT, lines.join_all()).await;

            let Some(status) = exit_status else { return SupervisorExit::Stopped };
            let will_restart = crashes.record(Instant::now());
            self.console.log(&describe_crash(self.id, pid, status, will_restart));
            if !will_restart {
                return SupervisorExit::GaveUp;
            }
            tokio::select! {
                () = sleep(RESTART_DELAY) => {}
                _ = self.stop.wait_for(|stop| *stop != StopRequest::No) => return SupervisorExit::Stopped,
            }
        }
    }

    fn forward_lines(&self, child: &mut Child) -> JoinSet<()> {
        let mut lines = JoinSet::new();
        if let Some(stdout) = child.stdout.take() {
            lines.spawn(self.console.clone().forward(self.id, stdout));
        }
        if let Some(stderr) = child.stderr.take() {
            lines.spawn(self.console.clone().forward(self.id, stderr));
        }
        lines
    }

    /// Sends SIGTERM, then kills the node after a timeout or on an immediate stop request.
    async fn stop(&mut self, child: &mut Child) {
        if let Some(pid) = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?)) {
            // An error means that it has already exited.
            let _ = kill_process(pid, Signal::TERM);
        }
        let kill_deadline = async {
            tokio::select! {
                () = sleep(STOP_TIMEOUT) => {}
                _ = self.stop.wait_for(|stop| *stop == StopRequest::Immediately) => {}
            }
        };
        tokio::select! {
            _ = child.wait() => {}
            () = kill_deadline => {
                self.console.log(&format!("node {} has not stopped yet; killing it", self.id));
                let _ = child.kill().await;
            }
        }
    }
}

fn describe_crash(
    id: u64,
    pid: Option<u32>,
    status: std::io::Result<ExitStatus>,
    will_restart: bool,
) -> String {
    let process = pid.map(|pid| format!(" (pid {pid})")).unwrap_or_default();
    let end = match status {
        Ok(status) => status.to_string(),
        Err(error) => format!("exit status unknown: {error}"),
    };
    let next = if will_restart {
        format!("restarting in {} s", RESTART_DELAY.as_secs())
    } else {
        format!("{MAX_CRASHES} crashes within {} s, giving up", CRASH_WINDOW.as_secs())
    };
    format!("node {id}{process} died, {end}; {next}")
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;
    use std::os::unix::process::ExitStatusExt;

    use super::super::ports::{LOCALHOST, plan};
    use super::*;

    #[test]
    fn command_includes_node_id_and_cluster_membership() {
        let plans = plan(2, LOCALHOST, 8761, 9761).expect("ports in range");
        let command = command(Path::new("/bin/rs-registry"), &plans[1], &plans, Path::new("/data/node-2"));
        let arguments: Vec<_> = command.as_std().get_args().filter_map(OsStr::to_str).collect();
        assert_eq!(
            arguments.join(" "),
            "serve --node-id 2 --data-dir /data/node-2 --http-addr 127.0.0.1:8762 --peer-addr 127.0.0.1:9762 \
             --initial-cluster 1=127.0.0.1:9761,2=127.0.0.1:9762 --log-format human --stop-on-stdin-eof"
        );
    }

    #[test]
    fn non_loopback_listener_passes_insecure_flag() {
        let plans = plan(1, "0.0.0.0".parse().expect("an address"), 8761, 9761).expect("ports in range");
        let command = command(Path::new("/bin/rs-registry"), &plans[0], &plans, Path::new("/data/node-1"));
        let arguments: Vec<_> = command.as_std().get_args().filter_map(OsStr::to_str).collect();
        let arguments = arguments.join(" ");
        assert!(arguments.contains("--http-addr 0.0.0.0:8761 --peer-addr 127.0.0.1:9761"), "{arguments}");
        assert!(arguments.ends_with(" --insecure"), "{arguments}");
    }

    #[test]
    fn crash_message_includes_the_cause() {
        let killed = describe_crash(1, Some(77), Ok(ExitStatus::from_raw(9)), true);
        assert_eq!(killed, "node 1 (pid 77) died, signal: 9 (SIGKILL); restarting in 1 s");
        let failed = describe_crash(1, Some(77), Ok(ExitStatus::from_raw(1 << 8)), false);
        assert_eq!(failed, "node 1 (pid 77) died, exit status: 1; 5 crashes within 30 s, giving up");
    }
}
