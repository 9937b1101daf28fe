//! Processes and their environment: running commands, resource usage and polling.

use std::ffi::OsStr;
use std::fmt::Debug;
use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::str::FromStr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{env, fs, io, thread};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::http::Request;
use crate::node::SERVER;
use crate::probes::assert_probes_are_confined;

/// Returns the user and system CPU time of all threads of a process. Linux only.
/// Panics if there is no such process.
pub fn cpu_time(pid: u32) -> Duration {
    let path = format!("/proc/{pid}/stat");
    let stat = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
    // The command name comes first, in parentheses, and may contain spaces.
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace().skip(11).take(2);
    let ticks: u64 = fields.map(|field| field.parse::<u64>().expect("numeric tick count")).sum();
    Duration::from_secs_f64(ticks as f64 / rustix::param::clock_ticks_per_second() as f64)
}

/// Returns the resident set size of a process. Linux only.
/// Panics if there is no such process.
pub fn resident_kib(pid: u32) -> u64 {
    status_kib(pid, "VmRSS:")
}

/// The highest [`resident_kib`] since the process started.
pub fn peak_resident_kib(pid: u32) -> u64 {
    status_kib(pid, "VmHWM:")
}

/// A size in `/proc/PID/status`.
pub fn status_kib(pid: u32, label: &str) -> u64 {
    let path = format!("/proc/{pid}/status");
    let status = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
    let value = status.lines().find_map(|line| line.strip_prefix(label));
    let kib = value.and_then(|line| line.split_whitespace().next()?.parse().ok());
    kib.unwrap_or_else(|| panic!("no {label} in {path}"))
}

/// Raises the soft open file limit, which is 256 on macOS. Concurrent tests share it, and some open hundreds of
/// connections.
pub(crate) fn raise_file_limit() {
    /// The highest soft limit that every version of macOS accepts.
    const OPEN_FILES: u64 = 10_240;
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = maximum.map_or(OPEN_FILES, |maximum| maximum.min(OPEN_FILES));
    if current.is_some_and(|current| current < wanted) {
        setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum })
            .expect("raise the open file limit");
    }
}

pub(crate) fn target_dir() -> PathBuf {
    let executable = env::current_exe().expect("cannot locate the test executable");
    let target = executable.ancestors().nth(6);
    target.expect("the test executable is in target/PROFILE/build/PACKAGE/HASH/out").to_owned()
}

pub fn repository_root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this crate is in crates/testkit")
}

/// Runs a command that must succeed and returns its stdout.
pub fn run_ok(arguments: &[impl AsRef<OsStr> + Debug]) -> String {
    let output = run(arguments);
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("UTF-8")
}

/// Runs a command that must exit with status 1 and returns its stderr.
pub fn run_err(arguments: &[impl AsRef<OsStr> + Debug]) -> String {
    let output = run(arguments);
    assert_eq!(output.status.code(), Some(1), "{arguments:?}: {}", String::from_utf8_lossy(&output.stdout));
    String::from_utf8(output.stderr).expect("UTF-8")
}

/// Runs a command with all `RS_REGISTRY_*` variables removed from its environment.
pub fn run(arguments: &[impl AsRef<OsStr>]) -> Output {
    let mut command = Command::new(&*SERVER);
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("RS_REGISTRY_")) {
        command.env_remove(name);
    }
    command.args(arguments);
    assert_probes_are_confined(&command);
    command.output().expect("run command")
}

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The default timeout, generous enough for a loaded machine.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// Polls until `probe` returns `Ok`. `condition` describes it in the failure message.
/// Panics after one minute, with `condition` and the last error from `probe`.
pub fn until<T>(condition: &str, probe: impl FnMut() -> Result<T, String>) -> T {
    until_within(DEFAULT_TIMEOUT, condition, probe)
}

/// Like [`until`], with a custom timeout.
pub fn until_within<T>(
    timeout: Duration,
    condition: &str,
    mut probe: impl FnMut() -> Result<T, String>,
) -> T {
    let start = Instant::now();
    loop {
        match probe() {
            Ok(value) => return value,
            Err(reason) if start.elapsed() > timeout => {
                panic!("timed out after {timeout:?} waiting until {condition}; last error: {reason}")
            }
            Err(_) => thread::sleep(POLL_INTERVAL),
        }
    }
}

/// Blocks until data or a FIN sent over loopback has arrived. Linux delivers it within the sender's system call,
/// so there this does nothing; macOS delivers it from a kernel thread.
pub fn wait_for_loopback(has_arrived: impl Fn() -> bool) {
    if !cfg!(target_os = "linux") {
        until("the packet arrives", || has_arrived().then_some(()).ok_or_else(|| "in flight".to_owned()));
    }
}

const LOG_TAIL_LINES: usize = 80;

/// A child process that is killed on drop. The tail of its log is printed if the test failed.
pub struct ChildProcess {
    pub child: Child,
    pub log_file: PathBuf,
}

impl ChildProcess {
    /// Starts the command, appending its stdout and stderr to `log_file`.
    pub fn spawn(command: &mut Command, log_file: PathBuf) -> io::Result<Self> {
        assert_probes_are_confined(command);
        Ok(Self { child: spawn_logged(command, &log_file)?, log_file })
    }

    /// Waits until `GET path` returns 200. Fails on timeout or if the process exits.
    pub fn wait_ready(&mut self, addr: SocketAddr, path: &str, timeout: Duration) -> io::Result<()> {
        let start = Instant::now();
        loop {
            let response = Request::get(path).send(addr).map(|response| response.status);
            let problem = match (response, self.child.try_wait()?) {
                (Ok(200), _) => return Ok(()),
                (_, Some(status)) => format!("process exited with {status}"),
                (last, None) if start.elapsed() > timeout => format!("not ready after {timeout:?}: {last:?}"),
                _ => {
                    thread::sleep(POLL_INTERVAL);
                    continue;
                }
            };
            print_log_tail(&self.log_file);
            return Err(io::Error::other(problem));
        }
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        // Fails only if the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
        if thread::panicking() {
            print_log_tail(&self.log_file);
        }
    }
}

pub(crate) fn spawn_logged(command: &mut Command, log_file: &Path) -> io::Result<Child> {
    let log = File::options().create(true).append(true).open(log_file)?;
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()
}

/// Waits until a server's log writer thread sleeps, which it does once its queue is empty. Otherwise a test
/// could receive a response, and then read the log before the request's lines are in it.
pub(crate) fn wait_for_log_writer(pid: u32) {
    const MAX_WAIT: Duration = Duration::from_secs(2);
    if !cfg!(target_os = "linux") {
        // Thread states are not available, so allow far longer than the writer needs.
        return thread::sleep(Duration::from_millis(50));
    }
    let is_writing = || {
        let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
        let mut stats = threads.filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok());
        stats.any(|stat| stat.contains("(log-writer) R") || stat.contains("(log-writer) D"))
    };
    let start = Instant::now();
    while is_writing() && start.elapsed() < MAX_WAIT {
        thread::sleep(Duration::from_millis(1));
    }
}

pub(crate) fn print_log_tail(log_file: &Path) {
    let log = fs::read_to_string(log_file).unwrap_or_default();
    let lines: Vec<&str> = log.lines().collect();
    let tail = &lines[lines.len().saturating_sub(LOG_TAIL_LINES)..];
    eprintln!(
        "--- {}: last {} of {} lines\n{}",
        log_file.display(),
        tail.len(),
        lines.len(),
        tail.join("\n")
    );
}

/// Parses an environment variable, or returns `None` if it is unset. Panics on an invalid value.
pub fn env_value<T: FromStr<Err: Debug>>(name: &str) -> Option<T> {
    let text = env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|error| panic!("invalid {name}={text}: {error:?}")))
}

/// Sets a stop flag on drop, so client threads exit even if the test panics.
pub struct StopOnDrop<'a>(pub &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
