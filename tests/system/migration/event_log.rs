//! A chronological log of a run's actions and invariant violations.

use std::fmt;
use std::io::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

/// Caps the log, because a failing run may produce many violations.
const MAX_LINES: usize = 400;

/// Maximum number of violations that a failed run prints.
const MAX_REPORTED_VIOLATIONS: usize = 10;

/// Identical violations within this window are merged into one entry.
const DEDUP_WINDOW: Duration = Duration::from_secs(2);

pub struct EventLog {
    started_at: Instant,
    lines: Mutex<Vec<LoggedEvent>>,
}

struct LoggedEvent {
    at: Duration,
    message: String,
    /// For a violation, the time of its last occurrence and the number of occurrences.
    occurrences: Option<(Duration, u32)>,
}

impl fmt::Display for LoggedEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:7.2} s  ", self.at.as_secs_f64())?;
        match self.occurrences {
            None => f.write_str(&self.message),
            Some((_, 1)) => write!(f, "VIOLATED: {}", self.message),
            Some((last, times)) => {
                let last = last.as_secs_f64();
                write!(f, "VIOLATED: {} ({times} times until {last:.2} s)", self.message)
            }
        }
    }
}

impl EventLog {
    pub fn new() -> Self {
        Self { started_at: Instant::now(), lines: Mutex::default() }
    }

    /// Logs a test action or observation.
    pub fn record(&self, message: &str) {
        self.add(message, None);
    }

    /// Logs a violation.
    pub fn record_violation(&self, message: &str) {
        let now = self.started_at.elapsed();
        let is_same_violation =
            |line: &&mut LoggedEvent| line.message == message && line.occurrences.is_some();
        let mut lines = self.lines();
        if let Some((last, times)) =
            lines.iter_mut().rev().find(is_same_violation).and_then(|line| line.occurrences.as_mut())
            && now.saturating_sub(*last) < DEDUP_WINDOW
        {
            (*last, *times) = (now, *times + 1);
            return;
        }
        drop(lines);
        self.add(message, Some((now, 1)));
    }

    /// Returns the first `MAX_REPORTED_VIOLATIONS` violations.
    pub fn violations(&self) -> Vec<String> {
        let lines = self.lines();
        lines
            .iter()
            .filter(|line| line.occurrences.is_some())
            .take(MAX_REPORTED_VIOLATIONS)
            .map(LoggedEvent::to_string)
            .collect()
    }

    pub fn assert_no_violations(&self) {
        let violations = self.violations();
        assert!(violations.is_empty(), "invariant violations:\n{}", violations.join("\n"));
    }

    pub fn text(&self) -> String {
        self.lines().iter().map(|line| format!("{line}\n")).collect()
    }

    fn add(&self, message: &str, occurrences: Option<(Duration, u32)>) {
        let at = self.started_at.elapsed();
        let mut lines = self.lines();
        if lines.len() < MAX_LINES {
            lines.push(LoggedEvent { at, message: message.to_owned(), occurrences });
        }
    }

    fn lines(&self) -> MutexGuard<'_, Vec<LoggedEvent>> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Prints the event log on drop if the test failed.
pub struct PrintOnFailure(pub Arc<EventLog>);

impl Drop for PrintOnFailure {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("--- event log\n{}", self.0.text());
        }
    }
}

/// Prints a run's event log and result. Bypasses `println!`, which the test harness captures on success.
pub fn report(run: &str, events: &str, result: &str) {
    writeln!(io::stdout(), "--- {run}\n{events}migration: {run}: {result}").expect("a stdout");
}
