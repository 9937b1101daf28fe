//! Collects the violations and statistics reported by the load and the readers.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{fmt, thread};

/// Maximum violations of each kind to print. One fault can cause thousands.
const TOLD: usize = 8;
/// How long a failed test keeps running, so that clients can discover whether they lost their leases.
const AFTERMATH: Duration = Duration::from_secs(2);

pub struct Record {
    start: Instant,
    violations: Mutex<BTreeMap<Kind, Vec<String>>>,
    renewals: AtomicU64,
    reads: AtomicU64,
    longest_wait: Longest,
    longest_delay: Longest,
}

/// The maximum observed duration and the time at which it ended.
#[derive(Default)]
struct Longest(Mutex<(Duration, Duration)>);

impl Longest {
    fn take(&self, duration: Duration, now: Duration) {
        let mut longest = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if duration > longest.0 {
            *longest = (duration, now);
        }
    }
}

impl fmt::Display for Longest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (duration, now) = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        write!(f, "{} ms at {:.2} s", duration.as_millis(), now.as_secs_f32())
    }
}

/// The type of request that exposed a violation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Renewal,
    Read,
    Operation,
}

impl Record {
    pub fn new() -> Self {
        Self {
            start: Instant::now(),
            violations: Mutex::default(),
            renewals: AtomicU64::new(0),
            reads: AtomicU64::new(0),
            longest_wait: Longest::default(),
            longest_delay: Longest::default(),
        }
    }

    pub fn violated(&self, kind: Kind, what: &str) {
        let text = format!("{:.2} s: {what}", self.start.elapsed().as_secs_f32());
        self.violations().entry(kind).or_default().push(text);
    }

    /// Records a successful renewal and its latency.
    pub fn renewed(&self, waited: Duration) {
        self.longest_wait.take(waited, self.start.elapsed());
        self.renewals.fetch_add(1, Ordering::Relaxed);
    }

    pub fn read(&self) {
        self.reads.fetch_add(1, Ordering::Relaxed);
    }

    /// Records a scheduling delay of the load generator, caused by a busy host.
    pub fn delayed(&self, delay: Duration) {
        self.longest_delay.take(delay, self.start.elapsed());
    }

    pub fn renewals(&self) -> u64 {
        self.renewals.load(Ordering::Relaxed)
    }

    pub fn reads(&self) -> u64 {
        self.reads.load(Ordering::Relaxed)
    }

    pub fn assert_unviolated(&self) {
        if self.violations().is_empty() {
            return;
        }
        thread::sleep(AFTERMATH);
        let mut text = String::new();
        for (kind, violations) in self.violations().iter() {
            let first = violations[..violations.len().min(TOLD)].join("\n");
            text.push_str(&format!("\n{kind:?}: {} violations, starting with:\n{first}", violations.len()));
        }
        panic!("{}; violations:{text}", self.waits());
    }

    /// Formats the maximum latency and scheduling delay, which show whether the cluster or the host was slow.
    pub fn waits(&self) -> String {
        format!(
            "longest wait for a renewal {}, longest delay of the load itself {}",
            self.longest_wait, self.longest_delay
        )
    }

    fn violations(&self) -> MutexGuard<'_, BTreeMap<Kind, Vec<String>>> {
        self.violations.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
