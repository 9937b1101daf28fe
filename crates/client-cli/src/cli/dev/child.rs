//! Supervises one node process: starts it, forwards its output, restarts it after a crash, and stops it.

use std::collections::VecDeque;
use std::io::{self, IsTerminal, Write};
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rs_registry_support::input::escape_unprintable;
use rs_registry_support::logging::color_enabled;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::NodePlan;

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
    restart_delay: Duration,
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
        // Waives peer TLS if there is an auth file, and client TLS beyond loopback.
        .arg("--insecure")
        // The pipe closes no matter how this process exits, which stops the node.
        .arg("--stop-on-stdin-eof")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        // Use a separate process group so that Ctrl-C in a terminal reaches only the supervisor.
        .process_group(0)
        .kill_on_drop(true);
    if all.len() == 1 {
        // Its layout is fixed, so there is no grown cluster to wait for.
        command.arg("--bootstrap-requires-all=false");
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
        Self { id, command, console, pid, stop, restart_delay: RESTART_DELAY }
    }

    pub(crate) fn with_restart_delay(self, restart_delay: Duration) -> Self {
        Self { restart_delay, ..self }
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
            self.console.log(&describe_crash(
                self.id,
                pid,
                status,
                will_restart.then_some(self.restart_delay),
            ));
            if !will_restart {
                return SupervisorExit::GaveUp;
            }
            tokio::select! {
                () = sleep(self.restart_delay) => {}
                _ = self.stop.wait_for(|stop| *stop != StopRequest::No) => return SupervisorExit::Stopped,
            }
        }
    }

    fn forward_lines(&self, child: &mut Child) -> JoinSet<()> {
        let mut lines = JoinSet::new();
        if let Some(stdout) = child.stdout.take() {
            lines.spawn(self.console.clone().forward(self.id, stdout, self.stop.clone()));
        }
        if let Some(stderr) = child.stderr.take() {
            lines.spawn(self.console.clone().forward(self.id, stderr, self.stop.clone()));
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
    restart_delay: Option<Duration>,
) -> String {
    let process = pid.map(|pid| format!(" (pid {pid})")).unwrap_or_default();
    let end = match status {
        Ok(status) => status.to_string(),
        Err(error) => format!("exit status unknown: {error}"),
    };
    let next = match restart_delay {
        Some(delay) => format!("restarting in {} s", delay.as_secs()),
        None => format!("{MAX_CRASHES} crashes within {} s, giving up", CRASH_WINDOW.as_secs()),
    };
    format!("node {id}{process} died, {end}; {next}")
}

/// Delay before restarting a crashed node.
pub(crate) const RESTART_DELAY: Duration = Duration::from_secs(1);
/// A node is not restarted after this many crashes within [`CRASH_WINDOW`].
pub(crate) const MAX_CRASHES: usize = 5;
pub(crate) const CRASH_WINDOW: Duration = Duration::from_secs(30);

/// The recent crashes of one node.
#[derive(Debug, Default)]
pub(crate) struct CrashHistory {
    times: VecDeque<Instant>,
}

impl CrashHistory {
    /// Records a crash and returns whether the node may be restarted.
    pub(crate) fn record(&mut self, now: Instant) -> bool {
        self.times.push_back(now);
        while self.times.front().is_some_and(|first| now.duration_since(*first) > CRASH_WINDOW) {
            self.times.pop_front();
        }
        self.times.len() < MAX_CRASHES
    }
}

/// Writes to stdout, prefixing each line with its source.
#[derive(Debug, Clone)]
pub(crate) struct Console {
    color: bool,
}

/// Longer lines are split, which bounds memory use if a node never writes a newline.
const LINE_MAX_BYTES: u64 = 16 * 1024;
/// Cyan, yellow, green, magenta, blue, red: readable on dark and on light backgrounds.
const NODE_COLORS: [u8; 6] = [36, 33, 32, 35, 34, 31];

impl Console {
    /// Uses color if stdout is a terminal and `NO_COLOR` is not set.
    pub(crate) fn new() -> Self {
        Self { color: io::stdout().is_terminal() && color_enabled() }
    }

    /// Writes a line from the supervisor.
    pub(crate) fn log(&self, line: &str) {
        write(&label("dev", self.color.then_some(1), line));
    }

    /// Writes text without a prefix, so that it can be copied and pasted.
    pub(crate) fn print_raw(&self, text: &str) {
        write(&format!("\n{text}\n"));
    }

    /// Forwards a node's output until EOF. While all nodes stop together, each warns that it has lost the others, so
    /// warnings are then left out.
    async fn forward(self, id: u64, stream: impl AsyncRead + Unpin, stop: watch::Receiver<StopRequest>) {
        let mut stream = BufReader::new(stream);
        let mut line = Vec::new();
        loop {
            line.clear();
            match (&mut stream).take(LINE_MAX_BYTES).read_until(b'\n', &mut line).await {
                Ok(0) | Err(_) => return,
                Ok(_) if *stop.borrow() != StopRequest::No && is_warning(&line) => {}
                Ok(_) => write(&node_line(id, self.color, &line)),
            }
        }
    }
}

/// The level follows the timestamp.
fn is_warning(line: &[u8]) -> bool {
    String::from_utf8_lossy(line).split_whitespace().nth(1) == Some("WARN")
}

/// Ignores errors: the nodes should keep running if stdout is closed.
fn write(text: &str) {
    let mut stdout = io::stdout().lock();
    let _ = stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush());
}

fn node_line(id: u64, color: bool, line: &[u8]) -> String {
    let position = usize::try_from(id.saturating_sub(1)).unwrap_or(0) % NODE_COLORS.len();
    let text = String::from_utf8_lossy(line);
    label(&format!("node {id}"), color.then_some(NODE_COLORS[position]), text.trim_end_matches(['\r', '\n']))
}

fn label(name: &str, color: Option<u8>, line: &str) -> String {
    let line = escape_unprintable(line);
    match color {
        Some(color) => format!("\x1b[{color}m{name:<6} |\x1b[0m {line}\n"),
        None => format!("{name:<6} | {line}\n"),
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;
    use std::os::unix::process::ExitStatusExt;

    use super::*;
    use crate::cli::dev::{LOCALHOST, plan};

    #[test]
    fn command_includes_node_id_and_cluster_membership() {
        let plans = plan(2, LOCALHOST, 8761, 9761).expect("ports in range");
        let command = command(Path::new("/bin/rs-registry"), &plans[1], &plans, Path::new("/data/node-2"));
        let arguments: Vec<_> = command.as_std().get_args().filter_map(OsStr::to_str).collect();
        assert_eq!(
            arguments.join(" "),
            "serve --node-id 2 --data-dir /data/node-2 --http-addr 127.0.0.1:8762 --peer-addr 127.0.0.1:9762 \
             --initial-cluster 1=127.0.0.1:9761,2=127.0.0.1:9762 --log-format human --insecure --stop-on-stdin-eof"
        );
    }

    #[test]
    fn non_loopback_listener_passes_insecure_flag() {
        let plans = plan(1, "0.0.0.0".parse().expect("an address"), 8761, 9761).expect("ports in range");
        let command = command(Path::new("/bin/rs-registry"), &plans[0], &plans, Path::new("/data/node-1"));
        let arguments: Vec<_> = command.as_std().get_args().filter_map(OsStr::to_str).collect();
        let arguments = arguments.join(" ");
        assert!(arguments.contains("--http-addr 0.0.0.0:8761 --peer-addr 127.0.0.1:9761"), "{arguments}");
        assert!(arguments.contains(" --insecure "), "{arguments}");
    }

    #[test]
    fn crash_message_includes_the_cause() {
        let killed = describe_crash(1, Some(77), Ok(ExitStatus::from_raw(9)), Some(RESTART_DELAY));
        assert_eq!(killed, "node 1 (pid 77) died, signal: 9 (SIGKILL); restarting in 1 s");
        let failed = describe_crash(1, Some(77), Ok(ExitStatus::from_raw(1 << 8)), None);
        assert_eq!(failed, "node 1 (pid 77) died, exit status: 1; 5 crashes within 30 s, giving up");
    }

    #[test]
    fn fifth_crash_within_the_window_stops_restarts() {
        let mut crashes = CrashHistory::default();
        let start = Instant::now();
        let restarts: Vec<bool> =
            (0..5).map(|n| crashes.record(start + n * Duration::from_secs(7))).collect();
        assert_eq!(restarts, [true, true, true, true, false]);
    }

    #[test]
    fn crashes_outside_the_window_do_not_count() {
        let mut crashes = CrashHistory::default();
        let start = Instant::now();
        assert!((0..50).all(|n| crashes.record(start + n * Duration::from_secs(8))));
        assert!(crashes.times.len() < MAX_CRASHES, "old crashes are pruned");
    }

    #[test]
    fn lines_are_prefixed_with_the_node_name() {
        assert_eq!(node_line(2, false, b"ready\r\n"), "node 2 | ready\n");
        assert_eq!(node_line(2, false, b"no end"), "node 2 | no end\n");
        assert_eq!(node_line(2, false, b"\xff"), "node 2 | \u{fffd}\n");
        assert_eq!(node_line(2, false, b"\x1b[2J"), "node 2 | \\u001b[2J\n");
        assert_eq!(label("dev", None, "hello"), "dev    | hello\n");
    }

    #[test]
    fn only_the_prefix_is_colored() {
        assert_eq!(node_line(1, true, b"ready\n"), "\x1b[36mnode 1 |\x1b[0m ready\n");
        assert_eq!(node_line(7, true, b"ready\n"), "\x1b[36mnode 7 |\x1b[0m ready\n");
        assert_eq!(node_line(2, true, b"ready\n"), "\x1b[33mnode 2 |\x1b[0m ready\n");
    }
}
