//! The process's stderr. Writes are synchronous until [`start_queue`], and never block after it.
//!
//! A process that has started the queue must write to stderr only through this module, and must call [`flush`]
//! before it exits.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, Write};
use std::panic::{self, PanicHookInfo};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

use super::queue::{LogQueue, Priority};
use crate::input::escape_unprintable;

const EXIT_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// Shorter than an election timeout, because the panicking thread may be the one that runs Raft.
const PANIC_FLUSH_TIMEOUT: Duration = Duration::from_millis(100);

static QUEUE: OnceLock<Arc<LogQueue>> = OnceLock::new();

/// Moves all writes to stderr, including panic messages, to a background thread. A stalled reader then causes
/// dropped lines instead of blocking the process. Fails if the thread cannot be started.
pub fn start_queue() -> io::Result<()> {
    if QUEUE.get().is_some() {
        return Ok(());
    }
    let queue = Arc::new(LogQueue::default());
    let writer = queue.clone();
    thread::Builder::new().name("log-writer".into()).spawn(move || {
        writer.run(io::stderr(), report_dropped);
    })?;
    QUEUE.get_or_init(|| queue);
    // The default hook writes to stderr directly.
    panic::set_hook(Box::new(print_panic));
    Ok(())
}

/// Waits up to two seconds for queued lines to be written.
pub fn flush() {
    flush_within(EXIT_FLUSH_TIMEOUT);
}

/// Calls [`flush`] when dropped, which covers early returns and unwinding.
#[derive(Debug)]
pub struct FlushGuard;

impl Drop for FlushGuard {
    fn drop(&mut self) {
        flush();
    }
}

/// The number of lines dropped since the process started.
pub fn dropped_lines() -> u64 {
    QUEUE.get().map_or(0, |queue| queue.dropped())
}

/// Writes one line to stderr, regardless of the log filter and format. Ignores errors, and escapes control
/// and bidirectional characters.
pub fn print_to_stderr(line: &str) {
    write(format!("rs-registry: {}\n", escape_unprintable(line)).as_bytes(), Priority::High);
}

fn write(line: &[u8], priority: Priority) {
    match QUEUE.get() {
        Some(queue) => queue.push(line, priority),
        // There is nowhere to report the error.
        None => drop(io::stderr().write_all(line)),
    }
}

fn flush_within(timeout: Duration) {
    if let Some(queue) = QUEUE.get() {
        queue.flush(timeout);
    }
}

fn report_dropped(lines: u64) {
    if tracing::dispatcher::has_been_set() {
        tracing::warn!(target: "rs_registry::logging", lines, "dropped log lines because stderr was blocked or failing");
    } else {
        print_to_stderr(&format!("dropped {lines} lines because stderr was blocked or failing"));
    }
}

fn print_panic(panic: &PanicHookInfo<'_>) {
    let mut text = format!("thread '{}' {panic}\n", thread::current().name().unwrap_or("<unnamed>"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        text += &format!("stack backtrace:\n{backtrace}");
    }
    write(escape_unprintable(&text).as_bytes(), Priority::High);
    // The process aborts without unwinding if this panic occurred during another one.
    flush_within(PANIC_FLUSH_TIMEOUT);
}

/// The destination of formatted log lines. Each line arrives in one write, so no character is split.
#[derive(Debug, Clone, Copy)]
pub(super) struct LogWriter {
    escapes: bool,
    priority: Priority,
}

impl LogWriter {
    /// For human-readable lines, whose fields are already escaped.
    pub(super) const VERBATIM: Self = Self { escapes: false, priority: Priority::Normal };
    pub(super) const ESCAPING: Self = Self { escapes: true, priority: Priority::Normal };
}

impl MakeWriter<'_> for LogWriter {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        *self
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Self {
        let is_problem = matches!(*event.level(), Level::WARN | Level::ERROR);
        Self { priority: if is_problem { Priority::High } else { Priority::Normal }, ..*self }
    }
}

impl Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.escapes {
            write(escape_unprintable(&String::from_utf8_lossy(line)).as_bytes(), self.priority);
        } else {
            write(line, self.priority);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::env;
    use std::process::{self, Command, Stdio};

    use rs_registry_testkit::until;

    use super::*;

    const CHILD_ENV_VAR: &str = "PANIC_AFTER_LINES";
    const CHILD_EXIT_CODE: i32 = 7;

    /// Runs the test in a child process, because the queue and the panic hook are global.
    fn child(lines: usize) -> Command {
        let mut command = Command::new(env::current_exe().unwrap());
        command.args(["--exact", "logging::stderr::tests::panic_is_flushed_and_never_blocks", "--nocapture"]);
        command.env(CHILD_ENV_VAR, lines.to_string()).stdout(Stdio::null()).stderr(Stdio::piped());
        command
    }

    #[test]
    fn panic_is_flushed_and_never_blocks() {
        if let Ok(lines) = env::var(CHILD_ENV_VAR) {
            start_queue().unwrap();
            (0..lines.parse().unwrap()).for_each(|number: usize| print_to_stderr(&format!("line {number}")));
            drop(panic::catch_unwind(|| {
                let _flush = FlushGuard;
                panic!("injected");
            }));
            process::exit(CHILD_EXIT_CODE);
        }
        let stderr = String::from_utf8(child(1000).output().unwrap().stderr).unwrap();
        let (_, after_lines) = stderr.split_once("rs-registry: line 999\nthread '").expect(&stderr);
        assert!(after_lines.contains("panicked at") && after_lines.contains("injected"), "{after_lines}");

        // The lines exceed the pipe's capacity, and nothing reads it.
        let mut unread = child(100_000).spawn().unwrap();
        let status = until("the child exits", || unread.try_wait().unwrap().ok_or_else(String::new));
        assert_eq!(status.code(), Some(CHILD_EXIT_CODE));
    }
}
