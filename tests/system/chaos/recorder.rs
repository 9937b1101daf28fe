//! Collects the violations and statistics reported by the load and the readers.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};
use std::{fmt, thread};

/// Maximum violations of each kind to print. One fault can cause thousands.
const MAX_PRINTED_VIOLATIONS: usize = 8;
/// How long a failed test keeps running, so that clients can discover whether they lost their leases.
const POST_FAILURE_DELAY: Duration = Duration::from_secs(2);

pub struct TrialRecorder {
    start: Instant,
    violations: Mutex<BTreeMap<ViolationKind, Vec<String>>>,
    /// The only node that may reject reads, because its fault keeps it behind the others.
    pub stale_node: OnceLock<SocketAddr>,
    renewals: AtomicU64,
    reads: AtomicU64,
    max_renewal_latency: MaxDuration,
    max_scheduling_delay: MaxDuration,
}

/// The maximum observed duration and the time at which it ended.
#[derive(Default)]
struct MaxDuration(Mutex<(Duration, Duration)>);

impl MaxDuration {
    fn observe(&self, duration: Duration, now: Duration) {
        let mut max = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if duration > max.0 {
            *max = (duration, now);
        }
    }
}

impl fmt::Display for MaxDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (duration, now) = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        write!(f, "{} ms at {:.2} s", duration.as_millis(), now.as_secs_f32())
    }
}

/// The type of request that exposed a violation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ViolationKind {
    Renewal,
    Read,
}

impl TrialRecorder {
    pub fn new() -> Self {
        Self {
            start: Instant::now(),
            violations: Mutex::default(),
            stale_node: OnceLock::new(),
            renewals: AtomicU64::new(0),
            reads: AtomicU64::new(0),
            max_renewal_latency: MaxDuration::default(),
            max_scheduling_delay: MaxDuration::default(),
        }
    }

    pub fn record_violation(&self, kind: ViolationKind, description: &str) {
        let text = format!("{:.2} s: {description}", self.start.elapsed().as_secs_f32());
        self.violations().entry(kind).or_default().push(text);
    }

    /// Records a successful renewal and its latency.
    pub fn record_renewal(&self, latency: Duration) {
        self.max_renewal_latency.observe(latency, self.start.elapsed());
        self.renewals.fetch_add(1, Ordering::Relaxed);
    }

    pub fn record_read(&self) {
        self.reads.fetch_add(1, Ordering::Relaxed);
    }

    /// Records a scheduling delay of the load generator, caused by a busy host.
    pub fn record_delay(&self, delay: Duration) {
        self.max_scheduling_delay.observe(delay, self.start.elapsed());
    }

    pub fn renewals(&self) -> u64 {
        self.renewals.load(Ordering::Relaxed)
    }

    pub fn reads(&self) -> u64 {
        self.reads.load(Ordering::Relaxed)
    }

    pub fn assert_no_violations(&self) {
        if self.violations().is_empty() {
            return;
        }
        thread::sleep(POST_FAILURE_DELAY);
        let mut text = String::new();
        for (kind, violations) in self.violations().iter() {
            let first = violations[..violations.len().min(MAX_PRINTED_VIOLATIONS)].join("\n");
            text.push_str(&format!("\n{kind:?}: {} violations, starting with:\n{first}", violations.len()));
        }
        panic!("violations:{text}");
    }

    /// Formats the maximum latency and scheduling delay, which show whether the cluster or the host was slow.
    pub fn latency_summary(&self) -> String {
        format!(
            "max renewal latency {}, max scheduling delay {}",
            self.max_renewal_latency, self.max_scheduling_delay
        )
    }

    fn violations(&self) -> MutexGuard<'_, BTreeMap<ViolationKind, Vec<String>>> {
        self.violations.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
