//! A chronological log of a run's actions and invariant violations.

use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Caps the log, because a failing run may produce many violations.
const MAX_LINES: usize = 400;

/// Maximum number of violations that a failed run prints.
const MAX_TOLD: usize = 10;

/// Identical violations within this window are merged into one entry.
const SAME_FAULT: Duration = Duration::from_secs(2);

pub struct Story {
    begun: Instant,
    lines: Mutex<Vec<Line>>,
}

struct Line {
    at: Duration,
    what: String,
    /// For a violation, the time of its last occurrence and the number of occurrences.
    found: Option<(Duration, u32)>,
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:7.2} s  ", self.at.as_secs_f64())?;
        match self.found {
            None => f.write_str(&self.what),
            Some((_, 1)) => write!(f, "VIOLATED: {}", self.what),
            Some((last, times)) => {
                let last = last.as_secs_f64();
                write!(f, "VIOLATED: {} ({times} times until {last:.2} s)", self.what)
            }
        }
    }
}

impl Story {
    pub fn begin() -> Self {
        Self { begun: Instant::now(), lines: Mutex::default() }
    }

    /// Logs a test action or observation.
    pub fn note(&self, what: &str) {
        self.add(what, None);
    }

    /// Logs a violation.
    pub fn violated(&self, what: &str) {
        let now = self.begun.elapsed();
        let found_again = |line: &&mut Line| line.what == what && line.found.is_some();
        let mut lines = self.lines();
        if let Some((last, times)) =
            lines.iter_mut().rev().find(found_again).and_then(|line| line.found.as_mut())
            && now.saturating_sub(*last) < SAME_FAULT
        {
            (*last, *times) = (now, *times + 1);
            return;
        }
        drop(lines);
        self.add(what, Some((now, 1)));
    }

    /// Returns the first `MAX_REPORTED_VIOLATIONS` violations.
    pub fn violations(&self) -> Vec<String> {
        let lines = self.lines();
        lines.iter().filter(|line| line.found.is_some()).take(MAX_TOLD).map(Line::to_string).collect()
    }

    pub fn assert_kept(&self) {
        let violations = self.violations();
        assert!(violations.is_empty(), "invariant violations:\n{}", violations.join("\n"));
    }

    pub fn text(&self) -> String {
        self.lines().iter().map(|line| format!("{line}\n")).collect()
    }

    fn add(&self, what: &str, found: Option<(Duration, u32)>) {
        let at = self.begun.elapsed();
        let mut lines = self.lines();
        if lines.len() < MAX_LINES {
            lines.push(Line { at, what: what.to_owned(), found });
        }
    }

    fn lines(&self) -> MutexGuard<'_, Vec<Line>> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
